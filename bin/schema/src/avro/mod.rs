//! Avro schemas, with the text and the compatibility rules of Avro's Java library, which Confluent's registry uses.

mod compatibility;
mod decimal;
mod decode;
mod encode;
mod field;
mod limits;
mod model;
mod normalize;
mod parse;
mod print;
#[cfg(test)]
mod tests;
mod validate;

use crate::exact::{json, number, path};
use crate::types::{Dependency, FieldKind, FieldType, ParsedSchema, Result, SchemaError, fail};
use model::Model;
use print::{Form, print};

/// An Avro schema together with the types that it references.
#[derive(Debug)]
pub struct AvroSchema {
    model: Model,
    canonical: String,
}

impl AvroSchema {
    /// Like `encode`, but a decimal may also be a string of its bytes, and floats round.
    pub fn encode_avro_json(&self, json: &str) -> Result<Vec<u8>> {
        encode::encode(&self.model, json, true)
    }
}

impl ParsedSchema for AvroSchema {
    fn parse(text: &str, dependencies: &[Dependency]) -> Result<Self> {
        let mut model = parse::parse(text, dependencies)?;
        let canonical = print(&model, Form::Canonical);
        if canonical != text {
            // The stored text defines each type at its first use, so it can be longer or deeper than the input.
            // It must load after a restart, and behave the same before.
            drop(model);
            model = parse::parse(&canonical, dependencies)
                .map_err(|error| SchemaError(format!("in the schema's canonical form: {error}")))?;
            if print(&model, Form::Canonical) != canonical {
                return fail(
                    "a name without a namespace is ambiguous; give every type and alias a namespace",
                );
            }
        }
        Ok(Self { model, canonical })
    }

    fn record_names(text: &str) -> Result<Vec<String>> {
        Ok(parse::record_name(text)?.into_iter().collect())
    }

    fn validate(&self) -> Result<()> {
        validate::validate(&self.model)
    }

    fn canonical(&self) -> String {
        self.canonical.clone()
    }

    fn normalized(&self) -> String {
        print(&self.model, Form::Normalized)
    }

    fn formatted(&self, format: &str) -> Option<String> {
        (format == "resolved").then(|| print(&self.model, Form::Resolved))
    }

    fn incompatibilities(&self, writer: &Self) -> Result<Vec<String>> {
        compatibility::differences(&self.model, &writer.model)
    }

    fn decode(&self, payload: &[u8]) -> Result<String> {
        decode::decode(&self.model, payload)
    }

    fn field_type(&self, name: &str, _message: Option<&str>) -> Result<FieldType> {
        Ok(field::describe(&self.model, name))
    }

    fn root_kind(&self) -> Result<Option<FieldKind>> {
        Ok(field::widest_kind(&self.model, self.model.root))
    }

    fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>> {
        if message.is_some() {
            return fail("a message name applies only to Protobuf, but this schema is Avro");
        }
        encode::encode(&self.model, json, false)
    }
}
