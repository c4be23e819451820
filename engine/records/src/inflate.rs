//! Streaming decompression of a batch's records. Memory use and the output of each read are bounded, whatever the compression ratio.

use crate::Compression;
use millrace_types::limits::{
    INFLATE_STEP_BYTES, INFLATE_WINDOW_BYTES_MAX, WIDE_WINDOW_INFLATED_BYTES_MAX,
};
use std::io::{self, BufRead, BufReader, Read};

/// Start of the framing that Java clients put around snappy blocks.
const XERIAL_MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
const XERIAL_HEADER_BYTES: usize = 16;
/// Bytes of a snappy block that are inflated at a time.
const SNAPPY_PART_BYTES: usize = 32 << 10;
/// Largest distance of a copy in a snappy block. Most encoders stay within 64 KiB; some Go encoders search a whole
/// batch.
const SNAPPY_WINDOW_BYTES: usize = 4 << 20;

/// Why a batch exceeds the limit of [`inflate_within`]. Errors with this text have the kind `FileTooLarge`.
pub const WIDE_WINDOW: &str = "the window of this zstd batch needs more memory than the broker has (limit zstd_window); \
    use a compression level of 19 or less, batches below 32 MiB when decompressed, or raise --memory";

/// Window of zstd's highest level, which Kafka's producers may use.
const ZSTD_WINDOW_BYTES_MAX: usize = 128 << 20;
/// Flag in the byte after zstd's magic number: the frame header has the content size instead of a window.
const ZSTD_SINGLE_SEGMENT: u8 = 1 << 5;
/// Accepted number of empty gzip members. Each costs time, and a batch has room for very many.
const GZIP_EMPTY_MEMBERS_MAX: u32 = 8;

/// Returns the records in `body` as a stream. One read inflates `INFLATE_STEP_BYTES`, or one lz4 block of up to 4 MiB.
pub fn inflate<'a>(codec: Compression, body: &'a [u8]) -> io::Result<Box<dyn BufRead + 'a>> {
    inflate_within(codec, body, usize::MAX)
}

/// Like [`inflate`], but fails once a zstd window above 8 MiB holds more than `window_bytes_max`.
pub fn inflate_within<'a>(
    codec: Compression,
    body: &'a [u8],
    window_bytes_max: usize,
) -> io::Result<Box<dyn BufRead + 'a>> {
    Ok(match codec {
        Compression::None => Box::new(body),
        Compression::Gzip => steps(Gzip::new(body)),
        Compression::Lz4 => steps(lz4_flex::frame::FrameDecoder::new(body)),
        Compression::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(body)?;
            match zstd_window(body) {
                ..=INFLATE_WINDOW_BYTES_MAX => {
                    decoder.window_log_max(INFLATE_WINDOW_BYTES_MAX.ilog2())?;
                    steps(decoder)
                }
                // The decoder allocates the whole window, but touches only as much of it as there is output.
                _ if window_bytes_max >= ZSTD_WINDOW_BYTES_MAX => {
                    decoder.window_log_max(ZSTD_WINDOW_BYTES_MAX.ilog2())?;
                    steps(decoder)
                }
                _ => {
                    decoder.window_log_max(ZSTD_WINDOW_BYTES_MAX.ilog2())?;
                    steps(Limited {
                        records: decoder,
                        left: window_bytes_max,
                    })
                }
            }
        }
        Compression::Snappy => steps(Snappy::new(body)),
    })
}

/// The window of `body` if it is too large for [`memory_max`] to cover, else 0.
pub fn wide_window_bytes(codec: Compression, body: &[u8]) -> usize {
    match codec {
        Compression::Zstd if zstd_window(body) > INFLATE_WINDOW_BYTES_MAX => zstd_window(body),
        _ => 0,
    }
}

/// Upper bound for the memory that inflating `body` takes, unless its window is wider than [`WIDE_WINDOW_INFLATED_BYTES_MAX`].
pub fn memory_max(codec: Compression, body: &[u8]) -> usize {
    let window = match codec {
        Compression::None => return 0,
        Compression::Gzip => INFLATE_STEP_BYTES,
        Compression::Zstd if zstd_window(body) > INFLATE_WINDOW_BYTES_MAX => {
            WIDE_WINDOW_INFLATED_BYTES_MAX
        }
        Compression::Snappy | Compression::Lz4 | Compression::Zstd => INFLATE_WINDOW_BYTES_MAX,
    };
    window + 4 * INFLATE_STEP_BYTES
}

