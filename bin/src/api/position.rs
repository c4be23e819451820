//! Selections of partitions and positions in them, as users write them.

use super::caller::Caller;
use super::error::{ApiError, ApiResult};
use super::input::Params;
use crate::cli::text::{parse_duration, parse_time};
use crate::monitor::scan::FindTime;
use crate::monitor::wall_ms;
use futures_util::future::try_join_all;
use millrace_engine::api::meta::Topic;
use millrace_engine::types::PartitionId;
use std::collections::BTreeSet;
use std::ops::Range;

/// Lookups by time read from disk, so a request has few in flight.
const LOOKUPS_IN_FLIGHT_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Position {
    Earliest,
    Latest,
    Offset(i64),
    /// So many offsets before the end.
    FromEnd(i64),
    Time(i64),
}

impl Position {
    pub fn take(params: &mut Params, name: &'static str) -> ApiResult<Option<Position>> {
        let expected = "earliest, latest, an offset, -N, a time with its zone such as 2026-01-31T12:00:00Z, @ and milliseconds since 1970, \
            or an age such as 15m";
        params.parsed(name, expected, |text| Position::parse(text, wall_ms()))
    }

    fn parse(text: &str, now_ms: i64) -> Option<Position> {
        Some(
            match (text.to_ascii_lowercase().as_str(), text.parse::<i64>()) {
                ("earliest" | "beginning", _) => Position::Earliest,
                ("latest" | "end", _) => Position::Latest,
                (_, Ok(offset @ 0..)) => Position::Offset(offset),
                (_, Ok(negative)) => Position::FromEnd(negative.saturating_neg()),
                _ => {
                    // An unescaped + in a URL arrives as a space.
                    let with_plus = || {
                        parse_time(
                            &text
                                .rsplit_once(' ')
                                .map(|(time, zone)| format!("{time}+{zone}"))?,
                        )
                    };
                    let epoch = || text.strip_prefix('@')?.parse().ok();
                    let age = || {
                        Some(now_ms.saturating_sub(parse_duration(text.trim_start_matches('-'))?))
                    };
                    Position::Time(
                        parse_time(text)
                            .or_else(with_plus)
                            .or_else(epoch)
                            .or_else(age)?
                            .max(0),
                    )
                }
            },
        )
    }

    async fn resolve_one(
        self,
        caller: &Caller,
        id: PartitionId,
        log: Range<i64>,
    ) -> ApiResult<i64> {
        let offset = match self {
            Position::Earliest => log.start,
            Position::Offset(offset) => offset,
            Position::FromEnd(count) => log.end - count,
            Position::Time(timestamp_ms) if !log.is_empty() => caller
                .monitor
                .call(caller.leader(id)?, FindTime { id, timestamp_ms })
                .await?
                .unwrap_or(log.end),
            Position::Latest | Position::Time(_) => log.end,
        };
        Ok(offset.min(log.end).max(log.start))
    }

    /// The offset of this position in each log, within that log's range.
    pub async fn resolve(
        self,
        caller: &Caller,
        logs: &[(PartitionId, Range<i64>)],
    ) -> ApiResult<Vec<i64>> {
        let mut offsets = Vec::with_capacity(logs.len());
        for some in logs.chunks(LOOKUPS_IN_FLIGHT_MAX) {
            let lookups: Vec<_> = some
                .iter()
                .map(|(id, log)| self.resolve_one(caller, *id, log.clone()))
                .collect();
            offsets.extend(try_join_all(lookups).await?);
        }
        Ok(offsets)
    }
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
                )))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_parsed() {
        for (text, expected) in [
            ("Earliest", Some(Position::Earliest)),
            ("42", Some(Position::Offset(42))),
            ("-10", Some(Position::FromEnd(10))),
            ("1m", Some(Position::Time(40_000))),
            ("@7", Some(Position::Time(7))),
            ("1970-01-01T02:00:01 02:00", Some(Position::Time(1_000))),
            ("1970-01-01T02:00:01", None),
            ("12 µs", None),
        ] {
            assert_eq!(Position::parse(text, 100_000), expected, "{text}");
        }
    }
}
