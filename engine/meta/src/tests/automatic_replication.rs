//! Replication factors and `min.insync.replicas` that follow the cluster's size.

use super::*;
use crate::config::ConfigEdit;
use crate::internal_topics::SCHEMAS_TOPIC;
use crate::machine::apply;
use crate::planner::{self, PlanInputs};
use crate::reassignment::ReassignmentRequest;
use crate::{Command, FeatureLevel, Image, snapshot, upgrade};

fn cluster(nodes: i32, level: FeatureLevel) -> Image {
    let mut image = empty_image();
    join(&mut image, nodes);
    raise(&mut image, level);
    image
}

fn join(image: &mut Image, nodes: i32) {
    for node in 1..=nodes {
        apply(image, &register(node)).unwrap();
    }
    // The rebalance for new nodes would plan reassignments of its own.
    Arc::make_mut(&mut image.operations).rebalance = None;
}

fn raise(image: &mut Image, level: FeatureLevel) {
    let command = upgrade::raise_command(image, level);
    apply(image, &command).unwrap();
}

fn add_topic(image: &mut Image, number: u64, name: &str, replicas: i16, is_automatic: bool) {
    let mut command = create(number, name, 1);
    if let Command::CreateTopic {
        replication_factor,
        has_automatic_replicas,
        ..
    } = &mut command
    {
        (*replication_factor, *has_automatic_replicas) = (replicas, is_automatic);
    }
    apply(image, &command).unwrap();
}

fn edit(name: &str, value: Option<&str>) -> ConfigEdit {
    ConfigEdit::set([(name.to_owned(), value.map(str::to_owned))])
}

fn set_default(image: &mut Image, name: &str, value: Option<&str>) {
    let (node, edit) = (None, edit(name, value));
    apply(image, &Command::SetBrokerConfig { node, edit }).unwrap();
}

/// The applied value, which DescribeConfigs has to report and a snapshot has to keep.
fn min_isr(image: &Image, name: &str) -> usize {
    let decoded = snapshot::decode(&snapshot::encode(image), image.node_id, Default::default());
    assert_eq!(decoded.unwrap().topic(name), image.topic(name));
    let topic = image.topic(name).unwrap();
    let applied = topic.min_isr(&topic.partitions[0]);
    let mut entries = image.describe_topic(topic).into_iter();
    let described = entries.find(|entry| entry.name == "min.insync.replicas");
    assert_eq!(described.unwrap().value, Some(applied.to_string()));
    applied
}

/// The topics that the planner reassigns, with their new replication factors.
fn planned(image: &Image) -> Vec<(String, usize)> {
    let inputs = PlanInputs::default();
    let requests = planner::plan(image, &inputs).requests;
    assert_eq!(planner::has_cause(image, &inputs), !requests.is_empty());
    let name_and_factor = |request: ReassignmentRequest| {
        let name = image.topic_by_id(request.topic).unwrap().name.clone();
        (name, request.replicas.unwrap().len())
    };
    requests.into_iter().map(name_and_factor).collect()
}

#[test]
fn min_isr_is_two_from_three_replicas_on_once_the_upgrade_is_finalized() {
    let mut image = cluster(4, FeatureLevel::V6);
    let names = ["one", "two", "three", "four"];
    for (name, replicas) in names.into_iter().zip(1..) {
        add_topic(&mut image, replicas as u64, name, replicas, false);
    }
    assert_eq!(names.map(|name| min_isr(&image, name)), [1, 1, 1, 1]);
    raise(&mut image, FeatureLevel::V7);
    assert_eq!(names.map(|name| min_isr(&image, name)), [1, 1, 2, 2]);
}

#[test]
fn chosen_min_isr_applies_until_it_is_removed() {
    let mut image = cluster(3, FeatureLevel::V7);
    add_topic(&mut image, 1, "t", 3, true);
    for (value, expected) in [(Some("1"), 1), (None, 2)] {
        set_default(&mut image, "min.insync.replicas", value);
        assert_eq!(min_isr(&image, "t"), expected);
    }
    for (value, expected) in [(Some("1"), 1), (None, 2)] {
        let (id, edit) = (topic_id(1), edit("min.insync.replicas", value));
        apply(&mut image, &Command::SetTopicConfig { id, edit }).unwrap();
        assert_eq!(min_isr(&image, "t"), expected);
    }
}

#[test]
fn only_factors_that_nobody_chose_grow() {
    let mut image = cluster(1, FeatureLevel::V7);
    add_topic(&mut image, 1, "automatic", 1, true);
    add_topic(&mut image, 2, "chosen", 1, false);
    add_topic(&mut image, 3, SCHEMAS_TOPIC, 1, true);
    assert_eq!(planned(&image), []);
    for (nodes, factor) in [(2, 2), (3, 3), (5, 3)] {
        join(&mut image, nodes);
        let expected = ["automatic", SCHEMAS_TOPIC].map(|name| (name.to_owned(), factor));
        assert_eq!(planned(&image), expected);
    }
}

#[test]
fn operator_who_changes_the_factor_has_chosen_it() {
    for (replicas, still_grows) in [(vec![2], true), (vec![1, 2], false)] {
        let mut image = cluster(1, FeatureLevel::V7);
        add_topic(&mut image, 1, "t", 1, true);
        join(&mut image, 3);
        let partitions = vec![ReassignmentRequest {
            topic: topic_id(1),
            index: 0,
            replicas: Some(nodes(&replicas)),
            version: None,
        }];
        apply(&mut image, &Command::Reassign { partitions }).unwrap();
        assert_eq!(!planned(&image).is_empty(), still_grows);
    }
}

#[test]
fn upgrade_grows_the_factors_that_may_have_been_defaults() {
    for (founders, expected) in [(0, 1), (3, 0)] {
        let mut image = cluster(3, FeatureLevel::V6);
        image.founders = founders;
        add_topic(&mut image, 1, "t", 1, false);
        assert_eq!(planned(&image), []);
        raise(&mut image, FeatureLevel::V7);
        assert_eq!(planned(&image).len(), expected);
    }
}

#[test]
fn upgrade_drops_the_min_isr_that_the_registry_stored() {
    let mut image = cluster(3, FeatureLevel::V6);
    add_topic(&mut image, 1, SCHEMAS_TOPIC, 3, false);
    let (id, edit) = (topic_id(1), edit("min.insync.replicas", Some("1")));
    apply(&mut image, &Command::SetTopicConfig { id, edit }).unwrap();
    raise(&mut image, FeatureLevel::V7);
    assert_eq!(min_isr(&image, SCHEMAS_TOPIC), 2);
}
