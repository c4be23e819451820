//! The state of one streams group: the contents of its records, the indexes derived from them, and what is kept only in memory.
//!
//! Persistent state changes only by applying records that the log has accepted, in the same way live and on replay.

use super::layout::Layout;
use super::records::{GroupValue, StreamsGroupRecord, encode_topology};
use super::topology::Topology;
use super::types::{MemberMetadata, Role, TaskKey, TaskOffsets, Tasks};
use crate::codec::{FNV1A_BASIS, fnv1a};
use crate::reconcile::{CurrentAssignment, Deadlines};
use crate::step::GroupCtx;
use crate::types::GroupError;
use millrace_records::key_values::{KeyValue, parts};
use millrace_types::limits::GROUP_MEMBERS_MAX;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// Kafka's epoch of a group that has never had a member.
const FIRST_EPOCH: i32 = 1;
/// Memory of a member without its texts and tasks.
const MEMBER_BYTES: usize = 1_024;
/// Memory of an assigned task, which is stored in three places, or of a reported offset.
const TASK_BYTES: usize = 96;
/// Memory of a topology and its layout, as a multiple of its record.
const TOPOLOGY_EXPANSION: usize = 8;

#[derive(Clone, Default, Debug)]
pub(super) struct Member {
    pub metadata: MemberMetadata,
    pub current: CurrentAssignment<TaskKey>,
    pub target: Tasks,
    pub deadlines: Deadlines,
    /// The state on the member's disk, as last reported. Not stored.
    pub task_offsets: TaskOffsets,
    pub task_end_offsets: TaskOffsets,
    /// When the member may get the endpoints again while it waits for tasks.
    pub next_endpoints_ms: u64,
}

impl Member {
    fn bytes(&self) -> usize {
        let metadata = &self.metadata;
        let optional = metadata.instance.iter().chain(&metadata.rack);
        let host = metadata.endpoint.iter().map(|endpoint| &endpoint.host);
        let tags = metadata.tags.iter().flat_map(|(key, value)| [key, value]);
        let texts = optional
            .chain(host)
            .chain(tags)
            .chain([&metadata.client_id]);
        let texts: usize = texts.map(|text| size_of::<String>() + text.len()).sum();
        let tasks: usize = self.target.values().map(BTreeSet::len).sum();
        let offsets = self.task_offsets.len() + self.task_end_offsets.len();
        MEMBER_BYTES + metadata.process.len() + texts + (tasks + offsets) * TASK_BYTES
    }

