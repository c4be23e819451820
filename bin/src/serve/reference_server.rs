//! Checks that the defaults suffice for the reference server of `bin/docs/sizing.md`.

use super::net_limits;
use millrace_common::config::default_memory_bytes;
use millrace_common::host::limits::DescriptorBudget;
use millrace_engine::api::EngineConfig;
use millrace_meta::{Image, limits as cluster_limits};
use millrace_net::NetConfig;
use millrace_types::limits::OPEN_SEGMENTS_PER_SHARD_MAX;
use millrace_types::node_id::NodeId;

const KIB: u64 = 1 << 10;
const GIB: u64 = 1 << 30;
const SHARDS: u64 = 64;
const MACHINE_BYTES: u64 = 512 * GIB;
const STORED_BYTES: u64 = 60_000_000_000_000;
const PARTITIONS: u64 = 20_000;
const CONNECTIONS: u64 = 20_000;
const INGEST_BYTES_PER_SECOND: u64 = 2_000_000_000;

/// The costs that `bin/docs/memory.md` gives.
const TLS_CONNECTION_BYTES: u64 = 88 * KIB;
const PARTITION_BYTES: u64 = 3 * KIB + 12 * KIB;
const SEGMENT_BYTES: u64 = 300;
/// The index and the checksums of an open segment of 1 GiB.
const OPEN_SEGMENT_BYTES: u64 = 360 * KIB;

fn engine() -> EngineConfig {
    let mut config = EngineConfig::new("/data".into());
    config.memory_bytes = default_memory_bytes(MACHINE_BYTES, SHARDS as usize);
    config
}

#[test]
fn overhead_leaves_room_for_a_replay_of_every_partition() {
    let shard = engine().for_shard(SHARDS as usize);
    let fixed = CONNECTIONS * TLS_CONNECTION_BYTES
        + PARTITIONS * (PARTITION_BYTES + OPEN_SEGMENT_BYTES)
        + STORED_BYTES / GIB * SEGMENT_BYTES;
    let (fixed, replayed) = (fixed / SHARDS, PARTITIONS * OPEN_SEGMENT_BYTES / SHARDS);
    let limit = shard.overhead_bytes_max as u64;
    assert!(
        fixed < limit * 8 / 10 && fixed + replayed < limit,
        "{fixed} and {replayed} of {limit}"
    );
    assert!(2 * PARTITIONS / SHARDS < shard.open_segments_max as u64);
    let cached_seconds = (shard.cache_bytes - fixed) * SHARDS / INGEST_BYTES_PER_SECOND;
    assert!(cached_seconds >= 10, "{cached_seconds}");
}

#[test]
fn ten_million_keys_are_compacted_in_five_passes() {
    let image = Image::new(String::new(), NodeId(1), Default::default()).unwrap();
    let setting = image.broker_config.log_cleaner_dedupe_buffer_size as u64;
    let map_bytes = engine()
        .for_shard(SHARDS as usize)
        .compaction_bytes_max
        .min(setting);
    // 24 bytes for each key, at a load factor of 0.9.
    assert!(
        10_000_000_u64.div_ceil(map_bytes / 24 * 9 / 10) <= 5,
        "{map_bytes}"
    );
}

#[test]
fn coordinators_and_metadata_hold_the_state_of_a_cluster() {
    let shard = engine().for_shard(SHARDS as usize);
    // A shard may lead two of the 50 coordinators, and the IDs have 40 bytes.
    let transactional_bytes = 2 * 5_000_000 / 50 * (230 + 40);
    assert!(transactional_bytes < shard.coordinator_bytes_max / 16 * 15);
    // Every connection is a producer with five batches in each of a thousand partitions.
    let producer_bytes = CONNECTIONS * 1_000 * 5 * 8 / SHARDS;
    assert!(producer_bytes < shard.producer_bytes_max as u64 / 4 * 3);
    assert!(PARTITIONS < cluster_limits::PARTITIONS_MAX as u64 * 8 / 10);
}

#[test]
fn connections_sessions_and_descriptors_suffice() {
    let unit = include_str!("../../package/millrace.service");
    let nofile = unit
        .lines()
        .find_map(|line| line.strip_prefix("LimitNOFILE="));
    let room = DescriptorBudget::of(nofile.unwrap().parse().unwrap(), SHARDS as usize);
    assert_eq!(room.segments_per_shard, OPEN_SEGMENTS_PER_SHARD_MAX);
    // Ten sockets for each shard and each of 100 other nodes come on top.
    assert!(room.connections as u64 > 100_000 + 10 * SHARDS * 100);
    let mut net = NetConfig {
        connections_by_descriptors: room.connections,
        ..NetConfig::default()
    };
    net.scale_connection_limits(engine().memory_bytes);
    net_limits::scale(&mut net, SHARDS as usize);
    let image = Image::new(String::new(), NodeId(1), net.broker_settings().into()).unwrap();
    let settings = &image.broker_config;
    assert!(
        settings
            .max_connections
            .min(settings.max_connections_per_ip)
            >= 100_000
    );
    // All clients may reconnect at once, and all may be consumers.
    assert!(net.logging_in_max as u64 * 8 / 10 > CONNECTIONS);
    assert!(net.fetch_sessions_max as u64 * 8 / 10 > CONNECTIONS);
    assert!(net.fetch_session_partitions_max as u64 / SHARDS > 10 * PARTITIONS);
}
