//! Chooses the retention of adopted topics, so that no default of this broker deletes what Kafka would have kept.

use super::Options;
use super::findings::Findings;
use super::kafka_metadata::KafkaMetadata;
use millrace_meta::Overrides;
use millrace_meta::config::inherited_retention;

const POLICY: &str = "cleanup.policy";
const RETENTION_MS: &str = "retention.ms";

/// The retention that Kafka's topics inherit from `server.properties`; `None` if it is unknown.
pub fn defaults(
    options: &Options,
    metadata: Option<&KafkaMetadata>,
    findings: &mut Findings,
) -> Option<Overrides> {
    let settings = options.kafka_settings.as_ref()?;
    if metadata.is_some_and(KafkaMetadata::has_retention_per_broker) {
        findings.skip(
            "the retention in --kafka-config",
            "a broker has overridden it dynamically",
        );
        return None;
    }
    // Without the metadata, a topic may have had a longer retention of its own.
    metadata?;
    inherited_retention(settings)
        .inspect_err(|error| findings.reject(format!("--kafka-config: {error}")))
        .ok()
}

/// Adds the retention that a topic has inherited to its own `settings`.
pub fn inherit(settings: &mut Overrides, defaults: &Overrides) {
    let policy = settings.get(POLICY).unwrap_or(&defaults[POLICY]).clone();
    for (name, value) in defaults {
        let applies = match name.as_str() {
            POLICY => true,
            "delete.retention.ms" => policy.contains("compact"),
            _ => policy.contains("delete"),
        };
        if applies {
            settings
                .entry(name.clone())
                .or_insert_with(|| value.clone());
        }
    }
}

/// Whether Kafka may have kept records for longer than these settings would.
pub fn is_unknown(settings: Option<&Overrides>, was_compacted: bool) -> bool {
    let own = |name: &str| settings?.get(name);
    match own(POLICY) {
        Some(policy) => policy.contains("delete") && own(RETENTION_MS).is_none(),
        // If Kafka's default policy was `compact`, the topic's retention.ms had no effect.
        None => was_compacted || own(RETENTION_MS).is_none(),
    }
}
