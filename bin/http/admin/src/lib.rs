//! The control thread handles signals, admin connections and probes. It passes scrapes and console requests, whose cost grows with the
//! cluster, to the monitor thread.
//!
//! Neither is on the data path. They reach the engine only through the trait `Shards` and the monitor. An unresponsive shard delays
//! only the responses about that shard.

mod auth;
mod exposition;
mod http;
pub mod metrics;
mod mirror_metrics;
mod node_metrics;
mod probes;
pub mod readings;
mod signals;
mod tier_metrics;

pub use auth::Security;

use metrics::Sample;
use millrace_common::failure::Failure;
use millrace_engine::api::EngineHandle;
use millrace_http_console::Api;
use millrace_http_server::auth::Authenticator;
use millrace_types::credentials::Users;
use std::future::Future;
use std::net::{SocketAddr, TcpListener};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A shard that takes longer than this to answer is reported as not answering.
const SHARD_ANSWER_MAX: Duration = Duration::from_secs(2);

/// Resolves to a shard's metrics, or to `None` if the shard has stopped.
pub type MetricsFuture = Pin<Box<dyn Future<Output = Option<Vec<Sample>>> + Send>>;

/// The users of the cluster.
pub type FoundUsers = Pin<Box<dyn Future<Output = Option<Arc<Users>>> + Send>>;

/// The running shards as the control thread sees them.
pub trait Shards: Send + Sync + 'static {
    fn count(&self) -> usize;
    /// Requests one shard's metrics. Must not block; the future runs on the control or monitor thread.
    fn request_metrics(&self, shard: usize) -> MetricsFuture;
    /// The metrics that can be read without a request to the shard, by shard number.
    fn shared_metrics(&self) -> Vec<Vec<Sample>>;
    /// The users that can log in; None when the broker has gone.
    fn users(&self) -> FoundUsers;
    fn authenticator(&self) -> &Authenticator;
    /// The engine, for the probes and the stop permit.
    fn engine(&self) -> Option<EngineHandle> {
        None
    }
    fn api(&self) -> Option<&Arc<Api>> {
        None
    }
    /// Begins a clean stop; called once.
    fn stop(&self);
}

/// The state shared by the control thread and the thread that starts the shards.
#[derive(Default)]
pub struct ControlState {
    security: Security,
    shards: OnceLock<Arc<dyn Shards>>,
    stopping: AtomicBool,
    /// How long SIGTERM waits for the stop permit.
    stop_permit_timeout: OnceLock<Duration>,
    is_removed: AtomicBool,
}

impl ControlState {
    /// From now on the shards answer for themselves. Must be called at most once.
    pub fn attach(&self, shards: Arc<dyn Shards>) {
        assert!(
            self.shards.set(shards).is_ok(),
            "the shards are attached once"
        );
    }

    pub fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    pub fn stop_when_safe(&self, timeout: Duration) {
        self.stop_permit_timeout.get_or_init(|| timeout);
    }

    pub fn mark_removed(&self) {
        self.is_removed.store(true, Ordering::Release);
    }

    /// Whether the node was removed from its cluster, after which its shards stop.
    pub fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Acquire)
    }

    fn engine(&self) -> Option<EngineHandle> {
        self.shards.get()?.engine()
    }

    fn api(&self) -> Option<&Arc<Api>> {
        self.shards.get()?.api().filter(|_| !self.is_removed())
    }

    /// Requests the metrics of all shards concurrently. `None` for a shard that timed out. Empty during startup.
    async fn collect_metrics(&self) -> Vec<Option<Vec<Sample>>> {
        let Some(shards) = self.shards.get() else {
            return Vec::new();
        };
        let asked: Vec<_> = (0..shards.count())
            .map(|shard| {
                tokio::task::spawn(tokio::time::timeout(
                    SHARD_ANSWER_MAX,
                    shards.request_metrics(shard),
                ))
            })
            .collect();
        let mut answers = Vec::with_capacity(asked.len());
        for (answer, mut counted) in asked.into_iter().zip(shards.shared_metrics()) {
            // A join error is a panic of the asking task: a bug, but of one answer only.
            let answer = answer.await.ok().and_then(|in_time| in_time.ok()).flatten();
            answers.push(answer.map(|asked| {
                counted.extend(asked);
                counted
            }));
        }
        answers
    }
}

