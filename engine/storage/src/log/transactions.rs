//! A partition's transaction state: open transactions, aborted transactions, and the producers that may begin one.
//!
//! The last stable offset never passes the first batch of a transaction whose marker is not below the high watermark.

use super::aborted::{AbortedFiles, Spilled};
use hashbrown::HashMap;
use millrace_base::error::PartitionError;
use millrace_records::BatchHeader;
use millrace_types::limits::{PRODUCERS_PER_PARTITION_MAX, TXN_ABORTED_PER_PARTITION_MAX};
use millrace_types::{Offset, ProducerEpoch};
use std::collections::{BTreeSet, VecDeque};

/// A transaction as checkpoints store it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TxnSpan {
    pub producer_id: i64,
    pub epoch: ProducerEpoch,
    pub first: Offset,
    /// Offset of the transaction's marker; -1 if it is open. Checkpoints omit transactions that ended with COMMIT.
    pub last: Offset,
}

impl TxnSpan {
    pub fn is_open(&self) -> bool {
        self.last < Offset::ZERO
    }

    /// Whether a transaction with a marker has an offset in this range.
    pub fn overlaps(&self, from: Offset, to: Offset) -> bool {
        self.last >= from && self.first < to
    }

    /// What a truncation at `end` leaves of the transaction. Without its marker, it is open again.
    pub fn truncated(&self, end: Offset) -> Option<TxnSpan> {
        let last = if self.last < end {
            self.last
        } else {
            Offset::NONE
        };
        (self.first < end).then_some(TxnSpan { last, ..*self })
    }
}

/// A transaction with a marker.
#[derive(Clone, Copy, Debug)]
struct EndedTxn {
    span: TxnSpan,
    committed: bool,
}

#[derive(Clone, Copy, Debug)]
struct OpenTxn {
    epoch: ProducerEpoch,
    first: Offset,
}

#[derive(Clone, Default, Debug)]
pub struct Transactions {
    open: HashMap<i64, OpenTxn>,
    /// First offset and producer of every open transaction.
    first_offsets: BTreeSet<(Offset, i64)>,
    /// Ended transactions whose markers may be above the high watermark, in the order of the markers.
    recent: VecDeque<EndedTxn>,
    /// Older aborted transactions, and all that were restored from a checkpoint, in the order of their markers.
    aborted: VecDeque<TxnSpan>,
    /// The aborted transactions before those.
    spilled: Spilled,
    /// Producers for which the coordinator is verifying, or has verified, that the partition is in their transaction. A marker removes the
    /// entry, so that a late batch cannot begin a hanging transaction. Not persisted: a restart also ends the requests.
    verifications: HashMap<i64, TxnVerification>,
}

#[derive(Clone, Copy, Debug)]
struct TxnVerification {
    epoch: ProducerEpoch,
    /// The lowest first sequence of the batches under verification.
    first_sequence: i32,
}

/// The state of a producer's transaction in a partition when a batch arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnMembership {
    /// The transaction has batches in the log.
    Open,
    /// Verification began earlier, and no marker has been appended since.
    Verifying,
    /// Verification begins with this batch.
    New,
}

impl Transactions {
    /// Begins verification for a producer's first batch of a transaction. Unless the transaction is already open, the producer may begin it
    /// with a batch of this sequence until the next marker.
    pub fn begin_verification(
        &mut self,
        producer_id: i64,
        epoch: ProducerEpoch,
        first_sequence: i32,
    ) -> TxnMembership {
        if self.is_open(producer_id, epoch) {
            return TxnMembership::Open;
        }
        if let Some(verification) = self.verifications.get_mut(&producer_id)
            && verification.epoch == epoch
        {
            verification.first_sequence = verification.first_sequence.min(first_sequence);
            return TxnMembership::Verifying;
        }
        if self.verifications.len() >= PRODUCERS_PER_PARTITION_MAX {
            // The dropped producers have to be verified again.
            self.verifications.clear();
        }
        let verification = TxnVerification {
            epoch,
            first_sequence,
        };
        self.verifications.insert(producer_id, verification);
        TxnMembership::New
    }

    /// Approximate memory.
    pub fn memory_bytes(&self) -> usize {
        self.open.capacity() * size_of::<(i64, OpenTxn)>()
            + self.first_offsets.len() * 2 * size_of::<(Offset, i64)>()
            + self.recent.capacity() * size_of::<EndedTxn>()
            + self.aborted.capacity() * size_of::<TxnSpan>()
            + self.spilled.files.memory_bytes()
            + self.verifications.capacity() * size_of::<(i64, TxnVerification)>()
    }

