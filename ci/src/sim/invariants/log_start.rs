//! Checks that the log start offset never decreases and, without retention, never exceeds the offset requested by DeleteRecords.

use super::{Check, Violation, retention};
use crate::sim::model::{AckedBatch, FetchResult, Model, PartitionKey};
use millrace_rt as rt;

const NAME: &str = "log start only grows";

pub fn on_read(model: &Model, read: &FetchResult) -> Check {
    on_listed(model, read.place, read.before.log_start, read.log_start)
}

pub fn on_listed(model: &Model, place: PartitionKey, before: i64, now: i64) -> Check {
    // What moved it may have been in a commit that is damaged: then it is where it was before, which is said of the partition.
    if now < before && !model.corrupted {
        let what = format!("{place}: the log start was {before} and is {now}");
        return Err(Violation::new(NAME, what));
    }
    on_reported(model, place, now)
}

/// An acknowledgement may be older than what was known when it came, so it may name an older log start.
pub fn on_acked(model: &Model, acked: &AckedBatch) -> Check {
    on_reported(model, acked.place, acked.log_start)
}

fn on_reported(model: &Model, place: PartitionKey, now: i64) -> Check {
    let asked = model
        .partitions
        .get(&place)
        .map_or(0, |p| p.delete_requested);
    if now > asked && !model.retains(place) {
        let what = format!("{place}: the log start is {now}, and nobody deleted beyond {asked}");
        return Err(Violation::new(NAME, what));
    }
    retention::on_start(model, place, now, model.wall_max_ms.max(rt::wall_ms()))
}
