//! Runs a member of a streams group (KIP-1071), and records its active tasks on the board.
//!
//! Like Kafka Streams, the member follows the coordinator's heartbeat interval, and reports changed tasks at once.

use super::member::{Member, MemberCommand};
use super::protocols::RETRY_BACKOFF;
use crate::error::PerfError;
use millrace_client::membership::check_leave;
use millrace_wire::ErrorCode;
use millrace_wire::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, Subtopology, TopicInfo, Topology,
};
use std::time::Duration;

const THREADS_PER_PROCESS: usize = 4;
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
const LEAVING_EPOCH: i32 = -1;

pub fn changelog_of(topic: &str) -> String {
    format!("{topic}-changelog")
}

fn heartbeat(member: &Member, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: member.group.clone().into(),
        member_id: format!("{}-{}", member.group, member.number).into(),
        member_epoch,
        ..Default::default()
    }
}

fn joining(member: &Member) -> StreamsGroupHeartbeatRequest {
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![member.spec.topic.clone().into()],
        state_changelog_topics: vec![TopicInfo {
            name: changelog_of(&member.spec.topic).into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    StreamsGroupHeartbeatRequest {
        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
        topology: Some(Topology {
            epoch: 0,
            subtopologies: vec![subtopology],
        }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some((member.number / THREADS_PER_PROCESS).to_string().into()),
        ..heartbeat(member, 0)
    }
}

pub fn run(member: Member) -> Result<(), PerfError> {
    let mut client = member.connect()?;
    let (mut request, mut delay, mut owned) = (joining(&member), Duration::ZERO, None);
    loop {
        match member.wait_for_command(delay) {
            Some(MemberCommand::Leave) => {
                member.board.own(member.number, &[]);
                let response = member.call(&mut client, &heartbeat(&member, LEAVING_EPOCH))?;
                return Ok(check_leave(response.error_code)?);
            }
            Some(MemberCommand::Vanish) => return Ok(()),
            None => {}
        }
        let response = member.call(&mut client, &request)?;
        delay = RETRY_BACKOFF;
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => {}
            Some(
                ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator,
            ) => continue,
            Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => {
                member.board.own(member.number, &[]);
                (request, owned) = (joining(&member), None);
                continue;
            }
            _ => {
                return Err(PerfError::Rejected {
                    what: "a streams group heartbeat".into(),
                    code: response.error_code,
                });
            }
        }
        request = heartbeat(&member, response.member_epoch);
        delay = Duration::from_millis(response.heartbeat_interval_ms.max(0) as u64);
        let given = response.active_tasks.zip(response.standby_tasks);
        if let Some((active, standby)) = given.clone().filter(|_| given != owned) {
            let partitions = active.iter().flat_map(|tasks| &tasks.partitions);
            member.board.own(
                member.number,
                &Vec::from_iter(partitions.map(|partition| *partition as usize)),
            );
            (
                request.active_tasks,
                request.standby_tasks,
                request.warmup_tasks,
            ) = (Some(active), Some(standby), Some(Vec::new()));
            (owned, delay) = (given, Duration::ZERO);
        }
    }
}
