//! Tests of `adopt` on the hand-built directories of a replicated Kafka cluster.

use crate::adopt::{self, TOPIC, metadata_batch, partition_record, take_in, topic_record};
use crate::node::{self, Batch, start_shards};
use millrace_engine::offline::adopt::{AdoptError, Options, Report};
use millrace_records::stamp;
use millrace_rt as rt;
use millrace_rt::sim::{Sim, SimConfig};
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::path::Path;

const PAYMENTS: TopicId = TopicId([4; 16]);
const SEGMENT: &str = "00000000000000000000.log";

struct Kafka(Sim);

/// Elects `leader` for a partition of `orders`, as its only in-sync replica. -1 takes the partition offline.
fn election(index: i32, leader: i32) -> (u8, Vec<u8>) {
    let isr = adopt::compact_ints(&Vec::from_iter((leader >= 0).then_some(leader)));
    let tags = [
        &[2, 0, isr.len() as u8][..],
        &isr,
        &[1, 4],
        &leader.to_be_bytes(),
    ]
    .concat();
    (5, [&index.to_be_bytes()[..], &TOPIC.0, &tags].concat())
}

impl Kafka {
    /// Broker 1 led `orders-0`, and stopped with a longer log that diverges at offset 5. Broker 2 took over, and also has the only
    /// replicas of `orders-1` and `payments-0`. Broker 1 has not learned of the election.
    fn stopped() -> Kafka {
        let kafka = Kafka(Sim::new(1, SimConfig::default()));
        let log = [
            topic_record("orders", TOPIC),
            partition_record(TOPIC, 0, &[1, 2], 0),
            partition_record(TOPIC, 1, &[2], 0),
            topic_record("payments", PAYMENTS),
            partition_record(PAYMENTS, 0, &[2], 0),
            election(0, 2),
            election(0, -1),
        ];
        for (broker, known, committed) in [(1, 5, 5), (2, 7, 7)] {
            kafka.put(broker, ".kafka_cleanshutdown", "{}");
            kafka.put(
                broker,
                "meta.properties",
                format!("#\nversion=1\ncluster.id=a\nnode.id={broker}\n"),
            );
            kafka.put(
                broker,
                "replication-offset-checkpoint",
                format!("0\n1\norders 0 {committed}\n"),
            );
            kafka.put(
                broker,
                &format!("__cluster_metadata-0/{SEGMENT}"),
                metadata_batch(0, &log[..known]),
            );
        }
        kafka.replica(1, "orders-0", TOPIC, &[0; 9]);
        kafka.replica(2, "orders-0", TOPIC, &[0, 0, 0, 0, 0, 1, 1, 1]);
        kafka.replica(2, "orders-1", TOPIC, &[0; 3]);
        kafka.replica(2, "payments-0", PAYMENTS, &[0; 2]);
        kafka
    }

    fn put(&self, broker: i32, name: &str, content: impl AsRef<[u8]>) {
        self.0
            .disk()
            .write_raw(Path::new(&format!("/k{broker}/{name}")), content.as_ref());
    }

    fn remove(&self, dir: &str) {
        self.0
            .block_on(rt::fs::remove_dir_all(Path::new(dir)))
            .unwrap();
    }

    /// A log with one record in each of `epochs`.
    fn replica(&self, broker: i32, dir: &str, id: TopicId, epochs: &[i32]) {
        let log = (0..).zip(epochs).flat_map(|(offset, epoch)| {
            let mut batch = Batch::new(1, 10).encode();
            stamp(&mut batch, Offset(offset), LeaderEpoch(*epoch));
            batch
        });
        self.put(broker, &format!("{dir}/{SEGMENT}"), Vec::from_iter(log));
        self.put(
            broker,
            &format!("{dir}/partition.metadata"),
            format!("version: 0\ntopic_id: {id}\n"),
        );
        self.put(
            broker,
            &format!("{dir}/leader-epoch-checkpoint"),
            format!("0\n1\n{} 0\n", epochs.last().unwrap_or(&0)),
        );
    }

