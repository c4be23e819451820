//! Reads a segment or journal file batch by batch, even a corrupt one. Memory use is bounded by the maximum batch size.

use super::extent::checkpointed_bytes;
use millrace_base::unreadable::LossyFile;
use millrace_records::BatchHeader;
use millrace_rt as rt;
use millrace_storage::journal::digest::{Digest, SegmentName};
use millrace_storage::journal::entry::{
    CommitHeader, EntryHeader, EntryKind, HEADER_BYTES, JournalId, body_crc, entries,
};
use millrace_types::limits::{
    BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BLOCK_BYTES, IO_BYTES_MAX, JOURNAL_FILE_BYTES,
};
use std::io;
use std::ops::Range;
use std::path::Path;

/// A part of a file, in file order.
pub enum Item<'a> {
    /// A commit of a journal. `intact` is false if the checksum of its body does not match.
    Commit { header: CommitHeader, intact: bool },
    /// An entry of the previous commit. The batch of an append follows it.
    Entry(EntryHeader),
    Batch {
        position: u64,
        header: BatchHeader,
        crc_fits: bool,
        bytes: &'a [u8],
    },
    /// A digest, which stands in for commits that were written through to segments.
    Digest { position: u64, commits: usize },
    /// A commit of the previous digest. Its slot is in the journal file with the number `file`.
    DigestCommit { header: CommitHeader, file: u64 },
    /// Bytes of a segment that belong to the previous commit.
    Reference {
        segment: &'a SegmentName,
        bytes: Range<u64>,
    },
    /// The file cannot be read at this position, or from here on.
    Trouble { position: u64, what: String },
}

/// Reads a file and passes each item to `each`, until that returns false. An open segment in a data directory is read only up to its
/// checkpointed size; `path` must include that directory. `first` is the node's first data directory, if that is another one.
///
/// # Errors
/// A file that is neither a `.log` nor a `.journal`, or cannot be read.
pub async fn dump(
    first: Option<&Path>,
    path: &Path,
    each: &mut dyn FnMut(Item<'_>) -> bool,
) -> io::Result<()> {
    let kind = path.extension().and_then(|e| e.to_str());
    let journal = match kind {
        Some("log") => false,
        Some("journal") => true,
        Some(_) | None => {
            let what = "not a segment (.log) or a journal file (.journal)";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
        }
    };
    let file = LossyFile::open(path).await?;
    let mut bytes = Bytes::new(&file).await?;
    let mut wants_more = true;
    let mut pass_on = |item: Item<'_>| {
        wants_more = each(item);
        wants_more
    };
    if journal {
        dump_journal(&mut bytes, &mut pass_on).await?;
    } else {
        dump_segment(first, path, &mut bytes, &mut pass_on).await?;
    }
    if let Some(position) = file.next_unreadable(0).filter(|_| wants_more) {
        let what = "the block is unreadable".to_string();
        each(Item::Trouble { position, what });
    }
    file.file.close().await
}

/// Passes every intact digest of journal `id` in a file to `each`.
pub(super) async fn read_digests(
    path: &Path,
    id: JournalId,
    each: &mut dyn FnMut(Digest),
) -> io::Result<()> {
    let file = LossyFile::open(path).await?;
    let mut bytes = Bytes::new(&file).await?;
    for position in (0..bytes.size).step_by(BLOCK_BYTES) {
        if let Some(digest) = bytes.digest_at(id, position).await? {
            each(digest);
        }
        rt::yield_if_needed().await;
    }
    file.file.close().await
}

/// A window of the file in memory.
struct Bytes<'a> {
    file: &'a LossyFile,
    size: u64,
    start: u64,
    window: Vec<u8>,
}

