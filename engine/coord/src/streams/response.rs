//! Builds the response to a member's heartbeat: its tasks, the group's statuses, and the endpoints for interactive queries.

use super::group::{Member, StreamsGroup};
use super::layout::Layout;
use super::types::{
    EndpointPartitions, Role, Status, StatusCode, StreamsHeartbeat, StreamsHeartbeatResponse,
};
use crate::consumer::{GroupMetadataView, JOINING_EPOCH};
use crate::reconcile::MemberState;
use crate::step::GroupCtx;
use millrace_base::streams_config::StreamsConfig;

/// The heartbeat interval of a member that waits for tasks. At the usual interval, a released task would idle for seconds.
const WAITING_INTERVAL_MS: i32 = 500;
/// How long after a silent member's session ends the others are told to return.
const EXPIRY_MARGIN_MS: u64 = 100;
/// How often the members are scanned for the next expiry.
const EXPIRY_SCAN_INTERVAL_MS: u64 = 250;
/// The time between two attempts to create the internal topics doubles within this range.
const CREATION_BACKOFF_MS: (u64, u64) = (1_000, 8_000);

impl StreamsGroup {
    pub(super) fn respond(
        &mut self,
        request: &StreamsHeartbeat,
        has_new_tasks: bool,
        layout: &Layout,
        config: &StreamsConfig,
        ctx: &GroupCtx,
    ) -> StreamsHeartbeatResponse {
        let creates_topics = self.is_creation_due(layout, ctx.now_ms);
        let heartbeat_interval_ms =
            self.heartbeat_interval_ms(&request.member, layout, config, ctx.now_ms);
        let waits = heartbeat_interval_ms < config.heartbeat_interval_ms;
        let member = &self.members[&*request.member];
        let assigned = member.current.assigned.iter();
        let tasks =
            assigned.map(|(key, partitions)| (key.clone(), partitions.keys().copied().collect()));
        // The extra heartbeats of a waiting member do not each get the endpoints, which change with every step of a rebalance.
        let is_extra =
            waits && request.epoch != JOINING_EPOCH && ctx.now_ms < member.next_endpoints_ms;
        let endpoint_epoch = if is_extra {
            request.endpoint_epoch
        } else {
            self.endpoint_epoch(layout)
        };
        let response = StreamsHeartbeatResponse {
            epoch: member.current.epoch,
            heartbeat_interval_ms,
            task_offset_interval_ms: config.task_offset_interval_ms,
            acceptable_recovery_lag: Some(config.acceptable_recovery_lag),
            statuses: self.statuses(member, layout, config),
            // A member reports its tasks when it joins, and after a request that may have lost its response.
            tasks: (has_new_tasks || request.owned.is_some()).then(|| tasks.collect()),
            endpoint_epoch,
            endpoints: (endpoint_epoch != request.endpoint_epoch)
                .then(|| self.endpoints(layout, ctx.topics)),
            missing_topics: layout.missing_topics.clone(),
            creates_topics,
        };
        if let Some(member) = self
            .members
            .get_mut(&*request.member)
            .filter(|_| response.endpoints.is_some())
        {
            member.next_endpoints_ms = ctx.now_ms + config.heartbeat_interval_ms.max(0) as u64;
        }
        response
    }

    fn is_assignment_delayed(&self) -> bool {
        self.value.epoch > self.target_epoch
    }

    /// A member learns of new tasks only from a response, so it returns early if some are about to be free.
    fn heartbeat_interval_ms(
        &mut self,
        id: &str,
        layout: &Layout,
        config: &StreamsConfig,
        now_ms: u64,
    ) -> i32 {
        // A client fails once source topics have been missing for two heartbeat intervals.
        if layout
            .problem
            .as_ref()
            .is_some_and(|problem| problem.code == StatusCode::MissingSourceTopics)
        {
            return config.heartbeat_interval_ms;
        }
        if now_ms >= self.soft.next_scan_ms {
            self.soft.next_expiry_ms = self.next_deadline_ms();
            self.soft.next_scan_ms = now_ms + EXPIRY_SCAN_INTERVAL_MS;
        }
        let until_expiry_ms = self
            .soft
            .next_expiry_ms
            .and_then(|at_ms| i32::try_from(at_ms.saturating_sub(now_ms) + EXPIRY_MARGIN_MS).ok());
        let waits = self.is_assignment_delayed()
            || self.members[id].current.state == MemberState::Unreleased;
        let early = [until_expiry_ms, waits.then_some(WAITING_INTERVAL_MS)];
        early
            .into_iter()
            .flatten()
            .fold(config.heartbeat_interval_ms, i32::min)
    }

