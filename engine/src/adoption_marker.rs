//! The marker file of a data directory in which `millrace adopt` is in progress. No broker starts on a directory that has it.

use millrace_rt as rt;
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
    match rt::fs::read(&data_dir.join(MARKER), MARKER_BYTES_MAX).await {
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|e| {
            let path = data_dir.join(MARKER);
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{}: {e}", path.display()),
            )
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
