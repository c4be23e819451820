//! The subscriptions and assignments of the classic consumer protocol, and Kafka's `range` and `roundrobin` assignors.

use bytes::Bytes;
use millrace_client::assignment::Assignment;
use millrace_wire::{Reader, WireError, Writer};
use std::collections::{BTreeMap, BTreeSet};

/// Preferred, because it also spreads topics of one partition.
pub const ROUND_ROBIN: &str = "roundrobin";
pub const RANGE: &str = "range";

pub type Subscription = BTreeSet<String>;
pub type PartitionCounts = BTreeMap<String, usize>;

pub fn encode_subscription(topics: &[String]) -> Result<Bytes, WireError> {
    let (version, user_data, owned_topics, generation, rack) = (3, None, Some(0), -1, None);
    let mut out = Writer::new();
    out.i16(version);
    out.length(false, Some(topics.len()))?;
    topics
        .iter()
        .try_for_each(|topic| out.string(false, Some(topic)))?;
    out.bytes(false, user_data)?;
    out.length(false, owned_topics)?;
    out.i32(generation);
    out.string(false, rack)?;
    Ok(out.into_bytes())
}

/// Every version begins with the topics.
pub fn decode_subscription(bytes: Bytes) -> Result<Subscription, WireError> {
    let mut reader = Reader::new(bytes);
    let _version = reader.i16()?;
    let mut topics = Subscription::new();
    for _ in 0..reader.i32()? {
        topics.extend(reader.string(false)?.map(|topic| topic.to_string()));
    }
    Ok(topics)
}

pub fn encode_assignment(assignment: &Assignment) -> Result<Bytes, WireError> {
    let (version, user_data) = (0, Bytes::new());
    let mut out = Writer::new();
    out.i16(version);
    out.length(false, Some(assignment.len()))?;
    for (topic, partitions) in assignment {
        out.string(false, Some(topic))?;
        out.length(false, Some(partitions.len()))?;
        partitions.iter().for_each(|partition| out.i32(*partition));
    }
    out.bytes(false, Some(&user_data))?;
    Ok(out.into_bytes())
}

/// Returns one assignment per member, in the order of `members`.
pub fn assign(
    assignor: &str,
    members: &[Subscription],
    counts: &PartitionCounts,
) -> Vec<Assignment> {
    let mut assignments = vec![Assignment::new(); members.len()];
    let mut turn = 0;
    for (topic, count) in counts {
        let subscribers: Vec<usize> = (0..members.len())
            .filter(|member| members[*member].contains(topic))
            .collect();
        let first = if assignor == RANGE {
            0
        } else {
            subscribers.partition_point(|member| *member < turn)
        };
        let mut owners: Vec<usize> = subscribers
            .into_iter()
            .cycle()
            .skip(first)
            .take(*count)
            .collect();
        turn = owners.last().map_or(turn, |last| last + 1);
        if assignor == RANGE {
            owners.sort_unstable();
        }
        for (partition, owner) in (0..).zip(owners) {
            assignments[owner]
                .entry(topic.clone())
                .or_default()
                .insert(partition);
        }
    }
    assignments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_go_to_subscribers_only() {
        let members =
            ["a b", "a b", "b"].map(|topics| topics.split(' ').map(String::from).collect());
        let counts = [("a".into(), 3), ("b".into(), 2), ("c".into(), 1)].into();
        let assigned = |assignor| format!("{:?}", assign(assignor, &members, &counts));
        assert_eq!(
            assigned(RANGE),
            r#"[{"a": {0, 1}, "b": {0}}, {"a": {2}, "b": {1}}, {}]"#
        );
        assert_eq!(
            assigned(ROUND_ROBIN),
            r#"[{"a": {0, 2}}, {"a": {1}, "b": {0}}, {"b": {1}}]"#
        );
    }

    #[test]
    fn truncated_subscription_is_an_error() {
        let bytes = encode_subscription(&["orders".into()]).unwrap();
        assert!(decode_subscription(bytes.slice(..9)).is_err());
        assert_eq!(
            decode_subscription(bytes).unwrap(),
            ["orders".to_string()].into()
        );
    }
}
