//! Copies the committed offsets of tiered topics to and from the catalog, with one section for each partition of `__consumer_offsets`.

use super::saved_metadata::ensure_internal_topic;
use super::{Tiering, share_offsets};
use crate::services::remote::{Blob, Rpc};
use crate::shard::Shard;
use millrace_coord::share::SHARE_TOPIC;
use millrace_coord::{
    CommitOffsets, FetchOffsets, GROUP_TOPIC, GroupCoordinator, GroupCtx, GroupError,
    GroupMemberIdentity, OffsetToCommit,
};
use millrace_rt as rt;
use millrace_tier::catalog::CatalogEdit;
use millrace_tier::{TierError, codec};
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::rc::Rc;

const GROUPS_PER_STEP: usize = 64;
const OFFSETS_PER_COMMIT: usize = 100;

/// Field names are part of the stored format.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SavedGroup {
    pub group: String,
    /// Each with the client's metadata.
    pub offsets: Vec<(PartitionId, Offset, String)>,
    /// Whether they are the start offsets of a share group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_share: bool,
}

fn all_offsets(group: &str) -> FetchOffsets {
    FetchOffsets {
        group: group.to_owned(),
        member: None,
        member_epoch: -1,
        topics: None,
        require_stable: false,
    }
}

/// Responds with the encoded section, unless it would be empty.
#[derive(Serialize, Deserialize)]
pub(super) struct ExportOffsets(PartitionId);

impl ExportOffsets {
    async fn export(self, shard: &Rc<Shard>) -> Result<Vec<SavedGroup>, Box<dyn Error>> {
        let (groups, image, mut saved) = (shard.groups(), shard.image(), Vec::new());
        let mut names = groups
            .step(self.0, 0, |coordinator, _| coordinator.group_ids())
            .await?;
        names.sort();
        for names in names.chunks(GROUPS_PER_STEP) {
            let fetch = |coordinator: &mut GroupCoordinator, ctx: &mut GroupCtx| {
                let has_offsets = |name: &&String| {
                    coordinator
                        .overview(name)
                        .is_some_and(|group| !group.offsets.is_empty())
                };
                let fetch = |name: &String| {
                    Ok((
                        name.clone(),
                        coordinator.fetch(&all_offsets(name), ctx.topics)?,
                    ))
                };
                names
                    .iter()
                    .filter(has_offsets)
                    .map(fetch)
                    .collect::<Result<Vec<_>, GroupError>>()
            };
            for (group, topics) in groups.step(self.0, 0, fetch).await?? {
                let mut offsets = Vec::new();
                for (name, partitions) in topics {
                    if let Some(topic) = image
                        .topic(&name)
                        .filter(|topic| topic.config.remote_storage_enable)
                    {
                        offsets.extend(partitions.into_iter().map(|(index, committed)| {
                            (
                                PartitionId::new(topic.id, index),
                                committed.offset,
                                committed.metadata,
                            )
                        }));
                    }
                }
                saved.extend((!offsets.is_empty()).then_some(SavedGroup {
                    group,
                    offsets,
                    is_share: false,
                }));
            }
            let share_groups = |coordinator: &mut GroupCoordinator, _: &mut GroupCtx| {
                let topics =
                    |name: &String| Some((name.clone(), coordinator.share_states(name).ok()?));
                Vec::from_iter(names.iter().filter_map(topics))
            };
            for (group, topics) in groups.step(self.0, 0, share_groups).await? {
                saved.extend(Box::pin(share_offsets::export(shard, group, topics)).await?);
            }
            rt::yield_if_needed().await;
        }
        Ok(saved)
    }
}

impl Rpc for ExportOffsets {
    const NAME: &'static str = "export-offsets";
    type Response = Result<Option<Blob>, String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.0)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let groups = self
            .export(&shard)
            .await
            .map_err(|error| error.to_string())?;
        Ok((!groups.is_empty()).then(|| Blob(codec::encode(&groups))))
    }

    fn response_blobs(response: &mut Self::Response) -> Vec<&mut Blob> {
        response.iter_mut().flatten().collect()
    }
}

