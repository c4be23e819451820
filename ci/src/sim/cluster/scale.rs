//! Measures a large simulated cluster: the size of its metadata, the controller's traffic, and the loss of a rack.
//!
//! Times are virtual. They include timeouts, network and disk latency, but no CPU time.

use super::nodes::{Cluster, NODES, machine};
use millrace_meta::{Command, Image, PartitionMeta};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig, Traffic};
use millrace_types::TopicId;
use millrace_types::node_id::NodeId;
use std::path::Path;
use std::time::Duration;

/// The simulated addresses end at this node.
const NODES_MAX: u32 = 250;
const RACKS: i32 = 3;
const TOPIC_PARTITIONS: u32 = 1_000;
const IDLE: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(600);

/// The main results of [`measure`].
#[derive(Debug)]
pub struct Figures {
    pub metadata_bytes: usize,
    pub idle_messages_sent_per_second: u64,
    /// From the loss of a rack until all partitions accept `acks=all`.
    pub failover: Duration,
}

/// Passes each result to `report` as soon as it is known.
///
/// # Errors
/// The size is out of range, or the cluster does not reach the expected state.
pub fn measure(
    nodes: u32,
    partitions: u32,
    report: &mut dyn FnMut(String),
) -> Result<Figures, String> {
    if !(NODES.len() as u32..=NODES_MAX).contains(&nodes) {
        return Err(format!(
            "a simulated cluster has 3 to {NODES_MAX} nodes, not {nodes}"
        ));
    }
    let sim = Sim::new(
        1,
        SimConfig {
            polls_max: u64::MAX,
            ..SimConfig::default()
        },
    );
    let cluster = Cluster::new(&sim);
    cluster.set_racks(RACKS);
    sim.block_on(async {
        for node in (1..=nodes as i32).map(NodeId) {
            cluster.set_shards(node, 1);
        }
        cluster.start_all().await?;
        for node in (NODES.len() as i32 + 1..=nodes as i32).map(NodeId) {
            cluster.add(node, &NODES);
        }
        cluster.start_all().await?;
        let controller = cluster.controller().await.ok_or("no controller")?;
        let traffic = || sim.net().traffic(machine(controller));
        let before = traffic();
        create_topics(&cluster, controller, partitions).await?;
        let file = sim.disk_of(machine(controller)).read_raw(Path::new("/data/meta/metadata"));
        let metadata_bytes = file.ok_or("the controller has no metadata file")?.len();
        report(format!(
            "{nodes} nodes, {partitions} partitions: the metadata file has {metadata_bytes} bytes; the controller sent {} bytes to \
             create them",
            traffic().bytes_sent - before.bytes_sent
        ));
        rt::sleep(IDLE).await;
        let before = traffic();
        rt::sleep(IDLE).await;
        let after = traffic();
        let idle_messages_sent_per_second = (after.messages_sent - before.messages_sent) / IDLE.as_secs();
        report(format!("idle controller: {}", rates(before, after, IDLE)));
        let failover = lose_rack(&cluster, controller, report).await?;
        Ok(Figures { metadata_bytes, idle_messages_sent_per_second, failover })
    })
}

fn rates(before: Traffic, after: Traffic, elapsed: Duration) -> String {
    let rate = |of: fn(&Traffic) -> u64| (of(&after) - of(&before)) as f64 / elapsed.as_secs_f64();
    format!(
        "{:.0} messages/s and {:.0} bytes/s sent, {:.0} messages/s and {:.0} bytes/s received",
        rate(|t| t.messages_sent),
        rate(|t| t.bytes_sent),
        rate(|t| t.messages_received),
        rate(|t| t.bytes_received)
    )
}

