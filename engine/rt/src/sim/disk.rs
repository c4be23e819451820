//! The state of one simulated disk: visible data, durable data, and the pending operations in between.
//!
//! Only a sync, a crash or a test hook changes the durable state; a plain write never does. `file` and `fsops` add the delays.

mod content;
mod devices;
mod fate;
mod names;
mod overwrite;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use super::super::time::Mono;
use super::core::Core;
use super::{CrashPolicy, Unsynced};
use content::Content;
use devices::{DeviceId, Devices};
use fate::{Fate, crash_inode};
pub(super) use names::Entry;
use names::{Name, NameOp};
pub use throttle::DeviceLimits;
pub(super) use throttle::Direction;
use throttle::Throttle;

const PAGE: u64 = 4096;
/// The unit that a device writes in whole or not at all.
const SECTOR: usize = 512;
/// Removals after which the disk looks for unreachable files.
const SWEEP_EVERY: u32 = 64;

pub(super) type Ino = u64;
const ROOT: Ino = 0;

#[derive(Clone)]
enum Op {
    Write { off: u64, data: Rc<[u8]> },
    SetLen(u64),
}

struct PendingOp {
    seq: u64,
    op: Op,
    /// Already durable, by O_DSYNC or a shared flush. Kept here so that an older write to the same place does not cover
    /// it when that becomes durable.
    certain: bool,
}

#[derive(Default)]
struct Inode {
    device: DeviceId,
    now: Content,
    durable: Content,
    /// Bytes from the start whose space is reserved, whatever the length.
    reserved: u64,
    /// Completed but not synced, in order of completion.
    pending: Vec<PendingOp>,
    /// Submitted but not completed, by ticket.
    in_flight: BTreeMap<u64, Op>,
    handles: u32,
    /// By the wall clock. Survives a crash.
    modified_ms: i64,
    locked_by: Option<u64>,
    /// A position in each sector that is unreadable until it is overwritten.
    bad_sectors: Vec<u64>,
    /// Handles that hold a shared lock.
    shared_by: BTreeSet<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FaultOp {
    Read,
    Write,
    Sync,
}

struct Fault {
    op: FaultOp,
    ino: Option<Ino>,
    left: u32,
    errno: i32,
}

pub(super) struct Disk {
    inodes: BTreeMap<Ino, Inode>,
    names: BTreeMap<Name, Entry>,
    durable_names: BTreeMap<Name, Entry>,
    pending_names: Vec<NameOp>,
    /// By file: the length of the prefix whose overwrites any sync covers.
    shared_prefixes: BTreeMap<Ino, u64>,
    next: u64,
    devices: Devices,
    throttles: BTreeMap<DeviceId, Throttle>,
    /// Number of operations that found no room.
    refused: u64,
    /// Size of all writes that were submitted.
    pub(super) written_bytes: u64,
    pub(super) writes: u64,
    pub(super) flushes: u64,
    pub(super) read_bytes: std::cell::Cell<u64>,
    faults: Vec<Fault>,
    /// Whether every open fails.
    out_of_descriptors: bool,
    /// Whether files can be neither written nor opened for writing.
    pub(super) is_read_only: bool,
    pub(super) has_fallocate: bool,
    spike: (Duration, Mono),
    removals: u32,
    /// The wall clock at the start of the current operation.
    pub(super) wall_ms: i64,
    /// Number of crashes. Handles from before a crash are dead.
    pub(super) incarnation: u32,
}

fn blocks(len: u64) -> u64 {
    len.div_ceil(PAGE) * PAGE
}

pub(super) fn errno(n: i32) -> io::Error {
    io::Error::from_raw_os_error(n)
}

impl Disk {
    pub(super) fn new(capacity: u64) -> Disk {
        Disk {
            inodes: BTreeMap::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending_names: Vec::new(),
            shared_prefixes: BTreeMap::new(),
            next: ROOT + 1,
            devices: Devices::new(capacity),
            throttles: BTreeMap::new(),
            refused: 0,
            written_bytes: 0,
            writes: 0,
            flushes: 0,
            read_bytes: Default::default(),
            faults: Vec::new(),
            out_of_descriptors: false,
            is_read_only: false,
            has_fallocate: true,
            spike: (Duration::ZERO, Mono(0)),
            removals: 0,
            wall_ms: 0,
            incarnation: 0,
        }
    }