    fn is_open(&self, producer_id: i64, epoch: ProducerEpoch) -> bool {
        let open = self.open.get(&producer_id);
        open.is_some_and(|open| open.epoch == epoch)
    }

    /// Checks whether a producer may append the batch now. `is_known` tells whether the log has batches of the
    /// producer.
    pub fn check(&self, header: &BatchHeader, is_known: bool) -> Result<(), PartitionError> {
        let id = header.producer_id;
        let rejected = PartitionError::InvalidTxnState { producer_id: id };
        if !header.is_transactional() {
            // The batch would fall inside its producer's open transaction, which may still abort.
            return if self.open.contains_key(&id) {
                Err(rejected)
            } else {
                Ok(())
            };
        }
        if !header.has_producer() {
            return Err(PartitionError::InvalidRecord(
                "a transaction requires a producer ID",
            ));
        }
        if self.is_open(id, header.producer_epoch) {
            return Ok(());
        }
        let verification = self.verifications.get(&id).copied();
        let Some(verification) = verification.filter(|a| a.epoch == header.producer_epoch) else {
            return Err(rejected);
        };
        // An earlier batch is under verification too, and has yet to arrive.
        if !is_known && verification.first_sequence < header.base_sequence {
            return Err(PartitionError::OutOfOrderSequence {
                producer_id: id,
                got: header.base_sequence,
                expected: verification.first_sequence,
            });
        }
        self.check_room()
    }

    /// Checks that the partition can track another transaction.
    pub(super) fn check_room(&self) -> Result<(), PartitionError> {
        let aborted = self.aborted.len() + self.recent.len();
        if aborted >= TXN_ABORTED_PER_PARTITION_MAX {
            return Err(PartitionError::Policy(
                "the partition has reached its limit of aborted transactions",
            ));
        }
        if self.open.len() >= PRODUCERS_PER_PARTITION_MAX {
            return Err(PartitionError::Policy(
                "the partition has reached its limit of open transactions",
            ));
        }
        Ok(())
    }

    /// Records that a transactional batch was appended.
    pub fn on_batch(&mut self, header: &BatchHeader) {
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        match self.open.get_mut(&id) {
            Some(open) => open.epoch = epoch,
            None => {
                let first = header.base_offset;
                self.open.insert(id, OpenTxn { epoch, first });
                self.first_offsets.insert((first, id));
            }
        }
    }

    /// Records that a marker was appended. Of the transactions that ended below `high_watermark`, keeps only the aborted ones, until their
    /// marker is below `log_start`.
    pub fn on_marker(
        &mut self,
        producer_id: i64,
        marker: Offset,
        committed: bool,
        high_watermark: Offset,
        log_start: Offset,
    ) {
        self.verifications.remove(&producer_id);
        if let Some(open) = self.open.remove(&producer_id) {
            self.first_offsets.remove(&(open.first, producer_id));
            assert!(
                open.first < marker,
                "marker {marker} before the first batch {}",
                open.first
            );
            let span = TxnSpan {
                producer_id,
                epoch: open.epoch,
                first: open.first,
                last: marker,
            };
            self.recent.push_back(EndedTxn { span, committed });
        }
        while let Some(ended) = self.recent.front() {
            if ended.span.last >= high_watermark {
                break;
            }
            if !ended.committed {
                self.aborted.push_back(ended.span);
            }
            self.recent.pop_front();
        }
        while self.aborted.front().is_some_and(|s| s.last < log_start) {
            self.aborted.pop_front();
        }
    }

    /// Drops the state of the batches from `end` on. A transaction whose marker is truncated is open again. `kept` is what remains of the
    /// files that have such a marker.
    pub fn truncate(&mut self, end: Offset, kept: &[TxnSpan]) {
        // `aborted` is affected too: a checkpoint stores markers that are not committed, and a truncation may discard committed ones.
        let aborted = self.aborted.partition_point(|span| span.last < end);
        let recent = self.recent.partition_point(|ended| ended.span.last < end);
        let recent = self.recent.drain(recent..).map(|ended| ended.span);
        for span in self.aborted.drain(aborted..).chain(recent).rev() {
            let open = OpenTxn {
                epoch: span.epoch,
                first: span.first,
            };
            // A later transaction of the same producer began above `end`.
            if let Some(later) = self.open.insert(span.producer_id, open) {
                self.first_offsets.remove(&(later.first, span.producer_id));
            }
            self.first_offsets.insert((span.first, span.producer_id));
        }
        let truncated = self.first_offsets.split_off(&(end, i64::MIN));
        for (_, producer_id) in truncated {
            self.open.remove(&producer_id);
        }
        self.verifications.clear();
        self.spilled.change().retain(|file| file.last_marker < end);
        self.restore(kept);
    }

