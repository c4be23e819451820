//! Writes the dead letters of a share-partition to its group's topic (KIP-1191).
//!
//! A write is retried until it succeeds or the group has no queue. Meanwhile the start offset waits, and the limit on records in
//! flight bounds the backlog.

use super::Shares;
use super::partitions::HostedSharePartition;
use super::rpc::ShareRpcError;
use crate::services::forwarding::ForwardError;
use crate::services::partitions::{self, Prepared, ScannedRecord};
use crate::services::remote::{Blob, Rpc};
use crate::shard::Shard;
use crate::shard::limits::Limit;
use millrace_coord::share::records::ShareKey;
use millrace_coord::share::{FailedRecord, FailureCause, SHARE_TOPIC, ShareError, SharePartition};
use millrace_meta::config::dead_letters::GROUP_ENABLE;
use millrace_meta::{Command, Overrides, Topic};
use millrace_records::build;
use millrace_rt::{self as rt, Mono};
use millrace_storage::requests::{Acks, AppendItem};
use millrace_types::limits::BATCH_HEADER_BYTES;
use millrace_types::{Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The writes of a shard that are in flight, each with one batch.
pub(super) const WRITES_MAX: u64 = 8;
/// Of those, the retries. A topic that does not respond must not hold up the dead letters of other groups.
pub(super) const RETRIES_MAX: u64 = 2;
const LETTERS_MAX: usize = 1_000;
/// A batch is no larger, unless it has one dead letter.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// A larger record is not copied, whatever the topic allows.
const COPY_BYTES_MAX: usize = 8 << 20;
/// Of the log, for one batch. Failed records may be far apart.
const SCAN_BYTES_MAX: u64 = 4 << 20;
/// Below the timeout of an RPC.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(3);
/// A leader election takes less, and is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(10);
/// How long a reset or a deletion waits for the dead letters of its group.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Appends a batch as a producer with `acks=all` does.
#[derive(Serialize, Deserialize)]
pub(super) struct AppendDeadLetters {
    partition: PartitionId,
    count: i32,
    /// Encoded, without a batch header.
    records: Blob,
}

impl Rpc for AppendDeadLetters {
    const NAME: &'static str = "append-dead-letters";
    type Response = Result<(), ForwardError>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        // The append checks the timestamp against this node's clock, from which the sender's may differ by any amount.
        let batch = build::batch(self.count, &self.records.0, rt::wall_ms(), None);
        drop(self.records);
        let items = vec![AppendItem {
            partition: self.partition,
            batch: batch.into(),
        }];
        let appending = shard.partitions().append_prepared(
            items,
            Prepared::default(),
            Acks::All,
            Some(APPEND_TIMEOUT),
        );
        appending
            .await
            .pop()
            .expect("one result for one item")
            .map(drop)
            .map_err(|rejected| rejected.error.into())
    }

    fn blobs(&mut self) -> Vec<&mut Blob> {
        vec![&mut self.records]
    }
}

/// Has a partition's leader load a share-partition that no member may be fetching.
#[derive(Serialize, Deserialize)]
pub(super) struct ResumeDeadLetters(ShareKey);

impl Rpc for ResumeDeadLetters {
    const NAME: &'static str = "resume-dead-letters";
    type Response = Result<(), ShareRpcError>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        Some(self.0.partition)
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        shard
            .shares()
            .hosted(&self.0.group, self.0.partition)
            .await?;
        Ok(())
    }
}

/// What a dead letter copies from its record.
#[derive(Clone, Default)]
struct Original {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    /// Encoded, and without those that the dead letter has itself.
    headers: Vec<u8>,
    header_count: usize,
}

impl Original {
    fn of(record: &ScannedRecord<'_>) -> Original {
        let mut original = Original {
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            ..Original::default()
        };
        for (name, value) in record
            .headers()
            .filter(|(name, _)| !HEADERS.iter().any(|own| own.as_bytes() == *name))
        {
            put(&mut original.headers, Some(name));
            put(&mut original.headers, value);
            original.header_count += 1;
        }
        original
    }
}

