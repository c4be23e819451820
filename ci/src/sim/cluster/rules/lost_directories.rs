//! Scenarios for a node that starts without one of its data directories. `engine/tests/node/data_directories.rs` covers a single node.

use super::scenario::*;
use crate::sim::cluster::client::{Client, TOPIC};
use crate::sim::cluster::nodes::{Cluster, NODES, machine};
use crate::sim::corruption::snapshot_files;
use millrace_rt::sim::{CrashPolicy, SimDisk};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_types::owner;
use std::path::Path;

const SECOND: &str = "/disk2";

fn disk(cluster: &Cluster, node: NodeId) -> SimDisk {
    cluster.sim.disk_of(machine(node))
}

async fn start_with_two_disks(cluster: &Cluster) -> [NodeId; 3] {
    for node in NODES {
        disk(cluster, node).mount(Path::new(SECOND), None);
        cluster.set_more_data_dirs(node, &[SECOND]);
    }
    start(cluster).await
}

/// Creates two partitions with one record each. Returns the one on the first disk, and the one on the second.
async fn create_on_both_disks(cluster: &Cluster, replicas: &[NodeId]) -> [usize; 2] {
    // With this minimum the controller leaves a dead replica in the ISR.
    let mut client = create(cluster, &[replicas, replicas], replicas.len()).await;
    assert_eq!(client.produce(1, (2, 0)).await, 0);
    let topic = cluster.images()[0].topic(TOPIC).unwrap().id;
    let shard = owner::shard_of(PartitionId::new(topic, 0), 2);
    [shard, 1 - shard]
}

/// Restarts a follower that cannot replicate, and checks that only its partition on the second disk has left the ISR. Then lets it catch
/// up.
async fn check_restart(
    cluster: &Cluster,
    [leader, follower]: [NodeId; 2],
    [intact, lost]: [usize; 2],
) -> ScenarioResult {
    cluster
        .sim
        .net()
        .partition(machine(leader), machine(follower));
    cluster.start_all().await.unwrap();
    let isr = |index| cluster.partition(TOPIC, index).unwrap().isr;
    ensure(
        isr(lost) == [leader],
        format!("the ISR of the lost replica is {:?}", isr(lost)),
    )?;
    assert!(isr(intact).contains(&follower));
    cluster.sim.net().heal(machine(leader), machine(follower));
    assert!(
        cluster
            .until(|| cluster.is_fully_replicated(TOPIC, lost))
            .await
    );
    assert_eq!(cluster.durable_end(follower, TOPIC, lost), Some(1));
    Ok(())
}

#[test]
fn replicas_of_a_lost_directory_leave_the_isr() {
    assert_holds(async |cluster| {
        let [_, leader, follower] = start_with_two_disks(cluster).await;
        let partitions = create_on_both_disks(cluster, &[leader, follower]).await;
        cluster.kill(follower, CrashPolicy::POWER_LOST);
        disk(cluster, follower).wipe_device(Path::new(SECOND));
        check_restart(cluster, [leader, follower], partitions).await
    });
}

#[test]
fn older_copy_of_a_directory_leaves_the_isr() {
    assert_holds(async |cluster| {
        let [_, leader, follower] = start_with_two_disks(cluster).await;
        let mut copy = snapshot_files(&disk(cluster, follower));
        copy.retain(|path, _| path.starts_with(SECOND));
        cluster.stop(follower).await.unwrap();
        cluster.start_all().await.unwrap();
        let partitions = create_on_both_disks(cluster, &[leader, follower]).await;
        cluster.stop(follower).await.unwrap();
        disk(cluster, follower).wipe_device(Path::new(SECOND));
        for (path, bytes) in &copy {
            disk(cluster, follower).write_raw(path, bytes);
        }
        check_restart(cluster, [leader, follower], partitions).await
    });
}

#[test]
fn late_mount_loses_no_last_replica() {
    assert_holds(async |cluster| {
        let [_, node, _] = start_with_two_disks(cluster).await;
        let [_, lost] = create_on_both_disks(cluster, &[node]).await;
        cluster.kill(node, CrashPolicy::POWER_LOST);
        disk(cluster, node).fail_device(Path::new(SECOND));
        let Err(why) = cluster.start_all().await else {
            return Err("the node started without the only replica of a partition".into());
        };
        assert!(why.contains(&format!("{TOPIC}-{lost}")), "{why}");
        disk(cluster, node).repair_device(Path::new(SECOND));
        cluster.start_all().await.unwrap();
        assert_eq!(
            Client::default()
                .read(lost as i32)
                .await
                .expect("the leader responds")
                .len(),
            1
        );
        Ok(())
    });
}
