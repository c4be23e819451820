//! Record batches in Kafka's format 2: headers, records, compression, decoding and encoding.
//!
//! Memory use and the duration of each step are bounded for any input.

pub mod build;
pub mod control;
pub mod deflate;
pub mod framing;
mod header;
pub mod inflate;
pub mod key_values;
mod lz4;
pub mod reader;
#[cfg(test)]
mod samples;
pub mod schema_tags;
pub mod search;

pub use header::{
    APPEND_TIME, BatchError, BatchHeader, CONTROL, CRC_START, Checked, Compression, DELETE_HORIZON,
    LOG_OVERHEAD, TRANSACTIONAL, at, claimed_codec, claims_transaction, crc32c, restamp,
    sequence_add, stamp,
};
