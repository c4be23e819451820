//! Tests of a data directory that fails or stalls while its node runs. The nodes have two shards, so shard 1 has its journal on the second disk.

use super::captured_log::with_warnings;
use super::client::{Client, GROUP, TOPIC, Tag};
use super::nodes::{CONVERGENCE_TIMEOUT, Cluster, NODES, client_address, machine};
use super::operator_tests::report;
use super::permanent_faults::OUTAGE_MAX;
use super::rules::scenario::{
    PRODUCE_VERSION, ScenarioResult, assert_detects_with, assert_holds, assert_holds_with,
    batch_of, call, create, ensure, produce_request, sleep_ms, start,
};
use super::transactions::{Producer, TXN_RECORDS, TxnOutcome};
use crate::sim::wire::Conn;
use crate::sim::write_through::WriteThroughMode;
use millrace_base::injected_bug::InjectedBug;
use millrace_coord::{GROUP_TOPIC, partition_of};
use millrace_meta::PartitionMeta;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig, Unsynced};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_wire::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use millrace_wire::metadata::{MetadataRequest, MetadataRequestTopic};
use millrace_wire::offset_fetch::OffsetFetchRequest;
use std::path::Path;
use std::time::Duration;

const DISK: &str = "/disk2";
const TXN_STATE: &str = "__transaction_state";
const NODE: NodeId = NodeId(1);
const PRODUCER: i64 = 2;
const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const KAFKA_STORAGE_ERROR: i16 = 56;

fn add_disk(cluster: &Cluster, node: NodeId) {
    let disk = cluster.sim.disk_of(machine(node));
    disk.mount(Path::new(DISK), None);
    cluster.set_more_data_dirs(node, &[DISK]);
}

fn break_disk(cluster: &Cluster, node: NodeId) {
    let disk = cluster.sim.disk_of(machine(node));
    disk.fail_device(Path::new(DISK));
}

/// Fails the second disk, and waits until every shard of the node has noticed.
async fn fail_disk(cluster: &Cluster, node: NodeId) {
    break_disk(cluster, node);
    let has_failed = || {
        let dirs = cluster.broker(node).metrics().data_dirs;
        dirs[1].failure.is_some()
    };
    assert!(cluster.until(has_failed).await);
    sleep_ms(50).await;
}

async fn restart_with_disk(cluster: &Cluster, node: NodeId) {
    let disk = cluster.sim.disk_of(machine(node));
    disk.repair_device(Path::new(DISK));
    cluster.start_all().await.unwrap();
}

async fn start_single_node(cluster: &Cluster) {
    add_disk(cluster, NODE);
    cluster.add(NODE, &[]);
    cluster.start_all().await.unwrap();
}

async fn start_three_nodes(cluster: &Cluster) -> [NodeId; 3] {
    for node in NODES {
        add_disk(cluster, node);
    }
    start(cluster).await
}

/// The partitions of a topic that a shard owns. They are the same on all nodes.
fn partitions_of(cluster: &Cluster, name: &str, shard: usize) -> Vec<i32> {
    let broker = cluster.broker(cluster.nodes()[0]);
    let image = broker.image();
    let topic = image.topic(name).expect("the topic exists");
    let is_owned = |index: &i32| broker.owner(PartitionId::new(topic.id, *index)) == shard;
    (0..topic.partitions.len() as i32)
        .filter(is_owned)
        .collect()
}

fn meta(cluster: &Cluster, index: i32) -> PartitionMeta {
    let meta = cluster.partition(TOPIC, index as usize);
    meta.expect("the topic exists")
}

/// Moves a node's replica to the second disk.
async fn move_replica(cluster: &Cluster, node: NodeId, index: i32) {
    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: DISK.into(),
            topics: vec![AlterReplicaLogDirTopic {
                name: TOPIC.into(),
                partitions: vec![index],
            }],
        }],
    };
    let response = call(node, &request, 2).await;
    assert_eq!(response.results[0].partitions[0].error_code, 0);
    let target = Path::new(DISK).join(format!("topics/{TOPIC}-{index}"));
    let has_moved = || {
        let files = cluster.sim.disk_of(machine(node)).files();
        files.iter().any(|file| file.starts_with(&target))
    };
    assert!(cluster.until(has_moved).await);
    sleep_ms(500).await;
}

