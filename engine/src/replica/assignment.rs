//! A replica's view of the metadata: the topic, and the replicas and the ISR of its partition.

use millrace_base::error::PartitionError;
use millrace_meta::{Image, PartitionMeta, Topic};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, PartitionId};
use std::cell::{Cell, Ref, RefCell};
use std::sync::Arc;

/// The metadata that a replica last applied. It may be older than the shard's image.
pub struct Assignment {
    /// The ID of this node.
    node: NodeId,
    /// The partition's index in `topic`.
    index: usize,
    topic: RefCell<Arc<Topic>>,
    /// Whether other nodes have replicas, even outside the ISR: one may join at any moment. Cached, as every append needs it.
    is_replicated: Cell<bool>,
}

impl Assignment {
    pub(super) fn new(node: NodeId, id: PartitionId, topic: Arc<Topic>) -> Assignment {
        Assignment {
            node,
            index: id.index as usize,
            topic: RefCell::new(topic),
            is_replicated: Cell::new(false),
        }
    }

    /// Returns the previous topic metadata.
    pub(super) fn replace_topic(&self, topic: Arc<Topic>) -> Arc<Topic> {
        self.topic.replace(topic)
    }

    /// Brings [`Assignment::is_replicated`] up to date.
    pub(super) fn update_replicated(&self) {
        self.is_replicated.set(self.has_other_replicas());
    }

    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// The topic metadata that the replica last applied.
    pub fn topic(&self) -> Ref<'_, Arc<Topic>> {
        self.topic.borrow()
    }

    /// The partition metadata that the replica last applied.
    pub fn meta(&self) -> Option<Ref<'_, PartitionMeta>> {
        Ref::filter_map(self.topic(), |topic| topic.partitions.get(self.index)).ok()
    }

    /// The effective `min.insync.replicas`.
    pub fn min_isr(&self) -> usize {
        self.meta().map_or(1, |meta| self.topic().min_isr(&meta))
    }

    /// Checks that `min.insync.replicas` ISR members are unfenced, as `acks=all` requires.
    pub fn check_min_isr<'a>(
        &self,
        image: impl FnOnce() -> Ref<'a, Arc<Image>>,
    ) -> Result<(), PartitionError> {
        let topic = self.topic();
        let Some(meta) = topic.partitions.get(self.index) else {
            return Ok(());
        };
        let need = topic.min_isr(meta);
        if need <= 1 {
            return Ok(());
        }
        let image = image();
        let unfenced = meta.isr.iter().filter(|node| image.is_alive(**node));
        let have = unfenced.count();
        if have < need {
            return Err(PartitionError::NotEnoughReplicas { have, need });
        }
        Ok(())
    }

    /// Whether the metadata lists `node` in the ISR.
    pub fn is_in_isr(&self, node: NodeId) -> bool {
        self.meta().is_some_and(|meta| meta.is_in_isr(node))
    }

    /// Whether every replica is in the ISR.
    pub fn is_fully_replicated(&self) -> bool {
        let meta = self.meta();
        meta.is_none_or(|meta| meta.isr.len() == meta.replicas.len())
    }

    /// Whether the metadata assigns replicas to other nodes. Unlike [`Assignment::is_replicated`], valid before the first role.
    pub fn has_other_replicas(&self) -> bool {
        let meta = self.meta();
        meta.is_some_and(|meta| meta.replicas.iter().any(|node| *node != self.node))
    }

    /// Whether records may have to reach other nodes before they are committed.
    #[inline]
    pub fn is_replicated(&self) -> bool {
        self.is_replicated.get()
    }

    /// The last leader epoch that began with an unclean election; -1 if none did.
    pub fn unclean_epoch(&self) -> LeaderEpoch {
        self.meta().map_or(LeaderEpoch::NONE, |meta| meta.unclean)
    }
}
