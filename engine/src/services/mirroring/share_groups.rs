//! What share groups need beyond the copy of offsets: their configs, and start offsets in the share coordinators.

use super::client::SourceClient;
use super::cutover::{self, Risk};
use super::offsets::{CopiedGroup, Snapshot};
use super::{Findings, Mirroring, describe};
use crate::mirror::source::{
    LogBound, ResourceError, ResourceResult, SourceError, SourceGroup, SourceShareGroup,
};
use millrace_coord::share::records::ShareKey;
use millrace_meta::config::{AutoOffsetReset, GroupSettings};
use millrace_meta::mirrors::settings::{SettingOrigin, SourceSetting};
use millrace_meta::{Command, ConfigEdit, FeatureLevel, Image, Overrides};
use millrace_types::{Offset, PartitionId, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// A source looks up each partition of each group at its leader and its share coordinator.
pub(super) const GROUPS_PER_REQUEST: usize = 10;

#[derive(Clone)]
pub(super) struct ShareDetails {
    /// Those that differ from the defaults, or why they cannot be read.
    pub configs: Result<Overrides, String>,
    /// The configs that this cluster rejects.
    omitted: Vec<String>,
    /// The partitions without a start offset at the source. Kafka keeps the one that `share.auto.offset.reset` has chosen only in memory
    /// until the first acknowledgement, so only offset 0 is sure to skip nothing.
    pub unstarted: BTreeSet<PartitionId>,
    /// Whether such a partition has records that the group may have left out on purpose.
    pub has_unknown_start: bool,
    /// Below the end offset by the number of records that are finished above the start offset.
    pub start_plus_lag: BTreeMap<PartitionId, Offset>,
}

impl ShareDetails {
    pub fn bytes(&self) -> usize {
        let configs = self.configs.iter().flatten();
        let configs: usize = configs.map(|(name, value)| name.len() + value.len()).sum();
        configs
            + (self.unstarted.len() + self.start_plus_lag.len())
                * size_of::<(PartitionId, Offset)>()
    }
}

/// `id_of` gives the ID here of a partition that is mirrored.
pub(super) fn copy_of(
    group: &SourceGroup,
    found: SourceShareGroup,
    id_of: &dyn Fn(&str, i32) -> Option<PartitionId>,
) -> ResourceResult<CopiedGroup> {
    let mut omitted = Vec::new();
    let configs = match found.settings {
        Ok(settings) => Ok(configs_of(settings, &mut omitted)),
        Err(ResourceError::Denied) => Err("the source denies DescribeConfigs on the group".into()),
        Err(error) => Err(error.to_string()),
    };
    let (mut offsets, mut unstarted, mut start_plus_lag) =
        (Vec::new(), BTreeSet::new(), BTreeMap::new());
    for (topic, index, position) in found.positions {
        let Some(id) = id_of(&topic, index) else {
            continue;
        };
        let position = position?;
        offsets.push((id, position.start.unwrap_or(Offset::ZERO), String::new()));
        match position.start {
            None => unstarted.extend([id]),
            Some(start) => {
                let lags = position.lag.into_iter();
                start_plus_lag.extend(lags.map(|lag| (id, Offset(start.0.saturating_add(lag)))));
            }
        }
    }
    Ok(CopiedGroup {
        name: group.name.clone(),
        has_members: group.has_members,
        offsets,
        share: Some(ShareDetails {
            configs,
            omitted,
            unstarted,
            has_unknown_start: false,
            start_plus_lag,
        }),
    })
}

fn configs_of(settings: Vec<SourceSetting>, omitted: &mut Vec<String>) -> Overrides {
    let mut configs = Overrides::new();
    let chosen = settings
        .into_iter()
        .filter(|setting| setting.origin != SettingOrigin::Default);
    for SourceSetting { name, value, .. } in chosen {
        let edit = ConfigEdit::set([(name.clone(), Some(value))]);
        match edit.apply_to_group(&configs) {
            Ok(edited) => configs = edited,
            Err(_unknown_or_out_of_range) => omitted.push(name),
        }
    }
    configs
}

/// Sets [`ShareDetails::has_unknown_start`].
pub(super) async fn find_unknown_starts(
    client: &SourceClient,
    image: &Image,
    groups: &mut [CopiedGroup],
) -> Result<(), SourceError> {
    let reads_everything = |configs: &Overrides| {
        GroupSettings::resolve(configs, &image.broker_config).share_auto_offset_reset
            == AutoOffsetReset::Earliest
    };
    let doubtful: Vec<&mut ShareDetails> = groups
        .iter_mut()
        .filter_map(|group| group.share.as_mut())
        .filter(|share| !share.configs.as_ref().is_ok_and(reads_everything))
        .collect();
    let partitions = doubtful.iter().flat_map(|share| &share.unstarted);
    let topics: BTreeSet<TopicId> = partitions.map(|id| id.topic).collect();
    if topics.is_empty() {
        return Ok(());
    }
    // A partition whose offsets are unavailable counts as one with records.
    let unavailable = &mut Findings::default();
    let leaders = client
        .leaders(image, &Vec::from_iter(topics), unavailable)
        .await?;
    let starts = client.offsets(&leaders, LogBound::Start, unavailable).await;
    let ends = client
        .offsets(&leaders, LogBound::HighWatermark, unavailable)
        .await;
    for share in doubtful {
        let has_records = |id: &PartitionId| {
            starts
                .get(id)
                .is_none_or(|start| ends.get(id) != Some(start))
        };
        share.has_unknown_start = share.unstarted.iter().any(has_records);
    }
    Ok(())
}

/// Divides a group by the partitions of `__share_group_state` that store its start offsets.
pub(super) fn by_coordinator(
    mirroring: &Mirroring,
    group: &CopiedGroup,
) -> Result<BTreeMap<PartitionId, CopiedGroup>, String> {
    let (shares, mut parts) = (mirroring.shard.shares(), BTreeMap::new());
    for offset in &group.offsets {
        let key = ShareKey {
            group: group.name.clone(),
            partition: offset.0,
        };
        let coordinator = shares
            .state_partition(&key)
            .map_err(|error| error.to_string())?;
        let part = parts.entry(coordinator).or_insert_with(|| CopiedGroup {
            name: key.group,
            has_members: group.has_members,
            offsets: Vec::new(),
            share: None,
        });
        part.offsets.push(offset.clone());
    }
    Ok(parts)
}

/// Replaces the configs of a group here with the source's.
pub(super) async fn write_configs(
    mirroring: &Mirroring,
    group: &CopiedGroup,
) -> Result<(), String> {
    let Some(Ok(configs)) = group.share.as_ref().map(|share| &share.configs) else {
        return Ok(());
    };
    let image = mirroring.shard.image();
    let own = image.group_configs.get(&group.name);
    if own.map_or(configs.is_empty(), |own| own == configs) {
        return Ok(());
    }
    let command = Command::SetGroupConfig {
        group: group.name.clone(),
        edit: ConfigEdit::Replace(configs.clone().into_iter().collect()),
    };
    let proposed = mirroring.shard.metadata().propose(command).await;
    proposed.map(drop).map_err(describe)
}

/// What a new mirror is not going to copy of the share groups in `snapshot`.
pub(super) fn warnings(snapshot: &Snapshot, image: &Image) -> Vec<String> {
    let mut findings = Vec::new();
    for group in &snapshot.groups {
        let Some(share) = &group.share else { continue };
        let risk = if image.feature_level < FeatureLevel::V7 {
            Some(Risk::FeatureLevelTooLow)
        } else {
            Risk::before_import(group)
        };
        let omitted = share.omitted.iter().map(|name| {
            format!("{name} is not copied, because this cluster lacks that config or value")
        });
        let counts = "the state of share groups follows as a start offset, so delivery counts begin anew here";
        let all = risk
            .iter()
            .map(Risk::to_string)
            .chain(omitted)
            .chain([counts.to_owned()]);
        findings.extend(all.map(|finding| (&group.name, finding)));
    }
    cutover::lines(findings)
}
