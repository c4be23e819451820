//! Converts plain JSON, or Avro's JSON encoding, to Avro's binary encoding. A value that would change is an error.

use std::collections::HashMap;

use prost_reflect::prost::encoding::encode_varint;

use super::decimal::{Decimal, looks_like_base64, looks_like_number};
use super::json::{self, Json, Object};
use super::limits::{self, DECIMAL_BYTES_MAX, VALUES_MAX};
use super::model::{Kind, Model, Record, Shape, Type, TypeId, Union};
use super::number::{self, Float};
use super::path::{Path, Step, list};
use super::{Result, fail};
use crate::budget::Budget;
use crate::tree::{Member, excerpt};
use crate::types::{DECODED_BYTES_MAX, NESTING_MAX, SchemaError};

pub(super) fn encode(model: &Model, text: &str, is_avro_json: bool) -> Result<Vec<u8>> {
    limits::budget("the record's JSON", DECODED_BYTES_MAX, "bytes").spend(text.len())?;
    let value = json::parse(
        text,
        &json::RECORD,
        &mut limits::budget("the record", VALUES_MAX, "JSON values"),
    )?;
    let mut encoder = Encoder {
        model,
        out: Vec::new(),
        path: Path::default(),
        in_default: false,
        is_avro_json,
        budget: limits::steps("encoding the record"),
    };
    let root = &model[model.root];
    let result = match root.kind {
        // Confluent's serializers write top-level bytes without a length.
        Kind::Bytes => encoder.bytes(root, &value, None),
        _ => encoder.value(model.root, &value).map(|()| encoder.out),
    };
    result.or_else(|(Failure::Mismatch { text, .. } | Failure::Fatal(text))| fail(text))
}

enum Failure {
    /// Another branch of a union may still fit.
    Mismatch {
        text: String,
        depth: usize,
    },
    Fatal(String),
}

impl From<SchemaError> for Failure {
    fn from(error: SchemaError) -> Self {
        Failure::Fatal(error.0)
    }
}

type Attempt<T = ()> = Result<T, Failure>;

struct Encoder<'a> {
    model: &'a Model,
    out: Vec<u8>,
    path: Path<'a>,
    /// Defaults follow Avro's rules: no wrappers, rounded floats, and unknown fields ignored.
    in_default: bool,
    /// Avro's JSON encoding has decimals as their bytes, and rounds floats.
    is_avro_json: bool,
    budget: Budget,
}

impl<'a> Encoder<'a> {
    fn reject<T>(&mut self, reason: &str) -> Attempt<T> {
        let origin = if self.in_default {
            " (in the schema's default)"
        } else {
            ""
        };
        let text = format!("at {}{origin}: {reason}", self.path);
        // Unions can fail many times over, and formatting dominates the cost of each attempt.
        self.budget.spend(text.len() / 2)?;
        Err(Failure::Mismatch {
            text,
            depth: self.path.0.len(),
        })
    }

    fn expected<T>(&mut self, expected: &str, value: &Json) -> Attempt<T> {
        self.reject(&format!("expected {expected}, found {}", value.describe()))
    }

    fn long(&mut self, value: i64) {
        encode_varint(((value << 1) ^ (value >> 63)) as u64, &mut self.out);
    }

    fn sized(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }

    fn nested(&mut self, step: Step<'a>, id: TypeId, value: &'a Json) -> Attempt {
        if self.path.0.len() == NESTING_MAX {
            return Err(Failure::Fatal(format!(
                "at {}: nesting exceeds the limit of {NESTING_MAX} levels",
                self.path
            )));
        }
        self.path.0.push(step);
        let result = self.value(id, value);
        self.path.0.pop();
        result
    }

