//! Writes JSON as Java's Jackson does. Unlike `serde_json`, Jackson writes upper-case hexadecimal digits.

use std::cmp::Ordering;

use super::{Json, Object};

pub(crate) struct Writer<N> {
    /// Sorts the members of every object. `None` keeps the order of insertion.
    pub(crate) order: Option<fn(&str, &str) -> Ordering>,
    pub(crate) number: fn(&mut String, &N),
}

impl<N> Writer<N> {
    pub(crate) fn value(&self, out: &mut String, value: &Json<N>) {
        match value {
            Json::Null => out.push_str("null"),
            Json::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Json::Number(number) => (self.number)(out, number),
            Json::String(text) => write_string(out, text),
            Json::Array(items) => {
                out.push('[');
                for item in items.iter() {
                    separate(out);
                    self.value(out, item);
                }
                out.push(']');
            }
            Json::Object(object) => {
                out.push('{');
                self.members(out, object);
                out.push('}');
            }
        }
    }

    /// Writes the members without the braces.
    pub(crate) fn members(&self, out: &mut String, object: &Object<N>) {
        let mut entries: Vec<_> = object.entries().collect();
        if let Some(order) = self.order {
            entries.sort_by(|left, right| order(left.0, right.0));
        }
        for (name, value) in entries {
            write_key(out, name);
            self.value(out, value);
        }
    }
}

/// Java orders strings by UTF-16 code unit.
pub(crate) fn java_order(left: &str, right: &str) -> Ordering {
    left.encode_utf16().cmp(right.encode_utf16())
}

/// Writes a comma if a value precedes.
pub(crate) fn separate(out: &mut String) {
    if !matches!(out.as_bytes().last(), None | Some(b'[' | b'{' | b':')) {
        out.push(',');
    }
}

pub(crate) fn write_key(out: &mut String, key: &str) {
    separate(out);
    write_string(out, key);
    out.push(':');
}

pub(crate) fn write_string(out: &mut String, text: &str) {
    out.push('"');
    text.chars()
        .for_each(|character| write_character(out, character));
    out.push('"');
}

pub(crate) fn write_character(out: &mut String, character: char) {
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

pub(crate) fn write_escape(out: &mut String, byte: u8) {
    out.push_str("\\u00");
    for digit in [byte >> 4, byte & 15] {
        out.push(char::from(b"0123456789ABCDEF"[usize::from(digit)]));
    }
}
