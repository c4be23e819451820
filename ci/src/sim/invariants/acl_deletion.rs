//! Checks that any node can delete an ACL or user whose creation another node has confirmed.
//!
//! Applies to deletions that were sent once. Otherwise an administrator could believe that access has been revoked while it continues.

use super::{Check, Violation};
use millrace_meta::access::Acl;

const NAME: &str = "what was added can be removed on any node";

pub fn on_removed(rule: &Acl, removed: usize) -> Check {
    match removed {
        0 => Err(Violation::new(NAME, format!("{rule:?} is not found"))),
        _ => Ok(()),
    }
}

pub fn on_deleted(user: &str, is_found: bool) -> Check {
    if is_found {
        Ok(())
    } else {
        Err(Violation::new(NAME, format!("{user} is not found")))
    }
}
