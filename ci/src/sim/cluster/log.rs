//! Prints the logs of a simulated cluster.

use millrace_rt::sim::Sim;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// Prefixes each log line with the virtual time and the node.
struct LogPrefix;

impl FormatTime for LogPrefix {
    fn format_time(&self, to: &mut Writer<'_>) -> std::fmt::Result {
        let sim = Sim::handle();
        write!(
            to,
            "{:>9.3} node {}",
            sim.now().as_nanos() as f64 / 1e9,
            sim.node().0
        )
    }
}

pub fn subscriber() -> impl tracing::Subscriber + Send + Sync {
    tracing_subscriber::fmt()
        .with_timer(LogPrefix)
        .with_target(false)
        .with_max_level(LevelFilter::DEBUG)
        .finish()
}
