//! Elections and new replicas.

use crate::sim::cluster::admin;
use crate::sim::cluster::nodes::{NODES, machine};
use crate::sim::cluster::rules::copies::set_aside;
use crate::sim::cluster::rules::elections::recover_quorum;
use crate::sim::cluster::rules::scenario::{
    METADATA_FILE, await_reassignment, batch_of, partition, produce_to, reassign, sleep_ms,
};
use crate::sim::cluster::tiering::requests::{EARLIEST_LOCAL, LATEST};
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Condition, Fault, Method};
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use std::path::Path;

const SET_ASIDE: &str = "/data/set-aside";

/// Node 2 stops with two records, and node 1 goes on alone.
async fn leave_follower_behind(site: &mut Site) {
    site.create(&NODES[..2]).await;
    site.offload(1, 2).await;
    site.cluster.stop(NodeId(2)).await.unwrap();
}

/// Node 1 stops with the offsets 2 to 13, which are not uploaded. Node 2 then offloads other records at offsets from 2 on.
async fn diverge(site: &mut Site, offloaded_batches: usize) {
    leave_follower_behind(site).await;
    site.store.set_condition(Condition::Unreachable(1));
    site.produce(12).await;
    site.elect_unclean(NodeId(2)).await;
    site.offload(1, offloaded_batches).await;
    site.store.heal();
}

#[test]
fn new_replica_copies_only_the_tail_and_detects_duplicates() {
    scenario(&NODES, async |site| {
        site.create(ONE_NODE).await;
        assert_eq!(site.append(batch_of((7, 0), VALUE_BYTES)).await, 0);
        site.offload(1, 10).await;
        reassign(&site.cluster, &[NodeId(2)]).await;
        await_reassignment(&site.cluster).await;
        assert!(site.offset(EARLIEST_LOCAL).await >= 10);
        assert_eq!(site.client.produce(0, (7, 0)).await, 0);
        site.restart().await;
        assert_eq!(site.client.produce(0, (7, 0)).await, 0);
        assert_eq!(site.client.produce(0, (7, 1)).await, 11);
        site.assert_settles(0..12).await;
    });
}

#[test]
fn unclean_leader_waits_for_the_bucket_and_continues_from_its_end() {
    scenario(&NODES, async |site| {
        leave_follower_behind(site).await;
        site.offload(1, 6).await;
        site.store.set_condition(Condition::Down);
        site.elect_unclean(NodeId(2)).await;
        site.cluster.kill(NodeId(2), CrashPolicy::POWER);
        site.cluster.start_only(NodeId(2), &NODES).await.unwrap();
        site.await_problem().await;
        assert!(produce_to(NodeId(2), (7, 0), 1).await.is_err());
        site.store.heal();
        site.produce(2).await;
        site.assert_log(0..10).await;
        site.lead(NodeId(1)).await;
        site.assert_settles(0..10).await;
    });
}

#[test]
fn late_swap_of_a_dead_leader_is_fenced() {
    scenario(&NODES, async |site| {
        leave_follower_behind(site).await;
        site.store.set_script(|request| {
            let is_swap = request.method == Method::Put && request.key.ends_with("manifest");
            (request.node == 1 && is_swap).then_some(Fault::Held)
        });
        site.produce(6).await;
        sleep_ms(2_000).await;
        assert!(site.store.is_writing());
        site.elect_unclean(NodeId(2)).await;
        // The new leader adopts the upload that lacks only its swap.
        let end = site.offset(LATEST).await + 1;
        assert!(end > 3);
        site.produce(1).await;
        site.assert_settles(0..end).await;
        site.lead(NodeId(1)).await;
        site.assert_settles(0..end).await;
    });
}

#[test]
fn follower_that_diverged_below_the_local_start_is_reset() {
    scenario(&NODES, async |site| {
        diverge(site, 6).await;
        site.lead(NodeId(1)).await;
        site.produce(1).await;
        site.assert_settles(0..9).await;
        assert_eq!(
            set_aside(&site.cluster, NodeId(1), SET_ASIDE),
            Vec::from_iter(2..14)
        );
    });
}

