//! The manifest (`manifest.json`): lists the journals that hold the node's acknowledged records.
//!
//! It is replaced atomically, and recovery ignores any journal that it does not list.

use crate::journal::entry::JournalId;
use crate::log::corruption::invalid_data;
use millrace_base::unreadable::read_file;
use millrace_meta::FeatureLevel;
use millrace_rt as rt;
use millrace_rt::fs::unless_missing;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

/// The format at feature level 0. Each level adds one, so that a release rejects the directories of later levels.
const FORMAT_MIN: u32 = 1;
const FORMAT_MAX: u32 = FORMAT_MIN + FeatureLevel::LATEST.0 as u32;
const BYTES_MAX: u64 = 1 << 20;

/// Identifies each data directory other than the first.
pub const DIRECTORY_FILE: &str = "directory.json";

/// A data directory other than the first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DirectoryRef {
    /// The ID in the directory's [`DIRECTORY_FILE`].
    pub id: String,
    /// The absolute path at the last startup.
    pub path: PathBuf,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JournalRef {
    /// 32 hexadecimal digits.
    pub id: String,
    /// A subdirectory of the journal directory.
    pub dir: String,
    /// The ID of the data directory that holds the journal; `None` for the first, and for `--journal-dir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
}

impl JournalRef {
    pub fn journal_id(&self) -> Option<JournalId> {
        u128::from_str_radix(&self.id, 16).ok().map(JournalId)
    }
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    pub generation: u64,
    /// A clean shutdown wrote everything back to the segments: the journals are empty.
    pub clean: bool,
    /// One per shard, in the order of the shards.
    pub journals: Vec<JournalRef>,
    /// The last metadata change that was durable when this was written; 0 if an older version wrote it.
    #[serde(default)]
    pub metadata: u64,
    /// The release that wrote the file, for the error message of one that cannot read it. Absent in the first format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written_by: Option<String>,
    /// The data directories other than the first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<DirectoryRef>,
    /// The absolute path of the first data directory at the last startup, if there are others. A copy of the directory is elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_path: Option<PathBuf>,
    /// The IDs of the `directories` that an unfinished startup has discarded. Their content is outdated even if they return.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_directories: Vec<String>,
    /// The paths of lost directories that the node has started without. An empty directory there may be a bare mount point.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vacant_paths: Vec<PathBuf>,
}

impl Manifest {
    pub fn new(generation: u64, clean: bool, journals: Vec<JournalRef>) -> Manifest {
        Manifest {
            format: FORMAT_MIN,
            generation,
            clean,
            journals,
            ..Manifest::default()
        }
    }

    /// The same manifest in the format of a feature level.
    pub fn at_level(self, level: FeatureLevel) -> Manifest {
        Manifest {
            format: FORMAT_MIN + u32::from(level.0),
            written_by: (!level.is_v0()).then(|| env!("CARGO_PKG_VERSION").to_string()),
            ..self
        }
    }

    /// The feature level that the format stands for.
    pub fn feature_level(&self) -> FeatureLevel {
        FeatureLevel(u16::try_from(self.format.saturating_sub(FORMAT_MIN)).unwrap_or(u16::MAX))
    }

    /// All data directories, starting with `first`, at the recorded paths.
    pub fn data_dirs(&self, first: &Path) -> Vec<PathBuf> {
        let others = self.directories.iter().map(|dir| dir.path.clone());
        [first.to_path_buf()].into_iter().chain(others).collect()
    }

    /// The data directory that holds a journal, and thus the segments that the journal's digests reference.
    pub fn data_dir_of(&self, first: &Path, journal: &JournalRef) -> PathBuf {
        self.directory_of(journal)
            .map_or(first, |dir| dir.path.as_path())
            .to_path_buf()
    }

    /// The directory of a journal's files.
    pub fn journal_path(&self, first_journal_root: &Path, journal: &JournalRef) -> PathBuf {
        match self.directory_of(journal) {
            Some(dir) => dir.path.join("journal").join(&journal.dir),
            None => first_journal_root.join(&journal.dir),
        }
    }

    /// Whether a journal was in a lost data directory.
    pub fn is_lost(&self, journal: &JournalRef) -> bool {
        journal
            .directory
            .as_ref()
            .is_some_and(|id| self.lost_directories.contains(id))
    }

    fn directory_of(&self, journal: &JournalRef) -> Option<&DirectoryRef> {
        let id = journal.directory.as_ref()?;
        let listed = self.directories.iter().find(|dir| dir.id == *id);
        Some(listed.expect("a manifest lists the directories of its journals"))
    }

    pub fn path(data_dir: &Path) -> PathBuf {
        data_dir.join("manifest.json")
    }

    /// Reads the manifest of a data directory; None in a new one.
    pub async fn read(data_dir: &Path) -> io::Result<Option<Manifest>> {
        let path = Manifest::path(data_dir);
        let Some(bytes) = unless_missing(read_file(&path, BYTES_MAX).await)? else {
            return Ok(None);
        };
        Manifest::decode(&bytes).map(Some).map_err(|why| {
            let advice = if checked_json(&bytes).is_err() {
                "; `millrace log repair` rebuilds it"
            } else {
                ""
            };
            invalid_data(format!("{}: {why}{advice}", path.display()))
        })
    }

