//! UpdateFeatures: raises `millrace.version`, the cluster's feature level.
//!
//! The levels of Kafka's own features are fixed, so an update of one succeeds only if it changes nothing.

use crate::errors;
use crate::features::{self, Feature};
use crate::handlers::common::items::occurrences;
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::{HasError, impl_has_error};
use crate::service::Service;
use millrace_meta::FeatureLevel;
use millrace_types::node_id::NodeId;
use millrace_wire::ErrorCode;
use millrace_wire::feature_names::{MILLRACE_VERSION, WITHOUT_NODE_PREFIX};
use millrace_wire::update_features::{
    FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};

/// First version with types of upgrades.
const KIND_VERSION_MIN: i16 = 1;
/// Last version that lists a result for each feature even if none was rejected.
const RESULT_VERSION_MAX: i16 = 1;

/// Kafka's numbers of the types.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

impl_has_error!(UpdateFeaturesResponse: error_code, results.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: UpdateFeaturesRequest,
    version: i16,
) -> UpdateFeaturesResponse {
    let updates = &request.feature_updates;
    let own = updates.iter().find(|u| *u.feature == *MILLRACE_VERSION);
    let level = own.map(|update| FeatureLevel(update.max_version_level.max(0).unsigned_abs()));
    let without: Vec<NodeId> = updates.iter().filter_map(excluded_node).collect();
    let validate_only = request.validate_only;
    let response = respond(&features::of(&service.engine), request, version);
    let Some(level) = level.filter(|_| !response.has_error()) else {
        return response;
    };
    let upgrades = &service.engine.upgrades;
    match upgrades.raise(level, &without, validate_only).await {
        Ok(()) => response,
        Err(error) => UpdateFeaturesResponse {
            error_code: errors::upgrade(&error).code(),
            error_message: Some(error.to_string().into()),
            ..Default::default()
        },
    }
}

fn excluded_node(update: &FeatureUpdateKey) -> Option<NodeId> {
    update
        .feature
        .strip_prefix(WITHOUT_NODE_PREFIX)?
        .parse()
        .ok()
        .map(NodeId)
}

/// Validates the updates against this node's features, and returns the response for when they have been applied.
fn respond(
    features: &[Feature],
    request: UpdateFeaturesRequest,
    version: i16,
) -> UpdateFeaturesResponse {
    let updates = request.feature_updates;
    let counts = occurrences(updates.iter().map(|update| update.feature.clone()));
    if counts.values().any(|count| *count > 1) {
        return UpdateFeaturesResponse {
            error_code: ErrorCode::InvalidRequest.code(),
            error_message: Some("Each feature must appear at most once.".into()),
            ..Default::default()
        };
    }
    for update in &updates {
        if let Err(rejection) = validate(features, update, version) {
            let message = format!(
                "The update failed for all features since the following feature had an error: {}: {}",
                update.feature, rejection.message
            );
            return UpdateFeaturesResponse {
                error_code: rejection.code.code(),
                error_message: Some(message.into()),
                ..Default::default()
            };
        }
    }
    if version > RESULT_VERSION_MAX {
        return UpdateFeaturesResponse::default();
    }
    let done = |update: FeatureUpdateKey| UpdatableFeatureResult {
        feature: update.feature,
        // Kafka's text for success.
        error_message: Some("NONE".into()),
        ..Default::default()
    };
    UpdateFeaturesResponse {
        results: updates.into_iter().map(done).collect(),
        ..Default::default()
    }
}

