//! Measures rebalances: members of one group join, leave and vanish, and each phase is timed until the group is stable.
//!
//! A partition counts as assigned only while exactly one live member owns it.

mod board;
mod member;
mod protocols;
mod streams;

use crate::client::Client;
use crate::error::PerfError;
use crate::node::{CONNECT_TIMEOUT, Node};
use crate::process::{self, Process, Usage};
use board::{AssignmentBoard, Balance};
use member::{MEMBER_STACK_BYTES, Member, MemberCommand};
use millrace_plumbing::time::wall_ms;
use millrace_wire::ErrorCode;
use serde::Serialize;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long a broker may take until it has coordinators.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(60);
const COORDINATOR_PAUSE: Duration = Duration::from_millis(100);

/// How members and coordinator agree on who has what.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// The group leader assigns partitions; all members pause during a rebalance
    Classic,
    /// The coordinator assigns partitions; only reassigned partitions pause (KIP-848)
    Consumer,
    /// The coordinator assigns one stateful task for each partition (KIP-1071)
    Streams,
}

/// What a run consists of.
#[derive(Clone, Debug, Serialize)]
pub struct GroupsSpec {
    pub protocol: Protocol,
    pub topic: String,
    pub partitions: usize,
    pub members: usize,
    /// Of the members, those that leave, vanish and come back in turn.
    pub movers: usize,
    /// Of the classic protocol: after how much silence a member counts as gone.
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: u64,
    /// A phase that takes longer is a failure.
    pub timeout_seconds: u64,
}

/// What happens to the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// All members come at once.
    Join,
    /// Some say goodbye.
    Leave,
    /// As many come again.
    Return,
    /// Some are gone without a word; their session has to run out.
    Vanish,
}

/// From an event until every partition is shared out evenly among those who live.
#[derive(Clone, Debug, Serialize)]
pub struct Phase {
    pub event: Event,
    pub members: usize,
    pub seconds: f64,
    /// Partitions nobody had, times how long.
    pub unowned_partition_seconds: f64,
    /// Requests that members sent.
    pub requests: u64,
    pub usage: Option<Usage>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Rebalances {
    pub phases: Vec<Phase>,
    /// How often a member took what another one still had: must be none.
    pub overlaps: u64,
}

/// A member's thread and its command channel.
struct RunningMember {
    commands: Sender<MemberCommand>,
    thread: JoinHandle<Result<(), PerfError>>,
}

struct Run<'a> {
    spec: &'a GroupsSpec,
    coordinator: Node,
    group: String,
    board: Arc<AssignmentBoard>,
    /// The oldest first.
    running: Vec<RunningMember>,
    /// Members ever started.
    started: usize,
    broker: Option<Process>,
}

/// Runs all phases against one broker.
pub fn measure(
    spec: &GroupsSpec,
    bootstrap: &Node,
    pid: Option<u32>,
) -> Result<Rebalances, PerfError> {
    if spec.movers >= spec.members {
        return Err(PerfError::Usage(format!(
            "--movers ({}) must be less than --members ({})",
            spec.movers, spec.members
        )));
    }
    if spec.members > spec.partitions {
        return Err(PerfError::Usage(format!(
            "--members ({}) must not exceed --partitions ({})",
            spec.members, spec.partitions
        )));
    }
    process::allow_many_files();
    let mut client = Client::open(bootstrap, CONNECT_TIMEOUT)?;
    client.prepare_topic(&spec.topic, spec.partitions, -1, &[])?;
    let balance = if spec.protocol == Protocol::Streams {
        // The changelog exists beforehand, so that its creation is not timed.
        client.prepare_topic(
            &streams::changelog_of(&spec.topic),
            spec.partitions,
            -1,
            &[],
        )?;
        Balance::NoneAboveShare
    } else {
        Balance::WithinOne
    };
    let group = format!("millrace-perf-{}", wall_ms());
    let mut run = Run {
        spec,
        coordinator: coordinator(&mut client, &group, bootstrap)?,
        group,
        board: Arc::new(AssignmentBoard::new(spec.partitions, balance)),
        running: Vec::new(),
        started: 0,
        broker: pid.map(Process::new),
    };
    let phases = run.phases();
    // Also after a failure nobody goes on.
    let ended = run.stop_members(run.running.len(), MemberCommand::Vanish);
    let phases = phases?;
    ended?;
    Ok(Rebalances {
        phases,
        overlaps: run.board.overlaps(),
    })
}

