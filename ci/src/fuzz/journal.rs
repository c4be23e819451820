//! Fuzzes journal commit headers, entries and digests, and whole files as recovery and `log dump` scan them.
//!
//! A scan must terminate on any input, and must return only commits that it can read back.

use super::mutate::mutate;
use super::with_files;
use crate::sim::seeds::Rng;
use millrace_engine::offline::inspect::dump::{Item, dump};
use millrace_storage::journal::digest::{Digest, DigestCommit, Reference, SegmentName};
use millrace_storage::journal::entry::{
    CarryOver, CommitHeader, ENTRY_HEADER_BYTES, EntryKind, HEADER_BYTES, JournalId, body_crc,
    entries,
};
use millrace_storage::journal::rebuild::CommitRebuilder;
use millrace_storage::journal::recover::JournalScan;
use millrace_types::limits::BLOCK_BYTES;
use millrace_types::{JournalSequence, Offset, TopicId};
use std::io;
use std::path::{Path, PathBuf};

/// Sequences that a journal can reach: a thousand million commits a second for nine years. Recovery begins at one that
/// a checkpoint names, which is none of the journal's bytes.
const SEQUENCE_MAX: u64 = 1 << 58;

/// The file that every reference resolves to.
const SEGMENT: &str = "/segment.log";
/// A digest's prefix ends with the size of its body and a checksum, of four bytes each.
const DIGEST_PREFIX_BYTES: usize = 40;

/// A journal's ID, and the header of its first commit if that is valid.
type Claims = (JournalId, Option<CommitHeader>);

/// A journal file, as it is, with all its checksums put right, and written through; and its bytes as the body of a commit or a digest.
pub fn journal(data: &[u8]) {
    body(data);
    let claimed = claims(data);
    file(data, None, claimed);
    file(&sealed_digest(claimed.0, data, 0), Some(data), claimed);
    if let Some(sealed) = sealed(data) {
        written_through(&sealed);
    }
}

/// Replaces the commits of `sealed` by a digest that references `sealed` as its segment. Scans that digest, and a mutation of it.
fn written_through(sealed: &[u8]) {
    let claimed = claims(sealed);
    let (id, end) = (claimed.0, file(sealed, None, claimed));
    let (digest, headers) = digest_of(id, sealed);
    let slots = vec![0; sealed.len().next_multiple_of(BLOCK_BYTES)];
    let position = slots.len() as u64;
    let placed = digest.encode().place(id, position);
    assert_eq!(Digest::decode(id, &placed, position), Some(digest));
    let rebuilt_end = file(&[&slots[..], &placed[..]].concat(), Some(sealed), claimed);
    // A newer commit before a slot makes it count as recycled.
    let current = headers
        .iter()
        .filter(|h| h.generation == headers[0].generation);
    if current.is_sorted_by(|a, b| a.sequence < b.sequence) {
        assert_eq!(rebuilt_end, end, "the digest stands in for its commits");
    }

    let bytes = Digest::claimed_bytes(id, &placed, position).expect("a valid digest");
    let body = &placed[DIGEST_PREFIX_BYTES..bytes];
    let mutated = mutate(
        &mut Rng::new(u64::from(crc32fast::hash(sealed))),
        body,
        body,
    );
    let hostile = sealed_digest(id, &mutated, position);
    file(&[slots, hostile].concat(), Some(sealed), claimed);
}

/// A digest of the commits in `sealed`, and their headers. It references each body in two parts, with one inline byte between them.
fn digest_of(id: JournalId, sealed: &[u8]) -> (Digest, Vec<CommitHeader>) {
    let (mut commits, mut headers) = (Vec::new(), Vec::new());
    let mut at = 0;
    while at + BLOCK_BYTES <= sealed.len() {
        let (header, _) =
            CommitHeader::decode(id, &sealed[at..], at as u64).expect("a sealed commit");
        let end = HEADER_BYTES + header.body_bytes as usize;
        let middle = HEADER_BYTES.midpoint(end);
        let parts = [HEADER_BYTES..middle, middle + 1..end].into_iter();
        let references = parts.filter(|part| !part.is_empty()).map(|part| Reference {
            commit_position: part.start as u32,
            bytes: part.len() as u32,
            segment: 0,
            segment_position: (at + part.start) as u32,
        });
        commits.push(DigestCommit::new(
            0,
            &sealed[at..at + end],
            references.collect(),
        ));
        headers.push(header);
        at += header.padded_bytes();
    }
    let segments = vec![SegmentName {
        topic: TopicId([1; 16]),
        dir: "t-0".into(),
        base: Offset::ZERO,
    }];
    (Digest { segments, commits }, headers)
}

/// A digest with any `body` and a valid checksum. Checks that it round-trips if it decodes.
fn sealed_digest(id: JournalId, body: &[u8], position: u64) -> Vec<u8> {
    let empty = Digest {
        segments: Vec::new(),
        commits: Vec::new(),
    };
    let mut bytes = empty.encode().place(id, position)[..DIGEST_PREFIX_BYTES - 8].to_vec();
    bytes.extend((body.len() as u32).to_le_bytes());
    let crc = body_crc(id, &[&bytes[..], body].concat());
    bytes.extend(crc.to_le_bytes());
    bytes.extend(body);
    bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
    if let Some(digest) = Digest::decode(id, &bytes, position) {
        assert_eq!(digest.encode().place(id, position)[..], bytes[..]);
    }
    bytes
}

