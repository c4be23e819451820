//! Collects the observations for `millrace cluster status`.
//!
//! Metadata alone can be stale, so every broker that it lists as live is contacted, and the metadata is read from a node that
//! has the quorum if there is one.

use millrace_client::cluster::{Cluster, TopicMetadata};
use millrace_client::description::{self, QuorumInfo};
use millrace_client::dial::Timeouts;
use millrace_client::error::ClientError;
use millrace_client::feature_level::{self, FeatureLevels};
use millrace_engine::api::NodeReport;
use millrace_plumbing::host_port::HostPort;
use millrace_types::core_ids::node_of_core;
use millrace_wire::config_codes::resource;
use millrace_wire::describe_cluster::DescribeClusterRequest;
use millrace_wire::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use millrace_wire::describe_log_dirs::DescribeLogDirsRequest;
use millrace_wire::{ErrorCode, Str};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A node takes two seconds to report that it has no quorum.
const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(3),
    answer: Duration::from_secs(6),
};
/// The sizes only serve an estimate, which is not worth waiting for a stalled disk.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENT_NODES_MAX: usize = 64;
const TOPICS_PER_REQUEST: usize = 1_000;
/// The time between the two measurements of replica sizes.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant)] // Nearly all nodes have a report, so a box saves nothing.
pub enum NodeContact {
    Fenced,
    /// With the error.
    Failed(String),
    /// Earlier releases and other brokers have no report.
    Reached(Option<NodeReport>),
}

#[derive(Clone, Debug)]
pub struct ObservedNode {
    /// Earlier releases do not list the addresses of fenced nodes.
    pub address: Option<HostPort>,
    pub contact: NodeContact,
}

/// The bytes of a node's replicas, by topic and partition.
pub type ReplicaSizes = BTreeMap<String, BTreeMap<i32, u64>>;

/// Two measurements of a node's replicas.
#[derive(Debug)]
pub struct ReplicaSizeSamples {
    pub before: ReplicaSizes,
    pub after: ReplicaSizes,
    pub elapsed: Duration,
}

#[derive(Debug, Default)]
pub struct ClusterObservations {
    pub cluster_id: String,
    pub levels: Option<FeatureLevels>,
    pub quorum: Option<QuorumInfo>,
    /// The report of the node that the metadata is from.
    pub source: Option<NodeReport>,
    pub nodes: BTreeMap<i32, ObservedNode>,
    pub topics: Vec<TopicMetadata>,
    /// `min.insync.replicas` of the replicated topics whose configs may be read.
    pub min_isr: BTreeMap<String, usize>,
    /// For the nodes that send or receive a backlog.
    pub sizes: BTreeMap<i32, ReplicaSizeSamples>,
    /// For the nodes that report offline replicas: the replicas in their working data directories.
    pub online_replicas: BTreeMap<i32, ReplicaSizes>,
}

pub fn observe(mut cluster: Cluster) -> Result<ClusterObservations, ClientError> {
    cluster.set_timeouts(TIMEOUTS);
    let mut source = node_report(&mut cluster)?;
    let mut contacts = BTreeMap::new();
    if let Some(report) = &source {
        contacts.insert(report.node.0, NodeContact::Reached(source.clone()));
    }
    let mut nodes = contact_nodes(&mut cluster, &mut contacts)?;
    if source.as_ref().is_some_and(|report| !report.has_quorum) {
        let with_quorum = nodes.values().find_map(|node| match &node.contact {
            NodeContact::Reached(Some(report)) if report.has_quorum => {
                Some((node.address.clone()?, report.clone()))
            }
            NodeContact::Reached(_) | NodeContact::Fenced | NodeContact::Failed(_) => None,
        });
        if let Some((address, report)) = with_quorum {
            (cluster, source) = (cluster.via(&address), Some(report));
            nodes = contact_nodes(&mut cluster, &mut contacts)?;
        }
    }
    let described = description::describe(&mut cluster)?;
    let topics = cluster.topics(None)?.into_iter();
    let topics = topics.collect::<Result<Vec<TopicMetadata>, _>>()?;
    let mut seen = ClusterObservations {
        cluster_id: described.cluster_id,
        levels: feature_level::describe(&mut cluster)?,
        quorum: described.quorum,
        source,
        min_isr: min_isr(&mut cluster, &topics)?,
        sizes: sample_sizes(&cluster, &nodes, &topics),
        online_replicas: online_replicas(&cluster, &nodes),
        nodes,
        topics,
    };
    fold_cores(&mut seen);
    add_unlisted_nodes(
        &mut seen.nodes,
        seen.source.as_ref(),
        seen.quorum.as_ref(),
        &seen.topics,
    );
    Ok(seen)
}

