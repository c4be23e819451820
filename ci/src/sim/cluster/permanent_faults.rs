//! Faults of one disk or link that never heal, and the liveness invariant that holds despite them.
//!
//! While a majority of the nodes and a partition's `min.insync.replicas` are healthy and connected, the partition serves reads and writes,
//! and the status names the faulty part.

use super::client::{Client, TOPIC};
use super::faults::FaultInjector;
use super::nodes::{Cluster, machine};
use crate::sim::invariants::Violation;
use millrace_engine::api::NodeReport;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

const NAME: &str = "a healthy majority serves despite a permanent fault";
const FOREVER: Duration = Duration::from_secs(86_400);
pub const OUTAGE_MAX: Duration = Duration::from_secs(10);
/// How long after the outage each client may take for its retries and one more operation.
const RETRY_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    StalledDisk,
    SlowDisk,
    DegradedDisk,
    DropsLargePackets,
    ReceivesNothing,
    SendsNothing,
    /// Only from one other replica.
    CutFromOne,
    /// From both other replicas.
    CutFromBoth,
    /// To one other replica.
    SlowLink,
    SlowInterface,
    LossyInterface,
}

impl Fault {
    const ALL: [Fault; 11] = [
        Fault::StalledDisk,
        Fault::SlowDisk,
        Fault::DegradedDisk,
        Fault::DropsLargePackets,
        Fault::ReceivesNothing,
        Fault::SendsNothing,
        Fault::CutFromOne,
        Fault::CutFromBoth,
        Fault::SlowLink,
        Fault::SlowInterface,
        Fault::LossyInterface,
    ];

    pub fn inject(self, cluster: &Cluster, [sick, a, b]: [NodeId; 3]) {
        let (net, here, ms) = (cluster.sim.net(), machine(sick), Duration::from_millis);
        let others = cluster
            .nodes()
            .into_iter()
            .filter(|node| *node != sick)
            .map(machine);
        match self {
            Fault::StalledDisk => delay_disk(cluster, sick, FOREVER),
            // A commit is a write and a flush.
            Fault::SlowDisk => delay_disk(cluster, sick, ms(350)),
            Fault::DegradedDisk => delay_disk(cluster, sick, ms(60)),
            Fault::DropsLargePackets => others.for_each(|other| net.limit_mtu(here, other, 1_400)),
            Fault::ReceivesNothing => others.for_each(|other| net.cut(other, here)),
            Fault::SendsNothing => others.for_each(|other| net.cut(here, other)),
            Fault::CutFromOne => net.partition(here, machine(a)),
            Fault::CutFromBoth => [a, b]
                .into_iter()
                .for_each(|other| net.partition(here, machine(other))),
            Fault::SlowLink => net.slow(here, machine(a), ms(50)),
            Fault::SlowInterface => others.for_each(|other| net.slow(here, other, ms(50))),
            Fault::LossyInterface => others.for_each(|other| net.lose(here, other, 10)),
        }
    }
}

pub fn delay_disk(cluster: &Cluster, node: NodeId, delay: Duration) {
    cluster
        .sim
        .disk_of(machine(node))
        .latency_spike(delay, FOREVER);
}

/// Whether the status that `observer` collects names `sick`.
pub async fn is_named(cluster: &Cluster, observer: NodeId, sick: NodeId) -> bool {
    let metadata = cluster.broker(observer).metadata;
    let collect = async move { NodeReport::collect(&metadata).await };
    let outcome = cluster
        .sim
        .spawn_on(machine(observer), collect)
        .outcome()
        .await;
    let status = outcome
        .expect("the observer runs")
        .expect("the observer responds");
    status.unreachable.contains(&sick)
        || status
            .faults
            .iter()
            .any(|fault| fault.node == sick || fault.message.contains(&format!("node {sick}")))
}

/// When each client of a run last completed an operation, by its kind and number.
#[derive(Default)]
pub struct Progress(RefCell<BTreeMap<(&'static str, i64), rt::Mono>>);

impl Progress {
    pub fn record(&self, kind: &'static str, number: i64) {
        self.0.borrow_mut().insert((kind, number), rt::now());
    }

    fn idle_since(&self, since: rt::Mono) -> Vec<(&'static str, i64)> {
        let clients = self.0.borrow();
        clients
            .iter()
            .filter(|(_, at)| **at < since)
            .map(|(client, _)| *client)
            .collect()
    }
}

/// Injects a random fault under load, and checks the invariant. Only then repairs the node, for the final checks of the run.
pub async fn check(faults: &FaultInjector<'_>, progress: &Progress) -> Result<(), Violation> {
    let cluster = faults.cluster;
    let mut is_healthy = cluster.has_all_voters().await;
    for topic in cluster.newest_image().topics() {
        is_healthy &= cluster.wait_for_full_isr(&topic.name).await;
    }
    if !is_healthy {
        return Err(Violation::new(
            NAME,
            "the cluster does not recover from earlier faults",
        ));
    }
    // A restarted node is in the ISR before it has verified its logs and measured its links.
    rt::sleep(Duration::from_secs(3)).await;
    let random = |count: usize| cluster.sim.random() as usize % count;
    let mut replicas = cluster
        .partition(TOPIC, 0)
        .expect("the topic exists")
        .replicas;
    replicas.rotate_left(random(3));
    let fault = Fault::ALL[random(Fault::ALL.len())];
    let (sick, observer) = (replicas[0], replicas[2]);
    let violation = |what: String| {
        Violation::new(
            NAME,
            format!("{fault:?} of the first of nodes {replicas:?}: {what}"),
        )
    };
    tracing::info!(?fault, ?replicas, "a permanent fault begins");
    fault.inject(cluster, [sick, replicas[1], observer]);
    rt::sleep(OUTAGE_MAX).await;

    let resumed = rt::now();
    // Only a record from after the outage shows that the consumer is not reading from a replaced leader.
    let fresh = replicas
        .iter()
        .filter_map(|node| cluster.durable_end(*node, TOPIC, 0))
        .max()
        .expect("a replica is intact");
    while let idle @ [_, ..] = &progress.idle_since(resumed)[..] {
        if rt::now() - resumed > RETRY_TIME {
            return Err(violation(format!("{idle:?} make no progress")));
        }
        rt::sleep(Duration::from_millis(100)).await;
    }
    let mut consumer = Client::default();
    while consumer
        .fetch(0, fresh)
        .await
        .is_none_or(|bytes| bytes.is_empty())
    {
        if rt::now() - resumed > RETRY_TIME {
            return Err(violation("partition 0 is unreadable".to_string()));
        }
        consumer.forget_leader(0);
        rt::sleep(Duration::from_millis(100)).await;
    }
    while !is_named(cluster, observer, sick).await {
        if rt::now() - resumed > 2 * RETRY_TIME {
            return Err(violation("the status does not name the node".to_string()));
        }
        rt::sleep(Duration::from_millis(500)).await;
    }

    faults.kill(sick);
    delay_disk(cluster, sick, Duration::ZERO);
    for other in cluster.nodes() {
        cluster.sim.net().heal(machine(sick), machine(other));
    }
    cluster.start_all().await.map_err(violation)
}