    fn fresh(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    // ---- names ----

    fn parts(path: &Path) -> io::Result<Vec<&OsStr>> {
        let mut out = Vec::new();
        for c in path.components() {
            match c {
                Component::RootDir | Component::CurDir => {}
                Component::Normal(n) => out.push(n),
                Component::ParentDir | Component::Prefix(_) => return Err(errno(libc::EINVAL)),
            }
        }
        Ok(out)
    }

    pub(super) fn lookup(&self, path: &Path) -> io::Result<Option<Entry>> {
        let mut at = Entry::Dir(ROOT);
        for part in Self::parts(path)? {
            let Entry::Dir(dir) = at else {
                return Err(errno(libc::ENOTDIR));
            };
            match self.names.get(&(dir, part.to_owned())) {
                Some(e) => at = *e,
                None => return Ok(None),
            }
            if let Entry::Dir(entered) = at {
                self.devices.check(self.devices.of_directory(entered))?;
            }
        }
        Ok(Some(at))
    }

    pub(super) fn dir(&self, path: &Path) -> io::Result<Ino> {
        match self.lookup(path)? {
            Some(Entry::Dir(d)) => Ok(d),
            Some(Entry::File(_)) => Err(errno(libc::ENOTDIR)),
            None => Err(errno(libc::ENOENT)),
        }
    }

    pub(super) fn file(&self, path: &Path) -> io::Result<Ino> {
        match self.lookup(path)? {
            Some(Entry::File(f)) => Ok(f),
            Some(Entry::Dir(_)) => Err(errno(libc::EISDIR)),
            None => Err(errno(libc::ENOENT)),
        }
    }

    /// The directory in `path`, and the last part of it.
    fn name_of(&self, path: &Path) -> io::Result<Name> {
        let mut parts = Self::parts(path)?;
        let last = parts.pop().ok_or_else(|| errno(libc::EINVAL))?;
        let dir = self.dir(&parts.iter().collect::<PathBuf>())?;
        Ok((dir, last.to_owned()))
    }

    fn change_names(&mut self, op: NameOp) {
        op.apply(&mut self.names);
        self.pending_names.push(op);
    }

    pub(super) fn create_file(&mut self, path: &Path) -> io::Result<Ino> {
        let name = self.name_of(path)?;
        let device = self.devices.of_directory(name.0);
        self.check_room(device, 1)?;
        let ino = self.fresh();
        let new = Inode {
            device,
            modified_ms: self.wall_ms,
            ..Inode::default()
        };
        self.inodes.insert(ino, new);
        self.change_names(NameOp::Set(name, Entry::File(ino)));
        Ok(ino)
    }

    pub(super) fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        let name = self.name_of(path)?;
        if self.names.contains_key(&name) {
            return Err(errno(libc::EEXIST));
        }
        let ino = self.fresh();
        self.devices.add_directory(ino, name.0);
        self.change_names(NameOp::Set(name, Entry::Dir(ino)));
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let from_entry = self.lookup(from)?.ok_or_else(|| errno(libc::ENOENT))?;
        match (from_entry, self.lookup(to)?) {
            (_, None) | (Entry::File(_), Some(Entry::File(_))) => {}
            (Entry::Dir(_), Some(Entry::File(_))) => return Err(errno(libc::ENOTDIR)),
            (Entry::File(_), Some(Entry::Dir(_))) => return Err(errno(libc::EISDIR)),
            (Entry::Dir(_), Some(Entry::Dir(d))) => {
                if self.names.keys().any(|(dir, _)| *dir == d) {
                    return Err(errno(libc::ENOTEMPTY));
                }
            }
        }
        self.devices.check_removable(from)?;
        self.devices.check_removable(to)?;
        let (from, to) = (self.name_of(from)?, self.name_of(to)?);
        self.check_same_device(from_entry, to.0)?;
        if from != to {
            self.change_names(NameOp::Move(from, to, from_entry));
            self.removed();
        }
        Ok(())
    }

    pub(super) fn hard_link(&mut self, file: &Path, link: &Path) -> io::Result<()> {
        let (name, entry) = (self.name_of(link)?, Entry::File(self.file(file)?));
        self.check_same_device(entry, name.0)?;
        self.change_names(NameOp::Set(name, entry));
        Ok(())
    }

