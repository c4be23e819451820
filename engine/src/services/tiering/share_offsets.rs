//! Saves and restores the start offsets of share groups with the committed offsets, from feature level 7 on.

use super::offsets::SavedGroup;
use crate::shard::Shard;
use millrace_coord::share::{NamedTopicPartitions, ShareError};
use millrace_meta::FeatureLevel;
use millrace_types::{Offset, PartitionId};
use std::rc::Rc;

/// Returns `None` unless the group has a start offset in a tiered topic.
pub(super) async fn export(
    shard: &Rc<Shard>,
    group: String,
    topics: Vec<NamedTopicPartitions>,
) -> Result<Option<SavedGroup>, ShareError> {
    let image = shard.image();
    if image.feature_level < FeatureLevel::V7 {
        return Ok(None);
    }
    let tiered = topics.into_iter().filter_map(|(id, name, partitions)| {
        let is_tiered = image.topic_by_id(id)?.config.remote_storage_enable;
        is_tiered.then_some((name, partitions))
    });
    let described = shard
        .shares()
        .describe_offsets(&group, Some(tiered.collect()))
        .await?;
    let mut offsets = Vec::new();
    for (topic, _, partitions) in described {
        for (index, offset) in partitions {
            let start = offset?.start;
            if start >= Offset::ZERO {
                offsets.push((PartitionId::new(topic, index), start, String::new()));
            }
        }
    }
    Ok((!offsets.is_empty()).then_some(SavedGroup {
        group,
        offsets,
        is_share: true,
    }))
}

/// Returns false if the group is in use, and keeps its own offsets.
pub(super) async fn import(shard: &Rc<Shard>, saved: SavedGroup) -> Result<bool, ShareError> {
    let image = shard.image();
    let starts = saved
        .offsets
        .into_iter()
        .filter_map(|(id, start, _)| Some((id, image.topic_by_id(id.topic)?.name.clone(), start)));
    match shard
        .shares()
        .restore_offsets(&saved.group, starts.collect())
        .await
    {
        Ok(()) => Ok(true),
        Err(
            ShareError::NonEmptyGroup
            | ShareError::UnwrittenDeadLetters
            | ShareError::GroupIdNotFound,
        ) => Ok(false),
        Err(error) => Err(error),
    }
}
