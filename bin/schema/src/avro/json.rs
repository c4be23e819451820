//! JSON that keeps the order of keys and the digits of numbers, read and written as Java's Jackson does.

use std::collections::HashMap;

use super::limits::{Budget, NUMBER_BYTES_MAX};
use super::path::excerpt;
use super::{fail, number, Result};
use crate::types::NESTING_MAX;

pub(super) type Member = (Box<str>, Json);

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Json {
    Null,
    Bool(bool),
    Number(Box<str>),
    String(Box<str>),
    Array(Box<[Json]>),
    /// The keys are distinct.
    Object(Box<[Member]>),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Dialect {
    /// Allows comments, lets a repeated key replace the value, and respells numbers as Java does.
    Schema,
    Record,
}

impl Json {
    pub(super) fn parse(text: &str, dialect: Dialect, values: &mut Budget) -> Result<Self> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let mut reader = Reader {
            text,
            rest: text,
            dialect,
            values,
        };
        let value = reader.value(0)?;
        reader.skip_space()?;
        if !reader.rest.is_empty() {
            return reader.reject("expected the end of the text");
        }
        Ok(value)
    }

    /// Takes linear time, so it suits a fixed number of keys only.
    pub(super) fn get(&self, key: &str) -> Option<&Json> {
        member(self.members(), key)
    }

    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    pub(super) fn members(&self) -> &[Member] {
        match self {
            Json::Object(members) => members,
            _ => &[],
        }
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        match self {
            Json::String(text) => Some(text),
            _ => None,
        }
    }

    /// The value, if it is a Java `int` and not negative.
    pub(super) fn as_size(&self) -> Option<usize> {
        match self {
            Json::Number(text) => usize::try_from(text.parse::<i32>().ok()?).ok(),
            _ => None,
        }
    }

    pub(super) fn describe(&self) -> String {
        match self {
            Json::Null => "null".into(),
            Json::Bool(value) => value.to_string(),
            Json::Number(text) => excerpt(text),
            Json::String(text) => format!("{:?}", excerpt(text)),
            Json::Array(_) => "an array".into(),
            Json::Object(_) => "an object".into(),
        }
    }

    pub(super) fn write(&self, out: &mut String) {
        match self {
            Json::Null => out.push_str("null"),
            Json::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Json::Number(text) => out.push_str(text),
            Json::String(text) => write_string(out, text),
            Json::Array(items) => {
                out.push('[');
                for item in items {
                    separate(out);
                    item.write(out);
                }
                out.push(']');
            }
            Json::Object(members) => {
                out.push('{');
                write_members(out, members);
                out.push('}');
            }
        }
    }
}

pub(super) fn member<'a>(members: &'a [Member], key: &str) -> Option<&'a Json> {
    members
        .iter()
        .find(|(name, _)| **name == *key)
        .map(|(_, value)| value)
}

/// Writes a comma if a value precedes.
pub(super) fn separate(out: &mut String) {
    if !matches!(out.as_bytes().last(), None | Some(b'[' | b'{' | b':')) {
        out.push(',');
    }
}

pub(super) fn write_key(out: &mut String, key: &str) {
    separate(out);
    write_string(out, key);
    out.push(':');
}

pub(super) fn write_members(out: &mut String, members: &[Member]) {
    for (key, value) in members {
        write_key(out, key);
        value.write(out);
    }
}

pub(super) fn write_string(out: &mut String, text: &str) {
    out.push('"');
    text.chars()
        .for_each(|character| write_character(out, character));
    out.push('"');
}

pub(super) fn write_character(out: &mut String, character: char) {
    match character {
        '"' => out.push_str("\\\""),
        '\\' => out.push_str("\\\\"),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        '\u{8}' => out.push_str("\\b"),
        '\u{c}' => out.push_str("\\f"),
        '\0'..='\u{1f}' => write_escape(out, character as u8),
        _ => out.push(character),
    }
}

pub(super) fn write_escape(out: &mut String, byte: u8) {
    out.push_str("\\u00");
    for digit in [byte >> 4, byte & 15] {
        out.push(char::from(b"0123456789ABCDEF"[usize::from(digit)]));
    }
}

struct Reader<'a> {
    text: &'a str,
    rest: &'a str,
    dialect: Dialect,
    values: &'a mut Budget,
}