    pub(super) fn links(&self, ino: Ino) -> u64 {
        let names = self.names.values().filter(|e| **e == Entry::File(ino));
        names.count() as u64
    }

    pub(super) fn remove_file(&mut self, path: &Path) -> io::Result<()> {
        self.file(path)?;
        let name = self.name_of(path)?;
        self.change_names(NameOp::Unset(name));
        self.removed();
        Ok(())
    }

    pub(super) fn remove_dir_all(&mut self, path: &Path) -> io::Result<()> {
        let dir = self.dir(path)?;
        self.devices.check_removable(path)?;
        let name = self.name_of(path)?;
        let mut dirs = vec![dir];
        let mut doomed = Vec::new();
        while let Some(d) = dirs.pop() {
            for (n, e) in self.children(d) {
                if let Entry::Dir(sub) = e {
                    dirs.push(sub);
                }
                doomed.push(n);
            }
        }
        for n in doomed.into_iter().rev() {
            self.change_names(NameOp::Unset(n));
        }
        self.change_names(NameOp::Unset(name));
        self.removed();
        Ok(())
    }

    fn children(&self, dir: Ino) -> Vec<(Name, Entry)> {
        self.names
            .range((dir, OsString::new())..)
            .take_while(|((d, _), _)| *d == dir)
            .map(|(n, e)| (n.clone(), *e))
            .collect()
    }

    /// Name, entry and length of each entry, sorted.
    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<(OsString, Entry, u64)>> {
        let dir = self.dir(path)?;
        let entries = self.children(dir).into_iter().map(|((_, n), e)| {
            let len = match e {
                Entry::Dir(_) => 0,
                Entry::File(f) => self.inodes[&f].now.len,
            };
            (n, e, len)
        });
        Ok(entries.collect())
    }

    /// Makes the entries of one directory durable. A rename between two directories becomes durable as a whole if
    /// either is synced.
    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        self.flushes += 1;
        let dir = self.dir(path)?;
        self.descriptor()?;
        let pending = std::mem::take(&mut self.pending_names);
        let mut removed = false;
        for op in pending {
            if op.is_in(dir) {
                op.apply(&mut self.durable_names);
                removed |= op.removes();
            } else {
                self.pending_names.push(op);
            }
        }
        if removed {
            self.removed();
        }
        Ok(())
    }

    fn removed(&mut self) {
        self.removals += 1;
        if self.removals >= SWEEP_EVERY {
            self.sweep();
        }
    }

    /// Removes files that no name (durable or not) and no handle refers to, and frees their space.
    fn sweep(&mut self) {
        self.removals = 0;
        let mut live = BTreeSet::new();
        let pending = self.pending_names.iter().filter_map(NameOp::entry);
        let named = self.names.values().chain(self.durable_names.values());
        for e in named.copied().chain(pending) {
            if let Entry::File(f) = e {
                live.insert(f);
            }
        }
        // Replacing a device removes the names of files with a write in flight.
        let awaits_error =
            |i: &Inode| !i.in_flight.is_empty() && self.devices.check(i.device).is_err();
        self.inodes
            .retain(|ino, i| i.handles > 0 || live.contains(ino) || awaits_error(i));
        self.shared_prefixes
            .retain(|ino, _| self.inodes.contains_key(ino));
        self.recount();
    }

    // ---- handles ----

    /// Checks for a free descriptor, which opening a file or directory requires.
    pub(super) fn descriptor(&self) -> io::Result<()> {
        if self.out_of_descriptors {
            Err(errno(libc::EMFILE))
        } else {
            Ok(())
        }
    }

    pub(super) fn set_out_of_descriptors(&mut self, out: bool) {
        self.out_of_descriptors = out;
    }

    pub(super) fn opened(&mut self, ino: Ino) -> u64 {
        self.inode(ino).handles += 1;
        self.fresh()
    }

    pub(super) fn closed(&mut self, ino: Ino, handle: u64) {
        let i = self.inode(ino);
        assert!(i.handles > 0, "closed more often than opened");
        i.handles -= 1;
        let last = i.handles == 0;
        if i.locked_by == Some(handle) {
            i.locked_by = None;
        }
        i.shared_by.remove(&handle);
        if last {
            self.removed();
        }
    }

