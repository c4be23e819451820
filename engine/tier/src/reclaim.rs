//! Frees space in a bucket that has reached its quota, and so rejects the swap with which a manifest drops its expired extents.
//!
//! Only parts are deleted, and only those below the log start that the cluster has recorded. The first sweep after the swap deletes the rest.

use crate::codec::ObjectName;
use crate::manifest::{Entry, Manifest};
use crate::store::KEYS_PER_REQUEST_MAX;
use crate::{Deletion, RemoteLog, TierError};
use millrace_types::Offset;

impl RemoteLog {
    /// Deletes the parts of the extents that end at or below `start`, as far as `due` covers them. Returns the deletion for the others.
    pub async fn reclaim(
        &self,
        manifest: &Manifest,
        start: Offset,
        due: Option<Deletion>,
    ) -> Result<Option<Deletion>, TierError> {
        let kept = self
            .first_extent(manifest, &|entry| entry.end > start)
            .await?;
        let first = kept.map_or(manifest.version, |extent| extent.name.version);
        let oldest = self.first_extent(manifest, &|_| true).await?;
        let oldest = oldest.map_or(first, |extent| extent.name.version);
        let due_below = due.map_or(oldest, |due| due.first().clamp(oldest.min(first), first));
        if oldest < due_below {
            self.delete_parts(manifest, oldest..due_below).await?;
        }
        Ok((due_below < first).then(|| Deletion::below(first, manifest.version)))
    }

    /// Spares the objects that the manifest does not reference: those in a gap may be the only copy of their records.
    async fn delete_parts(
        &self,
        manifest: &Manifest,
        versions: std::ops::Range<u64>,
    ) -> Result<(), TierError> {
        let mut after = format!("{}/{:016x}", self.directory, versions.start);
        loop {
            let keys = self.bucket.list(&self.directory, &after).await?;
            let (mut parts, mut is_complete) = (Vec::new(), keys.len() < KEYS_PER_REQUEST_MAX);
            for (key, name) in keys
                .iter()
                .filter_map(|key| Some((key, ObjectName::of_key(key)?)))
            {
                if name.version >= versions.end {
                    is_complete = true;
                    break;
                }
                let is_part = key
                    .rsplit_once('.')
                    .is_some_and(|(_, suffix)| suffix.parse::<u32>().is_ok());
                let is_not_older = |entry: &Entry| entry.name.version >= name.version;
                let extent = self.first_extent(manifest, &is_not_older).await?;
                if is_part && extent.is_some_and(|extent| extent.name == name) {
                    parts.push(key.clone());
                }
                millrace_rt::yield_if_needed().await;
            }
            self.bucket.delete(parts).await?;
            match keys.into_iter().next_back().filter(|_| !is_complete) {
                Some(last) => after = last,
                None => return Ok(()),
            }
        }
    }
}
