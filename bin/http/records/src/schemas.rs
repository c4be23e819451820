//! Runs the schema registry for the HTTP listeners and the console. Schemas are parsed on blocking threads, never on a shard.

use millrace_common::config::Config;
use millrace_engine::api::Broker;
use millrace_http_monitor::registries::GetRegistryGroups;
use millrace_http_monitor::{Monitor, Unavailable};
use millrace_http_server::audit;
use millrace_http_server::error::ApiError;
use millrace_meta::Topic;
use millrace_records::schema_tags::{RecordPart, SchemaTag};
use millrace_registry::codec::{Codec, Codecs, Lookup, split_tag, subject_of};
use millrace_registry::{
    self as registry, Access, Code, Host, Outcome, RegistryError, Request, Result, State, Store,
    TOPIC,
};
use millrace_rt::Class;
use millrace_schema::Format;
use millrace_schema::types::DECODED_BYTES_MAX;
use millrace_wire::record::Record;
use serde::Serialize;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, MutexGuard, Semaphore};

/// Covers a leader election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request may go on to further versions or records.
const COMPUTE_TIME_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const CONFLICT_PAUSE: Duration = Duration::from_millis(1);
const FOLLOW_INTERVAL: Duration = Duration::from_secs(5);
/// Each is a job of shard 0 and an RPC. Further requests wait.
const JOBS_MAX: usize = 64;
const MEMORY_DIVISOR: u64 = 16;
const STATE_BYTES_MIN: u64 = 16 << 20;
/// A schema at the limits takes tens of megabytes to parse.
const MEMORY_PER_THREAD: u64 = 1 << 30;

pub struct Schemas {
    pub store: Arc<Store>,
    pub(super) monitor: Arc<Monitor>,
    codecs: Codecs,
    threads: Arc<Semaphore>,
    jobs: Semaphore,
    /// The writes of one node take turns instead of conflicting.
    writing: Mutex<()>,
    other_group: Option<String>,
}

/// A key or value as JSON, or why it could not be decoded.
#[derive(Serialize)]
pub struct Decoded {
    pub id: i32,
    #[serde(rename = "type")]
    pub format: Format,
    pub json: Option<String>,
    pub error: Option<String>,
    /// Decoding fewer records at once may succeed.
    #[serde(skip)]
    pub exceeds_page: bool,
}

fn unavailable(why: Unavailable) -> RegistryError {
    Code::NoLeader.with(why.0)
}

fn lookup<'a>(state: &'a State, access: &'a Access, topic: &Topic, part: RecordPart) -> Lookup<'a> {
    Lookup {
        state,
        subject: subject_of(&topic.config.schema_validation.context, &topic.name, part),
        access: Some(access),
    }
}

