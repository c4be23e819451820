//! Handles ConsumerGroupHeartbeat for members that join, rejoin, change their subscription or reconcile their assignment.
//!
//! A rejected heartbeat changes nothing.

use super::group::{ConsumerGroup, ConsumerMember};
use super::plan::{ChangedMember, GroupChangePlan, PlanInputs};
use super::records::{ConsumerGroupRecord, MemberValue};
use super::subscription;
use super::types::{
    Assignment, ConsumerHeartbeat, ConsumerHeartbeatResponse, JOINING_EPOCH, LEAVING_STATIC_EPOCH,
};
use crate::reconcile::{CurrentAssignment, OwnedPartitions, Reconciliation};
use crate::step::{GroupConfig, GroupCtx};
use crate::types::GroupError;
use millrace_types::base64url;
use millrace_types::limits::{GROUP_MEMBERS_MAX, GROUP_REGEXES_MAX};

/// The shortest interval at which all regular expressions are matched again.
const REGEX_REFRESH_INTERVAL_MS: u64 = 1_000;

/// What one request of a member changes.
pub struct MemberStep {
    pub records: Vec<ConsumerGroupRecord>,
    pub current: CurrentAssignment,
    pub assignment_changed: bool,
    /// Version of the topics that the group has taken into account.
    pub seen_topics: u64,
    pub regexes_at_ms: u64,
}

impl MemberStep {
    /// Whether the member's assignment, epoch or state changes.
    pub fn moves(&self) -> bool {
        let is_current =
            |record: &ConsumerGroupRecord| matches!(record, ConsumerGroupRecord::Current(..));
        self.records.iter().any(is_current)
    }
}

/// A member that was admitted to the group, before its step.
pub struct AdmittedMember {
    pub value: MemberValue,
    pub current: CurrentAssignment,
    pub target: Assignment,
    pub is_new: bool,
    /// The static member that it replaces.
    pub replaces: Option<String>,
}

impl AdmittedMember {
    pub fn new_member() -> AdmittedMember {
        AdmittedMember {
            value: MemberValue {
                rebalance_timeout_ms: -1,
                ..MemberValue::default()
            },
            current: CurrentAssignment::default(),
            target: Assignment::new(),
            is_new: true,
            replaces: None,
        }
    }

    pub fn known(member: &ConsumerMember) -> AdmittedMember {
        AdmittedMember {
            value: member.value.clone(),
            current: member.current.clone(),
            target: member.target.clone(),
            is_new: false,
            replaces: None,
        }
    }

    /// A new member with the instance id of a static one, whose assignment it takes over.
    pub fn replacing(id: &str, member: &ConsumerMember) -> AdmittedMember {
        AdmittedMember {
            current: CurrentAssignment {
                epoch: 0,
                previous_epoch: 0,
                ..member.current.clone()
            },
            replaces: Some(id.to_string()),
            ..AdmittedMember::known(member)
        }
    }
}

impl ConsumerHeartbeat {
    /// The id of the member, which a new one without an id gets here.
    pub fn member_id(&self, ctx: &mut GroupCtx) -> String {
        if self.member.is_empty() {
            base64url(&(ctx.random)().to_be_bytes())
        } else {
            self.member.clone()
        }
    }
}

