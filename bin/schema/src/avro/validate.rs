//! The checks of a new schema: strict names, and defaults that fit their types.
//!
//! `apache-avro` parses an outline of each named type, never the user's text. It copies a type for every alias and
//! enclosing record, resolves defaults without a bound on the work, and logs odd unions and logical types. It also
//! rejects aliases, defaults and forward references that Java accepts.

use std::collections::HashMap;

use serde_json::json;

use super::json::Json;
use super::limits::Budget;
use super::model::{Field, Kind, Model, Type, TypeId};
use super::{fail, number, Result};
use crate::types::NESTING_MAX;

/// Bounds the crate's memory, which is about a kilobyte for each field.
const FIELDS_PER_OUTLINE: usize = 256;

pub(super) fn validate(model: &Model) -> Result<()> {
    let mut defaults = Defaults {
        model,
        budget: Budget::steps("checking the defaults"),
    };
    for node in &model.types {
        match &node.kind {
            Kind::Fixed(size) => parse_outline(node, "size", &size.to_string())?,
            Kind::Enum(enumeration) => {
                parse_outline(node, "symbols", &json!(enumeration.symbols).to_string())?
            }
            Kind::Record(record) if record.fields.is_empty() => {
                parse_outline(node, "fields", "[]")?
            }
            Kind::Record(record) => {
                for fields in record.fields.chunks(FIELDS_PER_OUTLINE) {
                    let outlines: Vec<_> = fields
                        .iter()
                        .map(|field| field_outline(model, field))
                        .collect();
                    parse_outline(node, "fields", &format!("[{}]", outlines.join(",")))?;
                }
                record
                    .fields
                    .iter()
                    .try_for_each(|field| defaults.check(node, field))?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn parse_outline(node: &Type, key: &str, value: &str) -> Result<()> {
    let (keyword, name) = (node.kind.keyword(), json!(node.label()));
    let text = format!(r#"{{"type":"{keyword}","name":{name},"{key}":{value}}}"#);
    match apache_avro::Schema::parse_str(&text) {
        Ok(_) => Ok(()),
        Err(error) => fail(format!("in the {keyword} {name}: {error}; names consist of A-Z, a-z, 0-9 and _, and do not start with a digit")),
    }
}

fn field_outline(model: &Model, field: &Field) -> String {
    format!(
        r#"{{"name":{},"type":{}}}"#,
        json!(field.name),
        outline(model, field.id)
    )
}

/// The type without properties, and without the named types within it, which have their own outlines.
fn outline(model: &Model, id: TypeId) -> String {
    const OMITTED: &str = r#""null""#;
    match &model[id].kind {
        Kind::Record(_) | Kind::Enum(_) | Kind::Fixed(_) => OMITTED.into(),
        Kind::Array(id) => format!(r#"{{"type":"array","items":{}}}"#, outline(model, *id)),
        Kind::Map(id) => format!(r#"{{"type":"map","values":{}}}"#, outline(model, *id)),
        Kind::Union(union) => {
            let unnamed = union
                .branches
                .iter()
                .filter(|id| model[**id].name.is_none());
            let mut branches: Vec<_> = unnamed.map(|id| outline(model, *id)).collect();
            if branches.len() < 2 {
                return branches.pop().unwrap_or_else(|| OMITTED.into());
            }
            format!("[{}]", branches.join(","))
        }
        primitive => format!("\"{}\"", primitive.keyword()),
    }
}

struct Defaults<'a> {
    model: &'a Model,
    budget: Budget,
}

impl Defaults<'_> {
    fn check(&mut self, record: &Type, field: &Field) -> Result<()> {
        let Some(default) = &field.default else {
            return Ok(());
        };
        let reason = match self.fits(field.id, default, 0) {
            Ok(true) => return Ok(()),
            Ok(false) => format!(
                "{} does not fit {}",
                default.describe(),
                self.model[field.id].describe(self.model)
            ),
            Err(error) => error.0,
        };
        fail(format!(
            "invalid default for the field {}.{}: {reason}",
            record.label(),
            field.name
        ))
    }

    /// Java's rule: any branch of a union will do, and any string for an enum or a fixed type.
    fn fits(&mut self, id: TypeId, value: &Json, depth: usize) -> Result<bool> {
        self.budget.spend(1)?;
        if depth > NESTING_MAX {
            return fail(format!("nesting exceeds the limit of {NESTING_MAX} levels"));
        }
        Ok(match (&self.model[id].kind, value) {
            (Kind::Null, Json::Null)
            | (Kind::Boolean, Json::Bool(_))
            | (Kind::Float | Kind::Double, Json::Number(_))
            | (Kind::String | Kind::Bytes | Kind::Enum(_) | Kind::Fixed(_), Json::String(_)) => {
                true
            }
            (Kind::Float | Kind::Double, Json::String(text)) => number::is_non_finite_name(text),
            (Kind::Int, Json::Number(text)) => text.parse::<i32>().is_ok(),
            (Kind::Long, Json::Number(text)) => text.parse::<i64>().is_ok(),
            (Kind::Array(id), Json::Array(items)) => self.all_fit(*id, items.iter(), depth)?,
            (Kind::Map(id), Json::Object(members)) => {
                self.all_fit(*id, members.iter().map(|member| &member.1), depth)?
            }
            (Kind::Union(union), _) => {
                for branch in &union.branches {
                    if self.fits(*branch, value, depth)? {
                        return Ok(true);
                    }
                }
                false
            }
            (Kind::Record(record), Json::Object(members)) => {
                let mut given = HashMap::with_capacity(members.len());
                for (key, value) in members {
                    self.budget.spend_on(key)?;
                    given.insert(&**key, value);
                }
                for field in &record.fields {
                    self.budget.spend_on(&field.name)?;
                    match given.get(&*field.name).copied().or(field.default.as_ref()) {
                        Some(value) if self.fits(field.id, value, depth + 1)? => {}
                        _ => return Ok(false),
                    }
                }
                true
            }
            _ => false,
        })
    }

    fn all_fit<'v>(
        &mut self,
        id: TypeId,
        values: impl Iterator<Item = &'v Json>,
        depth: usize,
    ) -> Result<bool> {
        for value in values {
            if !self.fits(id, value, depth + 1)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
