//! Validates the segments of one Kafka partition, and copies exactly the validated bytes into the data directory.

use super::source;
use crate::offline::inspect::walk::{Seen, Walker};
use millrace_records::BatchHeader;
use millrace_records::control::marker_outcome;
use millrace_rt::{self as rt, DirectBuf, File, OpenOptions};
use millrace_storage::checkpoint::SegmentState;
use millrace_storage::log::epochs::EpochHistory;
use millrace_storage::log::index::{SegmentIndex, segment_path};
use millrace_storage::log::max_timestamp::MaxTimestamp;
use millrace_storage::log::producers::ProducerStates;
use millrace_storage::log::segment::{SegmentFiles, UnsavedChecksums};
use millrace_storage::log::state::CompactionProgress;
use millrace_storage::log::transactions::{Transactions, TxnSpan};
use millrace_types::limits::{BLOCK_BYTES, IO_BYTES_MAX};
use millrace_types::{LeaderEpoch, Offset};
use std::io;
use std::path::Path;
use std::rc::Rc;

const SMALL_FILE_BYTES_MAX: u64 = 64 << 20;
/// Bytes between index entries; Kafka's default.
const INDEX_INTERVAL_BYTES: u64 = 4096;
/// A marker is one small record.
const MARKER_BYTES_MAX: usize = 4096;
/// Positions in index files have 32 bits.
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// Why a partition cannot be adopted.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    #[error("{path}, byte {byte}: {why}")]
    Batch {
        path: String,
        byte: u64,
        why: String,
    },
    #[error("{path}: {why}")]
    File { path: String, why: String },
    #[error("{0}")]
    Log(String),
}

impl ScanError {
    pub fn file(path: &Path, why: impl ToString) -> ScanError {
        ScanError::File {
            path: path.display().to_string(),
            why: why.to_string(),
        }
    }
}

/// The state of one partition.
#[derive(Debug)]
pub struct ScannedPartition {
    pub segments: Vec<SegmentState>,
    pub epochs: EpochHistory,
    pub producers: ProducerStates,
    /// Aborted transactions in the order of their markers, then open ones.
    pub transactions: Vec<TxnSpan>,
    /// Largest producer id, or -1 if there is none.
    pub producer_id_max: i64,
    pub latest_epoch: LeaderEpoch,
    /// First offset that exists.
    pub first: Offset,
    /// The offset that names the file of the first segment.
    first_file: Offset,
    /// Offset after the last record.
    pub end: Offset,
    pub records: u64,
    pub bytes: u64,
    pub cleaned: CompactionProgress,
}

/// Reads and checks a partition's directory. Offsets may be missing below `compacted_below`.
pub async fn scan(dir: &Path, compacted_below: Offset) -> Result<ScannedPartition, ScanError> {
    let bases = bases(dir).await?;
    let first = bases.first().copied().unwrap_or(Offset::ZERO);
    let mut first_file = first;
    let mut walk = Walk::new(compacted_below);
    let mut segments: Vec<SegmentState> = Vec::new();
    for file in &bases {
        let mut base = *file;
        if base > first && segments.is_empty() {
            let mut alone = Walk::new(compacted_below);
            let (state, _) = segment(dir, *file, base, &mut alone, None).await?;
            if state.bytes == 0 {
                continue;
            }
            // Everything before it was compacted away. The segment still covers those offsets, because readers may be
            // at them.
            first_file = *file;
            if state.next_offset - first <= i64::from(i32::MAX) {
                base = first;
            }
        }
        let (state, _) = segment(dir, *file, base, &mut walk, None).await?;
        if state.bytes > 0 || !segments.is_empty() {
            segments.push(state);
        }
    }
    if let (true, Some(last)) = (segments.is_empty(), bases.last()) {
        walk.pass_gap(*last).map_err(ScanError::Log)?;
    }
    let transactions = walk.transactions.durable_spans(Offset::MAX);
    let end = walk.expected_offset.unwrap_or(first);
    let latest = read_small(&dir.join("leader-epoch-checkpoint"), source::latest_epoch).await?;
    segments.retain(|s: &SegmentState| s.bytes > 0);
    let ends = segments.iter().skip(1).map(|s| s.base).chain([end]);
    let ends: Vec<Offset> = ends.collect();
    for (segment, end) in segments.iter_mut().zip(ends) {
        segment.next_offset = end;
    }
    let mut scanned = ScannedPartition {
        bytes: segments.iter().map(|s| s.bytes).sum(),
        latest_epoch: latest
            .flatten()
            .max(walk.epochs.latest())
            .unwrap_or(LeaderEpoch::FIRST),
        epochs: walk.epochs,
        producers: walk.producers,
        transactions,
        producer_id_max: walk.producer_id_max,
        // If too much was compacted away for a single segment, the log begins with the remaining records.
        first: segments.first().map_or(first, |s| s.base),
        first_file,
        end,
        records: walk.records,
        segments,
        cleaned: CompactionProgress {
            below: compacted_below.min(end),
            gaps_below: walk.gaps_below,
        },
    };
    snapshot(dir, &mut scanned).await?;
    Ok(scanned)
}

