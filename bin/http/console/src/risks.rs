//! What endangers the cluster's data or availability, most urgent first, each with what to do about it.

use super::availability::{Availability, Fault};
use super::caller::{CLUSTER, Caller};
use super::{groups, mirror, tier, unsupported_clients};
use Severity::{Critical, Warning};
use futures_util::future::join_all;
use millrace_common::node_warnings;
use millrace_engine::api::NodeReport;
use millrace_http_monitor::groups::{GetGroups, GroupLag};
use millrace_http_monitor::replicas::GetTopicTotals;
use millrace_http_monitor::status::{GetReport, GetStatus, NodeStatus};
use millrace_http_server::error::{ApiResult, respond};
use millrace_meta::access::Operation;
use millrace_net::UnsupportedClient;
use millrace_plumbing::byte_size::ByteSize;
use millrace_plumbing::time::time_text;
use millrace_plumbing::time::wall_ms;
use millrace_types::node_id::NodeId;
use serde::Serialize;
use serde_json::json;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

const GROUPS_NAMED_MAX: usize = 20;
const PARTITIONS_NAMED_MAX: usize = 20;
const CLIENTS_NAMED_MAX: usize = 5;
/// How long a client counts as a risk after its latest attempt.
const CLIENT_NOTICE_MS: i64 = 3_600_000;
const CERTIFICATE_NOTICE_SECONDS: i64 = 14 * 86_400;
const DISK_NOTICE_SECONDS: u64 = 4 * 3_600;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Severity {
    /// Clients fail, or data is corrupt or lost.
    Critical,
    Warning,
}

#[derive(Serialize)]
struct NamedPartition {
    topic: String,
    partition: i32,
}

#[derive(Serialize)]
struct Risk {
    severity: Severity,
    kind: &'static str,
    node: Option<NodeId>,
    group: Option<String>,
    /// When the node went offline, if that is known.
    since_ms: Option<i64>,
    summary: String,
    advice: String,
    partition_count: usize,
    /// The first of those that the user may describe.
    partitions: Vec<NamedPartition>,
}

impl Risk {
    fn new(severity: Severity, kind: &'static str, summary: String, advice: &str) -> Risk {
        Risk {
            severity,
            kind,
            node: None,
            group: None,
            since_ms: None,
            summary,
            advice: advice.to_owned(),
            partition_count: 0,
            partitions: Vec::new(),
        }
    }

    fn of_node(
        severity: Severity,
        kind: &'static str,
        node: NodeId,
        state: &str,
        advice: &str,
    ) -> Risk {
        let summary = format!("Node {node} {state}");
        Risk {
            node: Some(node),
            ..Risk::new(severity, kind, summary, advice)
        }
    }
}

/// Partitions with the same fault, and the nodes that they depend on.
#[derive(Default)]
struct Affected {
    count: usize,
    named: Vec<NamedPartition>,
    nodes: BTreeSet<NodeId>,
}

impl Affected {
    fn add<'a>(
        &mut self,
        caller: &Caller,
        topic: &str,
        partition: i32,
        nodes: impl IntoIterator<Item = &'a NodeId>,
    ) {
        self.count += 1;
        self.nodes.extend(nodes);
        if self.named.len() < PARTITIONS_NAMED_MAX && caller.sees_topic(topic) {
            self.named.push(NamedPartition {
                topic: topic.to_owned(),
                partition,
            });
        }
    }

    /// `NODES` in the advice stands for the nodes.
    fn risk(
        self,
        severity: Severity,
        kind: &'static str,
        state: &str,
        advice: &str,
    ) -> Option<Risk> {
        let nodes = Vec::from_iter(self.nodes.iter().map(NodeId::to_string)).join(", ");
        let nodes = format!(
            "{} {nodes}",
            if self.nodes.len() == 1 {
                "node"
            } else {
                "nodes"
            }
        );
        let summary = format!(
            "{} {} {state}",
            self.count,
            if self.count == 1 {
                "partition is"
            } else {
                "partitions are"
            }
        );
        let advice = advice.replace("NODES", &nodes);
        (self.count > 0).then_some(Risk {
            partition_count: self.count,
            partitions: self.named,
            ..Risk::new(severity, kind, summary, &advice)
        })
    }
}

