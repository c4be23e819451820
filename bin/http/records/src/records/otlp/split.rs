//! Splits an OTLP export request into smaller ones. Each part repeats its resource and scope, and unknown fields are kept.
//!
//! An item (a log record, a span or a data point) is rejected if no part can hold it.

use crate::budget::BODY_BYTES_MAX;
use crate::records::input::{RECORDS_MAX, too_many};
use crate::records::json_split::{Cursor, fault};
use crate::records::rejections::Rejections;
use millrace_http_server::error::{ApiError, ApiResult, json_text};
use millrace_plumbing::text::strip_bom;
use prost_reflect::prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};
use std::fmt;

/// The number and JSON name of the field that leads to the items: one repeated field, or the alternatives of a oneof.
pub type Level = &'static [(u32, &'static str)];

/// A tag and a length, or a comma.
const CHILD_OVERHEAD_BYTES: usize = 6;
/// A JSON name and its brackets.
const PARENT_OVERHEAD_BYTES: usize = 32;
/// Allows for the repeated resources and scopes.
const PARTS_BYTES_MAX: usize = BODY_BYTES_MAX / 4 * 5;

fn malformed(cause: impl fmt::Display) -> ApiError {
    ApiError::invalid(format!(
        "the request body is not an OTLP export request of this signal: {cause}"
    ))
}

/// Why a message cannot be stored as it is.
#[derive(Clone)]
enum Obstacle {
    Size,
    /// A [`fault`] of its JSON.
    Syntax(String),
}

impl Obstacle {
    fn error(&self, item: &[u8]) -> ApiError {
        match self {
            Obstacle::Size => ApiError::with_code(
                413,
                format!(
                    "an item of {} bytes, with its resource and scope, exceeds the topic's max.message.bytes; raise that setting, or shorten the item",
                    item.len()
                ),
            ),
            Obstacle::Syntax(cause) => ApiError::invalid(format!(
                "an item, its resource or its scope {cause}; correct the sender's encoding, or send Protobuf"
            )),
        }
    }
}

/// A message, taken apart at one level.
struct Parent<'a> {
    level: Level,
    /// Which field of `level` has the children.
    field: (u32, &'static str),
    children: Vec<&'a [u8]>,
    /// All other fields. In JSON, each ends with a comma.
    shared: Vec<u8>,
    /// In the shared fields.
    obstacle: Option<Obstacle>,
}

impl<'a> Parent<'a> {
    fn is_repeated(&self) -> bool {
        self.level.len() == 1
    }

    fn read_json(&mut self, message: &'a [u8]) -> ApiResult<()> {
        let mut cursor = Cursor::new(message);
        for member in cursor.members() {
            let [name, value] = member.map_err(malformed)?;
            let name: String = serde_json::from_slice(name).map_err(malformed)?;
            // Some senders use the names of the .proto file.
            let Some(field) = self
                .level
                .iter()
                .find(|field| field.1.eq_ignore_ascii_case(&name.replace('_', "")))
            else {
                if self.obstacle.is_none() {
                    self.obstacle = fault(value).map(Obstacle::Syntax);
                }
                self.shared
                    .extend([json_text(&name).as_bytes(), b":", value, b","].concat());
                continue;
            };
            if value == b"null" {
                continue;
            }
            if !self.children.is_empty() {
                return Err(malformed(format_args!("duplicate field `{}`", field.1)));
            }
            self.field = *field;
            if !self.is_repeated() {
                self.children.push(value);
                continue;
            }
            for child in Cursor::new(value).elements() {
                if self.children.len() == RECORDS_MAX {
                    return Err(too_many());
                }
                self.children.push(child.map_err(malformed)?);
            }
        }
        match cursor.peek() {
            Some(_) => Err(malformed("there is text after the object")),
            None => Ok(()),
        }
    }

    fn read_protobuf(&mut self, mut rest: &'a [u8]) -> ApiResult<()> {
        while !rest.is_empty() {
            let start = rest;
            let (number, wire_type) = decode_key(&mut rest).map_err(malformed)?;
            let mut content = rest;
            skip_field(wire_type, number, &mut rest, DecodeContext::default())
                .map_err(malformed)?;
            match self
                .level
                .iter()
                .find(|field| field.0 == number && wire_type == WireType::LengthDelimited)
            {
                Some(_) if self.children.len() == RECORDS_MAX => return Err(too_many()),
                Some(field) => {
                    decode_varint(&mut content).map_err(malformed)?;
                    self.children.push(&content[..content.len() - rest.len()]);
                    self.field = *field;
                }
                None => self.shared.extend(&start[..start.len() - rest.len()]),
            }
        }
        Ok(())
    }
}

pub struct Splitter<'r> {
    pub is_json: bool,
    pub rejections: &'r mut Rejections,
}

