//! Deletes the objects of a partition that its manifest does not reference: expired or merged extents, and the remains of failed uploads.
//!
//! One sweep finds them and returns a [`Deletion`], which the cluster records. A later sweep carries it out.

use crate::codec::ObjectName;
use crate::listing::KEEP;
use crate::manifest::{Entry, Manifest, Writer};
use crate::store::KEYS_PER_REQUEST_MAX;
use crate::upload::PART_BLOCKS;
use crate::{Confirmed, RemoteLog, TierError};
use millrace_types::Offset;
use serde::{Deserialize, Serialize};

/// Stands for the objects that one manifest did not reference. Field names are part of the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deletion {
    /// The objects of lower versions were below the log start.
    first: u64,
    /// The remains of failed uploads have versions in `from..to`.
    from: u64,
    to: u64,
}

impl Deletion {
    /// Covers whatever is unreferenced at the time of the sweep.
    pub const IMMEDIATE: Deletion = Deletion {
        first: u64::MAX,
        from: u64::MAX,
        to: u64::MAX,
    };

    /// Covers only the objects below the version `first`, of a manifest with that `version`.
    pub(crate) fn below(first: u64, version: u64) -> Deletion {
        Deletion {
            first,
            from: version,
            to: version,
        }
    }

    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// The version of the manifest.
    pub fn version(&self) -> u64 {
        self.to
    }

    /// `first` is that of the current manifest. The extents that have expired in between wait for the next deletion, as do those that a
    /// `merge` of that version may have replaced in between.
    fn covers(&self, version: u64, first: u64, merge: Option<u64>) -> bool {
        version < self.first
            || (first..self.to).contains(&version) && merge.is_none_or(|merge| merge < self.to)
    }
}

/// A sweep in progress. It advances by one listing at a time, so that uploads can continue in between.
pub struct Sweep {
    from_version: u64,
    due: Option<Deletion>,
    local_start: Offset,
    after: String,
    kept: Option<ObjectName>,
    found: Option<Deletion>,
}

impl Sweep {
    /// Deletes only what is `due`, and nothing that may hold records which the manifest lacks below `local_start`.
    pub fn limited_to(due: Option<Deletion>, from_version: u64, local_start: Offset) -> Sweep {
        Sweep {
            from_version: due.map_or(from_version, |due| due.from.min(from_version)),
            due,
            local_start,
            after: String::new(),
            kept: None,
            found: None,
        }
    }

    /// The unreferenced objects that were not due, if there are any.
    pub fn found(&self) -> Option<Deletion> {
        self.found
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
        let has_current = named
            .clone()
            .any(|(_, name)| name.version >= manifest.value.version);
        // A full bucket would reject the swap. The objects of the current version then wait for a later sweep.
        if has_current && !log.bucket.is_full() {
            // A delayed swap could still add such an object.
            manifest = log.fence(&manifest, writer).await?;
        } else if log.refresh().await?.value != manifest.value {
            // A rebuild may have brought dropped extents back.
            return Err(TierError::Conflict(log.manifest_key()));
        }
        let manifest = &manifest.value;
        // The cache can hide the loss of a page from readers.
        let is_lost = |key: &String| {
            *key > self.after && keys.binary_search(key).is_err_and(|at| at < keys.len())
        };
        if let Some(key) = manifest
            .pages
            .iter()
            .map(|page| log.key(page.name, "page"))
            .find(is_lost)
        {
            return Err(TierError::Missing(key));
        }
        let first = log.first_extent(manifest, &|_| true).await?;
        let first = if self.is_gap_before(log, manifest, first).await? {
            0
        } else {
            first.map_or(manifest.version, |extent| extent.name.version)
        };
        let part_bytes = (PART_BLOCKS * log.bucket.options()?.block_bytes) as u64;
        let (mut orphans, mut has_reached_extents, mut kept) = (Vec::new(), false, self.kept);
        for (key, name) in named.filter(|(_, name)| name.version < manifest.version) {
            millrace_rt::yield_if_needed().await;
            let is_not_older = |entry: &Entry| entry.name.version >= name.version;
            let next = log.first_extent(manifest, &is_not_older).await?;
            let may_be_merge =
                |next: &Entry| next.bytes <= part_bytes && next.name.version > name.version;
            let merge = next.filter(may_be_merge).map(|next| next.name.version);
            let kept_until = key.rsplit_once(KEEP).and_then(|(_, end)| end.parse().ok());
            if kept_until.is_some_and(|end| manifest.log_start < Offset(end)) {
                kept = Some(name);
            }
            if next.is_some_and(|extent| extent.name == name) {
                has_reached_extents = true;
            } else if kept == Some(name) || self.is_gap_before(log, manifest, next).await? {
                continue;
            } else if self
                .due
                .is_some_and(|due| due.covers(name.version, first, merge))
            {
                orphans.push(key.clone());
            } else {
                let to = manifest.version;
                let found = self.found.get_or_insert(Deletion {
                    first,
                    from: to,
                    to,
                });
                if name.version >= first {
                    found.from = found.from.min(name.version);
                }
            }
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
        self.kept = kept;
        Ok(false)
    }

    /// Whether records are missing before `next`, or with `None` before the local log. Objects there may be their only copy.
    async fn is_gap_before(
        &self,
        log: &RemoteLog,
        manifest: &Manifest,
        next: Option<Entry>,
    ) -> Result<bool, TierError> {
        match next {
            Some(next) => log.follows_gap(manifest, &next).await,
            None => Ok(manifest.end < self.local_start),
        }
    }
}
