//! What the bucket has confirmed, and the invariants that are checked at each of its changes.

use super::bucket::{self, Batches, Extent};
use crate::sim::invariants::{Check, Violation};
use crate::sim::objects::Objects;
use bytes::Bytes;
use millrace_tier::catalog::{ROOT_KEY, Root};
use millrace_tier::codec;
use millrace_tier::manifest::{Entry, Manifest};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub const SERVED_UNCHANGED: &str = "a record in the bucket is served unchanged";
const STAYS_COMPLETE: &str = "a manifest only advances, and every referenced object exists";

#[derive(Clone, Default)]
struct Partition {
    manifest: Option<Manifest>,
    /// The run has lost or replaced the stored manifest, so the next one need not follow `manifest`.
    is_tampered: bool,
    /// The stored manifest stems from a delayed swap, and refers to objects that were swept.
    awaits_repair: bool,
    /// Those above the log start, by name.
    extents: BTreeMap<String, Extent>,
    /// By key.
    pages: BTreeMap<String, Vec<Entry>>,
    /// The pages that the run has removed. An older manifest that it puts back may still refer to them.
    lost_pages: BTreeMap<String, Vec<Entry>>,
}

#[derive(Default)]
pub struct Ledger {
    /// By directory.
    partitions: BTreeMap<String, Partition>,
    /// The directories of tier IDs, oldest first.
    tiers: Vec<String>,
    /// Those that a catalog has listed as deleted.
    deleted_tiers: BTreeSet<String>,
    sections: BTreeSet<String>,
    /// Those that existed when a root first referenced them. The run may have removed them since.
    checked_sections: BTreeSet<String>,
    /// Set if a quorum recovery rolls the log start back below deleted records.
    pub allows_gaps: bool,
    /// The referenced objects that a full bucket may lose, because the run has deleted their records.
    pub reclaimable: BTreeSet<String>,
    /// Lets a full bucket lose any referenced object. [`Ledger::check_reclaimed`] judges that later.
    pub may_reclaim: bool,
    /// By directory, the highest end of an extent that has lost a part in that way.
    reclaimed: BTreeMap<String, i64>,
    violation: Option<Violation>,
}

fn parent(key: &str) -> &str {
    key.rsplit_once('/').map_or("", |(parent, _)| parent)
}

impl Partition {
    /// When the run puts back an older manifest, a delayed swap from that manifest succeeds although its upload has been swept.
    /// Such a swap is part of the fault: the known extents stay referenced until the leader has repaired the manifest.
    fn on_manifest(
        &mut self,
        objects: &Objects,
        directory: &str,
        new: Manifest,
        allows_gaps: bool,
    ) -> Result<(), String> {
        let is_newer = |known: &Manifest| known.version >= new.version;
        let is_delayed = self.is_tampered && self.manifest.as_ref().is_some_and(is_newer);
        let before = (is_delayed || self.awaits_repair).then(|| self.clone());
        match (self.swap(objects, directory, new, allows_gaps), before) {
            (Err(why), Some(before)) if why.ends_with(bucket::IS_MISSING) => {
                tracing::info!(directory, why, "run: a manifest awaits its repair");
                *self = before;
                self.awaits_repair = true;
                Ok(())
            }
            (result, _) => result,
        }
    }

