//! Kafka's format of the consumer group records in `__consumer_offsets`.
//!
//! All values have version 0, with compact lengths and tagged fields. Keys have plain lengths.
//!
//! Malformed input is an error, never a panic. Lengths and counts are checked against the input before anything is allocated.

use super::types::Assignment;
use crate::codec::{
    RecordError, RecordReader, begin_value, end_value, group_record, put_compact_i32s,
    put_compact_length, put_compact_string, put_compact_strings, put_compact_structs,
    put_no_tagged_fields, put_nullable_compact_string, put_tagged_field, read_tagged_value,
    read_value,
};
use crate::reconcile::records::{put_epoch, put_partitions, read_epoch, read_partitions};
use crate::reconcile::{CurrentAssignment, MemberState, PartitionEpochs};
use bytes::{BufMut, Bytes, BytesMut};
use millrace_records::key_values::KeyValue;
use millrace_types::TopicId;
use std::collections::BTreeSet;

/// Types of records.
const GROUP: i16 = 3;
const PARTITIONS: i16 = 4;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const REGEX: i16 = 16;

/// The only tagged field of each value.
const TAG: u32 = 0;
const FIRST_STATE: i8 = 0;

/// The fewest bytes of a topic with partitions: its id, no partition, no tagged field.
const TOPIC_BYTES_MIN: usize = 18;

/// What a member of the classic protocol sent when it joined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClassicMemberValue {
    pub session_timeout_ms: i32,
    pub protocols: Vec<(String, Bytes)>,
}

/// A member with its subscription.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberValue {
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: BTreeSet<String>,
    pub regex: Option<String>,
    /// -1 if unknown.
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<String>,
    /// Set if the member speaks the classic protocol.
    pub classic: Option<ClassicMemberValue>,
}

/// The topics that a regular expression matched.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ResolvedRegex {
    pub topics: BTreeSet<String>,
    /// Version of the metadata that it was matched against.
    pub version: i64,
    /// Wall-clock milliseconds.
    pub at_ms: i64,
}

/// A record; None is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConsumerGroupRecord {
    /// Epoch of the group, and hash of its topics.
    Group(Option<(i32, i64)>),
    /// Partition counts that older brokers stored. They are not needed: the metadata has them.
    Partitions(Option<()>),
    Member(String, Option<MemberValue>),
    /// Epoch of the target assignment, and when it was made, in wall-clock milliseconds.
    TargetEpoch(Option<(i32, i64)>),
    Target(String, Option<Assignment>),
    Current(String, Option<CurrentAssignment>),
    Regex(String, Option<ResolvedRegex>),
}

impl ConsumerGroupRecord {
    /// Returns the group id and the record; None for records of other protocols.
    ///
    /// # Errors
    /// The record is malformed.
    pub fn decode(
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<(String, ConsumerGroupRecord)>, RecordError> {
        let mut k = RecordReader::plain(key);
        let kind = k.i16()?;
        if !matches!(kind, GROUP..=CURRENT | REGEX) {
            return Ok(None);
        }
        let group = k.string()?;
        let record = match kind {
            GROUP => Self::Group(read_tagged_value(value, read_epoch)?),
            PARTITIONS => Self::Partitions(value.map(|_| ())),
            MEMBER => Self::Member(k.string()?, read_tagged_value(value, MemberValue::read)?),
            TARGET_EPOCH => Self::TargetEpoch(read_tagged_value(value, read_epoch)?),
            TARGET => Self::Target(k.string()?, read_value(value, read_target)?),
            CURRENT => Self::Current(k.string()?, read_value(value, CurrentAssignment::read)?),
            _ => Self::Regex(k.string()?, read_value(value, ResolvedRegex::read)?),
        };
        k.end()?;
        Ok(Some((group, record)))
    }

    pub fn encode(&self, group: &str) -> KeyValue {
        let (kind, of, value) = match self {
            ConsumerGroupRecord::Group(value) => (GROUP, None, value.map(put_epoch)),
            // Only written as a tombstone: the hash of the group replaces it.
            ConsumerGroupRecord::Partitions(_) => (PARTITIONS, None, None),
            ConsumerGroupRecord::Member(id, value) => {
                (MEMBER, Some(id), value.as_ref().map(MemberValue::encode))
            }
            ConsumerGroupRecord::TargetEpoch(value) => (TARGET_EPOCH, None, value.map(put_epoch)),
            ConsumerGroupRecord::Target(id, value) => {
                (TARGET, Some(id), value.as_ref().map(put_target))
            }
            ConsumerGroupRecord::Current(id, value) => (
                CURRENT,
                Some(id),
                value.as_ref().map(CurrentAssignment::encode),
            ),
            ConsumerGroupRecord::Regex(text, value) => {
                (REGEX, Some(text), value.as_ref().map(ResolvedRegex::encode))
            }
        };
        group_record(kind, group, of, value)
    }
}

// Members ------------------------------------------------------------------------------------------------------------

impl MemberValue {
    fn read(r: &mut RecordReader) -> Result<MemberValue, RecordError> {
        let mut value = MemberValue {
            instance: r.nullable_string()?,
            rack: r.nullable_string()?,
            client_id: r.string()?,
            client_host: r.string()?,
            topics: r.strings()?,
            regex: r.nullable_string()?,
            rebalance_timeout_ms: r.i32()?,
            assignor: r.nullable_string()?,
            classic: None,
        };
        r.tagged_fields(|tag, field| {
            if tag == TAG {
                value.classic = ClassicMemberValue::decode(field)?;
            }
            Ok(())
        })?;
        Ok(value)
    }

