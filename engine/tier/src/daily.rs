//! Projects a shard's requests of the last 24 hours, or of its shorter uptime, to one day.

use crate::status::{DailyRequests, TierCounters};
use millrace_rt::Mono;
use std::collections::VecDeque;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);
const HOURS: usize = 24;
/// The requests of a startup say little about a day.
const MEASURED_MIN: Duration = Duration::from_secs(60);

/// The counters at the beginning of each recent hour.
#[derive(Default)]
pub(crate) struct History(VecDeque<(Mono, TierCounters)>);

impl History {
    pub fn record(&mut self, now: Mono, counters: TierCounters) {
        if self.0.back().is_none_or(|(at, _)| now - *at >= HOUR) {
            if self.0.len() > HOURS {
                self.0.pop_front();
            }
            self.0.push_back((now, counters));
        }
    }

    pub fn per_day(&self, now: Mono, counters: TierCounters) -> Option<DailyRequests> {
        let (since, before) = self.0.front().filter(|(at, _)| now - *at >= MEASURED_MIN)?;
        let (measured, day) = (now - *since, HOUR * HOURS as u32);
        let scale = |count: u64| (count as f64 * day.div_duration_f64(measured)).round() as u64;
        Some(DailyRequests {
            writes: scale(counters.puts + counters.lists - before.puts - before.lists),
            reads: scale(counters.gets - before.gets),
            deletes: scale(counters.deletes - before.deletes),
            measured_ms: measured.as_millis() as u64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_projected_from_the_last_day() {
        let (mut history, mut counters) = (History::default(), TierCounters::default());
        let mut writes = Vec::new();
        for hour in 0..=48 {
            let now = Mono(0) + HOUR * hour;
            history.record(now, counters);
            writes.push(history.per_day(now, counters).map(|daily| daily.writes));
            counters.puts += if hour < 24 { 9 } else { 0 };
            counters.lists += 1;
        }
        let found = [0, 1, 24, 36, 48].map(|hour| writes[hour]);
        assert_eq!(found, [None, Some(240), Some(240), Some(132), Some(24)]);
    }
}
