//! Prints a counterexample. The README explains the notation.

use crate::set::Set;
use crate::state::{NodeId, State};
use crate::steps::Step;

pub fn print(trace: &[(Step, State)], nodes: u8) {
    for (step, state) in trace {
        let partition = &state.partition;
        let leader = partition
            .leader
            .map_or("none".into(), |leader| leader.to_string());
        let mut replicas = ids(partition.replicas);
        if partition.is_reassigning() {
            replicas += &format!(" to {}", ids(partition.target));
        }
        let logs: Vec<_> = (0..nodes).map(|node| replica(state, node)).collect();
        let step = format!("{step:?}");
        println!(
            "  {step:32} epoch {} leader {leader} replicas {replicas} ISR {:4} {}",
            partition.epoch,
            ids(partition.isr),
            logs.join(" ")
        );
    }
}

fn ids(nodes: Set) -> String {
    nodes.iter().map(|node| node.to_string()).collect()
}

fn replica(state: &State, node: NodeId) -> String {
    let log = state.log(node);
    let record = |offset| {
        let mark = match offset {
            _ if offset < log.start => return "_".to_string(),
            _ if log.corrupt_at == Some(offset) => "!",
            _ if offset >= log.durable_end => "?",
            _ => "",
        };
        format!(
            "{}{}{mark}",
            char::from(b'a' + log.at(offset).id),
            log.at(offset).epoch
        )
    };
    let records: Vec<_> = (0..log.end).map(record).collect();
    let status = match (state[node].is_running, state.is_stalled(node)) {
        (false, _) => "down",
        (true, true) => "stalled",
        (true, false) => "",
    };
    format!("{status}[{}]{}", records.join(" "), log.high_watermark)
}
