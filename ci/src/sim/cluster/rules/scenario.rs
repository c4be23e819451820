//! Runs a scripted scenario, with or without an injected bug, and provides the steps that scenarios share.

use crate::sim::cluster::admin;
use crate::sim::cluster::client::{Client, TOPIC, Tag};
use crate::sim::cluster::nodes::{
    ADDRESSES, CONVERGENCE_TIMEOUT, Cluster, NODES, client_address, machine,
};
use crate::sim::wire::Conn;
use bytes::Bytes;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::PartitionMeta;
use millrace_records::Compression;
use millrace_rt::sim::{CrashPolicy, MachineId, Sim, SimConfig};
use millrace_rt::{self as rt, Class, Joined};
use millrace_types::node_id::NodeId;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use millrace_wire::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use millrace_wire::record::Record;
use millrace_wire::{ErrorCode, Request, Str};
use std::path::Path;
use std::time::Duration;

const SEEDS: u64 = 2;
pub const PRODUCE_VERSION: i16 = 9;
pub const METADATA_FILE: &str = "/data/meta/metadata";

/// `Err` describes a violation of the rule under test. A failure to set the scenario up is a panic instead, so that it
/// cannot pass for a detection.
pub type ScenarioResult = Result<(), String>;

pub fn ensure(holds: bool, violation: impl Into<String>) -> ScenarioResult {
    holds.then_some(()).ok_or_else(|| violation.into())
}

/// Runs a scenario once, on a cluster of three nodes that are not started yet.
pub fn simulate(scenario: impl AsyncFn(&Cluster)) {
    simulate_within(3 * CONVERGENCE_TIMEOUT, scenario);
}

/// Like [`simulate`], with a `limit` on the virtual time.
pub fn simulate_within(limit: Duration, scenario: impl AsyncFn(&Cluster)) {
    let sim = Sim::new(1, SimConfig::default());
    let cluster = Cluster::new(&sim);
    let ended = sim.block_on(async { rt::timeout(limit, scenario(&cluster)).await });
    assert!(ended.is_some(), "the scenario hangs");
}

/// Asserts that a scenario passes. It gets a cluster of three nodes that are not started yet.
#[track_caller]
pub fn assert_holds(scenario: impl AsyncFn(&Cluster) -> ScenarioResult) {
    assert_holds_with(&NODES, scenario);
}

/// Like [`assert_holds`], for a cluster that these nodes bootstrap.
#[track_caller]
pub fn assert_holds_with(founders: &[NodeId], scenario: impl AsyncFn(&Cluster) -> ScenarioResult) {
    for seed in 0..SEEDS {
        assert_eq!(run(seed, founders, None, &scenario), Ok(()), "seed {seed}");
    }
}

/// Like [`assert_holds`], and asserts that the scenario fails with `bug`.
#[track_caller]
pub fn assert_detects(bug: InjectedBug, scenario: impl AsyncFn(&Cluster) -> ScenarioResult) {
    assert_detects_with(&NODES, bug, scenario);
}

/// Like [`assert_detects`], for a cluster that these nodes bootstrap.
#[track_caller]
pub fn assert_detects_with(
    founders: &[NodeId],
    bug: InjectedBug,
    scenario: impl AsyncFn(&Cluster) -> ScenarioResult,
) {
    assert_holds_with(founders, &scenario);
    for seed in 0..SEEDS {
        match run(seed, founders, Some(bug), &scenario) {
            Ok(()) => panic!("seed {seed} does not detect {bug:?}"),
            Err(violation) => println!("seed {seed} detects {bug:?}: {violation}"),
        }
    }
}

fn run(
    seed: u64,
    founders: &[NodeId],
    bug: Option<InjectedBug>,
    scenario: impl AsyncFn(&Cluster) -> ScenarioResult,
) -> ScenarioResult {
    InjectedBug::inject(bug);
    let sim = Sim::new(seed, SimConfig::default());
    let cluster = Cluster::of(&sim, founders);
    let verdict =
        sim.block_on(async { rt::timeout(3 * CONVERGENCE_TIMEOUT, scenario(&cluster)).await });
    InjectedBug::inject(None);
    verdict.unwrap_or_else(|| panic!("seed {seed} hangs with {bug:?}"))
}

pub async fn sleep_ms(ms: u64) {
    rt::sleep(Duration::from_millis(ms)).await;
}

/// Starts the cluster. Returns the controller, followed by the other two nodes.
pub async fn start(cluster: &Cluster) -> [NodeId; 3] {
    cluster.start_all().await.unwrap();
    let controller = cluster.controller().await.unwrap();
    let mut nodes = NODES;
    nodes.sort_by_key(|node| *node != controller);
    assert_eq!(nodes[0], controller);
    nodes
}

/// Like [`start`], for a cluster of five.
pub async fn start_five(cluster: &Cluster) -> [NodeId; 5] {
    cluster.start_all().await.unwrap();
    assert!(cluster.has_all_voters().await);
    let controller = cluster.controller().await.unwrap();
    let mut nodes = ADDRESSES;
    nodes.sort_by_key(|node| *node != controller);
    nodes
}

/// Kills a node and restores its disk from `copy`, except for the metadata file, so that the quorum does not reject it.
pub fn restore_partitions(cluster: &Cluster, node: NodeId, copy: MachineId) {
    cluster.kill(node, CrashPolicy::Process);
    let file = Path::new(METADATA_FILE);
    let metadata = cluster.sim.disk_of(machine(node)).read_raw(file).unwrap();
    cluster.sim.disk_of(copy).write_raw(file, &metadata);
    cluster.exchange_disk(node, copy);
}

