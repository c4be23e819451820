//! Encodes records as JSON, in the form of `millrace consume --format json`, and as CSV.

use base64::engine::general_purpose::STANDARD;
use base64::Engine;
use bytes::Bytes;
use millrace_engine::api::RecordTransaction;
use millrace_formats::record::{Json, JsonHeader, CSV_EXPORT_COLUMNS};
use millrace_formats::time::time_text;
use millrace_http_monitor::scan::FoundRecord;
use millrace_http_records::Decoded;
use millrace_http_server::error::json_text;
use millrace_net::wire::record::{Header, Record};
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
    transaction: Option<RecordTransaction>,
}

impl ApiRecord {
    pub fn of(topic: &str, (partition, found): (i32, FoundRecord)) -> ApiRecord {
        let headers = found.headers.into_iter().map(|(key, value)| Header {
            key: key.0,
            value: value.map(|value| value.0),
        });
        let record = Record {
            offset: found.offset,
            timestamp_ms: found.timestamp_ms,
            key: found.key.map(|key| key.0),
            value: found.value.map(|value| value.0),
            headers: headers.collect(),
        };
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
            transaction: found.transaction,
        }
    }
}

/// Quotes a cell, with an apostrophe before text that a spreadsheet would run as a formula. A spreadsheet that splits at semicolons or
/// tabs ignores the quotes, so a formula could also start after those, or on a new line.
fn csv_cell(text: &str) -> String {
    let mut cell = String::from(if text.starts_with(['\t', '\r', '\n']) {
        "\"'"
    } else {
        "\""
    });
    for piece in text.split_inclusive([';', '\t', '\r', '\n']) {
        let visible = piece
            .trim_start_matches('"')
            .trim_start_matches(|c: char| c.is_whitespace() || c.is_control() || c == '\u{feff}');
        cell.extend(
            visible
                .starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
                .then_some('\''),
        );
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
