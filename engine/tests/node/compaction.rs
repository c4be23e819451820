//! Tests of log compaction against a model, with random keys and crashes.
//!
//! Every fetched record must be the one written at its offset, in order, and the last record of each key must survive unless it is a
//! tombstone.

use crate::injected_bugs::{known_seed, panics_with};
use crate::node;
use millrace_base::injected_bug::InjectedBug;
use millrace_coord::txn::TXN_TOPIC;
use millrace_coord::txn::types::{EndTxn, InitProducer, Membership, TxnProducer, TxnState};
use millrace_engine::api::{Broker, EngineConfig};
use millrace_engine::offline::inspect::Level;
use millrace_records::{BatchHeader, build, framing};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::requests::{Acks, AppendItem, FetchItem, FetchOptions};
use millrace_types::{LeaderEpoch, Offset, PartitionId, Producer, TopicId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::rc::Rc;
use std::time::Duration;

const ID: PartitionId = PartitionId::new(TopicId([6; 16]), 0);
const PRODUCERS: i64 = 3;

/// A seeded random number generator.
#[derive(Clone)]
struct Dice(u64);

impl Dice {
    fn below(&mut self, n: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.0 >> 33) % n
    }
}

type KeyValue = (u64, Option<u64>);

/// Builds a batch. `of` is the ID and base sequence of an idempotent producer.
fn batch(records: &[KeyValue], time: i64, zstd: bool, of: Option<(i64, i32)>) -> Vec<u8> {
    let mut body = Vec::new();
    for (delta, (key, value)) in (0..).zip(records) {
        // Large values, so that segments fill up.
        let value = value.map(|value| value.to_be_bytes().repeat(40));
        let key = key.to_be_bytes();
        build::put_record(&mut body, 0, delta, Some(&key), value.as_deref());
    }
    if zstd {
        body = zstd::encode_all(&body[..], 1).unwrap();
    }
    let of = of.map(|(id, sequence)| (id, 0, sequence));
    let b = build::batch(records.len() as i32, &body, time, of);
    build::with_attributes(b, if zstd { 4 } else { 0 })
}

/// Takes a zigzag varint off the front.
fn varint(bytes: &mut &[u8]) -> i64 {
    framing::long(bytes).unwrap()
}

/// Whether the batch is an abort marker.
fn aborts(batch: &[u8]) -> bool {
    let header = BatchHeader::parse(batch).unwrap();
    if !header.is_control() || header.record_count == 0 {
        return false;
    }
    let mut record = &batch[61..];
    let _length = varint(&mut record);
    record = &record[1..];
    let (_time, _offset) = (varint(&mut record), varint(&mut record));
    assert_eq!(varint(&mut record), 4);
    record[..4] == [0, 0, 0, 0]
}

/// The records of a batch, with offset and time.
fn records(batch: &[u8]) -> Vec<(i64, i64, KeyValue)> {
    let header = BatchHeader::parse(batch).unwrap();
    let mut body = batch[61..header.size].to_vec();
    if header.attributes & 7 == 4 {
        let mut out = Vec::new();
        zstd::stream::read::Decoder::new(&body[..])
            .unwrap()
            .read_to_end(&mut out)
            .unwrap();
        body = out;
    }
    let mut rest = &body[..];
    let mut found = Vec::new();
    for _ in 0..header.record_count {
        let length = varint(&mut rest) as usize;
        let (mut record, behind) = rest.split_at(length);
        rest = behind;
        record = &record[1..];
        let time = header.base_timestamp + varint(&mut record);
        let offset = header.base_offset.0 + varint(&mut record);
        assert_eq!(varint(&mut record), 8);
        let key = u64::from_be_bytes(record[..8].try_into().unwrap());
        record = &record[8..];
        let value =
            (varint(&mut record) >= 0).then(|| u64::from_be_bytes(record[..8].try_into().unwrap()));
        found.push((offset, time, (key, value)));
    }
    assert!(rest.is_empty());
    found
}

/// What the test wrote.
#[derive(Default)]
struct Model {
    /// By offset: time, key and value.
    written: BTreeMap<i64, (i64, KeyValue)>,
    /// Offset of each key's last record.
    last: BTreeMap<u64, i64>,
    /// The batch in flight: sent, but not acknowledged.
    under_way: Option<(i64, Vec<KeyValue>)>,
    /// The lowest producer ID in use. Lower ones were replaced because they may have stored an unacknowledged batch.
    producers_from: i64,
    end: i64,
    sequences: BTreeMap<i64, i32>,
    /// The last batch of each producer, and its offset.
    stored: BTreeMap<i64, (Vec<u8>, i64)>,
    time: i64,
}