fn steps<'a>(records: impl Read + 'a) -> Box<dyn BufRead + 'a> {
    Box::new(BufReader::with_capacity(INFLATE_STEP_BYTES, records))
}

/// Window of the first frame, in bytes; 0 if the frame does not say.
fn zstd_window(body: &[u8]) -> usize {
    let &[_, _, _, _, descriptor, window, ..] = body else {
        return 0;
    };
    if descriptor & ZSTD_SINGLE_SEGMENT != 0 {
        let size = zstd::zstd_safe::get_frame_content_size(body);
        let size = size.ok().flatten().unwrap_or(0);
        return usize::try_from(size).unwrap_or(usize::MAX);
    }
    let base = 1 << (10 + u32::from(window >> 3));
    base + base / 8 * usize::from(window & 7)
}

/// The members of a gzip stream, one after another.
struct Gzip<'a> {
    member: flate2::bufread::GzDecoder<&'a [u8]>,
    /// The current member has produced no bytes yet.
    is_empty: bool,
    empty_members: u32,
}

impl<'a> Gzip<'a> {
    fn new(body: &'a [u8]) -> Gzip<'a> {
        Gzip {
            member: flate2::bufread::GzDecoder::new(body),
            is_empty: true,
            empty_members: 0,
        }
    }
}

impl Read for Gzip<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.member.read(out)?;
            let rest = *self.member.get_ref();
            if read > 0 || out.is_empty() || rest.is_empty() {
                self.is_empty &= read == 0;
                return Ok(read);
            }
            self.empty_members += u32::from(self.is_empty);
            if self.empty_members > GZIP_EMPTY_MEMBERS_MAX {
                return Err(bad("gzip stream has too many empty members"));
            }
            self.member = flate2::bufread::GzDecoder::new(rest);
            self.is_empty = true;
        }
    }
}

/// Fails once more bytes are read than may be in memory at once.
struct Limited<R> {
    records: R,
    left: usize,
}

impl<R: Read> Read for Limited<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.records.read(out)?;
        let left = self.left.checked_sub(read);
        self.left = left.ok_or_else(|| io::Error::new(io::ErrorKind::FileTooLarge, WIDE_WINDOW))?;
        Ok(read)
    }
}

/// Raw snappy, or Java's framing of it: 16 bytes, then blocks with big-endian lengths in front. The library would
/// inflate a block at once, and a raw block may be the whole batch, so this decodes it in parts.
struct Snappy<'a> {
    /// The rest of the current block.
    block: &'a [u8],
    /// Later framed blocks.
    rest: &'a [u8],
    framed: bool,
    /// Output that the current block still has to produce, according to its header.
    left: u64,
    /// Bytes left of the current literal.
    literal: usize,
    /// The latest output of the block, for copies to refer to.
    window: Vec<u8>,
    /// Bytes of the window that have been read.
    taken: usize,
}

impl<'a> Snappy<'a> {
    fn new(body: &'a [u8]) -> Snappy<'a> {
        let framed = body.starts_with(XERIAL_MAGIC) && body.len() >= XERIAL_HEADER_BYTES;
        Snappy {
            block: &[],
            rest: if framed {
                &body[XERIAL_HEADER_BYTES..]
            } else {
                body
            },
            framed,
            left: 0,
            literal: 0,
            window: Vec::new(),
            taken: 0,
        }
    }

    /// Starts the next block; false if there is none.
    fn next_block(&mut self) -> io::Result<bool> {
        if self.rest.is_empty() {
            return Ok(false);
        }
        self.block = std::mem::take(&mut self.rest);
        if self.framed {
            let (length, after) = self.block.split_first_chunk::<4>().ok_or_else(truncated)?;
            let length = u32::from_be_bytes(*length) as usize;
            (self.block, self.rest) = after.split_at_checked(length).ok_or_else(truncated)?;
        }
        self.left = 0;
        for shift in (0..35).step_by(7) {
            let byte = self.byte()?;
            self.left |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                self.window.clear();
                self.taken = 0;
                return Ok(true);
            }
        }
        Err(bad("snappy block has an invalid length varint"))
    }

