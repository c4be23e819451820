//! Parses and formats timestamps and durations. Timestamps round-trip to the millisecond.

use std::time::SystemTime;
use time::{Date, Month, OffsetDateTime};

pub const DAY_MS: i64 = 86_400_000;
/// The Gregorian calendar repeats after this many years.
const CYCLE_YEARS: i64 = 400;
const CYCLE_MS: i64 = 146_097 * DAY_MS;

pub fn wall_ms() -> i64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |since| since.as_millis() as i64)
}

/// Milliseconds since 1970 as `2026-01-31T12:00:00.000Z`.
pub fn time_text(ms: i64) -> String {
    // A record may have any timestamp, and `time` ends with the year 9999.
    let (cycles, within_cycle) = (ms.div_euclid(CYCLE_MS), ms.rem_euclid(CYCLE_MS));
    let at = OffsetDateTime::UNIX_EPOCH + time::Duration::milliseconds(within_cycle);
    let (year, month, day) = at.to_calendar_date();
    let (year, month) = (i64::from(year) + cycles * CYCLE_YEARS, u8::from(month));
    let (hour, minute, second, milli) = at.to_hms_milli();
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
}

/// The years 1973 to 5138. A present time in any other unit is outside this range.
pub const PLAUSIBLE_MS: std::ops::Range<i64> = 100_000_000_000..100_000_000_000_000;

/// RFC 3339 (`2026-01-31T12:00:00Z`, with a fraction or an offset such as +02:00 where wanted), or a
/// date alone for its first moment in UTC. None where it is neither.
pub fn parse_time(text: &str) -> Option<i64> {
    let (date, time) = match text.split_once(['T', 't', ' ']) {
        Some((date, time)) => (date, time),
        None => (text, "00:00:00Z"),
    };
    let date = numbers(date, '-', &[4, 2, 2])?;
    let month = Month::try_from(date[1] as u8).ok()?;
    let date = Date::from_calendar_date(date[0] as i32, month, date[2] as u8).ok()?;
    let (clock, offset_minutes) = split_offset(time)?;
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let clock = numbers(clock, ':', &[2, 2, 2])?;
    if !fraction.bytes().all(|b| b.is_ascii_digit()) || fraction.is_empty() {
        return None;
    }
    let digits: String = fraction.chars().chain("000".chars()).take(3).collect();
    let fraction_ms: i64 = digits.parse().ok()?;
    // A leap second counts as the next second, on any day; the parser of `time` would reject most.
    if clock[0] > 23 || clock[1] > 59 || clock[2] > 60 {
        return None;
    }
    let midnight_ms = date.midnight().assume_utc().unix_timestamp() * 1_000;
    let minutes = clock[0] * 60 + clock[1] - offset_minutes;
    Some(midnight_ms + minutes * 60_000 + clock[2] * 1_000 + fraction_ms)
}

/// The clock and how many minutes it is ahead of UTC.
fn split_offset(time: &str) -> Option<(&str, i64)> {
    if let Some(clock) = time.strip_suffix(['Z', 'z']) {
        return Some((clock, 0));
    }
    let at = time.rfind(['+', '-'])?;
    let (clock, offset) = time.split_at(at);
    let parts = numbers(&offset[1..], ':', &[2, 2])?;
    if parts[0] > 23 || parts[1] > 59 {
        return None;
    }
    let minutes = parts[0] * 60 + parts[1];
    Some((
        clock,
        if offset.starts_with('-') {
            -minutes
        } else {
            minutes
        },
    ))
}

