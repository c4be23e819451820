//! Derives the content of a lost file of aborted transactions from the batches of its log.

use super::{Aborted, AbortedFile};
use crate::log::corruption::{invalid_data, is_corrupt_or_unreadable};
use crate::log::derived::OpenTransactions;
use crate::log::intact::RawSegment;
use crate::log::read::ReadRequest;
use crate::log::state::PartitionState;
use crate::log::transactions::{Transactions, TxnSpan};
use millrace_records::BatchHeader;
use millrace_records::control::marker_outcome;
use millrace_rt as rt;
use millrace_types::Offset;
use std::io;
use std::path::Path;

/// Small enough not to delay the journal's flushes.
const READ_BYTES: usize = 256 << 10;

/// Follows the transactions in the batches from a file's first offset on.
struct Derivation {
    file: AbortedFile,
    end: Offset,
    transactions: Transactions,
    /// The transactions that were open at a corrupt batch, which may have been their marker.
    open_at_gaps: OpenTransactions,
}

impl Derivation {
    /// Ignores the batches from `log_end` on.
    fn new(file: AbortedFile, log_end: Offset) -> Derivation {
        Derivation {
            file,
            end: log_end.min(file.last_marker + 1),
            transactions: Transactions::default(),
            open_at_gaps: OpenTransactions::new(),
        }
    }

    fn observe(&mut self, header: &BatchHeader, batch: &[u8]) -> io::Result<()> {
        let offset = header.base_offset;
        // A batch that compaction has emptied neither begins nor ends a transaction.
        if !(self.file.first..self.end).contains(&offset) || header.record_count == 0 {
            return Ok(());
        }
        if let Some(commit) = marker_outcome(header, batch)? {
            let (producer_id, first_marker) = (header.producer_id, self.file.first_marker);
            self.transactions
                .on_marker(producer_id, offset, commit, Offset::MAX, first_marker);
        } else if header.is_transactional() {
            self.transactions.on_batch(header);
        }
        Ok(())
    }

    /// Observes the intact batches in the segments of `state`, without their block checksums.
    async fn observe_segments(&mut self, dir: &Path, state: &PartitionState) -> io::Result<()> {
        for segment in &state.segments {
            if segment.next_offset <= self.file.first || segment.base >= self.end {
                continue;
            }
            let offsets = segment.base..segment.next_offset;
            let mut raw = RawSegment::open(dir, offsets, segment.bytes).await?;
            let (mut position, mut offset) = (0, segment.base);
            while position < segment.bytes && offset < self.end {
                let found = raw.find(position).await?;
                if found.as_ref().is_none_or(|(at, _)| *at != position) {
                    let open = self.transactions.open();
                    self.open_at_gaps
                        .extend(open.map(|(producer, _, first)| (first, producer)));
                }
                let Some((at, batch)) = found else { break };
                self.observe(&batch.header, &batch.bytes)?;
                (position, offset) = (at + batch.bytes.len() as u64, batch.header.next_offset());
            }
        }
        Ok(())
    }

    /// The aborted transactions. If the log ends before the file's last marker, those that are open there follow.
    fn finish(self) -> Vec<TxnSpan> {
        let mut spans = self.transactions.durable_spans(Offset::MAX);
        spans.retain(|span| !span.is_open() || self.end <= self.file.last_marker);
        spans
    }
}

impl Aborted<'_> {
    /// The transactions of `file`, as if the log ended at `log_end`. `after_read` may delay the next read, or fail.
    pub(super) async fn derive(
        self,
        file: AbortedFile,
        log_end: Offset,
        after_read: impl AsyncFnMut() -> io::Result<()>,
    ) -> io::Result<Vec<TxnSpan>> {
        self.observe_from(file.first, Derivation::new(file, log_end), after_read)
            .await
    }

    /// Like [`Aborted::derive`], for the replay of a truncation: the segments may be shorter already than their checksums say.
    pub(super) async fn derive_for_replay(
        self,
        file: AbortedFile,
        log_end: Offset,
    ) -> io::Result<Vec<TxnSpan>> {
        let (dir, state) = (self.log.dir.path(), self.log.checkpoint_state());
        let mut derivation = Derivation::new(file, log_end);
        derivation.observe_segments(&dir, &state).await?;
        if !derivation.open_at_gaps.is_empty() {
            let file = file.path(&dir);
            let what = format!("{} and its records are corrupt", file.display());
            return Err(invalid_data(what));
        }
        self.observe_from(state.resume, derivation, async || Ok(()))
            .await
    }

    async fn observe_from(
        self,
        mut offset: Offset,
        mut derivation: Derivation,
        mut after_read: impl AsyncFnMut() -> io::Result<()>,
    ) -> io::Result<Vec<TxnSpan>> {
        loop {
            offset = offset.max(self.log.log_start());
            if offset >= derivation.end {
                return Ok(derivation.finish());
            }
            let request = ReadRequest {
                offset,
                max_bytes: READ_BYTES,
                disk_read_bytes: READ_BYTES,
                at_least_one: true,
            };
            let read = self.log.reader().read(request, derivation.end).await;
            if offset < self.log.log_start() {
                continue;
            }
            let read = read.map_err(io::Error::other)?;
            if read.records.is_empty() {
                return Ok(derivation.finish());
            }
            for chunk in &read.records {
                let mut rest: &[u8] = chunk.as_ref();
                while !rest.is_empty() {
                    let header = BatchHeader::parse(rest)?;
                    let batch;
                    (batch, rest) = rest.split_at(header.size);
                    derivation.observe(&header, batch)?;
                    offset = header.next_offset();
                }
            }
            rt::yield_if_needed().await;
            after_read().await?;
        }
    }
}

/// Moves the spilled transactions of a partition that is not served into `state`, for a repair. The broker spills them again.
///
/// A corrupt file is derived from the batches below `log_end`. Returns the transactions whose outcome is unknown, because one of those
/// batches is corrupt too.
pub async fn inline_offline(
    dir: &Path,
    state: &mut PartitionState,
    log_end: Offset,
) -> io::Result<OpenTransactions> {
    let (files, mut spilled) = (&state.aborted_files, Vec::new());
    let mut unknown = OpenTransactions::new();
    for file in files.starting_at(state.log_start) {
        spilled.extend(match file.read(dir).await {
            Ok(spans) => files.without_removed(spans),
            Err(error) if is_corrupt_or_unreadable(&error) => {
                let mut derivation = Derivation::new(*file, log_end.min(state.resume));
                derivation.observe_segments(dir, state).await?;
                unknown.append(&mut derivation.open_at_gaps);
                derivation.finish()
            }
            Err(error) => return Err(error),
        });
    }
    let mut transactions = Transactions::default();
    let (open, aborted): (Vec<TxnSpan>, _) = spilled.into_iter().partition(TxnSpan::is_open);
    for spans in [&aborted, &state.transactions, &open] {
        transactions.restore(spans);
    }
    if !files.all().is_empty() {
        state.transactions = transactions.durable_spans(Offset::MAX);
        state.aborted_files.retain(|_| false);
    }
    Ok(unknown)
}
