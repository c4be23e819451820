//! The parts of `ci/sim --disks`, whose runs give each node several data directories on devices of their own.
//!
//! A run without that option uses none of them, so its seed keeps its meaning.

pub mod mover;
pub mod plan;
pub(super) mod steps;

use millrace_rt::sim::SimDisk;
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;

/// A node has the first one, two or three of these.
pub const DATA_DIRS: [&str; 3] = ["/data", "/disk2", "/disk3"];

/// One run in this many starts at feature level 1 with one directory, and is upgraded before it gets another.
pub const UPGRADE_ONE_IN: u64 = 4;

/// Gives each directory after the first a device of its own.
pub fn mount_devices(disk: &SimDisk) {
    for dir in &DATA_DIRS[1..] {
        disk.mount(Path::new(dir), None);
    }
}

/// Whether the file belongs to the source or the destination of a move that is not complete.
pub fn is_in_move_directory(file: &Path) -> bool {
    let names = file.iter().filter_map(|name| name.to_str());
    let name = names.skip_while(|name| *name != "topics").nth(1);
    name.is_some_and(|name| name.ends_with("-future") || name.ends_with("-moved"))
}

/// How much of the handling of several disks a run has exercised.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct DiskCounts {
    /// Requested moves that completed, without those of the final check.
    pub moves: u64,
    /// Crashes that left the directory of a move behind.
    pub interrupted_moves: u64,
    pub failed_devices: u64,
    /// Failed devices that came back empty.
    pub wiped_devices: u64,
    pub added_dirs: u64,
    pub upgrades: u64,
    /// Pauses of a device during which a journal on another one retained files.
    pub grown_journals: u64,
}

pub type SharedDiskCounts = Rc<RefCell<DiskCounts>>;

impl DiskCounts {
    /// Call right after a crash.
    pub fn count_interrupted_move(&mut self, disk: &SimDisk) {
        let is_interrupted = disk.files().iter().any(|file| is_in_move_directory(file));
        self.interrupted_moves += u64::from(is_interrupted);
    }

    pub fn to_array(self) -> [u64; 7] {
        [
            self.moves,
            self.interrupted_moves,
            self.failed_devices,
            self.wiped_devices,
            self.added_dirs,
            self.upgrades,
            self.grown_journals,
        ]
    }

    pub fn from_array(counts: [u64; 7]) -> DiskCounts {
        let [
            moves,
            interrupted_moves,
            failed_devices,
            wiped_devices,
            added_dirs,
            upgrades,
            grown_journals,
        ] = counts;
        DiskCounts {
            moves,
            interrupted_moves,
            failed_devices,
            wiped_devices,
            added_dirs,
            upgrades,
            grown_journals,
        }
    }
}

impl std::ops::AddAssign for DiskCounts {
    fn add_assign(&mut self, other: DiskCounts) {
        self.moves += other.moves;
        self.interrupted_moves += other.interrupted_moves;
        self.failed_devices += other.failed_devices;
        self.wiped_devices += other.wiped_devices;
        self.added_dirs += other.added_dirs;
        self.upgrades += other.upgrades;
        self.grown_journals += other.grown_journals;
    }
}

impl std::fmt::Display for DiskCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} replicas moved, {} crashes during a move, {} devices failed, {} of them wiped, {} directories added, {} upgrades, \
             {} journals grew during a pause",
            self.moves,
            self.interrupted_moves,
            self.failed_devices,
            self.wiped_devices,
            self.added_dirs,
            self.upgrades,
            self.grown_journals
        )
    }
}
