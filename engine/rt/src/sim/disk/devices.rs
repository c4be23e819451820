//! The devices of a simulated disk. Each is a file system with its own space and flushes, and can fail on its own.
//!
//! All devices share one tree of names. A file or directory belongs to the device of the directory in which it was created.

use super::{Disk, Entry, Ino, NameOp, ROOT, blocks, errno};
use crate::Mono;
use crate::fs::Space;
use crate::sim::SimDisk;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A position in [`Devices::usage`].
pub(super) type DeviceId = usize;
/// Holds every path that is not below a mount point.
const ROOT_DEVICE: DeviceId = 0;

struct Usage {
    capacity: u64,
    used: u64,
}

pub(super) struct Devices {
    usage: Vec<Usage>,
    mount_points: BTreeMap<PathBuf, DeviceId>,
    /// The directories that are not on the root device.
    directories: BTreeMap<Ino, DeviceId>,
    failed: BTreeSet<DeviceId>,
    stalled: BTreeSet<DeviceId>,
    paused_until: BTreeMap<DeviceId, Mono>,
}

impl Devices {
    pub(super) fn new(capacity: u64) -> Devices {
        Devices {
            usage: vec![Usage { capacity, used: 0 }],
            mount_points: BTreeMap::new(),
            directories: BTreeMap::new(),
            failed: BTreeSet::new(),
            stalled: BTreeSet::new(),
            paused_until: BTreeMap::new(),
        }
    }

    pub(super) fn of_directory(&self, dir: Ino) -> DeviceId {
        self.directories.get(&dir).copied().unwrap_or(ROOT_DEVICE)
    }

    pub(super) fn add_directory(&mut self, dir: Ino, parent: Ino) {
        if let Some(device) = self.directories.get(&parent).copied() {
            self.directories.insert(dir, device);
        }
    }

    /// Fails with EIO if the device has failed.
    pub(super) fn check(&self, device: DeviceId) -> io::Result<()> {
        if self.failed.contains(&device) {
            Err(errno(libc::EIO))
        } else {
            Ok(())
        }
    }

    /// Fails with EBUSY if `path` is or contains a mount point.
    pub(super) fn check_removable(&self, path: &Path) -> io::Result<()> {
        if self.mount_points.keys().any(|at| at.starts_with(path)) {
            Err(errno(libc::EBUSY))
        } else {
            Ok(())
        }
    }

    fn mounted_at(&self, prefix: &Path) -> DeviceId {
        let device = self.mount_points.get(prefix);
        *device.unwrap_or_else(|| panic!("no device is mounted at {}", prefix.display()))
    }
}

impl SimDisk {
    /// Makes the paths below `prefix` a device of their own, and creates that directory durably. Existing files move to the device. Without
    /// a `capacity`, the device is as large as the root device. If `prefix` is already a mount point, only the capacity changes.
    ///
    /// # Panics
    /// If `prefix` is a file or contains another mount point.
    pub fn mount(&self, prefix: &Path, capacity: Option<u64>) {
        self.inspect(|d| d.mount(prefix, capacity));
    }

    /// Fails every operation on the device at `prefix` with EIO, including those on open files. The failure outlasts crashes and
    /// [`heal`](Self::heal). The hooks that inspect or change files keep working.
    ///
    /// # Panics
    /// If `prefix` is not a mount point.
    pub fn fail_device(&self, prefix: &Path) {
        self.0.with_disk(self.1, |d| {
            let device = d.devices.mounted_at(prefix);
            d.devices.failed.insert(device);
        });
    }

    /// From now on, no direct read or write completes on the device at `prefix`.
    ///
    /// # Panics
    /// If `prefix` is not a mount point.
    pub fn stall_device(&self, prefix: &Path) {
        self.0.with_disk(self.1, |d| {
            let device = d.devices.mounted_at(prefix);
            d.devices.stalled.insert(device);
        });
    }

