//! Parses and formats sizes and durations.

use millrace_plumbing::byte_size::ByteSize;

pub fn parse_bytes(text: &str) -> Result<u64, String> {
    text.parse().map(|ByteSize(bytes)| bytes)
}

/// As [`parse_bytes`], for sizes in memory.
pub fn parse_size(text: &str) -> Result<usize, String> {
    parse_bytes(text)
        .and_then(|bytes| usize::try_from(bytes).map_err(|_| format!("{text} is too large")))
}

/// A size in the largest unit that leaves at least 1.
pub fn show_bytes(bytes: u64) -> String {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => {
            let value = bytes as f64 / (1u64 << shift) as f64;
            if value.fract() == 0.0 {
                format!("{value} {unit}")
            } else {
                format!("{value:.1} {unit}")
            }
        }
        None => format!("{bytes} B"),
    }
}

/// Microseconds in the unit that suits them.
pub fn show_us(us: f64) -> String {
    match us {
        us if us >= 1e6 => format!("{:.2} s", us / 1e6),
        us if us >= 10_000.0 => format!("{:.1} ms", us / 1e3),
        us if us >= 1_000.0 => format!("{:.2} ms", us / 1e3),
        us => format!("{us:.0} us"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_are_shown() {
        assert_eq!(show_bytes(1_023), "1023 B");
        assert_eq!(show_bytes(65_536), "64 KiB");
        assert_eq!(show_bytes(1_610_612_736), "1.5 GiB");
        assert_eq!(show_us(12.4), "12 us");
        assert_eq!(show_us(1_234.0), "1.23 ms");
        assert_eq!(show_us(2_500_000.0), "2.50 s");
    }
}
