//! Reads the free space of a data directory so that a hanging disk does not delay the grants on the others.

use millrace_rt::fs::Space;
use millrace_rt::{self as rt, Class, Semaphore};
use std::cell::Cell;
use std::io;
use std::path::Path;
use std::time::Duration;

const OPTIONAL_TIMEOUT: Duration = Duration::from_millis(250);
const WANTED_TIMEOUT: Duration = Duration::from_secs(3);

/// How much a check depends on the free space of a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// No append depends on the result.
    Optional,
    /// Appends to the directory depend on the result, and those to other directories wait meanwhile.
    Wanted,
    /// The shard can do nothing without the directory.
    Required,
}

pub(super) struct SpaceProbe {
    /// Held by a call, even once the shard has stopped waiting for it. Its result is useless then, because it may predate the next claim.
    in_flight: Semaphore,
    /// The file system at the last completed call.
    pub device: Cell<Option<u64>>,
}

impl Default for SpaceProbe {
    fn default() -> SpaceProbe {
        SpaceProbe {
            in_flight: Semaphore::new(1),
            device: Cell::new(None),
        }
    }
}

impl SpaceProbe {
    /// Whether all earlier calls have returned.
    pub fn is_idle(&self) -> bool {
        self.in_flight.available() > 0
    }

    /// `None` if the disk does not respond in time.
    pub async fn read(&self, path: &Path, need: Need) -> Option<io::Result<Space>> {
        let space = match need {
            Need::Optional if !self.is_idle() => return None,
            Need::Optional => rt::timeout(OPTIONAL_TIMEOUT, self.call(path)).await??,
            Need::Wanted => rt::timeout(WANTED_TIMEOUT, self.call(path)).await??,
            Need::Required => rt::fs::space(path).await,
        };
        self.device
            .set(space.as_ref().ok().map(|space| space.device));
        Some(space)
    }

    async fn call(&self, path: &Path) -> Option<io::Result<Space>> {
        let (permit, path) = (self.in_flight.acquire(1).await, path.to_path_buf());
        let call = rt::spawn_joined(Class::Background, async move {
            let _permit = permit;
            rt::fs::space(&path).await
        });
        call.outcome().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_rt::sim::{Sim, SimConfig};

    #[test]
    fn hanging_disk_delays_a_check_according_to_its_need() {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async {
            let (probe, path, hang) = (
                SpaceProbe::default(),
                Path::new("/"),
                Duration::from_secs(60),
            );
            probe.read(path, Need::Optional).await.unwrap().unwrap();
            sim.disk().latency_spike(hang, hang);
            let began = rt::now();
            for _ in 0..3 {
                assert!(probe.read(path, Need::Optional).await.is_none());
            }
            assert!(rt::now() - began < 2 * OPTIONAL_TIMEOUT);
            assert!(probe.read(path, Need::Wanted).await.is_none());
            probe.read(path, Need::Required).await.unwrap().unwrap();
            probe.read(path, Need::Optional).await.unwrap().unwrap();
        });
    }
}
