//! Deletes the objects of a partition that its manifest does not reference: expired extents, and the remains of failed uploads.

use crate::codec::ObjectName;
use crate::manifest::{Entry, Writer};
use crate::store::KEYS_PER_REQUEST_MAX;
use crate::{Confirmed, RemoteLog, TierError};

/// A sweep in progress. It advances by one listing at a time, so that uploads can continue in between.
pub struct Sweep {
    from_version: u64,
    after: String,
}

impl Sweep {
    /// Covers the objects before the first extent, and those that were begun on `from_version` or later.
    pub fn new(from_version: u64) -> Sweep {
        Sweep {
            from_version,
            after: String::new(),
        }
    }

    /// Returns whether the sweep is complete. `writer` must have no upload in progress.
    pub async fn step(
        &mut self,
        log: &RemoteLog,
        mut manifest: Confirmed,
        writer: Writer,
    ) -> Result<bool, TierError> {
        let keys = log.bucket.list(&log.directory, &self.after).await?;
        let named = keys
            .iter()
            .filter_map(|key| Some((key, ObjectName::of_key(key)?)));
        if named
            .clone()
            .any(|(_, name)| name.version >= manifest.value.version)
        {
            // A delayed swap could still add such an object.
            manifest = log.fence(&manifest, writer).await?;
        }
        let (mut orphans, mut has_reached_extents) = (Vec::new(), false);
        for (key, name) in named.filter(|(_, name)| name.version < manifest.value.version) {
            let is_not_older = |entry: &Entry| entry.name.version >= name.version;
            match log.first_extent(&manifest.value, &is_not_older).await? {
                Some(extent) if extent.name == name => has_reached_extents = true,
                Some(_) | None => orphans.push(key.clone()),
            }
            millrace_rt::yield_if_needed().await;
        }
        log.bucket.delete(orphans).await?;
        let Some(last) = keys.get(KEYS_PER_REQUEST_MAX - 1) else {
            return Ok(true);
        };
        let skip_to = if has_reached_extents {
            self.from_version
        } else {
            0
        };
        self.after = format!("{}/{skip_to:016x}", log.directory).max(last.clone());
        Ok(false)
    }
}