    /// Inflates the next part; does nothing at the end.
    fn make(&mut self) -> io::Result<()> {
        let keep = SNAPPY_WINDOW_BYTES;
        if self.window.len() >= 2 * keep {
            let drop = self.window.len() - keep;
            self.window.copy_within(drop.., 0);
            self.window.truncate(keep);
            self.taken -= drop;
        }
        let mut begun = self.window.len();
        while self.window.len() < begun + SNAPPY_PART_BYTES {
            if self.literal > 0 {
                self.put_literal()?;
            } else if self.left > 0 {
                self.element()?;
            } else if !self.block.is_empty() {
                return Err(bad("snappy block is longer than its declared length"));
            } else if self.taken < self.window.len() || !self.next_block()? {
                // The next block starts with an empty window, so let this one be read first.
                return Ok(());
            } else {
                begun = 0;
            }
        }
        Ok(())
    }

    fn put_literal(&mut self) -> io::Result<()> {
        let count = self.literal.min(SNAPPY_PART_BYTES);
        let (bytes, rest) = self.block.split_at_checked(count).ok_or_else(truncated)?;
        self.window.extend_from_slice(bytes);
        self.block = rest;
        self.literal -= count;
        Ok(())
    }

    /// Decodes the start of a literal, or a copy of earlier output.
    fn element(&mut self) -> io::Result<()> {
        let tag = self.byte()?;
        let high = usize::from(tag >> 2);
        let (length, offset) = match tag & 3 {
            0 => {
                let more = high.saturating_sub(59).min(4);
                let length = if more == 0 { high } else { self.number(more)? };
                self.literal = length + 1;
                self.promise(self.literal)?;
                return Ok(());
            }
            1 => (4 + (high & 7), usize::from(tag >> 5) << 8 | self.number(1)?),
            2 => (high + 1, self.number(2)?),
            _ => (high + 1, self.number(4)?),
        };
        self.promise(length)?;
        let from = self.window.len().checked_sub(offset);
        let Some(from) = from.filter(|_| offset > 0) else {
            return Err(bad("snappy copy offset is outside the window"));
        };
        if offset >= length {
            self.window.extend_from_within(from..from + length);
        } else {
            for at in from..from + length {
                self.window.push(self.window[at]);
            }
        }
        Ok(())
    }

    fn promise(&mut self, length: usize) -> io::Result<()> {
        let left = self.left.checked_sub(length as u64);
        self.left =
            left.ok_or_else(|| bad("snappy block decompresses to more than its declared length"))?;
        Ok(())
    }

    fn byte(&mut self) -> io::Result<u8> {
        let (byte, rest) = self.block.split_first().ok_or_else(truncated)?;
        self.block = rest;
        Ok(*byte)
    }

    /// Reads a little-endian number of up to four bytes.
    fn number(&mut self, bytes: usize) -> io::Result<usize> {
        let (number, rest) = self.block.split_at_checked(bytes).ok_or_else(truncated)?;
        self.block = rest;
        let bytes = number.iter().rev();
        Ok(bytes.fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }
}

impl Read for Snappy<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.taken == self.window.len() {
            self.make()?;
        }
        let read = (&self.window[self.taken..]).read(out)?;
        self.taken += read;
        Ok(read)
    }
}

fn truncated() -> io::Error {
    bad("snappy block is truncated")
}

