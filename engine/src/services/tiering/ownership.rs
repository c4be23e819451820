//! Checks on each shard that the bucket belongs to this cluster, and not to a copy of it or to its successor.
//!
//! A fresh copy of a cluster knows the root's token, just like the cluster itself after a restart. The owner therefore renews the token
//! while it runs, and a node that starts writes nothing until the token has changed or the [`Lease`] has run out. Only the owner knows
//! the next token.

use super::{TICK, Tiering};
use millrace_meta::FeatureLevel;
use millrace_rt::{self as rt, Class, Mono};
use millrace_tier::bucket::Stored;
use millrace_tier::catalog::{ROOT_KEY, Root};
use millrace_tier::{RemoteLog, TierError};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// How often the controller renews the token. Each renewal is a billed write.
pub(super) const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
const RENEWALS_PER_LEASE: u32 = 3;
const FIRST_CHECK_WAIT: Duration = Duration::from_secs(2);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const FOREIGN: &str = "the bucket belongs to another cluster, or to a newer copy of this one, so nothing is uploaded and no topic is auto-created. If that cluster is lost, run \
                       `millrace tier restore`; otherwise give this one its own --tier-url";
const LOST: &str = "the bucket has no catalog, although this cluster has written one. Check --tier-url; if only the object `cluster` was deleted, \
                    `millrace tier restore` writes it again";
const ORPHANED: &str = "the bucket has the records of another cluster, but lacks the object `cluster`. If that cluster is lost, put the \
                        object back if you can, and run `millrace tier restore`; otherwise use another --tier-url";
const UNRESTORED: &str = "this node runs with --tier-read-only; `millrace tier restore --read-only` brings in the bucket's topics";
pub(super) const READ_ONLY_OWNER: &str = "this cluster owns the bucket, but the node runs with --tier-read-only and uploads nothing; start it \
                                          without that flag";

pub(super) enum Ownership {
    Unclaimed,
    Owned(Stored<Root>),
    Foreign(Stored<Root>),
    /// There is no root, but this cluster depends on the bucket.
    Lost,
    /// There is no root, but another cluster has left records. A claim would delete the rest of its catalog.
    Orphaned,
}

pub(super) async fn has_records(tiering: &Tiering) -> Result<bool, TierError> {
    Ok(!tiering
        .bucket()
        .list(RemoteLog::TOPICS_DIRECTORY, "")
        .await?
        .is_empty())
}

pub(super) async fn check(tiering: &Tiering) -> Result<Ownership, TierError> {
    let (shard, bucket) = (&tiering.shard, tiering.bucket());
    let before = shard.image();
    before
        .require_level(FeatureLevel::V5)
        .map_err(TierError::cluster)?;
    let root = Root::read(bucket)
        .await
        .map_err(|error| match error.lost_object() {
            Some(_) => TierError::Cluster(format!(
                "{error}, or delete it and run `millrace tier restore`"
            )),
            None => error,
        });
    let Some(root) = root? else {
        return Ok(if before.tiers.has_manifests() {
            Ownership::Lost
        } else if before.tiers.topics.is_empty()
            && before.tiers.deleted.is_empty()
            && has_records(tiering).await?
        {
            // This cluster may have claimed the bucket, and uploaded those records, during a slow listing.
            if Root::read(bucket).await?.is_some() {
                return Err(TierError::Conflict(ROOT_KEY.into()));
            }
            Ownership::Orphaned
        } else {
            Ownership::Unclaimed
        });
    };
    let token = root.value.token;
    if !before.tiers.tokens.contains(&token) {
        shard
            .metadata()
            .catch_up(CATCH_UP_TIMEOUT)
            .await
            .map_err(TierError::cluster)?;
        if !shard.borrow_image().tiers.tokens.contains(&token) {
            // The metadata also forgets a token once the bucket has a newer one.
            return match Root::read(bucket).await? {
                Some(again) if again.value.token == token => Ok(Ownership::Foreign(again)),
                Some(_) | None => Err(TierError::Conflict(ROOT_KEY.into())),
            };
        }
    }
    Ok(Ownership::Owned(root))
}

/// Checks that the bucket belongs to `owner` right now, and brings this node's metadata up to date.
pub(super) async fn confirm(tiering: &Tiering, owner: u32) -> Result<(), TierError> {
    let metadata = tiering.shard.metadata();
    metadata
        .catch_up(CATCH_UP_TIMEOUT)
        .await
        .map_err(TierError::cluster)?;
    if matches!(check(tiering).await?, Ownership::Owned(root) if root.value.owner == owner) {
        return Ok(());
    }
    tiering.state().claimed.notify_all();
    Err(TierError::Fenced(ROOT_KEY.into()))
}