async fn produce_all(client: &mut Client, index: i32, sequences: std::ops::Range<i32>) {
    for sequence in sequences {
        client.produce(index, (PRODUCER, sequence)).await;
    }
}

/// Checks that a partition has exactly the first `count` batches of [`PRODUCER`].
async fn ensure_batches(index: i32, count: i32) -> ScenarioResult {
    let read = Client::default().read(index).await;
    let batches = read.expect("the leader responds");
    let tags = batches.values().map(|batch| batch.tag);
    let found: Vec<Tag> = tags.filter(|tag| tag.0 == PRODUCER).collect();
    let expected: Vec<Tag> = (0..count).map(|sequence| (PRODUCER, sequence)).collect();
    ensure(
        found == expected,
        format!("partition {index} has {found:?}"),
    )
}

/// Runs a scenario without an injected bug, and returns its warnings.
fn simulate(founders: &[NodeId], scenario: impl AsyncFn(&Cluster)) -> String {
    let sim = Sim::new(1, SimConfig::default());
    let cluster = Cluster::of(&sim, founders);
    let run = async { rt::timeout(3 * CONVERGENCE_TIMEOUT, scenario(&cluster)).await };
    let (ended, warnings) = with_warnings(|| sim.block_on(run));
    assert!(ended.is_some(), "the scenario hangs");
    warnings
}

#[test]
fn failed_journal_takes_only_the_replicas_of_its_disk_offline() {
    assert_holds_with(&[], async |cluster| {
        start_single_node(cluster).await;
        let mut client = Client::default();
        client
            .create_topic(2, 1, &[("write.caching", "true")])
            .await;
        let [healthy, failed] = [0, 1].map(|shard| partitions_of(cluster, TOPIC, shard)[0]);
        produce_all(&mut client, failed, 0..3).await;
        sleep_ms(500).await;

        // `write.caching` may acknowledge the batch whose flush finds the failure, but no later one.
        break_disk(cluster, NODE);
        let first = client.append(failed, (PRODUCER + 1, 0), -1).await;
        assert!(first.is_some(), "the request did not end");
        sleep_ms(50).await;
        for acks in [1, -1] {
            let result = client.append(failed, (PRODUCER, 3), acks).await;
            ensure(
                result == Some(Err(KAFKA_STORAGE_ERROR)),
                format!("acks={acks}: {result:?}"),
            )?;
        }
        ensure(
            client.fetch(failed, 0).await.is_none(),
            "an offline replica serves a fetch",
        )?;
        // New connections reach both shards.
        for sequence in 0..8 {
            let result = Client::default()
                .append(healthy, (PRODUCER, sequence), -1)
                .await;
            assert_eq!(result, Some(Ok(i64::from(sequence))));
        }
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(TOPIC.into()),
                ..Default::default()
            }]),
            ..Default::default()
        };
        for partition in &call(NODE, &request, 9).await.topics[0].partitions {
            let is_offline = partition.offline_replicas.contains(&NODE.0);
            assert_eq!(is_offline, partition.partition_index == failed);
        }

        cluster.stop(NODE).await.unwrap();
        restart_with_disk(cluster, NODE).await;
        ensure_batches(healthy, 8).await?;
        ensure_batches(failed, 3).await
    });
}

#[test]
fn idle_disk_fails_and_a_restart_recovers_its_journal() {
    assert_detects_with(
        &[],
        InjectedBug::CheckpointAfterDiskFailure,
        async |cluster| {
            start_single_node(cluster).await;
            let mut client = Client::default();
            client.create_with(2, 1, &[]).await;
            let failed = partitions_of(cluster, TOPIC, 1)[0];
            produce_all(&mut client, failed, 0..3).await;
            sleep_ms(5_000).await;
            fail_disk(cluster, NODE).await;
            let dirs = cluster.broker(NODE).metrics().data_dirs;
            assert!(
                dirs[0].failure.is_none() && dirs[0].space.is_some() && dirs[1].space.is_none()
            );
            let report = report(cluster, NODE).await;
            assert_eq!(report.failed_data_dirs, [DISK]);
            assert!(report.offline_replicas > 0);

            cluster.stop(NODE).await.unwrap();
            restart_with_disk(cluster, NODE).await;
            ensure_batches(failed, 3).await?;
            assert_eq!(Client::default().produce(failed, (PRODUCER, 3)).await, 3);
            Ok(())
        },
    );
}

