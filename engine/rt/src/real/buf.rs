//! 4 KiB-aligned buffers for direct I/O, used by both runtimes.
//!
//! They come from the global allocator, never from an executor's registered memory, so they can move between threads.

use std::ops::{Deref, DerefMut};
use std::rc::Rc;

use ::glommio::io::DmaBuffer;

/// Memory aligned to 4 KiB, for direct writes.
#[derive(Debug)]
#[repr(transparent)]
pub struct DirectBuf(DmaBuffer);

// SAFETY: the only constructor takes the memory from the global allocator, so the buffer is a plain owned allocation.
// (The type itself is not Send, because other values of it point into the rings of one executor.)
unsafe impl Send for DirectBuf {}

impl DirectBuf {
    /// `len` bytes (at least one) of unspecified content, such as old heap data. The caller overwrites or zeroes all
    /// bytes that it writes to disk.
    pub fn with_len(len: usize) -> Self {
        assert!(len > 0, "an empty buffer has no memory");
        DirectBuf(::glommio::allocate_dma_buffer_global(len))
    }

    /// `len` bytes (at least one), all zero.
    pub fn zeroed(len: usize) -> Self {
        let mut b = Self::with_len(len);
        b.fill(0);
        b
    }

    /// A copy of `bytes` (at least one), padded with zeros to whole blocks.
    pub fn padded(bytes: &[u8]) -> Self {
        let mut b = Self::with_len(bytes.len().next_multiple_of(crate::BLOCK));
        b[..bytes.len()].copy_from_slice(bytes);
        b[bytes.len()..].fill(0);
        b
    }

    /// Shortens to `len` bytes, irreversibly.
    pub fn truncate(&mut self, len: usize) {
        assert!(len <= self.0.len(), "a buffer cannot grow");
        self.0.trim_to_size(len);
    }

    pub(crate) fn into_shared(this: Rc<DirectBuf>) -> Rc<DmaBuffer> {
        // SAFETY: DirectBuf is a transparent wrapper, so the two have the same layout.
        unsafe { Rc::from_raw(Rc::into_raw(this).cast::<DmaBuffer>()) }
    }
}

impl Deref for DirectBuf {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl DerefMut for DirectBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        self.0.as_bytes_mut()
    }
}