/// The copy of a failed record, or why its dead letter lacks it.
type Content = Result<Original, &'static str>;

const HEADERS: [&str; 6] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
];

const DELETED: &str = " The record is no longer in the log.";
const UNREADABLE: &str = " The record cannot be decoded, or is no longer in the log.";
const TOO_LARGE: &str = " The record is too large to copy.";

fn put(body: &mut Vec<u8>, bytes: Option<&[u8]>) {
    build::zigzag(bytes.map_or(-1, |bytes| bytes.len() as i64), body);
    body.extend_from_slice(bytes.unwrap_or_default());
}

/// Encodes a dead letter with Kafka's headers and messages.
fn encode(
    hosted: &HostedSharePartition,
    queue: &Topic,
    record: &FailedRecord,
    content: &Content,
    index: usize,
) -> Vec<u8> {
    let cause = match record.cause {
        FailureCause::Rejected => "Offset rejected by client.",
        FailureCause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
    };
    let values = [
        hosted.replica.assignment.topic().name.clone(),
        hosted.key.partition.index.to_string(),
        record.offset.to_string(),
        hosted.key.group.clone(),
        record.delivery_count.to_string(),
        format!("{cause}{}", content.as_ref().err().unwrap_or(&"")),
    ];
    // The attributes and the timestamp delta.
    let mut body = vec![0, 0];
    build::zigzag(index as i64, &mut body);
    let nothing = Original::default();
    let original = content.as_ref().unwrap_or(&nothing);
    // A compacted topic rejects a null key.
    let origin = || values[..3].join("-").into_bytes();
    let origin = queue.config.cleanup_policy.compact.then(origin);
    put(&mut body, original.key.as_deref().or(origin.as_deref()));
    put(&mut body, original.value.as_deref());
    build::zigzag((original.header_count + HEADERS.len()) as i64, &mut body);
    body.extend_from_slice(&original.headers);
    for (name, value) in HEADERS.iter().zip(&values) {
        put(&mut body, Some(name.as_bytes()));
        put(&mut body, Some(value.as_bytes()));
    }
    let mut encoded = Vec::new();
    put(&mut encoded, Some(&body));
    encoded
}

impl Shares {
    /// A group without a queue has none: removing the queue is the way to discard them.
    pub(super) async fn has_unwritten_dead_letters(
        &self,
        key: &ShareKey,
    ) -> Result<bool, ShareError> {
        let image = self.shard.image();
        if image.dead_letter_queue(&key.group).is_none()
            || image.topic(SHARE_TOPIC).is_none()
            || image.partition(key.partition).is_none()
        {
            return Ok(false);
        }
        let stored = self.read_state(key).await?;
        Ok(stored.is_some_and(|stored| stored.has_unwritten_dead_letters()))
    }

    /// Waits until the dead letters of all these partitions are written, so that a rejected request has changed none of them.
    ///
    /// # Errors
    /// [`ShareError::UnwrittenDeadLetters`] after a few seconds.
    pub(super) async fn drain_dead_letters(
        &self,
        group: &str,
        partitions: Vec<PartitionId>,
    ) -> Result<(), ShareError> {
        let mut deadline = None;
        for partition in partitions {
            let group = group.to_owned();
            let key = ShareKey { group, partition };
            while self.has_unwritten_dead_letters(&key).await? {
                if rt::now() >= *deadline.get_or_insert(rt::now() + DRAIN_TIMEOUT) {
                    return Err(ShareError::UnwrittenDeadLetters);
                }
                self.clone().resume_dead_letters(vec![key.clone()]).await;
                rt::sleep(BACKOFF_MIN).await;
            }
        }
        Ok(())
    }