#[test]
fn shard_on_a_failed_disk_neither_spins_nor_floods_the_log() {
    const SECONDS: u64 = 20;
    let warnings = simulate(&[], async |cluster| {
        start_single_node(cluster).await;
        let mut client = Client::default();
        client.create_with(2, 1, &[]).await;
        let failed = partitions_of(cluster, TOPIC, 1)[0];
        produce_all(&mut client, failed, 0..3).await;
        fail_disk(cluster, NODE).await;
        for _ in 0..50 {
            let result = client.append(failed, (PRODUCER, 3), -1).await;
            assert_eq!(result, Some(Err(KAFKA_STORAGE_ERROR)));
        }
        let before = cluster.sim.wakeups(machine(NODE), 1);
        sleep_ms(SECONDS * 1_000).await;
        let wakeups = cluster.sim.wakeups(machine(NODE), 1) - before;
        assert!(wakeups <= 10 * SECONDS, "{wakeups} wake-ups");
    });
    assert_eq!(
        warnings.matches("a data directory has failed").count(),
        1,
        "{warnings}"
    );
    assert!(warnings.lines().count() < 10, "{warnings}");
}

/// KAFKA_STORAGE_ERROR makes a client refresh its metadata, and thus find the next leader.
#[test]
fn transactional_batch_for_an_offline_replica_gets_a_storage_error() {
    simulate(&[], async |cluster| {
        start_single_node(cluster).await;
        Client::default().create_with(2, 1, &[]).await;
        let failed = partitions_of(cluster, TOPIC, 1)[0];
        fail_disk(cluster, NODE).await;

        let mut batch = batch_of((PRODUCER, 0), 100);
        batch.transactional = true;
        let mut request = produce_request(failed, batch);
        request.transactional_id = Some("t".into());
        let response = call(NODE, &request, PRODUCE_VERSION).await;
        let code = response.responses[0].partition_responses[0].error_code;
        assert_eq!(code, KAFKA_STORAGE_ERROR);
    });
}

#[test]
fn coordinator_on_a_failed_disk_is_not_available_until_a_restart() {
    simulate(&[], async |cluster| {
        start_single_node(cluster).await;
        let mut client = Client::default();
        client.create_with(1, 1, &[]).await;
        client.commit(7).await;
        fail_disk(cluster, NODE).await;

        let count = cluster.images()[0]
            .topic(GROUP_TOPIC)
            .unwrap()
            .partitions
            .len();
        let offline = partitions_of(cluster, GROUP_TOPIC, 1);
        let mut codes = Vec::new();
        for group in [GROUP, "a", "b", "c", "d"] {
            let request = OffsetFetchRequest {
                group_id: group.into(),
                topics: None,
                ..Default::default()
            };
            let code = call(NODE, &request, 5).await.error_code;
            let is_offline = offline.contains(&partition_of(group, count as i32));
            assert_eq!(
                code,
                if is_offline {
                    COORDINATOR_NOT_AVAILABLE
                } else {
                    0
                },
                "{group}"
            );
            codes.push(code);
        }
        assert!(codes.contains(&0) && codes.contains(&COORDINATOR_NOT_AVAILABLE));

        cluster.stop(NODE).await.unwrap();
        restart_with_disk(cluster, NODE).await;
        assert_eq!(Client::default().committed().await, 7);
    });
}

/// Leaves journal-only batches in a partition that was moved to the second disk, fails that disk, and then writes so much to another
/// partition of the shard that every journal file is reused. Checks both partitions after a shutdown, or else after a power cut.
async fn strand_batches(cluster: &Cluster, shuts_down: bool) -> ScenarioResult {
    let small_journal = WriteThroughMode::Frequent { shares_flush: true };
    let cluster = &cluster.clone().with_write_through(small_journal);
    // A second shard would have its journal on the failed disk, which alone prevents a clean shutdown.
    cluster.set_shards(NODE, 1);
    start_single_node(cluster).await;
    let mut client = Client::default();
    client.create_with(4, 1, &[]).await;
    let owned = partitions_of(cluster, TOPIC, 0);
    let (moved, healthy) = (owned[0], owned[1]);
    produce_all(&mut client, moved, 0..3).await;
    move_replica(cluster, NODE, moved).await;
    produce_all(&mut client, moved, 3..6).await;

    // Either writeback or the periodic check finds the failure.
    break_disk(cluster, NODE);
    client.value_bytes = 20_000;
    produce_all(&mut client, healthy, 0..300).await;
    let result = client.append(moved, (PRODUCER, 6), -1).await;
    assert_eq!(result, Some(Err(KAFKA_STORAGE_ERROR)));

    if shuts_down {
        cluster.stop(NODE).await.unwrap();
    } else {
        let (data, names) = (Unsynced::Lost, Unsynced::Kept);
        cluster.kill(NODE, CrashPolicy::Power { data, names });
    }
    restart_with_disk(cluster, NODE).await;
    ensure_batches(healthy, 300).await?;
    ensure_batches(moved, 6).await?;

    // The batches have to outlive the files from which they were recovered.
    cluster.kill(NODE, CrashPolicy::Process);
    cluster.start_all().await.unwrap();
    let files = cluster.sim.disk_of(machine(NODE)).files();
    assert!(
        !files
            .iter()
            .any(|file| file.to_string_lossy().contains("stranded"))
    );
    ensure_batches(moved, 6).await
}

