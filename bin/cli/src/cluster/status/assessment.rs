//! Derives the status of a cluster from observations. The serialized form of [`Status`] is the output of `--json`.

use super::backlog::{Backlog, Lag};
use millrace_client::cluster::{PartitionMetadata, TopicMetadata};
use millrace_client_manage::status::{ClusterObservations, NodeContact, ObservedNode};
use millrace_common::node_warnings;
use millrace_engine::api::NodeReport;
use millrace_plumbing::byte_size::ByteSize;
use millrace_types::node_id::NodeId;
use serde::Serialize;
use std::collections::BTreeMap;

/// Topics that a warning names.
const NAMED_MAX: usize = 5;

/// From best to worst. The discriminant is the exit code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    #[default]
    Healthy = 0,
    Degraded = 3,
    Unknown = 4,
    Unavailable = 5,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Online,
    /// Fenced, or silent towards both the cluster and this client.
    Offline,
    /// Only this client is known not to reach it.
    Unreachable,
}

#[derive(Debug, Serialize)]
pub struct NodeStatus {
    pub id: i32,
    pub address: Option<String>,
    pub state: NodeState,
    pub problems: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct QuorumStatus {
    /// `None` if no majority of the voters can be reached.
    pub controller: Option<i32>,
    pub voters: Vec<i32>,
    pub observers: Vec<i32>,
}

#[derive(Debug, Serialize)]
pub struct FeatureLevel {
    pub current: i16,
    pub supported: i16,
}

#[derive(Debug, Default, Serialize)]
pub struct PartitionCounts {
    pub total: usize,
    pub offline: usize,
    pub under_min_isr: usize,
    pub under_replicated: usize,
    /// Whether these counts cover all partitions, and every node has confirmed them.
    pub verified: bool,
    /// A node reports offline replicas, which the counts may miss.
    #[serde(skip)]
    pub has_offline_replicas: bool,
}

#[derive(Debug, Serialize)]
pub struct PartitionStatus {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub problems: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
pub struct Status {
    #[serde(rename = "status")]
    pub health: Health,
    pub cluster_id: String,
    pub feature_level: Option<FeatureLevel>,
    pub quorum: Option<QuorumStatus>,
    pub nodes: Vec<NodeStatus>,
    pub partitions: PartitionCounts,
    pub affected_partitions: Vec<PartitionStatus>,
    pub replication: Vec<Backlog>,
    pub operations: Vec<String>,
    /// What could not be checked.
    pub unverified: Vec<String>,
    /// Risks that do not affect the status.
    pub warnings: Vec<String>,
}

pub fn assess(seen: &ClusterObservations) -> Status {
    let mut status = Status {
        cluster_id: seen.cluster_id.clone(),
        feature_level: seen.levels.map(|levels| FeatureLevel {
            current: levels.current,
            supported: levels.supported,
        }),
        warnings: warnings(seen),
        operations: seen
            .source
            .iter()
            .flat_map(|report| report.operations.clone())
            .collect(),
        ..Status::default()
    };
    status.add_quorum(seen);
    for (id, node) in &seen.nodes {
        status.add_node(seen, *id, node);
    }
    let mut lags = BTreeMap::new();
    for topic in &seen.topics {
        for partition in &topic.partitions {
            status.add_partition(seen, topic, partition, &mut lags);
        }
    }
    let backlogs = lags.iter().map(|(node, lags)| Backlog::of(*node, lags));
    status.replication = backlogs.collect();
    let hidden = seen.source.as_ref().map_or(0, |r| r.hidden_partitions);
    if hidden > 0 {
        let what = format!("{hidden} partition(s) of topics that this user may not describe");
        status.unverified.push(what);
    }
    status.partitions.verified = status.unverified.is_empty();
    if !status.partitions.verified {
        status.worsen(Health::Unknown);
    }
    status
}

pub fn list(nodes: &[impl ToString]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    nodes.join(",")
}

fn report_of(seen: &ClusterObservations, id: i32) -> Option<&NodeReport> {
    match &seen.nodes.get(&id)?.contact {
        NodeContact::Reached(report) => report.as_ref(),
        NodeContact::Fenced | NodeContact::Failed(_) => None,
    }
}

/// A node describes its disks best, but may not respond, and cannot tell a broken link from a dead peer.
fn faults_of(seen: &ClusterObservations, id: i32) -> Vec<String> {
    let witnesses = [id].into_iter().chain(seen.nodes.keys().copied());
    let mut accounts = witnesses
        .filter_map(|node| report_of(seen, node))
        .map(|report| {
            let faults = report.faults.iter().filter(|fault| fault.node.0 == id);
            Vec::from_iter(faults.map(|fault| fault.message.clone()))
        });
    accounts
        .find(|faults| !faults.is_empty())
        .unwrap_or_default()
}

fn state_of(seen: &ClusterObservations, id: i32) -> NodeState {
    let is_silent = |report: &NodeReport| report.unreachable.contains(&NodeId(id));
    match seen.nodes.get(&id).map(|node| &node.contact) {
        Some(NodeContact::Reached(_)) => NodeState::Online,
        Some(NodeContact::Failed(_)) if !seen.source.as_ref().is_some_and(is_silent) => {
            NodeState::Unreachable
        }
        Some(NodeContact::Failed(_) | NodeContact::Fenced) | None => NodeState::Offline,
    }
}

fn is_on_failed_disk(seen: &ClusterObservations, id: i32, topic: &str, partition: i32) -> bool {
    seen.online_replicas.get(&id).is_some_and(|online| {
        let of_topic = online.get(topic);
        of_topic.is_none_or(|of_topic| !of_topic.contains_key(&partition))
    })
}

impl Status {
    fn worsen(&mut self, health: Health) {
        self.health = self.health.max(health);
    }

