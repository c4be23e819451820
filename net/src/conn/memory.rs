//! Charges the memory of a connection to its shard's budget, and releases its buffers while the shard is short of memory for them.

use super::Conn;
use crate::config::connection_bytes;
use crate::receive_buffer::ReceiveBuffer;
use crate::service::Service;
use millrace_engine::api::{Charge, OverheadKind};

/// Buffers up to this size are part of [`connection_bytes`], and are not released when the shard is over its limit.
const SMALL_BUFFERS_BYTES: usize = 8 << 10;

pub(super) struct ConnMemory {
    _state: Charge,
    buffers: Charge,
    /// Limit for the buffers of all connections on the shard.
    buffer_bytes_max: usize,
}

impl ConnMemory {
    pub(super) fn new(service: &Service) -> ConnMemory {
        let engine = &service.engine;
        let bytes = connection_bytes(service.listener().tls.is_some());
        ConnMemory {
            _state: engine.charge(OverheadKind::Connections, bytes),
            buffers: engine.charge(OverheadKind::Buffers, 0),
            buffer_bytes_max: engine.overhead_bytes_max() / 2,
        }
    }
}

impl Conn {
    /// Returns the space for the next read, releasing buffers first if the shard is over its limit. See [`ReceiveBuffer::make_room`].
    pub(super) fn prepare_read<'a>(
        &self,
        received: &'a mut ReceiveBuffer,
        partial: Option<usize>,
    ) -> &'a mut [u8] {
        let ConnMemory {
            buffers,
            buffer_bytes_max,
            ..
        } = &self.memory;
        if buffers.total_of_kind() > *buffer_bytes_max && self.buffer_bytes(received) > 0 {
            received.release();
            self.release_send_buffers();
        }
        received.make_room(partial);
        buffers.set(self.buffer_bytes(received));
        received.unfilled()
    }

    pub(super) fn release_send_buffers(&self) {
        for buffer in [&self.out, &self.spare] {
            if buffer.borrow().is_empty() {
                buffer.take();
            }
        }
    }

    fn buffer_bytes(&self, received: &ReceiveBuffer) -> usize {
        let sending = self.out.borrow().capacity() + self.spare.borrow().capacity();
        (received.capacity() + sending).saturating_sub(SMALL_BUFFERS_BYTES)
    }
}