#[test]
fn journal_only_batches_of_a_moved_partition_survive_a_power_cut() {
    assert_detects_with(&[], InjectedBug::StrandedEntriesDropped, async |cluster| {
        strand_batches(cluster, false).await
    });
}

#[test]
fn journal_only_batches_of_a_moved_partition_survive_a_shutdown() {
    assert_detects_with(
        &[],
        InjectedBug::CleanStopAfterDiskFailure,
        async |cluster| strand_batches(cluster, true).await,
    );
}

#[test]
fn follower_rejects_records_during_a_stall_and_resumes_at_its_end() {
    // A backoff could end with one of the stalls by chance.
    for seconds in [15, 22] {
        assert_holds(async |cluster| stall_follower(cluster, Duration::from_secs(seconds)).await);
    }
}

async fn stall_follower(cluster: &Cluster, stall: Duration) -> ScenarioResult {
    let small_journal = WriteThroughMode::Frequent { shares_flush: true };
    let cluster = &cluster.clone().with_write_through(small_journal);
    let [leader, node, _] = start_three_nodes(cluster).await;
    // With two replicas, the follower stays in the ISR.
    let mut client = create(cluster, &[&[leader, node][..]; 4], 1).await;
    let owned = partitions_of(cluster, TOPIC, 0);
    let (moved, healthy) = (owned[0], owned[1]);
    produce_all(&mut client, moved, 0..3).await;
    move_replica(cluster, node, moved).await;

    let (disk, began) = (cluster.sim.disk_of(machine(node)), rt::now());
    disk.pause_device(Path::new(DISK), stall);
    produce_all(&mut client, moved, 3..6).await;
    client.value_bytes = 20_000;
    produce_all(&mut client, healthy, 0..100).await;
    ensure(rt::now() - began < stall, "the healthy replica waited")?;
    produce_all(&mut client, moved, 6..7).await;
    let elapsed = rt::now() - began;
    ensure(
        (stall..stall + Duration::from_secs(2)).contains(&elapsed),
        format!("the stalled replica acknowledged after {elapsed:?}"),
    )?;
    for (index, count) in [(moved, 7), (healthy, 100)] {
        ensure(meta(cluster, index).isr.len() == 2, "an ISR has shrunk")?;
        cluster.lead(TOPIC, index as usize, node).await;
        ensure_batches(index, count).await?;
    }
    Ok(())
}

#[test]
fn stalled_journal_does_not_hold_up_a_connection() {
    const STALL_MS: u64 = 60_000;
    let warnings = simulate(&[], async |cluster| {
        start_single_node(cluster).await;
        let mut client = Client::default();
        client.create_with(2, 1, &[]).await;
        let [healthy, stalled] = [0, 1].map(|shard| partitions_of(cluster, TOPIC, shard)[0]);
        produce_all(&mut client, stalled, 0..3).await;
        let (disk, began) = (cluster.sim.disk_of(machine(NODE)), rt::now());
        disk.pause_device(Path::new(DISK), Duration::from_millis(STALL_MS));

        // The outcome of this batch is unknown, so its connection is closed.
        let mut conn = Conn::open_at(client_address(NODE)).await.unwrap();
        let request = produce_request(stalled, batch_of((PRODUCER, 3), 100));
        assert!(conn.call(&request, PRODUCE_VERSION).await.is_err());
        let mut client = Client::default();
        for sequence in 0..20 {
            let result = client.append(stalled, (PRODUCER, 3), -1).await;
            assert_eq!(result, Some(Err(KAFKA_STORAGE_ERROR)));
            client.produce(healthy, (PRODUCER, sequence)).await;
        }
        assert!(rt::now() - began < Duration::from_secs(13));
        let report = report(cluster, NODE).await;
        assert!(report.blocked_partitions > 0 && !report.is_disk_full);

        sleep_ms(STALL_MS).await;
        produce_all(&mut client, stalled, 3..6).await;
        assert_eq!(ensure_batches(stalled, 6).await, Ok(()));
    });
    assert!(warnings.lines().count() < 10, "{warnings}");
}

