//! Tests of the feature level in the state machine and in snapshots.

use super::*;
use crate::machine::apply;
use crate::{ApplyError, FeatureLevel, PeerInfo, QuorumMember, QuorumRole, snapshot, upgrade};

/// A log in the encoding of b41cfe7. It ends with the replacement of the only ISR member's disk.
const LOG: &[&str] = &[
    r#"{"add_member":{"member":{"node":1,"raft":2,"directory":"a","address":"h:1"},"gives_up":false}}"#,
    r#"{"add_member":{"member":{"node":2,"raft":3,"directory":"b","address":"h:2"},"gives_up":false}}"#,
    r#"{"register_node":{"id":1,"host":"h","port":1,"rack":null,"peer":{"address":"h:1","shards":1,"incarnation":11}}}"#,
    r#"{"register_node":{"id":2,"host":"h","port":2,"rack":null,"peer":{"address":"h:2","shards":1,"incarnation":22}}}"#,
    r#"{"create_topic":{"id":"BwcHBwcHBwcHBwcHBwcHBw","name":"t","internal":false,"partitions":-1,"replication_factor":-1,"assignment":[[2,1]],"overrides":{}}}"#,
    r#"{"change_partitions":{"nodes":[{"node":2,"incarnation":22,"away":true}],"partitions":[{"topic":"BwcHBwcHBwcHBwcHBwcHBw","index":0,"version":0,"leader":2,"isr":[2],"judged":[]}]}}"#,
    r#"{"add_member":{"member":{"node":2,"raft":4294967299,"directory":"c","address":"h:2"},"gives_up":true}}"#,
];

/// The snapshot after [`LOG`] at level 0. Changing it breaks clusters that still run b41cfe7.
const LEVEL_0_SNAPSHOT: &str = concat!(
    r#"{"cluster_id":"AQEBAQEBAQEBAQEBAQEBAQ","version":0,"next_producer_id":0,"brokers":["#,
    r#"{"id":1,"host":"h","port":1,"rack":null,"peer":{"address":"h:1","shards":1,"incarnation":11,"away":false}},"#,
    r#"{"id":2,"host":"h","port":2,"rack":null,"peer":{"address":"h:2","shards":1,"incarnation":22,"away":true}}],"#,
    r#""members":[{"node":1,"raft":2,"directory":"a","address":"h:1","seat":"invited"},"#,
    r#"{"node":2,"raft":4294967299,"directory":"c","address":"h:2","seat":"invited"}],"#,
    r#""cluster_config":{},"node_configs":{},"topics":[{"id":"BwcHBwcHBwcHBwcHBwcHBw","name":"t","#,
    r#""internal":false,"overrides":{},"partitions":[[-1,2,[2,1],[1],2,1]]}]}"#,
);

fn replay(level: FeatureLevel) -> Image {
    let mut image = Image::new(TopicId([1; 16]).to_string(), NodeId(1), Arc::default()).unwrap();
    image.feature_level = level;
    for command in LOG {
        apply(&mut image, &Command::decode(command.as_bytes()).unwrap()).unwrap();
    }
    image
}

fn snapshot_text(image: &Image) -> String {
    String::from_utf8(snapshot::encode(image)).unwrap()
}

#[test]
fn level_0_gives_the_snapshot_of_the_previous_release() {
    assert_eq!(snapshot_text(&replay(FeatureLevel::V0)), LEVEL_0_SNAPSHOT);
}

#[test]
fn level_1_leaves_the_isr_empty_when_its_last_disk_is_replaced() {
    let image = replay(FeatureLevel::V1);
    let partition = &image.topic("t").unwrap().partitions[0];
    assert_eq!(
        (partition.leader, &partition.isr),
        (NodeId::NONE, &Vec::new())
    );
    let decoded = snapshot::decode(&snapshot::encode(&image), NodeId(1), Arc::default());
    assert_eq!(decoded, Ok(image));
}

#[test]
fn level_rises_and_never_falls() {
    let mut image = replay(FeatureLevel::V0);
    let raise = upgrade::raise_command(&image, FeatureLevel::V1);
    assert_eq!(Command::decode(&raise.encode().unwrap()), Ok(raise.clone()));
    let lower = upgrade::raise_command(&image, FeatureLevel::V0);
    for command in [&raise, &raise, &lower] {
        apply(&mut image, command).unwrap();
        assert_eq!(image.feature_level, FeatureLevel::V1);
    }
}

/// Applies a command that was prepared before `change`.
fn raise_after(change: &Command) -> Result<FeatureLevel, ApplyError> {
    let mut image = replay(FeatureLevel::V0);
    let raise = upgrade::raise_command(&image, FeatureLevel::V1);
    apply(&mut image, change).unwrap();
    let before = image.clone();
    let applied = apply(&mut image, &raise);
    assert!(applied.is_ok() || image == before);
    applied.map(|_| image.feature_level)
}

#[test]
fn level_does_not_rise_after_a_member_restarted_or_joined() {
    let restart = Command::RegisterNode {
        id: NodeId(1),
        host: "h".into(),
        port: 1,
        rack: None,
        peer: Some(PeerInfo {
            address: "h:1".into(),
            shards: 1,
            incarnation: 12,
            listeners: Default::default(),
            away: false,
            metadata_version: None,
            has_seeds: None,
            core_ports: Vec::new(),
        }),
    };
    let join = Command::AddMember {
        member: QuorumMember {
            node: NodeId(3),
            raft: 4,
            directory: "d".into(),
            address: "h:3".into(),
            seat: QuorumRole::Invited,
        },
        gives_up: false,
        is_picked: false,
    };
    assert_eq!(
        raise_after(&restart),
        Err(ApplyError::MemberChanged(NodeId(1)))
    );
    assert_eq!(
        raise_after(&join),
        Err(ApplyError::MemberChanged(NodeId(3)))
    );
    assert_eq!(raise_after(&create(1, "u", 1)), Ok(FeatureLevel::V1));
}
