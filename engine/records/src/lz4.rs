//! A high-compression LZ4 encoder, since `lz4_flex` only has the fast one.
//!
//! Blocks are independent, as Java clients require, and only one is buffered.

/// Magic number; version 1 with independent blocks; blocks of up to 64 KiB; checksum of these two.
const FRAME_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const BLOCK_BYTES: usize = 64 << 10;
/// Flag in the length of a block that is stored uncompressed.
const STORED: u32 = 1 << 31;

const MATCH_BYTES_MIN: usize = 4;
/// The format requires literals at the end of a block, and no match that begins close to it.
const LITERALS_AT_END: usize = 5;
const NO_MATCH_AT_END: usize = 12;

const HASH_BITS: u32 = 15;
/// Candidates compared at most per position: with more, one block would occupy the core for milliseconds.
const DEPTH_MAX: usize = 32;

pub struct Lz4High {
    out: Vec<u8>,
    block: Vec<u8>,
    depth: usize,
    /// The last position of each hash, and for each position the previous one with the same hash. Both are stored plus
    /// one; 0 means none.
    last: Vec<u32>,
    before: Vec<u32>,
}

impl Lz4High {
    /// Appends the compressed bytes to `out`. `level` is Kafka's, from 1 to 17.
    pub fn new(mut out: Vec<u8>, level: i32) -> Lz4High {
        out.extend(FRAME_HEADER);
        Lz4High {
            out,
            block: Vec::with_capacity(BLOCK_BYTES),
            depth: (1 << level.clamp(1, 16)).min(DEPTH_MAX),
            last: vec![0; 1 << HASH_BITS],
            before: vec![0; BLOCK_BYTES],
        }
    }

    pub fn written(&self) -> usize {
        self.out.len()
    }

    pub fn write(&mut self, bytes: &[u8]) {
        let mut rest = bytes;
        while !rest.is_empty() {
            let part = rest.len().min(BLOCK_BYTES - self.block.len());
            self.block.extend_from_slice(&rest[..part]);
            rest = &rest[part..];
            if self.block.len() == BLOCK_BYTES {
                self.put_block();
            }
        }
    }

    /// Completes the frame and returns the output.
    pub fn finish(mut self) -> Vec<u8> {
        if !self.block.is_empty() {
            self.put_block();
        }
        self.out.extend(0u32.to_le_bytes());
        self.out
    }

    fn put_block(&mut self) {
        let begun = self.out.len();
        self.out.extend([0; 4]);
        self.compress_block();
        let mut length = (self.out.len() - begun - 4) as u32;
        if length as usize >= self.block.len() {
            self.out.truncate(begun + 4);
            self.out.extend_from_slice(&self.block);
            length = self.block.len() as u32 | STORED;
        }
        self.out[begun..begun + 4].copy_from_slice(&length.to_le_bytes());
        self.block.clear();
    }

    fn compress_block(&mut self) {
        self.last.fill(0);
        let end = self.block.len().saturating_sub(NO_MATCH_AT_END);
        let (mut at, mut literals_from) = (0, 0);
        while at < end {
            let (mut length, mut from) = self.longest(at);
            self.remember(at);
            if length < MATCH_BYTES_MIN {
                at += 1;
                continue;
            }
            // The next position may have a longer match.
            while at + 1 < end {
                let next = self.longest(at + 1);
                if next.0 <= length + 1 {
                    break;
                }
                at += 1;
                self.remember(at);
                (length, from) = next;
            }
            let literals = literals_from..at;
            put_sequence(
                &mut self.out,
                &self.block[literals],
                Some((at - from, length)),
            );
            let behind = at + length;
            (at + 1..behind.min(end)).for_each(|place| self.remember(place));
            (at, literals_from) = (behind, behind);
        }
        put_sequence(&mut self.out, &self.block[literals_from..], None);
    }

