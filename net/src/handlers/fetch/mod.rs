//! Fetch: resolves the partitions from the request or its fetch session, reads them from the engine, and encodes the response.
//!
//! The response lists partitions in request order, followed by unknown and unauthorized ones. An incremental response has only the
//! partitions that changed. Records are not copied, except for short runs.

mod encode;
mod read_replica;

use crate::advertised::Endpoint;
use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::leaders::{Leaders, is_stale_metadata_error};
use crate::handlers::common::partitions::has_partition;
use crate::handlers::common::response::NoResponse;
use crate::send_buffer::SendBuffer;
use crate::service::Service;
use crate::sessions::fetch::FetchContext;
use crate::topic_ref::TopicRef;
use encode::{
    ResponseHead, ResponsePartition, ResponseTopic, SESSION_VERSION_MIN, encode, no_data,
};
use futures_lite::future::or;
use millrace_engine::api::FetchWatch;
use millrace_meta::access::Operation;
use millrace_meta::{Image, Topic};
use millrace_rt::{self as rt, Class};
use millrace_storage::requests::{FetchItem, FetchOptions, FetchResult};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use millrace_wire::fetch::{FetchPartition, FetchRequest};
use millrace_wire::{ApiKey, ErrorCode};
use read_replica::RackedConsumer;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// First version that returns the current leader to clients with stale metadata (KIP-951).
const LEADER_VERSION_MIN: i16 = 16;

/// Upper bound on the request's `max_wait_ms`.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// One partition of the response, before the engine has read it.
struct Row {
    /// Index into `topics`.
    topic: u32,
    partition: i32,
    /// The partition's slot in the fetch session.
    slot: u32,
    /// An error known before the read. Rows without one take the engine's results, in order.
    error: Option<ErrorCode>,
    /// The follower that the consumer is sent to, if this leader confirms the fetch offset, and that offset.
    redirect: Option<(NodeId, Offset)>,
}

/// The part of the response that is known before the engine has read the records.
pub(crate) struct PendingResponse {
    /// If positive, the response has no records.
    throttle_ms: i32,
    context: FetchContext,
    topics: Vec<ResponseTopic>,
    rows: Vec<Row>,
}

/// The engine's results; `None` if the connection closed first.
pub(crate) type FetchResults = Option<Vec<FetchResult>>;

type ResultsFuture = Pin<Box<dyn Future<Output = FetchResults>>>;

/// Record bytes that a fetch is always allowed, so that slow consumers holding response memory slow others down but never starve them.
const RESPONSE_BYTES_MIN: usize = 64 << 10;

/// The size limit of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResponseLimit {
    /// Record bytes. The first batch may exceed this.
    pub(crate) bytes: usize,
    /// Response memory is nearly exhausted, so `bytes` may exceed the free memory.
    pub(crate) under_pressure: bool,
}

/// The most record bytes that the response to a request may hold.
pub(crate) fn response_bytes_max(service: &Service, request: &FetchRequest) -> ResponseLimit {
    let left = service.engine.response_bytes_left();
    response_limit(request.max_bytes, service.config.fetch_bytes_max, left)
}

fn response_limit(requested: i32, configured: usize, left: usize) -> ResponseLimit {
    let most = configured.min(left.max(RESPONSE_BYTES_MIN));
    ResponseLimit {
        bytes: usize::try_from(requested).unwrap_or(0).min(most),
        under_pressure: left < RESPONSE_BYTES_MIN,
    }
}

