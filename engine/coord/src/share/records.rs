//! Kafka's formats of the share group records in `__consumer_offsets` (types 10 to 15) and in `__share_group_state`.
//!
//! Malformed input is an error, never a panic. Lengths and counts are checked against the input before anything is allocated.

use super::types::Partitions;
use crate::codec::{
    RecordError, RecordReader, begin_value, end_value, fixed, group_record, put_compact_i32s,
    put_compact_length, put_compact_string, put_compact_strings, put_compact_structs,
    put_nullable_compact_string, put_string, put_tagged_fields, read_value,
};
use crate::records::TAG_MIRRORED;
use bytes::{BufMut, Bytes, BytesMut};
use millrace_base::id_text;
use millrace_records::key_values::KeyValue;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

const MEMBER: i16 = 10;
const GROUP: i16 = 11;
const TARGET: i16 = 12;
const TARGET_MEMBER: i16 = 13;
const CURRENT: i16 = 14;
const STATES: i16 = 15;

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

/// The only version of all values, with compact lengths and tagged fields.
const VERSION: i16 = 0;

pub const STATE_AVAILABLE: i8 = 0;
pub const STATE_ACKNOWLEDGED: i8 = 2;
/// The record has failed, and its dead letter may not be written yet.
pub const STATE_ARCHIVING: i8 = 3;
pub const STATE_ARCHIVED: i8 = 4;

/// Kafka's number for the state of a member that has its assignment.
const STABLE: i8 = 1;

/// The tagged field with the number of offsets after the start that are done.
const TAG_DONE: u32 = 0;

/// A record of a group; None is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareGroupRecord {
    Member(String, Option<MemberValue>),
    /// Epoch of the group, and hash of its topics.
    Group(Option<(i32, i64)>),
    /// Epoch of the assignment.
    Target(Option<i32>),
    TargetMember(String, Option<Partitions>),
    Current(String, Option<CurrentValue>),
    States(Option<StatePartitionsValue>),
}

/// Kafka's `ShareGroupMemberMetadataValue`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberValue {
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: Vec<String>,
}

/// Kafka's `ShareGroupCurrentMemberAssignmentValue`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CurrentValue {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub assigned: Partitions,
}

/// Kafka's `ShareGroupStatePartitionMetadataValue`: the partitions that have a state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StatePartitionsValue {
    /// Topic id, name and partitions.
    pub initialized: Vec<(TopicId, String, Vec<i32>)>,
}

