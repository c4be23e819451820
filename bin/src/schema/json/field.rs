//! Finds the types that a schema declares for a top-level property.

use super::budget::Budget;
use super::graph::Graph;
use super::shape::{Kind, Shape};
use super::text::Json;
use super::Result;
use crate::schema::types::FieldKind;
use std::collections::HashSet;

/// The shapes that `root` combines, at any depth.
fn leaves<'a>(root: Shape<'a>, budget: &mut Budget) -> Result<Vec<Shape<'a>>> {
    let (mut pending, mut seen, mut leaves) = (vec![root], HashSet::new(), Vec::new());
    while let Some(shape) = pending.pop() {
        if !shape.kind.is_combined() {
            leaves.push(shape);
        } else if seen.insert(shape.id()) {
            pending.extend(shape.members(budget)?);
        }
    }
    Ok(leaves)
}

pub(super) fn kind(graph: &Graph, name: &str) -> Result<FieldKind> {
    let (budget, mut shapes) = (&mut Budget::default(), Vec::new());
    for object in leaves(Shape::of(graph, &graph.nodes[0], budget)?, budget)? {
        if let Some(id) = object.node.named("properties", name) {
            shapes.extend(leaves(object.at(id, budget)?, budget)?);
        }
    }
    let mut values = Vec::new();
    for Shape { node, .. } in &shapes {
        let listed = node.get("enum").map_or(&[][..], Json::items);
        budget.spend(listed.len())?;
        values.extend(listed.iter().chain(node.get("const")));
    }
    let has = |kind| shapes.iter().any(|shape| shape.kind == kind);
    let is_nullable = has(Kind::Null) || values.iter().any(|value| matches!(value, Json::Null));
    let is_untyped = shapes
        .iter()
        .all(|shape| matches!(shape.kind, Kind::Anything | Kind::Not | Kind::Conditional));
    let symbols = Vec::from_iter(values.into_iter().filter_map(Json::as_str));
    Ok(match symbols[..] {
        [] if !is_untyped && !has(Kind::String) => FieldKind::Literal { is_nullable },
        [_, ..] if !symbols.contains(&"") => FieldKind::Symbol { is_nullable },
        _ => FieldKind::Text,
    })
}
