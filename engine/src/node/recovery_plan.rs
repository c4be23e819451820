//! The inputs of every shard's recovery, which shard 0 determines for the whole node.

use super::directory::remove_leftover_journals;
use super::directory_set::DirectorySet;
use super::locations::locate_partitions;
use super::start::StartError;
use super::stray_dirs::move_strays_aside;
use crate::shard::config::{EngineConfig, ShardConfig};
use millrace_meta::Image;
use millrace_storage::data_dirs::{DataDirIndex, DataDirs};
use millrace_storage::manifest::{DirectoryRef, Manifest};
use millrace_types::PartitionId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

pub struct RecoveryPlan {
    pub image: Arc<Image>,
    /// The manifest of the previous generation, with the current paths of its directories.
    pub old: Option<Manifest>,
    pub generation: u64,
    /// The data directories after the first.
    pub directories: Vec<DirectoryRef>,
    /// The journal directory of the first data directory.
    pub first_journal_root: PathBuf,
    /// Where the directories of partitions are. A partition without an entry is in its shard's home directory.
    pub locations: BTreeMap<PartitionId, DataDirIndex>,
    /// The partitions that depended on a lost directory. Recovery ignores their checkpoints and journal entries.
    pub lost: BTreeSet<PartitionId>,
    /// See [`EngineConfig::moves_replicas`].
    pub moves_replicas: bool,
    data_dirs: Arc<DataDirs>,
}

impl RecoveryPlan {
    /// Prepares all data directories for the next generation, and locates the partitions. The old journals have been materialized.
    pub(super) async fn prepare(
        config: &EngineConfig,
        shards: usize,
        directories: &mut DirectorySet,
        image: Arc<Image>,
        old: Option<Manifest>,
        lost: BTreeSet<PartitionId>,
    ) -> Result<RecoveryPlan, StartError> {
        let generation = old.as_ref().map_or(1, |old| old.generation + 1);
        directories.begin_generation(generation).await?;
        let mut data_dirs = directories.data_dirs();
        if !lost.is_empty() {
            let paths = directories.lost.iter().map(|dir| dir.path.clone());
            data_dirs.lost = paths.collect();
        }
        let mut plan = RecoveryPlan {
            image,
            old,
            generation,
            directories: directories.references(),
            first_journal_root: config.journal_root(),
            locations: BTreeMap::new(),
            lost,
            moves_replicas: config.moves_replicas,
            data_dirs: Arc::new(data_dirs),
        };
        for index in plan.data_dirs.indexes() {
            remove_leftover_journals(&plan.journal_root(index), plan.old.as_ref()).await?;
            move_strays_aside(plan.data_dirs.path(index), &plan.image).await?;
        }
        plan.locations =
            locate_partitions(&plan.data_dirs, &plan.image, shards, &plan.lost).await?;
        Ok(plan)
    }

    /// The settings of shard `index` of `shards`.
    pub(super) fn shard_config(
        &self,
        config: &EngineConfig,
        index: usize,
        shards: usize,
    ) -> ShardConfig {
        let home_dir = self.data_dirs.home_of(index);
        ShardConfig {
            data_dirs: self.data_dirs.clone(),
            home_dir,
            journal_root: self.journal_root(home_dir),
            ..config.for_shard(shards)
        }
    }

    /// The ID under which the manifest lists a data directory; `None` for the first.
    pub(super) fn directory_id(&self, index: DataDirIndex) -> Option<String> {
        Some(self.directories[index.0.checked_sub(1)?].id.clone())
    }

    fn journal_root(&self, index: DataDirIndex) -> PathBuf {
        if index == DataDirIndex::FIRST {
            self.first_journal_root.clone()
        } else {
            self.data_dirs.path(index).join("journal")
        }
    }
}
