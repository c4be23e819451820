//! Adds tiered storage to any kind of cluster run.
//!
//! The run keeps its own faults and checks. Beside it, its topics become tiered, the store has faults and loses objects, and a consumer reads old
//! offsets. The [`ledger`] checks every change of the bucket.

mod bucket;
mod checks;
mod ledger;
mod requests;
#[cfg(test)]
mod tests;

use super::client::Client;
use super::nodes::Cluster;
use super::timestamps::Skew;
use crate::sim::invariants::{Check, Violation};
use crate::sim::objects::{Condition, DELAY_MAX, SimStore};
use crate::sim::seeds::Rng;
use bytes::Bytes;
use ledger::Ledger;
use millrace_rt::{self as rt, Class};
use millrace_tier::TierOptions;
use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Leaves little on the disks, so that most reads go to the bucket.
const TIERED: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "1"),
    ("segment.ms", "300"),
];

/// A bucket, and the settings with which nodes use it. Clones share the bucket.
#[derive(Clone)]
pub struct Tier {
    store: SimStore,
    ledger: Arc<Mutex<Ledger>>,
    has_faults: Rc<Cell<bool>>,
    /// Whether a random run lets the bucket become full.
    has_quota: Rc<Cell<bool>>,
    interval: Duration,
    sweep_interval: Duration,
    delete_delay: Duration,
    is_read_only: bool,
    block_bytes: usize,
    page_extents: usize,
    merged_extents: usize,
}

impl Tier {
    fn new(store: SimStore) -> Tier {
        let ledger = Arc::<Mutex<Ledger>>::default();
        let observer = ledger.clone();
        store.set_observer(Box::new(move |objects, key| {
            observer
                .lock()
                .expect("a panic ends the run")
                .on_change(objects, key);
        }));
        Tier {
            store,
            ledger,
            has_faults: Rc::new(Cell::new(true)),
            interval: Duration::from_millis(500),
            sweep_interval: Duration::from_secs(5),
            delete_delay: Duration::from_secs(1),
            is_read_only: false,
            block_bytes: 1024,
            page_extents: 2,
            merged_extents: usize::MAX,
            has_quota: Rc::default(),
        }
    }

    pub fn random(seed: u64) -> Tier {
        let mut rng = Rng::new(seed.rotate_left(32));
        let mut tier = Tier {
            interval: Duration::from_millis(rng.pick(&[200, 500, 2_000])),
            block_bytes: rng.pick(&[1024, 4096, 16_384]),
            page_extents: rng.pick(&[2, 4, 256]),
            delete_delay: Duration::from_secs(rng.pick(&[0, 1, 3])),
            ..Tier::new(SimStore::new(rng.draw(), (1, rng.pick(&[5, 60]))))
        };
        tier.merged_extents = rng.pick(&[2, 3, 64]);
        tier.has_quota.set(rng.one_in(3));
        tier.ledger().may_reclaim = tier.has_quota.get();
        tier
    }

    /// The options of a node that starts.
    pub(super) fn options(&self) -> Arc<TierOptions> {
        let mut options = TierOptions::new(Arc::new(self.store.clone()), "sim://bucket".into());
        options.interval = self.interval;
        options.sweep_interval = self.sweep_interval;
        options.delete_delay = Some(self.delete_delay);
        options.is_read_only = self.is_read_only;
        options.block_bytes = self.block_bytes;
        options.page_extents = self.page_extents;
        options.merged_extents = self.merged_extents;
        Arc::new(options)
    }

    pub(super) fn end_faults(&self) {
        self.has_faults.set(false);
        self.store.heal();
    }

    /// The batches that the current manifests refer to.
    pub(super) fn referenced_batches(&self) -> Vec<Bytes> {
        self.ledger().all_batches()
    }

    /// Replaces or removes an object behind the cluster's back.
    fn tamper(&self, key: &str, content: Option<Bytes>) {
        tracing::info!(
            key,
            is_removed = content.is_none(),
            "store: tampering with an object"
        );
        self.ledger().on_tampering(key);
        self.store.tamper(key, content);
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("a panic ends the run")
    }
}

