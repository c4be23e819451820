//! Formats consumed records with a text template or as JSON lines. The JSON is valid for any record bytes.

use crate::escapes::unescape;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use millrace_plumbing::time::time_text;
use millrace_wire::record::{Header, Record};
use serde::ser::{Serialize, SerializeMap, Serializer};
use std::io::{self, Write};

pub const CSV_EXPORT_COLUMNS: [&str; 9] = [
    "topic",
    "partition",
    "offset",
    "timestamp",
    "key",
    "value",
    "headers",
    "key_base64",
    "value_base64",
];

#[derive(Clone, PartialEq, Debug)]
enum Piece {
    Text(String),
    /// A `%` placeholder that is not supported, printed as written.
    Unsupported(String),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Time,
    Key,
    Value,
    Headers,
}

/// How to print records.
#[derive(Clone, PartialEq, Debug)]
pub struct Format(Form);

#[derive(Clone, PartialEq, Debug)]
enum Form {
    Json,
    Template(Vec<Piece>),
}

impl std::str::FromStr for Format {
    type Err = String;

    /// `json`, or text with names in braces; `{{` stands for a brace. Text without such names may have `%` placeholders instead.
    fn from_str(text: &str) -> Result<Format, String> {
        if text.eq_ignore_ascii_case("json") {
            return Ok(Format(Form::Json));
        }
        let mut pieces = Vec::new();
        let mut literal = String::new();
        let template = unescape(text);
        let mut rest = template.as_str();
        while let Some(at) = rest.find('{') {
            literal.push_str(&rest[..at]);
            rest = &rest[at + 1..];
            if let Some(after) = rest.strip_prefix('{') {
                literal.push('{');
                rest = after;
                continue;
            }
            let (name, after) = rest
                .split_once('}')
                .ok_or_else(|| format!("`{text}` has an unclosed brace"))?;
            rest = after;
            if !literal.is_empty() {
                pieces.push(Piece::Text(std::mem::take(&mut literal)));
            }
            pieces.push(match name {
                "topic" => Piece::Topic,
                "partition" => Piece::Partition,
                "offset" => Piece::Offset,
                "timestamp" => Piece::Timestamp,
                "time" => Piece::Time,
                "key" => Piece::Key,
                "value" => Piece::Value,
                "headers" => Piece::Headers,
                _ => {
                    return Err(format!(
                        "`{{{name}}}` is not a placeholder; use topic, partition, offset, timestamp, time, key, value \
                            or headers"
                    ))
                }
            });
        }
        literal.push_str(rest);
        if pieces.is_empty() && has_percent_placeholder(&literal) {
            return Ok(Format(Form::Template(percent_template(&literal))));
        }
        literal.push('\n');
        pieces.push(Piece::Text(literal));
        Ok(Format(Form::Template(pieces)))
    }
}

fn has_percent_placeholder(text: &str) -> bool {
    let mut after_percent = text.split('%').skip(1);
    after_percent.any(|rest| rest.starts_with(|c: char| c.is_ascii_alphabetic()))
}

/// Parses a template as kcat and rpk write it. Theirs spell out the line ending, so one is added only if it is missing.
fn percent_template(text: &str) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut rest = text.strip_suffix('\n').unwrap_or(text);
    while let Some((literal, after)) = rest.split_once('%') {
        pieces.push(Piece::Text(literal.to_string()));
        let mut chars = after.chars();
        pieces.push(match chars.next() {
            Some('t') => Piece::Topic,
            Some('p') => Piece::Partition,
            Some('o') => Piece::Offset,
            Some('T' | 'd') => Piece::Timestamp,
            Some('k') => Piece::Key,
            Some('s' | 'v') => Piece::Value,
            Some('h') => Piece::Headers,
            Some('%') => Piece::Text("%".to_string()),
            other => {
                let letter = other.map(String::from).unwrap_or_default();
                Piece::Unsupported(format!("%{letter}"))
            }
        });
        rest = chars.as_str();
    }
    pieces.push(Piece::Text(format!("{rest}\n")));
    pieces
}

impl Format {
    /// The first `%` placeholder that is not supported.
    pub fn unsupported_placeholder(&self) -> Option<&str> {
        let Form::Template(pieces) = &self.0 else {
            return None;
        };
        pieces.iter().find_map(|piece| match piece {
            Piece::Unsupported(text) => Some(text.as_str()),
            _ => None,
        })
    }

    /// Whether this is a word without any placeholder, such as the name of another tool's format.
    pub fn is_plain_word(&self) -> bool {
        let Form::Template(pieces) = &self.0 else {
            return false;
        };
        matches!(&pieces[..], [Piece::Text(text)] if text.contains(char::is_alphabetic))
    }

    pub fn write(
        &self,
        out: &mut dyn Write,
        topic: &str,
        partition: i32,
        record: &Record,
    ) -> io::Result<()> {
        match &self.0 {
            Form::Json => {
                serde_json::to_writer(
                    &mut *out,
                    &Json {
                        topic,
                        partition,
                        record,
                    },
                )?;
                out.write_all(b"\n")
            }
            Form::Template(pieces) => pieces
                .iter()
                .try_for_each(|piece| write_piece(out, piece, topic, partition, record)),
        }
    }
}

/// Null shows as nothing in a template; JSON tells it from no bytes.
fn plain(bytes: Option<&[u8]>) -> &[u8] {
    bytes.unwrap_or(b"")
}

