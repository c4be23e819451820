//! Checks which top-level modules of `engine`, `engine/storage`, `net` and `bin/common` may import which. Cargo does the same between crates.
//!
//! A row of the table permits only modules of earlier rows, so the table cannot permit a cycle.

use crate::Finding;
use crate::source::{SourceFile, paths_at};

/// A module and the modules that it may import: lists of names separated by spaces.
/// `a/b` names a module inside `a` that has a row of its own.
type Row = (&'static str, &'static [&'static str]);

/// The lowest layer first.
const STORAGE: &[Row] = &[
    ("data_dirs", &[]),
    ("response_memory", &[]),
    ("requests", &["response_memory"]),
    ("rate_limits", &[]),
    ("journal", &[]),
    ("log", &["data_dirs journal rate_limits requests"]),
    ("manifest", &["journal log"]),
    ("checkpoint", &["journal log manifest"]),
    ("log_bounds", &["checkpoint journal"]),
];

const ENGINE: &[Row] = &[
    // Modules of lower crates, which not every module may import.
    ("checkpoint", &[]),
    ("coord", &[]),
    ("journal", &[]),
    ("log", &[]),
    ("log_bounds", &[]),
    ("manifest", &[]),
    ("boxed", &[]),
    ("mirror", &[]),
    ("peers", &[]),
    ("replica", &["journal log"]),
    ("adoption_marker", &[]),
    ("shard", &[BASE]),
    ("services/metadata", &[BASE, "shard"]),
    ("services/partitions", &[BASE, "shard services/metadata"]),
    ("services/remote", &[BASE, "shard"]),
    (
        "services/forwarding",
        &[BASE, "shard services/partitions services/remote"],
    ),
    (
        "services/copies",
        &[BASE, "shard services/partitions services/remote"],
    ),
    (
        "services/replication",
        &[
            BASE,
            "shard services/copies services/metadata services/partitions",
        ],
    ),
    ("services/fitness", &[BASE, "shard"]),
    (
        "services/elections",
        &[
            BASE,
            "shard services/metadata services/partitions services/remote services/replication",
        ],
    ),
    (
        "services/access",
        &[BASE, "shard services/metadata services/remote"],
    ),
    (
        "services/upgrades",
        &[
            BASE,
            "shard services/access services/metadata services/remote",
        ],
    ),
    (
        "services/spares",
        &[
            BASE,
            "shard services/copies services/partitions services/remote services/replication",
        ],
    ),
    (
        "services/operations",
        &[
            BASE,
            "shard services/elections services/metadata services/partitions services/remote services/spares",
        ],
    ),
    (
        "services/coordinators",
        &[BASE, "shard services/partitions"],
    ),
    ("services/groups", &[BASE, "shard", COORDINATORS]),
    (
        "services/shares",
        &[
            BASE,
            "shard services/forwarding services/groups services/remote",
            COORDINATORS,
        ],
    ),
    (
        "services/transactions",
        &[BASE, "shard services/groups services/remote", COORDINATORS],
    ),
    (
        "services/monitoring",
        &[
            BASE,
            "shard services/groups services/remote services/replication",
            COORDINATORS,
        ],
    ),
    (
        "services/tiering",
        &[
            BASE,
            "shard services/copies services/forwarding services/groups services/metadata services/partitions services/remote services/replication",
            "services/shares",
        ],
    ),
    (
        "services/mirroring",
        &[
            BASE,
            "mirror shard services/groups services/metadata services/partitions services/remote services/shares",
        ],
    ),
    ("services", &[BASE, "mirror shard", SERVICES]),
    (
        "node",
        &[BASE, "adoption_marker mirror shard services", SERVICES],
    ),
    ("api", &[BASE, "shard services node", SERVICES]),
    ("offline/inspect", &[BASE, "api node shard"]),
    (
        "offline/adopt",
        &[BASE, "adoption_marker shard offline/inspect"],
    ),
    ("offline/formats", &[BASE, "offline/inspect offline/adopt"]),
    ("offline", &[]),
];

/// What the engine's core stands on.
const BASE: &str = "boxed checkpoint coord journal log log_bounds manifest peers replica";
const COORDINATORS: &str = "services/coordinators services/partitions";
const SERVICES: &str = "services/access services/coordinators services/groups services/metadata services/partitions services/remote services/replication \
                        services/copies services/elections services/operations services/shares services/spares \
                        services/fitness services/forwarding services/mirroring services/monitoring services/tiering services/transactions services/upgrades";

const NET: &[Row] = &[
    ("loggers", &[]),
    ("log_limit", &[]),
    ("static_users", &[]),
    ("config", &["loggers static_users"]),
    ("acl_codes", &[]),
    ("audit", &[]),
    ("authorizer", &["acl_codes audit"]),
    ("sasl", &["authorizer config static_users"]),
    ("errors", &[]),
    ("features", &[]),
    ("topic_ref", &[]),
    ("advertised", &["config"]),
    ("metrics", &[]),
    ("reclaim", &[]),
    ("request_memory", &["reclaim"]),
    ("receive_buffer", &[]),
    ("send_buffer", &[]),
    ("placement", &[]),
    ("quotas", &[]),
    ("client_stats", &[]),
    ("schema_check", &[]),
    ("sessions", &[TOOLS]),
    ("unsupported_clients", &[]),
    ("admission", &[TOOLS, "sessions unsupported_clients"]),
    ("service", &[TOOLS, "admission sessions"]),
    ("client_context", &[TOOLS, "admission service sessions"]),
    ("handlers", &[TOOLS, BROKER]),
    ("apis", &[TOOLS, BROKER, "handlers"]),
    ("conn", &[TOOLS, BROKER, "apis handlers"]),
    ("connections", &[TOOLS, BROKER, "conn"]),
    ("gateway", &[TOOLS, BROKER, "apis connections handlers"]),
    ("listen", &[TOOLS, BROKER, "conn connections gateway"]),
];

/// What any part of a connection may use.
const TOOLS: &str = "acl_codes advertised audit client_stats config errors features log_limit loggers sasl metrics placement quotas receive_buffer request_memory authorizer schema_check send_buffer topic_ref";
/// The broker as requests see it, and the client that sent them.
const BROKER: &str = "admission client_context service sessions";

const COMMON: &[Row] = &[
    ("failure", &[]),
    ("user_input", &["failure"]),
    ("units", &["failure user_input"]),
    ("client_advice", &[INPUT]),
    ("command", &[INPUT]),
    ("model", &[]),
    ("node_warnings", &[]),
    ("position", &[INPUT]),
    ("seeds", &[INPUT]),
    ("systemd", &[INPUT]),
    ("user_deletion", &[]),
    ("validation", &[INPUT]),
    ("version", &[]),
    ("host", &[INPUT]),
    ("listener", &[INPUT, "host"]),
    ("config", &[INPUT, "host listener seeds"]),
    ("dirs", &["config host"]),
    ("lock", &[INPUT, "config dirs host"]),
    ("preflight", &[INPUT, "config dirs host"]),
    ("sockets", &[INPUT, "config host listener"]),
];

/// Parsing and rejecting what users type.
const INPUT: &str = "failure units user_input";

/// A crate's directory and its rows.
type Table<'a> = (&'a str, &'a [Row]);

const TABLES: &[Table] = &[
    ("engine/storage", STORAGE),
    ("engine", ENGINE),
    ("net", NET),
    ("bin/common", COMMON),
];

/// Checks what the modules of these crates import, outside of tests.
pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    check_against(TABLES, files)
}

fn check_against(tables: &[Table], files: &[SourceFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for &(folder, rows) in tables {
        check_order(folder, rows, &mut findings);
        let sources = format!("{folder}/src/");
        for file in files.iter().filter(|f| f.path.starts_with(&sources)) {
            let Some(module) = module_of(file) else {
                continue;
            };
            let Some(importer) = row_of(rows, &module) else {
                let what =
                    format!("has no row in the table of `{folder}` in ci/tidy/src/modules.rs");
                findings.push(Finding::new(file.path.clone(), what));
                continue;
            };
            let lower = lower_imports(file)
                .filter(|(_, path)| folder == "engine" && row_of(rows, path).is_some());
            for (at, path) in imports(file, &module).into_iter().chain(lower) {
                let Some(imported) = row_of(rows, &path) else {
                    let what = format!("`crate::{}` is no module of the table", path.join("::"));
                    findings.push(Finding::new(location(file, at), what));
                    continue;
                };
                if importer.0 == imported.0 || permits(importer, imported.0) {
                    continue;
                }
                let what = format!("`{}` may not import `{}`", importer.0, imported.0);
                findings.push(Finding::new(location(file, at), what));
            }
        }
    }
    findings
}

fn permits(row: &Row, module: &str) -> bool {
    row.1
        .iter()
        .any(|list| list.split(' ').any(|m| m == module))
}

/// Finds permissions for modules that have no earlier row.
fn check_order(folder: &str, rows: &[Row], findings: &mut Vec<Finding>) {
    for (n, (module, permitted)) in rows.iter().enumerate() {
        for name in permitted.iter().flat_map(|list| list.split_whitespace()) {
            if !rows[..n].iter().any(|(earlier, _)| *earlier == name) {
                let what =
                    format!("in `{folder}`, `{module}` permits `{name}`, which has no earlier row");
                findings.push(Finding::new("ci/tidy/src/modules.rs", what));
            }
        }
    }
}

/// The module that a file in `src/` is, from the crate's root. None for the root itself and for files elsewhere.
fn module_of(file: &SourceFile) -> Option<Vec<String>> {
    let (_, path) = file.path.split_once("/src/")?;
    let path = path.strip_suffix(".rs")?;
    let path = path.strip_suffix("/mod").unwrap_or(path);
    (path != "lib" && !file.test_only).then(|| path.split('/').map(str::to_string).collect())
}

/// The most exact row for a path below the crate's root.
fn row_of<'a>(rows: &'a [Row], path: &[String]) -> Option<&'a Row> {
    let (first, inner) = (path.first()?, path.get(1));
    let nested = inner.map(|inner| format!("{first}/{inner}"));
    let find = |name: &str| rows.iter().find(|(module, _)| *module == name);
    nested.and_then(|name| find(&name)).or_else(|| find(first))
}

