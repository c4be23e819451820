//! Reads a produce request that is too large for the shard's memory, so that its client gets MESSAGE_TOO_LARGE.
//!
//! Closing the connection would make the client retry until it times out. The records are discarded as they arrive. The rest is kept,
//! and is a valid request whose records are null.

use super::transport::Incoming;
use super::{CloseReason, Conn};
use crate::receive_buffer::ReceiveBuffer;
use bytes::Bytes;
use millrace_wire::frame::SIZE_PREFIX_BYTES;
use millrace_wire::produce::ProduceRequest;
use millrace_wire::{ApiKey, Message};

/// Limit on the bytes kept of a request: enough for about 8,000 partitions.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// The first version that names topics by ID.
const TOPIC_ID_VERSION_MIN: i16 = 13;

struct Stripper<'a> {
    conn: &'a Conn,
    half: &'a mut Incoming,
    received: &'a mut ReceiveBuffer,
    size: usize,
    /// Bytes of the frame, with its size prefix, that are still to come.
    remaining_bytes: usize,
    stripped_frame: Vec<u8>,
    is_flexible: bool,
}

impl Conn {
    /// Reads the frame of `size` bytes at the front of `received`, and returns it without its records.
    ///
    /// # Errors
    /// The frame is not a well-formed produce request, or the connection ends.
    pub(super) async fn strip_records(
        &self,
        half: &mut Incoming,
        received: &mut ReceiveBuffer,
        size: usize,
    ) -> Result<Bytes, CloseReason> {
        self.activity.begin_frame(size);
        let mut stripper = Stripper {
            conn: self,
            half,
            received,
            size,
            remaining_bytes: SIZE_PREFIX_BYTES + size,
            stripped_frame: Vec::new(),
            is_flexible: false,
        };
        stripper.request().await?;
        self.activity.end_frame();
        Ok(stripper.stripped_frame.into())
    }
}

impl Stripper<'_> {
    async fn request(&mut self) -> Result<(), CloseReason> {
        self.consume(SIZE_PREFIX_BYTES, false).await?;
        let key = i16::from_be_bytes(self.fixed().await?);
        let version = i16::from_be_bytes(self.fixed().await?);
        if key != ApiKey::Produce.code() {
            return Err(self.too_large());
        }
        let _correlation_id = self.fixed::<4>().await?;
        // The client ID is never a compact string.
        self.string().await?;
        self.is_flexible = version >= ProduceRequest::FLEXIBLE;
        self.tagged_fields().await?;
        self.string().await?;
        let _acks_and_timeout = self.fixed::<6>().await?;
        for _topic in 0..self.length().await? {
            if version >= TOPIC_ID_VERSION_MIN {
                self.consume(16, true).await?
            } else {
                self.string().await?
            }
            for _partition in 0..self.length().await? {
                let _index = self.fixed::<4>().await?;
                self.records().await?;
                self.tagged_fields().await?;
            }
            self.tagged_fields().await?;
        }
        self.tagged_fields().await?;
        self.consume(self.remaining_bytes, false).await
    }

    async fn records(&mut self) -> Result<(), CloseReason> {
        let at = self.stripped_frame.len();
        let length = self.length().await?;
        self.stripped_frame.truncate(at);
        if self.is_flexible {
            self.stripped_frame.push(0)
        } else {
            self.stripped_frame.extend((-1i32).to_be_bytes())
        }
        self.consume(length, false).await
    }

    async fn string(&mut self) -> Result<(), CloseReason> {
        let length = if self.is_flexible {
            self.length().await?
        } else {
            i16::from_be_bytes(self.fixed().await?).max(0) as usize
        };
        self.consume(length, true).await
    }

    async fn tagged_fields(&mut self) -> Result<(), CloseReason> {
        if self.is_flexible {
            for _field in 0..self.varint().await? {
                let _tag = self.varint().await?;
                let length = self.varint().await?;
                self.consume(length, true).await?;
            }
        }
        Ok(())
    }

    /// The length of an array or of bytes; 0 for null.
    async fn length(&mut self) -> Result<usize, CloseReason> {
        Ok(if self.is_flexible {
            self.varint().await?.saturating_sub(1)
        } else {
            i32::from_be_bytes(self.fixed().await?).max(0) as usize
        })
    }

    async fn varint(&mut self) -> Result<usize, CloseReason> {
        let mut value = 0;
        for shift in (0..35).step_by(7) {
            let [byte] = self.fixed().await?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.too_large())
    }

    async fn fixed<const N: usize>(&mut self) -> Result<[u8; N], CloseReason> {
        self.consume(N, true).await?;
        Ok(*self
            .stripped_frame
            .last_chunk()
            .expect("N bytes were just kept"))
    }

    /// Consumes `count` bytes of the frame.
    async fn consume(&mut self, mut count: usize, keep: bool) -> Result<(), CloseReason> {
        if count > self.remaining_bytes
            || keep && self.stripped_frame.len() + count > KEPT_BYTES_MAX
        {
            return Err(self.too_large());
        }
        self.remaining_bytes -= count;
        while count > 0 {
            if self.received.is_empty() {
                if self.conn.is_closing() {
                    return Err(CloseReason::Stopping);
                }
                self.conn.receive(self.half, self.received, None).await?;
            }
            let part = self.received.take_up_to(count);
            count -= part.len();
            if keep {
                self.stripped_frame.extend_from_slice(&part);
            }
        }
        Ok(())
    }

    fn too_large(&self) -> CloseReason {
        CloseReason::ExceedsMemory {
            size: self.size,
            max: self.conn.shard.request_memory.size_max(),
        }
    }
}
