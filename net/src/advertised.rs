//! The brokers that clients see: one per node, or optionally one per core.
//!
//! Metadata and stored data only ever contain node IDs. A core's broker ID never equals a node ID, and maps back to its node when a client
//! sends it.

use crate::config::ListenerConfig;
use millrace_engine::api::Redirect;
use millrace_meta::{Broker, Image, PartitionMeta, Topic};
use millrace_types::core_ids::{IDS_PER_NODE, node_of_core};
use millrace_types::node_id::NodeId;
use millrace_types::owner;
use millrace_types::{PartitionId, TopicId};
use millrace_wire::{ErrorCode, Str};
use std::cell::Cell;
use std::collections::BTreeMap;

/// Nodes whose cores can have broker IDs. Those of node 0 would collide with node IDs.
const NODE_IDS: std::ops::RangeInclusive<i32> = 1..=IDS_PER_NODE - 1;

/// Why the cores of a node cannot be advertised as brokers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CoreIdsError {
    #[error("the cores of node {0} cannot be advertised as brokers: the node ID must be from {first} to {last}",
        first = NODE_IDS.start(), last = NODE_IDS.end())]
    Node(i32),
    #[error("{0} shards exceed the {IDS_PER_NODE} broker IDs reserved for the cores of a node")]
    Shards(usize),
}

/// The broker ids of a node's cores.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CoreIds {
    node: i32,
    shards: usize,
}

impl CoreIds {
    /// # Errors
    /// The node ID or the number of shards is out of range.
    pub fn new(node: i32, shards: usize) -> Result<CoreIds, CoreIdsError> {
        assert!(shards > 0);
        if !NODE_IDS.contains(&node) {
            return Err(CoreIdsError::Node(node));
        }
        if shards > IDS_PER_NODE as usize {
            return Err(CoreIdsError::Shards(shards));
        }
        Ok(CoreIds { node, shards })
    }

    /// The broker id of a shard.
    pub fn id(self, shard: usize) -> i32 {
        assert!(shard < self.shards);
        self.node * IDS_PER_NODE + shard as i32
    }

    /// The shard with this broker id, if there is one.
    fn shard(self, id: i32) -> Option<usize> {
        let shard = usize::try_from(id.checked_sub(self.node * IDS_PER_NODE)?).ok()?;
        (shard < self.shards).then_some(shard)
    }
}

/// Where clients reach a broker.
pub(crate) struct Endpoint {
    pub(crate) id: i32,
    pub(crate) host: Str,
    pub(crate) port: i32,
    pub(crate) rack: Option<Str>,
}

/// A partition as clients see it.
pub(crate) struct AdvertisedPartition {
    pub(crate) index: i32,
    /// LEADER_NOT_AVAILABLE if the partition has no leader.
    pub(crate) error: ErrorCode,
    pub(crate) leader: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) replicas: Vec<i32>,
    pub(crate) isr: Vec<i32>,
    /// Replicas on nodes that are fenced or not registered.
    pub(crate) offline: Vec<i32>,
}

/// Why partitions cannot be assigned to these brokers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum AssignmentError {
    #[error(
        "Partition {partition} cannot be on broker {wanted}: partitions are assigned to a node's cores \
         round-robin, which puts this one on broker {is}. Assign it to that broker, or to {node} (the node ID) to \
         accept any core."
    )]
    WrongCore {
        partition: usize,
        wanted: i32,
        is: i32,
        node: NodeId,
    },
    #[error(
        "Partition {partition} cannot be on both broker {first} and broker {second}: they are cores of one node."
    )]
    SameNode {
        partition: usize,
        first: i32,
        second: i32,
    },
}

/// A manual replica assignment, translated to node IDs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeAssignment {
    /// Node ids by partition.
    pub(crate) nodes: Vec<Vec<NodeId>>,
    /// The shard of partition 0 of the topic, if the assignment names cores.
    pub(crate) first_shard: Option<usize>,
}