impl Model {
    fn stored_at(&mut self, base: i64, time: i64, records: &[KeyValue]) {
        for (offset, record) in (base..).zip(records) {
            self.written.insert(offset, (time, *record));
            self.last.insert(record.0, offset);
        }
        self.end = base + records.len() as i64;
    }

    /// Compares the fetched records with the written ones.
    fn check(&mut self, read: &[(i64, i64, KeyValue)], seed: u64) {
        let beyond = read.iter().filter(|r| r.0 >= self.end).count();
        if let Some((time, records)) = self.under_way.take() {
            // An unacknowledged batch is stored completely or not at all.
            if beyond > 0 {
                self.stored_at(self.end, time, &records);
            }
        }
        let mut before = -1;
        for (offset, time, record) in read {
            assert!(*offset > before, "seed {seed}: {offset} behind {before}");
            before = *offset;
            let written = self.written.get(offset);
            assert_eq!(
                written,
                Some(&(*time, *record)),
                "seed {seed}, offset {offset}"
            );
        }
        for (key, offset) in &self.last {
            let there = read.iter().rev().find(|r| r.2.0 == *key);
            let is_tombstone = self.written[offset].1.1.is_none();
            match there {
                Some(found) => assert_eq!(found.0, *offset, "seed {seed}: key {key}"),
                None => assert!(is_tombstone, "seed {seed}: key {key} at {offset} is lost"),
            }
        }
    }
}

fn config(dice: &mut Dice, backoff_ms: &str) -> EngineConfig {
    let mut config = node::config();
    let buffer = [24 * 30, 128 << 20][dice.below(2) as usize].to_string();
    let settings = [
        ("log.cleaner.backoff.ms", backoff_ms.to_string()),
        ("log.cleaner.dedupe.buffer.size", buffer),
    ];
    for (name, value) in settings {
        config.broker_settings.insert(name.to_string(), value);
    }
    config
}

async fn start(config: EngineConfig, retention_ms: &str, policy: &str) -> Broker {
    let broker = node::start_with(config, 1).await.remove(0);
    if broker.image().topic("t").is_none() {
        let settings = [
            ("cleanup.policy", policy),
            ("internal.segment.bytes", "12000"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("delete.retention.ms", retention_ms),
            ("retention.ms", "-1"),
            ("index.interval.bytes", "500"),
            ("file.delete.delay.ms", "3"),
        ];
        node::create_topic_with(&broker, ID.topic, "t", 1, &settings).await;
    }
    broker
}

async fn fetch(broker: &Broker, offset: i64) -> Vec<Vec<u8>> {
    let item = FetchItem {
        partition: ID,
        offset: Offset(offset),
        max_bytes: 20_000,
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
    };
    let options = FetchOptions {
        max_wait: Duration::ZERO,
        min_bytes: 1,
        max_bytes: 20_000,
        read_committed: false,
    };
    let fetched = broker.partitions.fetch(vec![item], options).await.remove(0);
    let fetched = fetched.unwrap_or_else(|e| panic!("fetch at {offset}: {e}"));
    let mut batches = Vec::new();
    for chunk in &fetched.records {
        let mut rest = chunk.as_ref();
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest).unwrap();
            assert!(header.crc_matches(rest));
            batches.push(rest[..header.size].to_vec());
            rest = &rest[header.size..];
        }
    }
    batches
}

/// Reads the whole log. Also checks that fetches at random offsets skip no batch.
async fn read(broker: &Broker, dice: &mut Dice) -> Vec<(i64, i64, KeyValue)> {
    let (mut all, mut spans, mut offset) = (Vec::new(), Vec::new(), 0);
    loop {
        let batches = fetch(broker, offset).await;
        let Some(last) = batches.last() else { break };
        for b in &batches {
            let header = BatchHeader::parse(b).unwrap();
            if header.next_offset() > Offset(offset) {
                spans.push((header.base_offset, header.next_offset()));
                all.extend(records(b));
            }
        }
        offset = BatchHeader::parse(last).unwrap().next_offset().0;
    }
    for _ in 0..if offset > 0 { 6 } else { 0 } {
        let at = dice.below(offset as u64) as i64;
        let first = fetch(broker, at).await;
        let first = first.first().expect("below the end there is a batch");
        let header = BatchHeader::parse(first).unwrap();
        let got = header.next_offset();
        assert!(got > Offset(at), "a batch that ends behind {at}");
        // The log may have been compacted since.
        let before = spans
            .iter()
            .find(|s| s.1 > Offset(at))
            .expect("it was there");
        assert!(got >= before.1 || header.base_offset <= Offset(at));
    }
    all
}

