//! ShareFetch: advances a member's share session, applies its acknowledgements, then fetches the session's partitions.

use super::acknowledgements::{self, PartitionAcks, acknowledge};
use super::leaders;
use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::authorized_topics::AuthorizedTopics;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use crate::sessions::share::{EPOCH_CLOSE, EPOCH_OPEN, advance, member};
use bytes::Bytes;
use millrace_coord::share::types::{ShareFetchParams, ShareFetched, ShareMember, ShareStep};
use millrace_meta::access::Operation;
use millrace_rt as rt;
use millrace_types::{PartitionId, TopicId};
use millrace_wire::share_fetch::{
    AcquiredRecords, ShareFetchRequest, ShareFetchResponse, ShareFetchTopic, ShareFetchableTopic,
    SharePartitionData,
};
use millrace_wire::{ErrorCode, Records, Str};
use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;
use uuid::Uuid;

/// Longest wait for records, whatever the client requests.
const WAIT_MS_MAX: u64 = 300_000;

/// The most record bytes of one response. They are copied.
const BYTES_MAX: usize = 16 << 20;

/// The record bytes that a response may always have, however much others hold.
const BYTES_MIN: usize = 64 << 10;

/// The partitions of the response, by topic ID and index.
type Results = BTreeMap<(Uuid, i32), SharePartitionData>;

impl_has_error!(
    ShareFetchResponse:
    error_code,
    responses.partitions.error_code,
    responses.partitions.acknowledge_error_code
);

pub(crate) async fn handle(
    service: &Service,
    request: ShareFetchRequest,
    client: &ClientContext,
) -> ShareFetchResponse {
    match serve(service, request, client).await {
        Ok(response) => response,
        Err(error) => ShareFetchResponse {
            error_code: error.code(),
            error_message: Some(Str::from_static(error.name())),
            ..Default::default()
        },
    }
}

async fn serve(
    service: &Service,
    mut request: ShareFetchRequest,
    client: &ClientContext,
) -> Result<ShareFetchResponse, ErrorCode> {
    let member = member(request.group_id.as_ref(), request.member_id.as_ref())?;
    let authorizer = client.authorizer(service);
    if !authorizer.group(Operation::Read, &member.group) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    // These fields would keep the frame in memory during a long wait.
    (request.group_id, request.member_id) = (None, None);
    let image = service.engine.image();
    let known = AuthorizedTopics {
        image: &image,
        authorizer: &authorizer,
        operation: Operation::Read,
    };
    let mut results = Results::new();
    let (added, acks) = resolve_topics(known, mem::take(&mut request.topics), &mut results);
    let epoch = request.share_session_epoch;
    if epoch == EPOCH_OPEN && !acks.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let mut partitions = advance_session(service, client, &member, &request, added.clone()).await?;
    let renews = request.is_renew_ack;
    if !acks.is_empty() {
        for (topic, index, result) in acknowledge(service, &authorizer, &member, acks, renews).await
        {
            let partition = results.entry((topic, index)).or_default();
            if let Err(rejection) = result {
                partition.acknowledge_error_code = rejection.code.code();
                partition.acknowledge_error_message = Some(rejection.message.into());
            }
        }
    }
    if epoch == EPOCH_CLOSE {
        service.engine.shares.close_session(&member, added).await;
    }
    // A partition may have been deleted, or its ACL revoked, since it joined the session.
    partitions.retain(|id| {
        let topic = Uuid::from_bytes(id.topic.0);
        resolve(known, topic, id.index, &mut results).is_some()
    });
    // A request that renews locks fetches nothing.
    if epoch != EPOCH_CLOSE && !renews && request.max_records > 0 && !partitions.is_empty() {
        fetch(service, client, &member, &request, partitions, &mut results).await;
    }
    Ok(respond(service, &member, results))
}

/// Looks up a partition. If the member cannot read it, records the error in `results`.
fn resolve(
    known: AuthorizedTopics<'_>,
    topic: Uuid,
    index: i32,
    results: &mut Results,
) -> Option<PartitionId> {
    match acknowledgements::find(known, &topic, index) {
        Ok(id) => Some(id),
        Err(error) => {
            results.entry((topic, index)).or_default().error_code = error.code();
            None
        }
    }
}

/// Splits the topics of a request into the partitions to add to the session and the acknowledgements.
fn resolve_topics(
    known: AuthorizedTopics<'_>,
    topics: Vec<ShareFetchTopic>,
    results: &mut Results,
) -> (Vec<PartitionId>, Vec<PartitionAcks>) {
    let (mut added, mut acks) = (Vec::new(), Vec::new());
    for topic in topics {
        for partition in topic.partitions {
            let index = partition.partition_index;
            added.extend(resolve(known, topic.topic_id, index, results));
            if !partition.acknowledgement_batches.is_empty() {
                acks.push(PartitionAcks {
                    topic: topic.topic_id,
                    index,
                    batches: partition.acknowledgement_batches,
                });
            }
        }
    }
    (added, acks)
}

