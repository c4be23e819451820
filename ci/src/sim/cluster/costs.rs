//! Counts what ingest, failover, restart, replay and compaction cost a cluster of three nodes, and how the counts grow with its size.
//!
//! The counts are exact, and do not depend on the machine.

use super::client::{Client, TOPIC};
use super::nodes::{Cluster, NODES, SMALL_JOURNAL, machine};
use bytes::Bytes;
use millrace_engine::api::{OverheadKind, ShardMetrics};
use millrace_meta::{Command, ConfigEdit};
use millrace_records::Compression;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::node_id::NodeId;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::record::Record;
use std::time::Duration;

const COMPACTED: &str = "c";
const BATCH_BYTES: usize = 16 << 10;
const BATCHES_PER_MIB: u64 = (1 << 20) / BATCH_BYTES as u64;
const INGEST_MIB: u64 = 8;
/// For writeback, and for the periodic measurement of memory.
const SETTLE: Duration = Duration::from_secs(2);
const FAILING_NODE: NodeId = NodeId(3);
/// A count may exceed its proportional share by this much, as the sizes divide unevenly among nodes, shards and journal files.
const TOLERANCE_PERCENT: u64 = 20;
const MEMORY: &str = "KiB of memory";
/// The index and the checksums of an open segment grow with it, up to a limit that these sizes do not reach.
const INDEX_KIB_PER_MIB: u64 = 2;
const REPLICAS_OF_TWO_TOPICS: u64 = 6;

#[derive(Clone, Copy, Debug)]
pub struct Size {
    pub shards: u64,
    pub partitions: u64,
    /// In each of two topics, before anything is counted.
    pub stored_mib: u64,
}

/// The sizes that are compared, each with the one before it.
pub const SERIES: [(Dimension, &[Size]); 3] = [
    (
        Dimension::Shards,
        &[size(1, 192, 3), size(8, 192, 3), size(64, 192, 3)],
    ),
    (Dimension::Partitions, &[size(1, 30, 3), size(1, 300, 3)]),
    (Dimension::Stored, &[size(1, 3, 3), size(1, 3, 30)]),
];