/// The brokers of one image as clients see them.
pub(crate) struct AdvertisedBrokers<'a> {
    pub(crate) image: &'a Image,
    config: &'a ListenerConfig,
    /// This node's cores, if they are advertised.
    cores: Option<CoreIds>,
    /// The nodes of a cluster whose cores are advertised, with their ports. Comes from the metadata, so all nodes have the same view.
    cluster_cores: BTreeMap<NodeId, (CoreIds, &'a [u16])>,
    /// Nodes that are probably down, though not fenced yet.
    unreachable: Vec<NodeId>,
    /// Knows which replicas of this node are on a failed disk.
    engine: Option<&'a millrace_engine::api::Broker>,
    redirect: Option<(Redirect, &'a Cell<bool>)>,
}

impl<'a> AdvertisedBrokers<'a> {
    pub(crate) fn new(
        config: &'a ListenerConfig,
        shards: usize,
        image: &'a Image,
    ) -> AdvertisedBrokers<'a> {
        let ids = || {
            assert_eq!(config.core_ports.len(), shards, "each shard has its port");
            CoreIds::new(image.node_id.0, shards).expect("checked when the shards got their ports")
        };
        let is_alone = image.members.len().max(image.founders) <= 1;
        // Larger node IDs could collide with those of cores.
        let has_room = image
            .brokers
            .last()
            .is_none_or(|node| node.id.0 < IDS_PER_NODE);
        let registered = image
            .brokers
            .iter()
            .filter(|_| !is_alone && has_room)
            .filter_map(|node| {
                let ports = node
                    .core_ports(&config.name)
                    .filter(|ports| !ports.is_empty())?;
                Some((node.id, (CoreIds::new(node.id.0, ports.len()).ok()?, ports)))
            });
        let cluster_cores: BTreeMap<NodeId, (CoreIds, &[u16])> = registered.collect();
        let in_cluster = cluster_cores.get(&image.node_id).map(|(cores, _)| *cores);
        AdvertisedBrokers {
            image,
            config,
            cores: (is_alone && !config.core_ports.is_empty())
                .then(ids)
                .or(in_cluster),
            cluster_cores,
            unreachable: Vec::new(),
            engine: None,
            redirect: None,
        }
    }

    /// Whether the shards have ports of their own that are not advertised, because the metadata does not list them.
    pub(crate) fn ignores_cores(&self) -> bool {
        self.cores.is_none() && !self.config.core_ports.is_empty()
    }

    /// Reports the partitions led by these nodes as leaderless.
    pub(crate) fn with_unreachable(self, unreachable: Vec<NodeId>) -> AdvertisedBrokers<'a> {
        AdvertisedBrokers {
            unreachable,
            ..self
        }
    }

    /// Reports this node's replicas on a failed disk as offline.
    pub(crate) fn with_offline_replicas(
        self,
        engine: &'a millrace_engine::api::Broker,
    ) -> AdvertisedBrokers<'a> {
        AdvertisedBrokers {
            engine: Some(engine),
            ..self
        }
    }

    /// Reports the partitions for which this node may have a successor as leaderless, and then sets `has_applied`.
    pub(crate) fn with_redirect(
        self,
        redirect: Redirect,
        has_applied: &'a Cell<bool>,
    ) -> AdvertisedBrokers<'a> {
        AdvertisedBrokers {
            redirect: Some((redirect, has_applied)),
            ..self
        }
    }

    fn withhold_leader(&self, meta: &PartitionMeta) -> bool {
        let Some((redirect, has_applied)) = &self.redirect else {
            return false;
        };
        let applies = meta.leader == self.image.node_id && redirect.applies_to(meta);
        has_applied.update(|earlier| earlier || applies);
        applies
    }

    /// The live brokers, with the addresses that this node advertises for itself.
    pub(crate) fn brokers(&self) -> Vec<Endpoint> {
        let mut brokers =
            Vec::with_capacity(self.image.brokers.len() + self.config.core_ports.len());
        let alive = |node: &&Broker| self.image.is_alive(node.id);
        for node in self.image.brokers.iter().filter(alive) {
            let Some(endpoint) = self.endpoint(node) else {
                continue;
            };
            let Some((cores, ports)) = self.cores_of(node.id) else {
                brokers.push(endpoint);
                continue;
            };
            let rack = endpoint.rack.unwrap_or_else(|| default_rack(node));
            brokers.extend(ports.iter().enumerate().map(|(shard, port)| Endpoint {
                id: cores.id(shard),
                host: endpoint.host.clone(),
                port: (*port).into(),
                rack: Some(rack.clone()),
            }));
        }
        brokers
    }

    /// The advertised cores of a node, and their ports.
    fn cores_of(&self, node: NodeId) -> Option<(CoreIds, &[u16])> {
        let own = self
            .cores
            .filter(|_| node == self.image.node_id && self.cluster_cores.is_empty());
        let own = own.map(|cores| (cores, &self.config.core_ports[..]));
        own.or_else(|| self.cluster_cores.get(&node).copied())
    }

    /// The broker that clients see for a node's replica of a partition.
    pub(crate) fn broker_id(&self, node: NodeId, partition: PartitionId) -> i32 {
        self.cores_of(node).map_or(node.0, |(cores, _)| {
            cores.id(owner::shard_of(partition, cores.shards))
        })
    }

    /// The brokers that the controller has fenced, at their last addresses.
    pub(crate) fn fenced_brokers(&self) -> Vec<Endpoint> {
        let mut nodes = self.nodes();
        nodes.retain(|node| !self.image.is_alive(NodeId(node.id)));
        nodes
    }

    /// All registered nodes by their own IDs, fenced or not.
    pub(crate) fn nodes(&self) -> Vec<Endpoint> {
        let nodes = self.image.brokers.iter();
        nodes.filter_map(|node| self.endpoint(node)).collect()
    }

    /// As in Kafka, a node without this listener does not exist for its clients.
    fn endpoint(&self, node: &Broker) -> Option<Endpoint> {
        let rack = node.rack.clone().map(Str::from);
        if node.id == self.image.node_id {
            return Some(self.local_endpoint(node.id, self.config.advertised_port, rack));
        }
        let (host, port) = node.address(&self.config.name)?;
        Some(Endpoint {
            id: node.id.0,
            host: host.to_owned().into(),
            port: port.into(),
            rack,
        })
    }

    fn local_endpoint(&self, id: NodeId, port: u16, rack: Option<Str>) -> Endpoint {
        Endpoint {
            id: id.0,
            host: self.config.advertised_host.clone().into(),
            port: port.into(),
            rack,
        }
    }

    /// The address of the node itself, not of one of its cores.
    pub(crate) fn bootstrap(&self) -> (Str, u16) {
        let host = self.config.advertised_host.clone();
        (host.into(), self.config.advertised_port)
    }

    /// The broker to advertise as the controller. Any would do, but metadata changes run on shard 0.
    pub(crate) fn controller(&self) -> i32 {
        self.cores.map_or(self.image.node_id.0, |cores| cores.id(0))
    }

    pub(crate) fn partition(
        &self,
        topic: &Topic,
        index: usize,
        meta: &PartitionMeta,
    ) -> AdvertisedPartition {
        let partition = PartitionId::new(topic.id, index as i32);
        let shown = |id: NodeId| self.broker_id(id, partition);
        let all = |ids: &[NodeId]| ids.iter().map(|id| shown(*id)).collect();
        let is_offline = |id: &&NodeId| !self.image.is_alive(**id);
        let mut isr = meta.isr.clone();
        // If the whole ISR is offline it stays listed, as in Kafka: one of its members has to return.
        if !isr.iter().all(|id| is_offline(&id)) {
            isr.retain(|id| !is_offline(&id));
        }
        // A fenced leader is not in the broker list, so clients could not look it up.
        let leads = meta.leader != NodeId::NONE
            && !self.withhold_leader(meta)
            && !is_offline(&&meta.leader)
            && !self.unreachable.contains(&meta.leader);
        let mut offline: Vec<i32> = meta
            .replicas
            .iter()
            .filter(is_offline)
            .map(|id| shown(*id))
            .collect();
        let has_failed_disk = self
            .engine
            .is_some_and(|engine| engine.is_replica_offline(partition));
        let node = self.image.node_id;
        if has_failed_disk && meta.replicas.contains(&node) && self.image.is_alive(node) {
            offline.push(shown(node));
        }
        AdvertisedPartition {
            index: partition.index,
            error: if leads {
                ErrorCode::None
            } else {
                ErrorCode::LeaderNotAvailable
            },
            leader: if leads { shown(meta.leader) } else { -1 },
            leader_epoch: meta.leader_epoch.0,
            replicas: all(&meta.replicas),
            isr: all(&isr),
            offline,
        }
    }

    /// The node that a broker id stands for.
    pub(crate) fn node(&self, broker: i32) -> NodeId {
        let has_core = |node: &NodeId| {
            self.cores_of(*node)
                .is_some_and(|(cores, _)| cores.shard(broker).is_some())
        };
        node_of_core(broker)
            .map(NodeId)
            .filter(has_core)
            .unwrap_or(NodeId(broker))
    }

    /// The broker ids of this node, as text.
    pub(crate) fn local_broker_ids(&self) -> String {
        let node = self.image.node_id;
        match self.cores {
            None => node.to_string(),
            Some(cores) => format!(
                "{node} or {} to {}",
                cores.id(0),
                cores.id(cores.shards - 1)
            ),
        }
    }

    /// A hint for errors about the replication factor, if clients see several brokers that are one node.
    pub(crate) fn hint_one_replica(&self) -> Option<String> {
        let cores = self.cores.filter(|cores| cores.shards > 1)?;
        let (first, last) = (cores.id(0), cores.id(cores.shards - 1));
        Some(format!(
            "Brokers {first} to {last} are the cores of one node, which can host only one replica of a partition."
        ))
    }

    /// Translates an assignment from broker IDs to node IDs. Its first entry is for partition `from`; `id` is set if the topic exists. A
    /// partition's shard follows from the topic ID and the partition index, so cores can only be assigned round-robin.
    ///
    /// # Errors
    /// A partition cannot be on the core that it is assigned to.
    pub(crate) fn resolve_assignment(
        &self,
        id: Option<TopicId>,
        from: usize,
        assignment: Vec<Vec<i32>>,
    ) -> Result<NodeAssignment, AssignmentError> {
        let nodes = |brokers: Vec<i32>| brokers.into_iter().map(|id| self.node(id)).collect();
        // In a cluster a core stands for its node: one topic ID cannot satisfy the choices for nodes with different shard counts.
        let Some(cores) = self.cores.filter(|_| self.cluster_cores.is_empty()) else {
            return Ok(NodeAssignment {
                nodes: assignment.into_iter().map(nodes).collect(),
                first_shard: None,
            });
        };
        let mut first_shard = id.map(|id| owner::shard_of(PartitionId::new(id, 0), cores.shards));
        for (partition, brokers) in (from..).zip(&assignment) {
            let mut own = None;
            for broker in brokers {
                let shard = cores.shard(*broker);
                if shard.is_none() && *broker != self.image.node_id.0 {
                    continue;
                }
                if let Some(first) = own.replace(*broker).filter(|first| first != broker) {
                    return Err(AssignmentError::SameNode {
                        partition,
                        first,
                        second: *broker,
                    });
                }
                let Some(shard) = shard else { continue };
                let needed = owner::first_shard_for(shard, partition, cores.shards);
                let start = *first_shard.get_or_insert(needed);
                let is = owner::shard_from_first(start, partition, cores.shards);
                if is != shard {
                    return Err(AssignmentError::WrongCore {
                        partition,
                        wanted: *broker,
                        is: cores.id(is),
                        node: self.image.node_id,
                    });
                }
            }
        }
        Ok(NodeAssignment {
            nodes: assignment.into_iter().map(nodes).collect(),
            first_shard,
        })
    }
}

