//! Keeps one hour of figures by the second and one day by the minute, within a fixed memory budget.
//!
//! A series stores a point only when its values change, so idle topics and groups cost almost nothing. Over the budget, the longest
//! series lose their oldest points. The node's own series is never shortened. NaN stands for an unknown value.

use super::peers::{Handling, NodeRequest};
use super::{Monitor, Unavailable, lock};
use millrace_types::TopicId;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

pub const SECONDS_KEPT: u32 = 3_600;
pub const MINUTES_KEPT: u32 = 1_440;
/// Enough to compute a minute from its seconds.
const POINTS_MIN: usize = 64;
/// The map entry of a series, with the map's slack.
const SERIES_BYTES: usize = 384;

pub fn budget(memory_bytes: u64) -> usize {
    (memory_bytes / 128).clamp(1 << 20, 64 << 20) as usize
}

/// Nodes exchange columns by position, so new ones go last.
const NODE_COLUMNS: [&str; 19] = [
    "bytes_in_per_second",
    "bytes_out_per_second",
    "records_in_per_second",
    "records_out_per_second",
    "cpu",
    "produce_p50_ms",
    "produce_p99_ms",
    "produce_p999_ms",
    "fetch_p50_ms",
    "fetch_p99_ms",
    "fetch_p999_ms",
    "flush_p50_ms",
    "flush_p99_ms",
    "flush_p999_ms",
    "memory_bytes",
    "disk_free_bytes",
    "produce_errors_per_second",
    "fetch_errors_per_second",
    "other_errors_per_second",
];

/// Whether values of this column are combined by their maximum: percentiles have no meaningful sum or mean.
pub fn is_latency(column: &str) -> bool {
    column.ends_with("_ms")
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SeriesKey {
    Node,
    Shard(usize),
    Topic(TopicId),
    TopicSize(TopicId),
    Group(String),
}

impl SeriesKey {
    pub fn columns(&self) -> &'static [&'static str] {
        match self {
            SeriesKey::Node => &NODE_COLUMNS,
            SeriesKey::Shard(_) => &NODE_COLUMNS[..14],
            SeriesKey::Topic(_) => &NODE_COLUMNS[..4],
            SeriesKey::TopicSize(_) => &["disk_bytes"],
            SeriesKey::Group(_) => &["lag"],
        }
    }

    /// The value before the first point. Topics get a series only once they have traffic or data.
    fn initial(&self) -> f32 {
        match self {
            SeriesKey::Topic(_) | SeriesKey::TopicSize(_) => 0.0,
            SeriesKey::Node | SeriesKey::Shard(_) | SeriesKey::Group(_) => f32::NAN,
        }
    }

    fn fixed_bytes(&self) -> usize {
        SERIES_BYTES
            + if let SeriesKey::Group(name) = self {
                name.len()
            } else {
                0
            }
    }

    /// The size below which the series cannot be shortened.
    fn reserved_bytes(&self) -> usize {
        let points = if *self == SeriesKey::Node {
            (SECONDS_KEPT + MINUTES_KEPT) as usize
        } else {
            0
        };
        self.fixed_bytes() + (points + 2 * POINTS_MIN) * 4 * (self.columns().len() + 1)
    }
}

/// Points in time order. Each holds until the next.
#[derive(Default)]
struct Points {
    times: VecDeque<u32>,
    values: VecDeque<f32>,
}

impl Points {
    fn bytes(&self) -> usize {
        4 * (self.times.capacity() + self.values.capacity())
    }

    fn width(&self) -> usize {
        self.values.len() / self.times.len().max(1)
    }

    fn at(&self, time: u32, column: usize) -> f32 {
        let index = self.times.partition_point(|at| *at <= time).checked_sub(1);
        index.map_or(f32::NAN, |index| self.values[index * self.width() + column])
    }

    fn pop_front(&mut self) {
        self.values.drain(..self.width());
        self.times.pop_front();
    }

    fn push(&mut self, time: u32, values: &[f32], kept: u32, points_max: usize) {
        let last = self.values.iter().rev().take(values.len());
        if last
            .map(|value| value.to_bits())
            .eq(values.iter().rev().map(|value| value.to_bits()))
        {
            return;
        }
        let points_max = points_max.min(kept as usize + 2);
        while self.times.len() >= points_max
            || self.times.get(1).is_some_and(|next| next + kept < time)
        {
            self.pop_front();
        }
        if self.times.len() == self.times.capacity() {
            let more = (self.times.len() / 4 + 2).min(points_max - self.times.len());
            self.times.reserve_exact(more);
            self.values.reserve_exact(more * values.len());
        }
        self.times.push_back(time);
        self.values.extend(values);
    }

    fn shorten(&mut self, points_max: usize) {
        while self.times.len() > points_max {
            self.pop_front();
        }
        self.times.shrink_to_fit();
        self.values.shrink_to_fit();
    }
}

#[derive(Default)]
struct Series {
    seconds: Points,
    minutes: Points,
}

