//! Opaque bytes in an RPC, and their binary encoding in the payload of a frame.
//!
//! A payload is a sequence of blobs, each preceded by its length as a little-endian `u32`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const LENGTH_BYTES: usize = size_of::<u32>();

/// Opaque bytes, which are serialized as base64. An RPC sends them in binary, in the payload of its frame.
#[derive(Clone, Debug)]
pub struct Blob(pub Bytes);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Blob, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(from)?);
        let bytes =
            bytes.map_err(|error| serde::de::Error::custom(format!("invalid base64: {error}")))?;
        Ok(Blob(bytes.into()))
    }
}

/// Moves the bytes of `blobs` into a payload, and leaves the blobs empty.
pub(super) fn detach(blobs: Vec<&mut Blob>) -> Vec<u8> {
    let len = blobs.iter().map(|blob| LENGTH_BYTES + blob.0.len()).sum();
    let mut payload = Vec::with_capacity(len);
    for blob in blobs {
        let bytes = std::mem::take(&mut blob.0);
        // A length that overflows makes the payload too large for a frame, so it is never sent.
        payload.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        payload.extend_from_slice(&bytes);
    }
    payload
}

/// The opposite of [`detach`]. The blobs share the memory of the payload.
///
/// # Errors
/// The payload does not consist of exactly that many blobs.
pub(super) fn attach(blobs: Vec<&mut Blob>, mut payload: Bytes) -> Result<(), &'static str> {
    for blob in blobs {
        let (len, rest) = payload
            .split_first_chunk()
            .ok_or("the payload has too few blobs")?;
        let len = u32::from_le_bytes(*len) as usize;
        if len > rest.len() {
            return Err("a blob extends past the end of the payload");
        }
        blob.0 = payload.split_to(LENGTH_BYTES + len).slice(LENGTH_BYTES..);
    }
    payload
        .is_empty()
        .ok_or("the payload has bytes after the last blob")
}
