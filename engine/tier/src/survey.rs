//! Compares a partition's manifest with the objects that the bucket has. A survey changes nothing.

use crate::bucket::Stored;
use crate::codec::{self, ObjectName};
use crate::extent::{BlockEntry, ExtentIndex};
use crate::listing::{Listed, Listing};
use crate::manifest::{Entry, Manifest};
use crate::store::{ETag, Precondition};
use crate::upload::PART_BLOCKS;
use crate::{Confirmed, RemoteLog, TierError};
use bytes::Bytes;
use millrace_rt as rt;
use millrace_types::Offset;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;
use std::rc::Rc;

pub(crate) const CONCURRENT_READS: usize = 8;

/// What a survey reads, besides the manifest, its pages and a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The indexes of the last extents, and of those with too few parts for their size.
    Listing,
    Indexes,
    Records,
}

/// Offsets that the bucket should have, but cannot serve completely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hole {
    pub offsets: Range<Offset>,
    /// The first of possibly several.
    pub cause: TierError,
}

impl Hole {
    /// The gaps that show without reading a page, if the manifest should reach `end`.
    pub fn in_manifest(manifest: &Manifest, end: Offset) -> Vec<Hole> {
        let entries = manifest.pages.iter().chain(&manifest.extents);
        let entries: Vec<Checked> = entries
            .map(|&entry| Checked { entry, fault: None })
            .collect();
        Hole::among(&entries, manifest.log_start..end)
    }

    /// The faulty `extents`, and the gaps that all of them leave in `expected`. Adjacent holes are merged.
    pub(crate) fn among(extents: &[Checked], expected: Range<Offset>) -> Vec<Hole> {
        let (mut holes, mut next) = (Vec::<Hole>::new(), expected.start);
        let mut add = |offsets: Range<Offset>, cause| match holes.last_mut() {
            _ if offsets.is_empty() => {}
            Some(last) if last.offsets.end == offsets.start => last.offsets.end = offsets.end,
            Some(_) | None => holes.push(Hole { offsets, cause }),
        };
        for Checked { entry, fault } in extents {
            add(next..entry.base, TierError::Gap(next));
            if let Some(fault) = fault {
                add(next.max(entry.base)..entry.end, fault.clone());
            }
            next = next.max(entry.end);
        }
        add(next..expected.end, TierError::Gap(next));
        holes
    }
}

impl fmt::Display for Hole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { start, end } = self.offsets;
        write!(
            f,
            "offsets {start} to {} are incomplete: {}",
            end - 1,
            self.cause
        )
    }
}

/// A [`Hole`] that an earlier check has found. The field names are part of the inter-node protocol.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Suspect {
    offsets: Range<Offset>,
    key: Option<String>,
}

impl From<&Hole> for Suspect {
    fn from(hole: &Hole) -> Suspect {
        Suspect {
            offsets: hole.offsets.clone(),
            key: hole.cause.lost_object().map(str::to_owned),
        }
    }
}

/// An extent or a page, with the first of its objects that is missing or corrupt.
#[derive(Clone)]
pub(crate) struct Checked {
    pub entry: Entry,
    pub fault: Option<TierError>,
}

/// Takes about 300 bytes for each extent.
pub struct Survey<'a> {
    pub(crate) log: &'a RemoteLog,
    stored: Result<Confirmed, TierError>,
    /// The condition for replacing the stored manifest.
    pub(crate) condition: Precondition,
    /// The stored manifest, or a newer one that this replica remembers.
    pub(crate) base: Option<Confirmed>,
    pub(crate) listing: Listing,
    /// The extents of `base`, except for those of `lost_pages`.
    pub(crate) extents: Vec<Checked>,
    pub(crate) lost_pages: Vec<Checked>,
}

