//! Plans the change that makes this cluster's ACLs follow the source's.

use super::client::SourceClient;
use super::topics::Selection;
use crate::meta::Image;
use crate::meta::access::{Acl, Operation, Pattern, Resource};
use crate::meta::mirrors::{Mirror, MirrorChange};
use crate::mirror::source::ResourceError;
use std::collections::BTreeSet;

/// The wildcard for resource names and hosts.
const ANY: &str = "*";

#[derive(Default)]
pub(super) struct AclPlan {
    /// The source's ACLs that follow.
    pub count: usize,
    pub change: Option<MirrorChange>,
}

/// The topic that an ACL names exactly.
fn literal_topic(acl: &Acl) -> Option<&str> {
    (acl.resource == Resource::Topic && acl.pattern == Pattern::Literal && acl.name != ANY)
        .then_some(&acl.name)
}

/// Whether the ACL keeps all producers away from the source, which an operator adds for the cutover.
fn is_fence(acl: &Acl) -> bool {
    !acl.allows
        && acl.resource == Resource::Topic
        && acl.operation == Operation::Write
        && acl.principal == "User:*"
        && acl.host == ANY
}

pub(super) async fn plan(
    client: &SourceClient,
    image: &Image,
    mirror: &Mirror,
    selection: &Selection,
) -> Result<AclPlan, String> {
    if !mirror.spec.copies_acls {
        return Ok(AclPlan::default());
    }
    let theirs = match client.call_any(|connection| connection.acls()).await.map_err(|error| error.0)? {
        Ok(Some(acls)) => acls,
        Ok(None) => return Ok(AclPlan::default()),
        Err(ResourceError::Denied) => return Err("the source denies Describe on the cluster, which listing its ACLs needs; grant it, or pass --no-acls".into()),
        Err(error) => return Err(format!("cannot list the ACLs: {error}")),
    };
    let is_promoted = |name: &str| {
        image
            .topic(name)
            .and_then(|topic| image.mirrors.topic(topic.id))
            .is_some_and(|topic| topic.is_promoted())
    };
    let follows = |acl: &Acl| {
        !is_fence(acl)
            && literal_topic(acl).is_none_or(|name| selection.has(name) && !is_promoted(name))
    };
    let theirs: BTreeSet<Acl> = theirs.into_iter().filter(follows).collect();
    let add: Vec<Acl> = theirs
        .iter()
        .filter(|acl| !image.acls.contains(acl))
        .cloned()
        .collect();
    let is_withdrawn = |acl: &&Acl| !theirs.contains(acl) && follows(acl) && mirror.has_added(acl);
    let remove: Vec<Acl> = image.acls.iter().filter(is_withdrawn).cloned().collect();
    let has_changes = !add.is_empty() || !remove.is_empty();
    let change = has_changes.then(|| MirrorChange::ChangeAcls {
        mirror: mirror.spec.name.clone(),
        add,
        remove,
    });
    Ok(AclPlan {
        count: theirs.len(),
        change,
    })
}
