//! Produce: validates the batches of a request, submits them to the engine, and encodes the response.
//!
//! All batches of a request are submitted before the connection dispatches its next request.

mod batch;
mod schemas;
mod topic;
mod transaction;

use crate::advertised::AdvertisedBrokers;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::leaders::{Leaders, is_stale_metadata_error};
use crate::handlers::common::partitions::has_partition;
use crate::handlers::common::rejection::TOPIC_DENIED;
use crate::handlers::common::response::NoResponse;
use crate::send_buffer::SendBuffer;
use crate::service::Service;
use batch::single_batch;
use millrace_base::error::PartitionError;
use millrace_engine::api::{Prepared, needs_preparing};
use millrace_meta::access::Operation;
use millrace_storage::requests::{Acks, AppendItem, AppendResult, RejectedAppend};
use millrace_types::{PartitionId, TopicId};
use millrace_wire::produce::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData,
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use millrace_wire::{ApiKey, ErrorCode, Str};
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;
use topic::{ID_VERSION_MIN, INTERNAL_TOPIC, find, is_write_protected, unknown_partition_error};
use uuid::Uuid;

/// First version that names the new leader with NOT_LEADER_OR_FOLLOWER (KIP-951).
const LEADER_VERSION_MIN: i16 = 10;
/// First version with error messages and per-record errors (KIP-467).
const MESSAGE_VERSION_MIN: i16 = 8;
/// Limit on the record errors in one response: each may stem from only a few bytes of the request.
const RECORD_ERRORS_MAX: usize = 10_000;
/// Lower bound for a request's timeout: see [`append_timeout`].
const APPEND_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The part of the response that is known before the appends complete.
pub(crate) struct PendingResponse {
    response: ProduceResponse,
    /// For each item submitted to the engine, the indexes of its topic and partition in the response.
    items: Vec<(u32, u32)>,
    expects_response: bool,
}

pub(crate) type ResultsFuture = Pin<Box<dyn Future<Output = Vec<AppendResult>>>>;

/// Submits the valid batches of a request to the engine, and returns the future of their results.
///
/// Validation may take long. Only this connection waits for it, so its batches stay in order. If this future is dropped, no batch was
/// submitted.
pub(crate) async fn start(
    service: &Service,
    client: &ClientContext,
    request: ProduceRequest,
    version: i16,
    client_id: Option<&str>,
) -> (ResultsFuture, PendingResponse) {
    let joined =
        transaction::add_or_verify_partitions(service, client, &request, version, client_id).await;
    let request_error = joined.as_ref().err().copied();
    let rejected = joined.unwrap_or_default();
    let engine = &service.engine;
    let image = engine.image();
    let authorizer = client.authorizer_for(&image);
    let acks = acks(request.acks);
    let partitions = request
        .topic_data
        .iter()
        .map(|topic| topic.partition_data.len())
        .sum();
    let mut items = Vec::with_capacity(partitions);
    let mut positions = Vec::with_capacity(partitions);
    let mut to_prepare = Vec::new();
    let mut responses = Vec::with_capacity(request.topic_data.len());
    for (topic_at, topic) in request.topic_data.into_iter().enumerate() {
        // Kafka's response leaves out topics without partitions.
        if topic.partition_data.is_empty() {
            continue;
        }
        let topic_meta = find(&image, &topic);
        // An unknown topic ID has no name to authorize.
        let has_name = topic_meta.is_some() || version < ID_VERSION_MIN;
        let name = topic_meta.map_or(&*topic.name, |topic_meta| &topic_meta.name);
        let may_write = !has_name || authorizer.topic(Operation::Write, name);
        let topic_denied = (ErrorCode::TopicAuthorizationFailed, TOPIC_DENIED);
        let request_error = request_error.or((!may_write).then_some(topic_denied));
        let mut partition_responses = Vec::with_capacity(topic.partition_data.len());
        for (partition_at, data) in topic.partition_data.into_iter().enumerate() {
            let mut response = PartitionProduceResponse {
                index: data.index,
                base_offset: -1,
                ..Default::default()
            };
            let rejected = rejected.get(&(topic_at, partition_at));
            let checked = match request_error.as_ref().or(rejected) {
                _ if request_error.is_none() && acks.is_none() => {
                    Err((ErrorCode::InvalidRequiredAcks, "acks must be -1, 0 or 1"))
                }
                Some(rejected) => Err(*rejected),
                None if topic_meta.is_some_and(|topic| is_write_protected(topic, client_id)) => {
                    Err((ErrorCode::InvalidTopicException, INTERNAL_TOPIC))
                }
                None => topic_meta
                    .filter(|topic| has_partition(topic, data.index))
                    .ok_or_else(|| unknown_partition_error(topic_meta.is_some(), version))
                    .and_then(|topic| Ok((topic, single_batch(data.records, version)?))),
            };
            match checked {
                Ok((topic, batch)) => {
                    if needs_preparing(&topic.config, &batch) {
                        to_prepare.push(items.len());
                    }
                    items.push(AppendItem {
                        partition: PartitionId::new(topic.id, data.index),
                        batch,
                    });
                    positions.push((responses.len() as u32, partition_at as u32));
                }
                Err((code, message)) => {
                    response.error_code = code.code();
                    response.error_message =
                        (version >= MESSAGE_VERSION_MIN).then(|| Str::from_static(message));
                }
            }
            partition_responses.push(response);
        }
        let name = if version >= ID_VERSION_MIN {
            Str::default()
        } else {
            // A copy of the name, so that the request's buffer need not live until the response is written.
            Str::from(topic_meta.map_or_else(|| topic.name.to_string(), |topic| topic.name.clone()))
        };
        responses.push(TopicProduceResponse {
            name,
            // Set even if the version does not send it: `set_current_leaders` looks the topic up by ID.
            topic_id: topic_meta.map_or(topic.topic_id, |topic| Uuid::from_bytes(topic.id.0)),
            partition_responses,
        });
    }
    let owners = items.iter().map(|item| engine.owner(item.partition));
    client.record_owners(service, ApiKey::Produce, owners);
    let mut reply = PendingResponse {
        response: ProduceResponse {
            responses,
            ..Default::default()
        },
        items: positions,
        expects_response: request.acks != 0,
    };
    let prepared = match to_prepare.as_slice() {
        [] => Prepared::default(),
        // Boxed: few requests need it, and otherwise it would enlarge the future of every connection.
        positions => {
            Box::pin(async {
                let mut prepared = engine.partitions.prepare(&items, positions).await;
                schemas::validate(service, &image, &items, &mut prepared, &mut reply, version)
                    .await;
                prepared
            })
            .await
        }
    };
    let acks = acks.unwrap_or(Acks::None);
    let limit = append_timeout(request.timeout_ms);
    let results = engine
        .partitions
        .append_prepared(items, prepared, acks, limit);
    (Box::pin(results), reply)
}

