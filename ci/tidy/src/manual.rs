//! Checks the manual: links resolve, every page is linked, the paths in the map of the code exist, and history stays in the changelog.

use crate::Finding;
use std::collections::BTreeMap;

/// Where a reader begins.
const FIRST_PAGE: &str = "README.md";

/// Has a section for each release, with the version as its heading.
const CHANGELOG: &str = "bin/docs/changelog.md";

/// The pages that may name earlier releases: to upgrade from them, to test their data, or as the build that was measured.
const PAGES_WITH_HISTORY: &[&str] = &[
    CHANGELOG,
    "bin/docs/upgrading.md",
    "ci/README.md",
    "perf/RESULTS.md",
];

/// The text of each page, by its path from the root.
pub type Pages = BTreeMap<String, String>;

/// Checks the links between pages, and that each page is linked from the first one. `exists` answers for a path from the
/// root.
pub fn check_links(pages: &Pages, exists: impl Fn(&str) -> bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (page, text) in pages {
        for (line, target) in links(text) {
            let (path, anchor) = target.split_once('#').unwrap_or((&target, ""));
            let path = match path {
                "" => page.clone(),
                path => resolve(page, path),
            };
            let place = || format!("{page}:{line}");
            if !exists(&path) {
                findings.push(Finding::new(
                    place(),
                    format!("links to `{path}`, which is not there"),
                ));
                continue;
            }
            let has_anchor = |text: &String| headings(text).any(|heading| heading == anchor);
            if !anchor.is_empty() && !pages.get(&path).is_some_and(has_anchor) {
                let what = format!("links to `{path}#{anchor}`, which has no such heading");
                findings.push(Finding::new(place(), what));
            }
        }
    }
    let first = pages.get(FIRST_PAGE).map(String::as_str);
    let linked: Vec<String> = links(first.unwrap_or_default())
        .map(|(_, target)| resolve(FIRST_PAGE, &target))
        .collect();
    for page in pages.keys().filter(|page| *page != FIRST_PAGE) {
        if !linked.contains(page) {
            let what = format!("is not linked from {FIRST_PAGE}");
            findings.push(Finding::new(page.clone(), what));
        }
    }
    findings
}

/// Checks the map of the code on `page`: the paths it names are there, and no crate is forgotten.
pub fn check_map(
    page: &str,
    text: &str,
    crate_folders: &[&str],
    exists: impl Fn(&str) -> bool,
) -> Vec<Finding> {
    let named = paths_named(text, crate_folders);
    let mut findings = Vec::new();
    for (line, path) in &named {
        if !exists(path) {
            let what = format!("names `{path}`, which is not there");
            findings.push(Finding::new(format!("{page}:{line}"), what));
        }
    }
    for folder in crate_folders {
        let is_of = |path: &str| path.split('/').next() == Some(folder);
        if !named.iter().any(|(_, path)| is_of(path)) {
            findings.push(Finding::new(page, format!("its map lacks `{folder}`")));
        }
    }
    findings
}

/// Checks that the other pages name no feature level, and no release of the changelog but `current`.
pub fn check_history(pages: &Pages, current: &str) -> Vec<Finding> {
    let releases: Vec<&str> = pages[CHANGELOG]
        .lines()
        .filter_map(|line| line.strip_prefix("## "))
        .filter(|release| *release != current)
        .collect();
    let mut findings = Vec::new();
    for (page, text) in pages {
        if PAGES_WITH_HISTORY.contains(&page.as_str()) {
            continue;
        }
        for (n, line) in text.lines().enumerate() {
            let names_release = line
                .split(|c: char| !c.is_ascii_digit() && c != '.')
                .any(|number| releases.contains(&number.trim_matches('.')));
            let names_level = line
                .split("feature level ")
                .skip(1)
                .any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
            if names_release || names_level {
                let what = format!("move the earlier release or feature level to {CHANGELOG}");
                findings.push(Finding::new(format!("{page}:{}", n + 1), what));
            }
        }
    }
    findings
}

/// Line number and target of each link to a file of ours, outside of code.
fn links(text: &str) -> impl Iterator<Item = (usize, String)> + '_ {
    let mut in_block = false;
    let lines = text.lines().enumerate().filter(move |(_, line)| {
        in_block ^= line.starts_with("```");
        !in_block
    });
    lines.flat_map(|(n, line)| {
        let targets = line.split("](").skip(1);
        let targets = targets.filter_map(|rest| rest.split(')').next());
        let ours = targets.filter(|target| !target.contains("://"));
        ours.map(move |target| (n + 1, target.to_string()))
    })
}

