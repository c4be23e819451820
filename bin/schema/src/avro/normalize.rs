//! Removes differences of spelling from properties and defaults, as Confluent's `normalize` does.

use std::sync::Arc;

use super::json::{Json, Object};
use super::model::{Field, Kind, Model, Type, TypeId};
use super::number;
use crate::tree::write::java_order;

/// Sorted by key, except that a valid logical type comes first.
pub(super) fn type_properties(model: &Model, node: &Type) -> Object {
    let leading: &[&str] = match node.declared_decimal() {
        Some(decimal) if decimal.scale == 0 => &["logicalType", "precision"],
        Some(_) => &["logicalType", "precision", "scale"],
        None if has_plain_logical_type(node) => &["logicalType"],
        None => &[],
    };
    let mut sorted = sorted_entries(model, &node.properties, |_| None);
    sorted.sort_by_key(|(key, _)| !leading.contains(&&**key));
    sorted.into_iter().collect()
}

fn has_plain_logical_type(node: &Type) -> bool {
    let Some(name) = node.logical_type() else {
        return false;
    };
    match node.kind {
        Kind::Int => matches!(name, "date" | "time-millis"),
        Kind::Long => {
            name == "time-micros"
                || matches!(
                    name.strip_prefix("local-").unwrap_or(name),
                    "timestamp-millis" | "timestamp-micros" | "timestamp-nanos"
                )
        }
        Kind::String | Kind::Fixed(16) => name == "uuid",
        Kind::Fixed(12) => name == "duration",
        Kind::Bytes => name == "big-decimal",
        _ => false,
    }
}

pub(super) fn properties(model: &Model, members: &Object) -> Object {
    Object::from_iter(sorted_entries(model, members, |_| None))
}

pub(super) fn default(model: &Model, field: &Field) -> Option<Json> {
    field
        .default
        .as_ref()
        .map(|json| value(model, Some(field.id), json))
}

fn sorted_entries(
    model: &Model,
    members: &Object,
    type_of: impl Fn(&str) -> Option<TypeId>,
) -> Vec<(Arc<str>, Json)> {
    let mut sorted: Vec<_> = members
        .entries()
        .map(|(key, json)| (key.clone(), value(model, type_of(key), json)))
        .collect();
    sorted.sort_by(|left, right| java_order(&left.0, &right.0));
    sorted
}

/// Confluent drops a default that does not fit a union's first branch. That changes the schema, so it is kept here.
fn value(model: &Model, id: Option<TypeId>, json: &Json) -> Json {
    let array =
        |items: &[Json], id| Json::Array(items.iter().map(|item| value(model, id, item)).collect());
    match (id.map(|id| &model[id].kind), json) {
        (Some(Kind::Union(union)), _) => value(model, union.branches.first().copied(), json),
        (Some(kind), Json::Number(text)) => match (kind, text.parse::<f64>()) {
            (Kind::Float, Ok(wide)) if (wide as f32).is_finite() => number::java(wide as f32),
            (Kind::Double, Ok(wide)) if wide.is_finite() => number::java(wide),
            _ => json.clone(),
        },
        (Some(Kind::Array(id)), Json::Array(items)) => array(items, Some(*id)),
        (_, Json::Array(items)) => array(items, None),
        (kind, Json::Object(members)) => {
            let sorted = sorted_entries(model, members, |key| match kind {
                Some(Kind::Map(id)) => Some(*id),
                Some(Kind::Record(record)) => record.field(key).map(|field| field.id),
                _ => None,
            });
            Json::Object(Object::from_iter(sorted).into())
        }
        _ => json.clone(),
    }
}

/// Whether two definitions differ only in spelling, docs and aliases. Named types within them are not followed.
pub(super) fn is_same_definition(model: &Model, left: &Type, right: &Type) -> bool {
    let same_type = |(a, b): (&TypeId, &TypeId)| {
        let (left, right) = (&model[*a], &model[*b]);
        a == b
            || (left.name.is_none()
                && right.name.is_none()
                && is_same_definition(model, left, right))
    };
    let same_field = |(a, b): (&Field, &Field)| {
        a.name == b.name
            && a.order == b.order
            && same_type((&a.id, &b.id))
            && default(model, a) == default(model, b)
            && properties(model, &a.properties) == properties(model, &b.properties)
    };
    let same_kind = match (&left.kind, &right.kind) {
        (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => same_type((a, b)),
        (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
        (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
        (Kind::Union(a), Kind::Union(b)) => {
            a.branches.len() == b.branches.len()
                && a.branches.iter().zip(&b.branches).all(same_type)
        }
        (Kind::Record(a), Kind::Record(b)) => {
            a.fields.len() == b.fields.len() && a.fields.iter().zip(&b.fields).all(same_field)
        }
        (a, b) => a.keyword() == b.keyword(),
    };
    same_kind && properties(model, &left.properties) == properties(model, &right.properties)
}
