//! Gives the cells of a CSV row the types of a schema's fields. Forms that a spreadsheet may have rounded or localized are rejected.

use super::json_input::fields;
use super::mapping::excerpt;
use super::numbers::Numbers;
use super::timestamp::TimeOptions;
use bytes::Bytes;
use millrace_common::failure::Failure;
use millrace_plumbing::time::{DAY_MS, PLAUSIBLE_MS, parse_time};
use millrace_registry::codec::{Codec, Notation};
use millrace_schema::localized::ambiguity;
use millrace_schema::types::FieldKind;
use serde::de::IgnoredAny;
use serde_json::Value;

/// pandas writes `5.0` in a column with gaps. `1.23457E+15` is a rounded ID.
fn integer(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let is_whole = !fraction.is_empty() && fraction.bytes().all(|byte| byte == b'0');
    whole.parse().ok().filter(|_| is_whole)
}

/// Rewrites `+1`, `.5` and `007.50`, which JSON does not allow.
fn decimal(text: &str) -> Option<String> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (whole, fraction) = digits.split_at(digits.find('.').unwrap_or(digits.len()));
    let sign = if text.starts_with('-') { "-" } else { "" };
    let is_number = !digits.is_empty() && whole.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| format!("{sign}{:0>1}{fraction}", whole.trim_start_matches('0')))
}

/// Spreadsheets save numbers of twelve or more digits as they display them, such as `1.23457E+15`.
fn is_rounded(text: &str) -> bool {
    text.split_once("E+").is_some_and(|(mantissa, exponent)| {
        let places = mantissa
            .split_once('.')
            .map_or(0, |(_, fraction)| fraction.len());
        exponent
            .parse()
            .is_ok_and(|exponent: usize| exponent >= 11 && places < exponent)
    })
}

fn literal(text: &str) -> String {
    let json = match text.to_ascii_lowercase() {
        word if word == "true" || word == "false" => word,
        _ => decimal(text).unwrap_or_else(|| text.to_owned()),
    };
    match serde_json::from_str::<IgnoredAny>(&json) {
        Ok(_) => json,
        // The schema may take the string, as for NaN. Otherwise its error names the expected type.
        Err(_) => Value::from(text).to_string(),
    }
}

/// The JSON for a cell, or what was expected instead.
fn convert(cell: &str, kind: FieldKind, time: &TimeOptions) -> Result<String, String> {
    let text = cell.trim();
    let number = match kind {
        FieldKind::Text => return Ok(Value::from(cell).to_string()),
        FieldKind::Decimal(_) if is_rounded(text) => {
            return Err("a decimal with all its digits".to_owned());
        }
        FieldKind::Decimal(_) | FieldKind::Json => return Ok(literal(text)),
        FieldKind::Integer => integer(text).ok_or("an integer with all its digits")?,
        FieldKind::OpaqueDecimal => {
            return Err("a valid precision and scale for this decimal".to_owned());
        }
        FieldKind::LocalTimestamp(places) => integer(text)
            .or_else(|| time.exact(&format!("{text}Z"), places))
            .ok_or("an integer, or a time without a zone such as 2026-01-31T12:00:00")?,
        // A number could count days from 1970, or from 1900 as in Excel.
        FieldKind::Date => parse_time(&format!("{text}T00:00:00Z"))
            .map(|ms| i128::from(ms / DAY_MS))
            .ok_or("a date such as 2026-01-31")?,
        FieldKind::Timestamp(places) => {
            let is_plausible = |units: &i128| {
                i64::try_from(units / 10i128.pow(places as u32 - 3))
                    .is_ok_and(|ms| PLAUSIBLE_MS.contains(&ms))
            };
            integer(text).filter(is_plausible).or_else(|| time.exact(text, places)).ok_or_else(|| {
                let unit = ["milli", "micro", "nano"][places / 3 - 1];
                format!("{unit}seconds since 1970, or a time such as 2026-01-31T12:00:00Z with at most {places} decimal places (without a zone, add --time-zone)")
            })?
        }
    };
    Ok(number.to_string())
}

/// Converts the cells of one row for one schema.
pub struct Cells<'a> {
    pub codec: &'a Codec,
    pub time: &'a TimeOptions,
    pub numbers: &'a Numbers,
}

impl Cells<'_> {
    /// `place` starts a message, as in "the cell is".
    fn json(
        &self,
        cell: &str,
        kind: FieldKind,
        place: impl Fn() -> String,
    ) -> Result<String, Failure> {
        let number = self.numbers.plain(cell.trim(), kind, &place)?;
        convert(number.as_deref().unwrap_or(cell), kind, self.time).map_err(|expected| {
            Failure::new(format!(
                "{} {}, but schema ID {} needs {expected}",
                place(),
                excerpt(cell),
                self.codec.id
            ))
        })
    }

    fn root_kind(&self) -> Result<Option<FieldKind>, Failure> {
        self.codec
            .root_kind()
            .map_err(|error| Failure::new(format!("the cell {error}")))
    }

    /// Converts a cell that is an entire key or value, and returns its new notation.
    pub fn typed_cell(&self, cell: &mut Bytes) -> Result<Notation, Failure> {
        let text = String::from_utf8_lossy(cell);
        // A cell has no type, so plain digits are a number where the schema allows one.
        if text
            .parse()
            .is_ok_and(|number: i128| number.to_string() == text)
        {
            return Ok(Notation::Untyped);
        }
        let Some(kind) = self
            .root_kind()?
            .filter(|kind| *kind != FieldKind::Text && text != "null" && !text.starts_with('{'))
        else {
            return Ok(Notation::Text);
        };
        *cell = self.json(&text, kind, || "the cell is".to_owned())?.into();
        Ok(Notation::Json)
    }

    /// Like [`Cells::typed_cell`], for text in which only the separators of a number are converted. `None` if it needs no conversion.
    pub fn typed_number(&self, cell: &mut Bytes) -> Result<Option<Notation>, Failure> {
        let (text, kind) = (String::from_utf8_lossy(cell), self.root_kind()?);
        let Some(number) = self
            .numbers
            .plain(text.trim(), kind.unwrap_or_default(), || {
                "the text is".to_owned()
            })?
            .filter(|number| number != text.trim() || ambiguity(number).is_some())
        else {
            return Ok(None);
        };
        *cell = number.into();
        Ok(Some(Notation::Json))
    }

    /// `row` is a JSON object of strings.
    pub fn typed_row(&self, row: &[u8], message: Option<&str>) -> Result<String, Failure> {
        let mut members = Vec::new();
        for (name, json) in fields(&String::from_utf8_lossy(row)).expect("a CSV row is an object") {
            let cell: String = serde_json::from_str(json).expect("a CSV cell is a string");
            let field = self
                .codec
                .field_type(&name, message)
                .map_err(|error| Failure::new(format!("the value {error}")))?;
            let json = match &*cell {
                "" if field.is_nullable => "null".to_owned(),
                "" if field.is_optional => continue,
                _ => self.json(&cell, field.kind, || {
                    format!("the column {} has", excerpt(&name))
                })?,
            };
            members.push(format!("{}:{json}", Value::from(name)));
        }
        Ok(format!("{{{}}}", members.join(",")))
    }
}
