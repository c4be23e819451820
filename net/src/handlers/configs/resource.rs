//! Resolves and authorizes config resources: topics, brokers, groups and client metrics. For loggers, see `broker_loggers`.

use crate::advertised::AdvertisedBrokers;
use crate::authorizer::Authorizer;
use crate::handlers::common::rejection::Rejection;
use millrace_meta::access::Operation;
use millrace_meta::{Command, ConfigEdit, Image, Topic};
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use millrace_wire::config_codes::resource;
use std::sync::Arc;

/// A resource whose settings are shown or changed.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ConfigResource {
    Topic(Arc<Topic>),
    /// This node's own settings.
    ThisNode,
    /// The dynamic settings of another node.
    OtherNode(NodeId),
    /// The settings of all nodes.
    AllNodes,
    /// A group, which may not exist yet.
    Group(String),
    /// A subscription to clients' metrics, which are never collected.
    ClientMetrics,
}

impl ConfigResource {
    /// Finds a resource by its Kafka type and name.
    pub(crate) fn find(
        advertised: &AdvertisedBrokers<'_>,
        kind: i8,
        name: &str,
    ) -> Result<ConfigResource, Rejection> {
        let image = advertised.image;
        match kind {
            resource::TOPIC => {
                let known = image.topic(name).cloned().map(ConfigResource::Topic);
                known.ok_or_else(|| Rejection::missing_topic(name))
            }
            resource::BROKER if name.is_empty() => Ok(ConfigResource::AllNodes),
            resource::BROKER if node_named(advertised, name) == Some(image.node_id) => {
                Ok(ConfigResource::ThisNode)
            }
            resource::BROKER => Err(Rejection::new(
                ErrorCode::InvalidRequest,
                format!(
                    "Unexpected broker id, expected {} or empty string, but received {name}",
                    advertised.local_broker_ids()
                ),
            )),
            resource::GROUP if name.is_empty() => Err(Rejection::new(
                ErrorCode::InvalidRequest,
                "Default group resources are not allowed.",
            )),
            resource::GROUP => Ok(ConfigResource::Group(name.to_owned())),
            resource::CLIENT_METRICS if name.is_empty() => Err(Rejection::new(
                ErrorCode::InvalidRequest,
                "Client metrics subscription name must not be empty",
            )),
            resource::CLIENT_METRICS => Ok(ConfigResource::ClientMetrics),
            other => Err(Rejection::new(
                ErrorCode::InvalidRequest,
                format!("Unknown resource type {other}"),
            )),
        }
    }

    /// Like [`ConfigResource::find`], but also accepts other nodes: with `--bootstrap-controller`, Kafka's tools send the changes of
    /// every broker to the active controller.
    pub(crate) fn find_to_alter(
        advertised: &AdvertisedBrokers<'_>,
        kind: i8,
        name: &str,
    ) -> Result<ConfigResource, Rejection> {
        let image = advertised.image;
        let is_other = |node: &NodeId| *node != image.node_id && image.broker(*node).is_some();
        match node_named(advertised, name).filter(is_other) {
            Some(node) if kind == resource::BROKER => Ok(ConfigResource::OtherNode(node)),
            Some(_) | None => ConfigResource::find(advertised, kind, name),
        }
    }

    /// The command that changes the settings, or `None` if nothing is to change.
    pub(crate) fn edit(
        &self,
        image: &Image,
        edit: ConfigEdit,
    ) -> Result<Option<Command>, Rejection> {
        Ok(Some(match self {
            ConfigResource::Topic(topic) => Command::SetTopicConfig { id: topic.id, edit },
            ConfigResource::ThisNode => Command::SetBrokerConfig {
                node: Some(image.node_id),
                edit,
            },
            ConfigResource::OtherNode(node) => Command::SetBrokerConfig {
                node: Some(*node),
                edit,
            },
            ConfigResource::AllNodes => Command::SetBrokerConfig { node: None, edit },
            ConfigResource::Group(group) => Command::SetGroupConfig {
                group: group.clone(),
                edit,
            },
            ConfigResource::ClientMetrics if edit.given().next().is_none() => return Ok(None),
            ConfigResource::ClientMetrics => {
                return Err(Rejection::new(
                    ErrorCode::InvalidRequest,
                    "Millrace does not collect client metrics, so this subscription would have no effect.",
                ));
            }
        }))
    }
}

/// Checks that a client may do this with the settings of a resource.
///
/// # Errors
/// It may not. Whether the resource exists makes no difference.
pub(crate) fn authorize(
    authorizer: &Authorizer,
    operation: Operation,
    kind: i8,
    name: &str,
) -> Result<(), Rejection> {
    let (may, rejection): (bool, fn() -> Rejection) = match kind {
        resource::TOPIC => (authorizer.topic(operation, name), Rejection::topic_denied),
        resource::GROUP => (authorizer.group(operation, name), Rejection::group_denied),
        resource::BROKER | resource::BROKER_LOGGER | resource::CLIENT_METRICS => {
            (authorizer.cluster(operation), Rejection::cluster_denied)
        }
        // There is no such type, which is an error of its own.
        i8::MIN..=i8::MAX => return Ok(()),
    };
    if may { Ok(()) } else { Err(rejection()) }
}

/// The node that a broker resource names.
pub(crate) fn node_named(advertised: &AdvertisedBrokers<'_>, name: &str) -> Option<NodeId> {
    name.parse().ok().map(|id| advertised.node(id))
}