impl ShareGroupRecord {
    /// Returns the group id and the record; None for records of other protocols.
    ///
    /// # Errors
    /// The record is malformed.
    pub fn decode(
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<(String, ShareGroupRecord)>, RecordError> {
        let mut r = RecordReader::plain(key);
        let kind = r.i16()?;
        if !(MEMBER..=STATES).contains(&kind) {
            return Ok(None);
        }
        let group = r.string()?;
        let mut member = String::new();
        if matches!(kind, MEMBER | TARGET_MEMBER | CURRENT) {
            member = r.string()?;
        }
        r.end()?;
        let record = match kind {
            MEMBER => ShareGroupRecord::Member(member, read_value(value, member_value)?),
            GROUP => ShareGroupRecord::Group(read_value(value, |r| Ok((r.i32()?, r.i64()?)))?),
            TARGET => ShareGroupRecord::Target(read_value(value, |r| r.i32())?),
            TARGET_MEMBER => ShareGroupRecord::TargetMember(member, read_value(value, partitions)?),
            CURRENT => ShareGroupRecord::Current(member, read_value(value, current_value)?),
            _ => ShareGroupRecord::States(read_value(value, states_value)?),
        };
        Ok(Some((group, record)))
    }

    pub fn encode(&self, group: &str) -> KeyValue {
        let (kind, member, value) = match self {
            Self::Member(id, value) => (MEMBER, Some(id), encode_value(value, MemberValue::put)),
            Self::Group(value) => (GROUP, None, encode_value(value, put_group)),
            Self::Target(epoch) => (TARGET, None, encode_value(epoch, |e, out| out.put_i32(*e))),
            Self::TargetMember(id, of) => {
                (TARGET_MEMBER, Some(id), encode_value(of, put_partitions))
            }
            Self::Current(id, value) => (CURRENT, Some(id), encode_value(value, CurrentValue::put)),
            Self::States(value) => (STATES, None, encode_value(value, StatePartitionsValue::put)),
        };
        group_record(kind, group, member, value)
    }
}

/// A value with version and tagged fields; `put` writes what is between them.
fn encode_value<T>(value: &Option<T>, put: impl FnOnce(&T, &mut BytesMut)) -> Option<Bytes> {
    let (value, mut out) = (value.as_ref()?, begin_value());
    put(value, &mut out);
    Some(end_value(out))
}

fn put_group((epoch, hash): &(i32, i64), out: &mut BytesMut) {
    out.put_i32(*epoch);
    out.put_i64(*hash);
}

fn topic_id(r: &mut RecordReader) -> Result<TopicId, RecordError> {
    r.array().map(TopicId)
}

fn partitions(r: &mut RecordReader) -> Result<Partitions, RecordError> {
    // An id, no partitions, no tagged fields.
    r.structs(18, |r| Ok((topic_id(r)?, r.i32s()?)))
}

fn put_partitions(of: &Partitions, out: &mut BytesMut) {
    put_compact_structs(of, out, |(topic, partitions), out| {
        out.put_slice(&topic.0);
        put_compact_i32s(partitions.iter(), out);
    });
}

fn member_value(r: &mut RecordReader) -> Result<MemberValue, RecordError> {
    Ok(MemberValue {
        rack: r.nullable_string()?,
        client_id: r.string()?,
        client_host: r.string()?,
        topics: r.strings()?,
    })
}

impl MemberValue {
    fn put(&self, out: &mut BytesMut) {
        put_nullable_compact_string(self.rack.as_deref(), out);
        put_compact_string(&self.client_id, out);
        put_compact_string(&self.client_host, out);
        put_compact_strings(self.topics.iter(), out);
    }
}

fn current_value(r: &mut RecordReader) -> Result<CurrentValue, RecordError> {
    let (epoch, previous_epoch) = (r.i32()?, r.i32()?);
    let _state = r.i8()?;
    let assigned = partitions(r)?;
    Ok(CurrentValue {
        epoch,
        previous_epoch,
        assigned,
    })
}

impl CurrentValue {
    fn put(&self, out: &mut BytesMut) {
        out.put_i32(self.epoch);
        out.put_i32(self.previous_epoch);
        out.put_i8(STABLE);
        put_partitions(&self.assigned, out);
    }
}

fn states_value(r: &mut RecordReader) -> Result<StatePartitionsValue, RecordError> {
    let topics = |r: &mut RecordReader| -> Result<Vec<(TopicId, String, Vec<i32>)>, RecordError> {
        r.structs(19, |r| Ok((topic_id(r)?, r.string()?, r.i32s()?)))
    };
    // States that another broker was initializing count as initialized. Deletions that it had begun are repeated on request.
    let mut initialized = topics(r)?;
    initialized.append(&mut topics(r)?);
    for _ in 0..r.count(18)? {
        topic_id(r)?;
        r.string()?;
        r.skip_tagged_fields()?;
    }
    Ok(StatePartitionsValue { initialized })
}

impl StatePartitionsValue {
    fn put(&self, out: &mut BytesMut) {
        // Nothing is being initialized.
        put_compact_length(0, out);
        put_compact_structs(&self.initialized, out, |(topic, name, partitions), out| {
            out.put_slice(&topic.0);
            put_compact_string(name, out);
            put_compact_i32s(partitions.iter(), out);
        });
        // Nothing is being deleted.
        put_compact_length(0, out);
    }
}

/// A partition in a share group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ShareKey {
    pub group: String,
    pub partition: PartitionId,
}

impl ShareKey {
    /// Parses the form that `Display` writes, which clients use too.
    pub fn parse(text: &str) -> Option<ShareKey> {
        let mut parts = text.rsplitn(3, ':');
        let index = parts.next()?.parse().ok()?;
        let topic = id_text::parse(parts.next()?)?;
        let group = parts.next().filter(|group| !group.trim().is_empty())?;
        Some(ShareKey {
            group: group.to_string(),
            partition: PartitionId::new(topic, index),
        })
    }
}

impl std::fmt::Display for ShareKey {
    /// The form that Kafka hashes to find the partition with the state.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let PartitionId { topic, index } = self.partition;
        write!(f, "{}:{topic}:{index}", self.group)
    }
}

/// The stored state of records that no member has acquired.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StateBatch {
    pub first: Offset,
    pub last: Offset,
    pub state: i8,
    pub count: i16,
}

/// A record in `__share_group_state`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareStateRecord {
    /// The whole state of a partition; None is a tombstone.
    Snapshot(Option<SnapshotValue>),
    Update(UpdateValue),
}

/// Kafka's `ShareSnapshotValue`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotValue {
    pub snapshot_epoch: i32,
    pub state_epoch: i32,
    pub leader_epoch: LeaderEpoch,
    pub start: Offset,
    /// -1 if unknown.
    pub done: i32,
    pub created_ms: i64,
    pub written_ms: i64,
    pub batches: Vec<StateBatch>,
    /// The start offset follows the source of a mirror.
    pub is_mirrored: bool,
}

/// Kafka's `ShareUpdateValue`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpdateValue {
    pub snapshot_epoch: i32,
    pub leader_epoch: LeaderEpoch,
    /// -1 if unchanged.
    pub start: Offset,
    pub done: i32,
    pub batches: Vec<StateBatch>,
}

