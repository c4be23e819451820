//! Faults that come and go, or that hit every node. No process ends, and no pause reaches 30 seconds.

use crate::sim::cluster::client::TOPIC;
use crate::sim::cluster::nodes::{Cluster, machine};
use crate::sim::cluster::permanent_faults::delay_disk;
use crate::sim::seeds::Rng;
use millrace_meta::PartitionChange;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Episode {
    LongPause,
    /// As for snapshots of the volumes.
    PausesInTurn,
    /// As for an outage of shared storage. The pauses end at different times.
    PausesAtOnce,
    StutteringDisk,
    SlowDisks,
    FlappingLinks,
}

impl Episode {
    pub const ALL: [Episode; 6] = [
        Episode::LongPause,
        Episode::PausesInTurn,
        Episode::PausesAtOnce,
        Episode::StutteringDisk,
        Episode::SlowDisks,
        Episode::FlappingLinks,
    ];

    pub async fn run(self, cluster: &Cluster, rng: &mut Rng) {
        let nodes = cluster.nodes();
        let sick = rng.pick(&nodes);
        match self {
            Episode::LongPause => pause_disk(cluster, sick, rng.between(4_000, 24_000)).await,
            Episode::PausesInTurn => {
                for node in nodes.iter().cycle().take(6) {
                    pause_disk(cluster, *node, rng.between(4_000, 6_000)).await;
                    sleep_ms(rng.between(200, 1_500)).await;
                }
            }
            Episode::PausesAtOnce => {
                rt::join_all(
                    nodes
                        .iter()
                        .map(|node| pause_disk(cluster, *node, rng.between(5_000, 15_000))),
                )
                .await;
            }
            Episode::StutteringDisk => {
                for _ in 0..7 {
                    pause_disk(cluster, sick, rng.between(1_000, 3_500)).await;
                    sleep_ms(1_000).await;
                }
            }
            Episode::SlowDisks => {
                for node in &nodes {
                    delay_disk(
                        cluster,
                        *node,
                        Duration::from_millis(rng.pick(&[5, 60, 300])),
                    );
                }
                sleep_ms(12_000).await;
                nodes
                    .iter()
                    .for_each(|node| delay_disk(cluster, *node, Duration::ZERO));
            }
            Episode::FlappingLinks => {
                for _ in 0..3 {
                    cut_links(cluster, sick, rng.between(2_000, 6_000)).await;
                    sleep_ms(rng.between(1_000, 7_000)).await;
                }
            }
        }
        // Two episodes must not add up to one long pause.
        sleep_ms(2_000).await;
    }
}

pub async fn sleep_ms(ms: u64) {
    rt::sleep(Duration::from_millis(ms)).await;
}

/// Completes no operation of a node's disk for `ms`.
pub async fn pause_disk(cluster: &Cluster, node: NodeId, ms: u64) {
    let (end, step) = (
        rt::now() + Duration::from_millis(ms),
        Duration::from_millis(50),
    );
    while rt::now() < end {
        cluster
            .sim
            .disk_of(machine(node))
            .latency_spike(end - rt::now(), step);
        rt::sleep(step).await;
    }
}

/// Isolates a node from the other nodes, but not from clients, for `ms`.
pub async fn cut_links(cluster: &Cluster, node: NodeId, ms: u64) {
    let (net, mut others) = (cluster.sim.net(), cluster.nodes());
    others.retain(|other| *other != node);
    others
        .iter()
        .for_each(|other| net.partition(machine(node), machine(*other)));
    sleep_ms(ms).await;
    others
        .iter()
        .for_each(|other| net.heal(machine(node), machine(*other)));
}

/// No fault: hands every partition over to its second replica, and lets the controller move the leaderships back.
pub async fn change_leaders(cluster: &Cluster) {
    sleep_ms(1_500).await;
    let image = cluster.newest_image();
    let topic = image.topic(TOPIC).expect("the topic exists");
    let changes = topic
        .partitions
        .iter()
        .zip(0..)
        .map(|(partition, index)| PartitionChange {
            topic: topic.id,
            index,
            version: partition.version,
            leader: partition.replicas[1],
            isr: partition.isr.clone(),
            replicas: Vec::new(),
            unclean: false,
            judged: Vec::new(),
        });
    let (elections, changes) = (cluster.broker(image.node_id).elections, changes.collect());
    let electing = cluster.sim.spawn_on(machine(image.node_id), async move {
        elections.elect_clean(changes).await
    });
    electing
        .outcome()
        .await
        .expect("the node runs")
        .expect("the quorum is available");
    sleep_ms(6_000).await;
}