    fn value(&mut self, id: TypeId, value: &'a Json) -> Attempt {
        match value {
            Json::String(text) => self.budget.spend_on(text)?,
            Json::Number(text) => self.budget.spend(2 + text.len() / 4)?,
            _ => self.budget.spend(1)?,
        }
        let node = &self.model[id];
        match (&node.kind, value) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => self.out.push(u8::from(*value)),
            (Kind::Int, Json::Number(text)) => {
                self.integer(text, i32::MIN.into(), i32::MAX.into())?
            }
            (Kind::Long, Json::Number(text)) => self.integer(text, i64::MIN, i64::MAX)?,
            (Kind::Float, _) => self
                .float::<f32>("float", value)
                .map(|value| self.out.extend(value.to_le_bytes()))?,
            (Kind::Double, _) => self
                .float::<f64>("double", value)
                .map(|value| self.out.extend(value.to_le_bytes()))?,
            (Kind::String, Json::String(text)) => self.sized(text.as_bytes()),
            (Kind::Bytes, _) => self
                .bytes(node, value, None)
                .map(|bytes| self.sized(&bytes))?,
            (Kind::Fixed(size), _) => self
                .bytes(node, value, Some(*size))
                .map(|bytes| self.out.extend(bytes))?,
            (Kind::Enum(enumeration), Json::String(symbol)) => {
                match enumeration.positions.get(&**symbol) {
                    Some(position) => self.long(*position as i64),
                    None => {
                        let symbols = list(enumeration.symbols.iter().map(String::as_str));
                        return self.expected(&format!("one of {symbols}"), value);
                    }
                }
            }
            (Kind::Array(id), Json::Array(items)) => {
                self.begin_block(items.len());
                for (index, item) in items.iter().enumerate() {
                    self.nested(Step::Index(index), *id, item)?;
                }
                self.long(0);
            }
            (Kind::Map(id), Json::Object(members)) => {
                self.begin_block(members.len());
                for (key, item) in members.entries() {
                    self.budget.spend_on(key)?;
                    self.sized(key.as_bytes());
                    self.nested(Step::Key(key), *id, item)?;
                }
                self.long(0);
            }
            (Kind::Record(record), Json::Object(members)) => self.record(node, record, members)?,
            (Kind::Union(union), _) => self.union(node, union, value)?,
            _ => return self.expected(&node.describe(self.model), value),
        }
        Ok(
            limits::budget("the encoded record", DECODED_BYTES_MAX, "bytes")
                .spend(self.out.len())?,
        )
    }

    fn begin_block(&mut self, count: usize) {
        if count > 0 {
            self.long(count as i64);
        }
    }

    fn integer(&mut self, text: &str, min: i64, max: i64) -> Attempt {
        let Some(value) = number::integer(text).filter(|value| (min..=max).contains(value)) else {
            return self.reject(&format!(
                "expected an integer from {min} to {max}, found {}",
                excerpt(text)
            ));
        };
        self.long(value);
        Ok(())
    }

    fn float<F: Float>(&mut self, keyword: &str, value: &Json) -> Attempt<F> {
        let (text, is_exempt) = match value {
            Json::Number(text) => (&**text, self.in_default),
            Json::String(text) if number::is_non_finite_name(text) => (&**text, true),
            _ => return self.expected(keyword, value),
        };
        match text.parse::<F>() {
            Ok(parsed) if is_exempt || number::keeps_digits(text, parsed) => Ok(parsed),
            Ok(parsed) if self.is_avro_json && parsed.into().is_finite() => Ok(parsed),
            Ok(parsed) if parsed.into().is_finite() => self.reject(&format!(
                "a {keyword} cannot hold {}; the nearest value is {parsed:?}",
                excerpt(text)
            )),
            _ => self.reject(&format!(
                "{} is out of range for a {keyword}",
                excerpt(text)
            )),
        }
    }

    fn bytes(&mut self, node: &Type, value: &Json, size: Option<usize>) -> Attempt<Vec<u8>> {
        match (value, node.decimal) {
            (Json::Number(text), Some(decimal)) => {
                let Some(bytes) = decimal.encode(text, size) else {
                    let (before, after) = (decimal.precision - decimal.scale, decimal.scale);
                    return self.expected(&format!("a decimal of at most {before} digits before the point and {after} after it"), value);
                };
                self.budget
                    .spend(Decimal::steps(bytes.len()) + decimal.scale / 32)?;
                Ok(bytes)
            }
            (Json::String(text), _) if self.in_default => self.latin1(text, value, size),
            // As bytes, "12.5" would silently become 825372213, and "N/A" 5123905.
            (Json::String(text), Some(_)) if !self.is_avro_json || looks_like_number(text) || looks_like_base64(text) => {
                self.expected("a decimal number such as 1234.5, without quotes", value)
            }
            (Json::String(text), Some(decimal)) => {
                let bytes = self.latin1(text, value, size)?;
                self.budget.spend(Decimal::steps(bytes.len().min(DECIMAL_BYTES_MAX)))?;
                if (1..=DECIMAL_BYTES_MAX).contains(&bytes.len()) && decimal.is_within_precision(&bytes) {
                    return Ok(bytes);
                }
                self.expected(&format!("a number, or the bytes of a decimal of at most {} digits", decimal.precision), value)
            }
            _ if node.is_opaque_decimal() && value.as_str().is_none_or(looks_like_number) => {
                self.expected("the decimal's bytes, as numbers are converted only with a valid precision and scale", value)
            }
            (Json::String(text), None) => self.latin1(text, value, size),
            (_, Some(_)) => self.expected("a decimal number", value),
            (_, None) => self.expected("bytes as a string", value),
        }
    }

    fn latin1(&mut self, text: &str, value: &Json, size: Option<usize>) -> Attempt<Vec<u8>> {
        let bytes: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
        match (bytes, size) {
            (Ok(bytes), Some(size)) if bytes.len() != size => {
                self.reject(&format!("expected {size} bytes, found {}", bytes.len()))
            }
            (Ok(bytes), _) => Ok(bytes),
            (Err(_), _) => self.expected("bytes as characters from \\u0000 to \\u00FF", value),
        }
    }

    fn record(&mut self, node: &Type, record: &'a Record, members: &'a Object) -> Attempt {
        let mut given = HashMap::new();
        for (key, value) in members.entries() {
            self.budget.spend_on(key)?;
            if let Some(position) = record.positions.get(&**key) {
                given.insert(*position, value);
            } else if !self.in_default {
                let fields = list(record.fields.iter().map(|field| &*field.name));
                return self.reject(&format!(
                    "unknown field {:?}; {} has {fields}",
                    excerpt(key),
                    node.label()
                ));
            }
        }
        for (position, field) in record.fields.iter().enumerate() {
            let explicit = given.get(&position).copied();
            let Some(value) = explicit.or(field.default.as_ref()) else {
                return self.reject(&format!(
                    "the field {:?} is missing and has no default",
                    field.name
                ));
            };
            let outer = self.in_default;
            self.in_default |= explicit.is_none();
            let result = self.nested(Step::Key(&field.name), field.id, value);
            self.in_default = outer;
            result?;
        }
        Ok(())
    }

    /// The branch and the content of `{"label": content}`.
    fn wrapped(&self, union: &Union, value: &'a Json) -> Option<(usize, &'a Json)> {
        let [
            Member {
                name: label,
                value: content,
            },
        ] = value.members()
        else {
            return None;
        };
        let position = union.position(self.model, label)?;
        // {"map": 1} cannot wrap a map, so it is one.
        let is_plain = self.model[union.branches[position]].shape() == Shape::Object
            && Shape::of(content) != Shape::Object;
        (!self.in_default && !is_plain).then_some((position, content))
    }

    fn union(&mut self, node: &Type, union: &Union, value: &'a Json) -> Attempt {
        if let Some((position, content)) = self.wrapped(union, value) {
            self.long(position as i64);
            return self.value(union.branches[position], content);
        }
        self.budget.spend(union.branches.len() / 4)?;
        let (model, shape, start) = (self.model, Shape::of(value), self.out.len());
        // Strings also spell NaN and the bytes of a decimal, but a branch for text takes precedence.
        let takes_numbers = shape == Shape::String
            && (self.in_default || union.branches.iter().all(|id| model[*id].shape() != shape));
        let mut closest: Option<(String, usize)> = None;
        let mut candidates: Vec<(usize, TypeId)> =
            union.branches.iter().copied().enumerate().collect();
        candidates.retain(|(_, id)| {
            model[*id].shape() == shape || (takes_numbers && model[*id].shape() == Shape::Number)
        });
        if !self.in_default {
            candidates.sort_by_cached_key(|(_, id)| distance(&model[*id], value));
        }
        for (tried, (position, id)) in candidates.iter().enumerate() {
            self.long(*position as i64);
            match self.value(*id, value) {
                Ok(()) => {
                    return self.check_unambiguous(&model[*id], &candidates[tried + 1..], value);
                }
                Err(Failure::Mismatch { text, depth }) => {
                    self.out.truncate(start);
                    // The branch that matched furthest is probably the intended one.
                    closest = closest
                        .filter(|best| best.1 >= depth)
                        .or(Some((text, depth)));
                }
                fatal => return fatal,
            }
        }
        match closest {
            Some((text, depth)) => Err(Failure::Mismatch { text, depth }),
            None => self.expected(&format!("one of {}", node.describe(model)), value),
        }
    }

    /// Fails if another record fits `value` as closely as `chosen`.
    fn check_unambiguous(
        &mut self,
        chosen: &Type,
        others: &[(usize, TypeId)],
        value: &'a Json,
    ) -> Attempt {
        if self.in_default || !matches!(chosen.kind, Kind::Record(_)) {
            return Ok(());
        }
        let (model, members, end) = (self.model, value.members(), self.out.len());
        for (_, id) in others {
            let other = &model[*id];
            let Kind::Record(record) = &other.kind else {
                continue;
            };
            let known = members
                .iter()
                .take_while(|member| record.field(&member.name).is_some())
                .count();
            self.budget.spend(1 + known)?;
            if known < members.len() || distance(other, value) > distance(chosen, value) {
                continue;
            }
            match self.value(*id, value) {
                Ok(()) => {
                    let (first, second) = (chosen.label(), other.label());
                    return Err(Failure::Fatal(format!(
                        "at {}: the value fits both {first} and {second}; name its type, as in {{\"{first}\": ...}}",
                        self.path
                    )));
                }
                Err(Failure::Mismatch { .. }) => self.out.truncate(end),
                fatal => return fatal,
            }
        }
        Ok(())
    }
}

/// Orders the branches of a union that may take `value`: 0 keeps the value as it is.
fn distance(branch: &Type, value: &Json) -> u8 {
    match (&branch.kind, value) {
        (Kind::Float, Json::Number(text)) => match text.parse::<f32>() {
            Ok(narrow)
                if number::keeps_digits(text, f64::from(narrow))
                    && text.parse() == Ok(f64::from(narrow)) =>
            {
                0
            }
            _ => 2,
        },
        (Kind::Double, Json::Number(text)) => u8::from(
            !text
                .parse()
                .is_ok_and(|wide: f64| number::keeps_digits(text, wide)),
        ),
        (Kind::Bytes | Kind::Fixed(_), Json::String(_)) => 1,
        (Kind::Record(record), _) => u8::from(record.fields.len() != value.members().len()),
        (Kind::Map(_), _) => 1,
        _ => 0,
    }
}
