//! Encodes a Fetch response without copying its records.
//!
//! The output must equal that of the codec in `wire::fetch`. A test compares the two.

use crate::advertised::Endpoint;
use crate::handlers::common::leaders::Leader;
use crate::send_buffer::{ResponseBody, SendBuffer};
use crate::topic_ref::{ID_VERSION_MIN, OwnedTopicRef, TopicRef};
use millrace_meta::Topic;
use millrace_storage::requests::Fetched;
use millrace_types::Offset;
use millrace_wire::fetch::{FetchRequest, NodeEndpoint};
use millrace_wire::{ErrorCode, Message, WireError, Writer};
use std::sync::Arc;
use uuid::Uuid;

/// First version with fetch sessions.
pub(super) const SESSION_VERSION_MIN: i16 = 7;

/// A topic of the response.
pub(super) enum ResponseTopic {
    Known(Arc<Topic>),
    Unknown(OwnedTopicRef),
}

impl ResponseTopic {
    pub(super) fn is(&self, topic: TopicRef<'_>) -> bool {
        match (self, topic) {
            (ResponseTopic::Known(topic), TopicRef::Name(name)) => topic.name == name,
            (ResponseTopic::Known(topic), TopicRef::Id(id)) => topic.id == id,
            (ResponseTopic::Unknown(unknown), topic) => unknown.as_topic_ref() == topic,
        }
    }

    /// The topic's name or ID, whichever this version uses.
    fn topic_ref(&self, version: i16) -> TopicRef<'_> {
        match self {
            ResponseTopic::Known(topic) if version < ID_VERSION_MIN => TopicRef::Name(&topic.name),
            ResponseTopic::Known(topic) => TopicRef::Id(topic.id),
            ResponseTopic::Unknown(unknown) => unknown.as_topic_ref(),
        }
    }

    /// The error for a topic that does not exist.
    pub(super) fn unknown(topic: TopicRef<'_>) -> ErrorCode {
        match topic {
            TopicRef::Name(_) => ErrorCode::UnknownTopicOrPartition,
            TopicRef::Id(_) => ErrorCode::UnknownTopicId,
        }
    }
}

/// One partition of the response.
pub(super) struct ResponsePartition {
    /// Index into the topics of the response.
    pub(super) topic: u32,
    pub(super) partition: i32,
    /// The partition's slot in the fetch session.
    pub(super) slot: u32,
    pub(super) error: ErrorCode,
    pub(super) leader: Option<Leader>,
    /// The broker that the consumer is to fetch from instead.
    pub(super) preferred_read_replica: Option<i32>,
    pub(super) fetched: Fetched,
}

impl ResponsePartition {
    pub(super) fn has_data(&self) -> bool {
        !self.fetched.records.is_empty()
    }
}

/// The data of a partition with an error.
pub(super) fn no_data() -> Fetched {
    Fetched {
        high_watermark: Offset::NONE,
        last_stable: Offset::NONE,
        log_start: Offset::NONE,
        ..Fetched::default()
    }
}

/// The response without its partitions.
pub(super) struct ResponseHead<'a> {
    pub(super) throttle_ms: i32,
    pub(super) error: ErrorCode,
    pub(super) session: i32,
    pub(super) topics: &'a [ResponseTopic],
    pub(super) nodes: &'a [Endpoint],
}

/// Writes the response as `wire::fetch` declares it, but with records by reference: the engine's buffers belong to
/// this shard and cannot become `Bytes`.
pub(super) fn encode(
    out: &mut SendBuffer,
    correlation_id: i32,
    version: i16,
    head: ResponseHead<'_>,
    partitions: Vec<ResponsePartition>,
) -> Result<(), WireError> {
    let flexible = version >= FetchRequest::FLEXIBLE;
    out.frame(correlation_id, flexible, |body| {
        body.writer.i32(head.throttle_ms);
        if version >= SESSION_VERSION_MIN {
            body.writer.i16(head.error.code());
            body.writer.i32(head.session);
        }
        let groups = partitions
            .chunk_by(|a, b| a.topic == b.topic)
            .map(<[ResponsePartition]>::len)
            .collect::<Vec<_>>();
        body.writer.length(flexible, Some(groups.len()))?;
        let mut partitions = partitions.into_iter();
        for count in groups {
            let mut group = partitions.by_ref().take(count).peekable();
            let topic = group.peek().expect("groups are not empty").topic;
            match head.topics[topic as usize].topic_ref(version) {
                TopicRef::Name(name) => body.writer.string(flexible, Some(name))?,
                TopicRef::Id(id) => body.writer.uuid(&Uuid::from_bytes(id.0)),
            }
            body.writer.length(flexible, Some(count))?;
            for partition in group {
                encode_partition(body, version, flexible, partition)?;
            }
            if flexible {
                body.writer.uvarint(0);
            }
        }
        match endpoints(head.nodes, version)? {
            Some(nodes) => {
                body.writer.uvarint(1); // one tagged field,
                body.writer.uvarint(0); // number 0
                body.writer.uvarint(nodes.len() as u32);
                body.writer.raw(&nodes.into_bytes());
            }
            None if flexible => body.writer.uvarint(0),
            None => {}
        }
        Ok(())
    })
}

