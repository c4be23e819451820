//! Writes, replaces and removes the files of aborted transactions. Each step holds the log's `files_lock`.

use super::{ABORTED_DIR, Aborted, AbortedFile, FILES_MAX};
use crate::log::corruption::is_corrupt_or_unreadable;
use crate::log::transactions::TxnSpan;
use crate::log::writeback::is_skipped;
use millrace_base::capacity::Capacity;
use millrace_rt as rt;
use millrace_types::Offset;
use std::collections::BTreeSet;
use std::io;

/// A share of a file's transactions stays in memory, so that consumers near the log end read no file.
const KEPT_DIVISOR: usize = 4;

/// A step in the upkeep of a log's files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AbortedWork {
    /// Unlists the files below the log start offset.
    Expire,
    /// Moves the oldest transactions from memory to a new file.
    Spill,
    /// Replaces a file after compaction has removed some of its transactions.
    Rewrite(AbortedFile),
    /// Removes the files that are not listed.
    Sweep,
    /// Replaces a corrupt file. This reads all records in its range.
    Rebuild(AbortedFile),
}

impl Aborted<'_> {
    /// The next step other than a rebuild.
    pub fn due_work(self) -> Option<AbortedWork> {
        let state = &mut *self.log.state.borrow_mut();
        let (per_file, transactions) = (Capacity::AbortedPerFile.get(), &mut state.transactions);
        let committed = transactions.aborted_below(state.high_watermark);
        let spilled = transactions.spilled();
        let files = spilled.files.all();
        let outdated = spilled.files.first_outdated();
        let work = if files
            .first()
            .is_some_and(|f| f.last_marker < state.log_start)
        {
            AbortedWork::Expire
        } else if committed >= per_file + per_file / KEPT_DIVISOR && files.len() < FILES_MAX {
            AbortedWork::Spill
        } else if let Some(file) = outdated.filter(|file| !spilled.lost.contains(file)) {
            AbortedWork::Rewrite(file)
        } else if spilled.files.has_leftovers && spilled.is_checkpointed {
            AbortedWork::Sweep
        } else {
            return None;
        };
        Some(work)
    }

    pub fn due_rebuild(self) -> Option<AbortedWork> {
        let mut state = self.log.state.borrow_mut();
        let spilled = state.transactions.spilled();
        spilled.lost.retain(|file| spilled.files.contains(*file));
        let mut lost = spilled.lost.iter().copied();
        let next = lost.clone().find(|file| Some(*file) > spilled.last_failed);
        next.or_else(|| lost.next()).map(AbortedWork::Rebuild)
    }

    /// Schedules the rebuild of the listed files that do not exist.
    pub async fn find_missing_files(self) -> io::Result<()> {
        if self
            .log
            .state
            .borrow()
            .transactions
            .files()
            .all()
            .is_empty()
        {
            return Ok(());
        }
        let stored = self.stored_names().await?;
        let mut state = self.log.state.borrow_mut();
        let spilled = state.transactions.spilled();
        let files = spilled.files.all().iter();
        spilled
            .lost
            .extend(files.filter(|file| !stored.contains(&file.name())));
        Ok(())
    }

    async fn stored_names(self) -> io::Result<BTreeSet<String>> {
        let entries = rt::fs::list_if_exists(&self.log.dir.path().join(ABORTED_DIR)).await?;
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    /// Does nothing if the step is no longer due. Returns false if the log's files must not be touched. A rebuild calls `after_read` for each
    /// of its reads.
    pub async fn perform(
        self,
        work: AbortedWork,
        after_read: impl AsyncFnMut() -> io::Result<()>,
    ) -> io::Result<bool> {
        let generation = self.log.state.borrow().truncation_generation;
        let derived = match work {
            AbortedWork::Rebuild(file) => {
                let derived = self.derive(file, Offset::MAX, after_read).await;
                derived.inspect_err(|_| {
                    let mut state = self.log.state.borrow_mut();
                    state.transactions.spilled().last_failed = Some(file);
                })?
            }
            _ => Vec::new(),
        };
        let _files_guard = self.log.files_lock.acquire(1).await;
        if is_skipped(self.log) || self.log.state.borrow().truncation_generation != generation {
            return Ok(false);
        }
        let is_due = match work {
            AbortedWork::Rebuild(file) => {
                self.log.state.borrow().transactions.files().contains(file)
            }
            _ => self.due_work() == Some(work),
        };
        if !is_due {
            return Ok(true);
        }
        match work {
            AbortedWork::Expire => {
                let state = &mut *self.log.state.borrow_mut();
                let files = state.transactions.spilled().change();
                files.retain(|file| file.last_marker >= state.log_start);
            }
            AbortedWork::Spill => self.spill().await?,
            AbortedWork::Rewrite(file) => match self.load(file).await {
                Ok(spans) => {
                    let spans = spans.expect("the files do not change under the lock");
                    self.replace(file, &spans).await?;
                }
                // The rebuild omits the removed transactions too.
                Err(error) if is_corrupt_or_unreadable(&error) => {}
                Err(error) => return Err(error),
            },
            AbortedWork::Sweep => self.sweep().await?,
            AbortedWork::Rebuild(file) => {
                let spans = {
                    let state = self.log.state.borrow();
                    state.transactions.files().without_removed(derived)
                };
                self.replace(file, &spans).await?;
                tracing::info!(file = %file.path(&self.log.dir.path()).display(), "rebuilt a file of aborted transactions");
            }
        }
        Ok(true)
    }

    async fn write(self, spans: &[TxnSpan]) -> io::Result<Option<AbortedFile>> {
        self.log.claim_directory().await?;
        AbortedFile::write(&self.log.dir.path(), spans).await
    }

    async fn spill(self) -> io::Result<()> {
        let spans = {
            let state = self.log.state.borrow();
            state
                .transactions
                .oldest_aborted(Capacity::AbortedPerFile.get())
        };
        let file = self.write(&spans).await?.expect("a spill has transactions");
        let transactions = &mut self.log.state.borrow_mut().transactions;
        transactions.drop_aborted_through(file.last_marker);
        transactions.spilled().change().push(file);
        Ok(())
    }

    async fn replace(self, old: AbortedFile, spans: &[TxnSpan]) -> io::Result<()> {
        let new = self.write(spans).await?;
        let mut state = self.log.state.borrow_mut();
        let spilled = state.transactions.spilled();
        spilled.change().replace(old, new);
        spilled.lost.remove(&old);
        Ok(())
    }

    async fn sweep(self) -> io::Result<()> {
        let dir = self.log.dir.path().join(ABORTED_DIR);
        let listed: BTreeSet<String> = self.log.state.borrow().transactions.files().names();
        let mut has_removed = false;
        for name in self.stored_names().await?.difference(&listed) {
            rt::fs::remove_file(&dir.join(name)).await?;
            has_removed = true;
        }
        if has_removed {
            rt::fs::sync_dir(&dir).await?;
        }
        let mut state = self.log.state.borrow_mut();
        state.transactions.spilled().files.has_leftovers = false;
        Ok(())
    }
}
