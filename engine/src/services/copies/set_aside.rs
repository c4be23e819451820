//! Saves the batches that a replica discards and its leader lacks, as Kafka segment files below `set-aside/`.

use crate::replica::Replica;
use crate::shard::Shard;
use millrace_rt::fs::list_if_exists;
use millrace_rt::{self as rt, Mono, Semaphore};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::log::directory::SET_ASIDE_DIR;
use millrace_storage::log::index::segment_stem;
use millrace_storage::log::intact::IntactBatch;
use millrace_types::limits::BLOCK_BYTES;
use millrace_types::{LeaderEpoch, Offset};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Keeps a directory's name within 255 bytes.
const TOPIC_CHARS_MAX: usize = 160;
/// How long a count of the bytes in an area is used. Operators remove files at any time.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(10);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(300);
const UNCOMMITTED_RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// A directory below `set-aside/`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Area {
    /// Records that may have been committed. Only an operator deletes them.
    Discarded,
    /// Records that were not committed, unless the leader has lost data unnoticed. They expire.
    Uncommitted,
}

impl Area {
    fn path(self, shard: &Shard, dir: DataDirIndex) -> PathBuf {
        shard
            .config
            .data_dirs
            .path(dir)
            .join(SET_ASIDE_DIR)
            .join(match self {
                Area::Discarded => "discarded",
                Area::Uncommitted => "uncommitted",
            })
    }

    /// A file is buffered in memory, and many uncommitted tails are copied at once.
    fn file_bytes(self) -> usize {
        match self {
            Area::Discarded => 4 << 20,
            Area::Uncommitted => 512 << 10,
        }
    }

    fn disk_percent_max(self) -> u64 {
        match self {
            Area::Discarded => 10,
            Area::Uncommitted => 1,
        }
    }
}

#[derive(Default)]
pub struct SetAsideState {
    counted_at: RefCell<BTreeMap<(DataDirIndex, Area), Mono>>,
    /// Concurrent copies share one count.
    count_locks: RefCell<BTreeMap<DataDirIndex, Semaphore>>,
}

/// Includes a block for the file's directory, so that small files are bounded too.
fn disk_bytes(file_bytes: u64) -> u64 {
    file_bytes.next_multiple_of(BLOCK_BYTES as u64) + BLOCK_BYTES as u64
}

/// The batches of one discard.
pub(super) struct SetAside<'a> {
    shard: &'a Rc<Shard>,
    area: Area,
    data_dir: DataDirIndex,
    pub path: PathBuf,
    pub records: u64,
    /// The next file, and its base offset.
    buffer: Option<(Offset, Vec<u8>)>,
    /// The files that an earlier attempt had not written.
    created: Vec<PathBuf>,
}