fn max_wait_ms(request: &ShareFetchRequest) -> u64 {
    let requested = u64::try_from(request.max_wait_ms).unwrap_or(0);
    requested.min(WAIT_MS_MAX)
}

/// Opens, continues or ends the session, according to the request's epoch. Returns the session's partitions.
async fn advance_session(
    service: &Service,
    client: &ClientContext,
    member: &ShareMember,
    request: &ShareFetchRequest,
    added: Vec<PartitionId>,
) -> Result<Vec<PartitionId>, ErrorCode> {
    let engine = &service.engine;
    let session = match request.share_session_epoch {
        EPOCH_OPEN => {
            let ids = &service.share_links;
            client.share_link.open(engine, ids, member, added).await
        }
        EPOCH_CLOSE => advance(engine, member, ShareStep::Last).await,
        epoch => {
            let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
                let id = TopicId(*topic.topic_id.as_bytes());
                let indexes = topic.partitions.iter();
                indexes.map(move |index| PartitionId::new(id, *index))
            });
            let step = ShareStep::Next {
                epoch,
                added,
                forgotten: forgotten.collect(),
            };
            advance(engine, member, step).await
        }
    };
    if matches!(session, Err(ErrorCode::ShareSessionLimitReached)) {
        // Clients retry at once, so delay the error.
        let max_wait = Duration::from_millis(max_wait_ms(request));
        let _stopping = rt::timeout(max_wait, engine.stopped()).await;
    }
    session
}

/// Acquires records of `partitions` for the member, and adds them to `results`.
async fn fetch(
    service: &Service,
    client: &ClientContext,
    member: &ShareMember,
    request: &ShareFetchRequest,
    partitions: Vec<PartitionId>,
    results: &mut Results,
) {
    let engine = &service.engine;
    let count = |number: i32| usize::try_from(number).unwrap_or(0);
    let bytes_left = engine.response_bytes_left().clamp(BYTES_MIN, BYTES_MAX);
    let bytes_max = bytes_left.min(service.config.fetch_bytes_max);
    let fetch = ShareFetchParams {
        group: member.group.clone(),
        member: member.member.clone(),
        partitions: partitions.clone(),
        max_wait_ms: max_wait_ms(request),
        max_bytes: count(request.max_bytes).min(bytes_max),
        max_records: count(request.max_records),
        strict: request.share_acquire_mode == 1,
        batch_size: count(request.batch_size),
    };
    let fetched = engine
        .shares
        .fetch_watched(&client.share_watch, fetch)
        .await;
    for (id, result) in partitions.into_iter().zip(fetched) {
        let key = (Uuid::from_bytes(id.topic.0), id.index);
        match result {
            Ok(fetched)
                if fetched.acquired.is_empty() && request.share_session_epoch != EPOCH_OPEN => {}
            Ok(fetched) => fill(results.entry(key).or_default(), fetched),
            Err(error) => {
                let partition = results.entry(key).or_default();
                partition.error_code = errors::share_partition(&error).code();
                partition.error_message = Some(error.to_string().into());
            }
        }
    }
}

/// Groups the results by topic, and names the current leader of each partition that has moved.
fn respond(service: &Service, member: &ShareMember, mut results: Results) -> ShareFetchResponse {
    let moved = results.iter_mut().filter_map(|((topic, index), p)| {
        let is_moved = leaders::has_leader_moved(&[p.error_code, p.acknowledge_error_code]);
        is_moved.then_some((*topic, *index, &mut p.current_leader))
    });
    let node_endpoints = leaders::fill_leaders(service, moved);
    let mut responses: Vec<ShareFetchableTopic> = Vec::new();
    for ((topic, index), mut partition) in results {
        partition.partition_index = index;
        if matches!(partition.records, Records::Null) {
            // Null is not allowed in these versions.
            partition.records = Records::One(Bytes::new());
        }
        match responses.last_mut() {
            Some(last) if last.topic_id == topic => last.partitions.push(partition),
            Some(_) | None => responses.push(ShareFetchableTopic {
                topic_id: topic,
                partitions: vec![partition],
            }),
        }
    }
    ShareFetchResponse {
        acquisition_lock_timeout_ms: service.engine.shares.lock_ms(&member.group),
        responses,
        node_endpoints,
        ..Default::default()
    }
}

fn fill(partition: &mut SharePartitionData, fetched: ShareFetched) {
    partition.records = Records::One(fetched.records);
    let acquired = fetched.acquired.iter().map(|run| AcquiredRecords {
        first_offset: run.first.0,
        last_offset: run.last.0,
        delivery_count: run.delivery_count,
    });
    partition.acquired_records = acquired.collect();
}
