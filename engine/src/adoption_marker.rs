//! The marker file of a data directory in which `millrace adopt` is in progress. No broker starts on a directory that has it.

use millrace_rt as rt;
use millrace_rt::fs::unless_missing;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

pub const MARKER: &str = "adopt.json";
const MARKER_BYTES_MAX: u64 = 64 << 20;

/// Group, transactional and producer IDs that exist both here and in Kafka. The state here takes precedence.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConflictingIds {
    pub groups: BTreeSet<String>,
    pub transactional_ids: BTreeSet<String>,
    /// Producer IDs below this may belong to a producer here.
    pub next_producer_id: i64,
}

/// The adoption in progress, stored so that it can be repeated after an interruption.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptionMarker {
    pub from: Vec<PathBuf>,
    /// Determined before anything is adopted, because the two sides cannot be distinguished afterwards. Missing in
    /// markers of older versions, which adopted no state of coordinators.
    pub in_both: Option<ConflictingIds>,
}

/// The error message for a directory whose adoption was interrupted; `None` if a broker may start on it.
pub async fn interruption_error(data_dir: &Path) -> io::Result<Option<String>> {
    let marker = read(data_dir).await?;
    Ok(marker.map(|m| {
        let from: Vec<String> = m.from.iter().map(|f| f.display().to_string()).collect();
        format!(
            "the adoption of {} was interrupted: run `millrace adopt {} --data-dir {}` again",
            from.join(" "),
            from.join(" "),
            data_dir.display()
        )
    }))
}

/// Reads the marker, if there is one.
pub async fn read(data_dir: &Path) -> io::Result<Option<AdoptionMarker>> {
    let path = data_dir.join(MARKER);
    let Some(bytes) = unless_missing(rt::fs::read(&path, MARKER_BYTES_MAX).await)? else {
        return Ok(None);
    };
    serde_json::from_slice(&bytes).map(Some).map_err(|error| {
        let why = format!("{}: {error}", path.display());
        io::Error::new(io::ErrorKind::InvalidData, why)
    })
}
