//! Scenarios in which the leaders of many busy partitions change without any fault.

use super::copies::set_aside;
use super::scenario::*;
use crate::sim::cluster::client::TOPIC;
use crate::sim::cluster::nodes::{Cluster, NODES, client_address};
use crate::sim::wire::Conn;
use millrace_meta::PartitionMeta;
use millrace_rt::sim::{Between, Sim, SimConfig};
use millrace_rt::{self as rt, Class, Mono};
use millrace_types::node_id::NodeId;
use millrace_wire::elect_leaders::ElectLeadersRequest;
use millrace_wire::produce::PartitionProduceData;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const FLUSH: Between = Between(Duration::from_millis(2), Duration::from_millis(5));
/// For each node.
const PRODUCERS: usize = 3;
/// Producers write without a pause only around a leader change, which keeps the simulation short.
const BURST: Duration = Duration::from_millis(60);
const PAUSE: Duration = Duration::from_millis(500);
const WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
struct Progress {
    acknowledged: i64,
    /// When the first request after the last acknowledgement was sent.
    waits_since: Option<Mono>,
    longest_wait: Duration,
}

/// Producers that write to all partitions of a leader in each request. They are not idempotent, so a batch that is kept without an
/// acknowledgement shows as a duplicate.
struct Load {
    cluster: Cluster,
    acks: i16,
    progress: RefCell<Vec<Progress>>,
    burst_end: Cell<Mono>,
    is_done: Cell<bool>,
}

fn partitions(cluster: &Cluster) -> Vec<PartitionMeta> {
    cluster
        .newest_image()
        .topic(TOPIC)
        .unwrap()
        .partitions
        .to_vec()
}

impl Load {
    async fn produce(self: Rc<Self>, node: NodeId) {
        while !self.is_done.get() {
            self.send(node).await;
            let due = rt::now() + PAUSE;
            sleep_ms(1 + self.cluster.sim.random() % 4).await;
            while (self.burst_end.get()..due).contains(&rt::now()) {
                sleep_ms(1 + self.cluster.sim.random() % 4).await;
            }
        }
    }

    async fn send(&self, node: NodeId) {
        let mut batch = batch_of((-1, -1), 10);
        batch.producer_epoch = -1;
        let mut request = produce_request(0, batch);
        request.acks = self.acks;
        let data = &mut request.topic_data[0].partition_data;
        let records = data.remove(0).records;
        for (index, meta) in (0..).zip(partitions(&self.cluster)) {
            if meta.leader == node {
                self.progress.borrow_mut()[index as usize]
                    .waits_since
                    .get_or_insert(rt::now());
                data.push(PartitionProduceData {
                    index,
                    records: records.clone(),
                });
            }
        }
        if data.is_empty() {
            return;
        }
        let mut conn = Conn::open_at(client_address(node)).await.unwrap();
        let response = conn.call(&request, PRODUCE_VERSION).await.unwrap();
        let results = response.responses[0].partition_responses.iter();
        for result in results.filter(|result| result.error_code == 0) {
            let progress = &mut self.progress.borrow_mut()[result.index as usize];
            progress.acknowledged += 1;
            if let Some(since) = progress.waits_since.take() {
                progress.longest_wait = progress.longest_wait.max(rt::now() - since);
            }
        }
    }

    async fn begin_burst(&self) {
        self.burst_end.set(rt::now() + BURST);
        rt::sleep(BURST / 4).await;
    }

    /// Returns how often a running node has left an ISR.
    async fn count_shrinks(self: Rc<Self>) -> usize {
        let cluster = &self.cluster;
        let (mut version, mut before, mut shrinks) =
            (cluster.newest_image().version, partitions(cluster), 0);
        while !self.is_done.get() {
            if cluster.newest_image().version > version {
                let after = partitions(cluster);
                for (old, new) in before.iter().zip(&after) {
                    let has_left =
                        |node: &&NodeId| cluster.is_up(**node) && !new.isr.contains(node);
                    shrinks += old.isr.iter().filter(has_left).count();
                }
                (version, before) = (cluster.newest_image().version, after);
            }
            sleep_ms(1).await;
        }
        shrinks
    }

    /// Restarts a node, and gives it its partitions back by a preferred election.
    async fn restart(&self, node: NodeId) {
        let cluster = &self.cluster;
        self.begin_burst().await;
        cluster.stop(node).await.unwrap();
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        rt::sleep(PAUSE).await;
        assert!(partitions(cluster).iter().all(|meta| meta.leader != node));
        self.begin_burst().await;
        let request = ElectLeadersRequest {
            election_type: 0,
            topic_partitions: None,
            timeout_ms: 15_000,
        };
        call(node, &request, 1).await;
        assert!(
            partitions(cluster)
                .iter()
                .all(|meta| meta.leader == meta.replicas[0])
        );
        rt::sleep(2 * PAUSE).await;
    }
}

fn check_rolling_restart(count: usize, shards: usize, acks: i16, min_isr: usize) {
    let sim = Sim::new(
        1,
        SimConfig {
            sync: FLUSH,
            ..SimConfig::default()
        },
    );
    let cluster = Cluster::new(&sim)
        .with_settings(&[("auto.leader.rebalance.enable", "false")])
        .with_adjusted_config(|config| config.memory_bytes = 512 << 20);
    NODES
        .iter()
        .for_each(|node| cluster.set_shards(*node, shards));
    sim.block_on(async {
        start(&cluster).await;
        let orders: [&[NodeId]; 3] = [&NODES, &[2, 3, 1].map(NodeId), &[3, 1, 2].map(NodeId)];
        let assignment: Vec<_> = orders.into_iter().cycle().take(count).collect();
        create_via(NodeId(1), &assignment, min_isr).await;
        rt::sleep(PAUSE).await;
        let load = Rc::new(Load {
            cluster: cluster.clone(),
            acks,
            progress: RefCell::new(vec![Progress::default(); count]),
            burst_end: Cell::default(),
            is_done: Cell::new(false),
        });
        let shrinks = rt::spawn_joined(Class::Background, load.clone().count_shrinks());
        let spawn = |node| rt::spawn_joined(Class::Background, load.clone().produce(node));
        let producers: Vec<_> = NODES.repeat(PRODUCERS).into_iter().map(spawn).collect();
        for node in NODES {
            load.restart(node).await;
        }
        load.is_done.set(true);
        rt::join_all(producers.into_iter()).await;
        assert_eq!(shrinks.await, 0, "running nodes have left ISRs");
        let batches = NODES.map(|node| set_aside(&cluster, node, "/data/set-aside").len());
        assert_eq!(batches, [0; 3], "batches were set aside");
        for (index, progress) in load.progress.take().into_iter().enumerate() {
            let ends = NODES.map(|node| cluster.durable_end(node, TOPIC, index));
            assert_eq!(ends, [Some(progress.acknowledged); 3], "partition {index}");
            let wait = progress.longest_wait;
            assert!(
                progress.waits_since.is_none() && wait < WAIT_MAX,
                "partition {index} has waited for {wait:?}"
            );
        }
    });
}

#[test]
fn rolling_restart_and_elections_cost_nothing() {
    check_rolling_restart(300, 1, -1, 1);
}

mod slow {
    use super::check_rolling_restart;

    #[test]
    fn with_2000_partitions() {
        check_rolling_restart(2_000, 2, -1, 2);
    }

    #[test]
    fn with_eight_shards() {
        check_rolling_restart(300, 8, -1, 2);
    }

    #[test]
    fn with_acks_1() {
        check_rolling_restart(300, 2, 1, 1);
    }
}
