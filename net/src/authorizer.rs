//! Authorizes a client's operations against the ACLs of one metadata image.
//!
//! If authorization is disabled, everything is allowed, as in Kafka.

use crate::acl_codes::resource_name;
use crate::audit::{Entry, Field, Outcome};
use millrace_meta::Image;
use millrace_meta::access::acls::CLUSTER_NAME;
use millrace_meta::access::{Operation, Requester, Resource};
use std::net::IpAddr;
use std::sync::Arc;

/// Authorizes the operations of one client.
pub(crate) struct Authorizer {
    /// `None` if the client is allowed everything.
    context: Option<AclContext>,
}

/// A client's identity, and the image whose ACLs apply to it.
struct AclContext {
    image: Arc<Image>,
    principal: Arc<str>,
    address: IpAddr,
    logs_denials: bool,
}

impl AclContext {
    fn requester(&self) -> Requester<'_> {
        Requester {
            principal: &self.principal,
            address: self.address,
        }
    }

    #[cold]
    fn log_denial(&self, operation: Operation, (resource, name): (Resource, &str)) {
        if self.logs_denials {
            Entry::new(Outcome::Denied, self.address)
                .with(Field::Principal, &*self.principal)
                .with(Field::Operation, format!("{operation:?}"))
                .resource(resource_name(resource), name)
                .log();
        }
    }
}

impl Authorizer {
    /// For superusers, and for all clients while authorization is disabled.
    pub(crate) const ALLOW_ALL: Authorizer = Authorizer { context: None };

    pub(crate) fn new(
        image: Arc<Image>,
        principal: Arc<str>,
        address: IpAddr,
        logs_denials: bool,
    ) -> Authorizer {
        let context = AclContext {
            image,
            principal,
            address,
            logs_denials,
        };
        Authorizer {
            context: Some(context),
        }
    }

    /// Checks a permission without logging a denial, for resources that are silently filtered from a response.
    pub(crate) fn allows(&self, operation: Operation, resource: (Resource, &str)) -> bool {
        self.context.as_ref().is_none_or(|context| {
            context
                .image
                .allows(context.requester(), operation, resource)
        })
    }

    pub(crate) fn authorize(
        &self,
        operation: Operation,
        (resource, name): (Resource, &str),
    ) -> bool {
        let allowed = self.allows(operation, (resource, name));
        if let Some(context) = self.context.as_ref().filter(|_| !allowed) {
            context.log_denial(operation, (resource, name));
        }
        allowed
    }

    pub(crate) fn topic(&self, operation: Operation, name: &str) -> bool {
        self.authorize(operation, (Resource::Topic, name))
    }

    pub(crate) fn group(&self, operation: Operation, name: &str) -> bool {
        self.authorize(operation, (Resource::Group, name))
    }

    pub(crate) fn transactional_id(&self, operation: Operation, id: &str) -> bool {
        self.authorize(operation, (Resource::TransactionalId, id))
    }

    pub(crate) fn cluster(&self, operation: Operation) -> bool {
        self.authorize(operation, (Resource::Cluster, CLUSTER_NAME))
    }

    /// Like `cluster`, but logs no denial, for when another permission would also do.
    pub(crate) fn allows_cluster(&self, operation: Operation) -> bool {
        self.allows(operation, (Resource::Cluster, CLUSTER_NAME))
    }

    /// Whether the topic is visible to the client in listings.
    pub(crate) fn can_describe_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, (Resource::Topic, name))
    }

    /// Whether the operation may be allowed on at least one topic.
    pub(crate) fn any_topic(&self, operation: Operation) -> bool {
        self.context.as_ref().is_none_or(|context| {
            let image = &context.image;
            image.allows_any(context.requester(), operation, Resource::Topic)
        })
    }
}
