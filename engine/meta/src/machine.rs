//! The metadata state machine: applies a command to an image, or rejects the command and leaves the image unchanged.
//!
//! The outcome depends only on the image and the command, so all nodes agree on it, whichever node proposed the command.

use super::access::{self, Acl, Acls, quotas, users};
use super::apply_error::ApplyError;
use super::command::{Command, NodeChange, Outcome, PartitionChange};
use super::config::ConfigEdit;
use super::edit::PartitionEdits;
use super::image::{Broker, Image, PartitionMeta, Topic, config_bytes};
use super::joining;
use super::limits;
use super::lost_replicas;
use super::mirrors;
use super::names::topic_name_problem;
use super::operations;
use super::placement;
use super::producer_ids;
use super::reassignment;
use super::schema_ids;
use super::tiers;
use super::upgrade;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, PartitionId, TopicId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns what a command would do, without applying it.
///
/// # Errors
/// Those of [`apply`].
pub fn check(image: &Image, command: &Command) -> Result<Outcome, ApplyError> {
    apply(&mut image.clone(), command)
}

/// Applies a command. The caller sets [`Image::version`].
///
/// # Errors
/// Why the command was rejected. The image is unchanged.
pub fn apply(image: &mut Image, command: &Command) -> Result<Outcome, ApplyError> {
    match command {
        Command::RegisterNode {
            id,
            host,
            port,
            rack,
            peer,
        } => {
            let (host, rack, peer) = (host.clone(), rack.clone(), peer.clone());
            register(
                image,
                Broker {
                    id: *id,
                    host,
                    port: *port,
                    rack,
                    peer,
                },
            )
        }
        Command::AddMember {
            member,
            gives_up,
            is_picked,
        } => {
            operations::check_not_removed(image, member.node)?;
            if *is_picked {
                joining::check_node_id_unused(image, member)?;
            }
            joining::add_member(image, member, *gives_up)
        }
        Command::CreateTopic {
            id,
            name,
            internal,
            partitions,
            replication_factor,
            has_automatic_replicas,
            assignment,
            overrides,
        } => {
            check_new_name(image, name)?;
            let request = PartitionSpec {
                total: *partitions,
                replication_factor: *replication_factor,
                assignment,
            };
            let replicas = request.replicas_of_new_topic(image)?;
            let edit = ConfigEdit::Replace(overrides.clone().into_iter().collect());
            create_topic(
                image,
                *id,
                name,
                *internal,
                *has_automatic_replicas,
                replicas,
                &edit,
            )
        }
        Command::DeleteTopic { id } => match image.remove_topic(*id) {
            Some(topic) => Ok(Outcome::Topic(topic)),
            None => Err(ApplyError::UnknownTopic(*id)),
        },
        Command::AddPartitions {
            id,
            new_total,
            assignment,
        } => add_partitions(image, *id, *new_total, assignment),
        Command::SetTopicConfig { id, edit } => set_topic_config(image, *id, edit),
        Command::SetBrokerConfig { node, edit } => set_broker_config(image, *node, edit),
        Command::SetGroupConfig { group, edit } => set_group_config(image, group, edit),
        Command::ChangeUser { name, set, remove } => {
            users::change(&mut image.users, name, set, remove)?;
            Ok(Outcome::Done)
        }
        Command::AddFirstUser { name, keys } => {
            users::add_first(&mut image.users, name, keys)?;
            image.has_first_user = true;
            Ok(Outcome::Done)
        }
        Command::ChangeAccess(change) => access::change::apply(image, change),
        Command::ChangeAcls { add, remove } => change_acls(image, add, remove),
        Command::ChangeQuotas {
            entity,
            set,
            remove,
        } => {
            quotas::change(&mut image.quotas, entity, set, remove)?;
            Ok(Outcome::Done)
        }
        Command::AllocateProducerIds { node, count } => allocate_producer_ids(image, *node, *count),
        Command::BumpLeaderEpochs { node } => {
            require_node(image, *node)?;
            bump_leader_epochs(image, *node);
            Ok(Outcome::Done)
        }
        Command::ChangePartitions { nodes, partitions } => {
            change_partitions(image, nodes, partitions);
            Ok(Outcome::Done)
        }
        Command::RaiseFloors {
            id,
            leader_epoch,
            producer_id,
        } => raise_floors(image, *id, *leader_epoch, *producer_id),
        Command::RaiseFeatureLevel { level, members } => upgrade::raise(image, *level, members),
        Command::LoseReplicas {
            node,
            incarnation,
            topics,
            accepts_data_loss,
        } => lost_replicas::apply(image, *node, *incarnation, topics, *accepts_data_loss),
        Command::Reassign { partitions } => reassignment::start(image, partitions),
        Command::CompleteReassignments { partitions } => reassignment::complete(image, partitions),
        Command::Operate(operation) => operations::apply(image, operation),
        Command::ChangeTiers(change) => tiers::apply(image, change),
        Command::ChangeMirrors(change) => mirrors::apply(image, change),
        Command::SkipProducerIds { highest } => {
            producer_ids::skip(image, *highest).map(|()| Outcome::Done)
        }
    }
}

