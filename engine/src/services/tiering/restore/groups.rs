//! Restores the newest group offsets that are not ahead of the restored records.

use super::{Restore, with_retries};
use crate::services::tiering::generations::{Generation, LogEnds};
use crate::services::tiering::offsets::{self, SavedGroup};
use crate::services::tiering::saved_metadata::SavedMetadata;
use millrace_tier::TierError;
use millrace_tier::catalog::Root;
use millrace_types::PartitionId;
use std::collections::BTreeSet;

/// Offsets that may be ahead go to a group with this suffix, where no consumer uses them and an operator can read them.
const UNVERIFIED: &str = ".unverified";

/// What follows `prefix` in the titles of sections.
fn indexes<'a>(root: &'a Root, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    root.sections
        .keys()
        .filter_map(move |title| title.strip_prefix(prefix))
}

impl Restore<'_> {
    pub(super) async fn restore_groups(
        &self,
        root: &Root,
        saved: &SavedMetadata,
    ) -> Result<(), TierError> {
        let mut safe = Vec::new();
        for generation in [
            Generation::PENDING,
            Generation::UPLOADED,
            Generation::EARLIER,
        ] {
            if self.is_safe(root, saved, generation).await? {
                safe.push(generation.offsets_prefix);
            }
        }
        let mut seen = BTreeSet::new();
        self.restore_sections(root, &safe, "", &mut seen).await?;
        if safe
            .first()
            .is_none_or(|newest| *newest == Generation::EARLIER.offsets_prefix)
        {
            self.restore_sections(
                root,
                &[Generation::UPLOADED.offsets_prefix],
                UNVERIFIED,
                &mut seen,
            )
            .await?;
        }
        self.restore_sections(root, &[Generation::SALVAGED_PREFIX], UNVERIFIED, &mut seen)
            .await?;
        if !safe.contains(&Generation::PENDING.offsets_prefix) {
            self.warn_of_new_groups(root, &seen).await?;
        }
        Ok(())
    }

    /// Names the groups whose first offsets were still waiting for uploads.
    async fn warn_of_new_groups(
        &self,
        root: &Root,
        seen: &BTreeSet<String>,
    ) -> Result<(), TierError> {
        let prefix = Generation::PENDING.offsets_prefix;
        for title in root
            .sections
            .keys()
            .filter(|title| title.starts_with(prefix))
        {
            let read = || root.inspect_section::<Vec<SavedGroup>>(self.tiering.bucket(), title);
            let groups = with_retries(read).await?.unwrap_or_default();
            for saved in groups.iter().filter(|saved| !seen.contains(&saved.group)) {
                self.warn(format!(
                    "group {:?} has no offsets from before the last uploads, so its auto.offset.reset applies; \
                     `millrace group reset-offsets` sets them",
                    saved.group
                ));
            }
        }
        Ok(())
    }

    /// Whether the restored partitions have every record that was produced before this generation.
    async fn is_safe(
        &self,
        root: &Root,
        saved: &SavedMetadata,
        generation: Generation,
    ) -> Result<bool, TierError> {
        let read =
            || root.inspect_section::<Option<LogEnds>>(self.tiering.bucket(), generation.ends);
        let wanted = match with_retries(read).await? {
            Ok(wanted) => wanted,
            Err(fault) => {
                let key = fault.lost_object().unwrap_or(generation.ends);
                self.warn_degraded(format!("a generation of group offsets is unverified, because {key} is missing or corrupt"));
                return Ok(false);
            }
        };
        let Some(wanted) = wanted else {
            let is_usable = generation == Generation::UPLOADED && !self.is_shortened.get();
            if is_usable && indexes(root, generation.offsets_prefix).next().is_some() {
                self.warn("the catalog does not say which uploads the group offsets depend on, as below feature level 6; a job may \
                           skip input whose output was not uploaded".into());
            }
            return Ok(is_usable);
        };
        let mut is_safe = true;
        for topic in &saved.topics {
            let Some(tier) = &topic.tier else { continue };
            for index in 0..topic.partitions {
                let end = self
                    .ends
                    .borrow()
                    .get(&PartitionId::new(topic.id, index))
                    .copied();
                let (end, wanted) = (end.unwrap_or_default(), wanted.of(tier, index));
                is_safe &= end >= wanted;
                if end < wanted && generation == Generation::UPLOADED {
                    self.warn_degraded(format!("{}-{index} ends at offset {end}, although its uploads had reached {wanted}", topic.name));
                }
            }
        }
        Ok(is_safe)
    }

    /// Restores the sections with the first of `prefixes`, except for the groups that were `seen`. The others stand in for lost sections.
    async fn restore_sections(
        &self,
        root: &Root,
        prefixes: &[&str],
        suffix: &str,
        seen: &mut BTreeSet<String>,
    ) -> Result<(), TierError> {
        for index in prefixes
            .iter()
            .take(1)
            .flat_map(|prefix| indexes(root, prefix))
        {
            for title in prefixes.iter().map(|prefix| format!("{prefix}{index}")) {
                let read =
                    || root.inspect_section::<Vec<SavedGroup>>(self.tiering.bucket(), &title);
                match with_retries(read).await? {
                    Ok(groups) => {
                        for saved in groups.into_iter().filter(|saved| seen.insert(saved.group.clone())) {
                            self.restore_group(saved, suffix).await?;
                        }
                        break;
                    }
                    Err(fault) => self.warn_degraded(format!(
                        "the groups in __consumer_offsets-{index} have older offsets or none, because {} is missing or corrupt; \
                         `millrace group reset-offsets` sets them",
                        fault.lost_object().unwrap_or(&title)
                    )),
                }
            }
        }
        Ok(())
    }

    async fn restore_group(&self, mut saved: SavedGroup, suffix: &str) -> Result<(), TierError> {
        // New records take the offsets of those that were never uploaded.
        for (id, offset, _) in &mut saved.offsets {
            *offset = self
                .ends
                .borrow()
                .get(id)
                .map_or(*offset, |end| (*end).min(*offset));
        }
        if !suffix.is_empty() {
            let group = saved.group.clone();
            saved.group += suffix;
            self.warn_degraded(format!(
                "the offsets of group {group:?} may be ahead of its restored output, so they are in the group {:?} instead; \
                 `millrace group reset-offsets` sets its own",
                saved.group
            ));
        }
        if with_retries(|| offsets::restore(self.tiering, &saved)).await? {
            self.report.borrow_mut().groups += u64::from(suffix.is_empty());
        } else {
            self.warn(format!(
                "group {:?} is active, and keeps its own offsets",
                saved.group
            ));
        }
        Ok(())
    }
}