    /// Drops aborted transactions after compaction removed all their records and their markers. `gone` holds the producer ID and marker
    /// offset of each.
    pub fn remove_aborted(&mut self, gone: &[(i64, Offset)]) {
        if gone.is_empty() {
            return;
        }
        self.spilled.files.remove_markers(gone);
        let gone: BTreeSet<(i64, Offset)> = gone.iter().copied().collect();
        let is_left = |span: &TxnSpan| !gone.contains(&(span.producer_id, span.last));
        self.aborted.retain(is_left);
        self.recent.retain(|ended| is_left(&ended.span));
    }

    pub(super) fn files(&self) -> &AbortedFiles {
        &self.spilled.files
    }

    pub(super) fn has_lost_file(&self) -> bool {
        !self.spilled.lost.is_empty()
    }

    pub(super) fn spilled(&mut self) -> &mut Spilled {
        &mut self.spilled
    }

    /// How many of the older aborted transactions in memory have their marker below `end`.
    pub(super) fn aborted_below(&self, end: Offset) -> usize {
        self.aborted.partition_point(|span| span.last < end)
    }

    pub(super) fn oldest_aborted(&self, count: usize) -> Vec<TxnSpan> {
        self.aborted.iter().take(count).copied().collect()
    }

    pub(super) fn drop_aborted_through(&mut self, marker: Offset) {
        self.aborted.drain(..self.aborted_below(marker + 1));
        if self.aborted.len() <= self.aborted.capacity() / 8 {
            self.aborted.shrink_to_fit();
        }
    }

    /// See [`Aborted::offset_after`](super::aborted::Aborted::offset_after).
    pub(super) fn offset_after(&self, from: Offset, count: usize) -> Offset {
        let files = self.files().starting_at(from).iter();
        let files = files.map(|file| (file.count as usize, file.last_marker));
        let in_memory = self.aborted.range(self.aborted_below(from)..);
        let mut passed = 0;
        for (ended, marker) in files.chain(in_memory.map(|span| (1, span.last))) {
            passed += ended;
            if passed >= count {
                return marker + 1;
            }
        }
        Offset::MAX
    }

    /// The number of open transactions, and of aborted ones in memory from `log_start` on.
    pub(super) fn counts(&self, log_start: Offset) -> (usize, usize) {
        let deleted = self.aborted.partition_point(|span| span.last < log_start);
        let recent = self.recent.iter().filter(|ended| !ended.committed);
        (
            self.open.len(),
            self.aborted.len() - deleted + recent.count(),
        )
    }

    pub fn has_open(&self, producer_id: i64) -> bool {
        self.open.contains_key(&producer_id)
    }