#[test]
fn replicas_on_a_failed_disk_resign_and_leave_the_isr() {
    assert_holds(async |cluster| {
        let [first, node, last] = start_three_nodes(cluster).await;
        let (leads, follows): (&[NodeId], &[NodeId]) = (&[node, first, last], &[first, node, last]);
        let mut client = create(cluster, &[leads, leads, follows, follows], 2).await;
        let [healthy, failed] = [0, 1].map(|shard| partitions_of(cluster, TOPIC, shard));
        for index in 0..4 {
            produce_all(&mut client, index, 0..3).await;
        }
        fail_disk(cluster, node).await;
        // Less than the session timeout, after which leaders remove a stalled follower.
        sleep_ms(1_000).await;
        let has_left = |index: &i32| {
            let meta = meta(cluster, *index);
            meta.leader == first && !meta.isr.contains(&node)
        };
        ensure(
            failed.iter().all(has_left),
            "an offline replica is in the ISR",
        )?;

        for index in 0..4 {
            produce_all(&mut client, index, 3..6).await;
        }
        // Longer than the interval of preferred leader elections.
        sleep_ms(12_000).await;
        assert!(failed.iter().all(has_left));
        assert!(
            healthy
                .iter()
                .all(|index| meta(cluster, *index).isr.len() == 3)
        );
        assert_eq!(meta(cluster, healthy[0]).leader, node);

        // The replicas of a new topic leave too.
        Client::of("new").create_with(2, 3, &[]).await;
        let has_shrunk = |index: usize| {
            cluster
                .partition("new", index)
                .is_some_and(|meta| !meta.isr.contains(&node))
        };
        assert!(cluster.until(|| has_shrunk(0) != has_shrunk(1)).await);

        cluster.stop(node).await.unwrap();
        restart_with_disk(cluster, node).await;
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        for index in failed {
            cluster.lead(TOPIC, index as usize, node).await;
            ensure_batches(index, 6).await?;
        }
        Ok(())
    });
}

#[test]
fn moved_follower_on_a_failed_disk_stays_out_of_the_isr() {
    assert_holds(async |cluster| {
        let [leader, node, _] = start_three_nodes(cluster).await;
        let replicas: &[NodeId] = &[leader, node];
        let mut client = create(cluster, &[replicas; 2], 1).await;
        let moved = partitions_of(cluster, TOPIC, 0)[0];
        produce_all(&mut client, moved, 0..3).await;
        move_replica(cluster, node, moved).await;
        fail_disk(cluster, node).await;
        sleep_ms(2_000).await;
        let before = meta(cluster, moved);
        sleep_ms(5_000).await;
        let after = meta(cluster, moved);
        let is_settled = after.version == before.version && after.isr == [leader];
        ensure(is_settled, format!("{before:?} became {after:?}"))
    });
}

#[test]
fn last_isr_member_stays_and_keeps_its_records() {
    simulate(&NODES, async |cluster| {
        let [_, leader, follower] = start_three_nodes(cluster).await;
        let replicas: &[NodeId] = &[leader, follower];
        let mut client = create(cluster, &[replicas; 2], 1).await;
        let failed = partitions_of(cluster, TOPIC, 1)[0];
        fail_disk(cluster, follower).await;
        produce_all(&mut client, failed, 0..3).await;
        fail_disk(cluster, leader).await;

        cluster.stop(follower).await.unwrap();
        restart_with_disk(cluster, follower).await;
        sleep_ms(10_000).await;
        let offline = meta(cluster, failed);
        assert_eq!((offline.leader, offline.isr), (leader, vec![leader]));
        let result = Client::default().append(failed, (PRODUCER, 3), -1).await;
        assert_eq!(result, Some(Err(KAFKA_STORAGE_ERROR)));

        cluster.stop(leader).await.unwrap();
        restart_with_disk(cluster, leader).await;
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        assert_eq!(ensure_batches(failed, 3).await, Ok(()));
    });
}