    /// Whether the file fails its checksum, as opposed to one of a newer release.
    pub async fn is_corrupt(data_dir: &Path) -> io::Result<bool> {
        Ok(checked_json(&read_file(&Manifest::path(data_dir), BYTES_MAX).await?).is_err())
    }

    pub async fn write(&self, data_dir: &Path) -> io::Result<()> {
        rt::fs::write_atomic(&Manifest::path(data_dir), &self.encode()).await
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = serde_json::to_vec_pretty(self).expect("a manifest is serializable");
        let crc = crc32fast::hash(&out);
        out.extend_from_slice(format!("\ncrc32 {crc:08x}\n").as_bytes());
        out
    }

    /// Decodes the file.
    ///
    /// # Errors
    /// Why the file is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Manifest, String> {
        let json = checked_json(bytes)?;
        let fields: serde_json::Value = serde_json::from_str(json).map_err(|e| e.to_string())?;
        let format = fields["format"].as_u64();
        if !format.is_some_and(|f| (u64::from(FORMAT_MIN)..=u64::from(FORMAT_MAX)).contains(&f)) {
            let found = format.map_or("unknown".to_string(), |f| f.to_string());
            let release = fields["written_by"].as_str();
            let release = release.map_or(String::new(), |r| format!(" that wrote it ({r})"));
            return Err(format!(
                "format {found} is not known to this version ({FORMAT_MAX}): use the newer millrace{release}"
            ));
        }
        let manifest: Manifest = serde_json::from_str(json).map_err(|e| e.to_string())?;
        let is_listed = |id: &String| manifest.directories.iter().any(|dir| dir.id == *id);
        if !manifest
            .journals
            .iter()
            .all(|journal| journal.directory.iter().all(is_listed))
        {
            return Err("a journal is in a data directory that is not listed".into());
        }
        Ok(manifest)
    }
}

/// The JSON of the file, if its checksum matches.
fn checked_json(bytes: &[u8]) -> Result<&str, String> {
    let text = std::str::from_utf8(bytes)
        .map_err(|_| "not valid UTF-8: the file is corrupt".to_string())?;
    let (json, crc) = text
        .rsplit_once("\ncrc32 ")
        .ok_or("checksum is missing: the file is corrupt")?;
    let crc = u32::from_str_radix(crc.trim_end(), 16)
        .map_err(|_| "checksum is missing: the file is corrupt")?;
    if crc != crc32fast::hash(json.as_bytes()) {
        return Err("checksum does not match: the file is corrupt".into());
    }
    Ok(json)
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_round_trips_and_corruption_is_detected() {
        let journals = vec![JournalRef {
            id: format!("{:032x}", 5u128),
            dir: "g1-s0".into(),
            directory: None,
        }];
        let manifest = Manifest::new(7, false, journals);
        let bytes = manifest.encode();
        assert_eq!(Manifest::decode(&bytes).as_ref(), Ok(&manifest));
        for at in 0..bytes.len() - 1 {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            assert!(Manifest::decode(&bad).is_err(), "byte {at}");
        }
        let newer = Manifest {
            format: FORMAT_MAX + 1,
            written_by: Some("9.1.0".into()),
            ..manifest
        }
        .encode();
        let error = Manifest::decode(&newer).unwrap_err();
        assert!(error.ends_with("use the newer millrace that wrote it (9.1.0)"));
    }

    #[test]
    fn journals_are_found_in_listed_directories_only() {
        let journal = |directory: Option<&str>| JournalRef {
            id: format!("{:032x}", 5u128),
            dir: "g1-s0".into(),
            directory: directory.map(String::from),
        };
        let single = Manifest::new(1, false, vec![journal(None)]).encode();
        assert!(!String::from_utf8(single).unwrap().contains("director"));

        let mut manifest = Manifest::new(1, false, vec![journal(None), journal(Some("b"))]);
        assert!(Manifest::decode(&manifest.encode()).is_err());
        manifest.directories.push(DirectoryRef {
            id: "b".into(),
            path: "/b".into(),
        });
        let manifest = Manifest::decode(&manifest.encode()).unwrap();
        let path =
            |number: usize| manifest.journal_path(Path::new("/j"), &manifest.journals[number]);
        assert_eq!(
            [path(0), path(1)],
            ["/j/g1-s0", "/b/journal/g1-s0"].map(PathBuf::from)
        );
    }

    #[test]
    fn format_follows_feature_level() {
        let manifest = Manifest::new(7, false, Vec::new());
        for (level, format) in [
            (FeatureLevel::V0, 1),
            (FeatureLevel::V1, 2),
            (FeatureLevel::V2, 3),
        ] {
            let read = Manifest::decode(&manifest.clone().at_level(level).encode()).unwrap();
            assert_eq!((read.format, read.feature_level()), (format, level));
        }
        assert_eq!(manifest.clone().at_level(FeatureLevel::V0), manifest);
    }
}
