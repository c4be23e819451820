//! Handles StreamsGroupHeartbeat for members that join or stay.
//!
//! A heartbeat is validated before its first write. It then writes in up to three steps, and the group is consistent after each: the
//! member and the group epoch, the target assignment, and the member's next assignment.

use super::assign::assign;
use super::group::{Member, StreamsGroup};
use super::layout::Layout;
use super::records::{GroupValue, StreamsGroupRecord};
use super::topology::Topology;
use super::types::{
    MemberMetadata, Role, StreamsError, StreamsHeartbeat, StreamsHeartbeatResponse, TaskKey,
    TaskOffsets,
};
use super::validate::SUBTOPOLOGY_ID_BYTES_MAX;
use crate::codec::STRING_BYTES_MAX;
use crate::consumer::{GroupMetadataView, JOINING_EPOCH, LEAVING_STATIC_EPOCH};
use crate::step::GroupCtx;
use crate::types::GroupError;
use millrace_base::streams_config::StreamsConfig;
use millrace_types::limits::STREAMS_TASKS_MAX;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

impl StreamsGroup {
    /// The request must be valid; see [`StreamsHeartbeat::validate`].
    pub fn heartbeat(
        &mut self,
        mut request: StreamsHeartbeat,
        ctx: &mut GroupCtx,
    ) -> Result<StreamsHeartbeatResponse, StreamsError> {
        if request.epoch < JOINING_EPOCH {
            return Ok(self.leave(&request, ctx)?);
        }
        let config = ctx.topics.streams_config(&self.id);
        self.start_sessions(ctx.now_ms, &config);
        let replaced = self.admit(&request)?;
        let new_topology = match &request.topology {
            Some(sent) if self.adopts_topology(sent)? => Some(sent),
            Some(_) | None => None,
        };
        let layout = match new_topology {
            Some(new) => Rc::new(Layout::new(new, ctx.topics)),
            None => self.layout(ctx.topics),
        };
        if layout.task_count > STREAMS_TASKS_MAX {
            return Err(StreamsError::TooLarge(
                layout.task_count,
                "tasks",
                STREAMS_TASKS_MAX,
            ));
        }
        self.check_tasks(&request, &layout)?;

        self.update_group(&request, replaced, new_topology, &layout, &config, ctx)?;
        self.restart_session(&request.member, false, ctx.now_ms, &config);
        self.store_offsets(&mut request, &layout);
        if request.shuts_down {
            self.soft
                .shutdown_by
                .get_or_insert_with(|| request.member.clone());
        }
        if self.value.epoch > self.target_epoch && ctx.now_ms >= self.soft.next_assignment_ms {
            self.update_target(&layout, &config, ctx)?;
        }
        let next = self.next_assignment(&request.member, request.owned.as_deref());
        let current = &self.members[&*request.member].current;
        let has_new_tasks = next
            .as_ref()
            .is_some_and(|next| next.assigned != current.assigned);
        if next.is_some() {
            self.write(
                vec![StreamsGroupRecord::Current(request.member.clone(), next)],
                ctx,
            )?;
            self.restart_session(&request.member, true, ctx.now_ms, &config);
        }
        Ok(self.respond(&request, has_new_tasks, &layout, &config, ctx))
    }

    fn layout(&mut self, topics: &dyn GroupMetadataView) -> Rc<Layout> {
        let is_current = |(layout, version): &(Rc<Layout>, u64)| {
            *version == topics.version()
                || layout.metadata_hash == Layout::metadata_hash(&self.topology, topics)
        };
        let layout = match self.soft.layout.take().filter(is_current) {
            Some((layout, _)) => layout,
            None => Rc::new(Layout::new(&self.topology, topics)),
        };
        self.soft.layout = Some((layout.clone(), topics.version()));
        layout
    }

