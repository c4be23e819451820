//! Opens connections to a source, on threads of their own.

use crate::broker::SourceBroker;
use crate::dial_slots::DialSlots;
use crate::transport::Transport;
use millrace_client::connection::DetachedConnection;
use millrace_client::dial::{Access, ActionableError, Timeouts};
use millrace_client::{ClientError, Connection, requests};
use millrace_engine::mirror::source::{MirrorSource, SourceConnection, SourceError, SourceFuture};
use millrace_plumbing::host_port::HostPort;
use millrace_rt as rt;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(3),
    answer: Duration::from_secs(5),
};
/// Connections are rare, so a shard polls instead of being woken by another thread.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// After this time a file is read again, with the certificates that it names.
const ACCESS_LIFETIME: Duration = Duration::from_secs(60);

/// Shared by the shards of a node.
#[derive(Clone, Default)]
pub struct KafkaSource(Arc<Shared>);

#[derive(Default)]
struct Shared {
    slots: DialSlots,
    /// By path. Hundreds of connections share the trust store and the OAuth token.
    accesses: Mutex<BTreeMap<String, CachedAccess>>,
}

struct CachedAccess {
    access: Access,
    modified: Option<SystemTime>,
    read_at: Instant,
}

impl MirrorSource for KafkaSource {
    fn connect(
        &self,
        address: String,
        config: Option<String>,
    ) -> SourceFuture<'static, Box<dyn SourceConnection>> {
        let shared = self.0.clone();
        Box::pin(async move {
            let mut ticket = shared.slots.ticket((address.clone(), config.clone()));
            while !ticket.try_acquire().map_err(SourceError)? {
                rt::sleep(QUEUE_POLL_INTERVAL).await;
            }
            let ((sender, receiver), target) = (flume::bounded(1), address.clone());
            let thread = std::thread::Builder::new()
                .name("mirror-dial".into())
                .spawn(move || {
                    let dialed = shared.dial(&target, config.as_deref());
                    let _cancelled = sender.send(dialed.inspect_err(|error| ticket.fail(error)));
                });
            thread.map_err(|error| {
                SourceError(format!(
                    "cannot start a thread to connect to {address}: {error}"
                ))
            })?;
            let detached = loop {
                match receiver.try_recv() {
                    Ok(dialed) => break dialed.map_err(SourceError)?,
                    Err(flume::TryRecvError::Empty) => rt::sleep(POLL_INTERVAL).await,
                    Err(flume::TryRecvError::Disconnected) => {
                        return Err(SourceError(format!("connecting to {address} has panicked")));
                    }
                }
            };
            Ok(
                Box::new(SourceBroker::new(Transport::attach(address, detached)?))
                    as Box<dyn SourceConnection>,
            )
        })
    }
}

impl Shared {
    fn dial(&self, address: &str, config: Option<&str>) -> Result<DetachedConnection, String> {
        let at: HostPort = address.parse()?;
        let access = config.map_or_else(|| Ok(Access::default()), |path| self.access(path))?;
        let open = || {
            let mut connection = Connection::open(&at, &access, TIMEOUTS)?;
            // A listener rejects a missing password or certificate only now.
            connection.call(&requests::metadata(Some(&[]), false))?;
            Ok(connection.detach())
        };
        open().map_err(|error| {
            if let (Some(path), ClientError::Handshake { .. }) = (config, &error) {
                self.accesses
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .remove(path);
            }
            explain(&error)
        })
    }

    fn access(&self, path: &str) -> Result<Access, String> {
        let file = std::fs::metadata(path)
            .map_err(|error| format!("cannot read --source-config {path}: {error}"))?;
        if !file.is_file() || !Path::new(path).is_absolute() {
            return Err(format!(
                "--source-config {path} is not the absolute path of a regular file"
            ));
        }
        let (modified, mut accesses) = (
            file.modified().ok(),
            self.accesses.lock().unwrap_or_else(PoisonError::into_inner),
        );
        accesses.retain(|_, cached| cached.read_at.elapsed() < ACCESS_LIFETIME);
        if let Some(cached) = accesses
            .get(path)
            .filter(|cached| cached.modified == modified)
        {
            return Ok(cached.access.clone());
        }
        let access =
            Access::of_file(Path::new(path)).map_err(|ActionableError { what, todo }| {
                let what = what.replace("the --command-config file", "the file");
                format!("--source-config {path}: {what}. {}", for_file(&todo))
            })?;
        accesses.insert(
            path.to_owned(),
            CachedAccess {
                access: access.clone(),
                modified,
                read_at: Instant::now(),
            },
        );
        Ok(access)
    }
}

fn explain(error: &ClientError) -> String {
    const SECURITY: &str =
        "If the listener uses TLS or SASL, pass a client properties file with --source-config.";
    match error {
        ClientError::Handshake { trouble, .. } => format!("{error}. {}", for_file(&trouble.todo)),
        ClientError::Io(failure) => match failure.tls_error() {
            Some(trouble) => format!("{error}. {}", for_file(&trouble.todo)),
            None if failure.may_require_sasl => format!("{error}. {SECURITY}"),
            None => error.to_string(),
        },
        ClientError::Protocol { .. } => format!("{error}. {SECURITY}"),
        _ => error.to_string(),
    }
}

/// The client's advice may name flags, which `millrace mirror` applies to this cluster and not to the source.
fn for_file(advice: &str) -> &str {
    if advice.contains("--") {
        "Check the TLS and SASL settings in --source-config."
    } else {
        advice
    }
}