    fn swap(
        &mut self,
        objects: &Objects,
        directory: &str,
        new: Manifest,
        allows_gaps: bool,
    ) -> Result<(), String> {
        // A rebuild skips versions, and undoes the deletions that a quorum recovery or a backup does not know of.
        let undeletes =
            |old: &Manifest| new.version > old.version + 1 && new.log_start < old.log_start;
        let is_bound = !self.is_tampered && !self.manifest.as_ref().is_some_and(undeletes);
        if let Some(old) = self.manifest.as_ref().filter(|_| is_bound)
            && (new.version <= old.version
                || new.writer < old.writer
                || new.log_start < old.log_start
                || new.end < old.end)
        {
            return Err(format!("{new:?} replaces {old:?}"));
        }
        let mut old = std::mem::take(self);
        self.lost_pages = std::mem::take(&mut old.lost_pages);
        for page in &new.pages {
            let key = format!("{directory}/{}.page", page.name);
            let lost = self.lost_pages.get(&key).filter(|_| old.is_tampered);
            let entries = match old.pages.remove(&key).or(lost.cloned()) {
                Some(known) if !objects.contains_key(&key) || is_bound => known,
                Some(_) | None => codec::decode(&key, bucket::object(objects, &key)?)
                    .map_err(|error| error.to_string())?,
            };
            self.pages.insert(key, entries);
        }
        let mut next = new.log_start;
        for entry in self
            .pages
            .values()
            .flatten()
            .chain(&new.extents)
            .filter(|entry| entry.end > new.log_start)
        {
            if entry.base.max(new.log_start) != next && !(allows_gaps && entry.base > next) {
                return Err(format!("{entry:?} does not begin at {next}"));
            }
            next = entry.end;
            let name = entry.name.to_string();
            let extent = old
                .extents
                .remove(&name)
                .map_or_else(|| Extent::read(objects, directory, entry), Ok)?;
            self.extents.insert(name, extent);
        }
        // A rebuild may replace an extent with a longer upload of the same batches.
        let is_kept = |batch: (&i64, &Bytes)| self.batches().any(|kept| kept == batch);
        let is_lost = |dropped: &Extent| {
            dropped.end > new.log_start.0 && !dropped.batches.iter().all(is_kept)
        };
        if next != new.end || is_bound && old.extents.values().any(is_lost) {
            return Err(format!("{new:?} lacks an extent"));
        }
        self.manifest = Some(new);
        Ok(())
    }

    fn batches(&self) -> impl Iterator<Item = (&i64, &Bytes)> {
        self.extents.values().flat_map(|extent| &extent.batches)
    }
}

impl Ledger {
    pub fn on_change(&mut self, objects: &Objects, key: &str) {
        if let Err(why) = self.check_change(objects, key) {
            tracing::error!(key, why, "run: a wrong change of the bucket");
            self.violation
                .get_or_insert(Violation::new(STAYS_COMPLETE, format!("{key}: {why}")));
        }
    }

    fn check_change(&mut self, objects: &Objects, key: &str) -> Result<(), String> {
        let (directory, tier) = (parent(key), parent(parent(key)).to_string());
        match objects.get(key) {
            None if self.may_reclaim && key.starts_with("topics/") && self.is_referenced(key) => {
                let mut extents = self.partitions[directory].extents.values();
                let extent = extents.find(|extent| extent.keys.contains(key));
                // Only the purge of a deleted topic may delete more than parts.
                let end = extent
                    .filter(|_| key.ends_with(char::is_numeric))
                    .map_or(i64::MAX, |extent| extent.end);
                let highest = self.reclaimed.entry(directory.to_owned()).or_default();
                *highest = end.max(*highest);
                Ok(())
            }
            None if self.is_referenced(key) && !self.reclaimable.contains(key) => {
                Err("deleted while it is referenced".into())
            }
            Some(content) if key == ROOT_KEY => self.on_root(
                objects,
                codec::decode(key, content).map_err(|error| error.to_string())?,
            ),
            Some(content) if key.ends_with("/manifest") && !self.deleted_tiers.contains(&tier) => {
                if !self.tiers.contains(&tier) {
                    self.tiers.push(tier);
                }
                let manifest = codec::decode(key, content).map_err(|error| error.to_string())?;
                self.partitions
                    .entry(directory.to_string())
                    .or_default()
                    .on_manifest(objects, directory, manifest, self.allows_gaps)
            }
            Some(_) | None => Ok(()),
        }
    }

    fn on_root(&mut self, objects: &Objects, root: Root) -> Result<(), String> {
        self.sections.clear();
        for (title, section) in root.sections {
            let key = format!("catalog/{}.section", section.name);
            self.sections.insert(key.clone());
            if !self.checked_sections.insert(key.clone()) {
                continue;
            }
            let content = bucket::object(objects, &key)?;
            if title == "metadata" {
                let saved: serde_json::Value =
                    codec::decode(&key, content).map_err(|error| error.to_string())?;
                let deleted = saved["deleted_tiers"]
                    .as_array()
                    .ok_or("no list of deleted tiers")?;
                self.deleted_tiers.extend(
                    deleted
                        .iter()
                        .filter_map(|id| Some(format!("topics/{}", id.as_str()?))),
                );
                let topics = saved["topics"].as_array().ok_or("no list of topics")?;
                for id in topics.iter().filter_map(|topic| topic["tier"].as_str()) {
                    self.deleted_tiers.remove(&format!("topics/{id}"));
                }
                self.partitions
                    .retain(|directory, _| !self.deleted_tiers.contains(parent(directory)));
            }
        }
        Ok(())
    }