impl Splitter<'_> {
    /// A valid request that fits stays byte for byte. An empty one has no parts.
    pub fn split_request(
        &mut self,
        body: &[u8],
        levels: &[Level],
        bytes_max: usize,
    ) -> ApiResult<Vec<Vec<u8>>> {
        let body = strip_bom(body);
        let request = self.take_apart(body, levels[0])?;
        match (request.children.is_empty(), request.shared.is_empty()) {
            (true, true) => Ok(Vec::new()),
            (true, false) => Err(malformed(format_args!("it has no {}", request.field.1))),
            (false, _) => self.split(body, levels, Ok(bytes_max)),
        }
    }

    fn take_apart<'a>(&self, message: &'a [u8], level: Level) -> ApiResult<Parent<'a>> {
        let mut parent = Parent {
            level,
            field: level[0],
            children: Vec::new(),
            shared: Vec::new(),
            obstacle: None,
        };
        if self.is_json {
            parent.read_json(message)?;
        } else {
            parent.read_protobuf(message)?;
        }
        Ok(parent)
    }

    fn join(&self, parent: &Parent<'_>, children: &[Vec<u8>]) -> Vec<u8> {
        let (number, name) = parent.field;
        if self.is_json {
            let (open, close) = if parent.is_repeated() {
                ("[", "]}")
            } else {
                ("", "}")
            };
            return [
                b"{",
                &parent.shared[..],
                format!("\"{name}\":{open}").as_bytes(),
                &children.join(&b','),
                close.as_bytes(),
            ]
            .concat();
        }
        let mut out = parent.shared.clone();
        out.reserve_exact(
            children
                .iter()
                .map(|child| child.len() + CHILD_OVERHEAD_BYTES)
                .sum(),
        );
        for child in children {
            encode_key(number, WireType::LengthDelimited, &mut out);
            encode_varint(child.len() as u64, &mut out);
            out.extend(child);
        }
        out
    }

    /// `bytes_max` is an error if the enclosing messages leave room for no item. Their items are then only counted.
    fn split(
        &mut self,
        message: &[u8],
        levels: &[Level],
        bytes_max: Result<usize, &Obstacle>,
    ) -> ApiResult<Vec<Vec<u8>>> {
        let obstacle = match bytes_max {
            Err(obstacle) => obstacle.clone(),
            Ok(bytes_max) if message.len() > bytes_max => Obstacle::Size,
            Ok(_) => match self.is_json.then(|| fault(message)).flatten() {
                Some(cause) => Obstacle::Syntax(cause),
                None => return Ok(vec![message.to_vec()]),
            },
        };
        let parent = levels
            .first()
            .map(|level| self.take_apart(message, level))
            .transpose()?;
        let Some(parent) = parent.filter(|parent| !parent.children.is_empty()) else {
            self.rejections
                .reject(self.rejections.count(), obstacle.error(message))?;
            return Ok(Vec::new());
        };
        let overhead_bytes = parent.shared.len() + PARENT_OVERHEAD_BYTES + CHILD_OVERHEAD_BYTES;
        let child_bytes_max = bytes_max.and_then(|bytes_max| match &parent.obstacle {
            Some(obstacle) => Err(obstacle),
            None => bytes_max.checked_sub(overhead_bytes).ok_or(&Obstacle::Size),
        });
        let room = child_bytes_max.map_or(0, |bytes| bytes + CHILD_OVERHEAD_BYTES);
        let (mut groups, mut group_bytes, mut total_bytes) = (Vec::<Vec<Vec<u8>>>::new(), 0, 0);
        for child in &parent.children {
            for part in self.split(child, &levels[1..], child_bytes_max)? {
                let bytes = part.len() + CHILD_OVERHEAD_BYTES;
                (group_bytes, total_bytes) = (group_bytes + bytes, total_bytes + bytes);
                match groups
                    .last_mut()
                    .filter(|_| parent.is_repeated() && group_bytes <= room)
                {
                    Some(group) => group.push(part),
                    None => {
                        (group_bytes, total_bytes) = (
                            bytes,
                            total_bytes + parent.shared.len() + PARENT_OVERHEAD_BYTES,
                        );
                        groups.push(vec![part]);
                    }
                }
                if total_bytes > PARTS_BYTES_MAX || groups.len() > RECORDS_MAX {
                    return Err(ApiError::with_code(
                        413,
                        format!(
                            "the parts of the request exceed {PARTS_BYTES_MAX} bytes or {RECORDS_MAX} records; raise the topic's max.message.bytes"
                        ),
                    ));
                }
            }
        }
        Ok(groups
            .into_iter()
            .map(|group| self.join(&parent, &group))
            .collect())
    }
}
