//! Tests of `adopt` on hand-built Kafka log directories. The harness tests it against a real Apache Kafka.
//!
//! Adoption is all or nothing: nothing is served until an attempt completes, and then every record keeps its offset.

use crate::node::{self, Batch, config, damaged_files, start_shards, try_start, verify};
use millrace_engine::api::Broker;
use millrace_engine::offline::adopt::{AdoptError, Options, Report, adopt};
use millrace_records::key_values::{self, KeyValue};
use millrace_records::{build, control, stamp};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::requests::{FetchItem, FetchOptions, Fetched, OffsetSpec};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId, Producer, ProducerEpoch, TopicId};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub const TOPIC: TopicId = TopicId([3; 16]);
const RECORDS: i64 = 60;

fn batch(offset: i64, epoch: i32, bytes: usize, producer: Option<(i64, i32)>) -> Vec<u8> {
    let batch = Batch {
        timestamp_ms: offset,
        producer,
        ..Batch::new(offset as u8, bytes)
    };
    let mut encoded = batch.encode();
    stamp(&mut encoded, Offset(offset), LeaderEpoch(epoch));
    encoded
}

/// A log directory of Kafka: one topic with two partitions of three segments each, in epochs 4 and 9.
fn kafka_directory(sim: &Sim, root: &Path) {
    let disk = sim.disk();
    let put = |name: &str, content: &[u8]| disk.write_raw(&root.join(name), content);
    put(".kafka_cleanshutdown", b"{\"version\":0,\"brokerEpoch\":5}");
    put("meta.properties", b"node.id=1\n");
    put("log-start-offset-checkpoint", b"0\n1\norders 0 7\n");
    put(
        "replication-offset-checkpoint",
        b"0\n2\norders 0 60\norders 1 60\n",
    );
    put("cleaner-offset-checkpoint", b"");
    put("__consumer_offsets-0/00000000000000000000.log", b"");
    put("old-0.abc-delete/00000000000000000000.log", b"");
    for partition in 0..2 {
        let dir = format!("orders-{partition}");
        let identity = format!("version: 0\ntopic_id: {TOPIC}\n");
        put(&format!("{dir}/partition.metadata"), identity.as_bytes());
        put(
            &format!("{dir}/leader-epoch-checkpoint"),
            b"0\n2\n4 0\n9 30\n",
        );
        for base in (0..RECORDS).step_by(20) {
            let mut log = Vec::new();
            for offset in base..base + 20 {
                let epoch = if offset < 30 { 4 } else { 9 };
                let producer = (offset % 2 == 0).then_some((500, offset as i32 / 2));
                log.extend(batch(offset, epoch, 3_000 + offset as usize * 7, producer));
            }
            put(&format!("{dir}/{base:020}.log"), &log);
            // Kafka's own index files are ignored.
            put(&format!("{dir}/{base:020}.index"), b"");
        }
    }
}

/// A batch in a producer's transaction.
fn in_transaction(offset: i64, epoch: i32, producer: i64) -> Vec<u8> {
    let encoded = batch(offset, epoch, 100, Some((producer, 0)));
    build::with_attributes(encoded, 0b01_0000)
}

/// A transaction marker, as Kafka writes it.
fn marker(offset: i64, epoch: i32, producer: i64, commit: bool) -> Vec<u8> {
    let producer = Producer {
        id: producer,
        epoch: ProducerEpoch::FIRST,
    };
    let mut encoded = control::marker(producer, 0, commit, offset);
    stamp(&mut encoded, Offset(offset), LeaderEpoch(epoch));
    encoded
}

/// Rewrites the segments of partition 1 with transactions. Producers 901 (across two segments) and 900 abort, and 902 commits. Producer 903
/// leaves a transaction open at offset `open`, if given.
fn with_transactions(sim: &Sim, open: Option<i64>) {
    for base in (0..RECORDS).step_by(20) {
        let epoch = |offset| if offset < 30 { 4 } else { 9 };
        let one = |offset: i64| match offset {
            15 => in_transaction(offset, epoch(offset), 901),
            39 => marker(offset, epoch(offset), 901, false),
            40 => in_transaction(offset, epoch(offset), 900),
            41 => marker(offset, epoch(offset), 900, false),
            42 => in_transaction(offset, epoch(offset), 902),
            43 => marker(offset, epoch(offset), 902, true),
            // Ends a transaction whose records are all gone.
            44 => marker(offset, epoch(offset), 904, false),
            _ if Some(offset) == open => in_transaction(offset, epoch(offset), 903),
            _ => batch(offset, epoch(offset), 100, None),
        };
        let log: Vec<u8> = (base..base + 20).flat_map(one).collect();
        let path = format!("/kafka/orders-1/{base:020}.log");
        sim.disk().write_raw(Path::new(&path), &log);
    }
}

