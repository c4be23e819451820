//! Parses Java properties files, the format of Kafka's configuration.
//!
//! No error shows a value, which may be a password. The crate `java-properties` is not used, as it rejects the escaped surrogate pairs
//! that Java writes.

use crate::text::malformed;
use encoding_rs::UTF_8;
use std::collections::BTreeMap;

const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// Names and values; of a name that comes twice, the last value.
///
/// The file is UTF-8, or UTF-16 with a byte order mark, as editors save it. Kafka reads ISO-8859-1, so comments may be in any encoding.
///
/// # Errors
/// An invalid escape, or a name or value in another encoding.
pub fn parse(bytes: &[u8]) -> Result<BTreeMap<String, String>, String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = text.split('\n').enumerate();
    let mut found = BTreeMap::new();
    while let Some((number, line)) = lines.next() {
        let line = line.trim_start_matches(BLANKS);
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = line.to_string();
        while ends_in_escape(&whole) {
            whole.pop();
            let Some((_, next)) = lines.next() else { break };
            whole.push_str(next.trim_start_matches(BLANKS));
        }
        if is_malformed && whole.contains(char::REPLACEMENT_CHARACTER) {
            return Err(malformed(number + 1, encoding));
        }
        let (name, value) = split(&whole);
        let unescaped = |part| unescape(part).map_err(|why| format!("line {}: {why}", number + 1));
        found.insert(unescaped(name)?, unescaped(value)?);
    }
    Ok(found)
}

/// Whether the line goes on in the next: its last backslash escapes the line's end.
fn ends_in_escape(line: &str) -> bool {
    let backslashes = line.len() - line.trim_end_matches('\\').len();
    backslashes % 2 == 1
}

/// The name ends at the first `=`, `:` or blank that is not escaped.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let ends = |c: char| {
        let ends = !is_escaped && (c == '=' || c == ':' || BLANKS.contains(&c));
        is_escaped = c == '\\' && !is_escaped;
        ends
    };
    let end = line.find(ends).unwrap_or(line.len());
    let (name, rest) = line.split_at(end);
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, value.trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> Result<String, String> {
    // Java's escapes are UTF-16, so that one character may take two.
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let c = match c {
            '\\' => match chars.next() {
                Some('u') => {
                    let digits: String = chars.by_ref().take(4).collect();
                    let is_whole =
                        digits.len() == 4 && digits.bytes().all(|b| b.is_ascii_hexdigit());
                    let unit = u16::from_str_radix(&digits, 16).ok().filter(|_| is_whole);
                    units.push(unit.ok_or("`\\u` must be followed by four hexadecimal digits")?);
                    continue;
                }
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some(other) => other,
                None => break,
            },
            other => other,
        };
        units.extend(c.encode_utf16(&mut [0; 2]).iter());
    }
    String::from_utf16(&units).map_err(|_| "a `\\u` escape is an unpaired surrogate".to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<(String, String)> {
        parse(text.as_bytes()).unwrap().into_iter().collect()
    }

    fn one(text: &str) -> (String, String) {
        let found = read(text);
        assert_eq!(found.len(), 1, "{text:?}: {found:?}");
        found[0].clone()
    }

    #[test]
    fn separators_and_escapes_are_those_of_java() {
        for text in [
            "a=b c",
            "a = b c",
            "a:b c",
            "a b c",
            "a\t:  b c",
            "  a=b c\r\n",
            "a=b \\\n   c",
            "a=b \\\r\n\tc\r\n",
            "\u{feff}a=b c",
            "# x\n!y\n\n a=b c",
            "a=x\na=b c",
            "\\u0061=b\\ c",
            "a=b\\u0020c",
            "a=\\b c",
        ] {
            assert_eq!(one(text), ("a".into(), "b c".into()), "{text:?}");
        }
        for (text, name, value) in [
            ("a", "a", ""),
            ("a=", "a", ""),
            ("a==b", "a", "=b"),
            ("a=b ", "a", "b "),
            ("a\\ b\\=c = d", "a b=c", "d"),
            ("a=b\\\\", "a", "b\\"),
            ("a=b\\", "a", "b"),
            ("a=b\\\n#c", "a", "b#c"),
            ("a=1\\t2\\n", "a", "1\t2\n"),
            ("a=\\ud83d\\ude00", "a", "\u{1f600}"),
            ("a=gr\u{fc}n", "a", "gr\u{fc}n"),
        ] {
            assert_eq!(one(text), (name.into(), value.into()), "{text:?}");
        }
        assert_eq!(read("# a\\\nb=c\n").len(), 1, "a comment does not go on");
        assert_eq!(read("a=b\\\\\nc=d\n").len(), 2);
    }

    #[test]
    fn only_comments_may_be_latin_1() {
        let value = |bytes: &[u8]| parse(bytes).unwrap()["a"].clone();
        assert_eq!(value(b"# gr\xfcn\na=b"), "b");
        assert_eq!(
            parse(b"# gr\xfcn\na=gr\xfcn").unwrap_err(),
            "line 2 has a character that is not UTF-8: save the file as UTF-8"
        );
        let utf16: Vec<u8> = "\u{feff}a=gr\u{fc}n\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(value(&utf16), "gr\u{fc}n");
    }

    #[test]
    fn errors_name_the_line_and_no_value() {
        for text in ["x=y\npassword=secret\\u12", "x=y\npassword=secret\\ud83d"] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.starts_with("line 2: "), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