fn node_risks(node: NodeId, status: &NodeStatus, risks: &mut Vec<Risk>) {
    let mut add = |severity, kind, state: &str, advice: &str| {
        risks.push(Risk::of_node(severity, kind, node, state, advice))
    };
    if status.isolated {
        let advice = "Start the other nodes, or repair the network. Until then no leader can be elected, and this node's metadata may be \
            stale. If a majority is lost for good, see `millrace cluster recover`.";
        add(
            Critical,
            "no_quorum",
            "cannot reach a majority of the metadata quorum",
            advice,
        );
    }
    let free_space = "Lower `retention.ms` or `retention.bytes` of the largest topics, delete topics, or add a disk or a node.";
    let is_short = status
        .disk_free_bytes
        .zip(status.disk_reserved_bytes)
        .filter(|(free, reserved)| free / 2 < *reserved);
    if status.disk_full {
        add(
            Critical,
            "disk_full",
            "has a full disk and rejects produce requests",
            free_space,
        );
    } else if let Some(seconds @ ..DISK_NOTICE_SECONDS) = status.disk_full_in_seconds {
        add(
            Warning,
            "disk_filling",
            &format!(
                "fills its disk in {} min at the recent rate",
                seconds.div_ceil(60)
            ),
            free_space,
        );
    } else if let Some((free, _)) = is_short {
        add(
            Warning,
            "disk_filling",
            &format!("has only {} of disk space left", ByteSize(free).human()),
            free_space,
        );
    }
    for (path, reason) in &status.failed_data_dirs {
        let advice = "Check the disk, its mount and `dmesg`, then restart the node. With a new disk, add `--replace-lost-disk` once.";
        add(
            Critical,
            "data_dir_failed",
            &format!("has lost the data directory {path}: {reason}"),
            advice,
        );
    }
    for fault in &status.faults {
        let advice = "Other replicas take over where they can. Repair the fault before you stop another node.";
        add(
            Warning,
            "node_unfit",
            &format!("reports that {}", fault.message),
            advice,
        );
    }
    let stalled = status.shards.iter().filter(|shard| shard.stalled);
    let stalled = Vec::from_iter(stalled.map(|shard| shard.shard.to_string()));
    if !stalled.is_empty() {
        let advice = "Look for other processes on the shard's core, CPU throttling, swapping, and disk errors in `dmesg`.";
        let noun = if stalled.len() == 1 {
            "shard"
        } else {
            "shards"
        };
        add(
            Critical,
            "shard_stalled",
            &format!("gets no response from {noun} {}", stalled.join(", ")),
            advice,
        );
    }
    for resource in &status.missing {
        add(
            Critical,
            "resource_shortage",
            &format!("is waiting for {resource}"),
            "`millrace check` on that machine shows the limit to raise.",
        );
    }
    if status.corrupt_blocks > 0 {
        let advice = "The node's log names the files. Check the disk. A replica recovers from its leader; otherwise stop the node and run \
            `millrace log repair`.";
        add(
            Warning,
            "corrupt_blocks",
            &format!(
                "has found {} corrupt block(s) since its startup",
                status.corrupt_blocks
            ),
            advice,
        );
    }
    for limit in &status.limits {
        add(
            Warning,
            "limit_reached",
            &format!("has hit the limit {limit} within the last minute"),
            "The node's log says which setting to change.",
        );
    }
    for (listener, expiry) in &status.certificate_expiry {
        let (severity, verb) = match expiry - wall_ms() / 1_000 {
            ..=0 => (Critical, "expired"),
            1..CERTIFICATE_NOTICE_SECONDS => (Warning, "expires"),
            _ => continue,
        };
        let state = format!(
            "has a certificate for {listener} that {verb} at {}",
            time_text(expiry * 1_000)
        );
        add(
            severity,
            "certificate_expiry",
            &state,
            "Replace the certificate file. The node reloads it without a restart.",
        );
    }
}

fn group_risks(mut groups: Vec<(NodeId, GroupLag)>, risks: &mut Vec<Risk>) {
    const KIND: &str = "records_deleted_unread";
    let advice = "Raise the topic's retention, or add consumers. Reset the offsets of a stopped group, or delete an abandoned one.";
    groups.retain(|(_, group)| group.deleted_unread() > Some(0));
    groups.sort_by_key(|(_, group)| Reverse((group.members > 0, group.deleted_unread())));
    for (_, group) in groups.iter().take(GROUPS_NAMED_MAX) {
        let count = group.deleted_unread().unwrap_or(0);
        let summary = format!(
            "At least {count} record(s) were deleted before group {} had consumed them",
            group.name
        );
        risks.push(Risk {
            group: Some(group.name.clone()),
            ..Risk::new(Critical, KIND, summary, advice)
        });
    }
    if let more @ 1.. = groups.len().saturating_sub(GROUPS_NAMED_MAX) {
        risks.push(Risk::new(
            Critical,
            KIND,
            format!("{more} more group(s) have missed deleted records"),
            advice,
        ));
    }
}

