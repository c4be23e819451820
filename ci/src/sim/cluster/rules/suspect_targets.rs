//! Reassignments whose target replicas include a node with slow links.

use super::scenario::*;
use crate::sim::cluster::admin;
use crate::sim::cluster::nodes::{Cluster, NODES, machine};
use millrace_types::node_id::NodeId;
use std::time::Duration;

const SLOW: NodeId = NodeId(4);

/// Makes node 4 a suspect of its `peers`, and then starts the reassignment.
async fn reassign_beside_suspect(
    cluster: &Cluster,
    from: &[NodeId],
    to: &[NodeId],
    peers: &[NodeId],
) {
    start(cluster).await;
    cluster.start_only(SLOW, &NODES).await.unwrap();
    sleep_ms(2_000).await;
    let mut client = create(cluster, &[from], 1).await;
    for peer in peers {
        let delay = Duration::from_millis(100);
        cluster.sim.net().slow(machine(SLOW), machine(*peer), delay);
    }
    for sequence in 1..25 {
        client.produce(0, (1, sequence)).await;
        sleep_ms(500).await;
    }
    reassign(cluster, to).await;
}

#[test]
fn outgoing_replica_does_not_keep_a_slow_target_out_of_the_isr() {
    for (from, to) in [
        (&[NodeId(1), SLOW][..], [NodeId(2), SLOW]),
        (&[NodeId(1), NodeId(2)], [NodeId(1), SLOW]),
        (&[NodeId(1), NodeId(2), SLOW], [NodeId(1), SLOW]),
    ] {
        simulate(async |cluster| {
            reassign_beside_suspect(cluster, from, &to, &NODES).await;
            await_reassignment(cluster).await;
            assert_eq!(partition(cluster).isr.len(), 2);
            assert_eq!(tags().await.len(), 25);
        });
    }
}

#[test]
fn reassignment_names_the_suspect_that_it_waits_for() {
    for (from, to, peers) in [
        (&NODES[..], &[NodeId(1), NodeId(2), SLOW][..], &NODES[..]),
        (&NODES, &[NodeId(1), NodeId(2), SLOW], &[NodeId(1)]),
        (
            &[NodeId(1), NodeId(2), NodeId(3), SLOW],
            &[NodeId(1), NodeId(2), SLOW],
            &NODES,
        ),
        (&[NodeId(1), SLOW], &[SLOW], &NODES),
    ] {
        simulate(async |cluster| {
            reassign_beside_suspect(cluster, from, to, peers).await;
            sleep_ms(5_000).await;
            let progress = admin::progress(cluster).await.unwrap();
            let waiting = progress.reassignments[0].waiting.as_deref().unwrap_or("");
            assert!(
                waiting.starts_with("node 4 is unfit"),
                "{from:?} to {to:?}: {waiting:?}"
            );

            for peer in peers {
                cluster.sim.net().heal(machine(SLOW), machine(*peer));
            }
            await_reassignment(cluster).await;
            assert_eq!(partition(cluster).isr.len(), to.len());
        });
    }
}