impl Reader<'_> {
    fn reject<T>(&self, reason: &str) -> Result<T> {
        let read = &self.text[..self.text.len() - self.rest.len()];
        let line = 1 + read.matches('\n').count();
        let column = 1 + read.chars().rev().take_while(|c| *c != '\n').count();
        fail(format!(
            "invalid JSON at line {line}, column {column}: {reason}"
        ))
    }

    fn skip_space(&mut self) -> Result<()> {
        loop {
            let has_comments = self.dialect == Dialect::Schema;
            let length = match self.rest.as_bytes() {
                [b' ' | b'\t' | b'\r' | b'\n', ..] => 1,
                [b'/', b'/', ..] if has_comments => {
                    self.rest.find(['\r', '\n']).unwrap_or(self.rest.len())
                }
                [b'/', b'*', ..] if has_comments => match self.rest[2..].find("*/") {
                    Some(length) => length + 4,
                    None => return self.reject("the comment is not closed"),
                },
                _ => return Ok(()),
            };
            self.rest = &self.rest[length..];
        }
    }

    fn accept(&mut self, token: &str) -> Result<bool> {
        self.skip_space()?;
        let rest = self.rest.strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        Ok(rest.is_some())
    }

    fn value(&mut self, depth: usize) -> Result<Json> {
        self.values.spend(1)?;
        self.skip_space()?;
        match self.rest.as_bytes().first() {
            Some(b'[' | b'{') if depth == NESTING_MAX => self.reject(&format!(
                "nesting exceeds the limit of {NESTING_MAX} levels"
            )),
            Some(b'[') => {
                let mut items = Vec::new();
                while self.has_next(items.is_empty(), "]")? {
                    items.push(self.value(depth + 1)?);
                }
                Ok(Json::Array(items.into()))
            }
            Some(b'{') => self.object(depth),
            Some(b'"') => self.string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ if self.accept("null")? => Ok(Json::Null),
            _ if self.accept("true")? => Ok(Json::Bool(true)),
            _ if self.accept("false")? => Ok(Json::Bool(false)),
            _ => self.reject("expected a value"),
        }
    }

    /// Consumes the opening bracket or the comma before an element, or the closing bracket.
    fn has_next(&mut self, is_first: bool, close: &str) -> Result<bool> {
        if is_first {
            self.rest = &self.rest[1..];
        }
        if self.accept(close)? {
            Ok(false)
        } else if is_first || self.accept(",")? {
            Ok(true)
        } else {
            self.reject(&format!("expected ',' or '{close}'"))
        }
    }

    fn object(&mut self, depth: usize) -> Result<Json> {
        let mut members: Vec<Member> = Vec::new();
        let mut positions = HashMap::new();
        while self.has_next(members.is_empty(), "}")? {
            self.skip_space()?;
            let key = self.string()?;
            if !self.accept(":")? {
                return self.reject("expected ':'");
            }
            let value = self.value(depth + 1)?;
            let position = *positions.entry(key.clone()).or_insert(members.len());
            match members.get_mut(position) {
                None => members.push((key, value)),
                Some(earlier) if self.dialect == Dialect::Schema => earlier.1 = value,
                Some(_) => {
                    return self.reject(&format!("the key {:?} appears twice", excerpt(&key)))
                }
            }
        }
        Ok(Json::Object(members.into()))
    }

    fn string(&mut self) -> Result<Box<str>> {
        if !self.rest.starts_with('"') {
            return self.reject("expected a key in double quotes");
        }
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter();
        match strings.next() {
            Some(Ok(text)) => {
                self.rest = &self.rest[strings.byte_offset()..];
                Ok(text)
            }
            Some(Err(error)) => self.reject(&format!("{error} of this string")),
            None => self.reject("expected a string"),
        }
    }

    fn number(&mut self) -> Result<Json> {
        let end = self
            .rest
            .find(|c| !matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E'));
        let (text, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        if text.len() > NUMBER_BYTES_MAX {
            return self.reject(&format!(
                "the number exceeds the limit of {NUMBER_BYTES_MAX} characters"
            ));
        }
        let is_json = serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
        let (true, Ok(value)) = (is_json, text.parse::<f64>()) else {
            return self.reject("malformed number");
        };
        self.rest = rest;
        Ok(match self.dialect {
            Dialect::Schema if text.contains(['.', 'e', 'E']) => number::java(value),
            Dialect::Schema if text == "-0" => Json::Number("0".into()),
            _ => Json::Number(text.into()),
        })
    }
}