/// Starts reading at most `max_bytes` of records. Returns the future of the results, and the response that they complete.
pub(crate) fn start(
    service: &Rc<Service>,
    client: &ClientContext,
    request: FetchRequest,
    version: i16,
    max_bytes: usize,
) -> (ResultsFuture, PendingResponse) {
    let image = service.engine.image();
    let authorizer = client.authorizer_for(&image);
    let throttle_ms = client.quotas.throttle_time_ms();
    let context = fetch_context(service, client, &request, version, &image);
    let consumer = RackedConsumer::of(service, &image, &request.rack_id);
    let watch = if consumer.is_some() {
        &client.follower_fetch_watch
    } else {
        &client.fetch_watch
    };
    let mut builder = FetchBuilder::new(image, authorizer, is_from_follower(&request), consumer);
    match context {
        _ if throttle_ms > 0 => {}
        FetchContext::Error(_) => {}
        FetchContext::Sessionless => {
            for topic in &request.topics {
                let topic_ref = TopicRef::of(&topic.topic, &topic.topic_id, version);
                for partition in &topic.partitions {
                    builder.add(topic_ref, partition, 0);
                }
            }
        }
        FetchContext::Full(id) | FetchContext::Incremental(id) => {
            let sessions = service.fetch_sessions.borrow();
            for (slot, cached) in sessions.partitions(id) {
                builder.add(cached.topic(), &cached.request, slot);
            }
        }
    }
    let FetchBuilder {
        items,
        topics,
        rows,
        ..
    } = builder;
    let owners = items
        .iter()
        .map(|item| service.engine.owner(item.partition));
    client.record_owners(service, ApiKey::Fetch, owners);
    let redirects = rows.iter().any(|row| row.redirect.is_some());
    let reply = PendingResponse {
        throttle_ms,
        context,
        topics,
        rows,
    };
    if items.is_empty() {
        // With nothing to read there is nothing to wait for.
        return (Box::pin(std::future::ready(Some(Vec::new()))), reply);
    }
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(WAIT_MAX);
    let options = FetchOptions {
        max_wait: if redirects { Duration::ZERO } else { wait },
        // Only a first batch may exceed `max_bytes`, so there is no point in waiting for more.
        min_bytes: usize::try_from(request.min_bytes)
            .unwrap_or(0)
            .min(max_bytes),
        max_bytes,
        read_committed: request.isolation_level == 1,
    };
    let read = read(service.clone(), watch.clone(), items, options);
    let ended = client.ended();
    let task = rt::spawn_joined(
        Class::Network,
        or(async { Some(read.await) }, async {
            ended.await;
            None
        }),
    );
    (Box::pin(async { task.outcome().await.flatten() }), reply)
}

/// Opens, updates or closes the request's fetch session, and returns the kind of response to send.
fn fetch_context(
    service: &Service,
    client: &ClientContext,
    request: &FetchRequest,
    version: i16,
    image: &Image,
) -> FetchContext {
    let is_foreign_session = request.session_epoch > 0
        && client.fetch_session.get() != Some(request.session_id)
        && image.judges(&client.authenticator.principal());
    if version < SESSION_VERSION_MIN {
        return FetchContext::Sessionless;
    }
    if is_foreign_session {
        // The response would reveal the session's partitions, which this client may not be authorized to see.
        return FetchContext::Error(ErrorCode::FetchSessionIdNotFound);
    }
    let now = rt::now();
    let context = service
        .fetch_sessions
        .borrow_mut()
        .begin(request, version, now);
    service.charge_fetch_sessions();
    let mut sessions = service.fetch_sessions.borrow_mut();
    let (FetchContext::Full(id) | FetchContext::Incremental(id)) = context else {
        return context;
    };
    let before = client.fetch_session.replace(Some(id));
    if let Some(other) = before.filter(|other| *other != id) {
        sessions.remove(other);
    }
    if matches!(context, FetchContext::Full(_)) && !client.quotas.throttle_time().is_zero() {
        // A throttled full response has no partitions, so it must not open a session.
        sessions.remove(id);
        client.fetch_session.set(None);
        return FetchContext::Sessionless;
    }
    context
}

