//! Reports the state, the lag and the problems of mirrors.

use super::{Findings, Mirroring};
use crate::mirror::status::{MirrorStatus, MirroringStatus, TopicState, TopicStatus};
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_meta::Image;
use millrace_meta::mirrors::MirrorState;
use millrace_rt as rt;
use millrace_types::{PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// A topic without figures.
fn topic_status(image: &Image, id: TopicId) -> Option<(String, TopicStatus)> {
    let state = match image.mirrors.topic(id)?.state {
        MirrorState::Copying => TopicState::Copying,
        MirrorState::Mirroring => TopicState::Mirroring,
        MirrorState::Stopped(_) => TopicState::Stopped,
        MirrorState::Promoted { .. } => TopicState::Promoted,
    };
    let topic = image.topic_by_id(id)?;
    Some((
        topic.name.clone(),
        TopicStatus {
            state,
            partitions: topic.partitions.len() as u64,
            ..TopicStatus::default()
        },
    ))
}

/// Shard 0 of every node reports the stopped topics, since they have no active leader to do so.
fn add_stopped(image: &Image, mirror: &str, status: &mut MirrorStatus) {
    let mut findings = Findings::default();
    for topic in image.mirrors.topics_of(mirror) {
        if let (MirrorState::Stopped(reason), Some((name, stopped))) =
            (&topic.state, topic_status(image, topic.id))
        {
            findings.add(&name, format!("stopped, because {reason}; delete the topic here to copy it again, or fail it over"));
            status.topics.insert(name, stopped);
        }
    }
    findings
        .into_lines()
        .into_iter()
        .for_each(|line| status.add_problem(line.into()));
}

pub(super) fn of_shard(mirroring: &Mirroring, lists_groups: bool) -> MirroringStatus {
    let (image, state, now, mut all) = (
        mirroring.shard.image(),
        mirroring.state(),
        rt::now(),
        MirroringStatus::default(),
    );
    for (name, router) in state.routers.borrow().iter() {
        let status = all.mirrors.entry(name.clone()).or_default();
        if let Some(controller) = state.controllers.borrow().get(name) {
            add_stopped(&image, name, status);
            controller.report(status, lists_groups);
        }
        router.report_problems(status);
        let mut topics: BTreeMap<TopicId, TopicStatus> = BTreeMap::new();
        router.for_each_leader(|leader| {
            let mut own = TopicStatus {
                open_transactions: leader.replica.log.open_transactions().len() as u64,
                ..TopicStatus::default()
            };
            leader.lag.report(now, &mut own);
            if own.known_partitions == 0 && leader.problem().is_some() {
                // The outage may be older than this leader, so only an upper bound is known.
                let complete_ms = image
                    .mirrors
                    .topic(leader.replica.id.topic)
                    .map(|topic| topic.complete_ms);
                own.lag_ms = own.lag_ms.max(
                    complete_ms
                        .map_or(0, |at_ms| rt::wall_ms().saturating_sub(at_ms).max(0) as u64),
                );
            }
            topics
                .entry(leader.replica.id.topic)
                .or_default()
                .merge(&own);
        });
        for (id, figures) in topics {
            status
                .topics
                .extend(topic_status(&image, id).map(|(name, mut topic)| {
                    topic.merge(&figures);
                    (name, topic)
                }));
        }
    }
    all
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadStatus {}

impl Rpc for ReadStatus {
    const NAME: &'static str = "mirror-status";
    type Response = MirroringStatus;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> MirroringStatus {
        let mut node = MirroringStatus::default();
        let read = |shard: Rc<Shard>| async move { of_shard(&shard.mirroring(), true) };
        for status in shard.invoke_on_all(read).await {
            match status {
                Some(status) => node.merge(status),
                None => node.unreachable_nodes = vec![shard.node_id()],
            }
        }
        node
    }
}

pub(super) async fn of_cluster(mirroring: Mirroring, timeout: Duration) -> MirroringStatus {
    let (image, remote, mut cluster) = (
        mirroring.shard.image(),
        mirroring.shard.remote(),
        MirroringStatus::default(),
    );
    for mirror in image.mirrors.all() {
        let status = MirrorStatus {
            source: mirror.spec.source.clone(),
            source_cluster_id: mirror.cluster_id.clone(),
            has_ended: mirror.has_ended,
            topics: image
                .mirrors
                .topics_of(&mirror.spec.name)
                .filter_map(|topic| topic_status(&image, topic.id))
                .collect(),
            ..MirrorStatus::default()
        };
        cluster.mirrors.insert(mirror.spec.name.clone(), status);
    }
    if cluster.mirrors.is_empty() {
        return cluster;
    }
    let calls = image
        .brokers
        .iter()
        .map(|node| remote.call_node_within(node.id, ReadStatus {}, timeout));
    for (node, response) in image.brokers.iter().zip(rt::join_all(calls).await) {
        match response {
            Ok(status) => cluster.merge(status),
            Err(_logged) => cluster.unreachable_nodes.push(node.id),
        }
    }
    cluster
        .mirrors
        .retain(|name, _| image.mirrors.get(name).is_some());
    cluster
}
