//! Checks that a partition of a Produce request has exactly one complete batch, in a format that the request's version allows.
//!
//! An accepted batch has a complete header. The engine validates the CRC, the producer state and the records.

use bytes::Bytes;
use millrace_records::{Compression, LOG_OVERHEAD, at, claimed_codec};
use millrace_types::limits::BATCH_HEADER_BYTES;
use millrace_wire::ErrorCode;

/// First version that may carry zstd.
const ZSTD_VERSION_MIN: i16 = 7;

/// Smallest value of the length field, in any format.
const OLD_RECORD_BYTES_MIN: i32 = 14;

/// Returns the partition's only batch, or the error for it.
///
/// Kafka reads the records like a file: a truncated batch counts as the end of the data, not as corruption.
pub(super) fn single_batch(
    records: Option<Bytes>,
    version: i16,
) -> Result<Bytes, (ErrorCode, &'static str)> {
    let batch = records.unwrap_or_default();
    let length = batch.get(at::LENGTH..LOG_OVERHEAD);
    let length = length.map(|field| i32::from_be_bytes(field.try_into().expect("four bytes")));
    if length.is_some_and(|length| length < OLD_RECORD_BYTES_MIN) {
        return Err((
            ErrorCode::CorruptMessage,
            "the record batch has an invalid length",
        ));
    }
    let magic = batch.get(at::MAGIC).copied();
    if magic.is_some_and(|magic| magic > 2) {
        return Err((
            ErrorCode::CorruptMessage,
            "the record batch has an unknown format (magic)",
        ));
    }
    let size = length.and_then(|length| usize::try_from(length).ok());
    let size = size.map_or(usize::MAX, |length| length.saturating_add(LOG_OVERHEAD));
    if size > batch.len() {
        return Err((
            ErrorCode::InvalidRecord,
            "a produce request must have a complete record batch for every partition",
        ));
    }
    if magic != Some(2) {
        return Err((
            ErrorCode::InvalidRecord,
            "a produce request must use record format (magic) 2",
        ));
    }
    if size < batch.len() {
        return Err((
            ErrorCode::InvalidRecord,
            "a produce request must have exactly one record batch per partition",
        ));
    }
    if size < BATCH_HEADER_BYTES {
        return Err((
            ErrorCode::CorruptMessage,
            "the record batch is smaller than its header",
        ));
    }
    if claimed_codec(&batch) == Compression::Zstd as u8 && version < ZSTD_VERSION_MIN {
        return Err((
            ErrorCode::UnsupportedCompressionType,
            "zstd requires version 7 or later of the produce request",
        ));
    }
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(magic: u8, codec: u8, extra: usize) -> Bytes {
        let mut b = vec![0u8; BATCH_HEADER_BYTES + 10];
        let length = (b.len() - LOG_OVERHEAD) as i32;
        b[at::LENGTH..at::LENGTH + 4].copy_from_slice(&length.to_be_bytes());
        b[at::MAGIC] = magic;
        b[at::ATTRIBUTES + 1] = codec;
        b.resize(b.len() + extra, 0);
        b.into()
    }

    #[test]
    fn requires_exactly_one_batch_with_magic_2() {
        let code = |records, version| {
            single_batch(records, version)
                .map_err(|(code, _)| code.code())
                .err()
        };
        assert_eq!(code(Some(batch(2, 0, 0)), 3), None);
        assert_eq!(code(None, 3), Some(87));
        assert_eq!(code(Some(Bytes::new()), 3), Some(87));
        assert_eq!(code(Some(batch(1, 0, 0)), 3), Some(87));
        assert_eq!(code(Some(batch(0, 0, 0)), 3), Some(87));
        assert_eq!(code(Some(batch(2, 0, 80)), 3), Some(87), "a second batch");
        for cut in [1, 12, 20, BATCH_HEADER_BYTES, BATCH_HEADER_BYTES + 9] {
            assert_eq!(
                code(Some(batch(2, 0, 0).slice(..cut)), 3),
                Some(87),
                "{cut} bytes"
            );
        }
        for magic in [3, 255] {
            assert_eq!(code(Some(batch(magic, 0, 0)), 3), Some(2), "magic {magic}");
        }
    }

    #[test]
    fn invalid_length_is_corrupt_and_truncated_batch_is_invalid() {
        let code = |length: i32, bytes: usize| {
            let mut batch = batch(2, 0, 0).to_vec();
            batch[at::LENGTH..LOG_OVERHEAD].copy_from_slice(&length.to_be_bytes());
            batch.truncate(bytes);
            let rejected = single_batch(Some(batch.into()), 13).err();
            rejected.map(|(code, _)| code.code())
        };
        assert_eq!([-1, 5, 13].map(|length| code(length, 71)), [Some(2); 3]);
        assert_eq!([100_000, i32::MAX].map(|l| code(l, 71)), [Some(87); 2]);
        assert_eq!(code(30, 42), Some(2), "smaller than its header");
        assert_eq!(code(59, 71), None);
    }

    #[test]
    fn zstd_needs_version_7() {
        assert_eq!(
            single_batch(Some(batch(2, 4, 0)), 6).err().map(|e| e.0),
            Some(ErrorCode::UnsupportedCompressionType)
        );
        assert!(single_batch(Some(batch(2, 4, 0)), 7).is_ok());
        assert!(single_batch(Some(batch(2, 3, 0)), 3).is_ok());
    }
}
