//! Direct-I/O files on either runtime. Reads and writes are block-aligned, and a short write is an error.

use std::io;
use std::ops::Deref;
use std::path::Path;
use std::rc::Rc;

use super::dispatch::{delegate, sim_or_real};
use super::real::file::{Bytes, RealFile};
#[cfg(feature = "sim")]
use super::sim::SimFile;

pub use super::real::buf::DirectBuf;

/// Unit of direct I/O, in bytes.
pub const BLOCK: usize = 4096;

/// How to open a file. Creating one does not make its directory entry durable: see `fs::sync_dir`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpenOptions {
    /// May be read.
    pub read: bool,
    /// May be written.
    pub write: bool,
    /// Create it if it is missing (needs `write`).
    pub create: bool,
    /// Create it; an existing file is an error (needs `write`).
    pub create_new: bool,
    /// O_DSYNC: a completed write is durable. Other writes to the file are not flushed with it.
    pub direct_sync: bool,
}

impl OpenOptions {
    /// Allows nothing yet.
    pub fn new() -> Self {
        Self::default()
    }
    /// Allows reading.
    pub fn read(mut self, on: bool) -> Self {
        self.read = on;
        self
    }
    /// Allows writing.
    pub fn write(mut self, on: bool) -> Self {
        self.write = on;
        self
    }
    /// Creates a missing file.
    pub fn create(mut self, on: bool) -> Self {
        self.create = on;
        self
    }
    /// Creates the file, which must not exist.
    pub fn create_new(mut self, on: bool) -> Self {
        self.create_new = on;
        self
    }
    /// Makes each completed write durable.
    pub fn direct_sync(mut self, on: bool) -> Self {
        self.direct_sync = on;
        self
    }
}

/// The part of a file that can be overwritten in place: see [`File::overwritable`].
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
pub struct Overwritable {
    /// The length of the prefix that consists of written blocks, without holes or unwritten extents. A multiple of
    /// [`BLOCK`]; 0 if the file system does not tell.
    pub bytes: u64,
    /// Whether a completed write inside that prefix is made durable by a later [`File::sync`] of any file on the same
    /// device. A write with [`OpenOptions::direct_sync`] is no such flush: it may cover its own blocks only.
    pub shares_flush: bool,
}

/// The result of a read. Clones share the memory.
#[derive(Debug, Clone)]
pub struct ReadBuf(ReadKind);

#[derive(Debug, Clone)]
enum ReadKind {
    Real(Bytes),
    #[cfg(feature = "sim")]
    Sim(Rc<Vec<u8>>),
}

impl Deref for ReadBuf {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        match &self.0 {
            ReadKind::Real(b) => b,
            #[cfg(feature = "sim")]
            ReadKind::Sim(b) => b,
        }
    }
}

impl AsRef<[u8]> for ReadBuf {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

/// An open file. Clones share the descriptor, which closes when the last one is dropped or closed.
#[derive(Debug, Clone)]
pub struct File(Kind);

#[derive(Debug, Clone)]
enum Kind {
    Real(Rc<RealFile>),
    #[cfg(feature = "sim")]
    Sim(Rc<SimFile>),
}

impl File {
    /// Opens `path` for direct I/O, or for buffered I/O if the file system lacks that.
    ///
    /// # Errors
    /// As open(2). If two callers use `create_new`, one gets `AlreadyExists`.
    pub async fn open(path: &Path, o: OpenOptions) -> io::Result<File> {
        Ok(File(sim_or_real!(
            |core| Kind::Sim(Rc::new(SimFile::open(core, path, o).await?)),
            Kind::Real(Rc::new(RealFile::open(path, o).await?))
        )))
    }

    /// Reads up to `len` bytes at `pos`, both multiples of [`BLOCK`]. Returns fewer only at the end of the file.
    pub async fn read_at(&self, pos: u64, len: usize) -> io::Result<ReadBuf> {
        assert!(pos.is_multiple_of(BLOCK as u64), "unaligned position {pos}");
        assert!(
            len > 0 && len.is_multiple_of(BLOCK),
            "unaligned length {len}"
        );
        Ok(ReadBuf(match &self.0 {
            Kind::Real(f) => ReadKind::Real(f.read_at(pos, len).await?),
            #[cfg(feature = "sim")]
            Kind::Sim(f) => ReadKind::Sim(f.read_at(pos, len).await?),
        }))
    }