    fn encode(&self) -> Bytes {
        let mut out = begin_value();
        put_nullable_compact_string(self.instance.as_deref(), &mut out);
        put_nullable_compact_string(self.rack.as_deref(), &mut out);
        put_compact_string(&self.client_id, &mut out);
        put_compact_string(&self.client_host, &mut out);
        put_compact_strings(self.topics.iter(), &mut out);
        put_nullable_compact_string(self.regex.as_deref(), &mut out);
        out.put_i32(self.rebalance_timeout_ms);
        put_nullable_compact_string(self.assignor.as_deref(), &mut out);
        match &self.classic {
            Some(classic) => put_tagged_field(TAG, &classic.encode(), &mut out),
            None => put_no_tagged_fields(&mut out),
        }
        out.freeze()
    }
}

impl ClassicMemberValue {
    /// A nullable struct begins with a byte that says whether it is there.
    fn decode(field: &[u8]) -> Result<Option<ClassicMemberValue>, RecordError> {
        let mut r = RecordReader::compact(field);
        if r.i8()? < 0 {
            r.end()?;
            return Ok(None);
        }
        let session_timeout_ms = r.i32()?;
        // A name, metadata, and no tagged field.
        let protocols = r.structs(3, |r| Ok((r.string()?, r.bytes()?)))?;
        r.skip_tagged_fields()?;
        r.end()?;
        Ok(Some(ClassicMemberValue {
            session_timeout_ms,
            protocols,
        }))
    }

    fn encode(&self) -> BytesMut {
        let mut out = BytesMut::new();
        out.put_i8(1);
        out.put_i32(self.session_timeout_ms);
        put_compact_structs(&self.protocols, &mut out, |(name, metadata), out| {
            put_compact_string(name, out);
            put_compact_length(metadata.len(), out);
            out.put_slice(metadata);
        });
        put_no_tagged_fields(&mut out);
        out
    }
}

// Assignments --------------------------------------------------------------------------------------------------------

fn read_target(r: &mut RecordReader) -> Result<Assignment, RecordError> {
    r.structs(TOPIC_BYTES_MIN, |r| {
        Ok((TopicId(r.array()?), BTreeSet::from_iter(r.i32s()?)))
    })
}

fn put_target(target: &Assignment) -> Bytes {
    let mut out = begin_value();
    put_compact_structs(target, &mut out, |(id, partitions), out| {
        out.put_slice(&id.0);
        put_compact_i32s(partitions.iter(), out);
    });
    end_value(out)
}

impl CurrentAssignment {
    fn read(r: &mut RecordReader) -> Result<CurrentAssignment, RecordError> {
        let (epoch, previous_epoch) = (r.i32()?, r.i32()?);
        Ok(CurrentAssignment {
            epoch,
            previous_epoch,
            state: MemberState::of_code(r.i8()?, FIRST_STATE),
            assigned: read_partition_epochs(r, epoch)?,
            revoking: read_partition_epochs(r, epoch)?,
        })
    }

    fn encode(&self) -> Bytes {
        let mut out = begin_value();
        out.put_i32(self.epoch);
        out.put_i32(self.previous_epoch);
        out.put_i8(self.state.code(FIRST_STATE));
        put_partition_epochs(&self.assigned, &mut out);
        put_partition_epochs(&self.revoking, &mut out);
        end_value(out)
    }
}

/// Partitions without epochs have the epoch of the member.
fn read_partition_epochs(r: &mut RecordReader, epoch: i32) -> Result<PartitionEpochs, RecordError> {
    let count = r.count(TOPIC_BYTES_MIN)?;
    let mut all = PartitionEpochs::new();
    for _ in 0..count {
        let id = TopicId(r.array()?);
        all.insert(id, read_partitions(r, epoch)?);
    }
    Ok(all)
}

fn put_partition_epochs(held: &PartitionEpochs, out: &mut BytesMut) {
    put_compact_length(held.len(), out);
    for (id, partitions) in held {
        out.put_slice(&id.0);
        put_partitions(partitions, out);
    }
}

// Regular expressions ------------------------------------------------------------------------------------------------

impl ResolvedRegex {
    fn read(r: &mut RecordReader) -> Result<ResolvedRegex, RecordError> {
        Ok(ResolvedRegex {
            topics: r.strings()?,
            version: r.i64()?,
            at_ms: r.i64()?,
        })
    }

    fn encode(&self) -> Bytes {
        let mut out = begin_value();
        put_compact_strings(self.topics.iter(), &mut out);
        out.put_i64(self.version);
        out.put_i64(self.at_ms);
        end_value(out)
    }
}

#[cfg(test)]
mod tests;