/// Reads the records. Stops waiting and returns the available records if other requests need this request's memory.
async fn read(
    service: Rc<Service>,
    watch: FetchWatch,
    items: Vec<FetchItem>,
    options: FetchOptions,
) -> Vec<FetchResult> {
    let partitions = &service.engine.partitions;
    let waiting = partitions.fetch_watched(&watch, items.clone(), options);
    let complete_early = service.complete_fetches.notified();
    let found = or(async { Some(waiting.await) }, async {
        complete_early.await;
        None
    });
    match found.await {
        Some(found) => found,
        None => {
            let at_once = FetchOptions {
                max_wait: Duration::ZERO,
                ..options
            };
            partitions.fetch_watched(&watch, items, at_once).await
        }
    }
}

/// Whether the request is from a follower rather than a consumer.
fn is_from_follower(request: &FetchRequest) -> bool {
    request.replica_id >= 0 || request.replica_state.replica_id >= 0
}

/// Collects the rows of a response and the items for the engine to read.
struct FetchBuilder {
    image: Arc<Image>,
    authorizer: Authorizer,
    /// The request is from a follower. Nodes do not replicate through Fetch, so it cannot be a replica of these partitions.
    from_follower: bool,
    /// Whether the client is authorized to read the last topic in `topics`.
    may_read: bool,
    consumer: Option<RackedConsumer>,
    topics: Vec<ResponseTopic>,
    rows: Vec<Row>,
    items: Vec<FetchItem>,
}

impl FetchBuilder {
    fn new(
        image: Arc<Image>,
        authorizer: Authorizer,
        from_follower: bool,
        consumer: Option<RackedConsumer>,
    ) -> FetchBuilder {
        FetchBuilder {
            image,
            authorizer,
            from_follower,
            may_read: false,
            consumer,
            topics: Vec::new(),
            rows: Vec::new(),
            items: Vec::new(),
        }
    }

    fn add(&mut self, topic_ref: TopicRef<'_>, request: &FetchPartition, slot: u32) {
        // Partitions of one topic are usually adjacent, and then share one lookup.
        if self.topics.last().is_none_or(|last| !last.is(topic_ref)) {
            let topic_meta = match topic_ref {
                TopicRef::Name(name) => self.image.topic(name),
                TopicRef::Id(id) => self.image.topic_by_id(id),
            };
            self.may_read = match (topic_ref, topic_meta) {
                _ if self.from_follower => self.authorizer.cluster(Operation::ClusterAction),
                (_, Some(topic)) => self.authorizer.topic(Operation::Read, &topic.name),
                (TopicRef::Name(name), None) => self.authorizer.topic(Operation::Read, name),
                // An unknown topic ID has no name to authorize.
                (TopicRef::Id(_), None) => true,
            };
            self.topics.push(match topic_meta {
                Some(topic) => ResponseTopic::Known(topic.clone()),
                None => ResponseTopic::Unknown(topic_ref.into()),
            });
        }
        let found = match self.topics.last().expect("just pushed") {
            _ if !self.may_read => Err(ErrorCode::TopicAuthorizationFailed),
            ResponseTopic::Unknown(_) => Err(ResponseTopic::unknown(topic_ref)),
            ResponseTopic::Known(topic) => has_partition(topic, request.partition)
                .then_some(topic.id)
                .ok_or(ErrorCode::UnknownTopicOrPartition),
        };
        let mut redirect = None;
        let error = match found {
            Err(error) => Some(error),
            Ok(_) if self.from_follower => Some(ErrorCode::NotLeaderOrFollower),
            Ok(topic) => {
                let partition = PartitionId::new(topic, request.partition);
                let follower = self.consumer.as_ref().and_then(|consumer| {
                    consumer.preferred_follower(
                        &self.image,
                        partition,
                        self.image.partition(partition)?,
                        Offset(request.fetch_offset),
                    )
                });
                redirect = follower.map(|node| (node, Offset(request.fetch_offset)));
                let max_bytes = usize::try_from(request.partition_max_bytes).ok();
                self.items.push(FetchItem {
                    partition,
                    offset: Offset(request.fetch_offset),
                    max_bytes: max_bytes.filter(|_| redirect.is_none()).unwrap_or(0),
                    current_leader_epoch: LeaderEpoch(request.current_leader_epoch),
                    last_fetched_epoch: LeaderEpoch(request.last_fetched_epoch),
                });
                None
            }
        };
        let topic = self.topics.len() as u32 - 1;
        self.rows.push(Row {
            topic,
            partition: request.partition,
            slot,
            error,
            redirect,
        });
    }
}

