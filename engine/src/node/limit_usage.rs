//! Periodically measures how much of the engine's limits is in use, so that scrapes and probes only read the results.

use crate::services::partitions::clock_now;
use crate::shard::Shard;
use crate::shard::limits::Limit;
use millrace_base::capacity::Capacity;
use millrace_meta::{FeatureLevel, Image, limits as meta_limits};
use millrace_rt::{self as rt, Mono};
use millrace_storage::journal::ring::RETAINED_FILES_MAX;
use millrace_storage::log::aborted::FILES_MAX;
use millrace_storage::log::producers::{ACTIVE_MS, ProducerUsage};
use millrace_types::limits::{
    ACTIVE_PRODUCERS_PER_PARTITION_MAX, GROUP_MEMBERS_MAX, IDEMPOTENCY_KEYS_PER_PARTITION_MAX,
    PRODUCERS_PER_PARTITION_MAX, SHARE_PARTITIONS_LOADED_MAX, TXN_ABORTED_PER_PARTITION_MAX,
    TXN_PARTITIONS_MAX,
};
use std::rc::Rc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);

/// Spans the pauses between the transactions of a job, and the time for which MillraceLimitNear waits.
const PEAK_PERIOD: Duration = Duration::from_secs(15 * 60);

/// The largest value of the current and the previous [`PEAK_PERIOD`].
#[derive(Default)]
struct RecentPeak {
    current: usize,
    previous: usize,
    current_until: Mono,
}

impl RecentPeak {
    fn observe(&mut self, value: usize, now: Mono) -> usize {
        if now >= self.current_until {
            self.previous = std::mem::take(&mut self.current);
            self.current_until = now + PEAK_PERIOD;
        }
        self.current = self.current.max(value);
        self.current.max(self.previous)
    }
}

/// A limit, the amount in use, and the most that it allows.
type Measurement = (Limit, usize, usize);

pub(super) async fn run(shard: Rc<Shard>) {
    // Recovery counts all producers as active, so their number means nothing at first.
    let settled_at = rt::now() + Duration::from_millis(ACTIVE_MS as u64) + INTERVAL;
    let (mut usage, mut measured_at) = (ProducerUsage::default(), None);
    let mut widest = RecentPeak::default();
    while !shard.stopping.get() {
        let progress = Some((shard.journal.next_sequence(), shard.borrow_image().version));
        let is_ageing = usage.producers + usage.packed_bytes + usage.keys > 0
            || usage.aborted > TXN_ABORTED_PER_PARTITION_MAX / 2;
        if std::mem::replace(&mut measured_at, progress) != progress || is_ageing {
            usage = measure_partitions(&shard).await;
        }
        let producers = if rt::now() < settled_at {
            0
        } else {
            usage.producers
        };
        report(&shard, ProducerUsage { producers, ..usage });
        report_transactions(&shard, &mut widest);
        if shard.index == 0 {
            let (used, max) = shard.shares().session_usage();
            shard.limit_hits.set_usage(Limit::ShareSessions, used, max);
        }
        rt::sleep_until(rt::aligned_deadline(INTERVAL)).await;
    }
}

/// The counts of the fullest partitions, and the memory of all.
async fn measure_partitions(shard: &Rc<Shard>) -> ProducerUsage {
    let (mut all, now_ms) = (ProducerUsage::default(), clock_now().mono_ms());
    for log in shard.partitions().logs() {
        let usage = log.producer_usage(now_ms);
        all.producers = all.producers.max(usage.producers);
        all.keys = all.keys.max(usage.keys);
        all.open = all.open.max(usage.open);
        all.aborted = all.aborted.max(usage.aborted);
        all.aborted_files = all.aborted_files.max(usage.aborted_files);
        all.packed_bytes += usage.packed_bytes;
        rt::yield_if_needed().await;
    }
    all
}

