//! The primitive types of Kafka's coordinator records: integers, strings and bytes, with plain or compact lengths.
//!
//! Malformed input is an error, never a panic. Lengths and counts are checked against the input before anything is allocated.

use bytes::{BufMut, Bytes, BytesMut};
use millrace_records::key_values::KeyValue;

/// The longest string that a record can hold. A longer one is truncated when written, so client input must be rejected earlier.
pub const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// Why a record is malformed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordError {
    #[error("the record is truncated")]
    Short,
    #[error("the record has {0} trailing bytes")]
    Longer(usize),
    #[error("unknown value version {0}")]
    Version(i16),
    #[error("invalid length {0}")]
    Length(i64),
    #[error("a varint is too long")]
    Varint,
    #[error("a required field is null")]
    Null,
    #[error("a string is not valid UTF-8")]
    Text,
    #[error("element count {0} does not fit the record")]
    Count(usize),
    #[error("invalid topic ID length: {0} bytes")]
    TopicId(usize),
    #[error("a field of {0} bytes does not match its type")]
    Field(usize),
    #[error("unsupported transaction state {0}")]
    State(i8),
    #[error("invalid topic index {0} in a copartition group")]
    TopicIndex(i16),
}

/// Reads the fields of a record in order.
pub struct RecordReader<'a> {
    rest: &'a [u8],
    /// Whether lengths are compact and structs end with tagged fields.
    flexible: bool,
}