/// Adopts `/kafka` into `/data`.
pub fn options() -> Options {
    Options {
        from: vec!["/kafka".into()],
        data_dir: "/data".into(),
        more_data_dirs: Vec::new(),
        node_id: NodeId(1),
        skip: Vec::new(),
        partial: false,
        remove: false,
        kafka_settings: None,
        no_acls: false,
    }
}

/// Adopts as the command does: creates the data directory and flushes its parent first. An earlier attempt may have been killed between the
/// two steps.
pub async fn take_in(options: &Options) -> Result<Report, AdoptError> {
    rt::fs::create_dir_all(&options.data_dir).await?;
    rt::fs::sync_dir(Path::new("/")).await?;
    adopt(options).await
}

/// Offset and leader epoch of every record from `offset` on.
async fn read(broker: &Broker, index: i32, offset: i64) -> Vec<(i64, i32)> {
    node::read(broker, PartitionId::new(TOPIC, index), offset).await
}

async fn append(broker: &Broker, index: i32, bytes: Vec<u8>) -> Result<i64, String> {
    node::append(broker, PartitionId::new(TOPIC, index), bytes).await
}

async fn damage() -> Vec<PathBuf> {
    damaged_files(&verify().await.0)
}

fn served_as_kafka_had_it(sim: &Sim, shards: usize) {
    assert_eq!(sim.block_on(damage()), Vec::<PathBuf>::new());
    sim.block_on(async move {
        let brokers = start_shards(shards).await;
        let broker = &brokers[shards - 1];
        let had: Vec<(i64, i32)> = (0..RECORDS)
            .map(|o| (o, if o < 30 { 4 } else { 9 }))
            .collect();
        assert_eq!(read(broker, 0, 7).await, had[7..]);
        assert_eq!(read(broker, 1, 0).await, had);
        let epoch = broker.image().topic("orders").unwrap().partitions[0].leader_epoch;
        assert!(
            epoch > LeaderEpoch(9),
            "a new leader's epoch is newer than Kafka's: {epoch}"
        );
        let id = broker.metadata.new_producer_id().await.unwrap();
        assert!(
            id > 1 << 44,
            "producer ids of Kafka are not given out again: {id}"
        );
        // The producer continues: its last batch is a known duplicate, and its next batch is accepted.
        let again = append(broker, 1, batch(0, -1, 3_000 + 58 * 7, Some((500, 29)))).await;
        assert_eq!(
            again,
            Ok(58),
            "a batch that Kafka stored is not stored twice"
        );
        assert!(
            append(broker, 1, batch(0, -1, 10, Some((500, 31))))
                .await
                .is_err()
        );
        assert_eq!(
            append(broker, 1, batch(0, -1, 10, Some((500, 30)))).await,
            Ok(60)
        );
        for one in &brokers {
            let one = one.clone();
            rt::spawn(rt::Class::Network, async move {
                one.close().await.unwrap();
            });
        }
        rt::sleep(Duration::from_secs(20)).await;
    });
    sim.crash(CrashPolicy::POWER_LOST);
    assert_eq!(sim.block_on(damage()), Vec::<PathBuf>::new());
}

#[test]
fn adopts_kafka_log_directory() {
    let sim = Sim::new(1, SimConfig::default());
    kafka_directory(&sim, Path::new("/kafka"));
    let report: Report = sim.block_on(async { take_in(&options()).await }).unwrap();
    assert_eq!(report.topics.len(), 1);
    assert_eq!(
        (report.topics[0].partitions, report.topics[0].records),
        (2, 120)
    );
    assert!(
        report.topics[0].kept_for_ever,
        "records of 1970 are not deleted by the default retention"
    );
    let skipped: Vec<&String> = report.skipped.iter().map(|s| &s.what).collect();
    assert_eq!(
        skipped,
        [
            "/kafka/old-0.abc-delete",
            "the check for missing topics and partitions"
        ]
    );
    let twice = sim.block_on(async { take_in(&options()).await });
    assert!(matches!(twice, Err(AdoptError::Refused(_))), "{twice:?}");
    served_as_kafka_had_it(&sim, 2);
}