impl Series {
    fn bytes(&self) -> usize {
        self.seconds.bytes() + self.minutes.bytes()
    }

    fn minute_value(&self, minute: u32, column: usize, name: &str) -> f32 {
        if self
            .seconds
            .times
            .back()
            .is_some_and(|last| *last <= minute * 60)
        {
            return self.seconds.at(minute * 60, column);
        }
        let known = (0..60)
            .map(|second| self.seconds.at(minute * 60 + second, column))
            .filter(|value| !value.is_nan());
        if is_latency(name) {
            known.fold(f32::NAN, f32::max)
        } else {
            let (sum, count) = known.fold((0.0, 0.0), |(sum, count), value| {
                (sum + f64::from(value), count + 1.0)
            });
            (sum / count) as f32
        }
    }
}

pub struct History {
    series: HashMap<SeriesKey, Series>,
    bytes_max: usize,
    bytes: usize,
    reserved_bytes: usize,
    /// The current limit for each resolution of every series but the node's.
    points_max: usize,
    /// The last complete second.
    now: u32,
    /// Since when no series was rejected for lack of memory.
    complete_since: u32,
}

fn points_max_of(key: &SeriesKey, limit: usize) -> usize {
    if *key == SeriesKey::Node {
        usize::MAX
    } else {
        limit
    }
}

impl History {
    pub fn new(bytes_max: usize) -> History {
        let mut history = History {
            series: HashMap::new(),
            bytes_max,
            bytes: 0,
            reserved_bytes: 0,
            points_max: 2 * SECONDS_KEPT as usize,
            now: 0,
            complete_since: 0,
        };
        history.record(SeriesKey::Node, 0, &[f32::NAN; NODE_COLUMNS.len()]);
        history
    }

    pub fn record(&mut self, key: SeriesKey, second: u32, values: &[f32]) {
        assert_eq!(
            values.len(),
            key.columns().len(),
            "one value per column of {key:?}"
        );
        let points_max = points_max_of(&key, self.points_max);
        if !self.series.contains_key(&key) {
            if values.iter().all(|value| *value == key.initial()) {
                return;
            }
            if self.reserved_bytes + key.reserved_bytes() > self.bytes_max {
                // Sizes are sampled at least once a minute.
                self.complete_since = second + 60;
                return;
            }
            let (mut series, initial) = (Series::default(), vec![key.initial(); values.len()]);
            let since = self.complete_since.min(second);
            series
                .seconds
                .push(since, &initial, SECONDS_KEPT, points_max);
            series
                .minutes
                .push(since.min(self.now) / 60, &initial, MINUTES_KEPT, points_max);
            self.reserved_bytes += key.reserved_bytes();
            self.bytes += key.fixed_bytes() + series.bytes();
            self.series.insert(key.clone(), series);
        }
        let series = self.series.get_mut(&key).expect("inserted above");
        self.bytes -= series.bytes();
        series
            .seconds
            .push(second, values, SECONDS_KEPT, points_max);
        self.bytes += series.bytes();
        self.enforce_budget();
    }

    /// Completes a second, and with it perhaps a minute.
    pub fn advance(&mut self, second: u32) {
        let minutes = self.now / 60..second / 60;
        self.now = second;
        if minutes.is_empty() {
            return;
        }
        if self.bytes < self.bytes_max / 4 * 3 {
            self.points_max = (self.points_max + 60).min(2 * SECONDS_KEPT as usize);
        }
        for (key, series) in &mut self.series {
            // After a pause of the process, the second minute stands for the rest.
            for minute in minutes.clone().take(2) {
                let columns = key.columns().iter().enumerate();
                let values: Vec<f32> = columns
                    .map(|(column, name)| series.minute_value(minute, column, name))
                    .collect();
                series.minutes.push(
                    minute,
                    &values,
                    MINUTES_KEPT,
                    points_max_of(key, self.points_max),
                );
            }
        }
        self.recount();
        self.enforce_budget();
    }

    pub fn retain(&mut self, keep: impl Fn(&SeriesKey) -> bool) {
        self.series.retain(|key, _| keep(key));
        self.recount();
    }

    fn recount(&mut self) {
        self.bytes = self
            .series
            .iter()
            .map(|(key, series)| key.fixed_bytes() + series.bytes())
            .sum();
        self.reserved_bytes = self.series.keys().map(SeriesKey::reserved_bytes).sum();
    }

    fn enforce_budget(&mut self) {
        while self.bytes > self.bytes_max && self.points_max > POINTS_MIN {
            self.points_max = (self.points_max / 8 * 7).max(POINTS_MIN);
            for (key, series) in &mut self.series {
                series.seconds.shorten(points_max_of(key, self.points_max));
                series.minutes.shorten(points_max_of(key, self.points_max));
            }
            self.recount();
        }
    }

    fn may_have_rejected(&self, key: &SeriesKey) -> bool {
        self.complete_since > self.now && !self.series.contains_key(key)
    }

