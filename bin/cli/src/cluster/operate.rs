//! What the commands for cluster operations share: their requests, and the progress that they show while they wait.

use millrace_client::{ClientError, Cluster};
use millrace_client_manage::operations;
use millrace_common::command::interrupt;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_engine::api::{ClusterProgress, ClusterRequest, ClusterResponse};
use millrace_plumbing::byte_size::ByteSize;
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest time between two progress lines, unless what the operation waits for has changed.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// The most lines about what an operation waits for.
pub const WAITING_LINES_MAX: usize = 10;

/// `what` says what failed, in an error message.
pub fn request(
    cluster: &mut Cluster,
    what: &str,
    request: &ClusterRequest,
) -> Result<ClusterResponse, Failure> {
    operations::manage(cluster, what, request).map_err(rejected)
}

/// Shows the broker's message, which names the cause and the remedy, without Kafka's error code.
pub fn rejected(error: ClientError) -> Failure {
    let is_denied = error.code() == Some(ErrorCode::ClusterAuthorizationFailed);
    match error {
        ClientError::Broker {
            what,
            message: Some(message),
            ..
        } if !is_denied => Failure::new(what).with_advice(message),
        other => other.into(),
    }
}

pub fn progress(cluster: &mut Cluster) -> Result<ClusterProgress, Failure> {
    progress_for(cluster, "cannot get the progress of cluster operations")
}

/// `what` says what failed, in an error message.
pub fn progress_for(cluster: &mut Cluster, what: &str) -> Result<ClusterProgress, Failure> {
    // Learns the other brokers, in case the bootstrap broker is the one that leaves.
    cluster.retry(|cluster| cluster.metadata(Some(&[]), false))?;
    match request(cluster, what, &ClusterRequest::Progress)? {
        ClusterResponse::Progress(progress) => Ok(*progress),
        other => Err(unexpected(&other)),
    }
}

pub fn unexpected(response: &ClusterResponse) -> Failure {
    Failure::new(format!(
        "the broker sent an unexpected response: {response:?}"
    ))
}

pub fn node_list(nodes: &[impl ToString]) -> String {
    nodes
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(",")
}

pub fn without_room_text(nodes: &[NodeId]) -> String {
    format!(
        "Node(s) {} lack the disk space for their share of the replicas: the balancer keeps a tenth of a node's disks free, at most 20 GiB. \
         Add space, then run `millrace cluster balance`.",
        node_list(nodes)
    )
}

/// The state of an operation that has not ended.
pub struct Pending {
    pub summary: String,
    pub bytes_left: u64,
    /// Subjects with the reason why each makes no progress.
    pub waiting: Vec<(String, String)>,
}

/// Prints progress until `poll` returns `None`. Each poll has its own deadline. `how_to_cancel` is the command that ends the operation.
///
/// # Errors
/// Those of `poll`, and Ctrl-C, so that a script does not continue.
pub fn watch(
    cluster: &mut Cluster,
    output: Output,
    how_to_cancel: &str,
    mut poll: impl FnMut(&mut Cluster) -> Result<Option<Pending>, Failure>,
) -> Result<(), Failure> {
    interrupt::install();
    let mut rate = Rate::default();
    let (mut printed_at, mut printed_waiting) = (None::<Instant>, Vec::new());
    while !interrupt::requested() {
        cluster.restart_deadline();
        let Some(mut pending) = poll(cluster)? else {
            return Ok(());
        };
        let estimate = rate.estimate(pending.bytes_left, Instant::now());
        let more = pending.waiting.len().saturating_sub(WAITING_LINES_MAX);
        pending.waiting.truncate(WAITING_LINES_MAX);
        if printed_at.is_none() {
            output.note(&format!(
                "Ctrl-C stops only the progress display; `{how_to_cancel}` cancels."
            ))?;
        }
        let is_new = pending.waiting != printed_waiting;
        if is_new || printed_at.is_none_or(|at| at.elapsed() >= LINE_INTERVAL) {
            printed_at = Some(Instant::now());
            output.note(&format!("{}{estimate}", pending.summary))?;
        }
        if is_new {
            for (subject, reason) in &pending.waiting {
                output.note(&format!("waiting  {subject}  {reason}"))?;
            }
            if more > 0 {
                output.note(&format!(
                    "waiting  and {more} more; `millrace cluster moves` lists them"
                ))?;
            }
            printed_waiting = pending.waiting;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(
        Failure::new("interrupted: the operation continues in the cluster").with_advice(format!(
            "`millrace cluster moves` shows its progress, and `{how_to_cancel}` cancels it."
        )),
    )
}

/// The rate at which the bytes left have decreased recently.
#[derive(Default)]
struct Rate {
    last: Option<(u64, Instant)>,
    /// Bytes and seconds, both decaying with each sample.
    recent: (f64, f64),
}

impl Rate {
    /// The bytes left, the rate and the time left, as the end of a progress line.
    fn estimate(&mut self, bytes_left: u64, now: Instant) -> String {
        const DECAY: f64 = 0.95;
        if let Some((before, at)) = self.last.replace((bytes_left, now)) {
            let (bytes, seconds) = self.recent;
            self.recent = (
                bytes * DECAY + before.saturating_sub(bytes_left) as f64,
                seconds * DECAY + (now - at).as_secs_f64(),
            );
        }
        let rate = self.recent.0 / self.recent.1.max(f64::MIN_POSITIVE);
        let left = ByteSize(bytes_left).human();
        match bytes_left {
            0 => String::new(),
            _ if rate < 1.0 => format!(", {left} left"),
            _ => format!(
                ", {left} left, {}/s, about {}",
                ByteSize(rate as u64).human(),
                time_text((bytes_left as f64 / rate).ceil() as u64)
            ),
        }
    }
}

pub fn time_text(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} minutes", seconds / 60),
        _ => format!("{} hours", seconds / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_left_follows_from_the_recent_rate() {
        let (mut rate, start) = (Rate::default(), Instant::now());
        assert_eq!(rate.estimate(601 << 20, start), ", 601.0 MiB left");
        let later = start + Duration::from_secs(1);
        assert_eq!(
            rate.estimate(600 << 20, later),
            ", 600.0 MiB left, 1.0 MiB/s, about 10 minutes"
        );
        assert_eq!(rate.estimate(0, later + Duration::from_secs(1)), "");
    }
}
