//! Exposes topics and group configs to the group coordinators. Each coordinator step sees a single metadata image.

use millrace_base::streams_config::StreamsConfig;
use millrace_coord::share::{ShareGroupConfig, ShareGroupTimeouts};
use millrace_coord::{
    Assignor, ConsumerConfig, GroupMetadataView, GroupTimeouts, MemberUser, MigrationPolicy,
    TopicSummary,
};
use millrace_meta::access::{Operation, Requester, Resource};
use millrace_meta::mirrors::MirrorState;
use millrace_meta::{BrokerConfig, Image};
use millrace_types::TopicId;
use std::sync::Arc;

/// The topics of one image.
pub struct GroupTopics(pub Arc<Image>);

impl GroupMetadataView for GroupTopics {
    fn version(&self) -> u64 {
        self.0.version
    }

    fn by_name(&self, name: &str) -> Option<TopicSummary> {
        let topic = self.0.topic(name)?;
        Some(TopicSummary {
            id: topic.id,
            partitions: i32::try_from(topic.partitions.len()).expect("topics have fewer"),
        })
    }

    fn name_of(&self, id: TopicId) -> Option<String> {
        let topic = self.0.topic_by_id(id)?;
        Some(topic.name.to_string())
    }

    fn for_each_visible_name(&self, user: &MemberUser, f: &mut dyn FnMut(&str)) {
        let asker = Requester {
            principal: &user.principal,
            address: user.address,
        };
        let sees = |name: &str| {
            let topic = (Resource::Topic, name);
            self.0.allows(asker, Operation::Describe, topic)
        };
        let names = self.0.topics().map(|topic| &*topic.name);
        names.filter(|name| sees(name)).for_each(f);
    }

    fn consumer_timeouts(&self, group: &str) -> GroupTimeouts {
        let set = self.0.group_config(group);
        GroupTimeouts {
            session_timeout_ms: set.consumer_session_timeout_ms,
            heartbeat_interval_ms: set.consumer_heartbeat_interval_ms,
        }
    }

    fn streams_config(&self, group: &str) -> StreamsConfig {
        self.0.streams_config(group)
    }

    fn is_in_first_copy(&self, topic: &str) -> bool {
        let entry = || self.0.mirrors.topic(self.0.topic(topic)?.id);
        self.0.mirrors.all().next().is_some()
            && entry().is_some_and(|entry| entry.state == MirrorState::Copying)
    }

    fn mirrored_until_ms(&self, topic: TopicId) -> i64 {
        match self.0.mirrors.topic(topic).map(|topic| &topic.state) {
            None => i64::MIN,
            Some(MirrorState::Promoted { at_ms, .. }) => *at_ms,
            Some(_) => i64::MAX,
        }
    }

    fn share_timeouts(&self, group: &str) -> ShareGroupTimeouts {
        let set = self.0.group_config(group);
        ShareGroupTimeouts {
            session_timeout_ms: set.share_session_timeout_ms,
            heartbeat_interval_ms: set.share_heartbeat_interval_ms,
            assignment_interval_ms: set.share_assignment_interval_ms,
        }
    }
}

pub fn consumer_config(settings: &BrokerConfig) -> ConsumerConfig {
    let assignors = settings.group_consumer_assignors.iter();
    let assignors: Vec<Assignor> = assignors
        .filter_map(|name| Assignor::of_name(name))
        .collect();
    let policy = MigrationPolicy::of_name(&settings.group_consumer_migration_policy);
    ConsumerConfig {
        session_timeout_ms: settings.group_consumer_session_timeout_ms,
        heartbeat_interval_ms: settings.group_consumer_heartbeat_interval_ms,
        members_max: settings.group_consumer_max_size.max(0) as usize,
        assignor: assignors.first().copied().unwrap_or(Assignor::Uniform),
        both_assignors: assignors.len() > 1,
        migration: policy.expect("its rule knows the names"),
    }
}

pub fn share_config(settings: &BrokerConfig) -> ShareGroupConfig {
    ShareGroupConfig {
        session_timeout_ms: settings.group_share_session_timeout_ms.max(1) as u64,
        heartbeat_interval_ms: settings.group_share_heartbeat_interval_ms,
        members_max: settings.group_share_max_size.max(1) as usize,
        assignment_interval_ms: settings.group_share_assignment_interval_ms.max(0) as u64,
    }
}