impl ScannedPartition {
    /// The offset that names the file of a segment.
    pub fn file_of(&self, segment: &SegmentState) -> Offset {
        if segment.base == self.first {
            self.first_file
        } else {
            segment.base
        }
    }
}

/// Copies a segment from the file of this name into `to`, with block checksums and index files. Its content must still
/// match what `scan` read.
pub async fn copy(
    from: &Path,
    file: Offset,
    to: &Path,
    state: &SegmentState,
) -> Result<(), ScanError> {
    let failed = |error: io::Error| ScanError::file(to, error);
    let files = SegmentFiles::open(to, state.base, 0, &UnsavedChecksums::default(), true)
        .await
        .map_err(failed)?;
    let mut walk = Walk::new(state.next_offset);
    walk.expected_offset = Some(state.base);
    let (mut again, index) = segment(from, file, state.base, &mut walk, Some(&files)).await?;
    // Offsets that were compacted away at its end still belong to it.
    again.next_offset = again.next_offset.max(state.next_offset);
    if again != *state {
        let why = format!("segment {} changed while it was being copied", state.base);
        return Err(ScanError::file(from, why));
    }
    files.write_all_checksums().await.map_err(failed)?;
    files.sync().await.map_err(failed)?;
    if !files.truncate(state.bytes).await.map_err(failed)? {
        let why = "read-back verification failed: the data differs from what was written";
        return Err(ScanError::file(&files.log_path(), why));
    }
    files.write_index(index).await.map_err(failed)
}

/// Base offsets of the segments, in order.
async fn bases(dir: &Path) -> Result<Vec<Offset>, ScanError> {
    let entries = rt::fs::list_dir(dir).await;
    let entries = entries.map_err(|error| ScanError::file(dir, error))?;
    let mut bases: Vec<Offset> = entries
        .iter()
        .filter_map(|e| e.name.strip_suffix(".log"))
        .filter(|stem| stem.len() == 20)
        .filter_map(|stem| stem.parse().ok())
        .collect();
    bases.sort_unstable();
    Ok(bases)
}

/// Adds producers whose batches retention has deleted. Only the newest snapshot has them.
async fn snapshot(dir: &Path, scanned: &mut ScannedPartition) -> Result<(), ScanError> {
    let path = segment_path(dir, scanned.end, "snapshot");
    let known = read_small(&path, source::producers).await?;
    // Without a file there is nothing to add. A corrupt one was an error above.
    let mut known = known.unwrap_or_default();
    // Kafka has no limit of producers, so the most recent ones get the room that is left.
    known.sort_unstable_by_key(|(_, batch)| std::cmp::Reverse(batch.last_offset));
    for (id, batch) in known {
        scanned.producer_id_max = scanned.producer_id_max.max(id);
        if batch.last_offset < scanned.first && !scanned.producers.is_full() {
            scanned.producers.restore(id, vec![batch], 0);
        }
    }
    Ok(())
}