    fn adopt(&self, brokers: &[i32], partial: bool) -> Result<Report, AdoptError> {
        let from = brokers
            .iter()
            .map(|broker| format!("/k{broker}").into())
            .collect();
        self.0.block_on(take_in(&Options {
            from,
            partial,
            ..adopt::options()
        }))
    }

    fn assert_rejected(&self, brokers: &[i32], expected: &str) {
        let result = self.adopt(brokers, false);
        assert!(
            matches!(&result, Err(AdoptError::Refused(why)) if why.concat().contains(expected)),
            "{expected}: {result:?}"
        );
        assert!(
            !self
                .0
                .disk()
                .files()
                .iter()
                .any(|file| file.starts_with("/data"))
        );
    }

    /// The records that a broker serves from each partition of `orders`, and then of `payments`.
    fn served(&self) -> Vec<usize> {
        self.0.block_on(async {
            let brokers = start_shards(2).await;
            let (image, mut counts) = (brokers[0].image(), Vec::new());
            for topic in ["orders", "payments"]
                .into_iter()
                .filter_map(|name| image.topic(name))
            {
                for index in 0..topic.partitions.len() as i32 {
                    counts.push(
                        node::read(&brokers[0], PartitionId::new(topic.id, index), 0)
                            .await
                            .len(),
                    );
                }
            }
            counts
        })
    }
}

fn assert_skipped(report: &Report, expected: &str) {
    assert!(
        report
            .skipped
            .iter()
            .any(|skipped| format!("{}: {}", skipped.what, skipped.why).contains(expected)),
        "{expected}: {report:?}"
    );
}

#[test]
fn adopts_the_last_leader_of_each_partition() {
    for brokers in [&[1, 2][..], &[2, 1], &[2]] {
        let kafka = Kafka::stopped();
        kafka.adopt(brokers, false).unwrap();
        assert_eq!(kafka.served(), [8, 3, 2], "{brokers:?}");
    }
}

#[test]
fn missing_broker_is_named_and_both_remedies_work() {
    let missing = [
        "the latest records of partition(s) 0 of topic orders",
        "partition(s) 1 of topic orders",
        "topic payments",
    ]
    .map(|what| format!("{what}: the replicas of broker(s) 2 were not found"));
    let kafka = Kafka::stopped();
    missing
        .iter()
        .for_each(|what| kafka.assert_rejected(&[1], what));
    kafka.adopt(&[1, 2], false).unwrap();
    assert_eq!(kafka.served(), [8, 3, 2]);

    let kafka = Kafka::stopped();
    let report = kafka.adopt(&[1], true).unwrap();
    missing
        .iter()
        .for_each(|what| assert_skipped(&report, what));
    assert_eq!(
        kafka.served(),
        [9, 0],
        "the partition count stays, so keys do not move"
    );
}

#[test]
fn doubt_needs_partial_which_adopts_the_best_replica() {
    type Fault = fn(&Kafka);
    let cases: [(&str, Fault, usize); 5] = [
        (
            "CRC-32C",
            |kafka| {
                kafka
                    .0
                    .disk()
                    .flip_bit(&Path::new("/k2/orders-0").join(SEGMENT), 65, 1)
            },
            9,
        ),
        (
            "below the high watermark",
            |kafka| kafka.replica(2, "orders-0", TOPIC, &[]),
            9,
        ),
        (
            "broker(s) 2 were not found",
            |kafka| kafka.remove("/k2/orders-0"),
            9,
        ),
        (
            "newer than every given copy",
            |kafka| kafka.remove("/k2/__cluster_metadata-0"),
            8,
        ),
        (
            "no directory has a readable",
            |kafka| {
                (1..=2).for_each(|broker| kafka.remove(&format!("/k{broker}/__cluster_metadata-0")))
            },
            8,
        ),
    ];
    for (expected, fault, records) in cases {
        let kafka = Kafka::stopped();
        fault(&kafka);
        kafka.assert_rejected(&[1, 2], expected);
        assert_skipped(&kafka.adopt(&[1, 2], true).unwrap(), expected);
        assert_eq!(kafka.served(), [records, 3, 2], "{expected}");
    }
}

