//! Reads the input of `millrace produce` on a thread of its own, because a read cannot be cancelled for Ctrl-C.

use super::destination::Extremes;
use super::encoding::encode;
use super::mapping::Mapping;
use super::numbers::{Numbers, Pass};
use super::text_input::{RECORD_BYTES_MAX, at_line};
use super::{Args, Entry, InputFormat, Row, csv_input, json_input};
use crate::lines;
use bytes::Bytes;
use millrace_common::failure::Failure;
use millrace_common::user_input::visible_path;
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// Records are read ahead in chunks of about this size, or one record.
const CHUNK_BYTES: usize = 256 << 10;
const STDIN: &str = "-";

pub type Chunk = Result<Vec<Entry>, Failure>;

fn paths(args: &Args) -> impl Iterator<Item = &Path> {
    args.file
        .iter()
        .map(PathBuf::as_path)
        .chain(args.file.is_empty().then_some(Path::new(STDIN)))
}

fn unreadable(path: &Path, error: io::Error) -> Failure {
    Failure::new(format!("cannot read {}: {error}", visible_path(path)))
        .with_advice("Give --file the path of a readable file, or - for standard input.")
}

/// `None` for a pipe or a terminal.
fn size(path: &Path) -> Result<Option<u64>, Failure> {
    if path == Path::new(STDIN) {
        return Ok(lines::file_size(io::stdin()));
    }
    let metadata = path.metadata().map_err(|error| unreadable(path, error))?;
    if metadata.is_dir() {
        return Err(unreadable(path, io::ErrorKind::IsADirectory.into()));
    }
    Ok(metadata.is_file().then_some(metadata.len()))
}

/// Checks that the files exist, and returns their total size if it is known.
pub fn total_bytes(args: &Args) -> Result<Option<u64>, Failure> {
    Ok(paths(args)
        .map(size)
        .collect::<Result<Vec<_>, _>>()?
        .into_iter()
        .sum())
}

