//! Limits the bandwidth and the IOPS of a simulated device, as a cgroup or a cloud volume does.

use super::{Disk, Entry, Ino};
use crate::Mono;
use crate::sim::SimDisk;
use std::path::Path;
use std::time::Duration;

const MIB: u64 = 1 << 20;

/// What a device completes in a second. Reads and writes do not delay each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeviceLimits {
    pub write_bytes: u64,
    pub writes: u64,
    pub read_bytes: u64,
    pub reads: u64,
}

impl DeviceLimits {
    /// One vCPU's share of an AWS i3en, like the profile `nvme` of `perf/compare-disks`.
    pub const NVME: DeviceLimits = DeviceLimits {
        write_bytes: 80 * MIB,
        writes: 14_500,
        read_bytes: 160 * MIB,
        reads: 21_000,
    };
    /// A default gp3 volume, like the profile `network`.
    pub const NETWORK: DeviceLimits = DeviceLimits {
        write_bytes: 125 * MIB,
        writes: 3_000,
        read_bytes: 125 * MIB,
        reads: 3_000,
    };
}

#[derive(Clone, Copy)]
pub(in crate::sim) enum Direction {
    Read,
    Write,
}

/// Hands out units at a fixed rate, in the order of the requests. Idle time earns no credit.
struct Rate {
    per_second: u64,
    free_at: Mono,
}

impl Rate {
    fn new(per_second: u64) -> Rate {
        assert!(per_second > 0, "a limit of a device is 0");
        Rate {
            per_second,
            free_at: Mono(0),
        }
    }

    /// Returns when the units have been handed out.
    fn take(&mut self, units: u64, now: Mono) -> Mono {
        let nanos = u128::from(units) * 1_000_000_000 / u128::from(self.per_second);
        self.free_at = self.free_at.max(now) + Duration::from_nanos(nanos as u64);
        self.free_at
    }
}

/// The bytes and the operations of each [`Direction`].
pub(super) struct Throttle([(Rate, Rate); 2]);

impl Disk {
    /// Queues an operation on the device of a file. Returns when its turn ends, or `None` if the device has no limits.
    pub(in crate::sim) fn throttle(
        &mut self,
        file: Ino,
        direction: Direction,
        bytes: usize,
        now: Mono,
    ) -> Option<Mono> {
        let device = self.device_of(Entry::File(file));
        let (bandwidth, iops) = &mut self.throttles.get_mut(&device)?.0[direction as usize];
        Some(bandwidth.take(bytes as u64, now).max(iops.take(1, now)))
    }
}

impl SimDisk {
    /// Limits the reads and writes of open files on the device that holds the directory `path`. An operation waits for its turn, and
    /// then for its usual delay. The limits outlast crashes.
    ///
    /// # Panics
    /// If `path` does not exist, or a limit is 0.
    pub fn limit_device(&self, path: &Path, limits: DeviceLimits) {
        let throttle = Throttle([
            (Rate::new(limits.read_bytes), Rate::new(limits.reads)),
            (Rate::new(limits.write_bytes), Rate::new(limits.writes)),
        ]);
        self.inspect(|d| {
            let entry = d.lookup(path).ok().flatten().expect("the path exists");
            let device = d.device_of(entry);
            d.throttles.insert(device, throttle);
        });
    }
}
