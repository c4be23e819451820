//! ListOffsets lookups by timestamp and for the maximum timestamp, checked against the records known before the request was sent.

use super::super::invariants::recovery::PartitionDigest;
use super::super::invariants::timestamps::{self, LookupResult};
use super::super::model::PartitionKey;
use super::super::wire::Conn;
use super::consume::listed;
use super::{ClientContext, code};
use millrace_rt as rt;
use millrace_wire::list_offsets::timestamp::{EARLIEST, MAX_TIMESTAMP};
use std::rc::Rc;

/// How far from now a time may be that is asked for, where no record is known.
const AROUND_MS: u64 = 2_000;

/// Looks up times in partitions of a topic.
pub async fn run(shared: Rc<ClientContext>, topic: u8, lookups: u32) {
    let mut conn = None;
    for _ in 0..lookups {
        let partitions = shared
            .model
            .borrow()
            .topics
            .get(&topic)
            .map(|t| t.partitions);
        let index = shared.below(partitions.unwrap_or(1).max(1) as u64) as i32;
        let Some(place) = shared.model.borrow().place(topic, index) else {
            return;
        };
        if shared.violation().is_some() {
            return;
        }
        look(&shared, &mut conn, place, None).await;
        shared.pause(2_000).await;
    }
}

/// A few lookups of a partition that was read to its end and does not change: each has one right answer.
pub async fn verify(shared: &ClientContext, conn: &mut Option<Conn>, digest: &PartitionDigest) {
    for _ in 0..2 {
        look(shared, conn, digest.place, Some(digest)).await;
    }
}

async fn look(
    shared: &ClientContext,
    conn: &mut Option<Conn>,
    place: PartitionKey,
    whole: Option<&PartitionDigest>,
) {
    let asked = match shared.below(5) {
        0 => MAX_TIMESTAMP,
        _ => some_time(shared, place),
    };
    let (before, known) = {
        let model = shared.model.borrow();
        (model.bounds(place), timestamps::certain(&model, place))
    };
    let Some(listed_now) = listed(conn, place, asked).await else {
        return;
    };
    // Where retention went on meanwhile, what was known of the whole is of no use.
    let mut whole = whole;
    if whole.is_some() && shared.model.borrow().retains(place) {
        let start = listed(conn, place, EARLIEST).await;
        whole = whole.filter(|w| start.is_some_and(|s| s.code == 0 && s.offset == w.log_start));
    }
    let mut model = shared.model.borrow_mut();
    if !model.is_certain(place) || (model.corrupted && !model.indexes_corrupted) {
        return;
    }
    match listed_now.code {
        0 => {}
        code if code::is_retriable(code) => return,
        code => panic!("{place}: a lookup by time is refused with code {code}"),
    }
    let answer = LookupResult {
        place,
        target_ms: (asked != MAX_TIMESTAMP).then_some(asked),
        found: (listed_now.offset >= 0).then_some((listed_now.offset, listed_now.timestamp_ms)),
        log_start: before.log_start,
    };
    model.looked_up += 1;
    shared.record_check(timestamps::on_response(&model, &answer, &known, whole));
}

/// The time of some record that is known, or one close to it.
fn some_time(shared: &ClientContext, place: PartitionKey) -> i64 {
    let model = shared.model.borrow();
    let partition = model.partitions.get(&place);
    let known = partition.map_or(0, |p| p.known.len());
    let picked = partition.and_then(|p| p.known.values().nth(shared.below(known as u64) as usize));
    let sent = picked.and_then(|stored| model.sent.get(&stored.tag));
    let stamped = model.uses_log_append_time(place);
    let time = sent.and_then(|s| s.time(shared.below(s.records as u64) as i32, stamped));
    match time {
        Some(time) => time + shared.below(3) as i64 - 1,
        None => rt::wall_ms() + shared.below(2 * AROUND_MS) as i64 - AROUND_MS as i64,
    }
}