impl<'a> RecordReader<'a> {
    pub fn plain(rest: &'a [u8]) -> RecordReader<'a> {
        let flexible = false;
        RecordReader { rest, flexible }
    }

    /// Reads a part with compact lengths.
    pub fn compact(rest: &'a [u8]) -> RecordReader<'a> {
        let flexible = true;
        RecordReader { rest, flexible }
    }

    /// Reads a value that begins with its version. `newest` is the newest known version, and the only one with compact
    /// lengths. Returns the version, and a reader for the rest.
    pub fn versioned(value: &'a [u8], newest: i16) -> Result<(i16, RecordReader<'a>), RecordError> {
        let mut r = RecordReader::plain(value);
        let version = r.i16()?;
        if !(0..=newest).contains(&version) {
            return Err(RecordError::Version(version));
        }
        r.flexible = version == newest;
        Ok((version, r))
    }

    pub fn take(&mut self, bytes: usize) -> Result<&'a [u8], RecordError> {
        self.rest.split_off(..bytes).ok_or(RecordError::Short)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let chunk = self.rest.split_first_chunk();
        let (array, rest) = chunk.ok_or(RecordError::Short)?;
        self.rest = rest;
        Ok(*array)
    }

    pub fn i8(&mut self) -> Result<i8, RecordError> {
        self.array().map(i8::from_be_bytes)
    }

    pub fn i16(&mut self) -> Result<i16, RecordError> {
        self.array().map(i16::from_be_bytes)
    }

    pub fn i32(&mut self) -> Result<i32, RecordError> {
        self.array().map(i32::from_be_bytes)
    }

    pub fn i64(&mut self) -> Result<i64, RecordError> {
        self.array().map(i64::from_be_bytes)
    }

    pub fn uvarint(&mut self) -> Result<u32, RecordError> {
        let mut value = 0u64;
        for shift in (0..35).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| RecordError::Varint);
            }
        }
        Err(RecordError::Varint)
    }

    /// A length: compact (stored plus one), or in the plain form that `plain` reads. None for null.
    pub fn length(
        &mut self,
        plain: fn(&mut Self) -> Result<i32, RecordError>,
    ) -> Result<Option<usize>, RecordError> {
        if self.flexible {
            let length = self.uvarint()?.checked_sub(1);
            return Ok(length.map(|length| length as usize));
        }
        match plain(self)? {
            -1 => Ok(None),
            length => match usize::try_from(length) {
                Ok(length) => Ok(Some(length)),
                Err(_) => Err(RecordError::Length(i64::from(length))),
            },
        }
    }

    pub fn nullable_string(&mut self) -> Result<Option<String>, RecordError> {
        let Some(length) = self.length(|r| r.i16().map(i32::from))? else {
            return Ok(None);
        };
        // A compact length could be larger, but Kafka does not allow that either.
        if length > STRING_BYTES_MAX {
            return Err(RecordError::Length(length as i64));
        }
        let text = std::str::from_utf8(self.take(length)?);
        text.map(|text| Some(text.to_string()))
            .map_err(|_| RecordError::Text)
    }

    pub fn string(&mut self) -> Result<String, RecordError> {
        self.nullable_string()?.ok_or(RecordError::Null)
    }

    pub fn bytes(&mut self) -> Result<Bytes, RecordError> {
        let length = self.length(Self::i32)?.ok_or(RecordError::Null)?;
        self.take(length).map(Bytes::copy_from_slice)
    }

    /// The length of an array whose elements take at least `element_bytes_min` each.
    pub fn count(&mut self, element_bytes_min: usize) -> Result<usize, RecordError> {
        self.nullable_count(element_bytes_min)?
            .ok_or(RecordError::Null)
    }

    /// [`RecordReader::count`], or None for null.
    pub fn nullable_count(
        &mut self,
        element_bytes_min: usize,
    ) -> Result<Option<usize>, RecordError> {
        let Some(count) = self.length(Self::i32)? else {
            return Ok(None);
        };
        if count > self.rest.len() / element_bytes_min {
            return Err(RecordError::Count(count));
        }
        Ok(Some(count))
    }

    pub fn strings<C: FromIterator<String>>(&mut self) -> Result<C, RecordError> {
        let count = self.count(1)?;
        (0..count).map(|_| self.string()).collect()
    }

    /// Reads an array of structs. `read` reads the fields of one, which take at least `bytes_min`.
    pub fn structs<T, C: FromIterator<T>>(
        &mut self,
        bytes_min: usize,
        mut read: impl FnMut(&mut Self) -> Result<T, RecordError>,
    ) -> Result<C, RecordError> {
        let count = self.count(bytes_min)?;
        let one = |_| {
            let value = read(self)?;
            self.skip_tagged_fields().map(|()| value)
        };
        (0..count).map(one).collect()
    }

    pub fn i32s(&mut self) -> Result<Vec<i32>, RecordError> {
        self.nullable_i32s()?.ok_or(RecordError::Null)
    }

    pub fn nullable_i32s(&mut self) -> Result<Option<Vec<i32>>, RecordError> {
        let Some(count) = self.nullable_count(size_of::<i32>())? else {
            return Ok(None);
        };
        let numbers = (0..count).map(|_| self.i32());
        numbers.collect::<Result<_, _>>().map(Some)
    }

    /// Passes tag and bytes of each tagged field to `known`, which skips those it does not know. Older versions have none.
    pub fn tagged_fields(
        &mut self,
        mut known: impl FnMut(u32, &[u8]) -> Result<(), RecordError>,
    ) -> Result<(), RecordError> {
        if !self.flexible {
            return Ok(());
        }
        // Each takes at least two bytes, so a count that is too large soon ends in an error.
        for _ in 0..self.uvarint()? {
            let tag = self.uvarint()?;
            let length = self.uvarint()? as usize;
            known(tag, self.take(length)?)?;
        }
        Ok(())
    }

    pub fn skip_tagged_fields(&mut self) -> Result<(), RecordError> {
        self.tagged_fields(|_, _| Ok(()))
    }

    /// Checks that nothing follows.
    pub fn end(&self) -> Result<(), RecordError> {
        match self.rest.len() {
            0 => Ok(()),
            more => Err(RecordError::Longer(more)),
        }
    }
}

/// The bytes of a tagged field that has a fixed length.
pub fn fixed<const N: usize>(field: &[u8]) -> Result<[u8; N], RecordError> {
    let bytes = field.try_into();
    bytes.map_err(|_| RecordError::Field(field.len()))
}

pub fn put_uvarint(mut value: u32, out: &mut BytesMut) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// The offset basis of [`fnv1a`].
pub const FNV1A_BASIS: u64 = 0xcbf2_9ce4_8422_2325;