fn write_piece(
    out: &mut dyn Write,
    piece: &Piece,
    topic: &str,
    partition: i32,
    record: &Record,
) -> io::Result<()> {
    match piece {
        Piece::Text(text) | Piece::Unsupported(text) => out.write_all(text.as_bytes()),
        Piece::Topic => out.write_all(topic.as_bytes()),
        Piece::Partition => write!(out, "{partition}"),
        Piece::Offset => write!(out, "{}", record.offset),
        Piece::Timestamp => write!(out, "{}", record.timestamp_ms),
        Piece::Time => out.write_all(time_text(record.timestamp_ms).as_bytes()),
        Piece::Key => out.write_all(plain(record.key.as_deref())),
        Piece::Value => out.write_all(plain(record.value.as_deref())),
        Piece::Headers => {
            for (i, header) in record.headers.iter().enumerate() {
                out.write_all(if i == 0 { b"" } else { b"," })?;
                out.write_all(&header.key)?;
                out.write_all(b"=")?;
                out.write_all(plain(header.value.as_deref()))?;
            }
            Ok(())
        }
    }
}

/// One record as a JSON object, its fields in the order a person looks for them.
pub struct Json<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub record: &'a Record,
}

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut object = to.serialize_map(None)?;
        object.serialize_entry("topic", self.topic)?;
        object.serialize_entry("partition", &self.partition)?;
        object.serialize_entry("offset", &self.record.offset)?;
        object.serialize_entry("timestamp", &self.record.timestamp_ms)?;
        put(&mut object, ["key", "key_base64"], self.record.key.as_ref())?;
        put(
            &mut object,
            ["value", "value_base64"],
            self.record.value.as_ref(),
        )?;
        let headers: Vec<JsonHeader<'_>> = self.record.headers.iter().map(JsonHeader).collect();
        object.serialize_entry("headers", &headers)?;
        object.end()
    }
}

pub struct JsonHeader<'a>(pub &'a Header);

impl Serialize for JsonHeader<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut object = to.serialize_map(None)?;
        put(&mut object, ["key", "key_base64"], Some(&self.0.key))?;
        put(
            &mut object,
            ["value", "value_base64"],
            self.0.value.as_ref(),
        )?;
        object.end()
    }
}

/// Bytes that are text go under the first name, others as base64 under the second.
fn put<M: SerializeMap>(
    object: &mut M,
    names: [&str; 2],
    bytes: Option<&Bytes>,
) -> Result<(), M::Error> {
    match bytes.map(|b| std::str::from_utf8(b).map_err(|_| b)) {
        None => object.serialize_entry(names[0], &None::<&str>),
        Some(Ok(text)) => object.serialize_entry(names[0], text),
        Some(Err(raw)) => object.serialize_entry(names[1], &STANDARD.encode(raw)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn record() -> Record {
        Record {
            offset: 7,
            timestamp_ms: 0,
            key: Some(Bytes::from_static(b"k")),
            value: Some(Bytes::from_static(&[0xff])),
            headers: vec![Header {
                key: Bytes::from_static(b"h"),
                value: None,
            }],
        }
    }

    fn print(format: &str) -> String {
        let mut out = Vec::new();
        let format: Format = format.parse().unwrap();
        format.write(&mut out, "t", 3, &record()).unwrap();
        String::from_utf8_lossy(&out).into_owned()
    }

    #[test]
    fn templates() {
        assert_eq!(
            print(r"{topic}-{partition}@{offset}\t{key}{{x} {headers}"),
            "t-3@7\tk{x} h=\n"
        );
        assert_eq!(print("{time} {timestamp}"), "1970-01-01T00:00:00.000Z 0\n");
        assert!("{nothing}".parse::<Format>().is_err() && "{open".parse::<Format>().is_err());
    }

    #[test]
    fn percent_placeholders_of_other_tools_work() {
        assert_eq!(print("%k"), "k\n");
        assert_eq!(print(r"%t[%p]@%o %T %h 5%%\n"), "t[3]@7 0 h= 5%\n");
        assert_eq!(print("%s"), print("{value}"));
        assert_eq!(print("%v"), print("{value}"));
    }

    #[test]
    fn unsupported_percent_placeholder_is_printed_and_reported() {
        assert_eq!(print("%k %S"), "k %S\n");
        for (text, expected) in [("%k %S", Some("%S")), ("%k %s", None), ("json", None)] {
            let format: Format = text.parse().unwrap();
            assert_eq!(format.unsupported_placeholder(), expected);
        }
    }

    #[test]
    fn percent_is_literal_next_to_named_placeholders() {
        assert_eq!(print("%k {offset}%s"), "%k 7%s\n");
        assert_eq!(print("100%"), "100%\n");
    }

    #[test]
    fn misspelt_format_is_detected() {
        let is_plain_word = |text: &str| text.parse::<Format>().unwrap().is_plain_word();
        assert!(is_plain_word("jsonl"));
        assert!(!["JSON", "{key}", "%k", ""].into_iter().any(is_plain_word));
    }

    #[test]
    fn json_holds_any_bytes() {
        let value: Value = serde_json::from_str(&print("json")).unwrap();
        assert_eq!(value["key"], "k");
        assert_eq!(value["value_base64"], "/w==");
        assert_eq!(value["headers"], json!([{"key": "h", "value": null}]));
    }
}
