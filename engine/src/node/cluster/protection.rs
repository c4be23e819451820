//! Keeps a cluster as closed as its listeners: rejects a node that would weaken it, and ends the migration to inter-node TLS.
//!
//! Below feature level 7, a node that restarts with its flags is never rejected. Raising the level checks the same conditions.

use super::Cluster;
use crate::node::start::StartError;
use crate::peers::access::{EXPOSED_PEER_PORT, IGNORED_ACLS};
use crate::peers::hello::Purpose;
use crate::peers::identity::PeerIdentity;
use crate::shard::config::EngineConfig;
use millrace_meta::access::change::AccessChange;
use millrace_meta::{Command, FeatureLevel, Image, MetaHandle};
use millrace_rt::{self as rt, Class};
use std::rc::Rc;
use std::time::Duration;

const MIGRATION_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Cluster {
    /// Checks that this node's inter-node port may be part of a cluster at `level`.
    pub(super) fn check_peer_port(&self, level: FeatureLevel) -> Result<(), StartError> {
        if level >= FeatureLevel::V7 && self.hello.borrow().access.exposes_peer_port {
            let why = format!("this node {EXPOSED_PEER_PORT}");
            return Err(StartError::Refused(why));
        }
        Ok(())
    }

    /// Checks this node against the current metadata, before it registers.
    pub(in crate::node) async fn check_protection(
        &self,
        config: &EngineConfig,
        image: &Image,
    ) -> Result<(), StartError> {
        self.check_peer_port(image.feature_level)?;
        if config.exposes_peer_port {
            tracing::warn!(
                "this node {EXPOSED_PEER_PORT}. `millrace cluster upgrade` fails until then"
            );
        }
        let registered = image.broker(image.node_id).and_then(|b| b.peer.as_ref());
        let listeners = registered.map(|peer| &peer.listeners);
        let has_new_listener = listeners.is_some_and(|old| {
            let mut names = self.config.listeners.keys();
            !old.is_empty() && names.any(|name| !old.contains_key(name))
        });
        let must_wait = image.feature_level < FeatureLevel::V7 && !image.users.is_empty();
        let is_unmet = config.node_access().authorizer.is_none() && !image.has_administrator();
        if config.has_first_user && has_new_listener && must_wait && is_unmet {
            return Err(StartError::Refused(
                "--first-user cannot enable authorization in a cluster with users below feature level 7. Start this node with its \
                 previous listeners, and run `millrace cluster upgrade` first"
                    .to_string(),
            ));
        }
        // A node that restarts is exempt, so that a rolling restart can add the setting.
        let is_checked = self.is_new() && image.feature_level >= FeatureLevel::V7;
        if is_checked
            && is_unmet
            && !config.has_first_user
            && self.has_authorizing_member(image).await
        {
            return Err(StartError::Refused(format!("this node {IGNORED_ACLS}")));
        }
        Ok(())
    }

    async fn has_authorizing_member(&self, image: &Image) -> bool {
        let members = image.other_members().filter(|m| image.is_alive(m.node));
        let addresses = Vec::from_iter(members.map(|m| self.best_address(m.node, &m.address)));
        let responses = self.dialer().probe_all(&addresses).await;
        let mut peers = responses.iter().flatten();
        peers.any(|peer| peer.access.authorizer == Some(true))
    }

    /// Stops accepting nodes without a certificate at once if the metadata allows that, and otherwise when every member has one.
    pub(super) async fn follow_migration(
        self: &Rc<Self>,
        config: &EngineConfig,
        meta: &MetaHandle,
    ) -> Result<(), StartError> {
        if self.are_founders_certified.get() && meta.image().feature_level >= FeatureLevel::V7 {
            let command = Command::ChangeAccess(AccessChange::SetPeersCertified(true));
            self.commit(meta, command).await?;
        }
        let identity = self.peer_identity.clone();
        let migrating = identity.filter(|own| own.is_optional() && !config.allows_plaintext_peers);
        match migrating {
            Some(identity) if meta.image().are_peers_certified => identity.require(),
            Some(identity) => {
                let migration = self.clone().end_migration(identity, meta.clone());
                rt::spawn(Class::Background, migration);
            }
            None => {}
        }
        Ok(())
    }

    /// Records that this node has no certificate, so that the cluster can migrate again.
    pub(super) async fn reopen_migration(&self, meta: &MetaHandle) -> Result<(), StartError> {
        if self.peer_identity.is_some() || !meta.image().are_peers_certified {
            return Ok(());
        }
        let command = Command::ChangeAccess(AccessChange::SetPeersCertified(false));
        self.commit(meta, command).await
    }

    async fn end_migration(self: Rc<Self>, identity: PeerIdentity, meta: MetaHandle) {
        while !meta.image().are_peers_certified {
            rt::sleep(MIGRATION_CHECK_INTERVAL).await;
            if self.are_members_certified(&meta.image()).await {
                let command = Command::ChangeAccess(AccessChange::SetPeersCertified(true));
                if let Err(error) = meta.propose(command).await {
                    tracing::debug!(%error, "cannot record that every node has a certificate; retrying");
                }
            }
        }
        identity.require();
        tracing::info!("every node has a certificate, so nodes without one are now rejected");
    }

    async fn are_members_certified(&self, image: &Image) -> bool {
        let has_founders = image.members.len() + image.operations.removed.len() >= image.founders;
        if image.feature_level < FeatureLevel::V7 || !has_founders {
            return false;
        }
        let dialer = self.dialer();
        for member in image.other_members() {
            let link = dialer.connect_to_node(member.node, &member.address, Purpose::Greeting);
            let link = link.await;
            if !link.is_ok_and(|link| link.peer.access.has_certificate) {
                return false;
            }
        }
        true
    }
}
