//! The block checksums of a segment, and the format of their file.

use crate::rt::File;
use crate::types::limits::{BLOCK_BYTES, IO_BYTES_MAX};
use crate::types::Offset;
use crate::unreadable::read_blocks;
use std::io;

const CHECKSUM_MAGIC: &[u8; 8] = b"MLSUM\0\0\x01";
pub(super) const CHECKSUM_HEADER_BYTES: usize = CHECKSUM_MAGIC.len() + 8;

/// Checksum of one block, seeded with its location. A short last block is padded with zeros.
pub fn block_checksum(base: Offset, block: u64, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&base.0.to_le_bytes());
    hasher.update(&block.to_le_bytes());
    hasher.update(bytes);
    if bytes.len() < BLOCK_BYTES {
        hasher.update(&[0u8; BLOCK_BYTES][bytes.len()..]);
    }
    hasher.finalize()
}

/// Position of a block's checksum in the checksum file.
pub fn checksum_position(block: u64) -> u64 {
    CHECKSUM_HEADER_BYTES as u64 + 4 * block
}

/// Largest number of checksums up to `count` that ends at a block boundary of the checksum file.
pub(super) fn checksums_in_full_blocks(count: usize) -> usize {
    let whole = (CHECKSUM_HEADER_BYTES + 4 * count) / BLOCK_BYTES * BLOCK_BYTES;
    whole.saturating_sub(CHECKSUM_HEADER_BYTES) / 4
}

/// Encodes the checksum file from byte `start` (block-aligned) on.
pub(super) fn encode_checksums(base: Offset, sums: &[u32], start: usize) -> Vec<u8> {
    let mut out = Vec::new();
    let mut first = 0;
    if start == 0 {
        out.extend_from_slice(CHECKSUM_MAGIC);
        out.extend_from_slice(&base.0.to_le_bytes());
    } else {
        first = (start - CHECKSUM_HEADER_BYTES) / 4;
    }
    for sum in &sums[first.min(sums.len())..] {
        out.extend_from_slice(&sum.to_le_bytes());
    }
    out
}

/// Reads the checksums of the first `blocks` blocks.
pub async fn load_checksums(sum: &File, base: Offset, blocks: usize) -> io::Result<Vec<u32>> {
    if blocks == 0 {
        return Ok(Vec::new());
    }
    let want = CHECKSUM_HEADER_BYTES + blocks * 4;
    // The count may come from a corrupt file, so do not allocate all of it up front.
    let mut bytes = Vec::with_capacity(want.min(IO_BYTES_MAX));
    while bytes.len() < want {
        let len = (want - bytes.len())
            .next_multiple_of(BLOCK_BYTES)
            .min(IO_BYTES_MAX);
        let name = || format!("the checksum file of segment {base}");
        let part = read_blocks(sum, bytes.len() as u64, len, name).await?;
        bytes.extend_from_slice(&part);
        if part.len() < len {
            break; // the file ends here, maybe within a block
        }
    }
    let is_intact = bytes.len() >= want
        && bytes[..8] == *CHECKSUM_MAGIC
        && bytes[8..16] == base.0.to_le_bytes();
    if !is_intact {
        let reason =
            format!("block checksums of segment {base} are missing or belong to another segment");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    let word = |b: &[u8]| u32::from_le_bytes(b.try_into().expect("four bytes"));
    Ok(bytes[16..want].chunks_exact(4).map(word).collect())
}

/// Checksums that the checkpoint stores because their file does not hold them durably: those of the blocks after the
/// first `saved`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct UnsavedChecksums {
    pub saved: usize,
    pub sums: Vec<u32>,
}

impl UnsavedChecksums {
    /// For a segment of `bytes` whose checksums are all in their file.
    pub fn none(bytes: u64) -> UnsavedChecksums {
        UnsavedChecksums {
            saved: bytes.div_ceil(BLOCK_BYTES as u64) as usize,
            sums: Vec::new(),
        }
    }

    /// The checksums of all `blocks` in use: the saved ones from `file`, then these.
    pub async fn load(
        &self,
        file: Option<File>,
        base: Offset,
        blocks: usize,
    ) -> io::Result<Vec<u32>> {
        let saved = self.saved.min(blocks);
        let mut sums = match file {
            Some(file) => load_checksums(&file, base, saved).await?,
            None => Vec::new(),
        };
        sums.extend(self.sums.iter().take(blocks - saved));
        if sums.len() < blocks {
            let reason = format!("segment {base} has more blocks than checksums");
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(sums)
    }
}
