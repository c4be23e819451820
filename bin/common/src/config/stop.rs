//! The settings of a clean stop.

use millrace_plumbing::text::bare;
use millrace_plumbing::time::parse_duration;
use std::str::FromStr;
use std::time::Duration;

const PERMIT_TIMEOUTS_MS: std::ops::RangeInclusive<i64> = 1_000..=365 * 86_400_000;

#[derive(Clone, Copy, Debug)]
pub struct PermitTimeout(pub(super) Duration);

impl Default for PermitTimeout {
    /// Leaves ten of the 30 s after which Kubernetes kills a pod by default.
    fn default() -> PermitTimeout {
        PermitTimeout(Duration::from_secs(20))
    }
}

impl FromStr for PermitTimeout {
    type Err = String;

    fn from_str(text: &str) -> Result<PermitTimeout, String> {
        let ms = parse_duration(bare(text)).filter(|ms| PERMIT_TIMEOUTS_MS.contains(ms));
        let ms = ms.ok_or("expected a duration with a unit, from 1s to 365d, such as 10m or 7d")?;
        Ok(PermitTimeout(Duration::from_millis(ms.unsigned_abs())))
    }
}
