//! The `CLUSTER_ID` of Kafka's images, kept as a label that guards against a volume or a seed of another cluster.
//!
//! A cluster still generates its own ID, so that it is never mistaken for an earlier one with the same configuration. The label is in a
//! file of its own, which earlier releases ignore.

use super::Config;
use crate::failure::Failure;
use millrace_plumbing::text::visible;
use millrace_rt as rt;
use std::io;
use std::path::Path;

pub const FILE: &str = "cluster-label";
/// The label is part of the inter-node handshake. Kafka's IDs have 22 characters.
const BYTES_MAX: usize = 255;

fn stored(data_dir: &Path) -> Result<Option<String>, Failure> {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    let path = data_dir.join(FILE);
    match std::fs::read_to_string(&path) {
        Ok(text) => Ok(Some(text.trim().to_owned()).filter(|label| !label.is_empty())),
        // The host checks explain a directory that cannot be used.
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
        Err(error) if error.kind() == PermissionDenied && !path.exists() => Ok(None),
        Err(error) => Err(
            Failure::new(format!("cannot read {}: {error}", path.display()))
                .with_advice("Make the file readable, or delete it to store CLUSTER_ID again."),
        ),
    }
}

/// The label of the data directory, or else the given one.
///
/// # Errors
/// The two differ.
pub(super) fn resolve(given: Option<String>, data_dir: &Path) -> Result<Option<String>, Failure> {
    if given.as_ref().is_some_and(|label| label.len() > BYTES_MAX) {
        return Err(
            Failure::new(format!("CLUSTER_ID is longer than {BYTES_MAX} bytes"))
                .with_advice("Use an ID as `kafka-storage.sh random-uuid` prints it."),
        );
    }
    match (given, stored(data_dir)?) {
        (Some(given), Some(stored)) if given != stored => Err(Failure::new(format!(
            "CLUSTER_ID is {}, but {} holds the data of the cluster {}",
            visible(&given),
            data_dir.display(),
            visible(&stored)
        ))
        .with_advice(format!(
            "Mount this cluster's volume, or correct the variable. To give this data another CLUSTER_ID, delete {}.",
            data_dir.join(FILE).display()
        ))),
        (given, stored) => Ok(stored.or(given)),
    }
}

/// Stores the label. Call it once the node has started, so that a rejected node can correct its variable.
pub fn store(config: &Config) -> Result<(), Failure> {
    let Some(label) = &config.cluster_label else {
        return Ok(());
    };
    if stored(&config.data_dir)?.is_some() {
        return Ok(());
    }
    let (path, text) = (config.data_dir.join(FILE), format!("{label}\n"));
    let failed = |why: String| Failure::new(format!("cannot write {}: {why}", path.display()));
    let written = rt::run_one(rt::fs::write_atomic(&path, text.as_bytes()));
    let written = written.map_err(|error| failed(error.to_string()))?;
    written.map_err(|error| failed(error.to_string()))
}
