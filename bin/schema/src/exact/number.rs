//! Exact conversions between the text of numbers and integers, floating-point values and decimals.

use std::fmt::{Debug, LowerExp};
use std::str::FromStr;

use super::json::Json;

pub trait Float: Copy + Debug + LowerExp + FromStr + Into<f64> {}
impl Float for f32 {}
impl Float for f64 {}

/// The string that stands for a value that JSON has no number for.
pub(crate) fn non_finite_name(value: f64) -> Option<&'static str> {
    match value {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => value.is_nan().then_some("NaN"),
    }
}

pub(crate) fn is_non_finite_name(text: &str) -> bool {
    matches!(text, "NaN" | "Infinity" | "-Infinity")
}

/// Spells `value` as `Double.toString` and `Float.toString` do since Java 19.
pub(crate) fn java(value: impl Float) -> Json {
    let wide: f64 = value.into();
    if let Some(name) = non_finite_name(wide) {
        return Json::String(name.into());
    }
    if wide == 0.0 || (1e-3..1e7).contains(&wide.abs()) {
        return Json::Number(format!("{value:?}").into());
    }
    let mut text = format!("{value:e}");
    if !text.contains('.') {
        // Java picks the closest two digits: 4.9E-324, not 5.0E-324.
        text = format!("{value:.1e}");
    }
    Json::Number(text.replace('e', "E").into())
}

/// Parses a number unless that would lose a digit. NaN and infinity are accepted by name.
pub fn parse_float<F: Float>(text: &str) -> Option<F> {
    let is_name = !text.contains(|c: char| c.is_ascii_digit());
    text.parse()
        .ok()
        .filter(|parsed: &F| is_name || keeps_digits(text, *parsed))
}

/// Whether `value` reproduces every digit of `text`.
pub(crate) fn keeps_digits(text: &str, value: impl Float) -> bool {
    let Some(given) = Exact::parse(text) else {
        return false;
    };
    let places = given.digits.len().saturating_sub(1);
    let matches = |printed: String| Exact::parse(&printed).as_ref() == Some(&given);
    // Languages without 32-bit floats print them widened.
    let wide: f64 = value.into();
    wide.is_finite()
        && (matches(format!("{value:e}"))
            || matches(format!("{wide:e}"))
            || matches(format!("{value:.places$e}")))
}

/// `digits` times ten to the `exponent`. The digits have no leading or trailing zeros.
#[derive(Default, PartialEq)]
struct Exact {
    is_negative: bool,
    digits: String,
    exponent: i64,
}

impl Exact {
    /// Takes a JSON number; `None` if its exponent is out of range.
    fn parse(text: &str) -> Option<Self> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let joined = [integer, fraction].concat();
        let padded = joined.trim_start_matches(['-', '0']);
        let digits = padded.trim_end_matches('0');
        if digits.is_empty() {
            return Some(Self::default());
        }
        let shift = (padded.len() - digits.len()) as i64 - fraction.len() as i64;
        Some(Self {
            is_negative: text.starts_with('-'),
            digits: digits.to_owned(),
            exponent: i64::from(exponent.parse::<i32>().ok()?) + shift,
        })
    }
}

/// The value of a JSON number such as `12`, `12.0` or `1.2e1`, if `T`, of at most 64 bits, holds that value.
pub(crate) fn integer<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok().or_else(|| unscaled(text, 20, 0))
}

/// The JSON number with the point moved `scale` places right, if that is an integer within `precision`.
pub(crate) fn unscaled<T: FromStr>(text: &str, precision: usize, scale: usize) -> Option<T> {
    let Exact {
        is_negative,
        digits,
        exponent,
    } = Exact::parse(text)?;
    let zeros = usize::try_from(exponent + scale as i64).ok()?;
    if digits.len() + zeros > precision {
        return None;
    }
    let sign = if is_negative { "-" } else { "" };
    format!("{sign}0{digits}{}", "0".repeat(zeros)).parse().ok()
}
