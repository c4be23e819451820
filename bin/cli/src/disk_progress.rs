//! Status lines for commands that work through segment files, measured by the disk I/O of this process.

use millrace_perf::progress::{Progress, Sample};
use millrace_system::process::DiskIo;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

/// Less than this is bookkeeping, not the copying of segments.
const COPY_BYTES_MIN: u64 = 1 << 20;

/// For a command that reads every segment of some data directories once.
pub fn checking(data_dirs: &[PathBuf]) -> Progress {
    let topics = data_dirs.iter().map(|dir| dir.join("topics"));
    start(topics.collect(), |done, total| {
        Sample::of_bytes("checking", done.read_bytes, total)
    })
}

/// For a command that reads the segments in `log_dirs`, and then copies them.
pub fn checking_and_copying(log_dirs: &[PathBuf]) -> Progress {
    start(log_dirs.to_vec(), |done, total| {
        if done.written_bytes < COPY_BYTES_MIN {
            Sample::of_bytes("checking", done.read_bytes, total)
        } else {
            Sample::of_bytes("copying", done.written_bytes, total)
        }
    })
}

fn start(log_dirs: Vec<PathBuf>, sample: fn(DiskIo, Option<u64>) -> Sample) -> Progress {
    let Some(before) = DiskIo::now() else {
        return Progress::timed("working", None);
    };
    let mut total = None;
    Progress::start(move || {
        // The command itself reports unreadable directories. Here they only leave the share unknown.
        let total = *total.get_or_insert_with(|| segment_bytes(&log_dirs).ok());
        sample(DiskIo::now().unwrap_or(before).since(before), total)
    })
}

/// The size of the segments in all partition directories of `log_dirs`, with one replica of each partition.
fn segment_bytes(log_dirs: &[PathBuf]) -> io::Result<u64> {
    let (mut bytes, mut seen) = (0, BTreeSet::new());
    for log_dir in log_dirs {
        for partition in std::fs::read_dir(log_dir)? {
            let partition = partition?.path();
            if !partition.is_dir() || !seen.insert(partition.file_name().map(ToOwned::to_owned)) {
                continue;
            }
            for file in std::fs::read_dir(partition)? {
                let path = file?.path();
                if path.extension().is_some_and(|extension| extension == "log") {
                    bytes += path.metadata()?.len();
                }
            }
        }
    }
    Ok(bytes)
}
