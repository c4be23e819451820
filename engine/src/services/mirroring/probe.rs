//! Fetches the first batch of the partitions of a new mirror, which shows missing permissions and old record formats.

use super::client::{LedPartitions, SourceClient};
use super::{Findings, Mirroring};
use crate::mirror::source::{ResourceError, SourceError, SourceFetch};
use millrace_records::at;
use millrace_rt::{self as rt, Mono};
use millrace_types::{Offset, PartitionId};
use std::collections::BTreeMap;
use std::time::Duration;

const BYTES_MAX: usize = 4 << 20;
/// A larger batch arrives only as the first of a response.
const PARTITION_BYTES_MAX: usize = 32 << 10;

#[derive(Default)]
pub(super) struct Probe {
    pub problems: Findings,
    pub old_formats: Vec<String>,
    /// The partitions whose first batch has not arrived in time.
    pub unchecked: usize,
}

impl Probe {
    /// Probes the partitions of one broker. Sends at least one request, even after `deadline`.
    pub async fn run(
        &mut self,
        mirroring: &Mirroring,
        client: &SourceClient,
        (address, led): (&str, &LedPartitions),
        starts: &BTreeMap<PartitionId, Offset>,
        deadline: Mono,
    ) -> Result<(), SourceError> {
        let mut connection = client.connect(address).await?;
        let changed: Vec<_> = led
            .iter()
            .filter_map(|(id, partition)| Some((partition.clone(), *starts.get(id)?)))
            .collect();
        let mut open: BTreeMap<PartitionId, _> = changed
            .iter()
            .map(|(partition, start)| (partition.id, (partition.topic.clone(), *start)))
            .collect();
        let mut fetch = SourceFetch {
            changed,
            removed: Vec::new(),
            bytes_max: BYTES_MAX,
            partition_bytes_max: PARTITION_BYTES_MAX,
            wait: Duration::from_millis(100),
        };
        while !open.is_empty() {
            let next = SourceFetch {
                changed: Vec::new(),
                removed: Vec::new(),
                ..fetch
            };
            let size = connection
                .send_fetch(std::mem::replace(&mut fetch, next))
                .await?;
            let _memory = mirroring.reserve(size).await;
            for (id, result) in connection.receive_fetch().await? {
                let Some((topic, start)) = open.get(&id) else {
                    continue;
                };
                match result {
                    Ok(records)
                        if records.batches.len() <= at::MAGIC
                            && records.high_watermark > *start =>
                    {
                        continue;
                    }
                    Ok(records) if matches!(records.batches.get(at::MAGIC), Some(0 | 1)) => {
                        self.old_formats.push(format!("{topic}-{}", id.index))
                    }
                    Ok(_) => {}
                    Err(ResourceError::Denied) => self.problems.add(
                        format!("{topic}-{}", id.index),
                        "the source denies Read on the topic",
                    ),
                    // Retention or a leader change, which the copy survives.
                    Err(_) => self.unchecked += 1,
                }
                open.remove(&id);
                fetch.removed.push(id);
            }
            if rt::now() >= deadline {
                break;
            }
        }
        self.unchecked += open.len();
        connection.close_fetch_session().await
    }
}
