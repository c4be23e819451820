//! The manifest (`manifest.json`): lists the journals that hold the node's acknowledged records.
//!
//! It is replaced atomically, and recovery ignores any journal that it does not list.

use crate::journal::entry::JournalId;
use crate::meta::FeatureLevel;
use crate::rt;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

/// The format at feature level 0. Each level adds one, so that a release rejects the directories of later levels.
const FORMAT_MIN: u32 = 1;
const FORMAT_MAX: u32 = FORMAT_MIN + FeatureLevel::LATEST.0 as u32;
const BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JournalRef {
    /// 32 hexadecimal digits.
    pub id: String,
    /// A subdirectory of the journal directory.
    pub dir: String,
}

impl JournalRef {
    pub fn journal_id(&self) -> Option<JournalId> {
        u128::from_str_radix(&self.id, 16).ok().map(JournalId)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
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
}

impl Manifest {
    pub fn new(generation: u64, clean: bool, journals: Vec<JournalRef>) -> Manifest {
        Manifest {
            format: FORMAT_MIN,
            generation,
            clean,
            journals,
            metadata: 0,
            written_by: None,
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

    pub(crate) fn path(data_dir: &Path) -> PathBuf {
        data_dir.join("manifest.json")
    }

    /// Reads the manifest of a data directory; None in a new one.
    pub async fn read(data_dir: &Path) -> io::Result<Option<Manifest>> {
        let path = Manifest::path(data_dir);
        let bytes = match rt::fs::read(&path, BYTES_MAX).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        Manifest::decode(&bytes).map(Some).map_err(|why| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{}: {why}", path.display()),
            )
        })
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
        serde_json::from_str(json).map_err(|e| e.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_round_trips_and_corruption_is_detected() {
        let journals = vec![JournalRef {
            id: format!("{:032x}", 5u128),
            dir: "g1-s0".into(),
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
