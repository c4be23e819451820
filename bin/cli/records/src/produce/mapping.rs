//! Turns JSON values and CSV rows into records.
//!
//! A row is either an envelope, which describes a record as `consume --format json` does, or plain data, which becomes the record's
//! value. The first row decides for the entire input.

use super::Entry;
use super::csv_input::LAYOUT;
use super::json_input::{Fields, elements, fields};
use super::timestamp::TimeOptions;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use millrace_common::failure::Failure;
use millrace_plumbing::text::visible;
use millrace_registry::codec::Notation;
use millrace_wire::record::Header;

pub const HEADING: &str = "JSON and CSV input";
const ENVELOPE_FIELDS: [&str; 9] = [
    "key",
    "key_base64",
    "value",
    "value_base64",
    "headers",
    "timestamp",
    "partition",
    "offset",
    "topic",
];
/// Where a record was. A row with all of these is from an export, and in any other row `topic` and `offset` may be data.
const EXPORT_FIELDS: [&str; 4] = ["topic", "partition", "offset", "timestamp"];
const NAMES_SHOWN_MAX: usize = 20;

#[derive(clap::Args, Clone, Default, PartialEq)]
pub struct FieldOptions {
    /// Field or column with the key; a.b selects a nested field
    #[arg(long, value_name = "NAME", conflicts_with = "key", help_heading = HEADING)]
    key_field: Option<String>,
    /// Field or column with the value, or . for the entire row as JSON [default: .]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    value_field: Option<String>,
    /// Field or column to add as a header of the same name (repeatable)
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    header_field: Vec<String>,
    /// Field or column with the timestamp: RFC 3339, a date, or milliseconds since 1970
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    timestamp_field: Option<String>,
}

pub struct Mapping<'a> {
    options: &'a FieldOptions,
    time: &'a TimeOptions,
    /// CSV has no null, so an empty key stands for it.
    is_csv: bool,
    is_envelope: Option<bool>,
    /// Explains how the first row was read, if it could be meant otherwise.
    pub note: Option<&'static str>,
}

impl<'a> Mapping<'a> {
    pub fn new(options: &'a FieldOptions, time: &'a TimeOptions, is_csv: bool) -> Mapping<'a> {
        let is_envelope = (*options != FieldOptions::default()).then_some(false);
        Mapping {
            options,
            time,
            is_csv,
            is_envelope,
            note: None,
        }
    }

    /// `json` is valid and compact.
    pub fn entry(&mut self, json: &str) -> Result<Entry, Failure> {
        // Any value other than an object has no fields.
        let row = fields(json).unwrap_or_default();
        let is_envelope = self.is_envelope.unwrap_or_else(|| self.detect(&row));
        self.is_envelope = Some(is_envelope);
        let mut entry = if is_envelope {
            self.envelope(&row)?
        } else {
            self.plain(json, &row)?
        };
        entry.is_csv_row = self.is_csv
            && !is_envelope
            && matches!(self.options.value_field.as_deref(), None | Some("."));
        entry.key.take_if(|key| self.is_csv && key.is_empty());
        Ok(entry)
    }

    fn detect(&mut self, row: &Fields) -> bool {
        let is_envelope = has_value(row) && unknown_field(row).is_none();
        self.note = match (is_envelope, get(row, "key").or(get(row, "offset"))) {
            (true, None) => Some(
                "the field `value` is the value of each record; to send entire rows, use --value-field .",
            ),
            (false, Some(_)) if has_value(row) => Some(
                "entire rows are sent as values, because they have fields that a record lacks; \
                 --key-field and --value-field select fields",
            ),
            _ => None,
        };
        is_envelope
    }

    fn envelope(&self, row: &Fields) -> Result<Entry, Failure> {
        let unlike = |what: String| {
            Failure::new(format!(
                "the first row describes a record, but this one {what}"
            ))
            .with_advice(format!(
                "A record has the fields {}. To send entire rows as values, use --value-field .",
                ENVELOPE_FIELDS.join(", ")
            ))
        };
        if let Some(name) = unknown_field(row) {
            return Err(unlike(format!("has the field {}", excerpt(name))));
        }
        if !has_value(row) {
            return Err(unlike("has no field `value`".to_string()));
        }
        let optional = |name| {
            Ok::<_, Failure>(
                text(get(row, name).unwrap_or("null"))?.filter(|text| !text.trim().is_empty()),
            )
        };
        let partition = |text: String| {
            let index = text.trim().parse().ok().filter(|index| *index >= 0);
            index.ok_or_else(|| {
                Failure::new(format!("{} is not a partition number", excerpt(&text)))
            })
        };
        let is_export = EXPORT_FIELDS.iter().all(|name| get(row, name).is_some());
        if let Some(name) = ["topic", "offset"]
            .into_iter()
            .find(|name| !is_export && get(row, name).is_some())
        {
            return Err(Failure::new(format!("the field `{name}` would be lost, and the row is not a complete export"))
                .with_advice("Remove the field, select others with --key-field and --value-field, or send entire rows with --value-field ."));
        }
        Ok(Entry {
            key: payload(row, "key")?,
            value: payload(row, "value")?,
            headers: optional("headers")?.map_or(Ok(Vec::new()), |text| headers(&text))?,
            timestamp_ms: optional("timestamp")?
                .map(|text| self.time.parse(&text, is_export))
                .transpose()?,
            partition: optional("partition")?.map(partition).transpose()?,
            ..Entry::default()
        })
    }

    fn plain(&self, json: &str, row: &Fields) -> Result<Entry, Failure> {
        let field =
            |name: &str| text(select(row, name).ok_or_else(|| missing(row, name, self.is_csv))?);
        let value = match self.options.value_field.as_deref() {
            None | Some(".") => Some(json.to_string()),
            Some(name) => field(name)?,
        };
        let header = |name: &String| {
            Ok(Header {
                key: Bytes::from(name.clone()),
                value: field(name)?.map(Bytes::from),
            })
        };
        let timestamp = |name| {
            self.time
                .parse(field(name)?.as_deref().unwrap_or("null"), false)
        };
        let notation = |name: &Option<String>| {
            Some(Notation::of_field(select(
                row,
                name.as_deref().filter(|name| *name != ".")?,
            )?))
        };
        Ok(Entry {
            key_notation: notation(&self.options.key_field),
            value_notation: notation(&self.options.value_field)
                .filter(|notation| *notation == Notation::Text),
            key: self
                .options
                .key_field
                .as_deref()
                .map_or(Ok(None), field)?
                .map(Bytes::from),
            value: value.map(Bytes::from),
            headers: self
                .options
                .header_field
                .iter()
                .map(header)
                .collect::<Result<_, Failure>>()?,
            timestamp_ms: self
                .options
                .timestamp_field
                .as_deref()
                .map(timestamp)
                .transpose()?,
            ..Entry::default()
        })
    }
}

