//! The sticky task assignor.
//!
//! The members' active tasks differ in number by at most one, and so do their stateful ones. Within that balance, a task stays where it
//! is, or else goes where its state is. Members, processes and tasks are indexes here.

mod active;
mod standby;
#[cfg(test)]
mod tests;

use super::group::Member;
use super::topology::Topology;
use super::types::{Role, TaskKey, Tasks};
use millrace_base::streams_config::StreamsConfig;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

struct Task<'a> {
    subtopology: &'a Arc<str>,
    partition: i32,
    is_stateful: bool,
    /// The member whose previous target has the task as active.
    previous_active: Option<usize>,
    previous_standbys: Vec<usize>,
    /// The members that have reported state of the task on disk, the most recent state first.
    reported: Vec<(Reverse<i64>, usize)>,
}

impl Task<'_> {
    /// The members that probably have state of the task, the most recent state first.
    fn warm_members(&self) -> impl Iterator<Item = usize> {
        let previous = self.previous_active.iter().chain(&self.previous_standbys);
        previous
            .copied()
            .chain(self.reported.iter().map(|(_, member)| *member))
    }
}

struct Processes {
    of_member: Vec<usize>,
    members: Vec<Vec<usize>>,
}

impl Processes {
    fn of(members: &[&Member]) -> Processes {
        let mut by_id: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, member) in members.iter().enumerate() {
            by_id
                .entry(&member.metadata.process)
                .or_default()
                .push(index);
        }
        let mut of_member = vec![0; members.len()];
        for (process, members) in by_id.values().enumerate() {
            members
                .iter()
                .for_each(|member| of_member[*member] = process);
        }
        Processes {
            of_member,
            members: by_id.into_values().collect(),
        }
    }
}

/// Returns the target of each member. `counts` has the number of tasks of each subtopology.
pub fn assign(
    members: &[&Member],
    topology: &Topology,
    counts: &BTreeMap<Arc<str>, i32>,
    config: &StreamsConfig,
) -> Vec<Tasks> {
    assert!(!members.is_empty());
    let tasks = tasks_of(members, topology, counts);
    let processes = Processes::of(members);
    let actives = active::assign(&tasks, &processes);
    let standbys = standby::assign(&tasks, &actives, members, &processes, config);
    let mut targets = vec![Tasks::new(); members.len()];
    for ((task, active), standbys) in tasks.iter().zip(actives).zip(standbys) {
        let standbys = standbys.into_iter().map(|member| (Role::Standby, member));
        for (role, member) in standbys.chain([(Role::Active, active)]) {
            let key = TaskKey::new(role, task.subtopology);
            targets[member]
                .entry(key)
                .or_default()
                .insert(task.partition);
        }
    }
    targets
}

/// All tasks, by subtopology and partition.
fn tasks_of<'a>(
    members: &[&Member],
    topology: &Topology,
    counts: &'a BTreeMap<Arc<str>, i32>,
) -> Vec<Task<'a>> {
    let mut tasks = Vec::new();
    let mut ranges = BTreeMap::new();
    for (subtopology, count) in counts {
        let is_stateful = topology.subtopologies[subtopology].is_stateful();
        let first = tasks.len();
        tasks.extend((0..*count).map(|partition| Task {
            subtopology,
            partition,
            is_stateful,
            previous_active: None,
            previous_standbys: Vec::new(),
            reported: Vec::new(),
        }));
        ranges.insert(&**subtopology, first..tasks.len());
    }
    let index_of = |subtopology: &str, partition: i32| {
        ranges
            .get(subtopology)?
            .clone()
            .nth(partition.try_into().ok()?)
    };
    for (index, member) in members.iter().enumerate() {
        for (key, partitions) in &member.target {
            for at in partitions
                .iter()
                .filter_map(|p| index_of(&key.subtopology, *p))
            {
                match key.role {
                    Role::Active => tasks[at].previous_active = Some(index),
                    Role::Standby | Role::Warmup => tasks[at].previous_standbys.push(index),
                }
            }
        }
        for ((subtopology, partition), offset) in &member.task_offsets {
            if let Some(at) = index_of(subtopology, *partition) {
                tasks[at].reported.push((Reverse(*offset), index));
            }
        }
    }
    tasks
        .iter_mut()
        .for_each(|task| task.reported.sort_unstable());
    tasks
}
