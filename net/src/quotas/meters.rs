//! The quota meters of the process. Clients that share a quota get the same meter on every shard.
//!
//! The number of meters is bounded, and a meter is kept until its usage has drained.

use super::meter::{Allowance, Meter, THROTTLE_MAX};
use millrace_meta::access::Quota;
use millrace_meta::access::quotas::Limit;
use millrace_rt::Mono;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Beyond this, new clients share one meter per quota: anyone can make up client IDs.
pub(crate) const METERS_MAX: usize = 100_000;
/// Meters out of use are looked for once there are this many, each time their number doubles, and not more often than this.
const SWEEP_MIN: usize = 1_024;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Identifies a meter. A changed limit gets a fresh one.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Key {
    quota: Quota,
    user: Option<String>,
    client_id: Option<String>,
    limit: u64,
}

#[derive(Debug)]
pub(crate) struct Meters {
    all: Mutex<Table>,
}

#[derive(Debug)]
struct Table {
    meters: HashMap<Key, Arc<Meter>>,
    sweep_at: usize,
    sweep_after: Mono,
}

impl Table {
    fn sweep(&mut self, now: Mono) {
        let is_used = |meter: &Arc<Meter>| Arc::strong_count(meter) > 1;
        self.meters
            .retain(|_, meter| is_used(meter) || !meter.is_drained(now));
        self.sweep_at = (2 * self.meters.len()).clamp(SWEEP_MIN, METERS_MAX);
        self.sweep_after = now + SWEEP_INTERVAL;
    }
}

impl Default for Meters {
    fn default() -> Meters {
        let table = Table {
            meters: HashMap::new(),
            sweep_at: SWEEP_MIN,
            sweep_after: Mono(0),
        };
        Meters {
            all: Mutex::new(table),
        }
    }
}

impl Meters {
    pub(super) fn find(
        &self,
        (quota, limit): (Quota, Limit),
        user: Option<&str>,
        client_id: Option<&str>,
        now: Mono,
    ) -> Arc<Meter> {
        let mut key = Key {
            quota,
            user: user.map(str::to_owned),
            client_id: client_id.map(str::to_owned),
            limit: limit.get().to_bits(),
        };
        // No panic leaves the table in a state that matters.
        let mut table = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = table.meters.get(&key) {
            return known.clone();
        }
        if table.meters.len() >= table.sweep_at && now >= table.sweep_after {
            table.sweep(now);
        }
        if table.meters.len() >= METERS_MAX {
            (key.user, key.client_id) = (None, None);
        }
        table.meters.entry(key).or_default().clone()
    }

    /// The number of meters. Near the limit, those that are no longer needed do not count.
    pub(crate) fn count(&self, now: Mono) -> usize {
        let mut table = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        if table.meters.len() > METERS_MAX / 4 * 3 {
            table.sweep(now);
        }
        table.meters.len()
    }

    /// Records a new connection unless its address is over the quota. Returns the throttle time.
    pub(crate) fn record_connection(
        &self,
        address: IpAddr,
        limit: Limit,
        burst: Duration,
        now: Mono,
    ) -> Duration {
        let address = address.to_canonical().to_string();
        let quota = (Quota::ConnectionCreationRate, limit);
        let meter = self.find(quota, None, Some(&address), now);
        let allowance = Allowance {
            limit: limit.get(),
            burst,
            throttle_max: THROTTLE_MAX,
        };
        meter.try_record(1.0, allowance, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUOTA: Quota = Quota::ProducerByteRate;

    fn limit(value: f64) -> Limit {
        Limit::new(value).unwrap()
    }

    #[test]
    fn those_who_share_a_quota_share_a_meter() {
        let meters = Meters::default();
        let find = |value, user, client| meters.find((QUOTA, limit(value)), user, client, Mono(0));
        let of_user = find(1.0, Some("u"), None);
        assert!(Arc::ptr_eq(&of_user, &find(1.0, Some("u"), None)));
        for other in [
            find(2.0, Some("u"), None),
            find(1.0, Some("v"), None),
            find(1.0, Some("u"), Some("c")),
            find(1.0, None, Some("u")),
        ] {
            assert!(!Arc::ptr_eq(&of_user, &other));
        }
    }

    #[test]
    fn usage_outlives_its_connection_and_unused_meters_go() {
        let meters = Meters::default();
        let allowance = Allowance {
            limit: 1.0,
            burst: Duration::ZERO,
            throttle_max: THROTTLE_MAX,
        };
        let find = |n: usize, now| {
            let name = n.to_string();
            meters.find((QUOTA, limit(1.0)), None, Some(&name), now)
        };
        find(0, Mono(0)).record(100.0, allowance, Mono(0));
        for n in 1..SWEEP_MIN {
            find(n, Mono(0));
        }
        find(SWEEP_MIN, Mono(1));
        assert_eq!(meters.all.lock().unwrap().meters.len(), 2);
        assert!(!find(0, Mono(1)).is_drained(Mono(1)));
    }

    #[test]
    fn an_address_waits_once_its_burst_is_used_up() {
        let meters = Meters::default();
        let (address, limit) = (IpAddr::from([10, 0, 0, 1]), limit(2.0));
        let connect = |now| meters.record_connection(address, limit, Duration::from_secs(1), now);
        let waits = [(); 4].map(|()| connect(Mono(0)));
        let half = Duration::from_millis(500);
        let none = Duration::ZERO;
        assert_eq!(waits, [none, none, none, half], "the last one is on credit");
        assert_eq!(connect(Mono(0) + half), none);
    }
}
