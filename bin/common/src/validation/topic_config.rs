//! Topic configs as users write them: with units, and without numbers that only look like a limit.

use crate::failure::Failure;
use millrace_meta::config::topic_config_def;
use millrace_meta::schema_ids;
use millrace_plumbing::byte_size::ByteSize;
use millrace_plumbing::text::visible;
use millrace_plumbing::time::parse_duration;

/// Whether Millrace has this config. Brokers accept the removal of any name.
pub fn is_known(topic: &str, name: &str) -> bool {
    topic_config_def(name).is_some() || schema_ids::context_of(topic, name).is_some()
}

/// Replaces each value with its [`value`].
pub fn convert(configs: &mut [(String, String)]) -> Result<(), Failure> {
    for (name, text) in configs {
        *text = value(name, text).map_err(Failure::new)?;
    }
    Ok(())
}

/// The value as a broker takes it: a duration in milliseconds, and a size in bytes. Other values are left to the broker.
pub fn value(name: &str, text: &str) -> Result<String, String> {
    let (with_unit, expected): (fn(&str) -> Option<i64>, _) = match name.rsplit('.').next() {
        // Another broker may have configs that Millrace lacks.
        _ if topic_config_def(name).is_none() => return Ok(text.to_owned()),
        Some("ms") => (
            duration_ms,
            "milliseconds, or a duration such as 90s, 5min, 12h or 3d",
        ),
        Some("bytes") => (size_bytes, "bytes, or a size such as 512MiB or 2GiB"),
        _ => return Ok(text.to_owned()),
    };
    let invalid = |expected| format!("{name}: `{}` is not {expected}", visible(text));
    let number = text.trim().parse().ok().or_else(|| with_unit(text.trim()));
    match number.ok_or_else(|| invalid(expected))? {
        // Kafka takes any negative number for no limit.
        ..-1 if name == "retention.bytes" => Err(invalid("a size, or -1 for no limit")),
        number => Ok(number.to_string()),
    }
}

fn duration_ms(text: &str) -> Option<i64> {
    // `1M` may mean a month.
    let is_ambiguous = text.ends_with('M') && !text.starts_with('P');
    parse_duration(text).filter(|_| !is_ambiguous)
}

/// Needs a unit, because `1.000` may mean a thousand.
fn size_bytes(text: &str) -> Option<i64> {
    let size: ByteSize = text.parse().ok()?;
    i64::try_from(size.0)
        .ok()
        .filter(|_| text.ends_with(char::is_alphabetic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_converted_and_ambiguous_numbers_rejected() {
        for (name, text, expected) in [
            ("retention.ms", " 30 ", Some("30")),
            ("retention.ms", "-1", Some("-1")),
            ("retention.ms", "3d", Some("259200000")),
            ("retention.ms", "5 min", Some("300000")),
            ("segment.ms", "PT1M", Some("60000")),
            ("retention.ms", "1M", None),
            ("retention.ms", "1 30m", None),
            ("retention.ms", "1,000", None),
            ("retention.ms", "1GiB", None),
            ("retention.ms", "", None),
            ("retention.bytes", "1 GiB", Some("1073741824")),
            ("retention.bytes", "-1", Some("-1")),
            ("local.retention.bytes", "-2", Some("-2")),
            ("retention.bytes", "-7", None),
            ("retention.bytes", "1.000", None),
            ("retention.bytes", "3d", None),
            ("cleanup.policy", "compact", Some("compact")),
            ("of.another.broker.ms", "3d", Some("3d")),
        ] {
            assert_eq!(value(name, text).ok().as_deref(), expected, "{name}={text}");
        }
    }
}