    /// Checks that the member may send this heartbeat. Returns the static member that it replaces.
    fn admit(&self, request: &StreamsHeartbeat) -> Result<Option<Arc<str>>, GroupError> {
        let joins = request.epoch == JOINING_EPOCH;
        let known = self.members.get(&*request.member);
        let instance = request.instance.as_ref();
        let of_instance = instance.and_then(|instance| self.instances.get(instance));
        match (of_instance, known) {
            (Some(other), None) if joins => match self.members[other].current.epoch {
                LEAVING_STATIC_EPOCH => Ok(Some(other.clone())),
                _ => Err(GroupError::UnreleasedInstanceId),
            },
            (Some(other), _) if **other != *request.member => Err(GroupError::FencedInstanceId),
            (None, Some(_)) if instance.is_some() && joins => Err(GroupError::FencedInstanceId),
            (None, _) if instance.is_some() && !joins => Err(GroupError::UnknownMemberId),
            (_, Some(member)) => {
                // A member that has missed the promotion of a standby task still reports the standby.
                let is_active = |(key, _): &&(TaskKey, Vec<i32>)| key.role == Role::Active;
                let owned = request.owned.as_ref();
                let active =
                    owned.map(|owned| Vec::from_iter(owned.iter().filter(is_active).cloned()));
                member
                    .current
                    .check_epoch(request.epoch, active.as_deref())
                    .map(|()| None)
            }
            (_, None) if !joins => Err(GroupError::UnknownMemberId),
            (_, None) if self.members.len() >= self.members_max() => {
                Err(GroupError::GroupMaxSizeReached)
            }
            (_, None) => Ok(None),
        }
    }

    /// Whether a joining member's topology replaces the group's. Kafka never replaces one, which locks out an application that only
    /// corrects its replication factor.
    ///
    /// A member with an older epoch is told that it is stale. Its topics must still be the group's, for which it was authorized.
    fn adopts_topology(&self, sent: &Topology) -> Result<bool, StreamsError> {
        if self.members.is_empty() {
            Ok(!self.has_topology() || *sent != self.topology)
        } else if sent.epoch <= self.topology.epoch && sent.has_tasks_of(&self.topology) {
            Ok(sent.epoch == self.topology.epoch && *sent != self.topology)
        } else {
            Err(StreamsError::TopologyMismatch)
        }
    }

    /// A member may still hold a task of a topic that was recreated with fewer partitions.
    fn check_tasks(&self, request: &StreamsHeartbeat, layout: &Layout) -> Result<(), StreamsError> {
        let member = self.members.get(&*request.member);
        for (key, partitions) in request.owned.iter().flatten().filter(|_| layout.is_ready()) {
            let count = layout.tasks.get(&key.subtopology).copied().unwrap_or(0);
            let is_held = |partition| {
                member.is_some_and(|m| m.current.assignment_epoch(key, partition).is_some())
            };
            if let Some(partition) = partitions
                .iter()
                .find(|p| !(0..count).contains(*p) && !is_held(**p))
            {
                let id = &key.subtopology[..key
                    .subtopology
                    .floor_char_boundary(SUBTOPOLOGY_ID_BYTES_MAX)];
                return Err(StreamsError::InvalidRequest(format!(
                    "Task {id}_{partition} does not exist: its subtopology has {count} tasks."
                )));
            }
        }
        Ok(())
    }

    /// Stores the topology and the member's metadata, and bumps the group epoch if an input of the assignment has changed.
    fn update_group(
        &mut self,
        request: &StreamsHeartbeat,
        replaced: Option<Arc<str>>,
        new_topology: Option<&Topology>,
        layout: &Layout,
        config: &StreamsConfig,
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        let id = &request.member;
        let before = self.members.get(replaced.as_deref().unwrap_or(id));
        let metadata = updated(
            before
                .map(|member| member.metadata.clone())
                .unwrap_or_default(),
            request,
        );
        let is_changed = before.is_none_or(|before| before.metadata != metadata);
        let moves_tasks = before.is_none_or(|before| {
            let (old, new) = (&before.metadata, &metadata);
            (&old.process, &old.rack, &old.tags, old.topology_epoch)
                != (&new.process, &new.rack, &new.tags, new.topology_epoch)
        });
        let mut records = Vec::new();
        let topology_epoch = new_topology.unwrap_or(&self.topology).epoch;
        if new_topology.is_some() {
            records.push(StreamsGroupRecord::Topology(new_topology.cloned()));
        }
        if let (Some(old), Some(before)) = (&replaced, before) {
            let mut member = Member {
                metadata,
                ..before.clone()
            };
            (member.current.epoch, member.current.previous_epoch) = (JOINING_EPOCH, JOINING_EPOCH);
            records.extend(Self::member_tombstones(old));
            records.extend(Self::member_records(id, &member));
        } else if is_changed {
            records.push(StreamsGroupRecord::Member(id.clone(), Some(metadata)));
        }
        let mut value = GroupValue {
            epoch: self.value.epoch,
            metadata_hash: layout.metadata_hash,
            validated_topology_epoch: if layout.is_ready() {
                topology_epoch
            } else {
                -1
            },
            assignment_configs: assignment_configs(config),
        };
        if moves_tasks || value != self.value {
            value.epoch = value.epoch.saturating_add(1);
            records.push(StreamsGroupRecord::Group(Some(value)));
        }
        if self.members.is_empty() {
            self.soft.is_initial_delay = true;
            self.soft.next_assignment_ms =
                ctx.now_ms + config.initial_rebalance_delay_ms.max(0) as u64;
        }
        self.write(records, ctx)
    }