impl Schemas {
    pub fn new(monitor: Arc<Monitor>, config: &Config) -> Arc<Schemas> {
        Arc::new(Schemas {
            store: Store::new((config.memory_bytes / MEMORY_DIVISOR).max(STATE_BYTES_MIN) as usize),
            monitor,
            codecs: Codecs::default(),
            threads: Arc::new(Semaphore::new(
                ((config.memory_bytes / MEMORY_PER_THREAD) as usize)
                    .min(config.shards / 4)
                    .max(2),
            )),
            jobs: Semaphore::new(JOBS_MAX),
            writing: Mutex::new(()),
            other_group: config.schema_group.clone(),
        })
    }

    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let permit = self.threads.clone().acquire_owned().await;
        let done = tokio::task::spawn_blocking(move || (work(), drop(permit)).0).await;
        done.map_err(|error| Code::Store.with(error.to_string()))
    }

    async fn on_shard<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        job: impl FnOnce(Broker) -> F + Send + 'static,
    ) -> Result<T> {
        let _permit = self.jobs.acquire().await;
        self.monitor
            .shards
            .run(0, Class::Network, |gateway| job(gateway.engine().clone()))
            .await
            .map_err(unavailable)
    }

    pub async fn sync(&self) -> Result<Arc<State>> {
        let store = self.store.clone();
        self.on_shard(|engine| async move { store.sync(&engine).await })
            .await?
    }

    /// Keeps a loaded state current. With `preloads` it also loads the state, so that this node can serve it while `_schemas` has no leader.
    pub async fn follow(self: Arc<Self>, preloads: bool) {
        loop {
            if self.store.cached().is_some()
                || (preloads
                    && self
                        .monitor
                        .image()
                        .await
                        .is_ok_and(|image| image.topic(TOPIC).is_some()))
            {
                let store = self.store.clone();
                let update =
                    self.on_shard(|engine| async move { store.sync_and_reserve(&engine).await });
                if let Err(error) | Ok(Err(error)) = update.await {
                    tracing::debug!(%error, "cannot update the schema registry");
                }
            }
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    }

    /// Returns the response body, and logs a change. The caller logs a denial.
    pub async fn execute(&self, request: Request) -> Result<String> {
        if request.method == "GET" {
            return Ok(self.execute_unaudited(request).await?.0);
        }
        let (access, method, path) = (
            request.access.clone(),
            request.method.clone(),
            request.path.clone(),
        );
        let query = Vec::from_iter(
            request
                .query
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
        let body = request.body.clone();
        let result = self.execute_unaudited(request).await;
        let path = &Vec::from_iter(path.iter().map(String::as_str));
        let is_lookup = method == "POST" && !matches!(path[..], ["subjects", _, "versions"]);
        let error = result.as_ref().err().cloned().map(ApiError::from);
        let is_due = match &result {
            // Serializers register their schemas at every startup.
            Ok((_, has_changed)) => *has_changed,
            Err(error) => !is_lookup && error.code != Code::Forbidden,
        };
        if is_due {
            // A schema is too long for the log, and its ID is in the response.
            let value = match &result {
                Ok((response, _)) if method == "POST" => response.into(),
                _ if method == "PUT" => String::from_utf8_lossy(&body),
                _ => query.join("&").into(),
            };
            let request = audit::Request {
                access: &access,
                method: &method,
                path,
            };
            request.change(&value, error.as_ref()).log();
        }
        Ok(result?.0)
    }

    /// Returns the response body, and whether the registry has changed.
    pub async fn execute_unaudited(&self, request: Request) -> Result<(String, bool)> {
        let mut host = RequestHost {
            schemas: self,
            request: Arc::new(request),
            deadline: Instant::now() + REQUEST_TIMEOUT,
            turn: None,
            from_cache: None,
        };
        match registry::execute(&self.store, &mut host).await {
            Ok(outcome) => Ok((outcome.body, !outcome.records.is_empty())),
            Err(error) => Ok((host.from_cache.ok_or(error)?, false)),
        }
    }

    /// See [`Lookup::select`].
    pub async fn codec(
        self: &Arc<Self>,
        access: &Access,
        topic: &Topic,
        part: RecordPart,
        selector: &str,
    ) -> Result<Codec> {
        let select = |state: Arc<State>| {
            Ok((
                lookup(&state, access, topic, part)
                    .select(selector)?
                    .clone(),
                state,
            ))
        };
        let cached = self.store.cached().map(select).and_then(Result::ok);
        let (version, state) = match cached {
            Some(found) if selector.parse::<i32>().is_ok() => found,
            _ => self
                .sync()
                .await
                .map_or_else(|error| cached.ok_or(error), select)?,
        };
        let this = self.clone();
        self.compute(move || this.codecs.get(&state, &version))
            .await?
    }

    /// Decodes the key and the value of each record. `None` for bytes that name no schema which the user may read: a zero byte may
    /// be chance.
    pub async fn decode(
        self: &Arc<Self>,
        access: Access,
        topic: Arc<Topic>,
        records: &[&Record],
    ) -> Result<Vec<[Option<Decoded>; 2]>> {
        let has_registry = access.image.topic(TOPIC).is_some();
        let split = |record, part| {
            split_tag(record, part).filter(|(tag, _)| has_registry && *tag != SchemaTag::Missing)
        };
        let tagged = Vec::from_iter(
            records
                .iter()
                .map(|record| RecordPart::ALL.map(|part| split(record, part))),
        );
        // Each context counts its own IDs, so an equal ID elsewhere does not show that the state is current.
        let context = &topic.config.schema_validation.context;
        let knows_all = |state: &State| {
            tagged
                .iter()
                .flatten()
                .flatten()
                // Small integers look like ID 0, which only an import assigns.
                .all(|(tag, _)| {
                    *tag == SchemaTag::Id(0)
                        || state.tagged(*tag).any(|found| found.context() == context)
                })
        };
        if tagged.iter().flatten().all(Option::is_none) {
            return Ok(records.iter().map(|_| [None, None]).collect());
        }
        let state = match self.store.cached().filter(|state| knows_all(state)) {
            Some(state) => state,
            None => self.sync().await?,
        };
        let this = self.clone();
        self.compute(move || {
            let (lookups, started, mut bytes) = (
                RecordPart::ALL.map(|part| lookup(&state, &access, &topic, part)),
                Instant::now(),
                0,
            );
            let mut decode = |lookup: &Lookup<'_>, (tag, payload): &(SchemaTag, bytes::Bytes)| {
                let version = lookup.by_tag(*tag).ok()?;
                let exceeds_page =
                    bytes > DECODED_BYTES_MAX || started.elapsed() > COMPUTE_TIME_MAX;
                let json = if exceeds_page {
                    Err(Code::TooLarge
                        .with("was not decoded, because the page is too large; lower its limit"))
                } else {
                    this.codecs
                        .get(&state, version)
                        .and_then(|codec| codec.decode(payload))
                };
                bytes += json.as_ref().map_or(0, String::len);
                Some(Decoded {
                    id: version.id,
                    format: version.content.schema_type,
                    error: json.as_ref().err().map(ToString::to_string),
                    json: json.ok(),
                    exceeds_page,
                })
            };
            tagged
                .iter()
                .map(|parts| [0, 1].map(|at| decode(&lookups[at], parts[at].as_ref()?)))
                .collect()
        })
        .await
    }

    async fn check_no_other_registry(&self) -> Result<()> {
        let image = self.monitor.image().await.map_err(unavailable)?;
        let groups = self.monitor.call_all(&image, GetRegistryGroups).await;
        if let Some(group) = groups
            .by_node
            .values()
            .flatten()
            .find(|group| self.other_group.as_ref().is_none_or(|only| only == *group))
        {
            return Err(Code::NotPermitted.with(format!(
                "Another schema registry is running (group '{group}'), so this one is read-only. Stop it, or if it does not use {TOPIC}, set --schema-group"
            )));
        }
        groups.failures.into_values().next().map_or(Ok(()), |why| {
            Err(Code::NoLeader.with(format!("Cannot rule out another registry: {why}")))
        })
    }
}

