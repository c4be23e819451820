//! The invariants of an availability run.

use super::episodes::sleep_ms;
use crate::sim::cluster::client::TOPIC;
use crate::sim::cluster::nodes::Cluster;
use crate::sim::cluster::permanent_faults::OUTAGE_MAX;
use crate::sim::invariants::{Check, Violation};
use millrace_meta::PartitionMeta;
use millrace_rt as rt;
use std::future::Future;
use std::pin::pin;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(40);
/// Nodes assess their fitness twice a second, so they do not change their readiness at the same instant.
const UNREADY_MAX: Duration = Duration::from_secs(2);

fn all_partitions(
    cluster: &Cluster,
    invariant: &str,
    holds: impl Fn(&PartitionMeta) -> bool,
) -> Check {
    let image = cluster.newest_image();
    let mut partitions = image
        .topic(TOPIC)
        .expect("the topic exists")
        .partitions
        .iter()
        .enumerate();
    match partitions.find(|(_, partition)| !holds(partition)) {
        Some((index, partition)) => Err(Violation::new(
            invariant,
            format!("partition {index} is {partition:?}"),
        )),
        None => Ok(()),
    }
}

pub fn isrs_are_full(cluster: &Cluster) -> Check {
    all_partitions(cluster, "without a fault no ISR shrinks", |p| {
        p.isr.len() == p.replicas.len()
    })
}

pub fn isrs_have_two_members(cluster: &Cluster) -> Check {
    all_partitions(cluster, "suspicion leaves two replicas in the ISR", |p| {
        p.isr.len() >= 2
    })
}

/// For a cluster in which every partition has a running replica with all records.
pub async fn partitions_have_leaders(cluster: &Cluster) -> Check {
    let running = Vec::from_iter(cluster.images().iter().map(|image| image.node_id));
    let check = || {
        all_partitions(
            cluster,
            "a partition with a complete replica has a leader",
            |p| running.contains(&p.leader),
        )
    };
    let deadline = rt::now() + OUTAGE_MAX;
    while check().is_err() && rt::now() < deadline {
        sleep_ms(100).await;
    }
    check()
}

/// Checks `invariant`, and that some node is ready, until `work` is done.
pub async fn during(
    cluster: &Cluster,
    invariant: impl Fn(&Cluster) -> Check,
    work: impl Future<Output = ()>,
) -> Check {
    let (mut work, mut ready_at) = (pin!(work), rt::now());
    while rt::timeout(CHECK_INTERVAL, work.as_mut()).await.is_none() {
        invariant(cluster)?;
        if rt::now() - ready_at < UNREADY_MAX / 4 {
            continue;
        }
        for node in cluster.nodes() {
            if cluster.is_ready(node).await {
                ready_at = rt::now();
            }
        }
        if rt::now() - ready_at > UNREADY_MAX {
            return Err(Violation::new(
                "some node is ready",
                format!("none was for {UNREADY_MAX:?}"),
            ));
        }
    }
    Ok(())
}
