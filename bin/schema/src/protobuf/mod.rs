//! Protobuf schemas, given as .proto source or as a `FileDescriptorProto` in base64.
//!
//! `source` parses the text, `link` resolves its imports and names, and `print` writes the canonical text.

mod builtin;
mod compatibility;
mod descriptor;
mod fields;
mod from_json;
mod layout;
mod lexer;
mod limits;
mod link;
mod options;
mod print;
mod record;
mod scalar;
mod source;
mod symbols;
#[cfg(test)]
mod tests;
mod to_json;
mod well_known;
mod wire;

use prost_reflect::DescriptorPool;

use self::limits::check_limit;
use self::link::Linked;
use self::print::{Style, print};
use crate::budget::Budget;
use crate::types::{
    CLOSURE_BYTES_MAX, Dependency, FieldKind, FieldType, ParsedSchema, REFERENCES_MAX, Result,
    SchemaError, fail,
};

/// A proto2 or proto3 file with its imports.
pub struct ProtobufSchema {
    canonical: String,
    without_extensions: String,
    linked: Linked,
    /// The budget after the imports alone.
    import_tokens: Budget,
}

impl ProtobufSchema {
    fn from_source(text: &str, dependencies: &[Dependency]) -> Result<Self> {
        let mut tokens = limits::tokens();
        let file = source::parse(text, &mut tokens)?;
        let own_tokens = tokens.clone();
        let canonical = print(&file, Style::Canonical);
        let without_extensions = print(&file, Style::IgnoreExtensions);
        // Errors of the linker come first, as they have positions.
        let linked = link::link(file, dependencies, &mut tokens)?;
        Ok(Self {
            canonical: canonical?,
            without_extensions: without_extensions?,
            linked,
            import_tokens: tokens.since(&own_tokens),
        })
    }

    /// The definitions of options: only the standard ones, if the schema has no usable pool.
    fn option_pool(&self) -> DescriptorPool {
        match (&self.linked.pool, &self.linked.redefined) {
            (Ok(pool), None) => pool.clone(),
            _ => DescriptorPool::global(),
        }
    }

    pub fn has_message_indexes_of(&self, other: &Self) -> bool {
        record::message_indexes(&self.linked) == record::message_indexes(&other.linked)
    }

    fn normalize(&self) -> Result<String> {
        descriptor::normalize(&self.linked.file, &self.option_pool())
    }
}

impl ParsedSchema for ProtobufSchema {
    fn parse(text: &str, dependencies: &[Dependency]) -> Result<Self> {
        check_limit(dependencies.len(), REFERENCES_MAX, "references")?;
        let bytes = dependencies
            .iter()
            .fold(text.len(), |sum, d| sum + d.text.len());
        check_limit(
            bytes,
            CLOSURE_BYTES_MAX,
            "bytes in a schema and its references",
        )?;
        if !descriptor::is_descriptor(text) {
            return Self::from_source(text, dependencies);
        }
        // Custom options can be read only once their definitions are linked.
        let bare = descriptor::to_source(text, &DescriptorPool::global())?;
        let schema = Self::from_source(&bare, dependencies)?;
        let complete = descriptor::to_source(text, &schema.option_pool())?;
        if complete == bare {
            return Ok(schema);
        }
        drop(schema);
        Self::from_source(&complete, dependencies)
    }

    fn record_names(text: &str) -> Result<Vec<String>> {
        if descriptor::is_descriptor(text) {
            return source::message_names(&descriptor::to_source(text, &DescriptorPool::global())?);
        }
        source::message_names(text)
    }

    fn validate(&self) -> Result<()> {
        if let Some(error) = self
            .linked
            .missing_import
            .as_ref()
            .or(self.linked.pool.as_ref().err())
        {
            return Err(error.clone());
        }
        if self.canonical.is_empty() {
            return fail("the schema is empty");
        }
        // The stored text can be longer than the input, and must load again.
        for text in [&self.canonical, &self.normalize()?] {
            source::parse(text, &mut self.import_tokens.clone())
                .map_err(|error| invalid(format!("in the formatted schema: {error}")))?;
        }
        Ok(())
    }

    fn canonical(&self) -> String {
        self.canonical.clone()
    }

    fn normalized(&self) -> String {
        // `validate` reports this error. A schema from another registry keeps its text.
        self.normalize().unwrap_or_else(|_| self.canonical())
    }

    fn formatted(&self, format: &str) -> Option<String> {
        match format {
            // Fails only where `normalize` does.
            "serialized" => descriptor::serialize(&self.linked.file, &self.option_pool()).ok(),
            "ignore_extensions" => Some(self.without_extensions.clone()),
            _ => None,
        }
    }

    fn incompatibilities(&self, writer: &Self) -> Result<Vec<String>> {
        compatibility::compare(&self.linked, &writer.linked)
    }

    fn decode(&self, payload: &[u8]) -> Result<String> {
        record::decode(&self.linked, payload)
    }

    fn field_type(&self, name: &str, message: Option<&str>) -> Result<FieldType> {
        record::field_type(&self.linked, name, message)
    }

    fn root_kind(&self) -> Result<Option<FieldKind>> {
        Ok(None)
    }

    fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>> {
        record::encode(&self.linked, json, message)
    }
}

fn invalid(error: impl std::fmt::Display) -> SchemaError {
    SchemaError(error.to_string())
}

fn qualify(scope: &str, name: &str) -> String {
    match scope {
        "" => name.to_owned(),
        _ => [scope, name].join("."),
    }
}
