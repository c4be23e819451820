//! Transfers fetched records from the shard that read them to the shard of the consumer's connection.
//!
//! Record buffers have non-atomic reference counts, so only their shard may drop them. It *lends* the bytes of a large read, and gets the
//! buffers back in a message once the response has been sent. Other reads are copied.

use crate::shard::Shard;
use crate::shard::mail::ShardHub;
use bytes::Bytes;
use millrace_storage::requests::RecordChunk;
use millrace_storage::response_memory::ResponseBytes;
use std::mem::ManuallyDrop;
use std::ptr::NonNull;
use std::sync::Arc;
use std::thread::{self, ThreadId};

/// A smaller copy is cheaper than waking the lender.
const LOAN_BYTES_MIN: usize = 128 << 10;
/// Each lent chunk costs an allocation and an element of a vectored write.
const MEAN_CHUNK_BYTES_MIN: usize = 4 << 10;
/// A slow consumer pins whole buffers, which also hold the records of other partitions.
const PINNED_FACTOR_MAX: usize = 2;

/// Makes the records of each partition sendable. The receiver's reservation must cover their size.
pub(super) fn transfer(shard: &Shard, partitions: Vec<Vec<RecordChunk>>) -> Vec<Vec<Bytes>> {
    let chunks = || partitions.iter().flatten();
    let bytes: usize = chunks().map(|chunk| chunk.as_ref().len()).sum();
    if bytes >= LOAN_BYTES_MIN.max(chunks().count() * MEAN_CHUNK_BYTES_MIN) {
        let pinned = pinned_bytes(chunks());
        let excess = pinned.saturating_sub(bytes);
        if pinned <= bytes * PINNED_FACTOR_MAX && excess <= shard.responses.available() / 2 {
            return lend(shard, partitions, shard.responses.hold(excess));
        }
    }
    partitions.into_iter().map(copy).collect()
}

fn copy(chunks: Vec<RecordChunk>) -> Vec<Bytes> {
    let pieces: Vec<&[u8]> = chunks.iter().map(RecordChunk::as_ref).collect();
    let copy = Some(Bytes::from(pieces.concat()));
    copy.into_iter().filter(|copy| !copy.is_empty()).collect()
}

/// The size of the distinct buffers behind `chunks`.
fn pinned_bytes<'a>(chunks: impl Iterator<Item = &'a RecordChunk>) -> usize {
    let buffers = chunks.map(|chunk| match chunk {
        RecordChunk::Tail(buf, _) => (buf.as_ptr(), buf.len()),
        RecordChunk::Read(buf, _) => (buf.as_ptr(), buf.len()),
        RecordChunk::Owned(buf) => (buf.as_ptr(), buf.len()),
    });
    let mut buffers: Vec<_> = buffers.collect();
    buffers.sort_unstable();
    buffers.dedup();
    buffers.iter().map(|(_, bytes)| bytes).sum()
}

fn lend(
    shard: &Shard,
    partitions: Vec<Vec<RecordChunk>>,
    excess: ResponseBytes,
) -> Vec<Vec<Bytes>> {
    let address = |chunk: &RecordChunk| NonNull::from(chunk.as_ref());
    let addresses: Vec<Vec<_>> = partitions
        .iter()
        .map(|chunks| chunks.iter().map(address).collect())
        .collect();
    let loan = Arc::new(Loan {
        hub: shard.calls.hub().clone(),
        lender: shard.index,
        buffers: Some(LenderBuffers {
            thread: thread::current().id(),
            buffers: ManuallyDrop::new((partitions, excess)),
        }),
    });
    let lent = |bytes| {
        let _loan = loan.clone();
        Bytes::from_owner(LentChunk { bytes, _loan })
    };
    addresses
        .into_iter()
        .map(|chunks| chunks.into_iter().map(lent).collect())
        .collect()
}

/// Keeps the lent buffers alive. They are leaked if the lender's thread has ended, which only happens at shutdown.
struct LenderBuffers {
    thread: ThreadId,
    buffers: ManuallyDrop<(Vec<Vec<RecordChunk>>, ResponseBytes)>,
}

// SAFETY: only `drop` accesses the buffers, and only on the thread that created them.
unsafe impl Send for LenderBuffers {}
// SAFETY: nothing accesses the buffers through a shared reference.
unsafe impl Sync for LenderBuffers {}

impl Drop for LenderBuffers {
    fn drop(&mut self) {
        if thread::current().id() == self.thread {
            // SAFETY: the field is not used again.
            unsafe { ManuallyDrop::drop(&mut self.buffers) };
        }
    }
}

/// Returns the buffers when dropped. The borrower's response memory bounds the number of loans.
struct Loan {
    hub: Arc<ShardHub>,
    lender: usize,
    buffers: Option<LenderBuffers>,
}

impl Drop for Loan {
    fn drop(&mut self) {
        let buffers = self.buffers.take();
        // The lender may have stopped.
        let _gone = self.hub.send(self.lender, Box::new(move |_| drop(buffers)));
    }
}

struct LentChunk {
    bytes: NonNull<[u8]>,
    _loan: Arc<Loan>,
}

// SAFETY: the bytes are only read.
unsafe impl Send for LentChunk {}

impl AsRef<[u8]> for LentChunk {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the loan holds a shared reference to the heap buffer, which therefore neither changes nor moves.
        unsafe { self.bytes.as_ref() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{EngineConfig, Mailboxes};
    use crate::node;
    use millrace_rt::DirectBuf;
    use millrace_rt::sim::{Sim, SimConfig};
    use std::rc::Rc;

    #[test]
    fn only_large_dense_reads_are_lent() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let config = EngineConfig::new("/data".into());
            let (shard, _shutdown) = node::start(config, 0, Mailboxes::new(1)).await.unwrap();
            for (buffer_kib, chunk_kib, chunks, is_lent) in [
                (256, 64, 3, true),
                (64, 64, 1, false),
                (1024, 64, 3, false),
                (256, 1, 256, false),
            ] {
                let mut buf = DirectBuf::with_len(buffer_kib << 10);
                (0..buf.len()).for_each(|at| buf[at] = (at % 251) as u8);
                let (buf, size) = (Rc::new(buf), chunk_kib << 10);
                let chunk = |n| RecordChunk::Tail(buf.clone(), n * size..(n + 1) * size);
                let mut sent = transfer(&shard, vec![vec![], (0..chunks).map(chunk).collect()]);
                assert!(sent[0].is_empty() && sent[1].concat() == buf[..chunks * size]);
                assert_eq!(sent[1][0].as_ptr() == buf.as_ptr(), is_lent);

                // The inbox is FIFO, so a returned loan arrives before the reply.
                let round_trip = || shard.calls.call::<()>(0, |_, reply| reply.send(()));
                let last = sent[1].pop();
                drop(sent);
                round_trip().await;
                assert_eq!(Rc::strong_count(&buf) > 1, is_lent);
                assert_eq!(shard.responses.used(), if is_lent { 64 << 10 } else { 0 });
                drop(last);
                round_trip().await;
                assert_eq!((Rc::strong_count(&buf), shard.responses.used()), (1, 0));
            }
        });
    }
}
