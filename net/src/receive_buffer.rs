//! Buffers the bytes that a connection receives, and splits them into frames without copying.
//!
//! The buffer holds one block or one announced frame, whichever is larger, plus the blocks whose frames are still in use. An idle
//! connection holds the smallest block.

use bytes::{Buf, Bytes, BytesMut};
use millrace_wire::WireError;
use millrace_wire::frame::{self, SIZE_PREFIX_BYTES};

/// Block sizes of a connection with little traffic, and of one that streams.
const BLOCK_BYTES_MIN: usize = 4 << 10;
const BLOCK_BYTES_MAX: usize = 256 << 10;

/// Full blocks kept for reuse once their frames are dropped: about as many as in-flight frames fill.
const RETIRED_BLOCKS_MAX: usize = 4;

/// With less room than this in a block, another read is not worth a system call.
const ROOM_BYTES_MIN: usize = 1 << 10;

/// How much of a frame has arrived.
#[derive(Debug, PartialEq, Eq)]
pub enum Framed {
    /// Not even a size prefix.
    Nothing,
    /// The prefix of a frame of `size` bytes, but not all of it.
    Partial { size: usize },
    /// At least one complete frame, of `size` bytes.
    Whole { size: usize },
}

/// The read buffer of a connection. `Send`, so that it can move with its connection.
#[derive(Default)]
pub struct ReceiveBuffer {
    /// Every byte up to its length is initialised; the first `filled` were read.
    buf: BytesMut,
    filled: usize,
    block_bytes: usize,
    /// Full blocks whose frames were still in use, with their sizes. They hold no other bytes.
    retired: Vec<(BytesMut, usize)>,
    /// Allocation sizes of `buf` and of all retired blocks. A block keeps the size of the frame that it was allocated for.
    buf_bytes: usize,
    retired_bytes: usize,
}

