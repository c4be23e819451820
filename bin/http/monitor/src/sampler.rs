//! The periodic tasks that fill the window and the history.

use super::groups::GetGroups;
use super::history::{History, SeriesKey};
use super::replicas::GetTopicTotals;
use super::window::{Activity, Load, Rates, ShardReading, TICKS_KEPT, Tick, Window};
use super::{Monitor, SHARD_TIMEOUT, Unavailable, lock};
use futures_util::future::join_all;
use millrace_engine::api::{ShardMetrics, Traffic};
use millrace_meta::Image;
use millrace_net::metrics::ShardSnapshot;
use millrace_rt::Class;
use millrace_system::process::{cpu_seconds, resident_bytes};
use millrace_types::TopicId;
use millrace_types::owner::shard_of;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Sizes and lag take a visit to every partition and committed offset. With more than this many, they are sampled less often.
const ITEMS_PER_SECOND: usize = 5_000;
/// What a request to another node counts as.
const ITEMS_PER_NODE: usize = 250;
const INTERVAL_SECONDS_MAX: usize = 60;

/// The sums over this node's replicas, as of the latest sample of the sizes.
#[derive(Clone, Copy)]
pub(super) struct ReplicaTotals {
    pub bytes: u64,
    pub blocked: usize,
}

impl Monitor {
    /// Moves the shards' traffic into the window. Returns the metrics and the CPU time of each shard that responds in time.
    async fn read_shards(self: &Arc<Self>) -> Vec<Option<(ShardMetrics, f64)>> {
        let read = |shard| async move {
            let monitor = self.clone();
            let job = self
                .shards
                .run(shard, Class::Network, |gateway| async move {
                    let (mut traffic, image) = (
                        gateway.engine().monitoring.take_traffic(),
                        gateway.engine().image(),
                    );
                    // Coordinators load their state with fetches, which are not client traffic.
                    traffic.retain(|(id, _)| {
                        image
                            .topic_by_id(id.topic)
                            .is_some_and(|topic| !topic.internal)
                    });
                    lock(&monitor.collected).push(traffic);
                    (
                        gateway.engine().local_metrics(),
                        cpu_seconds(libc::CLOCK_THREAD_CPUTIME_ID),
                    )
                });
            tokio::time::timeout(SHARD_TIMEOUT, job).await.ok()?.ok()
        };
        let readings = join_all((0..self.shards.count()).map(read)).await;
        let collected = std::mem::take(&mut *lock(&self.collected));
        let mut window = lock(&self.window);
        for (id, traffic) in collected.into_iter().flatten() {
            *window.pending.entry(id).or_default() += traffic;
            *window.topic_totals.entry(id.topic).or_default() += traffic;
        }
        readings
    }

    /// This node's traffic since startup, up to this moment: for each topic of `image`, and for all other topics together.
    pub async fn topic_traffic(
        self: &Arc<Self>,
        image: &Image,
    ) -> (HashMap<TopicId, Traffic>, Traffic) {
        self.read_shards().await;
        let window = lock(&self.window);
        let (mut totals, mut others) = (window.topic_totals.clone(), window.deleted_total);
        totals
            .extract_if(|topic, _| image.topic_by_id(*topic).is_none())
            .for_each(|(_, total)| others += total);
        (totals, others)
    }

    /// Sleeps until the start of a later second of the history.
    pub(super) async fn sleep_seconds(&self, seconds: u32) {
        let due = self.started + Duration::from_secs((self.second() + seconds).into());
        tokio::time::sleep_until(due.into()).await;
    }
}

/// Returns the activity since the previous reading, without the traffic.
fn update(
    shard: &mut ShardReading,
    reading: Option<(ShardMetrics, f64)>,
    net: &ShardSnapshot,
) -> Activity {
    let (total, mut added) = (&mut shard.since_startup, Activity::default());
    added.latencies[0] = total.latencies[0].advance(&net.produce_latency_us, 1_000);
    added.latencies[1] = total.latencies[1].advance(&net.fetch_read_us, 1_000);
    let mut errors = [0; 3];
    for count in &net.requests {
        errors[["Produce", "Fetch"]
            .iter()
            .position(|key| *key == count.key)
            .unwrap_or(2)] += count.errors;
    }
    added.errors = std::array::from_fn(|kind| errors[kind] - total.errors[kind]);
    total.errors = errors;
    shard.connections = net.connections;
    shard.holds_connections_back = net.holds_connections_back;
    shard.is_stalled = reading.is_none();
    if let Some((metrics, cpu_seconds)) = reading {
        added.latencies[2] = total.latencies[2].advance(&metrics.journal.flush_ns, 1);
        // The first reading includes the recovery.
        if shard.metrics.is_some() {
            added.cpu_seconds = cpu_seconds - total.cpu_seconds;
            added.stalls = metrics.counters.stalls - total.stalls;
        }
        (total.cpu_seconds, total.stalls) = (cpu_seconds, metrics.counters.stalls);
        shard.metrics = Some(metrics);
    }
    added
}

