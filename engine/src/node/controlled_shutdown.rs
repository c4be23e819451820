//! Controlled shutdown: transfers the leadership of this node's partitions and of the metadata quorum to other nodes, and leaves the ISRs.
//!
//! It takes a bounded time. If it fails, the other nodes take over as they would after a crash.

use crate::meta::{Command, FeatureLevel, Image, PartitionChange, PartitionMeta, Topic};
use crate::rt;
use crate::services::replication::LaggingReplica;
use crate::shard::Shard;
use crate::types::PartitionId;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for followers to replicate records that were acknowledged with `acks=1`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const FENCING_TIMEOUT: Duration = Duration::from_secs(1);
/// A node with the stop permit responds to clients for this long after its shutdown has begun.
const REDIRECT_PERIOD: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Transfers all leaderships of this node. Returns at once in a single-node cluster.
pub async fn transfer_leaderships(shard: &Rc<Shard>) {
    if shard.image().members.len() <= 1 {
        return;
    }
    let (board, began) = (shard.peer_board(), rt::now());
    board.report(shard.index, |status| status.is_stopping = true);
    let drain = |shard: Rc<Shard>| shard.replication().drain(DRAIN_TIMEOUT);
    let drained = rt::join_all((0..shard.shards).map(|index| shard.invoke_on(index, drain))).await;
    let lagging = drained.into_iter().flatten().flatten().collect();
    let metadata = shard.metadata();
    let transfer = async {
        // A concurrent ISR change voids a proposal, so repeat until nothing is left.
        loop {
            let partitions = leader_changes(&shard.image(), &lagging);
            if partitions.is_empty() {
                break;
            }
            let (count, nodes) = (partitions.len(), Vec::new());
            let command = Command::ChangePartitions { nodes, partitions };
            if let Err(error) = metadata.propose(command).await {
                tracing::warn!(%error, "leadership transfer failed; other nodes take over once this node has stopped");
                break;
            }
            tracing::info!(
                partitions = count,
                "transferred partition leaderships to other nodes"
            );
        }
        while !metadata.resign_as_controller() {
            rt::sleep(POLL_INTERVAL).await;
        }
    };
    if rt::timeout(TRANSFER_TIMEOUT, transfer).await.is_none() {
        tracing::warn!(
            "leadership transfer timed out; other nodes take over the remaining partitions once this node has stopped"
        );
    } else if shard.image().feature_level >= FeatureLevel::V3 {
        leave_isrs(shard).await;
        let permit = shard.image().operations.stop_permit;
        if permit.is_some_and(|permit| permit.node == shard.node_id()) {
            // Clients find the new leaders and coordinators before the port closes. franz-go fails a transaction if two
            // connections in a row are refused while it looks for its coordinator.
            rt::sleep_until(began + REDIRECT_PERIOD).await;
        }
    }
}

/// Has the controller fence this node while it still replicates. Otherwise `acks=all` would wait for this node until its process exits.
async fn leave_isrs(shard: &Rc<Shard>) {
    shard
        .peer_board()
        .report(shard.index, |status| status.wants_fencing = true);
    let has_left = |image: &Image| {
        let is_waited_for = |topic: &Topic, p: &PartitionMeta| {
            p.leader >= 0
                && p.leader != image.node_id
                && p.isr.contains(&image.node_id)
                && p.isr.len() > topic.min_isr(p)
        };
        !image.is_alive(image.node_id)
            && !image
                .topics()
                .any(|topic| topic.partitions.iter().any(|p| is_waited_for(topic, p)))
    };
    let deadline = rt::now() + FENCING_TIMEOUT;
    while !has_left(&shard.image()) && rt::now() < deadline {
        rt::sleep(POLL_INTERVAL).await;
    }
}

/// The changes for the partitions that this node leads.
fn leader_changes(
    image: &Image,
    lagging: &BTreeMap<PartitionId, Vec<LaggingReplica>>,
) -> Vec<PartitionChange> {
    let changes = image.topics().flat_map(|topic| {
        let partitions = topic.partitions.iter().zip(0..);
        let led = partitions.filter(|(p, _)| p.leader == image.node_id);
        led.filter_map(move |(p, index)| {
            let lagging = lagging.get(&PartitionId::new(topic.id, index));
            leader_change(image, topic, (p, index), lagging.map_or(&[], Vec::as_slice))
        })
    });
    changes.collect()
}

/// A change that elects a live ISR member that has every acknowledged record. Without such a member, the change removes the lagging
/// ones from the ISR instead, and the partition has to wait for this node's return.
fn leader_change(
    image: &Image,
    topic: &Topic,
    (p, index): (&PartitionMeta, i32),
    lagging: &[LaggingReplica],
) -> Option<PartitionChange> {
    let mut change = PartitionChange {
        topic: topic.id,
        index,
        version: p.version,
        leader: p.leader,
        isr: p.isr.clone(),
        replicas: Vec::new(),
        unclean: false,
        judged: Vec::new(),
    };
    let is_eligible = |node: &&i32| {
        let lags = lagging.iter().any(|replica| replica.node == **node);
        **node != p.leader && p.isr.contains(node) && image.is_alive(**node) && !lags
    };
    if let Some(&next) = p.replicas.iter().find(is_eligible) {
        change.leader = next;
        change.judged = vec![(next, image.broker(next)?.peer.as_ref()?.incarnation)];
        return Some(change);
    }
    for replica in lagging {
        // A restarted replica whose log is not known to be complete may stay if the ISR is down to `min.insync.replicas`: it cannot finish
        // verifying its log, and so cannot serve, without this node.
        if !replica.is_incomplete || change.isr.len() > topic.min_isr(p) {
            change.isr.retain(|node| *node != replica.node);
        }
    }
    if !lagging.is_empty() {
        tracing::warn!(
            partition = format!("{}-{index}", topic.name),
            "no follower has all records that were acknowledged with acks=1; the partition is unavailable until this node is back"
        );
    }
    (change.isr != p.isr).then_some(change)
}
