//! Reads the committed offsets of the source's groups, and writes them to the coordinators here.

use super::client::SourceClient;
use super::{Findings, Mirroring};
use crate::coord::{
    GROUP_TOPIC, GroupCoordinator, GroupCtx, GroupError, ImportOutcome, OffsetToCommit,
};
use crate::meta::Image;
use crate::mirror::source::{ResourceError, SourceError, SourceGroup};
use crate::rt::{self, Mono};
use crate::services::remote::Rpc;
use crate::shard::Shard;
use crate::shard::overhead::{Charge, OverheadKind};
use crate::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const GROUPS_PER_REQUEST: usize = 100;
const OFFSETS_PER_IMPORT: usize = 2_000;
/// The memory of one snapshot.
const SNAPSHOT_BYTES_MAX: usize = 128 << 20;
/// The size of an offset's record without its texts.
const RECORD_BYTES: usize = 384;
const GROUPS_PER_STEP: usize = 64;

#[derive(Clone, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CopiedGroup {
    pub name: String,
    pub has_members: bool,
    /// By the partition's ID here, each with the client's metadata.
    pub offsets: Vec<(PartitionId, Offset, String)>,
}

impl CopiedGroup {
    fn bytes(&self) -> usize {
        let offsets = self
            .offsets
            .iter()
            .map(|offset| size_of_val(offset) + offset.2.len());
        size_of::<CopiedGroup>() + self.name.len() + offsets.sum::<usize>()
    }
}

/// Orders snapshots: the Raft term of the controller, and its monotonic clock before the read.
pub(super) type Stamp = (u64, u64);

/// The groups that have offsets of certain topics.
pub(super) struct Snapshot {
    pub read_at: Mono,
    stamp: Stamp,
    /// Sorted by name.
    pub groups: Vec<CopiedGroup>,
    pub share_groups: Vec<String>,
    /// Why groups or offsets may be missing.
    pub gaps: Findings,
    /// Whether every broker has listed its groups.
    pub has_all_brokers: bool,
    memory: Charge,
    bytes: usize,
}

impl Snapshot {
    pub async fn read(
        mirroring: &Mirroring,
        client: &SourceClient,
        image: &Image,
        topics: &[TopicId],
        is_final: bool,
    ) -> Result<Snapshot, SourceError> {
        let progress = mirroring
            .shard
            .metadata()
            .progress()
            .await
            .map_err(|error| SourceError(error.to_string()))?;
        let read_at = rt::now();
        let snapshot = RefCell::new(Snapshot {
            read_at,
            stamp: (progress.term, read_at.as_nanos()),
            groups: Vec::new(),
            share_groups: Vec::new(),
            gaps: Findings::default(),
            has_all_brokers: true,
            memory: mirroring.shard.overhead.charge(OverheadKind::Partitions, 0),
            bytes: 0,
        });
        // Not each time, because the source logs it if the mirror may not describe this topic.
        let metadata = client
            .metadata(Some(Vec::from_iter(
                is_final.then(|| GROUP_TOPIC.to_owned()),
            )))
            .await?;
        if metadata
            .topics
            .values()
            .flatten()
            .flat_map(|topic| &topic.leaders)
            .any(|(leader, _)| *leader < 0)
        {
            snapshot
                .borrow_mut()
                .gaps
                .add(GROUP_TOPIC, "a partition has no leader at the source");
        }
        let topics: BTreeSet<TopicId> = topics.iter().copied().collect();
        let id_of = |topic: &str, index: i32| {
            let id = PartitionId::new(image.topic(topic)?.id, index);
            (topics.contains(&id.topic) && image.partition(id).is_some()).then_some(id)
        };
        let reads = metadata
            .brokers
            .values()
            .map(|address| read_broker(client, address, is_final, &id_of, &snapshot));
        let outcomes = rt::join_all(reads).await;
        let mut snapshot = snapshot.into_inner();
        for (node, error) in metadata
            .brokers
            .keys()
            .zip(outcomes)
            .filter_map(|(node, outcome)| Some((node, outcome.err()?)))
        {
            snapshot
                .gaps
                .add(format!("the groups of broker {node}"), error);
            snapshot.has_all_brokers = false;
        }
        // A group is listed twice if its coordinator has moved, and either list may be the older one.
        snapshot.groups.sort_by(|a, b| a.name.cmp(&b.name));
        let doubtful: BTreeSet<String> = snapshot
            .groups
            .windows(2)
            .filter(|pair| pair[0].name == pair[1].name)
            .map(|pair| pair[0].name.clone())
            .collect();
        snapshot
            .groups
            .retain(|group| !doubtful.contains(&group.name));
        doubtful.into_iter().for_each(|group| {
            snapshot
                .gaps
                .add(format!("group {group:?}"), "its coordinator has moved")
        });
        Ok(snapshot)
    }

    fn add(&mut self, group: CopiedGroup) -> Result<(), SourceError> {
        self.bytes += group.bytes();
        if self.bytes > SNAPSHOT_BYTES_MAX {
            return Err(SourceError(format!(
                "the offsets exceed the limit of {SNAPSHOT_BYTES_MAX} bytes; split the topics over several mirrors"
            )));
        }
        self.memory.set(self.bytes);
        self.groups.push(group);
        Ok(())
    }

