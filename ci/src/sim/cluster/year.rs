//! A year of churn in a cluster of three nodes, whose memory and checkpoints have to level off.
//!
//! A day takes 20 seconds, and the settings that expire state are scaled alike. Only one node ever restarts, so that the others keep
//! whatever they leak.

use super::client::{Client, TOPIC};
use super::costs::state_bytes;
use super::nodes::{Cluster, NODES, SMALL_JOURNAL, machine};
use super::transactions::Producer;
use millrace_base::capacity::Capacity;
use millrace_meta::Command;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::checkpoint::Checkpoint;
use millrace_types::TopicId;
use millrace_types::node_id::NodeId;
use std::path::Path;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(20);
const WEEK_MS: u64 = 7 * DAY.as_millis() as u64;
const SETTINGS: &[(&str, &str)] = &[
    ("log.retention.ms", "140000"),
    ("log.roll.ms", "20000"),
    ("log.retention.check.interval.ms", "5000"),
    ("log.segment.delete.delay.ms", "1000"),
    ("producer.id.expiration.ms", "20000"),
    ("producer.id.expiration.check.interval.ms", "5000"),
    ("offsets.retention.minutes", "2"),
    ("offsets.retention.check.interval.ms", "5000"),
    ("offsets.topic.num.partitions", "2"),
    ("transactional.id.expiration.ms", "140000"),
    (
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "5000",
    ),
    ("transaction.state.log.num.partitions", "2"),
];
const CAPACITIES: &[(Capacity, usize)] = &[
    (Capacity::AbortedPerFile, 8),
    (Capacity::WholeCheckpointBytes, 1),
    (Capacity::CheckpointParts, 8),
    (Capacity::LeaderEpochs, 16),
];
const PARTITIONS: i32 = 4;
const RESTARTING_NODE: NodeId = NodeId(3);
/// Of each: producers, groups and transactional IDs.
const NEW_EACH_DAY: u32 = 10;

/// The name of each level, and a growth that is too small to matter. The logs of the coordinators take longer than a run to fill a
/// segment, whose index and last checksums are in memory and in the checkpoint.
const LEVELS: [(&str, usize); 4] = [
    ("bytes of state in memory", 64 << 10),
    ("bytes of checkpoints", 8 << 10),
    ("files", 20),
    ("sockets", 10),
];
type Levels = [usize; LEVELS.len()];

async fn propose(cluster: &Cluster, command: Command) -> Result<(), String> {
    let metadata = cluster.broker(NodeId(1)).metadata;
    let proposed = cluster.sim.spawn_on(machine(NodeId(1)), async move {
        metadata.propose(command).await
    });
    let outcome = proposed.outcome().await.ok_or("node 1 has stopped")?;
    outcome.map(drop).map_err(|error| error.to_string())
}

fn topic_of(day: u32) -> TopicId {
    TopicId::from_random(u64::from(day) + 1, 7)
}

async fn live_one_day(cluster: &Cluster, day: u32) -> Result<(), String> {
    let create = Command::CreateTopic {
        id: topic_of(day),
        name: format!("day-{day}"),
        internal: false,
        partitions: 2,
        replication_factor: 3,
        has_automatic_replicas: false,
        assignment: Vec::new(),
        overrides: Default::default(),
    };
    propose(cluster, create).await?;
    if let Some(day) = day.checked_sub(3) {
        propose(cluster, Command::DeleteTopic { id: topic_of(day) }).await?;
    }
    let mut client = Client::default();
    client.value_bytes = 30_000;
    for number in day * NEW_EACH_DAY..(day + 1) * NEW_EACH_DAY {
        // Above the producer IDs that the cluster assigns.
        let producer = (1 << 40) + i64::from(number);
        client
            .produce(number as i32 % PARTITIONS, (producer, 0))
            .await;
        client.commit_for(&format!("group-{number}"), 1).await;
        let mut transactional = Producer::named(format!("job-{number}")).await;
        transactional.transaction(2 * number, false).await;
        transactional
            .transaction(2 * number + 1, number % 2 == 0)
            .await;
    }
    cluster
        .move_leader(TOPIC, day as usize % PARTITIONS as usize)
        .await;
    if day % 7 == 6 {
        cluster.kill(RESTARTING_NODE, CrashPolicy::POWER);
        cluster.start_all().await?;
    }
    Ok(())
}

/// Over the nodes that never restart.
async fn levels(cluster: &Cluster) -> Result<Levels, String> {
    let mut levels = [0, 0, 0, cluster.sim.net().open_ends()];
    for node in NODES.into_iter().filter(|node| *node != RESTARTING_NODE) {
        for broker in cluster.brokers(node) {
            levels[0] += state_bytes(&broker.local_metrics());
            let read = Checkpoint::read(Path::new("/data"), 1, broker.shard());
            let read = cluster.sim.spawn_on(machine(node), read).outcome().await;
            // A running node may remove a part during the read, which only lowers this day's level.
            levels[1] += read
                .ok_or("a node has stopped")?
                .map_or(0, |checkpoint| checkpoint.encode().len());
        }
        levels[2] += cluster.sim.disk_of(machine(node)).files().len();
    }
    Ok(levels)
}

/// Passes the highest levels of each quarter to `report`. Returns the levels that are higher in the last quarter than in the second.
///
/// # Errors
/// `days` is too short for the state to expire, or the cluster fails.
pub fn run(days: u32, report: &mut dyn FnMut(String)) -> Result<Vec<String>, String> {
    if u64::from(days / 4) * (DAY.as_millis() as u64) < WEEK_MS {
        return Err(format!("a run has at least 28 days, not {days}"));
    }
    let _shrunk = crate::sim::capacities::shrink(CAPACITIES);
    let sim = Sim::new(
        1,
        SimConfig {
            polls_max: u64::MAX,
            ..SimConfig::default()
        },
    );
    let cluster = Cluster::new(&sim)
        .with_settings(SETTINGS)
        .with_adjusted_config(|config| config.small = Some(SMALL_JOURNAL));
    let mut quarters = [Levels::default(); 4];
    sim.block_on(async {
        cluster.start_all().await?;
        Client::default().create(PARTITIONS, 2).await;
        for day in 0..days {
            let (quarter, midnight) = ((4 * day / days) as usize, rt::now() + DAY);
            live_one_day(&cluster, day).await?;
            rt::sleep_until(midnight).await;
            for (highest, level) in quarters[quarter].iter_mut().zip(levels(&cluster).await?) {
                *highest = level.max(*highest);
            }
            if (4 * (day + 1) / days) as usize > quarter {
                let levels = LEVELS.iter().zip(quarters[quarter]);
                let levels: Vec<_> = levels
                    .map(|((name, _), level)| format!("{level} {name}"))
                    .collect();
                report(format!("day {}: {}", day + 1, levels.join(", ")));
            }
        }
        Ok::<(), String>(())
    })?;
    let levels = LEVELS.iter().zip(quarters[1].into_iter().zip(quarters[3]));
    let grown = levels
        .filter(|((_, slack), (early, late))| *early == 0 || *late > early + early / 10 + slack);
    Ok(grown
        .map(|((name, _), (early, late))| {
            format!("{early} {name} in the second quarter, but {late} in the last")
        })
        .collect())
}
