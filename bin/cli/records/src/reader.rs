//! Reads offset ranges of several topics, in order within each partition. Follows leader changes and retention.

use crate::stable;
use millrace_client::fetcher::{Fetcher, is_out_of_range};
use millrace_client::offsets::{self, OffsetSpec};
use millrace_client::{ClientError, Cluster, IsolationLevel};
use millrace_common::command::interrupt;
use millrace_common::failure::Failure;
use millrace_common::position::{PartitionOffsets, TopicRange};
use millrace_wire::record::Record;
use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

/// How long brokers wait for records in one round over all topics; also how soon Ctrl-C is seen.
const WAIT_MS: usize = 500;

/// Failures in a row before the command fails, and the pause after each.
const FAILURES_MAX: u32 = 12;
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// Receives a topic, a partition and a record. `Break` ends the poll after this record.
pub type Handler<'a> = dyn FnMut(&str, i32, Record) -> Result<ControlFlow<()>, Failure> + 'a;

pub struct Reader {
    /// The topics with records left, in the order of their turns.
    topics: VecDeque<TopicReader>,
    /// Polls in a row that made no progress.
    idle_polls: usize,
    /// The first of those polls, or the last search for their cause.
    idle_since: Option<Instant>,
    /// Describes the first records that left the log before they were read.
    gap: Option<String>,
}

/// The next offsets of the partitions that a poll has moved.
pub struct Advance {
    pub topic: String,
    pub offsets: PartitionOffsets,
    /// The leader epochs to commit with them.
    pub epochs: BTreeMap<i32, i32>,
}

impl Reader {
    pub fn open(
        cluster: &mut Cluster,
        ranges: Vec<TopicRange>,
        isolation: IsolationLevel,
    ) -> Result<Reader, Failure> {
        let mut reader = Reader {
            topics: VecDeque::new(),
            idle_polls: 0,
            idle_since: None,
            gap: None,
        };
        for range in ranges {
            let fetcher = Fetcher::new(
                &cluster.topic(&range.topic, false)?,
                &range.starts,
                isolation,
            );
            reader.enqueue(TopicReader {
                range,
                fetcher,
                isolation,
                failures: 0,
                gap: None,
            });
        }
        Ok(reader)
    }

    /// Has the first fetches check that the logs still have the records of these leader epochs.
    pub fn set_epochs(&mut self, epochs: &BTreeMap<(String, i32), i32>) {
        for topic in &mut self.topics {
            for partition in topic.range.starts.keys() {
                if let Some(epoch) = epochs.get(&(topic.range.topic.clone(), *partition)) {
                    topic.fetcher.set_epoch(*partition, *epoch);
                }
            }
        }
    }

    fn enqueue(&mut self, mut topic: TopicReader) {
        topic
            .fetcher
            .retain(|partition, offset| offset < topic.range.end(partition));
        if !topic.fetcher.is_empty() {
            self.topics.push_back(topic);
        }
    }

    pub fn is_done(&self) -> bool {
        self.topics.is_empty()
    }

    /// Fails unless every record of the ranges has been delivered.
    pub fn check_complete(&self) -> Result<(), Failure> {
        match &self.gap {
            Some(gap) => Err(Failure::new(gap)),
            None if self.is_done() => Ok(()),
            None => Err(Failure::new("interrupted before the end")),
        }
    }

    /// Fetches once from the next topic. The reader must not be done, and is not usable after an error.
    pub fn poll(
        &mut self,
        cluster: &mut Cluster,
        handler: &mut Handler<'_>,
    ) -> Result<Advance, Failure> {
        let count = self.topics.len();
        let mut topic = self.topics.pop_front().expect("a topic is left");
        // An idle topic or leader must not hold up a busy one.
        let wait_ms = if self.idle_polls < count {
            0
        } else {
            WAIT_MS.div_ceil(count)
        };
        topic.poll(cluster, wait_ms as i32, handler)?;
        let advance = topic.advance();
        self.idle_polls = if advance.offsets.is_empty() {
            self.idle_polls + 1
        } else {
            0
        };
        self.gap = self.gap.take().or(topic.gap.take());
        self.enqueue(topic);
        self.check_progress(cluster)?;
        Ok(advance)
    }

