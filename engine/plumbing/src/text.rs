//! Decodes, trims, escapes and compares user-supplied text.

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use std::io;

/// Decodes a file: UTF-8, or UTF-16 with a byte order mark.
///
/// # Errors
/// Names the first line that is in another encoding.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if !is_malformed {
        return Ok(text.into_owned());
    }
    let is_intact = |line: &&str| !line.contains(char::REPLACEMENT_CHARACTER);
    let line = 1 + text.lines().take_while(is_intact).count();
    Err(malformed(line, encoding))
}

pub(crate) fn malformed(line: usize, encoding: &'static Encoding) -> String {
    let encoding = encoding.name();
    format!("line {line} has a character that is not {encoding}: save the file as UTF-8")
}

/// Strips the UTF-8 byte order mark that some editors add. Concatenated files may start with several.
pub fn strip_bom(mut text: &[u8]) -> &[u8] {
    while let Some(rest) = text.strip_prefix("\u{feff}".as_bytes()) {
        text = rest;
    }
    text
}

/// Removes the whitespace between the tokens of valid JSON.
pub fn compact_json(json: &str) -> String {
    let (mut in_string, mut is_escaped) = (false, false);
    let mut json = json.to_string();
    json.retain(|c| {
        in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        in_string || !c.is_ascii_whitespace()
    });
    json
}

/// Converts a stream of UTF-16 to UTF-8. Unlike the reader of `encoding_rs_io`, it never replaces invalid input.
pub struct Utf16Decoder(Decoder);

impl Utf16Decoder {
    /// A decoder for the stream that starts with `head`, if that is a byte order mark of UTF-16.
    pub fn for_stream(head: &[u8]) -> Option<Utf16Decoder> {
        let (encoding, _) = Encoding::for_bom(head)?;
        (encoding != UTF_8).then(|| Utf16Decoder(encoding.new_decoder_with_bom_removal()))
    }

    /// Decodes the next chunk, which may end within a character unless it is the last.
    ///
    /// # Errors
    /// The chunk is not valid UTF-16.
    pub fn decode(&mut self, chunk: &[u8], is_last: bool) -> io::Result<String> {
        let capacity = self
            .0
            .max_utf8_buffer_length_without_replacement(chunk.len());
        let mut text = String::with_capacity(capacity.expect("a chunk is far smaller than memory"));
        match self
            .0
            .decode_to_string_without_replacement(chunk, &mut text, is_last)
            .0
        {
            DecoderResult::InputEmpty => Ok(text),
            DecoderResult::Malformed(..) => Err(io::Error::other(
                "the UTF-16 text is invalid on this line or a later one",
            )),
            DecoderResult::OutputFull => unreachable!("the capacity covers the worst case"),
        }
    }
}

/// The Levenshtein distance, in characters.
pub fn edit_distance(a: &str, b: &str) -> usize {
    strsim::levenshtein(a, b)
}

/// Strips surrounding whitespace, byte order marks and one pair of quotes.
pub fn bare(text: &str) -> &str {
    let around = |c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}');
    let text = text.trim_matches(around);
    for quote in ['"', '\''] {
        let inside = text.strip_prefix(quote).and_then(|t| t.strip_suffix(quote));
        if let Some(inside) = inside.filter(|inside| !inside.contains(quote)) {
            return inside.trim_matches(around);
        }
    }
    text
}

/// Escapes unprintable characters.
pub fn visible(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '"' | '\'' | '\\' => out.push(c),
            _ => out.extend(c.escape_debug()),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_came_along_is_taken_off() {
        for (text, meant) in [
            ("/srv/data", "/srv/data"),
            ("\"/srv/data\"", "/srv/data"),
            ("'2'", "2"),
            ("/srv/data\r", "/srv/data"),
            ("\"/srv/data\"\r", "/srv/data"),
            ("\u{feff}info ", "info"),
            ("\" 512MiB\"", "512MiB"),
            ("/srv/my data", "/srv/my data"),
            // Not one value in quotes, and not a pair of them.
            ("\"a:1\",\"b:2\"", "\"a:1\",\"b:2\""),
            ("\"/srv", "\"/srv"),
            ("\"", "\""),
            ("\"\"", ""),
        ] {
            assert_eq!(bare(text), meant, "{text:?}");
        }
    }

    #[test]
    fn utf16_stream_is_split_anywhere_and_never_repaired() {
        let units = "\u{feff}a\u{1f600}".encode_utf16();
        let bytes: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
        let decoder = || Utf16Decoder::for_stream(&bytes).unwrap();
        for at in 0..bytes.len() {
            let mut decoder = decoder();
            let first = decoder.decode(&bytes[..at], false).unwrap();
            let second = decoder.decode(&bytes[at..], true).unwrap();
            assert_eq!([first, second].concat(), "a\u{1f600}");
        }
        for end in 5..bytes.len() {
            assert!(decoder().decode(&bytes[..end], true).is_err(), "{end}");
            assert!(decode(&bytes[..end]).unwrap_err().contains("not UTF-16"));
        }
    }

    #[test]
    fn files_are_read_as_they_say() {
        let text = "shards = 1\n# gr\u{fc}n\n";
        let utf16 = |of: fn(u16) -> [u8; 2], mark: [u8; 2]| -> Vec<u8> {
            let units = text.encode_utf16().flat_map(of);
            mark.into_iter().chain(units).collect()
        };
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            utf16(u16::to_le_bytes, [0xff, 0xfe]),
            utf16(u16::to_be_bytes, [0xfe, 0xff]),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text));
        }
        let legacy = decode(b"shards = 1\n# gr\xfcn\n").unwrap_err();
        assert!(legacy.starts_with("line 2 "), "{legacy}");
    }
}
