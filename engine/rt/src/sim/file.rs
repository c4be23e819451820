//! Simulated open files, which add delays and faults to the disk's operations.
//!
//! A write takes effect on completion. If it is cancelled or interrupted by a crash, any part of it may have been applied.

use std::io;
use std::path::Path;
use std::rc::Rc;

use super::super::file::{DirectBuf, OpenOptions, Overwritable};
use super::core::{Core, current};
use super::disk::{Direction, Disk, Entry, FaultOp, Ino, errno};
use super::{MachineId, SimDisk};

impl SimDisk {
    /// With `true`, direct-I/O files cannot be written or opened for writing: both fail with EROFS.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.0.with_disk(self.1, |d| d.is_read_only = is_read_only);
    }

    /// Fails direct reads of the sector at `byte` with EIO, across crashes, until the sector is overwritten.
    pub fn add_bad_sector(&self, path: &Path, byte: u64) {
        self.0.with_disk(self.1, |d| d.add_bad_sector(path, byte));
    }

    /// Size of all writes since the disk was created, including failed ones.
    pub fn written_bytes(&self) -> u64 {
        self.0.with_disk(self.1, |d| d.written_bytes)
    }

    /// The number of those writes.
    pub fn writes(&self) -> u64 {
        self.0.with_disk(self.1, |d| d.writes)
    }

    /// The flushes of files, directories and file systems since the disk was created, including writes with `O_DSYNC`.
    pub fn flushes(&self) -> u64 {
        self.0.with_disk(self.1, |d| d.flushes)
    }

    /// Size of all reads from open files since the disk was created.
    pub fn read_bytes(&self) -> u64 {
        self.0.with_disk(self.1, |d| d.read_bytes.get())
    }

    /// From now on, allocating or reserving space fails with EOPNOTSUPP.
    pub fn disable_fallocate(&self) {
        self.0.with_disk(self.1, |d| d.has_fallocate = false);
    }
}

#[derive(Debug)]
pub(crate) struct SimFile {
    node: MachineId,
    ino: Ino,
    device: u64,
    handle: u64,
    life: u32,
    o: OpenOptions,
}

impl SimFile {
    pub(crate) async fn open(core: Rc<Core>, path: &Path, o: OpenOptions) -> io::Result<SimFile> {
        let node = core.node();
        core.disk_delay(core.cfg.metadata).await;
        let creates = o.create || o.create_new;
        if !o.write && (creates || !o.read) {
            return Err(errno(libc::EINVAL));
        }
        core.with_disk(node, |d| {
            d.descriptor()?;
            if o.write && d.is_read_only {
                return Err(errno(libc::EROFS));
            }
            let ino = match d.lookup(path)? {
                Some(Entry::Dir(_)) => return Err(errno(libc::EISDIR)),
                Some(Entry::File(_)) if o.create_new => return Err(errno(libc::EEXIST)),
                Some(Entry::File(f)) => f,
                None if o.create || o.create_new => d.create_file(path)?,
                None => return Err(errno(libc::ENOENT)),
            };
            Ok(SimFile {
                node,
                ino,
                device: d.device_of(Entry::File(ino)) as u64,
                handle: d.opened(ino),
                life: d.incarnation,
                o,
            })
        })
    }

    fn core(&self) -> Rc<Core> {
        current().expect("a simulated file is used inside its simulation")
    }

    /// Runs `f` on the disk, unless it has crashed since this file was opened or the file's device has failed.
    fn with<T>(&self, core: &Core, f: impl FnOnce(&mut Disk) -> io::Result<T>) -> io::Result<T> {
        core.with_disk(self.node, |d| {
            if d.incarnation == self.life {
                d.check_device(self.ino)?;
                f(d)
            } else {
                Err(errno(libc::EBADF))
            }
        })
    }

    async fn hang_if_stalled(&self, core: &Rc<Core>) {
        if matches!(self.with(core, |d| Ok(d.is_stalled(self.ino))), Ok(true)) {
            std::future::pending().await
        }
        self.wait_if_paused(core).await;
    }

    async fn wait_if_paused(&self, core: &Rc<Core>) {
        match self.with(core, |d| Ok(d.paused_until(self.ino))) {
            Ok(Some(until)) if until > core.now() => core.sleep_until(until).await,
            // The operation reports an error by itself.
            Ok(_) | Err(_) => {}
        }
    }

    async fn wait_for_turn(&self, core: &Rc<Core>, direction: Direction, bytes: usize) {
        let now = core.now();
        let turn = self.with(core, |d| Ok(d.throttle(self.ino, direction, bytes, now)));
        // The operation reports an error by itself.
        if let Ok(Some(until)) = turn {
            core.sleep_until(until).await;
        }
    }

    pub(crate) async fn read_at(&self, pos: u64, len: usize) -> io::Result<Rc<Vec<u8>>> {
        let core = self.core();
        self.hang_if_stalled(&core).await;
        self.wait_for_turn(&core, Direction::Read, len).await;
        core.disk_delay(core.cfg.read).await;
        if !self.o.read {
            return Err(errno(libc::EBADF));
        }
        let random = core.chance_ppm(core.cfg.read_error_ppm);
        self.with(&core, |d| match d.fault(FaultOp::Read, self.ino) {
            Some(e) => Err(e),
            None if random || d.has_bad_sector(self.ino, pos, len) => Err(errno(libc::EIO)),
            None => Ok(Rc::new(d.read(self.ino, pos, len))),
        })
    }