/// Paths that the file's code names by `crate` or `super`, from the crate's root, with their positions.
fn imports(file: &SourceFile, module: &[String]) -> Vec<(usize, Vec<String>)> {
    let mut found = Vec::new();
    for keyword in ["crate", "super"] {
        for at in file.idents(keyword) {
            let starts_path = !file.code[..at].trim_end().ends_with("::")
                && file.code[at + keyword.len()..]
                    .trim_start()
                    .starts_with("::");
            if !starts_path || file.is_test_at(at) {
                continue;
            }
            for path in paths_at(&file.code[at..]) {
                let up = path.iter().take_while(|part| *part == "super").count();
                let base = match keyword {
                    "super" => &module[..module.len().saturating_sub(up)],
                    _ => &[],
                };
                let rest = path.into_iter().skip(up.max(1));
                found.push((at, base.iter().cloned().chain(rest).collect()));
            }
        }
    }
    found
}

/// The modules of `millrace_storage` that the file's code names, and `millrace_coord` as `coord`, with their positions.
fn lower_imports(file: &SourceFile) -> impl Iterator<Item = (usize, Vec<String>)> {
    let mut found = Vec::new();
    for at in file.idents("millrace_storage") {
        let paths = paths_at(&file.code[at..]).into_iter();
        found.extend(paths.map(|path| (at, path[1..].to_vec())));
    }
    for at in file.idents("millrace_coord") {
        found.push((at, vec!["coord".to_string()]));
    }
    found.into_iter().filter(|(at, _)| !file.is_test_at(*at))
}

