//! A registry request and its outcome, without HTTP's transport.

use super::records::json_text;
use super::state::LATEST;
use super::{Access, Code, Result, State, subject};
use bytes::Bytes;
use millrace_records::key_values::KeyValue;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

pub struct Request {
    pub method: String,
    /// Percent-decoded, like the query.
    pub path: Vec<String>,
    /// GET and POST ignore unknown parameters, because clients add new ones with each release.
    pub query: Vec<(String, String)>,
    pub body: Bytes,
    pub access: Access,
    /// Some older clients fail on fields such as `guid`, so newer ones announce themselves.
    pub accepts_new_fields: bool,
}

/// The response may be sent once the records are committed.
pub struct Outcome {
    pub body: String,
    pub records: Vec<KeyValue>,
}

pub(super) fn respond(body: impl Serialize) -> Result<Outcome> {
    write(Vec::new(), body)
}

pub(super) fn write(records: Vec<KeyValue>, body: impl Serialize) -> Result<Outcome> {
    Ok(Outcome {
        body: json_text(&body),
        records,
    })
}

pub(super) fn version_number(text: &str) -> Result<i32> {
    match text.trim().parse() {
        Ok(number @ (LATEST | 1..)) => Ok(number),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(LATEST),
        _ => Err(Code::InvalidVersion.with(format!(
            "The version '{text}' is neither a number from 1 to 2147483647 nor \"latest\""
        ))),
    }
}

/// A request that is being handled.
pub(super) struct Call<'a> {
    pub state: &'a State,
    pub request: &'a Request,
    /// From a path that starts with `/contexts/NAME`.
    pub context: &'a str,
    pub is_overdue: &'a dyn Fn() -> bool,
}

impl Call<'_> {
    pub fn params<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.request
            .query
            .iter()
            .filter(move |pair| pair.0 == name)
            .map(|pair| pair.1.as_str())
    }

    pub fn param<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.params(name).find(|value| !value.is_empty())
    }

    pub fn flag(&self, name: &str) -> bool {
        self.param(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true") || value == "1")
    }

    pub fn qualify(&self, subject: &str) -> String {
        subject::qualify(self.context, subject)
    }

    /// Applies `offset` and `limit`. A negative limit means none.
    pub fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Result<Vec<T>> {
        let number = |name, default| match self.param(name).map(str::parse::<i64>) {
            None | Some(Ok(..=0)) => Ok(default),
            Some(Ok(number)) => Ok(number as usize),
            Some(Err(_)) => {
                Err(Code::BadRequest.with(format!("The parameter {name} must be a number")))
            }
        };
        Ok(items
            .into_iter()
            .skip(number("offset", 0)?)
            .take(number("limit", usize::MAX)?)
            .collect())
    }

    /// `code` is for well-formed JSON with wrong fields.
    pub fn body<T: DeserializeOwned>(&self, code: Code, example: &str) -> Result<T> {
        let body = &self.request.body[..];
        let json = body
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(body)
            .trim_ascii_start();
        if body.starts_with(b"\xff\xfe") || body.starts_with(b"\xfe\xff") {
            return Err(Code::BadRequest.with("The request body is UTF-16; send UTF-8"));
        }
        if let Err(error) = serde_json::from_slice::<IgnoredAny>(json) {
            return Err(Code::BadRequest.with(format!(
                "The request body is not JSON: {error}. Send {example}"
            )));
        }
        if !json.starts_with(b"{") {
            return Err(code.with(format!(
                "The request body is not a JSON object. Send {example}"
            )));
        }
        let parsed =
            serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_slice(json));
        parsed.map_err(|error| code.with(format!("Invalid request body: {error}. Send {example}")))
    }

    /// Call this for each stored version that is parsed.
    pub fn check_deadline(&self) -> Result<()> {
        if (self.is_overdue)() {
            return Err(Code::Timeout.with("Comparing with the subject's versions took too long; retry, or delete old versions"));
        }
        Ok(())
    }
}
