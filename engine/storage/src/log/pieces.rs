//! An encoded checkpoint, divided into pieces that can be compared with those of the previous checkpoint.

use millrace_types::{PartitionId, TopicId};
use std::sync::Arc;

/// On average.
const ITEMS_PER_PIECE: u64 = 64;
const FIBONACCI_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The parts of a partition's state, in the order of their encoding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Section {
    /// The beginning of the checkpoint, before any partition.
    Header,
    Offsets,
    Epochs,
    ProducerCount,
    Producers,
    PackedCount,
    PackedChunk,
    TransactionCount,
    Transactions,
    OpenTransactions,
    AbortedCounts,
    AbortedFile,
    SegmentCount,
    Segment,
}

/// Identifies a piece across checkpoints. The number tells the pieces of a section apart.
pub(crate) type PieceKey = (PartitionId, Section, i64);

struct PieceStart {
    key: PieceKey,
    position: usize,
    /// Follows the piece's own bytes.
    shared: Option<Arc<[u8]>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Piece<'a> {
    pub key: PieceKey,
    own: &'a [u8],
    shared: &'a [u8],
}

impl Piece<'_> {
    pub fn bytes(&self) -> usize {
        self.own.len() + self.shared.len()
    }

    /// Does not read the shared bytes if they are the same allocation.
    pub fn has_content_of(&self, other: &Piece<'_>) -> bool {
        self.own == other.own
            && (std::ptr::eq(self.shared, other.shared) || self.shared == other.shared)
    }

    pub fn append_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.own);
        out.extend_from_slice(self.shared);
    }
}

pub struct Pieces {
    partition: PartitionId,
    starts: Vec<PieceStart>,
    own: Vec<u8>,
}

impl Default for Pieces {
    fn default() -> Pieces {
        Pieces {
            partition: PartitionId::new(TopicId([0; 16]), i32::MIN),
            starts: Vec::new(),
            own: Vec::new(),
        }
    }
}

impl Pieces {
    /// Sets the partition of the following pieces.
    pub(crate) fn begin_partition(&mut self, id: PartitionId) {
        self.partition = id;
    }

    /// Begins a piece, and returns the buffer to which its bytes are appended.
    pub(crate) fn begin(&mut self, section: Section, number: i64) -> &mut Vec<u8> {
        self.starts.push(PieceStart {
            key: (self.partition, section, number),
            position: self.own.len(),
            shared: None,
        });
        &mut self.own
    }

    /// Returns the buffer for an item of a list that is sorted by `key`. Pieces begin at keys that only their hash selects, so a change to
    /// the list affects only the piece around it.
    pub(crate) fn item(&mut self, section: Section, key: i64) -> &mut Vec<u8> {
        let is_first = self.starts.last().is_none_or(|last| last.key.1 != section);
        let hash = (key as u64).wrapping_mul(FIBONACCI_MULTIPLIER);
        if is_first || hash < u64::MAX / ITEMS_PER_PIECE {
            return self.begin(section, key);
        }
        &mut self.own
    }

    /// Ends the current piece with bytes that are not copied.
    pub fn end_with(&mut self, shared: &Arc<[u8]>) {
        let current = self.starts.last_mut().expect("a piece has begun");
        current.shared = Some(shared.clone());
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Piece<'_>> {
        let ends = self.starts.iter().skip(1).map(|next| next.position);
        let ends = ends.chain([self.own.len()]);
        self.starts.iter().zip(ends).map(|(start, end)| Piece {
            key: start.key,
            own: &self.own[start.position..end],
            shared: start.shared.as_deref().unwrap_or_default(),
        })
    }

    /// The encoding, with room for a checksum.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes() + size_of::<u32>());
        self.iter().for_each(|piece| piece.append_to(&mut out));
        out
    }

    /// The size of the encoding.
    pub fn bytes(&self) -> usize {
        self.iter().map(|piece| piece.bytes()).sum()
    }
}
