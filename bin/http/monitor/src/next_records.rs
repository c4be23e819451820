//! Finds the record that a group consumes next, for the lag in seconds and to discount trailing transaction markers.

use super::groups::PartitionLag;
use super::lookup_order::{self, Candidate};
use super::replicas::by_leader;
use super::scan::{GetRecordTimes, NextRecord};
use super::{Monitor, lock};
use millrace_client_manage::caught_up::TAIL_OFFSETS_MAX;
use millrace_coord::txn::TXN_TOPIC;
use millrace_meta::Image;
use millrace_plumbing::time::wall_ms;
use millrace_types::PartitionId;
use std::collections::HashMap;
use std::sync::Arc;

const LOOKUPS_MAX: usize = 10_000;

/// By partition and offset, with the high watermark before the lookup. A stopped group therefore costs one read.
type Records = HashMap<(PartitionId, i64), (NextRecord, i64)>;

/// By series, the partition that is furthest behind, and its lag in seconds.
type Worst = HashMap<u64, (PartitionId, f64)>;

#[derive(Default)]
pub(super) struct Cache {
    records: Records,
    /// As of the last request for all groups.
    worst: Worst,
}

/// The committed offset of a group in a partition.
pub(super) struct Position<'a> {
    /// A hash of the group ID, which may be long, and the topic.
    pub series: u64,
    pub id: PartitionId,
    pub at: &'a mut PartitionLag,
}

fn worst_of(positions: &[Position<'_>], previous: &Worst) -> Worst {
    let mut worst = Worst::new();
    for Position { series, id, at } in positions {
        let known = worst.get(series).map_or(0.0, |(_, seconds)| *seconds);
        // One failed lookup, as during an election, must not lose a partition that took many requests to find.
        let earlier = previous.get(series).filter(|(earlier, _)| earlier == id);
        let seconds = at.lag_seconds.or(earlier.map(|(_, seconds)| *seconds));
        if let Some(seconds) = seconds.filter(|seconds| *seconds > known) {
            worst.insert(*series, (*id, seconds));
        }
    }
    worst
}

/// A position whose lookup does not fit in the leaders' time limit stays unknown until a later request.
pub(super) async fn refine(
    monitor: &Arc<Monitor>,
    image: &Image,
    positions: &mut [Position<'_>],
    with_seconds: bool,
    is_all: bool,
) {
    let has_transactions = image.topic(TXN_TOPIC).is_some();
    // A share group has no commit time, and its coordinator counts its lag.
    let may_be_markers = |at: &PartitionLag| {
        has_transactions && at.commit_ms.is_some() && at.lag <= Some(TAIL_OFFSETS_MAX)
    };
    let next_of = |id: PartitionId, at: &PartitionLag| {
        let (start, end) = at.log.filter(|_| at.lag > Some(0))?;
        Some(((id, at.committed.max(start)), end))
    };
    let (mut found, mut candidates, mut ends) = (Records::new(), Vec::new(), HashMap::new());
    for Position { series, id, at } in &*positions {
        let Some((next, end)) = next_of(*id, at) else {
            continue;
        };
        let cache = lock(&monitor.next_records);
        match cache.records.get(&next) {
            // Close to the end, a marker may have aborted the record since.
            Some(&(record, then))
                if then == end || (matches!(record, NextRecord::At(_)) && !may_be_markers(at)) =>
            {
                found.extend([(next, (record, then))])
            }
            _ if with_seconds || may_be_markers(at) => {
                let worst = cache.worst.get(series).filter(|(worst, _)| worst == id);
                candidates.push(Candidate {
                    series: *series,
                    lag: at.lag.unwrap_or(0),
                    worst_seconds: worst.map(|(_, seconds)| *seconds),
                    lookup: (next, end),
                });
            }
            _ => {}
        }
    }
    let wanted: Vec<_> = lookup_order::order(candidates, wall_ms())
        .into_iter()
        .filter(|(next, end)| ends.insert(*next, *end).is_none())
        .map(|(next, _)| (next.0, next))
        .take(LOOKUPS_MAX)
        .collect();
    let requests = by_leader(image, wanted)
        .into_iter()
        .map(|(node, wanted)| (node, GetRecordTimes(wanted)))
        .collect();
    let responses = monitor
        .call_each(requests)
        .await
        .by_node
        .into_values()
        .flatten();
    found.extend(responses.filter_map(|(next, record)| Some((next, (record, *ends.get(&next)?)))));
    let now_ms = wall_ms();
    for Position { id, at, .. } in &mut *positions {
        at.lag_seconds = match next_of(*id, at).map(|(next, _)| found.get(&next)) {
            None => at.log.map(|_| 0.0),
            Some(Some((NextRecord::None, _))) => {
                if may_be_markers(at) {
                    at.lag = Some(0);
                }
                Some(0.0)
            }
            Some(Some((NextRecord::At(timestamp_ms @ 0..), _))) => {
                Some((now_ms - timestamp_ms).max(0) as f64 / 1e3)
            }
            Some(Some((NextRecord::At(_), _)) | None) => None,
        };
    }
    let mut cache = lock(&monitor.next_records);
    if is_all && with_seconds {
        cache.worst = worst_of(positions, &cache.worst);
    }
    if is_all {
        cache.records = found;
    } else {
        let room = LOOKUPS_MAX.saturating_sub(cache.records.len());
        cache.records.extend(found.into_iter().take(room));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_types::TopicId;

    #[test]
    fn worst_partition_is_kept_until_a_lookup_shows_that_it_has_caught_up() {
        let id = |index| PartitionId::new(TopicId([1; 16]), index);
        let mut worst = Worst::new();
        for (seconds, expected) in [
            ([Some(1.0), Some(3_600.0)], Some((id(1), 3_600.0))),
            ([Some(1.0), None], Some((id(1), 3_600.0))),
            ([Some(1.0), Some(0.0)], Some((id(0), 1.0))),
            ([Some(0.0), None], None),
        ] {
            let mut lags = seconds.map(|lag_seconds| PartitionLag {
                lag_seconds,
                ..PartitionLag::default()
            });
            let position = |(index, at)| Position {
                series: 7,
                id: id(index),
                at,
            };
            let positions: Vec<_> = (0..).zip(&mut lags).map(position).collect();
            worst = worst_of(&positions, &worst);
            assert_eq!(worst.get(&7).copied(), expected, "{seconds:?}");
        }
    }
}
