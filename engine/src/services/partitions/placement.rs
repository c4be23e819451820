//! The data directory of each partition of a shard. Only the file system stores this, so startup fills it in.

use super::Partitions;
use super::disk_space::DiskSpaceState;
use crate::shard::FixedMap;
use millrace_storage::data_dirs::DataDirIndex;
use millrace_types::PartitionId;
use std::cell::RefCell;

/// The partitions that are not in the shard's home directory.
#[derive(Default)]
pub(super) struct AwayFromHome(RefCell<FixedMap<PartitionId, DataDirIndex>>);

/// Maps the partitions of a shard to data directories.
pub(crate) struct Placement<'a> {
    home_dir: DataDirIndex,
    away: &'a RefCell<FixedMap<PartitionId, DataDirIndex>>,
    disk_space: &'a DiskSpaceState,
}

impl Partitions {
    #[inline]
    pub(crate) fn placement(&self) -> Placement<'_> {
        Placement {
            home_dir: self.shard.config.home_dir,
            away: &self.state.away_from_home.0,
            disk_space: &self.state.disk_space,
        }
    }
}

impl Placement<'_> {
    /// The data directory that holds a partition of this shard, or that will hold it once it has segments.
    pub(crate) fn data_dir_of(&self, id: PartitionId) -> DataDirIndex {
        if let Some(data_dir) = self.away.borrow().get(&id) {
            return *data_dir;
        }
        self.home_dir
    }

    /// Records where a partition's directory is: as found at startup, or after a move.
    pub(crate) fn set_data_dir(&self, id: PartitionId, data_dir: DataDirIndex) {
        let mut away = self.away.borrow_mut();
        if data_dir == self.home_dir {
            away.remove(&id);
        } else {
            away.insert(id, data_dir);
            self.disk_space.mark_used(data_dir);
        }
    }

    /// Forgets a deleted partition.
    pub(super) fn forget(&self, id: PartitionId) {
        self.away.borrow_mut().remove(&id);
    }

    /// Whether any partition is not in the home directory.
    pub(super) fn any_away(&self) -> bool {
        !self.away.borrow().is_empty()
    }

    /// Calls `visit` with the directory of each partition that is not in the home directory.
    pub(super) fn for_each_away(&self, visit: impl FnMut(DataDirIndex)) {
        self.away.borrow().values().copied().for_each(visit);
    }
}
