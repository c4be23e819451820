//! Avro, JSON Schema and Protobuf: parsing, canonical text, compatibility, and the conversion of records to and from JSON.

mod avro;
mod budget;
mod exact;
mod json;
pub mod localized;
mod protobuf;
mod tree;
pub mod types;

pub use exact::number::{Float, parse_float};

use avro::AvroSchema;
use json::JsonSchema;
use protobuf::ProtobufSchema;
use serde::{Deserialize, Serialize};
use types::{Dependency, ParsedSchema, SchemaError};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    #[default]
    Avro,
    Json,
    Protobuf,
}

impl Format {
    pub const ALL: [Format; 3] = [Format::Json, Format::Protobuf, Format::Avro];

    pub fn name(self) -> &'static str {
        ["AVRO", "JSON", "PROTOBUF"][self as usize]
    }

    pub fn is_avro(&self) -> bool {
        *self == Format::Avro
    }

    pub fn parse(self, text: &str, dependencies: &[Dependency]) -> Result<Schema, SchemaError> {
        Ok(Schema(match self {
            Format::Avro => Parsed::Avro(Box::new(AvroSchema::parse(text, dependencies)?)),
            Format::Json => Parsed::Json(Box::new(JsonSchema::parse(text, dependencies)?)),
            Format::Protobuf => {
                Parsed::Protobuf(Box::new(ProtobufSchema::parse(text, dependencies)?))
            }
        }))
    }

    pub fn record_names(self, text: &str) -> Result<Vec<String>, SchemaError> {
        match self {
            Format::Avro => AvroSchema::record_names(text),
            Format::Json => JsonSchema::record_names(text),
            Format::Protobuf => ProtobufSchema::record_names(text),
        }
    }
}

enum Parsed {
    Avro(Box<AvroSchema>),
    Json(Box<JsonSchema>),
    Protobuf(Box<ProtobufSchema>),
}

/// A schema of any format. Dereferences to its [`ParsedSchema`].
pub struct Schema(Parsed);

impl std::ops::Deref for Schema {
    type Target = dyn ParsedSchema;

    fn deref(&self) -> &Self::Target {
        match &self.0 {
            Parsed::Avro(schema) => &**schema,
            Parsed::Json(schema) => &**schema,
            Parsed::Protobuf(schema) => &**schema,
        }
    }
}

impl Schema {
    /// Like `encode`, but an Avro decimal may also be a string of its bytes and floats round, as in Avro's JSON encoding.
    pub fn encode_avro_json(
        &self,
        json: &str,
        message: Option<&str>,
    ) -> Result<Vec<u8>, SchemaError> {
        match (&self.0, message) {
            (Parsed::Avro(schema), None) => schema.encode_avro_json(json),
            _ => self.encode(json, message),
        }
    }

    /// Whether the message indexes of a Protobuf record select the same message in both schemas.
    pub fn has_message_indexes_of(&self, other: &Schema) -> bool {
        match (&self.0, &other.0) {
            (Parsed::Protobuf(own), Parsed::Protobuf(other)) => own.has_message_indexes_of(other),
            _ => true,
        }
    }

    /// `is_lenient` applies only to JSON Schema.
    pub fn incompatibilities(
        &self,
        writer: &Schema,
        is_lenient: bool,
    ) -> Result<Vec<String>, SchemaError> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.incompatibilities(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) if is_lenient => {
                reader.lenient_incompatibilities(writer)
            }
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.incompatibilities(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => {
                reader.incompatibilities(writer)
            }
            _ => Ok(vec![
                "the reader and the writer have a different schemaType".to_owned(),
            ]),
        }
    }
}

#[cfg(test)]
fn with_stack(bytes: usize, test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(bytes).spawn(test);
    thread.unwrap().join().unwrap();
}
