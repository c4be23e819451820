//! Captures the logs of a simulated cluster for a test.

use std::io;
use std::sync::{Arc, Mutex};

#[derive(Clone, Default)]
struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl io::Write for CapturedLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs `test`, and returns its result with the warnings that it logged.
pub fn with_warnings<T>(test: impl FnOnce() -> T) -> (T, String) {
    with_log(tracing::Level::WARN, test)
}

/// Like [`with_warnings`], down to `level`.
pub fn with_log<T>(level: tracing::Level, test: impl FnOnce() -> T) -> (T, String) {
    // With a single dispatcher, tracing lets a thread that has none disable a call site for all.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let log = CapturedLog::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(level)
        .with_writer(move || writer.clone());
    let result = tracing::subscriber::with_default(subscriber.finish(), test);
    let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    (result, text)
}