async fn send(broker: &Broker, bytes: Vec<u8>) -> Result<i64, String> {
    let item = AppendItem {
        partition: ID,
        batch: bytes.into(),
    };
    let done = broker
        .partitions
        .append(vec![item], Acks::All)
        .await
        .remove(0);
    done.map(|a| a.base_offset.0).map_err(|e| e.to_string())
}

/// Appends `batches` batches of random records.
async fn write(broker: &Broker, dice: &mut Dice, model: &Rc<RefCell<Model>>, batches: u64) {
    for _ in 0..batches {
        let count = 1 + dice.below(5);
        let records: Vec<KeyValue> = (0..count)
            .map(|_| {
                let keys = 2 << dice.below(7);
                let key = dice.below(keys);
                (key, (dice.below(6) > 0).then(|| dice.below(u64::MAX >> 34)))
            })
            .collect();
        let from = model.borrow().producers_from;
        let producer = (dice.below(2) == 0).then(|| from + dice.below(PRODUCERS as u64) as i64);
        let bytes = {
            let mut model = model.borrow_mut();
            model.time += 1;
            let time = model.time;
            let of = producer.map(|id| {
                let sequence = model.sequences.entry(id).or_insert(0);
                (id, *sequence)
            });
            model.under_way = Some((time, records.clone()));
            batch(&records, time, dice.below(2) == 0, of)
        };
        let base = send(broker, bytes.clone()).await.unwrap();
        {
            let mut model = model.borrow_mut();
            let (time, records) = model.under_way.take().unwrap();
            assert!(base >= model.end, "no offset is given twice");
            model.stored_at(base, time, &records);
            if let Some(id) = producer {
                *model.sequences.entry(id).or_insert(0) += records.len() as i32;
                model.stored.insert(id, (bytes, base));
            }
        }
        if dice.below(12) == 0 {
            rt::sleep(Duration::from_millis(dice.below(20))).await;
        }
    }
}

/// Checks the log after a restart. Returns whether an acknowledgement was lost, in which case new producers take over.
async fn come_back(
    broker: &Broker,
    dice: &mut Dice,
    model: &Rc<RefCell<Model>>,
    seed: u64,
) -> bool {
    // Repeating a stored batch must return the offset of the original.
    let stored = model.borrow().stored.clone();
    let lost = model.borrow().under_way.is_some();
    for (id, (bytes, base)) in stored {
        if !lost {
            assert_eq!(
                send(broker, bytes).await,
                Ok(base),
                "seed {seed}: producer {id}"
            );
        }
    }
    let found = read(broker, dice).await;
    let mut model = model.borrow_mut();
    model.check(&found, seed);
    if lost {
        model.producers_from += PRODUCERS;
        model.sequences.clear();
        model.stored.clear();
    }
    lost
}

fn no_damage(sim: &Sim, when: &str) {
    let (findings, _) = sim.block_on(node::verify());
    let damage: Vec<_> = findings
        .iter()
        .filter(|f| f.level == Level::Damage)
        .collect();
    assert!(damage.is_empty(), "{when}: {damage:#?}");
}