impl ShareStateRecord {
    /// None for unknown types, and for tombstones of updates.
    ///
    /// # Errors
    /// The record is malformed.
    pub fn decode(
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<(ShareKey, ShareStateRecord)>, RecordError> {
        let mut r = RecordReader::plain(key);
        let kind = r.i16()?;
        if !matches!(kind, SNAPSHOT | UPDATE) {
            return Ok(None);
        }
        let group = r.string()?;
        let partition = PartitionId::new(topic_id(&mut r)?, r.i32()?);
        r.end()?;
        let key = ShareKey { group, partition };
        let record = match (kind, value) {
            (SNAPSHOT, None) => ShareStateRecord::Snapshot(None),
            (SNAPSHOT, Some(value)) => ShareStateRecord::Snapshot(Some(snapshot(value)?)),
            (_, None) => return Ok(None),
            (_, Some(value)) => ShareStateRecord::Update(update(value)?),
        };
        Ok(Some((key, record)))
    }

    pub fn encode(&self, of: &ShareKey) -> KeyValue {
        let mut key = BytesMut::new();
        key.put_i16(match self {
            ShareStateRecord::Snapshot(_) => SNAPSHOT,
            ShareStateRecord::Update(_) => UPDATE,
        });
        put_string(&of.group, &mut key);
        key.put_slice(&of.partition.topic.0);
        key.put_i32(of.partition.index);
        let mut out = begin_value();
        let value = match self {
            ShareStateRecord::Snapshot(None) => None,
            ShareStateRecord::Snapshot(Some(v)) => {
                out.put_i32(v.snapshot_epoch);
                out.put_i32(v.state_epoch);
                out.put_i32(v.leader_epoch.0);
                out.put_i64(v.start.0);
                out.put_i64(v.created_ms);
                out.put_i64(v.written_ms);
                put_batches(&v.batches, &mut out);
                put_state_tags(v.done, v.is_mirrored, &mut out);
                Some(out.freeze())
            }
            ShareStateRecord::Update(v) => {
                out.put_i32(v.snapshot_epoch);
                out.put_i32(v.leader_epoch.0);
                out.put_i64(v.start.0);
                put_batches(&v.batches, &mut out);
                put_state_tags(v.done, false, &mut out);
                Some(out.freeze())
            }
        };
        KeyValue {
            key: key.freeze(),
            value,
        }
    }
}

fn snapshot(value: &[u8]) -> Result<SnapshotValue, RecordError> {
    let (_, mut r) = RecordReader::versioned(value, VERSION)?;
    let mut value = SnapshotValue {
        snapshot_epoch: r.i32()?,
        state_epoch: r.i32()?,
        leader_epoch: LeaderEpoch(r.i32()?),
        start: Offset(r.i64()?),
        done: -1,
        created_ms: r.i64()?,
        written_ms: r.i64()?,
        batches: batches(&mut r)?,
        is_mirrored: false,
    };
    (value.done, value.is_mirrored) = state_tags(&mut r)?;
    Ok(value)
}

fn update(value: &[u8]) -> Result<UpdateValue, RecordError> {
    let (_, mut r) = RecordReader::versioned(value, VERSION)?;
    let mut value = UpdateValue {
        snapshot_epoch: r.i32()?,
        leader_epoch: LeaderEpoch(r.i32()?),
        start: Offset(r.i64()?),
        done: -1,
        batches: batches(&mut r)?,
    };
    (value.done, _) = state_tags(&mut r)?;
    Ok(value)
}

fn batches(r: &mut RecordReader) -> Result<Vec<StateBatch>, RecordError> {
    let count = r.count(20)?;
    let mut all = Vec::with_capacity(count);
    for _ in 0..count {
        let batch = StateBatch {
            first: Offset(r.i64()?),
            last: Offset(r.i64()?),
            state: r.i8()?,
            count: r.i16()?,
        };
        r.skip_tagged_fields()?;
        if batch.first < Offset::ZERO || batch.last < batch.first || batch.last == Offset::MAX {
            return Err(RecordError::Length(batch.last.0));
        }
        all.push(batch);
    }
    Ok(all)
}

fn put_batches(batches: &[StateBatch], out: &mut BytesMut) {
    put_compact_structs(batches, out, |batch, out| {
        out.put_i64(batch.first.0);
        out.put_i64(batch.last.0);
        out.put_i8(batch.state);
        out.put_i16(batch.count);
    });
}

/// Returns the number of offsets that are done, and whether the state is mirrored.
fn state_tags(r: &mut RecordReader) -> Result<(i32, bool), RecordError> {
    let (mut done, mut is_mirrored) = (-1, false);
    r.tagged_fields(|tag, field| {
        is_mirrored |= tag == TAG_MIRRORED;
        if tag == TAG_DONE {
            done = i32::from_be_bytes(fixed(field)?);
        }
        Ok(())
    })?;
    r.end()?;
    Ok((done, is_mirrored))
}

fn put_state_tags(done: i32, is_mirrored: bool, out: &mut BytesMut) {
    let fields: [(u32, &[u8]); 2] = [(TAG_DONE, &done.to_be_bytes()), (TAG_MIRRORED, &[])];
    let present = usize::from(done == -1)..1 + usize::from(is_mirrored);
    put_tagged_fields(&fields[present], out);
}