fn has_value(row: &Fields) -> bool {
    get(row, "value").or(get(row, "value_base64")).is_some()
}

fn unknown_field<'a>(row: &'a Fields) -> Option<&'a str> {
    let mut names = row.iter().map(|(name, _)| name.as_str());
    names.find(|name| {
        !ENVELOPE_FIELDS
            .iter()
            .any(|known| known.eq_ignore_ascii_case(name))
    })
}

/// Ignores case unless a field has exactly this name. Of duplicates the last one counts, as in most JSON parsers.
fn get<'a>(row: &Fields<'a>, name: &str) -> Option<&'a str> {
    let exact = row.iter().rfind(|field| field.0 == name);
    Some(
        exact
            .or_else(|| row.iter().rfind(|field| field.0.eq_ignore_ascii_case(name)))?
            .1,
    )
}

fn select<'a>(row: &Fields<'a>, path: &str) -> Option<&'a str> {
    get(row, path).or_else(|| {
        let (outer, inner) = path.split_once('.')?;
        select(&fields(get(row, outer)?)?, inner)
    })
}

fn missing(row: &Fields, name: &str, is_csv: bool) -> Failure {
    let names: Vec<String> = row
        .iter()
        .take(NAMES_SHOWN_MAX)
        .map(|(name, _)| excerpt(name))
        .collect();
    Failure::new(format!("there is no field {}", excerpt(name))).with_advice(match names.len() {
        0 => "Each row has to be an object with this field.".to_string(),
        _ if is_csv => format!("The columns include {}. {LAYOUT}", names.join(", ")),
        _ => format!("The fields of this row include {}.", names.join(", ")),
    })
}

/// The start of a text from the input, quoted for an error message.
pub fn excerpt(text: &str) -> String {
    format!("`{}`", visible(&text.chars().take(60).collect::<String>()))
}

/// The content of a string, or the JSON text of any other value but null.
fn text(json: &str) -> Result<Option<String>, Failure> {
    if json != "null" && !json.starts_with('"') {
        return Ok(Some(json.to_string()));
    }
    serde_json::from_str(json).map_err(|_| {
        Failure::new(format!(
            "{} has a \\u escape that is half of a surrogate pair",
            excerpt(json)
        ))
    })
}

/// The bytes under `name`, or under its `_base64` variant.
fn payload(row: &Fields, name: &str) -> Result<Option<Bytes>, Failure> {
    let field = |name: &str| text(get(row, name).unwrap_or("null"));
    match (field(name)?, field(&format!("{name}_base64"))?) {
        (plain, None) => Ok(plain.map(Bytes::from)),
        (Some(plain), Some(encoded)) if encoded.is_empty() => Ok(Some(plain.into())),
        (Some(plain), Some(_)) if !plain.is_empty() => Err(Failure::new(format!(
            "there is both `{name}` and `{name}_base64`"
        ))
        .with_advice("Remove one of them.")),
        (_, Some(encoded)) => match STANDARD.decode(encoded.trim()) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(Failure::new(format!(
                "`{name}_base64` is not base64: {error}"
            ))),
        },
    }
}

fn headers(written: &str) -> Result<Vec<Header>, Failure> {
    let invalid = || {
        Failure::new(format!("{} is not a list of headers", excerpt(written)))
            .with_advice(r#"Write [{"key":"a","value":"1"}], {"a":"1"} or "a=1,b=2"."#)
    };
    let header = |key: &str, value: Option<String>| Header {
        key: Bytes::from(key.to_string()),
        value: value.map(Bytes::from),
    };
    if !written.trim_start().starts_with(['[', '{']) {
        let pair = |pair: &str| {
            pair.split_once('=')
                .map(|(key, value)| header(key.trim(), Some(value.to_string())))
        };
        return written
            .split(',')
            .map(|text| pair(text).ok_or_else(invalid))
            .collect();
    }
    let json = super::json_input::normalize(written).ok_or_else(invalid)?;
    if let Some(by_name) = fields(&json) {
        return by_name
            .iter()
            .map(|(key, value)| Ok(header(key, text(value)?)))
            .collect();
    }
    let listed = |json| {
        let row = fields(json)
            .filter(|row| unknown_field(row).is_none())
            .ok_or_else(invalid)?;
        Ok(Header {
            key: payload(&row, "key")?.ok_or_else(invalid)?,
            value: payload(&row, "value")?,
        })
    };
    elements(&json)
        .ok_or_else(invalid)?
        .into_iter()
        .map(listed)
        .collect()
}
