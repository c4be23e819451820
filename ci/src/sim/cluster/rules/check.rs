//! Checks the table of rules against the source tree and the table of injected bugs.

use super::{Check, Rule, mirroring_table, operations_table, table};
use crate::sim::injected_bugs::table::{Detector, Row, Table};
use crate::sim::source_tree::Tree;
use millrace_base::injected_bug::InjectedBug;
use millrace_tidy::source::SourceFile;
use std::collections::BTreeSet;

impl Check {
    /// Whether this check is the detector in a row of the table of injected bugs.
    fn is_detector_of(&self, row: &Row) -> bool {
        match (self, &row.detector) {
            (Check::Simulation(bug), Detector::Simulation(kind)) => *bug == row.bug && kind.cluster,
            (Check::Test(file, test), Detector::Test { path, name }) => {
                file == path && test == name
            }
            _ => false,
        }
    }
}

fn problems_of(rule: &Rule, tree: &Tree, bugs: &[Row]) -> Vec<String> {
    let mut problems = Vec::new();
    if rule.enforced_by.is_empty() {
        problems.push("no enforcing function".to_string());
    }
    if rule.checked_by.is_empty() {
        problems.push("no check".to_string());
    }
    for (path, name) in rule.enforced_by {
        if !tree.has_function(path, name) {
            problems.push(format!("{path} has no function {name}"));
        }
    }
    for check in rule.checked_by {
        match check {
            Check::Test(path, name) if tree.test(path, name).is_none() => {
                problems.push(format!("{path} has no test {name}"));
            }
            Check::Invariant(path, name) if !tree.has_function(path, name) => {
                problems.push(format!("{path} has no invariant {name}"));
            }
            Check::Simulation(bug) if !bugs.iter().any(|row| check.is_detector_of(row)) => {
                problems.push(format!("no cluster run is known to detect {bug:?}"));
            }
            Check::Test(..) | Check::Invariant(..) | Check::Simulation(_) => {}
        }
    }
    problems
}

fn rules() -> impl Iterator<Item = &'static Rule> {
    [
        table::RULES,
        operations_table::RULES,
        mirroring_table::RULES,
    ]
    .into_iter()
    .flatten()
}

/// The live bugs that need a cluster, and whose detectors check none of these rules.
fn bugs_without_rule<'a>(rules: impl IntoIterator<Item = &'a Rule>) -> Vec<InjectedBug> {
    let mut covered = [
        InjectedBug::ALL,
        InjectedBug::COMPACTION,
        InjectedBug::MOVES,
        InjectedBug::DISK_FAILURE,
        InjectedBug::UNDER_LOAD,
        InjectedBug::WRITE_THROUGH,
    ]
    .concat();
    let rows = Table::load().unwrap().rows;
    for check in rules.into_iter().flat_map(|rule| rule.checked_by) {
        let detected = rows.iter().filter(|row| check.is_detector_of(row));
        covered.extend(detected.map(|row| row.bug));
    }
    let live = InjectedBug::LIVE.iter().copied();
    live.filter(|bug| !covered.contains(bug)).collect()
}

#[test]
fn every_rule_has_a_function_and_a_check() {
    let (tree, bugs) = (Tree::load(), Table::load().unwrap().rows);
    let mut report = String::new();
    for rule in rules() {
        let problems = problems_of(rule, &tree, &bugs);
        if !problems.is_empty() {
            let Rule {
                name,
                statement,
                deviation,
                ..
            } = rule;
            report += &format!(
                "{name}: {statement} {deviation}\n  {}\n",
                problems.join("\n  ")
            );
        }
    }
    assert!(report.is_empty(), "{report}");
    let names: BTreeSet<&str> = rules().map(|rule| rule.name).collect();
    assert_eq!(names.len(), rules().count(), "two rules have the same name");
}

#[test]
fn every_cluster_bug_belongs_to_a_rule() {
    let unlisted = bugs_without_rule(rules());
    assert!(
        unlisted.is_empty(),
        "add the detectors of these to the table of rules: {unlisted:?}"
    );
}

#[test]
fn defective_rows_are_reported() {
    const TESTS: &str = "ci/tests/a.rs";
    let tree = Tree(vec![
        SourceFile::new(
            "engine/src/a.rs",
            "fn guard() { called(); }\n// fn gone() {}",
        ),
        SourceFile::new(TESTS, "#[test]\nfn other() {}\nfn helper() {}"),
    ]);
    let bugs = Table::parse("LeaderNotesNoEpoch ? ci/sim --cluster\nGroupsOvertake ? ci/sim");
    let bugs = bugs.unwrap().rows;
    let empty = Rule {
        name: "",
        statement: "",
        enforced_by: &[],
        checked_by: &[],
        deviation: "",
    };
    assert_eq!(
        problems_of(&empty, &tree, &bugs),
        ["no enforcing function", "no check"]
    );
    let defective = Rule {
        enforced_by: &[
            ("engine/src/a.rs", "guard"),
            ("engine/src/a.rs", "called"),
            ("engine/src/a.rs", "gone"),
            (TESTS, "helper"),
        ],
        checked_by: &[
            Check::Test(TESTS, "other"),
            Check::Test(TESTS, "helper"),
            Check::Invariant("engine/src/a.rs", "guard"),
            Check::Invariant("engine/src/a.rs", "gone"),
            Check::Simulation(InjectedBug::LeaderNotesNoEpoch),
            Check::Simulation(InjectedBug::GroupsOvertake),
        ],
        ..empty
    };
    let expected = [
        "engine/src/a.rs has no function called",
        "engine/src/a.rs has no function gone",
        "ci/tests/a.rs has no function helper",
        "ci/tests/a.rs has no test helper",
        "engine/src/a.rs has no invariant gone",
        "no cluster run is known to detect GroupsOvertake",
    ];
    assert_eq!(problems_of(&defective, &tree, &bugs), expected);
    let unlisted = bugs_without_rule(&[defective]);
    assert!(unlisted.contains(&InjectedBug::SkipTheCut));
    assert!(!unlisted.contains(&InjectedBug::LeaderNotesNoEpoch));
}
