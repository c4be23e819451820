//! The commands that change mirrors.

use super::{
    Mirror, MirrorSpec, MirrorState, MirrorTopic, StopReason, acl_fingerprint, check_spec,
};
use crate::access::Acl;
use crate::internal_topics::SCHEMAS_TOPIC;
use crate::quorum_recovery::SCHEMA_ID_GAP;
use crate::{ApplyError, Command, FeatureLevel, Image, Outcome, Topic, limits, machine};
use millrace_types::{LeaderEpoch, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// How far a mirror partition's leader epochs are ahead of the source's. Clients ignore metadata with a lower epoch than they have seen.
const LEADER_EPOCH_LEAD: i32 = 1_000_000;

/// Names are part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum MirrorChange {
    /// Creates a mirror. With `replaces`, it may exist with another specification for the same cluster, and from feature level 7 on
    /// copies its retired topics again.
    Create {
        spec: MirrorSpec,
        cluster_id: String,
        replaces: bool,
    },
    /// Rejected while a topic is read-only.
    Delete {
        mirror: String,
    },
    /// Applies a `CreateTopic`, `AddPartitions` or `SetTopicConfig` for the source's topic `source_id`. `epochs` has the source's
    /// leader epoch of each partition.
    Follow {
        mirror: String,
        source_id: TopicId,
        epochs: Vec<LeaderEpoch>,
        now_ms: i64,
        command: Box<Command>,
    },
    /// Removes only ACLs that the mirror has added. From feature level 7 on, adding an existing ACL makes it the mirror's.
    ChangeAcls {
        mirror: String,
        add: Vec<Acl>,
        remove: Vec<Acl>,
    },
    /// Raises `complete_ms` of topics, and ends the first copy of those in `caught_up`.
    Advance {
        complete: Vec<(TopicId, i64)>,
        caught_up: Vec<TopicId>,
    },
    Stop {
        topics: Vec<TopicStop>,
    },
    /// Makes topics writable, each partition in a new leader epoch. A failover that ends the mirror also covers the topics that were
    /// created meanwhile.
    Promote {
        mirror: String,
        topics: Vec<Promotion>,
        ends_mirror: bool,
        is_failover: bool,
        now_ms: i64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicStop {
    pub topic: TopicId,
    pub reason: StopReason,
    /// The partition and the leader epoch of the finding. A deposed leader, whose log falls behind, must not stop the topic.
    pub leader: Option<(i32, LeaderEpoch)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Promotion {
    pub topic: TopicId,
    /// The leader epochs in which the partitions were found complete; `None` for a failover.
    pub checked_epochs: Option<Vec<LeaderEpoch>>,
}

fn rejected<T>(why: impl Into<String>) -> Result<T, ApplyError> {
    Err(ApplyError::Operation(why.into()))
}

pub(crate) fn apply(image: &mut Image, change: &MirrorChange) -> Result<Outcome, ApplyError> {
    if image.feature_level < FeatureLevel::V6 {
        // The outcome on a release without mirrors.
        return Err(ApplyError::UnknownTopic(TopicId::NIL));
    }
    let mut next = image.clone();
    apply_change(&mut next, change.clone())?;
    *image = next;
    Ok(Outcome::Done)
}

fn apply_change(image: &mut Image, change: MirrorChange) -> Result<(), ApplyError> {
    match change {
        MirrorChange::Create {
            spec,
            cluster_id,
            replaces,
        } => create(image, spec, cluster_id, replaces),
        MirrorChange::Delete { mirror } => delete(image, &mirror),
        MirrorChange::Follow {
            mirror,
            source_id,
            epochs,
            now_ms,
            command,
        } => {
            let (id, known) = follow(image, &mirror, source_id, now_ms, &command)?;
            let mut topic = topic_of(image, id);
            for (index, partition) in topic.partitions.iter_mut().enumerate().skip(known) {
                let source = epochs.get(index).map_or(0, |epoch| epoch.0.max(0));
                partition.leader_epoch = LeaderEpoch(source.saturating_add(LEADER_EPOCH_LEAD));
            }
            image.put_topic(Arc::new(topic));
            Ok(())
        }
        MirrorChange::ChangeAcls {
            mirror,
            add,
            remove,
        } => change_acls(image, &mirror, add, remove),
        MirrorChange::Advance {
            complete,
            caught_up,
        } => {
            for (id, at_ms) in complete {
                edit_following(image, id, |topic| {
                    topic.complete_ms = topic.complete_ms.max(at_ms)
                });
            }
            for id in caught_up {
                edit_following(image, id, |topic| topic.state = MirrorState::Mirroring);
            }
            Ok(())
        }
        MirrorChange::Stop { topics } => {
            for TopicStop {
                topic,
                reason,
                leader,
            } in topics
            {
                let leads = |(index, epoch)| {
                    image
                        .partition(PartitionId::new(topic, index))
                        .is_some_and(|meta| meta.leader_epoch == epoch)
                };
                if leader.is_none_or(leads) {
                    edit_following(image, topic, |topic| {
                        topic.state = MirrorState::Stopped(reason)
                    });
                }
            }
            Ok(())
        }
        MirrorChange::Promote {
            mirror,
            topics,
            ends_mirror,
            is_failover,
            now_ms,
        } => {
            let known = find(image, &mirror)?;
            topics
                .iter()
                .try_for_each(|topic| promote(image, &mirror, topic, now_ms))?;
            if !ends_mirror {
                return Ok(());
            }
            let others = image
                .mirrors
                .topics_of(&mirror)
                .filter(|topic| !topic.is_promoted());
            for topic in Vec::from_iter(others.map(|topic| topic.id)) {
                if !is_failover {
                    return rejected("The mirror has gained a topic during the promotion.");
                }
                promote(
                    image,
                    &mirror,
                    &Promotion {
                        topic,
                        checked_epochs: None,
                    },
                    now_ms,
                )?;
            }
            put(
                image,
                Mirror {
                    has_ended: true,
                    ..Mirror::clone(&known)
                },
            );
            Ok(())
        }
    }
}

fn find(image: &Image, name: &str) -> Result<Arc<Mirror>, ApplyError> {
    match image.mirrors.get(name) {
        Some(mirror) => Ok(mirror.clone()),
        None => rejected(format!(
            "There is no mirror {name:?}. `millrace mirror status` lists the mirrors."
        )),
    }
}

fn put(image: &mut Image, mirror: Mirror) {
    let mirrors = &mut Arc::make_mut(&mut image.mirrors).mirrors;
    mirrors.insert(mirror.spec.name.clone(), Arc::new(mirror));
}

fn put_entry(image: &mut Image, topic: MirrorTopic) {
    Arc::make_mut(&mut image.mirrors)
        .topics
        .insert(Arc::new(topic));
}

fn topic_of(image: &Image, id: TopicId) -> Topic {
    Topic::clone(
        image
            .topic_by_id(id)
            .expect("an entry is removed with its topic"),
    )
}

/// Has no effect on a topic that is deleted, stopped or promoted.
fn edit_following(image: &mut Image, id: TopicId, edit: impl FnOnce(&mut MirrorTopic)) {
    let Some(old) = image.mirrors.topic(id).filter(|topic| topic.is_following()) else {
        return;
    };
    let mut new = MirrorTopic::clone(old);
    edit(&mut new);
    if new.state != old.state {
        // Shards apply only the topics that differ between two images.
        image.put_topic(Arc::new(topic_of(image, id)));
    }
    put_entry(image, new);
}

fn create(
    image: &mut Image,
    spec: MirrorSpec,
    cluster_id: String,
    replaces: bool,
) -> Result<(), ApplyError> {
    check_spec(&spec, &cluster_id)?;
    let name = &spec.name;
    let (acls, retired) = match image.mirrors.get(name) {
        _ if cluster_id == image.cluster_id => {
            return rejected(
                "The source is this cluster itself. Pass the other cluster with --source, and this one with --bootstrap.",
            );
        }
        Some(old) if old.cluster_id != cluster_id => {
            return rejected(format!(
                "The mirror {name} exists for the cluster {}, but this source is the cluster {cluster_id}. Choose another name.",
                old.cluster_id
            ));
        }
        Some(old) if !replaces && old.has_ended => {
            return rejected(format!(
                "The mirror {name} has ended. Delete it first, or pass --replace."
            ));
        }
        Some(old) if !replaces && old.spec != spec => {
            return rejected(format!(
                "The mirror {name} exists with other options. Pass --replace to change them."
            ));
        }
        Some(old) if replaces && image.feature_level >= FeatureLevel::V7 => {
            (old.acls.clone(), Vec::new())
        }
        Some(old) => (old.acls.clone(), old.retired.clone()),
        None if image.mirrors.mirrors.len() >= limits::MIRRORS_MAX => {
            return Err(ApplyError::Limit {
                what: "The number of mirrors",
                max: limits::MIRRORS_MAX,
            });
        }
        None => Default::default(),
    };
    put(
        image,
        Mirror {
            spec,
            cluster_id,
            has_ended: false,
            acls,
            retired,
        },
    );
    Ok(())
}

fn delete(image: &mut Image, mirror: &str) -> Result<(), ApplyError> {
    find(image, mirror)?;
    let topics: Vec<_> = image.mirrors.topics_of(mirror).cloned().collect();
    let mut read_only = topics.iter().filter(|topic| !topic.is_promoted());
    if let Some(first) = read_only.next() {
        return rejected(format!(
            "The mirror {mirror} still has {} read-only topics, such as {}. Run `millrace mirror promote {mirror}` or \
             `millrace mirror failover {mirror}` first; after that, topics that you delete are not copied again.",
            1 + read_only.count(),
            topic_of(image, first.id).name
        ));
    }
    for topic in topics {
        put_entry(
            image,
            MirrorTopic {
                mirror: String::new(),
                ..MirrorTopic::clone(&topic)
            },
        );
    }
    Arc::make_mut(&mut image.mirrors).mirrors.remove(mirror);
    Ok(())
}

/// Returns the topic, and how many partitions it had.
fn follow(
    image: &mut Image,
    mirror: &str,
    source_id: TopicId,
    now_ms: i64,
    command: &Command,
) -> Result<(TopicId, usize), ApplyError> {
    if find(image, mirror)?.has_ended {
        return rejected(format!("The mirror {mirror} has ended."));
    }
    let (entry, known) = match *command {
        Command::CreateTopic { id, .. } => {
            let state = MirrorState::Copying;
            (
                MirrorTopic {
                    id,
                    mirror: mirror.to_owned(),
                    source_id,
                    state,
                    complete_ms: now_ms,
                },
                0,
            )
        }
        Command::AddPartitions { id, .. } | Command::SetTopicConfig { id, .. } => {
            let entry = image
                .mirrors
                .topic(id)
                .filter(|topic| topic.is_following() && topic.source_id == source_id);
            let Some(entry) = entry.map(|entry| MirrorTopic::clone(entry)) else {
                return rejected("The topic no longer follows the source.");
            };
            // The entry is what rejects these commands of clients.
            super::on_topic_deleted(image, id);
            (entry, topic_of(image, id).partitions.len())
        }
        _ => return rejected("A mirror changes only topics."),
    };
    machine::apply(image, command)?;
    let id = entry.id;
    put_entry(image, entry);
    Ok((id, known))
}

fn change_acls(
    image: &mut Image,
    name: &str,
    mut add: Vec<Acl>,
    mut remove: Vec<Acl>,
) -> Result<(), ApplyError> {
    let mirror = find(image, name)?;
    if mirror.has_ended {
        return rejected(format!("The mirror {name} has ended."));
    }
    if image.feature_level < FeatureLevel::V7 {
        add.retain(|acl| !image.acls.contains(acl));
    }
    remove.retain(|acl| mirror.has_added(acl));
    let added: BTreeSet<u64> = add.iter().map(acl_fingerprint).collect();
    machine::apply(image, &Command::ChangeAcls { add, remove })?;
    // An ACL has at most one owner, which bounds the fingerprints of all mirrors by the number of ACLs.
    let earlier: BTreeSet<u64> = image
        .acls
        .iter()
        .map(acl_fingerprint)
        .filter(|acl| !added.contains(acl))
        .collect();
    for other in Vec::from_iter(image.mirrors.all().cloned()) {
        let mut acls = &other.acls & &earlier;
        acls.extend(added.iter().filter(|_| other.spec.name == name));
        put(
            image,
            Mirror {
                acls,
                ..Mirror::clone(&other)
            },
        );
    }
    Ok(())
}

fn promote(
    image: &mut Image,
    mirror: &str,
    promotion: &Promotion,
    now_ms: i64,
) -> Result<(), ApplyError> {
    let entry = image
        .mirrors
        .read_only(promotion.topic)
        .filter(|topic| topic.mirror == mirror);
    let Some(entry) = entry.cloned() else {
        return Ok(());
    };
    let mut topic = topic_of(image, entry.id);
    let epochs = |topic: &Topic| {
        Vec::from_iter(
            topic
                .partitions
                .iter()
                .map(|partition| partition.leader_epoch),
        )
    };
    match &promotion.checked_epochs {
        Some(checked) if *checked != epochs(&topic) || !entry.is_following() => {
            return rejected(format!(
                "The leaders or the state of {} have changed during the promotion.",
                topic.name
            ));
        }
        // The source may have assigned IDs that were not copied.
        None if topic.name == SCHEMAS_TOPIC => {
            Arc::make_mut(&mut image.schema_ids).skip(SCHEMA_ID_GAP)
        }
        Some(_) | None => {}
    }
    for partition in &mut topic.partitions {
        partition.leader_epoch = LeaderEpoch(partition.leader_epoch.0.saturating_add(1));
        partition.version = partition.version.wrapping_add(1);
    }
    let state = MirrorState::Promoted {
        epochs: epochs(&topic),
        at_ms: now_ms,
    };
    put_entry(
        image,
        MirrorTopic {
            state,
            ..MirrorTopic::clone(&entry)
        },
    );
    image.put_topic(Arc::new(topic));
    Ok(())
}
