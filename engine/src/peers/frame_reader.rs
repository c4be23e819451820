//! Reads the frames of a replication stream into one buffer.
//!
//! A small frame takes one system call instead of three, and a large one needs no new, zeroed memory. The reader reads ahead, so it must
//! be the connection's last.

use super::frame::{FrameKind, HEADER_BYTES, Header, grown_len};
use super::transport::PeerReader;
use std::io;

/// Bytes that a read may take beyond those that are needed. They may have to be moved to the front of the buffer later.
const READ_AHEAD_BYTES: usize = 4 << 10;
/// The largest buffer that is kept between frames. Only frames with an unusually large batch need more.
const RETAINED_BYTES_MAX: usize = 2 << 20;

/// A frame in the buffer of a [`FrameReader`].
pub struct FrameRef<'a> {
    pub kind: FrameKind,
    pub meta: &'a [u8],
    pub payload: &'a [u8],
}

pub struct FrameReader<'a> {
    from: &'a mut PeerReader,
    buf: Vec<u8>,
    /// `buf[start..end]` has been received, and not yet returned.
    start: usize,
    end: usize,
    /// Whether the last frame had a payload. A stream that becomes idle ends with an offset update, which has none.
    is_busy: bool,
}

impl FrameReader<'_> {
    pub fn new(from: &mut PeerReader) -> FrameReader<'_> {
        FrameReader {
            from,
            buf: Vec::new(),
            start: 0,
            end: 0,
            is_busy: false,
        }
    }

    /// Receives a frame; `None` if the connection has ended between two.
    pub async fn read(&mut self) -> io::Result<Option<FrameRef<'_>>> {
        self.release_memory();
        if !self.fill(1).await? {
            return Ok(None);
        }
        let head = self.peek(HEADER_BYTES).await?;
        let header = Header::parse(head.try_into().expect("the length of a header"))?;
        let meta_end = HEADER_BYTES + header.meta_len;
        header.verify(&self.peek(meta_end).await?[HEADER_BYTES..])?;
        let len = self.peek(meta_end + header.payload_len).await?.len();
        self.is_busy = header.payload_len > 0;
        self.start += len;
        let frame = &self.buf[self.start - len..self.start];
        Ok(Some(FrameRef {
            kind: header.kind,
            meta: &frame[HEADER_BYTES..meta_end],
            payload: &frame[meta_end..],
        }))
    }

    /// Waits for the next `len` bytes, without consuming them.
    async fn peek(&mut self, len: usize) -> io::Result<&[u8]> {
        if !self.fill(len).await? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(&self.buf[self.start..self.start + len])
    }

    /// Receives until `len` bytes are buffered. Returns false if the connection ends first.
    async fn fill(&mut self, len: usize) -> io::Result<bool> {
        let wanted = len + READ_AHEAD_BYTES;
        while self.end - self.start < len {
            self.compact();
            if self.end == self.buf.len() {
                self.buf
                    .reserve_exact(grown_len(self.end, wanted) - self.end);
                self.buf.resize(grown_len(self.end, wanted), 0);
            }
            let limit = wanted.min(self.buf.len());
            match self.from.read(&mut self.buf[self.end..limit]).await? {
                0 => return Ok(false),
                count => self.end += count,
            }
        }
        Ok(true)
    }

    fn compact(&mut self) {
        if self.start > 0 {
            self.buf.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
    }

    fn release_memory(&mut self) {
        let retained_max = if self.is_busy {
            RETAINED_BYTES_MAX
        } else {
            2 * READ_AHEAD_BYTES
        };
        if self.buf.len() > retained_max {
            self.buf = self.buf[self.start..self.end].to_vec();
            (self.start, self.end) = (0, self.buf.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::frame;
    use crate::peers::transport::{PeerWriter, split};
    use millrace_rt::sim::{Sim, SimConfig};
    use millrace_rt::{self as rt, Class, Listener, TcpStream};

    async fn connection() -> (PeerReader, PeerWriter) {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (far, _) = listener.accept().await.unwrap();
        (split(far, None).0, split(near.unwrap(), None).1)
    }

    fn payload(len: usize) -> Vec<u8> {
        (0..len).map(|at| (at % 251 + len) as u8).collect()
    }

    #[test]
    fn frames_of_any_size_arrive_intact_and_idle_memory_is_released() {
        const SIZES: [usize; 11] = [1, 0, 4_070, 4_100, 9, 300_000, 7, 3 << 20, 5, 70_000, 0];
        let body = || async {
            let (mut read, mut write) = connection().await;
            rt::spawn(Class::Network, async move {
                for len in SIZES {
                    let (meta, records) = (len.to_le_bytes(), payload(len));
                    let written =
                        frame::write(&mut write, FrameKind::Records, &meta, &[&records]).await;
                    written.unwrap();
                }
            });
            let mut frames = FrameReader::new(&mut read);
            for len in SIZES {
                let frame = frames.read().await.unwrap().unwrap();
                assert_eq!(
                    (frame.kind, frame.meta),
                    (FrameKind::Records, &len.to_le_bytes()[..])
                );
                assert!(frame.payload == payload(len), "payload of {len} bytes");
                assert!(
                    frames.buf.capacity() <= RETAINED_BYTES_MAX.max(len + 2 * READ_AHEAD_BYTES)
                );
            }
            assert!(frames.read().await.unwrap().is_none());
            assert!(frames.buf.capacity() <= 2 * READ_AHEAD_BYTES);
        };
        rt::run_one(body()).unwrap();
        for seed in 0..4 {
            Sim::new(seed, SimConfig::default()).block_on(body());
        }
    }

    #[test]
    fn truncated_and_corrupt_frames_are_errors() {
        // Announces 60 MiB, with a checksum of zero.
        let mut head = [0; HEADER_BYTES];
        head[0] = FrameKind::Records as u8 + 1;
        head[8..12].copy_from_slice(&(60u32 << 20).to_le_bytes());
        let cases = [
            (7, io::ErrorKind::UnexpectedEof),
            (HEADER_BYTES, io::ErrorKind::InvalidData),
        ];
        for (len, expected) in cases {
            let body = async move {
                let (mut read, mut write) = connection().await;
                write.write_vectored_all(&[&head[..len]]).await.unwrap();
                drop(write);
                let error = FrameReader::new(&mut read).read().await.err();
                assert_eq!(error.map(|error| error.kind()), Some(expected));
            };
            rt::run_one(body).unwrap();
        }
    }
}