fn change_partitions(image: &mut Image, nodes: &[NodeChange], partitions: &[PartitionChange]) {
    for change in nodes {
        let is_target = |b: &&mut Broker| b.id == change.node;
        let broker = Arc::make_mut(&mut image.brokers).iter_mut().find(is_target);
        let peer = broker.and_then(|broker| broker.peer.as_mut());
        if let Some(peer) = peer.filter(|peer| peer.incarnation == change.incarnation) {
            peer.away = change.away;
        }
    }
    let mut edits = PartitionEdits::default();
    for change in partitions {
        let id = PartitionId::new(change.topic, change.index);
        let Some(partition) = edits.get_mut(image, id) else {
            continue;
        };
        let is_same_incarnation = |(node, incarnation): &(NodeId, u64)| {
            let peer = image.broker(*node).and_then(|broker| broker.peer.as_ref());
            peer.is_some_and(|peer| peer.incarnation == *incarnation)
        };
        let isr: BTreeSet<NodeId> = change.isr.iter().copied().collect();
        let replicas = if change.replicas.is_empty() {
            partition.replicas.clone()
        } else {
            change.replicas.clone()
        };
        let is_valid = !isr.is_empty()
            && (change.replicas.is_empty() || partition.reassignment.is_none())
            && isr.len() == change.isr.len()
            && isr.iter().all(|node| replicas.contains(node))
            && placement::check_assignment(image, std::slice::from_ref(&replicas), replicas.len())
                .is_ok()
            && (change.leader == NodeId::NONE || isr.contains(&change.leader));
        let is_current_epoch = change.version == partition.version;
        let elects_no_leader = change.leader == NodeId::NONE || change.leader == partition.leader;
        let is_clean = elects_no_leader || partition.isr.contains(&change.leader);
        if !is_current_epoch
            || !is_valid
            || !(is_clean || change.unclean)
            || !change.judged.iter().all(is_same_incarnation)
        {
            continue;
        }
        if change.leader != partition.leader {
            partition.leader = change.leader;
            partition.leader_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
        }
        if !is_clean {
            partition.unclean = partition.leader_epoch;
        }
        partition.isr = change.isr.clone();
        partition.replicas = replicas;
        partition.version = partition.version.wrapping_add(1);
    }
    edits.commit(image);
}

pub(super) fn change_acls(
    image: &mut Image,
    add: &[Acl],
    remove: &[Acl],
) -> Result<Outcome, ApplyError> {
    add.iter().try_for_each(check_acl)?;
    let is_new = |acl: &&Acl| !image.acls.contains(acl);
    // Ignores removals, as the releases before feature level 6 do.
    let count = image.acls.len() + add.iter().filter(is_new).count();
    let mut acls = Acls::clone(&image.acls);
    acls.remove(remove);
    add.iter().for_each(|acl| acls.add(acl.clone()));
    let max = acls.capacity(image.feature_level);
    if count > max && !add.is_empty() {
        return Err(ApplyError::Limit {
            what: "The number of ACLs",
            max,
        });
    }
    image.acls = Arc::new(acls);
    Ok(Outcome::Done)
}

/// Enforces only the metadata's size limits. Kafka's validation of ACLs is left to the proposer.
pub(super) fn check_acl(acl: &Acl) -> Result<(), ApplyError> {
    let lengths = [&acl.name, &acl.principal, &acl.host].map(String::len);
    let fits = |length: &usize| (1..=limits::ACL_TEXT_LEN_MAX).contains(length);
    if !lengths.iter().all(fits) {
        return Err(ApplyError::InvalidAcl(
            "the resource name, principal or host is empty or too long",
        ));
    }
    Ok(())
}