/// Checks that the feature has the requested level already, or can be raised to it.
fn validate(
    features: &[Feature],
    update: &FeatureUpdateKey,
    version: i16,
) -> Result<(), Rejection> {
    let name = &update.feature;
    let wanted = update.max_version_level.max(0);
    let rejected = |why: String| {
        Err(Rejection::new(
            ErrorCode::InvalidUpdateVersion,
            format!("Invalid update version {wanted} for feature {name}. {why}"),
        ))
    };
    let upgrades = match update.upgrade_type {
        _ if version < KIND_VERSION_MIN => !update.allow_downgrade,
        UPGRADE => true,
        SAFE_DOWNGRADE | UNSAFE_DOWNGRADE => false,
        unknown => return rejected(format!("Unknown upgrade type {unknown}.")),
    };
    let Some(feature) = features::find(features, name) else {
        return match wanted {
            // The feature is off, as requested.
            0 => Ok(()),
            _ => rejected("The broker does not support this feature.".into()),
        };
    };
    let Feature {
        min, max, level, ..
    } = *feature;
    if !(min..=max).contains(&wanted) {
        return rejected(format!("The broker only supports versions {min}-{max}."));
    }
    if wanted < level && upgrades {
        return rejected(
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe downgrade."
                .into(),
        );
    }
    if wanted > level && !upgrades {
        return rejected("Can't downgrade to a newer version.".into());
    }
    if feature.name == MILLRACE_VERSION {
        return if wanted < level {
            rejected("The feature level cannot be lowered.".into())
        } else {
            Ok(())
        };
    }
    if wanted != level {
        return rejected(format!(
            "This build of the broker is pinned to version {level}."
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::tests::SOME;

    fn update(feature: &'static str, level: i16, upgrade_type: i8) -> FeatureUpdateKey {
        FeatureUpdateKey {
            feature: feature.into(),
            max_version_level: level,
            upgrade_type,
            ..Default::default()
        }
    }

    #[test]
    fn only_the_level_in_force_is_accepted() {
        let wrong = ErrorCode::InvalidUpdateVersion.code();
        for (name, level, kind, expected) in [
            ("a.version", 2, 1, 0),
            ("a.version", 2, 3, 0),
            ("a.version", 1, 1, wrong),
            ("a.version", 1, 2, wrong),
            ("a.version", 3, 1, wrong),
            ("a.version", 0, 2, wrong),
            ("b.version", 0, 2, wrong),
            ("c.version", 0, 1, 0),
            ("c.version", -1, 1, 0),
            ("c.version", 1, 1, wrong),
            ("d.version", 1, 1, wrong),
            ("d.version", 0, 1, 0),
            ("a.version", 2, 0, wrong),
            ("a.version", 2, 4, wrong),
        ] {
            let request = UpdateFeaturesRequest {
                feature_updates: vec![update("b.version", 3, 1), update(name, level, kind)],
                ..Default::default()
            };
            let what = format!("{name} {level} {kind}");
            if name != "b.version" {
                for version in [1, 2] {
                    let response = respond(SOME, request.clone(), version);
                    let results = if expected == 0 && version == 1 { 2 } else { 0 };
                    let got = (response.error_code, response.results.len());
                    assert_eq!(got, (expected, results), "{what}, version {version}");
                }
            } else {
                let twice = respond(SOME, request, 2);
                assert_eq!(twice.error_code, ErrorCode::InvalidRequest.code());
            }
        }
    }

    #[test]
    fn millrace_version_can_only_rise() {
        let features = [features::feature(MILLRACE_VERSION, 0, 2, 1)];
        for (level, kind, is_valid) in [
            (1, UPGRADE, true),
            (2, UPGRADE, true),
            (3, UPGRADE, false),
            (2, SAFE_DOWNGRADE, false),
            (0, UPGRADE, false),
            (0, UNSAFE_DOWNGRADE, false),
        ] {
            let validated = validate(&features, &update(MILLRACE_VERSION, level, kind), 2);
            assert_eq!(validated.is_ok(), is_valid, "{level} {kind}");
        }
        let without = update("millrace.version.without.4", 0, UPGRADE);
        assert_eq!(validate(&features, &without, 2), Ok(()));
        assert_eq!(excluded_node(&without), Some(NodeId(4)));
    }

    #[test]
    fn before_kinds_there_was_leave_to_downgrade() {
        let code = |level, allow_downgrade| {
            let request = UpdateFeaturesRequest {
                feature_updates: vec![FeatureUpdateKey {
                    allow_downgrade,
                    ..update("a.version", level, 1)
                }],
                ..Default::default()
            };
            respond(SOME, request, 0).error_code
        };
        assert_eq!((code(2, false), code(2, true)), (0, 0));
        assert_ne!(code(1, false), 0);
        assert_ne!(code(1, true), 0);
    }
}