/// Where the group's coordinator is, once there is one: asking makes some brokers create the topic it needs.
fn coordinator(client: &mut Client, group: &str, asked: &Node) -> Result<Node, PerfError> {
    let deadline = Instant::now() + COORDINATOR_TIMEOUT;
    loop {
        let answer = client.find_coordinator(group)?;
        let found = answer.coordinators.first();
        let found = found.ok_or_else(|| {
            PerfError::Usage("the FindCoordinator response contains no coordinator".into())
        })?;
        if found.error_code == ErrorCode::None.code() {
            return asked.sibling(found.host.as_str(), found.port);
        }
        if Instant::now() >= deadline {
            return Err(PerfError::Rejected {
                what: "finding the group's coordinator".into(),
                code: found.error_code,
            });
        }
        std::thread::sleep(COORDINATOR_PAUSE);
    }
}

impl Run<'_> {
    fn phases(&mut self) -> Result<Vec<Phase>, PerfError> {
        let (all, some) = (self.spec.members, self.spec.movers);
        Ok(vec![
            self.phase(Event::Join, |run| run.start(all))?,
            self.phase(Event::Leave, |run| {
                run.stop_members(some, MemberCommand::Leave)
            })?,
            self.phase(Event::Return, |run| run.start(some))?,
            self.phase(Event::Vanish, |run| {
                run.stop_members(some, MemberCommand::Vanish)
            })?,
        ])
    }

    fn phase(
        &mut self,
        event: Event,
        begin: impl FnOnce(&mut Self) -> Result<(), PerfError>,
    ) -> Result<Phase, PerfError> {
        let sample = |run: &Self| run.broker.as_ref().map(Process::sample).transpose();
        let before = sample(self)?;
        self.board.begin();
        let began = Instant::now();
        begin(self)?;
        let deadline = began + Duration::from_secs(self.spec.timeout_seconds);
        let Some(done) = self.board.wait_balanced(self.running.len(), deadline) else {
            self.check()?;
            let what = format!("{event:?}: {}", self.board.describe(self.running.len()));
            return Err(PerfError::TimedOut(what));
        };
        let after = sample(self)?;
        Ok(Phase {
            event,
            members: self.running.len(),
            seconds: done.at.duration_since(began).as_secs_f64(),
            unowned_partition_seconds: done.unowned_partition_seconds,
            requests: done.requests,
            usage: after.zip(before).map(|(a, b)| a.usage_since(&b)),
        })
    }

    fn start(&mut self, count: usize) -> Result<(), PerfError> {
        for _ in 0..count {
            let number = self.started;
            self.started += 1;
            let (orders, listener) = mpsc::channel();
            let member = Member {
                number,
                coordinator: self.coordinator.clone(),
                group: self.group.clone(),
                spec: self.spec.clone(),
                board: Arc::clone(&self.board),
                commands: listener,
            };
            let run_member = match self.spec.protocol {
                Protocol::Classic => protocols::run_classic,
                Protocol::Consumer => protocols::run_consumer,
                Protocol::Streams => streams::run,
            };
            self.board.arrive(number);
            let thread = std::thread::Builder::new()
                .stack_size(MEMBER_STACK_BYTES)
                .spawn(move || run_member(member))
                .map_err(PerfError::io("cannot start a member's thread"))?;
            self.running.push(RunningMember {
                commands: orders,
                thread,
            });
        }
        Ok(())
    }

    /// Stops the oldest members with a command.
    fn stop_members(&mut self, count: usize, order: MemberCommand) -> Result<(), PerfError> {
        let going: Vec<RunningMember> = self.running.drain(..count).collect();
        for member in &going {
            // One that is gone already says why when it is joined.
            let _gone = member.commands.send(order);
        }
        for member in going {
            joined(member)?;
        }
        Ok(())
    }

    /// Fails with the reason of a member that has given up.
    fn check(&mut self) -> Result<(), PerfError> {
        while let Some(at) = self.running.iter().position(|m| m.thread.is_finished()) {
            joined(self.running.swap_remove(at))?;
        }
        Ok(())
    }
}

fn joined(member: RunningMember) -> Result<(), PerfError> {
    match member.thread.join() {
        Ok(result) => result,
        Err(_) => Err(PerfError::Usage("a member's thread panicked".into())),
    }
}