    pub(super) fn try_lock(&mut self, ino: Ino, handle: u64) -> bool {
        let i = self.inode(ino);
        let free =
            i.locked_by.is_none_or(|by| by == handle) && i.shared_by.iter().all(|by| *by == handle);
        if free {
            i.locked_by = Some(handle);
            i.shared_by.clear();
        }
        free
    }

    pub(super) fn try_lock_shared(&mut self, ino: Ino, handle: u64) -> bool {
        let i = self.inode(ino);
        let free = i.locked_by.is_none_or(|by| by == handle);
        if free {
            i.locked_by = None;
            i.shared_by.insert(handle);
        }
        free
    }

    fn inode(&mut self, ino: Ino) -> &mut Inode {
        self.inodes
            .get_mut(&ino)
            .expect("a handle or a name keeps its file")
    }

    // ---- content ----

    pub(super) fn len(&self, ino: Ino) -> u64 {
        self.inodes[&ino].now.len
    }

    pub(super) fn modified_ms(&mut self, ino: Ino) -> &mut i64 {
        &mut self.inode(ino).modified_ms
    }

    pub(super) fn read(&self, ino: Ino, off: u64, len: usize) -> Vec<u8> {
        let bytes = self.inodes[&ino].now.read(off, len);
        self.read_bytes.update(|total| total + bytes.len() as u64);
        bytes
    }

    /// Allocates or frees space for a change of length.
    fn resize(&mut self, ino: Ino, len: u64) -> io::Result<()> {
        let reserved = self.inode(ino).reserved;
        let old = self.inode(ino).now.len.max(reserved);
        self.take_space(ino, blocks(old), blocks(len.max(reserved)))
    }

    /// Reserves space for the first `len` bytes of a file without changing its length.
    pub(super) fn reserve(&mut self, ino: Ino, len: u64) -> io::Result<()> {
        let old = self.inode(ino).now.len.max(self.inode(ino).reserved);
        self.take_space(ino, blocks(old), blocks(old.max(len)))?;
        self.inode(ino).reserved = old.max(len);
        Ok(())
    }

    /// Registers the start of a write. A crash from now on may leave any part of it.
    pub(super) fn begin_write(&mut self, ino: Ino, off: u64, data: &[u8]) -> u64 {
        let ticket = self.fresh();
        self.written_bytes += data.len() as u64;
        self.writes += 1;
        let data = Rc::from(data);
        let op = Op::Write { off, data };
        self.inode(ino).in_flight.insert(ticket, op);
        ticket
    }

    /// Completes a write. `durable` is set for O_DSYNC.
    pub(super) fn end_write(&mut self, ino: Ino, ticket: u64, durable: bool) -> io::Result<()> {
        self.flushes += u64::from(durable);
        let op = self.inode(ino).in_flight.remove(&ticket);
        let op = op.expect("a write ends once");
        if let Op::Write { off, data } = &op {
            let end = off + data.len() as u64;
            if end > self.len(ino) {
                self.resize(ino, end)?;
            }
        }
        self.complete(ino, op, durable);
        Ok(())
    }

    /// Ends a write that failed or was cancelled. Any part of it may have happened.
    pub(super) fn abort_write(&mut self, core: &Core, ino: Ino, ticket: u64) {
        let op = self.inode(ino).in_flight.remove(&ticket);
        let Some(Op::Write { off, data }) = op else {
            return;
        };
        let fate = Fate::any(core);
        for (i, sector) in data.chunks(SECTOR).enumerate() {
            let at = off + (i * SECTOR) as u64;
            let end = at + sector.len() as u64;
            let keep = fate == Fate::Intact || (fate == Fate::Torn && core.one_in(2));
            let fits = end <= self.len(ino) || (keep && self.resize(ino, end).is_ok());
            if keep && fits {
                let data = Rc::from(sector);
                self.complete(ino, Op::Write { off: at, data }, false);
            }
        }
    }

