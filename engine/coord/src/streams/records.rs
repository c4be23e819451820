//! Kafka's format of the streams group records in `__consumer_offsets`.
//!
//! All values have version 0, with compact lengths and tagged fields. Keys have plain lengths. Malformed input is an error, never a panic.

use super::topology::{CopartitionIndexes, InternalTopic, Subtopology, Topology};
use super::types::{Endpoint, MemberMetadata, Role, TaskKey, Tasks};
use crate::codec::{
    RecordError, RecordReader, begin_value, end_value, fixed, group_record, put_compact_i32s,
    put_compact_length, put_compact_string, put_compact_strings, put_compact_structs,
    put_no_tagged_fields, put_nullable_compact_string, put_tagged_fields, read_tagged_value,
    read_value,
};
use crate::reconcile::records::{put_epoch, put_partitions, read_epoch, read_partitions};
use crate::reconcile::{CurrentAssignment, MemberState, PartitionEpochs};
use bytes::{BufMut, Bytes, BytesMut};
use millrace_records::key_values::KeyValue;
use std::collections::{BTreeMap, BTreeSet};

/// Types of records.
const GROUP: i16 = 17;
const MEMBER: i16 = 19;
const TARGET_EPOCH: i16 = 20;
const TARGET: i16 = 21;
const CURRENT: i16 = 22;
const TOPOLOGY: i16 = 23;

const TAG_VALIDATED_EPOCH: u32 = 0;
const TAG_ASSIGNMENT_CONFIGS: u32 = 1;
const FIRST_STATE: i8 = 1;
/// The order of the task lists in a record.
const ROLES: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];
/// Two empty fields and no tagged field.
const STRUCT_BYTES_MIN: usize = 3;

/// The assignment epoch of a task that is not active. Such a task commits nothing, so no epoch is stored.
pub const NO_EPOCH: i32 = 0;

/// The group epoch, and the inputs of the assignment whose change bumps it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupValue {
    pub epoch: i32,
    pub metadata_hash: i64,
    /// The topology's epoch while it is ready, otherwise -1.
    pub validated_topology_epoch: i32,
    pub assignment_configs: BTreeMap<String, String>,
}

/// A record; `None` is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StreamsGroupRecord {
    Group(Option<GroupValue>),
    Topology(Option<Topology>),
    Member(String, Option<MemberMetadata>),
    /// Epoch of the target assignment, and when it was made, in wall-clock milliseconds.
    TargetEpoch(Option<(i32, i64)>),
    Target(String, Option<Tasks>),
    Current(String, Option<CurrentAssignment<TaskKey>>),
}

