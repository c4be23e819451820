//! Decodes JSON and CSV input: UTF-8, or UTF-16 with a byte order mark, becomes UTF-8 with LF line endings.
//!
//! It also counts lines and keeps the text of the current record, which the parsers need for errors and for verbatim values.

use millrace_common::failure::Failure;
use millrace_plumbing::text::{Utf16Decoder, strip_bom};
use std::fmt::Display;
use std::io::{self, Read};

/// The limit for the input of one record. Brokers take about 1 MiB unless configured otherwise.
pub const RECORD_BYTES_MAX: usize = 64 << 20;
const CHUNK_BYTES: usize = 64 << 10;

pub fn at_line(line: u64, cause: impl Display) -> Failure {
    Failure::new(format!("line {line}: {cause}"))
}

pub fn count_lines(text: &[u8]) -> u64 {
    text.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// Validates text that starts on `line`.
pub fn utf8(text: &[u8], line: u64) -> Result<&str, Failure> {
    std::str::from_utf8(text).map_err(|error| {
        at_line(line + count_lines(&text[..error.valid_up_to()]), "the text is not UTF-8")
            .with_advice("Save the file as UTF-8 text, or convert it, for example with `iconv -f WINDOWS-1252 -t UTF-8`.")
    })
}

pub struct TextInput<R> {
    source: R,
    utf16: Option<Utf16Decoder>,
    undecoded: Vec<u8>,
    decoded: Vec<u8>,
    position: usize,
    follows_cr: bool,
    /// A terminal reports the end of its input only once.
    is_ended: bool,
    /// The line of the next byte.
    pub line: u64,
    /// What was read since the caller last cleared it.
    pub record: Vec<u8>,
}

impl<R: Read> TextInput<R> {
    pub fn new(mut source: R) -> Result<TextInput<R>, Failure> {
        let mut head = Vec::new();
        source
            .by_ref()
            .take(3)
            .read_to_end(&mut head)
            .map_err(|error| at_line(1, error))?;
        if let [0, ..] | [_, 0, ..] | [b'P', b'K', 3] | [0x1f, 0x8b, ..] = head[..] {
            return Err(at_line(
                1,
                "the input is a workbook, an archive, or UTF-16 without a byte order mark",
            )
            .with_advice("Save it as UTF-8 text."));
        }
        let mut input = TextInput {
            source,
            utf16: Utf16Decoder::for_stream(&head),
            is_ended: head.len() < 3,
            undecoded: strip_bom(&head).to_vec(),
            decoded: Vec::new(),
            position: 0,
            follows_cr: false,
            line: 1,
            record: Vec::new(),
        };
        input.decode().map_err(|error| at_line(1, error))?;
        Ok(input)
    }

    pub fn peek(&mut self) -> io::Result<Option<u8>> {
        while self.position == self.decoded.len() && !self.is_ended {
            self.undecoded.resize(CHUNK_BYTES, 0);
            let count = self.source.read(&mut self.undecoded)?;
            self.undecoded.truncate(count);
            self.is_ended = count == 0;
            self.decode()?;
        }
        Ok(self.decoded.get(self.position).copied())
    }

    /// Passes the byte that `peek` has returned, without adding it to the record.
    pub fn skip(&mut self) {
        self.line += u64::from(self.decoded[self.position] == b'\n');
        self.position += 1;
    }

    /// Reads up to the first byte for which `is_end` is true, and leaves that byte.
    pub fn read_before(&mut self, is_end: impl Fn(u8) -> bool) -> io::Result<()> {
        while self.peek()?.is_some_and(|byte| !is_end(byte)) {
            self.read_exact(&mut [0])?;
        }
        Ok(())
    }

    /// Puts the record back, so that it is read again.
    pub fn unread(&mut self) {
        self.line -= count_lines(&self.record);
        self.decoded.splice(..self.position, self.record.drain(..));
        self.position = 0;
    }

    fn decode(&mut self) -> io::Result<()> {
        self.position = 0;
        self.decoded.clear();
        if let Some(decoder) = &mut self.utf16 {
            self.decoded = decoder.decode(&self.undecoded, self.is_ended)?.into_bytes();
        } else {
            self.decoded.append(&mut self.undecoded);
        }
        self.decoded.retain_mut(|byte| {
            let ends_crlf = self.follows_cr && *byte == b'\n';
            self.follows_cr = *byte == b'\r';
            if self.follows_cr {
                *byte = b'\n';
            }
            !ends_crlf
        });
        Ok(())
    }
}

/// Returns at most one line, so that a buffering parser does not read beyond its record.
impl<R: Read> Read for TextInput<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.peek()?;
        let ready = &self.decoded[self.position..];
        let mut ready = &ready[..ready.len().min(buffer.len())];
        if let Some(end) = ready.iter().position(|byte| *byte == b'\n') {
            ready = &ready[..=end];
            self.line += 1;
        }
        if self.record.len() + ready.len() > RECORD_BYTES_MAX {
            let mib = RECORD_BYTES_MAX >> 20;
            return Err(io::Error::other(format!(
                "the record is longer than {mib} MiB, or has a quote that is never closed"
            )));
        }
        buffer[..ready.len()].copy_from_slice(ready);
        self.record.extend_from_slice(ready);
        self.position += ready.len();
        Ok(ready.len())
    }
}