impl ConsumerGroup {
    /// A heartbeat of a member that does not leave. Returns the response, and whether anything was written.
    ///
    /// # Errors
    /// The member is rejected, or the log rejects the write.
    pub fn heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        ctx: &mut GroupCtx,
        config: &GroupConfig,
    ) -> Result<(ConsumerHeartbeatResponse, bool), GroupError> {
        let id = request.member_id(ctx);
        let inputs = PlanInputs::new(ctx, config, Some(&request.user));
        let (step, beat) = self.plan_heartbeat(&id, request, &inputs)?;
        self.write(&step.records, ctx)?;
        self.finish_step(&id, &step, ctx, config);
        Ok((beat, !step.records.is_empty()))
    }

    /// After the records of a step are applied: updates what is not in the log.
    pub fn finish_step(
        &mut self,
        id: &str,
        step: &MemberStep,
        ctx: &GroupCtx,
        config: &GroupConfig,
    ) {
        self.seen_topics_version = step.seen_topics;
        self.regexes_at_ms = step.regexes_at_ms;
        self.restart_session(id, step.moves(), ctx.now_ms, &config.consumer);
    }

    /// Plans a heartbeat of the member `id`, without changing the group. The response holds once the records are written.
    ///
    /// # Errors
    /// The member is rejected.
    pub fn plan_heartbeat(
        &self,
        id: &str,
        request: &ConsumerHeartbeat,
        inputs: &PlanInputs,
    ) -> Result<(MemberStep, ConsumerHeartbeatResponse), GroupError> {
        let admitted = self.admit(id, request, inputs)?;
        let mut value = admitted.value.clone();
        let update = |current: &mut Option<String>, new: &Option<String>| {
            if new.is_some() {
                current.clone_from(new);
            }
        };
        update(&mut value.instance, &request.instance);
        update(&mut value.rack, &request.rack);
        update(&mut value.assignor, &request.assignor);
        update(&mut value.regex, &request.regex);
        value.regex = value.regex.filter(|text| !text.is_empty());
        if let Some(topics) = &request.topics {
            value.topics = topics.iter().cloned().collect();
        }
        if request.rebalance_timeout_ms != -1 {
            value.rebalance_timeout_ms = request.rebalance_timeout_ms;
        }
        value.client_id.clone_from(&request.client_id);
        value.client_host.clone_from(&request.client_host);
        value.classic = None;
        let step = self.plan_step(id, admitted, value, request.owned.as_deref(), inputs)?;
        let is_full = request.epoch == JOINING_EPOCH
            || (request.rebalance_timeout_ms != -1
                && (request.topics.is_some() || request.regex.is_some())
                && request.owned.is_some());
        let assigned = step.current.assigned.iter();
        let assignment = assigned.map(|(topic, p)| (*topic, p.keys().copied().collect()));
        let beat = ConsumerHeartbeatResponse {
            member: id.to_string(),
            epoch: step.current.epoch,
            heartbeat_interval_ms: inputs.config.heartbeat_interval_ms,
            assignment: (is_full || step.assignment_changed).then(|| assignment.collect()),
        };
        Ok((step, beat))
    }

    /// Identifies the member, and checks that it may send this heartbeat.
    fn admit(
        &self,
        id: &str,
        request: &ConsumerHeartbeat,
        inputs: &PlanInputs,
    ) -> Result<AdmittedMember, GroupError> {
        let joins = request.epoch == JOINING_EPOCH;
        let known = self.members.get(id);
        let instance = request.instance.as_ref();
        let of_instance = instance.and_then(|instance| self.instances.get(instance));
        match (instance, of_instance, known) {
            (Some(_), Some(other), _) if other != id && joins => {
                let member = &self.members[other];
                // A member that speaks the classic protocol never announces that it leaves temporarily.
                if !member.is_classic() && member.current.epoch != LEAVING_STATIC_EPOCH {
                    return Err(GroupError::UnreleasedInstanceId);
                }
                Ok(AdmittedMember::replacing(other, member))
            }
            (Some(_), Some(other), _) if other != id => Err(GroupError::FencedInstanceId),
            (Some(_), None, _) | (None, _, None) if !joins => Err(GroupError::UnknownMemberId),
            (_, _, Some(member)) => {
                member
                    .current
                    .check_epoch(request.epoch, request.owned.as_deref())?;
                Ok(AdmittedMember::known(member))
            }
            (_, _, None) => {
                let members_max = inputs.config.members_max.min(GROUP_MEMBERS_MAX);
                if self.members.len() < members_max {
                    Ok(AdmittedMember::new_member())
                } else {
                    Err(GroupError::GroupMaxSizeReached)
                }
            }
        }
    }

    /// Plans how a member with a new `value` moves one step towards its target. Plans a new target for all members first if
    /// subscriptions, topics or the assignor changed.
    pub fn plan_step(
        &self,
        id: &str,
        admitted: AdmittedMember,
        value: MemberValue,
        owned: OwnedPartitions,
        inputs: &PlanInputs,
    ) -> Result<MemberStep, GroupError> {
        let AdmittedMember {
            value: before,
            current,
            target,
            is_new,
            replaces,
        } = admitted;
        let mut plan = GroupChangePlan::new(self);
        if let Some(old) = &replaces {
            plan.remove(old);
        }
        let subscribes = is_new || value.topics != before.topics || value.regex != before.regex;
        if is_new || replaces.is_some() || value != before {
            let record = ConsumerGroupRecord::Member(id.to_string(), Some(value.clone()));
            plan.records.push(record);
        }
        if replaces.is_some() {
            let (id, target) = (id.to_string(), target.clone());
            plan.records.push(ConsumerGroupRecord::Current(
                id.clone(),
                Some(current.clone()),
            ));
            plan.records
                .push(ConsumerGroupRecord::Target(id, Some(target)));
        }
        plan.changed = Some(ChangedMember {
            id: id.to_string(),
            value: value.clone(),
            target: target.clone(),
        });

        let stale = inputs.topics.version() != self.seen_topics_version;
        let mut step = MemberStep {
            records: Vec::new(),
            current,
            assignment_changed: false,
            seen_topics: self.seen_topics_version,
            regexes_at_ms: self.regexes_at_ms,
        };
        match_regexes(&mut plan, &value, subscribes, stale, inputs, &mut step)?;
        let prefers = value.assignor != before.assignor && plan.changes_assignor(inputs.config);
        let mut epoch = self.epoch;
        if subscribes || prefers || stale {
            let hash = plan.metadata_hash(inputs.topics);
            if subscribes || prefers || hash != self.metadata_hash {
                epoch = plan.bump_epoch(hash);
            }
        }
        let (target_epoch, target) = if epoch > self.target_epoch {
            (epoch, plan.update_target_assignment(epoch, inputs))
        } else {
            (self.target_epoch, target)
        };
        let is_at_target = step.current.is_stable_at(target_epoch) && !subscribes && !stale;
        if !is_at_target {
            let own = step.current.clone();
            let subscribed = plan.subscribed(&value, inputs.topics);
            let reconciliation = Reconciliation {
                epoch: target_epoch,
                target: &target,
                is_subscribed: &|topic| subscribed.contains(topic),
                owned,
                held_by_others: &|topic, index| self.is_held_by_others(&own, *topic, index),
            };
            let next = reconciliation.step(&own);
            if next != own {
                step.assignment_changed = next.assigned != own.assigned;
                let record = ConsumerGroupRecord::Current(id.to_string(), Some(next.clone()));
                plan.records.push(record);
                step.current = next;
            }
        }
        step.records = plan.records;
        Ok(step)
    }
}