/// The title of a section is `prefix` and the number of its partition.
pub(super) async fn save(
    tiering: &Tiering,
    edit: &mut CatalogEdit<'_>,
    prefix: &str,
) -> Result<(), TierError> {
    let (image, mut outcome, mut titles) = (tiering.shard.image(), Ok(()), Vec::new());
    for id in image
        .topic(GROUP_TOPIC)
        .iter()
        .flat_map(|topic| topic.partition_ids())
    {
        let title = format!("{prefix}{}", id.index);
        match tiering
            .shard
            .remote()
            .call_leader(id, ExportOffsets(id))
            .await
            .unwrap_or_else(|error| Err(error.to_string()))
        {
            Ok(section) => edit.set(&title, section.map(|Blob(bytes)| bytes)).await?,
            Err(error) => {
                outcome = Err(TierError::Cluster(format!(
                    "{GROUP_TOPIC}-{}: {error}",
                    id.index
                )))
            }
        }
        titles.push(title);
    }
    if outcome.is_ok() {
        // The lost cluster may have had more partitions.
        edit.retain(|title| !title.starts_with(prefix) || titles.iter().any(|own| own == title));
    }
    outcome
}

/// Responds with false if the group has members and offsets, which it then keeps.
#[derive(Serialize, Deserialize)]
pub(super) struct ImportOffsets(SavedGroup);

impl Rpc for ImportOffsets {
    const NAME: &'static str = "import-offsets";
    type Response = Result<bool, String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        if self.0.is_share {
            let imported = Box::pin(share_offsets::import(&shard, self.0)).await;
            return imported.map_err(|error| error.to_string());
        }
        let (SavedGroup { group, offsets, .. }, image, groups) =
            (self.0, shard.image(), shard.groups());
        let name = group.clone();
        let existing = groups
            .step_at(&group, 0, move |coordinator, _| coordinator.overview(&name))
            .await;
        match existing
            .map_err(|error| error.to_string())?
            .filter(|existing| existing.members > 0)
        {
            Some(active) if active.offsets.is_empty() => {
                return Err("the group has members; stop its consumers".into());
            }
            Some(_) => return Ok(false),
            None => {}
        }
        let to_commit = |(id, offset, metadata): &(PartitionId, Offset, String)| {
            let topic = image.topic_by_id(id.topic)?.name.clone();
            Some(OffsetToCommit {
                topic,
                topic_id: id.topic,
                partition: id.index,
                offset: *offset,
                leader_epoch: LeaderEpoch::NONE,
                metadata: metadata.clone(),
            })
        };
        for offsets in offsets.chunks(OFFSETS_PER_COMMIT) {
            let by = GroupMemberIdentity {
                group: group.clone(),
                generation: -1,
                member: String::new(),
                instance: None,
            };
            let commit = CommitOffsets {
                by,
                knows_epochs: true,
                retention_ms: -1,
                offsets: offsets.iter().filter_map(to_commit).collect(),
            };
            groups
                .commit_offsets(commit)
                .await
                .into_iter()
                .collect::<Result<(), _>>()
                .map_err(|error| error.to_string())?;
        }
        Ok(true)
    }
}

/// See [`ImportOffsets`].
pub(super) async fn restore(tiering: &Tiering, saved: &SavedGroup) -> Result<bool, TierError> {
    ensure_internal_topic(tiering, GROUP_TOPIC).await?;
    if saved.is_share {
        ensure_internal_topic(tiering, SHARE_TOPIC).await?;
    }
    let id = tiering
        .shard
        .groups()
        .partition_of(&saved.group)
        .map_err(TierError::cluster)?;
    let response = tiering
        .shard
        .remote()
        .call_leader(id, ImportOffsets(saved.clone()))
        .await;
    response
        .unwrap_or_else(|error| Err(error.to_string()))
        .map_err(|error| {
            TierError::Cluster(format!(
                "cannot restore the offsets of group {:?}: {error}",
                saved.group
            ))
        })
}
