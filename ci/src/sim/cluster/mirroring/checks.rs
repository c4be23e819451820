//! The invariants of a mirroring run: the copy is a prefix of what the source has had, and groups skip nothing.

use super::Run;
use super::faults::sleep_ms;
use super::log::{Batches, SourceLog};
use super::workload::{EVENTS, OUTPUT, STATE};
use crate::sim::cluster::client::{Client, REMOTE_WAIT_MS};
use crate::sim::cluster::nodes::CONVERGENCE_TIMEOUT;
use crate::sim::invariants::{Check, Violation, liveness};
use millrace_records::{BatchHeader, key_values};
use millrace_rt as rt;
use std::collections::{BTreeMap, BTreeSet};

pub const IS_A_PREFIX: &str = "a mirror has the source's batches";
pub const KEEPS_DELETIONS: &str = "a mirror misses no tombstone";
pub const ENDS_TRANSACTIONS: &str = "every transaction of a mirror ends";
pub const SKIPS_NOTHING: &str = "no group skips a record";
pub const IS_COMPLETE: &str = "a promotion loses nothing";
pub const STOPS_FOR_A_REASON: &str = "a topic stops exactly if it cannot continue";

/// A partition as a `read_committed` consumer sees it.
#[derive(Default)]
pub struct Copy {
    pub start: i64,
    pub batches: Vec<(BatchHeader, Vec<u8>)>,
    /// The producer and the first offset of each aborted transaction.
    aborted: BTreeSet<(i64, i64)>,
}

/// Reads up to the high watermark, which the last stable offset has to reach.
pub async fn read(topic: &'static str, index: usize) -> Result<Copy, Violation> {
    let (mut client, index, deadline) = (
        Client::of(topic),
        index as i32,
        rt::now() + CONVERGENCE_TIMEOUT,
    );
    let (mut copy, mut next, mut is_unstable) = (Copy::default(), None, false);
    while rt::now() < deadline {
        let bounds = client.earliest(index).await.zip(client.latest(index).await);
        let Some((start, end)) = bounds else {
            sleep_ms(20).await;
            continue;
        };
        if next.is_none_or(|next| next < start) {
            (copy, next) = (
                Copy {
                    start,
                    ..Copy::default()
                },
                Some(start),
            );
        }
        let from = next.expect("it was just set");
        if from >= end {
            return Ok(copy);
        }
        let Some(data) = client
            .fetch_once(index, from, REMOTE_WAIT_MS, 1)
            .await
            .filter(|data| data.error_code == 0)
        else {
            sleep_ms(20).await;
            continue;
        };
        is_unstable = data.last_stable_offset < data.high_watermark;
        copy.aborted.extend(
            data.aborted_transactions
                .iter()
                .flatten()
                .map(|txn| (txn.producer_id, txn.first_offset)),
        );
        let mut rest = &data.records.chunks().concat()[..];
        while let Ok(header) = BatchHeader::parse(rest) {
            copy.batches.push((header, rest[..header.size].to_vec()));
            (next, rest) = (Some(header.next_offset().0), &rest[header.size..]);
        }
    }
    let what = format!("a consumer of {topic}-{index} waits at {next:?}");
    Err(if is_unstable {
        Violation::new(ENDS_TRANSACTIONS, what)
    } else {
        liveness::stuck(&what)
    })
}

/// The batches from `from` to `end`, as offsets and checksums.
fn between<'a>(
    headers: impl Iterator<Item = &'a BatchHeader>,
    from: i64,
    end: i64,
) -> Vec<(i64, u32)> {
    headers
        .filter(|header| header.next_offset().0 > from && header.base_offset.0 < end)
        .map(|header| (header.base_offset.0, header.crc))
        .collect()
}

impl Copy {
    /// `end` is the promotion offset.
    pub fn check(&self, name: &str, log: &SourceLog, end: i64) -> Check {
        if let Some((header, _)) = self
            .batches
            .iter()
            .find(|(header, bytes)| !header.crc_matches(bytes))
        {
            return Err(Violation::new(
                IS_A_PREFIX,
                format!("{name}: the batch at {} is corrupt", header.base_offset),
            ));
        }
        if name.starts_with(STATE) {
            return self.check_compacted(log, end);
        }
        let from = log.highest_start;
        let ours = between(self.batches.iter().map(|(header, _)| header), from, end);
        let is_prefix = |history: &Batches| {
            between(history.values().map(|batch| &batch.header), from, end) == ours
        };
        if !log.abandoned.iter().chain([&log.written]).any(is_prefix) || self.start > from {
            let theirs = between(log.written.values().map(|batch| &batch.header), from, end);
            let first = ours.iter().zip(&theirs).position(|(a, b)| a != b);
            let what = format!(
                "{name} has {} batches from {}, the source {} from {from}; they differ at {first:?}",
                ours.len(),
                self.start,
                theirs.len()
            );
            return Err(Violation::new(IS_A_PREFIX, what));
        }
        self.check_transactions(name, log, end)
    }