impl ReceiveBuffer {
    pub fn new() -> ReceiveBuffer {
        ReceiveBuffer {
            block_bytes: BLOCK_BYTES_MIN,
            ..ReceiveBuffer::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.filled == 0
    }

    /// How much of the next frame has arrived. Fails if its size exceeds `size_max`.
    pub fn framed(&self, size_max: usize) -> Result<Framed, WireError> {
        Ok(
            match frame::peek_size(&self.buf[..self.filled], size_max)? {
                None => Framed::Nothing,
                Some(size) if self.filled - SIZE_PREFIX_BYTES < size => Framed::Partial { size },
                Some(size) => Framed::Whole { size },
            },
        )
    }

    /// Takes the frame of `size` bytes off the front, without its prefix.
    pub fn take(&mut self, size: usize) -> Bytes {
        assert!(
            self.filled >= SIZE_PREFIX_BYTES + size,
            "frame is not complete"
        );
        self.filled -= SIZE_PREFIX_BYTES + size;
        self.buf.advance(SIZE_PREFIX_BYTES);
        self.buf.split_to(size).freeze()
    }

    /// Takes up to `count` bytes off the front, ignoring frame boundaries.
    pub fn take_up_to(&mut self, count: usize) -> Bytes {
        let count = count.min(self.filled);
        self.filled -= count;
        self.buf.split_to(count).freeze()
    }

    /// Returns the space for the next read. See [`ReceiveBuffer::make_room`].
    pub fn room(&mut self, frame: Option<usize>) -> &mut [u8] {
        self.make_room(frame);
        self.unfilled()
    }

    /// Makes room for at least one byte. If a frame has begun, `frame` is its size, and all of it will fit.
    pub fn make_room(&mut self, frame: Option<usize>) {
        if self.filled == 0 {
            // The front of the block is still in the CPU caches, and a frame that begins there rarely has to be moved.
            reclaim(&mut self.buf, 0, self.buf_bytes);
        }
        let wanted = match frame {
            Some(size) if size + SIZE_PREFIX_BYTES > self.buf.len() => {
                Some((size + SIZE_PREFIX_BYTES).max(self.block_bytes))
            }
            Some(_) => None,
            None if self.buf.len() - self.filled < ROOM_BYTES_MIN => Some(self.block_bytes),
            None => None,
        };
        if let Some(bytes) = wanted {
            self.renew(bytes);
        }
    }

    pub fn unfilled(&mut self) -> &mut [u8] {
        &mut self.buf[self.filled..]
    }

    /// The memory that the buffer keeps allocated.
    pub fn capacity(&self) -> usize {
        self.buf_bytes + self.retired_bytes
    }

    /// Records that `count` bytes were read into the unfilled space.
    pub fn read(&mut self, count: usize) {
        assert!(
            count <= self.buf.len() - self.filled,
            "more bytes than room"
        );
        if count == self.buf.len() - self.filled {
            // The read filled the block, so use a larger one next time.
            self.block_bytes = (self.block_bytes * 4).min(BLOCK_BYTES_MAX);
        }
        self.filled += count;
    }

    /// Frees the memory if the buffer is empty.
    pub fn shrink(&mut self) {
        if self.is_empty() {
            *self = ReceiveBuffer::new();
        }
    }

    /// Frees the blocks that are kept for reuse, and starts over with small ones.
    pub fn release(&mut self) {
        self.shrink();
        self.retired.clear();
        (self.retired_bytes, self.block_bytes) = (0, BLOCK_BYTES_MIN);
    }

    /// Makes room for `bytes` in one block, with the unread bytes at its front. Reuses the old block or one that was
    /// full earlier, if their frames are no longer in use.
    fn renew(&mut self, bytes: usize) {
        assert!(bytes > self.filled);
        if reclaim(&mut self.buf, self.filled, bytes) {
            return;
        }
        let (mut fresh, fresh_bytes) = self
            .reuse_retired_block(bytes)
            .unwrap_or_else(|| (BytesMut::zeroed(bytes), bytes));
        let full_bytes = std::mem::replace(&mut self.buf_bytes, fresh_bytes);
        fresh[..self.filled].copy_from_slice(&self.buf[..self.filled]);
        let full = std::mem::replace(&mut self.buf, fresh);
        if self.block_bytes == BLOCK_BYTES_MAX {
            self.retired.truncate(RETIRED_BLOCKS_MAX - 1);
            self.retired.push((full, full_bytes));
        }
        self.retired_bytes = self.retired.iter().map(|(_, bytes)| bytes).sum();
    }

    fn reuse_retired_block(&mut self, bytes: usize) -> Option<(BytesMut, usize)> {
        let index = self
            .retired
            .iter_mut()
            .position(|(b, _)| reclaim(b, 0, bytes))?;
        Some(self.retired.swap_remove(index))
    }
}

/// Restores the length of a block to at least `bytes`, unless frames still use that space. Its first `filled` bytes stay at the front.
fn reclaim(block: &mut BytesMut, filled: usize, bytes: usize) -> bool {
    block.truncate(filled);
    let has_room = block.try_reclaim(bytes - filled);
    // SAFETY: `try_reclaim` never allocates, so the capacity is memory of the one allocation that `zeroed` made, every
    // byte of which is initialised.
    unsafe { block.set_len(block.capacity()) };
    has_room
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(buf: &mut ReceiveBuffer, mut bytes: &[u8], step: usize, frames: &mut Vec<Vec<u8>>) {
        while !bytes.is_empty() {
            let partial = match buf.framed(1 << 20).unwrap() {
                Framed::Partial { size } => Some(size),
                Framed::Nothing => None,
                Framed::Whole { .. } => panic!("whole frames are taken below"),
            };
            let room = buf.room(partial);
            assert!(!room.is_empty());
            let count = room.len().min(step).min(bytes.len());
            room[..count].copy_from_slice(&bytes[..count]);
            buf.read(count);
            bytes = &bytes[count..];
            while let Framed::Whole { size } = buf.framed(1 << 20).unwrap() {
                frames.push(buf.take(size).to_vec());
            }
        }
    }

    #[test]
    fn frames_survive_any_read_boundaries() {
        let sizes = [
            0usize, 1, 5, 4_000, 4_092, 4_096, 70_000, 3, 300_000, 262_144, 9,
        ];
        let mut stream = Vec::new();
        let mut expected = Vec::new();
        for (i, size) in sizes.iter().enumerate() {
            let body: Vec<u8> = (0..*size).map(|b| (b * 7 + i) as u8).collect();
            stream.extend_from_slice(&(*size as i32).to_be_bytes());
            stream.extend_from_slice(&body);
            expected.push(body);
        }
        for step in [1, 3, 1000, 4096, 65_536, usize::MAX] {
            let mut buf = ReceiveBuffer::new();
            let mut frames = Vec::new();
            for _ in 0..3 {
                feed(&mut buf, &stream, step, &mut frames);
            }
            assert_eq!(frames.len(), 3 * expected.len());
            for (i, frame) in frames.iter().enumerate() {
                assert!(
                    *frame == expected[i % expected.len()],
                    "frame {i} at step {step}"
                );
            }
            assert!(buf.is_empty());
        }
    }

    #[test]
    fn held_frames_are_not_overwritten() {
        let mut buf = ReceiveBuffer::new();
        let mut held = Vec::new();
        for i in 0..200u8 {
            let room = buf.room(None);
            room[..4].copy_from_slice(&1000i32.to_be_bytes());
            let Framed::Nothing = buf.framed(1 << 20).unwrap() else {
                panic!("nothing read yet")
            };
            buf.read(4);
            let room = buf.room(Some(1000));
            room[..1000].fill(i);
            buf.read(1000);
            assert_eq!(buf.framed(1 << 20).unwrap(), Framed::Whole { size: 1000 });
            held.push(buf.take(1000));
        }
        for (i, frame) in held.iter().enumerate() {
            assert!(frame.iter().all(|b| *b == i as u8), "frame {i}");
        }
    }

    #[test]
    fn a_stream_of_released_frames_reuses_one_block() {
        let mut buf = ReceiveBuffer::new();
        let mut addresses = std::collections::BTreeSet::new();
        for _ in 0..1000 {
            let room = buf.room(None);
            addresses.insert(room.as_ptr() as usize / (1 << 20));
            room[..4].copy_from_slice(&100i32.to_be_bytes());
            buf.read(4);
            buf.room(Some(100));
            buf.read(100);
            drop(buf.take(100));
        }
        assert!(buf.buf.capacity() <= BLOCK_BYTES_MIN);
        assert!(addresses.len() <= 2, "{} different places", addresses.len());
    }

    #[test]
    fn pipelined_large_frames_reuse_one_block() {
        let frame = |size: usize| [&(size as i32).to_be_bytes()[..], &vec![7; size]].concat();
        let (mut buf, mut frames) = (ReceiveBuffer::new(), Vec::new());
        feed(&mut buf, &frame(1_000_000), usize::MAX, &mut frames);
        let (front, capacity) = (buf.room(None).as_ptr(), buf.capacity());
        feed(&mut buf, &frame(900_000).repeat(5), usize::MAX, &mut frames);
        assert!(frames[1..] == vec![vec![7; 900_000]; 5]);
        assert_eq!((buf.room(None).as_ptr(), buf.capacity()), (front, capacity));
    }

    #[test]
    fn in_flight_frames_reuse_a_few_blocks() {
        let mut buf = ReceiveBuffer::new();
        let mut addresses = std::collections::BTreeSet::new();
        let mut in_flight = std::collections::VecDeque::new();
        const FRAME: usize = 60_000;
        for i in 0..2_000u32 {
            while !matches!(buf.framed(1 << 20).unwrap(), Framed::Whole { .. }) {
                let partial = match buf.framed(1 << 20).unwrap() {
                    Framed::Partial { size } => Some(size),
                    Framed::Nothing | Framed::Whole { .. } => None,
                };
                // The stream repeats the same frame, so the next bytes follow from what has arrived.
                let at = buf.filled;
                let room = buf.room(partial);
                let count = room.len().min(200_000);
                for (j, byte) in room[..count].iter_mut().enumerate() {
                    *byte = match (at + j) % (FRAME + 4) {
                        head @ 0..4 => (FRAME as i32).to_be_bytes()[head],
                        _ => 7,
                    };
                }
                buf.read(count);
            }
            let frame = buf.take(FRAME);
            assert!(frame.iter().all(|b| *b == 7), "frame {i}");
            if i > 100 {
                addresses.insert(frame.as_ptr() as usize);
            }
            in_flight.push_back(frame);
            if in_flight.len() > 4 {
                in_flight.pop_front();
            }
        }
        assert!(buf.retired.len() <= RETIRED_BLOCKS_MAX);
        assert!(addresses.len() < 40, "{} places", addresses.len());
    }

    #[test]
    fn oversized_and_negative_frame_sizes_are_rejected() {
        for size in [-1i32, i32::MIN, 2048] {
            let mut buf = ReceiveBuffer::new();
            buf.room(None)[..4].copy_from_slice(&size.to_be_bytes());
            buf.read(4);
            assert!(buf.framed(2047).is_err(), "size {size}");
        }
    }

    #[test]
    fn shrink_frees_only_an_empty_buffer() {
        let mut buf = ReceiveBuffer::new();
        buf.room(None)[..3].copy_from_slice(b"abc");
        buf.read(3);
        buf.shrink();
        assert!(!buf.is_empty());
        buf.filled = 0;
        buf.shrink();
        assert_eq!(buf.buf.capacity(), 0);
    }
}