/// `clients` has the most recent first.
fn client_risks(mut clients: Vec<UnsupportedClient>, risks: &mut Vec<Risk>) {
    const KIND: &str = "client_unsupported";
    let oldest_ms = wall_ms() - CLIENT_NOTICE_MS;
    clients.retain(|client| client.last_seen_ms >= oldest_ms);
    for client in clients.iter().take(CLIENTS_NAMED_MAX) {
        let summary = format!(
            "Client {:?} at {} is disconnected because it sends version {} of {}, which is too {}",
            client.client_id,
            client.address,
            client.version,
            client.request,
            if client.is_too_old() { "old" } else { "new" }
        );
        risks.push(Risk::new(Warning, KIND, summary, client.remedy()));
    }
    if let more @ 1.. = clients.len().saturating_sub(CLIENTS_NAMED_MAX) {
        let summary = format!("{more} more client(s) are disconnected for their protocol version");
        risks.push(Risk::new(
            Warning,
            KIND,
            summary,
            "The Connections screen lists them.",
        ));
    }
}

/// The warnings of `millrace cluster status`.
fn configuration_risks(
    caller: &Caller,
    mut reports: BTreeMap<NodeId, NodeReport>,
    risks: &mut Vec<Risk>,
) {
    let (image, [mut unreplicated, mut single_ack]) = (&caller.image, <[Affected; 2]>::default());
    for topic in image.topics().filter(|_| image.brokers.len() > 1) {
        for (meta, index) in topic.partitions.iter().zip(0..) {
            match (meta.original().len(), topic.min_isr(meta)) {
                (1, _) => unreplicated.add(caller, &topic.name, index, []),
                (3.., 1) => single_ack.add(caller, &topic.name, index, []),
                _ => {}
            }
        }
    }
    let advice = "A failed disk loses these records. Change the replication factor on the topic's Partitions tab.";
    risks.extend(unreplicated.risk(
        Warning,
        "partitions_unreplicated",
        "on only one node",
        advice,
    ));
    let advice = "An acknowledged record may be on only one disk. Set `min.insync.replicas=2`.";
    risks.extend(single_ack.risk(
        Warning,
        "min_insync_replicas",
        "set to min.insync.replicas=1",
        advice,
    ));
    // These sentences name partitions.
    if !image.topics().all(|topic| caller.sees_topic(&topic.name)) {
        for report in reports.values_mut() {
            report
                .rack_warnings
                .fill("a rack warning needs Describe on all topics".to_owned());
            report.set_aside.fill(
                "has a warning on set-aside records, which needs Describe on all topics".to_owned(),
            );
        }
    }
    let by_node = reports
        .iter()
        .map(|(node, report)| (*node, report))
        .collect();
    for warning in node_warnings::list(reports.get(&image.node_id), &by_node, |_| None) {
        risks.push(Risk::new(
            Warning,
            "configuration",
            "A node's configuration or storage needs attention".to_owned(),
            &warning,
        ));
    }
}

