//! The node status that `millrace cluster status` needs and Kafka's APIs do not provide.

use super::health::cannot_serve;
use crate::services::copies::set_aside_warnings;
use crate::services::metadata::Metadata;
use crate::shard::Shard;
use crate::shard::fitness_board::NodeFault;
use millrace_base::error::PartitionError;
use millrace_meta::planner::rack_violations;
use millrace_meta::unclean_election::awaited_by_recovery;
use millrace_meta::{Image, MetaError, RetentionDefaults};
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// How long a report waits for the metadata quorum and the disks together. Longer than an election of the quorum takes.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A node's own view of its health. Sent as JSON; readers ignore unknown fields and default missing ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    pub node: NodeId,
    /// The metadata quorum has just confirmed that this node's metadata is current.
    pub has_quorum: bool,
    pub is_disk_full: bool,
    /// Members whose heartbeats do not arrive.
    pub unreachable: Vec<NodeId>,
    /// Members that were started without seeds.
    pub without_seeds: Vec<NodeId>,
    /// Partitions that this node leads and cannot serve.
    pub blocked_partitions: u64,
    pub corrupt_replicas: u64,
    /// The data directories that have failed since startup.
    pub failed_data_dirs: Vec<String>,
    /// The configured data directories that startup has left unused.
    pub unused_data_dirs: Vec<String>,
    /// Replicas that are offline because a data directory has failed.
    pub offline_replicas: u64,
    /// Partitions that ACLs hide from the client. Filled in by the request handler.
    pub hidden_partitions: u64,
    /// The cluster's departures, reassignments and quorum recovery, each as a sentence.
    pub operations: Vec<String>,
    /// Rack violations and likely mistakes in the nodes' racks, each as a sentence.
    pub rack_warnings: Vec<String>,
    /// Records that this node has set aside, or cannot. Each is a sentence without its subject, the node.
    pub set_aside: Vec<String>,
    /// `None` from earlier releases.
    pub retention: Option<RetentionDefaults>,
    /// The faulty disks and links of all nodes, as far as this node knows.
    pub faults: Vec<NodeFault>,
}

fn node_list(nodes: impl Iterator<Item = NodeId>) -> String {
    Vec::from_iter(nodes.map(|node| node.to_string())).join(",")
}

fn rack_warnings(image: &Image) -> Vec<String> {
    let (mut without, mut spellings) = (Vec::new(), BTreeMap::<String, BTreeSet<&str>>::new());
    for broker in image.brokers.iter() {
        match broker.rack.as_deref().filter(|rack| !rack.is_empty()) {
            Some(rack) => {
                spellings
                    .entry(rack.trim().to_lowercase())
                    .or_default()
                    .insert(rack);
            }
            None => without.push(broker.id),
        }
    }
    let alike = spellings.values().filter(|names| names.len() > 1);
    let mut warnings: Vec<String> = alike
        .map(|names| {
            format!(
                "the racks {:?} differ only in case or spaces, and count as separate racks",
                Vec::from_iter(names)
            )
        })
        .collect();
    if !spellings.is_empty() && !without.is_empty() {
        warnings.push(format!(
            "node(s) {} have no broker.rack: their replicas may share a rack with others, and no rack violation is repaired",
            node_list(without.into_iter())
        ));
    }
    let mut violations = rack_violations(image);
    if let Some(first) = violations.next() {
        warnings.push(format!(
            "{} partition(s), such as {}, have replicas in fewer racks than they could: run `millrace cluster balance`",
            1 + violations.count(),
            image.partition_name(first)
        ));
    }
    warnings
}

fn operations(image: &Image) -> Vec<String> {
    let departures = image.operations.departures.iter();
    let mut all: Vec<String> = departures
        .map(|(node, departure)| {
            format!(
                "node {node} is {}",
                departure.state(image.summary().load(*node).replicas)
            )
        })
        .collect();
    let partitions = image
        .summary()
        .unsettled_topics()
        .flat_map(|topic| &topic.partitions);
    if let count @ 1.. = partitions.filter(|p| p.reassignment.is_some()).count() {
        let limit = image
            .operations
            .balancer
            .throttle
            .map_or("", |_| " at a limited rate");
        all.push(format!(
            "{count} partition(s) are being reassigned{limit}: see `millrace cluster moves`"
        ));
    }
    let awaited = node_list(awaited_by_recovery(image).into_iter());
    if !awaited.is_empty() {
        all.push(format!(
            "after the quorum recovery, partitions wait for node(s) {awaited}: start them, or run \
             `millrace cluster recover --stop-waiting`"
        ));
    }
    all
}