/// Rejects every partition of a request of `size` bytes, where the shard's memory allows `max`.
pub(crate) fn reject_oversized(
    request: ProduceRequest,
    version: i16,
    size: usize,
    max: usize,
) -> (ResultsFuture, PendingResponse) {
    let message = Str::from(format!(
        "The request is {size} bytes, but the broker's memory allows {max}. Send smaller requests, or raise the \
         broker's --memory."
    ));
    let partition = |data: &PartitionProduceData| PartitionProduceResponse {
        index: data.index,
        error_code: ErrorCode::MessageTooLarge.code(),
        error_message: (version >= MESSAGE_VERSION_MIN).then(|| message.clone()),
        base_offset: -1,
        ..Default::default()
    };
    let topics = request
        .topic_data
        .into_iter()
        .map(|topic| TopicProduceResponse {
            partition_responses: topic.partition_data.iter().map(partition).collect(),
            name: topic.name,
            topic_id: topic.topic_id,
        });
    let reply = PendingResponse {
        response: ProduceResponse {
            responses: topics.collect(),
            ..Default::default()
        },
        items: Vec::new(),
        expects_response: request.acks != 0,
    };
    (Box::pin(std::future::ready(Vec::new())), reply)
}

fn acks(acks: i16) -> Option<Acks> {
    match acks {
        -1 => Some(Acks::All),
        0 => Some(Acks::None),
        1 => Some(Acks::Leader),
        _ => None,
    }
}

/// How long an append may wait, under backpressure and for replication; unlimited if `timeout_ms` is not positive. In Kafka the request's
/// timeout only bounds replication, so with one replica even a tiny timeout succeeds. Such clients must work here too.
fn append_timeout(timeout_ms: i32) -> Option<Duration> {
    let ms = u64::try_from(timeout_ms).ok().filter(|ms| *ms > 0);
    ms.map(|ms| Duration::from_millis(ms).max(APPEND_TIMEOUT_MIN))
}

impl PendingResponse {
    pub(crate) fn set_throttle_time(&mut self, ms: i32) {
        self.response.throttle_time_ms = ms;
    }