    /// Until `duration` has passed, no flush and no direct read or write completes on the device that holds the directory `path`.
    ///
    /// # Panics
    /// If `path` does not exist.
    pub fn pause_device(&self, path: &Path, duration: Duration) {
        let until = self.0.now() + duration;
        self.inspect(|d| {
            let entry = d.lookup(path).ok().flatten().expect("the path exists");
            let device = d.device_of(entry);
            d.devices.paused_until.insert(device, until);
        });
    }

    /// Ends the failure of the device at `prefix`. Its content is unchanged.
    ///
    /// # Panics
    /// If `prefix` is not a mount point.
    pub fn repair_device(&self, prefix: &Path) {
        self.0.with_disk(self.1, |d| {
            let device = d.devices.mounted_at(prefix);
            d.devices.failed.remove(&device);
        });
    }

    /// Replaces the device at `prefix` with an empty, working one of the same size. Files that are still open fail with EIO.
    ///
    /// # Panics
    /// If `prefix` is not a mount point.
    pub fn wipe_device(&self, prefix: &Path) {
        self.0.with_disk(self.1, |d| d.replace_device(prefix));
    }

    /// Runs a test hook, which also reaches the files of failed devices.
    pub(in crate::sim) fn inspect<T>(&self, hook: impl FnOnce(&mut Disk) -> T) -> T {
        self.0.with_disk(self.1, |d| {
            let failed = std::mem::take(&mut d.devices.failed);
            let result = hook(d);
            d.devices.failed = failed;
            result
        })
    }
}

impl Disk {
    fn mount(&mut self, prefix: &Path, capacity: Option<u64>) {
        let capacity = capacity.unwrap_or(self.devices.usage[ROOT_DEVICE].capacity);
        if let Some(device) = self.devices.mount_points.get(prefix).copied() {
            self.devices.usage[device].capacity = capacity;
            return;
        }
        let nested = self.devices.check_removable(prefix);
        nested.expect("outer devices are mounted first");
        let mut dir = ROOT;
        for part in Self::parts(prefix).expect("a plain path") {
            let name = (dir, part.to_owned());
            let child = match self.names.get(&name).copied() {
                Some(Entry::Dir(child)) => child,
                Some(Entry::File(_)) => panic!("{} is not a directory", prefix.display()),
                None => {
                    let child = self.fresh();
                    self.devices.add_directory(child, dir);
                    child
                }
            };
            self.set_durably(&NameOp::Set(name, Entry::Dir(child)));
            dir = child;
        }
        self.attach_device(prefix, dir, capacity);
    }

    fn replace_device(&mut self, prefix: &Path) {
        let old = self.devices.mounted_at(prefix);
        let name = self.name_of(prefix).expect("the outer device works");
        // The old tree becomes unreachable, and the old device stays failed for the files that are open.
        self.devices.failed.insert(old);
        let devices = &self.devices;
        let is_kept = |dir: Ino| devices.of_directory(dir) != old;
        self.names.retain(|(dir, _), _| is_kept(*dir));
        self.durable_names.retain(|(dir, _), _| is_kept(*dir));
        self.pending_names
            .retain(|op| is_kept(op.directory()) && !op.sets(&name));
        let dir = self.fresh();
        self.set_durably(&NameOp::Set(name, Entry::Dir(dir)));
        let capacity = self.devices.usage[old].capacity;
        self.attach_device(prefix, dir, capacity);
        self.sweep();
    }

    fn set_durably(&mut self, op: &NameOp) {
        op.apply(&mut self.names);
        op.apply(&mut self.durable_names);
    }

    /// Puts the directory `top`, whose path is `prefix`, and everything below it on a new device.
    fn attach_device(&mut self, prefix: &Path, top: Ino, capacity: u64) {
        let device = self.devices.usage.len();
        self.devices.usage.push(Usage { capacity, used: 0 });
        self.devices.mount_points.insert(prefix.to_owned(), device);
        let mut dirs = vec![top];
        while let Some(dir) = dirs.pop() {
            self.devices.directories.insert(dir, device);
            for (_, entry) in self.children(dir) {
                match entry {
                    Entry::Dir(child) => dirs.push(child),
                    Entry::File(file) => self.inode(file).device = device,
                }
            }
        }
        self.recount();
    }