impl NodeReport {
    /// The name of the read-only broker config that carries the report.
    pub const CONFIG_NAME: &'static str = "millrace.node.report";

    /// Queries the metadata quorum and all shards.
    ///
    /// # Errors
    /// [`MetaError::Closed`] if the node is stopping.
    pub async fn collect(metadata: &Metadata) -> Result<NodeReport, MetaError> {
        let shard = metadata.shard();
        // Catching up also waits for the shards, which a stalled disk may hold up.
        let (caught_up, set_aside) = futures_lite::future::zip(
            rt::timeout(TIMEOUT, metadata.catch_up(TIMEOUT)),
            rt::timeout(TIMEOUT, set_aside_warnings(shard)),
        )
        .await;
        let has_quorum = match caught_up {
            Some(Ok(())) => true,
            None | Some(Err(MetaError::NotLeader)) => false,
            Some(Err(error)) => return Err(error),
        };
        let image = shard.image();
        let without_seeds = image.brokers.iter().filter(|broker| {
            let peer = broker.peer.as_ref();
            image.members.len() > 1 && peer.is_some_and(|peer| peer.has_seeds == Some(false))
        });
        let dirs = &shard.config.data_dirs;
        let failed = dirs.indexes().filter(|dir| dirs.failure(*dir).is_some());
        let failed = failed.map(|dir| dirs.path(dir).display().to_string());
        let unused = dirs
            .unused
            .iter()
            .map(|(path, _)| path.display().to_string());
        let mut report = NodeReport {
            failed_data_dirs: failed.collect(),
            unused_data_dirs: unused.collect(),
            node: image.node_id,
            has_quorum,
            operations: operations(&image),
            set_aside: set_aside.unwrap_or_else(|| {
                vec!["cannot list its set-aside records: the disk does not respond".to_string()]
            }),
            faults: shard.peer_board().fitness.assessment().faults.clone(),
            rack_warnings: rack_warnings(&image),
            retention: Some(RetentionDefaults::of(&image)),
            unreachable: metadata.unreachable_members(),
            without_seeds: without_seeds.map(|broker| broker.id).collect(),
            ..NodeReport::default()
        };
        for index in 0..shard.shards {
            let partial = shard.invoke_on(index, |shard| async move { shard_report(&shard) });
            let partial = partial.await.ok_or(MetaError::Closed)?;
            report.set_aside.extend(partial.set_aside);
            report.is_disk_full |= partial.is_disk_full;
            report.blocked_partitions += partial.blocked_partitions;
            report.corrupt_replicas += partial.corrupt_replicas;
            report.offline_replicas += partial.offline_replicas;
        }
        Ok(report)
    }
}

fn shard_report(shard: &Rc<Shard>) -> NodeReport {
    let partitions = shard.partitions();
    let space = partitions.disk_space();
    // A failed journal never has room, however much space is free.
    let lacks_room = space
        .rejection()
        .is_some_and(|error| error != PartitionError::DiskStalled)
        && !partitions.disk_failure().has_home_failed();
    let mut report = NodeReport {
        is_disk_full: space.room().full || lacks_room,
        offline_replicas: partitions.disk_failure().offline_partitions().len() as u64,
        ..NodeReport::default()
    };
    let held = shard.discard_gate().held();
    report.set_aside.extend(held.first().map(|(id, reason)| format!(
        "keeps {} outdated replica(s), such as {}, whose records cannot be set aside: {reason}. Make room, or save the replicas that \
         `millrace cluster moves` names and run `millrace cluster moves --delete-spares`",
        held.len(), shard.borrow_image().partition_name(*id)
    )));
    for replica in partitions.replicas() {
        // An offline replica is idle, but remains the leader if no other ISR member is alive.
        let is_elected = || {
            replica
                .assignment
                .meta()
                .is_some_and(|meta| meta.is_led_by(replica.node()))
        };
        let leads = replica.check_leader().is_ok()
            || (replica.log.status.has_disk_failed() && is_elected());
        report.blocked_partitions +=
            u64::from(leads && (cannot_serve(&replica) || space.is_stalled(replica.id)));
        report.corrupt_replicas += u64::from(replica.log.corrupt_from().is_some());
    }
    report
}
