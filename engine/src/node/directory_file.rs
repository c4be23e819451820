//! `directory.json`, which identifies a data directory other than the first, and tells how recent its content is.
//!
//! Startup writes the file before and after the manifest. A crash in between thus never makes either of them look like an older copy.

use super::checked_json;
use millrace_base::unreadable::read_file;
use millrace_rt as rt;
use millrace_storage::manifest::DIRECTORY_FILE;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

const BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct DirectoryFile {
    /// Random. The manifest lists the directory under this ID.
    pub id: String,
    /// The directory ID in the `identity.json` of the node's first data directory.
    pub owner: String,
    /// The latest generation that began to start with this directory. If the manifest is newer, the directory is an older copy.
    pub generation: u64,
    /// The latest generation that may have served requests from this directory. If the manifest is older, the manifest is an older copy.
    pub served: u64,
}

impl DirectoryFile {
    pub async fn read(data_dir: &Path) -> io::Result<DirectoryFile> {
        let bytes = read_file(&data_dir.join(DIRECTORY_FILE), BYTES_MAX).await?;
        checked_json::decode(&bytes).map_err(|error| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{DIRECTORY_FILE} is corrupt: {error}; `millrace log repair` rebuilds it"),
            )
        })
    }

    pub async fn write(&self, data_dir: &Path) -> io::Result<()> {
        let text = checked_json::encode(self);
        rt::fs::write_atomic(&data_dir.join(DIRECTORY_FILE), &text).await
    }
}