#[test]
fn replica_of_a_deleted_topic_does_not_pass_for_its_successor() {
    let kafka = Kafka::stopped();
    kafka.replica(1, "payments-0", TopicId([5; 16]), &[7; 20]);
    kafka.assert_rejected(&[1, 2], "newer than every given copy");
    kafka.assert_rejected(&[1, 2], "/k1/payments-0");
    kafka.put(
        1,
        &format!("__cluster_metadata-0/{SEGMENT}"),
        metadata_batch(0, &[topic_record("payments", TopicId([5; 16]))]),
    );
    assert_skipped(
        &kafka.adopt(&[1, 2], false).unwrap(),
        "/k1/payments-0: its topic was deleted",
    );
    assert_eq!(kafka.served(), [8, 3, 2]);
}

#[test]
fn missing_first_segment_needs_another_replica_or_partial() {
    let without_start = || {
        let kafka = Kafka::stopped();
        kafka.remove("/k2/orders-0");
        let mut last = Batch::new(1, 10).encode();
        stamp(&mut last, Offset(7), LeaderEpoch(1));
        kafka.put(2, "orders-0/00000000000000000007.log", last);
        kafka.put(
            2,
            "orders-0/partition.metadata",
            format!("version: 0\ntopic_id: {TOPIC}\n"),
        );
        kafka.put(2, "orders-0/leader-epoch-checkpoint", "0\n2\n0 0\n1 5\n");
        kafka
    };
    let (kafka, missing) = (without_start(), "offsets 0 to 6 of orders-0");
    kafka.assert_rejected(&[1, 2], missing);
    kafka.replica(1, "orders-0", TOPIC, &[0, 0, 0, 0, 0, 1, 1, 1]);
    kafka.adopt(&[1, 2], false).unwrap();
    assert_eq!(kafka.served(), [8, 3, 2]);

    assert_skipped(&without_start().adopt(&[1, 2], true).unwrap(), missing);

    let expired = without_start();
    expired.put(2, "orders-0/leader-epoch-checkpoint", "0\n1\n1 7\n");
    expired.adopt(&[1, 2], false).unwrap();
}

#[test]
fn repeated_and_foreign_directories_are_rejected() {
    let kafka = Kafka::stopped();
    kafka.assert_rejected(&[1, 2, 2], "more than one log directory");
    kafka.put(1, "meta.properties", "version=1\ncluster.id=b\nnode.id=1\n");
    kafka.assert_rejected(&[1, 2], "different Kafka clusters");
}

#[test]
fn zookeeper_cluster_is_adopted_by_its_logs_only_without_acls() {
    let kafka = Kafka::stopped();
    for broker in [1, 2] {
        kafka.remove(&format!("/k{broker}/__cluster_metadata-0"));
        kafka.put(
            broker,
            "meta.properties",
            format!("version=0\nbroker.id={broker}\n"),
        );
    }
    kafka.put(2, "replication-offset-checkpoint", "0\n1\norders 0 8\n");
    kafka.assert_rejected(&[2, 1], "--no-acls");
    let report = kafka.0.block_on(take_in(&Options {
        from: vec!["/k2".into(), "/k1".into()],
        no_acls: true,
        ..adopt::options()
    }));
    assert_skipped(&report.unwrap(), "ZooKeeper");
    assert_eq!(kafka.served(), [8, 3, 2]);
}

#[test]
fn checkpoints_that_kafka_has_never_written_are_accepted() {
    let kafka = Kafka::stopped();
    kafka.replica(1, "orders-0", TOPIC, &[]);
    kafka.put(1, "orders-0/leader-epoch-checkpoint", "");
    for file in [
        ".kafka_cleanshutdown",
        "log-start-offset-checkpoint",
        "replication-offset-checkpoint",
    ] {
        kafka.put(3, file, "");
    }
    kafka.adopt(&[1, 2, 3], false).unwrap();
    assert_eq!(kafka.served(), [8, 3, 2]);
}
