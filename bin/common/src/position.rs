//! Positions as `--from`, `--to` and `--before` take them, and their offsets.

use crate::failure::Failure;
use millrace_client::cluster::{PartitionMetadata, TopicMetadata};
use millrace_client::offsets::{self, OffsetSpec};
use millrace_client::{Cluster, IsolationLevel};
use millrace_plumbing::time::wall_ms;
use millrace_plumbing::time::{parse_duration, parse_time};
use std::collections::BTreeMap;

pub type PartitionOffsets = BTreeMap<i32, i64>;

/// A position in each partition of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Position {
    Beginning,
    End,
    Offset(i64),
    /// So many before the end.
    Last(i64),
    /// Milliseconds since 1970.
    Time(i64),
}

impl std::str::FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Position, String> {
        Position::parse(text, wall_ms())
    }
}

impl Position {
    pub fn parse(text: &str, now_ms: i64) -> Result<Position, String> {
        let whole = |t: &str| t.parse::<i64>().ok().filter(|n| *n >= 0);
        match text.to_ascii_lowercase().as_str() {
            "beginning" | "earliest" | "oldest" | "start" => return Ok(Position::Beginning),
            "end" | "latest" | "newest" => return Ok(Position::End),
            _ => {}
        }
        let offset = whole(text).map(Position::Offset);
        let last = || text.strip_prefix('-').and_then(whole).map(Position::Last);
        let ms = || {
            text.strip_suffix("ms")
                .or(text.strip_prefix('@'))
                .and_then(whole)
                .map(Position::Time)
        };
        let time = || parse_time(text).map(Position::Time);
        // `5M` may mean five million, so the unit of an age is in lower case.
        let is_age = text.ends_with(['w', 'd', 'h', 'm', 's']) && !text.ends_with("ms");
        let age = || {
            parse_duration(text.trim_start_matches('-'))
                .filter(|_| is_age)
                .map(|ms| Position::Time((now_ms - ms).max(0)))
        };
        offset.or_else(last).or_else(ms).or_else(time).or_else(age).ok_or_else(|| {
            format!(
                "`{text}` is not beginning, end, an offset, -N, an age such as 15m, or a time such as 2026-01-31T12:00:00Z or \
                 1700000000000ms"
            )
        })
    }
}

/// The start and end offsets of some partitions of a topic.
pub struct Logs {
    topic: String,
    partitions: Vec<PartitionMetadata>,
    isolation: IsolationLevel,
    pub begins: PartitionOffsets,
    pub ends: PartitionOffsets,
}

impl Logs {
    /// An empty `only` selects all partitions.
    pub fn look_up(
        cluster: &mut Cluster,
        topic: &str,
        only: &[i32],
        isolation: IsolationLevel,
    ) -> Result<Logs, Failure> {
        let partitions = selected_partitions(&cluster.topic(topic, false)?, only)?;
        let mut list = |spec| offsets::list_retrying(cluster, topic, &partitions, spec, isolation);
        let (begins, ends) = (list(OffsetSpec::Earliest)?, list(OffsetSpec::Latest)?);
        Ok(Logs {
            topic: topic.to_string(),
            partitions,
            isolation,
            begins,
            ends,
        })
    }

    /// The offset of `position` in each partition, clamped to its log.
    pub fn resolve(
        &self,
        cluster: &mut Cluster,
        position: Position,
    ) -> Result<PartitionOffsets, Failure> {
        let at_time = match position {
            Position::Time(ms) => offsets::list_retrying(
                cluster,
                &self.topic,
                &self.partitions,
                OffsetSpec::At(ms),
                self.isolation,
            )?,
            _ => PartitionOffsets::new(),
        };
        let offsets = self.partitions.iter().map(|p| {
            let (begin, end) = (self.begins[&p.index], self.ends[&p.index]);
            let offset = match position {
                Position::Beginning => begin,
                Position::End => end,
                Position::Last(n) => end.saturating_sub(n),
                // No record is that late yet: those to come are.
                Position::Time(_) if at_time[&p.index] < 0 => end,
                Position::Time(_) => at_time[&p.index],
                Position::Offset(offset) => offset,
            };
            (p.index, offset.min(end).max(begin))
        });
        Ok(offsets.collect())
    }
}

