//! Assigns the active tasks: first the stateful ones, then the others.

use super::{Processes, Task};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Every member gets `base` tasks, and `extra` members one more. Each process has its share of the extra ones, so that a new process
/// gets work even if there are fewer tasks than members.
struct Quota<'a> {
    processes: &'a Processes,
    loads: Vec<usize>,
    base: usize,
    extra: usize,
    extra_of_process: Vec<usize>,
}

impl<'a> Quota<'a> {
    /// For `total` tasks, including those that the members have according to `loads`.
    fn new(total: usize, loads: &[usize], processes: &'a Processes) -> Quota<'a> {
        let (base, extra) = (total / loads.len(), total % loads.len());
        let share = |members: &Vec<usize>| (extra * members.len()).div_ceil(loads.len());
        let mut quota = Quota {
            processes,
            loads: vec![0; loads.len()],
            base,
            extra,
            extra_of_process: processes.members.iter().map(share).collect(),
        };
        for (member, load) in loads.iter().enumerate() {
            (0..*load).for_each(|_| quota.add(member));
        }
        quota
    }

    fn has_room(&self, member: usize) -> bool {
        let has_extra =
            self.extra > 0 && self.extra_of_process[self.processes.of_member[member]] > 0;
        self.loads[member] < self.base + usize::from(has_extra)
    }

    fn add(&mut self, member: usize) {
        assert!(self.has_room(member));
        if self.loads[member] == self.base {
            self.extra -= 1;
            self.extra_of_process[self.processes.of_member[member]] -= 1;
        }
        self.loads[member] += 1;
    }

    /// The member itself, or else another thread with the same state directory.
    fn near(&self, member: usize) -> Option<usize> {
        if self.has_room(member) {
            return Some(member);
        }
        let threads = self.processes.members[self.processes.of_member[member]]
            .iter()
            .copied();
        threads
            .filter(|thread| self.has_room(*thread))
            .min_by_key(|thread| self.loads[*thread])
    }
}

/// Returns the member of each task.
pub fn assign(tasks: &[Task], processes: &Processes) -> Vec<usize> {
    let mut owners = vec![None; tasks.len()];
    let mut loads = vec![0; processes.of_member.len()];
    let mut total = 0;
    for is_stateful in [true, false] {
        let indexes =
            Vec::from_iter((0..tasks.len()).filter(|at| tasks[*at].is_stateful == is_stateful));
        total += indexes.len();
        let mut quota = Quota::new(total, &loads, processes);
        place(tasks, indexes, &mut quota, &mut owners);
        loads = quota.loads;
    }
    owners
        .into_iter()
        .map(|owner| owner.expect("the quotas add up to the number of tasks"))
        .collect()
}

fn place(tasks: &[Task], mut indexes: Vec<usize>, quota: &mut Quota, owners: &mut [Option<usize>]) {
    let mut pass = |indexes: &mut Vec<usize>,
                    choose: &mut dyn FnMut(&Task, &Quota) -> Option<usize>| {
        indexes.retain(|at| {
            owners[*at] = choose(&tasks[*at], quota);
            owners[*at].inspect(|member| quota.add(*member)).is_none()
        });
    };
    // In this order, a member with too many tasks gives up some of each subtopology.
    indexes.sort_by_key(|at| tasks[*at].partition);
    pass(&mut indexes, &mut |task, quota| {
        task.previous_active
            .filter(|member| quota.has_room(*member))
    });
    pass(&mut indexes, &mut |task, quota| {
        task.warm_members().find_map(|member| quota.near(member))
    });

    // In this order, each subtopology is dealt out evenly.
    indexes.sort_unstable();
    let mut idlest = None;
    pass(&mut indexes, &mut |_, quota| {
        let idlest = idlest.get_or_insert_with(|| by_load(quota));
        // A member without room never gets any back.
        let Reverse((load, thread, member)) = std::iter::from_fn(|| idlest.pop())
            .find(|Reverse((.., member))| quota.has_room(*member))?;
        idlest.push(Reverse((load + 1, thread, member)));
        Some(member)
    });
}

/// Equal loads are ordered by thread, which alternates between the processes.
fn by_load(quota: &Quota) -> BinaryHeap<Reverse<(usize, usize, usize)>> {
    let threads = quota
        .processes
        .members
        .iter()
        .flat_map(|members| members.iter().enumerate());
    threads
        .map(|(thread, member)| Reverse((quota.loads[*member], thread, *member)))
        .collect()
}
