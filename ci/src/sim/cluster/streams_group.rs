//! The heartbeats of a simulated Kafka Streams application, which has one stateful subtopology and two threads in each process.

use super::client::{Client, TOPIC};
use super::consumer_group::{Beat, CREW, REBALANCE_MS, Unit, retried};
use millrace_wire::streams_group_heartbeat::*;
use std::collections::BTreeSet;

const VERSION: i16 = 1;
const SUBTOPOLOGY: &str = "0";
const THREADS: usize = 2;
/// An active task and its standby.
pub const COPIES: usize = 2;

pub async fn configure(client: &mut Client) {
    let configs = [
        ("streams.num.standby.replicas", "1"),
        ("streams.initial.rebalance.delay.ms", "200"),
        ("streams.assignment.interval.ms", "100"),
    ];
    client.configure_group(CREW, &configs).await;
}

fn topology() -> Topology {
    let subtopology = Subtopology {
        subtopology_id: SUBTOPOLOGY.into(),
        source_topics: vec![TOPIC.into()],
        state_changelog_topics: vec![TopicInfo {
            name: "crew-changelog".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    Topology {
        epoch: 0,
        subtopologies: vec![subtopology],
    }
}

pub async fn heartbeat(
    client: &mut Client,
    (member, number): (&str, usize),
    epoch: i32,
    owned: &BTreeSet<Unit>,
) -> Beat {
    let process = number / THREADS;
    let tasks = |is_active: bool| {
        let partitions = Vec::from_iter(owned.iter().filter_map(|unit| match unit {
            Unit::TaskState { task, .. }
                if owned.contains(&Unit::ActiveTask(*task)) == is_active =>
            {
                Some(*task)
            }
            _ => None,
        }));
        let tasks = (!partitions.is_empty()).then(|| TaskIds {
            subtopology_id: SUBTOPOLOGY.into(),
            partitions,
        });
        Some(Vec::from_iter(tasks))
    };
    let request = StreamsGroupHeartbeatRequest {
        group_id: CREW.into(),
        member_id: member.to_owned().into(),
        member_epoch: epoch,
        rebalance_timeout_ms: REBALANCE_MS,
        topology: (epoch == 0).then(topology),
        active_tasks: tasks(true),
        standby_tasks: tasks(false),
        warmup_tasks: Some(Vec::new()),
        process_id: Some(process.to_string().into()),
        ..Default::default()
    };
    let code = |response: &StreamsGroupHeartbeatResponse| retried(response.error_code);
    let response = client.call_coordinator(CREW, &request, VERSION, code).await;
    let units = |(active, standby): (Vec<TaskIds>, Vec<TaskIds>)| {
        let states = active
            .iter()
            .chain(&standby)
            .flat_map(|tasks| &tasks.partitions);
        let states = states.map(|&task| Unit::TaskState { process, task });
        let active = active.iter().flat_map(|tasks| &tasks.partitions);
        states
            .chain(active.copied().map(Unit::ActiveTask))
            .collect()
    };
    Beat {
        error_code: response.error_code,
        member_epoch: response.member_epoch,
        assignment: response.active_tasks.zip(response.standby_tasks).map(units),
    }
}
