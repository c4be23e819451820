//! `millrace consume --group`: prints the partitions that the group assigns.
//!
//! A committed offset never passes a record that has not been written to standard output in full.

use super::member::{Member, TopicOffsets, needs_rejoin};
use super::outbox::Outbox;
use super::{Args, Consumed};
use crate::reader::{Reader, report_truncation};
use crate::schemas::Registry;
use millrace_client::assignment::Assignment;
use millrace_client::positions::{self, LogPosition};
use millrace_client::{ClientError, Cluster, groups};
use millrace_common::command::interrupt;
use millrace_common::failure::Failure;
use millrace_common::position::{PartitionOffsets, TopicRange};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

/// The time between heartbeats, and between commits.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const IDLE: Duration = Duration::from_millis(50);
const REDELIVERY: &str = "The group receives the records since its last commit again.";

/// `ranges` has the start offsets of partitions without a committed offset.
pub fn run(
    args: &Args,
    group: &str,
    cluster: Cluster,
    ranges: &[TopicRange],
    consumed: &Consumed,
) -> Result<(), Failure> {
    let stdout = std::io::stdout().as_fd().try_clone_to_owned();
    let mut session = Session {
        args,
        group,
        cluster,
        consumed,
        member: Member::new(group),
        registry: args.registry()?,
        outbox: stdout
            .and_then(|fd| Outbox::new(fd.into()))
            .map_err(Failure::output)?,
        queued_topic: String::new(),
        once_written: PartitionOffsets::new(),
        written: TopicOffsets::new(),
        committed: TopicOffsets::new(),
        epochs: BTreeMap::new(),
    };
    let result = session.consume(ranges);
    session.close(result)
}

struct Session<'a> {
    args: &'a Args,
    group: &'a str,
    cluster: Cluster,
    consumed: &'a Consumed,
    member: Member,
    /// The records of one poll, which are all from `queued_topic`.
    outbox: Outbox,
    registry: Option<Registry>,
    queued_topic: String,
    /// The positions when the outbox is empty. They also pass transaction markers and aborted records.
    once_written: PartitionOffsets,
    /// The offsets to commit, for exactly the assigned partitions.
    written: TopicOffsets,
    committed: TopicOffsets,
    /// The leader epochs to commit with `written`.
    epochs: BTreeMap<(String, i32), i32>,
}