fn open(path: &Path) -> Result<File, Failure> {
    let file = if path == Path::new(STDIN) {
        io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else {
        File::open(path)
    };
    file.map_err(|error| unreadable(path, error))
}

fn in_file(path: &Path, failure: Failure) -> Failure {
    if path == Path::new(STDIN) {
        failure
    } else {
        prefixed(&visible_path(path), failure)
    }
}

fn prefixed(prefix: &str, failure: Failure) -> Failure {
    match failure {
        Failure::Message { what, todo } => Failure::Message {
            what: format!("{prefix}: {what}"),
            todo,
        },
        Failure::BrokenPipe => Failure::BrokenPipe,
    }
}

/// Parses the JSON or CSV that can be read twice, so that a mistake in a file does not leave half of it in the topic.
pub fn validate(args: &Args) -> Result<Extremes, Failure> {
    let mut extremes = Extremes::default();
    let quiet = Args {
        quiet: true,
        pass: Pass::Validation,
        ..args.clone()
    };
    for path in paths(args) {
        if size(path)?.is_some() {
            let mut file = open(path)?;
            let start = file
                .stream_position()
                .map_err(|error| unreadable(path, error))?;
            parse(&quiet, &file, &mut |entry| {
                extremes.add(&entry);
                Ok(())
            })
            .map_err(|failure| prefixed("nothing was sent", in_file(path, failure)))?;
            file.seek(SeekFrom::Start(start))
                .map_err(|error| unreadable(path, error))?;
        }
    }
    Ok(extremes)
}

/// The thread ends with the input, with the receiver, or with the process. An empty chunk marks the end of the input.
pub fn read_ahead(args: Args) -> Result<Receiver<Chunk>, Failure> {
    // Without a queue only one chunk is read ahead, however long its record is.
    let (sender, receiver) = sync_channel(0);
    let thread = std::thread::Builder::new()
        .stack_size(millrace_schema::types::STACK_BYTES)
        .spawn(move || {
            let pending = Pending {
                sender,
                entries: RefCell::default(),
                bytes: Cell::new(0),
            };
            let result = paths(&args).try_for_each(|path| {
                let source = Source {
                    file: open(path)?,
                    pending: &pending,
                };
                let pass = size(path)?.map_or(Pass::Only, |_| Pass::Validated);
                parse(
                    &Args {
                        pass,
                        ..args.clone()
                    },
                    source,
                    &mut |entry| pending.push(entry),
                )
                .map_err(|failure| in_file(path, failure))
            });
            pending
                .sender
                .send(pending.flush().and(result).map(|()| Vec::new()))
                .is_ok()
        });
    thread
        .map(|_detached| receiver)
        .map_err(|error| Failure::new(format!("cannot start a thread: {error}")))
}

struct Pending {
    sender: SyncSender<Chunk>,
    entries: RefCell<Vec<Entry>>,
    bytes: Cell<usize>,
}

impl Pending {
    fn push(&self, entry: Entry) -> Result<(), Failure> {
        self.bytes.set(
            self.bytes.get() + size_of::<Entry>() + entry.value.as_ref().map_or(0, Bytes::len),
        );
        self.entries.borrow_mut().push(entry);
        if self.bytes.get() < CHUNK_BYTES {
            Ok(())
        } else {
            self.flush()
        }
    }

    fn flush(&self) -> Result<(), Failure> {
        if self.bytes.take() == 0 {
            return Ok(());
        }
        self.sender
            .send(Ok(self.entries.take()))
            .map_err(|_| Failure::BrokenPipe)
    }
}

/// Hands over the pending records before each read, which may block for any time.
struct Source<'a> {
    file: File,
    pending: &'a Pending,
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.pending.flush().map_err(io::Error::other)?;
        loop {
            match self.file.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

type Take<'a> = dyn FnMut(Entry) -> Result<(), Failure> + 'a;

pub fn parse(args: &Args, source: impl Read, take: &mut Take<'_>) -> Result<(), Failure> {
    let mut mapping = Mapping::new(&args.fields, &args.time, args.format() == InputFormat::Csv);
    let mut numbers = Numbers::new(args.numbers, args.pass);
    let take_row = |row: Row| {
        numbers.begin_row(row.line, row.is_comma_delimited);
        let entry = mapping
            .entry(&row.json)
            .and_then(|entry| encode(args, entry, &numbers))
            .map_err(|failure| prefixed(&format!("line {}", row.line), failure))?;
        if let Some(note) = mapping.note.take().filter(|_| !args.quiet) {
            eprintln!("millrace: note: {note}");
        }
        take(Entry {
            input_bytes: row.input_bytes,
            ..entry
        })
    };
    match args.format() {
        InputFormat::Json => json_input::read(source, take_row),
        InputFormat::Csv => csv_input::read(source, &args.csv, take_row),
        InputFormat::Lines => read_lines(args, source, take),
        InputFormat::Raw => take(encode(args, read_raw(source)?, &Numbers::default())?),
    }?;
    numbers.finish()
}

fn read_raw(source: impl Read) -> Result<Entry, Failure> {
    let mut value = Vec::new();
    let read = source
        .take(RECORD_BYTES_MAX as u64 + 1)
        .read_to_end(&mut value);
    let input_bytes =
        read.map_err(|error| Failure::new(format!("cannot read the input: {error}")))?;
    if input_bytes > RECORD_BYTES_MAX {
        return Err(Failure::new(format!(
            "the input is larger than {} MiB, the limit for one record",
            RECORD_BYTES_MAX >> 20
        ))
        .with_advice("Split it into records with --format lines, json or csv."));
    }
    Ok(Entry {
        value: Some(value.into()),
        input_bytes,
        ..Entry::default()
    })
}

fn read_lines(args: &Args, source: impl Read, take: &mut Take<'_>) -> Result<(), Failure> {
    let lines = lines::split(BufReader::new(source)).map_err(|cause| at_line(1, cause))?;
    for (number, line) in (1..).zip(lines) {
        let line = line.map_err(|cause| at_line(number, cause))?;
        if args.schemas.encodes_values()
            && line.trim_ascii().is_empty()
            && args.null.as_deref() != Some("")
        {
            continue;
        }
        let entry = split_key(args, line.into(), number)?;
        let entry = encode(args, entry, &Numbers::default());
        take(entry.map_err(|failure| prefixed(&format!("line {number}"), failure))?)?;
    }
    Ok(())
}

fn split_key(args: &Args, line: Bytes, number: u64) -> Result<Entry, Failure> {
    let input_bytes = line.len() + 1;
    let (key, value) = match &args.key_separator {
        None => (None, line),
        Some(separator) => {
            let at = line
                .windows(separator.len())
                .position(|window| window == separator.as_bytes());
            let at = at.ok_or_else(|| {
                at_line(number, format!("there is no key separator `{}`", separator.escape_default()))
                    .with_advice("Correct the line, or choose another --key-separator. For a fixed key, use --key.")
            })?;
            (Some(line.slice(..at)), line.slice(at + separator.len()..))
        }
    };
    Ok(Entry {
        key,
        value: Some(value),
        input_bytes,
        ..Entry::default()
    })
}
