//! Tests that DescribeConfigs reports the values that a node applies.

use super::{register, topic_id};
use crate::config::{ConfigEntry, ConfigSource};
use crate::machine::apply;
use crate::{Command, ConfigEdit, Image, Overrides};
use millrace_types::node_id::NodeId;
use std::sync::Arc;

const LOCK: &str = "share.record.lock.duration.ms";

fn image(nodes: i32, settings: &[(&str, &str)]) -> Image {
    let fixed: Overrides = settings
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect();
    let mut image = Image::new(topic_id(0).to_string(), NodeId(1), Arc::new(fixed)).unwrap();
    for id in 1..=nodes {
        apply(&mut image, &register(id)).unwrap();
    }
    image
}

fn entry(entries: Vec<ConfigEntry>, name: &str) -> ConfigEntry {
    let found = entries.into_iter().find(|entry| entry.name == name);
    found.expect(name)
}

fn reported(image: &Image, name: &str) -> String {
    entry(image.describe_broker(), name).value.expect(name)
}

fn edit(name: &str, value: &str) -> ConfigEdit {
    ConfigEdit::set([(name.to_string(), Some(value.to_string()))])
}

#[test]
fn replication_factors_follow_the_number_of_nodes() {
    for (nodes, factor, min_isr) in [(1, "1", "1"), (2, "2", "1"), (3, "3", "2"), (5, "3", "2")] {
        let image = image(nodes, &[]);
        for name in [
            "default.replication.factor",
            "offsets.topic.replication.factor",
            "share.coordinator.state.topic.replication.factor",
            "transaction.state.log.replication.factor",
        ] {
            assert_eq!(reported(&image, name), factor, "{name} of {nodes}");
        }
        assert_eq!(reported(&image, "transaction.state.log.min.isr"), min_isr);
        let default = entry(image.describe_broker(), "default.replication.factor");
        assert_eq!(default.source, ConfigSource::Default);
        assert_eq!(default.synonyms[0].value.as_deref(), Some(factor));
    }
}

#[test]
fn overruled_settings_show_the_configured_value_only_as_a_synonym() {
    for (name, configured, applied) in [
        ("controlled.shutdown.enable", "false", "true"),
        ("default.replication.factor", "2", "2"),
        ("group.consumer.session.timeout.ms", "1000", "45000"),
        ("group.share.max.session.timeout.ms", "90000", "60000"),
        ("group.share.min.heartbeat.interval.ms", "100", "5000"),
        ("offsets.topic.num.partitions", "7", "7"),
        ("offsets.topic.replication.factor", "1", "3"),
        ("offsets.topic.segment.bytes", "2000000", "104857600"),
    ] {
        let entry = entry(image(3, &[(name, configured)]).describe_broker(), name);
        assert_eq!(entry.value.as_deref(), Some(applied), "{name}");
        assert_eq!(entry.synonyms[0].value.as_deref(), Some(configured));
    }
}

#[test]
fn authorizer_is_reported_once_the_first_user_enables_it() {
    let mut image = image(1, &[]);
    assert_eq!(reported(&image, "authorizer.class.name"), "");
    image.has_first_user = true;
    assert!(reported(&image, "authorizer.class.name").ends_with(".StandardAuthorizer"));
}

#[test]
fn share_groups_are_held_to_exactly_the_reported_bounds() {
    let narrow = [
        ("group.share.max.heartbeat.interval.ms", "9000"),
        ("group.share.max.record.lock.duration.ms", "60000"),
        ("group.share.min.record.lock.duration.ms", "15000"),
        ("group.share.min.session.timeout.ms", "50000"),
    ];
    let wide = [("group.share.min.session.timeout.ms", "1000")];
    for settings in [&[][..], &narrow[..], &wide[..]] {
        let image = image(1, settings);
        for setting in [
            "heartbeat.interval.ms",
            "record.lock.duration.ms",
            "session.timeout.ms",
        ] {
            let [min, max] = ["min", "max"].map(|side| {
                let bound = reported(&image, &format!("group.share.{side}.{setting}"));
                bound.parse::<i32>().unwrap()
            });
            let accepted = [min - 1, min, max, max + 1].map(|ms| {
                let edit = edit(&format!("share.{setting}"), &ms.to_string());
                image.check_group_edit("g", &edit).is_ok()
            });
            assert_eq!(accepted, [false, true, true, false], "{setting}");
        }
    }
    let bound = "group.share.min.record.lock.duration.ms";
    assert_eq!(reported(&image(1, &[]), bound), "1000");
    assert_eq!(reported(&image(1, &narrow), bound), "15000");
}

#[test]
fn group_setting_that_was_stored_under_other_bounds_is_clamped() {
    let mut image = image(1, &[("group.share.max.record.lock.duration.ms", "60000")]);
    let stored = Command::SetGroupConfig {
        group: "g".to_string(),
        edit: edit(LOCK, "90000"),
    };
    apply(&mut image, &stored).unwrap();
    let applied = image.group_config("g").share_record_lock_duration_ms;
    assert_eq!(applied, Some(60_000));
    let described = entry(image.describe_group("g"), LOCK);
    assert_eq!(described.value.as_deref(), Some("60000"));
}