fn record(history: &mut History, second: u32, window: &Window, tick: &Tick) {
    let load = Load::of(&tick.shards, tick.seconds);
    let mut columns = load.columns();
    let disk_free = window.metrics().map(|metrics| metrics.disk.free).min();
    columns.extend(
        [resident_bytes(), disk_free].map(|bytes| bytes.map_or(f32::NAN, |bytes| bytes as f32)),
    );
    let errors = load.errors_per_second;
    columns.extend([errors.produce, errors.fetch, errors.other]);
    history.record(SeriesKey::Node, second, &columns);
    for (shard, activity) in tick.shards.iter().enumerate() {
        history.record(
            SeriesKey::Shard(shard),
            second,
            &Load::of([activity], tick.seconds).columns(),
        );
    }
    // A topic that has become idle needs one point with zeros.
    let previous = window
        .ticks
        .back()
        .into_iter()
        .flat_map(|tick| tick.partitions.keys());
    let mut topics: HashMap<TopicId, Traffic> =
        previous.map(|id| (id.topic, Traffic::default())).collect();
    for (id, traffic) in &tick.partitions {
        *topics.entry(id.topic).or_default() += *traffic;
    }
    for (topic, traffic) in topics {
        history.record(
            SeriesKey::Topic(topic),
            second,
            &Rates::of(traffic, tick.seconds).columns(),
        );
    }
}

pub(super) async fn sample_traffic(monitor: Arc<Monitor>) {
    let (mut previous, mut previous_second) = (monitor.started, None);
    loop {
        let (now, second) = (Instant::now(), monitor.second());
        let readings = monitor.read_shards().await;
        {
            let (mut window, mut history) = (lock(&monitor.window), lock(&monitor.history));
            let shards = window
                .shards
                .iter_mut()
                .zip(readings)
                .zip(monitor.net.snapshot());
            let mut shards: Vec<Activity> = shards
                .map(|((shard, reading), net)| update(shard, reading, &net))
                .collect();
            let partitions = std::mem::take(&mut window.pending);
            for (id, traffic) in &partitions {
                shards[shard_of(*id, monitor.shards.count())].traffic += *traffic;
            }
            let tick = Tick {
                seconds: (now - previous).as_secs_f64(),
                shards,
                partitions,
            };
            // A late tick also covers the seconds that it has missed.
            record(
                &mut history,
                previous_second.map_or(second, |last| last + 1),
                &window,
                &tick,
            );
            history.advance(second);
            if window.ticks.len() == TICKS_KEPT {
                window.ticks.pop_front();
            }
            window.ticks.push_back(tick);
        }
        (previous, previous_second) = (now, Some(second));
        monitor.sleep_seconds(1).await;
    }
}

pub(super) async fn sample_sizes_and_lag(monitor: Arc<Monitor>) {
    let mut interval = 1;
    loop {
        monitor.sleep_seconds(interval as u32).await;
        interval = match survey(&monitor).await {
            Ok(items) => 1 + items / ITEMS_PER_SECOND,
            Err(error) => {
                tracing::debug!(%error, "skipping a sample of topic sizes and consumer lag");
                2 * interval
            }
        }
        .min(INTERVAL_SECONDS_MAX);
    }
}

/// Returns the number of items visited.
async fn survey(monitor: &Arc<Monitor>) -> Result<usize, Unavailable> {
    let topics = monitor.call(monitor.node, GetTopicTotals { only_faulty: false });
    let groups = monitor.call(monitor.node, GetGroups::default());
    let (topics, groups) = tokio::join!(topics, groups);
    let known: Vec<TopicId> = lock(&monitor.window).topic_totals.keys().copied().collect();
    let image = monitor.image().await?;
    let exists = |topic: &TopicId| image.topic_by_id(*topic).is_some();
    {
        let Window {
            topic_totals,
            deleted_total,
            ..
        } = &mut *lock(&monitor.window);
        // A topic that is newer than the image was not known before it.
        let deleted = known.iter().filter(|topic| !exists(topic));
        deleted
            .filter_map(|topic| topic_totals.remove(topic))
            .for_each(|total| *deleted_total += total);
    }
    let topics = topics?;
    *lock(&monitor.replica_totals) = Some(ReplicaTotals {
        bytes: topics.values().map(|totals| totals.disk_bytes).sum(),
        blocked: topics.values().map(|totals| totals.blocked.len()).sum(),
    });
    let groups = groups?.groups;
    let (mut history, second) = (lock(&monitor.history), monitor.second());
    let coordinated: HashSet<&String> = groups.iter().map(|group| &group.name).collect();
    history.retain(|key| match key {
        SeriesKey::Node | SeriesKey::Shard(_) => true,
        SeriesKey::Topic(topic) | SeriesKey::TopicSize(topic) => exists(topic),
        SeriesKey::Group(name) => coordinated.contains(name),
    });
    for group in &groups {
        history.record(
            SeriesKey::Group(group.name.clone()),
            second,
            &[group.lag().map_or(f32::NAN, |lag| lag as f32)],
        );
    }
    for topic in image.topics() {
        let bytes = topics
            .get(&topic.name)
            .map_or(0, |totals| totals.disk_bytes);
        history.record(SeriesKey::TopicSize(topic.id), second, &[bytes as f32]);
    }
    let offsets: usize = groups
        .iter()
        .flat_map(|group| &group.topics)
        .map(|topic| topic.partition_count)
        .sum();
    Ok(image.partition_count()
        + image.topic_count()
        + groups.len()
        + offsets
        + ITEMS_PER_NODE * image.brokers.len())
}