/// Starts all stopped nodes without waiting for them.
pub fn start_in_background(cluster: &Cluster) -> Joined<Result<(), String>> {
    let cluster = cluster.clone();
    rt::spawn_joined(Class::Background, async move { cluster.start_all().await })
}

/// Sends one request on a new connection.
pub async fn call<R: Request>(node: NodeId, request: &R, version: i16) -> R::Response {
    let mut conn = Conn::open_at(client_address(node)).await.unwrap();
    conn.call(request, version).await.unwrap()
}

/// Creates [`TOPIC`] through node `via`, with the replicas of each partition, and returns once that node knows it.
pub async fn create_via(via: NodeId, assignment: &[&[NodeId]], min_isr: usize) {
    let assignments = assignment
        .iter()
        .zip(0..)
        .map(|(replicas, partition_index)| CreatableReplicaAssignment {
            partition_index,
            broker_ids: replicas.iter().map(|node| node.0).collect(),
        });
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: TOPIC.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            configs: vec![CreatableTopicConfig {
                name: "min.insync.replicas".into(),
                value: Some(Str::from(min_isr.to_string())),
            }],
        }],
        timeout_ms: 5_000,
        ..Default::default()
    };
    assert_eq!(call(via, &request, 5).await.topics[0].error_code, 0);
}

/// Creates [`TOPIC`] and writes `(1, 0)` at offset 0 of partition 0.
pub async fn create(cluster: &Cluster, assignment: &[&[NodeId]], min_isr: usize) -> Client {
    create_via(assignment[0][0], assignment, min_isr).await;
    let is_known = || {
        cluster
            .images()
            .iter()
            .all(|image| image.topic(TOPIC).is_some())
    };
    assert!(cluster.until(is_known).await);
    let mut client = Client::default();
    assert_eq!(client.produce(0, (1, 0)).await, 0);
    client
}

/// Partition 0 of [`TOPIC`] in the newest image.
pub fn partition(cluster: &Cluster) -> PartitionMeta {
    cluster.partition(TOPIC, 0).expect("the topic exists")
}

/// Moves the leadership of partition 0 without waiting for nodes that cannot receive the change.
pub async fn elect(cluster: &Cluster, leader: NodeId) {
    while partition(cluster).leader != leader {
        let proposal = cluster.propose_leader(TOPIC, 0, leader);
        let _proposer_lags = rt::timeout(Duration::from_millis(50), proposal).await;
        sleep_ms(1).await;
    }
}

/// Starts a reassignment of partition 0 through the controller.
pub async fn reassign(cluster: &Cluster, to: &[NodeId]) {
    let controller = cluster.controller().await.unwrap();
    assert_eq!(
        admin::reassign_via(controller, TOPIC, 0, Some(to)).await,
        Some(0)
    );
}

/// Waits until no node knows of a reassignment of partition 0.
pub async fn await_reassignment(cluster: &Cluster) {
    let is_complete = || {
        cluster.images().iter().all(|image| {
            image.topic(TOPIC).unwrap().partitions[0]
                .reassignment
                .is_none()
        })
    };
    assert!(
        cluster
            .until(|| partition(cluster).reassignment.is_none())
            .await,
        "{:?}",
        partition(cluster)
    );
    assert!(cluster.until(is_complete).await);
}

/// The committed batches of partition 0.
pub async fn tags() -> Vec<Tag> {
    let batches = Client::default()
        .read(0)
        .await
        .expect("the leader responds");
    batches.values().map(|batch| batch.tag).collect()
}

/// A builder for the batch with this producer ID and sequence.
pub fn batch_of((producer, sequence): Tag, value_bytes: usize) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.producer_id = producer;
    builder.producer_epoch = 0;
    builder.base_sequence = sequence;
    let record = Record {
        timestamp_ms: rt::wall_ms(),
        value: Some(Bytes::from(vec![7; value_bytes])),
        ..Record::default()
    };
    builder.push(&record).expect("the record fits");
    builder
}

/// An `acks=all` request for one batch, with a timeout of 15 s.
pub fn produce_request(index: i32, batch: BatchBuilder) -> ProduceRequest {
    ProduceRequest {
        acks: -1,
        timeout_ms: 15_000,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData {
                index,
                records: Some(batch.build().expect("no compression")),
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Sends a batch for partition 0 to `node`, whether it leads or not. Returns the offset or the error.
pub async fn produce_to(node: NodeId, tag: Tag, acks: i16) -> Result<i64, ErrorCode> {
    let request = ProduceRequest {
        acks,
        ..produce_request(0, batch_of(tag, 100))
    };
    let response = call(node, &request, PRODUCE_VERSION).await;
    let result = &response.responses[0].partition_responses[0];
    match result.error_code {
        0 => Ok(result.base_offset),
        code => Err(ErrorCode::from_code(code).expect("a known code")),
    }
}

/// Does what the error message for a stale metadata file tells the operator to do.
pub async fn move_metadata_away(cluster: &Cluster, node: NodeId) {
    let rename = rt::fs::rename(Path::new(METADATA_FILE), Path::new("/data/meta/old"));
    let renamed = cluster.sim.spawn_on(machine(node), rename).outcome().await;
    renamed.expect("the machine runs").unwrap();
}