impl Session<'_> {
    fn consume(&mut self, ranges: &[TopicRange]) -> Result<(), Failure> {
        if self.args.from.is_some() {
            let committed = groups::committed(&mut self.cluster, self.group)?;
            if committed
                .keys()
                .any(|(topic, _)| self.args.topic.contains(topic))
            {
                eprintln!(
                    "millrace: note: the committed offsets of group {} take precedence over --from; \
                     `millrace group reset-offsets` changes them",
                    self.group
                );
            }
        }
        while let Some(assignment) = self.member.join(&mut self.cluster, &self.args.topic)? {
            let reader = self.resume(&assignment, ranges)?;
            let flow = self.print_generation(reader)?;
            self.once_written.clear();
            if flow.is_break() {
                break;
            }
            self.written.clear();
            self.committed.clear();
        }
        self.outbox.discard();
        while !self.outbox.is_empty() && self.write()? {}
        Ok(())
    }

    fn resume(
        &mut self,
        assignment: &Assignment,
        ranges: &[TopicRange],
    ) -> Result<Reader, Failure> {
        let committed = groups::committed_positions(&mut self.cluster, self.group)?;
        let unfinished = self.outbox.discard();
        let mut assigned = Vec::new();
        for range in ranges {
            let Some(partitions) = assignment
                .get(&range.topic)
                .filter(|partitions| !partitions.is_empty())
            else {
                continue;
            };
            self.await_metadata(&range.topic, partitions.last().copied())?;
            let start = |partition: &i32| {
                let known = committed.get(&(range.topic.clone(), *partition)).copied();
                // A partition that was added since the command started is read from its beginning.
                let first = range.starts.get(partition).copied().unwrap_or(0);
                (
                    *partition,
                    known.unwrap_or(LogPosition::without_epoch(first)),
                )
            };
            let mut starts =
                self.validate(&range.topic, &partitions.iter().map(start).collect())?;
            self.written.insert(range.topic.clone(), starts.clone());
            if let Some(record) = unfinished.filter(|_| range.topic == self.queued_topic) {
                starts
                    .entry(record.partition)
                    .and_modify(|start| *start = (record.offset + 1).max(*start));
            }
            assigned.push(TopicRange {
                starts,
                ..range.clone()
            });
        }
        if assigned.is_empty() {
            eprintln!(
                "millrace: note: other members of group {} have all the partitions",
                self.group
            );
        }
        let mut reader = Reader::open(&mut self.cluster, assigned, self.args.isolation)?;
        reader.set_epochs(&self.epochs);
        Ok(reader)
    }

    /// Returns the offsets from which no record is skipped, and notes their leader epochs.
    fn validate(
        &mut self,
        topic: &str,
        stored: &BTreeMap<i32, LogPosition>,
    ) -> Result<PartitionOffsets, ClientError> {
        let mut starts = PartitionOffsets::new();
        for (partition, valid) in positions::validate(&mut self.cluster, topic, stored)? {
            if valid.offset < stored[&partition].offset {
                report_truncation(topic, partition, stored[&partition].offset, valid.offset);
            }
            self.epochs
                .insert((topic.to_owned(), partition), valid.epoch);
            starts.insert(partition, valid.offset);
        }
        Ok(starts)
    }

    /// The group leader's broker may learn of a new partition before this member's does.
    fn await_metadata(&mut self, topic: &str, last: Option<i32>) -> Result<(), ClientError> {
        self.cluster.retry(|cluster| {
            if cluster
                .topic_once(topic, false)?
                .partitions
                .last()
                .map(|p| p.index)
                < last
            {
                return Err(ClientError::NoLeader(format!("a new partition of {topic}")));
            }
            Ok(())
        })
    }

    /// Returns `Continue` if the member has to rejoin, and `Break` if the command is done.
    fn print_generation(&mut self, mut reader: Reader) -> Result<ControlFlow<()>, Failure> {
        let mut last_heartbeat = Instant::now();
        while !interrupt::requested() && self.consumed.left(self.args) > 0 {
            if last_heartbeat.elapsed() >= HEARTBEAT_INTERVAL {
                // The commit comes first, so that it is complete if the heartbeat announces a rebalance.
                match self.commit() {
                    Err(error) if needs_rejoin(&error) => {
                        eprintln!("millrace: warning: {error}\n  {REDELIVERY}");
                        return Ok(ControlFlow::Continue(()));
                    }
                    result => result?,
                }
                if !self.member.heartbeat(&mut self.cluster)? {
                    return Ok(ControlFlow::Continue(()));
                }
                last_heartbeat = Instant::now();
            } else if !self.outbox.is_empty() {
                self.write()?;
            } else if !reader.is_done() {
                self.fetch(&mut reader)?;
            } else if self.args.end().is_some() {
                break;
            } else {
                std::thread::sleep(IDLE);
            }
            if let Some(written) = self
                .written
                .get_mut(&self.queued_topic)
                .filter(|_| self.outbox.is_empty())
            {
                written.append(&mut self.once_written);
            }
        }
        Ok(ControlFlow::Break(()))
    }

    fn fetch(&mut self, reader: &mut Reader) -> Result<(), Failure> {
        let mut left = self.consumed.left(self.args);
        let advance = reader.poll(&mut self.cluster, &mut |topic, partition, mut record| {
            if let Some(registry) = &mut self.registry {
                registry.decode(topic, partition, &mut record)?;
            }
            self.outbox
                .push(&self.args.format, topic, partition, &record)
                .map_err(Failure::output)?;
            left -= 1;
            Ok(if left == 0 || self.outbox.is_full() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        let epochs = advance.epochs.into_iter();
        self.epochs
            .extend(epochs.map(|(partition, epoch)| ((advance.topic.clone(), partition), epoch)));
        (self.queued_topic, self.once_written) = (advance.topic, advance.offsets);
        Ok(())
    }

    /// Returns false if the output is blocked.
    fn write(&mut self) -> Result<bool, Failure> {
        let mut written = self.written.get_mut(&self.queued_topic);
        let result = self.outbox.write(|record| {
            self.consumed.add(record.value_bytes);
            if let Some(next) = written
                .as_mut()
                .and_then(|offsets| offsets.get_mut(&record.partition))
            {
                *next = (record.offset + 1).max(*next);
            }
        });
        result.map_err(Failure::output)
    }

    fn commit(&mut self) -> Result<(), ClientError> {
        if self.written != self.committed {
            self.member
                .commit(&mut self.cluster, &self.written, &self.epochs)?;
            self.committed.clone_from(&self.written);
        }
        Ok(())
    }

    fn close(mut self, result: Result<(), Failure>) -> Result<(), Failure> {
        // The last commit is retried even after Ctrl-C, but not after an error that has used up the retries.
        self.cluster
            .stop_retrying_when(if result.is_ok() { || false } else { || true });
        let committed = match &result {
            // The last records probably were still in the pipe when its reader exited.
            Err(Failure::BrokenPipe) => Ok(()),
            Ok(()) | Err(Failure::Message { .. }) => self
                .commit()
                .map_err(|error| Failure::from(error).with_advice(REDELIVERY)),
        };
        if let Err(error) = self.member.leave(&mut self.cluster) {
            eprintln!(
                "millrace: warning: group {} keeps this member until its session expires: {error}",
                self.group
            );
        }
        if let (Err(_), Err(failure)) = (&result, &committed) {
            eprintln!("millrace: {failure}");
        }
        result.and(committed)
    }
}
