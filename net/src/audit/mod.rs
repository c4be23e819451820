//! The audit log: an entry for each change, authentication and denial, from the Kafka listeners and the HTTP servers.
//!
//! Entries are `tracing` events. Every text is written as a quoted, escaped string, so a client cannot forge a field or a line.

pub(crate) mod commits;
mod window;

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use window::Window;

pub const TARGET: &str = "millrace::audit";
/// How often repeated entries are reported.
pub(crate) const FLUSH_INTERVAL: Duration = Duration::from_secs(60);

/// Of each text in an entry that any client can cause. Every topic name fits.
const UNTRUSTED_BYTES_MAX: usize = 512;
const TEXT_BYTES_MAX: usize = 8_192;

/// Shared by all shards, so that the limits do not grow with their number. Authorized produce and fetch requests never take the lock.
static WINDOW: LazyLock<Mutex<Window>> = LazyLock::new(Mutex::default);
static LOST_ENTRIES: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Applied,
    /// The change failed in a way that leaves open whether it takes effect, such as a timeout.
    NotConfirmed,
    Rejected,
    Denied,
    Authenticated,
    AuthenticationFailed,
    ExportStarted,
}

impl Outcome {
    fn message(self) -> &'static str {
        match self {
            Outcome::Applied => "change applied",
            Outcome::NotConfirmed => "change not confirmed",
            Outcome::Rejected => "change rejected",
            Outcome::Denied => "access denied",
            Outcome::Authenticated => "authenticated",
            Outcome::AuthenticationFailed => "authentication failed",
            Outcome::ExportStarted => "export started",
        }
    }

    /// Whether a client can cause the outcome without any permission.
    fn is_untrusted(self) -> bool {
        matches!(
            self,
            Outcome::Rejected | Outcome::Denied | Outcome::AuthenticationFailed
        )
    }
}

/// The fields of an entry, in the order in which they are written.
#[derive(Clone, Copy)]
pub enum Field {
    Principal,
    ClientId,
    Request,
    Mechanism,
    Operation,
    /// The type of the resource.
    Resource,
    Name,
    Change,
    Reason,
}

const FIELDS: usize = Field::Reason as usize + 1;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[must_use]
pub struct Entry<'a> {
    outcome: Outcome,
    address: IpAddr,
    fields: [Option<Cow<'a, str>>; FIELDS],
}

impl<'a> Entry<'a> {
    pub fn new(outcome: Outcome, address: IpAddr) -> Entry<'a> {
        Entry {
            outcome,
            address: address.to_canonical(),
            fields: Default::default(),
        }
    }

    /// Sets a field, unless the text is empty. The text must contain no secret.
    pub fn with(mut self, field: Field, text: impl Into<Cow<'a, str>>) -> Entry<'a> {
        let bytes_max = if self.outcome.is_untrusted() {
            UNTRUSTED_BYTES_MAX
        } else {
            TEXT_BYTES_MAX
        };
        let mut text = text.into();
        let is_split = self.outcome == Outcome::Applied && matches!(field, Field::Change);
        if text.len() > bytes_max && !is_split {
            let kept = &text[..text.floor_char_boundary(bytes_max)];
            text = format!("{kept}… ({} bytes)", text.len()).into();
        }
        self.fields[field as usize] = Some(text).filter(|text| !text.is_empty());
        self
    }

    pub fn resource(self, kind: &'a str, name: impl Into<Cow<'a, str>>) -> Entry<'a> {
        self.with(Field::Resource, kind).with(Field::Name, name)
    }

    /// Writes the entry, or counts it for the next [`flush`]. Applied changes and exports are always written.
    pub fn log(self) {
        if !is_enabled() {
            return;
        }
        let is_distinct = matches!(self.outcome, Outcome::Applied | Outcome::ExportStarted);
        if !is_distinct && !window().admit(&self) {
            return;
        }
        match self.get(Field::Change) {
            // Truncated, a padded request would hide its change.
            Some(mut rest) if self.outcome == Outcome::Applied => {
                while !rest.is_empty() {
                    let part;
                    (part, rest) = rest.split_at(rest.floor_char_boundary(TEXT_BYTES_MAX));
                    self.write(Some(part), None);
                }
            }
            change => self.write(change, None),
        }
    }

    fn get(&self, field: Field) -> Option<&str> {
        self.fields[field as usize].as_deref()
    }

    fn write(&self, change: Option<&str>, count: Option<u64>) {
        tracing::info!(
            target: TARGET,
            principal = self.get(Field::Principal),
            address = %self.address,
            client_id = self.get(Field::ClientId),
            request = self.get(Field::Request),
            mechanism = self.get(Field::Mechanism),
            operation = self.get(Field::Operation),
            resource = self.get(Field::Resource),
            name = self.get(Field::Name),
            change,
            reason = self.get(Field::Reason),
            count,
            "{}",
            self.outcome.message()
        );
    }
}

/// Counts an entry that the log's output did not take.
pub fn count_lost_entry() {
    LOST_ENTRIES.fetch_add(1, Ordering::Relaxed);
}

/// The entries that were lost since startup.
pub fn lost_entries() -> u64 {
    LOST_ENTRIES.load(Ordering::Relaxed)
}

pub(crate) fn is_enabled() -> bool {
    tracing::enabled!(target: TARGET, tracing::Level::INFO)
}

fn window() -> MutexGuard<'static, Window> {
    WINDOW.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes the counts of the entries that were not written since the last flush.
pub fn flush() {
    if !is_enabled() {
        return;
    }
    let ended = std::mem::take(&mut *window());
    for (entry, count) in ended.repeats() {
        entry.write(entry.get(Field::Change), Some(count));
    }
    for (client, count) in ended.overflows() {
        tracing::info!(
            target: TARGET,
            principal = client.and_then(|(_, principal)| principal.as_deref()),
            address = client.map(|(address, _)| tracing::field::display(address)),
            count,
            "further failures and denials"
        );
    }
}
