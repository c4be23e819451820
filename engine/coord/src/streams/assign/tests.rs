//! Tests the balance, stickiness and standby placement of the task assignor.

use super::*;
use crate::streams::{InternalTopic, Subtopology};
use crate::testing::{STREAMS_CONFIG, random_of, seeds};
use std::collections::BTreeSet;

/// A role and a process.
type Holder = (Role, Arc<str>);

/// Subtopology `s` is stateful, and `p` is not.
struct App {
    counts: BTreeMap<Arc<str>, i32>,
    members: Vec<Member>,
    config: StreamsConfig,
}

impl App {
    fn new(stateful: i32, stateless: i32, threads: &[usize]) -> App {
        let mut app = App {
            counts: [("s".into(), stateful), ("p".into(), stateless)].into(),
            members: Vec::new(),
            config: STREAMS_CONFIG,
        };
        threads
            .iter()
            .enumerate()
            .for_each(|(process, threads)| app.start(process, *threads));
        app
    }

    fn start(&mut self, process: usize, threads: usize) {
        let mut member = Member::default();
        member.metadata.process = process.to_string().into();
        member
            .metadata
            .tags
            .insert("zone".into(), (process % 3).to_string());
        self.members.extend(vec![member; threads]);
    }

    /// Assigns, checks the invariants, and returns how many tasks became active in a process that did not have them.
    fn assign(&mut self) -> usize {
        let stateful = Subtopology {
            changelog_topics: [("log".into(), InternalTopic::default())].into(),
            ..Subtopology::default()
        };
        let subtopologies = [("s".into(), stateful), ("p".into(), Subtopology::default())].into();
        let before = self.holders();
        let targets = assign(
            &Vec::from_iter(&self.members),
            &Topology {
                epoch: 0,
                subtopologies,
            },
            &self.counts,
            &self.config,
        );
        self.members
            .iter_mut()
            .zip(targets)
            .for_each(|(member, target)| member.target = target);

        let after = self.holders();
        let processes =
            BTreeSet::from_iter(self.members.iter().map(|member| &member.metadata.process)).len();
        assert_eq!(after.len() as i32, self.counts.values().sum::<i32>());
        for ((subtopology, _), holders) in &after {
            let standbys = if &**subtopology == "s" {
                (self.config.standby_replicas as usize).min(processes - 1)
            } else {
                0
            };
            assert_eq!(
                holders
                    .iter()
                    .filter(|(role, _)| *role == Role::Active)
                    .count(),
                1
            );
            assert_eq!(
                BTreeSet::from_iter(holders.iter().map(|(_, process)| process)).len(),
                1 + standbys
            );
            assert_eq!(holders.len(), 1 + standbys);
        }
        for subtopologies in [&["s"][..], &["s", "p"]] {
            let loads = self.loads(Role::Active, subtopologies);
            assert!(
                loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1,
                "{loads:?}"
            );
        }
        let is_cold = |task, process: &Arc<str>| {
            !before
                .get(task)
                .into_iter()
                .flatten()
                .any(|(_, old)| old == process)
        };
        after
            .iter()
            .filter(|(task, holders)| is_cold(*task, &holders[0].1))
            .count()
    }

    /// The active holder comes first.
    fn holders(&self) -> BTreeMap<(Arc<str>, i32), Vec<Holder>> {
        let mut holders: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for member in &self.members {
            for (key, partitions) in &member.target {
                for partition in partitions {
                    let of_task = holders
                        .entry((key.subtopology.clone(), *partition))
                        .or_default();
                    of_task.push((key.role, member.metadata.process.clone()));
                    of_task.sort();
                }
            }
        }
        holders
    }

    fn loads(&self, role: Role, subtopologies: &[&str]) -> Vec<usize> {
        let count = |member: &Member, id: &str| {
            member
                .target
                .get(&TaskKey::new(role, &id.into()))
                .map_or(0, BTreeSet::len)
        };
        self.members
            .iter()
            .map(|member| subtopologies.iter().map(|id| count(member, id)).sum())
            .collect()
    }
}

#[test]
fn random_groups_are_balanced_and_a_repeated_assignment_moves_nothing() {
    for seed in seeds(200) {
        let mut random = random_of(seed);
        let mut app = App::new((random() % 30) as i32, (random() % 30) as i32, &[1]);
        app.config.standby_replicas = (random() % 3) as i32;
        app.config.rack_aware_tags =
            Vec::from_iter(random().is_multiple_of(2).then(|| "zone".to_owned()));
        for _ in 0..10 {
            if app.members.len() > 1 && random().is_multiple_of(3) {
                app.members.remove(random() as usize % app.members.len());
            } else {
                app.start(random() as usize % 6, 1 + random() as usize % 3);
            }
            app.assign();
            let actives = |app: &App| {
                Vec::from_iter(
                    app.holders()
                        .into_values()
                        .map(|mut holders| holders.remove(0)),
                )
            };
            let before = actives(&app);
            app.assign();
            assert_eq!(actives(&app), before, "seed {seed}");
        }
    }
}

#[test]
fn new_process_takes_only_its_share() {
    let mut app = App::new(500, 500, &[4; 24]);
    app.assign();
    app.start(24, 4);
    assert_eq!(app.assign(), 40);
    let standbys = app.loads(Role::Standby, &["s"]);
    assert!(
        standbys.iter().all(|load| (4..=6).contains(load)),
        "{standbys:?}"
    );
}

#[test]
fn new_process_gets_work_even_with_idle_threads() {
    let mut app = App::new(4, 0, &[4]);
    app.assign();
    app.start(1, 4);
    assert_eq!(app.assign(), 2);
}

#[test]
fn tasks_of_a_failed_process_move_to_their_standbys() {
    for (tasks, threads) in [(12, &[1; 3][..]), (24, &[2; 4]), (1_000, &[4; 25])] {
        let mut app = App::new(tasks, 0, threads);
        app.assign();
        app.members.drain(..threads[0]);
        assert_eq!(app.assign(), 0, "{tasks} tasks");
    }
}

#[test]
fn standbys_are_in_other_zones() {
    let mut app = App::new(30, 0, &[1, 1, 1, 4, 1, 1, 4]);
    app.config.standby_replicas = 2;
    app.assign();
    app.config.rack_aware_tags = vec!["zone".into()];
    app.assign();
    for holders in app.holders().values() {
        let zones = holders
            .iter()
            .map(|(_, process)| process.parse::<usize>().unwrap() % 3);
        assert_eq!(BTreeSet::from_iter(zones).len(), 3, "{holders:?}");
    }
}
