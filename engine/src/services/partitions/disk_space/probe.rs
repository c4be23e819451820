//! Reads the free space of a data directory so that a hanging disk does not delay the grants on the others.

use crate::rt::{self, fs::Space, Class};
use std::cell::Cell;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// How long a check waits for a directory in which no append waits.
const WAIT_MAX: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct SpaceProbe {
    /// A call that the shard has stopped waiting for. Its result is useless, because it may predate the next claim.
    is_in_flight: Rc<Cell<bool>>,
    /// The file system at the last completed call.
    pub device: Cell<Option<u64>>,
}

impl SpaceProbe {
    /// `None` if the disk does not respond in time, unless the result `is_needed`.
    pub async fn read(&self, path: &Path, is_needed: bool) -> Option<io::Result<Space>> {
        let space = if is_needed || self.device.get().is_none() {
            rt::fs::space(path).await
        } else if self.is_in_flight.replace(true) {
            return None;
        } else {
            let (path, is_in_flight) = (path.to_path_buf(), self.is_in_flight.clone());
            let call = rt::spawn_joined(Class::Background, async move {
                let space = rt::fs::space(&path).await;
                is_in_flight.set(false);
                space
            });
            rt::timeout(WAIT_MAX, call.outcome()).await??
        };
        self.device
            .set(space.as_ref().ok().map(|space| space.device));
        Some(space)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rt::sim::{Sim, SimConfig};

    #[test]
    fn hanging_disk_delays_only_one_check_unless_it_is_needed() {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async {
            let (probe, path, hang) = (
                SpaceProbe::default(),
                Path::new("/"),
                Duration::from_secs(60),
            );
            probe.read(path, false).await.unwrap().unwrap();
            sim.disk().latency_spike(hang, hang);
            let began = rt::now();
            for _ in 0..3 {
                assert!(probe.read(path, false).await.is_none());
            }
            assert!(rt::now() - began < 2 * WAIT_MAX);
            probe.read(path, true).await.unwrap().unwrap();
            probe.read(path, false).await.unwrap().unwrap();
        });
    }
}
