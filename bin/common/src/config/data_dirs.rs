//! Parses and checks the list of data directories.
//!
//! A path may contain a comma or a colon, so neither separates directories. A variable lists several as a TOML array.

use crate::failure::Failure;
use crate::host::{self, disk};
use crate::user_input::{IN_USE, check_path, visible_path};
use millrace_meta::FeatureLevel;
use millrace_plumbing::text::visible;
use millrace_types::limits::DATA_DIRS_MAX;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

pub(super) const DEFAULT_DIR: &str = "./data";

/// Whether a node has stored anything in `dir`.
pub(super) fn holds_data(dir: &Path) -> bool {
    [IN_USE, "meta", "topics"]
        .iter()
        .any(|name| may_exist(&dir.join(name)))
}

/// Also true if the path cannot be examined, so that the caller opens it and reports the cause.
pub(super) fn may_exist(path: &Path) -> bool {
    let error = path.symlink_metadata().err().map(|error| error.kind());
    !matches!(error, Some(ErrorKind::NotFound | ErrorKind::NotADirectory))
}

/// Deserializes `"path"` or `["path", ..]`.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<PathBuf>, D::Error> {
    struct Paths;

    impl<'de> Visitor<'de> for Paths {
        type Value = Vec<PathBuf>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a path, or an array of at least one path")
        }

        fn visit_str<E: Error>(self, path: &str) -> Result<Vec<PathBuf>, E> {
            Ok(vec![PathBuf::from(path)])
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<PathBuf>, A::Error> {
            let mut paths = Vec::new();
            while let Some(path) = items.next_element::<PathBuf>()? {
                paths.push(path);
            }
            if paths.is_empty() {
                return Err(A::Error::invalid_length(0, &self));
            }
            Ok(paths)
        }
    }

    from.deserialize_any(Paths)
}

/// The directories that the value of a flag or variable stands for; at least one. A path that exists is taken as it is.
///
/// # Errors
/// The value looks like an array of paths, but is invalid.
pub fn expand(value: &Path) -> Result<Vec<PathBuf>, Failure> {
    #[derive(Deserialize)]
    struct List {
        #[serde(deserialize_with = "deserialize")]
        dirs: Vec<PathBuf>,
    }
    let is_array = |text: &&str| {
        let inside = text.strip_prefix('[').map(str::trim_start);
        inside.is_some_and(|inside| inside.starts_with(['"', '\'', '/'])) && !value.exists()
    };
    let Some(text) = value.to_str().filter(is_array) else {
        return Ok(vec![value.to_path_buf()]);
    };
    let list: List = toml::from_str(&format!("dirs = {text}")).map_err(|error| {
        Failure::new(format!("data-dir: invalid array: {}", error.message())).with_advice(
            "Quote each path, and the array for the shell: MILLRACE_DATA_DIR='[\"/mnt/a\", \"/mnt/b\"]'.",
        )
    })?;
    Ok(list.dirs)
}

/// Checks a list of several directories, of which none may be or contain another.
pub(super) fn check(dirs: &[PathBuf], has_journal_dir: bool) -> Result<(), Failure> {
    if dirs.len() > DATA_DIRS_MAX {
        return Err(Failure::new(format!(
            "data-dir: {} directories exceed the limit of {DATA_DIRS_MAX}",
            dirs.len()
        )));
    }
    if has_journal_dir {
        return Err(
            Failure::new("journal-dir: cannot be combined with several data directories")
                .with_advice(
                    "Omit --journal-dir: each data directory holds the journals of its shards.",
                ),
        );
    }
    let resolved: Vec<PathBuf> = dirs.iter().map(|dir| resolve_links(dir)).collect();
    for (index, dir) in resolved.iter().enumerate() {
        check_path("data-dir", &dirs[index])?;
        let overlaps = |other: &PathBuf| dir.starts_with(other) || other.starts_with(dir);
        if let Some(earlier) = resolved[..index].iter().position(overlaps) {
            return Err(Failure::new(format!(
                "data-dir: {} and {} are the same directory, or one contains the other",
                visible_path(&dirs[earlier]),
                visible_path(&dirs[index])
            ))
            .with_advice("List one directory for each disk."));
        }
    }
    Ok(())
}

/// The absolute path, without symbolic links in the part that exists.
fn resolve_links(dir: &Path) -> PathBuf {
    // The host checks report a path that cannot be resolved.
    let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf());
    let resolved = absolute.ancestors().find_map(|existing| {
        let rest = absolute.strip_prefix(existing).ok()?;
        Some(existing.canonicalize().ok()?.join(rest))
    });
    resolved.unwrap_or(absolute)
}

