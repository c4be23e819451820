//! Writes a snapshot of the source's groups to the coordinators here.

use super::cutover::Risk;
use super::offsets::{CopiedGroup, Snapshot, Stamp};
use super::{Mirroring, describe, share_groups};
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_coord::share::SHARE_TOPIC;
use millrace_coord::share::records::ShareKey;
use millrace_coord::{
    GROUP_TOPIC, GroupCoordinator, GroupCtx, GroupError, ImportOutcome, OffsetToCommit,
};
use millrace_meta::mirrors::PartitionOrigin;
use millrace_meta::{FeatureLevel, Image};
use millrace_rt as rt;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

const OFFSETS_PER_IMPORT: usize = 2_000;
/// The size of an offset's record without its texts.
const RECORD_BYTES: usize = 384;
const GROUPS_PER_STEP: usize = 64;

pub(super) struct Imported {
    /// In the order of the snapshot's groups.
    pub outcomes: Vec<Result<ImportOutcome, Risk>>,
    /// Why a coordinator has kept offsets that were due to expire.
    pub expiry_error: Option<String>,
}

impl Imported {
    fn record(&mut self, group: usize, outcome: Result<ImportOutcome, String>) {
        if let Ok(before) = self.outcomes[group] {
            let worst = outcome.map(|outcome| outcome.max(before));
            self.outcomes[group] = worst.map_err(Risk::Unwritten);
        }
    }
}

/// What each coordinator gets of the groups, which are given with their positions in the snapshot.
type Parts = BTreeMap<PartitionId, Vec<(usize, CopiedGroup)>>;

impl Snapshot {
    /// With `expires`, the groups are all that the source has. The failure of one group does not hold up the others.
    pub async fn import(&self, mirroring: &Mirroring, mirror: &str, expires: bool) -> Imported {
        let shard = &mirroring.shard;
        let mut imported = Imported {
            outcomes: vec![Ok(ImportOutcome::Copied); self.groups.len()],
            expiry_error: None,
        };
        let copies_shares = shard.image().feature_level >= FeatureLevel::V7;
        let mut parts = Parts::new();
        let topic = ensure_topic(mirroring, GROUP_TOPIC, !self.groups.is_empty()).await;
        if let Some(topic) = shard.image().topic(GROUP_TOPIC).filter(|_| expires) {
            parts.extend(topic.partition_ids().map(|id| (id, Vec::new())));
        }
        for (at, group) in self.groups.iter().enumerate() {
            let coordinator = shard.groups().partition_of(&group.name);
            match topic
                .clone()
                .and(coordinator.map_err(|error| error.to_string()))
            {
                _ if group.share.is_some() && !copies_shares => {
                    imported.outcomes[at] = Err(Risk::FeatureLevelTooLow)
                }
                Ok(id) => parts.entry(id).or_default().push((at, group.clone())),
                Err(why) => imported.record(at, Err(why)),
            }
        }
        Box::pin(self.send(mirroring, mirror, parts, expires, &mut imported)).await;
        Box::pin(self.import_share_groups(mirroring, mirror, &mut imported)).await;
        imported
    }

    /// Writes the start offsets and configs of the share groups that their group coordinators have accepted.
    async fn import_share_groups(
        &self,
        mirroring: &Mirroring,
        mirror: &str,
        imported: &mut Imported,
    ) {
        let is_accepted = |(at, group): &(usize, &CopiedGroup)| {
            let outcome = &imported.outcomes[*at];
            group.share.is_some()
                && matches!(outcome, Ok(ImportOutcome::Copied | ImportOutcome::Moved))
        };
        let groups: Vec<_> = self.groups.iter().enumerate().filter(is_accepted).collect();
        let topic = ensure_topic(mirroring, SHARE_TOPIC, !groups.is_empty()).await;
        let mut parts = Parts::new();
        for (at, group) in &groups {
            match topic
                .clone()
                .and(share_groups::by_coordinator(mirroring, group))
            {
                Ok(divided) => divided
                    .into_iter()
                    .for_each(|(id, part)| parts.entry(id).or_default().push((*at, part))),
                Err(why) => imported.record(*at, Err(why)),
            }
            rt::yield_if_needed().await;
        }
        self.send(mirroring, mirror, parts, false, imported).await;
        for (at, group) in groups {
            let image = mirroring.shard.image();
            let origins = || {
                group
                    .offsets
                    .iter()
                    .map(|(id, ..)| image.mirrors.origin(*id))
            };
            // Members that have joined during the first copy have got no record yet.
            let follows = match imported.outcomes[at] {
                Ok(ImportOutcome::Copied) => origins().any(PartitionOrigin::is_read_only),
                Ok(ImportOutcome::Moved) => origins().all(|one| one == PartitionOrigin::Copying),
                Ok(ImportOutcome::MovedAndBehind | ImportOutcome::OutOfMemory) | Err(_) => false,
            };
            if follows && let Err(why) = share_groups::write_configs(mirroring, group).await {
                imported.record(at, Err(why));
            }
        }
    }

