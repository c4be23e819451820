//! The conditions of a record search. A record matches if it meets all of them.

use millrace_engine::api::{RecordTransaction, ScannedRecord};
use millrace_plumbing::text::strip_bom;
use millrace_records::schema_tags::{RecordPart, SchemaTag};
use regex::bytes::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use serde_json::Value;

const CONDITION_BYTES_MAX: usize = 1_024;
/// Parsing cannot yield, so a larger value would stall the shard.
const JSON_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Conditions {
    /// The exact key.
    pub key: Option<String>,
    /// `NAME`, `NAME=VALUE` or `NAME: VALUE`.
    pub header: Option<String>,
    /// Text in the key, the value or a header, in any letter case.
    pub text: Option<String>,
    /// `PATH` or `PATH=VALUE`, such as `items[0].id=7`.
    pub json: Option<String>,
    /// Whether records of aborted transactions match.
    pub aborted: bool,
    pub candidates: Option<Candidates>,
}

/// The records that a scan returns although their bytes do not match, for its caller to decode. Schemas are never parsed on a shard.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Candidates {
    WithSchemaId,
    All,
}

pub struct Filter {
    conditions: Conditions,
    text: Option<Regex>,
    json: Option<JsonCondition>,
}

fn name_and_value(condition: &str) -> (&str, Option<&str>) {
    condition
        .split_once('=')
        .map_or((condition, None), |(name, value)| (name, Some(value)))
}

impl Conditions {
    fn given(&self) -> impl Iterator<Item = &String> {
        [&self.key, &self.header, &self.text, &self.json]
            .into_iter()
            .flatten()
    }

    pub fn is_search(&self) -> bool {
        self.given().next().is_some()
    }

    pub fn compile(&self) -> Result<Filter, String> {
        if self
            .given()
            .any(|condition| condition.len() > CONDITION_BYTES_MAX)
        {
            return Err(format!(
                "a search condition may have at most {CONDITION_BYTES_MAX} bytes"
            ));
        }
        let text = self.text.as_ref().map(|text| {
            RegexBuilder::new(&regex::escape(text))
                .case_insensitive(true)
                .build()
        });
        Ok(Filter {
            conditions: self.clone(),
            text: text.transpose().map_err(|error| error.to_string())?,
            json: self.json.as_deref().map(JsonCondition::parse).transpose()?,
        })
    }
}

impl Filter {
    pub fn matches(&self, record: &ScannedRecord<'_>) -> bool {
        self.matches_envelope(record)
            && self.matches_content(record.key, record.value, record.headers())
    }

    pub fn is_candidate(&self, record: &ScannedRecord<'_>) -> bool {
        let has_schema_id = || {
            [record.key, record.value]
                .into_iter()
                .flatten()
                .any(|bytes| SchemaTag::split(bytes).0 != SchemaTag::Missing)
                || record
                    .headers()
                    .any(|(name, _)| RecordPart::ALL.iter().any(|part| part.header() == name))
        };
        self.conditions
            .candidates
            .is_some_and(|which| which == Candidates::All || has_schema_id())
            && self.matches_envelope(record)
    }

    /// The conditions that decoding does not affect.
    fn matches_envelope(&self, record: &ScannedRecord<'_>) -> bool {
        let has_header = |(name, value): (&str, Option<&str>)| {
            record.headers().any(|own| {
                own.0 == name.as_bytes()
                    && value.is_none_or(|value| own.1 == Some(value.as_bytes()))
            })
        };
        (self.conditions.aborted || record.transaction != Some(RecordTransaction::Aborted))
            && self.conditions.header.as_deref().is_none_or(|header| {
                // A name may contain a colon, so HTTP's notation is only a second reading.
                let as_in_http = header
                    .split_once(':')
                    .map(|(name, value)| (name, Some(value.trim_start())));
                has_header(name_and_value(header)) || as_in_http.is_some_and(has_header)
            })
    }

    pub fn matches_content<'a>(
        &self,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> bool {
        let has_text = |text: &Regex| {
            let headers = headers.flat_map(|(name, value)| [Some(name), value]);
            [value, key]
                .into_iter()
                .chain(headers)
                .flatten()
                .any(|bytes| text.is_match(bytes))
        };
        self.conditions
            .key
            .as_ref()
            .is_none_or(|wanted| key == Some(wanted.as_bytes()))
            && self.text.as_ref().is_none_or(has_text)
            && self
                .json
                .as_ref()
                .is_none_or(|json| value.is_some_and(|value| json.matches(value)))
    }
}

struct JsonCondition {
    pointer: String,
    /// Any of these; empty if the field only has to exist.
    values: Vec<Value>,
}

impl JsonCondition {
    fn parse(condition: &str) -> Result<JsonCondition, String> {
        let (path, value) = name_and_value(condition);
        let path = path.trim();
        let steps = path
            .strip_prefix("$.")
            .unwrap_or(path)
            .split(['.', '[', ']'])
            .filter(|step| !step.is_empty());
        let pointer: String = steps
            .map(|step| {
                format!(
                    "/{}",
                    step.trim_matches(['"', '\''])
                        .replace('~', "~0")
                        .replace('/', "~1")
                )
            })
            .collect();
        if pointer.is_empty() || path.contains(['<', '>', '!', '*', '?', '{']) {
            return Err(format!(
                "json: {condition:?} is not PATH or PATH=VALUE, such as items[0].id=7; only equality is supported"
            ));
        }
        let mut values = Vec::new();
        if let Some(text) = value.map(|value| value.strip_prefix('=').unwrap_or(value).trim()) {
            values.push(Value::from(text));
            values.extend(
                text.strip_prefix('\'')
                    .and_then(|rest| rest.strip_suffix('\''))
                    .map(Value::from),
            );
            values.extend(serde_json::from_str::<Value>(text));
        }
        Ok(JsonCondition { pointer, values })
    }

    fn matches(&self, bytes: &[u8]) -> bool {
        // Integers are compared exactly: IDs exceed the precision of a float.
        let is_equal = |a: &Value, b: &Value| {
            a == b || ((a.is_f64() || b.is_f64()) && a.as_f64() == b.as_f64())
        };
        let accepts = |field: &Value| {
            self.values.is_empty() || self.values.iter().any(|value| is_equal(value, field))
        };
        let bytes = strip_bom(bytes);
        bytes.len() <= JSON_BYTES_MAX
            && serde_json::from_slice(bytes)
                .is_ok_and(|root: Value| root.pointer(&self.pointer).is_some_and(accepts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_conditions_accept_the_usual_spellings() {
        let value = br#"{"id": 9007199254740993, "code": "7", "items": [{"price": 2.0, "name": "a=b"}], "a/b": null}"#;
        for (condition, expected) in [
            ("id=9007199254740993", true),
            ("id=9007199254740992", false),
            ("code=7", true),
            ("$.code == \"7\"", true),
            (".code='7'", true),
            ("items[0].price=2", true),
            ("items.0.name=a=b", true),
            ("items[1]", false),
            ("a/b", true),
        ] {
            assert_eq!(
                JsonCondition::parse(condition).unwrap().matches(value),
                expected,
                "{condition}"
            );
        }
        for unsupported in ["id>3", "id!=3", "items[*].price=2", "=1"] {
            assert!(JsonCondition::parse(unsupported).is_err(), "{unsupported}");
        }
    }
}