impl PendingResponse {
    pub(crate) fn is_throttled(&self) -> bool {
        self.throttle_ms > 0
    }

    /// Writes the response. Returns its first error code.
    pub(crate) fn encode(
        self,
        found: FetchResults,
        service: &Service,
        correlation_id: i32,
        version: i16,
        out: &mut SendBuffer,
    ) -> Result<Option<i16>, NoResponse> {
        let PendingResponse {
            throttle_ms,
            context,
            topics,
            rows,
        } = self;
        let mut results = found.into_iter().flatten();
        let mut responses = Vec::with_capacity(rows.len());
        let mut missing = Vec::new();
        for Row {
            topic,
            partition,
            slot,
            error,
            redirect,
        } in rows
        {
            let exists = error.is_none_or(|error| error == ErrorCode::NotLeaderOrFollower);
            let (error, fetched) = match error {
                Some(error) => (error, no_data()),
                None => match results.next() {
                    Some(Ok(fetched)) => (ErrorCode::None, fetched),
                    Some(Err(error)) => (errors::partition(&error), no_data()),
                    // The connection closed during the read, so no client sees this.
                    None => (ErrorCode::UnknownServerError, no_data()),
                },
            };
            let mut response = ResponsePartition {
                topic,
                partition,
                slot,
                error,
                leader: None,
                preferred_read_replica: None,
                fetched,
            };
            if let Some((node, offset)) = redirect {
                redirect_to_follower(service, &topics, &mut response, node, offset);
            }
            if exists {
                responses.push(response);
            } else {
                // Kafka returns an empty list here, and null if a read fails.
                response.fetched.aborted = Some(Vec::new());
                missing.push(response);
            }
        }
        // Kafka reports unknown topic IDs first.
        missing.sort_by_key(|response| response.error != ErrorCode::UnknownTopicId);
        responses.append(&mut missing);
        assert!(results.next().is_none(), "one result per row without error");
        let first_error = |responses: &[ResponsePartition]| {
            responses
                .iter()
                .map(|response| response.error)
                .find(|error| error.is_error())
        };
        let mut failed = first_error(&responses);
        if failed.is_some() && matches!(context, FetchContext::Incremental(_)) {
            defer_leader_changes(service, &topics, &mut responses);
            failed = first_error(&responses);
        }
        let (error, session) = match context {
            FetchContext::Error(error) => (error, 0),
            FetchContext::Sessionless => (ErrorCode::None, 0),
            FetchContext::Full(id) | FetchContext::Incremental(id) => {
                update_session(
                    service,
                    id,
                    matches!(context, FetchContext::Full(_)),
                    &mut responses,
                );
                (ErrorCode::None, id)
            }
        };
        let nodes = if version >= LEADER_VERSION_MIN {
            set_current_leaders(service, &topics, &mut responses)
        } else {
            Vec::new()
        };
        let head = ResponseHead {
            throttle_ms,
            error,
            session,
            topics: &topics,
            nodes: &nodes,
        };
        encode(out, correlation_id, version, head, responses).map_err(NoResponse::NotEncodable)?;
        Ok(error
            .is_error()
            .then_some(error)
            .or(failed)
            .map(ErrorCode::code))
    }
}

/// Names a follower instead of returning records. The leader keeps every fetch that a follower would send back.
fn redirect_to_follower(
    service: &Service,
    topics: &[ResponseTopic],
    response: &mut ResponsePartition,
    node: NodeId,
    offset: Offset,
) {
    let fetched = &mut response.fetched;
    let is_valid = !response.error.is_error()
        && fetched.diverging.is_none()
        && offset <= fetched.high_watermark;
    if let (ResponseTopic::Known(topic), true) = (&topics[response.topic as usize], is_valid) {
        fetched.records.clear();
        fetched.aborted.iter_mut().for_each(Vec::clear);
        let partition = PartitionId::new(topic.id, response.partition);
        response.preferred_read_replica = Some(
            service
                .advertised(&service.engine.image())
                .broker_id(node, partition),
        );
    }
}

