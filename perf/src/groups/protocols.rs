//! Runs a member in the classic or the consumer protocol, and records its partitions on the board.
//!
//! A member releases revoked partitions on the board before its next request, so the board never sees a false overlap.

use super::member::{Member, MemberCommand};
use crate::client::Client;
use crate::error::PerfError;
use millrace_client::membership::{
    ClassicMembership, ConsumerMembership, HeartbeatOutcome, JoinOutcome, check_leave,
};
use std::time::Duration;

pub const RETRY_BACKOFF: Duration = Duration::from_millis(100);

pub fn run_classic(member: Member) -> Result<(), PerfError> {
    let mut client = member.connect()?;
    let mut membership = ClassicMembership::new(
        &member.group,
        &member.spec.topic,
        member.spec.partitions,
        member.spec.session_timeout_ms,
    );
    loop {
        member.board.own(member.number, &[]);
        let Some(assigned) = join(&member, &mut client, &mut membership)? else {
            if member.wait_for_command(RETRY_BACKOFF).is_some() {
                return Ok(());
            }
            continue;
        };
        member.board.own(member.number, &assigned);
        loop {
            match member.wait_for_command(Duration::from_millis(member.spec.heartbeat_interval_ms))
            {
                Some(MemberCommand::Leave) => {
                    let response = member.call(&mut client, &membership.leave_request())?;
                    return Ok(check_leave(response.error_code)?);
                }
                Some(MemberCommand::Vanish) => return Ok(()),
                None => {}
            }
            let response = member.call(&mut client, &membership.heartbeat_request())?;
            let must_rejoin = membership.on_heartbeat(response.error_code)?;
            if must_rejoin {
                break;
            }
        }
    }
}

/// Returns the assigned partitions, or `None` if the member has to rejoin after a backoff.
fn join(
    member: &Member,
    client: &mut Client,
    membership: &mut ClassicMembership,
) -> Result<Option<Vec<usize>>, PerfError> {
    loop {
        let response = member.call(client, &membership.join_request())?;
        match membership.on_join(response)? {
            JoinOutcome::Rejoin => {}
            JoinOutcome::Backoff => return Ok(None),
            JoinOutcome::Sync(sync) => return Ok(membership.on_sync(&member.call(client, &sync)?)?),
        }
    }
}

pub fn run_consumer(member: Member) -> Result<(), PerfError> {
    let mut client = member.connect()?;
    let metadata = client.metadata(&member.spec.topic)?;
    let missing = || PerfError::Usage(format!("topic {} no longer exists", member.spec.topic));
    let topic_id = metadata.topics.first().ok_or_else(missing)?.topic_id;
    // Hundreds of members would each hold the metadata of every partition.
    drop(metadata);
    let member_id = format!("{}-{}", member.group, member.number);
    let mut membership =
        ConsumerMembership::new(&member.group, &member_id, &member.spec.topic, topic_id);
    let mut delay = Duration::ZERO;
    loop {
        match member.wait_for_command(delay) {
            Some(MemberCommand::Leave) => {
                member.board.own(member.number, &[]);
                let response = member.call(&mut client, &membership.leave_request())?;
                return Ok(check_leave(response.error_code)?);
            }
            Some(MemberCommand::Vanish) => return Ok(()),
            None => {}
        }
        let response = member.call(&mut client, &membership.heartbeat_request())?;
        delay = match membership.on_heartbeat(response)? {
            HeartbeatOutcome::Stable(interval) => interval,
            HeartbeatOutcome::Reassigned(partitions) => {
                member.board.own(member.number, &partitions);
                Duration::ZERO
            }
            HeartbeatOutcome::Fenced => {
                member.board.own(member.number, &[]);
                RETRY_BACKOFF
            }
            HeartbeatOutcome::Backoff => RETRY_BACKOFF,
        };
    }
}