fn raise_floors(
    image: &mut Image,
    id: TopicId,
    leader_epoch: LeaderEpoch,
    producer_id: i64,
) -> Result<Outcome, ApplyError> {
    let mut topic = Topic::clone(&*find_topic(image, id)?);
    producer_ids::raise(image, producer_id)?;
    for partition in &mut topic.partitions {
        partition.leader_epoch = partition.leader_epoch.max(leader_epoch);
    }
    let topic = Arc::new(topic);
    image.put_topic(topic.clone());
    Ok(Outcome::Topic(topic))
}

fn find_topic(image: &Image, id: TopicId) -> Result<Arc<Topic>, ApplyError> {
    image
        .topic_by_id(id)
        .cloned()
        .ok_or(ApplyError::UnknownTopic(id))
}

fn require_node(image: &Image, id: NodeId) -> Result<(), ApplyError> {
    image
        .broker(id)
        .map(|_| ())
        .ok_or(ApplyError::UnknownNode(id))
}

fn check_config_bytes(image: &Image, old: usize, new: usize) -> Result<(), ApplyError> {
    // An edit that shrinks the settings is always allowed.
    if new > old && image.config_bytes() - old + new > limits::CONFIG_BYTES_MAX {
        let max = limits::CONFIG_BYTES_MAX;
        return Err(ApplyError::Limit {
            what: "The size of all settings",
            max,
        });
    }
    Ok(())
}

fn register(image: &mut Image, broker: Broker) -> Result<Outcome, ApplyError> {
    let reject = |why: &str| Err(ApplyError::InvalidRegistration(why.to_string()));
    if broker.id < NodeId(0) {
        return reject("the node ID is negative");
    }
    if broker.host.is_empty() || broker.host.len() > limits::HOST_LEN_MAX {
        return reject("the host name is empty or too long");
    }
    if broker
        .rack
        .as_ref()
        .is_some_and(|rack| rack.len() > limits::RACK_LEN_MAX)
    {
        return reject("the rack name is too long");
    }
    if broker
        .peer
        .as_ref()
        .is_some_and(|peer| peer.address.len() > limits::PEER_ADDRESS_LEN_MAX || peer.shards == 0)
    {
        return reject("the inter-node address is too long, or the shard count is 0");
    }
    let listeners = broker.peer.iter().flat_map(|peer| &peer.listeners);
    let fits = |(name, (host, _)): (&String, &(String, u16))| {
        name.len() <= limits::HOST_LEN_MAX && (1..=limits::HOST_LEN_MAX).contains(&host.len())
    };
    if listeners.clone().count() > limits::LISTENERS_MAX || !listeners.clone().all(fits) {
        return reject("too many listeners, or a listener's name or host has an invalid length");
    }
    let core_ports = broker.peer.iter().flat_map(|peer| &peer.core_ports);
    if core_ports.clone().count() > limits::LISTENERS_MAX
        || core_ports.flatten().count() > limits::CORE_PORTS_MAX
    {
        return reject("the cores have more than 1024 ports over all listeners");
    }
    operations::check_not_removed(image, broker.id)?;
    let at = image.brokers.binary_search_by_key(&broker.id, |b| b.id);
    if at.is_err() && image.brokers.len() >= limits::BROKERS_MAX {
        return Err(ApplyError::Limit {
            what: "The number of nodes",
            max: limits::BROKERS_MAX,
        });
    }
    operations::on_registration(image, &broker);
    match at {
        Ok(at) if image.brokers[at] == broker => {}
        Ok(at) => Arc::make_mut(&mut image.brokers)[at] = broker,
        Err(at) => Arc::make_mut(&mut image.brokers).insert(at, broker),
    }
    Ok(Outcome::Done)
}

/// Checks the name of a new topic. Runs before every other check, because clients create topics unconditionally and expect only
/// `TOPIC_ALREADY_EXISTS`.
pub fn check_new_name(image: &Image, name: &str) -> Result<(), ApplyError> {
    if let Some(problem) = topic_name_problem(name) {
        return Err(ApplyError::InvalidTopicName(problem));
    }
    if image.topic(name).is_some() {
        return Err(ApplyError::TopicExists(name.to_string()));
    }
    if let Some(other) = image.colliding_topic(name) {
        let text = format!("Topic '{name}' collides with existing topic: {other}");
        return Err(ApplyError::InvalidTopicName(text));
    }
    Ok(())
}