fn body(data: &[u8]) {
    if let Some(found) = entries(data) {
        let mut again = Vec::new();
        for (header, payload) in &found {
            assert_eq!(header.payload_bytes as usize, payload.len());
            again.extend_from_slice(&header.encode());
            again.extend_from_slice(payload);
        }
        assert_eq!(entries(&again), Some(found), "entries written again");
        assert_eq!(again.len(), data.len());
    }
    for payload in [data, data.get(ENTRY_HEADER_BYTES..).unwrap_or(data)] {
        if let Some(carried) = CarryOver::decode(payload) {
            assert_eq!(carried.encode(), payload);
        }
    }
}

/// The id of the journal that the file says it is of, and its first header where that is one.
fn claims(data: &[u8]) -> Claims {
    let Some(id) = CommitHeader::claimed_journal(data) else {
        return (JournalId(0), None);
    };
    let decoded = CommitHeader::decode(id, data, 0);
    if let Some((header, _)) = decoded {
        let mut again = [0; HEADER_BYTES];
        let crc = header.encode(id, &mut again);
        assert_eq!(CommitHeader::decode(id, &again, 0), Some((header, crc)));
    }
    (id, decoded.map(|(header, _)| header))
}

/// Scans and dumps a journal file; with a `segment`, also rebuilds the commits of its digests. Returns the end of the claimed chain.
fn file(data: &[u8], segment: Option<&[u8]>, (id, header): Claims) -> JournalSequence {
    let path = Path::new("/journal/000000.journal");
    let generation = header.map_or(1, |h| h.generation);
    let first = header.map_or(1, |h| h.sequence.0.clamp(1, SEQUENCE_MAX));
    let dir = path.parent().expect("in a folder");
    let files = [
        (path, data),
        (Path::new(SEGMENT), segment.unwrap_or_default()),
    ];
    with_files(&files, async {
        let mut end = JournalSequence::NONE;
        for first in [1, first].map(JournalSequence) {
            let scan = if segment.is_some() {
                let rebuilder = CommitRebuilder::new(Box::new(|_| {
                    Box::pin(async { Ok(PathBuf::from(SEGMENT)) })
                }));
                JournalScan::inspect(dir, id, generation, first, Some(rebuilder)).await?
            } else {
                JournalScan::inspect(dir, id, generation, first, None).await?
            };
            // A block begins at most one written commit, and the slot of one rebuilt commit.
            let commits_max = data.len() / BLOCK_BYTES * (1 + usize::from(segment.is_some()));
            assert!(scan.commit_count() + scan.commit_count_beyond() <= commits_max);
            read_all(&scan, first, data.len()).await?;
            end = scan.end;
            scan.close().await?;
        }
        let mut items = 0;
        dump(None, path, &mut |item| {
            items += 1;
            if let Item::Batch { bytes, .. } = item {
                assert!(bytes.len() <= data.len());
            }
            true
        })
        .await?;
        assert!(items <= data.len(), "more items than bytes");
        io::Result::Ok(end)
    })
    .expect("a disk without faults")
}

async fn read_all(scan: &JournalScan, first: JournalSequence, len: usize) -> io::Result<()> {
    assert_eq!(scan.end + 1, first + scan.commit_count() as u64);
    if !scan.is_corrupt() {
        assert_eq!(
            scan.commit_count_beyond(),
            0,
            "all that counts is in the chain"
        );
    }
    for index in 0..scan.commit_count() {
        let commit = scan.commit(index).await?;
        let (_, byte) = scan.commit_position(index);
        assert!((byte as usize) < len);
        let Some(entries) = commit.checked_entries() else {
            continue;
        };
        for (entry, payload) in entries {
            let carries = entry.kind == EntryKind::CarryOver;
            if let Some(carried) = carries.then(|| CarryOver::decode(payload)).flatten() {
                assert!(carried.bytes.len() <= BLOCK_BYTES);
            }
        }
    }
    for index in 0..scan.commit_count_beyond() {
        let commit = scan.commit_beyond(index).await?;
        assert!(commit.checked_entries().is_none_or(|e| e.len() <= len));
    }
    if let Some((_, end)) = scan.chain_end() {
        assert!(end as usize <= len.next_multiple_of(BLOCK_BYTES));
    }
    Ok(())
}

/// The same file with commits where it has blocks, each linked to the one before it.
fn sealed(data: &[u8]) -> Option<Vec<u8>> {
    if data.len() < BLOCK_BYTES {
        return None;
    }
    let mut file = data.to_vec();
    let number = |file: &[u8], at: usize| {
        u64::from_le_bytes(file[at..at + 8].try_into().expect("eight bytes"))
    };
    let id = JournalId(u128::from_le_bytes(
        file[8..24].try_into().expect("sixteen"),
    ));
    let mut previous_crc = 0;
    let mut at = 0;
    while at + BLOCK_BYTES <= file.len() {
        let claimed = number(&file, at + 56) as u32 as usize;
        let body_bytes = claimed.min(file.len() - at - HEADER_BYTES);
        let body = &file[at + HEADER_BYTES..at + HEADER_BYTES + body_bytes];
        let header = CommitHeader {
            generation: number(&file, at + 24),
            sequence: JournalSequence(number(&file, at + 32)),
            position: at as u64,
            durable_sequence: JournalSequence(number(&file, at + 48)),
            body_bytes: body_bytes as u32,
            body_crc: body_crc(id, body),
            previous_crc,
        };
        previous_crc = header.encode(id, &mut file[at..]);
        at += header.padded_bytes();
    }
    Some(file)
}