    pub(super) async fn resume_dead_letters(self, keys: Vec<ShareKey>) {
        let remote = self.shard.remote();
        let mut unreachable = BTreeSet::new();
        for key in keys {
            let leader = self
                .shard
                .borrow_image()
                .partition(key.partition)
                .map(|meta| meta.leader);
            if unreachable.contains(&leader) {
                continue;
            }
            // The next round tries again. A leader that cannot load the state logs that itself.
            if let Err(error) = remote
                .call_leader(key.partition, ResumeDeadLetters(key))
                .await
            {
                tracing::debug!(%error, "cannot resume dead letters");
                unreachable.insert(leader);
            }
        }
    }

    /// Runs until no failed record is left, or the share-partition is unloaded.
    pub(super) async fn write_dead_letters(self, hosted: Rc<HostedSharePartition>) {
        let (mut failing_since, mut logged): (Option<Mono>, _) = (None, None);
        let next = |machine: &mut SharePartition| {
            machine.discard_without_queue();
            Vec::from_iter(machine.failed_records().take(LETTERS_MAX))
        };
        while let Ok((records, changes)) = self.step(&hosted, next) {
            // Otherwise a record could have a dead letter, and be delivered again by the next leader.
            if records.is_empty() || self.wait_stored(&hosted, changes).await.is_err() {
                break;
            }
            let retry = match failing_since {
                Some(_) => Some(self.state().dead_letter_retries.acquire(1).await),
                None => None,
            };
            let written = self.write_some(&hosted, &records).await;
            drop(retry);
            let cause = match written {
                Ok(written) => {
                    failing_since = None;
                    match self.step(&hosted, |machine| machine.archive(&records[..written])) {
                        Ok(_) => continue,
                        Err(_unloaded) => break,
                    }
                }
                Err(cause) => cause,
            };
            let now = rt::now();
            let failing = now.since(*failing_since.get_or_insert(now));
            if failing >= REPORT_AFTER {
                self.shard.limit_hits.record(Limit::DeadLetters, 1);
                // A new cause is logged sooner: the operator is repairing the previous one.
                let is_due = |(at, before): &(Mono, String)| {
                    now.since(*at)
                        >= if *before == cause {
                            LOG_INTERVAL
                        } else {
                            REPORT_AFTER
                        }
                };
                if logged.as_ref().is_none_or(is_due) {
                    logged = Some((now, cause.clone()));
                    tracing::warn!(
                        group = hosted.key.group,
                        topic = %hosted.replica.assignment.topic().name,
                        partition = hosted.key.partition.index,
                        first_offset = %records[0].offset,
                        "retrying the dead letters of a share group: {cause}"
                    );
                }
            }
            rt::sleep(failing.clamp(BACKOFF_MIN, BACKOFF_MAX)).await;
        }
        hosted.is_writing_dead_letters.set(false);
    }

    /// Writes the dead letters of the first records, and returns their number.
    async fn write_some(
        &self,
        hosted: &HostedSharePartition,
        records: &[FailedRecord],
    ) -> Result<usize, String> {
        let _turn = self.state().dead_letter_writes.acquire(1).await;
        let image = self.shard.borrow_image().clone();
        let Some(queue) = image.dead_letter_queue(&hosted.key.group) else {
            return Ok(0);
        };
        let of_topic =
            |cause: String| format!("cannot write to the topic {}: {cause}", queue.topic);
        let existing = image.topic(queue.topic);
        queue
            .authorize(existing.map(|topic| &*topic.config), &image.broker_config)
            .map_err(of_topic)?;
        let topic = match existing {
            Some(topic) => topic.clone(),
            None => self
                .create_dead_letter_topic(queue.topic)
                .await
                .map_err(of_topic)?,
        };
        let contents = if queue.copies_records {
            self.read_contents(hosted, records).await?
        } else {
            vec![Ok(Original::default()); records.len()]
        };
        let index = hosted.key.partition.index % topic.partitions.len() as i32;
        let bytes_max = BATCH_BYTES_MAX.min(topic.config.max_message_bytes as usize);
        let (mut body, mut count) = (Vec::new(), 0);
        for (record, content) in records.iter().zip(contents) {
            let letter = encode(hosted, &topic, record, &content, count);
            if count > 0 && BATCH_HEADER_BYTES + body.len() + letter.len() > bytes_max {
                break;
            }
            body.extend(letter);
            count += 1;
        }
        let partition = PartitionId::new(topic.id, index);
        let mut appended = self.append_dead_letters(partition, count, body).await;
        if count == 1 && matches!(appended, Err(ForwardError::TooLarge(_))) {
            let letter = encode(hosted, &topic, &records[0], &Err(TOO_LARGE), 0);
            appended = self.append_dead_letters(partition, 1, letter).await;
        }
        appended
            .map(|()| count)
            .map_err(|error| of_topic(error.to_string()))
    }