    pub(in crate::sim) fn device_of(&self, entry: Entry) -> DeviceId {
        match entry {
            Entry::Dir(dir) => self.devices.of_directory(dir),
            Entry::File(file) => self.inodes[&file].device,
        }
    }

    pub(in crate::sim) fn is_stalled(&self, file: Ino) -> bool {
        self.devices
            .stalled
            .contains(&self.device_of(Entry::File(file)))
    }

    pub(in crate::sim) fn paused_until(&self, file: Ino) -> Option<Mono> {
        let device = self.device_of(Entry::File(file));
        self.devices.paused_until.get(&device).copied()
    }

    /// Fails with EIO if the file's device has failed.
    pub(in crate::sim) fn check_device(&self, file: Ino) -> io::Result<()> {
        self.devices.check(self.device_of(Entry::File(file)))
    }

    /// Fails with EXDEV unless `entry` is on the device of `dir`.
    pub(super) fn check_same_device(&self, entry: Entry, dir: Ino) -> io::Result<()> {
        (self.device_of(entry) == self.devices.of_directory(dir)).ok_or_else(|| errno(libc::EXDEV))
    }

    /// Makes all changes of names on a device durable.
    pub(super) fn sync_names(&mut self, device: DeviceId) {
        for op in std::mem::take(&mut self.pending_names) {
            if self.devices.of_directory(op.directory()) == device {
                op.apply(&mut self.durable_names);
            } else {
                self.pending_names.push(op);
            }
        }
    }

    pub(super) fn recount(&mut self) {
        let files = self.names.values().filter_map(|e| match e {
            Entry::File(f) => Some(*f),
            Entry::Dir(_) => None,
        });
        let named: BTreeSet<Ino> = files.collect();
        for usage in &mut self.devices.usage {
            usage.used = 0;
        }
        for (ino, i) in &self.inodes {
            if i.handles > 0 || named.contains(ino) {
                self.devices.usage[i.device].used += blocks(i.now.len.max(i.reserved));
            }
        }
    }

    /// Fails with ENOSPC unless the device has `bytes` free.
    pub(super) fn check_room(&mut self, device: DeviceId, bytes: u64) -> io::Result<()> {
        let fits = |usage: &Usage| usage.used + bytes <= usage.capacity;
        if !fits(&self.devices.usage[device]) {
            self.recount();
        }
        if fits(&self.devices.usage[device]) {
            return Ok(());
        }
        self.refused += 1;
        Err(errno(libc::ENOSPC))
    }

    /// Changes the space that a file takes from `old` to `new` bytes.
    pub(super) fn take_space(&mut self, file: Ino, old: u64, new: u64) -> io::Result<()> {
        let device = self.device_of(Entry::File(file));
        if new > old {
            self.check_room(device, new - old)?;
        }
        let used = &mut self.devices.usage[device].used;
        *used = (*used + new).saturating_sub(old);
        Ok(())
    }

    pub(in crate::sim) fn set_capacity(&mut self, bytes: u64) {
        self.devices.usage[ROOT_DEVICE].capacity = bytes;
    }

    pub(in crate::sim) fn used(&mut self) -> u64 {
        self.recount();
        self.devices.usage[ROOT_DEVICE].used
    }

    /// The space of the device that holds `entry`.
    pub(in crate::sim) fn space(&mut self, entry: Entry) -> Space {
        self.recount();
        let device = self.device_of(entry);
        let usage = &self.devices.usage[device];
        Space {
            total: usage.capacity,
            free: usage.capacity.saturating_sub(usage.used),
            device: device as u64,
        }
    }
}
