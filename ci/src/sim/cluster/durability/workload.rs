//! The single-partition topics of a durability run: their settings, their producers, and a consumer.

use super::copies::{self, RecordId};
use super::ledger::{Ledger, Stage};
use crate::sim::cluster::client::Client;
use crate::sim::cluster::nodes::Cluster;
use crate::sim::cluster::timestamps;
use crate::sim::invariants::Violation;
use crate::sim::seeds::Rng;
use bytes::Bytes;
use millrace_records::{BatchHeader, Compression};
use millrace_rt::{self as rt, Class};
use millrace_wire::batch::BatchBuilder;
use millrace_wire::record::Record;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Records whose ID is a multiple of this share a key, so that compaction has something to remove.
const SHARED_KEY_ONE_IN: u64 = 4;
const SMALL_PADDING_BYTES: u64 = 1_500;
const WRITE_THROUGH_PADDING_BYTES: u64 = 34_000;
const PAUSE_MS_MAX: u64 = 250;
/// Long enough to connect and to send a request that gets no response.
const SEND_TIME: Duration = Duration::from_millis(20);
/// Covers the default of `flush.ms`, and the flush itself.
const FLUSH_MS_MAX: u64 = 300;

#[derive(Clone, Copy, Debug)]
pub struct TopicSettings {
    /// The initial replication factor.
    replicas: i16,
    min_isr: u64,
    acks: &'static [i16],
    write_caching: bool,
    flush_ms: Option<u64>,
    flush_messages: Option<u64>,
    pub unclean: bool,
    pub compact: bool,
}

impl TopicSettings {
    pub fn draw(rng: &mut Rng) -> TopicSettings {
        let replicas = rng.pick(&[1, 2, 2, 3, 3]);
        TopicSettings {
            replicas,
            min_isr: rng.pick(&[1, 1, 1, 2, 2, 3]),
            acks: rng.pick(&[&[-1][..], &[-1], &[1], &[-1, 1, 0]]),
            write_caching: rng.one_in(3),
            flush_ms: rng.pick(&[None, Some(10), Some(2_000)]),
            flush_messages: rng.pick(&[None, None, Some(1), Some(5)]),
            unclean: rng.one_in(3),
            compact: rng.one_in(4),
        }
    }

    fn configs(&self) -> Vec<(&'static str, String)> {
        let policy = if self.compact { "compact" } else { "delete" };
        let mut configs = vec![
            ("min.insync.replicas", self.min_isr.to_string()),
            ("write.caching", self.write_caching.to_string()),
            ("unclean.leader.election.enable", self.unclean.to_string()),
            ("cleanup.policy", policy.to_string()),
            ("min.cleanable.dirty.ratio", "0.2".to_string()),
            ("segment.ms", "1500".to_string()),
            ("file.delete.delay.ms", "100".to_string()),
        ];
        configs.extend(self.flush_ms.map(|ms| ("flush.ms", ms.to_string())));
        configs.extend(
            self.flush_messages
                .map(|n| ("flush.messages", n.to_string())),
        );
        configs
    }

    /// How long an acknowledged record may be in memory only.
    pub fn unflushed_max(&self) -> Option<Duration> {
        let ms = self.flush_ms.unwrap_or(0) + FLUSH_MS_MAX;
        self.write_caching.then_some(Duration::from_millis(ms))
    }
}

pub struct Topic {
    pub name: &'static str,
    pub settings: TopicSettings,
    pub ledger: RefCell<Ledger>,
    pub is_producing: Cell<bool>,
    pub acknowledged: Cell<u64>,
}

pub fn batch(topic: &str, id: RecordId, padding_bytes: usize) -> Bytes {
    let key = if id.is_multiple_of(SHARED_KEY_ONE_IN) {
        0
    } else {
        id
    };
    let record = Record {
        timestamp_ms: timestamps::draw_ms(),
        key: Some(Bytes::copy_from_slice(&key.to_be_bytes())),
        value: Some(copies::value(topic, id, padding_bytes).into()),
        ..Record::default()
    };
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&record).expect("a small record");
    builder.build().expect("without compression")
}

impl Topic {
    pub fn new(name: &'static str, settings: TopicSettings) -> Topic {
        Topic {
            name,
            settings,
            ledger: RefCell::default(),
            is_producing: Cell::new(false),
            acknowledged: Cell::new(0),
        }
    }

    /// Creates the topic, and spawns its producer.
    pub async fn create(self: &Rc<Self>, cluster: &Cluster) {
        tracing::info!(topic = self.name, settings = ?self.settings, "run: creating a topic");
        let (mut client, configs) = (Client::of(self.name), self.settings.configs());
        client
            .create_topic(1, self.settings.replicas, &configs)
            .await;
        let rng = Rng::new(cluster.sim.random());
        let has_large = cluster.write_through.is_frequent();
        rt::spawn(Class::Background, self.clone().produce(rng, has_large));
    }

    /// Never retries a record, so that each has at most one offset.
    async fn produce(self: Rc<Self>, mut rng: Rng, has_large: bool) {
        let mut client = Client::of(self.name);
        for id in 1..=u64::MAX {
            rt::sleep(Duration::from_millis(rng.between(1, PAUSE_MS_MAX))).await;
            if !self.is_producing.get() {
                continue;
            }
            let padding = if has_large && rng.one_in(10) {
                WRITE_THROUGH_PADDING_BYTES
            } else {
                rng.below(SMALL_PADDING_BYTES)
            };
            let acks = rng.pick(self.settings.acks);
            let sending = client.append_batch(0, batch(self.name, id, padding as usize), acks);
            if acks == 0 {
                let _no_response = rt::timeout(SEND_TIME, sending).await;
            } else if let Some(Ok(offset)) = sending.await {
                self.acknowledged.set(self.acknowledged.get() + 1);
                let stage = if acks == 1 {
                    Stage::OnLeader
                } else {
                    Stage::Committed
                };
                self.track(id, offset, stage);
            }
        }
    }

    /// Enters a record in the ledger, unless compaction may remove it.
    pub fn track(&self, id: RecordId, offset: i64, stage: Stage) {
        if !(self.settings.compact && id.is_multiple_of(SHARED_KEY_ONE_IN)) {
            self.ledger.borrow_mut().add(id, offset, stage, rt::now());
        }
    }

    /// The committed records by offset; `None` if a request fails.
    pub async fn read(&self) -> Option<BTreeMap<i64, RecordId>> {
        let mut client = Client::of(self.name);
        let (mut next, end) = (client.earliest(0).await?, client.latest(0).await?);
        let mut log = BTreeMap::new();
        while next < end {
            let bytes = client.fetch(0, next).await.filter(|b| !b.is_empty())?;
            let mut rest = &bytes[..];
            while let Ok(header) = BatchHeader::parse(rest) {
                let (batch, others) = rest.split_at(header.size);
                assert!(header.crc_matches(batch), "a corrupt batch is served");
                let label = copies::labels(self.name, batch).pop();
                log.extend(label.map(|(_, id)| (header.base_offset.0, id)));
                (next, rest) = (header.next_offset().0, others);
            }
        }
        Some(log)
    }

    /// Names this topic in a violation.
    pub fn annotate(&self, violation: Violation) -> Violation {
        let message = format!("{}: {}; {:?}", self.name, violation.message, self.settings);
        Violation {
            message,
            ..violation
        }
    }
}
