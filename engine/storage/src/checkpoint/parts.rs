//! A checkpoint that is spread over *parts*: immutable files in the home directory of its shard.
//!
//! The checkpoint file then only lists the ranges of parts whose concatenation is the checkpoint.

use crate::log::seal::CORRUPT;
use millrace_base::unreadable::read_file;
use millrace_records::build::zigzag;
use millrace_records::framing;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The directory of the parts, below a data directory.
pub const PARTS_DIR: &str = "checkpoint-parts";

/// Names the parts of one shard.
pub struct PartPaths {
    pub dir: PathBuf,
    prefix: String,
}

impl PartPaths {
    pub fn new(home_dir: &Path, generation: u64, shard: usize) -> PartPaths {
        PartPaths {
            dir: home_dir.join(PARTS_DIR),
            prefix: format!("g{generation}-s{shard}"),
        }
    }

    pub(super) fn of(&self, part: u64) -> PathBuf {
        self.dir.join(format!("{}-{part}", self.prefix))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Part {
    pub bytes: u64,
    pub crc: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct PartRange {
    pub part: u64,
    pub position: u64,
    pub bytes: u64,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct PartList {
    /// By number.
    pub parts: BTreeMap<u64, Part>,
    ranges: Vec<PartRange>,
}

impl PartList {
    /// Appends a range, and merges it with the last one if they are adjacent.
    pub fn push(&mut self, range: PartRange) {
        match self.ranges.last_mut() {
            Some(last)
                if (last.part, last.position + last.bytes) == (range.part, range.position) =>
            {
                last.bytes += range.bytes;
            }
            Some(_) | None => self.ranges.push(range),
        }
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |values: &[u64]| values.iter().for_each(|v| zigzag(*v as i64, out));
        put(&[self.parts.len() as u64, self.ranges.len() as u64]);
        for (number, part) in &self.parts {
            put(&[*number, part.bytes, part.crc.into()]);
        }
        for range in &self.ranges {
            put(&[range.part, range.position, range.bytes]);
        }
    }

    pub fn decode(mut bytes: &[u8]) -> Option<PartList> {
        let mut take = || u64::try_from(framing::long(&mut bytes)?).ok();
        let (mut list, parts, ranges) = (PartList::default(), take()?, take()?);
        for _ in 0..parts {
            let (number, bytes, crc) = (take()?, take()?, take()?.try_into().ok()?);
            list.parts.insert(number, Part { bytes, crc });
        }
        // No two ranges overlap, so the result is no larger than the parts.
        let mut unused = list.parts.clone();
        for _ in 0..ranges {
            let (part, position, bytes) = (take()?, take()?, take()?);
            let left = &mut unused.get_mut(&part)?.bytes;
            *left = left.checked_sub(bytes)?;
            list.parts[&part].bytes.checked_sub(position + bytes)?;
            list.ranges.push(PartRange {
                part,
                position,
                bytes,
            });
        }
        bytes.is_empty().then_some(list)
    }

    /// Reads the parts, and returns the concatenation of the ranges.
    pub async fn assemble(&self, paths: &PartPaths) -> io::Result<Vec<u8>> {
        let mut contents = BTreeMap::new();
        for (number, part) in &self.parts {
            let path = paths.of(*number);
            let invalid = || io::Error::new(io::ErrorKind::InvalidData, CORRUPT);
            let content = match read_file(&path, part.bytes).await {
                Ok(content) => {
                    let found = (content.len() as u64, crc32fast::hash(&content));
                    let is_intact = found == (part.bytes, part.crc);
                    is_intact.then_some(content).ok_or_else(invalid)
                }
                Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Err(invalid()),
                Err(error) => Err(error),
            };
            let name = |e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
            contents.insert(*number, content.map_err(name)?);
        }
        let mut out = Vec::with_capacity(self.ranges.iter().map(|r| r.bytes as usize).sum());
        for range in &self.ranges {
            let from = &contents[&range.part][range.position as usize..];
            out.extend_from_slice(&from[..range.bytes as usize]);
        }
        Ok(out)
    }
}