    /// Checks the response to a fetch at an `offset` that the bucket had confirmed before.
    pub fn on_fetch(&mut self, directory: &str, offset: i64, fetched: &Batches) {
        let skips = bucket::offsets(fetched).is_some_and(|offsets| !offsets.contains(&offset));
        let mut confirmed = self
            .partitions
            .get(directory)
            .into_iter()
            .flat_map(Partition::batches);
        if skips
            || confirmed
                .any(|(base, batch)| fetched.get(base).is_some_and(|served| served != batch))
        {
            let what = format!(
                "{directory}: a fetch at {offset} returns other batches, {:?}",
                bucket::offsets(fetched)
            );
            self.violation
                .get_or_insert(Violation::new(SERVED_UNCHANGED, what));
        }
    }

    /// Lets the partition of `key` continue with any manifest. Its extents stay referenced until then.
    pub fn on_tampering(&mut self, key: &str) {
        if let Some(partition) = self.partitions.get_mut(parent(key)) {
            partition.is_tampered = true;
            let page = partition.pages.get(key).cloned();
            partition
                .lost_pages
                .extend(page.map(|page| (key.to_owned(), page)));
        }
    }

    /// Whether a sweep has to delete the object. A replaced page stays as long as its extent, and a marker keeps what a rebuild left out.
    pub fn is_orphan(&self, objects: &Objects, key: &str) -> bool {
        let stem = key.rsplit_once('.').map_or(key, |(stem, _)| stem);
        let is_kept = || {
            objects
                .keys()
                .any(|other| other.starts_with(stem) && other.contains("-keep-"))
        };
        !(self.is_referenced(key) || self.is_referenced(&format!("{stem}.index")) || is_kept())
    }

    /// Checks that a full bucket has lost only records below the partition's `log_start`.
    pub fn check_reclaimed(&self, directory: &str, log_start: i64) -> Check {
        match self.reclaimed.get(directory) {
            Some(end) if *end > log_start && !self.allows_gaps => Err(Violation::new(
                STAYS_COMPLETE,
                format!("{directory} starts at {log_start}, but has lost objects up to {end}"),
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// The first violation so far.
    pub fn verdict(&self) -> Check {
        self.violation.clone().map_or(Ok(()), Err)
    }

    pub fn is_referenced(&self, key: &str) -> bool {
        let Some(partition) = self.partitions.get(parent(key)) else {
            return key == ROOT_KEY || self.sections.contains(key);
        };
        let name = key.rsplit(['/', '.']).nth(1).unwrap_or_default();
        key.ends_with("/manifest")
            || partition.pages.contains_key(key)
            || partition
                .extents
                .get(name)
                .is_some_and(|extent| extent.keys.contains(key))
    }

    pub fn newest_tier(&self, prefix: &str) -> Option<String> {
        self.tiers
            .iter()
            .rfind(|tier| tier.starts_with(prefix))
            .cloned()
    }

    /// From the manifest's log start to its end.
    pub fn offsets(&self, directory: &str) -> Range<i64> {
        let manifest = self
            .partitions
            .get(directory)
            .and_then(|partition| partition.manifest.as_ref());
        manifest.map_or(0..0, |manifest| manifest.log_start.0..manifest.end.0)
    }

    pub fn batches(&self, directory: &str) -> Batches {
        let batches = self
            .partitions
            .get(directory)
            .into_iter()
            .flat_map(Partition::batches);
        batches
            .map(|(offset, batch)| (*offset, batch.clone()))
            .collect()
    }

    pub fn all_batches(&self) -> Vec<Bytes> {
        self.partitions
            .values()
            .flat_map(Partition::batches)
            .map(|(_, batch)| batch.clone())
            .collect()
    }
}
