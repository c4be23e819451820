//! Positions in a partition as query parameters.

use crate::error::ApiResult;
use crate::input::Params;
use millrace_common::position::Position;
use millrace_plumbing::time::{parse_time, wall_ms};

pub fn take_position(params: &mut Params, name: &'static str) -> ApiResult<Option<Position>> {
    let expected = "earliest, latest, an offset, -N, a time with its zone such as 2026-01-31T12:00:00Z, @ and milliseconds since 1970, \
        or an age such as 15m";
    params.parsed(name, expected, |text| parse(text, wall_ms()))
}

/// Accepts what the commands accept.
fn parse(text: &str, now_ms: i64) -> Option<Position> {
    if let Ok(position) = Position::parse(text, now_ms) {
        return Some(position);
    }
    // An unescaped + in a URL arrives as a space.
    let (time, zone) = text.rsplit_once(' ')?;
    parse_time(&format!("{time}+{zone}")).map(Position::Time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_parsed() {
        for (text, expected) in [
            ("Earliest", Some(Position::Beginning)),
            ("42", Some(Position::Offset(42))),
            ("-10", Some(Position::Last(10))),
            ("1m", Some(Position::Time(40_000))),
            ("7ms", Some(Position::Time(7))),
            ("@7", Some(Position::Time(7))),
            ("1970-01-01T02:00:01 02:00", Some(Position::Time(1_000))),
            ("1970-01-01T02:00:01", None),
            ("12 µs", None),
        ] {
            assert_eq!(parse(text, 100_000), expected, "{text}");
        }
    }
}
