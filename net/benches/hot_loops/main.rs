//! Benchmarks the wire codec for Produce and Fetch, without sockets or the engine. `perf` measures complete brokers.
//!
//! Requests are decoded from a pre-encoded frame, header first, as on a connection.

mod fetch;
mod produce;

use bytes::Bytes;
use criterion::measurement::WallTime;
use criterion::{BenchmarkGroup, BenchmarkId, criterion_group, criterion_main};
use millrace_wire::frame::{self, RequestHeader, SIZE_PREFIX_BYTES};
use millrace_wire::{Reader, Request, Str};
use std::hint::black_box;

criterion_group!(hot_loops, produce::bench, fetch::bench);
criterion_main!(hot_loops);

/// Measures decoding the newest version of a request for this many partitions.
fn decode<R: Request>(group: &mut BenchmarkGroup<WallTime>, partitions: i32, request: &R) {
    let version = R::VERSIONS.1;
    let client = Some(Str::from_static("bench"));
    let frame = frame::encode_request(1, client, request, version).expect("a request");
    let frame = frame.slice(SIZE_PREFIX_BYTES..);
    group.bench_function(BenchmarkId::new("decode request", partitions), |b| {
        b.iter(|| read::<R>(black_box(&frame).clone(), version));
    });
}

fn read<R: Request>(frame: Bytes, version: i16) -> R {
    let mut reader = Reader::new(frame);
    let (header, served) = RequestHeader::decode(&mut reader).expect("a header");
    assert!(header.version == version && served.serves(version));
    let request = R::decode(&mut reader, version).expect("a request");
    reader.finish().expect("nothing behind it");
    request
}