    async fn send(
        &self,
        mirroring: &Mirroring,
        mirror: &str,
        parts: Parts,
        expires: bool,
        imported: &mut Imported,
    ) {
        let (remote, imported) = (mirroring.shard.remote(), RefCell::new(imported));
        let sends = parts.into_iter().map(async |(partition, mut parts)| {
            // After one timeout, the other requests to the coordinator are not sent.
            let mut unreachable: Option<String> = None;
            loop {
                let mut offsets = 0;
                let fits = |(_, group): &&(usize, CopiedGroup)| {
                    offsets += group.offsets.len();
                    offsets - group.offsets.len() < OFFSETS_PER_IMPORT
                };
                let rest = parts.split_off(parts.iter().take_while(fits).count());
                let (places, groups): (Vec<usize>, Vec<CopiedGroup>) = parts.into_iter().unzip();
                let share_groups = groups.iter().filter(|group| group.share.is_some());
                let request = ImportOffsets {
                    mirror: mirror.to_owned(),
                    partition,
                    stamp: self.stamp,
                    share_groups: share_groups.map(|group| group.name.clone()).collect(),
                    groups,
                    expires: expires && rest.is_empty(),
                };
                let response = match unreachable.clone() {
                    Some(why) => Err(why),
                    None => remote
                        .call_leader(partition, request)
                        .await
                        .unwrap_or_else(|error| Err(unreachable.insert(error.to_string()).clone())),
                };
                let mut imported = imported.borrow_mut();
                match response {
                    Ok(outcomes) => {
                        let outcomes = places.into_iter().zip(outcomes);
                        outcomes.for_each(|(at, outcome)| imported.record(at, Ok(outcome)));
                    }
                    Err(why) if places.is_empty() => {
                        let name = mirroring.shard.image().partition_name(partition);
                        imported.expiry_error = Some(format!("{name}: {why}"));
                    }
                    Err(why) => places
                        .into_iter()
                        .for_each(|at| imported.record(at, Err(why.clone()))),
                }
                if rest.is_empty() {
                    return;
                }
                parts = rest;
            }
        });
        rt::join_all(sends).await;
    }
}

async fn ensure_topic(mirroring: &Mirroring, name: &str, is_needed: bool) -> Result<(), String> {
    if !is_needed {
        return Ok(());
    }
    let metadata = mirroring.shard.metadata();
    metadata.ensure_internal_topic(name).await.map_err(describe)
}

/// The newest snapshot that each coordinator has received, from any mirror.
#[derive(Default)]
pub(super) struct ImportStamps(RefCell<BTreeMap<(PartitionId, String), Stamp>>);

