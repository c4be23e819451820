//! Parses and formats timestamps and durations. Timestamps round-trip to the millisecond.

use jiff::civil::{DateTime, Time, date};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{SignedDuration, Span, SpanRelativeTo};
use std::time::SystemTime;

pub const DAY_MS: i64 = 86_400_000;
/// The Gregorian calendar repeats after this many years.
const CYCLE_YEARS: i64 = 400;
const CYCLE_MS: i64 = 146_097 * DAY_MS;
const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// The system clock. Code that runs in the simulator uses `millrace_rt::wall_ms` instead.
pub fn wall_ms() -> i64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |since| since.as_millis() as i64)
}

/// Milliseconds since 1970 as `2026-01-31T12:00:00.000Z`.
pub fn time_text(ms: i64) -> String {
    // A record may have any timestamp, and `jiff` ends with the year 9999.
    let (cycles, within_cycle) = (ms.div_euclid(CYCLE_MS), ms.rem_euclid(CYCLE_MS));
    let at = EPOCH + SignedDuration::from_millis(within_cycle);
    let (year, month, day) = (
        i64::from(at.year()) + cycles * CYCLE_YEARS,
        at.month(),
        at.day(),
    );
    let (hour, minute, second, milli) = (at.hour(), at.minute(), at.second(), at.millisecond());
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
}

/// The years 1973 to 5138. A present time in any other unit is outside this range.
pub const PLAUSIBLE_MS: std::ops::Range<i64> = 100_000_000_000..100_000_000_000_000;

/// Milliseconds since 1970 of a time with a UTC offset, as in `2026-01-31T12:00:00.5+02:00`, or of a date's first moment in UTC.
pub fn parse_time(text: &str) -> Option<i64> {
    // `20260131` may be an offset or a count, and only a time zone database could resolve `[Europe/Paris]`.
    if text.as_bytes().get(4) != Some(&b'-') || text.ends_with(']') {
        return None;
    }
    let pieces = Pieces::parse(text).ok()?;
    let (time, offset) = match (pieces.time(), pieces.to_numeric_offset()) {
        (None, None) => (Time::midnight(), Offset::UTC),
        (time, offset) => (time?, offset?),
    };
    // `Timestamp` ends before 9999-12-31, which databases use for "never".
    let local = pieces.date().to_datetime(time).duration_since(EPOCH);
    let local_ms = i64::try_from(local.as_nanos().div_euclid(1_000_000)).ok()?;
    Some(local_ms - i64::from(offset.seconds()) * 1_000)
}

/// Milliseconds of a duration: whole numbers with units, as in `90s`, `1h30m`, `7 days` or `500ms`, or ISO 8601 (`PT1H30M`, `P7D`).
/// Months and years have no fixed length, and are rejected.
pub fn parse_duration(text: &str) -> Option<i64> {
    // `1,500s` may have a fraction or thousands, `12:30:00` may be a time of day, and `+5m` suggests the future.
    if text.contains(['.', ',', ':', '+']) {
        return None;
    }
    let span: Span = text.to_ascii_lowercase().parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    let is_valid = !duration.is_negative() && duration.subsec_nanos() % 1_000_000 == 0;
    i64::try_from(duration.as_millis())
        .ok()
        .filter(|_| is_valid)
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
            ("1969-12-31T23:59:59.9995Z", Some(-1)),
            ("9999-12-31T23:59:59.999Z", Some(253_402_300_799_999)),
            ("20010228", None),
            ("2001-02-28[Europe/Paris]", None),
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
            ("+5s", None),
            ("5s5s", None),
            ("1m1h", None),
            ("1.5h", None),
            ("5 min", Some(300_000)),
            ("1,500s", None),
            ("12:30:00", None),
            ("500us", None),
            ("1h ago", None),
            ("P1M", None),
            ("1y", None),
            ("9223372036854775807w", None),
            ("9223372036854775808ms", None),
            ("1s9223372036854775807ms", None),
            ("\u{130}5s", None),
            ("5\u{e4}", None),
        ] {
            assert_eq!(parse_duration(text), ms, "{text}");
        }
    }
}
