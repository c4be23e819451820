//! The most recently deleted topics, recorded from feature level 5 on.
//!
//! A crash can leave a deleted topic's directories behind. Absence from the metadata does not permit their removal, as the metadata may
//! have been restored from a backup.

use super::feature_level::FeatureLevel;
use super::image::{Image, Topic};
use super::limits::DELETED_TOPICS_MAX;
use millrace_base::id_text;
use millrace_types::TopicId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeletedTopic(#[serde(with = "id_text")] TopicId, String);

/// Oldest first.
pub(super) type DeletedTopics = VecDeque<DeletedTopic>;

pub(super) fn record(image: &mut Image, topic: &Topic) {
    if image.feature_level < FeatureLevel::V5 {
        return;
    }
    let deleted = Arc::make_mut(&mut image.deleted_topics);
    if deleted.len() == DELETED_TOPICS_MAX {
        deleted.pop_front();
    }
    deleted.push_back(DeletedTopic(topic.id, topic.name.clone()));
}

/// Omits the IDs that are in use again, as after a repeated `millrace adopt`.
pub fn ids_by_name(image: &Image) -> BTreeMap<&str, Vec<TopicId>> {
    let mut ids: BTreeMap<&str, Vec<TopicId>> = BTreeMap::new();
    for DeletedTopic(id, name) in image.deleted_topics.iter() {
        if image.topic_by_id(*id).is_none() {
            ids.entry(name.as_str()).or_default().push(*id);
        }
    }
    ids
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, machine, snapshot};
    use millrace_types::node_id::NodeId;

    fn id(number: usize) -> TopicId {
        TopicId((number as u128 + 100).to_be_bytes())
    }

    fn create(image: &mut Image, number: usize) {
        image.put_topic(Arc::new(Topic {
            id: id(number),
            name: "t".to_string(),
            internal: false,
            has_automatic_replicas: false,
            partitions: Vec::new(),
            config: image.default_topic_config.clone(),
            overrides: Default::default(),
        }));
    }

    fn after_deletions(level: FeatureLevel, count: usize) -> Image {
        let mut image =
            Image::new(TopicId([1; 16]).to_string(), NodeId(1), Arc::default()).unwrap();
        image.feature_level = level;
        for number in 0..count {
            create(&mut image, number);
            machine::apply(&mut image, &Command::DeleteTopic { id: id(number) }).unwrap();
        }
        image
    }

    #[test]
    fn snapshot_keeps_the_latest_deletions() {
        let bytes = snapshot::encode(&after_deletions(FeatureLevel::V5, DELETED_TOPICS_MAX + 1));
        let image = snapshot::decode(&bytes, NodeId(1), Arc::default()).unwrap();
        let expected: Vec<TopicId> = (1..=DELETED_TOPICS_MAX).map(id).collect();
        assert_eq!(ids_by_name(&image)["t"], expected);
    }

    #[test]
    fn earlier_feature_level_records_nothing() {
        assert!(
            after_deletions(FeatureLevel::V4, 1)
                .deleted_topics
                .is_empty()
        );
    }

    #[test]
    fn reused_id_is_not_deleted() {
        let mut image = after_deletions(FeatureLevel::V5, 2);
        create(&mut image, 0);
        assert_eq!(ids_by_name(&image)["t"], [id(1)]);
    }
}
