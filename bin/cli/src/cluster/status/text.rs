//! Prints a [`Status`] for people.

use super::assessment::{FeatureLevel, Health, NodeState, QuorumStatus, Status, list};
use super::backlog::Backlog;
use crate::group::shown;
use crate::table::table;
use millrace_plumbing::byte_size::ByteSize;
use std::io::{self, Write};

/// `--json` lists all.
const PARTITIONS_LISTED_MAX: usize = 100;

pub fn print(status: &Status, out: &mut impl Write) -> io::Result<()> {
    let health = match status.health {
        Health::Healthy => "healthy",
        Health::Degraded => "degraded",
        Health::Unknown => "unknown",
        Health::Unavailable => "unavailable",
    };
    let mut lines = vec![("status", health.to_string())];
    lines.extend(status.quorum.iter().map(|q| ("metadata", quorum(q))));
    lines.push(("version", level(status.feature_level.as_ref())));
    lines.push(("partitions", partitions(status)));
    let backlogs = status.replication.iter();
    lines.extend(backlogs.map(|of_node| ("replicating", backlog(of_node))));
    lines.extend(
        status
            .operations
            .iter()
            .map(|what| ("operation", what.clone())),
    );
    let unverified = status.unverified.iter();
    lines.extend(unverified.map(|what| ("not checked", what.clone())));
    lines.extend(status.warnings.iter().map(|what| ("warning", what.clone())));
    for (label, text) in lines {
        writeln!(out, "{label:11} {}", shown(&text))?;
    }
    writeln!(out)?;
    print_nodes(status, out)?;
    print_partitions(status, out)
}

fn quorum(quorum: &QuorumStatus) -> String {
    let controller = match quorum.controller {
        Some(node) => format!("controller {node}"),
        None => "no quorum (metadata changes need a majority, or `millrace cluster recover`)"
            .to_string(),
    };
    let observers = if quorum.observers.is_empty() {
        String::new()
    } else {
        format!("; observers {}", list(&quorum.observers))
    };
    format!("{controller}, voters {}{observers}", list(&quorum.voters))
}

/// The feature level, and whether a rollback is still possible.
fn level(level: Option<&FeatureLevel>) -> String {
    match level {
        None => "feature level 0, or none: this broker does not report one".to_string(),
        Some(FeatureLevel { current, supported }) if current < supported => format!(
            "feature level {current}: nodes can still roll back; once all run the new release, `millrace cluster upgrade` raises it to {supported} for good"
        ),
        Some(FeatureLevel { current, .. }) => {
            format!("feature level {current}, the highest that this node supports")
        }
    }
}

fn partitions(status: &Status) -> String {
    let counts = &status.partitions;
    let problems = [
        (counts.offline, "offline"),
        (counts.under_min_isr, "below min.insync.replicas"),
        (counts.under_replicated, "under-replicated"),
    ];
    let problems = problems.iter().filter(|(count, _)| *count > 0);
    let mut parts = vec![counts.total.to_string()];
    parts.extend(problems.map(|(count, what)| format!("{count} {what}")));
    if !counts.verified {
        parts.push("not verified".to_string());
    } else if parts.len() == 1 && counts.has_offline_replicas {
        parts.push("some with an offline replica".to_string());
    } else if parts.len() == 1 {
        parts.push("all with every replica in sync".to_string());
    }
    parts.join(", ")
}

fn backlog(backlog: &Backlog) -> String {
    let what = format!("{} replica(s) to node {}", backlog.replicas, backlog.node);
    let Some((left, rate)) = backlog.bytes_left.zip(backlog.bytes_per_second) else {
        return format!("{what}: size unknown");
    };
    let estimate = match backlog.seconds_left {
        _ if left == 0 => "caught up, waiting to join the ISR".to_string(),
        None => "not catching up".to_string(),
        Some(seconds @ ..120) => format!("about {seconds} s"),
        Some(seconds @ ..7_200) => format!("about {} min", seconds.div_ceil(60)),
        Some(seconds) => format!("about {:.1} h", seconds as f64 / 3_600.0),
    };
    let (left, rate) = (ByteSize(left).human(), ByteSize(rate).human());
    format!("{what}: {left} left, {rate}/s, {estimate}")
}

fn print_nodes(status: &Status, out: &mut impl Write) -> io::Result<()> {
    let rows = status.nodes.iter().map(|node| {
        let state = match node.state {
            NodeState::Online => "online",
            NodeState::Offline => "offline",
            NodeState::Unreachable => "unreachable",
        };
        vec![
            node.id.to_string(),
            shown(node.address.as_deref().unwrap_or_default()),
            state.to_string(),
            shown(&node.problems.join("; ")),
        ]
    });
    let titles = ["NODE", "ADDRESS", "STATE", "PROBLEM"];
    table(out, &titles, rows.collect())
}

fn print_partitions(status: &Status, out: &mut impl Write) -> io::Result<()> {
    let mut affected: Vec<_> = status.affected_partitions.iter().collect();
    if affected.is_empty() {
        return Ok(());
    }
    // The worst come first, because the list may be cut.
    affected.sort_by_key(|partition| (partition.leader.is_some(), partition.isr.len()));
    let listed = affected.iter().take(PARTITIONS_LISTED_MAX);
    let rows = listed.map(|partition| {
        vec![
            shown(&partition.topic),
            partition.partition.to_string(),
            list(&partition.replicas),
            shown(&list(&partition.isr)),
            partition.problems.join("; "),
        ]
    });
    writeln!(out)?;
    let titles = ["TOPIC", "PARTITION", "REPLICAS", "ISR", "PROBLEM"];
    table(out, &titles, rows.collect())?;
    match affected.len().saturating_sub(PARTITIONS_LISTED_MAX) {
        0 => Ok(()),
        more => writeln!(out, "and {more} more; --json lists all"),
    }
}
