//! Starts the shards of a node. Each shard calls `start` on its own thread, and shard 0 coordinates them.
//!
//! No shard serves requests before the manifest references the new journals of all shards.

use super::accepted_losses::AcceptedLosses;
use super::cluster::Cluster;
use super::directory::{
    check_manifest_is_latest, check_used_directory, largest_journal_file, missing_manifest_error,
    remove_checkpoint_parts, remove_old_checkpoints,
};
use super::directory_set::DirectorySet;
use super::images;
use super::lost_directories;
use super::mailboxes::{Mailboxes, StartupCommand, take};
use super::manifest_file::ManifestFile;
use super::old_journal;
use super::recovery::Recovery;
use super::recovery_plan::RecoveryPlan;
use super::stop::{ShardShutdown, ShutdownCoordinator};
use crate::peers::Dialer;
use crate::services;
use crate::services::partitions::{
    Appender, Cleaner, DiskSpace, PartitionMemory, Scrubber, Writeback, run_aborted_files,
    run_eraser, run_indexer, run_retention, warn_of_batch_limits,
};
use crate::shard::config::{EngineConfig, OnFatal};
use crate::shard::mail::run_inbox;
use crate::shard::{Shard, ShardIdentity};
use millrace_meta::{self as meta, FeatureLevel, MetaError, MetaHandle, MetaOptions, NodeInfo};
use millrace_rt::{self as rt, Class};
use millrace_storage::journal::Journal;
use millrace_storage::journal::entry::JournalId;
use millrace_storage::journal::ring::{Ring, RingConfig};
use millrace_storage::log::age::load_first_timestamps;
use millrace_storage::manifest::{JournalRef, Manifest};
use millrace_types::limits::JOURNAL_FIRST_FILE_BYTES;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A task that runs more than this late counts as a stall.
const STALL_THRESHOLD: Duration = Duration::from_millis(100);
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(500);
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot open the metadata: {0}")]
    Meta(#[from] MetaError),
    #[error("recovery failed: {0}")]
    Storage(#[from] io::Error),
    #[error("another shard could not start: {0}")]
    Other(String),
    #[error("{0}")]
    Refused(String),
    #[error("cannot use the data directory {}: {error}. Fix the cause, or start without that --data-dir", .path.display())]
    Unusable { path: PathBuf, error: io::Error },
}

/// Starts shard `index` of the node: recovers its partitions, and waits until all shards may serve.
pub async fn start(
    config: EngineConfig,
    index: usize,
    boxes: Arc<Mailboxes>,
) -> Result<(Rc<Shard>, ShardShutdown), StartError> {
    if index > 0 {
        return start_other_shard(config, index, boxes).await;
    }
    let result = start_first_shard(config, &boxes).await;
    if let Err(error) = &result {
        for (sender, _) in &boxes.startup[1..] {
            let _gone = sender.send(StartupCommand::Abort(error.to_string()));
        }
    }
    result
}

async fn start_first_shard(
    config: EngineConfig,
    boxes: &Arc<Mailboxes>,
) -> Result<(Rc<Shard>, ShardShutdown), StartError> {
    assert!(config.feature_level_max <= FeatureLevel::LATEST);
    let shards = boxes.hub.shards();
    let (checkpoints, topics) = (
        config.data_dir.join("checkpoints"),
        config.data_dir.join("topics"),
    );
    // A killed process may have left directories that are not durable yet, and code that finds an existing directory does not flush it.
    for dir in [&checkpoints, &topics, &config.journal_root()] {
        rt::fs::create_dir_all(dir).await?;
        rt::fs::sync_dir(dir).await?;
    }
    rt::fs::sync_dir(&config.data_dir).await?;
    if let Some(why) = crate::adoption_marker::interruption_error(&config.data_dir).await? {
        return Err(StartError::Refused(why));
    }
    let old = Manifest::read(&config.data_dir).await?;
    check_used_directory(&config, old.is_some()).await?;
    let mut directories = DirectorySet::discover(&config, old.as_ref()).await?;
    let old = old.map(|old| directories.relocate(old));
    if let Some(old) = &old {
        check_manifest_is_latest(&config, old).await?;
        // With a lost directory, no file may change before the metadata has shown that the node can start without it.
        if directories.lost.is_empty() {
            old_journal::prepare_replay(&config, &directories, old, boxes).await?;
        }
    }
    let node = NodeInfo {
        id: config.node_id,
        host: config.advertised_host.clone(),
        port: config.advertised_port,
        rack: config.static_settings()?.rack,
        peer: None,
    };
    let manifest_file = ManifestFile::new(&config.data_dir, old.as_ref());
    let options = MetaOptions {
        fixed_config: config.broker_settings.clone(),
        must_exist: old.is_some(),
        version_min: old.as_ref().map_or(0, |manifest| manifest.metadata),
        feature_level_max: config.feature_level_max,
        disk_format: Some(manifest_file.clone()),
    };
    let cluster = match config.cluster.clone() {
        None => None,
        Some(cluster) => {
            let (hub, space) = (boxes.hub.clone(), boxes.space.clone());
            Some(Cluster::start(&config, cluster, hub, space, boxes.peers.clone()).await?)
        }
    };
    let meta = match &cluster {
        None => meta::open(&config.data_dir, node.clone(), options).await?,
        Some(cluster) => cluster.open_metadata(&config, options).await?,
    };
    let stored = meta.image();
    if let Some(cluster) = cluster.as_ref().filter(|_| old.is_some()) {
        cluster.catch_up(&meta).await?;
    }
    if let Some(cluster) = &cluster {
        cluster.check_protection(&config, &meta.image()).await?;
    }
    directories.check_feature_level(meta.image().feature_level)?;
    let mut lost = BTreeSet::new();
    if let Some(old) = old.as_ref().filter(|_| !directories.lost.is_empty()) {
        lost = lost_directories::discard(
            &config,
            &directories,
            old,
            &manifest_file,
            &meta,
            cluster.as_deref(),
        )
        .await?;
        old_journal::prepare_replay(&config, &directories, old, boxes).await?;
    }
    if cluster.is_some() && old.is_some() {
        for data_dir in directories.intact_paths() {
            super::stray_dirs::remove_deleted(&data_dir, &stored, &meta.image()).await?;
        }
    }
    let image = meta.image();
    let is_new = cluster.as_ref().is_some_and(|cluster| cluster.is_new());
    if old.is_none() && image.topics().next().is_some() && !is_new {
        return Err(missing_manifest_error(&config));
    }
    let plan =
        Arc::new(RecoveryPlan::prepare(&config, shards, &mut directories, image, old, lost).await?);
    for (sender, _) in &boxes.startup[1..] {
        let _gone = sender.send(StartupCommand::Recover(plan.clone()));
    }
    let (shard, own) = recover_shard(&config, 0, boxes, &plan).await?;
    let mut journals = vec![None; shards];
    journals[0] = Some(own);
    let mut reports = take(&boxes.recovery_reports.1);
    let mut batch = Vec::new();
    while journals.iter().any(|j| j.is_none()) {
        if reports.recv_many(&mut batch, shards).await == 0 {
            return Err(StartError::Other("the shard's thread exited".into()));
        }
        for (number, result) in batch.drain(..) {
            journals[number] = Some(result.map_err(StartError::Other)?);
        }
    }
    let journals = journals
        .into_iter()
        .map(|j| j.expect("every shard has reported"))
        .collect();
    let manifest = Manifest {
        metadata: meta.image().version,
        directories: plan.directories.clone(),
        first_path: directories.first_path()?,
        vacant_paths: directories.vacant_paths.clone(),
        ..Manifest::new(plan.generation, false, journals)
    };
    manifest_file.write(&manifest).await?;
    directories.mark_served().await?;
    remove_old_checkpoints(&checkpoints, plan.generation).await?;
    for data_dir in directories.intact_paths() {
        remove_checkpoint_parts(&data_dir).await;
    }
    if let Some(cluster) = &cluster {
        // Registration bumps the leader epoch of every partition that this node led before.
        cluster.register(&meta, node).await?;
        cluster.persist_identity(&config, &meta).await?;
    }
    if cluster.is_none() {
        manifest_file.follow_metadata(&meta);
    }
    let losses = AcceptedLosses::report_missed(&config.data_dir, &shard.image()).await;
    let dialer = cluster.as_ref().map(|cluster| cluster.dialer());
    for (sender, _) in &boxes.startup[1..] {
        let _gone = sender.send(StartupCommand::Serve {
            image: meta.image(),
            dialer: dialer.clone(),
        });
    }
    let stop = ShardShutdown {
        boxes: boxes.clone(),
        coordinator: Some(ShutdownCoordinator {
            meta: meta.clone(),
            manifest,
            manifest_file,
            shutdown_reports: RefCell::new(Some(take(&boxes.shutdown_reports.1))),
        }),
    };
    images::publish_to_shards(&shard, &meta);
    losses.follow(&meta);
    rt::spawn(
        Class::Storage,
        watch_metadata(meta.clone(), config.on_fatal.clone()),
    );
    shard.metadata().serve(meta);
    serve(&shard, boxes, &plan, dialer).await;
    if let Some(cluster) = cluster {
        cluster.on_serving(&shard);
    }
    Ok((shard, stop))
}

/// Reports a permanent metadata failure as fatal: without metadata no topic, producer or group can be created. A restart may help.
async fn watch_metadata(meta: MetaHandle, on_fatal: OnFatal) {
    if let Some(error) = meta.failure().await {
        on_fatal.call(&error.to_string());
    }
}

async fn start_other_shard(
    config: EngineConfig,
    index: usize,
    boxes: Arc<Mailboxes>,
) -> Result<(Rc<Shard>, ShardShutdown), StartError> {
    let mut commands = take(&boxes.startup[index].1);
    let mut next = Vec::new();
    let plan = loop {
        if commands.recv_many(&mut next, 1).await == 0 {
            return Err(StartError::Other("shard 0 ended".into()));
        }
        match next.pop() {
            Some(StartupCommand::Materialize(old)) => {
                let result =
                    old_journal::materialize(&config, &old, index, boxes.hub.shards()).await;
                let result = result.map_err(StartError::from);
                let report = result
                    .as_ref()
                    .copied()
                    .map_err(|error| format!("shard {index}: {error}"));
                let _gone = boxes.materialize_reports.0.send(report);
                result?;
            }
            Some(StartupCommand::Recover(plan)) => break plan,
            Some(StartupCommand::Abort(why)) => return Err(StartError::Other(why)),
            Some(StartupCommand::Serve { .. }) | None => unreachable!("recovery comes first"),
        }
    };
    let shard = match recover_shard(&config, index, &boxes, &plan).await {
        Ok((shard, journal)) => {
            let _gone = boxes.recovery_reports.0.send((index, Ok(journal)));
            shard
        }
        Err(error) => {
            let _gone = boxes
                .recovery_reports
                .0
                .send((index, Err(format!("shard {index}: {error}"))));
            return Err(error);
        }
    };
    next.clear();
    if commands.recv_many(&mut next, 1).await == 0 {
        return Err(StartError::Other("shard 0 ended".into()));
    }
    let dialer = match next.pop() {
        Some(StartupCommand::Abort(why)) => return Err(StartError::Other(why)),
        Some(StartupCommand::Serve { image, dialer }) => {
            images::apply(&shard, image);
            dialer
        }
        Some(StartupCommand::Materialize(_) | StartupCommand::Recover(_)) | None => {
            unreachable!("recovery comes once")
        }
    };
    serve(&shard, &boxes, &plan, dialer).await;
    Ok((
        shard,
        ShardShutdown {
            boxes,
            coordinator: None,
        },
    ))
}

async fn recover_shard(
    config: &EngineConfig,
    index: usize,
    mailboxes: &Arc<Mailboxes>,
    plan: &RecoveryPlan,
) -> Result<(Rc<Shard>, JournalRef), StartError> {
    let shards = mailboxes.hub.shards();
    let (image, old, generation) = (plan.image.clone(), plan.old.as_ref(), plan.generation);
    let mut shard_config = plan.shard_config(config, index, shards);
    let directory = plan.directory_id(shard_config.home_dir);
    if let Some(old) = old.filter(|old| !old.clean) {
        // Every commit of the old journal has to fit in a new one, even if the memory budget has shrunk.
        let largest = largest_journal_file(&plan.first_journal_root, old).await?;
        shard_config.journal_file_bytes = shard_config.journal_file_bytes.max(largest);
    }
    let journal_id = JournalId((u128::from(rt::random_u64()) << 64) | u128::from(rt::random_u64()));
    let dir = format!("g{generation}-s{index}");
    let ring = Ring::create(RingConfig {
        dir: shard_config.journal_root.join(&dir),
        first_file_bytes: JOURNAL_FIRST_FILE_BYTES.min(shard_config.journal_file_bytes),
        file_bytes: shard_config.journal_file_bytes,
        files_max: shard_config.journal_files_max,
    })
    .await?;
    let fatal = config.on_fatal.clone();
    let on_failure = Box::new(move |reason: &str| fatal.call(reason));
    let journal = Journal::new(
        journal_id,
        generation,
        Rc::new(ring),
        shard_config.cache_bytes as usize,
        on_failure,
    );
    if let Some(device) = journal.ring().device() {
        journal.device().share(&mailboxes.devices, device);
    }
    let identity = ShardIdentity {
        index,
        shards,
        journal_id,
        generation,
    };
    let states = services::states(
        &shard_config,
        mailboxes.space.clone(),
        mailboxes.peers.clone(),
        mailboxes.share_sessions.clone(),
        mailboxes.producers.clone(),
        mailboxes.rate_limits.clone(),
        (mailboxes.tier.clone(), mailboxes.mirror_source.get()),
    );
    let hub = mailboxes.hub.clone();
    let shard = Shard::new(identity, shard_config, journal.clone(), image, hub, states);
    let needs_replay = old.is_some_and(|m| !m.clean);
    // Check the free space before the ring may grow.
    shard.partitions().disk_space().check().await;
    rt::spawn(Class::Background, DiskSpace::run(shard.partitions()));
    rt::spawn(Class::Storage, journal.clone().run());
    rt::spawn(Class::Storage, journal.clone().record_progress());
    rt::spawn(Class::Storage, Writeback::run(shard.partitions()));
    if needs_replay {
        journal.ring().start_filler();
    }
    if let Some(old) = old {
        Recovery::new(&shard, plan).run(old).await?;
        load_first_timestamps(&shard.partitions().logs()).await;
    }
    shard
        .partitions()
        .writeback()
        .write_checkpoint_now(Ok(()))
        .await?;
    if !needs_replay && old.is_none() {
        journal.ring().start_filler();
    }
    Ok((
        shard,
        JournalRef {
            id: format!("{:032x}", journal_id.0),
            dir,
            directory,
        },
    ))
}

/// Starts the tasks of a recovered shard, and reuses or removes the journals of the previous generation.
async fn serve(
    shard: &Rc<Shard>,
    mailboxes: &Arc<Mailboxes>,
    plan: &RecoveryPlan,
    dialer: Option<Dialer>,
) {
    // Assign the replicas their roles before any request arrives.
    shard.partitions().roles().begin_all();
    super::disk_failure::start(shard);
    if shard.index == 0 {
        warn_of_batch_limits(shard, None, &shard.image());
    }
    // Register the RPC handlers before any request arrives.
    shard.upgrades().start();
    shard.monitoring().start();
    shard.forwarding().start();
    shard.tiering().start();
    shard.mirroring().start();
    if dialer.is_some() {
        shard.elections().start();
        crate::services::copies::start(shard);
        shard.spares().start();
        shard.operations().start();
    }
    rt::spawn(
        Class::Network,
        run_inbox(shard.clone(), take(&mailboxes.inboxes[shard.index])),
    );
    rt::spawn(Class::Network, Appender::run_parked(shard.partitions()));
    shard.partitions().update_write_through();
    rt::spawn(Class::Storage, shard.partitions().run_write_through());
    rt::spawn(Class::Storage, shard.partitions().run_cache_memory());
    rt::spawn(Class::Background, run_retention(shard.partitions()));
    rt::spawn(
        Class::Background,
        Writeback::checkpoint_log_starts(shard.partitions()),
    );
    rt::spawn(Class::Background, run_indexer(shard.partitions()));
    rt::spawn(Class::Background, run_aborted_files(shard.partitions()));
    rt::spawn(Class::Background, PartitionMemory::run(shard.partitions()));
    rt::spawn(Class::Background, super::limit_usage::run(shard.clone()));
    rt::spawn(Class::Background, watch_stalls(shard.clone()));
    rt::spawn(Class::Background, Scrubber::run(shard.partitions()));
    rt::spawn(Class::Background, Cleaner::run(shard.partitions()));
    if plan.moves_replicas {
        shard.partitions().mover().start();
    }
    if let Some(old) = &plan.old {
        old_journal::retire(shard, &plan.first_journal_root, old).await;
        super::segment_check::start(shard);
        if old.clean {
            shard.journal.ring().start_filler();
        } else {
            rt::spawn(Class::Background, remove_orphaned_segments(shard.clone()));
        }
    }
    rt::spawn(
        Class::Background,
        run_eraser(shard.partitions(), plan.old.is_some()),
    );
    shard.partitions().disk_space().mark_recovered();
    if let Some(dialer) = dialer {
        shard.remote().start(dialer.clone());
        shard.replication().start(dialer);
    }
    rt::spawn(
        Class::Replication,
        crate::services::fitness::run(shard.clone()),
    );
    shard.groups().start();
    shard.transactions().start();
    shard.shares().start();
}

/// Removes orphaned segments, whose deletion a crash interrupted.
async fn remove_orphaned_segments(shard: Rc<Shard>) {
    for log in shard.partitions().logs() {
        if shard.stopping.get() {
            return;
        }
        if let Err(error) = log.deleter().remove_orphaned_segments().await {
            tracing::warn!(dir = %log.dir.display(), %error, "failed to scan for deleted segments");
        }
        rt::yield_if_needed().await;
    }
}

/// Counts and logs stalls of the shard's event loop.
async fn watch_stalls(shard: Rc<Shard>) {
    while !shard.stopping.get() {
        let due = rt::aligned_deadline(STALL_CHECK_INTERVAL);
        rt::sleep_until(due).await;
        let late = rt::now() - due;
        if late > STALL_THRESHOLD {
            tracing::warn!(
                shard = shard.index,
                late_ms = late.as_millis() as u64,
                "shard stalled; if this recurs, check whether other processes or a CPU quota take its core"
            );
            shard.count_stall();
        }
    }
}
