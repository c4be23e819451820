//! One consumer connection, with its partitions and fetch offsets.
//!
//! At most one fetch is in flight, and an offset advances only past complete batches.

use crate::client::check_error_code;
use crate::clock::{self, Nanos};
use crate::error::PerfError;
use crate::link::{self, Inbox, Outbox};
use crate::producer::EndToEnd;
use crate::scan;
use crate::stats::{Payload, RunStats};
use crate::template::FetchTemplate;
use millrace_client::dial::Stream;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::Rc;

/// Beyond the largest answer asked for, for a batch that is larger by itself and for headers.
const INBOX_SLACK_BYTES: usize = 1 << 20;

/// Where to read a partition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Position {
    pub partition: i32,
    pub next_offset: i64,
    /// Reading is done here; `None` for a reader of the tail.
    pub end_offset: Option<i64>,
}

impl Position {
    pub(crate) fn is_done(&self) -> bool {
        self.end_offset.is_some_and(|end| self.next_offset >= end)
    }
}

/// The partitions whose batches are matched with produced ones: those equal to `own` modulo `readers`. When several consumers read
/// everything, each consumer is sampled, and the load thread matches each batch only once.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SampledPartitions {
    pub own: usize,
    pub readers: usize,
}

impl SampledPartitions {
    fn at(self, partition: i32) -> bool {
        usize::try_from(partition).is_ok_and(|index| index % self.readers == self.own)
    }
}

/// A connection that consumes.
pub struct Consumer {
    pub stream: Stream,
    pub broker: SocketAddr,
    outbox: Outbox,
    inbox: Inbox,
    template: FetchTemplate,
    positions: Vec<Position>,
    index_of: HashMap<i32, usize>,
    in_flight: Option<(i32, Nanos)>,
    correlation: i32,
    check_crc: bool,
    sampled: SampledPartitions,
    /// Answers that brought nothing: the long poll timed out.
    pub empty_responses: u64,
    /// Whether epoll was asked for writability.
    pub wants_write: bool,
}

impl Consumer {
    /// `template` must be made for the partitions of `positions`, in their order; `answer_bytes` is what it asks for
    /// at most.
    pub fn new(
        stream: Stream,
        broker: SocketAddr,
        template: FetchTemplate,
        positions: Vec<Position>,
        answer_bytes: usize,
        check_crc: bool,
        looked: SampledPartitions,
    ) -> Consumer {
        assert!(looked.own < looked.readers);
        let index_of = positions
            .iter()
            .enumerate()
            .map(|(i, p)| (p.partition, i))
            .collect();
        Consumer {
            stream,
            broker,
            outbox: Outbox::default(),
            inbox: Inbox::new(answer_bytes + INBOX_SLACK_BYTES),
            template,
            positions,
            index_of,
            in_flight: None,
            correlation: 0,
            check_crc,
            sampled: looked,
            empty_responses: 0,
            wants_write: false,
        }
    }

    /// Whether every partition was read to its end.
    pub fn is_done(&self) -> bool {
        self.positions.iter().all(Position::is_done)
    }

    /// Queues the next fetch, unless one is in flight or all is read.
    pub fn fill(&mut self, now: Nanos) {
        if self.in_flight.is_some() || self.is_done() {
            return;
        }
        for (index, position) in self.positions.iter().enumerate() {
            self.template.set_offset(index, position.next_offset);
        }
        self.correlation = self.correlation.wrapping_add(1);
        self.outbox
            .push(Rc::new(self.template.snapshot()), self.correlation);
        self.in_flight = Some((self.correlation, now));
    }

    /// Writes what the socket takes; true if something is left for later.
    pub fn flush(&mut self) -> Result<bool, PerfError> {
        self.outbox.write_to(&mut self.stream)?;
        Ok(!self.outbox.is_empty() || link::has_rest(&mut self.stream)?)
    }

    /// Reads and counts the answers that are here.
    pub fn receive(
        &mut self,
        account: &mut RunStats,
        mut end_to_end: Option<&mut EndToEnd>,
    ) -> Result<(), PerfError> {
        loop {
            let more = self.inbox.read_from(&mut self.stream)?;
            while let Some(frame) = self.inbox.next_frame()? {
                let now = clock::now();
                let Some((expected, asked_at)) = self.in_flight.take() else {
                    return Err(PerfError::Usage(
                        "the broker sent a response with no request in flight".into(),
                    ));
                };
                let mut carried = Payload::default();
                let mut refused = None;
                let (positions, index_of) = (&mut self.positions, &self.index_of);
                let (check_crc, looked) = (self.check_crc, self.sampled);
                let mut damaged = 0u64;
                let (got, error_code) = scan::fetch_response(self.inbox.frame(frame), |fetched| {
                    if fetched.error_code != 0 {
                        refused = Some((fetched.partition, fetched.error_code));
                        return Ok(());
                    }
                    let Some(&index) = index_of.get(&fetched.partition) else {
                        return Ok(());
                    };
                    let both = end_to_end.as_deref_mut();
                    let mut joined = both.filter(|_| looked.at(fetched.partition));
                    let position = &mut positions[index];
                    let mut records = fetched.records;
                    while let Some(batch) = scan::next_batch(&mut records)? {
                        // A fetch from the middle of a batch brings all of it.
                        if batch.next_offset <= position.next_offset {
                            continue;
                        }
                        if check_crc && !batch.is_intact() {
                            damaged += 1;
                        }
                        position.next_offset = batch.next_offset;
                        carried.bytes += batch.bytes.len() as u64;
                        carried.records += batch.records;
                        if let Some(both) = joined.as_deref_mut() {
                            let pair = both.pairing.read(fetched.partition, batch.base_offset, now);
                            if let Some(pair) = pair {
                                both.record(pair, account.window);
                            }
                        }
                    }
                    Ok(())
                })?;
                if got != expected {
                    return Err(PerfError::Order { expected, got });
                }
                check_error_code("fetch", error_code)?;
                if let Some((partition, code)) = refused {
                    let what = format!("fetch of partition {partition}");
                    return Err(PerfError::Rejected { what, code });
                }
                if damaged > 0 {
                    return Err(PerfError::Usage(format!(
                        "{damaged} batches failed the checksum check"
                    )));
                }
                if carried.bytes == 0 {
                    self.empty_responses += 1;
                } else {
                    account.record_response(asked_at, now, carried);
                }
            }
            if !more {
                return Ok(());
            }
        }
    }
}
