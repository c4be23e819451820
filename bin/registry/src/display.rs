//! Lays out schemas for people, and compares two versions by line.

use serde::de::IgnoredAny;
use similar::{Algorithm, ChangeTag};
use std::time::{Duration, Instant};

/// Bounds the output for a deeply nested schema.
const INDENT_MAX: usize = 24;
/// After this, a difference is still correct but not minimal.
const DIFF_TIME_MAX: Duration = Duration::from_secs(1);

/// Indents JSON token by token, because parsing would reorder keys and round numbers. Other text stays as it is.
pub fn indented(schema: &str) -> String {
    if serde_json::from_str::<IgnoredAny>(schema).is_err() {
        return schema.trim_end().to_owned();
    }
    let (mut out, mut depth, mut previous) = (String::new(), 0, ' ');
    let mut chars = schema.chars();
    while let Some(c) = chars.find(|c| !c.is_ascii_whitespace()) {
        let (has_opened, closes) = ("{[".contains(previous), "}]".contains(c));
        depth = depth + usize::from(has_opened) - usize::from(closes);
        if has_opened != closes || previous == ',' {
            out.push('\n');
            out.extend(std::iter::repeat_n("  ", depth.min(INDENT_MAX)));
        }
        out.extend((previous == ':').then_some(' ').into_iter().chain([c]));
        previous = c;
        if c == '"' {
            while let Some(inner) = chars.next().filter(|inner| *inner != '"') {
                out.push(inner);
                out.extend(chars.by_ref().take(usize::from(inner == '\\')));
            }
            out.push('"');
        }
    }
    out
}

/// All lines of both schemas, each starting with `+`, `-` or a space.
pub fn diff(old: &str, new: &str) -> Vec<String> {
    let texts = [old, new].map(indented);
    // An appended field must not mark the line before it.
    let [old, new] = texts
        .each_ref()
        .map(|text| Vec::from_iter(text.lines().map(|line| line.trim_end_matches(','))));
    let [old_lines, new_lines] = texts.each_ref().map(|text| Vec::from_iter(text.lines()));
    let mut lines = Vec::new();
    for op in similar::capture_diff_slices_deadline(
        Algorithm::Patience,
        &old,
        &new,
        Some(Instant::now() + DIFF_TIME_MAX),
    ) {
        for change in op.iter_changes(&old_lines, &new_lines) {
            let sign = match change.tag() {
                ChangeTag::Equal => ' ',
                ChangeTag::Delete => '-',
                ChangeTag::Insert => '+',
            };
            lines.push(format!(
                "{sign}{}",
                change
                    .new_index()
                    .map_or(change.value(), |at| new_lines[at])
            ));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    #[test]
    fn diff_keeps_tokens_and_ignores_layout() {
        let lines = super::diff(
            r#"{ "z\"{": 1.10, "a": [ ] }"#,
            r#"{"z\"{":1.10,"a":[],"b":" ,"}"#,
        );
        assert_eq!(
            lines,
            [
                " {",
                r#"   "z\"{": 1.10,"#,
                r#"   "a": [],"#,
                r#"+  "b": " ,""#,
                " }"
            ]
        );
    }
}
