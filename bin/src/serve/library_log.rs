//! Forwards the warnings and errors of libraries that use the `log` crate (the runtime, TLS, HTTP) to the broker's log.
//!
//! `tracing-log` would forward every line, but any client can make the TLS library warn, and debug lines may hold secrets.

use log::{Level, LevelFilter, Log, Metadata, Record, SetLoggerError};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Time between two lines from the same place in a library.
const PAUSE: Duration = Duration::from_secs(60);

struct LibraryLog {
    /// When each call site, by module and line, was last forwarded.
    forwarded: Mutex<BTreeMap<(String, Option<u32>), Instant>>,
}

/// Starts forwarding. Fails if the process has a logger already.
pub fn install() -> Result<(), SetLoggerError> {
    static LOG: LibraryLog = LibraryLog::new();
    log::set_logger(&LOG)?;
    log::set_max_level(LevelFilter::Warn);
    Ok(())
}

impl LibraryLog {
    const fn new() -> LibraryLog {
        LibraryLog {
            forwarded: Mutex::new(BTreeMap::new()),
        }
    }

    fn is_due(&self, record: &Record<'_>, now: Instant) -> bool {
        let site = (record.target().to_string(), record.line());
        let mut forwarded = self
            .forwarded
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let is_due = forwarded.get(&site).is_none_or(|at| now - *at >= PAUSE);
        if is_due {
            forwarded.insert(site, now);
        }
        is_due
    }
}

impl Log for LibraryLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= Level::Warn
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) || !self.is_due(record, Instant::now()) {
            return;
        }
        // Some messages span lines, or quote a client.
        let text = record.args().to_string();
        let words: Vec<&str> = text.split_whitespace().collect();
        let (library, line) = (record.target(), words.join(" "));
        if record.level() == Level::Error {
            tracing::error!("{library}: {line}")
        } else if library.starts_with("glommio") && line.contains("registering buffers") {
            // Reads work as well without them.
            tracing::debug!("{library}: {line}")
        } else {
            tracing::warn!("{library}: {line}")
        }
    }

    /// Lines are not buffered.
    fn flush(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_call_site_is_forwarded_once_a_minute() {
        let (log, start) = (LibraryLog::new(), Instant::now());
        let is_due = |line, seconds| {
            let now = start + Duration::from_secs(seconds);
            log.is_due(
                &Record::builder().target("tls").line(Some(line)).build(),
                now,
            )
        };
        assert!(is_due(1, 0));
        assert!(!is_due(1, 59));
        assert!(is_due(2, 59));
        assert!(is_due(1, 60));
    }
}