#[test]
fn node_report_counts_the_partitions_that_an_offline_replica_leads() {
    simulate(&NODES, async |cluster| {
        let [_, node, _] = start_three_nodes(cluster).await;
        create(cluster, &[&[node][..]; 2], 1).await;
        // Another replica takes over those of these that the node leads, so they do not count.
        Client::of("replicated").create_with(6, 3, &[]).await;
        assert_eq!(report(cluster, node).await.blocked_partitions, 0);

        fail_disk(cluster, node).await;
        // Lets the replicas resign, and every shard apply the change.
        sleep_ms(3_000).await;
        let after = report(cluster, node).await;
        assert_eq!((after.blocked_partitions, after.is_disk_full), (1, false));
    });
}

#[test]
fn unclean_election_skips_a_replica_on_a_failed_disk() {
    assert_holds(async |cluster| {
        let [controller, leader, node] = start_three_nodes(cluster).await;
        let replicas: &[NodeId] = &[leader, node];
        let mut client = create(cluster, &[replicas; 2], 1).await;
        let failed = partitions_of(cluster, TOPIC, 1)[0];
        produce_all(&mut client, failed, 0..3).await;
        fail_disk(cluster, node).await;
        assert!(
            cluster
                .until(|| meta(cluster, failed).isr == [leader])
                .await
        );
        cluster.remove(leader);
        assert!(
            cluster
                .until(|| meta(cluster, failed).leader == NodeId::NONE)
                .await
        );
        sleep_ms(500).await;

        let code = Client::default().elect_unclean(controller, failed).await;
        let elected = meta(cluster, failed).leader;
        ensure(
            elected == NodeId::NONE,
            format!("node {elected} leads; the response was {code}"),
        )
    });
}

#[test]
fn leader_hands_over_when_a_disk_without_a_journal_stalls() {
    let warnings = simulate(&NODES, async |cluster| {
        cluster.set_shards(NODE, 1);
        start_three_nodes(cluster).await;
        let mut client = create(cluster, &[&NODES], 2).await;
        move_replica(cluster, NODE, 0).await;
        // Empties the cache.
        cluster.stop(NODE).await.unwrap();
        cluster.start_all().await.unwrap();
        assert!(cluster.until(|| meta(cluster, 0).leader == NODE).await);
        sleep_ms(3_000).await;
        cluster
            .sim
            .disk_of(machine(NODE))
            .stall_device(Path::new(DISK));
        let began = rt::now();
        assert_eq!(client.read(0).await.unwrap().len(), 1);
        assert!(rt::now() - began < OUTAGE_MAX);
        assert_ne!(meta(cluster, 0).leader, NODE);
    });
    assert!(warnings.contains("the disk of /disk2"), "{warnings}");
}

#[test]
fn marker_does_not_wait_for_a_stalled_disk_of_the_coordinators_node() {
    // The coordinator must not be on the stalled disk, and its shard depends on the seed.
    let mut has_run = false;
    for seed in 0..16 {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = &Cluster::new(&sim);
        has_run = sim.block_on(async {
            start_three_nodes(cluster).await;
            let mut producer = Producer::new().await;
            producer.transaction(0, true).await;
            let is_used =
                |index: &i32| cluster.durable_end(NODE, TXN_STATE, *index as usize) > Some(0);
            let Some(index) = partitions_of(cluster, TXN_STATE, 0)
                .into_iter()
                .find(is_used)
            else {
                return false;
            };
            let node = cluster.partition(TXN_STATE, index as usize).unwrap().leader;
            let stalled = partitions_of(cluster, TXN_RECORDS, 1)[0] as usize;
            cluster.lead(TXN_RECORDS, stalled, node).await;
            producer.open(1).await;
            assert_eq!(
                cluster.partition(TXN_RECORDS, stalled).unwrap().leader,
                node
            );
            sim.disk_of(machine(node)).stall_device(Path::new(DISK));
            producer.commit_and_disconnect(node).await;
            let mut next = Producer::new().await;
            rt::timeout(OUTAGE_MAX, next.transaction(2, true))
                .await
                .expect("the first transaction ends");
            assert_eq!(next.outcomes[&2], TxnOutcome::Committed);
            true
        });
        if has_run {
            break;
        }
    }
    assert!(has_run);
}