/// Reads and parses a small file; `None` if it does not exist.
pub async fn read_small<T>(
    path: &Path,
    parse: impl FnOnce(&[u8]) -> Result<T, String>,
) -> Result<Option<T>, ScanError> {
    let read = rt::fs::unless_missing(rt::fs::read(path, SMALL_FILE_BYTES_MAX).await);
    let bytes = read.map_err(|error| ScanError::file(path, error))?;
    let parsed = bytes.map(|bytes| parse(&bytes)).transpose();
    parsed.map_err(|why| ScanError::file(path, why))
}

/// State that continues from segment to segment.
struct Walk {
    expected_offset: Option<Offset>,
    epochs: EpochHistory,
    producers: ProducerStates,
    producer_id_max: i64,
    transactions: Transactions,
    /// The batches and markers of producers in the bytes just read. The content of markers is read later.
    met: Vec<(u64, BatchHeader)>,
    records: u64,
    /// The progress of Kafka's log cleaner.
    compacted_below: Offset,
    gaps_below: Offset,
    newest: MaxTimestamp,
    error: Option<(u64, String)>,
}

impl Walk {
    fn new(compacted_below: Offset) -> Walk {
        Walk {
            expected_offset: None,
            epochs: EpochHistory::default(),
            producers: ProducerStates::default(),
            producer_id_max: -1,
            transactions: Transactions::default(),
            met: Vec::new(),
            records: 0,
            compacted_below,
            gaps_below: Offset::ZERO,
            newest: MaxTimestamp::none(Offset::ZERO),
            error: None,
        }
    }

    fn visit(&mut self, seen: Seen, state: &mut SegmentState, index: &mut SegmentIndex) {
        if self.error.is_some() {
            return;
        }
        let (position, header, crc_fits) = match seen {
            Seen::Batch {
                position,
                header,
                crc_fits,
            } => (position, header, crc_fits),
            Seen::Lost { position, error } => {
                self.error = Some((position, error.to_string()));
                return;
            }
        };
        if let Err(why) = self.take(position, &header, crc_fits, state) {
            self.error = Some((position, why));
            return;
        }
        let relative = (header.last_offset() - state.base) as u32;
        index.add_batch(
            relative,
            position as u32,
            header.size as u32,
            header.max_timestamp,
            INDEX_INTERVAL_BYTES,
        );
    }

    /// The log continues at `at`. The offsets before it must have been compacted away.
    fn pass_gap(&mut self, at: Offset) -> Result<(), String> {
        let Some(due) = self.expected_offset.filter(|due| at > *due) else {
            return Ok(());
        };
        if due >= self.compacted_below {
            return Err(format!(
                "offsets {due} to {} are missing from a range that Kafka's log cleaner has not compacted",
                at - 1
            ));
        }
        self.gaps_below = at;
        self.expected_offset = Some(at);
        Ok(())
    }

    fn take(
        &mut self,
        position: u64,
        header: &BatchHeader,
        crc_fits: bool,
        state: &mut SegmentState,
    ) -> Result<(), String> {
        let due = self.expected_offset.unwrap_or(state.base);
        let at = header.base_offset;
        if !crc_fits {
            return Err(format!(
                "the batch at offset {at} does not match its CRC-32C"
            ));
        }
        if at < due || header.last_offset_delta < 0 {
            return Err(format!("a batch starts at offset {at}, expected {due}"));
        }
        self.pass_gap(at)?;
        if header.last_offset() - state.base > i64::from(i32::MAX) {
            return Err("an offset is too far from the segment's base offset".to_string());
        }
        if self
            .epochs
            .latest()
            .is_some_and(|e| header.leader_epoch < e)
        {
            return Err(format!(
                "leader epoch {} follows a newer one",
                header.leader_epoch
            ));
        }
        self.expected_offset = Some(header.next_offset());
        self.records += u64::try_from(header.record_count).unwrap_or(0);
        self.epochs.observe(header.leader_epoch, at);
        if header.has_producer() {
            self.producer_id_max = self.producer_id_max.max(header.producer_id);
            self.met.push((position, *header));
        }
        state.next_offset = header.next_offset();
        self.newest.observe(header);
        state.max_timestamp_ms = self.newest.timestamp_ms;
        state.max_timestamp_offset = self.newest.batch_offset;
        Ok(())
    }
}

