//! The drafts, their built-in meta-schemas, and the validation of a schema against them.

use std::collections::{BTreeMap, HashSet};
use std::sync::LazyLock;

use jsonschema::{Draft, Registry};
use serde_json::{json, Value};

use super::budget::Budget;
use super::graph::{Graph, Node, TYPES};
use super::text::{compact, Json, Parser};
use super::{pattern, shape, Result, SchemaError};

/// Each draft's base URI and its documents.
const DRAFTS: [(Draft, &str, &str); 5] = [
    (Draft::Draft4, "http://json-schema.org/draft-04/", "schema"),
    (Draft::Draft6, "http://json-schema.org/draft-06/", "schema"),
    (Draft::Draft7, "http://json-schema.org/draft-07/", "schema"),
    (
        Draft::Draft201909,
        "https://json-schema.org/draft/2019-09/",
        "schema meta/core meta/applicator meta/validation meta/meta-data meta/format meta/content",
    ),
    (
        Draft::Draft202012,
        "https://json-schema.org/draft/2020-12/",
        "schema meta/core meta/applicator meta/validation meta/meta-data meta/format-annotation \
         meta/format-assertion meta/content meta/unevaluated",
    ),
];

/// The path of a URI at json-schema.org, however it is spelled.
fn official_path(uri: &str) -> Option<&str> {
    let rest = uri
        .strip_prefix("http://")
        .or(uri.strip_prefix("https://"))?;
    match rest.strip_prefix("json-schema.org/")?.trim_end_matches('#') {
        "schema" => Some("draft-04/schema"),
        path => Some(path),
    }
}

pub(super) fn declared_draft(schema: &Json) -> Option<Draft> {
    let path = official_path(schema.text("$schema")?)?.strip_suffix("schema")?;
    DRAFTS
        .iter()
        .find(|(_, base, _)| official_path(base) == Some(path))
        .map(|entry| entry.0)
}

pub(super) fn built_in(uri: &str) -> Result<Option<&'static Json>> {
    static DOCUMENTS: LazyLock<Result<Vec<(String, Json)>>> = LazyLock::new(load);
    let Some(path) = official_path(uri) else {
        return Ok(None);
    };
    let documents = DOCUMENTS.as_ref().map_err(Clone::clone)?;
    Ok(documents
        .iter()
        .find(|(uri, _)| official_path(uri) == Some(path))
        .map(|entry| &entry.1))
}

fn load() -> Result<Vec<(String, Json)>> {
    let failed = |error| SchemaError(format!("cannot load the built-in meta-schemas: {error}"));
    let mut documents = Vec::new();
    for (draft, base, names) in DRAFTS {
        // A registry has no retriever by default, and includes the bundled documents that are referenced.
        let seed = json!({ "$ref": format!("{base}schema") });
        let registry = Registry::new()
            .draft(draft)
            .add("urn:seed", seed)
            .and_then(|builder| builder.prepare())
            .map_err(failed)?;
        let resolver = registry.resolver(jsonschema::uri::from_str("urn:seed").map_err(failed)?);
        for name in names.split(' ') {
            let uri = format!("{base}{name}");
            let text = resolver
                .lookup(&uri)
                .map_err(failed)?
                .contents()
                .to_string();
            documents.push((uri, Parser::default().parse(&compact(&text)?)?));
        }
    }
    Ok(documents)
}

pub(super) fn validate(graph: &Graph) -> Result<()> {
    let mut budget = Budget::default();
    let mut checked = HashSet::new();
    for node in &graph.nodes {
        let invalid = |reason: String| {
            SchemaError(format!("invalid schema at {}: {reason}", graph.path(node)))
        };
        if !node.json.is_schema() {
            return Err(invalid(format!(
                "expected an object or a boolean, found {}",
                node.json.excerpt()
            )));
        }
        shape::Shape::of(graph, node, &mut budget).map_err(|error| invalid(error.0))?;
        for (keyword, value) in node
            .keywords()
            .filter(|(keyword, value)| !is_tolerated(node, keyword, value))
        {
            let outline = outline(value, 2);
            if checked.insert((node.scope.draft, keyword, outline.to_string())) {
                budget.spend(200)?;
                if !is_valid(node.scope.draft, &json!({ keyword: outline })) {
                    return Err(invalid(format!(
                        "{} is not a valid value for `{keyword}`",
                        value.excerpt()
                    )));
                }
            }
        }
        for keyword in ["dependencies", "dependentRequired"] {
            for member in node.get(keyword).into_iter().flat_map(Json::members) {
                let is_list = matches!(&member.value, Json::Array(names) if names.iter().all(|name| name.as_str().is_some()));
                if !is_list && node.named(keyword, &member.name).is_none() {
                    return Err(invalid(format!(
                        "{} in `{keyword}` is not a list of names",
                        member.value.excerpt()
                    )));
                }
            }
        }
        let names = node
            .children("patternProperties")
            .iter()
            .map(|child| &*child.0);
        for source in names.chain(node.get("pattern").and_then(Json::as_str)) {
            pattern::check_syntax(source).map_err(|error| invalid(error.0))?;
        }
    }
    Ok(())
}

fn is_valid(draft: Draft, schema: &Value) -> bool {
    match draft {
        Draft::Draft202012 => jsonschema::draft202012::meta::is_valid(schema),
        Draft::Draft201909 => jsonschema::draft201909::meta::is_valid(schema),
        Draft::Draft7 => jsonschema::draft7::meta::is_valid(schema),
        // Generators declare draft 4 and still write `required: []` or boolean subschemas.
        _ => jsonschema::draft6::meta::is_valid(schema),
    }
}

/// Departures from the meta-schemas that generators produce and that do no harm.
fn is_tolerated(node: &Node, keyword: &str, value: &Json) -> bool {
    match (keyword, value) {
        ("definitions" | "$recursiveAnchor", _) => true,
        ("required" | "exclusiveMinimum" | "exclusiveMaximum", Json::Bool(_)) => !node.is_modern(),
        ("enum" | "items" | "prefixItems" | "allOf" | "anyOf" | "oneOf", Json::Array(items)) => {
            items.is_empty()
        }
        (_, Json::String(_)) => keyword.starts_with('$') && keyword != "$defs",
        _ => false,
    }
}

/// A small stand-in for a keyword's value, with only the distinctions that the meta-schemas make. Duplicates are
/// dropped, and subschemas are emptied because they are checked as nodes of their own.
fn outline(value: &Json, depth: usize) -> Value {
    match value {
        Json::Null => Value::Null,
        Json::Bool(_) => json!(true),
        Json::Number(number) if number.is_integer() => json!(number.sign() as i8),
        Json::Number(number) => json!(f64::from(number.sign() as i8) / 2.0),
        Json::String(text) => json!(TYPES.iter().find(|name| **name == &**text).unwrap_or(&"")),
        Json::Object(_) => json!({}),
        Json::Array(_) if depth == 1 => json!([]),
        Json::Array(items) => {
            let mut distinct = BTreeMap::new();
            for item in items.iter().map(|item| outline(item, depth - 1)) {
                distinct.insert(item.to_string(), item);
            }
            distinct.into_values().collect()
        }
    }
}
