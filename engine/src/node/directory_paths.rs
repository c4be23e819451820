//! Checks the configured paths of the data directories, without accessing them.

use super::start::StartError;
use crate::shard::config::EngineConfig;
use millrace_types::limits::DATA_DIRS_MAX;
use std::path::{Component, Path, PathBuf};

/// The absolute paths of the data directories after the first.
pub(super) fn further_paths(config: &EngineConfig) -> Result<Vec<PathBuf>, StartError> {
    let refuse = |why: String| Err(StartError::Refused(why));
    if config.more_data_dirs.is_empty() {
        return Ok(Vec::new());
    }
    if config.more_data_dirs.len() >= DATA_DIRS_MAX {
        return refuse(format!(
            "a node has at most {DATA_DIRS_MAX} data directories"
        ));
    }
    if config.journal_dir.is_some() {
        return refuse("--journal-dir cannot be combined with several data directories: each of them holds its own journals".into());
    }
    let mut paths = vec![std::path::absolute(&config.data_dir)?];
    for given in &config.more_data_dirs {
        let path = std::path::absolute(given)?;
        if path.to_str().is_none() {
            return refuse(format!(
                "the path of the data directory {} is not valid UTF-8",
                path.display()
            ));
        }
        for earlier in &paths {
            let (a, b) = (normalize(earlier), normalize(&path));
            if a == b {
                return refuse(format!(
                    "the data directory {} is given twice",
                    path.display()
                ));
            }
            if a.starts_with(&b) || b.starts_with(&a) {
                return refuse(format!(
                    "the data directories {} and {} are nested: choose separate directories",
                    earlier.display(),
                    path.display()
                ));
            }
        }
        paths.push(path);
    }
    Ok(paths.split_off(1))
}

/// Resolves `..` without regard to symbolic links. The IDs of the directories reveal aliases that this misses.
fn normalize(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            normalized.pop();
        } else {
            normalized.push(component);
        }
    }
    normalized
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(further: &[&str]) -> Result<Vec<PathBuf>, String> {
        let mut config = EngineConfig::new("/data".into());
        config.more_data_dirs = further.iter().map(PathBuf::from).collect();
        further_paths(&config).map_err(|error| error.to_string())
    }

    #[test]
    fn repeated_and_nested_paths_are_rejected() {
        assert_eq!(check(&["/data2", "/data/../b"]).unwrap().len(), 2);
        for (further, expected) in [
            (&["/data/"][..], "twice"),
            (&["/a", "/b/../a"][..], "twice"),
            (&["/data/a"][..], "nested"),
            (&["/a/b", "/a"][..], "nested"),
            (&["/a"; DATA_DIRS_MAX][..], "at most"),
        ] {
            let why = check(further).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
    }
}