/// A path on a page, from the root.
fn resolve(page: &str, path: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in path.split('/') {
        match part {
            ".." => drop(parts.pop()),
            "." => {}
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// The anchors of a page's headings.
fn headings(text: &str) -> impl Iterator<Item = String> + '_ {
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings.map(|line| {
        let text = line.trim_start_matches('#').trim().to_lowercase();
        let kept = text
            .chars()
            .filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.map(|c| if c == ' ' { '-' } else { c }).collect()
    })
}

/// Line number and text of each piece of inline code that is a path below one of `crate_folders`.
fn paths_named<'a>(text: &'a str, crate_folders: &[&str]) -> Vec<(usize, &'a str)> {
    let mut found = Vec::new();
    for (n, line) in text.lines().enumerate() {
        let inline = line.split('`').skip(1).step_by(2);
        let paths = inline.filter(|token| is_path(token, crate_folders));
        found.extend(paths.map(|path| (n + 1, path.trim_end_matches('/'))));
    }
    found
}

fn is_path(token: &str, crate_folders: &[&str]) -> bool {
    let plain = |c: char| c.is_alphanumeric() || "_-./".contains(c);
    let first = token.split('/').next().unwrap_or("");
    crate_folders.contains(&first) && token.chars().all(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLDERS: &[&str] = &["engine", "net"];

    fn missing(text: &str, there: &[&str]) -> Vec<String> {
        let found = check_map("map.md", text, FOLDERS, |path| there.contains(&path));
        found.into_iter().map(|f| f.to_string()).collect()
    }

    #[test]
    fn inline_paths_must_exist() {
        let text = "See `net/wire/` and `net::wire`, `cargo run`.\n`engine/src/api.rs`\n";
        let there = ["net/wire", "engine/src/api.rs"];
        assert_eq!(missing(text, &there), Vec::<String>::new());
        assert_eq!(
            missing(text, &there[..1]),
            ["map.md:2: names `engine/src/api.rs`, which is not there"]
        );
    }

    #[test]
    fn earlier_releases_and_feature_levels_stay_in_the_changelog() {
        let changelog = "## 0.2.0\nfeature level 5\n## 0.1.0\n";
        let page = "millrace:0.2.0, 10.1.0.0/16, the feature level of a cluster\nSince 0.1.0.\nAt feature level 5\n";
        let pages = Pages::from([
            (CHANGELOG.to_string(), changelog.to_string()),
            ("README.md".to_string(), page.to_string()),
        ]);
        let found = check_history(&pages, "0.2.0");
        let places: Vec<&str> = found.iter().map(|f| f.location.as_str()).collect();
        assert_eq!(places, ["README.md:2", "README.md:3"]);
    }

    #[test]
    fn a_forgotten_crate_is_found() {
        let found = missing("`net/`\n", &["net"]);
        assert_eq!(found, ["map.md: its map lacks `engine`"]);
    }

    #[test]
    fn links_lead_to_pages_and_headings_and_every_page_is_linked() {
        let pages = |first: &str| {
            let other = "# A broker's files\n[back](../../README.md) [up](#a-brokers-files)\n";
            Pages::from([
                ("README.md".to_string(), first.to_string()),
                ("bin/docs/files.md".to_string(), other.to_string()),
            ])
        };
        let found = |first: &str| {
            let pages = pages(first);
            let found = check_links(&pages, |path| pages.contains_key(path));
            found.iter().map(Finding::to_string).collect::<Vec<_>>()
        };
        let sound =
            "[files](bin/docs/files.md) [out](https://example.com/a)\n```\n[no](link)\n```\n";
        assert_eq!(found(sound), Vec::<String>::new());
        let gone = found("[files](bin/docs/files.md)\n[gone](bin/docs/gone.md#a)");
        assert!(
            gone.len() == 1 && gone[0].starts_with("README.md:2"),
            "{gone:?}"
        );
        let heading = found("[files](bin/docs/files.md) [files](bin/docs/files.md#b)");
        assert!(
            heading.len() == 1 && heading[0].contains("no such heading"),
            "{heading:?}"
        );
        let lost = found("nothing");
        assert!(
            lost.len() == 1 && lost[0].contains("not linked"),
            "{lost:?}"
        );
    }
}