    fn add_quorum(&mut self, seen: &ClusterObservations) {
        let Some(quorum) = &seen.quorum else {
            let what = "the metadata quorum, which this broker does not describe";
            self.unverified.push(what.to_string());
            return;
        };
        let is_confirmed = seen.source.as_ref().is_none_or(|report| report.has_quorum);
        let controller = (is_confirmed && quorum.leader >= 0).then_some(quorum.leader);
        if controller.is_none() {
            self.worsen(Health::Unavailable);
            let what = "leaders and ISRs, which may be stale without a metadata quorum";
            self.unverified.push(what.to_string());
        }
        self.quorum = Some(QuorumStatus {
            controller,
            voters: quorum.voters.clone(),
            observers: quorum.observers.clone(),
        });
    }

    fn add_node(&mut self, seen: &ClusterObservations, id: i32, node: &ObservedNode) {
        let state = state_of(seen, id);
        let mut problems = match &node.contact {
            NodeContact::Failed(error) => vec![error.clone()],
            NodeContact::Reached(Some(report)) => node_problems(seen, report),
            NodeContact::Reached(None) | NodeContact::Fenced => Vec::new(),
        };
        problems.extend(faults_of(seen, id));
        if state == NodeState::Unreachable {
            let what = format!("node {id}, which cannot be reached from here");
            self.unverified.push(what);
        }
        if state == NodeState::Offline || !problems.is_empty() {
            self.worsen(Health::Degraded);
        }
        if report_of(seen, id).is_some_and(|report| report.blocked_partitions > 0) {
            self.worsen(Health::Unavailable);
        }
        self.partitions.has_offline_replicas |=
            report_of(seen, id).is_some_and(|report| report.offline_replicas > 0);
        self.nodes.push(NodeStatus {
            id,
            address: node.address.as_ref().map(ToString::to_string),
            state,
            problems,
        });
    }

