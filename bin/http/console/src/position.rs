//! Selections of partitions and positions in them, as users write them.

use super::caller::Caller;
use futures_util::future::try_join_all;
use millrace_common::position::Position;
use millrace_http_monitor::scan::FindTime;
use millrace_http_server::error::{ApiError, ApiResult};
use millrace_meta::Topic;
use millrace_types::PartitionId;
use std::collections::BTreeSet;
use std::ops::Range;

/// Lookups by time read from disk, so a request has few in flight.
const LOOKUPS_IN_FLIGHT_MAX: usize = 4;

/// The offsets of each partition. Fails if one is offline.
pub async fn logs(
    caller: &Caller,
    ids: BTreeSet<PartitionId>,
) -> ApiResult<Vec<(PartitionId, Range<i64>)>> {
    let leaders = caller.monitor.leaders(&caller.image, ids.clone()).await;
    let log = |id| match leaders.get(&id) {
        Some(leader) => Ok((id, leader.log_start..leader.high_watermark)),
        None => Err(ApiError::unavailable(format!(
            "partition {} is offline; select the other partitions",
            caller.image.partition_name(id)
        ))),
    };
    ids.into_iter().map(log).collect()
}

/// Rejects an offset that no log has reached. It is probably a time, and would otherwise stand for the end.
pub fn check_reached(
    position: Option<Position>,
    logs: &[(PartitionId, Range<i64>)],
) -> ApiResult<()> {
    match (position, logs.iter().map(|(_, log)| log.end).max()) {
        (Some(Position::Offset(offset)), Some(end)) if offset > end => {
            Err(ApiError::invalid(format!(
                "offset {offset} is after the end of the selected partitions, which is {end}; for a time in milliseconds, write @{offset}"
            )))
        }
        _ => Ok(()),
    }
}

async fn resolve_one(
    position: Position,
    caller: &Caller,
    id: PartitionId,
    log: Range<i64>,
) -> ApiResult<i64> {
    let offset = match position {
        Position::Beginning => log.start,
        Position::Offset(offset) => offset,
        Position::Last(count) => log.end - count,
        Position::Time(ms) if !log.is_empty() => {
            let find = FindTime {
                id,
                timestamp_ms: ms.max(0),
            };
            caller
                .monitor
                .call(caller.leader(id)?, find)
                .await?
                .unwrap_or(log.end)
        }
        Position::End | Position::Time(_) => log.end,
    };
    Ok(offset.min(log.end).max(log.start))
}

/// The offset of a position in each log, within that log's range.
pub async fn resolve(
    position: Position,
    caller: &Caller,
    logs: &[(PartitionId, Range<i64>)],
) -> ApiResult<Vec<i64>> {
    let mut offsets = Vec::with_capacity(logs.len());
    for some in logs.chunks(LOOKUPS_IN_FLIGHT_MAX) {
        let lookups: Vec<_> = some
            .iter()
            .map(|(id, log)| resolve_one(position, caller, *id, log.clone()))
            .collect();
        offsets.extend(try_join_all(lookups).await?);
    }
    Ok(offsets)
}

/// Parses a list such as `0,3,8-15`. Without one, all partitions are selected.
pub fn select_partitions(topic: &Topic, list: Option<&str>) -> ApiResult<BTreeSet<PartitionId>> {
    let Some(list) = list.filter(|list| !list.trim().eq_ignore_ascii_case("all")) else {
        return Ok(topic.partition_ids().collect());
    };
    let last = topic.partitions.len() as i32 - 1;
    let mut ranges = Vec::new();
    for item in list.trim_matches([',', ' ']).split(',') {
        let (from, to) = item.split_once('-').unwrap_or((item, item));
        match (from.trim().parse::<i32>(), to.trim().parse()) {
            (Ok(from), Ok(to)) if from <= to && to <= last => ranges.push((from, to)),
            _ => {
                return Err(ApiError::invalid(format!(
                    "partition: {item:?} is not among the partitions 0-{last} of topic {}",
                    topic.name
                )));
            }
        }
    }
    // Overlapping ranges are visited once.
    ranges.sort_unstable();
    let mut selected = BTreeSet::<PartitionId>::new();
    for (from, to) in ranges {
        let from = selected.last().map_or(from, |id| from.max(id.index + 1));
        selected.extend((from..=to).map(|index| PartitionId::new(topic.id, index)));
    }
    Ok(selected)
}