    pub(crate) async fn write_at(&self, buf: Rc<DirectBuf>, pos: u64) -> io::Result<()> {
        let core = self.core();
        if !self.o.write {
            return Err(errno(libc::EBADF));
        }
        let ticket = self.with(&core, |d| {
            if d.is_read_only {
                Err(errno(libc::EROFS))
            } else {
                Ok(d.begin_write(self.ino, pos, &buf))
            }
        })?;
        let mut under_way = InFlightWrite {
            file: self,
            core: core.clone(),
            ticket: Some(ticket),
        };
        self.hang_if_stalled(&core).await;
        self.wait_for_turn(&core, Direction::Write, buf.len()).await;
        core.disk_delay(core.cfg.write).await;
        let mut random = core.chance_ppm(core.cfg.write_error_ppm);
        // An O_DSYNC write includes a flush, with its delay and its faults.
        if self.o.direct_sync {
            core.disk_delay(core.cfg.sync).await;
            random |= core.chance_ppm(core.cfg.sync_error_ppm);
        }
        self.with(&core, |d| {
            let mut error = d.fault(FaultOp::Write, self.ino);
            if error.is_none() && self.o.direct_sync {
                error = d.fault(FaultOp::Sync, self.ino);
            }
            let error = error.or_else(|| random.then(|| errno(libc::EIO)));
            under_way.ticket = None;
            core.note(pos ^ ticket.rotate_left(32));
            match error {
                None => d.end_write(self.ino, ticket, self.o.direct_sync),
                Some(e) => {
                    d.abort_write(&core, self.ino, ticket);
                    Err(e)
                }
            }
        })
    }

    pub(crate) async fn sync(&self) -> io::Result<()> {
        let core = self.core();
        let point = self.with(&core, |d| Ok(d.sync_point()))?;
        self.wait_if_paused(&core).await;
        core.disk_delay(core.cfg.sync).await;
        let random = core.chance_ppm(core.cfg.sync_error_ppm);
        self.with(&core, |d| {
            let error = match d.fault(FaultOp::Sync, self.ino) {
                Some(e) => Some(e),
                None if random => Some(errno(libc::EIO)),
                None => None,
            };
            core.note(point ^ 0x5f5f);
            match error {
                None => {
                    d.flushes += 1;
                    d.sync(self.ino, point);
                    d.sync_overwrites(self.ino, point);
                    Ok(())
                }
                Some(e) => {
                    d.sync_failed(&core, self.ino, point);
                    Err(e)
                }
            }
        })
    }

    pub(crate) async fn allocate(&self, len: u64) -> io::Result<()> {
        let core = self.core();
        core.disk_delay(core.cfg.metadata).await;
        if len == 0 {
            return Err(errno(libc::EINVAL));
        }
        self.with(&core, |d| {
            if !d.has_fallocate {
                return Err(errno(libc::EOPNOTSUPP));
            }
            if len > d.len(self.ino) {
                d.set_len(self.ino, len)?;
            }
            Ok(())
        })
    }

    pub(crate) async fn reserve(&self, len: u64) -> io::Result<()> {
        let core = self.core();
        core.disk_delay(core.cfg.metadata).await;
        self.with(&core, |d| {
            if d.has_fallocate {
                d.reserve(self.ino, len)
            } else {
                Err(errno(libc::EOPNOTSUPP))
            }
        })
    }

    pub(crate) async fn truncate(&self, len: u64) -> io::Result<()> {
        let core = self.core();
        core.disk_delay(core.cfg.metadata).await;
        self.with(&core, |d| d.set_len(self.ino, len))
    }

    pub(crate) async fn write_synced(&self, buf: Rc<DirectBuf>, pos: u64) -> io::Result<()> {
        self.write_at(buf, pos).await?;
        self.sync().await
    }

    pub(crate) async fn overwritable(&self) -> io::Result<Overwritable> {
        let core = self.core();
        core.disk_delay(core.cfg.metadata).await;
        self.with(&core, |d| {
            Ok(d.overwritable(self.ino, core.cfg.shares_flush))
        })
    }

    pub(crate) fn device(&self) -> u64 {
        self.device
    }

    pub(crate) fn size(&self) -> io::Result<u64> {
        self.with(&self.core(), |d| Ok(d.len(self.ino)))
    }

    pub(crate) fn try_lock(&self) -> io::Result<bool> {
        self.with(&self.core(), |d| Ok(d.try_lock(self.ino, self.handle)))
    }

    pub(crate) fn try_lock_shared(&self) -> io::Result<bool> {
        self.with(&self.core(), |d| {
            Ok(d.try_lock_shared(self.ino, self.handle))
        })
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        // Without a current simulation, everything is about to be dropped and no one reads the handle count again.
        let Some(core) = current() else { return };
        core.with_disk(self.node, |d| {
            if d.incarnation == self.life {
                d.closed(self.ino, self.handle);
            }
        });
    }
}

/// A write between submission and completion.
struct InFlightWrite<'a> {
    file: &'a SimFile,
    core: Rc<Core>,
    ticket: Option<u64>,
}

impl Drop for InFlightWrite<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket.take() else {
            return;
        };
        self.core.with_disk(self.file.node, |d| {
            if d.incarnation == self.file.life {
                d.abort_write(&self.core, self.file.ino, ticket);
            }
        });
    }
}