/// Writes, crashes and restarts at random. Returns the number of completed compactions.
fn history(seed: u64, policy: &'static str) -> u64 {
    let sim = Sim::new(seed, SimConfig::default());
    let mut dice = Dice(seed.wrapping_mul(77) + 1);
    let model = Rc::new(RefCell::new(Model::default()));
    let retention = ["0", "40", "100000"][dice.below(3) as usize];
    let mut passes = 0;
    for round in 0..4 + dice.below(3) {
        let (shared, mut own) = (model.clone(), Dice(dice.below(u64::MAX >> 34)));
        let clean = dice.below(4) == 0;
        passes += sim.block_on(async move {
            let broker = start(config(&mut own, "5"), retention, policy).await;
            if come_back(&broker, &mut own, &shared, seed).await {
                return broker.metrics().counters.compaction.passes;
            }
            let left = Duration::from_micros(own.below(60_000));
            let batches = 20 + own.below(100);
            let writing = write(&broker, &mut own, &shared, batches);
            if clean {
                writing.await;
                rt::sleep(Duration::from_millis(30)).await;
                let found = read(&broker, &mut own).await;
                shared.borrow_mut().check(&found, seed);
                let passes = broker.metrics().counters.compaction;
                assert_eq!(passes.failures, 0, "seed {seed}");
                broker.close().await.unwrap();
                return passes.passes;
            }
            // Crash at any moment, also during a segment swap.
            if rt::timeout(left + Duration::from_millis(40), writing)
                .await
                .is_some()
            {
                rt::sleep(left).await;
            }
            broker.metrics().counters.compaction.passes
        });
        sim.crash(CrashPolicy::KINDS[dice.below(4) as usize]);
        if round % 2 == 0 {
            no_damage(&sim, &format!("seed {seed}, round {round}"));
        }
    }
    passes
}

#[test]
fn last_record_per_key_survives_random_crashes() {
    let seeds = std::env::var("COMPACTION_SEEDS").ok();
    let seeds = seeds.and_then(|s| s.parse().ok()).unwrap_or(60);
    let mut passes = 0;
    for seed in 0..seeds {
        passes += history(seed, "compact");
    }
    assert!(passes > seeds, "{passes} passes in {seeds} runs");
}

/// Compacts a log during appends, crashes after disk step `step`, and checks the restarted node. Returns the steps at which compaction
/// began and completed.
fn cut_off(step: u64, crash: CrashPolicy) -> (u64, u64) {
    const SEED: u64 = 3;
    let sim = Sim::new(SEED, SimConfig::default());
    let mut dice = Dice(SEED);
    let model = Rc::new(RefCell::new(Model::default()));
    let (shared, mut own) = (model.clone(), dice.clone());
    sim.block_on(async move {
        // Leaves a checkpoint that refers to some of the segments that are compacted later.
        let broker = start(config(&mut own, "1000000"), "0", "compact").await;
        write(&broker, &mut own, &shared, 20).await;
        broker.close().await.unwrap();
    });
    let begun = Rc::new(Cell::new(0));
    let (shared, mut own, note) = (model.clone(), dice.clone(), begun.clone());
    let life = sim.block_on_until(step, async move {
        let config = config(&mut own, "200");
        let broker = start(config, "0", "compact").await;
        write(&broker, &mut own, &shared, 25).await;
        assert_eq!(broker.metrics().counters.compaction.passes, 0);
        note.set(Sim::handle().disk_steps());
        let is_over = || {
            let files = Sim::handle().disk().files();
            let swap = files.iter().any(|f| f.starts_with("/data/swaps"));
            broker.metrics().counters.compaction.passes > 0 && !swap
        };
        while !is_over() {
            rt::sleep(Duration::from_millis(2)).await;
            write(&broker, &mut own, &shared, 1).await;
        }
    });
    let steps = (begun.get(), sim.disk_steps());
    if life.is_some() {
        return steps;
    }
    sim.crash(crash);
    let when = format!("crash after step {step} by {crash:?}");
    no_damage(&sim, &when);
    for life in 0..2 {
        let (shared, mut own) = (model.clone(), Dice(dice.below(u64::MAX >> 34)));
        sim.block_on(async move {
            let broker = start(config(&mut own, "5"), "0", "compact").await;
            come_back(&broker, &mut own, &shared, step).await;
            // Compact once more: startup may have completed an interrupted swap.
            write(&broker, &mut own, &shared, 4).await;
            rt::sleep(Duration::from_millis(40)).await;
            let found = read(&broker, &mut own).await;
            shared.borrow_mut().check(&found, step);
            let failures = broker.metrics().counters.compaction.failures;
            assert_eq!(failures, 0, "step {step}, life {life}");
        });
        sim.crash(crash);
    }
    steps
}

