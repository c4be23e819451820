//! Tests how topologies are validated, stored and applied to topics.

use super::*;
use crate::streams::StreamsGroupRecord;
use crate::testing::bit_flips;
use millrace_types::limits::{STREAMS_SUBTOPOLOGIES_MAX, STREAMS_TASKS_MAX};

fn joining(topology: Topology) -> StreamsHeartbeat {
    StreamsHeartbeat {
        topology: Some(topology),
        ..thread("a").full()
    }
}

fn changed(change: impl FnOnce(&mut Subtopology)) -> Topology {
    let mut topology = word_count();
    change(topology.subtopologies.get_mut("1").unwrap());
    topology
}

/// Subtopology 1 joins `words` with the source topic `u`.
fn join_with(words_partitions: i32) -> Topology {
    changed(|count| {
        count.source_topics.insert("u".into());
        count
            .repartition_source_topics
            .get_mut("words")
            .unwrap()
            .partitions = words_partitions;
        count
            .copartition_groups
            .insert(["u".into(), "words".into()].into());
    })
}

#[test]
fn partition_counts_follow_inputs_and_copartition_groups() {
    let fixed = changed(|count| {
        count
            .repartition_source_topics
            .get_mut("words")
            .unwrap()
            .partitions = 7
    });
    for (topology, existing, expected) in [
        (word_count(), &[][..], "MissingSourceTopics"),
        (
            word_count(),
            &[("t", 3)],
            "MissingInternalTopics counts=3 words=3",
        ),
        (
            word_count(),
            &[("t", 3), ("words", 3)],
            "MissingInternalTopics counts=3",
        ),
        (
            word_count(),
            &[("t", 4), ("words", 3), ("counts", 3)],
            "IncorrectlyPartitionedTopics",
        ),
        (
            word_count(),
            &[("t", 3), ("words", 3), ("counts", 2)],
            "IncorrectlyPartitionedTopics",
        ),
        (fixed, &[("t", 3)], "MissingInternalTopics counts=7 words=7"),
        (
            join_with(0),
            &[("t", 3), ("u", 2)],
            "MissingInternalTopics counts=2 words=2",
        ),
        (
            join_with(2),
            &[("t", 3), ("u", 2)],
            "MissingInternalTopics counts=2 words=2",
        ),
        (
            join_with(3),
            &[("t", 3), ("u", 2)],
            "IncorrectlyPartitionedTopics",
        ),
    ] {
        let mut bench = Bench::new(CONFIG);
        for (name, partitions) in existing {
            bench.topics.set(name, *partitions);
        }
        let response = bench.send(joining(topology)).unwrap();
        let missing = response
            .missing_topics
            .iter()
            .map(|(name, topic)| format!(" {name}={}", topic.partitions));
        assert_eq!(
            format!("{:?}{}", codes(&response)[0], String::from_iter(missing)),
            expected,
            "{existing:?}"
        );
        assert_eq!(
            (bench.streams_group().state, response.tasks),
            ("NotReady", Some(Tasks::new()))
        );
    }
}

#[test]
fn one_member_creates_the_topics_and_tasks_follow() {
    let mut bench = Bench::new(CONFIG);
    bench.topics.set("t", 2);
    let (mut a, mut b) = (thread("a"), thread("b"));
    assert!(bench.poll(&mut a).creates_topics && !bench.poll(&mut b).creates_topics);
    bench.pass(1_000);
    assert!(bench.poll(&mut b).creates_topics);
    bench.topics.set("words", 2);
    bench.topics.set("counts", 2);
    bench.stabilize(&mut [&mut a, &mut b]);
    assert_eq!(
        bench.streams_group().topology.subtopologies["1"].changelog_topics["counts"].partitions,
        2
    );
    let epoch = a.epoch;
    bench.topics.set("unrelated", 1);
    assert_eq!(bench.poll(&mut a).epoch, epoch);
}

