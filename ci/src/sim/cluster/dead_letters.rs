//! The dead letter queue of the simulated share group, and the check that every rejected record gets a dead letter.

use super::client::{Client, LARGE_VALUE_BYTES, SMALL_VALUE_BYTES};
use super::nodes::CONVERGENCE_TIMEOUT;
use super::share_group::ShareMember;
use crate::sim::invariants::{Check, Violation};
use bytes::Bytes;
use millrace_rt as rt;
use millrace_wire::batch::Batch;
use std::collections::BTreeSet;
use std::time::Duration;

pub const QUEUE: &str = "dlq.failed";
pub const SETTINGS: [(&str, &str); 2] = [
    ("errors.deadletterqueue.topic.name", QUEUE),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];

pub async fn create_queue(replicas: i16) -> Client {
    let mut queue = Client::of(QUEUE);
    let settings = [
        ("errors.deadletterqueue.group.enable", "true"),
        ("min.insync.replicas", "2"),
    ];
    queue.create_topic(1, replicas, &settings).await;
    queue
}

/// The partitions and offsets that the dead letters name.
pub async fn origins(queue: &mut Client) -> BTreeSet<(i64, i64)> {
    let (mut found, mut next) = (BTreeSet::new(), 0);
    loop {
        let mut bytes = Bytes::from(queue.fetch(0, next).await.unwrap_or_default());
        if bytes.is_empty() {
            return found;
        }
        while let Some(batch) = Batch::take(&mut bytes).expect("a valid batch") {
            next = batch.header.next_offset().0;
            for record in batch.records(1 << 20).expect("valid records") {
                let record = record.expect("a valid record");
                let number = |index: usize| {
                    let text = record.headers[index].value.as_deref().unwrap_or_default();
                    String::from_utf8_lossy(text).parse().expect("a number")
                };
                let bytes = record.value.as_ref().map_or(0, Bytes::len);
                assert!(
                    [SMALL_VALUE_BYTES, LARGE_VALUE_BYTES].contains(&bytes),
                    "the value was not copied"
                );
                found.insert((number(1), number(2)));
            }
        }
    }
}

/// Keeps fetching meanwhile, because a leader writes dead letters only for the share-partitions that it has loaded.
pub async fn check_rejected(member: &mut ShareMember, partitions: i32) -> Check {
    let (mut queue, began) = (Client::of(QUEUE), rt::now());
    loop {
        let found = origins(&mut queue).await;
        let mut rejected = member.rejected.iter();
        let Some((index, offset)) =
            rejected.find(|(index, offset)| !found.contains(&((*index).into(), *offset)))
        else {
            return Ok(());
        };
        if rt::now() - began > CONVERGENCE_TIMEOUT {
            return Err(Violation::new(
                "a rejected record gets a dead letter",
                format!("{index}-{offset} has none"),
            ));
        }
        for index in 0..partitions {
            member.work(index, false).await?;
        }
        rt::sleep(Duration::from_millis(200)).await;
    }
}
