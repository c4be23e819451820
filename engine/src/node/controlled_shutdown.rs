//! Controlled shutdown: transfers the leadership of this node's partitions and of the metadata quorum to other nodes, and leaves the ISRs.
//!
//! It takes a bounded time. If it fails, the other nodes take over as they would after a crash.

use crate::services::replication::handover::{HANDOVER_TIMEOUT, hand_over_all};
use crate::shard::Shard;
use millrace_meta::{FeatureLevel, Image, PartitionMeta, Topic};
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use std::rc::Rc;
use std::time::Duration;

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
    let transfer = async {
        let outcomes = shard.invoke_on_all(hand_over_all).await;
        while !shard.metadata().resign_as_controller() {
            rt::sleep(POLL_INTERVAL).await;
        }
        outcomes.into_iter().flatten().collect::<Result<(), _>>()
    };
    match rt::timeout(HANDOVER_TIMEOUT, transfer).await {
        Some(Ok(())) => {
            tracing::info!("transferred every partition leadership that another node could take")
        }
        Some(Err(error)) => {
            return tracing::warn!(%error, "leadership transfer failed; other nodes take over once this node has stopped");
        }
        None => {
            return tracing::warn!(
                "leadership transfer timed out; other nodes take over the remaining partitions once this node has stopped"
            );
        }
    }
    if shard.image().feature_level >= FeatureLevel::V3 {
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
            p.leader != NodeId::NONE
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
