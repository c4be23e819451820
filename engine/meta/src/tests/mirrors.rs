//! Tests the commands and the stored form of mirrors.

use super::{create, empty_image, register, topic_id};
use crate::access::{Acl, Operation, Pattern, Resource};
use crate::mirrors::{MirrorChange, MirrorSpec, Promotion, StopReason, TopicStop};
use crate::{ApplyError, Command, FeatureLevel, Image, machine, snapshot};
use millrace_types::LeaderEpoch;
use millrace_types::node_id::NodeId;
use std::sync::Arc;

/// Also checks that a snapshot restores the result, and that a rejected change has no effect.
fn apply(image: &mut Image, change: MirrorChange) -> Result<(), ApplyError> {
    let before = image.clone();
    let result = machine::apply(image, &Command::ChangeMirrors(change));
    assert!(result.is_ok() || *image == before);
    assert_eq!(
        snapshot::decode(&snapshot::encode(image), NodeId(1), Arc::default()).unwrap(),
        *image
    );
    result.map(drop)
}

fn creation() -> MirrorChange {
    let spec = MirrorSpec {
        name: "old".into(),
        source: vec!["source:9092".into()],
        source_config: None,
        topics: ".*".into(),
        exclude: None,
        copies_acls: true,
        replication_factor: None,
        topic_config: Default::default(),
    };
    MirrorChange::Create {
        spec,
        cluster_id: "source".into(),
        replaces: false,
    }
}

/// The mirror topics 1 and 2, with one partition each, whose source is in leader epoch 7.
fn mirrored() -> Image {
    let mut image = empty_image();
    image.feature_level = FeatureLevel::V6;
    machine::apply(&mut image, &register(1)).unwrap();
    apply(&mut image, creation()).unwrap();
    for n in [1, 2] {
        let command = Box::new(create(n, &format!("t{n}"), 1));
        let follow = MirrorChange::Follow {
            mirror: "old".into(),
            source_id: topic_id(10 + n),
            epochs: vec![LeaderEpoch(7)],
            now_ms: 1,
            command,
        };
        apply(&mut image, follow).unwrap();
    }
    image
}

fn promotion(checked: &[(u64, i32)], is_failover: bool) -> MirrorChange {
    let topics = checked.iter().map(|(n, epoch)| Promotion {
        topic: topic_id(*n),
        checked_epochs: Some(vec![LeaderEpoch(*epoch)]),
    });
    MirrorChange::Promote {
        mirror: "old".into(),
        topics: topics.collect(),
        ends_mirror: true,
        is_failover,
        now_ms: 2,
    }
}

#[test]
fn level_5_rejects_the_command_as_its_release_does() {
    let mut image = empty_image();
    image.feature_level = FeatureLevel::V5;
    assert!(matches!(
        apply(&mut image, creation()),
        Err(ApplyError::UnknownTopic(_))
    ));
}

#[test]
fn promotion_needs_every_topic_in_its_checked_epoch() {
    let (mut image, epoch) = (mirrored(), 1_000_007);
    apply(&mut image, promotion(&[(1, epoch)], false)).unwrap_err();
    apply(&mut image, promotion(&[(1, epoch), (2, epoch - 1)], false)).unwrap_err();
    apply(
        &mut image,
        MirrorChange::Delete {
            mirror: "old".into(),
        },
    )
    .unwrap_err();
    apply(&mut image, promotion(&[(1, epoch), (2, epoch)], false)).unwrap();
    assert_eq!(
        image.topic("t2").unwrap().partitions[0].leader_epoch,
        LeaderEpoch(epoch + 1)
    );
    apply(
        &mut image,
        MirrorChange::Delete {
            mirror: "old".into(),
        },
    )
    .unwrap();
    assert!(image.mirrors.topic(topic_id(2)).unwrap().is_promoted());
}

#[test]
fn only_the_current_leader_stops_a_topic_and_only_a_failover_promotes_it() {
    let mut image = mirrored();
    for (epoch, is_following) in [(1_000_006, true), (1_000_007, false)] {
        let stop = TopicStop {
            topic: topic_id(1),
            reason: StopReason::TopicLost,
            leader: Some((0, LeaderEpoch(epoch))),
        };
        apply(&mut image, MirrorChange::Stop { topics: vec![stop] }).unwrap();
        assert_eq!(
            image.mirrors.topic(topic_id(1)).unwrap().is_following(),
            is_following
        );
    }
    apply(
        &mut image,
        promotion(&[(1, 1_000_007), (2, 1_000_007)], false),
    )
    .unwrap_err();
    apply(&mut image, promotion(&[], true)).unwrap();
    assert!(image.mirrors.topics().all(|topic| topic.is_promoted()));
}

#[test]
fn existing_acls_and_retired_topics_follow_again_only_from_level_7_on() {
    for level in [FeatureLevel::V6, FeatureLevel::V7] {
        let mut image = mirrored();
        image.feature_level = level;
        image.resolve_topic_configs().unwrap();
        let acl = Acl {
            resource: Resource::Topic,
            pattern: Pattern::Literal,
            name: "t1".into(),
            principal: "User:app".into(),
            host: "*".into(),
            operation: Operation::Read,
            allows: true,
        };
        let (add, remove) = (vec![acl.clone()], Vec::new());
        let local = Command::ChangeAcls {
            add: add.clone(),
            remove: remove.clone(),
        };
        machine::apply(&mut image, &local).unwrap();
        let mirror = "old".into();
        apply(
            &mut image,
            MirrorChange::ChangeAcls {
                mirror,
                add,
                remove,
            },
        )
        .unwrap();
        apply(&mut image, promotion(&[], true)).unwrap();
        machine::apply(&mut image, &Command::DeleteTopic { id: topic_id(1) }).unwrap();
        let old = image.mirrors.get("old").unwrap();
        let replacement = MirrorChange::Create {
            spec: old.spec.clone(),
            cluster_id: old.cluster_id.clone(),
            replaces: true,
        };
        apply(&mut image, replacement).unwrap();
        let (mirror, follows) = (image.mirrors.get("old").unwrap(), level == FeatureLevel::V7);
        assert_eq!(mirror.has_added(&acl), follows);
        assert_eq!(mirror.retired.is_empty(), follows);
    }
}
