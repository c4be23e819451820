//! The quotas of one connection's client, and its throttle time after each request.
//!
//! Quotas are resolved from the latest metadata, the client's user and the request's client ID.

use super::meter::{Allowance, Meter, THROTTLE_MAX};
use super::meters::Meters;
use millrace_meta::Image;
use millrace_meta::access::{Quota, Quotas};
use millrace_rt::{self as rt, Mono};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The longest throttle time for exceeding `request_percentage`, as in Kafka.
const REQUEST_THROTTLE_MAX: Duration = Duration::from_secs(1);

/// The client exceeded its controller mutation quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("The throttling quota has been exceeded.")]
pub(crate) struct QuotaExceeded;

/// One quota, and the meter of the clients that share it.
#[derive(Debug)]
struct Metered {
    allowance: Allowance,
    meter: Arc<Meter>,
}

impl Metered {
    fn record(&self, amount: f64) -> Duration {
        self.meter.record(amount, self.allowance, rt::now())
    }
}

/// The quotas that apply to a client.
#[derive(Debug)]
struct ResolvedQuotas {
    /// The inputs of the lookup, to detect when it is stale.
    quotas: Arc<Quotas>,
    principal: Arc<str>,
    client_id: String,
    produced: Option<Metered>,
    consumed: Option<Metered>,
    request_time: Option<Metered>,
    mutations: Option<Metered>,
}

#[derive(Debug, Default)]
pub(crate) struct ClientQuotas {
    resolved: RefCell<Option<Rc<ResolvedQuotas>>>,
    /// The throttle time of the current request.
    throttle_time: Cell<Duration>,
    /// CPU time that the connection used and that is not charged yet.
    busy: Cell<Duration>,
}

impl ClientQuotas {
    /// Begins a request.
    pub(crate) fn begin(
        &self,
        image: &Image,
        meters: &Meters,
        principal: &Arc<str>,
        client_id: &str,
    ) {
        self.throttle_time.set(Duration::ZERO);
        let is_same = |resolved: &Rc<ResolvedQuotas>| {
            Arc::ptr_eq(&resolved.quotas, &image.quotas)
                && resolved.client_id == client_id
                && resolved.principal == *principal
        };
        if !self.resolved.borrow().as_ref().is_some_and(is_same) {
            let resolved = resolve(image, meters, principal.clone(), client_id);
            self.resolved.replace(Some(Rc::new(resolved)));
        }
        let busy = self.busy.take();
        self.charge(
            |resolved| &resolved.request_time,
            busy.as_secs_f64() * 100.0,
        );
    }

    /// Clears the quotas when none applies any more.
    pub(crate) fn clear(&self) {
        if self.resolved.borrow().is_some() {
            self.resolved.replace(None);
            self.throttle_time.set(Duration::ZERO);
        }
    }

    fn charge(&self, which: impl Fn(&ResolvedQuotas) -> &Option<Metered>, amount: f64) {
        let resolved = self.resolved.borrow();
        if let Some(metered) = resolved
            .as_ref()
            .and_then(|resolved| which(resolved).as_ref())
        {
            self.throttle(metered.record(amount));
        }
    }

    fn throttle(&self, wait: Duration) {
        self.throttle_time.set(self.throttle_time.get().max(wait));
    }

    pub(crate) fn record_produce(&self, bytes: usize) {
        self.charge(|resolved| &resolved.produced, bytes as f64);
    }

    /// Records a Fetch response, which may throttle the next fetch.
    pub(crate) fn record_fetch(&self, bytes: usize) {
        let resolved = self.resolved.borrow();
        if let Some(metered) = resolved
            .as_ref()
            .and_then(|resolved| resolved.consumed.as_ref())
        {
            metered.record(bytes as f64);
        }
    }

    /// Records a ShareFetch response, and throttles the client right after it.
    pub(crate) fn record_share_fetch(&self, bytes: usize) {
        self.charge(|resolved| &resolved.consumed, bytes as f64);
    }

