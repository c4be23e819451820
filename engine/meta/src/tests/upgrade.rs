//! Tests that settings stored by the first release still load, and that current ones load again.

use super::*;
use crate::machine::apply;
use crate::snapshot;

/// The settings that the first release could change at run time, each with a value at its bound.
const STORED: &[(&str, &str)] = &[
    ("compression.gzip.level", "9"),
    ("compression.lz4.level", "17"),
    ("compression.type", "zstd"),
    ("compression.zstd.level", "-131072"),
    ("follower.replication.throttled.rate", "0"),
    ("leader.replication.throttled.rate", "0"),
    ("log.cleaner.backoff.ms", "0"),
    ("log.cleaner.dedupe.buffer.size", "0"),
    ("log.cleaner.delete.retention.ms", "0"),
    ("log.cleaner.io.max.bytes.per.second", "0.5"),
    ("log.cleaner.max.compaction.lag.ms", "1"),
    ("log.cleaner.min.cleanable.ratio", "1.0"),
    ("log.cleaner.min.compaction.lag.ms", "0"),
    ("log.cleanup.policy", "compact,delete"),
    ("log.flush.interval.messages", "1"),
    ("log.flush.interval.ms", "0"),
    ("log.index.interval.bytes", "0"),
    ("log.index.size.max.bytes", "4"),
    ("log.local.retention.bytes", "-2"),
    ("log.local.retention.ms", "-2"),
    ("log.message.timestamp.after.max.ms", "0"),
    ("log.message.timestamp.before.max.ms", "0"),
    ("log.message.timestamp.type", "LogAppendTime"),
    ("log.preallocate", "true"),
    ("log.retention.bytes", "-1"),
    ("log.retention.ms", "-1"),
    ("log.roll.jitter.ms", "0"),
    ("log.roll.ms", "1"),
    ("log.segment.bytes", "1048576"),
    ("log.segment.delete.delay.ms", "0"),
    ("log.write.caching", "true"),
    ("max.connections", "0"),
    ("max.connections.per.ip", "0"),
    ("message.max.bytes", "50331648"),
    ("min.insync.replicas", "1"),
    ("producer.id.expiration.ms", "1"),
    ("replica.alter.log.dirs.io.max.bytes.per.second", "0"),
    ("unclean.leader.election.enable", "true"),
];

fn image() -> Image {
    let mut image = empty_image();
    apply(&mut image, &register(1)).unwrap();
    image
}

fn round_trip(image: &Image) -> Image {
    snapshot::decode(&snapshot::encode(image), image.node_id, Arc::default()).unwrap()
}

#[test]
fn settings_of_the_first_release_still_load() {
    let mut image = image();
    for (name, value) in STORED {
        for node in ["null", "1"] {
            let command = format!(
                r#"{{"set_broker_config":{{"node":{node},"edit":{{"incremental":[["{name}",{{"set":"{value}"}}]]}}}}}}"#
            );
            let command = Command::decode(command.as_bytes()).unwrap();
            apply(&mut image, &command).unwrap_or_else(|e| panic!("{name}={value}: {e}"));
        }
        assert_eq!(image.cluster_config[*name], *value);
    }
    assert_eq!(round_trip(&image), image);
}

#[test]
fn unknown_settings_survive_a_snapshot() {
    let mut image = image();
    let given = [
        ("plugin.setting", "a\"b"),
        ("num.io.threads", "4"),
        ("listener.name.internal.ssl.keystore.password", "p"),
    ];
    let set = given.map(|(name, value)| (name.to_string(), Some(value.to_string())));
    let edit = ConfigEdit::set(set);
    let command = Command::SetBrokerConfig {
        node: Some(NodeId(1)),
        edit,
    };
    apply(&mut image, &command).unwrap();
    assert_eq!(image.node_configs[&NodeId(1)].len(), 3);
    assert_eq!(round_trip(&image), image);
}
