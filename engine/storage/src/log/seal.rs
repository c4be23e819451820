//! The CRC-32 at the end of checkpoints and swap files.

use bytes::BufMut;

pub(crate) const CORRUPT: &str = "checksum does not match: the file is corrupt";

pub(crate) fn with_checksum(mut body: Vec<u8>) -> Vec<u8> {
    let crc = crc32fast::hash(&body);
    body.put_u32_le(crc);
    body
}

pub(crate) fn unseal(bytes: &[u8]) -> Result<&[u8], &'static str> {
    let (body, crc) = bytes.split_last_chunk::<4>().ok_or(CORRUPT)?;
    let is_intact = crc32fast::hash(body) == u32::from_le_bytes(*crc);
    is_intact.then_some(body).ok_or(CORRUPT)
}
