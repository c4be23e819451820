//! Tests the protection of internal topics, and the IDs that the metadata reserves.

use crate::internal_topics::{InternalTopic, SCHEMAS_TOPIC, data_loss};
use crate::names::INTERNAL_TOPICS;
use crate::{Command, ConfigEdit, ConfigOp, FeatureLevel, Image, Outcome, Overrides};
use crate::{limits, machine, producer_ids, schema_ids, snapshot};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, TopicId};
use std::collections::BTreeMap;

const ID: TopicId = TopicId([7; 16]);

fn image_with(topic: &str, overrides: Overrides) -> Image {
    let mut image = Image::new(ID.to_string(), NodeId(1), Default::default()).unwrap();
    image.feature_level = FeatureLevel::V5;
    let register = Command::RegisterNode {
        id: NodeId(1),
        host: "one".into(),
        port: 9092,
        rack: None,
        peer: None,
    };
    let create = Command::CreateTopic {
        id: ID,
        name: topic.into(),
        internal: false,
        partitions: 1,
        replication_factor: 1,
        has_automatic_replicas: false,
        assignment: Vec::new(),
        overrides,
    };
    machine::apply(&mut image, &register).unwrap();
    machine::apply(&mut image, &create).unwrap();
    image
}

fn alter(name: &str, op: ConfigOp) -> Command {
    let edit = ConfigEdit::Incremental(vec![(name.into(), op)]);
    Command::SetTopicConfig { id: ID, edit }
}

fn set(name: &str, value: &str) -> Command {
    alter(name, ConfigOp::Set(value.into()))
}

fn loses_data(image: &Image, command: &Command) -> bool {
    let Ok(Outcome::Topic(topic)) = machine::check(image, command) else {
        panic!("{command:?} is invalid");
    };
    data_loss(image, command, &topic).is_some()
}

fn reloaded(image: &Image) -> Image {
    snapshot::decode(&snapshot::encode(image), NodeId(1), Default::default()).unwrap()
}

#[test]
fn only_destructive_changes_to_internal_topics_are_reported() {
    let destructive = [
        Command::DeleteTopic { id: ID },
        Command::AddPartitions {
            id: ID,
            new_total: 2,
            assignment: Vec::new(),
        },
        Command::SetTopicConfig {
            id: ID,
            edit: ConfigEdit::Replace(Vec::new()),
        },
        alter("cleanup.policy", ConfigOp::Delete),
        alter("cleanup.policy", ConfigOp::Append("compact,delete".into())),
    ];
    for name in INTERNAL_TOPICS.into_iter().chain([SCHEMAS_TOPIC]) {
        let settings = InternalTopic::named(name).unwrap().settings(1);
        let (image, ordinary) = (
            image_with(name, settings.clone()),
            image_with("t", settings),
        );
        for command in &destructive {
            assert!(loses_data(&image, command), "{name}: {command:?}");
            assert!(!loses_data(&ordinary, command), "{command:?}");
        }
        assert!(!loses_data(&image, &set("min.insync.replicas", "2")));
        assert_eq!(
            loses_data(&image, &set("retention.ms", "1")),
            name == "__share_group_state"
        );
    }
}

#[test]
fn misconfigured_topic_can_be_altered_and_corrected() {
    let wrong = [("cleanup.policy".into(), "delete".into())];
    let image = image_with(SCHEMAS_TOPIC, wrong.into());
    assert!(!loses_data(&image, &set("retention.ms", "-1")));
    assert!(!loses_data(&image, &set("cleanup.policy", "compact")));
}

#[test]
fn internal_topics_do_not_inherit_retention() {
    let edit = ConfigEdit::set([("log.retention.bytes".into(), Some("1".into()))]);
    let command = Command::SetBrokerConfig { node: None, edit };
    for name in INTERNAL_TOPICS.into_iter().chain([SCHEMAS_TOPIC, "t"]) {
        let mut image = image_with(name, Overrides::new());
        machine::apply(&mut image, &command).unwrap();
        for image in [reloaded(&image), image] {
            let config = &image.topic(name).unwrap().config;
            let has_limit = config.retention_bytes.or(config.retention_ms).is_some();
            assert_eq!(
                config.cleanup_policy.delete && has_limit,
                name == "t",
                "{name}"
            );
        }
    }
}

#[test]
fn reserved_schema_ids_are_bounded_and_outlive_the_topic() {
    let mut image = image_with(SCHEMAS_TOPIC, Overrides::new());
    let ids = 1..limits::SCHEMA_CONTEXTS_MAX as i32 + 50;
    let mut highest: BTreeMap<_, _> = ids.map(|id| (format!("c{id}"), id)).collect();
    highest.extend([(String::new(), 7), ("x".repeat(1_000), 5_000)]);
    for command in schema_ids::reserve(&image, image.topic(SCHEMAS_TOPIC).unwrap(), &highest) {
        machine::apply(&mut image, &command).unwrap();
    }
    machine::apply(&mut image, &set("highest.schema.id", "3")).unwrap();
    assert!(machine::check(&image, &set("highest.schema.id", "-1")).is_err());
    assert!(loses_data(
        &image,
        &alter("highest.schema.id", ConfigOp::Delete)
    ));
    machine::apply(&mut image, &Command::DeleteTopic { id: ID }).unwrap();
    let reserved = reloaded(&image).schema_ids;
    assert_eq!(reserved.highest(""), 7);
    assert!(
        highest
            .iter()
            .all(|(context, id)| reserved.highest(context) >= *id)
    );
}

#[test]
fn ids_are_not_reserved_below_level_5() {
    let mut image = image_with(SCHEMAS_TOPIC, Overrides::new());
    image.feature_level = FeatureLevel::V4;
    assert!(machine::check(&image, &set("highest.schema.id", "3")).is_err());
    assert!(machine::check(&image, &Command::SkipProducerIds { highest: 9 }).is_err());
}

#[test]
fn skipped_producer_ids_stay_free_for_adoption() {
    let mut image = image_with("t", Overrides::new());
    image.next_producer_id = 1_000;
    for random in [0, u64::MAX] {
        let target = producer_ids::skip_target(&image, random);
        assert!(target >= image.next_producer_id + (1 << 32) && target < 1 << 53);
        machine::apply(&mut image, &Command::SkipProducerIds { highest: target }).unwrap();
        assert_eq!(image.next_producer_id, target + 1);
    }
    assert_eq!(producer_ids::sequential_end(&reloaded(&image)), 1_000);
    let adopt = Command::RaiseFloors {
        id: ID,
        leader_epoch: LeaderEpoch::FIRST,
        producer_id: 4_000,
    };
    machine::apply(&mut image, &adopt).unwrap();
    assert_eq!(producer_ids::sequential_end(&image), 4_001);
}
