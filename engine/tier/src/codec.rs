//! The names of objects, and the encoding of those without records: a line with the format version and a CRC, then JSON.

use crate::TierError;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;

const MAGIC: &str = "millrace-tier";
const FORMAT: &str = "1";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum HeaderError {
    #[error("the header is missing")]
    Missing,
    #[error("the format version is unknown, unless to a newer millrace")]
    UnknownFormat,
    #[error("the checksum does not match")]
    Checksum,
}

/// The name of an immutable object. Names sort by version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectName {
    /// The version of the manifest or root on which the object was begun. Only the swap from that version may add the object.
    pub version: u64,
    pub nonce: u64,
}

impl ObjectName {
    pub fn begin_on(version: u64) -> ObjectName {
        ObjectName {
            version,
            nonce: millrace_rt::random_u64(),
        }
    }

    /// `None` for a manifest, and for a key that Millrace has not written.
    pub fn of_key(key: &str) -> Option<ObjectName> {
        let (stem, _suffix) = key.rsplit('/').next()?.split_once('.')?;
        let (version, nonce) = stem.split_once('-')?;
        let number = |hex: &str| {
            u64::from_str_radix(hex, 16)
                .ok()
                .filter(|_| hex.len() == 16)
        };
        Some(ObjectName {
            version: number(version)?,
            nonce: number(nonce)?,
        })
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:016x}", self.version, self.nonce)
    }
}

pub fn encode(value: &impl Serialize) -> Bytes {
    let json = serde_json::to_vec(value).expect("all map keys are strings");
    let header = format!("{MAGIC} {FORMAT} {:08x}\n", crc32fast::hash(&json));
    [header.as_bytes(), &json].concat().into()
}

/// # Errors
/// The object at `key` is corrupt, or has a newer format.
pub fn decode<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, TierError> {
    let json = verified_json(bytes).map_err(|why| TierError::corrupt(key, why))?;
    serde_json::from_slice(json).map_err(|error| TierError::corrupt(key, error))
}

/// Whether no release can have written these bytes.
pub(crate) fn is_garbled(bytes: &[u8]) -> bool {
    verified_json(bytes).is_err_and(|error| error != HeaderError::UnknownFormat)
}

fn verified_json(bytes: &[u8]) -> Result<&[u8], HeaderError> {
    let line_end = bytes.iter().take(64).position(|byte| *byte == b'\n');
    let (header, json) = bytes.split_at(line_end.map_or(0, |at| at + 1));
    match String::from_utf8_lossy(header)
        .split_whitespace()
        .collect::<Vec<_>>()[..]
    {
        [MAGIC, FORMAT, crc] if u32::from_str_radix(crc, 16) == Ok(crc32fast::hash(json)) => {
            Ok(json)
        }
        [MAGIC, FORMAT, _] => Err(HeaderError::Checksum),
        [MAGIC, ..] => Err(HeaderError::UnknownFormat),
        _ => Err(HeaderError::Missing),
    }
}