/// The default rack of a node's cores, which tells clients that they fail together.
fn default_rack(node: &Broker) -> Str {
    Str::from(format!("node-{}", node.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_meta::{Command, Overrides, machine};
    use millrace_types::LeaderEpoch;

    /// Nodes 1 (this one) and 2, and a topic `t` with a partition for every list of replicas.
    fn image(replicas: &[&[i32]]) -> Image {
        let mut image = Image::new("c".into(), NodeId(1), Default::default()).unwrap();
        let node = |id: i32| Command::RegisterNode {
            id: NodeId(id),
            host: format!("host{id}"),
            port: 9092,
            peer: None,
            rack: (id == 2).then(|| "r".into()),
        };
        let topic = Command::CreateTopic {
            id: TopicId(5u128.to_be_bytes()),
            name: "t".into(),
            internal: false,
            partitions: -1,
            replication_factor: -1,
            has_automatic_replicas: false,
            assignment: replicas
                .iter()
                .map(|ids| ids.iter().copied().map(NodeId).collect())
                .collect(),
            overrides: Overrides::new(),
        };
        for command in [node(1), node(2), topic] {
            machine::apply(&mut image, &command).unwrap();
        }
        image
    }

    fn config(ports: &[u16]) -> ListenerConfig {
        ListenerConfig {
            advertised_host: "here".into(),
            core_ports: ports.to_vec(),
            ..ListenerConfig::default()
        }
    }

    #[test]
    fn core_ids_map_back_to_shards_and_never_equal_node_ids() {
        for node in [1, 7, 999] {
            let cores = CoreIds::new(node, 1_000).unwrap();
            for shard in [0, 1, 999] {
                assert!(!NODE_IDS.contains(&cores.id(shard)));
                assert_eq!(cores.shard(cores.id(shard)), Some(shard));
            }
        }
        let two = CoreIds::new(7, 2).unwrap();
        assert_eq!([two.id(0), two.id(1)], [7000, 7001]);
        for other in [7, 0, -1, 6999, 7002, 8000, i32::MIN, i32::MAX] {
            assert_eq!(two.shard(other), None, "{other}");
        }
    }

    #[test]
    fn out_of_range_node_id_or_shard_count_is_rejected() {
        for node in [0, -1, 1_000, i32::MAX] {
            assert_eq!(CoreIds::new(node, 1), Err(CoreIdsError::Node(node)));
        }
        assert_eq!(CoreIds::new(1, 1_001), Err(CoreIdsError::Shards(1_001)));
    }

    #[test]
    fn only_this_node_is_advertised_as_cores() {
        let image = image(&[&[1, 2], &[2, 1], &[1, 2]]);
        let config = config(&[9093, 9094]);
        let advertised = AdvertisedBrokers::new(&config, 2, &image);
        let brokers = advertised.brokers();
        let brokers: Vec<_> = brokers
            .iter()
            .map(|b| (b.id, &*b.host, b.port, b.rack.as_deref()))
            .collect();
        let expected = [
            (1000, "here", 9093, Some("node-1")),
            (1001, "here", 9094, Some("node-1")),
            (2, "host2", 9092, Some("r")),
        ];
        assert_eq!(brokers, expected);
        assert_eq!(advertised.controller(), 1000);
        let topic = image.topic("t").unwrap();
        let held = |index| advertised.partition(topic, index, &topic.partitions[index]);
        // This topic ID puts partition 0 on shard 1 of 2.
        assert_eq!((held(0).leader, held(0).replicas), (1001, vec![1001, 2]));
        assert_eq!((held(1).leader, held(1).isr), (2, vec![2, 1000]));
        assert_eq!((held(2).leader, held(2).offline), (1001, vec![]));
    }

    #[test]
    fn cores_are_not_advertised_in_a_cluster() {
        let mut image = image(&[&[1, 2], &[2, 1]]);
        image.founders = 3;
        let config = config(&[9093, 9094]);
        let advertised = AdvertisedBrokers::new(&config, 2, &image);
        assert!(advertised.ignores_cores());
        let ids: Vec<i32> = advertised.brokers().iter().map(|b| b.id).collect();
        assert_eq!((ids, advertised.controller()), (vec![1, 2], 1));
        let topic = image.topic("t").unwrap();
        let partition = advertised.partition(topic, 0, &topic.partitions[0]);
        assert_eq!((partition.leader, partition.replicas), (1, vec![1, 2]));
    }

    #[test]
    fn node_ids_are_advertised_without_core_ports() {
        let image = image(&[&[1], &[2]]);
        let config = config(&[]);
        let advertised = AdvertisedBrokers::new(&config, 2, &image);
        let ids: Vec<i32> = advertised.brokers().iter().map(|b| b.id).collect();
        assert_eq!((ids, advertised.controller()), (vec![1, 2], 1));
        let topic = image.topic("t").unwrap();
        let leaders = [0, 1].map(|i| advertised.partition(topic, i, &topic.partitions[i]).leader);
        assert_eq!(leaders, [1, 2]);
        assert_eq!(advertised.node(1000), NodeId(1000));
        let given = vec![vec![1000], vec![1]];
        let assigned = advertised.resolve_assignment(None, 0, given).unwrap();
        assert_eq!(assigned.nodes, [[NodeId(1000)], [NodeId(1)]]);
        assert_eq!(assigned.first_shard, None);
    }

    #[test]
    fn missing_leader_and_offline_replicas_are_reported() {
        let image = image(&[&[1]]);
        let config = config(&[9093, 9094]);
        let advertised = AdvertisedBrokers::new(&config, 2, &image);
        let topic = image.topic("t").unwrap();
        let meta = PartitionMeta {
            unclean: LeaderEpoch::NONE,
            version: 0,
            leader: NodeId::NONE,
            leader_epoch: LeaderEpoch(3),
            replicas: vec![NodeId(7), NodeId(1)],
            isr: vec![],
            reassignment: None,
        };
        let held = advertised.partition(topic, 0, &meta);
        assert_eq!((held.leader, held.offline), (-1, vec![7]));
        assert_eq!(held.replicas, [7, 1001]);
    }

    #[test]
    fn cores_must_be_assigned_round_robin() {
        let image = image(&[&[1]]);
        let id = image.topic("t").unwrap().id;
        let config = config(&[1, 2, 3]);
        let advertised = AdvertisedBrokers::new(&config, 3, &image);
        let assigned = |id, from, brokers: &[&[i32]]| {
            advertised.resolve_assignment(
                id,
                from,
                brokers.iter().map(|ids| ids.to_vec()).collect(),
            )
        };
        let fine = |brokers, first| {
            let assigned = assigned(None, 0, brokers).unwrap();
            assert_eq!(assigned.first_shard, first, "{brokers:?}");
            let is_own = |id: &NodeId| [1, 2].contains(&id.0);
            assert!(assigned.nodes.iter().flatten().all(is_own));
        };
        fine(&[&[1], &[1]], None);
        fine(&[&[2], &[1]], None);
        fine(&[&[1001], &[1002], &[1000], &[1001]], Some(1));
        // The first core named, for partition 1, determines the others.
        fine(&[&[1], &[2, 1000], &[1], &[1002]], Some(2));
        let other = |partition, wanted, is| {
            Err(AssignmentError::WrongCore {
                partition,
                wanted,
                is,
                node: NodeId(1),
            })
        };
        assert_eq!(assigned(None, 0, &[&[1000], &[1000]]), other(1, 1000, 1001));
        assert_eq!(
            assigned(None, 0, &[&[1002], &[2, 1001]]),
            other(1, 1001, 1000)
        );
        for [first, second] in [[1000, 1001], [1, 1000], [1002, 1]] {
            let refused = AssignmentError::SameNode {
                partition: 0,
                first,
                second,
            };
            assert_eq!(assigned(None, 0, &[&[first, 2, second]]), Err(refused));
        }
        // An existing topic: its ID is 5, so partition 0 is on shard 5 % 3 and partition 4 on shard 0.
        assert!(assigned(Some(id), 4, &[&[1000], &[1], &[1002]]).is_ok());
        assert_eq!(
            assigned(Some(id), 4, &[&[1], &[1000]]),
            other(5, 1000, 1001)
        );
        // Not a core of this node: left for the metadata to reject.
        assert_eq!(
            assigned(None, 0, &[&[1003]]).unwrap().nodes,
            [[NodeId(1003)]]
        );
    }
}