/// Replaces the brokers of `--advertise-cores` in a cluster by their nodes, which fail and catch up as a whole.
fn fold_cores(seen: &mut ClusterObservations) {
    let members: Vec<i32> = seen
        .quorum
        .iter()
        .flat_map(|q| q.voters.iter().chain(&q.observers))
        .copied()
        .collect();
    let node_of = |id: i32| {
        let may_be_core = members.len() > 1 && !members.contains(&id);
        let node = node_of_core(id).filter(|node| may_be_core && members.contains(node));
        node.unwrap_or(id)
    };
    for partition in seen
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
    {
        let ids = partition.replicas.iter_mut().chain(&mut partition.isr);
        ids.chain([&mut partition.leader])
            .for_each(|id| *id = node_of(*id));
    }
    for (id, node) in std::mem::take(&mut seen.nodes) {
        seen.nodes.entry(node_of(id)).or_insert(node);
    }
    let merge = |all: &mut ReplicaSizes, of_core: ReplicaSizes| {
        of_core
            .into_iter()
            .for_each(|(topic, sizes)| all.entry(topic).or_default().extend(sizes));
    };
    for (id, sizes) in std::mem::take(&mut seen.online_replicas) {
        merge(seen.online_replicas.entry(node_of(id)).or_default(), sizes);
    }
    for (id, samples) in std::mem::take(&mut seen.sizes) {
        if let Some(all) = seen.sizes.get_mut(&node_of(id)) {
            merge(&mut all.before, samples.before);
            merge(&mut all.after, samples.after);
        } else {
            seen.sizes.insert(node_of(id), samples);
        }
    }
}

fn node_report(cluster: &mut Cluster) -> Result<Option<NodeReport>, ClientError> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: resource::BROKER,
            resource_name: Str::default(),
            configuration_keys: Some(vec![Str::from_static(NodeReport::CONFIG_NAME)]),
        }],
        ..Default::default()
    };
    let Some(result) = cluster.call_any(&request)?.results.into_iter().next() else {
        return Ok(None);
    };
    // A broker without the report takes this for an ordinary config, which needs another permission.
    if result.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
        return Ok(None);
    }
    let what = || "the node's report".to_string();
    ClientError::check(what, result.error_code, result.error_message.as_deref())?;
    let json = result.configs.into_iter().find_map(|config| config.value);
    let report = json.map(|json| serde_json::from_str(&json)).transpose();
    report.map_err(|error| {
        let code = ErrorCode::UnknownServerError.code();
        ClientError::broker(what(), code, Some(&error.to_string()))
    })
}

/// Lists the brokers, and contacts the unfenced ones that are not in `contacts` yet.
fn contact_nodes(
    cluster: &mut Cluster,
    contacts: &mut BTreeMap<i32, NodeContact>,
) -> Result<BTreeMap<i32, ObservedNode>, ClientError> {
    let response = cluster.with_any(|conn| {
        conn.call(&DescribeClusterRequest {
            include_fenced_brokers: conn.version::<DescribeClusterRequest>()? >= 2,
            ..Default::default()
        })
    })?;
    let message = response.error_message.as_deref();
    ClientError::check(|| "the cluster".to_string(), response.error_code, message)?;
    let mut nodes = BTreeMap::new();
    let (mut unfenced, mut new) = (Vec::new(), Vec::new());
    for broker in response.brokers {
        let (id, port) = (broker.broker_id, u16::try_from(broker.port).unwrap_or(0));
        let address = HostPort::new(broker.host.to_string(), port);
        if !broker.is_fenced {
            unfenced.push(id);
            if !contacts.contains_key(&id) {
                new.push((id, cluster.via(&address)));
            }
        }
        let (address, contact) = (Some(address), NodeContact::Fenced);
        nodes.insert(id, ObservedNode { address, contact });
    }
    contacts.extend(on_each(new, contact));
    for (id, node) in nodes.iter_mut().filter(|(id, _)| unfenced.contains(id)) {
        node.contact = contacts[id].clone();
    }
    Ok(nodes)
}

fn contact(id: i32, mut broker: Cluster) -> NodeContact {
    match node_report(&mut broker) {
        Ok(Some(report)) if report.node.0 != id && Some(report.node.0) != node_of_core(id) => {
            NodeContact::Failed(format!("its address leads to node {}", report.node))
        }
        Ok(report) => NodeContact::Reached(report),
        Err(error) => NodeContact::Failed(error.to_string()),
    }
}

/// Calls all nodes concurrently, so that the timeouts of silent ones overlap.
fn on_each<T: Send>(
    mut nodes: Vec<(i32, Cluster)>,
    call: impl Fn(i32, Cluster) -> T + Sync,
) -> Vec<(i32, T)> {
    let (mut results, call) = (Vec::new(), &call);
    while !nodes.is_empty() {
        let batch = nodes.split_off(nodes.len().saturating_sub(CONCURRENT_NODES_MAX));
        std::thread::scope(|scope| {
            let spawn = |(id, node): (i32, Cluster)| scope.spawn(move || (id, call(id, node)));
            let threads: Vec<_> = batch.into_iter().map(spawn).collect();
            let joined = threads.into_iter().map(|thread| thread.join());
            results.extend(joined.map(|result| result.expect("a call does not panic")));
        });
    }
    results
}

