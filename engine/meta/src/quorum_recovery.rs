//! Rewrites the metadata of a stopped node after a majority of the voters was lost for good, so that this node is the only voter.
//!
//! The surviving metadata may be older than what was in effect. No ISR is trusted, and every counter that must not repeat a value
//! continues far ahead.

use super::error::MetaError;
use super::feature_level::FeatureLevel;
use super::image::{Image, QuorumRole, Topic};
use super::log_file::MetaLogFile;
use super::member::MetaSnapshot;
use super::offline::OfflineMetadata;
use super::operations::QuorumRecovery;
use super::voters::raft_id;
use millrace_rt as rt;
use millrace_types::LeaderEpoch;
use millrace_types::node_id::NodeId;
use raft::eraftpb::{HardState, SnapshotMetadata};
use std::path::Path;
use std::sync::Arc;

const VERSION_GAP: u64 = 1 << 32;
const TERM_GAP: u64 = 1 << 20;
pub(super) const LEADER_EPOCH_GAP: i32 = 100_000;
pub(super) const PRODUCER_ID_GAP: i64 = 1 << 40;
pub(super) const SCHEMA_ID_GAP: i32 = 1_000_000;

/// Replaces the metadata file in `data_dir`, from which `stored` was read. Returns the new metadata.
///
/// # Errors
/// The file cannot be written, and is then unchanged.
pub async fn recover(data_dir: &Path, stored: &OfflineMetadata) -> Result<Arc<Image>, MetaError> {
    let mut image = stored.image.clone();
    let own = image.members.iter().find(|m| m.node == stored.node_id);
    let raft = own.map_or(raft_id(stored.node_id), |member| member.raft);
    image.version += VERSION_GAP;
    image.feature_level = image.feature_level.max(FeatureLevel::V3);
    reset_nodes(&mut image, rt::random_u64());
    reset_partitions(&mut image);
    let mut metadata = SnapshotMetadata {
        index: image.version,
        term: stored.term + TERM_GAP,
        ..SnapshotMetadata::default()
    };
    metadata.mut_conf_state().voters = vec![raft];
    let hard_state = HardState {
        term: metadata.term,
        commit: metadata.index,
        ..HardState::default()
    };
    let image = Arc::new(image);
    let snapshot = MetaSnapshot {
        metadata,
        hard_state,
        image: image.clone(),
    };
    let mut file = MetaLogFile::new(&data_dir.join("meta"));
    file.replace(snapshot).await?;
    file.sync_dir_entry().await?;
    Ok(image)
}

fn reset_nodes(image: &mut Image, random: u64) {
    let survivor = image.node_id;
    for member in Arc::make_mut(&mut image.members) {
        member.seat = if member.node == survivor {
            QuorumRole::Voter
        } else {
            QuorumRole::Invited
        };
    }
    let brokers = Arc::make_mut(&mut image.brokers).iter_mut();
    for peer in brokers.filter_map(|broker| broker.peer.as_mut()) {
        peer.away = true;
    }
    let awaited = image.brokers.iter().map(|broker| broker.id).collect();
    let operations = Arc::make_mut(&mut image.operations);
    let count = (operations.recovery_id() >> 32) + 1;
    operations.recovery = Some(QuorumRecovery {
        id: count << 32 | random >> 32,
        awaited,
    });
    operations.stop_permit = None;
    operations.outages.clear();
}

pub(super) fn reset_partitions(image: &mut Image) {
    image.next_producer_id = image.next_producer_id.saturating_add(PRODUCER_ID_GAP);
    if image.feature_level >= FeatureLevel::V5 {
        Arc::make_mut(&mut image.schema_ids).skip(SCHEMA_ID_GAP);
    }
    let topics: Vec<Arc<Topic>> = image.topics().cloned().collect();
    for topic in topics {
        let mut topic = Topic::clone(&topic);
        for partition in &mut topic.partitions {
            partition.leader = NodeId::NONE;
            partition.isr.clear();
            partition.leader_epoch =
                LeaderEpoch(partition.leader_epoch.0.saturating_add(LEADER_EPOCH_GAP));
            partition.unclean = partition.leader_epoch;
            partition.version = partition.version.wrapping_add(1);
        }
        image.put_topic(Arc::new(topic));
    }
}