impl<'a> SetAside<'a> {
    /// A repeated attempt gets the same directory. Its name ends with the partition, which `millrace log dump` takes from there.
    pub fn new(shard: &'a Rc<Shard>, replica: &Replica, area: Area) -> SetAside<'a> {
        let (log, id, data_dir) = (
            replica.log.summary(),
            replica.id,
            replica.log.dir.data_dir(),
        );
        let name = format!(
            "{:.TOPIC_CHARS_MAX$}.{}.{}_{}_{}-{}",
            replica.assignment.topic().name,
            id.topic,
            log.log_end,
            log.last_epoch.unwrap_or(LeaderEpoch::NONE),
            log.truncation_generation,
            id.index
        );
        let path = area.path(shard, data_dir).join(name);
        SetAside {
            shard,
            area,
            data_dir,
            path,
            records: 0,
            buffer: None,
            created: Vec::new(),
        }
    }

    pub async fn push(&mut self, batch: &IntactBatch) -> io::Result<()> {
        self.records += u64::from(batch.header.record_count.unsigned_abs());
        let (_, buffer) = self
            .buffer
            .get_or_insert((batch.header.base_offset, Vec::new()));
        buffer.extend_from_slice(&batch.bytes);
        if buffer.len() >= self.area.file_bytes() {
            self.flush().await?;
        }
        Ok(())
    }

    /// Makes all batches durable.
    pub async fn flush(&mut self) -> io::Result<()> {
        let Some((base, content)) = self.buffer.take() else {
            return Ok(());
        };
        let file = self.path.join(segment_stem(base)).with_extension("log");
        if !rt::fs::exists(&file).await? {
            self.reserve(disk_bytes(content.len() as u64)).await?;
            self.created.push(file.clone());
        }
        rt::fs::create_dir_all(&self.path).await?;
        rt::fs::write_atomic_owned(&file, content).await
    }

    async fn reserve(&self, bytes: u64) -> io::Result<()> {
        let (dirs, root) = (
            &self.shard.config.data_dirs,
            self.area.path(self.shard, self.data_dir),
        );
        let used = &dirs.set_aside_bytes(self.data_dir)[self.area as usize];
        let SetAsideState {
            counted_at,
            count_locks,
        } = self.shard.states.get();
        let key = (self.data_dir, self.area);
        let lock = count_locks
            .borrow_mut()
            .entry(self.data_dir)
            .or_insert_with(|| Semaphore::new(1))
            .acquire(1);
        let lock = lock.await;
        if counted_at
            .borrow()
            .get(&key)
            .is_none_or(|at| rt::now() - *at >= RECOUNT_INTERVAL)
        {
            // Under the lock, so that no copy relies on a directory that another has yet to make durable.
            rt::fs::create_dir_all(&root).await?;
            let mut total = 0;
            let entries = list_if_exists(&root).await?;
            for entry in entries.iter().filter(|entry| entry.is_dir) {
                total += list_if_exists(&root.join(&entry.name))
                    .await?
                    .iter()
                    .map(|file| disk_bytes(file.len))
                    .sum::<u64>();
            }
            used.store(total, Ordering::Relaxed);
            counted_at.borrow_mut().insert(key, rt::now());
        }
        drop(lock);
        let percent = self.area.disk_percent_max();
        let limit = rt::fs::space(dirs.path(self.data_dir)).await?.total / 100 * percent;
        if bytes
            > self
                .shard
                .partitions()
                .disk_space()
                .free_bytes_of(self.data_dir)
        {
            return Err(io::Error::other(format!(
                "the disk of {} is full",
                root.display()
            )));
        }
        let add = |used: u64| Some(used + bytes).filter(|total| *total <= limit);
        match used.try_update(Ordering::Relaxed, Ordering::Relaxed, add) {
            Ok(_) => Ok(()),
            Err(_) => Err(io::Error::other(format!(
                "{} may take only {percent} % of its disk",
                root.display()
            ))),
        }
    }

    /// Removes the files of an attempt that has failed, and so has left the records in the log.
    pub async fn abandon(self) {
        if self.created.is_empty() {
            return;
        }
        let remove = async {
            for file in &self.created {
                if rt::fs::exists(file).await? {
                    rt::fs::remove_file(file).await?;
                }
            }
            if list_if_exists(&self.path)
                .await?
                .iter()
                .all(|file| file.name.ends_with(".tmp"))
            {
                rt::fs::remove_dir_all(&self.path).await?;
            }
            io::Result::Ok(())
        };
        if let Err(error) = remove.await {
            tracing::warn!(dir = %self.path.display(), %error, "cannot remove an incomplete copy of discarded records");
        }
    }
}

fn online_dirs(shard: &Shard) -> impl Iterator<Item = DataDirIndex> + '_ {
    let dirs = &shard.config.data_dirs;
    dirs.indexes().filter(|dir| dirs.failure(*dir).is_none())
}

/// A sentence for each data directory with discarded records.
pub(crate) async fn set_aside_warnings(shard: &Shard) -> Vec<String> {
    let mut warnings = Vec::new();
    for dir in online_dirs(shard) {
        let root = Area::Discarded.path(shard, dir);
        let root = std::path::absolute(&root).unwrap_or(root);
        match list_if_exists(&root).await.map(|entries| entries.iter().filter(|entry| entry.is_dir).count()) {
            Ok(0) => {}
            Ok(count) => warnings.push(format!(
                "has set aside records of {count} replica(s) that their leaders lack, in {}. To get them back, run `millrace log dump \
                 --export DIR/*.log | millrace produce TOPIC --format json` for each directory there; then delete the directory",
                root.display()
            )),
            Err(error) => warnings.push(format!("cannot list {}: {error}", root.display())),
        }
    }
    warnings
}

/// Deletes uncommitted records that have expired or whose topic was deleted. Runs until the shard stops.
pub(super) async fn run_expiry(shard: Rc<Shard>) {
    loop {
        rt::sleep(EXPIRY_INTERVAL).await;
        if shard.stopping.get() {
            return;
        }
        for dir in online_dirs(&shard) {
            let root = Area::Uncommitted.path(&shard, dir);
            if let Err(error) = expire(&shard, &root).await {
                tracing::warn!(dir = %root.display(), %error, "cannot delete expired records; retrying");
            }
        }
    }
}

async fn expire(shard: &Shard, root: &Path) -> io::Result<()> {
    let entries = list_if_exists(root).await?;
    for entry in entries.iter().filter(|entry| entry.is_dir) {
        let Some(id) = entry
            .name
            .rsplit('.')
            .nth(1)
            .and_then(millrace_base::id_text::parse)
        else {
            continue;
        };
        let dir = root.join(&entry.name);
        let age_ms = match list_if_exists(&dir).await?.last() {
            Some(file) => {
                shard.peer_board().expiry_wall_ms()
                    - rt::fs::modified_ms(&dir.join(&file.name)).await?
            }
            None => 0,
        };
        let is_deleted = shard.borrow_image().topic_by_id(id).is_none();
        if is_deleted || age_ms > UNCOMMITTED_RETENTION_MS {
            rt::fs::remove_dir_all(&dir).await?;
        }
    }
    Ok(())
}