/// Omits the partitions whose leadership moved while the fetch waited. The session's next fetch gets the error.
///
/// A Java consumer that learns of a new leader must revalidate its position on its next poll, and does not commit that position if it
/// closes first. Only a consumer that still polls sends another fetch.
fn defer_leader_changes(
    service: &Service,
    topics: &[ResponseTopic],
    responses: &mut Vec<ResponsePartition>,
) {
    let image = service.engine.image();
    responses.retain(|response| {
        let ResponseTopic::Known(before) = &topics[response.topic as usize] else {
            return true;
        };
        let leads = |topic: &Topic| {
            let partition = topic.partitions.get(response.partition as usize);
            partition.is_some_and(|partition| partition.leader == image.node_id)
        };
        let has_moved = || image.topic_by_id(before.id).is_some_and(|now| !leads(now));
        !(is_stale_metadata_error(response.error) && leads(before) && has_moved())
    });
}

/// Sets the current leader of the partitions for which the client has stale metadata. Returns the leaders' endpoints.
fn set_current_leaders(
    service: &Service,
    topics: &[ResponseTopic],
    responses: &mut [ResponsePartition],
) -> Vec<Endpoint> {
    if !responses.iter().any(|a| is_stale_metadata_error(a.error)) {
        return Vec::new();
    }
    let image = service.engine.image();
    let mut leaders = Leaders::new(service.advertised(&image));
    for response in responses {
        let ResponseTopic::Known(topic) = &topics[response.topic as usize] else {
            continue;
        };
        // Use the latest image: the error means that the leader changed.
        if let Some(topic) = image.topic_by_id(topic.id) {
            response.leader = leaders.for_error(response.error, topic, response.partition);
        }
    }
    leaders.endpoints()
}

/// Updates the fetch session and, unless `is_full`, removes the unchanged partitions from the response.
fn update_session(
    service: &Service,
    session: i32,
    is_full: bool,
    responses: &mut Vec<ResponsePartition>,
) {
    let mut sessions = service.fetch_sessions.borrow_mut();
    let with_data: Vec<u32> = responses
        .iter()
        .filter(|a| a.has_data())
        .map(|a| a.slot)
        .collect();
    responses.retain(|response| {
        let sent = (!response.error.is_error())
            .then_some((response.fetched.high_watermark, response.fetched.log_start));
        let changed = sessions.record_sent(session, response.slot, sent);
        let redirects =
            response.fetched.diverging.is_some() || response.preferred_read_replica.is_some();
        is_full || changed || response.has_data() || redirects
    });
    if !with_data.is_empty() {
        let mut sorted = with_data;
        sorted.sort_unstable();
        sessions.rotate(session, |slot| sorted.binary_search(&slot).is_ok());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn max_bytes_is_capped_by_config_and_free_memory() {
        let unpressured = |requested| {
            let allowed = response_limit(requested, 1000, 1 << 30);
            assert!(!allowed.under_pressure);
            allowed.bytes
        };
        assert_eq!(
            [
                unpressured(-5),
                unpressured(0),
                unpressured(999),
                unpressured(i32::MAX)
            ],
            [0, 0, 999, 1000]
        );
        let little = |requested, left| {
            let allowed = response_limit(requested, 1 << 30, left);
            (allowed.bytes, allowed.under_pressure)
        };
        assert_eq!(little(i32::MAX, 1 << 20), (1 << 20, false));
        assert_eq!(little(i32::MAX, 0), (RESPONSE_BYTES_MIN, true));
        assert_eq!(little(10, 0), (10, true));
    }
}
