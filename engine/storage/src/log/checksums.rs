//! The block checksums of a segment, and the format of their file.

use super::corruption::invalid_data;
use millrace_base::capacity::Capacity;
use millrace_base::unreadable::read_blocks;
use millrace_rt::File;
use millrace_types::Offset;
use millrace_types::limits::{BLOCK_BYTES, IO_BYTES_MAX};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;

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

/// The position of the *page*, the block of the checksum file, that has the checksum of `block`.
pub(super) fn page_position(block: usize) -> u64 {
    checksum_position(block as u64) / BLOCK_BYTES as u64 * BLOCK_BYTES as u64
}

/// Encodes the checksum file from the page on that begins with the checksum of block `first`.
pub(super) fn encode_checksums(base: Offset, sums: &[u32], first: usize) -> Vec<u8> {
    let mut out = Vec::new();
    if first == 0 {
        out.extend_from_slice(CHECKSUM_MAGIC);
        out.extend_from_slice(&base.0.to_le_bytes());
    }
    for sum in sums {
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
        return Err(missing_checksums(base));
    }
    Ok(words(&bytes[CHECKSUM_HEADER_BYTES..want]))
}

fn missing_checksums(base: Offset) -> io::Error {
    let reason =
        format!("block checksums of segment {base} are missing or belong to another segment");
    invalid_data(reason)
}

fn words(bytes: &[u8]) -> Vec<u32> {
    let (words, _) = bytes.as_chunks::<4>();
    words.iter().copied().map(u32::from_le_bytes).collect()
}

/// Reads the checksums of `blocks`, which begin a page and end within it.
pub(super) async fn load_page(
    sum: &File,
    base: Offset,
    blocks: Range<usize>,
) -> io::Result<Vec<u32>> {
    if blocks.start == 0 || blocks.is_empty() {
        return load_checksums(sum, base, blocks.len()).await;
    }
    let name = || format!("the checksum file of segment {base}");
    let page = read_blocks(sum, page_position(blocks.start), BLOCK_BYTES, name).await?;
    let wanted = page.get(..4 * blocks.len());
    wanted.map(words).ok_or_else(|| missing_checksums(base))
}

/// The checksums of a segment that are in memory: those of its last blocks, and a few pages that reads have needed.
#[derive(Default)]
pub(super) struct ResidentChecksums {
    /// The first block of a page. The checksums before it are durable in their file, and no longer change.
    first: usize,
    last: Vec<u32>,
    /// By their first block, oldest first.
    pages: VecDeque<(usize, Vec<u32>)>,
}

impl ResidentChecksums {
    pub fn new(first: usize, last: Vec<u32>) -> ResidentChecksums {
        ResidentChecksums {
            first,
            last,
            pages: VecDeque::new(),
        }
    }

    pub fn first(&self) -> usize {
        self.first
    }

    /// The number of blocks in use.
    pub fn blocks(&self) -> usize {
        self.first + self.last.len()
    }

    /// The checksums from `block` on, as far as they are adjacent in memory. `None` if its page has to be loaded.
    pub fn starting_at(&self, block: usize) -> Option<&[u32]> {
        if let Some(at) = block.checked_sub(self.first) {
            return Some(self.last.get(at..).unwrap_or_default());
        }
        let first = checksums_in_full_blocks(block);
        let (_, page) = self.pages.iter().find(|page| page.0 == first)?;
        Some(&page[block - first..])
    }

    /// The checksums from `block` on, which must not be before [`ResidentChecksums::first`].
    pub fn last_from(&self, block: usize) -> &[u32] {
        &self.last[self.index_of(block)..]
    }

    /// Makes the blocks from `block` on, which have the checksums `new`, the last ones in use.
    pub fn set(&mut self, block: usize, new: &[u32]) {
        assert!(block <= self.blocks(), "segments are written without holes");
        self.last.truncate(self.index_of(block));
        self.last.extend_from_slice(new);
    }

    fn index_of(&self, block: usize) -> usize {
        let index = block.checked_sub(self.first);
        index.expect("released checksums are settled")
    }

    pub fn add_page(&mut self, first: usize, page: Vec<u32>) {
        let excess = (self.pages.len() + 1).saturating_sub(Capacity::ChecksumPages.get());
        self.pages.drain(..excess);
        self.pages.push_back((first, page));
    }

    /// Drops the pages that end at or before block `settled`.
    pub fn release(&mut self, settled: usize) {
        let first = checksums_in_full_blocks(settled);
        if first > self.first {
            self.last = self.last_from(first).to_vec();
            self.first = first;
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.last.capacity() * size_of::<u32>() + self.pages.len() * BLOCK_BYTES
    }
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
        sums.extend(self.through(base, blocks)?);
        Ok(sums)
    }

    /// Like [`UnsavedChecksums::load`], from the last page on that has a saved or a padded block. The cost does not grow with the segment.
    pub(super) async fn load_last(
        &self,
        file: &File,
        base: Offset,
        bytes: u64,
    ) -> io::Result<ResidentChecksums> {
        let blocks = bytes.div_ceil(BLOCK_BYTES as u64) as usize;
        let saved = self.saved.min(blocks);
        let first = checksums_in_full_blocks(saved.min(bytes as usize / BLOCK_BYTES));
        if first > 0 {
            load_checksums(file, base, 1).await?;
            if file.size().await? < checksum_position(saved as u64) {
                return Err(missing_checksums(base));
            }
        }
        let mut last = load_page(file, base, first..saved).await?;
        last.extend(self.through(base, blocks)?);
        Ok(ResidentChecksums::new(first, last))
    }

    /// Those among the first `blocks`.
    fn through(&self, base: Offset, blocks: usize) -> io::Result<&[u32]> {
        let count = blocks.saturating_sub(self.saved);
        self.sums
            .get(..count)
            .ok_or_else(|| invalid_data(format!("segment {base} has more blocks than checksums")))
    }
}
