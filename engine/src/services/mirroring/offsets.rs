//! Reads the offsets of the source's groups.

use super::client::SourceClient;
use super::share_groups::{self, ShareDetails};
use super::{Findings, Mirroring};
use crate::mirror::source::{
    ResourceError, ResourceResult, SourceError, SourceGroup, SourceOffset,
};
use crate::shard::overhead::{Charge, OverheadKind};
use millrace_coord::GROUP_TOPIC;
use millrace_meta::Image;
use millrace_rt::{self as rt, Mono};
use millrace_types::{Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

const GROUPS_PER_REQUEST: usize = 100;
/// The memory of one snapshot.
const SNAPSHOT_BYTES_MAX: usize = 128 << 20;
/// The name under which the groups that the source hides are reported and accepted.
const UNLISTED: &str = "*";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CopiedGroup {
    pub name: String,
    pub has_members: bool,
    /// By the partition's ID here, each with the client's metadata.
    pub offsets: Vec<(PartitionId, Offset, String)>,
    /// Of a share group, whose offsets are its start offsets.
    #[serde(skip)]
    pub share: Option<ShareDetails>,
}

impl CopiedGroup {
    pub fn bytes(&self) -> usize {
        let offsets = self
            .offsets
            .iter()
            .map(|offset| size_of_val(offset) + offset.2.len());
        let share = self.share.as_ref().map_or(0, ShareDetails::bytes);
        size_of::<CopiedGroup>() + self.name.len() + share + offsets.sum::<usize>()
    }
}

/// Orders snapshots: the Raft term of the controller, and its monotonic clock before the read.
pub(super) type Stamp = (u64, u64);

/// The groups that have offsets of certain topics.
pub(super) struct Snapshot {
    pub read_at: Mono,
    pub stamp: Stamp,
    /// Sorted by name.
    pub groups: Vec<CopiedGroup>,
    /// The groups that were listed but cannot be read, each with the cause. They are among the gaps, except for [`UNLISTED`].
    pub unread: BTreeMap<String, String>,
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
            unread: BTreeMap::new(),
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
        for group in doubtful {
            snapshot.add_unread(&group, "its coordinator has moved".into());
        }
        Box::pin(share_groups::find_unknown_starts(
            client,
            image,
            &mut snapshot.groups,
        ))
        .await?;
        Ok(snapshot)
    }

    fn add(&mut self, name: &str, copy: ResourceResult<CopiedGroup>) -> Result<(), SourceError> {
        match copy {
            Ok(group) if group.offsets.is_empty() => {}
            Ok(group) => return self.push(group),
            Err(ResourceError::Denied) => self.add_unread(name, DENIED.into()),
            Err(error) => self.add_unread(name, error.to_string()),
        }
        Ok(())
    }

    fn push(&mut self, mut group: CopiedGroup) -> Result<(), SourceError> {
        group.offsets.sort();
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

    fn add_unread(&mut self, group: &str, why: String) {
        self.gaps.add(format!("group {group:?}"), &why);
        self.unread.insert(group.to_owned(), why);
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
    let groups: Vec<SourceGroup> = client
        .call(address, |connection| connection.groups())
        .await?;
    if !client
        .call(address, |connection| connection.lists_all_groups())
        .await?
    {
        // No gap, which would fail the status of a mirror whose user sees every group that matters.
        let why = "the source denies Describe on the cluster, and so hides the groups that the mirror's user may not describe, for which \
                   this name stands";
        snapshot
            .borrow_mut()
            .unread
            .insert(UNLISTED.to_owned(), why.to_owned());
    }
    let (shares, others): (Vec<_>, Vec<_>) =
        groups.into_iter().partition(|group| group.is_share_group);
    let names =
        |groups: &[SourceGroup]| Vec::from_iter(groups.iter().map(|group| group.name.clone()));
    for groups in others.chunks(GROUPS_PER_REQUEST) {
        let responses = client
            .call(address, |connection| {
                connection.group_offsets(names(groups), requires_stable)
            })
            .await?;
        for (group, response) in groups.iter().zip(responses) {
            let copy = response.and_then(|offsets| copy_of(group, offsets, id_of));
            snapshot.borrow_mut().add(&group.name, copy)?;
        }
        rt::yield_if_needed().await;
    }
    for groups in shares.chunks(share_groups::GROUPS_PER_REQUEST) {
        let responses = client
            .call(address, |connection| connection.share_groups(names(groups)))
            .await?;
        for (group, response) in groups.iter().zip(responses) {
            let copy = response.and_then(|found| share_groups::copy_of(group, found, id_of));
            snapshot.borrow_mut().add(&group.name, copy)?;
        }
        rt::yield_if_needed().await;
    }
    Ok(())
}

fn copy_of(
    group: &SourceGroup,
    offsets: Vec<SourceOffset>,
    id_of: &dyn Fn(&str, i32) -> Option<PartitionId>,
) -> ResourceResult<CopiedGroup> {
    let offsets = offsets.into_iter().filter_map(|offset| {
        let id = id_of(&offset.topic, offset.index)?;
        Some(
            offset
                .committed
                .map(|(offset, metadata)| (id, offset, metadata)),
        )
    });
    Ok(CopiedGroup {
        name: group.name.clone(),
        has_members: group.has_members,
        offsets: offsets.collect::<ResourceResult<_>>()?,
        share: None,
    })
}

pub(super) const DENIED: &str = "the source denies Describe on the group";
