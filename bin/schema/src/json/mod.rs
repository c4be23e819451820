//! JSON Schema, drafts 4 to 2020-12.
//!
//! `record` validates records, and keywords against the meta-schemas, within a `Budget`. The `jsonschema` crate has no
//! such limit, and size limits cannot replace one: in 0.67, its time doubles with each 90-byte definition that refers
//! twice to the next under `anyOf`, beside `unevaluatedProperties`.

mod compare;
mod content;
mod difference;
mod field;
mod graph;
mod limits;
mod meta;
mod nfa;
mod number;
mod pattern;
mod record;
mod resolve;
mod shape;
#[cfg(test)]
mod tests;
mod text;

use std::sync::OnceLock;

use crate::budget::Budget;
use crate::tree::excerpt;
use crate::types::{
    CLOSURE_BYTES_MAX, DECODED_BYTES_MAX, Dependency, FieldKind, FieldType, ParsedSchema,
    REFERENCES_MAX, Result, SchemaError, TEXT_BYTES_MAX, fail,
};
use difference::Policy;
use graph::Graph;
use limits::within;
use text::{Json, Style};

/// A JSON Schema with the schemas that it references.
pub struct JsonSchema {
    root: Json,
    dependencies: Vec<(String, Json)>,
    /// Built on first use, so that a stored schema with a remote `$ref` can still be served.
    graph: OnceLock<Result<Graph>>,
}

impl JsonSchema {
    /// Like `incompatibilities`, for `compatibilityPolicy=LENIENT`: optional properties may be added and removed in
    /// both open and closed content models.
    pub fn lenient_incompatibilities(&self, writer: &Self) -> Result<Vec<String>> {
        compare::incompatibilities(writer.graph()?, self.graph()?, Policy::Lenient)
    }

    fn graph(&self) -> Result<&Graph> {
        let graph = self
            .graph
            .get_or_init(|| Graph::build(&self.root, &self.dependencies));
        graph.as_ref().map_err(Clone::clone)
    }
}

fn parse_document(values: &mut Budget, text: &str) -> Result<Json> {
    within(text.len(), TEXT_BYTES_MAX, "bytes in a schema")?;
    let json = text::parse(&text::compact(text)?, values)?;
    if !json.is_schema() {
        return fail("a JSON Schema must be an object or a boolean");
    }
    Ok(json)
}

impl ParsedSchema for JsonSchema {
    fn parse(text: &str, dependencies: &[Dependency]) -> Result<Self> {
        within(dependencies.len(), REFERENCES_MAX, "references")?;
        let bytes: usize = dependencies.iter().map(|each| each.text.len()).sum();
        let mut values = limits::values();
        let root = parse_document(&mut values, text)?;
        // The canonical text must parse again, and can be longer: `1e1` becomes `1E+1`.
        let canonical_bytes = root.print(Style::Canonical).len();
        within(canonical_bytes, TEXT_BYTES_MAX, "bytes in a schema")?;
        within(
            bytes + canonical_bytes,
            CLOSURE_BYTES_MAX,
            "bytes in a schema and its references",
        )?;
        let mut parsed = Vec::new();
        for Dependency { name, text } in dependencies {
            let json = parse_document(&mut values, text)
                .map_err(|error| SchemaError(format!("reference `{}`: {error}", excerpt(name))))?;
            parsed.push((name.clone(), json));
        }
        Ok(Self {
            root,
            dependencies: parsed,
            graph: OnceLock::new(),
        })
    }

    fn record_names(text: &str) -> Result<Vec<String>> {
        let root = parse_document(&mut limits::values(), text)?;
        Ok(root.text("title").map(String::from).into_iter().collect())
    }

    fn validate(&self) -> Result<()> {
        meta::validate(self.graph()?)
    }

    fn canonical(&self) -> String {
        self.root.print(Style::Canonical)
    }

    fn normalized(&self) -> String {
        self.root.print(Style::Sorted)
    }

    fn formatted(&self, _format: &str) -> Option<String> {
        None
    }

    fn incompatibilities(&self, writer: &Self) -> Result<Vec<String>> {
        compare::incompatibilities(writer.graph()?, self.graph()?, Policy::Strict)
    }

    fn decode(&self, payload: &[u8]) -> Result<String> {
        within(payload.len(), DECODED_BYTES_MAX, "bytes in a record")?;
        let json = std::str::from_utf8(payload)
            .map_err(|error| SchemaError(format!("the record is not UTF-8: {error}")))?;
        text::compact(json)
    }

    fn field_type(&self, name: &str, _message: Option<&str>) -> Result<FieldType> {
        field::describe(self.graph()?, name)
    }

    fn root_kind(&self) -> Result<Option<FieldKind>> {
        field::root_kind(self.graph()?)
    }

    fn encode(&self, json: &str, _message: Option<&str>) -> Result<Vec<u8>> {
        let compact = self.decode(json.as_bytes())?;
        record::validate(
            self.graph()?,
            &text::parse(&compact, &mut limits::values())?,
        )?;
        Ok(compact.into_bytes())
    }
}
