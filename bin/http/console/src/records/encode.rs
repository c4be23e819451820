//! Encodes records as JSON, in the form of `millrace consume --format json`, and as CSV.

use super::format::Deserialized;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use millrace_engine::api::RecordTransaction;
use millrace_formats::record::{CSV_EXPORT_COLUMNS, Json, JsonHeader};
use millrace_http_monitor::scan::FoundRecord;
use millrace_http_records::Decoded;
use millrace_http_server::error::json_text;
use millrace_plumbing::time::time_text;
use millrace_wire::record::Record;
use serde::{Serialize, Serializer};

/// The BOM makes spreadsheets read the file as UTF-8.
pub fn csv_header() -> String {
    format!("\u{feff}{}\r\n", CSV_EXPORT_COLUMNS.join(","))
}

pub struct PlainRecord {
    topic: String,
    partition: i32,
    pub record: Record,
}

impl Serialize for PlainRecord {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Json {
            topic: &self.topic,
            partition: self.partition,
            record: &self.record,
        }
        .serialize(to)
    }
}

#[derive(Serialize)]
pub struct ApiRecord {
    #[serde(flatten)]
    pub plain: PlainRecord,
    size_bytes: usize,
    pub truncated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_decoded: Option<Decoded>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_decoded: Option<Decoded>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub value_editable: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub key_editable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_deserialized: Option<Deserialized>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_deserialized: Option<Deserialized>,
    transaction: Option<RecordTransaction>,
}

impl ApiRecord {
    pub fn of(topic: &str, partition: i32, found: &FoundRecord) -> ApiRecord {
        let record = found.to_record();
        let plain = PlainRecord {
            topic: topic.to_owned(),
            partition,
            record,
        };
        ApiRecord {
            plain,
            size_bytes: found.size_bytes,
            truncated: found.is_truncated,
            key_decoded: None,
            value_decoded: None,
            value_editable: false,
            key_editable: false,
            key_deserialized: None,
            value_deserialized: None,
            transaction: found.transaction,
        }
    }

    /// The decoded key and value: `None` without a schema or format, and `Some(None)` if decoding has failed.
    pub fn decoded(&self) -> [Option<Option<&str>>; 2] {
        [
            (&self.key_decoded, &self.key_deserialized),
            (&self.value_decoded, &self.value_deserialized),
        ]
        .map(|(by_schema, by_format)| {
            by_schema
                .as_ref()
                .map(|own| own.json.as_deref())
                .or(by_format.as_ref().map(|own| own.text.as_deref()))
        })
    }

    /// Replaces the parts that were decoded with their text.
    pub fn into_decoded(mut self) -> PlainRecord {
        let [key, value] = self
            .decoded()
            .map(|text| Some(Bytes::copy_from_slice(text??.as_bytes())));
        let record = &mut self.plain.record;
        (record.key, record.value) = (key.or(record.key.take()), value.or(record.value.take()));
        self.plain
    }
}

/// Quotes a cell, with an apostrophe before text that a spreadsheet would run as a formula. A spreadsheet that splits at semicolons or
/// tabs ignores the quotes, so a formula could also start after those, or on a new line.
fn csv_cell(text: &str) -> String {
    const BREAKS: [char; 4] = [';', '\t', '\r', '\n'];
    let mut cell = String::from(if text.starts_with(['\t', '\r', '\n']) {
        "\"'"
    } else {
        "\""
    });
    let mut has_content = false;
    for piece in text.split_inclusive(BREAKS) {
        let visible = piece
            .trim_start_matches('"')
            .trim_start_matches(|c: char| c.is_whitespace() || c.is_control() || c == '\u{feff}');
        let digits = visible
            .strip_prefix('-')
            .map(|rest| rest.trim_end_matches(BREAKS));
        let is_number = digits.is_some_and(|digits| {
            digits.starts_with(|c: char| c.is_ascii_digit()) && digits.parse::<f64>().is_ok()
        });
        // With commas as separators, the first piece and the rest are one cell.
        let is_number = is_number && (has_content || !piece.ends_with(BREAKS));
        has_content |= !visible.is_empty();
        let is_formula =
            !is_number && visible.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
        cell.extend(is_formula.then_some('\''));
        cell += &piece.replace('"', "\"\"");
    }
    cell + "\""
}

/// The text cell and the base64 cell. Null is an empty cell without quotes.
fn csv_field(field: Option<&Bytes>) -> [String; 2] {
    match field.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => [String::new(), String::new()],
        Some(Ok(text)) => [csv_cell(text), String::new()],
        Some(Err(bytes)) => [String::new(), csv_cell(&STANDARD.encode(bytes))],
    }
}

impl PlainRecord {
    pub fn csv_row(&self) -> String {
        let Record {
            offset,
            timestamp_ms,
            key,
            value,
            headers,
        } = &self.record;
        let ([key, key_base64], [value, value_base64]) =
            (csv_field(key.as_ref()), csv_field(value.as_ref()));
        let headers = csv_cell(&json_text(&Vec::from_iter(headers.iter().map(JsonHeader))));
        let (topic, time) = (csv_cell(&self.topic), csv_cell(&time_text(*timestamp_ms)));
        format!(
            "{topic},{},{offset},{time},{key},{value},{headers},{key_base64},{value_base64}\r\n",
            self.partition
        )
    }
}
