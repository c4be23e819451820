//! The on-disk format of a *digest*, which the journal writes instead of commits whose batches were written through to their segments.
//!
//! A digest holds the header of each commit, and its body without the bytes that segments have. References say where those are. They need
//! no checksums: the commit's own checksum covers the rebuilt body.

use super::entry::{HEADER_BYTES, JournalId};
use bytes::BufMut;
use millrace_rt::DirectBuf;
use millrace_types::limits::BLOCK_BYTES;
use millrace_types::state_reader::StateReader;
use millrace_types::{Offset, TopicId};
use std::ops::Range;

const MAGIC: u32 = 0x444a_4c4d; // "MLJD"
const FORMAT: u32 = 1;
/// Magic, format, journal ID, position, size of the body, checksum.
const PREFIX_BYTES: usize = 4 + 4 + 16 + 8 + 4 + 4;
const CRC_POSITION: usize = PREFIX_BYTES - 4;
/// Only the size of a digest limits its lists.
const ITEMS_MAX: usize = usize::MAX;

/// Identifies the log file of a segment without the metadata, which may have lost the topic.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SegmentName {
    pub topic: TopicId,
    /// `<topic>-<partition>`.
    pub dir: String,
    pub base: Offset,
}

/// Bytes of a commit that are stored in a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reference {
    /// Counted from the start of the commit's header.
    pub commit_position: u32,
    pub bytes: u32,
    /// Index in [`Digest::segments`].
    pub segment: u32,
    pub segment_position: u32,
}

impl Reference {
    pub fn commit_range(&self) -> Range<usize> {
        let start = self.commit_position as usize;
        start..start + self.bytes as usize
    }
}

/// One commit of a digest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DigestCommit {
    /// Number of the journal file in which the commit has its slot. The header has the position.
    pub file: u64,
    /// In the order of their positions, disjoint, and within the body.
    references: Vec<Reference>,
    /// The header and the body, without the referenced bytes.
    inline: Vec<u8>,
}

impl DigestCommit {
    /// `commit` is the header and the body, without padding.
    pub fn new(file: u64, commit: &[u8], mut references: Vec<Reference>) -> DigestCommit {
        references.sort_unstable_by_key(|r| r.commit_position);
        let referenced: usize = references.iter().map(|r| r.bytes as usize).sum();
        let mut inline = Vec::with_capacity(commit.len() - referenced);
        let mut position = 0;
        for range in references.iter().map(Reference::commit_range) {
            assert!(range.start >= HEADER_BYTES, "a reference into the header");
            inline.extend_from_slice(&commit[position..range.start]);
            position = range.end;
        }
        inline.extend_from_slice(&commit[position..]);
        DigestCommit {
            file,
            references,
            inline,
        }
    }

    pub fn header(&self) -> &[u8] {
        &self.inline[..HEADER_BYTES]
    }

    pub fn references(&self) -> &[Reference] {
        &self.references
    }

    /// Size of the header and the body.
    pub fn bytes(&self) -> u64 {
        let referenced: u64 = self.references.iter().map(|r| u64::from(r.bytes)).sum();
        self.inline.len() as u64 + referenced
    }

    /// The commit, padded to whole blocks, with zeros in place of the referenced bytes.
    pub fn expand(&self) -> DirectBuf {
        let mut out = DirectBuf::zeroed((self.bytes() as usize).next_multiple_of(BLOCK_BYTES));
        let (mut position, mut rest) = (0, &self.inline[..]);
        for range in self.references.iter().map(Reference::commit_range) {
            let (before, after) = rest.split_at(range.start - position);
            out[position..range.start].copy_from_slice(before);
            (position, rest) = (range.end, after);
        }
        out[position..position + rest.len()].copy_from_slice(rest);
        out
    }