fn create_topic(
    image: &mut Image,
    id: TopicId,
    name: &str,
    internal: bool,
    has_automatic_replicas: bool,
    replicas: Vec<Vec<NodeId>>,
    edit: &ConfigEdit,
) -> Result<Outcome, ApplyError> {
    if id.is_nil() || image.topic_by_id(id).is_some() {
        return Err(ApplyError::InvalidTopicId(id));
    }
    if image.topic_count() >= limits::TOPICS_MAX {
        return Err(ApplyError::Limit {
            what: "The number of topics",
            max: limits::TOPICS_MAX,
        });
    }
    check_partition_count(image, 0, replicas.len())?;
    image.require_level(edit.topic_feature_level())?;
    let overrides = edit.apply_to_topic(&super::Overrides::new())?;
    check_config_bytes(image, 0, config_bytes(&overrides))?;
    let config = image.topic_config(name, &overrides)?;
    let partitions = replicas.into_iter().map(new_partition).collect();
    let name = name.to_string();
    let topic = Arc::new(Topic {
        id,
        name,
        internal,
        has_automatic_replicas,
        partitions,
        config,
        overrides,
    });
    tiers::configure(image, &topic)?;
    image.put_topic(topic.clone());
    Ok(Outcome::Topic(topic))
}

fn new_partition(replicas: Vec<NodeId>) -> PartitionMeta {
    let leader = replicas[0];
    PartitionMeta {
        unclean: LeaderEpoch::NONE,
        reassignment: None,
        version: 0,
        leader,
        leader_epoch: LeaderEpoch::FIRST,
        isr: replicas.clone(),
        replicas,
    }
}

fn check_partition_count(image: &Image, old: usize, new: usize) -> Result<(), ApplyError> {
    assert!(old <= new, "partitions are only added");
    if new > limits::PARTITIONS_PER_TOPIC_MAX {
        let max = limits::PARTITIONS_PER_TOPIC_MAX;
        return Err(ApplyError::InvalidPartitions(format!(
            "Number of partitions {new} is larger than the limit of {max} of a topic."
        )));
    }
    if image.partition_count() + (new - old) > limits::PARTITIONS_MAX {
        return Err(ApplyError::InvalidPartitions(format!(
            "The cluster would have more than its limit of {} partitions.",
            limits::PARTITIONS_MAX
        )));
    }
    Ok(())
}

/// The partitions that a command requests.
struct PartitionSpec<'a> {
    total: i32,
    replication_factor: i16,
    assignment: &'a [Vec<NodeId>],
}

impl PartitionSpec<'_> {
    /// The replicas of every partition.
    fn replicas_of_new_topic(&self, image: &Image) -> Result<Vec<Vec<NodeId>>, ApplyError> {
        if self.assignment.is_empty() {
            if self.total < 1 {
                return Err(ApplyError::InvalidPartitions(
                    "Number of partitions was set to an invalid non-positive value.".to_string(),
                ));
            }
            if self.replication_factor < 1 {
                return Err(ApplyError::InvalidReplicationFactor(
                    "Replication factor must be larger than 0.".to_string(),
                ));
            }
            let count = usize::try_from(self.total).expect("above 0");
            check_partition_count(image, 0, count)?;
            let factor = usize::try_from(self.replication_factor).expect("above 0");
            return placement::place(image, 0, count, factor);
        }
        let total_agrees =
            self.total == -1 || usize::try_from(self.total) == Ok(self.assignment.len());
        if !total_agrees {
            return Err(ApplyError::InvalidAssignment(
                "The number of partitions does not agree with the assignment.".to_string(),
            ));
        }
        let factor = self.assignment[0].len();
        if self.replication_factor != -1 && usize::try_from(self.replication_factor) != Ok(factor) {
            return Err(ApplyError::InvalidAssignment(
                "The replication factor does not agree with the assignment.".to_string(),
            ));
        }
        placement::check_assignment(image, self.assignment, factor)?;
        placement::check_not_departing(image, &self.assignment.concat())?;
        Ok(self.assignment.to_vec())
    }
}