async fn create_topics(
    cluster: &Cluster,
    controller: NodeId,
    partitions: u32,
) -> Result<(), String> {
    for first in (0..partitions).step_by(TOPIC_PARTITIONS as usize) {
        let command = Command::CreateTopic {
            id: TopicId::from_random(cluster.sim.random(), cluster.sim.random()),
            name: format!("t{first}"),
            internal: false,
            partitions: TOPIC_PARTITIONS.min(partitions - first) as i32,
            replication_factor: 3,
            has_automatic_replicas: false,
            assignment: Vec::new(),
            overrides: [("min.insync.replicas".to_string(), "2".to_string())].into(),
        };
        let metadata = cluster.broker(controller).metadata;
        let created = cluster.sim.spawn_on(machine(controller), async move {
            metadata.propose(command).await
        });
        created
            .outcome()
            .await
            .ok_or("the controller has stopped")?
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// The time until the newest metadata satisfies `holds` for every partition.
async fn time_until(
    cluster: &Cluster,
    what: &str,
    holds: impl Fn(&Image, &PartitionMeta) -> bool,
) -> Result<Duration, String> {
    let (began, mut checked) = (rt::now(), 0);
    while rt::now() - began < TIMEOUT {
        let image = cluster.newest_image();
        let is_new = std::mem::replace(&mut checked, image.version) != image.version;
        if is_new
            && image
                .topics()
                .flat_map(|topic| &topic.partitions)
                .all(|p| holds(&image, p))
        {
            return Ok(rt::now() - began);
        }
        rt::sleep(POLL_INTERVAL).await;
    }
    Err(format!("not within {TIMEOUT:?}: {what}"))
}

/// The controller's rack loses power: no connection is reset. Returns the failover time.
async fn lose_rack(
    cluster: &Cluster,
    controller: NodeId,
    report: &mut dyn FnMut(String),
) -> Result<Duration, String> {
    let in_rack = |node: &NodeId| cluster.rack(*node) == cluster.rack(controller);
    let (lost, others): (Vec<NodeId>, Vec<NodeId>) = cluster.nodes().into_iter().partition(in_rack);
    let links = || {
        lost.iter()
            .flat_map(|a| others.iter().map(|b| (machine(*a), machine(*b))))
    };
    links().for_each(|(a, b)| cluster.sim.net().partition(a, b));
    // A simulated crash resets connections, so it has to wait until the others have noticed the silence.
    lost.iter()
        .for_each(|node| cluster.sim.freeze(machine(*node)));
    let is_writable =
        |_: &Image, p: &PartitionMeta| p.leader != NodeId::NONE && !p.isr.iter().any(in_rack);
    let took = time_until(cluster, "failover", is_writable).await?;
    report(format!(
        "a rack of {} nodes with the controller is lost: all partitions accept acks=all after {took:.1?}",
        lost.len()
    ));
    lost.iter()
        .for_each(|node| cluster.kill(*node, CrashPolicy::POWER_LOST));
    links().for_each(|(a, b)| cluster.sim.net().heal(a, b));
    let began = rt::now();
    cluster.start_all().await?;
    time_until(cluster, "full ISRs", |_, p| p.isr.len() == p.replicas.len()).await?;
    report(format!(
        "the rack starts again: all ISRs are full after {:.1?}",
        rt::now() - began
    ));
    time_until(cluster, "preferred leaders", |_, p| {
        p.leader == p.replicas[0]
    })
    .await?;
    report(format!(
        "all partitions have their preferred leader after {:.1?}",
        rt::now() - began
    ));
    Ok(took)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    #[test]
    fn small_cluster_recovers_from_the_loss_of_a_rack() {
        let figures = super::measure(6, 600, &mut |_| ()).unwrap();
        assert!(
            (12 * 600..256 << 10).contains(&figures.metadata_bytes),
            "{figures:?}"
        );
        assert!(
            (50..=400).contains(&figures.idle_messages_sent_per_second),
            "{figures:?}"
        );
        // About one session timeout; with connection resets it would be a fraction of a second.
        assert!(
            (Duration::from_secs(2)..Duration::from_secs(8)).contains(&figures.failover),
            "{figures:?}"
        );
    }
}