pub(crate) fn bad(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn raw(data: &[u8]) -> Vec<u8> {
        snap::raw::Encoder::new().compress_vec(data).unwrap()
    }

    fn inflated(body: &[u8]) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        inflate(Compression::Snappy, body)?.read_to_end(&mut out)?;
        Ok(out)
    }

    /// Runs, near and far repetitions, and noise.
    fn mixed(bytes: usize) -> Vec<u8> {
        let mut state = 7u64;
        let mut out = Vec::new();
        while out.len() < bytes {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1);
            let count = (state >> 40) as usize % 300 + 1;
            match state >> 62 {
                0 => out.extend(std::iter::repeat_n(state as u8, count)),
                1 if out.len() > count => {
                    let from = (state >> 20) as usize % (out.len() - count);
                    out.extend_from_within(from..from + count);
                }
                _ => out.extend((0..count).map(|n| (state >> (n % 57)) as u8)),
            }
        }
        out.truncate(bytes);
        out
    }

    #[test]
    fn what_the_library_compresses_is_inflated_to_the_same() {
        for bytes in [0, 1, 59, 60, 61, 300, 70_000, 3 * SNAPPY_WINDOW_BYTES + 5] {
            let data = mixed(bytes);
            assert_eq!(inflated(&raw(&data)).unwrap(), data, "{bytes} bytes");
        }
    }

    #[test]
    fn members_of_gzip_follow_each_other_but_not_without_end_if_they_hold_nothing() {
        let member = |data: &[u8]| {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Default::default());
            encoder.write_all(data).unwrap();
            encoder.finish().unwrap()
        };
        let read = |body: &[u8]| {
            let mut out = Vec::new();
            let read = inflate(Compression::Gzip, body).and_then(|mut r| r.read_to_end(&mut out));
            read.map(|_| out).map_err(|error| error.to_string())
        };
        let body = [member(b"one, "), member(b""), member(b"two")].concat();
        assert_eq!(read(&body).unwrap(), b"one, two");
        assert_eq!(read(&member(b"")).unwrap(), b"");
        let rejected = read(&member(b"").repeat(1_000)).unwrap_err();
        assert!(rejected.contains("too many empty members"), "{rejected}");
        assert!(read(&[member(b"one"), vec![0; 9]].concat()).is_err());
    }

    #[test]
    fn a_frame_of_zstd_without_a_window_may_refer_to_all_of_it() {
        let data = mixed(INFLATE_WINDOW_BYTES_MAX + 5);
        let mut compressor = zstd::bulk::Compressor::new(1).unwrap();
        let window_log = zstd::stream::raw::CParameter::WindowLog(24);
        compressor.set_parameter(window_log).unwrap();
        let body = compressor.compress(&data).unwrap();
        assert_ne!(body[4] & ZSTD_SINGLE_SEGMENT, 0);
        let mut out = Vec::new();
        inflate(Compression::Zstd, &body)
            .unwrap()
            .read_to_end(&mut out)
            .unwrap();
        assert!(out == data);
    }

    #[test]
    fn zstd_may_refer_far_back_but_not_over_many_bytes() {
        let compressed = |window_log: u32, bytes: usize| {
            let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
            encoder.window_log(window_log).unwrap();
            encoder.write_all(&vec![7; bytes]).unwrap();
            encoder.finish().unwrap()
        };
        let length = |body: &[u8]| {
            let mut records =
                inflate_within(Compression::Zstd, body, WIDE_WINDOW_INFLATED_BYTES_MAX)?;
            io::copy(&mut records, &mut io::sink())
        };
        let most = WIDE_WINDOW_INFLATED_BYTES_MAX;
        for (window_log, bytes, fits) in [
            (19, most + 1, true),
            (23, most + 1, true),
            (25, most, true),
            (27, most, true),
            (27, most + 1, false),
        ] {
            let body = compressed(window_log, bytes);
            assert_eq!(zstd_window(&body), 1 << window_log);
            let found = length(&body);
            assert_eq!(found.ok(), fits.then_some(bytes as u64), "{window_log}");
        }
    }

    #[test]
    fn framed_blocks_follow_each_other() {
        let data = mixed(200_000);
        let mut body = XERIAL_MAGIC.to_vec();
        body.extend([0, 0, 0, 1, 0, 0, 0, 1]);
        for block in data.chunks(60_000) {
            let block = raw(block);
            body.extend((block.len() as u32).to_be_bytes());
            body.extend(block);
        }
        assert_eq!(inflated(&body).unwrap(), data);
        assert!(inflated(&body[..body.len() - 1]).is_err());
    }

    #[test]
    fn decoder_agrees_with_the_library_on_corrupt_input() {
        let good = raw(&mixed(3_000));
        for at in 0..good.len() {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[at] ^= 1 << bit;
                let theirs = snap::raw::Decoder::new().decompress_vec(&bad);
                assert_eq!(inflated(&bad).ok(), theirs.ok(), "bit {bit} of byte {at}");
            }
            assert!(inflated(&good[..at]).is_err() || at == 0);
        }
    }

    #[test]
    fn one_read_makes_a_part_and_not_the_whole() {
        let zeros = raw(&vec![0; 16 << 20]);
        let mut snappy = Snappy::new(&zeros);
        let mut room = vec![0; 1 << 20];
        let mut most = 0;
        while snappy.read(&mut room).unwrap() > 0 {
            most = most.max(snappy.window.capacity());
        }
        assert!(most <= 4 * SNAPPY_WINDOW_BYTES, "{most} bytes held");
        let first = Snappy::new(&zeros).read(&mut room).unwrap();
        assert!(first <= SNAPPY_PART_BYTES + 64, "{first} bytes in one read");
    }
}
