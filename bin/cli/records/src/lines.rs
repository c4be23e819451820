//! Splits the input of `millrace produce` into lines.
//!
//! Lines end with LF or CRLF. They end with CR alone only if the beginning of the input has no LF, so that a CR inside a value stays there.

use millrace_plumbing::text::strip_bom;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::os::fd::AsFd;

/// A longer line is rejected; brokers take about 1 MiB unless told otherwise.
const LINE_BYTES_MAX: usize = 64 << 20;

const BUFFER_BYTES: usize = 256 << 10;

/// How far the input is searched for an LF before a CR counts as a line ending.
const DETECTION_BYTES: u64 = 1 << 20;

/// The size of the file that a standard stream is redirected to; `None` for a pipe or a terminal.
pub fn file_size(stream: impl AsFd) -> Option<u64> {
    let file = File::from(stream.as_fd().try_clone_to_owned().ok()?);
    let metadata = file.metadata().ok()?;
    metadata.is_file().then_some(metadata.len())
}

/// Yields the lines without their endings. The caller stops at the first error.
pub fn split(
    mut input: impl BufRead,
) -> Result<impl Iterator<Item = Result<Vec<u8>, String>>, String> {
    let mut head = Vec::new();
    (&mut input)
        .take(DETECTION_BYTES)
        .read_until(b'\n', &mut head)
        .map_err(unreadable)?;
    // The last CR may be the first half of a CRLF.
    let is_cr = head
        .split_last()
        .is_some_and(|(last, rest)| *last != b'\n' && rest.contains(&b'\r'));
    let ending = if is_cr { b'\r' } else { b'\n' };
    let mut input = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(head).chain(input));
    let mut lines = std::iter::from_fn(move || read_line(&mut input, ending).transpose()).fuse();
    let first = lines.next().map(|line| line.and_then(first_line));
    Ok(first.into_iter().chain(lines))
}

fn unreadable(error: io::Error) -> String {
    format!("cannot read the input: {error}")
}

/// Removes a leading byte order mark, which is not part of the first key or value.
fn first_line(line: Vec<u8>) -> Result<Vec<u8>, String> {
    let first = strip_bom(&line).to_vec();
    let utf16 = first.starts_with(b"\xff\xfe") || first.starts_with(b"\xfe\xff");
    if utf16 && first.contains(&0) {
        return Err(
            "the input is UTF-16 text, as PowerShell writes it; convert it to UTF-8 first, for example with `iconv -f \
             UTF-16 -t UTF-8`"
                .to_string(),
        );
    }
    Ok(first)
}

/// `None` at the end of the input.
fn read_line(input: &mut impl BufRead, ending: u8) -> Result<Option<Vec<u8>>, String> {
    let mut line = Vec::new();
    let got = input
        .take(LINE_BYTES_MAX as u64 + 1)
        .read_until(ending, &mut line)
        .map_err(unreadable)?;
    if got == 0 {
        return Ok(None);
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
            return Ok(None);
        }
    }
    Ok(Some(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(input: &str) -> Vec<String> {
        let lines = split(input.as_bytes()).unwrap();
        lines
            .map(|line| String::from_utf8(line.unwrap()).unwrap())
            .collect()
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
        assert_eq!(lines("\u{feff}ann:1\n\u{feff}x"), ["ann:1", "\u{feff}x"]);
        assert_eq!(first_line(b"\xff\xfe".to_vec()).unwrap(), b"\xff\xfe");
        let error = first_line(b"\xff\xfea\0:\0".to_vec()).unwrap_err();
        assert!(error.contains("UTF-16"));
    }
}
