//! Finds an open transaction that hides a part of an offset range from a `read_committed` consumer.

use millrace_client::{Cluster, IsolationLevel};
use millrace_common::command::interrupt;
use millrace_common::failure::Failure;
use millrace_common::position::{Logs, TopicRange};
use std::time::{Duration, Instant};

/// How long a command waits for the transactions in its range to end.
pub(crate) const WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Describes why the committed records of `range` cannot all be read now. A range without an end has no such obstacle.
pub(crate) fn obstacle(
    cluster: &mut Cluster,
    range: &TopicRange,
) -> Result<Option<String>, Failure> {
    let unread =
        |(partition, start): (&i32, &i64)| (*start < range.end(*partition)).then_some(*partition);
    let partitions = Vec::from_iter(range.starts.iter().filter_map(unread));
    if range.ends.is_none() || partitions.is_empty() {
        return Ok(None);
    }
    let topic = &range.topic;
    let stable = Logs::look_up(cluster, topic, &partitions, IsolationLevel::Committed)?.ends;
    let Some((partition, offset)) = stable
        .into_iter()
        .find(|(partition, offset)| *offset < range.end(*partition))
    else {
        return Ok(None);
    };
    let end =
        Logs::look_up(cluster, topic, &[partition], IsolationLevel::Uncommitted)?.ends[&partition];
    Ok(Some(if offset < end {
        format!(
            "{topic}-{partition} has an open transaction, which hides the records from offset {offset} on"
        )
    } else {
        format!("{topic}-{partition} has been truncated to offset {end}")
    }))
}

pub(crate) fn failure(obstacle: String) -> Failure {
    Failure::new(obstacle).with_advice(
        "Try again later, or end before that offset with --to. `millrace txn list` shows the open transactions.",
    )
}

/// Waits until no open transaction hides a part of `range`.
pub fn wait_for_transactions(cluster: &mut Cluster, range: &TopicRange) -> Result<(), Failure> {
    let began = Instant::now();
    while let Some(obstacle) = obstacle(cluster, range)? {
        if began.elapsed() >= WAIT || interrupt::requested() {
            return Err(failure(obstacle));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
