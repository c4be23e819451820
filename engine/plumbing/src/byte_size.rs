//! Parses and formats byte sizes. As in Java's and Docker's flags, `2g` is binary; the crate `bytesize` would read it as decimal.

use crate::text::{bare, visible};
use serde::Deserialize;
use std::fmt;
use std::str::FromStr;

/// A number of bytes; written as a plain number or with a unit (`512MiB`, `2g`, `1.5GiB`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize)]
#[serde(try_from = "NumberOrText")]
pub struct ByteSize(pub u64);

/// Units, largest first so that printing finds the best; single letters are powers of 1024.
const UNITS: [(&str, u64); 4] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
];

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match UNITS
            .iter()
            .find(|(_, size)| self.0 >= *size && self.0.is_multiple_of(*size))
        {
            Some((name, size)) => write!(f, "{}{name}", self.0 / size),
            None => write!(f, "{}", self.0),
        }
    }
}

impl ByteSize {
    /// Rounded for reading, one decimal: `15.6 GiB`.
    pub fn human(&self) -> String {
        match UNITS.iter().find(|(_, size)| self.0 >= *size) {
            Some((name, size)) => format!("{:.1} {name}", self.0 as f64 / *size as f64),
            None => format!("{} bytes", self.0),
        }
    }
}

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<ByteSize, String> {
        let wrong = || {
            let shown = visible(text);
            format!("`{shown}` is not a number of bytes; for example 536870912, 512MiB or 2GiB")
        };
        let text = bare(text);
        let digits = text
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(text.len());
        let (number, unit) = (&text[..digits], text[digits..].trim());
        let scale: u64 = match unit.to_ascii_lowercase().as_str() {
            "" | "b" => 1,
            "k" | "ki" | "kib" => 1 << 10,
            "m" | "mi" | "mib" => 1 << 20,
            "g" | "gi" | "gib" => 1 << 30,
            "t" | "ti" | "tib" => 1 << 40,
            "kb" => 1_000,
            "mb" => 1_000_000,
            "gb" => 1_000_000_000,
            "tb" => 1_000_000_000_000,
            _ => return Err(wrong()),
        };
        if let Ok(whole) = number.parse::<u64>() {
            return whole.checked_mul(scale).map(ByteSize).ok_or_else(wrong);
        }
        let value: f64 = number.parse().map_err(|_| wrong())?;
        let (whole, fraction) = number.split_once('.').ok_or_else(wrong)?;
        if fraction.len() == 3 && (whole.len() <= 3 || scale == 1) && value >= 1.0 {
            return Err(format!(
                "`{text}` is ambiguous: write {value}{unit} or {whole}{fraction}{unit}"
            ));
        }
        if scale == 1 && value.fract() != 0.0 {
            return Err(wrong());
        }
        Ok(ByteSize((value * scale as f64) as u64))
    }
}

/// A size as a configuration file gives it.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a size such as 1024 or \"512MiB\"")]
pub enum NumberOrText {
    Number(u64),
    Text(String),
}

impl TryFrom<NumberOrText> for ByteSize {
    type Error = String;

    fn try_from(value: NumberOrText) -> Result<ByteSize, String> {
        match value {
            NumberOrText::Number(bytes) => Ok(ByteSize(bytes)),
            NumberOrText::Text(text) => text.parse(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_sizes() {
        for (text, bytes) in [
            ("0", 0),
            ("17", 17),
            ("512MiB", 512 << 20),
            ("2g", 2 << 30),
            ("1.5 GiB", 3 << 29),
            ("0.125k", 128),
            ("4096.0", 4096),
            ("1MB", 1_000_000),
            ("4Gi", 4 << 30),
            (" \"512MiB\"\r", 512 << 20),
        ] {
            assert_eq!(text.parse::<ByteSize>(), Ok(ByteSize(bytes)), "{text}");
        }
        for text in ["", "MiB", "12 parsecs", "-1", "99999999999TiB", "1.2.3k"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
        for text in ["1.5", "500.000", "1500.000", "500.000B", "1.000.000"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
        let ambiguous = "`1.500MB` is ambiguous: write 1.5MB or 1500MB";
        assert_eq!("1.500MB".parse::<ByteSize>(), Err(ambiguous.to_string()));
        assert_eq!(ByteSize(512 << 20).to_string(), "512MiB");
        assert_eq!(ByteSize(1_000).to_string(), "1000");
    }
}
