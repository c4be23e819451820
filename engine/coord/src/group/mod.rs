//! One group of any type, with its committed offsets.
//!
//! Persistent state changes only by applying records that the log has accepted, in the same way live and on replay.

mod members;
pub mod mirrored;
mod offsets;

use super::classic::records::GroupValue;
use super::classic::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, DescribedGroup, GroupState};
use super::consumer::{ConsumerConfig, ConsumerGroup, ConsumerGroupRecord};
use super::memory::GroupSize;
use super::offsets::GroupOffsets;
use super::share::records::ShareGroupRecord;
use super::share::{ShareError, ShareGroup, ShareGroupConfig};
use super::step::{GroupConfig, GroupCtx};
use super::streams::{StreamsGroup, StreamsGroupRecord};
use super::types::{GroupError, ListedGroup};
use millrace_records::key_values::{KeyValue, parts};
use millrace_types::limits::GROUP_MEMBERS_MAX;

#[derive(Debug)]
pub struct Group {
    id: String,
    pub offsets: GroupOffsets,
    pub kind: GroupKind,
}

/// The protocol that the members of a group speak.
#[derive(Debug)]
pub enum GroupKind {
    /// Nobody has joined: the group has only offsets. Kafka shows it as a classic group.
    Empty,
    Classic(Box<ClassicGroup>),
    /// May have members of the classic protocol, too.
    Consumer(Box<ConsumerGroup>),
    /// Its offsets are kept elsewhere, and are none of the committed ones.
    Share(Box<ShareGroup>),
    Streams(Box<StreamsGroup>),
}

impl Group {
    pub fn new(id: String) -> Group {
        Group {
            id,
            offsets: GroupOffsets::default(),
            kind: GroupKind::Empty,
        }
    }

    /// Whether there is nothing to know about the group, and nothing in the log.
    pub fn is_unused(&self) -> bool {
        let is_unused = match &self.kind {
            GroupKind::Empty => true,
            GroupKind::Classic(group) => group.has_no_members() && !group.is_stored(),
            GroupKind::Consumer(_) => false,
            GroupKind::Share(group) => group.is_unused(),
            GroupKind::Streams(_) => false,
        };
        is_unused && self.offsets.is_empty()
    }

    /// Whether the group has neither members nor pending members.
    pub fn has_no_members(&self) -> bool {
        match &self.kind {
            GroupKind::Empty => true,
            GroupKind::Classic(group) => group.has_no_members(),
            GroupKind::Consumer(group) => group.members.is_empty(),
            GroupKind::Share(group) => !group.has_members(),
            GroupKind::Streams(group) => group.member_count() == 0,
        }
    }

    /// Approximate memory, in bytes.
    pub fn bytes(&self) -> usize {
        let kind = match &self.kind {
            GroupKind::Empty => 0,
            GroupKind::Classic(group) => group.bytes(),
            GroupKind::Consumer(group) => group.bytes(),
            GroupKind::Share(group) => group.bytes(),
            GroupKind::Streams(group) => group.bytes(),
        };
        size_of::<Group>() + self.id.len() + self.offsets.bytes() + kind
    }

    /// The share group of this name, which an unused group becomes.
    ///
    /// # Errors
    /// A group of another kind has the name.
    pub fn share_or_new(&mut self) -> Result<&mut ShareGroup, ShareError> {
        if self.is_unused() {
            self.kind = GroupKind::Share(Box::new(ShareGroup::new(&self.id)));
        }
        match &mut self.kind {
            GroupKind::Share(group) => Ok(group),
            _ => Err(ShareError::GroupIdNotFound),
        }
    }

    // Recovery -------------------------------------------------------------------------------------------------------

    /// Applies a record of a classic group, or without a value its tombstone.
    pub fn replay_classic(&mut self, value: Option<GroupValue>, now_ms: u64) {
        let Some(value) = value else {
            // The offsets remain: each has a tombstone of its own.
            if matches!(self.kind, GroupKind::Classic(_)) {
                self.kind = GroupKind::Empty;
            }
            return;
        };
        match &mut self.kind {
            GroupKind::Classic(group) => group.replay(value, now_ms),
            _ => {
                let mut group = ClassicGroup::new(&self.id, value.state_ms);
                group.replay(value, now_ms);
                self.kind = GroupKind::Classic(Box::new(group));
            }
        }
    }

    /// Applies a record of a consumer group. Sessions of members begin with their last record.
    pub fn replay_consumer(
        &mut self,
        record: &ConsumerGroupRecord,
        is_tombstone: bool,
        now_ms: u64,
        config: &ConsumerConfig,
    ) {
        match &mut self.kind {
            GroupKind::Consumer(_) if matches!(record, ConsumerGroupRecord::Group(None)) => {
                self.kind = GroupKind::Empty;
            }
            GroupKind::Consumer(group) => group.replay(record, now_ms, config),
            _ if is_tombstone => {}
            _ => {
                let mut group = ConsumerGroup::new(&self.id);
                group.replay(record, now_ms, config);
                self.kind = GroupKind::Consumer(Box::new(group));
            }
        }
    }

