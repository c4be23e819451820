//! Streaming compression of a batch's records, in the framing that Kafka clients use. Only the output and one input block are buffered.

use super::lz4::Lz4High;
use crate::Compression;
use std::io::{self, Write};

/// The header that Java clients put in front of snappy blocks: magic, version, oldest compatible version.
const XERIAL_HEADER: [u8; 16] = *b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
const XERIAL_BLOCK_BYTES: usize = 32 << 10;

/// Compression levels, numbered as in Kafka.
#[derive(Clone, Copy, Debug)]
pub struct Levels {
    /// -1 for the codec's own default.
    pub gzip: i32,
    pub lz4: i32,
    pub zstd: i32,
}

/// Kafka's default level, which selects the fast variant of lz4. All others select the slow one.
const LZ4_FAST: i32 = 9;

/// Window of zstd, as a power of two. With larger ones the highest levels take up to 700 MiB.
const ZSTD_WINDOW_LOG: u32 = 20;
/// From this level on zstd needs many milliseconds for a block of 128 KiB, so it gets smaller ones.
const ZSTD_SLOW: i32 = 13;

impl Default for Levels {
    /// Kafka's defaults.
    fn default() -> Levels {
        Levels {
            gzip: -1,
            lz4: LZ4_FAST,
            zstd: 3,
        }
    }
}

pub enum Deflate {
    None(Vec<u8>),
    Gzip(flate2::write::GzEncoder<Vec<u8>>),
    Snappy { out: Vec<u8>, block: Vec<u8> },
    Lz4(Box<lz4_flex::frame::FrameEncoder<Vec<u8>>>),
    Lz4High(Box<Lz4High>),
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
    ZstdSlow(zstd::stream::write::Encoder<'static, Vec<u8>>),
}

/// Upper bound for the encoder's memory, without its output.
pub fn memory_max(codec: Compression, levels: Levels) -> usize {
    match codec {
        Compression::None => 0,
        Compression::Gzip | Compression::Snappy | Compression::Lz4 => 1 << 20,
        Compression::Zstd if levels.zstd < ZSTD_SLOW => 8 << 20,
        Compression::Zstd => 32 << 20,
    }
}

/// Compresses `input` in one call, at Kafka's default level.
///
/// # Errors
/// The codec's library fails.
pub fn compress(codec: Compression, input: &[u8]) -> io::Result<Vec<u8>> {
    if codec == Compression::Zstd {
        // Unlike a stream, this frame states its content size, so decoders need no window larger than the input.
        return zstd::bulk::compress(input, Levels::default().zstd);
    }
    let mut encoder = Deflate::new(codec)?;
    encoder.write(input)?;
    encoder.finish()
}

impl Deflate {
    /// Uses Kafka's default levels.
    pub fn new(codec: Compression) -> io::Result<Deflate> {
        Deflate::append_to(Vec::new(), codec, Levels::default())
    }

    /// Appends the compressed bytes to `out`.
    pub fn append_to(mut out: Vec<u8>, codec: Compression, levels: Levels) -> io::Result<Deflate> {
        Ok(match codec {
            Compression::None => Deflate::None(out),
            Compression::Gzip => {
                let level = u32::try_from(levels.gzip).map(flate2::Compression::new);
                let level = level.unwrap_or_default();
                Deflate::Gzip(flate2::write::GzEncoder::new(out, level))
            }
            Compression::Snappy => {
                out.extend(XERIAL_HEADER);
                let block = Vec::new();
                Deflate::Snappy { out, block }
            }
            Compression::Lz4 if levels.lz4 != LZ4_FAST => {
                Deflate::Lz4High(Box::new(Lz4High::new(out, levels.lz4)))
            }
            Compression::Lz4 => Deflate::Lz4(Box::new(lz4_flex::frame::FrameEncoder::new(out))),
            Compression::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(out, levels.zstd)?;
                encoder.window_log(ZSTD_WINDOW_LOG)?;
                match levels.zstd {
                    ..ZSTD_SLOW => Deflate::Zstd(encoder),
                    _ => Deflate::ZstdSlow(encoder),
                }
            }
        })
    }