/// Continues an FNV-1a hash with these bytes.
pub fn fnv1a<'a>(hash: u64, bytes: impl IntoIterator<Item = &'a u8>) -> u64 {
    let bytes = bytes.into_iter();
    bytes.fold(hash, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// The length of bytes or of an array.
pub fn put_length(length: usize, out: &mut BytesMut) {
    out.put_i32(i32::try_from(length).expect("what fits a request fits here"));
}

pub fn put_nullable_string(text: Option<&str>, out: &mut BytesMut) {
    match text {
        Some(text) => put_string(text, out),
        None => out.put_i16(-1),
    }
}

pub fn put_string(text: &str, out: &mut BytesMut) {
    let text = truncate_to_fit(text);
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

/// A compact length of bytes or of an array, which is stored plus one.
pub fn put_compact_length(length: usize, out: &mut BytesMut) {
    let length = u32::try_from(length + 1);
    put_uvarint(length.expect("what fits a request fits here"), out);
}

pub fn put_compact_string(text: &str, out: &mut BytesMut) {
    let text = truncate_to_fit(text);
    put_compact_length(text.len(), out);
    out.put_slice(text.as_bytes());
}

pub fn put_nullable_compact_string(text: Option<&str>, out: &mut BytesMut) {
    match text {
        Some(text) => put_compact_string(text, out),
        None => put_uvarint(0, out),
    }
}

/// Writes a compact array of compact strings.
pub fn put_compact_strings<'a>(
    texts: impl ExactSizeIterator<Item = &'a String>,
    out: &mut BytesMut,
) {
    put_compact_length(texts.len(), out);
    texts.for_each(|text| put_compact_string(text, out));
}

/// Writes a compact array of structs without tagged fields. `put` writes the fields of one.
pub fn put_compact_structs<T>(
    items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    out: &mut BytesMut,
    mut put: impl FnMut(T, &mut BytesMut),
) {
    let items = items.into_iter();
    put_compact_length(items.len(), out);
    for item in items {
        put(item, out);
        put_no_tagged_fields(out);
    }
}

/// An array of numbers with a compact length.
pub fn put_compact_i32s<'a>(numbers: impl ExactSizeIterator<Item = &'a i32>, out: &mut BytesMut) {
    put_compact_length(numbers.len(), out);
    numbers.for_each(|number| out.put_i32(*number));
}

/// Ends a struct without tagged fields.
pub fn put_no_tagged_fields(out: &mut BytesMut) {
    put_uvarint(0, out);
}

/// Ends a struct with a single tagged field.
pub fn put_tagged_field(tag: u32, field: &[u8], out: &mut BytesMut) {
    put_tagged_fields(&[(tag, field)], out);
}

/// Writes tagged fields, which must be sorted by tag.
pub fn put_tagged_fields(fields: &[(u32, &[u8])], out: &mut BytesMut) {
    put_uvarint(fields.len() as u32, out);
    for (tag, field) in fields {
        put_uvarint(*tag, out);
        let length = u32::try_from(field.len());
        put_uvarint(length.expect("a field fits its record"), out);
        out.put_slice(field);
    }
}

/// The longest prefix of a string that a record can hold.
fn truncate_to_fit(text: &str) -> &str {
    &text[..text.floor_char_boundary(STRING_BYTES_MAX)]
}

/// Decodes a value of version 0, or a tombstone. `read` reads the fields and the tagged fields.
pub fn read_tagged_value<T>(
    value: Option<&[u8]>,
    read: impl FnOnce(&mut RecordReader) -> Result<T, RecordError>,
) -> Result<Option<T>, RecordError> {
    let Some(value) = value else { return Ok(None) };
    let (_, mut r) = RecordReader::versioned(value, 0)?;
    let value = read(&mut r)?;
    r.end().map(|()| Some(value))
}

/// Decodes a value of version 0 whose tagged fields are all ignored, or a tombstone.
pub fn read_value<T>(
    value: Option<&[u8]>,
    read: impl FnOnce(&mut RecordReader) -> Result<T, RecordError>,
) -> Result<Option<T>, RecordError> {
    read_tagged_value(value, |r| {
        let value = read(r)?;
        r.skip_tagged_fields().map(|()| value)
    })
}

/// Starts a value of version 0.
pub fn begin_value() -> BytesMut {
    let mut out = BytesMut::new();
    out.put_i16(0);
    out
}

/// Ends a value that has no tagged fields.
pub fn end_value(mut out: BytesMut) -> Bytes {
    put_no_tagged_fields(&mut out);
    out.freeze()
}

/// Builds a record whose key is its type, the group ID and, for some types, a member ID or a regular expression.
pub fn group_record(
    kind: i16,
    group: &str,
    name: Option<&String>,
    value: Option<Bytes>,
) -> KeyValue {
    let mut key = BytesMut::new();
    key.put_i16(kind);
    put_string(group, &mut key);
    if let Some(name) = name {
        put_string(name, &mut key);
    }
    let key = key.freeze();
    KeyValue { key, value }
}
