//! The checks that keep a restore from fencing a running cluster, and from opening its topics to more clients.

use super::{Restore, with_retries};
use crate::services::tiering::ownership;
use crate::services::tiering::saved_metadata::SavedMetadata;
use millrace_meta::access::widening;
use millrace_meta::internal_topics::InternalTopic;
use millrace_tier::TierError;
use millrace_tier::catalog::Root;
use std::collections::BTreeSet;

const IGNORE_ACLS: &str = "--ignore-acls restores the topics all the same";

impl Restore<'_> {
    pub(super) fn check_access(&self, saved: &SavedMetadata) -> Result<(), TierError> {
        if self.options.ignores_acls || (saved.acls.is_empty() && saved.users == 0) {
            return Ok(());
        }
        let image = self.tiering.shard.image();
        // Users without ACLs may have had no authorizer, but did have to authenticate.
        if !image.has_authorizer() && (!saved.acls.is_empty() || image.users.is_empty()) {
            return Err(TierError::Cluster(format!(
                "the bucket's cluster had {} ACL(s) and {} user(s), but this one does not enforce ACLs. Start it with that cluster's \
                 security settings, such as --first-user or authorizer.class.name; {IGNORE_ACLS}",
                saved.acls.len(),
                saved.users
            )));
        }
        if image.cluster_id != saved.cluster_id {
            let restored = BTreeSet::from_iter(saved.topics.iter().map(|topic| topic.id));
            let own = image.topics().filter(|topic| {
                !restored.contains(&topic.id) && InternalTopic::named(&topic.name).is_none()
            });
            let own = own.map(|topic| topic.name.as_str()).collect();
            if let Some(grant) = widening::first_grant(&saved.acls, image.acls.iter(), &own) {
                return Err(TierError::Cluster(format!(
                    "with the bucket's ACLs, {grant} of this cluster. Restore into an empty cluster; {IGNORE_ACLS}"
                )));
            }
        }
        let topics = BTreeSet::from_iter(saved.topics.iter().map(|topic| topic.name.as_str()));
        if image.broker_config.allow_everyone_if_no_acl_found && !saved.is_open_without_acls {
            let acls = saved.acls.iter().chain(image.acls.iter());
            if let Some(topic) = widening::without_acls(acls, topics.clone()).first() {
                return Err(TierError::Cluster(format!(
                    "topic {topic} has no ACL, so allow.everyone.if.no.acl.found would open it to every client. Start this cluster \
                     without that setting, unless the bucket's cluster had it too; {IGNORE_ACLS}"
                )));
            }
        }
        // In a backup, such an ACL may have been revoked later.
        match widening::first_grant(image.acls.iter(), &saved.acls, &topics) {
            Some(grant) => Err(TierError::Cluster(format!(
                "in this cluster, {grant}, which the bucket's cluster did not grant. Remove that ACL; {IGNORE_ACLS}"
            ))),
            None => Ok(()),
        }
    }

    /// A node does not start with ACLs that nothing enforces.
    pub(super) fn omit_unenforced_acls(&self, saved: &mut SavedMetadata) {
        let image = self.tiering.shard.image();
        let is_unset = image.broker_config.authorizer.is_none() && !image.has_administrator();
        if is_unset && image.acls.is_empty() && !saved.acls.is_empty() {
            let count = std::mem::take(&mut saved.acls).len();
            self.warn(format!(
                "{count} ACL(s) were not restored, because this cluster has no authorization"
            ));
        }
    }

    pub(super) async fn check_owner_is_gone(&self, root: &Root) -> Result<(), TierError> {
        let is_own = self
            .tiering
            .shard
            .image()
            .tiers
            .tokens
            .contains(&root.token);
        if is_own || self.is_read_only || self.options.fences_owner {
            return Ok(());
        }
        if with_retries(|| ownership::is_renewed(self.tiering, root.token)).await? {
            return Err(TierError::cluster(
                "the cluster that owns the bucket is still running, and nothing was changed. For a drill, use --tier-read-only and \
                 `millrace tier restore --read-only`. Otherwise stop that cluster, or end its uploads with --force",
            ));
        }
        Ok(())
    }
}