    /// For each column, the last `count` complete seconds or minutes, oldest first.
    pub fn read(&self, key: &SeriesKey, by_minute: bool, count: u32) -> Vec<Vec<Option<f32>>> {
        let series = self.series.get(key);
        let (end, step, kept) = if by_minute {
            (self.now / 60, 60, MINUTES_KEPT)
        } else {
            (self.now + 1, 1, SECONDS_KEPT)
        };
        let value = |column: usize, age: u32| {
            let time = end.checked_sub(age)?;
            let value = match series {
                Some(series) if by_minute => series.minutes.at(time, column),
                Some(series) => series.seconds.at(time, column),
                None if time * step >= self.complete_since => key.initial(),
                None => f32::NAN,
            };
            (!value.is_nan()).then_some(value)
        };
        let column = |column| {
            (1..=count.min(kept))
                .rev()
                .map(|age| value(column, age))
                .collect()
        };
        (0..key.columns().len()).map(column).collect()
    }

    /// The change per second of a column over the last `seconds`; `None` unless both ends are known.
    pub fn slope(&self, key: &SeriesKey, column: &str, seconds: u32) -> Option<f64> {
        let column = key.columns().iter().position(|name| *name == column)?;
        let points = &self.series.get(key)?.seconds;
        let change =
            points.at(self.now, column) - points.at(self.now.checked_sub(seconds)?, column);
        (!change.is_nan()).then(|| f64::from(change) / f64::from(seconds))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct GetHistory {
    pub key: SeriesKey,
    pub by_minute: bool,
    pub count: u32,
}

impl NodeRequest for GetHistory {
    const NAME: &'static str = "history";
    type Response = Vec<Vec<Option<f32>>>;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Self::Response> {
        Box::pin(async move {
            let history = lock(&monitor.history);
            if history.may_have_rejected(&self.key) {
                return Err(Unavailable("the history is full, and lacks some topics and groups; it grows with --memory, up to 8 GiB".into()));
            }
            Ok(history.read(&self.key, self.by_minute, self.count))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(number: u32) -> SeriesKey {
        SeriesKey::Group(format!("group-{number}"))
    }

    #[test]
    fn keeps_an_hour_of_seconds_and_a_day_of_minutes() {
        let (mut history, end) = (History::new(1 << 20), 25 * 3_600);
        for second in 1..=end {
            history.record(SeriesKey::Node, second, &[second as f32; 19]);
            history.advance(second);
        }
        let seconds = history.read(&SeriesKey::Node, false, u32::MAX);
        assert_eq!(
            seconds[0],
            Vec::from_iter((end - 3_599..=end).map(|second| Some(second as f32)))
        );
        let minutes = history.read(&SeriesKey::Node, true, u32::MAX);
        assert_eq!(
            minutes[0],
            Vec::from_iter((60..1_500).map(|minute| Some(minute as f32 * 60.0 + 29.5)))
        );
        assert_eq!(
            minutes[6][0],
            Some(3_659.0),
            "a minute has the worst latency of its seconds"
        );
        assert_eq!(history.slope(&SeriesKey::Node, "cpu", 60), Some(1.0));
        assert!(history.bytes <= SeriesKey::Node.reserved_bytes());
    }

    #[test]
    fn busy_series_are_shortened_to_the_budget() {
        let budget = SeriesKey::Node.reserved_bytes() + (100 << 10);
        let mut history = History::new(budget);
        history.record(group(1_000), 1, &[7.0]);
        for second in 1..=3_600 {
            history.record(SeriesKey::Node, second, &[second as f32; 19]);
            (0..100).for_each(|number| history.record(group(number), second, &[second as f32]));
            history.advance(second);
            history.recount();
            assert!(
                history.bytes <= budget,
                "{} bytes in second {second}",
                history.bytes
            );
        }
        assert!(history.may_have_rejected(&group(99)) && !history.may_have_rejected(&group(0)));
        let hour = |key| history.read(&key, false, 3_600).remove(0);
        assert_eq!(hour(SeriesKey::Node)[0], Some(1.0));
        assert_eq!(
            hour(group(1_000))[0],
            Some(7.0),
            "an idle series stays complete"
        );
        assert_eq!(
            (hour(group(0))[0], hour(group(0))[3_540]),
            (None, Some(3_541.0))
        );
        assert_eq!(
            hour(group(99))[3_599],
            None,
            "there was no room for this series"
        );
        assert_eq!(
            hour(SeriesKey::Topic(TopicId::NIL))[3_599],
            None,
            "a missing series may not be idle"
        );
    }

    #[test]
    fn topic_is_idle_before_its_first_traffic_and_unknown_before_startup() {
        let (mut history, key) = (History::new(1 << 20), SeriesKey::Topic(TopicId::NIL));
        history.record(key.clone(), 2, &[5.0; 4]);
        history.advance(2);
        assert_eq!(
            history.read(&key, false, 4)[0],
            [None, Some(0.0), Some(0.0), Some(5.0)]
        );
    }
}