    /// Producer, epoch and first offset of every open transaction, in the order of the offsets.
    pub fn open(&self) -> impl Iterator<Item = (i64, ProducerEpoch, Offset)> + '_ {
        let epoch = |id| {
            self.open
                .get(id)
                .map_or(ProducerEpoch::NONE, |open| open.epoch)
        };
        self.first_offsets
            .iter()
            .map(move |(first, id)| (*id, epoch(id), *first))
    }

    /// First offset of the transactions that can still abort, counting only markers below `high_watermark`.
    pub fn first_unstable(&self, high_watermark: Offset) -> Option<Offset> {
        let open = self.first_offsets.first().map(|(first, _)| *first);
        let uncommitted = self.recent.iter().rev();
        let uncommitted = uncommitted.take_while(|ended| ended.span.last >= high_watermark);
        uncommitted.map(|ended| ended.span.first).chain(open).min()
    }

    /// Whether there are aborted transactions to report to `read_committed` consumers.
    pub fn has_aborted(&self) -> bool {
        !self.aborted.is_empty()
            || !self.files().all().is_empty()
            || self.recent.iter().any(|ended| !ended.committed)
    }

    /// The aborted transactions in memory with records in this range, sorted by first offset.
    pub fn aborted_in(&self, from: Offset, to: Offset) -> Vec<TxnSpan> {
        let begin = self.aborted.partition_point(|span| span.last < from);
        let recent = self.recent.iter().filter(|ended| !ended.committed);
        let mut found: Vec<TxnSpan> = self
            .aborted
            .range(begin..)
            .chain(recent.map(|ended| &ended.span))
            .filter(|span| span.overlaps(from, to))
            .copied()
            .collect();
        found.sort_unstable_by_key(|span| (span.first, span.producer_id));
        found
    }

    /// The state that a checkpoint stores: as of the records below `durable`.
    pub fn durable_spans(&self, durable: Offset) -> Vec<TxnSpan> {
        let open = self.open.iter().map(|(id, open)| TxnSpan {
            producer_id: *id,
            epoch: open.epoch,
            first: open.first,
            last: Offset::NONE,
        });
        let recent = self.recent.iter().filter_map(|ended| {
            let is_durable = ended.span.last < durable;
            match (is_durable, ended.committed) {
                (true, true) => None,
                (true, false) => Some(ended.span),
                (false, _) => Some(TxnSpan {
                    last: Offset::NONE,
                    ..ended.span
                }),
            }
        });
        let all = self.aborted.iter().copied().chain(recent).chain(open);
        // A producer can have an open transaction after one whose marker is not durable.
        let mut seen = BTreeSet::new();
        let mut spans: Vec<TxnSpan> = all.filter(|span| span.first < durable).collect();
        spans.retain(|span| span.last >= Offset::ZERO || seen.insert(span.producer_id));
        spans
    }

    /// Adds the transactions of a checkpoint. Of two open transactions of a producer, the earlier one counts.
    pub fn restore(&mut self, spans: &[TxnSpan]) {
        for span in spans {
            if !span.is_open() {
                self.aborted.push_back(*span);
                continue;
            }
            if let Some(known) = self.open.get(&span.producer_id) {
                if known.first <= span.first {
                    continue;
                }
                self.first_offsets.remove(&(known.first, span.producer_id));
            }
            let open = OpenTxn {
                epoch: span.epoch,
                first: span.first,
            };
            self.open.insert(span.producer_id, open);
            self.first_offsets.insert((span.first, span.producer_id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_records::build;

    fn header(producer_id: i64, offset: i64) -> BatchHeader {
        let batch = build::transactional(build::batch(1, b"", 1, Some((producer_id, 0, 0))));
        let mut header = BatchHeader::parse(&batch).unwrap();
        header.base_offset = Offset(offset);
        header
    }

    fn begin(transactions: &mut Transactions, producer_id: i64, offset: i64) {
        let header = header(producer_id, offset);
        transactions.begin_verification(producer_id, ProducerEpoch::FIRST, 0);
        transactions.check(&header, false).unwrap();
        transactions.on_batch(&header);
    }

    fn spans(transactions: &Transactions, from: i64, to: i64) -> Vec<(i64, i64)> {
        let found = transactions.aborted_in(Offset(from), Offset(to));
        found.iter().map(|s| (s.producer_id, s.first.0)).collect()
    }

    #[test]
    fn transaction_is_unstable_until_its_marker_is_below_the_high_watermark() {
        let mut t = Transactions::default();
        assert_eq!(t.first_unstable(Offset(100)), None);
        begin(&mut t, 1, 10);
        begin(&mut t, 2, 20);
        assert_eq!(t.first_unstable(Offset(21)), Some(Offset(10)));
        t.on_marker(1, Offset(30), true, Offset(25), Offset::ZERO);
        assert_eq!(
            t.first_unstable(Offset(25)),
            Some(Offset(10)),
            "the marker may be lost"
        );
        assert_eq!(t.first_unstable(Offset(31)), Some(Offset(20)));
        t.on_marker(2, Offset(31), false, Offset(31), Offset::ZERO);
        assert_eq!(t.first_unstable(Offset(32)), None);
        assert_eq!(spans(&t, 0, 100), [(2, 20)]);
        assert_eq!(spans(&t, 32, 100), []);
        assert_eq!(spans(&t, 0, 20), []);
    }

    #[test]
    fn late_batch_does_not_begin_a_transaction() {
        let mut t = Transactions::default();
        let rejected = |t: &Transactions| t.check(&header(1, 40), false).is_err();
        assert!(rejected(&t), "the transaction was not verified");
        assert_eq!(
            t.begin_verification(1, ProducerEpoch::FIRST, 0),
            TxnMembership::New
        );
        assert_eq!(
            t.begin_verification(1, ProducerEpoch::FIRST, 0),
            TxnMembership::Verifying
        );
        t.on_marker(1, Offset(10), false, Offset(10), Offset::ZERO);
        assert!(rejected(&t), "a marker ended the verification");
        assert_eq!(
            t.begin_verification(1, ProducerEpoch::FIRST, 0),
            TxnMembership::New
        );
        begin(&mut t, 1, 11);
        assert_eq!(
            t.begin_verification(1, ProducerEpoch::FIRST, 0),
            TxnMembership::Open
        );
        assert!(!rejected(&t));
        let mut plain = header(1, 12);
        plain.attributes = 0;
        assert!(t.check(&plain, false).is_err(), "not transactional");
    }

    #[test]
    fn later_batch_does_not_overtake_the_first_of_a_transaction() {
        let mut t = Transactions::default();
        let mut second = header(1, 40);
        second.base_sequence = 1;
        // The first batch is rejected because the previous transaction is still open; the second arrives after its end.
        t.begin_verification(1, ProducerEpoch::FIRST, 0);
        t.begin_verification(1, ProducerEpoch::FIRST, 1);
        let rejected = t.check(&second, false);
        assert!(matches!(
            rejected,
            Err(PartitionError::OutOfOrderSequence { expected: 0, .. })
        ));
        assert_eq!(
            t.check(&second, true),
            Ok(()),
            "the producer state checks the sequence instead"
        );
        let first = header(1, 40);
        assert_eq!(t.check(&first, false), Ok(()));
        t.on_batch(&first);
        assert_eq!(t.check(&second, false), Ok(()));
        // A batch of a new epoch does not depend on earlier ones.
        t.begin_verification(2, ProducerEpoch::FIRST, 0);
        t.begin_verification(2, ProducerEpoch(1), 5);
        let mut begun_anew = header(2, 41);
        (begun_anew.producer_epoch, begun_anew.base_sequence) = (ProducerEpoch(1), 5);
        assert_eq!(t.check(&begun_anew, false), Ok(()));
    }

    #[test]
    fn checkpoint_keeps_only_durable_transaction_state() {
        let mut t = Transactions::default();
        begin(&mut t, 1, 10);
        t.on_marker(1, Offset(11), false, Offset(12), Offset::ZERO);
        begin(&mut t, 2, 12);
        t.on_marker(2, Offset(13), true, Offset(12), Offset::ZERO);
        begin(&mut t, 3, 14);
        t.on_marker(3, Offset(15), false, Offset(12), Offset::ZERO);
        begin(&mut t, 3, 16);
        begin(&mut t, 4, 17);
        for (durable, aborted, first) in [
            (12, vec![(1, 10)], None),
            (13, vec![(1, 10)], Some(12)),
            (15, vec![(1, 10)], Some(14)),
            (17, vec![(1, 10), (3, 14)], Some(16)),
            (18, vec![(1, 10), (3, 14)], Some(16)),
        ] {
            let mut back = Transactions::default();
            back.restore(&t.durable_spans(Offset(durable)));
            assert_eq!(spans(&back, 0, 100), aborted, "durable {durable}");
            assert_eq!(
                back.first_unstable(Offset(durable)),
                first.map(Offset),
                "durable {durable}"
            );
        }
    }

    #[test]
    fn truncation_reopens_a_restored_aborted_transaction() {
        let mut before = Transactions::default();
        for (producer, first, marker) in [(1, 2, 5), (2, 10, 15), (2, 16, 17), (3, 18, 19)] {
            begin(&mut before, producer, first);
            before.on_marker(producer, Offset(marker), false, Offset::ZERO, Offset::ZERO);
        }
        let mut t = Transactions::default();
        t.restore(&before.durable_spans(Offset(20)));
        t.truncate(Offset(15), &[]);
        assert_eq!(spans(&t, 0, 100), [(1, 2)]);
        let open: Vec<_> = t.open().collect();
        assert_eq!(open, [(2, ProducerEpoch::FIRST, Offset(10))]);
        assert!(!t.has_open(3));
    }

    #[test]
    fn truncation_below_the_high_watermark_drops_aborted_transactions() {
        let mut t = Transactions::default();
        begin(&mut t, 1, 10);
        t.on_marker(1, Offset(11), false, Offset(11), Offset::ZERO);
        begin(&mut t, 1, 12);
        t.on_marker(1, Offset(13), true, Offset(12), Offset::ZERO);
        t.truncate(Offset(10), &[]);
        assert!(!t.has_open(1));
        // The producer commits other records at the same offsets.
        begin(&mut t, 1, 10);
        t.on_marker(1, Offset(11), true, Offset(11), Offset::ZERO);
        assert_eq!(spans(&t, 0, 100), []);
        assert_eq!(t.first_unstable(Offset(12)), None);
    }

    #[test]
    fn aborted_transactions_below_the_log_start_are_dropped() {
        let mut t = Transactions::default();
        for i in 0..10 {
            begin(&mut t, i, i * 10);
            t.on_marker(
                i,
                Offset(i * 10 + 5),
                false,
                Offset(i * 10 + 6),
                Offset((i - 3) * 10),
            );
        }
        assert_eq!(t.aborted.len(), 4);
        assert_eq!(spans(&t, 0, 72), [(6, 60), (7, 70)]);
    }
}