const fn size(shards: u64, partitions: u64, stored_mib: u64) -> Size {
    Size {
        shards,
        partitions,
        stored_mib,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dimension {
    Shards,
    Partitions,
    Stored,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Ingest,
    Failover,
    Restart,
    Replay,
    Compaction,
}

/// The name of each count, and the difference that is too small to matter. That of the bytes is what the journals of a shard can hold.
const COUNTS: [(&str, u64); 6] = [
    ("KiB read", 1_024),
    ("KiB written", 1_024),
    ("flushes", 100),
    ("cross-shard messages", 100),
    ("sockets", 10),
    (MEMORY, 128),
];
/// The counts before this index are sums over a phase. The others are levels at its end.
const SUMS: usize = 4;

/// Over all nodes, in the order of [`COUNTS`].
type Counts = [u64; COUNTS.len()];

fn shard_metrics(cluster: &Cluster) -> Vec<ShardMetrics> {
    let running = NODES.into_iter().filter(|node| cluster.is_up(*node));
    let brokers = running.flat_map(|node| cluster.brokers(node));
    brokers.map(|broker| broker.local_metrics()).collect()
}

/// The accounted memory that grows with partitions, segments, producers, groups and transactions.
pub(super) fn state_bytes(shard: &ShardMetrics) -> usize {
    let overhead = shard.overhead_bytes.iter();
    let partitions = overhead.filter(|(kind, _)| *kind == OverheadKind::Partitions);
    partitions.map(|(_, bytes)| bytes).sum::<usize>()
        + shard.producer_bytes
        + shard.coordinator_bytes
}

fn totals(cluster: &Cluster) -> Counts {
    let (disks, shards) = (
        NODES.map(|node| cluster.sim.disk_of(machine(node))),
        shard_metrics(cluster),
    );
    [
        disks.iter().map(|disk| disk.read_bytes()).sum::<u64>() >> 10,
        disks.iter().map(|disk| disk.written_bytes()).sum::<u64>() >> 10,
        disks.iter().map(|disk| disk.flushes()).sum(),
        shards.iter().map(|shard| shard.cross_shard_calls).sum(),
        cluster.sim.net().open_ends() as u64,
        shards.iter().map(state_bytes).sum::<usize>() as u64 >> 10,
    ]
}

async fn count(
    cluster: &Cluster,
    work: impl AsyncFnOnce() -> Result<(), String>,
) -> Result<Counts, String> {
    let before = totals(cluster);
    work().await?;
    rt::sleep(SETTLE).await;
    let after = totals(cluster);
    Ok(std::array::from_fn(|at| {
        after[at] - if at < SUMS { before[at] } else { 0 }
    }))
}

/// Writes batches to the partitions in turn. Each key occurs twice.
async fn produce(client: &mut Client, partitions: u64, batches: u64) {
    for number in 0..batches {
        let mut builder = BatchBuilder::new(Compression::None);
        let record = Record {
            timestamp_ms: rt::wall_ms(),
            key: Some(Bytes::from((number / 2).to_string())),
            value: Some(Bytes::from(vec![7; BATCH_BYTES - 100])),
            ..Record::default()
        };
        builder.push(&record).expect("the record fits");
        let (index, batch) = (
            (number % partitions) as i32,
            builder.build().expect("no compression"),
        );
        while !matches!(
            client.append_batch(index, batch.clone(), -1).await,
            Some(Ok(_))
        ) {
            rt::sleep(Duration::from_millis(10)).await;
        }
    }
}

async fn rejoin(cluster: &Cluster) -> Result<(), String> {
    cluster.start_all().await?;
    let is_full =
        cluster.wait_for_full_isr(TOPIC).await && cluster.wait_for_full_isr(COMPACTED).await;
    is_full
        .then_some(())
        .ok_or_else(|| "an ISR stays incomplete".into())
}

async fn compact(cluster: &Cluster) -> Result<(), String> {
    let image = cluster.newest_image();
    let command = Command::SetTopicConfig {
        id: image.topic(COMPACTED).ok_or("the topic is missing")?.id,
        edit: ConfigEdit::set([("cleanup.policy".to_string(), Some("compact".to_string()))]),
    };
    let metadata = cluster.broker(NodeId(1)).metadata;
    let changed = cluster.sim.spawn_on(machine(NodeId(1)), async move {
        metadata.propose(command).await
    });
    changed
        .outcome()
        .await
        .ok_or("node 1 has stopped")?
        .map_err(|error| error.to_string())?;
    let passes = || {
        shard_metrics(cluster)
            .iter()
            .map(|shard| shard.counters.compaction.passes)
            .sum::<u64>()
    };
    for _ in 0..600 {
        rt::sleep(Duration::from_millis(100)).await;
        if passes() >= NODES.len() as u64 {
            return Ok(());
        }
    }
    Err("a replica is not compacted".into())
}

fn measure(size: Size) -> Result<Vec<(Phase, Counts)>, String> {
    let sim = Sim::new(
        1,
        SimConfig {
            polls_max: u64::MAX,
            ..SimConfig::default()
        },
    );
    let cluster = &Cluster::new(&sim)
        .with_settings(&[
            ("log.cleaner.backoff.ms", "500"),
            ("auto.leader.rebalance.enable", "false"),
        ])
        .with_adjusted_config(|config| config.small = Some(SMALL_JOURNAL));
    NODES
        .into_iter()
        .for_each(|node| cluster.set_shards(node, size.shards as usize));
    sim.block_on(async {
        cluster.start_all().await?;
        let (mut client, mut keyed) = (Client::default(), Client::of(COMPACTED));
        client.create(size.partitions as i32, 2).await;
        keyed.create_with(1, 3, &[("segment.bytes", 1 << 20)]).await;
        let (partitions, stored) = (size.partitions, size.stored_mib * BATCHES_PER_MIB);
        // The last MiB stays in the active segment, which is not compacted.
        produce(&mut keyed, 1, stored + BATCHES_PER_MIB).await;
        produce(&mut client, partitions, stored.max(partitions)).await;
        rt::sleep(SETTLE).await;
        let ingest = async || {
            produce(&mut client, partitions, INGEST_MIB * BATCHES_PER_MIB).await;
            Ok(())
        };
        let mut all = vec![(Phase::Ingest, count(cluster, ingest).await?)];
        cluster.kill(FAILING_NODE, CrashPolicy::POWER);
        let failover = async || {
            produce(&mut client, partitions, partitions).await;
            Ok(())
        };
        all.push((Phase::Failover, count(cluster, failover).await?));
        all.push((
            Phase::Restart,
            count(cluster, async || rejoin(cluster).await).await?,
        ));
        let replay = async || {
            for index in 0..partitions as i32 {
                client
                    .read(index)
                    .await
                    .map_err(|violation| violation.to_string())?;
            }
            Ok(())
        };
        all.push((Phase::Replay, count(cluster, replay).await?));
        all.push((
            Phase::Compaction,
            count(cluster, async || compact(cluster).await).await?,
        ));
        Ok(all)
    })
}

/// By how much the work of a phase grows from one size to the next.
fn work_factor(dimension: Dimension, phase: Phase, small: Size, large: Size) -> u64 {
    match (dimension, phase) {
        (Dimension::Shards, _) => large.shards / small.shards,
        (Dimension::Partitions, _) => large.partitions / small.partitions,
        (Dimension::Stored, Phase::Replay | Phase::Compaction) => {
            large.stored_mib / small.stored_mib
        }
        (Dimension::Stored, Phase::Ingest | Phase::Failover | Phase::Restart) => 1,
    }
}

/// Measures a series, and passes each row of its table to `report`. Returns the counts that grow faster than the work.
///
/// # Errors
/// A cluster does not reach the expected state.
pub fn compare(
    dimension: Dimension,
    sizes: &[Size],
    report: &mut dyn FnMut(String),
) -> Result<Vec<String>, String> {
    let (mut faults, mut previous) = (Vec::new(), None::<(Size, Vec<(Phase, Counts)>)>);
    for large in sizes.iter().copied() {
        let measured = measure(large)?;
        for (row, (phase, counts)) in measured.iter().enumerate() {
            let Size {
                shards,
                partitions,
                stored_mib,
            } = large;
            let cells = counts.map(|count| count.to_string()).join(" | ");
            report(format!(
                "| {shards} | {partitions} | {stored_mib} | {phase:?} | {cells} |"
            ));
            let Some((small, before)) = &previous else {
                continue;
            };
            let factor = work_factor(dimension, *phase, *small, large);
            for ((name, slack), (was, is)) in COUNTS.iter().zip(before[row].1.iter().zip(counts)) {
                // One shard sends no messages to others.
                let has_no_base =
                    *name == "cross-shard messages" && small.shards == 1 && shards > 1;
                let mut allowed = (was * (100 + TOLERANCE_PERCENT) / 100 + slack) * factor;
                if *name == MEMORY {
                    allowed += (stored_mib - small.stored_mib)
                        * REPLICAS_OF_TWO_TOPICS
                        * INDEX_KIB_PER_MIB;
                }
                if !has_no_base && *is > allowed {
                    faults.push(format!(
                        "{phase:?}: {was} {name} with {small:?}, but {is} with {large:?}"
                    ));
                }
            }
        }
        previous = Some((large, measured));
    }
    Ok(faults)
}

/// The first row of the table.
pub fn header() -> String {
    let names = COUNTS.map(|(name, _)| name).join(" | ");
    format!("| shards | partitions | MiB stored | phase | {names} |")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replay_and_compaction_grow_with_the_stored_bytes() {
        let (dimension, sizes) = SERIES[2];
        let faults = compare(dimension, sizes, &mut |row| println!("{row}"));
        assert_eq!(faults, Ok(Vec::new()));
    }
}