    fn store_offsets(&mut self, request: &mut StreamsHeartbeat, layout: &Layout) {
        let known = |offsets: TaskOffsets| -> TaskOffsets {
            // The layout's own ID replaces the copy from the request.
            let known = offsets.into_iter().filter_map(|((id, partition), offset)| {
                let (id, count) = layout.tasks.get_key_value(&id)?;
                (0..*count)
                    .contains(&partition)
                    .then(|| ((id.clone(), partition), offset))
            });
            known.collect()
        };
        let offsets = request.task_offsets.take().map(known);
        let end_offsets = request.task_end_offsets.take().map(known);
        if offsets.is_none() && end_offsets.is_none() {
            return;
        }
        self.soft.revision += 1;
        self.update_member(&request.member, |member| {
            if let Some(offsets) = offsets {
                member.task_offsets = offsets;
            }
            if let Some(offsets) = end_offsets {
                member.task_end_offsets = offsets;
            }
        });
    }

    /// The target epoch is written last, so an assignment that is only partly stored is computed again. Reconciliation keeps tasks
    /// exclusive whatever the targets are.
    fn update_target(
        &mut self,
        layout: &Layout,
        config: &StreamsConfig,
        ctx: &mut GroupCtx,
    ) -> Result<(), GroupError> {
        let members = Vec::from_iter(self.members.values());
        let targets = assign(&members, &self.topology, &layout.tasks, config);
        let changed = self
            .members
            .iter()
            .zip(targets)
            .filter(|((_, member), target)| member.target != *target);
        let mut records = Vec::from_iter(
            changed
                .map(|((id, _), target)| StreamsGroupRecord::Target(id.to_string(), Some(target))),
        );
        records.push(StreamsGroupRecord::TargetEpoch(Some((
            self.value.epoch,
            ctx.wall_ms,
        ))));
        self.write_in_parts(records, ctx)?;
        self.soft.is_initial_delay = false;
        self.soft.next_assignment_ms = ctx.now_ms + config.assignment_interval_ms.max(0) as u64;
        Ok(())
    }
}

/// Applies the fields that a request has. A joining member sends its endpoint and rack if it has them.
fn updated(mut metadata: MemberMetadata, request: &StreamsHeartbeat) -> MemberMetadata {
    if request.epoch == JOINING_EPOCH {
        (metadata.endpoint, metadata.rack) = (None, None);
    }
    MemberMetadata {
        instance: request.instance.clone().or(metadata.instance),
        rack: request.rack.clone().or(metadata.rack),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => metadata.rebalance_timeout_ms,
            sent => sent,
        },
        topology_epoch: request
            .topology
            .as_ref()
            .map_or(metadata.topology_epoch, |sent| sent.epoch),
        process: request
            .process
            .as_deref()
            .map_or(metadata.process, Arc::from),
        endpoint: request.endpoint.clone().or(metadata.endpoint),
        tags: request.tags.clone().unwrap_or(metadata.tags),
    }
}

/// The configs on which the assignment depends, as Kafka stores them.
fn assignment_configs(config: &StreamsConfig) -> BTreeMap<String, String> {
    let mut configs = BTreeMap::from([(
        "num.standby.replicas".to_owned(),
        config.standby_replicas.to_string(),
    )]);
    if !config.rack_aware_tags.is_empty() {
        let mut tags = config.rack_aware_tags.join(",");
        // A longer value would differ from its record at every heartbeat after a replay.
        tags.truncate(tags.floor_char_boundary(STRING_BYTES_MAX));
        configs.insert("rack.aware.assignment.tags".to_owned(), tags);
    }
    configs
}