    fn complete(&mut self, ino: Ino, op: Op, durable: bool) {
        let (seq, wall_ms) = (self.fresh(), self.wall_ms);
        let i = self.inode(ino);
        i.modified_ms = wall_ms;
        i.bad_sectors.retain(|at| match &op {
            Op::Write { off, data } => !(*off..off + data.len() as u64).contains(at),
            Op::SetLen(len) => at < len,
        });
        apply(&mut i.now, &op);
        if durable {
            apply(&mut i.durable, &op);
        }
        if !durable || !i.pending.is_empty() {
            i.pending.push(PendingOp {
                seq,
                op,
                certain: durable,
            });
        }
    }

    pub(super) fn set_len(&mut self, ino: Ino, len: u64) -> io::Result<()> {
        self.resize(ino, len)?;
        self.complete(ino, Op::SetLen(len), false);
        if let Some(prefix) = self.shared_prefixes.get_mut(&ino) {
            *prefix = (*prefix).min(len / PAGE * PAGE);
        }
        Ok(())
    }

    /// The operations before this point are covered by a sync that starts now.
    pub(super) fn sync_point(&self) -> u64 {
        self.next
    }

    pub(super) fn sync(&mut self, ino: Ino, point: u64) {
        let i = self.inode(ino);
        let split = i.pending.partition_point(|p| p.seq < point);
        for p in i.pending.drain(..split) {
            apply(&mut i.durable, &p.op);
        }
    }

    /// Ends a sync of the file system of `dir` that started at `point`. If it fails, nothing is certain and nothing is
    /// lost: direct writes and syncs of single files report errors of their own.
    pub(super) fn sync_all(
        &mut self,
        core: &Core,
        dir: Ino,
        point: u64,
        random: bool,
    ) -> io::Result<()> {
        self.flushes += 1;
        let device = self.devices.of_directory(dir);
        let on_device = self.inodes.iter().filter(|(_, i)| i.device == device);
        let inos: Vec<Ino> = on_device.map(|(ino, _)| *ino).collect();
        let fault = inos
            .iter()
            .find_map(|ino| self.fault(FaultOp::Sync, *ino))
            .or_else(|| random.then(|| errno(libc::EIO)));
        for ino in inos {
            if fault.is_none() || core.one_in(2) {
                self.sync(ino, point);
            }
        }
        if let Some(error) = fault {
            return Err(error);
        }
        self.sync_names(device);
        self.sweep();
        Ok(())
    }

    // ---- crash ----

    pub(super) fn crash(&mut self, core: &Core, policy: CrashPolicy) {
        self.incarnation += 1;
        self.shared_prefixes.clear();
        self.faults.clear();
        self.out_of_descriptors = false;
        self.spike = (Duration::ZERO, Mono(0));
        let inos: Vec<Ino> = self.inodes.keys().copied().collect();
        match policy {
            CrashPolicy::Process => {
                for ino in inos {
                    let tickets: Vec<u64> = self.inode(ino).in_flight.keys().copied().collect();
                    for t in tickets {
                        self.abort_write(core, ino, t);
                    }
                }
            }
            CrashPolicy::Power { data, names } => {
                for ino in inos {
                    crash_inode(core, self.inode(ino), data);
                }
                for op in std::mem::take(&mut self.pending_names) {
                    let keep = match names {
                        Unsynced::Lost => false,
                        Unsynced::Kept => true,
                        Unsynced::Random | Unsynced::Garbage => core.one_in(2),
                    };
                    if keep {
                        op.apply(&mut self.durable_names);
                    }
                }
                self.names = self.durable_names.clone();
                self.drop_unreachable();
            }
        }
        for i in self.inodes.values_mut() {
            i.handles = 0;
            i.locked_by = None;
            i.shared_by.clear();
        }
        self.sweep();
    }

    /// Removes everything in a directory whose own entry was lost.
    fn drop_unreachable(&mut self) {
        let mut reached = BTreeSet::from([ROOT]);
        loop {
            let before = reached.len();
            for ((dir, _), e) in &self.names {
                if let (true, Entry::Dir(d)) = (reached.contains(dir), e) {
                    reached.insert(*d);
                }
            }
            if reached.len() == before {
                break;
            }
        }
        self.names.retain(|(dir, _), _| reached.contains(dir));
        self.durable_names = self.names.clone();
    }

    // ---- hooks ----

