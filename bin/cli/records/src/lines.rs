//! Splits the input of `millrace produce` into lines.
//!
//! Lines end with LF or CRLF. They end with CR alone only if the beginning of the input has no LF, so that a CR inside a value stays there.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::os::fd::AsFd;

/// A longer line is rejected; brokers take about 1 MiB unless told otherwise.
const LINE_BYTES_MAX: usize = 64 << 20;

/// Lines are read ahead in pieces of at most this many bytes, or one line.
const PIECE_BYTES: usize = 256 << 10;

/// How far the input is searched for an LF before a CR counts as a line ending.
const DETECTION_BYTES: u64 = 1 << 20;

pub type LineChunk = Result<Vec<Vec<u8>>, String>;

/// The size of the file that a standard stream is redirected to; `None` for a pipe or a terminal.
pub fn file_size(stream: impl AsFd) -> Option<u64> {
    let file = File::from(stream.as_fd().try_clone_to_owned().ok()?);
    let metadata = file.metadata().ok()?;
    metadata.is_file().then_some(metadata.len())
}

/// Passes the lines to `take` until that returns false, the input ends, or there is an error.
pub fn split(mut input: impl BufRead, mut take: impl FnMut(LineChunk) -> bool) {
    let mut head = Vec::new();
    if let Err(error) = (&mut input)
        .take(DETECTION_BYTES)
        .read_until(b'\n', &mut head)
    {
        take(Err(unreadable(error)));
        return;
    }
    // The last CR may be the first half of a CRLF.
    let is_cr = head
        .split_last()
        .is_some_and(|(last, rest)| *last != b'\n' && rest.contains(&b'\r'));
    let ending = if is_cr { b'\r' } else { b'\n' };
    let mut input = BufReader::with_capacity(PIECE_BYTES, Cursor::new(head).chain(input));
    let mut piece = read_chunk(&mut input, ending).and_then(strip_bom);
    while !piece.as_ref().is_ok_and(Vec::is_empty) {
        let is_error = piece.is_err();
        if !take(piece) || is_error {
            return;
        }
        piece = read_chunk(&mut input, ending);
    }
}

fn unreadable(error: io::Error) -> String {
    format!("cannot read the input: {error}")
}

/// Removes a leading byte order mark, which is not part of the first key or value.
fn strip_bom(mut lines: Vec<Vec<u8>>) -> LineChunk {
    const UTF8: &[u8] = b"\xef\xbb\xbf";
    let Some(first) = lines.first_mut() else {
        return Ok(lines);
    };
    if first.starts_with(UTF8) {
        first.drain(..UTF8.len());
    }
    let utf16 = first.starts_with(b"\xff\xfe") || first.starts_with(b"\xfe\xff");
    if utf16 && first.contains(&0) {
        return Err(
            "the input is UTF-16 text, as PowerShell writes it; convert it to UTF-8 first, for example with `iconv -f \
             UTF-16 -t UTF-8`"
                .to_string(),
        );
    }
    Ok(lines)
}

/// Lines that are there without waiting for more, at least one; none at the end of the input.
fn read_chunk<R: Read>(input: &mut BufReader<R>, ending: u8) -> LineChunk {
    let mut lines = Vec::new();
    loop {
        let mut line = Vec::new();
        let got = (&mut *input)
            .take(LINE_BYTES_MAX as u64 + 1)
            .read_until(ending, &mut line)
            .map_err(unreadable)?;
        if got == 0 {
            return Ok(lines);
        }
        if line.last() == Some(&ending) {
            line.pop();
        } else if line.len() > LINE_BYTES_MAX {
            return Err(format!("the line is longer than {LINE_BYTES_MAX} bytes"));
        }
        // As lines end on Windows.
        if line.last() == Some(&b'\r') {
            line.pop();
        }
        if ending == b'\r' && line.first() == Some(&b'\n') {
            // The second half of a CRLF.
            line.remove(0);
            if got == 1 {
                continue;
            }
        }
        lines.push(line);
        if !input.buffer().contains(&ending) {
            return Ok(lines);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(input: &str) -> Vec<String> {
        let mut lines = Vec::new();
        split(input.as_bytes(), |piece| {
            lines.extend(
                piece
                    .unwrap()
                    .into_iter()
                    .map(|line| String::from_utf8(line).unwrap()),
            );
            true
        });
        lines
    }

    #[test]
    fn every_line_ending_gives_the_same_lines() {
        for ending in ["\n", "\r\n", "\r"] {
            let text = ["one", "", "three"].join(ending);
            assert_eq!(lines(&text), ["one", "", "three"], "{ending:?}");
            assert_eq!(lines(&(text + ending)), ["one", "", "three"], "{ending:?}");
        }
        assert_eq!(lines(""), [""; 0]);
    }

    #[test]
    fn a_carriage_return_inside_a_value_is_kept() {
        assert_eq!(lines("bob:1\r2\r\n\r\ncy:\r"), ["bob:1\r2", "", "cy:"]);
    }

    #[test]
    fn a_large_file_with_carriage_returns_may_end_with_a_line_feed() {
        let found = lines(&("123456789\r".repeat(200_000) + "\n"));
        assert_eq!(found, vec!["123456789"; 200_000]);
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_the_first_line() {
        let lines = |text: &[u8]| strip_bom(vec![text.to_vec(), b"\xef\xbb\xbfx".to_vec()]);
        let kept = b"\xef\xbb\xbfx".to_vec();
        assert_eq!(
            lines(b"\xef\xbb\xbfann:1"),
            Ok(vec![b"ann:1".to_vec(), kept.clone()])
        );
        assert_eq!(lines(b"\xff\xfe"), Ok(vec![b"\xff\xfe".to_vec(), kept]));
        assert!(lines(b"\xff\xfea\0:\0").unwrap_err().contains("UTF-16"));
    }
}
