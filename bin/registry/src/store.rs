//! Keeps a node's state in step with `_schemas`, and appends to that log. All I/O runs on a shard, and so in the simulator too.

use super::register::VERSIONS_MAX;
use super::{Code, Outcome, RegistryError, Request, Result, State, TOPIC};
use millrace_engine::api::{
    Blob, Broker, ConditionalAppend, ForwardError, Limit, ReadRecords, RecordPage,
};
use millrace_meta::internal_topics::InternalTopic;
use millrace_meta::schema_ids::{self, ReservedSchemaIds};
use millrace_meta::{Command, FeatureLevel};
use millrace_records::key_values::{self, KeyValue};
use millrace_rt as rt;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::fmt::Display;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A page is replayed without yielding.
const PAGE_BYTES: usize = 128 << 10;
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits how often a tiny `delete.retention.ms` causes a reload.
const STALE_MS_MIN: i64 = 60_000;

/// How much of which log a state reflects.
#[derive(Clone, Copy, PartialEq)]
struct Position {
    partition: PartitionId,
    unclean_epoch: LeaderEpoch,
    next: Offset,
}

#[derive(Clone, Default)]
struct Snapshot {
    /// Copied on write while a request uses it.
    state: Arc<State>,
    /// `None` if the topic does not exist.
    position: Option<Position>,
    /// When the state last reached the end of the log; `None` while it loads.
    synced_ms: Option<i64>,
}

/// Shared by all threads of a node.
pub struct Store {
    current: Mutex<Snapshot>,
    changes: AtomicU64,
    bytes_max: usize,
}

fn unavailable(cause: impl Display) -> RegistryError {
    Code::NoLeader.with(format!("The topic {TOPIC} is unavailable: {cause}"))
}

impl From<ForwardError> for RegistryError {
    fn from(error: ForwardError) -> RegistryError {
        match error {
            ForwardError::TooLarge(why) => Code::TooLarge.with(format!(
                "The change is too large for the topic {TOPIC}: {why}"
            )),
            ForwardError::Rejected(why) => {
                Code::Store.with(format!("The topic {TOPIC} cannot be used: {why}"))
            }
            ForwardError::Conflict | ForwardError::Unavailable(_) => unavailable(error),
        }
    }
}

async fn read(engine: &Broker, partition: PartitionId, offset: Offset) -> Result<RecordPage> {
    let request = ReadRecords {
        partition,
        offset,
        records_max: usize::MAX,
        bytes_max: PAGE_BYTES,
        wait: Duration::ZERO,
    };
    Ok(rt::timeout(READ_TIMEOUT, engine.forwarding.read(request))
        .await
        .ok_or_else(|| unavailable("its leader does not respond"))??)
}