    async fn append_dead_letters(
        &self,
        partition: PartitionId,
        count: usize,
        body: Vec<u8>,
    ) -> Result<(), ForwardError> {
        let _held = self.shard.responses.hold(BATCH_HEADER_BYTES + body.len());
        let request = AppendDeadLetters {
            partition,
            count: count as i32,
            records: Blob(body.into()),
        };
        self.shard.remote().call_leader(partition, request).await?
    }

    /// Returns the contents of at least the first record.
    async fn read_contents(
        &self,
        hosted: &HostedSharePartition,
        records: &[FailedRecord],
    ) -> Result<Vec<Content>, String> {
        let range = records[0].offset..records[records.len() - 1].offset + 1;
        let (mut found, mut bytes, mut stopped_at) = (BTreeMap::<Offset, Content>::new(), 0, None);
        let mut visit = |record: &ScannedRecord<'_>| {
            if records
                .binary_search_by_key(&record.offset, |failed| failed.offset)
                .is_ok()
            {
                let size = record.content_bytes();
                let copy = (size <= COPY_BYTES_MAX).then(|| Original::of(record));
                found.insert(record.offset, copy.ok_or(TOO_LARGE));
                bytes += size;
            }
            if bytes < BATCH_BYTES_MAX {
                return ControlFlow::Continue(());
            }
            stopped_at = Some(record.offset + 1);
            ControlFlow::Break(())
        };
        let service = self.shard.partitions();
        let scanned = partitions::scan(
            &service,
            hosted.key.partition,
            range,
            SCAN_BYTES_MAX,
            &mut visit,
        )
        .await;
        let scanned =
            scanned.map_err(|error| format!("cannot read the failed records: {error}"))?;
        let end = stopped_at.unwrap_or(scanned.next);
        if end <= records[0].offset {
            return Err("the failed records are above the high watermark".to_owned());
        }
        let absent = if scanned.unreadable_batches > 0 {
            UNREADABLE
        } else {
            DELETED
        };
        let read = records.iter().take_while(|record| record.offset < end);
        Ok(read
            .map(|record| found.remove(&record.offset).unwrap_or(Err(absent)))
            .collect())
    }

    async fn create_dead_letter_topic(&self, name: &str) -> Result<Arc<Topic>, String> {
        let image = self.shard.borrow_image().clone();
        let create = Command::CreateTopic {
            id: TopicId::from_random(rt::random_u64(), rt::random_u64()),
            name: name.to_owned(),
            internal: false,
            partitions: image.broker_config.num_partitions,
            replication_factor: image.default_replication_factor(),
            has_automatic_replicas: image.has_automatic_replicas(),
            assignment: Vec::new(),
            overrides: Overrides::from([(GROUP_ENABLE.to_owned(), "true".to_owned())]),
        };
        self.shard
            .metadata()
            .propose(create)
            .await
            .map_err(|error| error.to_string())?;
        let created = self.shard.borrow_image().topic(name).cloned();
        created.ok_or_else(|| "it was deleted".to_owned())
    }
}
