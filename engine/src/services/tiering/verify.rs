//! Checks that the bucket has every object that consumers and a restore need. Works on the bucket of another cluster too.

use super::generations::{Generation, LogEnds};
use super::leader::SUSPECTS_MAX;
use super::ownership::{self, Ownership};
use super::repair::RequestRebuild;
use super::restore::with_retries;
use super::saved_metadata::{self, SavedMetadata};
use super::{Tiering, progress};
use millrace_meta::FeatureLevel;
use millrace_rt as rt;
use millrace_tier::catalog::{ROOT_KEY, Root};
use millrace_tier::status::VerifyReport;
use millrace_tier::{Confirmed, Depth, RemoteLog, Survey, Suspect, TierError};
use millrace_types::{Offset, PartitionId};
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};

/// A merge may overtake the survey of a partition.
const SURVEYS_MAX: u32 = 3;
const CONCURRENT_PARTITIONS: usize = 16;
const REBUILT: &str =
    "the partition's leader, or the restore of a lost cluster, rebuilds the manifest";

struct Target<'a> {
    topic: &'a str,
    tier: &'a str,
    id: PartitionId,
    /// What the manifest is known to have reached.
    uploaded: Offset,
}

#[derive(Default)]
struct Findings {
    /// The holes may be the sources of a merge.
    may_be_outdated: bool,
    manifest: Option<Confirmed>,
    problems: Vec<String>,
    suspects: Vec<Suspect>,
}

impl Findings {
    fn without_manifest(problem: String) -> Findings {
        Findings {
            problems: vec![problem],
            ..Findings::default()
        }
    }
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
            let id = PartitionId::new(saved.id, index);
            let by_leader = leaders.get(&id).map(|leader| leader.uploaded);
            let uploaded = by_leader.or(catalog.ends.as_ref().map(|ends| ends.of(tier, index)));
            Target {
                topic: &saved.name,
                tier,
                id,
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
            let Findings {
                manifest,
                mut problems,
                suspects,
                ..
            } = match checked {
                Err(error) if error.lost_object().is_some() => {
                    Findings::without_manifest(error.to_string())
                }
                checked => checked?,
            };
            report.partitions += 1;
            if let Some(manifest) = manifest {
                report.records += (manifest.value.end - manifest.value.log_start) as u64;
                report.bytes += manifest.value.bytes();
            }
            if !problems.is_empty() && leaders.contains_key(&target.id) {
                let request = RequestRebuild {
                    partition: target.id,
                    suspects,
                };
                if !matches!(
                    tiering.shard.remote().call_leader(target.id, request).await,
                    Ok(true)
                ) {
                    problems.push("cannot report this to the leader; verify again".into());
                }
            }
            for problem in problems {
                report.add_problem(format!("{}-{}: {problem}", target.topic, target.id.index));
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
) -> Result<Findings, TierError> {
    let mut attempts = 1;
    loop {
        let findings = survey(tiering, target, depth).await?;
        if !findings.may_be_outdated || attempts == SURVEYS_MAX {
            return Ok(findings);
        }
        attempts += 1;
    }
}

async fn survey(
    tiering: &Tiering,
    target: &Target<'_>,
    depth: Depth,
) -> Result<Findings, TierError> {
    let remote = RemoteLog::new(tiering.bucket().clone(), target.tier, target.id.index);
    let survey = Survey::take(&remote, depth).await?;
    let surveyed = match survey.stored() {
        Ok(stored) => stored.clone(),
        // A new partition.
        Err(_) if survey.is_empty() && target.uploaded == Offset::ZERO => {
            return Ok(Findings::default());
        }
        Err(fault) => {
            return Ok(Findings::without_manifest(format!(
                "{fault}. Otherwise {REBUILT}"
            )));
        }
    };
    // Uploads and retention go on during the survey.
    let latest = remote.refresh().await?;
    let mut holes = survey.holes();
    holes.retain(|hole| hole.offsets.end > latest.value.log_start);
    let mut problems: Vec<String> = holes.iter().map(ToString::to_string).collect();
    if latest.value.version < survey.highest_version() || latest.value.end < target.uploaded {
        problems.push(format!(
            "the manifest ends at offset {}, and lacks later uploads; {REBUILT}",
            latest.value.end
        ));
    }
    Ok(Findings {
        may_be_outdated: !holes.is_empty() && latest.value.has_merged_since(&surveyed.value),
        manifest: Some(surveyed),
        problems,
        // The last ones are the most likely to be on disk still.
        suspects: survey
            .suspects(latest.value.log_start)
            .into_iter()
            .rev()
            .take(SUSPECTS_MAX)
            .collect(),
    })
}
