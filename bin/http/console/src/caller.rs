//! The authenticated user of an API request: checks ACLs, and sends Kafka requests in that user's name.

use super::Api;
use super::session::Identity;
use axum::http::StatusCode;
use millrace_engine::api::Blob;
use millrace_http_monitor::Monitor;
use millrace_http_monitor::kafka::Envelope;
use millrace_http_server::error::{ApiError, ApiResult};
use millrace_meta::access::acls::CLUSTER_NAME;
use millrace_meta::access::{Operation, Requester, Resource};
use millrace_meta::{Image, Topic};
use millrace_registry::Access;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_wire::Request;
use millrace_wire::frame::{SIZE_PREFIX_BYTES, decode_response, encode_request};
use std::net::IpAddr;
use std::sync::Arc;

pub const CLUSTER: (Resource, &str) = (Resource::Cluster, CLUSTER_NAME);
const CLIENT_ID: &str = "millrace-console";

#[derive(Clone)]
pub struct Caller {
    pub api: Arc<Api>,
    pub monitor: Arc<Monitor>,
    pub image: Arc<Image>,
    pub identity: Identity,
    pub address: IpAddr,
    principal: String,
}

impl Caller {
    pub fn new(
        api: Arc<Api>,
        image: Arc<Image>,
        identity: Identity,
        address: IpAddr,
    ) -> ApiResult<Caller> {
        api.sessions.check_valid(&identity, &image)?;
        let principal = format!("User:{}", identity.user().unwrap_or("ANONYMOUS"));
        Ok(Caller {
            monitor: api.monitor.clone(),
            api,
            image,
            identity,
            address,
            principal,
        })
    }

    pub fn access(&self) -> Access {
        Access {
            image: self.image.clone(),
            principal: self.principal.clone(),
            address: self.address,
        }
    }

    pub fn user(&self) -> &str {
        &self.principal["User:".len()..]
    }

    /// Takes the current metadata, so that a long response ends with its session or its ACLs.
    pub async fn refresh(&mut self) -> ApiResult<()> {
        self.image = self.monitor.image().await?;
        self.api.sessions.check_valid(&self.identity, &self.image)
    }

    pub fn allows(&self, operation: Operation, resource: (Resource, &str)) -> bool {
        self.image.allows(
            Requester {
                principal: &self.principal,
                address: self.address,
            },
            operation,
            resource,
        )
    }

    pub fn allowed(&self, resource: (Resource, &str), operations: &[Operation]) -> Vec<Operation> {
        operations
            .iter()
            .copied()
            .filter(|operation| self.allows(*operation, resource))
            .collect()
    }

    pub fn sees_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, (Resource::Topic, name))
    }

    pub fn require(&self, operation: Operation, resource: (Resource, &str)) -> ApiResult<()> {
        Ok(self.access().require(operation, resource)?)
    }

    /// Authorizes first, so that the error does not reveal whether the topic exists.
    pub async fn topic(&mut self, name: &str, operation: Operation) -> ApiResult<Arc<Topic>> {
        self.require(operation, (Resource::Topic, name))?;
        if self.image.topic(name).is_none() {
            self.image = self.monitor.catch_up().await?;
        }
        self.image
            .topic(name)
            .cloned()
            .ok_or_else(|| ApiError::not_found(format!("topic {name} does not exist")))
    }

    pub fn leader(&self, id: PartitionId) -> ApiResult<NodeId> {
        let name = || self.image.partition_name(id);
        let meta = self
            .image
            .partition(id)
            .ok_or_else(|| ApiError::not_found(format!("partition {} does not exist", name())))?;
        let offline = || {
            ApiError::unavailable(format!(
                "partition {} has no leader; start one of the nodes {:?}",
                name(),
                meta.replicas
            ))
        };
        meta.leader_node().ok_or_else(offline)
    }

    /// Sends a Kafka request to a node, whose handler authorizes it.
    pub async fn kafka<R: Request>(
        &self,
        node: NodeId,
        request: R,
        version: i16,
    ) -> ApiResult<R::Response> {
        let frame = encode_request(0, Some(CLIENT_ID.into()), &request, version);
        let frame = frame
            .map_err(|error| ApiError::invalid(format!("cannot encode {}: {error}", R::KEY)))?;
        let envelope = Envelope {
            user: self.user().to_owned(),
            address: self.address,
            frame: Blob(frame.slice(SIZE_PREFIX_BYTES..)),
        };
        let response = decode_response::<R>(self.monitor.call(node, envelope).await?.0, 0, version);
        response.map_err(|error| {
            ApiError::new(
                StatusCode::BAD_GATEWAY,
                format!(
                    "cannot decode the {} response of node {node}: {error}",
                    R::KEY
                ),
            )
        })
    }
}
