//! Converts decimals between their text and their bytes.

use num_bigint::{BigInt, Sign};

use crate::exact::number::unscaled;

/// Whether the supposed bytes of a decimal are more likely a number in quotes. One digit is an everyday amount: "2" is 0.50.
pub(super) fn looks_like_number(text: &str) -> bool {
    text.len() > 1
        && text.contains(|c: char| c.is_ascii_digit())
        && (text.trim().parse::<f64>().is_ok()
            || text
                .trim_start_matches(['-', '$'])
                .bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b',')))
}

/// Whether a string is padded base64, as Kafka Connect writes decimals. Shorter strings are too often a decimal's bytes.
pub(super) fn looks_like_base64(text: &str) -> bool {
    let digits = text.strip_suffix("==").or(text.strip_suffix('='));
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/".contains(&byte);
    text.len() >= 8
        && text.len().is_multiple_of(4)
        && digits.is_some_and(|digits| digits.bytes().all(is_digit))
}

/// The `decimal` logical type: a scaled big-endian integer in two's complement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decimal {
    pub(super) precision: usize,
    pub(super) scale: usize,
}

impl Decimal {
    /// The cost of converting `length` bytes in either direction.
    pub(super) fn steps(length: usize) -> usize {
        1 + length * length / 256
    }

    /// `size` bytes, or as few as possible; `None` if the JSON number `text` does not fit exactly.
    pub(super) fn encode(self, text: &str, size: Option<usize>) -> Option<Vec<u8>> {
        let value: BigInt = unscaled(text, self.precision, self.scale)?;
        let bytes = value.to_signed_bytes_be();
        let padding = size.unwrap_or(bytes.len()).checked_sub(bytes.len())?;
        let sign = if value.sign() == Sign::Minus { 0xff } else { 0 };
        Some([vec![sign; padding], bytes].concat())
    }

    pub(super) fn is_within_precision(self, bytes: &[u8]) -> bool {
        BigInt::from_signed_bytes_be(bytes)
            .magnitude()
            .to_string()
            .len()
            <= self.precision
    }

    pub(super) fn decode(self, bytes: &[u8]) -> String {
        let value = BigInt::from_signed_bytes_be(bytes);
        let mut text = format!("{:01$}", value.magnitude(), self.scale + 1);
        if self.scale > 0 {
            text.insert(text.len() - self.scale, '.');
        }
        if value.sign() == Sign::Minus {
            text.insert(0, '-');
        }
        text
    }
}