    fn hash(&self, at: usize) -> usize {
        let four = &self.block[at..at + MATCH_BYTES_MIN];
        let four = u32::from_le_bytes(four.try_into().expect("four bytes"));
        (four.wrapping_mul(0x9e37_79b1) >> (u32::BITS - HASH_BITS)) as usize
    }

    fn remember(&mut self, at: usize) {
        let hash = self.hash(at);
        self.before[at] = std::mem::replace(&mut self.last[hash], at as u32 + 1);
    }

    /// The longest match for the bytes at this position: its length and position.
    fn longest(&self, at: usize) -> (usize, usize) {
        let here = &self.block[at..self.block.len() - LITERALS_AT_END];
        let mut best = (0, 0);
        let mut place = self.last[self.hash(at)];
        for _ in 0..self.depth {
            let Some(from) = (place as usize).checked_sub(1) else {
                break;
            };
            let Some(next) = here.get(best.0) else {
                break;
            };
            // One byte rules out most candidates that are not longer than the best so far.
            if self.block[from + best.0] == *next {
                let same = here.iter().zip(&self.block[from..]);
                let length = same.take_while(|(a, b)| a == b).count();
                if length > best.0 {
                    best = (length, from);
                }
            }
            place = self.before[from];
        }
        best
    }
}

/// Writes literals, followed by the distance and length of a match. The last literals have none.
fn put_sequence(out: &mut Vec<u8>, literals: &[u8], matched: Option<(usize, usize)>) {
    let more = matched.map_or(0, |(_, length)| length - MATCH_BYTES_MIN);
    out.push((literals.len().min(15) << 4 | more.min(15)) as u8);
    put_length(out, literals.len());
    out.extend_from_slice(literals);
    if let Some((distance, _)) = matched {
        out.extend((distance as u16).to_le_bytes());
        put_length(out, more);
    }
}

/// Writes the part of a length that does not fit its four bits in the token.
fn put_length(out: &mut Vec<u8>, length: usize) {
    if let Some(mut rest) = length.checked_sub(15) {
        while rest >= 255 {
            out.push(255);
            rest -= 255;
        }
        out.push(rest as u8);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};

    fn back(compressed: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        let mut decoder = lz4_flex::frame::FrameDecoder::new(compressed);
        decoder.read_to_end(&mut out).unwrap();
        out
    }

    /// Words that repeat, runs, and noise.
    fn text(bytes: usize) -> Vec<u8> {
        let mut state = 1u64;
        let mut out = Vec::new();
        while out.len() < bytes {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1);
            match state >> 61 {
                0 => out.extend(state.to_le_bytes()),
                1 => out.resize(out.len() + (state >> 40) as usize % 700, b'='),
                word => out.extend(format!("word-{}, ", word * (state >> 50 & 31)).bytes()),
            }
        }
        out.truncate(bytes);
        out
    }

    #[test]
    fn whatever_goes_in_comes_back() {
        for bytes in [
            0,
            1,
            4,
            5,
            12,
            13,
            17,
            300,
            BLOCK_BYTES,
            3 * BLOCK_BYTES + 9,
        ] {
            for data in [text(bytes), vec![7; bytes]] {
                for level in [1, 4, 17] {
                    let mut lz4 = Lz4High::new(Vec::new(), level);
                    data.chunks(5_000).for_each(|part| lz4.write(part));
                    assert!(back(&lz4.finish()) == data, "{bytes} bytes, level {level}");
                }
            }
        }
    }

    #[test]
    fn more_levels_make_less_of_it() {
        let data = text(200_000);
        let size = |level| {
            let mut lz4 = Lz4High::new(Vec::new(), level);
            lz4.write(&data);
            lz4.finish().len()
        };
        let mut library = lz4_flex::frame::FrameEncoder::new(Vec::new());
        library.write_all(&data).unwrap();
        let library = library.finish().unwrap().len();
        let sizes = (size(17), size(1), library);
        assert!(sizes.0 < sizes.1 && sizes.0 < sizes.2, "{sizes:?}");
    }
}
