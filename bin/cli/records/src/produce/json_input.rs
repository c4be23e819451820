//! Reads a sequence of JSON values, such as JSON Lines, or the elements of one array.
//!
//! Values stay text, so that numbers keep their digits and objects the order of their fields.

use super::Row;
use super::text_input::{TextInput, at_line, utf8};
use millrace_common::failure::Failure;
use millrace_plumbing::text::compact_json;
use serde::de::{Deserialize, DeserializeOwned, IgnoredAny};
use std::io::Read;

const ADVICE: &str = "The input has to be JSON Lines or one JSON array. --format lines sends lines without parsing them.";

pub fn read(
    source: impl Read,
    mut take: impl FnMut(Row) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut input = TextInput::new(source)?;
    if next_byte(&mut input)? != Some(b'[') {
        while next_byte(&mut input)?.is_some() {
            take(value(&mut input)?)?;
        }
        return Ok(());
    }
    input.skip();
    loop {
        match next_byte(&mut input)? {
            None => {
                return Err(at_line(input.line, "the input ends before the array's `]`")
                    .with_advice(ADVICE));
            }
            Some(b']') => break input.skip(),
            Some(_) => take(value(&mut input)?)?,
        }
        match next_byte(&mut input)? {
            Some(b',') => input.skip(),
            Some(b']') | None => {}
            Some(_) => {
                return Err(at_line(
                    input.line,
                    "expected `,` or `]` after an element of the array",
                )
                .with_advice(ADVICE));
            }
        }
    }
    match next_byte(&mut input)? {
        None => Ok(()),
        Some(_) => {
            Err(at_line(input.line, "there is more text after the array").with_advice(ADVICE))
        }
    }
}

/// Skips whitespace.
fn next_byte(input: &mut TextInput<impl Read>) -> Result<Option<u8>, Failure> {
    loop {
        match input.peek().map_err(|error| at_line(input.line, error))? {
            Some(byte) if byte.is_ascii_whitespace() => input.skip(),
            other => return Ok(other),
        }
    }
}

fn value(input: &mut TextInput<impl Read>) -> Result<Row, Failure> {
    let line = input.line;
    input.record.clear();
    let parsed = if matches!(next_byte(input)?, Some(b'-' | b'0'..=b'9')) {
        // The parser would consume the byte after a number.
        input
            .read_before(|byte| b"\n,]".contains(&byte))
            .map_err(|error| at_line(line, error))?;
        serde_json::from_slice(&input.record)
    } else {
        IgnoredAny::deserialize(&mut serde_json::Deserializer::from_reader(&mut *input))
    };
    if let Err(error) = parsed {
        // The parser counts from the start of the value.
        let text = error.to_string();
        let cause = text
            .rsplit_once(" at line ")
            .map_or(&*text, |(cause, _)| cause);
        let later = match error.line() {
            0 | 1 => String::new(),
            within => format!(" on line {}", line + within as u64 - 1),
        };
        return Err(at_line(line, format!("invalid JSON: {cause}{later}")).with_advice(ADVICE));
    }
    Ok(Row {
        line,
        json: compact_json(utf8(&input.record, line)?),
        input_bytes: input.record.len() + 1,
        is_comma_delimited: false,
    })
}

/// The compact form of `text`, if it is valid JSON.
pub fn normalize(text: &str) -> Option<String> {
    serde_json::from_str::<IgnoredAny>(text)
        .is_ok()
        .then(|| compact_json(text))
}

/// The names of an object's fields, with the JSON text of their values.
pub type Fields<'a> = Vec<(String, &'a str)>;

/// Splits compact, valid JSON. `None` unless it is an object.
pub fn fields(json: &str) -> Option<Fields<'_>> {
    let (mut rest, mut fields) = (json.strip_prefix('{')?, Vec::new());
    while !matches!(rest, "" | "}") {
        fields.push((
            token::<String>(&mut rest)?.0,
            token::<IgnoredAny>(&mut rest)?.1,
        ));
    }
    Some(fields)
}

/// Splits compact, valid JSON. `None` unless it is an array.
pub fn elements(json: &str) -> Option<Vec<&str>> {
    let (mut rest, mut elements) = (json.strip_prefix('[')?, Vec::new());
    while !matches!(rest, "" | "]") {
        elements.push(token::<IgnoredAny>(&mut rest)?.1);
    }
    Some(elements)
}

/// Takes a value and the punctuation after it. Returns the value and its text.
fn token<'a, T: DeserializeOwned>(rest: &mut &'a str) -> Option<(T, &'a str)> {
    let mut values = serde_json::Deserializer::from_str(rest).into_iter();
    let value = values.next()?.ok()?;
    let (text, after) = rest.split_at(values.byte_offset());
    *rest = after.get(1..)?;
    Some((value, text))
}