    /// Writes the response, unless acks=0. Returns its first error code.
    pub(crate) fn encode(
        mut self,
        results: Vec<AppendResult>,
        service: &Service,
        correlation_id: i32,
        version: i16,
        out: &mut SendBuffer,
    ) -> Result<Option<i16>, NoResponse> {
        assert_eq!(results.len(), self.items.len(), "one result per item");
        let mut record_errors_left = RECORD_ERRORS_MAX;
        for ((topic, partition), result) in self.items.iter().zip(results) {
            let response = &mut self.response.responses[*topic as usize].partition_responses
                [*partition as usize];
            match result {
                Ok(appended) => {
                    response.base_offset = appended.base_offset.0;
                    response.log_append_time_ms = appended.log_append_time_ms;
                    response.log_start_offset = appended.log_start.0;
                }
                Err(RejectedAppend { error, log_start }) => {
                    response.error_code = errors::partition(&error).code();
                    if errors::has_log_start(&error) {
                        response.log_start_offset = log_start.0;
                    }
                    // Schema validation has set its own message.
                    if version >= MESSAGE_VERSION_MIN && response.error_message.is_none() {
                        response.error_message = Some(Str::from(error.to_string()));
                        response.record_errors = record_errors(&error, record_errors_left);
                        record_errors_left -= response.record_errors.len();
                    }
                    log_broker_fault(&error);
                }
            }
        }
        let partition_responses = || {
            self.response
                .responses
                .iter()
                .flat_map(|topic| &topic.partition_responses)
        };
        let first_error = partition_responses()
            .map(|response| response.error_code)
            .find(|code| *code != 0);
        if !self.expects_response {
            // Without a response, the client learns of the failure when the connection closes, and refreshes its metadata.
            return match first_error {
                None => Ok(None),
                Some(code) => Err(NoResponse::UnacknowledgedFailed(
                    ErrorCode::from_code(code).map_or("unknown error", ErrorCode::name),
                )),
            };
        }
        if version >= LEADER_VERSION_MIN
            && partition_responses()
                .any(|a| ErrorCode::from_code(a.error_code).is_some_and(is_stale_metadata_error))
        {
            self.set_current_leaders(service.advertised(&service.engine.image()));
        }
        out.respond::<ProduceRequest>(correlation_id, version, &self.response)
            .map_err(NoResponse::NotEncodable)?;
        Ok(first_error)
    }

    /// Sets the current leader of the partitions that this node does not lead (KIP-951).
    fn set_current_leaders(&mut self, advertised: AdvertisedBrokers<'_>) {
        let image = advertised.image;
        let mut leaders = Leaders::new(advertised);
        for topic in &mut self.response.responses {
            let Some(known) = image.topic_by_id(TopicId(topic.topic_id.into_bytes())) else {
                continue;
            };
            for response in &mut topic.partition_responses {
                let error = ErrorCode::from_code(response.error_code);
                let leader =
                    error.and_then(|error| leaders.for_error(error, known, response.index));
                if let Some(leader) = leader {
                    response.current_leader = LeaderIdAndEpoch {
                        leader_id: leader.id,
                        leader_epoch: leader.epoch,
                    };
                }
            }
        }
        let nodes = leaders.endpoints().into_iter().map(|node| NodeEndpoint {
            node_id: node.id,
            host: node.host,
            port: node.port,
            rack: node.rack,
        });
        self.response.node_endpoints = nodes.collect();
    }
}

/// The rejected records, if the error concerns individual records. The client may resend the others.
fn record_errors(error: &PartitionError, max: usize) -> Vec<BatchIndexAndErrorMessage> {
    let PartitionError::RefusedRecords(rejected) = error else {
        return Vec::new();
    };
    let listed = rejected.listed.iter().take(max);
    let listed = listed.map(|(number, fault)| BatchIndexAndErrorMessage {
        batch_index: *number,
        batch_index_error_message: Some(Str::from(format!("record rejected: {fault}"))),
    });
    listed.collect()
}

fn log_broker_fault(error: &PartitionError) {
    // The failure or stall of a disk is logged once, when it is detected.
    if let PartitionError::Storage(cause) = error {
        tracing::error!(%cause, "produce request failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acks_must_be_minus_one_zero_or_one() {
        assert_eq!(
            [acks(-1), acks(0), acks(1)],
            [Some(Acks::All), Some(Acks::None), Some(Acks::Leader)]
        );
        assert_eq!([acks(-2), acks(2), acks(i16::MAX)], [None; 3]);
    }

    #[test]
    fn not_leader_error_includes_the_current_leader() {
        let image = crate::handlers::common::leaders::tests::two_nodes();
        let response = |index, error: ErrorCode| PartitionProduceResponse {
            index,
            error_code: error.code(),
            ..Default::default()
        };
        let mut reply = PendingResponse {
            response: ProduceResponse {
                responses: vec![TopicProduceResponse {
                    topic_id: Uuid::from_bytes([5; 16]),
                    partition_responses: vec![
                        response(0, ErrorCode::NotLeaderOrFollower),
                        response(1, ErrorCode::NotLeaderOrFollower),
                        response(2, ErrorCode::None),
                        response(0, ErrorCode::NotLeaderOrFollower),
                    ],
                    ..Default::default()
                }],
                ..Default::default()
            },
            items: Vec::new(),
            expects_response: true,
        };
        let config = crate::config::ListenerConfig::default();
        reply.set_current_leaders(AdvertisedBrokers::new(&config, 1, &image));
        let leaders = reply.response.responses[0].partition_responses.iter();
        let leaders: Vec<i32> = leaders.map(|p| p.current_leader.leader_id).collect();
        assert_eq!(
            leaders,
            [2, -1, -1, 2],
            "only for errors, and never this node"
        );
        let nodes = &reply.response.node_endpoints;
        let node = (nodes[0].node_id, &*nodes[0].host, nodes[0].port);
        assert_eq!((nodes.len(), node), (1, (2, "host2", 9092)));
        assert_eq!(nodes[0].rack.as_deref(), Some("r"));
    }
}
