//! DeleteTopics: deletes topics by name or ID.

use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::handlers::common::change::change_metadata_as;
use crate::handlers::common::items::{for_each, occurrences};
use crate::handlers::common::rejection::{Rejection, error_fields};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::access::Operation;
use millrace_meta::{Command, Image, Topic};
use millrace_types::TopicId;
use millrace_wire::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::HashSet;
use std::sync::Arc;
use uuid::Uuid;

/// First version that can name topics by id.
const ID_VERSION_MIN: i16 = 6;
/// First version whose clients know that a quota can reject them.
const QUOTA_VERSION_MIN: i16 = 5;
/// First version with an error for brokers on which deletion is disabled.
const DISABLED_VERSION_MIN: i16 = 3;

impl_has_error!(DeleteTopicsResponse: responses.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DeleteTopicsRequest,
    version: i16,
    client: &ClientContext,
) -> DeleteTopicsResponse {
    let requested = if version >= ID_VERSION_MIN {
        request.topics
    } else {
        let by_name = |name| DeleteTopicState {
            name: Some(name),
            topic_id: Uuid::nil(),
        };
        request.topic_names.into_iter().map(by_name).collect()
    };
    let image = service.engine.image();
    let authorizer = client.authorizer_for(&image);
    let may_delete_all = authorizer.allows_cluster(Operation::Delete);
    let disabled = (!image.broker_config.delete_topic_enable).then(|| {
        let code = if version >= DISABLED_VERSION_MIN {
            ErrorCode::TopicDeletionDisabled
        } else {
            ErrorCode::InvalidRequest
        };
        Rejection::new(code, "Topic deletion is disabled.")
    });
    let found: Vec<Result<Arc<Topic>, Rejection>> = requested
        .iter()
        .map(|requested| match &disabled {
            Some(rejection) => Err(rejection.clone()),
            None => find(&image, &authorizer, may_delete_all, requested),
        })
        .collect();
    let counts = occurrences(found.iter().flatten().map(|topic| topic.id));
    let by_name = requested
        .iter()
        .zip(&found)
        .filter(|(a, _)| a.name.is_some());
    let named = occurrences(by_name.flat_map(|(_, found)| found).map(|topic| topic.id));
    // Named once by name and once by id: the result by name is for both.
    let is_both = |topic: &Topic| counts[&topic.id] == 2 && named.get(&topic.id) == Some(&1);
    let mut seen = HashSet::new();
    let work = requested
        .into_iter()
        .zip(found)
        .filter(|(requested, found)| {
            let is_told = requested.name.is_some() || !found.as_deref().is_ok_and(is_both);
            is_told && seen.insert((requested.name.clone(), requested.topic_id))
        });
    let one = |(mut requested, found): (DeleteTopicState, Result<Arc<Topic>, Rejection>)| {
        let found = found.and_then(|topic| {
            let why = match counts[&topic.id] {
                1 => return Ok(topic),
                _ if is_both(&topic) => {
                    requested.topic_id = Uuid::from_bytes(topic.id.0);
                    "The topic is specified both by name and by ID."
                }
                _ => "Duplicate topic name or id.",
            };
            Err(Rejection::new(ErrorCode::InvalidRequest, why))
        });
        let found = found.and_then(|topic| {
            let count = topic.partitions.len();
            let knows_quotas = version >= QUOTA_VERSION_MIN;
            client.quotas.record_mutations(count, knows_quotas)?;
            Ok(topic)
        });
        delete(service, client, requested, found)
    };
    let mut responses = for_each(work.collect::<Vec<_>>(), one).await;
    let not_allowed = ErrorCode::TopicAuthorizationFailed.code();
    let nameless = |one: &&mut DeletableTopicResult| one.name.is_none();
    let rejected = responses.iter_mut().filter(nameless);
    for rejected in rejected.filter(|one| one.error_code == not_allowed) {
        // A client that may not delete a topic may still know its name.
        let topic = image.topic_by_id(TopicId(rejected.topic_id.into_bytes()));
        let seen = topic.filter(|topic| authorizer.can_describe_topic(&topic.name));
        rejected.name = seen.map(|topic| Str::from(topic.name.clone()));
    }
    DeleteTopicsResponse {
        responses,
        ..Default::default()
    }
}

fn find(
    image: &Image,
    authorizer: &Authorizer,
    may_delete_all: bool,
    requested: &DeleteTopicState,
) -> Result<Arc<Topic>, Rejection> {
    let may_delete = |name: &str| may_delete_all || authorizer.topic(Operation::Delete, name);
    let id = TopicId(requested.topic_id.into_bytes());
    match (&requested.name, id.is_nil()) {
        (Some(_), false) => Err(Rejection::new(
            ErrorCode::InvalidRequest,
            "Specify either a topic name or a topic ID, not both.",
        )),
        (None, true) => Err(Rejection::new(
            ErrorCode::InvalidRequest,
            "Neither a topic name nor a topic ID was specified.",
        )),
        (Some(name), true) if !may_delete_all && !authorizer.topic(Operation::Describe, name) => {
            Err(Rejection::topic_denied())
        }
        (Some(name), true) => match image.topic(name) {
            Some(_) if !may_delete(name) => Err(Rejection::topic_denied()),
            Some(topic) => Ok(topic.clone()),
            None => Err(Rejection::unknown_topic()),
        },
        (None, false) => match image.topic_by_id(id) {
            Some(topic) if may_delete(&topic.name) => Ok(topic.clone()),
            Some(_) => Err(Rejection::topic_denied()),
            None => Err(Rejection::new(
                ErrorCode::UnknownTopicId,
                "This server does not host this topic ID.",
            )),
        },
    }
}

async fn delete(
    service: &Service,
    client: &ClientContext,
    requested: DeleteTopicState,
    found: Result<Arc<Topic>, Rejection>,
) -> DeletableTopicResult {
    let topic = found.as_ref().ok().cloned();
    let result = match found {
        Ok(topic) => {
            let command = Command::DeleteTopic { id: topic.id };
            change_metadata_as(service, Some(client), command, false).await
        }
        Err(rejection) => Err(rejection),
    };
    let name = requested
        .name
        .or_else(|| topic.as_ref().map(|topic| Str::from(topic.name.clone())));
    let topic_id = topic.map_or(requested.topic_id, |topic| Uuid::from_bytes(topic.id.0));
    let (error_code, error_message) = error_fields(result.err());
    DeletableTopicResult {
        name,
        topic_id,
        error_code,
        error_message,
    }
}
