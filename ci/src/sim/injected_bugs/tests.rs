//! Checks the table of injected bugs against the source tree.

use super::search::printed_seed;
use super::table::{Detector, PATH, Row, Table, repository_root};
use super::{choose, find};
use crate::sim::source_tree::Tree;
use millrace_base::injected_bug::InjectedBug;
use millrace_tidy::source::{SourceFile, words};
use std::collections::BTreeSet;

/// The names in every `InjectedBug::NAME.is_active()` of the broker's code.
fn hooks(tree: &Tree) -> BTreeSet<String> {
    let mut hooks = BTreeSet::new();
    for file in tree.0.iter().filter(|file| file.crate_folder() != "ci") {
        for at in file.idents("InjectedBug") {
            let mut following = words(&file.code[at..]).skip(1).map(|(_, word)| word);
            if let (Some(name), Some("is_active")) = (following.next(), following.next())
                && name.starts_with(char::is_uppercase)
                && !file.is_test_at(at)
            {
                hooks.insert(name.to_string());
            }
        }
    }
    hooks
}

fn problems_of(rows: &[Row], tree: &Tree) -> Vec<String> {
    let hooks = hooks(tree);
    let listed: BTreeSet<String> = rows.iter().map(|row| format!("{:?}", row.bug)).collect();
    let mut problems = Vec::new();
    problems.extend(
        hooks
            .difference(&listed)
            .map(|bug| format!("{bug} has no row")),
    );
    problems.extend(
        listed
            .difference(&hooks)
            .map(|bug| format!("{bug} has no hook")),
    );
    for row in rows {
        let Detector::Test { path, name } = &row.detector else {
            continue;
        };
        let bug = format!("{:?}", row.bug);
        match tree.test(path, name) {
            Some(code) if words(code).any(|(_, word)| word == bug) => {}
            Some(_) => problems.push(format!("{name} does not inject {bug}")),
            None => problems.push(format!("{path} has no test {name}")),
        }
    }
    problems
}

#[test]
fn every_bug_has_a_hook_and_a_detector() {
    let (table, tree) = (Table::load().unwrap(), Tree::load());
    let problems = problems_of(&table.rows, &tree);
    assert!(problems.is_empty(), "{PATH}: {problems:#?}");
    let live = InjectedBug::LIVE.iter().map(|bug| format!("{bug:?}"));
    assert_eq!(hooks(&tree), live.collect::<BTreeSet<_>>());
}

#[test]
fn defective_rows_are_reported() {
    let tree = Tree(vec![
        SourceFile::new(
            "engine/src/a.rs",
            "fn a() { InjectedBug::SkipTheCut.is_active(); InjectedBug::GroupsOvertake.is_active(); }",
        ),
        SourceFile::new(
            "ci/tests/a.rs",
            "#[test]\nfn other() {}\nfn helper() { InjectedBug::SkipTheCut; }",
        ),
    ]);
    let table = "SkipTheCut - ci/tests/a.rs other\nSkipTheCut 3 ci/tests/a.rs helper\nLateAnswerCuts ? ci/sim --cluster";
    let expected = [
        "GroupsOvertake has no row",
        "LateAnswerCuts has no hook",
        "other does not inject SkipTheCut",
        "ci/tests/a.rs has no test helper",
    ];
    assert_eq!(
        problems_of(&Table::parse(table).unwrap().rows, &tree),
        expected
    );
}

#[test]
fn malformed_rows_are_rejected() {
    for row in [
        "SkipTheCut 1",
        "SkipTheCut x ci/sim",
        "SkipTheCut - ci/sim",
        "SkipTheCut 1 ci/sim --other",
        "Other 1 ci/sim",
    ] {
        assert!(Table::parse(row).is_err(), "{row}");
    }
}

#[test]
fn table_is_written_as_it_was_read() {
    let text = std::fs::read_to_string(repository_root().join(PATH)).unwrap();
    assert_eq!(Table::parse(&text).unwrap().to_string(), text);
}

#[test]
fn unknown_bugs_cannot_be_injected() {
    assert_eq!(find("skipthecut"), Ok(InjectedBug::SkipTheCut));
    let error = |name| choose(Some(name)).unwrap_err();
    assert!(error("Other").starts_with("unknown bug Other"));
}

#[test]
fn seed_is_taken_from_the_line_of_its_bug() {
    let output = "running 1 test\nseed 4 detects ExchangeUnnamed\nseed 17 detects SkipTheCut\n";
    assert_eq!(printed_seed(output, InjectedBug::SkipTheCut), Some(17));
    assert_eq!(printed_seed(output, InjectedBug::LateAnswerCuts), None);
}