/// Whether the owner that wrote `token` renews it within a lease. That owner may have a longer interval than this node.
pub(super) async fn is_renewed(tiering: &Tiering, token: u64) -> Result<bool, TierError> {
    let mut lease = Lease {
        inherited: vec![token],
        remaining: RENEWALS_PER_LEASE * (RENEWAL_INTERVAL + TICK),
        read_at: None,
    };
    loop {
        let began = rt::now();
        let root = Root::read(tiering.bucket()).await?;
        let current = root.map(|root| root.value.token);
        if current != Some(token) {
            // The root is gone, or a concurrent restore of this cluster has replaced it.
            let tiers = tiering.shard.borrow_image().tiers.clone();
            if current.is_none_or(|current| tiers.tokens.contains(&current)) {
                return Err(TierError::Conflict(ROOT_KEY.into()));
            }
            return Ok(true);
        }
        if !lease.observe(token, began) {
            return Ok(false);
        }
        rt::sleep(TICK).await;
    }
}

/// The time that another copy of this cluster gets to show that it is running.
struct Lease {
    /// The tokens that such a copy may know too.
    inherited: Vec<u64>,
    remaining: Duration,
    /// `None` after a failed read: an outage also keeps the other copy from renewing.
    read_at: Option<Mono>,
}

impl Lease {
    /// Takes a known token from a read that began `at` that time. Returns whether another copy may still own the bucket.
    fn observe(&mut self, token: u64, at: Mono) -> bool {
        if !self.inherited.contains(&token) {
            self.remaining = Duration::ZERO;
        } else if let Some(earlier) = self.read_at.replace(at) {
            self.remaining = self.remaining.saturating_sub(at - earlier);
        }
        !self.remaining.is_zero()
    }
}

/// Publishes the result of a check that began `at` that time, and returns the problem with it.
fn apply(
    tiering: &Tiering,
    ownership: &Ownership,
    lease: &mut Lease,
    at: Mono,
) -> Option<&'static str> {
    let (state, tiers) = (tiering.state(), tiering.shard.borrow_image().tiers.clone());
    let (root, mut problem) = match ownership {
        Ownership::Unclaimed => (None, None),
        Ownership::Owned(root) => (Some(&root.value), None),
        Ownership::Foreign(root) => (Some(&root.value), Some(FOREIGN)),
        Ownership::Lost => (None, Some(LOST)),
        Ownership::Orphaned => (None, Some(ORPHANED)),
    };
    let own = root.filter(|_| problem.is_none());
    let may_be_copy = own.is_some_and(|root| lease.observe(root.token, at));
    let mut may_work = !may_be_copy && own.is_some_and(|root| root.owner == tiers.owner);
    let mut is_stale_copy = !lease.remaining.is_zero()
        && matches!(ownership, Ownership::Foreign(_) | Ownership::Orphaned);
    if tiering.bucket().is_read_only() {
        is_stale_copy &= tiers.tokens.is_empty();
        problem = own
            .map(|_| READ_ONLY_OWNER)
            .or(tiers.tokens.is_empty().then_some(UNRESTORED));
        may_work = problem.is_none();
    }
    state
        .catalog_written_ms
        .set(root.map(|root| root.written_ms));
    state.may_be_copy.set(Some(may_be_copy));
    state
        .owner
        .set((may_work && !tiers.is_restoring).then_some(tiers.owner));
    state.has_owned.set(state.has_owned.get() || may_work);
    set_stale_copy(tiering, is_stale_copy);
    problem
}

fn set_stale_copy(tiering: &Tiering, is_stale_copy: bool) {
    if tiering.shard.tier().is_stale_copy.replace(is_stale_copy) != is_stale_copy {
        tiering.update_all();
    }
}

/// An outage of the bucket must not keep a starting node's partitions offline.
async fn serve_unchecked(tiering: Tiering) {
    rt::sleep(FIRST_CHECK_WAIT).await;
    if tiering.state().may_be_copy.get().is_none() {
        set_stale_copy(&tiering, false);
    }
}

pub(super) async fn run(tiering: Tiering) {
    let (shard, state) = (&tiering.shard, tiering.state());
    let mut lease = Lease {
        inherited: shard.borrow_image().tiers.tokens.clone(),
        remaining: RENEWALS_PER_LEASE * (tiering.period(RENEWAL_INTERVAL) + tiering.period(TICK)),
        read_at: None,
    };
    rt::spawn(Class::Background, serve_unchecked(tiering.clone()));
    while !shard.stopping.get() {
        let (claimed, began) = (state.claimed.notified(), rt::now());
        let checked = check(&tiering).await;
        lease
            .read_at
            .take_if(|_| !matches!(checked, Ok(Ownership::Owned(_))));
        // An outage leaves the last result in effect.
        let outcome = checked.and_then(|ownership| {
            apply(&tiering, &ownership, &mut lease, began)
                .map_or(Ok(()), |problem| Err(TierError::cluster(problem)))
        });
        let is_unused = outcome == Err(TierError::NotConfigured)
            && shard.borrow_image().tiers.topics.is_empty();
        let is_settled = outcome.is_ok() && state.owner.get().is_some();
        // A root that changes during the check, as in a restore, is no fault.
        if !matches!(outcome, Err(TierError::Conflict(_))) {
            state.bucket_problem.record(
                &tiering,
                "the bucket",
                if is_unused { Ok(()) } else { outcome },
            );
        }
        rt::timeout(
            tiering.period(if is_settled { CHECK_INTERVAL } else { TICK }),
            claimed,
        )
        .await;
    }
}
