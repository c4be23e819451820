//! Parses the timestamps of JSON and CSV input. Neither a unit nor a time zone is guessed.

use super::mapping::{HEADING, excerpt};
use millrace_common::failure::Failure;
use millrace_plumbing::time::{PLAUSIBLE_MS, parse_time};

/// Kafka's timestamp of a record without one.
const NO_TIMESTAMP: &str = "-1";

/// The discriminant is the number of nanoseconds.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq)]
enum Unit {
    S = 1_000_000_000,
    Ms = 1_000_000,
    Us = 1_000,
    Ns = 1,
}

#[derive(clap::Args, Clone, Default, PartialEq)]
pub struct TimeOptions {
    /// Unit of numeric timestamps
    #[arg(long, value_name = "UNIT", help_heading = HEADING)]
    timestamp_unit: Option<Unit>,
    /// Time zone of timestamps without one: UTC, or an offset such as +02:00
    #[arg(long, value_name = "ZONE", value_parser = zone, allow_hyphen_values = true, help_heading = HEADING)]
    time_zone: Option<String>,
}

fn zone(text: &str) -> Result<String, String> {
    let zone = if text.eq_ignore_ascii_case("utc") {
        "Z"
    } else {
        text
    };
    match parse_time(&format!("2000-01-01T00:00:00{zone}")) {
        Some(_) => Ok(zone.to_string()),
        None => Err("expected UTC, or an offset such as +02:00".to_string()),
    }
}

impl TimeOptions {
    /// A calendar time in a unit with `places` decimal places of a second, if that holds the time exactly.
    pub fn exact(&self, text: &str, places: usize) -> Option<i128> {
        let seconds = calendar_time(text, self.time_zone.as_deref())?.div_euclid(1_000);
        let fraction = text.split_once(['.', ',']).map_or("", |parts| parts.1);
        let digits = fraction
            .split(|c: char| !c.is_ascii_digit())
            .next()?
            .trim_end_matches('0');
        let units: i128 = format!("{digits:0<places$}").parse().ok()?;
        (digits.len() <= places).then(|| i128::from(seconds) * 10i128.pow(places as u32) + units)
    }

    /// Milliseconds since 1970. Numbers in an export are known to be milliseconds.
    pub fn parse(&self, text: &str, is_export: bool) -> Result<i64, Failure> {
        let text = text.trim();
        let reject = |why: &str, advice: &str| {
            Err(Failure::new(format!("the timestamp {} {why}", excerpt(text))).with_advice(advice))
        };
        if text == NO_TIMESTAMP {
            return Ok(-1);
        }
        if let Some(ms) = number(text, self.timestamp_unit.unwrap_or(Unit::Ms)) {
            if is_export || self.timestamp_unit.is_some() || PLAUSIBLE_MS.contains(&ms) {
                return Ok(ms);
            }
            return reject(
                "does not look like milliseconds since 1970",
                "State its unit with --timestamp-unit s, ms, us or ns.",
            );
        }
        match calendar_time(text, self.time_zone.as_deref()) {
            Some(ms @ 0..) => Ok(ms),
            Some(_) => reject(
                "is before 1970",
                "Kafka has no earlier timestamps: choose another field.",
            ),
            None if calendar_time(text, Some("Z")).is_some() => reject(
                "has no time zone",
                "Add --time-zone UTC, or an offset such as --time-zone +02:00.",
            ),
            None => reject(
                "is not a time in a known form",
                "Write 2026-01-31T12:00:00Z, 2026-01-31, or milliseconds since 1970.",
            ),
        }
    }
}

fn number(text: &str, unit: Unit) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let thousandths = u128::from(whole.parse::<u64>().ok()?) * 1_000
        + format!("{fraction:0<3.3}").parse::<u128>().ok()?;
    i64::try_from(thousandths * unit as u128 / 1_000_000_000).ok()
}

/// RFC 3339, and the shorter forms of databases and spreadsheets: no seconds, `+02`, `+0200` or `UTC`. A date alone defaults to UTC.
fn calendar_time(text: &str, default_zone: Option<&str>) -> Option<i64> {
    let Some((date, time)) = text.split_once(['T', 't', ' ']) else {
        return calendar_time(&format!("{text} 00:00"), default_zone.or(Some("Z")));
    };
    let zone = time.trim_start_matches(|c: char| c.is_ascii_digit() || ":.".contains(c));
    let clock = &time[..time.len() - zone.len()];
    let seconds = if clock.len() == "00:00".len() {
        ":00"
    } else {
        ""
    };
    let zone = match zone.trim() {
        "" => default_zone?.to_string(),
        "UTC" | "GMT" => "Z".to_string(),
        hours if hours.len() == 3 => format!("{hours}:00"),
        digits if digits.len() == 5 => format!("{}:{}", digits.get(..3)?, digits.get(3..)?),
        other => other.to_string(),
    };
    parse_time(&format!(
        "{}T{clock}{seconds}{zone}",
        date.replace('/', "-")
    ))
}
