//! Parses query parameters and request bodies. An unknown name is an error, so that a misspelt filter is never ignored.

use super::error::{ApiError, ApiResult};
use millrace_plumbing::text::strip_bom;
use percent_encoding::percent_decode_str;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

pub fn percent_decode(text: &str) -> ApiResult<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    Ok(decoded
        .map_err(|_| ApiError::invalid("the URL is not percent-encoded UTF-8"))?
        .into_owned())
}

/// A name without a value means `true`.
pub fn query_pairs(query: &str) -> ApiResult<Vec<(String, String)>> {
    let decode = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
        Ok((percent_decode(name)?, percent_decode(value)?))
    };
    query
        .replace('+', " ")
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(decode)
        .collect()
}

pub fn parse_body<T: DeserializeOwned>(body: &[u8]) -> ApiResult<T> {
    if body.starts_with(b"\xff\xfe") || body.starts_with(b"\xfe\xff") {
        return Err(ApiError::invalid("the request body is UTF-16; send UTF-8"));
    }
    let json = strip_bom(body);
    serde_json::from_slice::<IgnoredAny>(json)
        .map_err(|error| ApiError::invalid(format!("invalid JSON in the request body: {error}")))?;
    serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_slice(json))
        .map_err(|error| ApiError::invalid(format!("in the request body: {error}")))
}

/// The query parameters that have not been taken yet. An empty value counts as absent.
#[derive(Default)]
pub struct Params {
    given: BTreeMap<String, String>,
    known: Vec<&'static str>,
}

impl Params {
    pub fn parse(query: &str) -> ApiResult<Params> {
        Params::of(query_pairs(query)?)
    }

    pub fn of(pairs: Vec<(String, String)>) -> ApiResult<Params> {
        let mut params = Params::default();
        for (name, value) in pairs {
            if params.given.insert(name.clone(), value).is_some() {
                return Err(ApiError::invalid(format!(
                    "the parameter {name} is given twice"
                )));
            }
        }
        Ok(params)
    }

    /// Like [`Params::text`], where the empty string is a value.
    pub fn exact(&mut self, name: &'static str) -> Option<String> {
        self.known.push(name);
        self.given.remove(name)
    }

    pub fn text(&mut self, name: &'static str) -> Option<String> {
        self.exact(name).filter(|value| !value.is_empty())
    }

    pub fn required(&mut self, name: &'static str) -> ApiResult<String> {
        self.text(name)
            .ok_or_else(|| ApiError::invalid(format!("the parameter {name} is required")))
    }

    pub fn parsed<T>(
        &mut self,
        name: &'static str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> ApiResult<Option<T>> {
        let parse = |text: String| {
            parse(text.trim())
                .ok_or_else(|| ApiError::invalid(format!("{name}: {text:?} is not {expected}")))
        };
        self.text(name).map(parse).transpose()
    }

    pub fn number(
        &mut self,
        name: &'static str,
        range: RangeInclusive<usize>,
    ) -> ApiResult<Option<usize>> {
        let expected = format!("a number from {} to {}", range.start(), range.end());
        self.parsed(name, &expected, |text| {
            text.parse().ok().filter(|number| range.contains(number))
        })
    }

    pub fn choice(
        &mut self,
        name: &'static str,
        choices: &[&'static str],
    ) -> ApiResult<Option<&'static str>> {
        let expected = format!("one of {}", choices.join(", "));
        self.parsed(name, &expected, |text| {
            choices
                .iter()
                .copied()
                .find(|choice| choice.eq_ignore_ascii_case(text))
        })
    }

    pub fn flag(&mut self, name: &'static str) -> ApiResult<bool> {
        Ok(matches!(
            self.choice(name, &["true", "false", "1", "0"])?,
            Some("true" | "1")
        ))
    }

    pub fn finish(self) -> ApiResult<()> {
        let Some(name) = self.given.keys().next() else {
            return Ok(());
        };
        let known = if self.known.is_empty() {
            "none".to_owned()
        } else {
            self.known.join(", ")
        };
        Err(ApiError::invalid(format!(
            "unknown parameter {name:?}; this route takes {known}"
        )))
    }
}