    /// Writes the whole buffer at `pos`, both multiples of [`BLOCK`]. Durable only after [`sync`](Self::sync). If the
    /// future is dropped before it completes, the write may still happen, in whole, in part or not at all.
    ///
    /// # Errors
    /// `WriteZero` if only a part was written. The content on disk is then unspecified, as after any error.
    pub async fn write_at(&self, buf: Rc<DirectBuf>, pos: u64) -> io::Result<()> {
        assert_aligned(&buf, pos);
        delegate!(&self.0, Kind, |f| f.write_at(buf, pos).await)
    }

    /// Combines [`write_at`](Self::write_at) and [`sync`](Self::sync), and takes less time than both in sequence.
    /// Occupies one of the shard's few threads for this disk, so use it for small writes only.
    ///
    /// # Errors
    /// Those of both.
    pub async fn write_synced(&self, buf: Rc<DirectBuf>, pos: u64) -> io::Result<()> {
        assert_aligned(&buf, pos);
        delegate!(&self.0, Kind, |f| f.write_synced(buf, pos).await)
    }

    /// fdatasync: makes everything durable that was written before this call. After an error no unsynced data can be
    /// trusted, not even if a later sync succeeds.
    pub async fn sync(&self) -> io::Result<()> {
        delegate!(&self.0, Kind, |f| f.sync().await)
    }

    /// Reserves space for `len` bytes (at least one) from the start, and makes the file at least that long. New bytes
    /// read as zeros.
    ///
    /// # Errors
    /// `StorageFull` if there is no room; EOPNOTSUPP on file systems without fallocate.
    pub async fn allocate(&self, len: u64) -> io::Result<()> {
        delegate!(&self.0, Kind, |f| f.allocate(len).await)
    }

    /// Reserves disk space for the first `len` bytes (at least one) without changing the length. Writes within them do
    /// not fail for a full disk.
    ///
    /// # Errors
    /// `StorageFull` if there is no room; `Unsupported` by some file systems.
    pub async fn reserve(&self, len: u64) -> io::Result<()> {
        delegate!(&self.0, Kind, |f| f.reserve(len).await)
    }

    /// Sets the length, shorter or longer; new bytes read as zeros. Durable after [`sync`](Self::sync).
    pub async fn truncate(&self, len: u64) -> io::Result<()> {
        delegate!(&self.0, Kind, |f| f.truncate(len).await)
    }

    /// Length in bytes.
    pub async fn size(&self) -> io::Result<u64> {
        delegate!(&self.0, Kind, |f| f.size())
    }

    /// The prefix of the file whose blocks can be overwritten without a change of metadata. The result holds until the
    /// file is truncated. May flush the file.
    pub async fn overwritable(&self) -> io::Result<Overwritable> {
        delegate!(&self.0, Kind, |f| f.overwritable().await)
    }

    /// The device of the file: files on one file system share the number.
    pub fn device(&self) -> u64 {
        delegate!(&self.0, Kind, |f| f.device())
    }

    /// Locks the file exclusively through this descriptor, until it closes. Returns false if another descriptor (of any
    /// process) holds the lock.
    pub async fn try_lock(&self) -> io::Result<bool> {
        delegate!(&self.0, Kind, |f| f.try_lock())
    }

    /// Takes a shared lock instead. Returns false if another descriptor holds the exclusive lock.
    pub async fn try_lock_shared(&self) -> io::Result<bool> {
        delegate!(&self.0, Kind, |f| f.try_lock_shared())
    }

    /// Extends the exclusive lock of this descriptor to `other`, a descriptor of the same file. The file then stays locked until both
    /// are closed.
    pub fn extend_lock_to(&self, other: &File) -> io::Result<()> {
        match (&self.0, &other.0) {
            (Kind::Real(holder), Kind::Real(other)) => holder.extend_lock_to(other),
            // A simulated crash ends all I/O and closes all descriptors at once.
            #[cfg(feature = "sim")]
            (Kind::Sim(_), _) | (_, Kind::Sim(_)) => Ok(()),
        }
    }

    /// Closes the descriptor if this is the last clone, and returns the kernel's result.
    pub async fn close(self) -> io::Result<()> {
        match self.0 {
            Kind::Real(f) => match Rc::try_unwrap(f) {
                Ok(f) => f.close().await,
                Err(_shared) => Ok(()),
            },
            #[cfg(feature = "sim")]
            Kind::Sim(f) => {
                drop(f);
                Ok(())
            }
        }
    }
}

fn assert_aligned(buf: &DirectBuf, pos: u64) {
    assert!(pos.is_multiple_of(BLOCK as u64), "unaligned position {pos}");
    let len = buf.len();
    assert!(len.is_multiple_of(BLOCK), "unaligned length {len}");
}
