//! How far a mirror partition is behind its source, in records and in time.

use crate::mirror::status::TopicStatus;
use millrace_rt::Mono;
use millrace_types::Offset;
use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

/// The catch-up rate is measured over one to two of these.
const RATE_WINDOW: Duration = Duration::from_secs(30);

pub(super) struct Lag {
    /// The source's log start offset and high watermark, and the records in between that are not copied.
    source: Cell<Option<(Offset, Offset, u64)>>,
    /// When the log last had all of the source's records; `None` while it has.
    behind_since: Cell<Option<Mono>>,
    /// A high watermark of the source that the log has yet to reach, and when it was seen.
    target: Cell<Option<(Mono, Offset)>>,
    /// Earlier lags in records, the older one first.
    samples: Cell<Option<[(Mono, u64); 2]>>,
}

impl Lag {
    pub fn new(now: Mono) -> Lag {
        Lag {
            source: Cell::new(None),
            behind_since: Cell::new(Some(now)),
            target: Cell::new(None),
            samples: Cell::new(None),
        }
    }

    /// The source may gain records unnoticed from now on.
    pub fn on_interruption(&self, now: Mono) {
        self.behind_since.update(|since| since.or(Some(now)));
    }

    pub fn on_response(&self, now: Mono, source: Range<Offset>, log_end: Offset) {
        let records = source
            .end
            .0
            .saturating_sub(log_end.max(source.start).0)
            .max(0) as u64;
        self.source.set(Some((source.start, source.end, records)));
        if log_end >= source.end {
            self.behind_since.set(None);
            self.target.set(None);
            self.samples.set(None);
            return;
        }
        self.on_interruption(now);
        if let Some((at, _)) = self.target.get().filter(|(_, end)| log_end >= *end) {
            self.behind_since.set(Some(at));
            self.target.set(None);
        }
        self.target
            .update(|target| target.or(Some((now, source.end))));
        self.samples.update(|samples| match samples {
            None => Some([(now, records); 2]),
            Some([_, newer]) if now - newer.0 >= RATE_WINDOW => Some([newer, (now, records)]),
            recent => recent,
        });
    }

    pub fn source_end(&self) -> Option<Offset> {
        self.source.get().map(|(_, end, _)| end)
    }

    /// Fills in the partition's figures.
    pub fn report(&self, now: Mono, status: &mut TopicStatus) {
        status.lag_ms = self
            .behind_since
            .get()
            .map_or(0, |since| (now - since).as_millis() as u64);
        let Some((start, end, records)) = self.source.get() else {
            return;
        };
        (status.known_partitions, status.lag_records) = (1, records);
        status.source_records = end.0.saturating_sub(start.0).max(0) as u64;
        if let Some([(at, earlier), _]) = self.samples.get().filter(|[(at, _), _]| now > *at) {
            status.catch_up_rate = (earlier as f64 - records as f64) / (now - at).as_secs_f64();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Mono {
        Mono(0) + Duration::from_secs(seconds)
    }

    fn status(lag: &Lag, seconds: u64) -> TopicStatus {
        let mut status = TopicStatus::default();
        lag.report(at(seconds), &mut status);
        status
    }

    #[test]
    fn time_left_counts_the_growth_of_the_source() {
        let lag = Lag::new(at(0));
        lag.on_response(at(0), Offset(500)..Offset(1_500), Offset(0));
        lag.on_response(at(10), Offset(500)..Offset(1_600), Offset(800));
        let status = status(&lag, 10);
        assert_eq!(
            (
                status.source_records,
                status.lag_records,
                status.seconds_left()
            ),
            (1_100, 800, Some(40))
        );
    }

    #[test]
    fn idle_partition_lags_only_while_the_source_is_unreachable() {
        let lag = Lag::new(at(0));
        lag.on_response(at(1), Offset(0)..Offset(7), Offset(7));
        assert_eq!(status(&lag, 100).lag_ms, 0);
        lag.on_interruption(at(100));
        assert_eq!(status(&lag, 130).lag_ms, 30_000);
    }

    #[test]
    fn partition_that_never_catches_up_has_a_constant_lag() {
        let lag = Lag::new(at(0));
        for second in 0..100 {
            lag.on_response(
                at(second),
                Offset(0)..Offset(second as i64 + 1),
                Offset(second as i64),
            );
        }
        assert_eq!(status(&lag, 99).lag_ms, 1_000);
    }
}
