//! A file of aborted transactions, and its entry in a checkpoint.
//!
//! After the magic number, each transaction is four zigzag varints: the marker's offset and the producer ID as deltas to the preceding
//! ones, the distance from the first offset to the marker, and the epoch. The entry has the checksum.

use crate::log::corruption::invalid_data;
use crate::log::index::segment_stem;
use crate::log::transactions::TxnSpan;
use bytes::BufMut;
use millrace_base::unreadable::read_file;
use millrace_records::build::zigzag;
use millrace_records::framing;
use millrace_rt as rt;
use millrace_types::state_reader::StateReader;
use millrace_types::{Offset, ProducerEpoch};
use std::io;
use std::path::{Path, PathBuf};

/// The directory of the files, below a partition's directory.
pub const ABORTED_DIR: &str = "aborted";
const MAGIC: &[u8; 4] = b"MLA1";
const BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct AbortedFile {
    /// The file has every aborted transaction whose marker is between these two, inclusive.
    pub first_marker: Offset,
    pub last_marker: Offset,
    /// The lowest first offset of these transactions.
    pub first: Offset,
    pub count: u32,
    crc: u32,
}

impl AbortedFile {
    /// Durably writes `spans` to a file in the directory of a partition. Writes nothing if there are none.
    pub(super) async fn write(dir: &Path, spans: &[TxnSpan]) -> io::Result<Option<AbortedFile>> {
        let Some((file, bytes)) = AbortedFile::of(spans) else {
            return Ok(None);
        };
        rt::fs::create_dir_all(&dir.join(ABORTED_DIR)).await?;
        rt::fs::write_atomic_owned(&file.path(dir), bytes).await?;
        Ok(Some(file))
    }

    pub(super) fn of(spans: &[TxnSpan]) -> Option<(AbortedFile, Vec<u8>)> {
        let (mut bytes, mut marker, mut producer_id) = (MAGIC.to_vec(), 0, 0);
        for span in spans {
            zigzag(span.last.0.wrapping_sub(marker), &mut bytes);
            zigzag(span.producer_id.wrapping_sub(producer_id), &mut bytes);
            zigzag(span.last.0.wrapping_sub(span.first.0), &mut bytes);
            zigzag(span.epoch.0.into(), &mut bytes);
            (marker, producer_id) = (span.last.0, span.producer_id);
        }
        let file = AbortedFile {
            first_marker: spans.iter().map(|span| span.last).min()?,
            last_marker: spans.iter().map(|span| span.last).max()?,
            first: spans.iter().map(|span| span.first).min()?,
            count: spans.len() as u32,
            crc: crc32fast::hash(&bytes),
        };
        Some((file, bytes))
    }

    /// The checksum tells a file from its replacement, as a checkpoint may still list the former.
    pub fn name(self) -> String {
        format!("{}-{:08x}", segment_stem(self.first_marker), self.crc)
    }

    /// The path below the directory of a partition.
    pub fn path(self, dir: &Path) -> PathBuf {
        dir.join(ABORTED_DIR).join(self.name())
    }

    pub async fn read(self, dir: &Path) -> io::Result<Vec<TxnSpan>> {
        let path = self.path(dir);
        let bytes = match read_file(&path, BYTES_MAX).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let what = format!("{}: the file is missing", path.display());
                return Err(io::Error::new(error.kind(), what));
            }
            bytes => bytes?,
        };
        self.parse(&bytes)
            .ok_or_else(|| invalid_data(format!("{}: the file is corrupt", path.display())))
    }

    fn parse(self, bytes: &[u8]) -> Option<Vec<TxnSpan>> {
        let is_intact = crc32fast::hash(bytes) == self.crc;
        let mut rest = bytes.strip_prefix(MAGIC).filter(|_| is_intact)?;
        let (mut spans, mut marker, mut producer_id) = (Vec::new(), 0_i64, 0_i64);
        while !rest.is_empty() {
            marker = marker.wrapping_add(framing::long(&mut rest)?);
            producer_id = producer_id.wrapping_add(framing::long(&mut rest)?);
            spans.push(TxnSpan {
                producer_id,
                first: Offset(marker.wrapping_sub(framing::long(&mut rest)?)),
                last: Offset(marker),
                epoch: ProducerEpoch(framing::long(&mut rest)?.try_into().ok()?),
            });
        }
        (spans.len() == self.count as usize).then_some(spans)
    }

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.put_i64_le(self.first_marker.0);
        out.put_i64_le(self.last_marker.0);
        out.put_i64_le(self.first.0);
        out.put_u32_le(self.count);
        out.put_u32_le(self.crc);
    }

    pub(super) fn decode(reader: &mut StateReader<'_>) -> Result<AbortedFile, &'static str> {
        let file = AbortedFile {
            first_marker: reader.offset()?,
            last_marker: reader.offset()?,
            first: reader.offset()?,
            count: reader.u32()?,
            crc: reader.u32()?,
        };
        let offsets = [
            Offset::ZERO,
            file.first,
            file.first_marker,
            file.last_marker,
        ];
        let is_valid = offsets.is_sorted() && file.last_marker < Offset::MAX;
        is_valid
            .then_some(file)
            .ok_or("a file of aborted transactions has invalid offsets")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_round_trips_and_corruption_is_detected() {
        let span = |producer_id, epoch, first, last| TxnSpan {
            producer_id,
            epoch: ProducerEpoch(epoch),
            first: Offset(first),
            last: Offset(last),
        };
        let spans = [
            span(i64::MAX, 0, 7, 8),
            span(0, i16::MAX, 2, 1 << 50),
            span(5, 1, 9, (1 << 50) + 1),
        ];
        let (file, bytes) = AbortedFile::of(&spans).unwrap();
        assert_eq!((file.first, file.first_marker), (Offset(2), Offset(8)));
        assert_eq!(file.parse(&bytes), Some(spans.to_vec()));
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 0x10;
            assert_eq!(file.parse(&bad), None, "byte {at}");
            assert_eq!(file.parse(&bytes[..at]), None, "truncated at {at}");
        }
    }
}
