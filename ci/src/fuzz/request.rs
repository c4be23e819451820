//! Fuzzes request and response bodies for every supported API key and version. A message that decodes must round-trip.

use bytes::Bytes;
use millrace_wire::primitives::{DECODE_MEMORY_FACTOR, DECODE_MEMORY_MAX, DECODE_MEMORY_SLACK};
use millrace_wire::versions::APIS;
use millrace_wire::{self as wire, ApiKey, Message, Reader, Request, WireError, Writer};
use std::fmt::Debug;

/// In the first byte of an input: a response, not a request.
pub const RESPONSE: u8 = 0x80;

/// A byte that says which row of the table of versions, one that says which of its versions, and the body.
pub fn request(data: &[u8]) {
    let [key, version, body @ ..] = data else {
        return;
    };
    let row = &APIS[usize::from(key & !RESPONSE) % APIS.len()];
    let versions = row.max - row.min + 1;
    let version = row.min + i16::from(*version) % versions;
    let body = Bytes::copy_from_slice(body);
    let _bytes = message(row.key, version, key & RESPONSE != 0, body);
}

/// Reads a body and gives the bytes it is written in.
pub fn message(key: ApiKey, version: i16, response: bool, body: Bytes) -> Result<Bytes, WireError> {
    macro_rules! dispatch {
        ($($key:ident = $code:literal, $module:ident::{$request:ident, $response:ident}, $versions:expr;)*) => {
            match key {
                $(ApiKey::$key => either::<wire::$module::$request>(version, response, body),)*
            }
        };
    }
    wire::for_each_api!(dispatch)
}

fn either<R>(version: i16, response: bool, body: Bytes) -> Result<Bytes, WireError>
where
    R: Request + PartialEq + Debug,
    R::Response: PartialEq + Debug,
{
    if response {
        round_trip::<R::Response>(version, body)
    } else {
        round_trip::<R>(version, body)
    }
}

fn round_trip<M: Message + PartialEq + Debug>(
    version: i16,
    body: Bytes,
) -> Result<Bytes, WireError> {
    // What is left over is ignored, as a broker ignores it.
    let first = M::decode(&mut Reader::new(body.clone()), version)?;
    let bytes = match write(&first, Writer::new(), version) {
        Ok(writer) => writer.into_bytes(),
        // A compact string may be longer on the wire than any string may be.
        Err(error @ WireError::TooLong { .. }) => return Err(error),
        Err(error) => panic!("{} v{version} was read but not written: {error}", M::NAME),
    };
    let pieces = write(&first, Writer::sharing(), version).map(Writer::into_pieces);
    let pieces = pieces.map(|pieces| Bytes::from(pieces.concat()));
    assert_eq!(pieces, Ok(bytes.clone()));
    // Unknown fields are not written again, so there is less to derive the memory from.
    let memory = body.len() * DECODE_MEMORY_FACTOR + DECODE_MEMORY_SLACK;
    let mut reader = Reader::with_memory(bytes.clone(), memory.min(DECODE_MEMORY_MAX));
    let again = M::decode(&mut reader, version).and_then(|again| {
        reader.finish()?;
        Ok(again)
    });
    assert_eq!(again.as_ref(), Ok(&first), "{} v{version}", M::NAME);
    Ok(bytes)
}

fn write<M: Message>(message: &M, mut writer: Writer, version: i16) -> Result<Writer, WireError> {
    message.encode(&mut writer, version)?;
    Ok(writer)
}
