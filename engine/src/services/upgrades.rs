//! Raises the cluster's feature level on an operator's request.
//!
//! Every member is asked for its release before the command is proposed, because a node of an older
//! release stops on that command even if it is rejected.

use crate::peers::access::{EXPOSED_PEER_PORT, IGNORED_ACLS, NodeAccess};
use crate::services::access::MemberHellos;
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_meta::{ApplyError, FeatureLevel, Image, MetaError, limits, upgrade};
use millrace_rt as rt;
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::rc::Rc;
use std::time::Duration;

/// How long the other nodes may take to apply a new level before the request returns anyway.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Why the feature level was not raised.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpgradeError {
    #[error("This node supports feature levels up to {supported}, not {level}.")]
    UnsupportedLevel {
        level: FeatureLevel,
        supported: FeatureLevel,
    },
    #[error("Node {0} cannot be left out because it is not a member of the cluster.")]
    NotAMember(NodeId),
    #[error("{}", .0.iter().map(Blocker::to_string).collect::<Vec<_>>().join(" "))]
    Blocked(Vec<Blocker>),
    #[error(
        "The metadata quorum did not confirm the change, which may still take effect. Make sure that a majority of the voters is running, and try again."
    )]
    NoQuorum,
    #[error(transparent)]
    Meta(MetaError),
}

/// A member that keeps the level from being raised.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Blocker {
    #[error(
        "The release on node {node} supports feature levels up to {supported} only: restart that node with the new release."
    )]
    OldRelease {
        node: NodeId,
        supported: FeatureLevel,
    },
    #[error(
        "The release on node {node} is unknown because it is offline ({cause}): start it with the new release or, if it is gone for good, run `millrace cluster upgrade --without {node}`."
    )]
    Offline { node: NodeId, cause: String },
    #[error(
        "The registration of node {0} has changed or is not complete: try again once that node has started."
    )]
    Starting(NodeId),
    #[error(
        "The controller has not fenced node {0}, so it cannot be left out: stop that node, and try again."
    )]
    NotFenced(NodeId),
    #[error("Node {0} {reason}.", reason = EXPOSED_PEER_PORT)]
    ExposedPeerPort(NodeId),
    #[error("Node {0} {reason}", reason = IGNORED_ACLS)]
    IgnoredAcls(NodeId),
}

impl UpgradeError {
    /// Whether the same request may succeed shortly without anybody's help.
    pub fn is_transient(&self) -> bool {
        let is_transient = |b: &Blocker| matches!(b, Blocker::Starting(_) | Blocker::NotFenced(_));
        matches!(self, UpgradeError::Blocked(blockers) if blockers.iter().all(is_transient))
    }
}

impl From<MetaError> for UpgradeError {
    fn from(error: MetaError) -> UpgradeError {
        match error {
            MetaError::NotLeader => UpgradeError::NoQuorum,
            MetaError::Refused(ApplyError::MemberChanged(node)) => {
                UpgradeError::Blocked(vec![Blocker::Starting(node)])
            }
            other => UpgradeError::Meta(other),
        }
    }
}

/// Returns a node's feature level. Like every RPC, it first waits for the caller's metadata.
#[derive(Serialize, Deserialize)]
struct FeatureLevelRequest {}

impl Rpc for FeatureLevelRequest {
    const NAME: &'static str = "feature-level";
    type Response = FeatureLevel;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> FeatureLevel {
        shard.image().feature_level
    }
}

/// A shard's handle to feature level upgrades.
#[derive(Clone)]
pub struct Upgrades {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn upgrades(self: &Rc<Self>) -> Upgrades {
        Upgrades {
            shard: self.clone(),
        }
    }
}

impl Upgrades {
    /// Begins to serve other nodes, and reminds the operator of an upgrade that is not finished.
    pub(crate) fn start(&self) {
        self.shard.remote().register::<FeatureLevelRequest>();
        let (level, supported) = (self.shard.image().feature_level, self.supported());
        if self.shard.index == 0 && level < supported {
            tracing::warn!(
                "running at feature level {level}, and this release supports level {supported}: {} until you run `millrace cluster upgrade`, after which no node can return to the previous release",
                level.missing_features()
            );
        }
    }

    /// The highest feature level that this node supports.
    pub fn supported(&self) -> FeatureLevel {
        self.shard.config.feature_level_max
    }