impl StreamsGroupRecord {
    /// Returns the group ID and the record; `None` for records of other protocols.
    pub fn decode(
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<(String, StreamsGroupRecord)>, RecordError> {
        let mut k = RecordReader::plain(key);
        let kind = k.i16()?;
        if !matches!(kind, GROUP | MEMBER..=TOPOLOGY) {
            return Ok(None);
        }
        let group = k.string()?;
        let record = match kind {
            GROUP => Self::Group(read_tagged_value(value, read_group)?),
            TOPOLOGY => Self::Topology(read_value(value, read_topology)?),
            MEMBER => Self::Member(k.string()?, read_value(value, read_member)?),
            TARGET_EPOCH => Self::TargetEpoch(read_tagged_value(value, read_epoch)?),
            TARGET => Self::Target(k.string()?, read_value(value, read_target)?),
            _ => Self::Current(k.string()?, read_value(value, read_current)?),
        };
        k.end()?;
        Ok(Some((group, record)))
    }

    pub fn encode(&self, group: &str) -> KeyValue {
        let (kind, member, value) = match self {
            Self::Group(value) => (GROUP, None, value.as_ref().map(encode_group)),
            Self::Topology(value) => (TOPOLOGY, None, value.as_ref().map(encode_topology)),
            Self::Member(id, value) => (MEMBER, Some(id), value.as_ref().map(encode_member)),
            Self::TargetEpoch(value) => (TARGET_EPOCH, None, value.map(put_epoch)),
            Self::Target(id, value) => (TARGET, Some(id), value.as_ref().map(encode_target)),
            Self::Current(id, value) => (CURRENT, Some(id), value.as_ref().map(encode_current)),
        };
        group_record(kind, group, member, value)
    }
}

fn read_pairs(r: &mut RecordReader) -> Result<BTreeMap<String, String>, RecordError> {
    r.structs(STRUCT_BYTES_MIN, |r| Ok((r.string()?, r.string()?)))
}

fn put_pairs(pairs: &BTreeMap<String, String>, out: &mut BytesMut) {
    put_compact_structs(pairs, out, |(key, value), out| {
        put_compact_string(key, out);
        put_compact_string(value, out);
    });
}

// Groups and members -------------------------------------------------------------------------------------------------

fn read_group(r: &mut RecordReader) -> Result<GroupValue, RecordError> {
    let mut value = GroupValue {
        epoch: r.i32()?,
        metadata_hash: r.i64()?,
        validated_topology_epoch: -1,
        assignment_configs: BTreeMap::new(),
    };
    r.tagged_fields(|tag, field| {
        match tag {
            TAG_VALIDATED_EPOCH => {
                value.validated_topology_epoch = i32::from_be_bytes(fixed(field)?)
            }
            // A single 0 is a null array.
            TAG_ASSIGNMENT_CONFIGS if field != [0] => {
                value.assignment_configs = read_pairs(&mut RecordReader::compact(field))?;
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(value)
}

fn encode_group(value: &GroupValue) -> Bytes {
    let (mut out, mut configs) = (begin_value(), BytesMut::new());
    out.put_i32(value.epoch);
    out.put_i64(value.metadata_hash);
    put_pairs(&value.assignment_configs, &mut configs);
    let validated = value.validated_topology_epoch.to_be_bytes();
    put_tagged_fields(
        &[
            (TAG_VALIDATED_EPOCH, &validated),
            (TAG_ASSIGNMENT_CONFIGS, &configs),
        ],
        &mut out,
    );
    out.freeze()
}

fn read_member(r: &mut RecordReader) -> Result<MemberMetadata, RecordError> {
    Ok(MemberMetadata {
        instance: r.nullable_string()?,
        rack: r.nullable_string()?,
        client_id: r.string()?,
        client_host: r.string()?,
        rebalance_timeout_ms: r.i32()?,
        topology_epoch: r.i32()?,
        process: r.string()?.into(),
        endpoint: read_endpoint(r)?,
        tags: read_pairs(r)?,
    })
}

/// A nullable struct begins with a byte that says whether it is there.
fn read_endpoint(r: &mut RecordReader) -> Result<Option<Endpoint>, RecordError> {
    if r.i8()? < 0 {
        return Ok(None);
    }
    let (host, port) = (r.string()?, u16::from_be_bytes(r.array()?));
    r.skip_tagged_fields()
        .map(|()| Some(Endpoint { host, port }))
}

fn encode_member(member: &MemberMetadata) -> Bytes {
    let mut out = begin_value();
    put_nullable_compact_string(member.instance.as_deref(), &mut out);
    put_nullable_compact_string(member.rack.as_deref(), &mut out);
    put_compact_string(&member.client_id, &mut out);
    put_compact_string(&member.client_host, &mut out);
    out.put_i32(member.rebalance_timeout_ms);
    out.put_i32(member.topology_epoch);
    put_compact_string(&member.process, &mut out);
    out.put_i8(if member.endpoint.is_some() { 1 } else { -1 });
    if let Some(endpoint) = &member.endpoint {
        put_compact_string(&endpoint.host, &mut out);
        out.put_u16(endpoint.port);
        put_no_tagged_fields(&mut out);
    }
    put_pairs(&member.tags, &mut out);
    end_value(out)
}

// Assignments --------------------------------------------------------------------------------------------------------

/// Reads one list for each role. Active tasks without an epoch get `epoch`.
fn read_tasks(r: &mut RecordReader, epoch: i32) -> Result<PartitionEpochs<TaskKey>, RecordError> {
    let mut tasks = PartitionEpochs::new();
    for role in ROLES {
        let default = if role == Role::Active {
            epoch
        } else {
            NO_EPOCH
        };
        for _ in 0..r.count(STRUCT_BYTES_MIN)? {
            let subtopology = r.string()?.into();
            tasks.insert(TaskKey { role, subtopology }, read_partitions(r, default)?);
        }
    }
    Ok(tasks)
}

/// Writes one list for each role. `put` writes the partitions of a subtopology, and ends its struct.
fn put_tasks<P>(
    tasks: &BTreeMap<TaskKey, P>,
    out: &mut BytesMut,
    put: impl Fn(Role, &P, &mut BytesMut),
) {
    for role in ROLES {
        let of_role = tasks.iter().filter(|(key, _)| key.role == role);
        put_compact_length(of_role.clone().count(), out);
        for (key, partitions) in of_role {
            put_compact_string(&key.subtopology, out);
            put(role, partitions, out);
        }
    }
}

fn read_target(r: &mut RecordReader) -> Result<Tasks, RecordError> {
    let tasks = read_tasks(r, NO_EPOCH)?.into_iter();
    let tasks = tasks.map(|(key, partitions)| (key, partitions.into_keys().collect()));
    Ok(tasks.collect())
}

fn encode_target(target: &Tasks) -> Bytes {
    let mut out = begin_value();
    put_tasks(target, &mut out, |_, partitions, out| {
        put_compact_i32s(partitions.iter(), out);
        put_no_tagged_fields(out);
    });
    end_value(out)
}

fn read_current(r: &mut RecordReader) -> Result<CurrentAssignment<TaskKey>, RecordError> {
    let epoch = r.i32()?;
    Ok(CurrentAssignment {
        epoch,
        previous_epoch: r.i32()?,
        state: MemberState::of_code(r.i8()?, FIRST_STATE),
        assigned: read_tasks(r, epoch)?,
        revoking: read_tasks(r, epoch)?,
    })
}

fn encode_current(current: &CurrentAssignment<TaskKey>) -> Bytes {
    let mut out = begin_value();
    out.put_i32(current.epoch);
    out.put_i32(current.previous_epoch);
    out.put_i8(current.state.code(FIRST_STATE));
    for tasks in [&current.assigned, &current.revoking] {
        put_tasks(tasks, &mut out, |role, partitions, out| {
            if role == Role::Active {
                put_partitions(partitions, out);
            } else {
                put_compact_i32s(partitions.keys(), out);
                put_no_tagged_fields(out);
            }
        });
    }
    end_value(out)
}

// Topologies ---------------------------------------------------------------------------------------------------------

fn read_topology(r: &mut RecordReader) -> Result<Topology, RecordError> {
    Ok(Topology {
        epoch: r.i32()?,
        subtopologies: r.structs(STRUCT_BYTES_MIN, |r| {
            Ok((r.string()?.into(), read_subtopology(r)?))
        })?,
    })
}

/// No Kafka release accepts regular expressions, so their lists are empty.
fn read_subtopology(r: &mut RecordReader) -> Result<Subtopology, RecordError> {
    let (sources, _regexes): (_, Vec<String>) = (r.strings()?, r.strings()?);
    let (changelogs, sinks) = (read_internal_topics(r)?, r.strings()?);
    let repartitions = read_internal_topics(r)?;
    let groups: Vec<CopartitionIndexes> = r.structs(STRUCT_BYTES_MIN, |r| {
        let (source_topics, _regexes) = (read_indexes(r)?, read_indexes(r)?);
        Ok(CopartitionIndexes {
            source_topics,
            repartition_source_topics: read_indexes(r)?,
        })
    })?;
    Subtopology::from_lists(sources, changelogs, sinks, repartitions, &groups)
        .map_err(RecordError::TopicIndex)
}

fn read_indexes(r: &mut RecordReader) -> Result<Vec<i16>, RecordError> {
    (0..r.count(size_of::<i16>())?).map(|_| r.i16()).collect()
}

fn read_internal_topics(r: &mut RecordReader) -> Result<Vec<(String, InternalTopic)>, RecordError> {
    r.structs(STRUCT_BYTES_MIN, |r| {
        let name = r.string()?;
        let topic = InternalTopic {
            partitions: r.i32()?,
            replication_factor: r.i16()?,
            configs: read_pairs(r)?,
        };
        Ok((name, topic))
    })
}

pub fn encode_topology(topology: &Topology) -> Bytes {
    let mut out = begin_value();
    out.put_i32(topology.epoch);
    put_compact_structs(
        &topology.subtopologies,
        &mut out,
        |(id, subtopology), out| {
            put_compact_string(id, out);
            put_compact_strings(subtopology.source_topics.iter(), out);
            put_compact_length(0, out);
            put_internal_topics(&subtopology.changelog_topics, out);
            put_compact_strings(subtopology.repartition_sink_topics.iter(), out);
            put_internal_topics(&subtopology.repartition_source_topics, out);
            let sources = Vec::from_iter(&subtopology.source_topics);
            let repartitions = Vec::from_iter(subtopology.repartition_source_topics.keys());
            put_compact_structs(&subtopology.copartition_groups, out, |group, out| {
                put_indexes(&sources, group, out);
                put_compact_length(0, out);
                put_indexes(&repartitions, group, out);
            });
        },
    );
    end_value(out)
}

/// Writes the positions of a group's topics in a sorted list.
fn put_indexes(list: &[&String], group: &BTreeSet<String>, out: &mut BytesMut) {
    let indexes = Vec::from_iter(
        group
            .iter()
            .filter_map(|name| list.binary_search(&name).ok()),
    );
    put_compact_length(indexes.len(), out);
    // Validation rejects longer lists.
    indexes
        .into_iter()
        .for_each(|index| out.put_i16(index as i16));
}

fn put_internal_topics(topics: &BTreeMap<String, InternalTopic>, out: &mut BytesMut) {
    put_compact_structs(topics, out, |(name, topic), out| {
        put_compact_string(name, out);
        out.put_i32(topic.partitions);
        out.put_i16(topic.replication_factor);
        put_pairs(&topic.configs, out);
    });
}
