//! Compares the replicas that were found with Kafka's metadata, which defines a complete import.
//!
//! A partition is complete with the replicas of its last leader and of its whole ISR. The leader's alone would do if the metadata were
//! known to be final, but an ISR member that ran longer may have been elected since.

use super::findings::Findings;
use super::kafka_metadata::{KafkaMetadata, KafkaTopic};
use super::log_dirs::{LogDirs, Replica, TopicReplicas};
use std::collections::{BTreeMap, BTreeSet};

/// Reports what is missing from `dirs`, and drops the replicas of deleted topics.
pub fn check(dirs: &mut LogDirs, skip: &[String], findings: &mut Findings) {
    let Some(metadata) = &dirs.metadata else {
        dirs.topics
            .iter()
            .for_each(|(name, found)| check_numbering(name, found, findings));
        return;
    };
    for (name, found) in &mut dirs.topics {
        for replicas in found.values_mut() {
            replicas.retain(|replica| {
                // A broker that was offline keeps the replicas of topics that were deleted meanwhile.
                let is_deleted = replica
                    .topic_id
                    .is_some_and(|id| dirs.known_topics.contains(&id) && !metadata.has_topic(id));
                if is_deleted {
                    findings.skip(replica.path.display(), "its topic was deleted in Kafka");
                }
                !is_deleted
            });
        }
        found.retain(|_, replicas| !replicas.is_empty());
        let newer = found.iter().find_map(|(index, replicas)| {
            replicas
                .iter()
                .find(|replica| is_newer(metadata, name, *index, replica))
        });
        if let Some(replica) = newer {
            findings.incomplete(
                format!("the latest changes of topic {name}"),
                format!("{} is newer than every given copy of Kafka's metadata, or remains of a deleted topic", replica.path.display()),
                "also pass the metadata.log.dir of every broker and controller, or use --partial to adopt what is here",
            );
        }
    }
    dirs.topics.retain(|_, found| !found.is_empty());
    let mut absent = BTreeSet::new();
    for (name, topic) in metadata
        .topics
        .iter()
        .filter(|(name, _)| !skip.contains(name))
    {
        check_topic(name, topic, dirs.topics.get(name), findings);
        let brokers = topic
            .partitions
            .values()
            .flat_map(|partition| &partition.replicas);
        absent.extend(brokers.filter(|broker| !dirs.brokers.contains(broker)));
    }
    if !absent.is_empty() {
        findings.skip(
            format!("the replicas of broker(s) {}", list(absent)),
            "no log directory of theirs was given; whatever they received after the other brokers had stopped is missing",
        );
    }
}

fn is_newer(metadata: &KafkaMetadata, name: &str, index: i32, replica: &Replica) -> bool {
    let topic = metadata
        .topics
        .get(name)
        .filter(|topic| replica.topic_id.is_none_or(|id| id == topic.id));
    let partition = topic.and_then(|topic| topic.partitions.get(&index));
    partition.is_none_or(|partition| replica.latest_epoch > Some(partition.leader_epoch))
}

fn check_topic(
    name: &str,
    topic: &KafkaTopic,
    found: Option<&TopicReplicas>,
    findings: &mut Findings,
) {
    // Partitions and the brokers that they need, by whether another replica was found.
    let mut gaps: BTreeMap<bool, (Vec<i32>, BTreeSet<i32>)> = BTreeMap::new();
    for (index, partition) in &topic.partitions {
        let replicas = found.and_then(|found| found.get(index));
        let mut needed = partition.possible_leaders();
        needed.retain(|broker| {
            replicas
                .into_iter()
                .flatten()
                .all(|replica| replica.broker != Some(*broker))
        });
        if !needed.is_empty() {
            let (indexes, brokers) = gaps.entry(replicas.is_some()).or_default();
            indexes.push(*index);
            brokers.extend(needed);
        }
    }
    for (has_replica, (indexes, brokers)) in gaps {
        let partitions = format!("partition(s) {} of topic {name}", list(indexes));
        let (what, effect) = match (found, has_replica) {
            (None, _) => (format!("topic {name}"), "leave the topic out"),
            (Some(_), false) => (partitions, "create the partitions empty"),
            (Some(_), true) => (
                format!("the latest records of {partitions}"),
                "adopt replicas that may be behind",
            ),
        };
        findings.incomplete(
            what,
            format!("the replicas of broker(s) {} were not found", list(brokers)),
            format!("pass all log directories of those brokers, or use --partial to {effect}"),
        );
    }
}

/// Without metadata, only a gap in the numbers shows that a partition is missing.
fn check_numbering(name: &str, found: &TopicReplicas, findings: &mut Findings) {
    if let Some(last) = found
        .keys()
        .next_back()
        .filter(|last| **last as usize >= found.len())
    {
        findings.incomplete(
            format!("partitions of topic {name}"),
            format!("found only {} of partitions 0 to {last}", found.len()),
            "also pass the log directories that hold the others, or use --partial to create them empty",
        );
    }
}

fn list(numbers: impl IntoIterator<Item = i32>) -> String {
    Vec::from_iter(numbers.into_iter().map(|number| number.to_string())).join(",")
}
