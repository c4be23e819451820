//! Converts records between JSON and Confluent's wire format: message indexes, then the message.

use regex::{Captures, Regex};
use std::borrow::Cow;
use std::io;
use std::sync::LazyLock;

use prost_reflect::prost::encoding::{decode_varint, encode_varint};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::Any;
use prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MessageDescriptor, ReflectMessage, SerializeOptions,
    Value,
};

use super::lexer::Lexer;
use super::limits::{self, check_depth, check_limit, MESSAGE_COST, VALUES_MAX};
use super::link::Linked;
use super::wire::measure;
use super::{fail, invalid, qualify, Result};
use crate::budget::Budget;
use crate::types::{FieldKind, FieldType, DECODED_BYTES_MAX};

/// Each level of `Any` copies its content. This many bytes count as one value.
const COPIED_BYTES_PER_VALUE: usize = 32;

fn budget() -> Budget {
    limits::budget(VALUES_MAX, "values in a record")
}

pub(super) fn decode(schema: &Linked, mut payload: &[u8]) -> Result<String> {
    check_limit(payload.len(), DECODED_BYTES_MAX, "bytes in a record")?;
    let indexes = match take_index(&mut payload)? {
        0 => vec![0],
        count => {
            check_depth(count)?;
            (0..count)
                .map(|_| take_index(&mut payload))
                .collect::<Result<_>>()?
        }
    };
    let message = decode_message(message_at(schema, &indexes)?, payload, 1, &mut budget())?;
    let options = SerializeOptions::new()
        .use_proto_field_name(true)
        .skip_default_fields(false);
    let mut serializer = serde_json::Serializer::new(BoundedJson(Vec::new()));
    message
        .serialize_with_options(&mut serializer, &options)
        .map_err(invalid)?;
    String::from_utf8(serializer.into_inner().0).map_err(invalid)
}

/// Rewrites numbers such as `9007199254740993.0` as integers. They would be rounded to a float on their way to a 64-bit field.
fn with_exact_integers(json: &str) -> Cow<'_, str> {
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#""(?:[^"\\]|\\.)*"|[0-9][0-9.eE+-]*"#).expect("a valid pattern")
    });
    let exact = |token: &str| {
        let (mantissa, exponent) = token.split_once(['e', 'E']).unwrap_or((token, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let fraction = fraction.trim_end_matches('0');
        let zeros = exponent
            .parse::<u32>()
            .ok()?
            .checked_sub(fraction.len() as u32)?;
        let number = format!("{whole}{fraction}")
            .parse::<u64>()
            .ok()?
            .checked_mul(10u64.checked_pow(zeros)?)?;
        (number >> f64::MANTISSA_DIGITS > 0).then(|| number.to_string())
    };
    TOKEN.replace_all(json, |token: &Captures<'_>| {
        exact(&token[0]).unwrap_or_else(|| token[0].to_owned())
    })
}

pub(super) fn encode(schema: &Linked, json: &str, name: Option<&str>) -> Result<Vec<u8>> {
    let indexes = indexes_of(schema, name)?;
    let kind = message_at(schema, &indexes)?;
    measure_json(json, kind.parent_pool())?;
    let json = with_exact_integers(json);
    let mut deserializer = serde_json::Deserializer::from_str(&json);
    let mut track = serde_path_to_error::Track::new();
    let tracked = serde_path_to_error::Deserializer::new(&mut deserializer, &mut track);
    let message = DynamicMessage::deserialize(kind, tracked).map_err(|error| {
        let (path, text) = (track.path().to_string(), error.to_string());
        // The position is in the rewritten text, and the path says more.
        let error = text
            .rsplit_once(" at line ")
            .map_or(&*text, |parts| parts.0);
        invalid(format!(
            "at {:.200}: {error}",
            format!("$.{path}").trim_end_matches('.')
        ))
    })?;
    deserializer.end().map_err(invalid)?;
    // Consumers reject a record that lacks a required field.
    let mut values = budget();
    visit_messages(&message, 1, &mut |message, _| {
        let kind = message.descriptor();
        values.spend(kind.fields().len() / 16)?;
        let missing = kind
            .fields()
            .find(|field| field.is_required() && !message.has_field(field));
        missing.map_or(Ok(()), |field| {
            fail(format!("required field {} is missing", field.full_name()))
        })
    })?;
    let mut payload = Vec::new();
    if indexes != [0] {
        encode_varint(indexes.len() as u64 * 2, &mut payload);
    }
    for index in indexes {
        encode_varint(index as u64 * 2, &mut payload);
    }
    message.encode(&mut payload).map_err(invalid)?;
    Ok(payload)
}

fn kind_of(kind: &Kind) -> FieldKind {
    match kind {
        Kind::String | Kind::Bytes | Kind::Enum(_) => FieldKind::Text,
        Kind::Message(inner) => match inner.full_name().strip_prefix("google.protobuf.") {
            Some("StringValue" | "BytesValue" | "Value") => FieldKind::Text,
            Some("Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value") => FieldKind::Integer,
            _ => FieldKind::Json,
        },
        Kind::Bool | Kind::Float | Kind::Double => FieldKind::Json,
        _ => FieldKind::Integer,
    }
}

pub(super) fn field_type(schema: &Linked, name: &str, message: Option<&str>) -> Result<FieldType> {
    let message = message_at(schema, &indexes_of(schema, message)?)?;
    let field = message
        .get_field_by_json_name(name)
        .or_else(|| message.get_field_by_name(name));
    Ok(field.map_or_else(FieldType::default, |field| FieldType {
        kind: if field.is_list() {
            FieldKind::Json
        } else {
            kind_of(&field.kind())
        },
        is_nullable: false,
        is_optional: !field.is_required(),
    }))
}

