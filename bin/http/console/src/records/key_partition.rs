//! Finds the partition of a key. Clients hash keys differently, and a record in another partition neither replaces nor deletes a value.

use super::complete_records;
use super::reader::{ReadOptions, Reader};
use crate::caller::Caller;
use crate::position;
use millrace_client::partitioner::murmur2;
use millrace_http_monitor::filter::Conditions;
use millrace_http_server::error::ApiResult;
use millrace_meta::Topic;
use millrace_types::PartitionId;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A user waits for the search.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);
const SEARCH_BYTES_MAX: u64 = 64 << 20;

#[derive(Serialize)]
pub struct Candidate {
    partition: i32,
    /// The clients whose default partitioner chooses this partition.
    clients: Vec<&'static str>,
    /// `None` if the partition was not searched to its start.
    has_key: Option<bool>,
}

/// The partitions that the default partitioners of common clients choose. The first is that of `millrace produce`.
pub fn hashed(key: &[u8], topic: &Topic) -> [(&'static str, i32); 2] {
    [
        ("Java", murmur2(key) & 0x7fff_ffff),
        ("librdkafka", crc32fast::hash(key)),
    ]
    .map(|(client, hash)| (client, (hash as usize % topic.partitions.len()) as i32))
}

/// The partitions that have the key, or else those that clients choose for it. With more than one, the user has to choose.
pub async fn candidates(
    caller: &Caller,
    topic: &Arc<Topic>,
    key: &[u8],
    is_tombstone: bool,
) -> Vec<Candidate> {
    let (hashed, deadline) = (hashed(key, topic), Instant::now() + SEARCH_TIME_MAX);
    let likely = BTreeSet::from(hashed.map(|(_, index)| index));
    // Other partitioners, and those two before partitions were added, choose any of the rest.
    let rest = (0..topic.partitions.len() as i32).filter(|index| !likely.contains(index));
    let rounds: [BTreeSet<i32>; 2] = [likely.clone(), rest.collect()];
    let mut searched = BTreeMap::<i32, bool>::new();
    for round in rounds {
        if topic.partitions.len() == 1 || searched.values().any(|has_key| *has_key) {
            break;
        }
        for index in round {
            let id = PartitionId::new(topic.id, index);
            match timeout_at(deadline, search(caller, topic, id, key)).await {
                Ok(Ok(found)) => searched.extend(found.map(|has_key| (index, has_key))),
                Ok(Err(error)) => tracing::debug!(%error, %id, "cannot search for a key"),
                Err(_elapsed) => break,
            }
        }
    }
    let mut chosen = searched.clone();
    chosen.retain(|_, has_key| *has_key);
    let chosen = if !chosen.is_empty() {
        chosen.into_keys().collect()
    } else if searched.len() == topic.partitions.len() && !is_tombstone {
        BTreeSet::from([hashed[0].1])
    } else {
        likely
    };
    let candidate = |partition| Candidate {
        partition,
        clients: Vec::from_iter(
            hashed
                .iter()
                .filter(|one| one.1 == partition)
                .map(|one| one.0),
        ),
        has_key: searched.get(&partition).copied(),
    };
    chosen.into_iter().map(candidate).collect()
}

/// Whether the partition has the key. `None` if the search has not seen every record.
async fn search(
    caller: &Caller,
    topic: &Arc<Topic>,
    id: PartitionId,
    key: &[u8],
) -> ApiResult<Option<bool>> {
    // Leaders compare only short keys that are text.
    let conditions = Some(Conditions {
        key: std::str::from_utf8(key).ok().map(str::to_owned),
        ..Conditions::default()
    });
    let conditions = conditions.filter(|conditions| conditions.compile().is_ok());
    let options = ReadOptions {
        is_newest_first: true,
        budget_bytes: SEARCH_BYTES_MAX,
        ..complete_records(conditions.unwrap_or_default(), [None; 2], usize::MAX)
    };
    let logs = position::logs(caller, [id].into()).await?;
    let mut reader = Reader::new(caller.clone(), topic.clone(), logs, options);
    while let Some(found) = reader.step().await? {
        if found
            .iter()
            .any(|(_, record)| record.key.as_ref().is_some_and(|own| own.0 == key))
        {
            return Ok(Some(true));
        }
    }
    let progress = reader.progress();
    Ok((progress.remaining_offsets == 0 && progress.unreadable_batches == 0).then_some(false))
}