/// Tracks producers and their transactions through the batches just read, in order.
async fn track_producers(file: &File, walk: &mut Walk) -> io::Result<()> {
    for (position, header) in std::mem::take(&mut walk.met) {
        walk.producers
            .observe(&header, 0, Offset::MAX, &walk.transactions);
        if !header.is_control() {
            if header.is_transactional() {
                walk.transactions.on_batch(&header);
            }
            continue;
        }
        let start = position / BLOCK_BYTES as u64 * BLOCK_BYTES as u64;
        let skip = (position - start) as usize;
        let len = skip + header.size.min(MARKER_BYTES_MAX);
        let bytes = file
            .read_at(start, len.next_multiple_of(BLOCK_BYTES))
            .await?;
        let batch = bytes.get(skip..skip + header.size);
        let batch = batch.ok_or_else(|| io::Error::other("a transaction marker is too large"))?;
        if let Some(commit) = marker_outcome(&header, batch)? {
            let (at, known) = (header.base_offset, Offset::MAX);
            walk.transactions
                .on_marker(header.producer_id, at, commit, known, Offset::ZERO);
        }
    }
    Ok(())
}

/// Reads one segment, checks every batch, and copies it if requested. The segment begins at `base`, whatever the name
/// of its file.
async fn segment(
    dir: &Path,
    file: Offset,
    base: Offset,
    walk: &mut Walk,
    to: Option<&SegmentFiles>,
) -> Result<(SegmentState, SegmentIndex), ScanError> {
    let path = segment_path(dir, file, "log");
    let failed = |error: io::Error| ScanError::file(&path, error);
    let scan_error = |byte: u64, why: String| ScanError::Batch {
        path: path.display().to_string(),
        byte,
        why,
    };
    if walk.expected_offset.is_some_and(|due| base < due) {
        let why = "the segment overlaps the previous one".to_string();
        return Err(scan_error(0, why));
    }
    walk.pass_gap(base).map_err(|why| scan_error(0, why))?;
    walk.newest = MaxTimestamp::none(base);
    let mut state = SegmentState::finalized(base, 0, base, walk.newest);
    let mut index = SegmentIndex::default();
    let mut walker = Walker::default();
    let file = File::open(&path, OpenOptions::new().read(true))
        .await
        .map_err(failed)?;
    if file.size().await.map_err(failed)? > SEGMENT_BYTES_MAX {
        return Err(scan_error(
            0,
            "the file exceeds the maximum segment size".to_string(),
        ));
    }
    loop {
        let bytes = file
            .read_at(state.bytes, IO_BYTES_MAX)
            .await
            .map_err(failed)?;
        walker.feed(&bytes, |seen| walk.visit(seen, &mut state, &mut index));
        if let Some((byte, why)) = walk.error.take() {
            return Err(scan_error(byte, why));
        }
        track_producers(&file, walk).await.map_err(failed)?;
        if let (Some(to), false) = (to, bytes.is_empty()) {
            let buf = DirectBuf::padded(&bytes);
            to.write(state.bytes, Rc::new(buf)).await.map_err(failed)?;
        }
        state.bytes += bytes.len() as u64;
        if bytes.len() < IO_BYTES_MAX {
            break;
        }
    }
    if let Some(byte) = walker.unfinished() {
        return Err(scan_error(
            byte,
            "the segment ends in the middle of a batch".to_string(),
        ));
    }
    file.close().await.map_err(failed)?;
    index.finish();
    walk.expected_offset.get_or_insert(base);
    state.sums = UnsavedChecksums::none(state.bytes);
    Ok((state, index))
}