impl Store {
    /// New entries are rejected beyond `bytes_max`. A log of up to twice that size still loads, so that it can be cleaned up.
    pub fn new(bytes_max: usize) -> Arc<Store> {
        Arc::new(Store {
            current: Mutex::default(),
            changes: AtomicU64::new(0),
            bytes_max,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Snapshot> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Grows whenever the state changes.
    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Relaxed)
    }

    /// The state as of the last sync, if it is loaded.
    pub fn cached(&self) -> Option<Arc<State>> {
        let current = self.lock();
        current.synced_ms.map(|_| current.state.clone())
    }

    /// Returns a state with every change that was acknowledged before the call. Calls may overlap, and may be cancelled.
    pub async fn sync(&self, engine: &Broker) -> Result<Arc<State>> {
        Ok(self.catch_up(engine).await?.state)
    }

    /// Syncs, and reserves the IDs that another registry, an older release or an interrupted request has written.
    pub async fn sync_and_reserve(&self, engine: &Broker) -> Result<()> {
        let state = self.sync(engine).await?;
        self.report_usage(engine, &state);
        reserve(engine.clone(), state).await
    }

    fn report_usage(&self, engine: &Broker, state: &State) {
        for (limit, used, max) in [
            (Limit::Schemas, state.bytes(), self.bytes_max),
            (Limit::SchemaVersions, state.most_versions(), VERSIONS_MAX),
        ] {
            if used >= max {
                engine.report_limit(limit);
            }
            engine.report_usage(limit, used, max);
        }
    }

    async fn catch_up(&self, engine: &Broker) -> Result<Snapshot> {
        if engine.is_isolated() {
            return Err(unavailable("this node is isolated from the cluster"));
        }
        if engine.image().topic(TOPIC).is_none() {
            engine
                .metadata
                .catch_up(READ_TIMEOUT)
                .await
                .map_err(unavailable)?;
        }
        loop {
            let Some(topic) = engine.image().topic(TOPIC).cloned() else {
                self.changes.fetch_add(
                    u64::from(std::mem::take(&mut *self.lock()).position.is_some()),
                    Relaxed,
                );
                return Ok(Snapshot::default());
            };
            if topic.partitions.len() != 1 {
                return Err(Code::Store.with(format!(
                    "The topic {TOPIC} has {} partitions; create it again with one",
                    topic.partitions.len()
                )));
            }
            let (partition, from) = (PartitionId::new(topic.id, 0), self.lock().position);
            let page = read(
                engine,
                partition,
                from.map_or(Offset::ZERO, |from| from.next),
            )
            .await?;
            let stale_ms = ((topic.config.delete_retention_ms / 2) as i64).max(STALE_MS_MIN);
            let reserved = engine.image().schema_ids.clone();
            if let Some(snapshot) = self.apply(from, partition, &page, stale_ms, reserved)? {
                return Ok(snapshot);
            }
            rt::yield_now().await;
        }
    }

    /// Replays a page that was read at `from`. Returns the result once that has reached the end of the log.
    fn apply(
        &self,
        from: Option<Position>,
        partition: PartitionId,
        page: &RecordPage,
        stale_ms: i64,
        reserved: Arc<ReservedSchemaIds>,
    ) -> Result<Option<Snapshot>> {
        let (mut current, now_ms) = (self.lock(), rt::wall_ms());
        if current.state.reserved_ids != reserved {
            Arc::make_mut(&mut current.state).reserved_ids = reserved;
        }
        let is_same_log =
            |at: Position| at.partition == partition && at.unclean_epoch == page.unclean_epoch;
        if current.position != from {
            // Another call was faster.
            return Ok(current
                .position
                .filter(|at| is_same_log(*at) && at.next >= page.last_stable)
                .map(|_| current.clone()));
        }
        // After a long pause, compaction may have removed tombstones that this node has not seen.
        let is_stale = current
            .synced_ms
            .is_some_and(|synced_ms| now_ms - synced_ms > stale_ms);
        if from.is_some_and(|from| {
            !is_same_log(from)
                || from.next > page.high_watermark
                || (is_stale && from.next < page.last_stable)
        }) {
            *current = Snapshot::default();
            self.changes.fetch_add(1, Relaxed);
            return Ok(None);
        }
        if current.state.bytes() > 2 * self.bytes_max {
            return Err(Code::Store.with(format!(
                "The schemas in {TOPIC} exceed {} bytes; raise the broker's --memory",
                2 * self.bytes_max
            )));
        }
        let mut skipped = page.records.iter().filter_map(|record| {
            self.changes.fetch_add(1, Relaxed);
            let (key, value) = (
                record.key.as_ref().map_or(&[][..], |key| &key.0),
                record.value.as_ref().map(|value| &value.0[..]),
            );
            Arc::make_mut(&mut current.state)
                .replay(key, value)
                .err()
                .map(|error| (record.offset, error.to_string()))
        });
        if let Some((offset, reason)) = skipped.next() {
            let count = 1 + skipped.count();
            tracing::warn!(%offset, count, reason, "skipping invalid records of {TOPIC}");
        }
        current.position = Some(Position {
            partition,
            unclean_epoch: page.unclean_epoch,
            next: page.next,
        });
        if page.next < page.last_stable {
            return Ok(None);
        }
        current.synced_ms = Some(now_ms);
        Ok(Some(current.clone()))
    }
}

async fn create_topic(engine: Broker) -> Result<()> {
    let replicas = engine.image().usual_replicas();
    let internal = InternalTopic::named(TOPIC).expect("the topic is internal");
    let command = Command::CreateTopic {
        id: TopicId(
            (u128::from(rt::random_u64() >> 1) << 64 | u128::from(rt::random_u64())).to_be_bytes(),
        ),
        name: TOPIC.to_owned(),
        internal: false,
        partitions: 1,
        replication_factor: replicas,
        has_automatic_replicas: engine.image().feature_level >= FeatureLevel::V7,
        assignment: Vec::new(),
        overrides: internal.settings(replicas),
    };
    match engine.metadata.propose(command).await {
        Err(error) if engine.image().topic(TOPIC).is_none() => {
            Err(unavailable(format!("it cannot be created: {error}")))
        }
        _ => Ok(()),
    }
}

/// Records the highest IDs of `state` in the cluster's metadata.
async fn reserve(engine: Broker, state: Arc<State>) -> Result<()> {
    if state.highest_ids.is_empty() {
        return Ok(());
    }
    let image = engine.image();
    let topic = image
        .topic(TOPIC)
        .ok_or_else(|| unavailable("it was deleted"))?;
    for command in schema_ids::reserve(&image, topic, &state.highest_ids) {
        let reserved = engine.metadata.propose(command).await;
        reserved.map_err(|error| unavailable(format!("its IDs cannot be reserved: {error}")))?;
    }
    Ok(())
}

/// Reserves the ID that a registration has committed. Doing so before the append would leave a gap after each conflict.
async fn reserve_written(host: &mut impl Host, records: &[KeyValue]) -> Result<()> {
    if records.is_empty() || host.request().method != "POST" {
        return Ok(());
    }
    let mut written = State::default();
    for record in records {
        written
            .replay(&record.key, record.value.as_deref())
            .map_err(|error| Code::Store.with(format!("Wrote an invalid record: {error}")))?;
    }
    let written = Arc::new(written);
    loop {
        let state = written.clone();
        let result = host.on_shard(|engine| reserve(engine, state)).await?;
        if result.is_ok() || !host.back_off(false).await {
            return result;
        }
    }
}

async fn append(
    engine: Broker,
    at: Position,
    records: Vec<KeyValue>,
) -> std::result::Result<(), ForwardError> {
    let image = engine.image();
    if image
        .topic(TOPIC)
        .is_some_and(|topic| topic.config.cleanup_policy.delete)
    {
        return Err(ForwardError::Rejected(
            "retention would delete schemas; set its cleanup.policy to compact".into(),
        ));
    }
    let batch = Blob(key_values::build(&records, rt::wall_ms()));
    engine
        .forwarding
        .append(ConditionalAppend {
            partition: at.partition,
            sender: image.node_id,
            log_end: at.next,
            unclean_epoch: at.unclean_epoch,
            batch,
        })
        .await
}

async fn was_appended(engine: Broker, at: Position, records: Vec<KeyValue>) -> Result<bool> {
    let page = read(&engine, at.partition, at.next).await?;
    let is_complete = page.records.len() >= records.len() || page.next < page.last_stable;
    let mut pairs = page.records.into_iter().zip(records).peekable();
    Ok(is_complete
        && pairs.peek().is_some()
        && pairs.all(|(found, own)| {
            found.key.is_some_and(|key| key.0 == own.key)
                && found.value.map(|value| value.0) == own.value
        }))
}

/// The surroundings of one request: threads of the HTTP server, or the simulator.
pub trait Host {
    fn request(&self) -> &Request;

