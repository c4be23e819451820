//! Converts plain JSON, or Avro's JSON encoding, to Avro's binary encoding. A value that would change is an error.

use std::collections::HashMap;

use super::json::{self, Json, Object};
use super::limits::{self, VALUES_MAX};
use super::model::{Kind, Model, Record, Shape, Type, TypeId, Union};
use super::number::{self, Decimal, Float};
use super::path::{list, Path, Step};
use super::{fail, Result};
use crate::budget::Budget;
use crate::tree::{excerpt, Member};
use crate::types::{SchemaError, DECODED_BYTES_MAX, NESTING_MAX};

pub(super) fn encode(model: &Model, text: &str, takes_decimal_bytes: bool) -> Result<Vec<u8>> {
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
        takes_decimal_bytes,
        budget: limits::steps("encoding the record"),
    };
    let root = &model[model.root];
    let result = match root.kind {
        // Confluent's serializers write top-level bytes without a length.
        Kind::Bytes => encoder.bytes(root, &value, None),
        _ => encoder.value(model.root, &value).map(|()| encoder.out),
    };
    result.or_else(|(Failure::Mismatch { text, .. } | Failure::Limit(text))| fail(text))
}

enum Failure {
    /// Another branch of a union may still fit.
    Mismatch {
        text: String,
        depth: usize,
    },
    Limit(String),
}

impl From<SchemaError> for Failure {
    fn from(error: SchemaError) -> Self {
        Failure::Limit(error.0)
    }
}

type Attempt<T = ()> = Result<T, Failure>;

struct Encoder<'a> {
    model: &'a Model,
    out: Vec<u8>,
    path: Path<'a>,
    /// Defaults follow Avro's rules: no wrappers, rounded floats, and unknown fields ignored.
    in_default: bool,
    takes_decimal_bytes: bool,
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
        let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
        while zigzag >= 0x80 {
            self.out.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        self.out.push(zigzag as u8);
    }

    fn sized(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }

    fn nested(&mut self, step: Step<'a>, id: TypeId, value: &'a Json) -> Attempt {
        if self.path.0.len() == NESTING_MAX {
            return Err(Failure::Limit(format!(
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
            // As bytes, "12.5" would silently become 825372213, and "N/A" 5123905.
            (Json::String(text), Some(_))
                if !self.in_default && text.trim().parse::<f64>().is_ok() =>
            {
                self.expected("a decimal as a number without quotes", value)
            }
            (Json::String(_), Some(_)) if !self.in_default && !self.takes_decimal_bytes => {
                self.expected("a decimal number such as 1234.5", value)
            }
            (Json::String(text), _) => match (
                text.chars()
                    .map(u8::try_from)
                    .collect::<Result<Vec<_>, _>>(),
                size,
            ) {
                (Ok(bytes), Some(size)) if bytes.len() != size => {
                    self.reject(&format!("expected {size} bytes, found {}", bytes.len()))
                }
                (Ok(bytes), _) => Ok(bytes),
                (Err(_), _) => self.expected("bytes as characters from \\u0000 to \\u00FF", value),
            },
            (_, Some(_)) => self.expected("a decimal number", value),
            (_, None) => self.expected("bytes as a string", value),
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
        let [Member {
            name: label,
            value: content,
        }] = value.members()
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
        for (position, id) in union.branches.iter().enumerate() {
            let own = model[*id].shape();
            if own != shape && !(takes_numbers && own == Shape::Number) {
                continue;
            }
            self.long(position as i64);
            match self.value(*id, value) {
                Err(Failure::Mismatch { text, depth }) => {
                    self.out.truncate(start);
                    // The branch that matched furthest is probably the intended one.
                    closest = closest
                        .filter(|best| best.1 >= depth)
                        .or(Some((text, depth)));
                }
                done => return done,
            }
        }
        match closest {
            Some((text, depth)) => Err(Failure::Mismatch { text, depth }),
            None => self.expected(&format!("one of {}", node.describe(model)), value),
        }
    }
}