pub fn selected_partitions(
    topic: &TopicMetadata,
    only: &[i32],
) -> Result<Vec<PartitionMetadata>, Failure> {
    if let Some(missing) = only
        .iter()
        .find(|index| topic.partitions.iter().all(|p| p.index != **index))
    {
        return Err(
            Failure::new(format!("topic {} has no partition {missing}", topic.name)).with_advice(
                format!(
                    "The topic has partitions 0 to {}.",
                    topic.partitions.len() - 1
                ),
            ),
        );
    }
    Ok(topic
        .partitions
        .iter()
        .filter(|p| only.is_empty() || only.contains(&p.index))
        .cloned()
        .collect())
}

/// The offsets to read from a topic.
#[derive(Clone)]
pub struct TopicRange {
    pub topic: String,
    pub starts: PartitionOffsets,
    /// Exclusive. `None` follows the topic.
    pub ends: Option<PartitionOffsets>,
}

impl TopicRange {
    /// A partition that is newer than `ends` has no records in the range.
    pub fn end(&self, partition: i32) -> i64 {
        self.ends
            .as_ref()
            .map_or(i64::MAX, |ends| ends.get(&partition).copied().unwrap_or(0))
    }

    pub fn offset_count(&self) -> Option<u64> {
        let counts = self
            .starts
            .iter()
            .map(|(partition, start)| (self.end(*partition) - start).max(0) as u64);
        self.ends.is_some().then(|| counts.sum())
    }
}

/// Resolves `--from` and `--to` for each topic.
pub fn ranges(
    cluster: &mut Cluster,
    topics: &[Logs],
    from: Position,
    to: Option<Position>,
) -> Result<Vec<TopicRange>, Failure> {
    use Position::{Last, Offset, Time};
    if matches!((from, to), (Offset(a), Some(Offset(b))) | (Time(a), Some(Time(b))) | (Last(b), Some(Last(a))) if a > b)
    {
        return Err(Failure::new("--to is before --from")
            .with_advice("Swap them: records are read from older to newer."));
    }
    if let Offset(offset) = from {
        check_start_offset(topics, offset)?;
    }
    let range = |logs: &Logs| {
        Ok(TopicRange {
            topic: logs.topic.clone(),
            starts: logs.resolve(cluster, from)?,
            ends: to.map(|to| logs.resolve(cluster, to)).transpose()?,
        })
    };
    topics.iter().map(range).collect()
}

/// Accepts an offset that at least one partition has reached. The others start at their end.
fn check_start_offset(topics: &[Logs], offset: i64) -> Result<(), Failure> {
    let last_end = topics
        .iter()
        .flat_map(|logs| logs.ends.values())
        .copied()
        .max()
        .unwrap_or(0);
    if offset > last_end {
        let names: Vec<&str> = topics.iter().map(|logs| logs.topic.as_str()).collect();
        return Err(Failure::new(format!(
            "offset {offset} is out of range: it is after the end of the selected partitions of {}, which is {last_end}",
            names.join(", ")
        ))
        .with_advice("Choose an offset up to the end offset, which `millrace topic describe` shows for each partition."));
    }
    for logs in topics {
        let of_topic = if topics.len() > 1 {
            format!(" of {}", logs.topic)
        } else {
            String::new()
        };
        for (partition, begin) in logs.begins.iter().filter(|(_, begin)| offset < **begin) {
            eprintln!(
                "millrace: partition {partition}{of_topic} begins at {begin}; offset {offset} has been deleted"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_to_begin() {
        for (text, from) in [
            ("beginning", Some(Position::Beginning)),
            ("end", Some(Position::End)),
            ("earliest", Some(Position::Beginning)),
            ("LATEST", Some(Position::End)),
            ("42", Some(Position::Offset(42))),
            ("-3", Some(Position::Last(3))),
            ("1700000000000ms", Some(Position::Time(1_700_000_000_000))),
            ("1970-01-01T00:00:01Z", Some(Position::Time(1_000))),
            ("tomorrow", None),
            ("-x", None),
            ("1m", Some(Position::Time(40_000))),
            ("1M", None),
            ("@7", Some(Position::Time(7))),
            ("-5ms", None),
        ] {
            assert_eq!(Position::parse(text, 100_000).ok(), from, "{text}");
        }
    }
}
