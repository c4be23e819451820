//! The catalog: what a restore needs besides records. Its *root* names the owner of the bucket, and references immutable *sections*.

use crate::bucket::{Bucket, Stored};
use crate::codec::{self, ObjectName};
use crate::store::{Precondition, KEYS_PER_REQUEST_MAX};
use crate::TierError;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const ROOT_KEY: &str = "cluster";
const DIRECTORY: &str = "catalog";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Section {
    pub name: ObjectName,
    /// Tells whether the content has changed.
    fingerprint: Fingerprint,
}

type Fingerprint = (usize, u32, u32);

fn fingerprint(body: &[u8]) -> Fingerprint {
    (
        body.len(),
        crc32fast::hash(body),
        millrace_records::crc32c(body),
    )
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Root {
    pub version: u64,
    pub owner: u32,
    /// Random, and committed to the owner's metadata before this root was written.
    pub token: u64,
    pub written_ms: i64,
    pub sections: BTreeMap<String, Section>,
}

fn section_key(name: ObjectName) -> String {
    format!("{DIRECTORY}/{name}.section")
}

impl Root {
    pub async fn read(bucket: &Bucket) -> Result<Option<Stored<Root>>, TierError> {
        bucket.find(ROOT_KEY).await
    }

    /// The default if there is no such section.
    pub async fn read_section<T: DeserializeOwned + Default>(
        &self,
        bucket: &Bucket,
        title: &str,
    ) -> Result<T, TierError> {
        let Some(section) = self.sections.get(title) else {
            return Ok(T::default());
        };
        let key = section_key(section.name);
        codec::decode(&key, &bucket.get(&key, None).await?.0)
    }

    pub fn has_section(&self, title: &str, body: &[u8]) -> bool {
        self.sections
            .get(title)
            .is_some_and(|section| section.fingerprint == fingerprint(body))
    }

    /// Deletes the sections that no later root can reference.
    pub async fn sweep(&self, bucket: &Bucket) -> Result<(), TierError> {
        let is_orphan = |name: ObjectName| {
            name.version < self.version
                && self.sections.values().all(|section| section.name != name)
        };
        let mut keys = bucket.list(DIRECTORY, "").await?;
        keys.retain(|key| ObjectName::of_key(key).is_some_and(is_orphan));
        bucket.delete(keys).await
    }
}

/// Prepares the next root.
pub struct CatalogEdit<'a> {
    bucket: &'a Bucket,
    condition: Precondition,
    root: Root,
}

impl<'a> CatalogEdit<'a> {
    pub fn new(bucket: &'a Bucket, base: Option<Stored<Root>>) -> CatalogEdit<'a> {
        match base {
            Some(Stored { value, etag }) => CatalogEdit {
                bucket,
                condition: Precondition::Matches(etag),
                root: value,
            },
            None => CatalogEdit {
                bucket,
                condition: Precondition::Absent,
                root: Root::default(),
            },
        }
    }

    /// Forgets the sections that have been deleted from the bucket, so that they are uploaded again. Returns whether there were any.
    pub async fn forget_missing(&mut self) -> Result<bool, TierError> {
        let (keys, count) = (
            self.bucket.list(DIRECTORY, "").await?,
            self.root.sections.len(),
        );
        let may_exist =
            |key: String| matches!(keys.binary_search(&key), Ok(_) | Err(KEYS_PER_REQUEST_MAX));
        self.root
            .sections
            .retain(|_, section| may_exist(section_key(section.name)));
        Ok(self.root.sections.len() < count)
    }

    /// Uploads a section unless it is unchanged. `None` removes the section.
    pub async fn set(&mut self, title: &str, body: Option<Bytes>) -> Result<(), TierError> {
        match body {
            None => drop(self.root.sections.remove(title)),
            Some(body) if self.root.has_section(title, &body) => {}
            Some(body) => {
                let section = Section {
                    name: ObjectName::begin_on(self.root.version),
                    fingerprint: fingerprint(&body),
                };
                self.bucket
                    .put(&section_key(section.name), body, Precondition::None)
                    .await?;
                self.root.sections.insert(title.to_owned(), section);
            }
        }
        Ok(())
    }

    pub fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.root.sections.retain(|title, _| is_kept(title));
    }

    pub async fn commit(self, owner: u32, token: u64) -> Result<Root, TierError> {
        let root = Root {
            version: self.root.version + 1,
            owner,
            token,
            written_ms: millrace_rt::wall_ms(),
            ..self.root
        };
        self.bucket
            .put(ROOT_KEY, codec::encode(&root), self.condition)
            .await?;
        Ok(root)
    }
}
