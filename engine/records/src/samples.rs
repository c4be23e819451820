//! Compressed batches for tests, encoded as clients encode them and not by the broker's own encoders.

use super::build;
use std::io::Write;

/// Builds a batch around `body`. `codec` is 0 to 4 as in a batch's attributes; 5 stands for Java's framing of snappy.
pub fn compressed(codec: u8, count: i32, body: &[u8]) -> Vec<u8> {
    let body = match codec {
        1 => {
            let mut e = flate2::write::GzEncoder::new(Vec::new(), Default::default());
            e.write_all(body).unwrap();
            e.finish().unwrap()
        }
        2 => snap::raw::Encoder::new().compress_vec(body).unwrap(),
        3 => {
            let mut e = lz4_flex::frame::FrameEncoder::new(Vec::new());
            e.write_all(body).unwrap();
            e.finish().unwrap()
        }
        4 => zstd::encode_all(body, 1).unwrap(),
        5 => {
            let mut out = b"\x82SNAPPY\0".to_vec();
            out.extend([0, 0, 0, 1, 0, 0, 0, 1]);
            for half in body.chunks(body.len() / 2 + 1) {
                let block = snap::raw::Encoder::new().compress_vec(half).unwrap();
                out.extend((block.len() as u32).to_be_bytes());
                out.extend(block);
            }
            out
        }
        _ => body.to_vec(),
    };
    let codec = if codec == 5 { 2 } else { codec };
    build::with_attributes(build::batch(count, &body, 1_000, None), codec.into())
}