fn report(shard: &Rc<Shard>, usage: ProducerUsage) {
    let (hits, config) = (&shard.limit_hits, &shard.config);
    hits.set_usage(
        Limit::CoordinatorMemory,
        shard.coordinator_memory.used(),
        config.coordinator_bytes_max,
    );
    hits.set_usage(
        Limit::ProducerState,
        usage.packed_bytes,
        shard.partitions().producer_memory().full_at_bytes(),
    );
    let of_shard = [
        (
            Limit::SharePartitions,
            shard.shares().loaded_partitions(),
            SHARE_PARTITIONS_LOADED_MAX,
        ),
        of_aborted(usage, shard.borrow_image().feature_level),
        match shard.coordinator_memory.fullest_group() {
            Some(group) => (Limit::GroupMembers, group.members, group.members_max),
            None => (Limit::GroupMembers, 0, GROUP_MEMBERS_MAX),
        },
        (
            Limit::RetainedJournalFiles,
            shard.journal.ring().retained_files(),
            RETAINED_FILES_MAX,
        ),
        (
            Limit::OpenTransactions,
            usage.open,
            PRODUCERS_PER_PARTITION_MAX,
        ),
        (
            Limit::Producers,
            usage.producers,
            ACTIVE_PRODUCERS_PER_PARTITION_MAX,
        ),
        (
            Limit::IdempotencyKeys,
            usage.keys,
            IDEMPOTENCY_KEYS_PER_PARTITION_MAX,
        ),
    ];
    let of_cluster = (shard.index == 0).then(|| of_cluster(&shard.borrow_image()));
    for (limit, used, max) in of_shard.into_iter().chain(of_cluster.into_iter().flatten()) {
        // Logs and the metadata enforce these limits without knowing a shard, so they do not count their rejections.
        if used >= max {
            hits.record(limit, 1);
        }
        hits.set_usage(limit, used, max);
    }
}

fn report_transactions(shard: &Shard, widest: &mut RecentPeak) {
    let limit = Limit::TransactionPartitions;
    let latest = shard.coordinator_memory.take_widest_transaction();
    if latest >= TXN_PARTITIONS_MAX {
        shard.limit_hits.record(limit, 1);
    }
    let used = widest.observe(latest, rt::now());
    shard.limit_hits.set_usage(limit, used, TXN_PARTITIONS_MAX);
}

/// The limit of those in memory applies only while they cannot be spilled.
fn of_aborted(usage: ProducerUsage, level: FeatureLevel) -> Measurement {
    let (per_file, in_memory_max) = (
        Capacity::AbortedPerFile.get(),
        TXN_ABORTED_PER_PARTITION_MAX,
    );
    if level < FeatureLevel::V6 || usage.aborted > in_memory_max / 2 {
        return (Limit::AbortedTransactions, usage.aborted, in_memory_max);
    }
    let used = usage.aborted_files * per_file + usage.aborted;
    (
        Limit::AbortedTransactions,
        used,
        FILES_MAX * per_file + in_memory_max,
    )
}

fn of_cluster(image: &Image) -> [Measurement; 8] {
    let tiered = image.tiers.topics.len() + image.tiers.deleted.len();
    let nodes = image.brokers.len().max(image.members.len());
    [
        (Limit::Topics, image.topic_count(), meta_limits::TOPICS_MAX),
        (
            Limit::Partitions,
            image.partition_count(),
            meta_limits::PARTITIONS_MAX,
        ),
        (Limit::TieredTopics, tiered, meta_limits::TIERS_MAX),
        (
            Limit::Acls,
            image.acls.len(),
            image.acls.capacity(image.feature_level),
        ),
        (Limit::Users, image.users.len(), meta_limits::USERS_MAX),
        (
            Limit::QuotaEntities,
            image.quotas.count(),
            meta_limits::QUOTA_ENTITIES_MAX,
        ),
        (Limit::Nodes, nodes, meta_limits::BROKERS_MAX),
        (
            Limit::Settings,
            image.config_bytes(),
            meta_limits::CONFIG_BYTES_MAX,
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peak_lasts_for_one_to_two_periods() {
        let mut peak = RecentPeak::default();
        for (minute, value, expected) in [
            (0, 1, 1),
            (14, 9, 9),
            (15, 0, 9),
            (29, 2, 9),
            (30, 0, 2),
            (45, 0, 0),
        ] {
            let now = Mono(0) + Duration::from_secs(minute * 60);
            assert_eq!(peak.observe(value, now), expected, "at minute {minute}");
        }
    }
}