/// Rejects a path that is no data directory, but a list of directories that exist. A broker would start empty there.
pub fn check_not_a_list(dir: &Path) -> Result<(), Failure> {
    let is_data_dir = |dir: &Path| dir.join(IN_USE).exists() || host::data_dirs::is_used(dir);
    let Some(text) = dir.to_str().filter(|_| !is_data_dir(dir)) else {
        return Ok(());
    };
    for separator in [',', ':', ';', ' ']
        .into_iter()
        .filter(|c| text.contains(*c))
    {
        let parts = text.split(separator).map(str::trim);
        let parts: Vec<&Path> = parts
            .filter(|part| !part.is_empty())
            .map(Path::new)
            .collect();
        let all_exist = parts
            .iter()
            .all(|part| is_data_dir(part) || (part.is_absolute() && part.is_dir()));
        // The directory of a disk that is being added may not exist yet.
        let extends_node = parts.iter().all(|part| part.is_absolute())
            && parts.iter().any(|part| is_data_dir(part));
        if !parts.is_empty() && (all_exist || extends_node) {
            return Err(Failure::new(format!(
                "data-dir: `{}` is taken as one path, but looks like a list of directories",
                visible(text)
            ))
            .with_advice(
                "Repeat --data-dir for each directory, or write an array: MILLRACE_DATA_DIR='[\"/mnt/a\", \"/mnt/b\"]'. \
                 `millrace log` takes one argument for each.",
            ));
        }
    }
    Ok(())
}

/// Warns of a new directory that was probably meant as a list.
pub(super) fn comma_warning(dir: &Path) -> Option<String> {
    let is_suspect = dir.to_string_lossy().contains(",/") && !dir.exists();
    is_suspect.then(|| {
        let dir = visible_path(dir);
        format!("data-dir: {dir} is one directory; repeat --data-dir to use several")
    })
}

/// Why only the first of Kafka's `log.dirs` can be used. A `server.properties` that worked with one directory must not stop the node.
pub(super) fn why_only_first(dirs: &[PathBuf], has_journal_dir: bool) -> Option<String> {
    let (first, others) = dirs.split_first()?;
    let recorded = host::data_dirs::recorded(first);
    if others.is_empty() || recorded.as_ref().is_some_and(|r| !r.others.is_empty()) {
        return None;
    }
    if has_journal_dir {
        return Some("several directories cannot be combined with --journal-dir".to_string());
    }
    if recorded?.feature_level < FeatureLevel::V2 {
        return Some(
            "several directories need feature level 2; restart the node after `millrace cluster upgrade`"
                .to_string(),
        );
    }
    if let Err(Failure::Message { what, .. }) = check(dirs, false) {
        return Some(what);
    }
    let any_space = disk::SpaceRequirement {
        bytes: 0,
        used: false,
    };
    let mut findings = others.iter().flat_map(|dir| {
        let of_disk = disk::findings(host::data_dirs::ITEM, dir, any_space);
        let of_contents = host::data_dirs::misplaced_first(dir);
        of_contents.into_iter().chain(of_disk)
    });
    let fatal = findings.find(|finding| finding.severity == host::Severity::Fatal)?;
    Some(format!("{}. {}", fatal.value, fatal.advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(texts: &[&str]) -> Vec<PathBuf> {
        texts.iter().map(PathBuf::from).collect()
    }

    #[test]
    fn only_an_array_is_a_list() {
        for single in ["/no/a,/no/b", "/no/a:/no/b", "[old]", "[1]/data"] {
            assert_eq!(expand(Path::new(single)).unwrap(), paths(&[single]));
        }
        let listed = expand(Path::new(r#"["/no/a,b", '/no/c']"#)).unwrap();
        assert_eq!(listed, paths(&["/no/a,b", "/no/c"]));
        // A shell removes the quotes of an array that is not quoted itself.
        let error = expand(Path::new("[/no/a,/no/b]")).unwrap_err().to_string();
        assert!(error.contains("Quote each path"), "{error}");
    }

    #[test]
    fn list_of_existing_directories_is_not_taken_as_a_new_path() {
        let root = std::env::temp_dir().join(format!("millrace-list-{}", std::process::id()));
        let [used, empty, absent] =
            ["used", "empty", "absent"].map(|name| root.join(name).display().to_string());
        let create_data_dir = |dir: &str| {
            std::fs::create_dir_all(dir).unwrap();
            std::fs::write(Path::new(dir).join(IN_USE), "").unwrap();
        };
        create_data_dir(&used);
        std::fs::create_dir_all(&empty).unwrap();
        for separator in [",", ", ", " ", ":"] {
            for parts in [[&used, &empty], [&empty, &empty], [&used, &absent]] {
                let list = parts.map(String::as_str).join(separator);
                let error = check_not_a_list(Path::new(&list)).unwrap_err().to_string();
                assert!(error.contains("Repeat --data-dir"), "{error}");
            }
        }
        let odd = format!("{used},{empty}");
        create_data_dir(&odd);
        for path in [
            odd,
            format!("{used} copy"),
            format!("{empty},{absent}"),
            empty,
        ] {
            assert!(check_not_a_list(Path::new(&path)).is_ok(), "{path}");
        }
        std::fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn overlapping_directories_are_rejected() {
        let root = std::env::temp_dir().join(format!("millrace-overlap-{}", std::process::id()));
        std::fs::create_dir_all(root.join("a")).unwrap();
        std::os::unix::fs::symlink("a", root.join("link")).unwrap();
        let is_accepted = |names: [&str; 2]| check(&names.map(|n| root.join(n)), false).is_ok();
        assert!(is_accepted(["a", "ab"]));
        for names in [["a", "a/"], ["a/b", "a"], ["a", "link"], ["a/b", "link/b"]] {
            assert!(!is_accepted(names), "{names:?}");
        }
        std::fs::remove_dir_all(&root).unwrap();
    }
}
