//! Authorizes registry requests. Kafka's ACLs know no subjects, so a subject has the permissions of the topic that it is named after.

use super::{Code, Result, TOPIC, subject};
use millrace_meta::Image;
use millrace_meta::access::acls::CLUSTER_NAME;
use millrace_meta::access::{Operation, Requester, Resource};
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
    fn requester(&self) -> Requester<'_> {
        Requester {
            principal: &self.principal,
            address: self.address,
        }
    }

    pub fn allows(&self, operation: Operation, resource: (Resource, &str)) -> bool {
        self.image.allows(self.requester(), operation, resource)
    }

    pub fn require(&self, operation: Operation, (resource, name): (Resource, &str)) -> Result<()> {
        if self.allows(operation, (resource, name)) {
            return Ok(());
        }
        if self
            .image
            .denies(self.requester(), operation, (resource, name))
        {
            return Err(Code::Forbidden.with(format!(
                "an ACL denies {operation:?} on {resource:?} {name} to {}",
                self.principal
            )));
        }
        Err(Code::Forbidden.with(format!(
            "{} needs an ACL that allows {operation:?} on {resource:?} {name}",
            self.principal
        )))
    }

    /// A context needs the permission on the cluster. Permissions on `_schemas` cover the subjects without a deny ACL.
    pub fn require_on_subject(&self, operation: Operation, subject: &str) -> Result<()> {
        let on_log = if operation == Operation::Describe {
            Operation::Read
        } else {
            Operation::Write
        };
        let (log, requester) = ((Resource::Topic, TOPIC), self.requester());
        // Write on the topic `*` makes a producer, not an administrator of the registry.
        let covers_all = self.allows(on_log, log)
            && (self.allows(operation, log)
                || self.image.acls.allow_by_name(requester, on_log, log));
        if covers_all
            && !self
                .image
                .denies(requester, operation, resource_of(subject))
        {
            return Ok(());
        }
        self.require(operation, resource_of(subject))
    }

    pub fn sees(&self, subject: &str) -> bool {
        self.require_on_subject(Operation::Describe, subject)
            .is_ok()
    }
}