    fn add_partition(
        &mut self,
        seen: &ClusterObservations,
        topic: &TopicMetadata,
        partition: &PartitionMetadata,
        lags: &mut BTreeMap<i32, Vec<Option<Lag>>>,
    ) {
        let has_failed = |id: i32| is_on_failed_disk(seen, id, &topic.name, partition.index);
        let is_up = |id: &i32| state_of(seen, *id) != NodeState::Offline && !has_failed(*id);
        let is_full = |id: i32| report_of(seen, id).is_some_and(|report| report.is_disk_full);
        let PartitionMetadata { replicas, isr, .. } = partition;
        let leader = Some(partition.leader).filter(is_up);
        let in_sync = isr.iter().filter(|id| is_up(id)).count();
        let min_isr = seen.min_isr.get(&topic.name);
        let min_isr = min_isr.map(|configured| replicas.len().min(*configured));
        let is_under_min = in_sync < min_isr.unwrap_or(1);
        let is_under_replicated = in_sync < replicas.len();
        self.partitions.total += 1;
        self.partitions.offline += usize::from(leader.is_none());
        self.partitions.under_min_isr += usize::from(is_under_min);
        self.partitions.under_replicated += usize::from(is_under_replicated);

        let mut problems = Vec::new();
        match (leader, min_isr) {
            (None, _) => problems.push("no leader: reads and writes fail".to_string()),
            (Some(leader), _) if is_full(leader) => {
                problems.push("the leader's disk is full: writes fail".to_string());
            }
            (Some(_), Some(min)) if is_under_min => {
                problems.push(format!("below min.insync.replicas={min}: acks=all fails"));
            }
            (Some(_), None) if is_under_replicated => {
                let what = "min.insync.replicas of topics whose configs this user may not describe";
                if !self.unverified.iter().any(|other| other == what) {
                    self.unverified.push(what.to_string());
                }
            }
            (Some(_), _) => {}
        }
        if !problems.is_empty() {
            self.worsen(Health::Unavailable);
        }
        for &id in replicas {
            let problem = match leader {
                _ if has_failed(id) => "on a failed disk".to_string(),
                _ if !is_up(&id) => "offline".to_string(),
                _ if isr.contains(&id) => continue,
                None => "out of sync, eligible only in an unclean election".to_string(),
                Some(leader) => {
                    let lag = Lag::of(seen, &topic.name, partition.index, leader, id);
                    lags.entry(id).or_default().push(lag);
                    let state = if is_full(id) {
                        "has a full disk"
                    } else if !faults_of(seen, id).is_empty() {
                        "has a faulty disk or link"
                    } else {
                        "catching up"
                    };
                    let left = lag.map(|lag| format!(", {} left", ByteSize(lag.bytes).human()));
                    format!("{state}{}", left.unwrap_or_default())
                }
            };
            problems.push(format!("{id} {problem}"));
        }
        if problems.is_empty() {
            return;
        }
        self.worsen(Health::Degraded);
        self.affected_partitions.push(PartitionStatus {
            topic: topic.name.clone(),
            partition: partition.index,
            leader,
            replicas: replicas.clone(),
            isr: isr.clone(),
            problems,
        });
    }
}

fn node_problems(seen: &ClusterObservations, report: &NodeReport) -> Vec<String> {
    let mut problems = Vec::new();
    if !report.has_quorum {
        problems.push("cannot reach the metadata quorum".to_string());
    }
    let mut silent = report.unreachable.clone();
    silent.retain(|id| state_of(seen, id.0) != NodeState::Offline);
    if !silent.is_empty() {
        problems.push(format!("no heartbeats from {}", list(&silent)));
    }
    if report.is_disk_full {
        problems.push("disk full".to_string());
    }
    for dir in &report.failed_data_dirs {
        problems.push(format!("data directory {dir} has failed"));
    }
    if let count @ 1.. = report.offline_replicas {
        problems.push(format!("{count} offline replica(s)"));
    }
    if let count @ 1.. = report.corrupt_replicas {
        problems.push(format!("{count} corrupt replica(s): see its log. If that lasts, stop the partition's leader and run `millrace log verify` there"));
    }
    if let count @ 1.. = report.blocked_partitions {
        problems.push(format!(
            "leads {count} partition(s) that it cannot serve: see its log"
        ));
    }
    problems
}

fn warnings(seen: &ClusterObservations) -> Vec<String> {
    let reports = seen
        .nodes
        .keys()
        .filter_map(|id| Some((NodeId(*id), report_of(seen, *id)?)))
        .collect();
    let address_of = |id: NodeId| Some(seen.nodes.get(&id.0)?.address.as_ref()?.to_string());
    let mut warnings = node_warnings::list(seen.source.as_ref(), &reports, address_of);
    let earlier = seen.nodes.iter();
    let earlier = earlier.filter(|(_, node)| matches!(node.contact, NodeContact::Reached(None)));
    let earlier: Vec<i32> = earlier.map(|(id, _)| *id).collect();
    if !earlier.is_empty() {
        warnings.push(format!(
            "no disk state from node(s) {}: an earlier release, or not Millrace",
            list(&earlier)
        ));
    }
    let replicas = |topic: &TopicMetadata| topic.partitions.iter().map(|p| p.replicas.len()).min();
    // The brokers of `--advertise-cores` are one node.
    let quorum = seen.quorum.as_ref();
    let is_cluster = quorum.is_some_and(|quorum| quorum.voters.len() + quorum.observers.len() > 1);
    if let Some(topics) = named(seen, |topic| is_cluster && replicas(topic) == Some(1)) {
        warnings.push(format!(
            "replication factor 1, offline whenever one node is: {topics}"
        ));
    }
    let has_min_isr_1 = |topic: &TopicMetadata| seen.min_isr.get(&topic.name) == Some(&1);
    if let Some(topics) = named(seen, |t| replicas(t) >= Some(3) && has_min_isr_1(t)) {
        warnings.push(format!(
            "min.insync.replicas=1, so acks=all may mean a single disk: {topics}"
        ));
    }
    warnings
}

/// The names of the matching topics, if there are any.
fn named(seen: &ClusterObservations, matches: impl Fn(&TopicMetadata) -> bool) -> Option<String> {
    let topics = seen.topics.iter().filter(|topic| matches(topic));
    let names: Vec<&str> = topics.map(|topic| topic.name.as_str()).collect();
    match names.len() {
        0 => None,
        1..=NAMED_MAX => Some(names.join(", ")),
        count => Some(format!(
            "{} and {} more",
            names[..NAMED_MAX].join(", "),
            count - NAMED_MAX
        )),
    }
}
