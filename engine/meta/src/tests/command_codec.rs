//! Tests the commands that the log stores as commands for the nil topic.

use super::empty_image;
use crate::command::DecodeError;
use crate::mirrors::MirrorChange;
use crate::tiers::TierChange;
use crate::{ApplyError, Command, FeatureLevel, limits, machine};
use millrace_types::{LeaderEpoch, TopicId};

fn assert_rejected_as_unknown_topic(command: &Command, level: FeatureLevel) {
    let mut image = empty_image();
    image.feature_level = level;
    assert_eq!(
        machine::check(&image, command),
        Err(ApplyError::UnknownTopic(TopicId::NIL)),
        "{command:?}"
    );
}

#[test]
fn commands_keep_their_stored_bytes() {
    let claim = TierChange::Claim {
        seen: None,
        token: 7,
    };
    let follow = MirrorChange::Follow {
        mirror: "old".into(),
        source_id: TopicId([1; 16]),
        epochs: vec![LeaderEpoch(3)],
        now_ms: 5,
        command: Box::new(Command::AddPartitions {
            id: TopicId([255; 16]),
            new_total: 2,
            assignment: Vec::new(),
        }),
    };
    for (command, stored, level_before) in [
        (
            Command::ChangeTiers(claim),
            r#"{"set_topic_config":{"id":"AAAAAAAAAAAAAAAAAAAAAA","edit":{"replace":[["tiering","{\"claim\":{\"seen\":null,\"token\":7}}"]]}}}"#,
            FeatureLevel::V4,
        ),
        (
            Command::ChangeMirrors(follow),
            concat!(
                r#"{"set_topic_config":{"id":"AAAAAAAAAAAAAAAAAAAAAA","edit":{"replace":[["mirroring","{\"follow\":{\"mirror\":\"old\","#,
                r#"\"source_id\":[1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1],\"epochs\":[3],\"now_ms\":5,\"command\":{\"add_partitions\":"#,
                r#"{\"id\":\"_____________________w\",\"new_total\":2,\"assignment\":[]}}}}"]]}}}"#,
            ),
            FeatureLevel::V5,
        ),
        (
            Command::SkipProducerIds { highest: 9 },
            r#"{"raise_floors":{"id":"AAAAAAAAAAAAAAAAAAAAAA","leader_epoch":0,"producer_id":9}}"#,
            FeatureLevel::V4,
        ),
    ] {
        assert_eq!(
            String::from_utf8(command.encode().unwrap()).unwrap(),
            stored
        );
        assert_eq!(Command::decode(stored.as_bytes()).unwrap(), command);
        assert_rejected_as_unknown_topic(&command, level_before);
    }
}

#[test]
fn unknown_content_is_rejected_when_applied() {
    for edit in [
        r#"{"replace":[["tiering","{\"later\":{}}"]]}"#,
        r#"{"replace":[["mirroring","{"]]}"#,
        r#"{"replace":[["later","{\"claim\":{\"seen\":null,\"token\":7}}"]]}"#,
        r#"{"replace":[["tiering","{\"claim\":{\"seen\":null,\"token\":7}}"],["a","b"]]}"#,
        r#"{"incremental":[]}"#,
    ] {
        let stored =
            format!(r#"{{"set_topic_config":{{"id":"AAAAAAAAAAAAAAAAAAAAAA","edit":{edit}}}}}"#);
        let command = Command::decode(stored.as_bytes()).unwrap();
        assert_eq!(command.encode().unwrap(), stored.as_bytes());
        assert_rejected_as_unknown_topic(&command, FeatureLevel::V6);
    }
}

#[test]
fn variant_names_are_not_part_of_the_format() {
    let decoded = Command::decode(br#"{"skip_producer_ids":{"highest":9}}"#);
    assert!(matches!(decoded, Err(DecodeError::Malformed(_))));
}

#[test]
fn size_limit_applies_to_the_stored_bytes() {
    // A quote takes two bytes in the change's JSON, and four in the log.
    let mirror = "\"".repeat(limits::COMMAND_BYTES_MAX / 3);
    let encoded = Command::ChangeMirrors(MirrorChange::Delete { mirror }).encode();
    assert!(matches!(encoded, Err(DecodeError::TooLarge { .. })));
}
