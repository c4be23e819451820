//! Finds the records of a durability run in the bytes of a disk, without the engine's indexes, checkpoints or block checksums.
//!
//! Every record is a batch of its own, and its value begins and ends with a label: a marker, the topic and the record's ID.

use millrace_records::BatchHeader;
use millrace_rt::sim::SimDisk;
use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};

/// Unique within a topic.
pub type RecordId = u64;

const MARKER: &[u8] = b"\xf7record:";
/// How far a value is from the start of its batch: the batch header, the key, and some varints.
const VALUE_POSITIONS: RangeInclusive<usize> = 61..=96;

pub fn value(topic: &str, id: RecordId, padding_bytes: usize) -> Vec<u8> {
    let label = [MARKER, topic.as_bytes(), &id.to_be_bytes()].concat();
    [&label[..], &vec![1; padding_bytes], &label].concat()
}

/// The position and record of each label.
pub fn labels(topic: &str, bytes: &[u8]) -> Vec<(usize, RecordId)> {
    let prefix = [&MARKER[1..], topic.as_bytes()].concat();
    let (mut rest, mut found) = (bytes, Vec::new());
    while rest.skip_until(MARKER[0]).expect("reading from memory") > 0 {
        if let Some(id) = rest.strip_prefix(&prefix[..]).and_then(<[u8]>::first_chunk) {
            found.push((bytes.len() - rest.len() - 1, u64::from_be_bytes(*id)));
        }
    }
    found
}

/// The batch whose value begins at `position`, if its checksum matches.
fn intact_batch(bytes: &[u8], position: usize) -> Option<Range<usize>> {
    VALUE_POSITIONS.into_iter().find_map(|distance| {
        let start = position.checked_sub(distance)?;
        let header = BatchHeader::parse(&bytes[start..]).ok()?;
        let range = start..start + header.size;
        (range.contains(&position) && header.crc_matches(bytes.get(range.clone())?))
            .then_some(range)
    })
}

/// The records of one topic on one disk. Deleted directories and the segment pool do not count.
#[derive(Default)]
pub struct Copies {
    /// Intact in a segment, with the file and the bytes of the batch.
    pub in_segments: BTreeMap<RecordId, (PathBuf, Range<usize>)>,
    /// Intact below `set-aside/`.
    pub set_aside: BTreeSet<RecordId>,
    /// Labelled in a journal file, which also keeps the bytes of records that were discarded long ago.
    pub in_journals: BTreeSet<RecordId>,
    /// Labelled in any of these files, intact or not.
    pub traces: BTreeSet<RecordId>,
}

impl Copies {
    pub fn scan(disk: &SimDisk, topic: &str) -> Copies {
        let mut copies = Copies::default();
        let partition_dir = Path::new("/data/topics").join(format!("{topic}-0"));
        for path in disk.files() {
            let has_extension = |wanted: &str| path.extension().is_some_and(|e| e == wanted);
            let is_segment = has_extension("log") && path.starts_with(&partition_dir);
            let is_set_aside = has_extension("log") && path.starts_with("/data/set-aside");
            let is_journal = has_extension("journal");
            if !(is_segment || is_set_aside || is_journal) {
                continue;
            }
            let bytes = disk.read_raw(&path).expect("a listed file");
            for (position, id) in labels(topic, &bytes) {
                copies.traces.insert(id);
                if is_journal {
                    copies.in_journals.insert(id);
                } else if let Some(batch) = intact_batch(&bytes, position) {
                    if is_segment {
                        copies.in_segments.insert(id, (path.clone(), batch));
                    } else {
                        copies.set_aside.insert(id);
                    }
                }
            }
        }
        copies
    }

    /// Whether the record is intact in a file that `millrace log dump` reads.
    pub fn has_intact(&self, id: RecordId) -> bool {
        self.in_segments.contains_key(&id) || self.set_aside.contains(&id)
    }
}
