//! Recompresses a batch with its topic's codec (`compression.type`).
//!
//! Compression stops as soon as the output exceeds the largest batch that the topic accepts.

use super::append::check_size;
use super::decompress::DecompressedSink;
use super::validate::max_timestamp;
use bytes::Bytes;
use millrace_base::error::PartitionError;
use millrace_meta::TopicConfig;
use millrace_meta::config::CompressionType;
use millrace_records::deflate::{self, Deflate, Levels};
use millrace_records::framing::Summary;
use millrace_records::{BatchHeader, Compression, build};
use millrace_types::limits::{BATCH_HEADER_BYTES, RECOMPRESS_STEP_BYTES};
use std::io;

/// The codec that a topic stores its batches with; None if it keeps the producer's.
pub fn codec_of(config: &TopicConfig) -> Option<Compression> {
    match config.compression_type {
        CompressionType::Producer => None,
        CompressionType::Uncompressed => Some(Compression::None),
        CompressionType::Gzip => Some(Compression::Gzip),
        CompressionType::Snappy => Some(Compression::Snappy),
        CompressionType::Lz4 => Some(Compression::Lz4),
        CompressionType::Zstd => Some(Compression::Zstd),
    }
}

fn levels(config: &TopicConfig) -> Levels {
    Levels {
        gzip: config.compression_gzip_level,
        lz4: config.compression_lz4_level,
        zstd: config.compression_zstd_level,
    }
}

/// Upper bound for the size of the new batch; the old one has `bytes` and codec `from`.
pub fn output_max(config: &TopicConfig, from: Compression, bytes: usize) -> usize {
    match from {
        // Incompressible data grows by a sixth with snappy, and by less with the others.
        Compression::None => bytes + bytes / 6 + 1024,
        Compression::Gzip | Compression::Snappy | Compression::Lz4 | Compression::Zstd => {
            config.max_message_bytes as usize
        }
    }
}

/// Upper bound for the memory of the encoder, in bytes.
pub fn encoder_memory_max(config: &TopicConfig, codec: Compression) -> usize {
    deflate::memory_max(codec, levels(config))
}

pub struct Recompressor<'a> {
    deflate: Deflate,
    codec: Compression,
    config: &'a TopicConfig,
    journal_max: usize,
}

impl<'a> Recompressor<'a> {
    /// `journal_max` is the size of the largest batch that fits the journal.
    ///
    /// # Errors
    /// The codec rejects the topic's compression level.
    pub fn new(
        codec: Compression,
        config: &'a TopicConfig,
        journal_max: usize,
    ) -> Result<Recompressor<'a>, PartitionError> {
        let room = vec![0; BATCH_HEADER_BYTES];
        let deflate = Deflate::append_to(room, codec, levels(config));
        Ok(Recompressor {
            deflate: deflate.map_err(compression_error)?,
            codec,
            config,
            journal_max,
        })
    }

    /// Completes the new batch. Its header is `old` with the codec, size, CRC and largest timestamp of the new one.
    ///
    /// # Errors
    /// The batch is too large for the topic.
    pub fn finish(
        self,
        old: &BatchHeader,
        records: &Summary,
    ) -> Result<(BatchHeader, Bytes), PartitionError> {
        let mut batch = self.deflate.finish().map_err(compression_error)?;
        check_size(self.config, batch.len(), self.journal_max)?;
        let mut header = *old;
        header.drop_broker_attributes();
        header.set_codec(self.codec);
        header.max_timestamp = max_timestamp(old, records);
        build::put_header(&mut batch, &header);
        let header = BatchHeader::parse(&batch).map_err(PartitionError::from_batch)?;
        Ok((header, batch.into()))
    }
}

impl DecompressedSink for Recompressor<'_> {
    const STEP_BYTES: usize = RECOMPRESS_STEP_BYTES;

    fn write(&mut self, bytes: &[u8]) -> Result<(), PartitionError> {
        self.deflate.write(bytes).map_err(compression_error)?;
        check_size(self.config, self.deflate.written(), self.journal_max)
    }
}

fn compression_error(error: io::Error) -> PartitionError {
    PartitionError::Storage(format!("cannot compress a batch: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::decompress::{DecompressingValidator, RecordSizeLimit};
    use crate::log::validate::RecordValidator;
    use millrace_base::error::SizeLimit;
    use millrace_records::inflate::inflate;
    use std::io::Read;

    const CODECS: [Compression; 5] = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];
    const NOW: i64 = 1_700_000_000_000;

    fn recompress(
        batch: &[u8],
        codec: Compression,
        config: &TopicConfig,
    ) -> Result<(BatchHeader, Bytes), PartitionError> {
        let header = BatchHeader::parse(batch).unwrap();
        let sink = Recompressor::new(codec, config, usize::MAX)?;
        let (rules, max) = (
            RecordValidator::of(config, NOW),
            RecordSizeLimit::of(config),
        );
        let window = millrace_types::limits::WIDE_WINDOW_INFLATED_BYTES_MAX;
        let mut unpack = DecompressingValidator::new(&header, batch, rules, max, sink, window)?;
        let records = loop {
            if let Some(records) = unpack.step()? {
                break records;
            }
        };
        unpack.sink.finish(&header, &records)
    }

    fn inflated(header: &BatchHeader, batch: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        let codec = header.codec().unwrap();
        let mut records = inflate(codec, &batch[BATCH_HEADER_BYTES..]).unwrap();
        records.read_to_end(&mut body).unwrap();
        body
    }

    #[test]
    fn recompression_between_all_codecs_preserves_records() {
        let config = TopicConfig::defaults();
        let body = build::records(300, 1_000);
        let plain = build::batch(300, &body, NOW, Some((9, 2, 7)));
        let plain = build::transactional(plain);
        let old = BatchHeader::parse(&plain).unwrap();
        for from in CODECS {
            let (header, batch) = recompress(&plain, from, &config).unwrap();
            for to in CODECS {
                let (header, batch) = recompress(&batch, to, &config).unwrap();
                assert!(header.crc_matches(&batch));
                assert_eq!(BatchHeader::parse(&batch).unwrap().codec(), Ok(to));
                assert!(inflated(&header, &batch) == body, "{from:?} to {to:?}");
                assert!(to == Compression::None || batch.len() < plain.len() / 5);
                let same = BatchHeader {
                    attributes: old.attributes | to as i16,
                    size: batch.len(),
                    crc: header.crc,
                    ..old
                };
                assert_eq!(header, same);
            }
            assert!(header.is_transactional() && !batch.is_empty());
        }
    }

    #[test]
    fn oversized_output_is_rejected_early() {
        let mut config = TopicConfig::clone(&TopicConfig::defaults());
        config.max_message_bytes = 100_000;
        let plain = build::batch(90, &build::records(90, 10_000), NOW, None);
        let (_, small) = recompress(&plain, Compression::Zstd, &config).unwrap();
        let refused = recompress(&small, Compression::None, &config);
        let Err(PartitionError::TooLarge { size, max, limit }) = refused else {
            panic!("{refused:?}");
        };
        assert_eq!((max, limit), (100_000, SizeLimit::Topic));
        assert!((100_000..200_000).contains(&size), "{size}");
    }
}
