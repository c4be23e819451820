//! Converts non-empty groups between the classic and the consumer protocol.
//!
//! Members keep their assignments, and the generation becomes the group epoch or vice versa.

use super::classic::consumer_protocol::{Subscription, decode_assignment};
use super::classic::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, ClassicMember, GroupState};
use super::consumer::records::{ClassicMemberValue, MemberValue};
use super::consumer::{
    Assignment, ConsumerGroup, ConsumerGroupRecord, ConsumerHeartbeat, ConsumerHeartbeatResponse,
    GroupMetadataView, PlanInputs,
};
use super::reconcile::{CurrentAssignment, MemberState, PartitionEpochs};
use super::step::{GroupConfig, GroupCtx};
use super::types::GroupError;
use bytes::Bytes;
use millrace_records::key_values::KeyValue;
use millrace_types::limits::GROUP_MEMBERS_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// A member joins by the consumer protocol: creates the consumer group, with the members of the classic one if there is one.
///
/// # Errors
/// The classic group cannot be converted, the member is rejected, or the log rejects the write. Nothing changed.
pub fn upgrade(
    id: &str,
    classic: Option<&mut ClassicGroup>,
    request: &ConsumerHeartbeat,
    ctx: &mut GroupCtx,
    config: &GroupConfig,
) -> Result<(ConsumerGroup, ConsumerHeartbeatResponse), GroupError> {
    let converted = match &classic {
        Some(classic) => converted(classic, ctx, config)?,
        None => Vec::new(),
    };
    let mut group = ConsumerGroup::new(id);
    converted.iter().for_each(|record| group.apply(record));
    let member = request.member_id(ctx);
    let inputs = PlanInputs::new(ctx, config, Some(&request.user));
    let (step, beat) = group.plan_heartbeat(&member, request, &inputs)?;
    let tombstone = classic.as_ref().and_then(|classic| classic.tombstone());
    let mut records: Vec<KeyValue> = tombstone.into_iter().collect();
    let new = converted.iter().chain(&step.records);
    records.extend(new.map(|record| record.encode(id)));
    ctx.log.append(&records)?;
    if let Some(classic) = classic {
        classic.reject_all_pending(GroupError::RebalanceInProgress, ctx);
    }
    step.records.iter().for_each(|record| group.apply(record));
    group.finish_step(&member, &step, ctx, config);
    group.start_classic_sessions(ctx.now_ms, &config.consumer);
    Ok((group, beat))
}

/// The records that create a consumer group with the members of a classic one; none if it has no members.
///
/// # Errors
/// The group has to stay a classic one.
fn converted(
    classic: &ClassicGroup,
    ctx: &GroupCtx,
    config: &GroupConfig,
) -> Result<Vec<ConsumerGroupRecord>, GroupError> {
    let mut records = Vec::new();
    if classic.members.is_empty() {
        return Ok(records);
    }
    let has_consumers = classic.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE);
    let max = config.consumer.members_max.min(GROUP_MEMBERS_MAX);
    let fits = classic.members.len() <= max;
    if !has_consumers || !fits || !config.consumer.migration.upgrades() {
        return Err(GroupError::GroupIdNotFound);
    }
    for (id, member) in &classic.members {
        records.extend(converted_member(classic, id, member, ctx.topics)?);
    }
    records.push(ConsumerGroupRecord::Group(Some((classic.generation, 0))));
    records.push(ConsumerGroupRecord::TargetEpoch(Some((
        classic.generation,
        ctx.wall_ms,
    ))));
    Ok(records)
}

/// # Errors
/// The member's metadata is malformed, or its assignment has user data of a custom assignor, which would be lost.
fn converted_member(
    group: &ClassicGroup,
    id: &str,
    member: &ClassicMember,
    topics: &dyn GroupMetadataView,
) -> Result<[ConsumerGroupRecord; 3], GroupError> {
    let unreadable = GroupError::GroupIdNotFound;
    let preferred = member.protocols.first().map(|(name, _)| name.as_str());
    let protocol = group.protocol.as_deref().or(preferred).ok_or(unreadable)?;
    let subscription = Subscription::decode(&member.metadata(protocol));
    let subscription = subscription.map_err(|_| unreadable)?;
    let mut target = Assignment::new();
    if !member.assignment.is_empty() {
        let assignment = decode_assignment(&member.assignment);
        let (partitions, has_user_data) = assignment.map_err(|_| unreadable)?;
        if has_user_data {
            return Err(GroupError::CustomAssignor);
        }
        for (name, indexes) in partitions {
            if let Some(topic) = topics.by_name(&name) {
                target.entry(topic.id).or_default().extend(indexes);
            }
        }
    }
    let ms = |ms: u64| i32::try_from(ms).unwrap_or(i32::MAX);
    let value = MemberValue {
        instance: member.instance.clone(),
        rack: subscription.rack,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: subscription.topics,
        regex: None,
        rebalance_timeout_ms: ms(member.rebalance_ms),
        assignor: None,
        classic: Some(ClassicMemberValue {
            session_timeout_ms: ms(member.session_ms),
            protocols: member.protocols.clone(),
        }),
    };
    let with_epoch = |partitions: &BTreeSet<i32>| {
        let partitions = partitions.iter();
        partitions.map(|index| (*index, group.generation)).collect()
    };
    let all = target.iter();
    let current = CurrentAssignment {
        epoch: group.generation,
        previous_epoch: group.generation,
        state: MemberState::Stable,
        assigned: all.map(|(topic, p)| (*topic, with_epoch(p))).collect(),
        revoking: PartitionEpochs::new(),
    };
    Ok([
        ConsumerGroupRecord::Member(id.to_string(), Some(value)),
        ConsumerGroupRecord::Target(id.to_string(), Some(target)),
        ConsumerGroupRecord::Current(id.to_string(), Some(current)),
    ])
}

/// The last member of the consumer protocol leaves: creates a classic group with the other members, which then join again.
///
/// # Errors
/// The log rejects the write; nothing changed.
pub fn downgrade(
    id: &str,
    consumer: &ConsumerGroup,
    leaving: &[String],
    ctx: &mut GroupCtx,
    config: &GroupConfig,
) -> Result<ClassicGroup, GroupError> {
    let mut classic = ClassicGroup::new(id, ctx.wall_ms);
    let mut assignments: BTreeMap<String, Bytes> = BTreeMap::new();
    let remaining = consumer.members.iter();
    for (id, member) in remaining.filter(|(id, _)| !leaving.contains(*id)) {
        let Some(value) = &member.value.classic else {
            continue;
        };
        let assignment = member.classic_assignment(ctx.topics);
        assignments.insert(id.clone(), assignment);
        let session_ms = value.session_timeout_ms.max(0) as u64;
        let as_classic = ClassicMember {
            instance: member.value.instance.clone(),
            client_id: member.value.client_id.clone(),
            client_host: member.value.client_host.clone(),
            session_ms,
            rebalance_ms: member.rebalance_ms(),
            protocols: value.protocols.clone(),
            deadline_ms: ctx.now_ms + session_ms,
            ..ClassicMember::default()
        };
        classic.add_member(id.clone(), as_classic, CONSUMER_PROTOCOL_TYPE);
    }
    classic.generation = consumer.epoch;
    classic.protocol = classic.choose_protocol();
    classic.state = GroupState::Stable;
    let value = classic.value(&assignments);
    let mut records = consumer.tombstones();
    records.push(classic.record(&value));
    ctx.log.append(&records)?;
    classic.apply(value, ctx.now_ms);
    classic.rebalance(ctx, config);
    Ok(classic)
}