/// Crashes after every disk step, with every crash policy if `by_each` and otherwise with one. Returns the number of steps.
fn cut_off_everywhere(by_each: bool) -> u64 {
    let (begun, over) = cut_off(u64::MAX, CrashPolicy::Process);
    for step in begun..over {
        let one = CrashPolicy::KINDS[step as usize % 4];
        for crash in CrashPolicy::KINDS {
            if by_each || crash == one {
                cut_off(step, crash);
            }
        }
    }
    over - begun
}

#[test]
fn last_record_per_key_survives_crash_at_every_disk_step() {
    let by_each = std::env::var("COMPACTION_CRASHES").is_ok_and(|which| which == "all");
    let steps = cut_off_everywhere(by_each);
    assert!(steps > 100, "{steps} steps");
}

/// The keys and values that a `read_committed` consumer sees, in order.
async fn committed(broker: &Broker) -> Vec<KeyValue> {
    let (mut offset, mut found) = (0, Vec::new());
    loop {
        let item = FetchItem {
            partition: ID,
            offset: Offset(offset),
            max_bytes: 20_000,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
        };
        let options = FetchOptions {
            max_wait: Duration::ZERO,
            min_bytes: 1,
            max_bytes: 20_000,
            read_committed: true,
        };
        let fetched = broker
            .partitions
            .fetch(vec![item], options)
            .await
            .remove(0)
            .unwrap();
        let mut aborted = fetched.aborted.clone().unwrap().into_iter().peekable();
        let (mut dropped, before) = (BTreeSet::new(), offset);
        for chunk in &fetched.records {
            let mut rest = chunk.as_ref();
            while !rest.is_empty() {
                let header = BatchHeader::parse(rest).unwrap();
                let (batch, more) = rest.split_at(header.size);
                rest = more;
                offset = header.next_offset().0;
                // Like a client: only an existing marker ends an aborted transaction.
                while let Some(one) = aborted.next_if(|a| a.first_offset <= header.last_offset()) {
                    dropped.insert(one.producer_id);
                }
                if aborts(batch) {
                    dropped.remove(&header.producer_id);
                } else if header.is_control() {
                    continue;
                } else if !(header.is_transactional() && dropped.contains(&header.producer_id)) {
                    found.extend(records(batch).into_iter().map(|r| r.2));
                }
            }
        }
        if offset == before {
            return found;
        }
    }
}

fn only_committed_ones(found: &[KeyValue], last: &BTreeMap<u64, u64>, seed: u64) {
    let read: BTreeMap<u64, u64> = found.iter().map(|(k, v)| (*k, v.unwrap())).collect();
    assert_eq!(read, *last, "seed {seed}");
}

fn transactions(seed: u64) -> u64 {
    let sim = Sim::new(seed, SimConfig::default());
    let mut dice = Dice(seed + 5);
    let last: Rc<RefCell<BTreeMap<u64, u64>>> = Rc::default();
    let mut passes = 0;
    for round in 0..4u64 {
        let (last, mut own) = (last.clone(), Dice(dice.below(u64::MAX >> 34)));
        passes += sim.block_on(async move {
            let broker = start(config(&mut own, "5"), "0", "compact").await;
            if round == 0 {
                node::create_topic(&broker, TopicId([8; 16]), TXN_TOPIC, 50, 1 << 20).await;
            }
            only_committed_ones(&committed(&broker).await, &last.borrow(), seed);
            let id = format!("writer-{round}");
            let of = |producer: Producer| TxnProducer {
                transactional_id: id.as_str().into(),
                producer,
            };
            let asked = InitProducer {
                transactional_id: id.as_str().into(),
                timeout_ms: 60_000,
                expected: None,
            };
            let mut producer = broker.transactions.init_producer(asked).await.unwrap();
            for _ in 0..10 + own.below(30) {
                let (commit, mut sequence, mut written) = (own.below(2) == 0, 0, Vec::new());
                // A long transaction stays open while the segments after its first record are compacted.
                let batches = [1, 2, 4, 30][own.below(4) as usize];
                for n in 0..batches {
                    if n % 10 == 9 {
                        rt::sleep(Duration::from_millis(20)).await;
                    }
                    let some =
                        (0..1 + own.below(4)).map(|_| (own.below(9), Some(own.below(1 << 20))));
                    let some: Vec<KeyValue> = some.collect();
                    let joined = broker.transactions.join(
                        of(producer),
                        vec![(ID, sequence)],
                        Membership::Add(2),
                    );
                    joined.await.remove(0).unwrap();
                    let b = batch(&some, 1, own.below(2) == 0, Some((producer.id, sequence)));
                    sequence += some.len() as i32;
                    let b = build::with_changes(b, |h| h.producer_epoch = producer.epoch);
                    send(&broker, build::transactional(b)).await.unwrap();
                    written.extend(some);
                }
                let ended = EndTxn {
                    of: of(producer),
                    commit,
                    version: 2,
                };
                producer = broker.transactions.end(ended).await.unwrap();
                if commit {
                    let all = written.into_iter().map(|(k, v)| (k, v.unwrap()));
                    last.borrow_mut().extend(all);
                }
                // The marker is written afterwards.
                loop {
                    let is = broker
                        .transactions
                        .describe(id.clone())
                        .await
                        .unwrap()
                        .state;
                    if is == TxnState::CompleteCommit || is == TxnState::CompleteAbort {
                        break;
                    }
                    rt::sleep(Duration::from_millis(5)).await;
                }
                rt::sleep(Duration::from_millis(own.below(30))).await;
            }
            rt::sleep(Duration::from_millis(200)).await;
            only_committed_ones(&committed(&broker).await, &last.borrow(), seed);
            let counters = broker.metrics().counters.compaction;
            assert_eq!(counters.failures, 0, "seed {seed}");
            counters.passes
        });
        sim.crash(CrashPolicy::POWER);
    }
    passes
}

