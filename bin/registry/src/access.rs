//! Authorizes registry requests. Kafka's ACLs know no subjects, so a subject has the permissions of the topic that it is named after.

use super::{subject, Code, Result, TOPIC};
use millrace_engine::api::meta::access::acls::CLUSTER_NAME;
use millrace_engine::api::meta::access::{Operation, Requester, Resource};
use millrace_engine::api::Image;
use std::net::IpAddr;
use std::sync::Arc;

/// An authenticated user, and the ACLs at one moment.
#[derive(Clone)]
pub struct Access {
    pub image: Arc<Image>,
    pub principal: String,
    pub address: IpAddr,
}

fn resource_of(subject: &str) -> (Resource, &str) {
    if subject::split(subject).1.is_empty() {
        return (Resource::Cluster, CLUSTER_NAME);
    }
    (
        Resource::Topic,
        subject
            .strip_suffix("-value")
            .or(subject.strip_suffix("-key"))
            .unwrap_or(subject),
    )
}

impl Access {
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

    pub fn require(&self, operation: Operation, (resource, name): (Resource, &str)) -> Result<()> {
        if self.allows(operation, (resource, name)) {
            return Ok(());
        }
        Err(Code::Forbidden.with(format!(
            "{} needs an ACL that allows {operation:?} on {resource:?} {name}",
            self.principal
        )))
    }

    /// A context needs the permission on the cluster. Permissions on `_schemas` cover all subjects, as they would with a Kafka client.
    pub fn require_on_subject(&self, operation: Operation, subject: &str) -> Result<()> {
        let on_log = if operation == Operation::Describe {
            Operation::Read
        } else {
            Operation::Write
        };
        if self.allows(on_log, (Resource::Topic, TOPIC)) {
            return Ok(());
        }
        self.require(operation, resource_of(subject))
    }

    pub fn sees(&self, subject: &str) -> bool {
        self.require_on_subject(Operation::Describe, subject)
            .is_ok()
    }
}
