//! The mode that measures group rebalances. A partition with two owners is reported as a failure.

use super::values::{at_least_one, duration, some_seconds};
use super::{check_valid, finish, load::Target};
use crate::error::PerfError;
use crate::groups::{self, GroupsSpec, Protocol};
use crate::poll::pin_to_cpu;
use crate::progress::Progress;
use crate::report::{Report, Table};
use clap::Args;
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  millrace perf groups --members 500 --partitions 1000\n  millrace perf groups --protocol classic --movers 50 --pid $(pgrep -n millrace)"
)]
pub struct GroupsArgs {
    #[command(flatten)]
    target: Target,
    /// Group protocol
    #[arg(long, value_enum, default_value = "classic")]
    protocol: Protocol,
    /// Topic to use; created if it does not exist
    #[arg(long, default_value = "millrace-perf-groups")]
    topic: String,
    /// Number of partitions in the topic
    #[arg(long, default_value_t = 1_000, value_parser = at_least_one)]
    partitions: usize,
    #[arg(long, default_value_t = 500, value_parser = at_least_one)]
    members: usize,
    /// Number of members that leave, rejoin and crash
    #[arg(long, default_value_t = 50, value_parser = at_least_one)]
    movers: usize,
    /// Session timeout in seconds (classic protocol only)
    #[arg(long, default_value_t = 10.0, value_parser = some_seconds)]
    session_timeout: f64,
    /// Heartbeat interval in seconds (classic protocol only)
    #[arg(long, default_value_t = 3.0, value_parser = some_seconds)]
    heartbeat_interval: f64,
    /// Timeout for each phase, in seconds
    #[arg(long, default_value_t = 300)]
    timeout: u64,
    /// CPU core to run all members on
    #[arg(long)]
    cpu: Option<usize>,
}

pub fn groups(args: GroupsArgs, json: Option<PathBuf>) -> Result<(), PerfError> {
    if let Some(cpu) = args.cpu {
        // The members' threads inherit it.
        pin_to_cpu(cpu)?;
    }
    let milliseconds = |seconds| duration(seconds).as_millis();
    let spec = GroupsSpec {
        protocol: args.protocol,
        topic: args.topic,
        partitions: args.partitions,
        members: args.members,
        movers: args.movers,
        session_timeout_ms: i32::try_from(milliseconds(args.session_timeout))
            .map_err(|_| PerfError::Usage("--session-timeout is too long".into()))?,
        heartbeat_interval_ms: milliseconds(args.heartbeat_interval) as u64,
        timeout_seconds: args.timeout,
    };
    let progress = Progress::timed("rebalancing", None);
    let measured = groups::measure(&spec, &args.target.node()?, args.target.pid)?;
    drop(progress);
    let mut table = Table::default();
    for phase in &measured.phases {
        let used = phase.usage.as_ref().map_or(String::new(), |usage| {
            format!(", {:.2} s of the broker's CPU", usage.cpu_seconds)
        });
        table.line(
            format!("{:?}, then {} members", phase.event, phase.members),
            format!(
                "{:.2} s, {:.0} partition seconds without an owner, {} requests{used}",
                phase.seconds, phase.unowned_partition_seconds, phase.requests
            ),
        );
    }
    let overlaps = measured.overlaps;
    let workload = serde_json::json!(spec);
    finish(&Report::new("groups", workload, measured), &table, json)?;
    match overlaps {
        0 => Ok(()),
        _ => check_valid(vec![format!(
            "a member was assigned a partition that another member still owned ({overlaps} times)"
        )]),
    }
}
