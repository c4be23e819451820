//! Applies the rules of this crate to the source tree.

use millrace_tidy::{Finding, callers, manual, modules, mutable_state, source, style};
use std::path::{Path, PathBuf};
use std::process::Command;

const CRATE_FOLDERS: &[&str] = &["engine", "net", "bin", "perf", "ci"];

fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("ci/tidy lies in the workspace").to_path_buf()
}

fn demand_none(mut findings: Vec<Finding>) {
    findings.sort();
    let lines: Vec<String> = findings.iter().map(Finding::to_string).collect();
    assert!(
        lines.is_empty(),
        "{} findings:\n{}",
        lines.len(),
        lines.join("\n")
    );
}

fn files() -> Vec<source::SourceFile> {
    let files = source::load(&root(), CRATE_FOLDERS).expect("the crates' folders are readable");
    for folder in CRATE_FOLDERS {
        let present = files.iter().any(|f| f.crate_folder() == *folder);
        assert!(present, "no source of `{folder}` was read");
    }
    files
}

#[test]
fn modules_import_only_lower_layers() {
    demand_none(modules::check(&files()));
}

#[test]
fn public_functions_have_callers() {
    demand_none(callers::check(&files()));
}

#[test]
fn log_and_replica_keep_their_state_private() {
    demand_none(files().iter().flat_map(mutable_state::check_file).collect());
}

/// Runs Cargo in the workspace root, and returns its standard output.
fn cargo(arguments: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments.split(' '))
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("cargo prints UTF-8")
}

/// The features of `library` in `cargo build -p PACKAGE`.
fn features(package: &str, library: &str) -> Vec<String> {
    let tree = cargo(&format!(
        "tree --offline --package {package} --edges normal --prefix none --format {{lib}}:{{f}}"
    ));
    let features = tree
        .lines()
        .find_map(|line| line.strip_prefix(&format!("{library}:")));
    let features = features.expect("the package depends on the library");
    features.split_terminator(',').map(String::from).collect()
}

#[test]
fn broker_is_built_without_simulator_and_injected_bugs() {
    for library in [
        "millrace_base",
        "millrace_engine",
        "millrace_rt",
        "millrace_wire",
    ] {
        assert_eq!(features("millrace", library), Vec::<String>::new());
    }
}

#[test]
fn libraries_include_the_simulator_by_default() {
    assert_eq!(
        features("millrace-engine", "millrace_engine"),
        ["default", "sim"]
    );
    assert_eq!(features("millrace-net", "millrace_engine"), ["sim"]);
}

#[test]
fn files_keep_the_style() {
    demand_none(files().iter().flat_map(style::check_file).collect());
}

/// Collects the Markdown files below `dir`, by their path from the root. Works without git.
fn read_pages(dir: &Path, pages: &mut manual::Pages) {
    for entry in std::fs::read_dir(root().join(dir)).expect("the tree is readable") {
        let entry = entry.expect("the tree is readable");
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = dir.join(&name);
        if entry.file_type().expect("the tree is readable").is_dir() {
            let generated = ["target", "node_modules"].contains(&name.as_str());
            if !generated && !name.starts_with('.') && path != Path::new("data") {
                read_pages(&path, pages);
            }
        } else if name.ends_with(".md") {
            let text = std::fs::read_to_string(entry.path()).expect("pages are text");
            pages.insert(path.to_string_lossy().into_owned(), text);
        }
    }
}

#[test]
fn the_manual_leads_to_what_is_there() {
    let mut pages = manual::Pages::new();
    read_pages(Path::new(""), &mut pages);
    let exists = |path: &str| root().join(path).exists();
    demand_none(manual::check_links(&pages, exists));
    let map = "engine/docs/architecture.md";
    demand_none(manual::check_map(map, &pages[map], CRATE_FOLDERS, exists));
}

#[test]
fn the_manual_describes_the_current_release() {
    let mut pages = manual::Pages::new();
    read_pages(Path::new(""), &mut pages);
    demand_none(manual::check_history(&pages, env!("CARGO_PKG_VERSION")));
}