#[test]
fn spare_that_diverged_below_the_local_start_is_kept() {
    scenario(&NODES, async |site| {
        diverge(site, 20).await;
        reassign(&site.cluster, &[NodeId(2)]).await;
        await_reassignment(&site.cluster).await;
        site.start().await;
        until("the spare is reported", async || {
            let progress = admin::progress(&site.cluster).await;
            progress.is_ok_and(|progress| {
                progress
                    .kept_spares
                    .iter()
                    .any(|spare| spare.node == NodeId(1))
            })
        })
        .await;
    });
}

#[test]
fn lagging_follower_sets_no_uploaded_record_aside() {
    scenario(&NODES, async |site| {
        site.create(&NODES[..2]).await;
        site.store.set_condition(Condition::Down);
        for leader in [2, 1].map(NodeId) {
            site.lead(leader).await;
            site.produce(3).await;
        }
        site.cluster.stop(NodeId(2)).await.unwrap();
        site.store.heal();
        site.offload(1, 4).await;
        // The leader verifies batches from its own disk until their segments are written back and dropped.
        site.cluster.stop(NodeId(1)).await.unwrap();
        site.cluster.start_only(NodeId(1), &NODES).await.unwrap();
        sleep_ms(5_000).await;
        site.lead(NodeId(2)).await;
        site.assert_settles(0..10).await;
        assert!(set_aside(&site.cluster, NodeId(2), SET_ASIDE).is_empty());
    });
}

#[test]
fn unclean_leader_with_a_longer_log_yields_to_the_bucket() {
    scenario(&NODES, async |site| {
        diverge(site, 6).await;
        site.elect_unclean(NodeId(1)).await;
        site.produce(1).await;
        site.assert_settles(0..9).await;
    });
}

#[test]
fn unclean_leader_appends_above_a_log_start_that_the_bucket_has_missed() {
    scenario(&NODES, async |site| {
        leave_follower_behind(site).await;
        site.store.set_condition(Condition::Unreachable(1));
        site.produce(8).await;
        site.delete_records(7).await;
        site.elect_unclean(NodeId(2)).await;
        site.produce(1).await;
        site.assert_settles(7..8).await;
        site.lead(NodeId(1)).await;
        site.assert_settles(7..8).await;
    });
}

#[test]
fn uploads_resume_after_a_quorum_recovery_has_lost_the_log_start() {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(1, 2).await;
        site.store.set_condition(Condition::Down);
        site.produce(8).await;
        let (disk, file) = (
            site.cluster.sim.disk_of(machine(NodeId(1))),
            Path::new(METADATA_FILE),
        );
        let metadata = disk.read_raw(file).unwrap();
        site.delete_records(7).await;
        site.await_local_start(7).await;
        site.cluster.stop(NodeId(1)).await.unwrap();
        disk.write_raw(file, &metadata);
        recover_quorum(&site.cluster, NodeId(1)).await;
        site.start().await;
        site.tier.ledger().allows_gaps = true;
        site.store.heal();
        site.await_upload().await;
        assert_eq!(
            site.fetch(4).await,
            Some(Err(ErrorCode::KafkaStorageError as i16))
        );
        site.delete_records(7).await;
        site.assert_settles(7..10).await;
    });
}

#[test]
fn failover_and_reassignment_go_on_in_an_outage() {
    scenario(&NODES, async |site| {
        site.create(&NODES[..2]).await;
        site.offload(1, 5).await;
        site.store.set_condition(Condition::Down);
        site.cluster
            .kill(partition(&site.cluster).leader, CrashPolicy::POWER);
        site.produce(2).await;
        site.restart().await;
        site.produce(1).await;
        reassign(&site.cluster, &[NodeId(3)]).await;
        await_reassignment(&site.cluster).await;
        site.produce(2).await;
        site.await_problem().await;
        site.assert_settles(0..10).await;
    });
}