    /// Raises the cluster's feature level, unless it is at `level` or above already. The members in
    /// `without` may be offline. With `validate_only`, runs the checks and changes nothing.
    ///
    /// # Errors
    /// The level is unchanged, except possibly after [`UpgradeError::NoQuorum`] and
    /// [`UpgradeError::Meta`].
    pub async fn raise(
        &self,
        level: FeatureLevel,
        without: &[NodeId],
        validate_only: bool,
    ) -> Result<(), UpgradeError> {
        let supported = self.supported();
        if level > supported {
            return Err(UpgradeError::UnsupportedLevel { level, supported });
        }
        if level <= self.shard.image().feature_level {
            return Ok(());
        }
        let access = self.shard.access();
        let greetings = access.greet_members().await;
        let metadata = self.shard.metadata();
        let caught_up = metadata.catch_up(limits::LEADER_PATIENCE).await;
        let image = self.shard.image();
        if level <= image.feature_level {
            return Ok(());
        }
        // Without a quorum, the offline members are the more useful error.
        check_members(&image, level, &greetings, without)?;
        caught_up?;
        let closes_access = image.feature_level < FeatureLevel::V7 && level >= FeatureLevel::V7;
        if closes_access {
            check_protection(&image, access.local(), &greetings)?;
        }
        if validate_only {
            return Ok(());
        }
        if closes_access {
            access.keep_anonymous(&greetings).await?;
        }
        let command = upgrade::raise_command(&image, level);
        metadata.propose(command).await?;
        let online = greetings.iter().filter(|(_, hello)| hello.is_ok());
        rt::join_all(online.map(|(node, _)| self.wait_until_applied(*node, level))).await;
        Ok(())
    }

    /// Waits for a node to apply the level, after which its directory rejects the older release.
    async fn wait_until_applied(&self, node: NodeId, level: FeatureLevel) {
        let remote = self.shard.remote();
        let applied = remote.call_node_within(node, FeatureLevelRequest {}, APPLY_TIMEOUT);
        let reason = match applied.await {
            Ok(applied) if applied >= level => return,
            Ok(applied) => format!("the node is at level {applied}"),
            Err(error) => error.to_string(),
        };
        tracing::warn!(%node, %level, reason, "a node has not confirmed the new feature level; it applies the level when it catches up");
    }
}

/// Checks that every running node could start again at feature level 7. Names one node at a time, since all have the same remedy.
fn check_protection(
    image: &Image,
    local: NodeAccess,
    greetings: &MemberHellos,
) -> Result<(), UpgradeError> {
    let others = greetings.values().flatten();
    let mut nodes =
        (others.map(|hello| (hello.node, hello.access))).chain([(image.node_id, local)]);
    let blocker = nodes.find_map(|(node, access)| {
        if access.exposes_peer_port {
            return Some(Blocker::ExposedPeerPort(node));
        }
        access
            .ignores_acls(image)
            .then_some(Blocker::IgnoredAcls(node))
    });
    blocker.map_or(Ok(()), |one| Err(UpgradeError::Blocked(vec![one])))
}

/// Checks that every other member either supports `level` in its registered incarnation, or is
/// fenced and listed in `without`.
fn check_members(
    image: &Image,
    level: FeatureLevel,
    greetings: &MemberHellos,
    without: &[NodeId],
) -> Result<(), UpgradeError> {
    let members = || image.members.iter().map(|member| member.node);
    // A node without a listener for other nodes is not listed as a member.
    let is_member = |node: NodeId| node == image.node_id || members().any(|member| member == node);
    if let Some(unknown) = without.iter().find(|node| !is_member(**node)) {
        return Err(UpgradeError::NotAMember(*unknown));
    }
    let blocker = |node: NodeId| match greetings.get(&node) {
        Some(Ok(hello)) if hello.feature_level_max < level => {
            let supported = hello.feature_level_max;
            Some(Blocker::OldRelease { node, supported })
        }
        Some(Ok(hello)) if image.incarnation(node) == Some(hello.incarnation) => None,
        Some(Ok(_)) | None => Some(Blocker::Starting(node)),
        Some(Err(_)) if without.contains(&node) => {
            image.is_alive(node).then_some(Blocker::NotFenced(node))
        }
        Some(Err(cause)) => {
            let cause = cause.clone();
            Some(Blocker::Offline { node, cause })
        }
    };
    let others = members().filter(|node| *node != image.node_id);
    let blockers: Vec<Blocker> = others.filter_map(blocker).collect();
    if blockers.is_empty() {
        Ok(())
    } else {
        Err(UpgradeError::Blocked(blockers))
    }
}