/// Takes a zigzag varint that is not negative.
fn take_index(payload: &mut &[u8]) -> Result<usize> {
    match decode_varint(payload) {
        Ok(value) if value & 1 == 0 => usize::try_from(value / 2).map_err(invalid),
        _ => fail("the record does not start with valid message indexes"),
    }
}

fn message_at(schema: &Linked, indexes: &[usize]) -> Result<MessageDescriptor> {
    let pool = schema.pool.clone()?;
    if let Some(name) = &schema.redefined {
        return fail(format!(
            "records cannot be converted, as the schema redefines {name}"
        ));
    }
    let missing = || {
        invalid(format!(
            "the schema has no message at the indexes {indexes:?}"
        ))
    };
    let (mut name, mut messages) = (schema.records.package.clone(), &schema.records.messages);
    for index in indexes {
        name = qualify(&name, messages.get(*index).ok_or_else(missing)?);
        messages = &schema.symbols.types[&name].nested;
    }
    pool.get_message_by_name(&name).ok_or_else(missing)
}

/// Accepts a name with or without the package. The default is the first message.
fn indexes_of(schema: &Linked, name: Option<&str>) -> Result<Vec<usize>> {
    let Some(name) = name else {
        return Ok(vec![0]);
    };
    let missing = || invalid(format!("the schema has no message \"{name}\""));
    let (mut scope, mut messages) = (schema.records.package.clone(), &schema.records.messages);
    let name = name.trim_start_matches('.');
    let mut indexes = Vec::new();
    for part in name
        .strip_prefix(&qualify(&scope, ""))
        .unwrap_or(name)
        .split('.')
    {
        indexes.push(
            messages
                .iter()
                .position(|message| message == part)
                .ok_or_else(missing)?,
        );
        scope = qualify(&scope, part);
        messages = &schema.symbols.types[&scope].nested;
    }
    Ok(indexes)
}

/// Also checks the content of each `Any`, which the JSON serializer decodes without limits.
fn decode_message(
    kind: MessageDescriptor,
    bytes: &[u8],
    depth: usize,
    values: &mut Budget,
) -> Result<DynamicMessage> {
    measure(&mut &*bytes, Some(&kind), depth, values)?;
    let message = DynamicMessage::decode(kind, bytes).map_err(invalid)?;
    visit_messages(&message, depth, &mut |message, depth| {
        let kind = message.descriptor();
        if kind.full_name() == "google.protobuf.Any" {
            let any: Any = message.transcode_to().map_err(invalid)?;
            values.spend(any.value.len() / COPIED_BYTES_PER_VALUE)?;
            let name = any.type_url.rsplit('/').next().unwrap_or_default();
            let Some(inner) = kind.parent_pool().get_message_by_name(name) else {
                return fail(format!(
                    "the schema does not define \"{name:.200}\", the type of an Any"
                ));
            };
            decode_message(inner, &any.value, depth + 1, values)?;
        }
        Ok(())
    })?;
    Ok(message)
}

fn visit_messages(
    message: &DynamicMessage,
    depth: usize,
    visit: &mut dyn FnMut(&DynamicMessage, usize) -> Result<()>,
) -> Result<()> {
    visit(message, depth)?;
    for value in message
        .fields()
        .map(|field| field.1)
        .chain(message.extensions().map(|field| field.1))
    {
        let items = value.as_list().unwrap_or(std::slice::from_ref(value));
        let entries = value.as_map().into_iter().flat_map(|map| map.values());
        for inner in items.iter().chain(entries).filter_map(Value::as_message) {
            visit_messages(inner, depth + 1, visit)?;
        }
    }
    Ok(())
}

/// Charges the time and memory that deserializing would take. JSON's tokens are a subset of those of .proto text.
fn measure_json(json: &str, pool: &DescriptorPool) -> Result<()> {
    check_limit(json.len(), DECODED_BYTES_MAX, "bytes in a record")?;
    // Setting a field searches its oneof, or the extensions.
    let oneofs = pool
        .all_messages()
        .filter_map(|m| m.oneofs().map(|oneof| oneof.fields().len()).max());
    let searched = oneofs.fold(pool.all_extensions().len(), usize::max);
    // With well-known types, any JSON scalar can turn into a message.
    let wrapped = pool.files().any(|file| {
        file.package_name() == "google.protobuf" && !file.name().ends_with("descriptor.proto")
    });
    let has_masks = pool
        .get_message_by_name("google.protobuf.FieldMask")
        .is_some();
    let mut values = budget();
    let mut depth = 0usize;
    for token in Lexer::new(json) {
        let cost = match token {
            "{" | "[" => {
                depth += 1;
                MESSAGE_COST
            }
            "}" | "]" => {
                depth = depth.saturating_sub(1);
                0
            }
            ":" => searched / 16,
            "," if wrapped => MESSAGE_COST / 2,
            "," => 1,
            // A field mask is split at its commas.
            _ if has_masks => 2 * (token.matches(',').count() + token.matches("\\u002").count()),
            _ => 0,
        };
        check_depth(depth)?;
        // Each level computes the length of all that it contains, and an `Any` copies it.
        values.spend(cost + depth / 8 * (1 + token.len() / COPIED_BYTES_PER_VALUE))?;
    }
    Ok(())
}

struct BoundedJson(Vec<u8>);

impl io::Write for BoundedJson {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check_limit(
            self.0.len() + bytes.len(),
            DECODED_BYTES_MAX,
            "bytes of JSON",
        )
        .map_err(io::Error::other)?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