impl<'a> Survey<'a> {
    /// # Errors
    /// The bucket is unavailable, or the manifest may be from a newer release. Lost objects are findings, not errors.
    pub async fn take(log: &'a RemoteLog, depth: Depth) -> Result<Survey<'a>, TierError> {
        let (key, remembered) = (log.manifest_key(), log.confirmed());
        let (mut condition, mut is_replaceable) = (Precondition::Absent, true);
        let decode = |bytes: &Bytes, etag: ETag| {
            condition = Precondition::Matches(etag.clone());
            is_replaceable = codec::is_garbled(bytes);
            codec::decode::<Manifest>(&key, bytes).map(|value| Rc::new(Stored { value, etag }))
        };
        let stored = log.bucket.inspect(&key, None, decode).await?;
        if stored.is_err() && !is_replaceable {
            let why = "this release cannot decode it, and rebuilds it only once it is deleted";
            return Err(TierError::corrupt(&key, why));
        }
        let manifests = remembered.into_iter().chain(stored.clone());
        let mut survey = Survey {
            log,
            base: manifests.max_by_key(|manifest| manifest.value.version),
            stored,
            condition,
            listing: Listing::read(log, 0..=u64::MAX).await?,
            extents: Vec::new(),
            lost_pages: Vec::new(),
        };
        if let Some(base) = survey.base.clone() {
            let entries = survey.read_pages(&base.value).await?;
            survey.check_all(&entries, depth).await?;
        }
        Ok(survey)
    }

    /// The holes within `offsets`, which `manifest` must cover. Lists only that range, and reads its indexes.
    pub async fn holes_in(
        log: &'a RemoteLog,
        manifest: &Confirmed,
        offsets: Range<Offset>,
    ) -> Result<Vec<Hole>, TierError> {
        let offsets = offsets.start.max(manifest.value.log_start)..offsets.end;
        let (mut entries, mut next) = (Vec::new(), offsets.start);
        while next < offsets.end {
            let entry = log
                .first_extent(&manifest.value, &|entry| entry.end > next)
                .await?;
            next = entry.map_or(offsets.end, |entry| entry.end);
            entries.extend(entry);
        }
        let Some((first, last)) = entries.first().zip(entries.last()) else {
            return Ok(Hole::among(&[], offsets));
        };
        let mut survey = Survey {
            log,
            stored: Ok(manifest.clone()),
            condition: Precondition::Matches(manifest.etag.clone()),
            base: Some(manifest.clone()),
            listing: Listing::read(log, first.name.version..=last.name.version).await?,
            extents: Vec::new(),
            lost_pages: Vec::new(),
        };
        survey.check_all(&entries, Depth::Indexes).await?;
        Ok(Hole::among(&survey.extents, offsets))
    }

    /// Looks closer at the extents of a suspect, whose fault a listing may not show. Downloads at most the part that it names.
    pub async fn recheck(&mut self, suspect: &Suspect) -> Result<(), TierError> {
        let first = self
            .extents
            .partition_point(|extent| extent.entry.end <= suspect.offsets.start);
        for at in first..self.extents.len() {
            let Checked { entry, fault } = self.extents[at].clone();
            if entry.base >= suspect.offsets.end {
                break;
            }
            if fault.is_none() {
                let is_named = |part| suspect.key == Some(self.log.key(entry.name, part));
                self.extents[at].fault = self.check_contents(&entry, &is_named).await?;
            }
        }
        Ok(())
    }

    /// The manifest in the bucket, unless it is missing or corrupt.
    pub fn stored(&self) -> Result<&Confirmed, &TierError> {
        self.stored.as_ref()
    }

    /// Whether the partition has no object at all.
    pub fn is_empty(&self) -> bool {
        self.condition == Precondition::Absent && self.listing.0.is_empty()
    }

    /// The highest version that the manifest is known to have had.
    pub fn highest_version(&self) -> u64 {
        let known = self.base.as_ref().map_or(0, |base| base.value.version);
        known.max(self.listing.highest_version())
    }

    /// The stored manifest, unless it may have had a successor or has lost a page.
    pub fn current(&self) -> Option<&Confirmed> {
        self.stored().ok().filter(|stored| {
            stored.value.version == self.highest_version()
                && !self.listing.is_ahead_of(&stored.value)
                && self.lost_pages.is_empty()
        })
    }

    /// The offsets beyond the manifest's end that a rebuild has left out.
    pub fn left_out(&self) -> Option<Range<Offset>> {
        let end = self
            .listing
            .0
            .values()
            .filter_map(|listed| listed.kept_until)
            .max()?;
        Some(self.base.as_ref()?.value.end..end).filter(|offsets| !offsets.is_empty())
    }

    /// What the manifest promises, and the objects do not provide.
    pub fn holes(&self) -> Vec<Hole> {
        let Some(base) = &self.base else {
            return Vec::new();
        };
        let mut entries = [&self.extents[..], &self.lost_pages].concat();
        entries.sort_by_key(|checked| checked.entry.base);
        Hole::among(&entries, base.value.log_start..base.value.end)
    }

    /// The holes from `start` on, in order and not merged: a recheck downloads only the part that a suspect names.
    pub fn suspects(&self, start: Offset) -> Vec<Suspect> {
        let faulty = self.extents.iter().chain(&self.lost_pages);
        let mut holes = Vec::from_iter(faulty.filter_map(|Checked { entry, fault }| {
            let (offsets, cause) = (entry.base..entry.end, fault.clone()?);
            Some(Hole { offsets, cause })
        }));
        let is_gap = |hole: &Hole| matches!(hole.cause, TierError::Gap(_));
        holes.extend(self.holes().into_iter().filter(is_gap));
        holes.retain(|hole| hole.offsets.end > start);
        holes.sort_by_key(|hole| hole.offsets.start);
        holes.iter().map(Suspect::from).collect()
    }

    async fn read_pages(&mut self, manifest: &Manifest) -> Result<Vec<Entry>, TierError> {
        let mut entries = Vec::new();
        for &entry in &manifest.pages {
            let key = self.log.key(entry.name, "page");
            let belongs = |extents: &Vec<Entry>| entry.is_page_of(extents);
            match self.log.bucket.inspect_encoded(&key, belongs).await? {
                Ok(extents) => entries.extend(extents),
                Err(fault) => self.lost_pages.push(Checked {
                    entry,
                    fault: Some(fault),
                }),
            }
        }
        entries.extend(&manifest.extents);
        entries.retain(|entry| entry.end > manifest.log_start);
        Ok(entries)
    }

    async fn check_all(&mut self, entries: &[Entry], depth: Depth) -> Result<(), TierError> {
        for entries in entries.chunks(CONCURRENT_READS) {
            let faults = rt::join_all(entries.iter().map(|entry| self.check(entry, depth))).await;
            for (&entry, fault) in entries.iter().zip(faults) {
                self.extents.push(Checked {
                    entry,
                    fault: fault?,
                });
            }
            rt::yield_if_needed().await;
        }
        // New records follow the last complete extent, so that one has to be certain.
        for at in (0..entries.len())
            .rev()
            .take_while(|_| depth == Depth::Listing)
        {
            self.extents[at].fault = self.check(&entries[at], Depth::Indexes).await?;
            if self.extents[at].fault.is_none() {
                break;
            }
        }
        Ok(())
    }

    async fn check(&self, entry: &Entry, depth: Depth) -> Result<Option<TierError>, TierError> {
        let Some(listed) = self
            .listing
            .0
            .get(&entry.name)
            .filter(|listed| listed.has_index)
        else {
            return Ok(Some(TierError::Missing(self.log.key(entry.name, "index"))));
        };
        let part_bytes = (PART_BLOCKS * self.log.bucket.options()?.block_bytes) as u64;
        if depth == Depth::Listing
            && u64::from(listed.first_absent_part()) * part_bytes >= entry.bytes
        {
            return Ok(None);
        }
        self.check_contents(entry, &|_| depth == Depth::Records)
            .await
    }

    /// Compares an extent's index with the listing, and verifies the blocks of the parts that satisfy `reads_part`.
    async fn check_contents(
        &self,
        entry: &Entry,
        reads_part: &dyn Fn(u32) -> bool,
    ) -> Result<Option<TierError>, TierError> {
        let index = match self.log.inspect_index(entry.name).await? {
            Ok(index) => index,
            Err(fault) => return Ok(Some(fault)),
        };
        let mut fault = self.missing_part(&index);
        for block in index.blocks.iter().filter(|block| reads_part(block.part)) {
            if fault.is_some() {
                break;
            }
            fault = self.read_block(entry.name, block, |_| {}).await?.err();
        }
        Ok(fault)
    }

    pub(crate) fn missing_part(&self, index: &ExtentIndex) -> Option<TierError> {
        let absent = self
            .listing
            .0
            .get(&index.name)
            .map_or(0, Listed::first_absent_part);
        (absent <= index.blocks.last()?.part)
            .then(|| TierError::Missing(self.log.key(index.name, absent)))
    }

    /// Passes the verified batches of a block to `visit`.
    pub(crate) async fn read_block(
        &self,
        name: ObjectName,
        block: &BlockEntry,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<Result<(), TierError>, TierError> {
        let (bucket, key) = (&self.log.bucket, self.log.key(name, block.part));
        let budget = &bucket.upload_memory;
        let _memory = budget
            .acquire(budget.capacity().min(block.bytes.into()))
            .await;
        bucket
            .options()?
            .fetch_throttle
            .admit(block.bytes as usize)
            .await;
        let check = |bytes: &Bytes, _| block.verify(&key, bytes).map(|()| visit(bytes));
        bucket.inspect(&key, Some(block.range()), check).await
    }
}

impl RemoteLog {
    /// Bypasses the cache, which may still have what the bucket has lost.
    pub(crate) async fn inspect_index(
        &self,
        name: ObjectName,
    ) -> Result<Result<ExtentIndex, TierError>, TierError> {
        let _permit = self.bucket.inspections.acquire(1).await;
        let belongs = |index: &ExtentIndex| index.name == name && !index.blocks.is_empty();
        self.bucket
            .inspect_encoded(&self.key(name, "index"), belongs)
            .await
    }
}