    fn is_well_formed(&self, segments: usize) -> bool {
        let mut position = HEADER_BYTES;
        let are_ordered = self.references.iter().all(|reference| {
            let range = reference.commit_range();
            let previous_end = std::mem::replace(&mut position, range.end);
            range.start >= previous_end && (reference.segment as usize) < segments
        });
        are_ordered && position as u64 <= self.bytes()
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Digest {
    pub segments: Vec<SegmentName>,
    pub commits: Vec<DigestCommit>,
}

/// A digest that is encoded except for its position in the journal file.
pub struct UnplacedDigest(DirectBuf);

impl UnplacedDigest {
    pub fn padded_bytes(&self) -> usize {
        self.0.len()
    }

    pub fn place(self, id: JournalId, position: u64) -> DirectBuf {
        let mut buf = self.0;
        buf[8..24].copy_from_slice(&id.0.to_le_bytes());
        buf[24..32].copy_from_slice(&position.to_le_bytes());
        let bytes = Digest::claimed_bytes(id, &buf, position).expect("the prefix was just written");
        let crc = checksum(id, &buf[..bytes]);
        buf[CRC_POSITION..PREFIX_BYTES].copy_from_slice(&crc.to_le_bytes());
        buf
    }
}

impl Digest {
    pub fn encode(&self) -> UnplacedDigest {
        let inline: usize = self.commits.iter().map(|c| c.inline.len()).sum();
        let mut out = Vec::with_capacity(inline + BLOCK_BYTES);
        out.put_u32_le(MAGIC);
        out.put_u32_le(FORMAT);
        out.resize(PREFIX_BYTES, 0);
        out.put_u32_le(self.segments.len() as u32);
        for segment in &self.segments {
            out.put_slice(&segment.topic.0);
            out.put_i64_le(segment.base.0);
            out.put_u32_le(segment.dir.len() as u32);
            out.put_slice(segment.dir.as_bytes());
        }
        out.put_u32_le(self.commits.len() as u32);
        for commit in &self.commits {
            out.put_u64_le(commit.file);
            out.put_u32_le(commit.references.len() as u32);
            for reference in &commit.references {
                out.put_u32_le(reference.commit_position);
                out.put_u32_le(reference.bytes);
                out.put_u32_le(reference.segment);
                out.put_u32_le(reference.segment_position);
            }
            out.put_u32_le(commit.inline.len() as u32);
            out.put_slice(&commit.inline);
        }
        let body_bytes = (out.len() - PREFIX_BYTES) as u32;
        out[32..CRC_POSITION].copy_from_slice(&body_bytes.to_le_bytes());
        UnplacedDigest(DirectBuf::padded(&out))
    }

    /// The size without padding, if `bytes` begin like a digest that this journal wrote at `position`. Only `decode` validates it.
    pub fn claimed_bytes(id: JournalId, bytes: &[u8], position: u64) -> Option<usize> {
        let mut reader = StateReader(bytes);
        let matches = reader.u32() == Ok(MAGIC)
            && reader.u32() == Ok(FORMAT)
            && reader.u128() == Ok(id.0)
            && reader.u64() == Ok(position);
        matches.then_some(PREFIX_BYTES + reader.u32().ok()? as usize)
    }

    /// Returns `None` unless `bytes` begin with an intact digest that this journal wrote at `position`.
    pub fn decode(id: JournalId, bytes: &[u8], position: u64) -> Option<Digest> {
        let bytes = bytes.get(..Digest::claimed_bytes(id, bytes, position)?)?;
        let mut reader = StateReader(&bytes[CRC_POSITION..]);
        if reader.u32() != Ok(checksum(id, bytes)) {
            return None;
        }
        let segments = reader.list(ITEMS_MAX, decode_segment).ok()?;
        let commits = reader.list(ITEMS_MAX, decode_commit).ok()?;
        let is_valid =
            reader.0.is_empty() && commits.iter().all(|c| c.is_well_formed(segments.len()));
        is_valid.then_some(Digest { segments, commits })
    }
}

fn decode_segment(r: &mut StateReader<'_>) -> Result<SegmentName, &'static str> {
    let (topic, base) = (TopicId(r.bytes()?), r.offset()?);
    let dir = std::str::from_utf8(r.sized()?)
        .ok()
        .filter(|dir| !dir.contains('/'));
    let dir = dir.ok_or("invalid directory name")?.to_string();
    Ok(SegmentName { topic, dir, base })
}

fn decode_commit(r: &mut StateReader<'_>) -> Result<DigestCommit, &'static str> {
    Ok(DigestCommit {
        file: r.u64()?,
        references: r.list(ITEMS_MAX, |r| {
            Ok(Reference {
                commit_position: r.u32()?,
                bytes: r.u32()?,
                segment: r.u32()?,
                segment_position: r.u32()?,
            })
        })?,
        inline: r.sized()?.to_vec(),
    })
}

fn checksum(id: JournalId, digest: &[u8]) -> u32 {
    let mut hasher = id.body_hasher();
    hasher.update(&digest[..CRC_POSITION]);
    hasher.update(&digest[PREFIX_BYTES..]);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: JournalId = JournalId(99);

    fn commit() -> Vec<u8> {
        (0..9_000).map(|i| (i % 251 + 1) as u8).collect()
    }

    fn digest() -> Digest {
        let reference = |commit_position, bytes| Reference {
            commit_position,
            bytes,
            segment: 0,
            segment_position: 4096,
        };
        let references = vec![reference(5_000, 3_900), reference(176, 4_096)];
        Digest {
            segments: vec![SegmentName {
                topic: TopicId([7; 16]),
                dir: "orders-3".into(),
                base: Offset(40),
            }],
            commits: vec![DigestCommit::new(2, &commit(), references)],
        }
    }

    #[test]
    fn expansion_restores_the_inline_bytes() {
        let mut expected = commit();
        expected[176..4_272].fill(0);
        expected[5_000..8_900].fill(0);
        expected.resize(3 * BLOCK_BYTES, 0);
        assert_eq!(digest().commits[0].expand()[..], expected[..]);
    }

    #[test]
    fn digest_round_trips_and_detects_bit_flips() {
        let mut bytes = digest().encode().place(ID, 8192).to_vec();
        assert_eq!(bytes.len(), BLOCK_BYTES);
        assert_eq!(Digest::decode(ID, &bytes, 8192), Some(digest()));
        assert_eq!(Digest::decode(JournalId(98), &bytes, 8192), None);
        assert_eq!(Digest::decode(ID, &bytes, 4096), None);
        for at in 0..Digest::claimed_bytes(ID, &bytes, 8192).unwrap() {
            bytes[at] ^= 1 << (at % 8);
            assert_eq!(Digest::decode(ID, &bytes, 8192), None, "byte {at}");
            bytes[at] ^= 1 << (at % 8);
        }
    }

    #[test]
    fn malformed_references_are_rejected_despite_a_valid_checksum() {
        let changes: [fn(&mut Digest); 5] = [
            |d| d.commits[0].references[0].commit_position = 100,
            |d| d.commits[0].references[1].commit_position = 4_000,
            |d| d.commits[0].references[1].commit_position = 6_000,
            |d| d.commits[0].references[0].segment = 1,
            |d| d.segments[0].dir = "../x".into(),
        ];
        for (number, change) in changes.iter().enumerate() {
            let mut digest = digest();
            change(&mut digest);
            let bytes = digest.encode().place(ID, 0);
            assert_eq!(Digest::decode(ID, &bytes, 0), None, "change {number}");
        }
    }
}
