//! The formats of keys and values without a schema. Numbers are big-endian, as Kafka's serializers write them.

use super::consumer_offsets;
use millrace_coord::GROUP_TOPIC;
use millrace_http_server::error::ApiResult;
use millrace_http_server::input::Params;
use millrace_records::schema_tags::RecordPart;
use millrace_schema::parse_float;
use millrace_wire::record::Record;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    Text,
    Hex,
    Short,
    Int,
    Long,
    Float,
    Double,
    ConsumerOffsets,
}

/// Of the key and of the value. `None` decodes by the schema ID, if there is one.
pub type Formats = [Option<Format>; 2];

#[derive(Serialize)]
pub struct Deserialized {
    format: Format,
    /// `None` if the bytes are not in the format.
    pub text: Option<String>,
}

pub fn take(params: &mut Params, topic: &str) -> ApiResult<Formats> {
    let expected = "auto, text, hex, short, int, long, float, double or consumer_offsets";
    let parse = |name: &str| match name.to_ascii_lowercase() {
        name if name == "auto" => Some(None),
        name => serde_json::from_value(name.into()).ok(),
    };
    let given = [
        params.parsed("key_format", expected, parse)?,
        params.parsed("value_format", expected, parse)?,
    ];
    Ok(given.map(|format| {
        format
            .flatten()
            .or((topic == GROUP_TOPIC).then_some(Format::ConsumerOffsets))
    }))
}

impl Format {
    /// `None` for a null key or value.
    pub fn deserialize(self, record: &Record, part: RecordPart) -> Option<Deserialized> {
        let bytes = [&record.key, &record.value][part as usize].as_deref()?;
        Some(Deserialized {
            format: self,
            text: self.text_of(bytes, part, record.key.as_deref()),
        })
    }

    /// A key as [`Format::deserialize`] shows it, such as `19.9` for `19.90`; `None` if it is not in this format.
    pub fn canonical_key(self, typed: &str) -> Option<String> {
        self.text_of(&self.serialize(typed).ok()?, RecordPart::Key, None)
    }

    fn text_of(self, bytes: &[u8], part: RecordPart, key: Option<&[u8]>) -> Option<String> {
        Some(match self {
            Format::Text => std::str::from_utf8(bytes).ok()?.to_owned(),
            Format::Hex => bytes
                .iter()
                .flat_map(|byte| [byte >> 4, byte & 15])
                .filter_map(|digit| char::from_digit(digit.into(), 16))
                .collect(),
            Format::Short => i16::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Format::Int => i32::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Format::Long => i64::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Format::Float => format!("{:?}", f32::from_be_bytes(bytes.try_into().ok()?)),
            Format::Double => format!("{:?}", f64::from_be_bytes(bytes.try_into().ok()?)),
            Format::ConsumerOffsets if part == RecordPart::Key => {
                consumer_offsets::key(bytes)?.to_string()
            }
            Format::ConsumerOffsets => consumer_offsets::value(key?, bytes)?.to_string(),
        })
    }

    /// The error says what was expected.
    pub fn serialize(self, text: &str) -> Result<Vec<u8>, &'static str> {
        let number = text.trim();

        Ok(match self {
            Format::Text => text.into(),
            Format::Hex => parse_hex(text).ok_or("pairs of hexadecimal digits")?,
            Format::Short => number
                .parse::<i16>()
                .or(Err("a 16-bit integer"))?
                .to_be_bytes()
                .into(),
            Format::Int => number
                .parse::<i32>()
                .or(Err("a 32-bit integer"))?
                .to_be_bytes()
                .into(),
            Format::Long => number
                .parse::<i64>()
                .or(Err("a 64-bit integer"))?
                .to_be_bytes()
                .into(),
            Format::Float => parse_float::<f32>(number)
                .ok_or("a number that a 32-bit float holds exactly, such as 19.90")?
                .to_be_bytes()
                .into(),
            Format::Double => parse_float::<f64>(number)
                .ok_or("a number that a 64-bit float holds exactly, such as 19.90")?
                .to_be_bytes()
                .into(),
            Format::ConsumerOffsets => {
                return Err("a format other than consumer_offsets, which can only be read");
            }
        })
    }
}

fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let pairs = text
        .split_whitespace()
        .flat_map(|word| word.strip_prefix("0x").unwrap_or(word).as_bytes().chunks(2));
    let digit = |pair: &[u8], at: usize| char::from(*pair.get(at)?).to_digit(16);
    pairs
        .map(|pair| Some((digit(pair, 0)? << 4 | digit(pair, 1)?) as u8))
        .collect()
}
