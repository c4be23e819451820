//! Checks whether the host can run a configuration, before the broker starts.

pub mod data_dirs;

use crate::config::{Config, small_journal};
use crate::host::data_dirs::{ITEM, State, states};
use crate::host::{Finding, disk, kernel, limits, ownership};
use millrace_engine::api::EngineConfig;
use millrace_rt::IoBackend;
use std::path::Path;

/// Everything that `serve` looks at before it starts; touches the data directory only to probe it. Selects the I/O backend.
pub fn findings(config: &Config) -> Vec<Finding> {
    let (backend, io_uring) = config.io_backend.select(config.shards);
    let memlock = if backend == IoBackend::IoUring {
        limits::memlock()
    } else {
        Finding::fine("memlock", "not needed without io_uring")
    };
    let mut all = vec![
        kernel::version(backend),
        io_uring,
        kernel::huge_pages(),
        limits::cpus(config.shards, &config.cpus, config.pins_shards),
        limits::memory(config.memory_bytes),
        memlock,
        limits::nofile(config.shards),
    ];
    if let Some(wrong) = data_dirs::wrong_first(config) {
        all.push(wrong);
        return all;
    }
    let used = config.data_dir.join("manifest.json").exists();
    let bytes = disk_bytes_min(config, 0);
    let room = disk::SpaceRequirement { bytes, used };
    all.extend(disk::findings(ITEM, &config.data_dir, room));
    if let Some(dir) = &config.journal_dir {
        let bytes = engine_config(config, config.shards).journal_bytes_min(config.shards);
        let room = disk::SpaceRequirement { bytes, used };
        all.extend(disk::findings("journal directory", dir, room));
    }
    all.extend(ownership::finding(
        &config.data_dir,
        config.journal_dir.as_deref(),
    ));
    all.extend(data_dirs::findings(config));
    all
}

/// The free space that the data directory at `index` needs for the shards whose home it is.
fn disk_bytes_min(config: &Config, index: usize) -> u64 {
    let count = config.data_dirs().count();
    let shards = (index..config.shards).step_by(count).count().max(1);
    engine_config(config, shards).disk_bytes_min(shards)
}

/// The settings that determine the disk space of `shards` of the node's shards.
fn engine_config(config: &Config, shards: usize) -> EngineConfig {
    let mut engine = EngineConfig {
        memory_bytes: config.memory_bytes / config.shards as u64 * shards as u64,
        disk_reserve_bytes: config.disk_reserve_bytes,
        ..EngineConfig::new(config.data_dir.clone())
    };
    engine.small = config
        .has_small_journal
        .then(|| small_journal(&engine, shards));
    engine
}

/// The directories that hold data and may be probed.
pub fn directories(config: &Config) -> Vec<&Path> {
    if data_dirs::wrong_first(config).is_some() {
        return Vec::new();
    }
    let others = states(&config.data_dir, &config.more_data_dirs).into_iter();
    let others = others.filter_map(|(dir, state)| (state != State::Lost).then_some(dir));
    let first = [config.data_dir.as_path()].into_iter();
    first
        .chain(config.journal_dir.as_deref())
        .chain(others)
        .collect()
}
