//! `accepted-losses.json`: each partition's last unclean election, and when this node learned of it.
//!
//! A serving node logs such an election as the metadata changes. One that is stopped or starting sees no change, so at startup it logs the
//! elections that the metadata has and this file lacks. Losing the file therefore only repeats warnings.

use super::checked_json;
use millrace_base::unreadable::read_file;
use millrace_meta::{Image, MetaHandle};
use millrace_rt::{self as rt, Class};
use millrace_types::LeaderEpoch;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

const FILE_NAME: &str = "accepted-losses.json";
const BYTES_MAX: u64 = 512 * millrace_types::limits::PARTITIONS_MAX as u64;
/// Metadata changes within this time share one pass over the partitions.
const UPDATE_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Loss {
    topic_id: String,
    leader_epoch: i32,
    noticed_ms: i64,
}

#[derive(Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Losses {
    /// By `<topic>-<partition>`.
    partitions: BTreeMap<String, Loss>,
}

impl Losses {
    /// The losses in `image`. The known ones keep their times.
    fn updated(&self, image: &Image) -> Losses {
        let mut partitions = BTreeMap::new();
        for topic in image.topics() {
            let all = topic.partitions.iter().enumerate();
            for (index, meta) in all.filter(|(_, meta)| meta.unclean != LeaderEpoch::NONE) {
                let (name, topic_id) = (format!("{}-{index}", topic.name), topic.id.to_string());
                let leader_epoch = meta.unclean.0;
                let is_same =
                    |loss: &&Loss| loss.topic_id == topic_id && loss.leader_epoch == leader_epoch;
                let known = self.partitions.get(&name).filter(is_same);
                let noticed_ms = known.map_or_else(rt::wall_ms, |loss| loss.noticed_ms);
                partitions.insert(
                    name,
                    Loss {
                        topic_id,
                        leader_epoch,
                        noticed_ms,
                    },
                );
            }
        }
        Losses { partitions }
    }
}

/// The file and its content.
pub(super) struct AcceptedLosses {
    path: PathBuf,
    stored: Losses,
}

impl AcceptedLosses {
    /// Logs and records the losses in `image` that this node has not logged before.
    pub async fn report_missed(data_dir: &Path, image: &Image) -> AcceptedLosses {
        let path = data_dir.join(FILE_NAME);
        let read = read_file(&path, BYTES_MAX).await;
        let stored = read.and_then(|bytes| Ok(checked_json::decode(&bytes)?));
        let stored: Losses = stored.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "cannot read the accepted losses; rebuilding them from the metadata");
            }
            Losses::default()
        });
        let current = stored.updated(image);
        for (partition, loss) in &current.partitions {
            // A restore in progress reports its own losses.
            if stored.partitions.get(partition) != Some(loss) && !image.tiers.is_restoring {
                tracing::warn!(
                    %partition,
                    leader_epoch = loss.leader_epoch,
                    "possible data loss: unclean leader election, disk replacement or restore before this node began to serve"
                );
            }
        }
        let mut file = AcceptedLosses { path, stored };
        file.store(current).await;
        file
    }

    /// Records later losses, which shard 0 logs as it applies their images.
    pub fn follow(self, meta: &MetaHandle) {
        // The task that is writing holds the file.
        let (idle, pending) = (
            Rc::new(RefCell::new(Some(self))),
            Rc::new(RefCell::new(None)),
        );
        meta.subscribe(move |image| {
            pending.replace(Some(image.clone()));
            let Some(mut file) = idle.take() else { return };
            let (idle, pending) = (idle.clone(), pending.clone());
            rt::spawn(Class::Background, async move {
                while let Some(image) = pending.take() {
                    file.store(file.stored.updated(&image)).await;
                    rt::sleep_until(rt::aligned_deadline(UPDATE_DELAY)).await;
                }
                idle.replace(Some(file));
            });
        });
    }

    async fn store(&mut self, losses: Losses) {
        if losses == self.stored {
            return;
        }
        match rt::fs::write_atomic_owned(&self.path, checked_json::encode(&losses)).await {
            Ok(()) => self.stored = losses,
            Err(error) => {
                tracing::warn!(path = %self.path.display(), %error, "cannot record the accepted losses; the next metadata change retries");
            }
        }
    }
}