    /// Applies a record of a share group. Sessions of members begin with their last record.
    pub fn replay_share(
        &mut self,
        record: &ShareGroupRecord,
        is_tombstone: bool,
        now_ms: u64,
        config: &ShareGroupConfig,
    ) {
        match &mut self.kind {
            GroupKind::Share(group) => {
                group.apply(record, now_ms, config);
                if group.is_unused() {
                    self.kind = GroupKind::Empty;
                }
            }
            _ if is_tombstone => {}
            _ => {
                let mut group = ShareGroup::new(&self.id);
                group.apply(record, now_ms, config);
                self.kind = GroupKind::Share(Box::new(group));
            }
        }
    }

    pub fn replay_streams(&mut self, record: StreamsGroupRecord, is_tombstone: bool) {
        match &mut self.kind {
            GroupKind::Streams(_) if matches!(record, StreamsGroupRecord::Group(None)) => {
                self.kind = GroupKind::Empty;
            }
            GroupKind::Streams(group) => group.apply(record),
            _ if is_tombstone => {}
            _ => {
                let mut group = StreamsGroup::new(&self.id);
                group.apply(record);
                self.kind = GroupKind::Streams(Box::new(group));
            }
        }
    }

    // Log ------------------------------------------------------------------------------------------------------------

    /// DeleteGroups: deletes the group and its offsets from the log. The caller has deleted what a share group keeps of
    /// partitions.
    pub fn delete(&mut self, ctx: &mut GroupCtx) -> Result<(), GroupError> {
        if !self.has_no_members() {
            return Err(GroupError::NonEmptyGroup);
        }
        let all = self.offsets.any_where(|_, _| true);
        self.remove_offsets_in_chunks(&all, ctx)?;
        let tombstones = self.tombstones();
        if !tombstones.is_empty() {
            ctx.log.append(&tombstones)?;
        }
        self.kind = GroupKind::Empty;
        Ok(())
    }

    /// The records that delete the group, but not its offsets.
    fn tombstones(&self) -> Vec<KeyValue> {
        match &self.kind {
            GroupKind::Empty => Vec::new(),
            GroupKind::Classic(group) => group.tombstone().into_iter().collect(),
            GroupKind::Consumer(group) => group.tombstones(),
            GroupKind::Share(group) => group.tombstones(),
            GroupKind::Streams(group) => group.tombstones(),
        }
    }

    /// Appends the whole state to the log again, so that earlier records are no longer needed.
    pub fn rewrite(&self, ctx: &mut GroupCtx) -> Result<(), GroupError> {
        let of_kind = match &self.kind {
            GroupKind::Empty => Vec::new(),
            GroupKind::Classic(group) => group.stored_record().into_iter().collect(),
            GroupKind::Consumer(group) => group.records(),
            GroupKind::Share(group) => group.records(),
            GroupKind::Streams(group) => group.records(),
        };
        for records in [of_kind, self.offsets.records(&self.id)] {
            for part in parts(&records) {
                ctx.log.append(part)?;
            }
        }
        Ok(())
    }

    // Admin ----------------------------------------------------------------------------------------------------------

    pub fn member_count(&self) -> usize {
        match &self.kind {
            GroupKind::Empty => 0,
            GroupKind::Classic(group) => group.members.len(),
            GroupKind::Consumer(group) => group.members.len(),
            GroupKind::Share(group) => group.member_count(),
            GroupKind::Streams(group) => group.member_count(),
        }
    }

    /// `None` if the group has no members.
    pub(super) fn size(&self, config: &GroupConfig) -> Option<GroupSize> {
        let configured = match &self.kind {
            GroupKind::Empty | GroupKind::Classic(_) => config.members_max,
            GroupKind::Consumer(_) => config.consumer.members_max,
            GroupKind::Share(_) => config.share.members_max,
            GroupKind::Streams(group) => group.members_max(),
        };
        let size = GroupSize {
            members: self.member_count(),
            members_max: configured.clamp(1, GROUP_MEMBERS_MAX),
        };
        (size.members > 0).then_some(size)
    }

    pub fn listed(&self) -> ListedGroup {
        let (protocol_type, kind, state) = match &self.kind {
            GroupKind::Empty => (String::new(), "classic", GroupState::Empty.name()),
            GroupKind::Classic(group) => {
                let protocol_type = group.protocol_type.clone();
                let protocol_type = protocol_type.unwrap_or_default();
                (protocol_type, "classic", group.state.name())
            }
            GroupKind::Consumer(group) => (
                CONSUMER_PROTOCOL_TYPE.to_string(),
                "consumer",
                group.state().name(),
            ),
            GroupKind::Share(group) => ("share".to_string(), "share", group.state()),
            GroupKind::Streams(group) => ("streams".to_string(), "streams", group.state()),
        };
        ListedGroup {
            group: self.id.clone(),
            protocol_type,
            kind,
            state,
        }
    }

    /// Describes a classic group; None for others.
    pub fn described(&self) -> Option<DescribedGroup> {
        match &self.kind {
            GroupKind::Empty => Some(ClassicGroup::new(&self.id, 0).described()),
            GroupKind::Classic(group) => Some(group.described()),
            GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => None,
        }
    }
}
