//! Assigns the standby tasks of stateful tasks, each to a process that does not have the task yet.
//!
//! Different values of the rack-aware tags come first, then existing state up to a member's fair share, then balance.

use super::{Processes, Task};
use crate::streams::group::Member;
use millrace_base::streams_config::StreamsConfig;
use std::collections::{BTreeMap, BTreeSet};

/// Scales the load per thread of a process to an integer.
const LOAD_SCALE: usize = 1 << 16;

/// The values of one rack-aware tag, numbered. A missing tag is a value of its own.
struct Dimension {
    of_process: Vec<usize>,
    values: usize,
}

struct Placement<'a> {
    processes: &'a Processes,
    dimensions: Vec<Dimension>,
    loads: Vec<usize>,
    process_loads: Vec<usize>,
    /// Processes with the same tag values form a class.
    class_of: Vec<usize>,
    /// The processes of each class, by their load per thread.
    classes: Vec<BTreeSet<(usize, usize)>>,
    /// The first entry of each class. Ordering all processes instead would scan a whole zone for every task if zones differ in size.
    idlest: BTreeSet<(usize, usize)>,
    fair_share: usize,
}

impl Placement<'_> {
    /// The tags in which a process does not differ from all of those that have the task.
    fn conflicts(&self, process: usize, used: &[usize]) -> usize {
        let is_shared = |tag: &&Dimension| {
            used.iter()
                .any(|other| tag.of_process[*other] == tag.of_process[process])
        };
        self.dimensions.iter().filter(is_shared).count()
    }

    /// The tags whose values are all taken.
    fn unavoidable_conflicts(&self, used: &[usize]) -> usize {
        let taken = |tag: &Dimension| {
            BTreeSet::from_iter(used.iter().map(|process| tag.of_process[*process])).len()
        };
        self.dimensions
            .iter()
            .filter(|tag| taken(tag) == tag.values)
            .count()
    }

    /// The idlest of the unused processes with the fewest conflicts, and its conflicts.
    fn best_process(&self, used: &[usize]) -> (usize, usize) {
        let unavoidable = self.unavoidable_conflicts(used);
        let mut best: Option<(usize, usize)> = None;
        let unused = |(_, first): &(usize, usize)| {
            self.classes[self.class_of[*first]]
                .iter()
                .find(|(_, process)| !used.contains(process))
        };
        for (_, process) in self.idlest.iter().filter_map(unused) {
            let conflicts = self.conflicts(*process, used);
            if best.is_none_or(|(_, fewest)| conflicts < fewest) {
                best = Some((*process, conflicts));
            }
            if conflicts == unavoidable {
                break;
            }
        }
        best.expect("a task has fewer standbys than there are other processes")
    }

    fn idlest_thread(&self, process: usize) -> usize {
        let threads = self.processes.members[process].iter().copied();
        threads
            .min_by_key(|thread| self.loads[*thread])
            .expect("a process has a member")
    }

    /// A member that has the task's state, and is as good as any other.
    fn warm_member(&self, task: &Task, used: &[usize]) -> Option<usize> {
        let (_, fewest) = self.best_process(used);
        // Restoring goes on without a pause if an existing standby stays.
        let mut members = task
            .previous_standbys
            .iter()
            .copied()
            .chain(task.warm_members());
        members.find_map(|member| {
            let process = self.processes.of_member[member];
            let fits = !used.contains(&process) && self.conflicts(process, used) == fewest;
            let threads = fits.then(|| [member, self.idlest_thread(process)])?;
            threads
                .into_iter()
                .find(|thread| self.loads[*thread] < self.fair_share)
        })
    }

    fn add(&mut self, member: usize) {
        let process = self.processes.of_member[member];
        let key = |load: usize| {
            (
                load * LOAD_SCALE / self.processes.members[process].len(),
                process,
            )
        };
        let load = self.process_loads[process];
        let class = &mut self.classes[self.class_of[process]];
        self.idlest
            .remove(class.first().expect("a class has a process"));
        class.remove(&key(load));
        class.insert(key(load + 1));
        self.idlest.extend(class.first());
        self.process_loads[process] += 1;
        self.loads[member] += 1;
    }
}

/// Returns the standby members of each task. `actives` has the active member of each.
pub fn assign(
    tasks: &[Task],
    actives: &[usize],
    members: &[&Member],
    processes: &Processes,
    config: &StreamsConfig,
) -> Vec<Vec<usize>> {
    let count = processes.members.len();
    let replicas = (config.standby_replicas.max(0) as usize).min(count - 1);
    let mut stateful = Vec::from_iter((0..tasks.len()).filter(|at| tasks[*at].is_stateful));
    // Consecutive standbys go to different processes, so the tasks of a failed process can all move to warm members.
    stateful.sort_by_key(|at| processes.of_member[actives[*at]]);
    let dimensions = Vec::from_iter(
        config
            .rack_aware_tags
            .iter()
            .map(|tag| dimension(tag, members, processes)),
    );
    let classes = numbered(
        (0..count)
            .map(|process| Vec::from_iter(dimensions.iter().map(|tag| tag.of_process[process]))),
    );
    let mut by_class = vec![BTreeSet::new(); classes.values];
    for (process, class) in classes.of_process.iter().enumerate() {
        by_class[*class].insert((0, process));
    }
    let mut placement = Placement {
        processes,
        dimensions,
        loads: vec![0; members.len()],
        process_loads: vec![0; count],
        idlest: by_class
            .iter()
            .filter_map(|class| class.first().copied())
            .collect(),
        class_of: classes.of_process,
        classes: by_class,
        fair_share: (stateful.len() * replicas).div_ceil(members.len()),
    };
    let mut standbys: Vec<Vec<usize>> = vec![Vec::new(); tasks.len()];
    for is_sticky_pass in [true, false] {
        for &at in &stateful {
            while standbys[at].len() < replicas {
                let holders = standbys[at].iter().chain([&actives[at]]);
                let used = Vec::from_iter(holders.map(|member| processes.of_member[*member]));
                let member = match placement.warm_member(&tasks[at], &used) {
                    Some(member) => member,
                    None if is_sticky_pass => break,
                    None => placement.idlest_thread(placement.best_process(&used).0),
                };
                placement.add(member);
                standbys[at].push(member);
            }
        }
    }
    standbys
}

fn dimension(tag: &str, members: &[&Member], processes: &Processes) -> Dimension {
    numbered(
        processes
            .members
            .iter()
            .map(|threads| members[threads[0]].metadata.tags.get(tag)),
    )
}

fn numbered<T: Ord>(of_process: impl Iterator<Item = T>) -> Dimension {
    let mut numbers = BTreeMap::new();
    let number_of = |value| {
        let next = numbers.len();
        *numbers.entry(value).or_insert(next)
    };
    let of_process = of_process.map(number_of).collect();
    Dimension {
        of_process,
        values: numbers.len(),
    }
}
