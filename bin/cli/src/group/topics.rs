//! Parses topic and partition arguments, and looks up log start and end offsets.
//!
//! A topic that is named both with and without partitions selects the whole topic.

use millrace_client::groups::TopicPartition;
use millrace_client::offsets::{self, OffsetSpec};
use millrace_client::{ClientError, Cluster, IsolationLevel};
use millrace_wire::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

/// A topic, or some of its partitions: `orders` or `orders:0,3`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicSelector {
    topic: String,
    /// None: all.
    partitions: Option<BTreeSet<i32>>,
}

impl FromStr for TopicSelector {
    type Err = String;

    fn from_str(text: &str) -> Result<TopicSelector, String> {
        let wrong = || format!("`{text}` is not TOPIC or TOPIC:PARTITIONS; for example orders:0,3");
        let (topic, partitions) = match text.split_once(':') {
            None => (text, None),
            Some((topic, list)) => {
                let number = |t: &str| t.parse::<i32>().ok().filter(|n| *n >= 0).ok_or_else(wrong);
                let partitions: Result<_, String> = list.split(',').map(number).collect();
                (topic, Some(partitions?))
            }
        };
        if topic.is_empty() {
            return Err(wrong());
        }
        Ok(TopicSelector {
            topic: topic.to_string(),
            partitions,
        })
    }
}

/// Partitions by topic. `None` selects the whole topic.
pub type SelectedPartitions = BTreeMap<String, Option<BTreeSet<i32>>>;

/// Joins what names the same topic.
pub fn chosen(choices: &[TopicSelector]) -> SelectedPartitions {
    let mut all = SelectedPartitions::new();
    for choice in choices {
        let known = all
            .entry(choice.topic.clone())
            .or_insert_with(|| Some(BTreeSet::new()));
        match (&mut *known, &choice.partitions) {
            (Some(known), Some(more)) => known.extend(more),
            (_, None) | (None, _) => *known = None,
        }
    }
    all
}

/// Partitions by topic, none of them twice.
pub fn by_topic<'a>(
    places: impl Iterator<Item = &'a TopicPartition>,
) -> BTreeMap<&'a str, BTreeSet<i32>> {
    let mut topics: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for (topic, partition) in places {
        topics.entry(topic).or_default().insert(*partition);
    }
    topics
}

/// Offsets of some partitions of a topic, from their leaders as they are now; partitions that are not there or
/// have no leader are left out, and a topic that is not there is an error at once.
pub fn offsets(
    cluster: &mut Cluster,
    topic: &str,
    partitions: &BTreeSet<i32>,
    spec: OffsetSpec,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let worth = |error: &ClientError| {
        error.is_retriable() && error.code() != Some(ErrorCode::UnknownTopicOrPartition)
    };
    cluster.retry_if(worth, |cluster| {
        let mut led = cluster.topic_once(topic, false)?.partitions;
        led.retain(|p| p.leader >= 0 && partitions.contains(&p.index));
        offsets::list(cluster, topic, &led, spec, IsolationLevel::Uncommitted)
    })
}

/// The start and end offsets of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetRange {
    pub begin: i64,
    pub end: i64,
}

/// Where the log of each partition begins and ends.
pub fn extents(
    cluster: &mut Cluster,
    topic: &str,
    partitions: &BTreeSet<i32>,
) -> Result<BTreeMap<i32, OffsetRange>, ClientError> {
    // The end first: what is appended or deleted between the two makes no log of a negative length.
    let ends = offsets(cluster, topic, partitions, OffsetSpec::Latest)?;
    let begins = offsets(cluster, topic, partitions, OffsetSpec::Earliest)?;
    let both = ends.into_iter().filter_map(|(partition, end)| {
        let begin = *begins.get(&partition)?;
        let end = end.max(begin);
        Some((partition, OffsetRange { begin, end }))
    });
    Ok(both.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choice(topic: &str, partitions: Option<&[i32]>) -> TopicSelector {
        TopicSelector {
            topic: topic.to_string(),
            partitions: partitions.map(|p| p.iter().copied().collect()),
        }
    }

    #[test]
    fn choices_are_read() {
        for (text, expected) in [
            ("orders", Some(choice("orders", None))),
            ("orders:0", Some(choice("orders", Some(&[0])))),
            ("a.b_c-d:3,1,3", Some(choice("a.b_c-d", Some(&[1, 3])))),
            ("", None),
            (":1", None),
            ("orders:", None),
            ("orders:1,", None),
            ("orders:-1", None),
            ("orders:one", None),
            ("orders:1:2", None),
            ("orders:2147483648", None),
        ] {
            assert_eq!(text.parse::<TopicSelector>().ok(), expected, "{text}");
        }
    }

    #[test]
    fn what_names_one_topic_is_joined() {
        let joined = |texts: &[&str]| {
            let choices: Vec<TopicSelector> = texts.iter().map(|t| t.parse().unwrap()).collect();
            chosen(&choices)
        };
        let some = |partitions: &[i32]| Some(partitions.iter().copied().collect::<BTreeSet<i32>>());
        let expected =
            SelectedPartitions::from([("t".to_string(), some(&[0, 1])), ("u".to_string(), None)]);
        assert_eq!(joined(&["t:1", "u", "t:0"]), expected);
        let whole = SelectedPartitions::from([("t".to_string(), None)]);
        assert_eq!(joined(&["t:1", "t"]), whole);
        assert_eq!(joined(&["t", "t:1"]), whole);
    }
}
