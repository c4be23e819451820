//! Read-only access to the metadata of a stopped node, with the decoders and the state machine of a live one.

use super::command::Command;
use super::config::Overrides;
use super::error::MetaError;
use super::image::Image;
use super::{format, limits, machine, snapshot};
use millrace_base::unreadable::{read_file, read_file_with_bad_sector};
use millrace_types::node_id::NodeId;
use raft::eraftpb::EntryType;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The metadata after every entry in the file. In a cluster the last ones may be uncommitted, and a leader may overwrite them.
#[derive(Debug)]
pub struct OfflineMetadata {
    pub node_id: NodeId,
    pub image: Image,
    /// The Raft term of the last entry. Of two files, the one with the higher term is newer, and then the one with the higher version.
    pub term: u64,
    /// Position and length of a torn tail, which the next startup truncates.
    pub torn: Option<(u64, u64)>,
}

/// Reads `<data_dir>/meta/metadata`; `None` if there is no such file.
///
/// # Errors
/// Any error that would keep the node from reading the file at startup.
pub async fn read(data_dir: &Path) -> Result<Option<OfflineMetadata>, MetaError> {
    let file = data_dir.join("meta").join("metadata");
    let (bytes, bad_sector) = match read_file_with_bad_sector(&file, limits::FILE_BYTES_MAX).await {
        Ok(read) => read,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(MetaError::Io {
                what: format!("cannot read {}", file.display()),
                cause: error.to_string(),
            });
        }
    };
    let metadata = decode(&bytes, &file)?;
    if let Some((valid_len, _)) = metadata.torn {
        format::check_bad_sector(&file.display().to_string(), valid_len, bad_sector)?;
    }
    Ok(Some(metadata))
}

/// The node that a data directory belongs to; `None` if it has no metadata.
///
/// # Errors
/// The file cannot be read.
pub async fn stored_node(data_dir: &Path) -> io::Result<Option<NodeId>> {
    let file = data_dir.join("meta").join("metadata");
    match read_file(&file, limits::FILE_BYTES_MAX).await {
        Ok(bytes) => Ok(format::stored_node(&bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn decode(bytes: &[u8], file: &Path) -> Result<OfflineMetadata, MetaError> {
    let name = file.display().to_string();
    // If the header is too short to hold a node ID, `recover` reports it.
    let node_id = format::stored_node(bytes).unwrap_or(NodeId(0));
    let recovered = format::recover(bytes, &name, node_id)?;
    let text = &bytes[recovered.image.clone()];
    let mut image =
        snapshot::decode(text, node_id, Arc::new(Overrides::new())).map_err(|cause| {
            MetaError::Snapshot {
                file: name.clone(),
                cause,
            }
        })?;
    for entry in &recovered.entries {
        if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
            let command =
                Command::decode(&entry.data).map_err(|cause| MetaError::UnknownCommand {
                    index: entry.index,
                    cause,
                })?;
            // A command that the live node rejected is rejected again, and changes nothing.
            let _outcome = machine::apply(&mut image, &command);
        }
        image.version = entry.index;
    }
    let term = recovered
        .entries
        .last()
        .map_or(recovered.snapshot.term, |entry| entry.term);
    let (len, valid) = (bytes.len() as u64, recovered.tail.len);
    Ok(OfflineMetadata {
        node_id,
        image,
        term,
        torn: (len > valid).then(|| (valid, len - valid)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_file_is_rejected() {
        for len in [0, 1, 15, 16, 20, 43, 44, 4096] {
            for fill in [0u8, 0xff, b'M'] {
                assert!(
                    decode(&vec![fill; len], Path::new("x")).is_err(),
                    "{len} of {fill}"
                );
            }
        }
    }
}
