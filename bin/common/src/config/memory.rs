//! Parses `--memory`: a size, or a percentage of the memory that this process may use.

use crate::host::limits::memory_bytes;
use millrace_plumbing::byte_size::{ByteSize, NumberOrText};
use millrace_plumbing::text::{bare, visible};
use serde::{Deserialize, Deserializer};

pub(super) fn parse_memory(text: &str) -> Result<ByteSize, String> {
    parse(text, memory_bytes)
}

pub(super) fn deserialize_memory<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<ByteSize>, D::Error> {
    let size = match NumberOrText::deserialize(from)? {
        NumberOrText::Number(bytes) => ByteSize(bytes),
        NumberOrText::Text(text) => parse_memory(&text).map_err(serde::de::Error::custom)?,
    };
    Ok(Some(size))
}

fn parse(text: &str, machine_bytes: impl FnOnce() -> u64) -> Result<ByteSize, String> {
    let Some(number) = bare(text).strip_suffix('%') else {
        return text
            .parse()
            .map_err(|error| format!("{error}, or a percentage such as 75%"));
    };
    let percent = number.trim().parse::<f64>().ok();
    let Some(percent) = percent.filter(|percent| *percent > 0.0 && *percent <= 100.0) else {
        let shown = visible(text);
        return Err(format!(
            "`{shown}` is not a percentage above 0 and up to 100; for example 75% or 62.5%"
        ));
    };
    let bytes = (machine_bytes() as f64 * percent / 100.0) as u64;
    // Whole MiB, because the size appears in messages.
    Ok(ByteSize(bytes >> 20 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_16_gib(text: &str) -> Result<u64, String> {
        parse(text, || (16 << 30) + 5).map(|size| size.0 >> 20)
    }

    #[test]
    fn accepts_sizes_and_percentages() {
        for (text, mib) in [
            ("75%", 12_288),
            (" \"62.5 %\"\r", 10_240),
            ("100%", 16_384),
            ("2g", 2_048),
        ] {
            assert_eq!(of_16_gib(text), Ok(mib), "{text}");
        }
    }

    #[test]
    fn rejects_impossible_percentages() {
        for text in [
            "0%",
            "101%",
            "-5%",
            "%",
            "nan%",
            "62,5%",
            "75%%",
            "75 percent",
        ] {
            let error = of_16_gib(text).unwrap_err();
            assert!(
                error.contains(text) && error.contains("percentage"),
                "{error}"
            );
        }
    }
}
