//! The two ways to make one small write durable, and the process-wide setting that pins one of them.

use std::fmt;
use std::str::FromStr;
use std::sync::OnceLock;

use super::dispatch::sim_or_real;

static PINNED: OnceLock<FlushMethod> = OnceLock::new();

/// How a small write is made durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FlushMethod {
    /// A write and an fdatasync: [`super::File::write_synced`].
    Fdatasync,
    /// One write through a descriptor with `O_DSYNC`. It flushes no other write.
    Dsync,
}

impl FlushMethod {
    /// Pins this method for every journal that the process creates afterwards. Returns false if a method is pinned already.
    pub fn pin_for_process(self) -> bool {
        PINNED.set(self).is_ok()
    }

    /// The pinned method for a new journal, if any. The simulator draws either method or none from its seed.
    pub fn pinned() -> Option<FlushMethod> {
        sim_or_real!(
            |core| match core.random() % 3 {
                0 => Some(FlushMethod::Fdatasync),
                1 => Some(FlushMethod::Dsync),
                _ => None,
            },
            PINNED.get().copied()
        )
    }
}

impl fmt::Display for FlushMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FlushMethod::Fdatasync => "fdatasync",
            FlushMethod::Dsync => "dsync",
        })
    }
}

impl FromStr for FlushMethod {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<FlushMethod, &'static str> {
        [FlushMethod::Fdatasync, FlushMethod::Dsync]
            .into_iter()
            .find(|method| method.to_string().eq_ignore_ascii_case(name))
            .ok_or("expected fdatasync or dsync")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_parse_in_any_case() {
        assert_eq!("DSYNC".parse(), Ok(FlushMethod::Dsync));
        assert_eq!("fdatasync".parse(), Ok(FlushMethod::Fdatasync));
        assert!("fsync".parse::<FlushMethod>().is_err());
    }
}