    /// A transaction counts as committed exactly if its commit marker was copied.
    fn check_transactions(&self, name: &str, log: &SourceLog, end: i64) -> Check {
        let markers: BTreeMap<i64, i64> = log
            .written
            .values()
            .filter(|batch| batch.header.is_control())
            .map(|batch| (batch.header.producer_id, batch.header.base_offset.0))
            .collect();
        let headers = self.batches.iter().map(|(header, _)| header);
        for header in headers.filter(|header| {
            header.is_transactional()
                && !header.is_control()
                && header.base_offset.0 >= log.highest_start
        }) {
            let (producer, base) = (header.producer_id, header.base_offset.0);
            let is_committed = log.committed.contains(&base) && markers[&producer] < end;
            let is_hidden = self
                .aborted
                .range((producer, 0)..=(producer, base))
                .next_back()
                .is_some_and(|(_, first)| {
                    let mut between = self
                        .batches
                        .iter()
                        .filter(|(other, _)| (*first..base).contains(&other.base_offset.0));
                    *first >= self.start
                        && !between
                            .any(|(other, _)| other.is_control() && other.producer_id == producer)
                        || *first < self.start
                });
            if is_hidden == is_committed {
                return Err(Violation::new(
                    ENDS_TRANSACTIONS,
                    format!(
                        "{name}: the batch at {base} is committed: {is_committed}, and hidden: {is_hidden}"
                    ),
                ));
            }
        }
        Ok(())
    }

    /// A key may have only the last value that the source wrote below `end`. If the source has a later one, an older one may be left.
    fn check_compacted(&self, log: &SourceLog, end: i64) -> Check {
        let mut ours = BTreeMap::new();
        for (_, bytes) in self
            .batches
            .iter()
            .filter(|(header, _)| header.base_offset.0 < end)
        {
            for (key, value) in key_values::records(bytes).expect("the checksum matches") {
                ours.insert(
                    key.expect("every record has a key")[0],
                    value.map(|value| {
                        u64::from_be_bytes(value[..8].try_into().expect("eight bytes"))
                    }),
                );
            }
        }
        let records = log.written.values().flat_map(|batch| &batch.records);
        let theirs: BTreeMap<u8, (i64, Option<u64>)> = records
            .map(|(offset, (key, value))| (*key, (*offset, *value)))
            .collect();
        match theirs.iter().find(|(key, (offset, value))| {
            *offset < end && ours.get(key).copied().flatten() != *value
        }) {
            Some((key, (offset, value))) => Err(Violation::new(
                KEEPS_DELETIONS,
                format!(
                    "key {key} is {:?}, but {value:?} at offset {offset}",
                    ours.get(key)
                ),
            )),
            None => Ok(()),
        }
    }
}

impl Run {
    /// `ends` has the promotion offset of each partition.
    pub async fn check_job(&self, ends: &BTreeMap<(&str, usize), i64>, is_planned: bool) -> Check {
        let (ours, job) = (
            Client::of(EVENTS).committed().await,
            self.workload.job.borrow(),
        );
        let last = job.last_key_value().map_or(-1, |(offset, _)| *offset);
        let needed = job
            .range(..=ours)
            .next_back()
            .map_or(0, |(_, output)| *output);
        if ours > last.min(ends[&(EVENTS, 0)]) || needed > ends[&(OUTPUT, 0)] {
            return Err(Violation::new(
                SKIPS_NOTHING,
                format!(
                    "the job is at {ours} with output up to {needed}, and the copies end at {ends:?}"
                ),
            ));
        }
        if is_planned && ours != last {
            return Err(Violation::new(
                IS_COMPLETE,
                format!("the job is at {ours}, and at {last} at the source"),
            ));
        }
        Ok(())
    }
}
