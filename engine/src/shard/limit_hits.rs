//! Reports to the operator when a broker limit is near or hit: in the log, in metrics and in `/health`.

use super::limits::Limit;
use millrace_rt::{self as rt, Mono};
use std::cell::Cell;
use std::time::Duration;

/// The minimum interval between a shard's warnings about hits of one limit, and how long a hit counts as recent.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The minimum interval between a shard's warnings that one limit is near.
const NEAR_WARNING_INTERVAL: Duration = Duration::from_secs(3_600);
const NEAR_PERCENT: u64 = 80;

/// How much of a limit is in use, in the limit's unit. For a limit of partitions or addresses, that of the fullest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimitUsage {
    pub used: u64,
    /// Never 0.
    pub max: u64,
}

impl LimitUsage {
    pub fn percent(self) -> u64 {
        self.used.saturating_mul(100) / self.max
    }

    /// Whether the operator should act.
    pub fn is_near(self) -> bool {
        self.percent() >= NEAR_PERCENT
    }
}

/// How often a shard has hit a limit, and how much of the limit is in use.
#[derive(Clone, Copy, Debug)]
pub struct LimitStatus {
    pub limit: Limit,
    pub hits: u64,
    /// The last hit was within the last minute.
    pub is_recent: bool,
    /// The latest measurement. Shard 0 measures the limits of the node and the cluster; those of a request have none.
    pub usage: Option<LimitUsage>,
}

#[derive(Default)]
struct Hits {
    count: Cell<u64>,
    last: Cell<Option<Mono>>,
    warned_at: Cell<Option<Mono>>,
    usage: Cell<Option<LimitUsage>>,
    warned_near_at: Cell<Option<Mono>>,
}

pub struct LimitHits {
    shard: usize,
    by_limit: [Hits; Limit::ALL.len()],
}

fn is_within(at: Option<Mono>, interval: Duration) -> bool {
    at.is_some_and(|at| rt::now() - at < interval)
}

impl LimitHits {
    pub fn new(shard: usize) -> LimitHits {
        LimitHits {
            shard,
            by_limit: std::array::from_fn(|_| Hits::default()),
        }
    }

    pub fn record(&self, limit: Limit, count: u64) {
        let hits = &self.by_limit[limit as usize];
        hits.count.set(hits.count.get() + count);
        hits.last.set(Some(rt::now()));
        if !is_within(hits.warned_at.get(), WARNING_INTERVAL) {
            hits.warned_at.set(Some(rt::now()));
            let info = limit.info();
            tracing::warn!(
                limit = info.name,
                shard = self.shard,
                hits = hits.count.get(),
                "limit reached. {}. {}",
                info.effect,
                info.advice
            );
        }
    }

    /// Records a measurement, and warns if the limit is near.
    pub fn set_usage(&self, limit: Limit, used: usize, max: usize) {
        let (used, max) = (used as u64, max.max(1) as u64);
        let (hits, usage) = (&self.by_limit[limit as usize], LimitUsage { used, max });
        hits.usage.set(Some(usage));
        let has_warned = is_within(hits.warned_near_at.get(), NEAR_WARNING_INTERVAL)
            || is_within(hits.warned_at.get(), NEAR_WARNING_INTERVAL);
        if usage.is_near() && !has_warned {
            hits.warned_near_at.set(Some(rt::now()));
            let (info, percent) = (limit.info(), usage.percent());
            tracing::warn!(
                limit = info.name,
                shard = self.shard,
                used,
                max,
                "{percent} % of a limit is in use. At the limit: {}. {}",
                info.effect,
                info.advice
            );
        }
    }

    pub fn status(&self) -> Vec<LimitStatus> {
        let status = |(limit, hits): (&Limit, &Hits)| LimitStatus {
            limit: *limit,
            hits: hits.count.get(),
            is_recent: is_within(hits.last.get(), WARNING_INTERVAL),
            usage: hits.usage.get(),
        };
        Limit::ALL.iter().zip(&self.by_limit).map(status).collect()
    }
}
