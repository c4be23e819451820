//! Batch size limits that follow from the memory of this node and of the other replicas.

use super::Partitions;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::shard::limits::Limit;
use millrace_base::error::{PartitionError, SizeLimit};
use millrace_meta::delta::ImageDelta;
use millrace_meta::{Image, Overrides, Topic, TopicConfig};
use millrace_types::limits::BATCH_BYTES_MAX;
use millrace_types::node_id::NodeId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The largest batch that each follower's journal accepts, by node ID.
#[derive(Default)]
pub(crate) struct ReplicaLimits(RefCell<BTreeMap<NodeId, usize>>);

/// The `message.max.bytes` that new topics inherit.
fn default_batch_max(image: &Image) -> Option<u32> {
    let config = TopicConfig::resolve(&Overrides::new(), image.layers());
    // Broker configs are validated when they are set.
    config.ok().map(|config| config.max_message_bytes)
}

impl Partitions {
    pub(crate) fn replica_limits(&self) -> &ReplicaLimits {
        &self.state.replica_limits
    }
}

impl ReplicaLimits {
    pub(crate) fn set(&self, node: NodeId, bytes: Option<usize>) {
        let mut limits = self.0.borrow_mut();
        match bytes {
            Some(bytes) => limits.insert(node, bytes),
            None => limits.remove(&node),
        };
    }

    /// Rejects a batch that is too large for a follower, which would keep that follower out of the ISR permanently.
    pub(super) fn check(
        &self,
        shard: &Shard,
        replica: &Replica,
        size: usize,
    ) -> Result<(), PartitionError> {
        let limits = self.0.borrow();
        let topic = replica.assignment.topic();
        let meta = topic.partitions.get(replica.id.index as usize);
        let replicas = meta.into_iter().flat_map(|meta| &meta.replicas);
        match replicas.filter_map(|node| limits.get(node)).min() {
            Some(&max) if size > max => {
                shard.limit_hits.record(Limit::ReplicaBatchSize, 1);
                let limit = SizeLimit::Replica;
                Err(PartitionError::TooLarge { size, max, limit })
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Warns of batch size limits in `image` that this node cannot honour, unless they are unchanged from `before`.
pub(crate) fn warn_of_batch_limits(shard: &Shard, before: Option<&Image>, image: &Image) {
    let topics: Vec<&Arc<Topic>> = match before {
        None => image.topics().collect(),
        Some(before) => ImageDelta::between(before, image)
            .changed
            .iter()
            .map(|change| change.after)
            .collect(),
    };
    let (config, shards) = (&shard.config, shard.shards as u64);
    let max = config.request_frame_bytes_max();
    // Larger values are capped to this limit when the config is resolved.
    let is_capped = |value: u32| value as usize >= BATCH_BYTES_MAX;
    let is_unmet = |value: u32| u64::from(value) > max || is_capped(value);
    let warn = |setting: &str, value: u32| {
        if is_capped(value) {
            tracing::warn!(
                "{setting} is 48 MiB or more, but no batch above 48 MiB is accepted, whatever the settings"
            );
        }
        if u64::from(value) > max {
            // A request may take just over a tenth of a shard's memory. The fixed part of a small budget grows with it, by up to 8 MiB.
            let missing = 10 * u64::from(value) - 8 * config.request_bytes_max;
            let more_mib = (missing * shards).div_ceil(1 << 20) + 8;
            tracing::warn!(
                "{setting} allows batches of {value} bytes, but with this --memory a shard accepts requests of at most {max} bytes, \
                 and larger ones get MESSAGE_TOO_LARGE. Raise --memory by {more_mib}MiB, or use fewer --shards"
            );
        }
    };
    let default = default_batch_max(image);
    if let Some(value) = default.filter(|value| is_unmet(*value))
        && before.is_none_or(|before| default_batch_max(before) != default)
    {
        warn("message.max.bytes", value);
    }
    for topic in topics {
        let value = topic.config.max_message_bytes;
        if !is_unmet(value) || Some(value) == default {
            continue;
        }
        let old = before.and_then(|before| before.topic_by_id(topic.id));
        if old.is_none_or(|old| old.config.max_message_bytes != value) {
            warn(&format!("max.message.bytes of topic {}", topic.name), value);
        }
    }
}