struct RequestHost<'a> {
    schemas: &'a Schemas,
    request: Arc<Request>,
    deadline: Instant,
    turn: Option<MutexGuard<'a, ()>>,
    /// The response from the last known state, if `_schemas` is unavailable.
    from_cache: Option<String>,
}

impl Host for RequestHost<'_> {
    fn request(&self) -> &Request {
        &self.request
    }

    fn on_shard<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        job: impl FnOnce(Broker) -> F + Send + 'static,
    ) -> impl Future<Output = Result<T>> {
        self.schemas.on_shard(job)
    }

    async fn handle(&self, state: Arc<State>) -> Result<Outcome> {
        let request = self.request.clone();
        let handle = move || {
            let started = Instant::now();
            registry::handle(&state, &request, &|| started.elapsed() > COMPUTE_TIME_MAX)
        };
        self.schemas.compute(handle).await?
    }

    async fn begin_write(&mut self) -> Result<bool> {
        if self.turn.is_none() {
            let Ok(turn) = self.schemas.writing.try_lock() else {
                // Without the turn, the deadline has passed, which ends the request.
                self.turn =
                    tokio::time::timeout_at(self.deadline.into(), self.schemas.writing.lock())
                        .await
                        .ok();
                return Ok(false);
            };
            self.turn = Some(turn);
        }
        self.schemas.check_no_other_registry().await.map(|()| true)
    }

    async fn back_off(&mut self, is_conflict: bool) -> bool {
        // A schema and its ID never change, so those need not wait for a leader. Lists, settings and "latest" do.
        let is_immutable = matches!(&self.request.path[..], [a, b, ..] if (a == "schemas" && b != "types") || (a == "subjects" && self.request.method == "POST"));
        let is_late = Instant::now() >= self.deadline;
        if let Some(state) = self
            .schemas
            .store
            .cached()
            .filter(|_| !is_conflict && self.turn.is_none() && (is_immutable || is_late))
        {
            // An error is not passed on: the missing entry may exist by now.
            if let Some(outcome) = self
                .handle(state)
                .await
                .ok()
                .filter(|outcome| outcome.records.is_empty())
            {
                self.from_cache = Some(outcome.body);
                return false;
            }
        }
        tokio::time::sleep(if is_conflict {
            CONFLICT_PAUSE
        } else {
            RETRY_PAUSE
        })
        .await;
        !is_late
    }
}
