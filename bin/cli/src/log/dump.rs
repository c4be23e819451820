//! `millrace log dump`: prints the batches and records of files, as text or JSON lines.
//!
//! For a corrupt file, it prints the readable part and the position of the corruption.

use super::transaction_ends::TransactionEnds;
use bytes::Bytes;
use millrace_common::config::data_dirs::expand;
use millrace_common::dirs::journal_generation;
use millrace_common::failure::Failure;
use millrace_engine::offline::inspect::dump::{Item, dump};
use millrace_formats::record::Format;
use millrace_records::BatchHeader;
use millrace_rt as rt;
use millrace_storage::journal::entry::EntryKind;
use millrace_wire::batch::Batch;
use serde_json::json;
use std::io::{self, Write};
use std::path::{Component, Path, PathBuf};

/// Largest decompressed batch whose records are printed.
const RECORDS_BYTES_MAX: usize = 256 << 20;

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    millrace log dump data/topics/topic1-0/00000000000000000000.log\n  \
    millrace log dump --records --json data/topics/topic1-0/*.log\n  \
    millrace log dump data/journal/g1-s0/000000.journal")]
pub struct Args {
    /// Segments (.log) or journal files (.journal)
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,

    /// Print the records of each batch, with keys, values and headers
    #[arg(long)]
    records: bool,

    /// Print one JSON object per line
    #[arg(long)]
    json: bool,

    /// Print only the committed records, as input for `millrace produce --format json`
    #[arg(long, conflicts_with_all = ["records", "json"])]
    export: bool,

    /// Also export the records of transactions whose end is not in the files
    #[arg(long, requires = "export")]
    open_transactions: bool,

    /// First data directory of the node, for segments in another of its data directories
    #[arg(long, value_name = "DIR", env = "MILLRACE_DATA_DIR")]
    data_dir: Option<PathBuf>,
}

pub fn run(args: Args) -> Result<(), Failure> {
    let mut ends = TransactionEnds::default();
    for file in args.files.iter().filter(|_| args.export) {
        let mut printer = Printer::new(&args, file, io::sink(), &mut ends);
        read_file(&args, file, |item| printer.find_marker(item))?;
    }
    let (mut bad, mut undecided) = (0, 0);
    for file in &args.files {
        let out = io::BufWriter::new(io::stdout().lock());
        let mut printer = Printer::new(&args, file, out, &mut ends);
        read_file(&args, file, |item| printer.print(item))?;
        printer.out.flush().map_err(Failure::output)?;
        bad += printer.bad;
        undecided += printer.undecided;
    }
    if bad > 0 {
        return Err(Failure::new(format!("corrupt batches: {bad}")));
    }
    if undecided > 0 {
        let what = format!(
            "{undecided} records were not exported, as the end of their transaction is not in these files"
        );
        let advice = "Name the partition's later segments too, or export these records with --open-transactions.";
        return Err(Failure::new(what).with_advice(advice));
    }
    Ok(())
}

/// Passes the items of a file to `print`, until that fails.
fn read_file(
    args: &Args,
    file: &Path,
    mut print: impl FnMut(Item<'_>) -> io::Result<()>,
) -> Result<(), Failure> {
    let mut written = Ok(());
    let failure = |e: io::Error| Failure::new(format!("cannot dump {}: {e}", file.display()));
    let path = full_path(file).map_err(failure)?;
    let data_dirs = args.data_dir.as_deref().map(expand).transpose()?;
    let first = data_dirs.as_ref().map(|dirs| dirs[0].as_path());
    rt::run_one(dump(first, &path, &mut |item| {
        written = print(item);
        written.is_ok()
    }))
    .and_then(|done| done)
    .map_err(failure)?;
    written.map_err(Failure::output)
}

/// The path through the file's data directory. Keeps symbolic links where possible: a partition's directory may link to another disk.
fn full_path(file: &Path) -> io::Result<PathBuf> {
    if file.components().any(|part| part == Component::ParentDir) {
        file.canonicalize()
    } else {
        std::path::absolute(file)
    }
}

struct Printer<'a, W: Write> {
    args: &'a Args,
    file: &'a Path,
    /// Of the folder a segment is in, or of the entry before in a journal.
    topic: String,
    partition: i32,
    format: Format,
    out: W,
    bad: u64,
    ends: &'a mut TransactionEnds,
    /// The records that were not exported because the outcome of their transaction is unknown.
    undecided: i64,
    /// Of the journal whose directory the file is in; 0 if unknown.
    generation: u64,
    /// Whether an earlier generation wrote the current commit, before this one reused the file.
    is_stale: bool,
}

impl<'a, W: Write> Printer<'a, W> {
    fn new(
        args: &'a Args,
        file: &'a Path,
        out: W,
        ends: &'a mut TransactionEnds,
    ) -> Printer<'a, W> {
        // Only for the name that is shown: a path that cannot be resolved fails when it is opened.
        let folder = file.canonicalize().ok();
        let folder = folder
            .as_deref()
            .and_then(Path::parent)
            .and_then(Path::file_name);
        let name = folder.map_or_else(String::new, |n| n.to_string_lossy().into_owned());
        let generation = journal_generation(&name).unwrap_or(0);
        let (topic, partition) = match name.rsplit_once('-') {
            Some((topic, n)) => (topic.to_string(), n.parse().unwrap_or(-1)),
            None => (name, -1),
        };
        let format = if args.json || args.export {
            "json"
        } else {
            "    {offset} {time} {key}: {value} {headers}"
        };
        Printer {
            args,
            file,
            topic,
            partition,
            format: format.parse().expect("a format of ours"),
            out,
            bad: 0,
            ends,
            undecided: 0,
            generation,
            is_stale: false,
        }
    }

    /// Follows the partition and the generation of a journal's entries.
    fn track(&mut self, item: &Item<'_>) {
        match item {
            Item::Entry(entry) => {
                self.topic = entry.partition.topic.to_string();
                self.partition = entry.partition.index;
            }
            Item::Commit { header, .. } | Item::DigestCommit { header, .. } => {
                self.is_stale = header.generation < self.generation;
            }
            _ => {}
        }
    }

    /// The first pass of an export.
    fn find_marker(&mut self, item: Item<'_>) -> io::Result<()> {
        self.track(&item);
        if let Item::Batch {
            header,
            crc_fits: true,
            bytes,
            ..
        } = item
            && !self.is_stale
        {
            self.ends
                .observe((&self.topic, self.partition), &header, bytes)?;
        }
        Ok(())
    }

    fn print(&mut self, item: Item<'_>) -> io::Result<()> {
        self.track(&item);
        if self.args.export {
            return self.export(item);
        }
        let (object, text) = match item {
            Item::Commit { header, intact } => {
                let object = json!({"commit": header.sequence.0, "generation": header.generation,
                    "position": header.position, "durable": header.durable_sequence.0,
                    "body_bytes": header.body_bytes, "intact": intact});
                let state = if intact {
                    ""
                } else {
                    "; its body is corrupt, torn or overwritten by a later commit"
                };
                let text = format!(
                    "commit {} of generation {} at byte {}: {} bytes, all up to {} were flushed{state}",
                    header.sequence,
                    header.generation,
                    header.position,
                    header.body_bytes,
                    header.durable_sequence
                );
                (object, text)
            }
            Item::Entry(entry) => {
                let kind = match entry.kind {
                    EntryKind::Append => "append",
                    EntryKind::Truncate => "truncate",
                    EntryKind::LogStart => "log start",
                    EntryKind::CarryOver => "carry-over",
                };
                let object = json!({"entry": kind, "topic_id": self.topic, "partition": self.partition,
                    "offset": entry.base_offset, "leader_epoch": entry.leader_epoch,
                    "truncation": entry.truncation_generation, "bytes": entry.payload_bytes});
                let text = format!(
                    "  {kind} topic {} partition {} offset {}, leader epoch {}, {} bytes",
                    self.topic,
                    self.partition,
                    entry.base_offset,
                    entry.leader_epoch,
                    entry.payload_bytes
                );
                (object, text)
            }
            Item::Batch {
                position,
                header,
                crc_fits,
                bytes,
            } => {
                self.bad += u64::from(!crc_fits);
                self.batch(position, &header, crc_fits)?;
                if self.args.records {
                    self.records(position, bytes)?;
                }
                return Ok(());
            }
            Item::Digest { position, commits } => {
                let object = json!({"digest_position": position, "commits": commits});
                let text = format!(
                    "digest at byte {position}: {commits} commits with records in segments"
                );
                (object, text)
            }
            Item::DigestCommit { header, file } => {
                let object = json!({"digest_commit": header.sequence.0, "generation": header.generation,
                    "slot_file": file, "slot_position": header.position, "durable": header.durable_sequence.0,
                    "body_bytes": header.body_bytes});
                let text = format!(
                    "  commit {} of generation {}, slot at byte {} of file {file}: {} bytes, all up to {} were flushed",
                    header.sequence,
                    header.generation,
                    header.position,
                    header.body_bytes,
                    header.durable_sequence
                );
                (object, text)
            }
            Item::Reference { segment, bytes } => {
                let (dir, base, start, end) = (&segment.dir, segment.base, bytes.start, bytes.end);
                let object = json!({"reference": dir, "topic_id": segment.topic.to_string(), "segment": base,
                    "start": start, "end": end});
                let text = format!("    bytes {start}..{end} of segment {base} of {dir}");
                (object, text)
            }
            Item::Trouble { position, what } => return self.report_corruption(position, &what),
        };
        if self.args.json {
            writeln!(self.out, "{object}")
        } else {
            writeln!(self.out, "{text}")
        }
    }

    fn export(&mut self, item: Item<'_>) -> io::Result<()> {
        match item {
            // Recovery has copied these records to a segment or to a later commit.
            Item::Batch { .. } if self.is_stale => Ok(()),
            Item::Batch {
                position,
                crc_fits: false,
                ..
            } => self.report_corruption(position, "CRC-32C does not match"),
            Item::Batch {
                position,
                header,
                bytes,
                ..
            } if !header.is_control() => {
                match self
                    .ends
                    .is_committed((&self.topic, self.partition), &header)
                {
                    Some(false) => Ok(()),
                    None if !self.args.open_transactions => {
                        self.undecided += i64::from(header.record_count);
                        Ok(())
                    }
                    Some(true) | None => self.records(position, bytes),
                }
            }
            Item::Trouble { position, what } => self.report_corruption(position, &what),
            _ => Ok(()),
        }
    }

    fn batch(&mut self, position: u64, h: &BatchHeader, crc_fits: bool) -> io::Result<()> {
        let codec = match h.codec() {
            Ok(codec) => codec.name().to_string(),
            Err(error) => error.to_string(),
        };
        if self.args.json {
            let line = json!({"file": self.file.display().to_string(), "position": position,
                "base_offset": h.base_offset, "last_offset": h.last_offset(), "count": h.record_count,
                "base_sequence": h.base_sequence, "producer_id": h.producer_id,
                "producer_epoch": h.producer_epoch, "leader_epoch": h.leader_epoch,
                "transactional": h.is_transactional(), "control": h.is_control(),
                "max_timestamp": h.max_timestamp, "log_append_time": h.is_log_append_time(),
                "size": h.size, "codec": codec, "crc": h.crc, "crc_fits": crc_fits});
            return writeln!(self.out, "{line}");
        }
        write!(
            self.out,
            "offsets {}..={} at byte {position}: {} records, {} bytes, {codec}, leader epoch {}, timestamp {}",
            h.base_offset,
            h.last_offset(),
            h.record_count,
            h.size,
            h.leader_epoch,
            h.max_timestamp
        )?;
        if h.has_producer() {
            let (id, epoch, first) = (h.producer_id, h.producer_epoch, h.base_sequence);
            write!(self.out, ", producer {id} epoch {epoch} sequence {first}")?;
        }
        for (set, text) in [
            (h.is_log_append_time(), ", append time"),
            (h.is_transactional(), ", transactional"),
            (h.is_control(), ", control"),
            (!crc_fits, ", DAMAGED: CRC-32C does not match"),
        ] {
            if set {
                write!(self.out, "{text}")?;
            }
        }
        writeln!(self.out)
    }

    fn records(&mut self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let batch = Batch::decode(Bytes::copy_from_slice(bytes));
        let records = match batch.and_then(|b| b.records(RECORDS_BYTES_MAX)) {
            Ok(records) => records,
            Err(error) => return self.report_corruption(position, &error.to_string()),
        };
        for record in records {
            match record {
                Ok(record) => {
                    self.format
                        .write(&mut self.out, &self.topic, self.partition, &record)?;
                }
                Err(error) => return self.report_corruption(position, &error.to_string()),
            }
        }
        Ok(())
    }

    fn report_corruption(&mut self, position: u64, what: &str) -> io::Result<()> {
        if self.args.export {
            self.bad += 1;
            eprintln!("warning: {}: byte {position}: {what}", self.file.display());
            return Ok(());
        }
        if self.args.json {
            let file = self.file.display().to_string();
            return writeln!(
                self.out,
                "{}",
                json!({"file": file, "position": position, "trouble": what})
            );
        }
        writeln!(self.out, "byte {position}: {what}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_records::build;
    use millrace_storage::journal::entry::CommitHeader;
    use millrace_types::JournalSequence;

    /// The records that are exported from a journal file with a commit of one record for each of the generations 2 and 3.
    fn exported(dir_name: &str) -> usize {
        let args = Args {
            files: Vec::new(),
            records: false,
            json: false,
            export: true,
            open_transactions: false,
            data_dir: None,
        };
        let mut ends = TransactionEnds::default();
        let mut printer = Printer::new(&args, Path::new("000001.journal"), Vec::new(), &mut ends);
        printer.generation = journal_generation(dir_name).unwrap_or(0);
        let bytes = build::batch(1, &build::records(1, 10), 0, None);
        for generation in [2, 3] {
            let header = CommitHeader {
                generation,
                sequence: JournalSequence::NONE,
                position: 0,
                durable_sequence: JournalSequence::NONE,
                body_bytes: 0,
                body_crc: 0,
                previous_crc: 0,
            };
            let batch = Item::Batch {
                position: 0,
                header: BatchHeader::parse(&bytes).unwrap(),
                crc_fits: true,
                bytes: &bytes,
            };
            printer
                .print(Item::Commit {
                    header,
                    intact: true,
                })
                .unwrap();
            printer.print(batch).unwrap();
        }
        String::from_utf8(printer.out).unwrap().lines().count()
    }

    #[test]
    fn export_skips_commits_from_before_a_journal_file_was_reused() {
        assert_eq!(exported("g3-s0"), 1);
        assert_eq!(exported("g3-s12.damaged"), 1);
        assert_eq!(exported("copies"), 2);
    }
}