    /// A hash of what interactive queries know about the member; 0 without an endpoint.
    fn endpoint_hash(&self) -> u64 {
        let Some(endpoint) = &self.metadata.endpoint else {
            return 0;
        };
        let mut hash = fnv1a(FNV1A_BASIS, endpoint.host.as_bytes());
        hash = fnv1a(hash, &endpoint.port.to_be_bytes());
        for (key, partitions) in &self.current.assigned {
            hash = fnv1a(
                hash,
                [&(key.role as u8)]
                    .into_iter()
                    .chain(key.subtopology.as_bytes()),
            );
            hash = partitions
                .keys()
                .fold(hash, |hash, p| fnv1a(hash, &p.to_be_bytes()));
        }
        // The hashes of the members are added up. FNV-1a alone is so nearly linear in its last byte that a swap of tasks can cancel out.
        (hash ^ (hash >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
    }
}

/// A member that has a task, or has yet to revoke it.
#[derive(Debug)]
pub(super) struct Holder {
    pub member: Arc<str>,
    pub process: Arc<str>,
    pub role: Role,
}

#[derive(Debug)]
pub struct StreamsGroup {
    pub(super) id: String,
    pub(super) value: GroupValue,
    pub(super) topology: Topology,
    pub(super) target_epoch: i32,
    pub(super) members: BTreeMap<Arc<str>, Member>,
    /// Static members: instance ID to member ID.
    pub(super) instances: BTreeMap<String, Arc<str>>,
    /// By subtopology and partition.
    pub(super) holders: BTreeMap<(Arc<str>, i32), Vec<Holder>>,
    /// The sum of the members' endpoint hashes.
    pub(super) endpoints_hash: u64,
    member_bytes: usize,
    /// 0 while the group has no topology.
    topology_bytes: usize,
    pub(super) soft: SoftState,
}

/// What a new coordinator starts without. Times are monotonic milliseconds.
#[derive(Debug, Default)]
pub(super) struct SoftState {
    /// The layout, and the version of the metadata that it was last compared with.
    pub layout: Option<(Rc<Layout>, u64)>,
    /// False after a replay, which does not know the group's session timeout.
    pub has_sessions: bool,
    pub members_max: Option<usize>,
    pub next_assignment_ms: u64,
    /// Whether no assignment was made since the group was empty.
    pub is_initial_delay: bool,
    /// The first deadline of any member, as of the last scan.
    pub next_expiry_ms: Option<u64>,
    pub next_scan_ms: u64,
    pub next_creation_ms: u64,
    pub creation_backoff_ms: u64,
    /// The member that has asked all to shut down.
    pub shutdown_by: Option<String>,
    /// Changes whenever the group's memory changes, or a deadline moves closer.
    pub revision: u64,
}

impl StreamsGroup {
    pub fn new(id: &str) -> StreamsGroup {
        StreamsGroup {
            id: id.to_string(),
            value: GroupValue {
                epoch: FIRST_EPOCH,
                metadata_hash: 0,
                validated_topology_epoch: -1,
                assignment_configs: BTreeMap::new(),
            },
            topology: Topology::default(),
            target_epoch: FIRST_EPOCH,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            holders: BTreeMap::new(),
            endpoints_hash: 0,
            member_bytes: 0,
            topology_bytes: 0,
            soft: SoftState::default(),
        }
    }

    // Records --------------------------------------------------------------------------------------------------------

    /// Writes all of these records or none, and applies them.
    pub(super) fn write(
        &mut self,
        records: Vec<StreamsGroupRecord>,
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        if !records.is_empty() {
            ctx.log.append(&self.encoded(&records))?;
        }
        records.into_iter().for_each(|record| self.apply(record));
        Ok(())
    }

    /// Writes records that may not fit into one batch. Every prefix of them must leave the group consistent.
    pub(super) fn write_in_parts(
        &mut self,
        records: Vec<StreamsGroupRecord>,
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        let encoded = self.encoded(&records);
        let mut records = records.into_iter();
        for part in parts(&encoded) {
            ctx.log.append(part)?;
            records
                .by_ref()
                .take(part.len())
                .for_each(|record| self.apply(record));
        }
        Ok(())
    }

    fn encoded(&self, records: &[StreamsGroupRecord]) -> Vec<KeyValue> {
        records
            .iter()
            .map(|record| record.encode(&self.id))
            .collect()
    }

    /// Applies a record. The tombstone of the group itself is up to the owner of the group.
    pub fn apply(&mut self, record: StreamsGroupRecord) {
        self.soft.revision += 1;
        match record {
            StreamsGroupRecord::Group(Some(value)) => self.value = value,
            StreamsGroupRecord::Group(None) => {}
            StreamsGroupRecord::Topology(topology) => {
                self.topology_bytes = topology
                    .as_ref()
                    .map_or(0, |new| encode_topology(new).len());
                self.topology = topology.unwrap_or_default();
                self.soft.layout = None;
            }
            StreamsGroupRecord::TargetEpoch(value) => {
                self.target_epoch = value.map_or(FIRST_EPOCH, |(epoch, _)| epoch);
            }
            StreamsGroupRecord::Member(id, None) => drop(self.remove(&id)),
            StreamsGroupRecord::Member(id, Some(metadata)) => {
                self.update_member(&id, |member| member.metadata = metadata);
            }
            StreamsGroupRecord::Target(id, None) | StreamsGroupRecord::Current(id, None)
                if !self.members.contains_key(&*id) => {}
            StreamsGroupRecord::Target(id, target) => {
                self.update_member(&id, |member| member.target = target.unwrap_or_default());
            }
            StreamsGroupRecord::Current(id, current) => {
                self.update_member(&id, |member| member.current = current.unwrap_or_default());
            }
        }
    }

    /// Creates or changes a member, with everything derived from it.
    pub(super) fn update_member(&mut self, id: &str, f: impl FnOnce(&mut Member)) {
        let mut member = self.remove(id).unwrap_or_default();
        f(&mut member);
        let id: Arc<str> = id.into();
        self.member_bytes += id.len() + member.bytes();
        self.endpoints_hash = self.endpoints_hash.wrapping_add(member.endpoint_hash());
        member.current.for_each_held(|key, partition| {
            let holders = self.holders.entry((key.subtopology.clone(), partition));
            holders.or_default().push(Holder {
                member: id.clone(),
                process: member.metadata.process.clone(),
                role: key.role,
            });
        });
        if let Some(instance) = &member.metadata.instance {
            self.instances.insert(instance.clone(), id.clone());
        }
        self.members.insert(id, member);
    }

    fn remove(&mut self, id: &str) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.member_bytes -= id.len() + member.bytes();
        self.endpoints_hash = self.endpoints_hash.wrapping_sub(member.endpoint_hash());
        member.current.for_each_held(|key, partition| {
            if let Entry::Occupied(mut holders) =
                self.holders.entry((key.subtopology.clone(), partition))
            {
                holders.get_mut().retain(|holder| *holder.member != *id);
                if holders.get().is_empty() {
                    holders.remove();
                }
            }
        });
        if let Some(instance) = &member.metadata.instance
            && self
                .instances
                .get(instance)
                .is_some_and(|known| **known == *id)
        {
            self.instances.remove(instance);
        }
        Some(member)
    }

    /// The records that describe a member.
    pub(super) fn member_records(id: &str, member: &Member) -> [StreamsGroupRecord; 3] {
        [
            StreamsGroupRecord::Member(id.to_string(), Some(member.metadata.clone())),
            StreamsGroupRecord::Target(id.to_string(), Some(member.target.clone())),
            StreamsGroupRecord::Current(id.to_string(), Some(member.current.clone())),
        ]
    }

    pub(super) fn member_tombstones(id: &str) -> [StreamsGroupRecord; 3] {
        [
            StreamsGroupRecord::Current(id.to_string(), None),
            StreamsGroupRecord::Target(id.to_string(), None),
            StreamsGroupRecord::Member(id.to_string(), None),
        ]
    }

    /// The records that delete a group without members from the log, but not its offsets.
    pub fn tombstones(&self) -> Vec<KeyValue> {
        assert!(self.members.is_empty(), "group {} has members", self.id);
        self.encoded(&[
            StreamsGroupRecord::TargetEpoch(None),
            StreamsGroupRecord::Topology(None),
            StreamsGroupRecord::Group(None),
        ])
    }

    /// The records that describe the whole group.
    pub fn records(&self) -> Vec<KeyValue> {
        let topology = self.has_topology().then(|| self.topology.clone());
        let mut records = vec![
            StreamsGroupRecord::Group(Some(self.value.clone())),
            StreamsGroupRecord::Topology(topology),
            StreamsGroupRecord::TargetEpoch(Some((self.target_epoch, 0))),
        ];
        let members = self.members.iter();
        records.extend(members.flat_map(|(id, member)| Self::member_records(id, member)));
        self.encoded(&records)
    }

    // Derived state --------------------------------------------------------------------------------------------------

    pub(super) fn has_topology(&self) -> bool {
        self.topology_bytes > 0
    }

    /// Approximate memory, in bytes.
    pub fn bytes(&self) -> usize {
        size_of::<StreamsGroup>() + self.member_bytes + self.topology_bytes * TOPOLOGY_EXPANSION
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    pub fn members_max(&self) -> usize {
        self.soft.members_max.unwrap_or(GROUP_MEMBERS_MAX)
    }

    pub fn revision(&self) -> u64 {
        self.soft.revision
    }

    /// By Kafka's name.
    pub fn state(&self) -> &'static str {
        let is_stable = |member: &Member| member.current.is_stable_at(self.target_epoch);
        if self.members.is_empty() {
            "Empty"
        } else if self.value.validated_topology_epoch != self.topology.epoch {
            "NotReady"
        } else if self.value.epoch > self.target_epoch {
            "Assigning"
        } else if self.members.values().all(is_stable) {
            "Stable"
        } else {
            "Reconciling"
        }
    }
}