    /// Size of the output so far. Codecs hold some of it back until the end.
    pub fn written(&self) -> usize {
        match self {
            Deflate::None(out) | Deflate::Snappy { out, .. } => out.len(),
            Deflate::Gzip(encoder) => encoder.get_ref().len(),
            Deflate::Lz4(encoder) => encoder.get_ref().len(),
            Deflate::Lz4High(encoder) => encoder.written(),
            Deflate::Zstd(encoder) | Deflate::ZstdSlow(encoder) => encoder.get_ref().len(),
        }
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Deflate::None(out) => {
                out.extend_from_slice(bytes);
                Ok(())
            }
            Deflate::Gzip(encoder) => encoder.write_all(bytes),
            Deflate::Snappy { out, block } => {
                let mut rest = bytes;
                while !rest.is_empty() {
                    let part = rest.len().min(XERIAL_BLOCK_BYTES - block.len());
                    block.extend_from_slice(&rest[..part]);
                    rest = &rest[part..];
                    if block.len() == XERIAL_BLOCK_BYTES {
                        put_block(out, block)?;
                    }
                }
                Ok(())
            }
            Deflate::Lz4(encoder) => encoder.write_all(bytes),
            Deflate::Lz4High(encoder) => {
                encoder.write(bytes);
                Ok(())
            }
            Deflate::Zstd(encoder) => encoder.write_all(bytes),
            Deflate::ZstdSlow(encoder) => {
                encoder.write_all(bytes)?;
                encoder.flush()
            }
        }
    }

    /// Completes the output and returns it.
    pub fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Deflate::None(out) => Ok(out),
            Deflate::Gzip(encoder) => encoder.finish(),
            Deflate::Snappy { mut out, mut block } => {
                if !block.is_empty() {
                    put_block(&mut out, &mut block)?;
                }
                Ok(out)
            }
            Deflate::Lz4(encoder) => encoder.finish().map_err(io::Error::other),
            Deflate::Lz4High(encoder) => Ok(encoder.finish()),
            Deflate::Zstd(encoder) | Deflate::ZstdSlow(encoder) => encoder.finish(),
        }
    }
}

fn put_block(out: &mut Vec<u8>, block: &mut Vec<u8>) -> io::Result<()> {
    let compressed = snap::raw::Encoder::new()
        .compress_vec(block)
        .map_err(io::Error::other)?;
    out.extend((compressed.len() as u32).to_be_bytes());
    out.extend(compressed);
    block.clear();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inflate::inflate;
    use std::io::Read;

    #[test]
    fn every_level_comes_back_as_it_went_in() {
        let data: Vec<u8> = (0..300_000u32).map(|n| (n / 7 % 251) as u8).collect();
        let of = |gzip, lz4, zstd| Levels { gzip, lz4, zstd };
        for (codec, levels) in [
            (Compression::Gzip, of(1, 9, 3)),
            (Compression::Gzip, of(9, 9, 3)),
            (Compression::Lz4, of(-1, 1, 3)),
            (Compression::Lz4, of(-1, 17, 3)),
            (Compression::Zstd, of(-1, 9, -50)),
            (Compression::Zstd, of(-1, 9, 22)),
        ] {
            let mut deflate = Deflate::append_to(b"before".to_vec(), codec, levels).unwrap();
            let parts = data.chunks(8 << 10);
            parts.for_each(|part| deflate.write(part).unwrap());
            let body = deflate.finish().unwrap();
            let body = body.strip_prefix(b"before").unwrap();
            let mut back = Vec::new();
            let mut records = inflate(codec, body).unwrap();
            records.read_to_end(&mut back).unwrap();
            assert!(back == data, "{codec:?}, {levels:?}");
        }
    }

    #[test]
    fn every_codec_comes_back_as_it_went_in() {
        let all = [
            Compression::None,
            Compression::Gzip,
            Compression::Snappy,
            Compression::Lz4,
            Compression::Zstd,
        ];
        for codec in all {
            for bytes in [0, 1, 1_000, XERIAL_BLOCK_BYTES, 3 * XERIAL_BLOCK_BYTES + 5] {
                let data: Vec<u8> = (0..bytes).map(|n| (n / 7 % 251) as u8).collect();
                let mut deflate = Deflate::new(codec).unwrap();
                data.chunks(777)
                    .for_each(|part| deflate.write(part).unwrap());
                let body = deflate.finish().unwrap();
                let mut back = Vec::new();
                inflate(codec, &body)
                    .unwrap()
                    .read_to_end(&mut back)
                    .unwrap();
                assert!(back == data, "{codec:?}, {bytes} bytes");
            }
        }
    }
}
