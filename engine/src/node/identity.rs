//! `identity.json`, which holds the ID of a data directory and the cluster that it belongs to.
//!
//! The directory ID is durable before it is sent to another node, and the cluster ID before this node serves in that cluster.

use super::checked_json;
use millrace_base::unreadable::read_file;
use millrace_meta::{Image, offline};
use millrace_rt as rt;
use millrace_rt::fs::unless_missing;
use millrace_storage::manifest::Manifest;
use millrace_types::TopicId;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

const BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DirectoryIdentity {
    /// Random, 22 characters.
    pub directory: String,
    /// Set once the node has served in the cluster. It then never bootstraps another one, whatever files are missing.
    pub cluster: Option<String>,
    /// The node ID in that cluster.
    #[serde(default)]
    pub node: Option<NodeId>,
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("identity.json")
}

impl DirectoryIdentity {
    /// Reads the file; `None` if it is missing.
    pub async fn load(data_dir: &Path) -> io::Result<Option<DirectoryIdentity>> {
        let path = path(data_dir);
        let Some(bytes) = unless_missing(read_file(&path, BYTES_MAX).await)? else {
            return Ok(None);
        };
        checked_json::decode(&bytes).map(Some).map_err(|error| {
            let why = format!(
                "{} is corrupt: {error}; `millrace log repair` rebuilds it",
                path.display()
            );
            io::Error::new(io::ErrorKind::InvalidData, why)
        })
    }

    fn random() -> DirectoryIdentity {
        let id = TopicId::from_random(rt::random_u64(), rt::random_u64());
        DirectoryIdentity {
            directory: id.to_string(),
            cluster: None,
            node: None,
        }
    }

    /// The identity that a node's own metadata implies. A node that was never in a cluster can use any.
    pub fn derive(image: &Image) -> DirectoryIdentity {
        match image
            .members
            .iter()
            .find(|member| member.node == image.node_id && !member.directory.is_empty())
        {
            Some(member) => DirectoryIdentity {
                directory: member.directory.clone(),
                cluster: Some(image.cluster_id.clone()),
                node: Some(member.node),
            },
            None => DirectoryIdentity::random(),
        }
    }

    /// What is wrong with the file of a node that has this metadata, as a predicate of its path.
    pub async fn defect(data_dir: &Path, image: &Image) -> io::Result<Option<&'static str>> {
        match DirectoryIdentity::load(data_dir).await {
            Ok(stored) => Ok((stored.is_none() && image.members.len() > 1).then_some("is missing")),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(Some("is corrupt")),
            Err(error) => Err(error),
        }
    }

    /// Reads the file, or creates it: with a new directory ID, unless the directory has served in a cluster.
    pub async fn load_or_create(data_dir: &Path) -> io::Result<DirectoryIdentity> {
        if let Some(stored) = DirectoryIdentity::load(data_dir).await? {
            return Ok(stored);
        }
        // With a new ID, a member would count as a replaced disk and discard its intact replicas.
        let stored = if rt::fs::exists(&Manifest::path(data_dir)).await? {
            offline::read(data_dir).await.map_err(io::Error::other)?
        } else {
            None
        };
        let new = match stored.filter(|meta| meta.image.members.len() > 1) {
            Some(meta) => {
                tracing::warn!(
                    "{} is missing; rebuilding it from the metadata",
                    path(data_dir).display()
                );
                DirectoryIdentity::derive(&meta.image)
            }
            None => DirectoryIdentity::random(),
        };
        new.write(data_dir).await?;
        Ok(new)
    }

    pub async fn write(&self, data_dir: &Path) -> io::Result<()> {
        let text = checked_json::encode(self);
        rt::fs::write_atomic(&path(data_dir), &text).await
    }
}