#[test]
fn adopts_into_used_data_directory_and_removes_source() {
    const MINE: TopicId = TopicId([8; 16]);
    let sim = Sim::new(2, SimConfig::default());
    kafka_directory(&sim, Path::new("/kafka"));
    sim.block_on(async {
        let brokers = start_shards(2).await;
        node::create_topic_with(&brokers[0], MINE, "mine", 1, &[]).await;
        let mine = PartitionId::new(MINE, 0);
        let done = node::append(&brokers[0], mine, batch(0, -1, 100, None)).await;
        assert_eq!(done, Ok(0));
    });
    sim.crash(CrashPolicy::Process);
    let unclean = sim.block_on(async { take_in(&options()).await });
    assert!(
        matches!(&unclean, Err(AdoptError::Refused(why)) if why[0].contains("stopped cleanly")),
        "{unclean:?}"
    );
    sim.block_on(async {
        let brokers = start_shards(2).await;
        let (a, b) = (brokers[0].clone(), brokers[1].clone());
        let other = rt::spawn_joined(rt::Class::Network, async move { b.close().await });
        a.close().await.unwrap();
        other.await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    let mut moving = options();
    moving.remove = true;
    sim.block_on(async move { take_in(&moving).await }).unwrap();
    let left = sim.disk().files();
    assert!(
        !left.iter().any(|f| f.starts_with("/kafka/orders-0")),
        "moved"
    );
    assert!(
        left.iter()
            .any(|f| f.starts_with("/kafka/__consumer_offsets-0")),
        "left"
    );
    served_as_kafka_had_it(&sim, 2);
    sim.block_on(async {
        let brokers = start_shards(1).await;
        let latest = OffsetSpec::Latest {
            read_committed: false,
        };
        let mine = PartitionId::new(MINE, 0);
        let end = brokers[0]
            .partitions
            .list_offset(mine, LeaderEpoch::NONE, latest)
            .await
            .unwrap();
        assert_eq!(end.offset, Offset(1), "what was there before still is");
    });
}

#[test]
fn interrupted_adoption_blocks_startup_until_repeated() {
    let mut cut_short = 0;
    for seed in 0..30 {
        let sim = Sim::new(seed, SimConfig::default());
        kafka_directory(&sim, Path::new("/kafka"));
        let mut attempts = 0;
        loop {
            attempts += 1;
            // Longer each time, so that some attempt completes.
            let patience = Duration::from_micros(sim.random() % (3_000 * attempts));
            let done =
                sim.block_on(async move { rt::timeout(patience, take_in(&options())).await });
            let done = done.map(|d| d.unwrap_or_else(|e| panic!("seed {seed}: {e}")));
            sim.crash(match (&done, seed % 2) {
                (Some(_), _) => CrashPolicy::POWER_LOST,
                (None, 0) => CrashPolicy::Process,
                (None, _) => CrashPolicy::POWER,
            });
            let there = |name| {
                sim.disk()
                    .read_raw(&Path::new("/data").join(name))
                    .is_some()
            };
            if there("adopt.json") {
                assert!(done.is_none(), "seed {seed}: done, and not durable");
                let refused = sim.block_on(try_start(config(), 1)).map(|_| ());
                cut_short += 1;
                assert!(
                    refused.as_ref().is_err_and(|e| e.contains("interrupted")),
                    "{refused:?}"
                );
                sim.crash(CrashPolicy::Process);
            } else if there("manifest.json") {
                // Completed, or interrupted after the last step, the removal of the marker. Startup makes the removal durable.
                break;
            } else {
                assert!(done.is_none(), "seed {seed}: done, and lost");
            }
        }
        served_as_kafka_had_it(&sim, 1 + seed as usize % 3);
    }
    assert!(cut_short > 30, "interrupted adoptions: {cut_short}");
}

#[test]
fn read_committed_fetch_lists_adopted_aborted_transactions() {
    let sim = Sim::new(21, SimConfig::default());
    kafka_directory(&sim, Path::new("/kafka"));
    with_transactions(&sim, None);
    sim.block_on(async { take_in(&options()).await }).unwrap();
    for _ in 0..2 {
        sim.block_on(async {
            let brokers = start_shards(1).await;
            for (from, expected) in [
                // A read ends with its segment, and only reports the aborted transactions up to there.
                (0, vec![(901, 15)]),
                (39, vec![(901, 15)]),
                (40, vec![(900, 40)]),
                (42, vec![]),
            ] {
                let fetched = committed(&brokers[0], from).await;
                assert_eq!(fetched.last_stable, Offset(RECORDS), "nothing is open");
                let aborted = fetched.aborted.unwrap().into_iter();
                let aborted: Vec<_> = aborted.map(|a| (a.producer_id, a.first_offset.0)).collect();
                assert_eq!(aborted, expected, "from {from}");
            }
            node::close(&brokers).await;
        });
    }
}

/// Fetches from partition 1 with `read_committed`.
async fn committed(broker: &Broker, offset: i64) -> Fetched {
    let item = FetchItem {
        partition: PartitionId::new(TOPIC, 1),
        offset: Offset(offset),
        max_bytes: 1 << 20,
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
    };
    let options = FetchOptions {
        max_wait: Duration::ZERO,
        min_bytes: 0,
        max_bytes: 1 << 20,
        read_committed: true,
    };
    let mut results = broker.partitions.fetch(vec![item], options).await;
    results.remove(0).unwrap()
}

#[test]
fn invalid_source_is_rejected_before_any_write() {
    type Spoil = fn(&Sim);
    let cases: [(&str, Spoil); 7] = [
        ("clean", |sim| {
            sim.disk()
                .write_raw(Path::new("/kafka/.kafka_cleanshutdown.gone"), b"")
        }),
        ("CRC-32C", |sim| {
            sim.disk().flip_bit(
                Path::new("/kafka/orders-0/00000000000000000020.log"),
                9_000,
                1,
            )
        }),
        ("log cleaner has not compacted", |sim| {
            sim.disk().write_raw(
                Path::new("/kafka/orders-1/00000000000000000020.log"),
                &batch(25, 4, 10, None),
            )
        }),
        ("ends in the middle of a batch", |sim| {
            let path = Path::new("/kafka/orders-1/00000000000000000040.log");
            let mut log = sim.disk().read_raw(path).unwrap();
            log.truncate(log.len() - 1);
            sim.disk().write_raw(path, &log);
        }),
        ("has a hanging transaction", |sim| {
            with_transactions(sim, Some(55))
        }),
        ("never committed", |sim| {
            sim.disk().write_raw(
                Path::new("/kafka/replication-offset-checkpoint"),
                b"0\n1\norders 0 59\n",
            )
        }),
        ("topic ID", |sim| {
            sim.disk().write_raw(
                Path::new("/kafka/orders-0/partition.metadata"),
                b"version: 0\n",
            )
        }),
    ];
    for (expected, spoil) in cases {
        let sim = Sim::new(9, SimConfig::default());
        kafka_directory(&sim, Path::new("/kafka"));
        spoil(&sim);
        let from = if expected == "clean" {
            "/other"
        } else {
            "/kafka"
        };
        if expected == "clean" {
            sim.disk()
                .write_raw(Path::new("/other/meta.properties"), b"");
        }
        let mut options = options();
        options.from = vec![from.into()];
        let refused = sim.block_on(async move { take_in(&options).await });
        let Err(AdoptError::Refused(why)) = refused else {
            panic!("{expected}: {refused:?}");
        };
        let why = why.join(" ");
        assert!(why.contains(expected), "{expected}: {why}");
        let touched = sim
            .disk()
            .files()
            .into_iter()
            .filter(|f| f.starts_with("/data"))
            .count();
        assert_eq!(touched, 0, "{expected}: nothing was changed");
    }
}

#[test]
fn adopts_compacted_log_with_offset_gaps() {
    let sim = Sim::new(10, SimConfig::default());
    kafka_directory(&sim, Path::new("/kafka"));
    let put = |name: &str, content: &[u8]| sim.disk().write_raw(Path::new(name), content);
    // One batch remains of a segment, the next one is empty, and nothing newer follows.
    let middle = batch(25, 4, 10, None);
    put("/kafka/orders-1/00000000000000000020.log", &middle);
    put("/kafka/orders-1/00000000000000000040.log", b"");
    put("/kafka/orders-1/00000000000000000060.log", b"");
    put("/kafka/cleaner-offset-checkpoint", b"0\n1\norders 1 60\n");
    sim.block_on(async { take_in(&options()).await.unwrap() });
    for round in 0..2 {
        assert_eq!(sim.block_on(damage()), Vec::<PathBuf>::new());
        sim.block_on(async move {
            let brokers = start_shards(1).await;
            let mut had: Vec<(i64, i32)> = (0..20).map(|o| (o, 4)).collect();
            had.push((25, 4));
            let found = read(&brokers[0], 1, 0).await;
            assert_eq!(found[..21], had);
            assert_eq!(read(&brokers[0], 1, 22).await[0], (25, 4));
            assert_eq!(read(&brokers[0], 1, 26).await.len(), round);
            let at = append(&brokers[0], 1, Batch::new(1, 10).encode()).await;
            assert_eq!(at, Ok(60 + round as i64));
            assert_eq!(read(&brokers[0], 1, 26).await.len(), round + 1);
            brokers[0].close().await.unwrap();
        });
        sim.crash(CrashPolicy::Process);
    }
}

#[test]
fn fetch_skips_compacted_prefix() {
    let sim = Sim::new(11, SimConfig::default());
    kafka_directory(&sim, Path::new("/kafka"));
    let put = |name: &str, content: &[u8]| sim.disk().write_raw(Path::new(name), content);
    put("/kafka/orders-1/00000000000000000000.log", b"");
    put("/kafka/orders-1/00000000000000000010.log", b"");
    let left = batch(25, 4, 10, None);
    put("/kafka/orders-1/00000000000000000020.log", &left);
    put("/kafka/cleaner-offset-checkpoint", b"0\n1\norders 1 40\n");
    sim.block_on(async { take_in(&options()).await.unwrap() });
    for _ in 0..2 {
        assert_eq!(sim.block_on(damage()), Vec::<PathBuf>::new());
        sim.block_on(async {
            let brokers = start_shards(1).await;
            for from in [0, 15, 25] {
                assert_eq!(read(&brokers[0], 1, from).await[0], (25, 4));
            }
            assert_eq!(read(&brokers[0], 1, 26).await[0], (40, 9));
            brokers[0].close().await.unwrap();
        });
        sim.crash(CrashPolicy::Process);
    }
}

#[test]
fn topic_name_collision_is_rejected_before_any_write() {
    let sim = Sim::new(13, SimConfig::default());
    kafka_directory(&sim, Path::new("/kafka"));
    sim.block_on(async {
        let brokers = start_shards(1).await;
        node::create_topic_with(&brokers[0], TopicId([1; 16]), "orders", 1, &[]).await;
        brokers[0].close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    let refused = sim.block_on(async { take_in(&options()).await });
    assert!(
        matches!(&refused, Err(AdoptError::Refused(why)) if why[0].contains("already exists")),
        "{refused:?}"
    );
    assert!(sim.disk().read_raw(Path::new("/data/adopt.json")).is_none());
}

#[test]
fn unknown_directories_are_set_aside_and_not_served() {
    let sim = Sim::new(12, SimConfig::default());
    sim.block_on(async {
        let brokers = start_shards(1).await;
        brokers[0].close().await.unwrap();
    });
    sim.crash(CrashPolicy::Process);
    let unknown = Path::new("/data/topics/orders-0/00000000000000000000.log");
    sim.disk().write_raw(unknown, b"not ours");
    sim.block_on(async {
        let brokers = start_shards(1).await;
        assert!(brokers[0].image().topic("orders").is_none());
    });
    assert_eq!(sim.disk().read_raw(unknown), None);
    let aside = Path::new("/data/set-aside/orders-0/00000000000000000000.log");
    assert_eq!(sim.disk().read_raw(aside), Some(b"not ours".to_vec()));
}

/// A batch of Kafka's metadata log. Each record is its type and its fields.
pub fn metadata_batch(offset: i64, records: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let frame = |(kind, fields): &(u8, Vec<u8>)| KeyValue {
        key: Default::default(),
        value: Some([&[1, *kind, 0], &fields[..], &[0]].concat().into()),
    };
    let records: Vec<KeyValue> = records.iter().map(frame).collect();
    let mut encoded = key_values::build(&records, 0).to_vec();
    stamp(&mut encoded, Offset(offset), LeaderEpoch(1));
    encoded
}

fn compact_string(text: Option<&str>) -> Vec<u8> {
    text.map_or(vec![0], |text| {
        [&[text.len() as u8 + 1], text.as_bytes()].concat()
    })
}

pub fn compact_ints(numbers: &[i32]) -> Vec<u8> {
    [numbers.len() as u8 + 1]
        .into_iter()
        .chain(numbers.iter().flat_map(|number| number.to_be_bytes()))
        .collect()
}

pub fn topic_record(name: &str, id: TopicId) -> (u8, Vec<u8>) {
    (2, [compact_string(Some(name)), id.0.to_vec()].concat())
}

/// All replicas are in sync, and the first leads.
pub fn partition_record(id: TopicId, index: i32, replicas: &[i32], epoch: i32) -> (u8, Vec<u8>) {
    let brokers = [replicas, replicas, &[], &[]].map(compact_ints).concat();
    let leader = [replicas[0], epoch, 0].map(i32::to_be_bytes).concat();
    (
        3,
        [&index.to_be_bytes()[..], &id.0, &brokers, &leader].concat(),
    )
}

/// For the topic `orders`, or for all brokers if the name begins with `log.`.
fn config_record(name: &str, value: Option<&str>) -> (u8, Vec<u8>) {
    let (kind, resource) = if name.starts_with("log.") {
        (4, "")
    } else {
        (2, "orders")
    };
    let strings = [Some(resource), Some(name), value].map(compact_string);
    (4, [vec![kind], strings.concat()].concat())
}

#[test]
fn adopts_topic_configs_from_kafka_metadata() {
    const DELETED: TopicId = TopicId([4; 16]);
    const OFFSETS: TopicId = TopicId([5; 16]);
    let snapshot = [
        topic_record("__consumer_offsets", OFFSETS),
        partition_record(OFFSETS, 0, &[1], 0),
        topic_record("orders", DELETED),
        config_record("retention.ms", Some("1")),
        config_record("log.retention.bytes", Some("1000000000")),
    ];
    let log = [
        // Already in the snapshot, which has a newer value.
        config_record("log.retention.bytes", Some("1")),
        (9, DELETED.0.to_vec()),
        topic_record("orders", TOPIC),
        partition_record(TOPIC, 0, &[1], 9),
        partition_record(TOPIC, 1, &[1], 9),
        config_record("cleanup.policy", Some("compact")),
        config_record("segment.ms", Some("5")),
        config_record("segment.ms", None),
        config_record("min.insync.replicas", Some("2")),
        config_record("vendor.setting", Some("x")),
    ];
    // In a log directory, and in a metadata.log.dir of its own.
    for root in ["/kafka", "/metadata"] {
        let sim = Sim::new(1, SimConfig::default());
        kafka_directory(&sim, Path::new("/kafka"));
        let dir = Path::new(root).join("__cluster_metadata-0");
        let put = |name: &str, content: Vec<u8>| sim.disk().write_raw(&dir.join(name), &content);
        put(
            "00000000000000000041-0000000001.checkpoint",
            metadata_batch(0, &snapshot),
        );
        put("00000000000000000040.log", metadata_batch(40, &log));
        let mut options = options();
        options.from.extend((root != "/kafka").then(|| root.into()));
        let report = sim.block_on(take_in(&options)).unwrap();
        let skipped = report.skipped.iter().map(|skipped| skipped.what.as_str());
        let skipped: Vec<&str> = skipped.filter(|what| what.contains('=')).collect();
        assert_eq!(
            skipped,
            [
                "min.insync.replicas=2 of topic orders",
                "vendor.setting=x of topic orders"
            ]
        );
        sim.block_on(async {
            let image = start_shards(1).await[0].image();
            let overrides = image.topic("orders").unwrap().overrides.iter();
            let overrides: Vec<_> = overrides
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            assert_eq!(
                overrides,
                ["cleanup.policy=compact", "retention.bytes=1000000000"]
            );
        });
    }
}

#[test]
fn metadata_log_with_a_gap_is_reported_and_not_used() {
    let sim = Sim::new(1, SimConfig::default());
    kafka_directory(&sim, Path::new("/kafka"));
    let log = [
        topic_record("orders", TOPIC),
        config_record("retention.ms", Some("1")),
    ];
    let path = Path::new("/kafka/__cluster_metadata-0/00000000000000000040.log");
    sim.disk().write_raw(path, &metadata_batch(40, &log));
    assert!(matches!(
        sim.block_on(take_in(&options())),
        Err(AdoptError::Refused(_))
    ));
    let report = sim
        .block_on(take_in(&Options {
            partial: true,
            ..options()
        }))
        .unwrap();
    assert!(
        report.skipped[0]
            .why
            .contains("from offset 0 on are missing"),
        "{report:?}"
    );
    assert_eq!(report.topics[0].settings, None);
    assert!(report.topics[0].kept_for_ever);
}