pub async fn list(caller: Caller) -> ApiResult {
    caller.require(Operation::Describe, CLUSTER)?;
    let (monitor, image, mut risks) = (&caller.monitor, &caller.image, Vec::new());
    let ((groups, mut warnings), reports, statuses, faults) = tokio::join!(
        groups::visible(&caller, GetGroups::default()),
        monitor.call_all(image, GetReport {}),
        monitor.call_all(image, GetStatus {}),
        monitor.call_all(image, GetTopicTotals { only_faulty: true })
    );
    let availability = Availability::new(image, &statuses.by_node);
    let is_online = |node: &NodeId| availability.is_online(*node);
    let [
        mut offline,
        mut below_minimum,
        mut under_replicated,
        mut blocked,
        mut corrupt,
    ] = <[Affected; 5]>::default();
    let mut has_candidate = false;
    let mut topics = Vec::from_iter(image.topics());
    topics.sort_by_key(|topic| topic.internal);
    for topic in topics {
        for (meta, index) in topic.partitions.iter().zip(0..) {
            let missing = meta
                .original()
                .iter()
                .filter(|node| !meta.isr.contains(node) || !is_online(node));
            let affected = match availability.fault(topic, meta) {
                Some(Fault::Offline) => {
                    has_candidate |= meta.replicas.iter().any(is_online);
                    &mut offline
                }
                Some(Fault::BelowMinimum) => &mut below_minimum,
                Some(Fault::UnderReplicated) => &mut under_replicated,
                None => continue,
            };
            affected.add(&caller, &topic.name, index, missing);
        }
    }
    for (node, topics) in &faults.by_node {
        for (topic, totals) in topics {
            totals
                .blocked
                .iter()
                .for_each(|index| blocked.add(&caller, topic, *index, [node]));
            totals
                .corrupt
                .iter()
                .for_each(|index| corrupt.add(&caller, topic, *index, [node]));
        }
    }
    let behind: Vec<NodeId> = below_minimum
        .nodes
        .union(&under_replicated.nodes)
        .copied()
        .filter(|node| statuses.by_node.contains_key(node))
        .collect();
    let mut advice = "Clients can neither produce nor consume. Start NODES.".to_owned();
    if has_candidate {
        advice +=
            " `millrace partition elect --unclean` elects another replica, which can lose records.";
    }
    risks.extend(offline.risk(Critical, "partitions_offline", "offline", &advice));
    let advice = "The leader waits for offline ISR members, or has a failed disk or a corrupt log. See the log of NODES.";
    risks.extend(blocked.risk(
        Critical,
        "partitions_blocked",
        "led by a replica that cannot serve",
        advice,
    ));
    let advice = "Producers with `acks=all` are rejected. Start NODES, or wait for the replicas there to catch up.";
    risks.extend(below_minimum.risk(
        Critical,
        "partitions_below_minimum",
        "below min.insync.replicas",
        advice,
    ));
    let advice = "Check the disks of NODES. A replica recovers from its leader; otherwise stop the node and run `millrace log repair`.";
    risks.extend(corrupt.risk(Critical, "replicas_corrupt", "corrupt on a replica", advice));
    for node in image.brokers.iter().map(|broker| broker.id) {
        if !is_online(&node) {
            let advice = availability.advice(node);
            risks.push(Risk {
                since_ms: monitor.offline_since_ms(image, node),
                ..Risk::of_node(Warning, "node_offline", node, "is offline", &advice)
            });
        } else if let Some(why) = statuses.failures.get(&node).or(faults.failures.get(&node)) {
            risks.push(Risk::of_node(
                Warning,
                "node_unresponsive",
                node,
                &format!("has not reported its state ({why})"),
                "Check the node's log and `/health`.",
            ));
        }
    }
    let advice =
        "Do not stop another node. Start NODES, or wait for the replicas there to catch up.";
    risks.extend(under_replicated.risk(
        Warning,
        "partitions_under_replicated",
        "under-replicated",
        advice,
    ));
    statuses
        .by_node
        .iter()
        .for_each(|(node, status)| node_risks(*node, status, &mut risks));
    for (node, problem) in tier::problems(&caller, &statuses.by_node).await {
        let advice = "`millrace tier status` lists all problems. Records stay on disk until they are uploaded, so watch the free space.";
        let state = format!("has a problem with tiered storage: {problem}");
        risks.push(Risk::of_node(
            Warning,
            "tiered_storage",
            node,
            &state,
            advice,
        ));
    }
    let ((problems, of_mirrors), (clients, of_clients)) = tokio::join!(
        mirror::problems(&caller, &statuses.by_node),
        unsupported_clients::collect(&caller, &statuses.by_node)
    );
    warnings.extend(of_mirrors.into_iter().chain(of_clients));
    for summary in problems {
        let advice = "`millrace mirror status` lists all problems. A failover would lose the records that are not copied.";
        risks.push(Risk::new(Warning, "mirroring", summary, advice));
    }
    client_risks(clients, &mut risks);
    let backlogs: Vec<_> = behind
        .iter()
        .map(|node| monitor.bytes_to_replicate(image, *node))
        .collect();
    for (backlog, node) in join_all(backlogs).await.into_iter().zip(behind) {
        let left = backlog.map_or_else(
            |why| why.0,
            |bytes| format!("{} left to replicate", ByteSize(bytes).human()),
        );
        risks.push(Risk::of_node(
            Warning,
            "node_catching_up",
            node,
            &format!("is catching up: {left}"),
            "`millrace cluster status` estimates the time left.",
        ));
    }
    warnings.extend(reports.warnings());
    group_risks(groups, &mut risks);
    configuration_risks(&caller, reports.by_node, &mut risks);
    risks.sort_by_key(|risk| (risk.severity, risk.kind != "no_quorum"));
    Ok(respond(
        json!({"risks": risks, "warnings": BTreeSet::from_iter(warnings)}),
    ))
}
