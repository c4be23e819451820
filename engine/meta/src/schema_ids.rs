//! The highest schema ID of each registry context. The metadata keeps it, so that it outlives the records of `_schemas` and that topic.
//!
//! From feature level 5 on, the registry and operators raise it by setting `highest.schema.id[.CONTEXT]` on `_schemas`.

use super::internal_topics::SCHEMAS_TOPIC;
use super::limits::{CONFIG_EDIT_LEN_MAX, CONFIG_NAME_LEN_MAX, SCHEMA_CONTEXTS_MAX};
use super::quorum_recovery::SCHEMA_ID_GAP;
use super::{Command, ConfigEdit, ConfigError, ConfigOp, FeatureLevel, Image, Topic};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const SETTING: &str = "highest.schema.id";
/// The entry of all contexts without their own. No context has a colon in its name.
const SHARED: &str = ":";

/// The IDs that must not be assigned again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReservedSchemaIds(BTreeMap<String, i32>);

impl ReservedSchemaIds {
    /// The highest reserved ID, or 0. The name of the default context is empty.
    pub fn highest(&self, context: &str) -> i32 {
        let entry = self.0.get(context).or_else(|| self.0.get(SHARED));
        entry.copied().unwrap_or(0)
    }

    fn raise(&mut self, context: &str, id: i32) {
        let has_entry = self.has_room_for(context) || self.0.contains_key(context);
        let key = if has_entry { context } else { SHARED };
        self.0.insert(key.to_owned(), id.max(self.highest(context)));
    }

    fn release(&mut self, context: &str) {
        self.0.remove(context);
        if self.0.contains_key(SHARED) && self.has_room_for(context) {
            self.0.insert(context.to_owned(), 0);
        }
    }

    fn has_room_for(&self, context: &str) -> bool {
        self.0.len() < SCHEMA_CONTEXTS_MAX && context.len() <= CONFIG_NAME_LEN_MAX
    }

    /// Reserves `count` further IDs in every context, including those that are not known yet.
    pub(super) fn skip(&mut self, count: i32) {
        self.0.entry(SHARED.to_owned()).or_default();
        for highest in self.0.values_mut() {
            *highest = highest.saturating_add(count);
        }
    }

    pub(super) fn merge(&mut self, other: &ReservedSchemaIds) {
        let contexts: Vec<String> = self.0.keys().chain(other.0.keys()).cloned().collect();
        for context in contexts {
            self.raise(&context, other.highest(&context));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_within_limits(&self) -> bool {
        self.0.len() <= SCHEMA_CONTEXTS_MAX + 1
            && self.0.keys().all(|name| name.len() <= CONFIG_NAME_LEN_MAX)
    }
}

/// The context whose highest ID this setting of this topic is, if any.
pub fn context_of<'a>(topic: &str, setting: &'a str) -> Option<&'a str> {
    match setting.strip_prefix(SETTING)? {
        _ if topic != SCHEMAS_TOPIC => None,
        "" => Some(""),
        suffix => suffix.strip_prefix('.'),
    }
}

/// The commands that reserve the IDs up to these, by context. There are none for IDs that are reserved, or below feature level 5.
pub fn reserve(image: &Image, schemas: &Topic, highest: &BTreeMap<String, i32>) -> Vec<Command> {
    if image.feature_level < FeatureLevel::V5 {
        return Vec::new();
    }
    let ops: Vec<_> = highest
        .iter()
        .filter(|(context, id)| **id > image.schema_ids.highest(context))
        .map(|(context, id)| {
            (
                format!("{SETTING}.{context}"),
                ConfigOp::Set(id.to_string()),
            )
        })
        .collect();
    ops.chunks(CONFIG_EDIT_LEN_MAX)
        .map(|ops| Command::SetTopicConfig {
            id: schemas.id,
            edit: ConfigEdit::Incremental(ops.to_vec()),
        })
        .collect()
}

/// The commands that skip, in every context, the IDs that may have been issued since this metadata was backed up.
pub fn skip_commands(image: &Image) -> Vec<Command> {
    let Some(schemas) = image.topic(SCHEMAS_TOPIC) else {
        return Vec::new();
    };
    let mut skipped = ReservedSchemaIds::clone(&image.schema_ids);
    skipped.skip(SCHEMA_ID_GAP);
    reserve(image, schemas, &skipped.0)
}

/// Whether an edit releases reserved IDs.
pub(super) fn is_reset(topic: &Topic, edit: &ConfigEdit) -> bool {
    let resets = |(name, op): &(String, ConfigOp)| {
        *op == ConfigOp::Delete && context_of(&topic.name, name).is_some()
    };
    matches!(edit, ConfigEdit::Incremental(ops) if ops.iter().any(resets))
}

/// Returns the reserved IDs after an edit, and the part of the edit that concerns ordinary settings.
pub(super) fn split_edit(
    image: &Image,
    topic: &Topic,
    edit: &ConfigEdit,
) -> Result<(Arc<ReservedSchemaIds>, ConfigEdit), ConfigError> {
    let mut reserved = image.schema_ids.clone();
    let ops = match edit {
        ConfigEdit::Incremental(ops) if image.feature_level >= FeatureLevel::V5 => ops,
        ConfigEdit::Incremental(_) | ConfigEdit::Replace(_) => return Ok((reserved, edit.clone())),
    };
    let mut others = Vec::new();
    for (name, op) in ops {
        match (context_of(&topic.name, name), op) {
            (Some(context), ConfigOp::Set(value)) => {
                Arc::make_mut(&mut reserved).raise(context, parse_id(value)?);
            }
            (Some(context), ConfigOp::Delete) => {
                Arc::make_mut(&mut reserved).release(context);
            }
            _ => others.push((name.clone(), op.clone())),
        }
    }
    Ok((reserved, ConfigEdit::Incremental(others)))
}

fn parse_id(value: &str) -> Result<i32, ConfigError> {
    let id = value.trim().parse().ok().filter(|id| *id >= 0);
    id.ok_or_else(|| ConfigError::Invalid {
        name: SETTING.to_owned(),
        value: value.chars().take(CONFIG_NAME_LEN_MAX).collect(),
        reason: format!("Not a number from 0 to {}", i32::MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipping_covers_unknown_contexts_until_they_are_released() {
        let mut ids = ReservedSchemaIds::default();
        ids.raise("", 7);
        ids.skip(100);
        assert_eq!((ids.highest(""), ids.highest("new")), (107, 100));
        ids.release("");
        assert_eq!((ids.highest(""), ids.highest("new")), (0, 100));
    }
}
