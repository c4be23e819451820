//! Reads and prints JSON. Unlike `serde_json::Value`, the tree keeps key order and exact numbers.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::budget::{within, Budget};
use super::number::Number;
use super::{Result, SchemaError};
use crate::types::NESTING_MAX;

/// In a record, or in a schema and its references. A value takes up to about 100 bytes.
const VALUES_MAX: usize = 400_000;
const EXCERPT_CHARS_MAX: usize = 120;

#[derive(Clone)]
pub(super) enum Json {
    Null,
    Bool(bool),
    Number(Number),
    String(Arc<str>),
    Array(Arc<[Json]>),
    /// Sorted by name.
    Object(Arc<[Member]>),
}

pub(super) struct Member {
    pub(super) name: Arc<str>,
    pub(super) value: Json,
    position: usize,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    Canonical,
    Sorted,
    /// Equal values, such as `1` and `1.0`, have equal text.
    Key,
}

impl Json {
    pub(super) fn is_schema(&self) -> bool {
        matches!(self, Self::Bool(_) | Self::Object(_))
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
        }
    }

    pub(super) fn members(&self) -> &[Member] {
        match self {
            Self::Object(members) => members,
            _ => &[],
        }
    }

    pub(super) fn items(&self) -> &[Json] {
        match self {
            Self::Array(items) => items,
            _ => &[],
        }
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Json> {
        let members = self.members();
        let index = members
            .binary_search_by(|member| (*member.name).cmp(name))
            .ok()?;
        Some(&members[index].value)
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    pub(super) fn is_true(&self, name: &str) -> bool {
        matches!(self.get(name), Some(Self::Bool(true)))
    }

    pub(super) fn key(&self, budget: &mut Budget) -> Result<String> {
        let key = self.print(Style::Key);
        budget.spend(4 + key.len() + self.digits())?;
        Ok(key)
    }

    /// A key drops trailing zeros, so its length alone understates the cost.
    fn digits(&self) -> usize {
        match self {
            Self::Number(number) => number.steps(),
            Self::Object(members) => members.iter().map(|member| member.value.digits()).sum(),
            _ => self.items().iter().map(Self::digits).sum(),
        }
    }

    pub(super) fn excerpt(&self) -> String {
        excerpt(&self.print(Style::Canonical))
    }

    pub(super) fn print(&self, style: Style) -> String {
        let mut out = String::new();
        self.write(style, &mut out);
        out
    }

    fn write(&self, style: Style, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(number) if style == Style::Key => out.push_str(&number.key()),
            Self::Number(number) => out.push_str(&number.to_string()),
            Self::String(text) => write_string(text, out),
            Self::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    item.write(style, out);
                }
                out.push(']');
            }
            Self::Object(members) => {
                let mut members: Vec<_> = members.iter().collect();
                match style {
                    Style::Canonical => members.sort_by_key(|member| member.position),
                    // Java orders strings by UTF-16 code unit.
                    Style::Sorted => {
                        members.sort_by(|a, b| a.name.encode_utf16().cmp(b.name.encode_utf16()))
                    }
                    Style::Key => {}
                }
                out.push('{');
                for (index, member) in members.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    write_string(&member.name, out);
                    out.push(':');
                    member.value.write(style, out);
                }
                out.push('}');
            }
        }
    }
}

/// Jackson writes upper-case hexadecimal digits, and `serde_json` does not.
fn write_string(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\x08' => out.push_str("\\b"),
            '\x0c' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..='\x1f' => out.push_str(&format!("\\u{:04X}", character as u32)),
            _ => out.push(character),
        }
    }
    out.push('"');
}

/// Shortens user input for a message.
pub(super) fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.into(),
    }
}

/// A name as a segment of a JSON Pointer in a message.
pub(super) fn segment(name: &str) -> String {
    format!("/{}", excerpt(name).replace('~', "~0").replace('/', "~1"))
}

fn invalid(error: serde_json::Error) -> SchemaError {
    SchemaError(format!("invalid JSON: {error}"))
}

/// Splits the first token off valid JSON.
fn token<'a>(rest: &mut &'a str) -> &'a str {
    let bytes = rest.as_bytes();
    let is_scalar = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
    let mut end = 1;
    if bytes[0] == b'"' {
        while bytes[end] != b'"' {
            end += if bytes[end] == b'\\' { 2 } else { 1 };
        }
        end += 1;
    } else if is_scalar(bytes[0]) {
        end = bytes.iter().take_while(|byte| is_scalar(**byte)).count();
    }
    let (token, tail) = rest.split_at(end);
    *rest = tail;
    token
}

/// Checks syntax and nesting, and removes white space and a byte order mark.
pub(super) fn compact(text: &str) -> Result<String> {
    let mut rest = text.strip_prefix('\u{feff}').unwrap_or(text);
    // Skipping a value neither recurses nor converts numbers.
    serde_json::from_str::<serde::de::IgnoredAny>(rest).map_err(invalid)?;
    let mut out = String::with_capacity(rest.len());
    let mut depth = 0;
    while !rest.is_empty() {
        let token = token(&mut rest);
        match token.as_bytes()[0] {
            b' ' | b'\t' | b'\r' | b'\n' => continue,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        within(depth, NESTING_MAX, "levels of nesting")?;
        out.push_str(token);
    }
    Ok(out)
}

/// Counts values across the documents that it parses.
#[derive(Default)]
pub(super) struct Parser {
    values: usize,
}

impl Parser {
    /// `text` must come from `compact`.
    pub(super) fn parse(&mut self, mut text: &str) -> Result<Json> {
        self.value(&mut text)
    }

    fn value(&mut self, rest: &mut &str) -> Result<Json> {
        self.values += 1;
        within(self.values, VALUES_MAX, "JSON values")?;
        let string = |token| {
            serde_json::from_str::<String>(token)
                .map(Arc::<str>::from)
                .map_err(invalid)
        };
        let has_next = |rest: &mut &str| !rest.starts_with([',', ']', '}']) || token(rest) == ",";
        let first = token(rest);
        Ok(match first.as_bytes()[0] {
            b'n' => Json::Null,
            b't' | b'f' => Json::Bool(first == "true"),
            b'"' => Json::String(string(first)?),
            b'[' => {
                let mut items = Vec::new();
                while has_next(rest) {
                    items.push(self.value(rest)?);
                }
                Json::Array(items.into())
            }
            b'{' => {
                let mut members = BTreeMap::new();
                while has_next(rest) {
                    let name = string(token(rest))?;
                    *rest = &rest[":".len()..];
                    // As in Jackson, a repeated key keeps its first position and its last value.
                    let position = members.len();
                    members.entry(name).or_insert((position, Json::Null)).1 = self.value(rest)?;
                }
                Json::Object(
                    members
                        .into_iter()
                        .map(|(name, (position, value))| Member {
                            name,
                            value,
                            position,
                        })
                        .collect(),
                )
            }
            _ => Json::Number(Number::parse(first)?),
        })
    }
}