    /// Fails if the reader has waited too long for records that it cannot get.
    fn check_progress(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        self.idle_since =
            (self.idle_polls > 0).then(|| self.idle_since.unwrap_or_else(Instant::now));
        if self
            .idle_since
            .take_if(|since| since.elapsed() >= stable::WAIT)
            .is_none()
        {
            return Ok(());
        }
        for topic in &self.topics {
            if topic.isolation == IsolationLevel::Committed
                && let Some(obstacle) = stable::obstacle(cluster, &topic.range)?
            {
                return Err(stable::failure(obstacle));
            }
        }
        Ok(())
    }
}

pub fn report_truncation(topic: &str, partition: i32, from: i64, to: i64) {
    eprintln!(
        "millrace: warning: the log of {topic}-{partition} was truncated; resuming at {to} instead of {from}"
    );
}

struct TopicReader {
    /// What is left to read.
    range: TopicRange,
    fetcher: Fetcher,
    isolation: IsolationLevel,
    failures: u32,
    gap: Option<String>,
}

impl TopicReader {
    fn poll(
        &mut self,
        cluster: &mut Cluster,
        wait_ms: i32,
        handler: &mut Handler<'_>,
    ) -> Result<(), Failure> {
        let mut failed = None;
        let polled = self
            .fetcher
            .poll(cluster, wait_ms, &mut |partition, record: Record| {
                if record.offset >= self.range.end(partition) {
                    return ControlFlow::Continue(());
                }
                handler(&self.range.topic, partition, record).unwrap_or_else(|failure| {
                    failed = Some(failure);
                    ControlFlow::Break(())
                })
            });
        match polled {
            Ok(_) => self.failures = 0,
            Err(_) if interrupt::requested() => {}
            Err(error) => self.recover(cluster, error)?,
        }
        failed.map_or(Ok(()), Err)
    }

    fn advance(&mut self) -> Advance {
        let moved = self.range.starts.iter().filter_map(|(partition, before)| {
            // A fetch may return records beyond the range, which are not delivered.
            let next = self
                .fetcher
                .offset(*partition)?
                .min(self.range.end(*partition));
            if next < *before {
                report_truncation(&self.range.topic, *partition, *before, next);
            }
            (next != *before).then_some((*partition, next))
        });
        let offsets: PartitionOffsets = moved.collect();
        self.range.starts.extend(&offsets);
        let epoch = |partition: &i32| Some((*partition, self.fetcher.epoch(*partition)?));
        Advance {
            topic: self.range.topic.clone(),
            epochs: offsets.keys().filter_map(epoch).collect(),
            offsets,
        }
    }

    /// Makes the next poll likelier to succeed, or fails.
    fn recover(&mut self, cluster: &mut Cluster, error: ClientError) -> Result<(), ClientError> {
        self.failures += 1;
        if !(error.is_retriable() || is_out_of_range(&error)) || self.failures >= FAILURES_MAX {
            return Err(error);
        }
        if is_out_of_range(&error) {
            self.back_in_range(cluster)?;
        } else {
            tracing::debug!("retrying: {error}");
            std::thread::sleep(FAILURE_PAUSE);
        }
        self.fetcher.refresh(cluster)
    }

    /// Moves positions that retention (or a lost tail) left outside the log to its nearest end, and says so.
    fn back_in_range(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let name = &self.range.topic;
        let mut partitions = cluster.topic(name, false)?.partitions;
        partitions.retain(|p| self.fetcher.offset(p.index).is_some());
        let mut list = |spec| {
            offsets::list_retrying(
                cluster,
                name,
                &partitions,
                spec,
                IsolationLevel::Uncommitted,
            )
        };
        let (begins, ends) = (list(OffsetSpec::Earliest)?, list(OffsetSpec::Latest)?);
        for ((partition, begin), end) in begins.into_iter().zip(ends.into_values()) {
            if let Some(offset) = self
                .fetcher
                .offset(partition)
                .filter(|offset| !(begin..=end).contains(offset))
            {
                let to = offset.min(end).max(begin);
                eprintln!(
                    "millrace: partition {partition} now holds {begin} to {end}; resuming at {to} instead of {offset} (topic {name})"
                );
                self.fetcher.set_offset(partition, to);
                self.gap.get_or_insert_with(|| {
                    format!("offsets {} to {} of {name}-{partition} were deleted while the topic was read", offset.min(to), offset.max(to) - 1)
                });
            }
        }
        Ok(())
    }
}