/// The control and monitor threads, which run until the process ends.
pub struct Control {
    pub state: Arc<ControlState>,
    /// Where the admin HTTP server listens.
    pub address: SocketAddr,
    /// The monitor thread's runtime.
    pub runtime: tokio::runtime::Handle,
}

fn new_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        // The console decodes records on blocking threads.
        .thread_stack_size(millrace_schema::types::STACK_BYTES)
        .build()
}

fn start_monitor_thread() -> std::io::Result<tokio::runtime::Handle> {
    let runtime = new_runtime()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new()
        .name("millrace-monitor".to_string())
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}

/// Starts the threads. From here on SIGTERM and SIGINT stop cleanly what is attached.
pub fn start(listener: TcpListener, security: Security) -> Result<Control, Failure> {
    let failed =
        |error: std::io::Error| Failure::new(format!("cannot start the control thread: {error}"));
    let address = listener.local_addr().map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    let state = Arc::new(ControlState {
        security,
        ..ControlState::default()
    });
    let runtime = new_runtime().map_err(failed)?;
    let mut signals = {
        let _entered = runtime.enter();
        signals::Signals::install().map_err(failed)?
    };
    let handle = start_monitor_thread().map_err(failed)?;
    let (shared, monitor) = (Arc::clone(&state), handle.clone());
    std::thread::Builder::new()
        .name("millrace-control".to_string())
        .spawn(move || {
            runtime.block_on(async move {
                let server = http::serve(listener, Arc::clone(&shared), monitor);
                tokio::select! {
                    error = server => tracing::error!("the admin HTTP server stopped: {error}"),
                    () = signals.stop(&shared) => {}
                }
                // Without the HTTP server the signals still matter.
                signals.stop(&shared).await;
            })
        })
        .map_err(failed)?;
    Ok(Control {
        state,
        address,
        runtime: handle,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::SampleValue::{Counter, Gauge, Histogram};
    use millrace_engine::api::{DataDirStatus, Limit};
    use millrace_http_monitor::Monitor;
    use millrace_net::NetShared;
    use millrace_rt::fs::Space;
    use millrace_security::scram::new_keys;
    use millrace_types::credentials::{Keys, ScramHash, User};
    use millrace_types::node_id::NodeId;
    use std::io::{Read, Write};
    use std::sync::LazyLock;

    /// Shards of which one may be dead, one may have a full disk, and one may lack descriptors.
    #[derive(Default)]
    struct Fake {
        dead: Option<usize>,
        full: Option<usize>,
        short: Option<usize>,
        /// A limit that clients have hit on shard 1.
        limit: Option<Limit>,
        overhead_usage: Vec<f64>,
        data_dirs: Vec<DataDirStatus>,
    }

    impl Shards for Fake {
        fn count(&self) -> usize {
            2
        }
        fn request_metrics(&self, shard: usize) -> MetricsFuture {
            let answer = (self.dead != Some(shard)).then(|| {
                vec![
                    metrics::DISK_FULL.sample(Gauge(f64::from(u8::from(self.full == Some(shard))))),
                    metrics::LACKS.labeled(
                        "file descriptors",
                        Gauge(f64::from(u8::from(self.short == Some(shard)))),
                    ),
                    metrics::DISK_FREE.sample(Gauge(1000.0 - shard as f64)),
                    metrics::JOURNAL_COMMITS.sample(Counter(7)),
                    metrics::REQUESTS.labeled("Produce", Counter(3)),
                    metrics::REQUEST_SECONDS.labeled(
                        "Produce",
                        Histogram(metrics::HistogramData {
                            sum: 0.5,
                            count: 3,
                            buckets: vec![(0.1, 2), (f64::INFINITY, 1)],
                        }),
                    ),
                ]
            });
            Box::pin(async move { answer })
        }
        fn shared_metrics(&self) -> Vec<Vec<Sample>> {
            let mut shards = vec![vec![metrics::CONNECTIONS.sample(Gauge(5.0))]; 2];
            if let Some(shard) = self.full {
                shards[shard].push(metrics::DATA_DIR_FULL.labeled("/disk2", Gauge(1.0)));
            }
            let reached = |limit: Limit| metrics::LIMIT_REACHED.labeled(limit.name(), Gauge(1.0));
            shards[1].extend(self.limit.map(reached));
            for (samples, ratio) in shards.iter_mut().zip(&self.overhead_usage) {
                let usage = metrics::LIMIT_USAGE.labeled("overhead", Gauge(*ratio));
                samples.push(usage.with_detail((*ratio >= 0.8).then(|| "act".to_owned())));
            }
            shards[0].extend(readings::data_dir_samples(&self.data_dirs));
            shards
        }
        fn users(&self) -> FoundUsers {
            let keys = new_keys(ScramHash::Sha256, "secret");
            let user = User {
                keys: Keys::from([(ScramHash::Sha256, keys)]),
                superuser: false,
                listed_by: None,
            };
            let users = Arc::new(Users::from([("ann".to_string(), user)]));
            Box::pin(async move { Some(users) })
        }
        fn authenticator(&self) -> &Authenticator {
            static WITHOUT_LISTENERS: LazyLock<Authenticator> = LazyLock::new(|| {
                let runtime = start_monitor_thread().unwrap();
                let monitor = Monitor::new(NodeId(1), 2, 1 << 28, NetShared::new(2), runtime);
                Authenticator::new(Vec::new(), monitor)
            });
            &WITHOUT_LISTENERS
        }
        fn stop(&self) {}
    }

    fn get(address: SocketAddr, path: &str) -> String {
        get_with(address, path, "")
    }

    fn get_with(address: SocketAddr, path: &str, header: &str) -> String {
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(120)))
            .unwrap();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: x\r\n{header}Connection: close\r\n\r\n"
        )
        .unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text
    }

    #[test]
    fn health_follows_the_shards_and_metrics_carry_their_label() {
        let (one, other) = (Some(1), Some(0));
        for (dead, full, short, code, status) in [
            (None, None, None, "200", "ok"),
            (None, one, None, "200", "disk full"),
            (None, None, one, "200", "short of resources"),
            (one, other, other, "503", "degraded"),
        ] {
            let control = start(
                TcpListener::bind("127.0.0.1:0").unwrap(),
                Security::default(),
            )
            .unwrap();
            let starting = get(control.address, "/health");
            assert!(
                starting.starts_with("HTTP/1.1 503") && starting.contains("starting"),
                "{starting}"
            );

            let fake = Fake {
                dead,
                full,
                short,
                ..Fake::default()
            };
            control.state.attach(Arc::new(fake));
            let health = get(control.address, "/health");
            assert!(health.starts_with(&format!("HTTP/1.1 {code}")), "{health}");
            assert!(
                health.contains(&format!("\"status\":\"{status}\"")),
                "{health}"
            );
            let missing = if short.is_some() {
                "\"missing\":[\"file descriptors\"]"
            } else {
                "\"missing\":[]"
            };
            assert!(health.contains(missing), "{health}");
            let names_full_dir = health.contains("\"full_data_dirs\":[\"/disk2\"]");
            assert_eq!(names_full_dir, full.is_some(), "{health}");

            let metrics = get(control.address, "/metrics");
            assert!(
                metrics.contains("millrace_journal_commits_total{shard=\"0\"} 7"),
                "{metrics}"
            );
            assert!(
                metrics.contains("millrace_requests_total{shard=\"0\",api=\"Produce\"} 3"),
                "{metrics}"
            );
            assert!(
                metrics.contains(
                    "millrace_request_seconds_bucket{le=\"+Inf\",shard=\"0\",api=\"Produce\"} 3"
                ),
                "{metrics}"
            );
            assert!(
                metrics.contains("millrace_connections{shard=\"0\"} 5"),
                "{metrics}"
            );
            let up = if dead.is_none() { 1 } else { 0 };
            assert!(
                metrics.contains(&format!("millrace_shard_up{{shard=\"1\"}} {up}")),
                "{metrics}"
            );
            assert!(metrics.contains("process_cpu_seconds_total"), "{metrics}");
        }
    }

    #[test]
    fn probes_do_not_wait_for_a_scrape() {
        /// Blocks the thread of its first request for metrics, as the rendering of a large scrape does.
        struct Slow(std::sync::Barrier, AtomicBool, Fake);

        impl Shards for Slow {
            fn count(&self) -> usize {
                self.2.count()
            }
            fn request_metrics(&self, shard: usize) -> MetricsFuture {
                if !self.1.swap(true, Ordering::Relaxed) {
                    self.0.wait();
                    self.0.wait();
                }
                self.2.request_metrics(shard)
            }
            fn shared_metrics(&self) -> Vec<Vec<Sample>> {
                self.2.shared_metrics()
            }
            fn users(&self) -> FoundUsers {
                self.2.users()
            }
            fn authenticator(&self) -> &Authenticator {
                self.2.authenticator()
            }
            fn stop(&self) {}
        }

        let control = start(
            TcpListener::bind("127.0.0.1:0").unwrap(),
            Security::default(),
        )
        .unwrap();
        let barrier = std::sync::Barrier::new(2);
        let shards = Arc::new(Slow(barrier, AtomicBool::new(false), Fake::default()));
        control.state.attach(shards.clone());
        let address = control.address;
        let scrape = std::thread::spawn(move || get(address, "/metrics"));
        shards.0.wait();
        assert!(get(address, "/health").starts_with("HTTP/1.1 200"));
        assert!(get(address, "/ready").starts_with("HTTP/1.1 "));
        assert!(!scrape.is_finished());
        shards.0.wait();
        assert!(scrape.join().unwrap().contains("millrace_shard_up"));
    }

    #[test]
    fn metrics_may_be_for_users_only() {
        let security = Security {
            needs_login: true,
            ..Security::default()
        };
        let control = start(TcpListener::bind("127.0.0.1:0").unwrap(), security).unwrap();
        control.state.attach(Arc::new(Fake::default()));
        assert!(get(control.address, "/health").starts_with("HTTP/1.1 200"));
        let with = |login: &str| {
            let header = format!("Authorization: Basic {login}\r\n");
            get_with(control.address, "/metrics", &header)
        };
        // ann:secret, ann:wrong, bob:secret
        assert!(with("YW5uOnNlY3JldA==").contains("millrace_connections"));
        let none = get(control.address, "/metrics");
        for refused in [none, with("YW5uOndyb25n"), with("Ym9iOnNlY3JldA==")] {
            assert!(refused.starts_with("HTTP/1.1 401"), "{refused}");
            assert!(!refused.contains("millrace_connections"));
        }
    }

    fn serving(shards: Fake) -> SocketAddr {
        let control = start(
            TcpListener::bind("127.0.0.1:0").unwrap(),
            Security::default(),
        )
        .unwrap();
        control.state.attach(Arc::new(shards));
        control.address
    }

    #[test]
    fn only_limits_that_affect_all_clients_change_the_status() {
        for (limit, status, missing) in [
            (
                Limit::ProducerState,
                "short of resources",
                &["memory for idempotent producers"][..],
            ),
            (
                Limit::CoordinatorMemory,
                "short of resources",
                &["memory for groups and transactions"],
            ),
            (Limit::BatchSize, "ok", &[]),
        ] {
            let address = serving(Fake {
                limit: Some(limit),
                ..Fake::default()
            });
            let response = get(address, "/health");
            let (head, body) = response.split_once("\r\n\r\n").unwrap();
            assert!(head.starts_with("HTTP/1.1 200"), "{head}");
            let health: serde_json::Value = serde_json::from_str(body).unwrap();
            assert_eq!(health["status"], status);
            assert_eq!(health["missing"], serde_json::json!(missing));
            assert_eq!(health["limits"], serde_json::json!([limit.name()]));
        }
    }

    #[test]
    fn health_lists_a_near_limit_with_its_fullest_shard() {
        for (overhead_usage, expected) in [
            (vec![0.5, 0.7], serde_json::Value::Null),
            (
                vec![0.95, 0.85],
                serde_json::json!({"overhead": {"percent": 95, "advice": "act"}}),
            ),
        ] {
            let response = get(
                serving(Fake {
                    overhead_usage,
                    ..Fake::default()
                }),
                "/health",
            );
            let (_, body) = response.split_once("\r\n\r\n").unwrap();
            let health: serde_json::Value = serde_json::from_str(body).unwrap();
            assert_eq!(
                (&health["status"], &health["near_limits"]),
                (&"ok".into(), &expected)
            );
        }
    }

    #[test]
    fn failed_data_directory_degrades_a_node_that_still_serves() {
        let online = DataDirStatus {
            path: "/data".into(),
            failure: None,
            space: Some(Space {
                total: 900,
                free: 400,
                device: 1,
            }),
        };
        let failed = DataDirStatus {
            path: "/disk2".into(),
            failure: Some("cannot write /disk2/topics/payroll-0/0.log: Input/output error".into()),
            space: None,
        };
        let address = serving(Fake {
            data_dirs: vec![online, failed],
            ..Fake::default()
        });
        let response = get(address, "/health");
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        let health: serde_json::Value = serde_json::from_str(body).unwrap();
        assert_eq!(health["status"], "degraded");
        let listed = health["failed_data_dirs"].as_array().unwrap();
        assert_eq!(listed.len(), 1);
        assert_eq!(listed[0]["path"], "/disk2");
        assert_eq!(
            listed[0]["reason"],
            "cannot write /disk2/ Input/output error"
        );
        assert!(listed[0]["advice"].as_str().unwrap().contains("restart"));

        let metrics = get(address, "/metrics");
        for expected in [
            "millrace_data_dirs_offline{shard=\"0\"} 1",
            "millrace_data_dir_online{shard=\"0\",path=\"/data\"} 1",
            "millrace_data_dir_online{shard=\"0\",path=\"/disk2\"} 0",
            "millrace_data_dir_total_bytes{shard=\"0\",path=\"/data\"} 900",
            "millrace_data_dir_free_bytes{shard=\"0\",path=\"/data\"} 400",
        ] {
            assert!(metrics.contains(expected), "{expected} is not in {metrics}");
        }
    }

    #[test]
    fn metrics_are_served_in_the_accepted_format() {
        let address = serving(Fake::default());
        let open_metrics = get(address, "/metrics");
        assert!(open_metrics.contains("content-type: application/openmetrics-text"));
        assert!(open_metrics.contains("# TYPE millrace_requests counter\n"));
        assert!(open_metrics.ends_with("# EOF\n"));

        let plain = get_with(address, "/metrics", "Accept: text/plain\r\n");
        for expected in [
            "content-type: text/plain; version=0.0.4",
            "\n# HELP millrace_requests_total Requests",
            "\n# TYPE millrace_requests_total counter\nmillrace_requests_total{",
            "\n# TYPE millrace_connections gauge\nmillrace_connections{",
            "\n# TYPE millrace_request_seconds histogram\n",
        ] {
            assert!(plain.contains(expected), "{expected:?} is not in {plain}");
        }
        assert!(!plain.contains("# EOF"));
    }

    #[test]
    fn disk_metrics_of_the_node_appear_once() {
        let address = serving(Fake {
            full: Some(1),
            ..Fake::default()
        });
        let metrics = get(address, "/metrics");
        let lines = metrics
            .lines()
            .filter(|line| line.starts_with("millrace_node_disk"));
        assert_eq!(
            lines.collect::<Vec<_>>(),
            [
                "millrace_node_disk_free_bytes 999.0",
                "millrace_node_disk_full 1.0"
            ]
        );
        assert!(metrics.contains("millrace_disk_free_bytes{shard=\"0\"} 1000"));
    }

    #[test]
    fn root_and_unknown_paths_list_the_endpoints() {
        let address = serving(Fake::default());
        for (path, code) in [("/", 200), ("/healthz", 404)] {
            let page = get(address, path);
            assert!(page.starts_with(&format!("HTTP/1.1 {code}")), "{page}");
            let listed = page.lines().filter(|line| line.starts_with('/'));
            let listed: Vec<&str> = listed.filter_map(|line| line.split(' ').next()).collect();
            assert_eq!(listed, ["/health", "/ready", "/may-stop", "/metrics"]);
            // Without an engine, the probes fail.
            for (endpoint, code) in listed.into_iter().zip([200, 503, 503, 200]) {
                assert!(get(address, endpoint).starts_with(&format!("HTTP/1.1 {code}")));
            }
        }
    }
}