fn add_partitions(
    image: &mut Image,
    id: TopicId,
    new_total: i32,
    assignment: &[Vec<NodeId>],
) -> Result<Outcome, ApplyError> {
    let topic = find_topic(image, id)?;
    mirrors::check_local(image, id, "its partition count")
        .map_err(ApplyError::InvalidPartitions)?;
    let current = topic.partitions.len();
    let total = usize::try_from(new_total).unwrap_or(0);
    if total == current {
        return Err(ApplyError::InvalidPartitions(format!(
            "Topic already has {current} partition(s)."
        )));
    }
    if total < current {
        return Err(ApplyError::InvalidPartitions(format!(
            "The topic {} currently has {current} partition(s); {new_total} would not be an increase.",
            topic.name
        )));
    }
    check_partition_count(image, current, total)?;
    let added = total - current;
    let factor = topic.partitions[0].target().len();
    let replicas = if assignment.is_empty() {
        placement::place(image, current, added, factor)?
    } else if assignment.len() != added {
        return Err(ApplyError::InvalidAssignment(format!(
            "Attempted to add {added} additional partition(s), but only {} assignment(s) were specified.",
            assignment.len()
        )));
    } else {
        placement::check_assignment(image, assignment, factor)?;
        placement::check_not_departing(image, &assignment.concat())?;
        assignment.to_vec()
    };
    let mut topic = Topic::clone(&topic);
    topic
        .partitions
        .extend(replicas.into_iter().map(new_partition));
    let topic = Arc::new(topic);
    image.put_topic(topic.clone());
    Ok(Outcome::Topic(topic))
}

fn set_broker_config(
    image: &mut Image,
    node: Option<NodeId>,
    edit: &ConfigEdit,
) -> Result<Outcome, ApplyError> {
    let none = super::Overrides::new();
    let current = match node {
        Some(id) => {
            require_node(image, id)?;
            image.node_configs.get(&id).unwrap_or(&none)
        }
        None => &image.cluster_config,
    };
    let overrides = edit.apply_to_broker(current, node.is_none())?;
    check_config_bytes(image, config_bytes(current), config_bytes(&overrides))?;
    image.put_broker_config(node, overrides)?;
    Ok(Outcome::Done)
}

fn set_topic_config(
    image: &mut Image,
    id: TopicId,
    edit: &ConfigEdit,
) -> Result<Outcome, ApplyError> {
    let topic = find_topic(image, id)?;
    image.require_level(edit.topic_feature_level())?;
    let (reserved, edit) = schema_ids::split_edit(image, &topic, edit)?;
    let overrides = edit.apply_to_topic(&topic.overrides)?;
    mirrors::settings::check_edit(image, &topic, &overrides)?;
    check_config_bytes(
        image,
        config_bytes(&topic.overrides),
        config_bytes(&overrides),
    )?;
    let config = image.topic_config(&topic.name, &overrides)?;

    let topic = Arc::new(Topic {
        config,
        overrides,
        ..Topic::clone(&topic)
    });
    tiers::configure(image, &topic)?;
    image.schema_ids = reserved;
    image.put_topic(topic.clone());
    Ok(Outcome::Topic(topic))
}

fn set_group_config(
    image: &mut Image,
    group: &str,
    edit: &ConfigEdit,
) -> Result<Outcome, ApplyError> {
    if group.is_empty() || group.len() > limits::GROUP_LEN_MAX {
        return Err(ApplyError::InvalidGroup);
    }
    let none = super::Overrides::new();
    let current = image.group_configs.get(group).unwrap_or(&none);
    let overrides = edit.apply_to_group(current)?;
    if crate::config::dead_letters::is_configured(&overrides)
        || crate::config::streams::is_configured(&overrides)
    {
        image.require_level(crate::FeatureLevel::V6)?;
    }
    let (old, new) = (
        config_bytes(current),
        config_bytes(&overrides) + group.len(),
    );
    check_config_bytes(image, old, new)?;
    image.put_group_config(group, overrides);
    Ok(Outcome::Done)
}

fn allocate_producer_ids(
    image: &mut Image,
    node: NodeId,
    count: u32,
) -> Result<Outcome, ApplyError> {
    require_node(image, node)?;
    if !(1..=limits::PRODUCER_ID_BLOCK_MAX).contains(&count) {
        return Err(ApplyError::InvalidProducerIdCount);
    }
    let first = image.next_producer_id;
    let next = first
        .checked_add(i64::from(count))
        .ok_or(ApplyError::ProducerIdsExhausted)?;
    image.next_producer_id = next;
    Ok(Outcome::ProducerIds { first, count })
}

fn bump_leader_epochs(image: &mut Image, node: NodeId) {
    let leads = |topic: &&Arc<Topic>| topic.partitions.iter().any(|p| p.leader == node);
    let topics: Vec<Arc<Topic>> = image.topics().filter(leads).cloned().collect();
    for topic in topics {
        let mut topic = Topic::clone(&topic);
        for partition in topic.partitions.iter_mut().filter(|p| p.leader == node) {
            // 2^31 restarts are out of reach, and an epoch must never decrease.
            partition.leader_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
            if partition.replicas.len() > 1 {
                partition.version = partition.version.wrapping_add(1);
            }
        }
        image.put_topic(Arc::new(topic));
    }
}
