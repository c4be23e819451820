//! ShareAcknowledge: a member of a share group acknowledges the records that it acquired.

use super::acknowledgements::{PartitionAcks, acknowledge};
use super::leaders;
use crate::client_context::ClientContext;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use crate::sessions::share::{EPOCH_CLOSE, EPOCH_OPEN, advance, member};
use millrace_coord::share::types::ShareStep;
use millrace_meta::access::Operation;
use millrace_wire::share_acknowledge::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareAcknowledgedPartition,
    ShareAcknowledgedTopic,
};
use millrace_wire::{ErrorCode, Str};

impl_has_error!(ShareAcknowledgeResponse: error_code, responses.partitions.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: ShareAcknowledgeRequest,
    client: &ClientContext,
) -> ShareAcknowledgeResponse {
    match serve(service, request, client).await {
        Ok(response) => response,
        Err(error) => ShareAcknowledgeResponse {
            error_code: error.code(),
            error_message: Some(Str::from_static(error.name())),
            ..Default::default()
        },
    }
}

async fn serve(
    service: &Service,
    request: ShareAcknowledgeRequest,
    client: &ClientContext,
) -> Result<ShareAcknowledgeResponse, ErrorCode> {
    let member = member(request.group_id.as_ref(), request.member_id.as_ref())?;
    let authorizer = client.authorizer(service);
    if !authorizer.group(Operation::Read, &member.group) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    let step = match request.share_session_epoch {
        EPOCH_OPEN => return Err(ErrorCode::InvalidShareSessionEpoch),
        EPOCH_CLOSE => ShareStep::Last,
        epoch => ShareStep::Next {
            epoch,
            added: Vec::new(),
            forgotten: Vec::new(),
        },
    };
    advance(&service.engine, &member, step).await?;
    let acks = request.topics.into_iter().flat_map(|topic| {
        let id = topic.topic_id;
        topic
            .partitions
            .into_iter()
            .map(move |partition| PartitionAcks {
                topic: id,
                index: partition.partition_index,
                batches: partition.acknowledgement_batches,
            })
    });
    let acks: Vec<PartitionAcks> = acks.collect();
    let is_empty = acks.iter().all(|partition| partition.batches.is_empty());
    let mut results = acknowledge(service, &authorizer, &member, acks, request.is_renew_ack).await;
    if is_empty {
        // Kafka returns only errors then.
        results.retain(|(_, _, result)| result.is_err());
    }
    if request.share_session_epoch == EPOCH_CLOSE {
        service
            .engine
            .shares
            .close_session(&member, Vec::new())
            .await;
    }
    let mut responses: Vec<ShareAcknowledgedTopic> = Vec::new();
    for (topic, index, result) in results {
        let mut partition = ShareAcknowledgedPartition {
            partition_index: index,
            ..Default::default()
        };
        if let Err(rejection) = result {
            partition.error_code = rejection.code.code();
            partition.error_message = Some(rejection.message.into());
        }
        match responses.last_mut() {
            Some(last) if last.topic_id == topic => last.partitions.push(partition),
            Some(_) | None => responses.push(ShareAcknowledgedTopic {
                topic_id: topic,
                partitions: vec![partition],
            }),
        }
    }
    let topics = responses.iter_mut();
    let moved = topics.flat_map(
        |ShareAcknowledgedTopic {
             topic_id,
             partitions,
         }| {
            let moved = partitions
                .iter_mut()
                .filter(|p| leaders::has_leader_moved(&[p.error_code]));
            moved.map(|p| (*topic_id, p.partition_index, &mut p.current_leader))
        },
    );
    let node_endpoints = leaders::fill_leaders(service, moved);
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: service.engine.shares.lock_ms(&member.group),
        responses,
        node_endpoints,
        ..Default::default()
    })
}