    pub(super) fn add_fault(&mut self, op: FaultOp, path: Option<PathBuf>, n: u32, errno: i32) {
        let ino = path.map(|p| self.file(&p).expect("a fault on a file that exists"));
        self.faults.push(Fault {
            op,
            ino,
            left: n,
            errno,
        });
    }

    /// The error that this operation must return, if any.
    pub(super) fn fault(&mut self, op: FaultOp, ino: Ino) -> Option<io::Error> {
        if let Err(error) = self.check_device(ino) {
            return Some(error);
        }
        let f = self
            .faults
            .iter_mut()
            .find(|f| f.op == op && f.left > 0 && f.ino.is_none_or(|i| i == ino))?;
        f.left -= 1;
        let n = f.errno;
        self.faults.retain(|f| f.left > 0);
        Some(errno(n))
    }

    pub(super) fn clear_faults(&mut self) {
        self.faults.clear();
        self.out_of_descriptors = false;
    }

    pub(super) fn set_spike(&mut self, extra: Duration, until: Mono) {
        self.spike = (extra, until);
    }

    pub(super) fn spike(&self, now: Mono) -> Duration {
        if now < self.spike.1 {
            self.spike.0
        } else {
            Duration::ZERO
        }
    }

    pub(super) fn refused(&self) -> u64 {
        self.refused
    }

    pub(super) fn add_bad_sector(&mut self, path: &Path, byte: u64) {
        let ino = self.file(path).expect("the file exists");
        assert!(byte < self.len(ino), "byte {byte} is beyond the end");
        self.inode(ino).bad_sectors.push(byte);
    }

    pub(super) fn has_bad_sector(&self, ino: Ino, off: u64, len: usize) -> bool {
        let mut bad = self.inodes[&ino].bad_sectors.iter();
        bad.any(|at| (off..off + len as u64).contains(at))
    }

    pub(super) fn flip_bit(&mut self, path: &Path, byte: u64, bit: u8) {
        assert!(bit < 8, "a byte has eight bits");
        let ino = self.file(path).expect("the file to damage exists");
        let i = self.inode(ino);
        assert!(byte < i.now.len, "byte {byte} of {}", i.now.len);
        for c in [&mut i.now, &mut i.durable] {
            if byte < c.len {
                let old = c.read(byte, 1)[0];
                c.write(byte, &[old ^ (1 << bit)]);
            }
        }
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        let mut out = Vec::new();
        let mut dirs = vec![(ROOT, PathBuf::from("/"))];
        while let Some((dir, path)) = dirs.pop() {
            for ((_, name), e) in self.children(dir) {
                let p = path.join(name);
                match e {
                    Entry::Dir(d) => dirs.push((d, p)),
                    Entry::File(_) => out.push(p),
                }
            }
        }
        out.sort();
        out
    }

    pub(super) fn read_raw(&self, path: &Path) -> Option<Vec<u8>> {
        let i = &self.inodes[&self.file(path).ok()?];
        Some(i.now.read(0, i.now.len as usize))
    }

    pub(super) fn read_durable(&self, path: &Path) -> Option<Vec<u8>> {
        let i = &self.inodes[&self.file(path).ok()?];
        Some(i.durable.read(0, i.durable.len as usize))
    }

    pub(super) fn write_raw(&mut self, path: &Path, content: &[u8]) {
        let mut at = PathBuf::from("/");
        let parts = Self::parts(path).expect("a plain path");
        for part in &parts[..parts.len() - 1] {
            at.push(part);
            if self.dir(&at).is_err() {
                self.create_dir(&at).expect("a directory can be made");
            }
        }
        let ino = match self.lookup(path).expect("a plain path") {
            Some(Entry::File(f)) => f,
            Some(Entry::Dir(_)) => panic!("{} is a directory", path.display()),
            None => self.create_file(path).expect("room on the disk"),
        };
        self.sync_names(self.device_of(Entry::File(ino)));
        let i = self.inode(ino);
        i.pending.clear();
        for c in [&mut i.now, &mut i.durable] {
            c.set_len(0);
            c.write(0, content);
        }
        self.recount();
    }
}

fn apply(c: &mut Content, op: &Op) {
    match op {
        Op::Write { off, data } => c.write(*off, data),
        Op::SetLen(len) => c.set_len(*len),
    }
}
