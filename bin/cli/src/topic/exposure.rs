//! Checks that no principal can read the copy of a topic unless it can read the source. Superusers are not compared.

use crate::acl;
use millrace_client::{ClientError, Cluster, admin};
use millrace_common::failure::Failure;
use millrace_meta::access::acls::ANY;
use millrace_meta::access::codes::{operation_code, permission_code, resource_code};
use millrace_meta::access::{Operation, Resource};
use millrace_net::acl_codes;
use millrace_plumbing::text::visible;
use millrace_wire::ErrorCode;
use millrace_wire::describe_acls::{AclDescription, DescribeAclsRequest};

const ANY_USER: &str = "User:*";
const OPEN_WITHOUT_ACLS: &str = "allow.everyone.if.no.acl.found";

/// A principal at the hosts that an ACL names.
#[derive(Debug, PartialEq)]
struct Clients {
    principal: String,
    host: String,
}

impl Clients {
    fn new(principal: &str, host: &str) -> Clients {
        Clients {
            principal: principal.to_owned(),
            host: host.to_owned(),
        }
    }

    fn include(&self, other: &Clients) -> bool {
        (self.principal == ANY_USER || self.principal == other.principal)
            && (self.host == ANY || self.host == other.host)
    }

    /// Address ranges may overlap although their texts differ, so only the principals count.
    fn may_overlap(&self, other: &Clients) -> bool {
        self.principal == other.principal
            || self.principal == ANY_USER
            || other.principal == ANY_USER
    }
}

/// The clients that may read a topic.
#[derive(Debug, PartialEq)]
pub struct Readers {
    allowed: Vec<Clients>,
    denied: Vec<Clients>,
}

impl Readers {
    fn everyone() -> Readers {
        Readers {
            allowed: vec![Clients::new(ANY_USER, ANY)],
            denied: Vec::new(),
        }
    }

    pub fn is_everyone(&self) -> bool {
        *self == Readers::everyone()
    }

    /// The topic need not exist. `if_unsure` says whether it counts as open where a broker hides `allow.everyone.if.no.acl.found`.
    pub fn of(cluster: &mut Cluster, topic: &str, if_unsure: bool) -> Result<Readers, ClientError> {
        let acls = match matching_acls(cluster, topic) {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
                return Ok(Readers::everyone());
            }
            acls => acls?,
        };
        if acls.is_empty() && is_open_without_acls(cluster)?.unwrap_or(if_unsure) {
            return Ok(Readers::everyone());
        }
        let reads = [Operation::Read, Operation::All].map(operation_code);
        let with_permission = |allows| {
            acls.iter()
                .filter(|acl| {
                    reads.contains(&acl.operation) && acl.permission_type == permission_code(allows)
                })
                .map(|acl| Clients::new(&acl.principal, &acl.host))
                .collect()
        };
        Ok(Readers {
            allowed: with_permission(true),
            denied: with_permission(false),
        })
    }

    /// A principal that may read this topic, but possibly not `source`.
    fn beyond<'a>(&'a self, source: &'a Readers) -> Option<&'a str> {
        let is_denied =
            |clients: &Clients| self.denied.iter().any(|denied| denied.include(clients));
        let mut readers = self.allowed.iter().filter(|clients| !is_denied(clients));
        let found = readers.find_map(|clients| {
            if !source
                .allowed
                .iter()
                .any(|allowed| allowed.include(clients))
            {
                return Some(clients);
            }
            let mut denials = source.denied.iter();
            denials.find(|denied| denied.may_overlap(clients) && !is_denied(denied))
        })?;
        Some(&found.principal)
    }

    pub fn check_within(&self, source: &Readers, copy: &str) -> Result<(), Failure> {
        let Some(principal) = self.beyond(source) else {
            return Ok(());
        };
        let who = match principal {
            ANY_USER => "every client".to_owned(),
            one => visible(one),
        };
        Err(Failure::new(format!(
            "nothing was copied: {copy} could be read by more principals than the source, such as {who}"
        ))
        .with_advice(format!(
            "Protect {copy} first with `millrace acl add`, or copy it all the same with --ignore-acls."
        )))
    }
}

fn matching_acls(cluster: &mut Cluster, topic: &str) -> Result<Vec<AclDescription>, ClientError> {
    let filter = DescribeAclsRequest {
        resource_type_filter: resource_code(Resource::Topic),
        resource_name_filter: Some(topic.to_owned().into()),
        pattern_type_filter: acl_codes::MATCH,
        ..acl::all()
    };
    let response = acl::describe(cluster, &filter, &format!("the ACLs of {topic}"))?;
    let resources = response.resources.into_iter();
    Ok(resources.flat_map(|resource| resource.acls).collect())
}

/// Brokers list the setting only if it is set, and Kafka then hides its value.
fn is_open_without_acls(cluster: &mut Cluster) -> Result<Option<bool>, ClientError> {
    cluster.retry(|cluster| {
        cluster.metadata(Some(&[]), false)?;
        let node = cluster.nodes().first().copied();
        let node = node.ok_or_else(|| ClientError::NoLeader("the cluster".to_owned()))?;
        let configs = admin::describe_node_configs(cluster, node)?;
        let Some(config) = configs
            .iter()
            .find(|config| *config.name == *OPEN_WITHOUT_ACLS)
        else {
            return Ok(Some(false));
        };
        Ok(config
            .value
            .as_ref()
            .map(|value| value.eq_ignore_ascii_case("true")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Words such as `ann`, `ann@10.0.0.1`, and `!ann` for a denial.
    fn readers(words: &str) -> Readers {
        let with_denial = |is_denial: bool| {
            let selected = words
                .split_whitespace()
                .filter(|word| word.starts_with('!') == is_denial);
            let clients = selected.map(|word| {
                let word = word.trim_start_matches('!');
                let (user, host) = word.split_once('@').unwrap_or((word, ANY));
                Clients::new(&format!("User:{user}"), host)
            });
            clients.collect()
        };
        Readers {
            allowed: with_denial(false),
            denied: with_denial(true),
        }
    }

    #[test]
    fn copy_may_have_only_the_readers_of_the_source() {
        for (source, copy, extra) in [
            ("ann", "", None),
            ("ann bob", "ann@10.0.0.1", None),
            ("ann", "ann bob !bob", None),
            ("* !eve", "ann", None),
            ("* !eve", "* !eve", None),
            ("", "ann", Some("User:ann")),
            ("ann", "*", Some("User:*")),
            ("ann@10.0.0.1", "ann", Some("User:ann")),
            ("* !eve", "*", Some("User:eve")),
            ("* !eve", "eve", Some("User:eve")),
        ] {
            assert_eq!(
                readers(copy).beyond(&readers(source)),
                extra,
                "{source} to {copy}"
            );
        }
    }
}
