//! Finds the exact start offsets of the source's share groups for a promotion, by replaying their records in `__share_group_state`.
//!
//! Kafka stores an acknowledgement with the start offset from before it. The start offset that Kafka describes is therefore behind, even
//! if the group has finished its records in order, and only the stored state tells the two cases apart.

use super::Mirroring;
use super::client::{SourceClient, find_leader};
use super::offsets::CopiedGroup;
use crate::mirror::source::{LogBound, SourceFetch, SourcePartition};
use millrace_coord::share::records::{
    STATE_ACKNOWLEDGED, STATE_ARCHIVED, ShareKey, ShareStateRecord,
};
use millrace_coord::share::states::StoredShareState;
use millrace_coord::share::{SHARE_TOPIC, ShareCoordinator};
use millrace_coord::{self as coord, CoordinatorBudget};
use millrace_records::{BatchHeader, key_values};
use millrace_rt as rt;
use millrace_types::limits::BATCH_HEADER_BYTES;
use millrace_types::{Offset, PartitionId};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

const FETCH_BYTES_MAX: usize = 4 << 20;
/// Responses in a row without a complete batch.
const IDLE_FETCHES_MAX: usize = 10;

/// Raises the start offsets past the records that are finished. Returns the groups that have finished further records, each with an
/// error if that could not be checked. `ends` must not have changed since the groups were read.
pub(super) async fn advance_starts(
    mirroring: &Mirroring,
    client: &SourceClient,
    groups: &mut [CopiedGroup],
    ends: &BTreeMap<PartitionId, Offset>,
) -> BTreeMap<String, Result<(), String>> {
    let image = mirroring.shard.image();
    // By the key at the source: the positions of the group and of its offset.
    let mut doubtful: BTreeMap<ShareKey, (usize, usize)> = BTreeMap::new();
    for (at, group) in groups.iter().enumerate() {
        let Some(share) = &group.share else { continue };
        for (index, (id, start, _)) in group.offsets.iter().enumerate() {
            let known_end = share.start_plus_lag.get(id).unwrap_or(start);
            if let Some(topic) = image.mirrors.topic(id.topic)
                && !share.unstarted.contains(id)
                && ends.get(id).is_some_and(|end| known_end < end)
            {
                let key = ShareKey {
                    group: group.name.clone(),
                    partition: PartitionId::new(topic.source_id, id.index),
                };
                doubtful.insert(key, (at, index));
            }
        }
    }
    let mut unfinished = BTreeMap::new();
    if doubtful.is_empty() {
        return unfinished;
    }
    let mut states = ShareCoordinator::new(CoordinatorBudget::reporting(usize::MAX, || {}));
    let replayed = Box::pin(replay(mirroring, client, &doubtful, &mut states)).await;
    let replayed = replayed.map_err(|error| error.to_string());
    for (key, (at, index)) in doubtful {
        let start = &mut groups[at].offsets[index].1;
        let stored = states.read(&key).filter(|stored| stored.start == *start);
        match (&replayed, stored) {
            (Ok(()), Some(stored)) => {
                let (first_unfinished, is_exact) = first_unfinished(&stored);
                *start = first_unfinished;
                if !is_exact {
                    unfinished.insert(key.group, Ok(()));
                }
            }
            (Ok(()), None) => {
                unfinished.insert(key.group, Err("it has another start offset".to_owned()));
            }
            (Err(why), _) => {
                unfinished.insert(key.group, Err(why.clone()));
            }
        }
    }
    unfinished
}

/// The first offset that is not finished, and whether no later one is.
fn first_unfinished(stored: &StoredShareState) -> (Offset, bool) {
    let mut start = stored.start;
    for batch in &stored.batches {
        if matches!(batch.state, STATE_ACKNOWLEDGED | STATE_ARCHIVED) {
            if batch.first > start {
                return (start, false);
            }
            start = batch.last + 1;
        }
    }
    (start, true)
}

/// Applies the source's records of the `wanted` share-partitions to `states`.
async fn replay(
    mirroring: &Mirroring,
    client: &SourceClient,
    wanted: &BTreeMap<ShareKey, (usize, usize)>,
    states: &mut ShareCoordinator,
) -> Result<(), Box<dyn Error>> {
    let metadata = client.metadata(Some(vec![SHARE_TOPIC.to_owned()])).await?;
    let topic = metadata.topics.get(SHARE_TOPIC).cloned();
    let topic = topic.ok_or("the source does not list it")??;
    let count = topic.leaders.len().max(1) as i32;
    let indexes = wanted
        .keys()
        .map(|key| coord::partition_of(&key.to_string(), count));
    let name: Rc<str> = SHARE_TOPIC.into();
    for index in BTreeSet::from_iter(indexes) {
        let (address, partition) =
            find_leader(&metadata, &name, PartitionId::new(topic.id, index))?;
        let mut apply = |batch: &[u8]| -> Result<(), Box<dyn Error>> {
            for (key, value) in key_values::records(batch)? {
                let (key, value) = (key.unwrap_or_default(), value.as_deref());
                let record = ShareStateRecord::decode(&key, value)?;
                if record.is_some_and(|(of, _)| wanted.contains_key(&of)) {
                    states.replay(&key, value)?;
                }
            }
            Ok(())
        };
        Box::pin(read_log(mirroring, client, address, partition, &mut apply)).await?;
    }
    Ok(())
}

/// Passes the batches of a partition to `apply`, up to its present high watermark.
async fn read_log(
    mirroring: &Mirroring,
    client: &SourceClient,
    address: &str,
    partition: SourcePartition,
    apply: &mut impl FnMut(&[u8]) -> Result<(), Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    let mut connection = client.connect(address).await?;
    let mut bounds = Vec::new();
    for bound in [LogBound::Start, LogBound::HighWatermark] {
        let found = connection
            .offsets(vec![partition.clone()], bound)
            .await?
            .pop();
        bounds.push(found.ok_or("the source reports no offset")??);
    }
    let (mut next, end, mut idle_fetches) = (bounds[0], bounds[1], 0);
    while next < end {
        let fetch = SourceFetch {
            removed: Vec::new(),
            changed: vec![(partition.clone(), next)],
            bytes_max: FETCH_BYTES_MAX,
            partition_bytes_max: FETCH_BYTES_MAX,
            wait: Duration::from_millis(100),
        };
        let size = connection.send_fetch(fetch).await?;
        let _memory = mirroring.reserve(size).await;
        let before = next;
        for (_, records) in connection.receive_fetch().await? {
            let batches = records?.batches;
            let mut rest = &batches[..];
            while rest.len() >= BATCH_HEADER_BYTES {
                let header = BatchHeader::parse(rest)?;
                let Some((batch, later)) = rest.split_at_checked(header.size) else {
                    break;
                };
                if !header.is_control() {
                    apply(batch)?;
                }
                (next, rest) = (header.last_offset() + 1, later);
                rt::yield_if_needed().await;
            }
        }
        idle_fetches = if next > before { 0 } else { idle_fetches + 1 };
        if idle_fetches == IDLE_FETCHES_MAX {
            return Err(format!("the source returns no record at offset {next}").into());
        }
    }
    Ok(connection.close_fetch_session().await?)
}
