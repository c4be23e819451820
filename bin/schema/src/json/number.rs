//! Exact decimal numbers, printed as Java's `BigDecimal` prints them.

use std::cmp::Ordering;
use std::fmt;

use num_bigint::BigUint;

use super::limits::within;
use super::{Result, SchemaError};

const DIGITS_MAX: usize = 1000;
const EXPONENT_MAX: i64 = 999_999_999;
/// Keeps the cost of a division linear in the digits of the dividend.
const DIVISOR_DIGITS_MAX: usize = 37;

#[derive(Clone)]
pub(super) struct Number {
    sign: Ordering,
    /// Without leading zeros, except for zero itself.
    digits: Box<str>,
    /// The power of ten of the first digit.
    magnitude: i32,
}

impl Number {
    /// `token` has the syntax of a JSON number.
    pub(super) fn parse(token: &str) -> Result<Self> {
        let (mantissa, exponent) = token.split_once(['e', 'E']).unwrap_or((token, "0"));
        let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let joined = [integer, fraction].concat();
        let (sign, digits) = match joined.trim_start_matches(['-', '0']) {
            "" => (Ordering::Equal, "0"),
            digits if token.starts_with('-') => (Ordering::Less, digits),
            digits => (Ordering::Greater, digits),
        };
        within(digits.len(), DIGITS_MAX, "digits in a number")?;
        let shift = digits.len() as i64 - 1 - fraction.len() as i64;
        match exponent
            .parse::<i32>()
            .map(|exponent| i64::from(exponent) + shift)
        {
            Ok(magnitude) if magnitude.abs() <= EXPONENT_MAX => Ok(Self {
                sign,
                digits: digits.into(),
                magnitude: magnitude as i32,
            }),
            _ => Err(SchemaError(format!(
                "exceeded the limit of {EXPONENT_MAX} for the exponent of a number"
            ))),
        }
    }

    pub(super) fn sign(&self) -> Ordering {
        self.sign
    }

    /// The cost of an operation on this number.
    pub(super) fn steps(&self) -> usize {
        self.digits.len()
    }

    /// The digits without trailing zeros, and the power of ten of the last one.
    fn reduced(&self) -> (&str, i32) {
        match self.digits.trim_end_matches('0') {
            "" => ("", 0),
            digits => (digits, self.magnitude + 1 - digits.len() as i32),
        }
    }

    /// The same text for numbers of the same value.
    pub(super) fn key(&self) -> String {
        let (digits, exponent) = self.reduced();
        format!(
            "{}{digits}e{exponent}",
            if self.sign.is_lt() { "-" } else { "" }
        )
    }

    pub(super) fn is_integer(&self) -> bool {
        self.reduced().1 >= 0
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let absolute =
            (self.magnitude, self.reduced().0).cmp(&(other.magnitude, other.reduced().0));
        self.sign.cmp(&other.sign).then(match self.sign {
            Ordering::Less => absolute.reverse(),
            Ordering::Equal => Ordering::Equal,
            Ordering::Greater => absolute,
        })
    }

    pub(super) fn is_multiple_of(&self, divisor: &Self) -> Result<bool> {
        let (digits, exponent) = self.reduced();
        let (divisor, divisor_exponent) = divisor.reduced();
        if digits.is_empty() || divisor.is_empty() || exponent < divisor_exponent {
            return Ok(digits.is_empty());
        }
        within(
            divisor.len(),
            DIVISOR_DIGITS_MAX,
            "significant digits in `multipleOf`",
        )?;
        // The divisor has fewer than four factors of 2 or 5 per digit, so further zeros change nothing.
        let zeros =
            "0".repeat((exponent.abs_diff(divisor_exponent) as usize).min(4 * divisor.len()));
        let integer = |digits: &str| {
            BigUint::parse_bytes(digits.as_bytes(), 10).expect("a number consists of digits")
        };
        Ok(integer(&[digits, &zeros].concat()) % integer(divisor) == BigUint::ZERO)
    }
}

impl fmt::Display for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            sign,
            digits,
            magnitude,
        } = self;
        let sign = if sign.is_lt() { "-" } else { "" };
        let is_plain = (-6..digits.len() as i32).contains(magnitude);
        if is_plain && *magnitude < 0 {
            return write!(
                out,
                "{sign}0.{}{digits}",
                "0".repeat((-1 - magnitude) as usize)
            );
        }
        let (integer, fraction) =
            digits.split_at(if is_plain { *magnitude as usize + 1 } else { 1 });
        let point = if fraction.is_empty() { "" } else { "." };
        write!(out, "{sign}{integer}{point}{fraction}")?;
        if !is_plain {
            write!(out, "E{magnitude:+}")?;
        }
        Ok(())
    }
}
