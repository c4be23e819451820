//! Checks the table of rules against the source tree.

use super::{operations_table, table, Detector, Rule};
use crate::source::{self, end_of_item, words, SourceFile};
use millrace_engine::api::InjectedBug;
use std::collections::BTreeSet;
use std::path::Path;

const BUGS_FILE: &str = "engine/src/injected_bug.rs";

struct Tree(Vec<SourceFile>);

impl Tree {
    fn load() -> Tree {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        Tree(source::load(&root, &["engine", "net", "bin", "ci"]).expect("the source is readable"))
    }

    fn file(&self, path: &str) -> Option<&SourceFile> {
        self.0.iter().find(|file| file.path == path)
    }

    /// The definitions of a function: the file, and the position of the keyword `fn`.
    fn definitions(&self, path: &str, name: &str) -> Vec<(&SourceFile, usize)> {
        let Some(file) = self.file(path) else {
            return Vec::new();
        };
        let keyword = |at: usize| Some((file, file.code[..at].strip_suffix("fn ")?.len()));
        file.idents(name).into_iter().filter_map(keyword).collect()
    }

    fn has_function(&self, path: &str, name: &str) -> bool {
        let found = self.definitions(path, name);
        found.iter().any(|(file, at)| !file.is_test_at(*at))
    }

    /// The code of a `#[test]` function.
    fn test(&self, path: &str, name: &str) -> Option<&str> {
        let mut found = self.definitions(path, name).into_iter();
        let (file, at) =
            found.find(|(file, at)| file.code[..*at].trim_end().ends_with("#[test]"))?;
        Some(&file.code[at..end_of_item(&file.code, at)])
    }

    /// Whether the broker's code refers to a bug.
    fn has_hook(&self, bug: &str) -> bool {
        let mut files = self.0.iter().filter(|file| file.path != BUGS_FILE);
        files.any(|file| {
            file.crate_folder() != "ci" && file.idents(bug).iter().any(|at| !file.is_test_at(*at))
        })
    }

    /// The variants of `InjectedBug`, except those that a single node shows.
    fn cluster_bugs(&self) -> BTreeSet<String> {
        let code = &self.file(BUGS_FILE).expect("the list of bugs").code;
        let (_, variants) = code.split_once("pub enum InjectedBug {").expect("the enum");
        let (variants, _) = variants.split_once('}').expect("the end of the enum");
        let mut bugs: BTreeSet<String> = words(variants).map(|(_, name)| name.into()).collect();
        for single_node in [
            InjectedBug::ALL,
            InjectedBug::COMPACTION,
            InjectedBug::MOVES,
            InjectedBug::DISK_FAILURE,
            InjectedBug::UNDER_LOAD,
            InjectedBug::WRITE_THROUGH,
        ]
        .concat()
        {
            assert!(
                bugs.remove(&format!("{single_node:?}")),
                "{single_node:?} was not parsed"
            );
        }
        bugs
    }
}

fn problems_of(rule: &Rule, tree: &Tree) -> Vec<String> {
    let mut problems = Vec::new();
    if rule.enforced_by.is_empty() {
        problems.push("no enforcing function".to_string());
    }
    if rule.bugs.is_empty() {
        problems.push("no injected bug".to_string());
    }
    for (path, name) in rule.enforced_by {
        if !tree.has_function(path, name) {
            problems.push(format!("{path} has no function {name}"));
        }
    }
    for (bug, detector) in rule.bugs {
        let bug_name = format!("{bug:?}");
        if !tree.has_hook(&bug_name) {
            problems.push(format!("{bug:?} is not injected anywhere"));
        }
        match detector {
            Detector::Simulation if InjectedBug::OF_CLUSTERS.contains(bug) => {}
            Detector::Simulation => {
                problems.push(format!("{bug:?} is not in InjectedBug::OF_CLUSTERS"))
            }
            Detector::Test(path, name) => match tree.test(path, name) {
                Some(code) if words(code).any(|(_, word)| word == bug_name) => {}
                Some(_) => problems.push(format!("{name} does not inject {bug:?}")),
                None => problems.push(format!("{path} has no test {name}")),
            },
        }
    }
    problems
}

fn rules() -> impl Iterator<Item = &'static Rule> {
    table::RULES.iter().chain(operations_table::RULES)
}

fn bugs_without_rule<'a>(
    rules: impl IntoIterator<Item = &'a Rule>,
    tree: &Tree,
) -> BTreeSet<String> {
    let mut bugs = tree.cluster_bugs();
    for (bug, _) in rules.into_iter().flat_map(|rule| rule.bugs) {
        bugs.remove(&format!("{bug:?}"));
    }
    bugs
}

#[test]
fn every_rule_has_a_function_a_bug_and_a_detector() {
    let tree = Tree::load();
    let mut report = String::new();
    for rule in rules() {
        let problems = problems_of(rule, &tree);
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
    let unlisted = bugs_without_rule(rules(), &Tree::load());
    assert!(
        unlisted.is_empty(),
        "add these to the table of rules: {unlisted:?}"
    );
}

#[test]
fn defective_rows_are_reported() {
    const TESTS: &str = "ci/tests/a.rs";
    let tree = Tree(vec![
        SourceFile::new(
            "engine/src/a.rs",
            "fn guard() { called(InjectedBug::SkipTheCut); }\n// fn gone() {}",
        ),
        SourceFile::new(
            TESTS,
            "#[test]\nfn other() {}\nfn helper() { InjectedBug::SkipTheCut; }",
        ),
    ]);
    let empty = Rule {
        name: "",
        statement: "",
        enforced_by: &[],
        bugs: &[],
        deviation: "",
    };
    assert_eq!(
        problems_of(&empty, &tree),
        ["no enforcing function", "no injected bug"]
    );
    let defective = Rule {
        enforced_by: &[
            ("engine/src/a.rs", "guard"),
            ("engine/src/a.rs", "called"),
            ("engine/src/a.rs", "gone"),
            (TESTS, "helper"),
        ],
        bugs: &[
            (InjectedBug::SkipTheCut, Detector::Simulation),
            (InjectedBug::SkipTheCut, Detector::Test(TESTS, "other")),
            (InjectedBug::SkipTheCut, Detector::Test(TESTS, "helper")),
            (InjectedBug::LateAnswerCuts, Detector::Simulation),
        ],
        ..empty
    };
    let expected = [
        "engine/src/a.rs has no function called",
        "engine/src/a.rs has no function gone",
        "ci/tests/a.rs has no function helper",
        "other does not inject SkipTheCut",
        "ci/tests/a.rs has no test helper",
        "LateAnswerCuts is not injected anywhere",
        "LateAnswerCuts is not in InjectedBug::OF_CLUSTERS",
    ];
    assert_eq!(problems_of(&defective, &tree), expected);
    let unlisted = bugs_without_rule(&[defective], &Tree::load());
    assert!(unlisted.contains("KeepStaleInSync") && !unlisted.contains("SkipTheCut"));
}