#[test]
fn read_committed_sees_exactly_the_committed_records() {
    let passes: u64 = (0..12).map(transactions).sum();
    assert!(passes > 24, "{passes} passes");
}

#[test]
fn detects_every_injected_compaction_bug() {
    const SEEDS: u64 = 20;
    let run = |seed| {
        transactions(seed);
        history(seed, "compact");
    };
    let mut detecting_seeds = BTreeSet::new();
    for bug in [
        InjectedBug::CompactUnstable,
        InjectedBug::AbortedHideOthers,
        InjectedBug::AbortedOutlivesMarker,
        InjectedBug::ExchangeUnannounced,
        InjectedBug::CompactKeepsFirst,
    ] {
        let mut seeds = known_seed(bug).into_iter().chain(0..SEEDS);
        let seed = seeds.find(|&seed| panics_with(bug, move || run(seed)));
        let seed = seed.unwrap_or_else(|| panic!("{SEEDS} runs do not detect {bug:?}"));
        // `ci/sim --renew-seeds` reads this line.
        println!("seed {seed} detects {bug:?}");
        detecting_seeds.insert(seed);
    }
    detecting_seeds.into_iter().for_each(run);
    // Only crashes at a few moments reveal these.
    for bug in [
        InjectedBug::ExchangeUnnamed,
        InjectedBug::ExchangeForgottenEarly,
    ] {
        let is_detected = panics_with(bug, || assert!(cut_off_everywhere(true) > 0));
        assert!(is_detected, "{bug:?} was not detected");
    }
}

#[test]
fn deletion_that_overtakes_a_compaction_is_no_failure() {
    const BACKOFF: Duration = Duration::from_secs(10);
    for delay_ms in (0..400).step_by(8) {
        let sim = Sim::new(1, SimConfig::default());
        sim.block_on(async {
            let config = node::config_with(&[("log.cleaner.backoff.ms", "10000")]);
            let broker = node::start_with(config, 1).await.remove(0);
            let cleaner_wakes_at = rt::now() + BACKOFF;
            let settings = [
                ("cleanup.policy", "compact,delete"),
                ("internal.segment.bytes", "4096"),
            ];
            node::create_topic_with(&broker, ID.topic, "t", 1, &settings).await;
            for _ in 0..6 {
                let batch = node::Batch::new(1, 3_000).encode_with_key(b"key");
                node::append(&broker, ID, batch).await.unwrap();
            }
            rt::sleep(cleaner_wakes_at - rt::now() - Duration::from_millis(100)).await;
            sim.disk()
                .latency_spike(Duration::from_millis(2), BACKOFF / 2);
            rt::sleep(Duration::from_millis(delay_ms)).await;
            broker
                .partitions
                .delete_records(ID, Offset(5))
                .await
                .unwrap();
            rt::sleep(BACKOFF / 2).await;
            let failures = broker.metrics().counters.compaction.failures;
            assert_eq!(failures, 0, "after {delay_ms} ms");
        });
    }
}