/// Adds the replicas and quorum members that the list of brokers leaves out.
fn add_unlisted_nodes(
    nodes: &mut BTreeMap<i32, ObservedNode>,
    source: Option<&NodeReport>,
    quorum: Option<&QuorumInfo>,
    topics: &[TopicMetadata],
) {
    // Apache Kafka's controllers need not be brokers, and neither is a node that advertises its cores.
    let quorum = quorum.filter(|quorum| {
        let mut members = quorum.voters.iter().chain(&quorum.observers);
        members.any(|id| nodes.contains_key(id))
    });
    let members = quorum.into_iter();
    let members = members.flat_map(|quorum| quorum.voters.iter().chain(&quorum.observers));
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    for id in members.chain(partitions.flat_map(|partition| &partition.replicas)) {
        nodes.entry(*id).or_insert_with(|| ObservedNode {
            address: None,
            contact: match source {
                // A broker with a report also lists the fenced nodes.
                Some(_) => NodeContact::Failed("it has not registered this listener".to_string()),
                None => NodeContact::Fenced,
            },
        });
    }
}

fn min_isr(
    cluster: &mut Cluster,
    topics: &[TopicMetadata],
) -> Result<BTreeMap<String, usize>, ClientError> {
    let is_replicated =
        |topic: &&TopicMetadata| topic.partitions.iter().any(|p| p.replicas.len() > 1);
    let replicated: Vec<&TopicMetadata> = topics.iter().filter(is_replicated).collect();
    let mut values = BTreeMap::new();
    for chunk in replicated.chunks(TOPICS_PER_REQUEST) {
        let resources = chunk.iter().map(|topic| DescribeConfigsResource {
            resource_type: resource::TOPIC,
            resource_name: Str::from(topic.name.clone()),
            configuration_keys: Some(vec![Str::from_static("min.insync.replicas")]),
        });
        let request = DescribeConfigsRequest {
            resources: resources.collect(),
            ..Default::default()
        };
        // A topic that is denied or was just deleted has no value.
        let results = cluster.call_any(&request)?.results.into_iter();
        values.extend(results.filter_map(|result| {
            let value: usize = result.configs.first()?.value.as_deref()?.parse().ok()?;
            Some((result.resource_name.to_string(), value))
        }));
    }
    Ok(values)
}

/// Measures the replicas of the reachable nodes that are catching up, and of their leaders. Leaves out a node that fails.
fn sample_sizes(
    cluster: &Cluster,
    nodes: &BTreeMap<i32, ObservedNode>,
    topics: &[TopicMetadata],
) -> BTreeMap<i32, ReplicaSizeSamples> {
    let reached = |id: i32| {
        let node = nodes.get(&id)?;
        let is_reached = matches!(node.contact, NodeContact::Reached(_));
        node.address.as_ref().filter(|_| is_reached)
    };
    let mut involved = BTreeSet::new();
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        let lagging = partition.replicas.iter().copied();
        for replica in lagging.filter(|id| !partition.isr.contains(id)) {
            if reached(replica).is_some() && reached(partition.leader).is_some() {
                involved.extend([replica, partition.leader]);
            }
        }
    }
    let clients = involved.into_iter();
    let clients = clients.filter_map(|id| Some((id, cluster.via(reached(id)?))));
    let sampled = on_each(clients.collect(), |_, mut node| {
        node.set_timeouts(Timeouts {
            connect: SAMPLE_TIMEOUT,
            answer: SAMPLE_TIMEOUT,
        });
        let before = sizes(&mut node)?;
        let started = Instant::now();
        std::thread::sleep(SAMPLE_INTERVAL);
        Some(ReplicaSizeSamples {
            before,
            after: sizes(&mut node)?,
            elapsed: started.elapsed(),
        })
    });
    let sampled = sampled.into_iter();
    sampled
        .filter_map(|(id, samples)| Some((id, samples?)))
        .collect()
}

/// DescribeLogDirs omits the replicas in a failed directory. Leaves out a node that fails.
fn online_replicas(
    cluster: &Cluster,
    nodes: &BTreeMap<i32, ObservedNode>,
) -> BTreeMap<i32, ReplicaSizes> {
    let clients = nodes.iter().filter_map(|(id, node)| match &node.contact {
        NodeContact::Reached(Some(report)) if report.offline_replicas > 0 => {
            Some((*id, cluster.via(node.address.as_ref()?)))
        }
        NodeContact::Reached(_) | NodeContact::Fenced | NodeContact::Failed(_) => None,
    });
    let listed = on_each(clients.collect(), |_, mut node| sizes(&mut node)).into_iter();
    listed
        .filter_map(|(id, sizes)| Some((id, sizes?)))
        .collect()
}

fn sizes(node: &mut Cluster) -> Option<ReplicaSizes> {
    let request = DescribeLogDirsRequest { topics: None };
    let dirs = node.call_any(&request).ok()?.results;
    let mut sizes = ReplicaSizes::new();
    for topic in dirs.into_iter().flat_map(|dir| dir.topics) {
        let partitions = topic.partitions.iter();
        let known = partitions.filter_map(|p| {
            let bytes = u64::try_from(p.partition_size).ok()?;
            Some((p.partition_index, bytes))
        });
        let of_topic = sizes.entry(topic.name.to_string()).or_default();
        of_topic.extend(known);
    }
    Some(sizes)
}