    fn on_shard<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        job: impl FnOnce(Broker) -> F + Send + 'static,
    ) -> impl Future<Output = Result<T>>;

    /// Runs [`handle`](super::handle).
    fn handle(&self, state: Arc<State>) -> impl Future<Output = Result<Outcome>>;

    /// Called before each append. Returns false if the request had to wait, so that its outcome is outdated.
    fn begin_write(&mut self) -> impl Future<Output = Result<bool>>;

    /// Pauses before a retry. Returns false once the request's time is up.
    fn back_off(&mut self, is_conflict: bool) -> impl Future<Output = bool>;
}

/// Runs a request until its records are committed or its time is up. The records are appended at most once.
pub async fn execute(store: &Arc<Store>, host: &mut impl Host) -> Result<Outcome> {
    let mut in_doubt = None;
    loop {
        let (error, is_conflict) = match attempt(store, host, &mut in_doubt).await {
            Ok(Some(outcome)) => {
                reserve_written(host, &outcome.records).await?;
                return Ok(outcome);
            }
            Ok(None) => (
                Code::Timeout.with(format!("Timed out behind other writes to {TOPIC}")),
                true,
            ),
            Err(error) if error.code == Code::NoLeader => (error, false),
            Err(error) => return Err(error),
        };
        if !host.back_off(is_conflict).await {
            return Err(error);
        }
    }
}

/// `None` if another write came first. `in_doubt` is an append without a response: repeating it could delete a second "latest" version.
async fn attempt(
    store: &Arc<Store>,
    host: &mut impl Host,
    in_doubt: &mut Option<(Position, Outcome)>,
) -> Result<Option<Outcome>> {
    let shared = store.clone();
    let catch_up = |engine: Broker| async move {
        let (snapshot, image) = (shared.catch_up(&engine).await, engine.image());
        snapshot.map(|snapshot| {
            (
                snapshot,
                image
                    .topic(TOPIC)
                    .is_some_and(|topic| image.mirrors.read_only(topic.id).is_some()),
            )
        })
    };
    let (
        Snapshot {
            state, position, ..
        },
        is_mirrored,
    ) = host.on_shard(catch_up).await??;
    if let Some((at, outcome)) = in_doubt.as_ref().filter(|(at, _)| position != Some(*at)) {
        let (at, records) = (*at, outcome.records.clone());
        let is_done = host
            .on_shard(move |engine| was_appended(engine, at, records))
            .await??;
        if let Some((_, outcome)) = in_doubt.take().filter(|_| is_done) {
            return Ok(Some(outcome));
        }
    }
    let is_full = state.bytes() >= store.bytes_max;
    let outcome = host.handle(state).await?;
    if outcome.records.is_empty() {
        return Ok(Some(outcome));
    }
    if is_mirrored {
        return Err(Code::NotPermitted.with(format!(
            "The registry is read-only while {TOPIC} is a mirror; make the change at the source, or run `millrace mirror promote`"
        )));
    }
    if is_full && host.request().method != "DELETE" {
        return Err(Code::TooLarge.with(format!("The registry is at its limit of {} bytes; delete subjects permanently, or raise the broker's --memory", store.bytes_max)));
    }
    if !host.begin_write().await? {
        return Ok(None);
    }
    let Some(at) = position else {
        return host.on_shard(create_topic).await?.map(|()| None);
    };
    let records = outcome.records.clone();
    match host
        .on_shard(move |engine| append(engine, at, records))
        .await?
    {
        Ok(()) => Ok(Some(outcome)),
        Err(ForwardError::Conflict) => Ok(None),
        Err(error) => {
            *in_doubt = Some((at, outcome));
            Err(error.into())
        }
    }
}