/// Executes `run`, and tiers its `topics` if the cluster has a bucket. Returns how many batches were read back that only the bucket had.
pub(super) async fn alongside(
    cluster: &Cluster,
    topics: &[&'static str],
    run: impl Future<Output = Check>,
) -> Result<u64, Violation> {
    let Some(tier) = &cluster.tier else {
        return run.await.map(|()| 0);
    };
    let rng = || Rng::new(cluster.sim.random());
    rt::spawn(Class::Background, vary_condition(tier.clone(), rng()));
    let _skew = rng().one_in(2).then(Skew::begin);
    if rng().one_in(2) {
        rt::spawn(Class::Background, lose_objects(tier.clone(), rng()));
    }
    for topic in topics {
        rt::spawn(
            Class::Background,
            enable_and_read(cluster.clone(), tier.clone(), topic, rng()),
        );
    }
    let result = async {
        run.await?;
        tier.end_faults();
        let started = cluster.start_all().await;
        started.map_err(|why| Violation::new("a node starts again", why))?;
        checks::after_healing(cluster, tier, topics).await
    };
    let result = result.await;
    // A wrong change of the bucket is usually the cause of any other violation.
    tier.ledger().verdict().and(result)
}

/// Does what the status advises if a quorum recovery has lost the bucket's token.
pub(super) async fn reclaim_bucket(cluster: &Cluster) -> Check {
    let Some(tier) = &cluster.tier else {
        return Ok(());
    };
    tier.store.set_script(|_| None);
    tier.has_quota.set(false);
    tier.store.set_quota(None);
    rt::sleep(DELAY_MAX + tier.interval).await;
    let problems = checks::status(cluster).await.problems;
    if problems
        .iter()
        .any(|problem| problem.contains("belongs to another cluster"))
    {
        requests::eventually(async || requests::restore(cluster).await).await?;
    }
    tier.store.heal();
    Ok(())
}

async fn vary_condition(tier: Tier, mut rng: Rng) {
    while tier.has_faults.get() {
        tier.store.set_condition(match rng.below(10) {
            0 => Condition::Down,
            1 => Condition::Unreachable(rng.between(1, 3) as i32),
            2..=5 => Condition::Flaky(rng.pick(&[3, 10, 30])),
            6 => Condition::Throttling(rng.pick(&[0, 1, 4])),
            _ => Condition::Healthy,
        });
        tier.store
            .set_bandwidth(rng.one_in(5).then(|| rng.pick(&[16 << 10, 256 << 10])));
        if tier.has_quota.get() && rng.one_in(2) {
            let room = rng.pick(&[0, 2_000, 50_000]);
            tier.store
                .set_quota(rng.one_in(2).then(|| tier.store.stored_bytes() + room));
        }
        rt::sleep(Duration::from_millis(rng.between(200, 3_000))).await;
    }
}

/// Deletes manifests and pages, and replaces manifests with garbage or with older versions. None of this may cost a record.
async fn lose_objects(tier: Tier, mut rng: Rng) {
    loop {
        let earlier = tier.store.objects();
        rt::sleep(Duration::from_millis(rng.between(300, 5_000))).await;
        if !tier.has_faults.get() {
            return;
        }
        let suffix = if rng.one_in(4) { ".page" } else { "/manifest" };
        let keys = Vec::from_iter(
            earlier
                .keys()
                .filter(|key| key.ends_with(suffix) && tier.ledger().is_referenced(key)),
        );
        if !keys.is_empty() {
            let key = rng.pick(&keys);
            let content = match (suffix, rng.below(4)) {
                (".page", _) | (_, 0) => None,
                (_, 1) => Some("garbage".into()),
                _ => Some(earlier[key].clone()),
            };
            tier.tamper(key, content);
        }
    }
}

/// Enables tiering once the topic, the feature level and the bucket allow it, and then reads at random offsets.
async fn enable_and_read(cluster: Cluster, tier: Tier, topic: &'static str, mut rng: Rng) {
    let mut client = Client::of(topic);
    loop {
        rt::sleep(Duration::from_millis(rng.between(50, 500))).await;
        let directories = bucket::directories(&cluster, topic);
        if directories.is_empty() {
            let result = requests::alter(&mut client, rng.pick(&cluster.nodes()), &TIERED).await;
            tracing::info!(topic, ?result, "run: enabling tiered storage");
            continue;
        }
        if !tier.has_faults.get() {
            return;
        }
        let index = rng.below(directories.len() as u64) as usize;
        let offsets = tier.ledger().offsets(&directories[index]);
        if !offsets.is_empty() {
            let offset = rng.between(offsets.start as u64, offsets.end as u64 - 1) as i64;
            let unclean = || {
                cluster
                    .partition(topic, index)
                    .map(|partition| partition.unclean)
            };
            let before = unclean();
            // A deposed leader may still serve what an unclean election has replaced.
            let is_agreed = cluster.images().iter().all(|image| {
                image
                    .topic(topic)
                    .map(|topic| topic.partitions[index].unclean)
                    == before
            });
            let records = client.fetch(index as i32, offset).await.unwrap_or_default();
            if is_agreed && unclean() == before {
                tier.ledger().on_fetch(
                    &directories[index],
                    offset,
                    &bucket::batches(records.into()),
                );
            }
        }
    }
}