    /// The most bytes that a fetch may return; 0 if the client has to wait first.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        let resolved = self.resolved.borrow();
        let Some(metered) = resolved
            .as_ref()
            .and_then(|resolved| resolved.consumed.as_ref())
        else {
            return usize::MAX;
        };
        let Allowance { limit, burst, .. } = metered.allowance;
        let wait = metered.meter.throttle_time(metered.allowance, rt::now());
        self.throttle(wait);
        if wait.is_zero() {
            ((limit * burst.as_secs_f64()) as usize).max(1)
        } else {
            0
        }
    }

    /// Records partitions that are about to be created or deleted.
    ///
    /// # Errors
    /// The quota is exceeded and `is_strict` is set. Clients that predate THROTTLING_QUOTA_EXCEEDED are only throttled afterwards.
    pub(crate) fn record_mutations(
        &self,
        count: usize,
        is_strict: bool,
    ) -> Result<(), QuotaExceeded> {
        let resolved = self.resolved.borrow();
        let Some(metered) = resolved
            .as_ref()
            .and_then(|resolved| resolved.mutations.as_ref())
        else {
            return Ok(());
        };
        if !is_strict {
            self.throttle(metered.record(count as f64));
            return Ok(());
        }
        let (meter, allowance) = (&metered.meter, metered.allowance);
        let wait = meter.try_record(count as f64, allowance, rt::now());
        self.throttle(wait);
        wait.is_zero().ok_or(QuotaExceeded)
    }

    /// The throttle time of the current request.
    pub(crate) fn throttle_time(&self) -> Duration {
        self.throttle_time.get()
    }

    /// The throttle time for a response. Rounded up: a client that returns too early is throttled again.
    pub(crate) fn throttle_time_ms(&self) -> i32 {
        if self.throttle_time.get().is_zero() {
            // Skips the division, which would dominate the cost for requests without quotas.
            return 0;
        }
        let wait = self.throttle_time.get().as_nanos().div_ceil(1_000_000);
        i32::try_from(wait).unwrap_or(i32::MAX)
    }

    /// Starts timing a poll of the connection, if a request quota applies.
    pub(crate) fn start_timer(&self) -> Option<Mono> {
        let resolved = self.resolved.borrow();
        let is_timed = resolved
            .as_ref()
            .is_some_and(|resolved| resolved.request_time.is_some());
        is_timed.then(rt::now)
    }

    /// Stops the timer that `start_timer` returned.
    pub(crate) fn stop_timer(&self, begun: Option<Mono>) {
        if let Some(begun) = begun {
            self.busy.set(self.busy.get() + rt::now().since(begun));
        }
    }
}

fn resolve(image: &Image, meters: &Meters, principal: Arc<str>, client_id: &str) -> ResolvedQuotas {
    let user = principal.strip_prefix("User:").unwrap_or(&principal);
    let config = &image.broker_config;
    let metered = |quota| {
        let applied = image.quotas.for_client(quota, user, client_id)?;
        let burst = match quota {
            Quota::ControllerMutationRate => config.controller_quota_burst(),
            _ => config.quota_window(),
        };
        let limit = (quota, applied.limit);
        Some(Metered {
            allowance: Allowance {
                limit: applied.limit.get(),
                burst,
                throttle_max: match quota {
                    Quota::RequestPercentage => REQUEST_THROTTLE_MAX,
                    _ => THROTTLE_MAX,
                },
            },
            meter: meters.find(limit, applied.user, applied.client_id, rt::now()),
        })
    };
    ResolvedQuotas {
        produced: metered(Quota::ProducerByteRate),
        consumed: metered(Quota::ConsumerByteRate),
        request_time: metered(Quota::RequestPercentage),
        mutations: metered(Quota::ControllerMutationRate),
        quotas: image.quotas.clone(),
        client_id: client_id.to_owned(),
        principal,
    }
}