impl<'a> Bytes<'a> {
    async fn new(file: &'a LossyFile) -> io::Result<Bytes<'a>> {
        Ok(Bytes {
            size: file.file.size().await?,
            file,
            start: 0,
            window: Vec::new(),
        })
    }

    async fn digest_at(&mut self, id: JournalId, position: u64) -> io::Result<Option<Digest>> {
        let claimed = Digest::claimed_bytes(id, self.at(position, HEADER_BYTES).await?, position);
        let Some(len) = claimed.filter(|len| *len as u64 <= JOURNAL_FILE_BYTES) else {
            return Ok(None);
        };
        Ok(Digest::decode(id, self.at(position, len).await?, position))
    }

    /// The `len` bytes at `position`, or fewer at the end of the file.
    async fn at(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let end = (position + len as u64).min(self.size);
        let inside = position >= self.start && end <= self.start + self.window.len() as u64;
        if !inside {
            let block = BLOCK_BYTES as u64;
            self.start = position / block * block;
            self.window.clear();
            let len = (end.saturating_sub(self.start) as usize).next_multiple_of(IO_BYTES_MAX);
            self.file
                .read_into(self.start, len, &mut self.window)
                .await?;
        }
        let from = ((position - self.start) as usize).min(self.window.len());
        let to = (from + len).min(self.window.len());
        Ok(&self.window[from..to])
    }
}

async fn dump_segment(
    first: Option<&Path>,
    path: &Path,
    bytes: &mut Bytes<'_>,
    each: &mut dyn FnMut(Item<'_>) -> bool,
) -> io::Result<()> {
    let checkpointed = match checkpointed_bytes(path, first).await {
        Ok(checkpointed) => checkpointed,
        Err(error) => {
            let what = format!(
                "the segment's size is unknown, so batches of a deleted segment may be shown: {error}"
            );
            if !each(Item::Trouble { position: 0, what }) {
                return Ok(());
            }
            None
        }
    };
    // Writeback pads the last block, so stale bytes begin after it.
    let checkpointed =
        checkpointed.filter(|end| end.next_multiple_of(BLOCK_BYTES as u64) < bytes.size);
    let mut position = 0;
    while position < bytes.size {
        if checkpointed.is_some_and(|end| position >= end) {
            let what = "the checkpointed part of the segment ends here; the rest may belong to a deleted segment. \
                        Start and stop the broker to see newer records"
                .to_string();
            each(Item::Trouble { position, what });
            return Ok(());
        }
        let head = bytes.at(position, BATCH_HEADER_BYTES).await?;
        let header = match BatchHeader::parse(head) {
            Ok(header) => header,
            Err(error) => {
                let last = bytes.size - position < BLOCK_BYTES as u64;
                let rest = bytes.at(position, BLOCK_BYTES).await?;
                let what = if last && rest.iter().all(|b| *b == 0) {
                    "padding up to the end of the block".to_string()
                } else {
                    format!("invalid batch header: {error}")
                };
                each(Item::Trouble { position, what });
                return Ok(());
            }
        };
        if header.size > BATCH_BYTES_MAX {
            let what = format!(
                "batch length {} exceeds the maximum batch size",
                header.size
            );
            each(Item::Trouble { position, what });
            return Ok(());
        }
        let whole = bytes.at(position, header.size).await?;
        if whole.len() < header.size {
            let (has, size) = (whole.len(), header.size);
            let what = format!("the file ends after {has} of the {size} bytes of a batch");
            each(Item::Trouble { position, what });
            return Ok(());
        }
        let more = each(Item::Batch {
            position,
            header,
            crc_fits: header.crc_matches(whole),
            bytes: whole,
        });
        if !more {
            return Ok(());
        }
        position += header.size as u64;
        rt::yield_if_needed().await;
    }
    Ok(())
}

async fn dump_journal(
    bytes: &mut Bytes<'_>,
    each: &mut dyn FnMut(Item<'_>) -> bool,
) -> io::Result<()> {
    let block = BLOCK_BYTES as u64;
    let mut position = 0;
    while position + block <= bytes.size {
        let head = bytes.at(position, HEADER_BYTES).await?;
        let found = CommitHeader::claimed_journal(head)
            .and_then(|id| Some((id, CommitHeader::decode(id, head, position)?.0)));
        let Some((id, header)) = found else {
            // Any block may be an unwritten slot with stale content, so each one has to name its own journal.
            if let Some(id) = claimed_digest_journal(head) {
                let digest = bytes.digest_at(id, position).await?;
                if digest.is_some_and(|digest| !dump_digest(id, &digest, position, each)) {
                    return Ok(());
                }
            }
            position += block;
            rt::yield_if_needed().await;
            continue;
        };
        let end = HEADER_BYTES + header.body_bytes as usize;
        let whole = if end as u64 <= JOURNAL_FILE_BYTES {
            bytes.at(position, end).await?
        } else {
            &[]
        };
        let intact = whole.len() == end && body_crc(id, &whole[HEADER_BYTES..]) == header.body_crc;
        if !each(Item::Commit { header, intact }) {
            return Ok(());
        }
        if !intact {
            position += block;
            continue;
        }
        if !dump_commit(&whole[HEADER_BYTES..], position, each) {
            return Ok(());
        }
        position += header.padded_bytes() as u64;
        rt::yield_if_needed().await;
    }
    Ok(())
}

/// The journal ID that `head` would have if it began a digest. Only `Digest::decode` validates it.
fn claimed_digest_journal(head: &[u8]) -> Option<JournalId> {
    let id = head.get(8..24)?.try_into().ok()?;
    Some(JournalId(u128::from_le_bytes(id)))
}

fn dump_digest(
    id: JournalId,
    digest: &Digest,
    position: u64,
    each: &mut dyn FnMut(Item<'_>) -> bool,
) -> bool {
    let commits = digest.commits.len();
    if !each(Item::Digest { position, commits }) {
        return false;
    }
    digest.commits.iter().all(|commit| {
        let Some((header, _)) = CommitHeader::decode_anywhere(id, commit.header()) else {
            let what = "a commit of the digest has an invalid header".to_string();
            return each(Item::Trouble { position, what });
        };
        let file = commit.file;
        each(Item::DigestCommit { header, file })
            && commit.references().iter().all(|reference| {
                let start = u64::from(reference.segment_position);
                each(Item::Reference {
                    segment: &digest.segments[reference.segment as usize],
                    bytes: start..start + u64::from(reference.bytes),
                })
            })
    })
}

fn dump_commit(body: &[u8], position: u64, each: &mut dyn FnMut(Item<'_>) -> bool) -> bool {
    let Some(entries) = entries(body) else {
        let what = "the commit's entries are malformed".to_string();
        return each(Item::Trouble { position, what });
    };
    for (entry, payload) in entries {
        if !each(Item::Entry(entry)) {
            return false;
        }
        if entry.kind != EntryKind::Append {
            continue;
        }
        let at = payload.as_ptr() as usize - body.as_ptr() as usize;
        let position = position + (HEADER_BYTES + at) as u64;
        let item = match BatchHeader::parse(payload) {
            Ok(header) => Item::Batch {
                position,
                header,
                crc_fits: header.size == payload.len() && header.crc_matches(payload),
                bytes: payload,
            },
            Err(error) => Item::Trouble {
                position,
                what: format!("the entry holds no valid batch: {error}"),
            },
        };
        if !each(item) {
            return false;
        }
    }
    true
}