    fn is_creation_due(&mut self, layout: &Layout, now_ms: u64) -> bool {
        let soft = &mut self.soft;
        if layout.missing_topics.is_empty() {
            soft.creation_backoff_ms = 0;
        }
        let is_due = !layout.missing_topics.is_empty() && now_ms >= soft.next_creation_ms;
        if is_due {
            soft.creation_backoff_ms =
                (2 * soft.creation_backoff_ms).clamp(CREATION_BACKOFF_MS.0, CREATION_BACKOFF_MS.1);
            soft.next_creation_ms = now_ms + soft.creation_backoff_ms;
        }
        is_due
    }

    fn statuses(&self, member: &Member, layout: &Layout, config: &StreamsConfig) -> Vec<Status> {
        let mut statuses = Vec::new();
        let (own, of_group) = (member.metadata.topology_epoch, self.topology.epoch);
        if own < of_group {
            let detail =
                format!("The member has topology epoch {own}, but the group has {of_group}.");
            statuses.push(Status::new(StatusCode::StaleTopology, detail));
        }
        if self.is_assignment_delayed() {
            let cause = if self.soft.is_initial_delay {
                "initial rebalance delay"
            } else {
                "assignment interval"
            };
            let detail = format!("Assignment delayed due to the configured {cause}.");
            statuses.push(Status::new(StatusCode::AssignmentDelayed, detail));
        }
        statuses.extend(layout.problem.clone());
        if let Some(by) = &self.soft.shutdown_by {
            let detail = format!(
                "Member {by} has failed, and requested a shutdown of the whole application."
            );
            statuses.push(Status::new(StatusCode::ShutdownApplication, detail));
        }
        if let Some(tag) = config
            .rack_aware_tags
            .iter()
            .find(|tag| !member.metadata.tags.contains_key(*tag))
        {
            let detail = format!(
                "Standby tasks are spread by a client tag that this member lacks; set client.tag.{tag}."
            );
            statuses.push(Status::new(StatusCode::MissingClientTags, detail));
        }
        statuses
    }

    /// A hash, not a counter: a new coordinator then neither repeats the epoch of other endpoints nor resends the same ones.
    fn endpoint_epoch(&self, layout: &Layout) -> i32 {
        if !layout.is_ready() || self.endpoints_hash == 0 {
            return 0;
        }
        let hash = self.endpoints_hash ^ layout.metadata_hash as u64;
        ((hash >> 33) as i32).max(1)
    }

    fn endpoints(
        &self,
        layout: &Layout,
        topics: &dyn GroupMetadataView,
    ) -> Vec<EndpointPartitions> {
        let members = self.members.values().filter(|_| layout.is_ready());
        let of_member = |member: &Member| {
            Some(EndpointPartitions {
                endpoint: member.metadata.endpoint.clone()?,
                active: self.input_partitions(member, Role::Active, topics),
                standby: self.input_partitions(member, Role::Standby, topics),
            })
        };
        members.filter_map(of_member).collect()
    }

    /// An input topic may have fewer partitions than its subtopology has tasks.
    fn input_partitions(
        &self,
        member: &Member,
        role: Role,
        topics: &dyn GroupMetadataView,
    ) -> Vec<(String, Vec<i32>)> {
        let mut all = Vec::new();
        for (key, tasks) in member
            .current
            .assigned
            .iter()
            .filter(|(key, _)| key.role == role)
        {
            let subtopology = self.topology.subtopologies.get(&key.subtopology);
            for name in subtopology
                .into_iter()
                .flat_map(|subtopology| subtopology.inputs())
            {
                let count = topics.by_name(name).map_or(0, |topic| topic.partitions);
                let partitions =
                    Vec::from_iter(tasks.range(..count).map(|(partition, _)| *partition));
                if !partitions.is_empty() {
                    all.push((name.clone(), partitions));
                }
            }
        }
        all
    }
}