#[test]
fn rejected_topologies_and_tasks_change_nothing() {
    let mut huge = word_count();
    let first = huge.subtopologies["0"].clone();
    huge.subtopologies
        .extend((0..=STREAMS_SUBTOPOLOGIES_MAX).map(|id| (id.to_string().into(), first.clone())));
    let mut wide = bench(STREAMS_TASKS_MAX as i32 / 2 + 1);
    assert!(matches!(
        wide.send(joining(word_count())),
        Err(StreamsError::TooLarge(_, "tasks", _))
    ));
    let mut bench = bench(2);
    assert!(matches!(
        bench.send(joining(huge)),
        Err(StreamsError::TooLarge(_, "subtopologies", _))
    ));
    for invalid in [
        Topology {
            epoch: -1,
            ..word_count()
        },
        changed(|count| count.repartition_source_topics.clear()),
        changed(|count| {
            drop(
                count
                    .repartition_source_topics
                    .insert("unwritten".into(), InternalTopic::default()),
            )
        }),
        changed(|count| count.changelog_topics.get_mut("counts").unwrap().partitions = 2),
    ] {
        assert!(matches!(
            bench.send(joining(invalid)),
            Err(StreamsError::InvalidTopology(_))
        ));
    }
    assert!(bench.coordinator.list().is_empty() && bench.log.records.is_empty());

    let mut a = thread("a");
    bench.stabilize(&mut [&mut a]);
    let written = bench.log.records.len();
    assert_eq!(
        bench.send(joining(join_with(0))),
        Err(StreamsError::TopologyMismatch)
    );
    let owning = |id: &str, partition| StreamsHeartbeat {
        owned: Some(vec![(
            TaskKey::new(Role::Active, &id.into()),
            vec![partition],
        )]),
        ..a.short()
    };
    let long = StreamsHeartbeat {
        process: Some("x".repeat(40_000)),
        ..a.short()
    };
    for invalid in [owning("0", 2), owning("0", -1), owning("2", 0), long] {
        assert!(matches!(
            bench.send(invalid),
            Err(StreamsError::InvalidRequest(_))
        ));
    }
    assert_eq!(bench.log.records.len(), written);
}

#[test]
fn records_round_trip_and_corrupt_ones_never_panic() {
    let mut bench = bench(2);
    bench.topics.set("u", 2);
    let tags = Some([("zone".into(), "x".into())].into());
    bench
        .send(StreamsHeartbeat {
            tags,
            ..joining(join_with(0))
        })
        .unwrap();
    bench
        .send(StreamsHeartbeat {
            topology: Some(join_with(0)),
            ..thread("b").full()
        })
        .unwrap();
    let mut kinds = BTreeSet::new();
    for record in &bench.log.records {
        let value = record.value.as_deref().unwrap();
        let (group, decoded) = StreamsGroupRecord::decode(&record.key, Some(value))
            .unwrap()
            .unwrap();
        assert_eq!(decoded.encode(&group), *record);
        kinds.insert(record.key[1]);
        for cut in 0..value.len() {
            assert!(StreamsGroupRecord::decode(&record.key, Some(&value[..cut])).is_err());
        }
        for corrupt in bit_flips(value) {
            let _either = coordinator(CONFIG).replay(&record.key, Some(&corrupt), 0);
        }
    }
    assert_eq!(kinds, [17, 19, 20, 21, 22, 23].into());
}

#[test]
fn overlapping_copartition_groups_merge() {
    let group = |source_topics: &[i16], repartitions: &[i16]| CopartitionIndexes {
        source_topics: source_topics.to_vec(),
        repartition_source_topics: repartitions.to_vec(),
    };
    let merged = |groups: &[CopartitionIndexes]| {
        let (sources, repartitions) = (
            "abcdef".chars().map(String::from).collect(),
            vec![("r".into(), InternalTopic::default())],
        );
        let subtopology =
            Subtopology::from_lists(sources, Vec::new(), Vec::new(), repartitions, groups)?;
        Ok(Vec::from_iter(
            subtopology
                .copartition_groups
                .into_iter()
                .map(String::from_iter),
        )
        .join(" "))
    };
    assert_eq!(
        merged(&[
            group(&[0, 1], &[]),
            group(&[2], &[0]),
            group(&[3, 4], &[]),
            group(&[1, 1], &[0])
        ]),
        Ok("abcr de".into())
    );
    assert_eq!(merged(&[group(&[6], &[])]), Err(6));
    assert_eq!(merged(&[group(&[0], &[-1])]), Err(-1));
}

#[test]
fn topology_changes_its_settings_at_any_time_and_its_topics_once_the_group_is_empty() {
    let mut bench = Bench::new(CONFIG);
    bench.topics.set("t", 2);
    for replicas in [7, 3] {
        let topology = changed(|count| {
            count
                .changelog_topics
                .get_mut("counts")
                .unwrap()
                .replication_factor = replicas
        });
        let response = bench.send(joining(topology)).unwrap();
        assert_eq!(
            response.missing_topics["counts"].replication_factor,
            replicas
        );
    }
    let newer = Topology {
        epoch: 1,
        ..word_count()
    };
    assert_eq!(
        bench.send(joining(newer)),
        Err(StreamsError::TopologyMismatch)
    );
    bench.send(thread("a").leaving(-1)).unwrap();
    assert_eq!(
        codes(&bench.send(joining(join_with(0))).unwrap()),
        [StatusCode::MissingSourceTopics]
    );
    assert_eq!(bench.streams_group().topology, join_with(0));
    bench.check_replay();
}
