//! Schedules the upkeep of the files of aborted transactions: see [`millrace_storage::log::aborted`].

use super::Partitions;
use millrace_meta::FeatureLevel;
use millrace_rt::{self as rt, Class};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::PartitionLog;
use millrace_storage::log::aborted::AbortedWork;
use millrace_storage::log::writeback::is_skipped;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// A partition cannot abort as many transactions in this time as it may have in memory.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_BACKOFF_MIN: Duration = Duration::from_secs(10);

/// Each lane of each data directory has its own task, so that neither a stalled disk nor a long rebuild holds up a spill.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Upkeep,
    Rebuild,
}

impl Lane {
    fn due(self, log: &PartitionLog) -> Option<AbortedWork> {
        let work = match self {
            Lane::Upkeep => log.aborted().due_work(),
            Lane::Rebuild => log.aborted().due_rebuild(),
        };
        work.filter(|_| !is_skipped(log))
    }
}

/// Runs until the shard stops.
pub(crate) async fn run_aborted_files(partitions: Partitions) {
    let busy: Rc<RefCell<BTreeSet<(DataDirIndex, Lane)>>> = Rc::default();
    while !partitions.shard.stopping.get() {
        rt::sleep_until(rt::aligned_deadline(CHECK_INTERVAL)).await;
        if partitions.shard.borrow_image().feature_level < FeatureLevel::V6 {
            continue;
        }
        let mut due: BTreeMap<(DataDirIndex, Lane), Vec<Rc<PartitionLog>>> = BTreeMap::new();
        for replica in partitions.state.replicas.borrow().values() {
            let log = &replica.log;
            for lane in [Lane::Upkeep, Lane::Rebuild] {
                if lane.due(log).is_some() {
                    let logs = due.entry((log.dir.data_dir(), lane)).or_default();
                    logs.push(log.clone());
                }
            }
        }
        for (key, logs) in due {
            if busy.borrow_mut().insert(key) {
                let (partitions, busy) = (partitions.clone(), busy.clone());
                rt::spawn(Class::Background, async move {
                    run_lane(&partitions, key.1, &logs).await;
                    busy.borrow_mut().remove(&key);
                });
            }
        }
    }
}

async fn run_lane(partitions: &Partitions, lane: Lane, logs: &[Rc<PartitionLog>]) {
    let (mut has_failed, began) = (false, rt::now());
    for log in logs {
        while let Some(work) = lane.due(log).filter(|_| !partitions.shard.stopping.get()) {
            let mut read_began = rt::now();
            // A rebuild may read for hours, so it leaves half of the time to others.
            let after_read = async || {
                partitions.partition_memory().limit_open_files(log);
                rt::sleep(rt::now() - read_began).await;
                read_began = rt::now();
                if partitions.shard.stopping.get() {
                    return Err(io::ErrorKind::Interrupted.into());
                }
                Ok(())
            };
            let performed = log.aborted().perform(work, after_read).await;
            partitions.partition_memory().limit_open_files(log);
            match performed {
                Ok(true) => {}
                Ok(false) => break,
                Err(_) if partitions.shard.stopping.get() => return,
                Err(error) => {
                    if !std::mem::replace(&mut has_failed, true) {
                        tracing::warn!(
                            partition = %log.dir.display(), %error,
                            "cannot update the files of aborted transactions; retrying"
                        );
                    }
                    break;
                }
            }
        }
    }
    if has_failed {
        partitions.shard.read_failed.notify_all();
        partitions.disk_failure().diagnose().await;
        let attempt = if lane == Lane::Rebuild {
            rt::now() - began
        } else {
            Duration::ZERO
        };
        rt::sleep(RETRY_BACKOFF_MIN.max(attempt)).await;
    }
}
