//! Finds the record that a group consumes next, for the lag in seconds and to discount trailing transaction markers.

use super::groups::PartitionLag;
use super::replicas::by_leader;
use super::scan::{GetRecordTimes, NextRecord};
use super::{lock, Monitor};
use millrace_engine::api::txn::TXN_TOPIC;
use millrace_engine::api::Image;
use millrace_engine::types::PartitionId;
use millrace_formats::time::wall_ms;
use millrace_net::client::caught_up::TAIL_OFFSETS_MAX;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

const LOOKUPS_MAX: usize = 10_000;

/// By position, with the high watermark before the lookup. A stopped group therefore costs one read.
pub(super) type Cache = HashMap<(PartitionId, i64), (NextRecord, i64)>;

/// Looks up the largest lags first. What does not fit in the leaders' time limit stays unknown until a later request.
pub(super) async fn refine(
    monitor: &Arc<Monitor>,
    image: &Image,
    positions: &mut [(PartitionId, &mut PartitionLag)],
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
    positions.sort_by_key(|(_, at)| Reverse(at.lag));
    let (mut found, mut wanted, mut ends) = (Cache::new(), Vec::new(), HashMap::new());
    for (id, at) in &*positions {
        let Some((next, end)) = next_of(*id, at) else {
            continue;
        };
        match lock(&monitor.next_records).get(&next) {
            // Close to the end, a marker may have aborted the record since.
            Some(&(record, then))
                if then == end || (matches!(record, NextRecord::At(_)) && !may_be_markers(at)) =>
            {
                found.extend([(next, (record, then))])
            }
            _ if (with_seconds || may_be_markers(at)) && wanted.len() < LOOKUPS_MAX => {
                wanted.extend(ends.insert(next, end).is_none().then_some((*id, next)))
            }
            _ => {}
        }
    }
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
    for (id, at) in positions {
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
    if is_all {
        *cache = found;
    } else {
        let room = LOOKUPS_MAX.saturating_sub(cache.len());
        cache.extend(found.into_iter().take(room));
    }
}
