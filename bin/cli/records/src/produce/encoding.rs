//! Encodes the JSON keys and values of `millrace produce` with schemas of the registry.

use super::cells::Cells;
use super::numbers::Numbers;
use super::{Args, Entry, InputFormat};
use crate::schemas::Registry;
use bytes::Bytes;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::failure::Failure;
use millrace_records::schema_tags::RecordPart;
use millrace_registry::codec::{Codec, Notation};

const HEADING: &str = "Schemas";

#[derive(clap::Args, Clone)]
pub struct SchemaOptions {
    /// Encode JSON values with a registered schema: latest (of TOPIC-value), an ID, SUBJECT[:VERSION], or its file
    #[arg(long, value_name = "SCHEMA", num_args = 0..=1, default_missing_value = "latest", help_heading = HEADING)]
    schema: Option<String>,
    /// The same for keys, where latest is that of TOPIC-key
    #[arg(long, value_name = "SCHEMA", num_args = 0..=1, default_missing_value = "latest", help_heading = HEADING)]
    key_schema: Option<String>,
    /// The Protobuf message of the values [default: the first of the schema]
    #[arg(long, value_name = "NAME", requires = "schema", help_heading = HEADING)]
    message: Option<String>,
    #[arg(skip)]
    codecs: [Option<Codec>; 2],
}

impl SchemaOptions {
    pub fn is_given(&self) -> bool {
        self.schema.is_some() || self.key_schema.is_some()
    }

    pub fn encodes_values(&self) -> bool {
        self.schema.is_some()
    }

    pub fn load(&mut self, bootstrap: &Bootstrap, topic: &str) -> Result<(), Failure> {
        let mut registry = Registry::load(bootstrap)?;
        for (part, selector) in RecordPart::ALL
            .into_iter()
            .zip([&self.key_schema, &self.schema])
        {
            self.codecs[part as usize] = selector
                .as_ref()
                .map(|selector| registry.codec(topic, part, selector))
                .transpose()?;
        }
        Ok(())
    }
}

fn advice(args: &Args) -> &'static str {
    match args.format() {
        InputFormat::Lines | InputFormat::Raw => {
            "Correct the value. For indented JSON, an array or several values in a file, add --format json."
        }
        InputFormat::Json => {
            "Correct the value. If the schema has a field named `value`, add --value-field . to encode entire objects."
        }
        InputFormat::Csv => {
            "Correct the cell, or name its column after a field of the schema. If a field is named `value`, add --value-field . to encode entire rows."
        }
    }
}

/// Applies `--key` and `--null`, and then the schemas.
pub(super) fn encode(args: &Args, mut entry: Entry, numbers: &Numbers) -> Result<Entry, Failure> {
    let null = args.null.as_ref().map(String::as_bytes);
    entry.key = args.key.clone().map(Into::into).or(entry.key);
    entry.value = entry.value.filter(|value| null != Some(value));
    let is_csv = args.format() == InputFormat::Csv;
    let failure = |part, error| Failure::new(format!("the {part} {error}"));
    let cells = |codec| Cells {
        codec,
        time: &args.time,
        numbers,
    };
    let typed =
        |codec, text: &mut Bytes, notation: Notation| match (is_csv, notation == Notation::Text) {
            (true, true) => cells(codec).typed_cell(text),
            (false, false) => Ok(notation),
            // A selected JSON string, or the cell of a row that describes a record.
            _ => Ok(cells(codec).typed_number(text)?.unwrap_or(notation)),
        };
    if let (Some(codec), Some(key)) = (
        &args.schemas.codecs[RecordPart::Key as usize],
        &mut entry.key,
    ) {
        let mut notation = entry.key_notation.unwrap_or(Notation::Untyped);
        if args.key.is_none() {
            notation = typed(codec, key, notation)?;
        }
        *key = codec
            .encode(key, notation, None)
            .map_err(|error| failure("key", error))?;
    }
    if let (Some(codec), Some(value)) = (
        &args.schemas.codecs[RecordPart::Value as usize],
        &mut entry.value,
    ) {
        let message = args.schemas.message.as_deref();
        let mut notation = entry.value_notation.unwrap_or(Notation::Json);
        if entry.is_csv_row {
            *value = cells(codec).typed_row(value, message)?.into();
        } else {
            notation = typed(codec, value, notation)?;
        }
        *value = codec
            .encode(value, notation, message)
            .map_err(|error| failure("value", error).with_advice(advice(args)))?;
    }
    Ok(entry)
}
