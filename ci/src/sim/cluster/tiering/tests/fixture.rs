//! A cluster with a bucket and one tiered partition, and the steps that scenarios share.

use crate::sim::cluster::client::{Client, REMOTE_WAIT_MS, TOPIC};
use crate::sim::cluster::nodes::Cluster;
use crate::sim::cluster::rules::scenario::{call, create_via, partition, sleep_ms};
use crate::sim::cluster::tiering::requests::{self, EARLIEST, EARLIEST_LOCAL, LATEST};
use crate::sim::cluster::tiering::{Tier, bucket, checks};
use crate::sim::objects::SimStore;
use bytes::Bytes;
use millrace_records::Compression;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Joined};
use millrace_tier::Depth;
use millrace_tier::status::RestoreReport;
use millrace_types::node_id::NodeId;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_wire::delete_topics::DeleteTopicsRequest;
use millrace_wire::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millrace_wire::record::Record;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

pub const ONE_NODE: &[NodeId] = &[NodeId(1)];
pub const ENABLE: (&str, &str) = ("remote.storage.enable", "true");
/// Each batch of this size is a segment of its own.
pub const VALUE_BYTES: usize = 3_000;
pub const REQUEST_MS: u64 = 30;
const SCENARIO_TIMEOUT: Duration = Duration::from_secs(900);
/// The base offset, the length and the leader epoch precede the bytes that a broker leaves unchanged.
const ASSIGNED_BYTES: usize = 16;
const SETTINGS: &[(&str, &str)] = &[
    ("log.retention.check.interval.ms", "500"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "1"),
];

pub struct Site {
    pub cluster: Cluster,
    pub tier: Tier,
    pub store: SimStore,
    pub client: Client,
    /// The last batch that was acknowledged at each offset.
    acknowledged: BTreeMap<i64, Bytes>,
}

pub fn scenario(nodes: &'static [NodeId], steps: impl AsyncFnOnce(&mut Site)) {
    scenario_with(nodes, |_| {}, steps);
}

/// `prepare` runs before the nodes start. `TIER_SEED` selects another seed, and `TIER_LOG` prints the nodes' logs.
pub fn scenario_with(
    nodes: &'static [NodeId],
    prepare: impl FnOnce(&mut Site),
    steps: impl AsyncFnOnce(&mut Site),
) {
    let _log = std::env::var_os("TIER_LOG")
        .map(|_| tracing::subscriber::set_default(crate::sim::cluster::log::subscriber()));
    let seed = std::env::var("TIER_SEED").map_or(1, |seed| seed.parse().unwrap());
    let sim = Sim::new(seed, SimConfig::default());
    let mut site = Site::new(
        &sim,
        nodes,
        Tier::new(SimStore::new(seed, (REQUEST_MS, REQUEST_MS))),
    );
    prepare(&mut site);
    let run = Box::pin(async {
        site.start().await;
        steps(&mut site).await;
    });
    sim.block_on(async { rt::timeout(SCENARIO_TIMEOUT, run).await })
        .expect("the scenario hangs");
    site.tier.ledger().verdict().unwrap();
}

pub fn without_sweeps(site: &mut Site) {
    site.tier.sweep_interval = Duration::from_secs(24 * 3600);
}

/// Blocks of the default size, and `--memory 256MiB` for two shards.
pub fn at_full_size(site: &mut Site) {
    without_sweeps(site);
    site.tier.block_bytes = 1 << 20;
    site.tier.interval = Duration::from_secs(5);
    site.cluster = site
        .cluster
        .clone()
        .with_adjusted_config(|config| config.memory_bytes = 256 << 20);
}

/// Waits until `holds` does.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let attempt = async || {
        holds()
            .await
            .then_some(())
            .ok_or_else(|| format!("waiting until {what}"))
    };
    requests::eventually(attempt).await.unwrap();
}

/// A batch with a unique record for each timestamp.
pub fn batch(timestamps: &[i64], value_bytes: usize) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None);
    for &timestamp_ms in timestamps {
        let value = Some(
            Sim::handle()
                .random()
                .to_be_bytes()
                .repeat(value_bytes / 8)
                .into(),
        );
        builder
            .push(&Record {
                timestamp_ms,
                value,
                ..Record::default()
            })
            .unwrap();
    }
    builder
}

