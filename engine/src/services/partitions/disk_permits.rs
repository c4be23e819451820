//! Limits concurrent disk work for each data directory separately, so that a disk that hangs holds only its own permits.

use millrace_rt::{Permit, Semaphore};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::PartitionLog;
use std::cell::RefCell;
use std::collections::BTreeMap;

pub(super) struct DiskPermits {
    per_disk: u64,
    disks: RefCell<BTreeMap<DataDirIndex, Semaphore>>,
}

impl DiskPermits {
    pub(super) fn new(per_disk: u64) -> DiskPermits {
        DiskPermits {
            per_disk,
            disks: RefCell::default(),
        }
    }

    /// Waits for a permit of the disk that has the segments of `log`.
    pub(super) async fn acquire(&self, log: &PartitionLog) -> Permit {
        let new = || Semaphore::new(self.per_disk);
        let permit = self
            .disks
            .borrow_mut()
            .entry(log.dir.data_dir())
            .or_insert_with(new)
            .acquire(1);
        permit.await
    }
}
