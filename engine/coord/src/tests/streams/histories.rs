//! Randomized runs of streams groups, with crashes of members and coordinators, rejected writes and lost responses.
//!
//! Checks that no task runs twice, that replaying the log restores the live state, and that all tasks are eventually assigned.

use super::*;
use crate::testing::{random_of, seeds};

const PARTITIONS: i32 = 5;
/// The process of each slot.
const PROCESSES: [&str; 6] = ["a", "a", "b", "b", "c", "d"];

#[test]
fn random_histories_of_streams_groups() {
    seeds(60).for_each(history);
}

fn history(seed: u64) {
    let mut random = random_of(seed + 11);
    let mut bench = bench(PARTITIONS);
    let mut slots: Vec<Option<Thread>> = vec![None; PROCESSES.len()];
    for step in 0..400 {
        let at = random() as usize % slots.len();
        (bench.log.rejects_writes, bench.log.writes_left) =
            (random().is_multiple_of(10), random() as usize % 3);
        match (random() % 20, &mut slots[at]) {
            (0..=5, slot @ None) => {
                let instance = at.is_multiple_of(3).then(|| format!("static{at}"));
                *slot = Some(Thread {
                    instance,
                    ..thread(&format!("{}{step}", PROCESSES[at]))
                });
            }
            (0..=11, slot) => beat(
                &mut bench,
                slot,
                random().is_multiple_of(2),
                random().is_multiple_of(8),
            ),
            (12, slot) if random().is_multiple_of(2) => {
                // The thread stops first, so it does not matter whether its request is sent or succeeds.
                if let Some(thread) = slot.take().filter(|_| !random().is_multiple_of(3)) {
                    let _either =
                        bench.send(thread.leaving(if thread.instance.is_some() { -2 } else { -1 }));
                }
            }
            (13, _) => {
                let (standby_replicas, assignment_interval_ms) =
                    ((random() % 3) as i32, (random() % 2 * 1_000) as i32);
                bench.topics.streams = Some(StreamsConfig {
                    standby_replicas,
                    assignment_interval_ms,
                    ..STREAMS_CONFIG
                });
            }
            (14, _) => {
                let (ids, begin) = (bench.coordinator.group_ids(), bench.log.records.len());
                if bench.step(|c, ctx| c.rewrite(&ids, ctx)).is_ok() {
                    bench.log.delete_before(begin);
                }
            }
            (15, _) => {
                bench.check_replay();
                bench.coordinator = bench.replayed();
            }
            (16, _) if random().is_multiple_of(8) => bench.topics.delete("counts"),
            (16, _) => drop(bench.topics.set("counts", PARTITIONS)),
            _ => bench.pass(random() % 6_000),
        }
        check_exclusive(&mut bench, &slots, seed);
    }
    check_liveness(&mut bench, &mut slots, seed);
}

fn beat(bench: &mut Bench, slot: &mut Option<Thread>, is_full: bool, is_lost: bool) {
    let Some(thread) = slot else { return };
    let request = if is_full || thread.epoch == 0 {
        thread.full()
    } else {
        thread.short()
    };
    match bench.send(request) {
        _ if is_lost => {}
        Ok(response) => thread.apply(&response),
        Err(StreamsError::Group(GroupError::FencedMemberEpoch | GroupError::UnknownMemberId)) => {
            (thread.epoch, thread.tasks) = (0, Tasks::new());
        }
        Err(StreamsError::Group(
            GroupError::FencedInstanceId | GroupError::UnreleasedInstanceId,
        )) => *slot = None,
        Err(StreamsError::Group(GroupError::NotAvailable)) => {}
        Err(other) => panic!("{other}"),
    }
}

/// A thread that the group has removed is a zombie, whose commits are rejected. One that has rejoined since has no tasks.
fn check_exclusive(bench: &mut Bench, slots: &[Option<Thread>], seed: u64) {
    let Ok(group) = bench.step(|c, ctx| c.describe_streams("g", ctx)) else {
        return;
    };
    let (mut active, mut in_process) = (BTreeSet::new(), BTreeSet::new());
    for thread in slots
        .iter()
        .flatten()
        .filter(|thread| group.members.iter().any(|member| member.id == thread.id))
    {
        for name in thread.names(Role::Active) {
            assert!(
                active.insert(name.clone()),
                "seed {seed}: {name} is active twice"
            );
        }
        for name in [thread.names(Role::Active), thread.names(Role::Standby)].concat() {
            assert!(
                in_process.insert((&thread.process, name.clone())),
                "seed {seed}: a process has {name} twice"
            );
        }
    }
}

fn check_liveness(bench: &mut Bench, slots: &mut [Option<Thread>], seed: u64) {
    (bench.log.rejects_writes, bench.topics.streams) = (false, None);
    bench.topics.set("counts", PARTITIONS);
    (slots[1], slots[4]) = (Some(thread("a-last")), Some(thread("c-last")));
    for _ in 0..20 {
        bench.pass(5_000);
        slots
            .iter_mut()
            .for_each(|slot| beat(bench, slot, true, false));
        check_exclusive(bench, slots, seed);
    }
    assert_eq!(bench.streams_group().state, "Stable", "seed {seed}");
    let threads = || slots.iter().flatten();
    let count = |role| {
        threads()
            .map(|thread| thread.names(role).len() as i32)
            .sum::<i32>()
    };
    assert_eq!(
        (count(Role::Active), count(Role::Standby)),
        (2 * PARTITIONS, PARTITIONS),
        "seed {seed}"
    );
    for thread in threads() {
        let known = thread
            .endpoints
            .iter()
            .flat_map(|endpoint| &endpoint.active);
        assert_eq!(
            known
                .map(|(_, partitions)| partitions.len() as i32)
                .sum::<i32>(),
            2 * PARTITIONS,
            "seed {seed}"
        );
    }
    bench.check_replay();
}
