//! The loop of `millrace topic copy` that handles every record.

use crate::expiry::Expiry;
use crate::reader::Reader;
use millrace_client::producer::Producer;
use millrace_client::{ClientError, Cluster, IsolationLevel};
use millrace_common::command::interrupt;
use millrace_common::failure::Failure;
use millrace_common::position::TopicRange;
use millrace_perf::progress::{Counter, Progress, Sample};
use millrace_wire::record::Record;
use std::ops::ControlFlow;

/// Upper bounds for the framing of a batch, and of a record or header.
const BATCH_OVERHEAD_BYTES: usize = 128;
const RECORD_OVERHEAD_BYTES: usize = 32;

/// The records that the destination topic takes.
pub struct Limits {
    pub batch_bytes_max: usize,
    /// `None` accepts records of any age.
    pub expiry: Option<Expiry>,
}

/// Produces the committed records of `range` to the same partitions of `target`. `blame` describes the errors of the target.
///
/// Not generic, so that the loop is compiled in this crate.
pub fn copy_records(
    source: &mut Cluster,
    range: TopicRange,
    target: &mut Cluster,
    producer: &mut Producer,
    limits: &Limits,
    blame: &dyn Fn(ClientError) -> Failure,
) -> Result<(), Failure> {
    let (bytes, offsets) = (Counter::default(), Counter::default());
    let _progress = show_progress(bytes.clone(), offsets.clone(), range.offset_count());
    let mut positions = range.starts.clone();
    let mut reader = Reader::open(source, vec![range], IsolationLevel::Committed)?;
    let mut buffered = BATCH_OVERHEAD_BYTES;
    while !reader.is_done() && !interrupt::requested() {
        let advance = reader.poll(source, &mut |_, partition, record| {
            if let Some(expiry) = &limits.expiry {
                expiry.check(record.timestamp_ms)?;
            }
            let payload = payload_bytes(&record);
            let size = payload + (1 + record.headers.len()) * RECORD_OVERHEAD_BYTES;
            if buffered + size > limits.batch_bytes_max {
                producer.flush(target).map_err(blame)?;
                buffered = BATCH_OVERHEAD_BYTES;
            }
            buffered += size;
            bytes.set(bytes.get() + payload as u64);
            producer
                .push(target, &record, Some(partition))
                .map_err(blame)?;
            Ok(if interrupt::requested() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        for (partition, next) in advance.offsets {
            let before = positions.insert(partition, next).unwrap_or(next);
            offsets.set(offsets.get().saturating_add_signed(next - before));
        }
    }
    producer.flush(target).map_err(blame)?;
    reader.check_complete()
}

fn payload_bytes(record: &Record) -> usize {
    let headers = record
        .headers
        .iter()
        .flat_map(|header| header.value.iter().chain([&header.key]));
    headers
        .chain(&record.key)
        .chain(&record.value)
        .map(|bytes| bytes.len())
        .sum()
}

fn show_progress(bytes: Counter, offsets: Counter, total: Option<u64>) -> Progress {
    Progress::start(move || Sample {
        activity: "copying",
        bytes: Some(bytes.get()),
        share: total.map(|total| offsets.get() as f64 / total.max(1) as f64),
    })
}
