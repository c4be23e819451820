//! Compresses and decompresses the records of a batch in one call, with the engine's codecs and a limit on the output.
use std::io::{self, Read};

use millrace_records::deflate;
use millrace_records::inflate::inflate;
use thiserror::Error;

use millrace_records::Compression;

/// Why bytes could not be compressed or decompressed.
#[derive(Debug, Error)]
pub enum CompressError {
    #[error("unknown compression type {code}")]
    Unknown { code: u8 },
    #[error("output exceeds {max} bytes")]
    TooLarge { max: usize },
    #[error("{compression:?} data is corrupt")]
    Damaged {
        compression: Compression,
        source: io::Error,
    },
    #[error("{compression:?} compression failed")]
    Compress {
        compression: Compression,
        source: io::Error,
    },
}

/// The start of the framing in which Java clients write snappy. Other clients write one raw block.
const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// Magic, version and the oldest compatible version.
const XERIAL_HEADER_BYTES: usize = 16;
/// Snappy's densest element yields 64 bytes from 3. A larger claim is false and gets no memory.
const SNAPPY_RATIO_MAX: usize = 22;

/// Compresses all of `input`.
pub fn compress(compression: Compression, input: &[u8]) -> Result<Vec<u8>, CompressError> {
    deflate::compress(compression, input).map_err(|source| CompressError::Compress {
        compression,
        source,
    })
}

/// Decompresses all of `input` into at most `output_bytes_max`.
pub fn decompress(
    compression: Compression,
    input: &[u8],
    output_bytes_max: usize,
) -> Result<Vec<u8>, CompressError> {
    if compression == Compression::Snappy {
        return unsnappy(input, output_bytes_max);
    }
    // One byte more than allowed distinguishes an output that just fits from one that does not.
    let limit = (output_bytes_max as u64).saturating_add(1);
    let mut output = Vec::new();
    inflate(compression, input)
        .and_then(|decoder| decoder.take(limit).read_to_end(&mut output))
        .map_err(|source| CompressError::Damaged {
            compression,
            source,
        })?;
    if output.len() > output_bytes_max {
        return Err(CompressError::TooLarge {
            max: output_bytes_max,
        });
    }
    Ok(output)
}

/// Decodes whole blocks with the `snap` crate. The engine's incremental decoder limits the distance of a copy, which a
/// consumer must not do, and the `batch` fuzz target checks that decoder against this one.
fn unsnappy(input: &[u8], max: usize) -> Result<Vec<u8>, CompressError> {
    let mut output = Vec::new();
    if !input.starts_with(&XERIAL_MAGIC) {
        unsnappy_block(input, max, &mut output)?;
        return Ok(output);
    }
    let mut rest = input
        .get(XERIAL_HEADER_BYTES..)
        .ok_or_else(snappy_ends_early)?;
    while !rest.is_empty() {
        let (size, after) = rest
            .split_first_chunk::<4>()
            .ok_or_else(snappy_ends_early)?;
        let size = u32::from_be_bytes(*size) as usize;
        let block = after.get(..size).ok_or_else(snappy_ends_early)?;
        unsnappy_block(block, max, &mut output)?;
        rest = &after[size..];
    }
    Ok(output)
}

fn unsnappy_block(block: &[u8], max: usize, output: &mut Vec<u8>) -> Result<(), CompressError> {
    let damaged = |source| CompressError::Damaged {
        compression: Compression::Snappy,
        source: io::Error::other(source),
    };
    let claimed = snap::raw::decompress_len(block).map_err(damaged)?;
    if claimed > block.len().saturating_mul(SNAPPY_RATIO_MAX) {
        return Err(snappy_ends_early());
    }
    let start = output.len();
    if claimed > max.saturating_sub(start) {
        return Err(CompressError::TooLarge { max });
    }
    output.resize(start + claimed, 0);
    let written = snap::raw::Decoder::new()
        .decompress(block, &mut output[start..])
        .map_err(damaged)?;
    output.truncate(start + written);
    Ok(())
}

fn snappy_ends_early() -> CompressError {
    CompressError::Damaged {
        compression: Compression::Snappy,
        source: io::ErrorKind::UnexpectedEof.into(),
    }
}
