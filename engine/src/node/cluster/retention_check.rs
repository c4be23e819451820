//! Compares this node's retention defaults with those of the other members.
//!
//! A new data directory that would delete more gets no replicas. A node that restarts with its data may have lower defaults, so that a
//! rolling restart can change them: they take effect once no member reports higher ones.

use super::{Cluster, ProgressLog};
use crate::node::start::StartError;
use crate::peers::hello::Hello;
use millrace_meta::operations::{Departure, Operation};
use millrace_meta::{Command, FeatureLevel, MetaHandle, RetentionDefaults};
use millrace_rt as rt;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const DRAIN: Departure = Departure {
    removes: false,
    successor: None,
    allows_fewer_replicas: false,
};

impl Cluster {
    /// Passes the settings in a member's handshake to the shards, if they differ from this node's.
    pub(super) fn learn_retention(&self, peer: &Hello) {
        let differs = peer.feature_level_max >= FeatureLevel::V7
            && peer.retention != self.hello.borrow().retention;
        let settings = differs.then(|| peer.retention.clone());
        if self.peers.set_retention(peer.node, settings) && differs {
            tracing::warn!(
                node = %peer.node,
                "another node was started with other retention settings; this node deletes only what both would delete. \
                 `millrace cluster status` names the difference"
            );
        }
    }

    /// Drains this node before it registers, if it deletes more than every other member.
    ///
    /// # Errors
    /// A drain cannot keep the node from leading: it takes over a member's replicas, or the feature level has no drains.
    pub(super) async fn check_retention(&self, meta: &MetaHandle) -> Result<(), StartError> {
        let image = meta.image();
        let is_bootstrapping = image.members.len() <= image.founders && image.topic_count() == 0;
        if !self.is_new() || is_bootstrapping {
            return Ok(());
        }
        let others = self.defaults_of_members(meta).await;
        let image = meta.image();
        let (node, own) = (image.node_id, RetentionDefaults::of(&image));
        let differences: Option<Vec<String>> = others
            .iter()
            .map(|other| own.deletes_more_than(other))
            .collect();
        let Some(settings) = differences.and_then(|all| all.into_iter().next()) else {
            return Ok(());
        };
        let cause = format!(
            "node {node} would delete data that the other nodes keep, because it has {settings}"
        );
        if image.feature_level < FeatureLevel::V3 || image.summary().load(node).replicas > 0 {
            return Err(StartError::Refused(format!(
                "{cause}. Start it with their values in --set; a later restart may lower them"
            )));
        }
        tracing::warn!(
            "{cause}. It gets no replicas until you run {}; restart it with their values in --set first, unless the difference is intended",
            DRAIN.cancel_command(node)
        );
        if image.operations.is_departing(node) {
            return Ok(());
        }
        let departure = Some(DRAIN);
        self.commit(
            meta,
            Command::Operate(Operation::SetDeparture { node, departure }),
        )
        .await
    }

    /// The defaults of the live members that take replicas, once one of them responds.
    async fn defaults_of_members(&self, meta: &MetaHandle) -> Vec<RetentionDefaults> {
        let mut progress = ProgressLog::new();
        loop {
            let image = meta.image();
            let members = image
                .other_members()
                .filter(|m| image.is_alive(m.node) && !image.operations.is_departing(m.node));
            let addresses: Vec<String> = members
                .map(|m| self.best_address(m.node, &m.address))
                .collect();
            let responses = self.dialer().probe_all(&addresses).await;
            // A member has a view only once it has opened its metadata.
            let views: Vec<_> = responses
                .into_iter()
                .filter_map(|peer| peer.ok()?.view)
                .collect();
            if addresses.is_empty() || !views.is_empty() {
                return views
                    .into_iter()
                    .filter_map(|view| view.retention)
                    .collect();
            }
            progress.log(|| {
                format!(
                    "waiting for one of {} to report its retention settings",
                    addresses.join(", ")
                )
            });
            rt::sleep(RETRY_INTERVAL).await;
        }
    }
}
