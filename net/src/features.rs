//! The broker's features (KIP-584), with their supported and finalized levels.

use millrace_engine::api::Broker;
use millrace_meta::FeatureLevel;
use millrace_wire::Str;
use millrace_wire::api_versions::{FinalizedFeatureKey, SupportedFeatureKey};
use millrace_wire::feature_names::MILLRACE_VERSION;

/// A feature. Clients check its level before they rely on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    /// Kafka's name, such as `transaction.version`.
    pub name: &'static str,
    /// The range of levels that this build supports.
    pub min: i16,
    pub max: i16,
    /// The finalized level; 0 means disabled.
    pub level: i16,
}

/// A row of the table.
pub const fn feature(name: &'static str, min: i16, max: i16, level: i16) -> Feature {
    assert!(0 <= min && min <= level && level <= max);
    Feature {
        name,
        min,
        max,
        level,
    }
}

/// First version of ApiVersions whose clients can read a feature with a minimum level of 0 (KAFKA-17011).
const LEVEL_ZERO_VERSION_MIN: i16 = 4;

const SHARE_VERSION: &str = "share.version";
const STREAMS_VERSION: &str = "streams.version";

/// Kafka's features at the latest feature level, sorted by name. Clients cannot change their levels.
pub const FEATURES: &[Feature] = &[
    // Level 1: groups of the consumer protocol (KIP-848).
    feature("group.version", 0, 1, 1),
    // Kafka 4.4's level, from which tools infer a broker's capabilities. It has no effect here.
    feature("metadata.version", 7, 33, 33),
    // Level 1: share groups (KIP-932). Level 2: their dead letter queues (KIP-1191).
    feature(SHARE_VERSION, 0, 2, 2),
    // Level 1: streams groups (KIP-1071).
    feature(STREAMS_VERSION, 0, 1, 1),
    // Level 2: the epoch is bumped after every transaction, and Produce adds partitions implicitly (KIP-890).
    feature("transaction.version", 0, 2, 2),
];

/// Every feature of a broker, sorted by name: Kafka's, and the cluster's own feature level.
pub(crate) fn of(broker: &Broker) -> Vec<Feature> {
    let number = |level: FeatureLevel| i16::try_from(level.0).expect("at most the latest level");
    let (max, level) = (broker.upgrades.supported(), broker.image().feature_level);
    let mut features = FEATURES.to_vec();
    for feature in &mut features {
        if [SHARE_VERSION, STREAMS_VERSION].contains(&feature.name) && level < FeatureLevel::V6 {
            feature.level -= 1;
        }
    }
    features.push(Feature {
        name: MILLRACE_VERSION,
        min: 0,
        max: number(max),
        level: number(level),
    });
    features.sort_by_key(|feature| feature.name);
    features
}

/// Finds a feature by its name.
pub fn find<'a>(features: &'a [Feature], name: &str) -> Option<&'a Feature> {
    features.iter().find(|feature| feature.name == name)
}

/// The supported levels, as this version of ApiVersions lists them.
pub(crate) fn supported(features: &[Feature], version: i16) -> Vec<SupportedFeatureKey> {
    let readable = |feature: &&Feature| version >= LEVEL_ZERO_VERSION_MIN || feature.min > 0;
    let shown = |feature: &Feature| SupportedFeatureKey {
        name: Str::from_static(feature.name),
        min_version: feature.min,
        max_version: feature.max,
    };
    features.iter().filter(readable).map(shown).collect()
}

/// The finalized levels, as ApiVersions lists them.
pub(crate) fn finalized(features: &[Feature]) -> Vec<FinalizedFeatureKey> {
    let shown = |feature: &Feature| FinalizedFeatureKey {
        name: Str::from_static(feature.name),
        max_version_level: feature.level,
        min_version_level: feature.level,
    };
    let is_enabled = |feature: &&Feature| feature.level > 0;
    features.iter().filter(is_enabled).map(shown).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// One feature that can be off, one that cannot, and one that is off.
    pub(crate) const SOME: &[Feature] = &[
        feature("a.version", 0, 2, 2),
        feature("b.version", 1, 5, 3),
        feature("c.version", 0, 1, 0),
    ];

    #[test]
    fn the_table_is_sorted_by_name() {
        for features in [FEATURES, SOME] {
            assert!(features.is_sorted_by(|a, b| a.name < b.name));
        }
        assert_eq!(find(SOME, "b.version"), Some(&SOME[1]));
        assert_eq!(find(SOME, "b"), None);
    }

    #[test]
    fn api_versions_lists_supported_and_finalized_features() {
        let names = |version| {
            let shown = supported(SOME, version);
            shown.iter().map(|f| f.name.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(names(3), ["b.version"]);
        assert_eq!(names(4), ["a.version", "b.version", "c.version"]);
        let levels: Vec<_> = finalized(SOME)
            .iter()
            .map(|f| (f.name.to_string(), f.min_version_level, f.max_version_level))
            .collect();
        assert_eq!(
            levels,
            [("a.version".into(), 2, 2), ("b.version".into(), 3, 3)]
        );
    }
}
