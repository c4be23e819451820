//! Checks that the bucket has every object that consumers and a restore need. Works on the bucket of another cluster too.

use super::generations::{Generation, LogEnds};
use super::ownership::{self, Ownership};
use super::restore::with_retries;
use super::saved_metadata::{self, SavedMetadata};
use super::{progress, Tiering};
use crate::meta::FeatureLevel;
use crate::rt;
use crate::tier::catalog::{Root, ROOT_KEY};
use crate::tier::status::VerifyReport;
use crate::tier::{Confirmed, Depth, RemoteLog, Survey, TierError};
use crate::types::{Offset, PartitionId};
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};

const CONCURRENT_PARTITIONS: usize = 16;
const REBUILT: &str = "the next leader or a restore rebuilds the manifest";

struct Target<'a> {
    topic: &'a str,
    tier: &'a str,
    index: i32,
    /// What the manifest is known to have reached.
    uploaded: Offset,
}

#[derive(Default)]
struct Catalog {
    is_own: bool,
    metadata: SavedMetadata,
    ends: Option<LogEnds>,
    faults: Vec<TierError>,
}

pub(super) async fn run(
    tiering: &Tiering,
    topic: Option<&str>,
    depth: Depth,
) -> Result<VerifyReport, TierError> {
    let _permit = tiering
        .state()
        .verifications
        .try_acquire(1)
        .ok_or_else(|| {
            TierError::cluster("another verification is running; try again when it has finished")
        })?;
    let (catalog, mut report) = (
        with_retries(|| read_catalog(tiering)).await?,
        VerifyReport::default(),
    );
    for fault in &catalog.faults {
        report.add_problem(format!("the catalog: {fault}"));
    }
    let mut leaders = BTreeMap::new();
    if catalog.is_own && tiering.shard.borrow_image().feature_level >= FeatureLevel::V6 {
        leaders = progress::of_cluster(tiering).await;
    }
    let mut targets = Vec::new();
    for saved in &catalog.metadata.topics {
        let Some(tier) = saved
            .tier
            .as_deref()
            .filter(|_| topic.is_none_or(|name| name == saved.name))
        else {
            continue;
        };
        targets.extend((0..saved.partitions).map(|index| {
            let by_leader = leaders
                .get(&PartitionId::new(saved.id, index))
                .map(|leader| leader.uploaded);
            let uploaded = by_leader.or(catalog.ends.as_ref().map(|ends| ends.of(tier, index)));
            Target {
                topic: &saved.name,
                tier,
                index,
                uploaded: uploaded.unwrap_or(Offset::ZERO),
            }
        }));
    }
    if let Some(name) = topic.filter(|_| targets.is_empty() && catalog.faults.is_empty()) {
        return Err(TierError::Cluster(format!(
            "there is no tiered topic named {name:?}"
        )));
    }
    for targets in targets.chunks(CONCURRENT_PARTITIONS) {
        let checks = targets
            .iter()
            .map(|target| with_retries(move || check(tiering, target, depth)));
        for (target, checked) in targets.iter().zip(rt::join_all(checks).await) {
            let (manifest, problems) = match checked {
                Err(error) if error.lost_object().is_some() => (None, vec![error.to_string()]),
                checked => checked?,
            };
            report.partitions += 1;
            if let Some(manifest) = manifest {
                report.records += (manifest.value.end - manifest.value.log_start) as u64;
                report.bytes += manifest.value.bytes();
            }
            for problem in problems {
                report.add_problem(format!("{}-{}: {problem}", target.topic, target.index));
            }
        }
    }
    Ok(report)
}

async fn read_catalog(tiering: &Tiering) -> Result<Catalog, TierError> {
    let (bucket, mut catalog) = (tiering.bucket(), Catalog::default());
    let ownership = ownership::check(tiering).await?;
    catalog.is_own =
        matches!(ownership, Ownership::Owned(_) | Ownership::Lost) && !tiering.awaits_restore();
    if catalog.is_own {
        catalog.metadata = SavedMetadata::of(&tiering.shard.image());
    }
    let (Ownership::Owned(root) | Ownership::Foreign(root)) = ownership else {
        catalog.faults.push(TierError::Missing(ROOT_KEY.into()));
        return Ok(catalog);
    };
    let root = root.value;
    // The loop below reports the loss of these two.
    catalog.ends = root
        .inspect_section(bucket, Generation::UPLOADED.ends)
        .await?
        .unwrap_or_default();
    if !catalog.is_own {
        catalog.metadata = root
            .inspect_section(bucket, saved_metadata::SECTION)
            .await?
            .unwrap_or_default();
    }
    let mut seen = BTreeSet::new();
    for (title, section) in root
        .sections
        .iter()
        .filter(|(_, section)| seen.insert(section.name))
    {
        if let Err(fault) = root.inspect_section::<IgnoredAny>(bucket, title).await? {
            let latest = Root::read(bucket).await?;
            if latest
                .is_some_and(|latest| !latest.value.sections.values().any(|kept| kept == section))
            {
                return Err(TierError::Conflict(ROOT_KEY.into()));
            }
            catalog.faults.push(fault);
        }
    }
    Ok(catalog)
}

async fn check(
    tiering: &Tiering,
    target: &Target<'_>,
    depth: Depth,
) -> Result<(Option<Confirmed>, Vec<String>), TierError> {
    let remote = RemoteLog::new(tiering.bucket().clone(), target.tier, target.index);
    let survey = Survey::take(&remote, depth).await?;
    let surveyed = match survey.stored() {
        Ok(stored) => stored.clone(),
        // A new partition.
        Err(_) if survey.is_empty() && target.uploaded == Offset::ZERO => {
            return Ok((None, Vec::new()))
        }
        Err(fault) => return Ok((None, vec![format!("{fault}. Otherwise {REBUILT}")])),
    };
    // Uploads and retention go on during the survey.
    let latest = remote.refresh().await?;
    let holes = survey
        .holes()
        .into_iter()
        .filter(|hole| hole.offsets.end > latest.value.log_start);
    let mut problems: Vec<String> = holes.map(|hole| hole.to_string()).collect();
    if latest.value.version < survey.highest_version() || latest.value.end < target.uploaded {
        problems.push(format!(
            "the manifest ends at offset {}, and lacks later uploads; {REBUILT}",
            latest.value.end
        ));
    }
    Ok((Some(surveyed), problems))
}