/// The array of node endpoints; `None` without nodes.
fn endpoints(nodes: &[Endpoint], version: i16) -> Result<Option<Writer>, WireError> {
    if nodes.is_empty() {
        return Ok(None);
    }
    let mut writer = Writer::new();
    writer.length(true, Some(nodes.len()))?;
    for node in nodes {
        let endpoint = NodeEndpoint {
            node_id: node.id,
            host: node.host.clone(),
            port: node.port,
            rack: node.rack.clone(),
        };
        endpoint.encode(&mut writer, version)?;
    }
    Ok(Some(writer))
}

fn encode_partition(
    body: &mut ResponseBody<'_>,
    version: i16,
    flexible: bool,
    partition: ResponsePartition,
) -> Result<(), WireError> {
    let Fetched {
        high_watermark,
        last_stable,
        log_start,
        diverging,
        aborted,
        records,
        // From here on, memory is accounted for the response as a whole.
        held: _,
    } = partition.fetched;
    let writer = &mut body.writer;
    writer.i32(partition.partition);
    writer.i16(partition.error.code());
    writer.i64(high_watermark.0);
    writer.i64(last_stable.0);
    if version >= 5 {
        writer.i64(log_start.0);
    }
    writer.length(flexible, aborted.as_ref().map(Vec::len))?;
    for transaction in aborted.iter().flatten() {
        writer.i64(transaction.producer_id);
        writer.i64(transaction.first_offset.0);
        if flexible {
            writer.uvarint(0);
        }
    }
    if version >= 11 {
        writer.i32(partition.preferred_read_replica.unwrap_or(-1));
    }
    body.records(flexible, records)?;
    if flexible {
        let writer = &mut body.writer;
        writer.uvarint(u32::from(diverging.is_some()) + u32::from(partition.leader.is_some()));
        if let Some(diverging) = diverging {
            writer.uvarint(0); // tagged field 0,
            writer.uvarint(13); // of an epoch, an offset and no tagged fields
            writer.i32(diverging.epoch.0);
            writer.i64(diverging.end_offset.0);
            writer.uvarint(0);
        }
        if let Some(leader) = partition.leader {
            writer.uvarint(1); // tagged field 1,
            writer.uvarint(9); // of a node, an epoch and no tagged fields
            writer.i32(leader.id);
            writer.i32(leader.epoch);
            writer.uvarint(0);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use millrace_storage::requests::{Diverging, RecordChunk};
    use millrace_types::{LeaderEpoch, TopicId};
    use millrace_wire::fetch::{
        AbortedTransaction, EpochEndOffset, FetchResponse, FetchableTopicResponse,
        LeaderIdAndEpoch, PartitionData,
    };
    use millrace_wire::{Records, Str, frame};

    fn chunk(byte: u8, length: usize) -> RecordChunk {
        RecordChunk::Owned(Bytes::from(vec![byte; length]))
    }

    #[test]
    fn encoding_matches_the_wire_codec_in_every_version() {
        for version in 4..=18 {
            let by_id = version >= 13;
            let named = |name: &str, id: u8| {
                ResponseTopic::Unknown(if by_id {
                    TopicRef::Id(TopicId([id; 16])).into()
                } else {
                    TopicRef::Name(name).into()
                })
            };
            let topics = [named("first", 1), named("second", 2)];
            let topic = |name: &'static str, id: u8| {
                if by_id {
                    (Str::default(), Uuid::from_bytes([id; 16]))
                } else {
                    (name.into(), Uuid::nil())
                }
            };
            let tells_leaders = version >= 16;
            let leader = tells_leaders.then_some(Leader { id: 7, epoch: 8 });
            let nodes: Vec<Endpoint> = (0..2 * i32::from(tells_leaders))
                .map(|n| Endpoint {
                    id: 7 + n,
                    host: "h".into(),
                    port: 9,
                    rack: (n == 1).then(|| "r".into()),
                })
                .collect();
            let answer = |topic, partition, error, fetched| ResponsePartition {
                topic,
                partition,
                slot: 0,
                error,
                leader: None,
                preferred_read_replica: None,
                fetched,
            };
            let full = Fetched {
                high_watermark: Offset(50),
                last_stable: Offset(40),
                log_start: Offset(3),
                diverging: (version >= 12).then_some(Diverging {
                    epoch: LeaderEpoch(4),
                    end_offset: Offset(77),
                }),
                aborted: Some(vec![millrace_storage::requests::AbortedTransaction {
                    producer_id: 9,
                    first_offset: Offset(30),
                }]),
                records: vec![chunk(1, 700), chunk(2, 10), chunk(3, 900)],
                held: None,
            };
            let mut partitions = vec![
                answer(0, 0, ErrorCode::None, full),
                answer(0, 5, ErrorCode::OffsetOutOfRange, no_data()),
                answer(
                    1,
                    1,
                    ErrorCode::None,
                    Fetched {
                        high_watermark: Offset(1),
                        ..Fetched::default()
                    },
                ),
            ];
            partitions[1].leader = leader;
            let mut out = SendBuffer::default();
            let head = ResponseHead {
                throttle_ms: 31,
                error: ErrorCode::None,
                session: if version >= 7 { 12 } else { 0 },
                topics: &topics,
                nodes: &nodes,
            };
            encode(&mut out, 33, version, head, partitions).unwrap();
            let bytes = Bytes::from(out.pieces().concat());
            let response =
                frame::decode_response::<FetchRequest>(bytes.slice(4..), 33, version).unwrap();

            let log_start = |offset| if version >= 5 { offset } else { -1 };
            let data = [chunk(1, 700), chunk(2, 10), chunk(3, 900)]
                .map(|c| c.as_ref().to_vec())
                .concat();
            let expected = FetchResponse {
                throttle_time_ms: 31,
                session_id: if version >= 7 { 12 } else { 0 },
                responses: vec![
                    FetchableTopicResponse {
                        topic: topic("first", 1).0,
                        topic_id: topic("first", 1).1,
                        partitions: vec![
                            PartitionData {
                                partition_index: 0,
                                high_watermark: 50,
                                last_stable_offset: 40,
                                log_start_offset: log_start(3),
                                aborted_transactions: Some(vec![AbortedTransaction {
                                    producer_id: 9,
                                    first_offset: 30,
                                }]),
                                diverging_epoch: if version >= 12 {
                                    EpochEndOffset {
                                        epoch: 4,
                                        end_offset: 77,
                                    }
                                } else {
                                    EpochEndOffset::default()
                                },
                                records: Records::One(data.into()),
                                ..Default::default()
                            },
                            PartitionData {
                                partition_index: 5,
                                error_code: 1,
                                high_watermark: -1,
                                last_stable_offset: -1,
                                log_start_offset: -1,
                                current_leader: leader.map_or_else(
                                    LeaderIdAndEpoch::default,
                                    |leader| LeaderIdAndEpoch {
                                        leader_id: leader.id,
                                        leader_epoch: leader.epoch,
                                    },
                                ),
                                ..Default::default()
                            },
                        ],
                    },
                    FetchableTopicResponse {
                        topic: topic("second", 2).0,
                        topic_id: topic("second", 2).1,
                        partitions: vec![PartitionData {
                            partition_index: 1,
                            high_watermark: 1,
                            last_stable_offset: 0,
                            log_start_offset: log_start(0),
                            ..Default::default()
                        }],
                    },
                ],
                node_endpoints: nodes
                    .iter()
                    .map(|node| NodeEndpoint {
                        node_id: node.id,
                        host: node.host.clone(),
                        port: node.port,
                        rack: node.rack.clone(),
                    })
                    .collect(),
                ..Default::default()
            };
            assert_eq!(response, expected, "version {version}");
            assert_eq!(
                frame::encode_response::<FetchRequest>(33, &expected, version).unwrap(),
                bytes,
                "version {version}"
            );
        }
    }
}
