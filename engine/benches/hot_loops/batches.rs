//! Benchmarks the validation of produced batches: checksum, header and record framing. All inputs are valid batches.

use criterion::{BenchmarkId, Criterion, Throughput};
use millrace_records::{BatchHeader, Checked, build, crc32c, framing};
use millrace_types::limits::BATCH_HEADER_BYTES;
use std::hint::black_box;

/// A typical batch size for clients with default or slightly larger settings.
pub const BATCH_BYTES: usize = 64 << 10;

/// Value sizes of large and small records.
const VALUE_BYTES: [usize; 2] = [1024, 100];

/// The records' timestamp, close to the start of the simulator's clock.
const TIMESTAMP_MS: i64 = 1_700_000_000_000;

pub fn crc(c: &mut Criterion) {
    let mut group = c.benchmark_group("crc32c");
    for bytes in [1 << 10, 64 << 10, 1 << 20] {
        let data: Vec<u8> = (0..bytes).map(|n| (n * 31) as u8).collect();
        group.throughput(Throughput::Bytes(bytes as u64));
        group.bench_function(BenchmarkId::from_parameter(bytes), |b| {
            b.iter(|| crc32c(black_box(&data)));
        });
    }
    group.finish();
}

pub fn header(c: &mut Criterion) {
    let batch = batch(1, 100);
    c.bench_function("batch header/parse", |b| {
        b.iter(|| BatchHeader::parse(black_box(&batch)).expect("a header"));
    });
}

pub fn framing(c: &mut Criterion) {
    let mut group = c.benchmark_group("record framing");
    for value_bytes in VALUE_BYTES {
        let count = records_in_batch(value_bytes);
        let batch = batch(count, value_bytes);
        group.throughput(Throughput::Elements(count as u64));
        group.bench_function(name(count, value_bytes), |b| {
            let records = &batch[BATCH_HEADER_BYTES..];
            b.iter(|| framing::check(black_box(records), count).expect("sound records"));
        });
    }
    group.finish();
}

/// Full batch validation: the three checks above together.
pub fn check(c: &mut Criterion) {
    let mut group = c.benchmark_group("check from client");
    for value_bytes in VALUE_BYTES {
        let count = records_in_batch(value_bytes);
        let batch = batch(count, value_bytes);
        group.throughput(Throughput::Bytes(batch.len() as u64));
        group.bench_function(name(count, value_bytes), |b| {
            b.iter(|| Checked::from_client(black_box(&batch)).expect("a batch"));
        });
    }
    group.finish();
}

/// The number of records that fill a batch.
fn records_in_batch(value_bytes: usize) -> i32 {
    (BATCH_BYTES / value_bytes) as i32
}

fn name(records: i32, value_bytes: usize) -> String {
    format!("{records} of {value_bytes} B")
}

/// A batch of records without keys.
pub fn batch(records: i32, value_bytes: usize) -> Vec<u8> {
    let body = build::records(records, value_bytes);
    build::batch(records, &body, TIMESTAMP_MS, None)
}