impl ImportStamps {
    /// A delayed request must not undo the last copy of a promotion.
    fn admit(&self, request: &ImportOffsets, image: &Image) -> Result<(), String> {
        let mut stamps = self.0.borrow_mut();
        stamps.retain(|(id, mirror), _| {
            image.partition(*id).is_some() && image.mirrors.get(mirror).is_some()
        });
        let newest = stamps
            .entry((request.partition, request.mirror.clone()))
            .or_default();
        *newest = request.stamp.max(*newest);
        (*newest == request.stamp).ok_or_else(|| "newer offsets have been copied meanwhile".into())
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ImportOffsets {
    mirror: String,
    /// Of a group coordinator, or from feature level 7 on of a share coordinator.
    partition: PartitionId,
    stamp: Stamp,
    groups: Vec<CopiedGroup>,
    /// The sorted names of those `groups` whose offsets go to share coordinators. From feature level 7 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    share_groups: Vec<String>,
    expires: bool,
}

impl ImportOffsets {
    /// Offsets of a stopped or promoted topic no longer follow.
    fn covers(&self, image: &Image, topic: TopicId) -> bool {
        image
            .mirrors
            .topic(topic)
            .is_some_and(|topic| topic.is_following() && topic.mirror == self.mirror)
    }

    fn import_groups(
        &self,
        shard: &Rc<Shard>,
        coordinator: &mut GroupCoordinator,
        ctx: &mut GroupCtx,
    ) -> Result<Vec<ImportOutcome>, String> {
        let image = shard.image();
        shard
            .mirroring()
            .state()
            .import_stamps
            .admit(self, &image)?;
        let to_commit = |(id, offset, metadata): &(PartitionId, Offset, String)| {
            Some(OffsetToCommit {
                topic: image
                    .topic_by_id(id.topic)
                    .filter(|_| self.covers(&image, id.topic))?
                    .name
                    .clone(),
                topic_id: id.topic,
                partition: id.index,
                offset: *offset,
                leader_epoch: LeaderEpoch::NONE,
                metadata: metadata.clone(),
            })
        };
        let import = |group: &CopiedGroup| {
            let offsets: Vec<OffsetToCommit> = group.offsets.iter().filter_map(to_commit).collect();
            if self.share_groups.binary_search(&group.name).is_ok() {
                return import_share_group(&image, coordinator, &group.name, offsets, ctx);
            }
            match coordinator.import(&group.name, &offsets, ctx) {
                Ok(ImportOutcome::OutOfMemory) if image.feature_level < FeatureLevel::V7 => {
                    Err("the limit coordinator_memory is reached".to_owned())
                }
                outcome => outcome.map_err(|error| error.to_string()),
            }
        };
        self.groups.iter().map(import).collect()
    }

    async fn import_share_states(
        &self,
        shard: &Rc<Shard>,
        bytes: usize,
    ) -> Result<Vec<ImportOutcome>, String> {
        let shares = shard.shares();
        let imported = shares.at_states(self.partition, bytes, |states, wall_ms, log| {
            let image = shard.image();
            if let Err(why) = shard.mirroring().state().import_stamps.admit(self, &image) {
                return Ok(Err(why));
            }
            let mut outcomes = Vec::new();
            for group in &self.groups {
                let mut outcome = ImportOutcome::Copied;
                for (id, offset, _) in &group.offsets {
                    let Some(meta) = image
                        .partition(*id)
                        .filter(|_| self.covers(&image, id.topic))
                    else {
                        continue;
                    };
                    let key = ShareKey {
                        group: group.name.clone(),
                        partition: *id,
                    };
                    outcome = outcome.max(states.import(
                        &key,
                        *offset,
                        meta.leader_epoch,
                        wall_ms,
                        log,
                    )?);
                }
                outcomes.push(outcome);
            }
            Ok(Ok(outcomes))
        });
        imported.await.map_err(|error| error.to_string())?
    }

    async fn expire(&self, shard: &Rc<Shard>) -> Result<(), GroupError> {
        let groups = shard.groups();
        let names = groups
            .step(self.partition, 0, |coordinator, _| coordinator.group_ids())
            .await?;
        for names in names.chunks(GROUPS_PER_STEP) {
            let image = shard.image();
            let expire = |coordinator: &mut GroupCoordinator, ctx: &mut GroupCtx| {
                ctx.wall_ms = shard.peer_board().expiry_wall_ms();
                coordinator.expire_imported(names, |topic| self.covers(&image, topic), ctx)
            };
            groups.step(self.partition, 0, expire).await??;
            rt::yield_if_needed().await;
        }
        Ok(())
    }
}

fn import_share_group(
    image: &Image,
    coordinator: &mut GroupCoordinator,
    name: &str,
    offsets: Vec<OffsetToCommit>,
    ctx: &mut GroupCtx,
) -> Result<ImportOutcome, String> {
    let partitions = offsets
        .into_iter()
        .map(|offset| (offset.topic_id, offset.topic, offset.partition));
    let outcome = coordinator
        .import_share_group(name, &Vec::from_iter(partitions), ctx)
        .map_err(|error| error.to_string())?;
    // Such a group keeps its own configs.
    let is_local =
        |id: TopicId| image.topic_by_id(id).is_some() && image.mirrors.topic(id).is_none();
    let reads_local_topics = coordinator
        .share_states(name)
        .is_ok_and(|topics| topics.iter().any(|(id, ..)| is_local(*id)));
    Ok(if reads_local_topics {
        outcome.max(ImportOutcome::Moved)
    } else {
        outcome
    })
}

impl Rpc for ImportOffsets {
    const NAME: &'static str = "mirror-offsets";
    type Response = Result<Vec<ImportOutcome>, String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let bytes = self
            .groups
            .iter()
            .map(|group| group.bytes() + group.offsets.len() * (RECORD_BYTES + group.name.len()))
            .sum();
        let states = shard.image().topic(SHARE_TOPIC).map(|topic| topic.id);
        if states == Some(self.partition.topic) {
            return self.import_share_states(&shard, bytes).await;
        }
        let imported = shard
            .groups()
            .step(self.partition, bytes, |coordinator, ctx| {
                self.import_groups(&shard, coordinator, ctx)
            })
            .await;
        let outcomes = imported.map_err(|error| error.to_string())??;
        if self.expires {
            self.expire(&shard)
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(outcomes)
    }
}