fn location(file: &SourceFile, at: usize) -> String {
    format!("{}:{}", file.path, file.line_of(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS: &[Row] = &[
        ("error", &[]),
        ("log", &["error"]),
        ("services/a", &["error log"]),
        ("services/b", &["services/a"]),
    ];

    /// What `text` in a file at `path` breaks.
    fn check_text(path: &str, text: &str) -> Vec<String> {
        let file = SourceFile::new(path, text);
        let found = check_against(&[("engine", ROWS)], &[file]);
        found.into_iter().map(|f| f.message).collect()
    }

    #[test]
    fn a_module_imports_what_its_row_permits() {
        let log = "engine/src/log/append.rs";
        assert!(check_text(log, "use crate::error::Offset; use super::read;").is_empty());
        assert!(check_text(log, "pub(super) fn f() {}").is_empty());
        let found = check_text("engine/src/error.rs", "use crate::{log::{A, B}, error};");
        assert_eq!(found, ["`error` may not import `log`"; 2]);
        let found = check_text(log, "use super::super::services::a;");
        assert_eq!(found, ["`log` may not import `services/a`"]);
        let test = "#[cfg(test)]\nmod tests { use crate::services::b; }";
        assert!(check_text(log, test).is_empty());
    }

    #[test]
    fn modules_of_the_storage_crate_have_rows_too() {
        let text = "use millrace_storage::{log::A, requests::B};";
        assert!(check_text("engine/src/services/a.rs", text).is_empty());
        let found = check_text("engine/src/error.rs", text);
        assert_eq!(found, ["`error` may not import `log`"]);
    }

    #[test]
    fn inner_modules_may_have_rows_of_their_own() {
        let found = check_text("engine/src/services/a/mod.rs", "use crate::services::b::B;");
        assert_eq!(found, ["`services/a` may not import `services/b`"]);
        let found = check_text("engine/src/services/a.rs", "use super::b::B;");
        assert_eq!(found, ["`services/a` may not import `services/b`"]);
        assert!(check_text("engine/src/services/b.rs", "use super::a::A;").is_empty());
    }

    #[test]
    fn modules_without_a_row_are_found() {
        assert_eq!(check_text("engine/src/new.rs", "").len(), 1);
        let found = check_text("engine/src/log.rs", "use crate::new::A;");
        assert_eq!(found, ["`crate::new::A` is no module of the table"]);
    }

    #[test]
    fn the_table_permits_no_circle() {
        let rows: &[Row] = &[("log", &["error"]), ("error", &["log"])];
        let found = check_against(&[("engine", rows)], &[]);
        assert_eq!(found.len(), 1, "{found:?}");
    }
}
