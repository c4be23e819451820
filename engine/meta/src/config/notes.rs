//! Log messages about broker settings that are unknown or have no effect: at most one message of each kind.

use super::table::SettingName;
use super::{broker_config_defs, security, topic_config_defs};
use millrace_plumbing::text::edit_distance;

/// The most settings named in one message.
const NAMED_MAX: usize = 40;

/// A message to log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Note {
    /// Known settings without an effect.
    WithoutEffect(String),
    /// Unknown settings, most likely misspelt.
    Unknown(String),
}

/// The messages for settings with these names.
pub fn notes<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<Note> {
    let (mut without_effect, mut unknown) = (Vec::new(), Vec::new());
    for name in names {
        match SettingName::of(name) {
            Ok(SettingName::Known(row)) if row.effect => {}
            Ok(SettingName::ForListener(row)) if security::is_honoured(name, row) => {}
            Ok(SettingName::Known(_) | SettingName::ForListener(_)) => without_effect.push(name),
            Ok(SettingName::Unknown) if name.starts_with("config.providers.") => {}
            Ok(SettingName::Unknown) => unknown.push(name),
            // Invalid names have already been rejected.
            Err(_) => {}
        }
    }
    let mut notes = Vec::new();
    if !without_effect.is_empty() {
        let list = format_list(&without_effect, str::to_string);
        notes.push(Note::WithoutEffect(format!(
            "Kafka settings that have no effect in Millrace: {list}"
        )));
    }
    if !unknown.is_empty() {
        let list = format_list(&unknown, |name| match nearest(name) {
            Some(known) => format!("{name} (did you mean {known}?)"),
            None => name.to_string(),
        });
        notes.push(Note::Unknown(format!(
            "ignoring settings unknown to both Kafka and Millrace: {list}"
        )));
    }
    notes
}

fn format_list(names: &[&str], text: impl Fn(&str) -> String) -> String {
    let shown = names.iter().take(NAMED_MAX).map(|name| text(name));
    let shown: Vec<String> = shown.collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// The known broker setting closest to a misspelt name.
fn nearest(name: &str) -> Option<&'static str> {
    // Kafka's container images use variables such as KAFKA_NUM_PARTITIONS.
    let plain = name.to_ascii_lowercase().replace(['_', '-'], ".");
    let plain = plain.strip_prefix("kafka.").unwrap_or(&plain);
    let plain = plain.strip_prefix("cfg.").unwrap_or(plain);
    let of_topic = topic_config_defs().iter().find(|row| row.def.name == plain);
    if let Some(synonym) = of_topic.and_then(|row| row.synonyms.first()) {
        return Some(synonym.name);
    }
    let edits_max = match plain.len() {
        ..=5 => 1,
        6..=19 => 2,
        20.. => 3,
    };
    broker_config_defs()
        .iter()
        .filter(|row| row.def.name.len().abs_diff(plain.len()) <= edits_max)
        .map(|row| (edit_distance(row.def.name, plain), row.def.name))
        .filter(|(edits, _)| *edits <= edits_max)
        .min()
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_name_gets_a_suggestion() {
        for (given, meant) in [
            ("num.partition", Some("num.partitions")),
            ("num.partitoins", Some("num.partitions")),
            (
                "auto.create.topic.enable",
                Some("auto.create.topics.enable"),
            ),
            ("KAFKA_NUM_PARTITIONS", Some("num.partitions")),
            ("KAFKA_CFG_LOG_RETENTION_HOURS", Some("log.retention.hours")),
            ("retention.ms", Some("log.retention.ms")),
            ("max.message.bytes", Some("message.max.bytes")),
            ("confluent.support.metrics.enable", None),
            ("x", None),
        ] {
            assert_eq!(nearest(given), meant, "{given}");
        }
    }

    #[test]
    fn there_is_one_line_of_each_kind() {
        let names = [
            "num.partitions",
            "num.io.threads",
            "num.partition",
            "log.dirs",
        ];
        let without_effect = "Kafka settings that have no effect in Millrace: num.io.threads";
        let unknown = "ignoring settings unknown to both Kafka and Millrace: \
                       num.partition (did you mean num.partitions?)";
        assert_eq!(
            notes(names),
            [
                Note::WithoutEffect(without_effect.into()),
                Note::Unknown(unknown.into())
            ]
        );
        assert!(notes(["num.partitions"]).is_empty());
        let listener = notes(["listener.name.internal.ssl.provider"]);
        assert!(matches!(listener[..], [Note::WithoutEffect(_)]));
        let honoured = [
            "sasl.enabled.mechanisms",
            "listener.name.internal.connections.max.reauth.ms",
            "listener.name.internal.ssl.keystore.location",
            "listener.name.internal.oauthbearer.sasl.oauthbearer.expected.issuer",
            "listener.name.internal.oauthbearer.sasl.jaas.config",
            "listener.name.internal.plain.sasl.jaas.config",
            "config.providers.env.class",
            "unclean.leader.election.enable",
        ];
        assert!(notes(honoured).is_empty());
        let passwords = notes(["listener.name.internal.scram-sha-256.sasl.jaas.config"]);
        assert!(matches!(passwords[..], [Note::WithoutEffect(_)]));
        let many: Vec<String> = (0..200).map(|n| format!("plugin.setting{n}")).collect();
        let [Note::Unknown(line)] = &notes(many.iter().map(String::as_str))[..] else {
            panic!("one line");
        };
        assert!(line.ends_with("plugin.setting39 and 160 more"), "{line}");
    }
}