/// Fetches partition N of node 1 at the Nth offset.
pub async fn fetch_partitions(offsets: &[i64], partition_max_bytes: i32) -> Vec<Bytes> {
    let partition = |(partition, &fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes,
        ..Default::default()
    };
    let topic = FetchTopic {
        topic: TOPIC.into(),
        partitions: (0..).zip(offsets).map(partition).collect(),
        ..Default::default()
    };
    let request = FetchRequest {
        max_wait_ms: 5_000,
        min_bytes: 1,
        max_bytes: 50 << 20,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let response = call(NodeId(1), &request, 11).await;
    let partitions = response.responses[0].partitions.iter();
    partitions
        .map(|partition| partition.records.chunks().concat().into())
        .collect()
}

impl Site {
    fn new(sim: &Sim, nodes: &'static [NodeId], tier: Tier) -> Site {
        let mut client = Client::default();
        client.bootstrap = nodes;
        let cluster = Cluster::of(sim, nodes).with_settings(SETTINGS);
        if let [only] = nodes {
            cluster.add(*only, &[]);
        }
        Site {
            cluster,
            store: tier.store.clone(),
            tier,
            client,
            acknowledged: BTreeMap::new(),
        }
    }

    /// Starts an empty cluster on the same bucket.
    pub async fn successor(&self, nodes: &'static [NodeId]) -> Site {
        let mut site = Site::new(&self.cluster.sim, nodes, self.tier.clone());
        site.acknowledged.clone_from(&self.acknowledged);
        site.start().await;
        site
    }

    pub async fn start(&mut self) {
        self.cluster.tier = Some(self.tier.clone());
        self.cluster.start_all().await.unwrap();
    }

    /// Cuts the power, which also empties the caches.
    pub async fn restart(&mut self) {
        for node in self.cluster.nodes() {
            self.cluster.kill(node, CrashPolicy::POWER);
        }
        self.start().await;
    }

    pub fn node(&self) -> NodeId {
        self.cluster.images()[0].node_id
    }

    pub async fn create(&mut self, replicas: &[NodeId]) {
        self.create_partitions(&[replicas]).await;
    }

    pub async fn create_partitions(&mut self, assignment: &[&[NodeId]]) {
        create_via(self.node(), assignment, 1).await;
        self.set(&[
            ENABLE,
            ("local.retention.bytes", "1"),
            ("internal.segment.bytes", "4096"),
        ])
        .await;
        until("a manifest exists", async || {
            !bucket::directories(&self.cluster, TOPIC).is_empty()
        })
        .await;
    }

    pub async fn try_set(&mut self, configs: &[(&str, &str)]) -> Result<(), String> {
        let node = self.node();
        requests::alter(&mut self.client, node, configs).await
    }

    pub async fn set(&mut self, configs: &[(&str, &str)]) {
        requests::eventually(async || self.try_set(configs).await)
            .await
            .unwrap();
    }

    pub async fn append(&mut self, batch: BatchBuilder) -> i64 {
        let batch = batch.build().unwrap();
        let attempt = async || match self.client.append_batch(0, batch.clone(), -1).await {
            Some(Ok(offset)) => Ok(offset),
            failure => Err(format!("producing gives {failure:?}")),
        };
        let offset = requests::eventually(attempt).await.unwrap();
        self.acknowledged.insert(offset, batch);
        offset
    }

    pub async fn produce(&mut self, batches: usize) {
        for _ in 0..batches {
            self.append(batch(&[rt::wall_ms()], VALUE_BYTES)).await;
        }
    }

    /// Produces at least `extents` extents, and waits until they have left the disk.
    pub async fn offload(&mut self, extents: usize, batches_each: usize) {
        for _ in 0..extents {
            self.produce(batches_each).await;
            self.await_upload().await;
        }
        self.await_local_start(self.remote().end - 1).await;
    }

    pub async fn await_upload(&mut self) {
        let end = self.offset(LATEST).await;
        let attempt = async || match self.remote() {
            remote if remote.end >= end => Ok(()),
            remote => Err(format!(
                "the bucket has {remote:?} of {end}; {:?}",
                self.problems().await
            )),
        };
        requests::eventually(attempt).await.unwrap();
    }

    pub async fn await_local_start(&mut self, offset: i64) {
        until("the local start advances", async || {
            self.offset(EARLIEST_LOCAL).await >= offset
        })
        .await;
    }

    pub fn directory(&self) -> String {
        bucket::directories(&self.cluster, TOPIC).swap_remove(0)
    }

    pub fn remote(&self) -> Range<i64> {
        let directory = self.directory();
        self.tier.ledger().offsets(&directory)
    }

    pub async fn offset(&mut self, timestamp: i64) -> i64 {
        requests::list_offset(&mut self.client, 0, timestamp)
            .await
            .unwrap()
    }

    /// The first offset that a fetch returns, or its error code. `None` without a response or records.
    pub async fn fetch(&mut self, offset: i64) -> Option<Result<i64, i16>> {
        let response = self.client.fetch_once(0, offset, REMOTE_WAIT_MS, 0).await?;
        match response.error_code {
            0 => bucket::batches(response.records.chunks().concat().into())
                .into_keys()
                .next()
                .map(Ok),
            code => Some(Err(code)),
        }
    }

    pub async fn delete_records(&mut self, offset: i64) {
        let partitions = vec![DeleteRecordsPartition {
            partition_index: 0,
            offset,
        }];
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: TOPIC.into(),
                partitions,
            }],
            timeout_ms: 800,
        };
        let response = self.client.call_leader(0, &request, 1).await.unwrap();
        let result = &response.topics[0].partitions[0];
        assert_eq!((result.error_code, result.low_watermark), (0, offset));
    }

    pub async fn delete_topic(&self) {
        let request = DeleteTopicsRequest {
            topic_names: vec![TOPIC.into()],
            timeout_ms: 5_000,
            ..Default::default()
        };
        assert_eq!(
            call(self.node(), &request, 4).await.responses[0].error_code,
            0
        );
    }

    /// Kills the leader, and elects a stopped replica that is behind.
    pub async fn elect_unclean(&mut self, node: NodeId) {
        self.set(&[("unclean.leader.election.enable", "true")])
            .await;
        sleep_ms(100).await;
        let before = partition(&self.cluster);
        self.cluster.kill(before.leader, CrashPolicy::Process);
        self.cluster
            .start_only(node, self.client.bootstrap)
            .await
            .unwrap();
        until("the replica leads", async || {
            partition(&self.cluster).leader == node
        })
        .await;
        assert_ne!(partition(&self.cluster).unclean, before.unclean);
    }

    /// Starts all nodes, and lets this one lead once it is in sync.
    pub async fn lead(&mut self, node: NodeId) {
        self.start().await;
        until("the replicas are in sync", async || {
            self.cluster.is_fully_replicated(TOPIC, 0)
        })
        .await;
        self.cluster.lead(TOPIC, 0, node).await;
        self.client.forget_leader(0);
    }

    pub fn restore(&self) -> Joined<Result<RestoreReport, String>> {
        requests::restore(&self.cluster)
    }

    /// The problems that `millrace tier verify --records` finds.
    pub async fn verify(&self) -> Vec<String> {
        requests::verify(&self.cluster, Depth::Records)
            .await
            .unwrap()
            .problems
    }

    /// The keys that end with `suffix`, oldest first.
    pub fn keys(&self, suffix: &str) -> Vec<String> {
        self.store
            .objects()
            .into_keys()
            .filter(|key| key.ends_with(suffix))
            .collect()
    }

    /// Removes an object, and returns its content.
    pub fn lose(&self, key: &str) -> Bytes {
        let content = self.store.objects()[key].clone();
        self.tier.tamper(key, None);
        content
    }

    /// Kills all nodes for good, and waits for their requests in flight.
    pub async fn destroy(&self) {
        self.cluster
            .nodes()
            .into_iter()
            .for_each(|node| self.cluster.remove(node));
        sleep_ms(2 * REQUEST_MS).await;
    }

    /// Waits until sweeps have deleted all that they would.
    pub async fn await_sweeps(&self) {
        rt::sleep(2 * (self.tier.sweep_interval + self.tier.delete_delay)).await;
    }

    pub async fn problems(&self) -> Vec<String> {
        checks::status(&self.cluster).await.problems
    }

    pub async fn await_problem(&self) {
        until("the status has a problem", async || {
            !self.problems().await.is_empty()
        })
        .await;
    }

    /// Asserts that the log has exactly these offsets, with the acknowledged bytes.
    pub async fn assert_log(&mut self, offsets: Range<i64>) {
        assert_eq!(
            self.offset(EARLIEST).await..self.offset(LATEST).await,
            offsets
        );
        let log = requests::read_log(&mut self.client, 0).await.unwrap();
        for (offset, batch) in self.acknowledged.range(offsets) {
            let found = log.get(offset).map(|found| &found[ASSIGNED_BYTES..]);
            assert!(
                found == Some(&batch[ASSIGNED_BYTES..]),
                "offset {offset} differs"
            );
        }
    }

    /// Heals the store, and runs the final checks of a random run and [`Site::assert_log`].
    pub async fn assert_settles(&mut self, offsets: Range<i64>) {
        self.store.heal();
        checks::after_healing(&self.cluster, &self.tier, &[TOPIC])
            .await
            .unwrap();
        self.assert_log(offsets).await;
    }
}

#[track_caller]
pub fn assert_mentions(texts: &[String], wanted: &str) {
    assert!(
        texts.iter().any(|text| text.contains(wanted)),
        "{wanted:?} is not in {texts:#?}"
    );
}