type Unit = (&'static str, i64);
const WEEK: Unit = ("w", 7 * DAY_MS);
const DAY: Unit = ("d", DAY_MS);
const HOUR: Unit = ("h", 3_600_000);
const MINUTE: Unit = ("m", 60_000);
const SECOND: Unit = ("s", 1_000);
const MILLISECOND: Unit = ("ms", 1);

/// Milliseconds of a duration: numbers with units as in `90s`, `1h30m`, `7d` or `500ms`, or as ISO 8601 has
/// it (`PT1H30M`, `P7D`). None where it is neither, or too long to count.
pub fn parse_duration(text: &str) -> Option<i64> {
    let lower = text.to_ascii_lowercase();
    let Some(iso) = lower.strip_prefix('p') else {
        let units = [WEEK, DAY, HOUR, MINUTE, SECOND, MILLISECOND];
        return measured(&lower, &units).filter(|_| !lower.is_empty());
    };
    // A `T` announces hours, minutes or seconds.
    let (days, clock) = match iso.split_once('t') {
        Some((days, clock)) if !clock.is_empty() => (days, clock),
        None if !iso.is_empty() => (iso, ""),
        Some(_) | None => return None,
    };
    measured(days, &[WEEK, DAY])?.checked_add(measured(clock, &[HOUR, MINUTE, SECOND])?)
}

/// The sum of numbers with units; units come in the order given, each at most once.
fn measured(text: &str, units: &[Unit]) -> Option<i64> {
    let (mut rest, mut units, mut sum) = (text, units, 0i64);
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let number: i64 = rest[..digits].parse().ok()?;
        let tail = &rest[digits..];
        let name = &tail[..tail
            .find(|c: char| c.is_ascii_digit())
            .unwrap_or(tail.len())];
        let at = units.iter().position(|(unit, _)| *unit == name)?;
        sum = sum.checked_add(number.checked_mul(units[at].1)?)?;
        units = &units[at + 1..];
        rest = &tail[name.len()..];
    }
    Some(sum)
}

/// Numbers of exactly these many digits.
fn numbers(text: &str, separator: char, digits: &[usize]) -> Option<Vec<i64>> {
    let parts: Vec<&str> = text.split(separator).collect();
    let fits = |(part, digits): (&&str, &usize)| {
        part.len() == *digits && part.bytes().all(|b| b.is_ascii_digit())
    };
    if parts.len() != digits.len() || !parts.iter().zip(digits).all(fits) {
        return None;
    }
    parts.iter().map(|part| part.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read() {
        for (text, ms) in [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("1970-01-01", Some(0)),
            ("2000-02-29T12:34:56.789Z", Some(951_827_696_789)),
            ("2026-11-22T19:00:00+02:00", Some(1_795_366_800_000)),
            ("2026-11-22t17:00:00z", Some(1_795_366_800_000)),
            ("1969-12-31T23:59:59.9Z", Some(-100)),
            ("2001-02-29", None),
            ("2001-13-01", None),
            ("2001-01-01T24:00:00Z", None),
            ("2001-01-01T00:00:00", None),
            ("2001-1-1", None),
            ("yesterday", None),
            ("2001-01-01T00:00:00.Z", None),
        ] {
            assert_eq!(parse_time(text), ms, "{text}");
        }
    }

    #[test]
    fn times_print_as_they_are_read() {
        for ms in [
            0,
            -1,
            951_827_696_789,
            1_795_366_800_000,
            4_102_444_800_000,
            -62_135_596_800_000,
        ] {
            assert_eq!(parse_time(&time_text(ms)), Some(ms), "{}", time_text(ms));
        }
    }

    #[test]
    fn every_timestamp_prints() {
        assert_eq!(time_text(253_402_300_800_000), "10000-01-01T00:00:00.000Z");
        assert_eq!(time_text(i64::MAX), "292278994-08-17T07:12:55.807Z");
        assert_eq!(time_text(i64::MIN), "-292275055-05-16T16:47:04.192Z");
    }

    #[test]
    fn durations_are_read() {
        for (text, ms) in [
            ("90s", Some(90_000)),
            ("1h30m", Some(5_400_000)),
            ("7d", Some(604_800_000)),
            ("500ms", Some(500)),
            ("2w1d", Some(1_296_000_000)),
            ("0s", Some(0)),
            ("PT1H30M", Some(5_400_000)),
            ("P7D", Some(604_800_000)),
            ("P1DT2H", Some(93_600_000)),
            ("pt5s", Some(5_000)),
            ("", None),
            ("P", None),
            ("PT", None),
            ("P1DT", None),
            ("P1H", None),
            ("PT1D", None),
            ("90", None),
            ("s", None),
            ("-5s", None),
            ("5s5s", None),
            ("1m1h", None),
            ("1.5h", None),
            ("5 s", None),
            ("1y", None),
            ("9223372036854775807w", None),
            ("9223372036854775807ms", Some(i64::MAX)),
            ("9223372036854775808ms", None),
            ("1s9223372036854775807ms", None),
            ("\u{130}5s", None),
            ("5\u{e4}", None),
        ] {
            assert_eq!(parse_duration(text), ms, "{text}");
        }
    }
}
