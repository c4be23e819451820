//! The *progress file* of a journal: a second record of how far the journal is durable.
//!
//! Commit headers record that too, but they vanish with their file, and a file of zeros looks unused. No acknowledgement waits for the
//! progress file. It is written after the commit that it names, so it is a lower bound, and recovery can do without it. Older releases
//! ignore it.

use super::Journal;
use super::entry::{JournalId, body_crc};
use millrace_base::unreadable::read_file;
use millrace_rt::{self as rt, DirectBuf, File, OpenOptions};
use millrace_types::JournalSequence;
use millrace_types::state_reader::StateReader;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

const FILE_NAME: &str = "progress";
const MAGIC: u32 = 0x3150_4c4d; // "MLP1"
/// With its checksum, the record is within one sector, so a power cut does not tear it.
const RECORD_BYTES: usize = 20;
/// The longest delay of an update. The first commit of each journal file is recorded at once.
const UPDATE_DELAY: Duration = Duration::from_secs(1);

/// The last durable commit that has entries. The loss of a later, empty one harms nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Progress {
    pub sequence: JournalSequence,
    /// The number of the journal file that has the commit.
    pub file: u64,
}

impl Progress {
    /// `None` if the file is missing or corrupt, as after a crash during its creation.
    pub async fn read(dir: &Path, id: JournalId) -> io::Result<Option<Progress>> {
        use io::ErrorKind::{FileTooLarge, NotFound};
        match read_file(&dir.join(FILE_NAME), rt::BLOCK as u64).await {
            Err(error) if matches!(error.kind(), NotFound | FileTooLarge) => Ok(None),
            bytes => Ok(Progress::decode(id, &bytes?)),
        }
    }

    fn encode(self, id: JournalId) -> DirectBuf {
        let mut block = DirectBuf::zeroed(rt::BLOCK);
        block[..4].copy_from_slice(&MAGIC.to_le_bytes());
        block[4..12].copy_from_slice(&self.sequence.0.to_le_bytes());
        block[12..RECORD_BYTES].copy_from_slice(&self.file.to_le_bytes());
        let crc = body_crc(id, &block[..RECORD_BYTES]);
        block[RECORD_BYTES..][..4].copy_from_slice(&crc.to_le_bytes());
        block
    }

    fn decode(id: JournalId, bytes: &[u8]) -> Option<Progress> {
        let mut reader = StateReader(bytes);
        let magic = reader.u32().ok()?;
        let (sequence, file) = (JournalSequence(reader.u64().ok()?), reader.u64().ok()?);
        let is_intact = reader.u32().ok()? == body_crc(id, &bytes[..RECORD_BYTES]);
        (magic == MAGIC && is_intact).then_some(Progress { sequence, file })
    }
}

impl Journal {
    /// Called for each durable commit that has entries.
    pub(super) fn advance_progress(&self, progress: Progress) {
        let previous = self.progress.replace(Some(progress));
        if previous.is_none_or(|previous| previous.file != progress.file) {
            self.file_entered.notify_all();
        }
    }

    /// Keeps the progress file recent until the journal ends. Has no timer while the journal is idle.
    pub async fn record_progress(self: Rc<Self>) {
        let (mut file, mut recorded, mut is_failing) = (None, None::<Progress>, false);
        loop {
            while self.progress.get() == recorded && !self.has_ended() {
                self.progressed.notified().await;
            }
            if is_failing || self.progress.get().map(|p| p.file) == recorded.map(|p| p.file) {
                let due = rt::aligned_deadline(UPDATE_DELAY);
                let _entered_or_due = rt::until(Some(due), self.file_entered.notified()).await;
            }
            let Some(progress) = self.progress.get().filter(|_| !self.has_ended()) else {
                return;
            };
            let written = self.write_progress(&mut file, progress).await;
            match &written {
                Ok(()) => recorded = Some(progress),
                Err(_) if is_failing => {}
                Err(error) => {
                    let path = self.ring.dir().join(FILE_NAME);
                    tracing::warn!(path = %path.display(), %error, "cannot record the journal's progress; retrying every second");
                }
            }
            is_failing = written.is_err();
        }
    }

    async fn write_progress(&self, open: &mut Option<File>, progress: Progress) -> io::Result<()> {
        let durable = self.durable_sequence();
        assert!(
            progress.sequence <= durable,
            "recording {progress:?}, durable only up to {durable}"
        );
        let file = match open {
            Some(file) => file,
            None => {
                let options = OpenOptions::new()
                    .write(true)
                    .create(true)
                    .direct_sync(true);
                let file = File::open(&self.ring.dir().join(FILE_NAME), options).await?;
                rt::fs::sync_dir(self.ring.dir()).await?;
                open.insert(file)
            }
        };
        file.write_at(Rc::new(progress.encode(self.id)), 0).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_round_trips_and_corruption_is_detected() {
        rt::sim::Sim::new(1, Default::default()).block_on(async {
            let (id, progress) = (
                JournalId(5),
                Progress {
                    sequence: JournalSequence(7),
                    file: 2,
                },
            );
            let block = progress.encode(id).to_vec();
            assert_eq!(Progress::decode(id, &block), Some(progress));
            assert_eq!(Progress::decode(JournalId(6), &block), None);
            for at in 0..RECORD_BYTES + 4 {
                let mut corrupt = block.clone();
                corrupt[at] ^= 1;
                assert_eq!(Progress::decode(id, &corrupt), None, "byte {at}");
                assert_eq!(
                    Progress::decode(id, &block[..at]),
                    None,
                    "truncated at {at}"
                );
            }
        });
    }
}
