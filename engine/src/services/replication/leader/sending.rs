//! Builds and writes the leader's messages on a replication stream, within the follower's window.

use super::super::catch_up::{Lane, next_credit};
use super::super::wire::{self, PartitionUpdate};
use super::super::write_items;
use super::{Due, InFlightMessage, LeaderSession, end_subscription};
use crate::peers::PeerWriter;
use crate::peers::frame::{self, FrameKind};
use crate::replica::Subscriber;
use millrace_records::{BatchHeader, CRC_START};
use millrace_rt as rt;
use millrace_storage::log::read::ReadRequest;
use millrace_storage::requests::RecordChunk;
use millrace_types::Offset;
use millrace_types::limits::{IO_BYTES_MAX, REPLICATION_FRAME_BYTES};
use std::io;
use std::time::Duration;

/// How long an offset update waits for a message with records to piggyback on.
const OFFSET_UPDATE_DELAY: Duration = Duration::from_millis(5);

/// The most record bytes read from one partition before the next gets its turn, unless a single batch is larger.
const PARTITION_READ_BYTES_MAX: usize = 256 << 10;

const READ_ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

impl LeaderSession<'_> {
    pub(super) async fn send_loop(&self, write: &mut PeerWriter) -> io::Result<()> {
        let stream = self.stream;
        let (mut number, lane) = (0, stream.follower.lane);
        let (mut written, mut credit) = (self.shard.journal.written_bytes(), 0);
        while !self.shard.stopping.get() {
            let woken = stream.wake.notified();
            let cancelled = stream.cancelled.take();
            if !cancelled.is_empty() {
                write_items(write, FrameKind::Unsubscribe, &cancelled).await?;
                continue;
            }
            let responses = stream.responses.take();
            if !responses.is_empty() {
                write_items(write, FrameKind::SubscribeResponse, &responses).await?;
                // Send records only after the response: until then the follower ignores them.
                let subscriptions = stream.subscriptions.borrow();
                for id in responses.iter().map(|response| response.partition) {
                    let Some(subscription) = subscriptions.get(&id) else {
                        continue;
                    };
                    if let Some(replica) = subscription.active_replica() {
                        replica
                            .subscribers
                            .add(stream.follower.node, subscription.clone());
                        subscription.advanced();
                        // Only a subscriber is notified of an ISR shrink, and the response may have waited behind a blocked write.
                        if !replica.assignment.is_in_isr(stream.follower.node) {
                            subscription.clone().out_of_sync();
                            self.isr_requests.request_check();
                        }
                    } else {
                        // The follower has ignored any cancellation that preceded the response.
                        stream.send_cancellation(subscription, id);
                        end_subscription(subscription);
                    }
                }
                continue;
            }
            let is_full = stream.is_window_full();
            let has_records = !stream.records_due.borrow().is_empty();
            if is_full || !has_records {
                if is_full || stream.offset_updates_due.borrow().is_empty() {
                    woken.await;
                    continue;
                }
                if rt::timeout(OFFSET_UPDATE_DELAY, woken).await.is_some() {
                    continue;
                }
            }
            number += 1;
            let (updates, chunks) = self.build_message(number).await?;
            let bytes = updates.iter().map(|update| update.bytes as usize).sum();
            self.shard.replication().count_sent(bytes);
            if updates.is_empty() {
                continue;
            }
            if lane != Lane::Live {
                self.pacer.throttle_send(lane, bytes).await;
                let before = std::mem::replace(&mut written, self.shard.journal.written_bytes());
                credit = next_credit(credit, written - before, bytes);
                stream
                    .window_bytes
                    .set(self.pacer.catch_up_window(lane, credit));
            } else if !chunks.is_empty() {
                self.pacer.on_live_records();
            }
            let payload: Vec<&[u8]> = chunks.iter().map(AsRef::as_ref).collect();
            debug_assert_eq!(
                bytes,
                payload.iter().map(|chunk| chunk.len()).sum::<usize>(),
                "payload size of message {number}"
            );
            let meta = wire::encode_records(number, &updates);
            frame::write(write, FrameKind::Records, &meta, &payload).await?;
            rt::yield_if_needed().await;
        }
        Ok(())
    }

    /// Builds the next message from the records of as many queued partitions as fit, and all pending offset updates.
    async fn build_message(
        &self,
        number: u64,
    ) -> io::Result<(Vec<PartitionUpdate>, Vec<RecordChunk>)> {
        let stream = self.stream;
        debug_assert!(
            !stream.is_window_full(),
            "the window is full: {} bytes are in flight",
            stream.in_flight_bytes.get()
        );
        let (mut updates, mut chunks) = (Vec::new(), Vec::new());
        let (mut ends, mut bytes) = (Vec::new(), 0);
        let window_bytes = stream.window_bytes.get();
        while bytes < REPLICATION_FRAME_BYTES.min(window_bytes) {
            let Some((subscription, disk_read)) = stream.records_due.borrow_mut().pop_front()
            else {
                break;
            };
            debug_assert!(
                subscription.due.get() == Due::Records,
                "a subscription of node {} was queued twice",
                stream.follower.node
            );
            subscription.due.set(Due::Nothing);
            let Some(replica) = subscription.active_replica() else {
                continue;
            };
            let (next, started_end) = (subscription.next_offset.get(), replica.log.started_end());
            let is_deleted = || next < replica.log.log_start();
            let is_awaited = || {
                let (high_watermark, now) = (replica.log.high_watermark(), rt::now());
                subscription
                    .stall
                    .is_stalled(high_watermark, started_end, now)
            };
            // A cancellation moves a returning replica to the live lane.
            if is_deleted() || stream.follower.lane == Lane::Returning && is_awaited() {
                stream.cancel(&subscription, replica.id);
                continue;
            }
            let request = ReadRequest {
                offset: next,
                max_bytes: PARTITION_READ_BYTES_MAX.min(window_bytes),
                disk_read_bytes: IO_BYTES_MAX.min(window_bytes.max(PARTITION_READ_BYTES_MAX)),
                at_least_one: true,
            };
            let reader = replica.log.reader();
            let read = if let Some(read) = disk_read {
                read.result
            } else if next >= started_end {
                Ok(reader.read_queued(request))
            } else if matches!(stream.follower.lane, Lane::CatchUp | Lane::Throttled) {
                // No producer waits for this lane, and its pace has to limit the reads.
                reader.read(request, started_end).await
            } else if let Some(read) = reader.read_memory(request, started_end) {
                Ok(read)
            } else {
                subscription.due.set(Due::Records);
                self.defer_records(&replica, subscription, request);
                continue;
            };
            let read = match read {
                Ok(read) => read,
                Err(error) => {
                    let logged_at = stream.read_error_logged_at.get();
                    let is_due =
                        logged_at.is_none_or(|at| rt::now() - at > READ_ERROR_LOG_INTERVAL);
                    if is_due && !is_deleted() {
                        stream.read_error_logged_at.set(Some(rt::now()));
                        tracing::error!(partition = %replica.log.dir.display(), %error, "cannot read records for a follower");
                    }
                    stream.cancel(&subscription, replica.id);
                    continue;
                }
            };
            let Some((end, headers_crc)) = scan_batches(&read.records) else {
                continue;
            };
            subscription.next_offset.set(end);
            ends.push((subscription.clone(), end));
            updates.push(subscription.partition_update(&replica, read.bytes as u32, headers_crc));
            bytes += read.bytes;
            chunks.extend(read.records);
            if subscription.has_unsent_records(&replica) {
                subscription.advanced();
            }
        }
        for subscription in stream.offset_updates_due.take() {
            if subscription.due.get() == Due::OffsetUpdate {
                subscription.due.set(Due::Nothing);
            }
            if let Some(replica) = subscription.active_replica() {
                updates.push(subscription.partition_update(&replica, 0, 0));
            }
        }
        if bytes > 0 {
            debug_assert!(
                stream
                    .in_flight
                    .borrow()
                    .back()
                    .is_none_or(|last| last.number < number),
                "message {number} is out of order"
            );
            stream
                .in_flight_bytes
                .set(stream.in_flight_bytes.get() + bytes);
            stream.in_flight.borrow_mut().push_back(InFlightMessage {
                number,
                bytes,
                ends,
            });
        }
        Ok((updates, chunks))
    }
}

/// Returns the offset after these batches and their [`PartitionUpdate::headers_crc`]; `None` if there are no batches.
fn scan_batches(records: &[RecordChunk]) -> Option<(Offset, u32)> {
    let mut end = None;
    let mut hasher = crc32fast::Hasher::new();
    for chunk in records {
        let mut bytes: &[u8] = chunk.as_ref();
        while let Ok(header) = BatchHeader::parse(bytes) {
            hasher.update(&bytes[..CRC_START]);
            end = Some(header.next_offset());
            bytes = bytes.get(header.size..).unwrap_or_default();
        }
    }
    end.map(|end| (end, hasher.finalize()))
}