    /// Writes `groups`, which are from this snapshot. With `expires`, they are all that the source has.
    pub async fn import(
        &self,
        mirroring: &Mirroring,
        mirror: &str,
        groups: Vec<CopiedGroup>,
        expires: bool,
    ) -> Result<Vec<(String, ImportOutcome)>, String> {
        let shard = &mirroring.shard;
        if !groups.is_empty() {
            shard
                .metadata()
                .ensure_internal_topic(GROUP_TOPIC)
                .await
                .map_err(super::describe)?;
        }
        let image = shard.image();
        let all = image
            .topic(GROUP_TOPIC)
            .filter(|_| expires)
            .into_iter()
            .flat_map(|topic| topic.partition_ids());
        let mut by_partition: BTreeMap<PartitionId, Vec<CopiedGroup>> =
            all.map(|id| (id, Vec::new())).collect();
        for group in groups {
            let id = shard
                .groups()
                .partition_of(&group.name)
                .map_err(|error| error.to_string())?;
            by_partition.entry(id).or_default().push(group);
        }
        let imports =
            by_partition
                .into_iter()
                .map(async |(partition, mut groups)| {
                    let mut outcomes = Vec::new();
                    loop {
                        let mut offsets = 0;
                        let fits = |group: &&CopiedGroup| {
                            offsets += group.offsets.len();
                            offsets - group.offsets.len() < OFFSETS_PER_IMPORT
                        };
                        let rest = groups.split_off(groups.iter().take_while(fits).count());
                        let names: Vec<String> =
                            groups.iter().map(|group| group.name.clone()).collect();
                        let request = ImportOffsets {
                            mirror: mirror.to_owned(),
                            partition,
                            stamp: self.stamp,
                            groups,
                            expires: expires && rest.is_empty(),
                        };
                        let response = shard
                            .remote()
                            .call_leader(partition, request)
                            .await
                            .unwrap_or_else(|error| Err(error.to_string()));
                        outcomes.extend(names.into_iter().zip(
                            response.map_err(|why| {
                                format!("{GROUP_TOPIC}-{}: {why}", partition.index)
                            })?,
                        ));
                        if rest.is_empty() {
                            return Ok(outcomes);
                        }
                        groups = rest;
                    }
                });
        let outcomes: Result<Vec<_>, String> = rt::join_all(imports).await.into_iter().collect();
        Ok(outcomes?.into_iter().flatten().collect())
    }
}

async fn read_broker(
    client: &SourceClient,
    address: &str,
    requires_stable: bool,
    id_of: &dyn Fn(&str, i32) -> Option<PartitionId>,
    snapshot: &RefCell<Snapshot>,
) -> Result<(), SourceError> {
    // Members are read first, so the offsets of a group without members are final.
    let mut groups: Vec<SourceGroup> = client
        .call(address, |connection| connection.groups())
        .await?;
    snapshot.borrow_mut().share_groups.extend(
        groups
            .extract_if(.., |group| group.is_share_group)
            .map(|group| group.name),
    );
    for groups in groups.chunks(GROUPS_PER_REQUEST) {
        let names: Vec<String> = groups.iter().map(|group| group.name.clone()).collect();
        let responses = client
            .call(address, |connection| {
                connection.group_offsets(names.clone(), requires_stable)
            })
            .await?;
        for (group, response) in groups.iter().zip(responses) {
            let mirrored = response.and_then(|offsets| {
                let offsets = offsets.into_iter().filter_map(|offset| {
                    Some((id_of(&offset.topic, offset.index)?, offset.committed))
                });
                offsets
                    .map(|(id, committed)| {
                        committed.map(|(offset, metadata)| (id, offset, metadata))
                    })
                    .collect::<Result<Vec<_>, _>>()
            });
            let (mut snapshot, subject) =
                (snapshot.borrow_mut(), || format!("group {:?}", group.name));
            match mirrored {
                Ok(offsets) if offsets.is_empty() => {}
                Ok(mut offsets) => {
                    offsets.sort();
                    snapshot.add(CopiedGroup {
                        name: group.name.clone(),
                        has_members: group.has_members,
                        offsets,
                    })?;
                }
                Err(ResourceError::Denied) => snapshot.gaps.add(subject(), DENIED),
                Err(error) => snapshot.gaps.add(subject(), error),
            }
        }
        rt::yield_if_needed().await;
    }
    Ok(())
}

pub(super) const DENIED: &str = "the source denies Describe on the group";

/// The newest snapshot that each partition of the groups' topic has received, from any mirror.
#[derive(Default)]
pub(super) struct ImportStamps(RefCell<BTreeMap<(PartitionId, String), Stamp>>);

impl ImportStamps {
    /// A delayed request must not undo the last copy of a promotion.
    fn admit(&self, request: &ImportOffsets, image: &Image) -> bool {
        let mut stamps = self.0.borrow_mut();
        stamps.retain(|(id, mirror), _| {
            image.partition(*id).is_some() && image.mirrors.get(mirror).is_some()
        });
        let newest = stamps
            .entry((request.partition, request.mirror.clone()))
            .or_default();
        *newest = request.stamp.max(*newest);
        *newest == request.stamp
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ImportOffsets {
    mirror: String,
    partition: PartitionId,
    stamp: Stamp,
    groups: Vec<CopiedGroup>,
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

    fn import(
        &self,
        shard: &Rc<Shard>,
        coordinator: &mut GroupCoordinator,
        ctx: &mut GroupCtx,
    ) -> Result<Vec<ImportOutcome>, String> {
        let image = shard.image();
        if !shard.mirroring().state().import_stamps.admit(self, &image) {
            return Err("newer offsets have been copied meanwhile".into());
        }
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
            coordinator
                .import(&group.name, &offsets, ctx)
                .map_err(|error| format!("group {:?}: {error}", group.name))
        };
        self.groups.iter().map(import).collect()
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
        let imported = shard
            .groups()
            .step(self.partition, bytes, |coordinator, ctx| {
                self.import(&shard, coordinator, ctx)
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