/// Matches the member's regular expression if it is new, and all of them if topics changed, at most once an interval.
fn match_regexes(
    plan: &mut GroupChangePlan,
    value: &MemberValue,
    subscribes: bool,
    stale: bool,
    inputs: &PlanInputs,
    step: &mut MemberStep,
) -> Result<(), GroupError> {
    let group = plan.group;
    if subscribes {
        plan.drop_unused_regexes();
        if let (Some(text), Some(user)) = (&value.regex, inputs.user)
            && plan.regex(text).is_none()
        {
            if group.regexes.len() >= GROUP_REGEXES_MAX {
                let why = "the group has too many regular expressions";
                return Err(GroupError::InvalidRegularExpression(why));
            }
            let (topics, wall_ms) = (inputs.topics, inputs.wall_ms);
            let resolved = subscription::resolve(text, user, topics, wall_ms)?;
            plan.set_regex(text, resolved);
        }
    }
    if !stale {
        return Ok(());
    }
    if group.regexes.is_empty() {
        step.seen_topics = inputs.topics.version();
        return Ok(());
    }
    // A member of the classic protocol has no expression, and leaves this to those that have.
    let Some(user) = inputs.user else {
        return Ok(());
    };
    if inputs.now_ms >= group.regexes_at_ms {
        step.seen_topics = inputs.topics.version();
        step.regexes_at_ms = inputs.now_ms + REGEX_REFRESH_INTERVAL_MS;
        for (text, before) in &group.regexes {
            let (topics, wall_ms) = (inputs.topics, inputs.wall_ms);
            let resolved = subscription::resolve(text, user, topics, wall_ms);
            // An expression from the log of another broker may be invalid here: its matches stay as they are.
            let Ok(resolved) = resolved else { continue };
            if plan.regex(text).is_some() && resolved.topics != before.topics {
                plan.set_regex(text, resolved);
            }
        }
    }
    Ok(())
}
