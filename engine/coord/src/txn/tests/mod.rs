//! Tests single steps of the transaction coordinator, and that replaying the log restores the live state. Also has the test
//! fixture.

mod histories;

use super::*;
use crate::CoordinatorBudget;
use crate::testing::TestLog;
use millrace_records::key_values::KeyValue;
use millrace_types::{Producer, ProducerEpoch};
use std::collections::BTreeSet;

/// A coordinator with a clock and producer ids of its own.
struct Bench {
    coordinator: TxnCoordinator,
    log: TestLog,
    now_ms: u64,
    next_id: i64,
}

const CONFIG: TxnConfig = TxnConfig {
    timeout_max_ms: 900_000,
    id_expiration_ms: 10_000_000,
};

fn coordinator() -> TxnCoordinator {
    TxnCoordinator::new(CONFIG, CoordinatorBudget::new(1 << 30))
}

impl Bench {
    fn new() -> Bench {
        Bench {
            coordinator: coordinator(),
            log: TestLog::default(),
            now_ms: 1_000,
            next_id: 100,
        }
    }

    fn step<R>(
        &mut self,
        spare_id: Option<i64>,
        f: impl FnOnce(&mut TxnCoordinator, &mut TxnCtx) -> R,
    ) -> R {
        let mut ctx = TxnCtx {
            now_ms: self.now_ms,
            wall_ms: self.now_ms as i64,
            log: &mut self.log,
            spare_id,
        };
        f(&mut self.coordinator, &mut ctx)
    }

    /// Runs a step as a shard does: with a producer id only if it needs one.
    fn with_spare(
        &mut self,
        f: impl Fn(&mut TxnCoordinator, &mut TxnCtx) -> Result<TxnStepResult, TxnError>,
    ) -> Result<Producer, TxnError> {
        match self.step(None, &f)? {
            TxnStepResult::Done(producer) => Ok(producer),
            TxnStepResult::NeedsProducerId => {
                self.next_id += 1;
                match self.step(Some(self.next_id), &f)? {
                    TxnStepResult::Done(producer) => Ok(producer),
                    TxnStepResult::NeedsProducerId => panic!("it has one"),
                }
            }
        }
    }

    fn init(&mut self, id: &str, expected: Option<Producer>) -> Result<Producer, TxnError> {
        let request = InitProducer {
            transactional_id: id.into(),
            timeout_ms: 60_000,
            expected,
        };
        self.with_spare(|c, ctx| c.init(&request, ctx))
    }

    fn add(&mut self, id: &str, producer: Producer, indexes: &[i32]) -> Result<(), TxnError> {
        let request = AddPartitions {
            of: of(id, producer),
            partitions: partitions(indexes),
            version: 2,
        };
        self.step(None, |c, ctx| c.add(&request, ctx))
    }

    fn end(
        &mut self,
        id: &str,
        producer: Producer,
        commit: bool,
        version: i16,
    ) -> Result<Producer, TxnError> {
        let request = EndTxn {
            of: of(id, producer),
            commit,
            version,
        };
        self.with_spare(|c, ctx| c.end(&request, ctx))
    }

    /// Completes all decided transactions, and returns them.
    fn complete(&mut self) -> Vec<PreparedTxn> {
        let prepared = self.coordinator.take_prepared();
        for one in &prepared {
            self.step(None, |c, ctx| c.complete(one, ctx)).unwrap();
        }
        prepared
    }

    fn pass(&mut self, ms: u64) {
        let end = self.now_ms + ms;
        while let Some(due) = self
            .coordinator
            .next_deadline_ms()
            .filter(|due| *due <= end)
        {
            self.now_ms = self.now_ms.max(due);
            if self.step(None, |c, ctx| c.tick(ctx)) {
                self.next_id += 1;
                self.coordinator.keep_spare_id(self.next_id);
            }
        }
        self.now_ms = end;
    }

    fn state(&self, id: &str) -> TxnState {
        self.coordinator.describe(id).expect("it is known").state
    }

    /// The coordinator that replaying the log gives.
    fn replayed(&self) -> TxnCoordinator {
        let mut again = coordinator();
        let (now_ms, wall_ms) = (self.now_ms, self.now_ms as i64);
        self.log
            .replay(|key, value| again.replay(key, value, now_ms, wall_ms));
        again
    }
}

fn of(id: &str, producer: Producer) -> TxnProducer {
    TxnProducer {
        transactional_id: id.into(),
        producer,
    }
}

fn partitions(indexes: &[i32]) -> TopicPartitions {
    [("t".to_string(), indexes.iter().copied().collect())].into()
}

fn bumped(producer: Producer) -> Producer {
    Producer {
        epoch: producer.epoch.next(),
        ..producer
    }
}

#[test]
fn a_transaction_lasts_from_its_first_partition_to_its_end() {
    let mut bench = Bench::new();
    let first = bench.init("id", None).unwrap();
    assert_eq!(
        first,
        Producer {
            id: 101,
            epoch: ProducerEpoch::FIRST
        }
    );
    assert_eq!(bench.state("id"), TxnState::Empty);
    bench.add("id", first, &[0, 1]).unwrap();
    let written = bench.log.records.len();
    bench.add("id", first, &[1]).unwrap();
    assert_eq!(bench.log.records.len(), written, "it was there already");
    bench.add("id", first, &[2]).unwrap();
    assert_eq!(bench.state("id"), TxnState::Ongoing);
    let second = bench.end("id", first, true, 2).unwrap();
    assert_eq!(second, bumped(first));
    assert_eq!(bench.state("id"), TxnState::PrepareCommit);
    let early = bench.add("id", second, &[0]);
    assert_eq!(early, Err(TxnError::ConcurrentTransactions));
    let prepared = bench.complete();
    let expected = PreparedTxn {
        of: of("id", second),
        commit: true,
        version: 2,
        partitions: partitions(&[0, 1, 2]),
    };
    assert_eq!(prepared, [expected]);
    assert_eq!(bench.state("id"), TxnState::CompleteCommit);
    assert!(bench.complete().is_empty());
    // A retry gets the same response, until the next transaction begins.
    assert_eq!(bench.end("id", first, true, 2), Ok(second));
    let other = bench.end("id", first, false, 2);
    assert_eq!(other, Err(TxnError::InvalidTxnState));
    bench.add("id", second, &[5]).unwrap();
    assert_eq!(
        bench.end("id", first, true, 2),
        Err(TxnError::ProducerFenced)
    );
}

#[test]
fn the_first_version_does_not_bump_the_epoch() {
    let mut bench = Bench::new();
    let producer = bench.init("id", None).unwrap();
    let nothing = bench.end("id", producer, true, 0);
    assert_eq!(nothing, Err(TxnError::InvalidTxnState));
    bench.add("id", producer, &[0]).unwrap();
    assert_eq!(bench.end("id", producer, false, 0), Ok(Producer::NONE));
    let again = bench.end("id", producer, false, 0);
    assert_eq!(again, Err(TxnError::ConcurrentTransactions));
    let prepared = bench.complete();
    assert_eq!((prepared[0].commit, prepared[0].version), (false, 0));
    assert_eq!(prepared[0].of.producer, producer);
    assert_eq!(bench.end("id", producer, false, 0), Ok(Producer::NONE));
    let other = bench.end("id", producer, true, 0);
    assert_eq!(other, Err(TxnError::InvalidTxnState));
    bench.add("id", producer, &[0]).unwrap();
}

/// Kafka's table of ends without an open transaction: by a retry or with the current epoch, abort and commit.
#[test]
fn ends_without_a_transaction_are_as_in_kafkas_table() {
    use TxnError::{InvalidTxnState, ProducerFenced};
    let begin = |state: TxnState| {
        let mut bench = Bench::new();
        let mut producer = bench.init("id", None).unwrap();
        match state {
            TxnState::Empty => producer = bench.init("id", Some(producer)).unwrap(),
            other => {
                bench.add("id", producer, &[0]).unwrap();
                let commit = other == TxnState::CompleteCommit;
                producer = bench.end("id", producer, commit, 2).unwrap();
                bench.complete();
            }
        }
        assert_eq!(bench.state("id"), state);
        (bench, producer)
    };
    let check = |state, commit, retry: Result<bool, TxnError>, current: Result<bool, TxnError>| {
        let (mut bench, producer) = begin(state);
        let expect = |result: Result<bool, TxnError>| {
            result.map(|bumps| if bumps { bumped(producer) } else { producer })
        };
        let before = Producer {
            epoch: ProducerEpoch(producer.epoch.0 - 1),
            ..producer
        };
        let got = bench.end("id", before, commit, 2);
        assert_eq!(got, expect(retry), "{state:?}, retry, commit: {commit}");
        let got = bench.end("id", producer, commit, 2);
        assert_eq!(got, expect(current), "{state:?}, current, commit: {commit}");
    };
    check(TxnState::Empty, false, Err(ProducerFenced), Ok(true));
    check(
        TxnState::Empty,
        true,
        Err(ProducerFenced),
        Err(InvalidTxnState),
    );
    check(TxnState::CompleteAbort, false, Ok(false), Ok(true));
    let invalid = || Err(InvalidTxnState);
    check(
        TxnState::CompleteAbort,
        true,
        Err(ProducerFenced),
        invalid(),
    );
    check(TxnState::CompleteCommit, false, invalid(), Ok(true));
    check(TxnState::CompleteCommit, true, Ok(false), invalid());
}

/// The end of a transaction gets its response before the markers are written. A producer that ends its next transaction
/// before that, to which it could not add anything, is not fenced.
#[test]
fn an_owner_waits_until_its_transaction_is_complete() {
    for committed in [false, true] {
        for commit in [false, true] {
            let mut bench = Bench::new();
            let first = bench.init("id", None).unwrap();
            bench.add("id", first, &[0]).unwrap();
            let second = bench.end("id", first, committed, 2).unwrap();
            let early = bench.add("id", second, &[0]);
            assert_eq!(early, Err(TxnError::ConcurrentTransactions));
            for producer in [first, second] {
                let early = bench.end("id", producer, commit, 2);
                assert_eq!(early, Err(TxnError::ConcurrentTransactions));
            }
            let stranger = bench.end("id", bumped(second), commit, 2);
            assert_eq!(stranger, Err(TxnError::ProducerFenced));
            bench.complete();
            let empty = bench.end("id", second, false, 2);
            assert_eq!(empty, Ok(bumped(second)), "{committed} {commit}");
        }
    }
}

#[test]
fn a_new_producer_fences_the_previous_one() {
    let mut bench = Bench::new();
    let old = bench.init("id", None).unwrap();
    bench.add("id", old, &[0]).unwrap();
    let busy = bench.init("id", None);
    assert_eq!(busy, Err(TxnError::ConcurrentTransactions));
    assert_eq!(bench.state("id"), TxnState::PrepareAbort);
    let busy = bench.init("id", None);
    assert_eq!(busy, Err(TxnError::ConcurrentTransactions));
    let prepared = bench.complete();
    assert!(!prepared[0].commit && prepared[0].of.producer.epoch > old.epoch);
    let new = bench.init("id", None).unwrap();
    assert_eq!(new.id, old.id);
    let fenced = || Err(TxnError::ProducerFenced);
    assert_eq!(bench.add("id", old, &[0]), fenced());
    for version in [0, 2] {
        for commit in [false, true] {
            assert_eq!(
                bench.end("id", old, commit, version).map(|_| ()),
                fenced(),
                "{version} {commit}"
            );
        }
    }
    assert_eq!(bench.init("id", Some(old)).map(|_| ()), fenced());
    bench.add("id", new, &[0]).unwrap();
    // Nor can it end the transaction of the new one.
    assert_eq!(bench.init("id", Some(old)).map(|_| ()), fenced());
    assert_eq!(bench.state("id"), TxnState::Ongoing);
    let other = Producer {
        id: 7,
        epoch: ProducerEpoch::FIRST,
    };
    let unknown = bench.add("id", other, &[0]);
    assert_eq!(unknown, Err(TxnError::InvalidProducerIdMapping));
    let unknown = bench.add("another", new, &[0]);
    assert_eq!(unknown, Err(TxnError::InvalidProducerIdMapping));
}

#[test]
fn a_producer_that_continues_gets_the_next_epoch_once() {
    let mut bench = Bench::new();
    let first = bench.init("id", None).unwrap();
    let second = bench.init("id", Some(first)).unwrap();
    assert_eq!(second, bumped(first));
    assert_eq!(bench.init("id", Some(first)), Ok(second), "a retry");
    let third = bench.init("id", Some(second)).unwrap();
    assert_eq!(third, bumped(second));
    let late = bench.init("id", Some(first));
    assert_eq!(late, Err(TxnError::ProducerFenced));
}

#[test]
fn a_producer_without_epochs_left_gets_a_new_id() {
    let mut bench = Bench::new();
    let first = bench.init("id", None).unwrap();
    let mut last = first;
    while last.epoch < ProducerEpoch(i16::MAX - 1) {
        last = bench.init("id", Some(last)).unwrap();
    }
    // EndTxn returns the new id.
    bench.add("id", last, &[0]).unwrap();
    let next = bench.end("id", last, true, 2).unwrap();
    assert_eq!(
        next,
        Producer {
            id: 102,
            epoch: ProducerEpoch::FIRST
        }
    );
    let early = bench.add("id", next, &[0]);
    assert_eq!(early, Err(TxnError::ConcurrentTransactions));
    for producer in [last, next] {
        let again = bench.end("id", producer, true, 2);
        assert_eq!(again, Err(TxnError::ConcurrentTransactions));
    }
    let prepared = bench.complete();
    let markers = Producer {
        id: first.id,
        epoch: ProducerEpoch(i16::MAX),
    };
    assert_eq!(prepared[0].of.producer, markers);
    assert_eq!(bench.end("id", last, true, 2), Ok(next));
    bench.add("id", next, &[0]).unwrap();

    // So does InitProducerId.
    let mut bench = Bench::new();
    let mut last = bench.init("id", None).unwrap();
    while last.epoch < ProducerEpoch(i16::MAX - 1) {
        last = bench.init("id", Some(last)).unwrap();
    }
    let next = bench.init("id", Some(last)).unwrap();
    assert_eq!(
        next,
        Producer {
            id: 102,
            epoch: ProducerEpoch::FIRST
        }
    );
    assert_eq!(bench.init("id", Some(last)), Ok(next), "a retry");

    // An abort for another producer uses the last epoch, and then the next id.
    let mut last = next;
    while last.epoch < ProducerEpoch(i16::MAX - 1) {
        last = bench.init("id", Some(last)).unwrap();
    }
    bench.add("id", last, &[0]).unwrap();
    let busy = bench.init("id", None);
    assert_eq!(busy, Err(TxnError::ConcurrentTransactions));
    assert_eq!(
        bench.complete()[0].of.producer.epoch,
        ProducerEpoch(i16::MAX)
    );
    assert_eq!(bench.end("id", last, false, 2).unwrap().id, 103);
    let next = bench.init("id", None).unwrap();
    assert_eq!(
        next,
        Producer {
            id: 103,
            epoch: ProducerEpoch(1)
        }
    );

    // A timeout needs a new id as well.
    let mut last = next;
    while last.epoch < ProducerEpoch(i16::MAX - 1) {
        last = bench.init("id", Some(last)).unwrap();
    }
    bench.add("id", last, &[0]).unwrap();
    bench.pass(61_000);
    assert_eq!(
        bench.complete()[0].of.producer.epoch,
        ProducerEpoch(i16::MAX)
    );
    let next = bench.end("id", last, false, 2);
    assert_eq!(
        next,
        Ok(Producer {
            id: 104,
            epoch: ProducerEpoch::FIRST
        })
    );
}

#[test]
fn transactions_that_time_out_are_aborted() {
    let mut bench = Bench::new();
    let producer = bench.init("id", None).unwrap();
    bench.pass(100_000);
    assert_eq!(bench.state("id"), TxnState::Empty, "nothing was begun");
    bench.add("id", producer, &[0]).unwrap();
    bench.pass(40_000);
    bench.add("id", producer, &[1]).unwrap();
    bench.log.rejects_writes = true;
    bench.pass(30_000);
    assert_eq!(bench.state("id"), TxnState::Ongoing);
    bench.log.rejects_writes = false;
    bench.pass(1_000);
    assert_eq!(
        bench.state("id"),
        TxnState::PrepareAbort,
        "the first partition began it"
    );
    let prepared = bench.complete();
    assert_eq!(prepared[0].partitions, partitions(&[0, 1]));
    let late = bench.end("id", producer, true, 2);
    assert_eq!(late, Err(TxnError::ProducerFenced));
}

/// The producer's own abort counts as a retry of the coordinator's.
#[test]
fn a_producer_continues_after_its_transaction_timed_out() {
    let late = || {
        let mut bench = Bench::new();
        let producer = bench.init("id", None).unwrap();
        bench.add("id", producer, &[0]).unwrap();
        bench.pass(60_000);
        let early = bench.end("id", producer, false, 2);
        assert_eq!(early, Err(TxnError::ConcurrentTransactions));
        assert_eq!(bench.complete()[0].of.producer, bumped(producer));
        (bench, producer)
    };
    let (mut bench, producer) = late();
    assert_eq!(
        bench.add("id", producer, &[0]),
        Err(TxnError::ProducerFenced)
    );
    let next = bench.end("id", producer, false, 2).unwrap();
    assert_eq!(next, bumped(producer));
    bench.add("id", next, &[0]).unwrap();
    assert_eq!(bench.end("id", next, true, 2), Ok(bumped(next)));

    // It may also ask for a new epoch, as clients do after some errors.
    let (mut bench, producer) = late();
    assert_eq!(bench.init("id", Some(producer)), Ok(bumped(producer)));
    bench.add("id", bumped(producer), &[0]).unwrap();

    // Clients of the first version cannot learn a new epoch, and are fenced.
    let (mut bench, producer) = late();
    let plain = bench.end("id", producer, false, 0);
    assert_eq!(plain, Err(TxnError::ProducerFenced));

    // Once another producer has the id, the old one is fenced.
    let (mut bench, producer) = late();
    bench.init("id", None).unwrap();
    let fenced = bench.end("id", producer, false, 2);
    assert_eq!(fenced, Err(TxnError::ProducerFenced));
}

/// Earlier releases bumped the epoch twice, up to the last one there is.
#[test]
fn aborts_of_earlier_releases_are_completed() {
    for (epoch, kept) in [(3, 5), (i16::MAX - 1, i16::MAX)] {
        let mut bench = Bench::new();
        let id = bench.init("id", None).unwrap().id;
        let value = records::TxnValue {
            producer: Producer {
                id,
                epoch: ProducerEpoch(kept),
            },
            previous_producer_id: id,
            next_producer_id: -1,
            timeout_ms: 60_000,
            state: TxnState::PrepareAbort,
            partitions: partitions(&[0]),
            updated_ms: 1_000,
            started_ms: 1_000,
            client_version: 2,
        };
        bench.log.records.push(KeyValue {
            key: records::encode_key("id"),
            value: Some(value.encode()),
        });
        bench.coordinator = bench.replayed();
        assert_eq!(bench.complete()[0].of.producer.epoch, ProducerEpoch(kept));
        let old = Producer {
            id,
            epoch: ProducerEpoch(epoch),
        };
        let fenced = bench.end("id", old, false, 2);
        assert_eq!(fenced, Err(TxnError::ProducerFenced));
        let next = bench.init("id", None).unwrap();
        assert!(
            next.id != id || next.epoch == ProducerEpoch(kept + 1),
            "{next:?}"
        );
        bench.add("id", next, &[0]).unwrap();
    }
}

#[test]
fn timeouts_continue_after_a_restart() {
    let mut bench = Bench::new();
    let producer = bench.init("id", None).unwrap();
    bench.add("id", producer, &[0]).unwrap();
    bench.now_ms += 40_000;
    let left = bench.replayed().next_deadline_ms().unwrap() - bench.now_ms;
    assert_eq!(left, 20_000);
    bench.now_ms += 40_000;
    let left = bench.replayed().next_deadline_ms().unwrap() - bench.now_ms;
    assert_eq!(left, 0);
}

#[test]
fn idle_ids_are_removed() {
    let mut bench = Bench::new();
    let used = bench.init("used", None).unwrap();
    bench.init("idle", None).unwrap();
    bench.add("used", used, &[0]).unwrap();
    bench.now_ms += 10_000_000;
    bench.step(None, |c, ctx| c.expire(ctx));
    assert_eq!(bench.coordinator.ids(), ["used"]);
    assert_eq!(bench.replayed().ids(), ["used"]);
    let gone = bench.coordinator.describe("idle");
    assert_eq!(gone, Err(TxnError::NotFound));
}

#[test]
fn invalid_requests_are_refused() {
    let mut bench = Bench::new();
    let request = |id: &str, timeout_ms| InitProducer {
        transactional_id: id.into(),
        timeout_ms,
        expected: None,
    };
    let mut refused = |request: InitProducer| {
        let before = bench.log.records.len();
        let result = bench.with_spare(|c, ctx| c.init(&request, ctx));
        assert_eq!(bench.log.records.len(), before);
        result.unwrap_err()
    };
    assert_eq!(refused(request("", 1_000)), TxnError::InvalidRequest);
    let long = "x".repeat(40_000);
    assert_eq!(refused(request(&long, 1_000)), TxnError::InvalidRequest);
    assert_eq!(refused(request("id", 0)), TxnError::InvalidTimeout);
    assert_eq!(refused(request("id", 900_001)), TxnError::InvalidTimeout);
    let producer = bench.init("id", None).unwrap();
    let many: Vec<i32> = (0..30_000).collect();
    let refused = bench.add("id", producer, &many);
    assert_eq!(refused, Err(TxnError::TooManyPartitions));
    assert_eq!(bench.state("id"), TxnState::Empty);
}

#[test]
fn memory_is_released() {
    let memory = CoordinatorBudget::new(2_000);
    let mut bench = Bench::new();
    bench.coordinator = TxnCoordinator::new(CONFIG, memory.clone());
    let mut made = 0;
    while bench.init(&format!("id{made}"), None).is_ok() {
        made += 1;
        assert!(made < 100);
    }
    assert!(made > 1 && memory.is_full());
    let full = bench.init("one more", None);
    assert_eq!(full, Err(TxnError::NotAvailable));
    bench.now_ms += 10_000_000;
    bench.step(None, |c, ctx| c.expire(ctx));
    assert!(!memory.is_full());
    assert_eq!(bench.coordinator.bytes(), 0);
    bench.init("one more", None).unwrap();
    bench.coordinator = coordinator();
    assert!(!memory.is_full());
}

#[test]
fn partitions_are_verified() {
    let mut bench = Bench::new();
    let producer = bench.init("id", None).unwrap();
    bench.add("id", producer, &[0, 1]).unwrap();
    let missing = |bench: &Bench, producer, indexes: &[i32]| {
        let of = of("id", producer);
        bench
            .coordinator
            .missing_partitions(&of, &partitions(indexes))
    };
    assert_eq!(missing(&bench, producer, &[0, 1]), Ok([].into()));
    let two = missing(&bench, producer, &[1, 2]);
    assert_eq!(two, Ok(partitions(&[2])));
    let next = bench
        .end("id", producer, true, 0)
        .map(|_| producer)
        .unwrap();
    let ending = missing(&bench, next, &[0]);
    assert_eq!(ending, Err(TxnError::ConcurrentTransactions));
    bench.complete();
    let over = missing(&bench, next, &[0]);
    assert_eq!(over, Ok(partitions(&[0])));
    let fenced = missing(&bench, bumped(next), &[0]);
    assert_eq!(fenced, Err(TxnError::ProducerFenced));
}

#[test]
fn only_the_longest_idle_ids_are_evicted() {
    let mut bench = Bench::new();
    for id in ["open", "z", "a", "renewed", "m"] {
        let producer = bench.init(id, None).unwrap();
        if id == "open" {
            bench.add(id, producer, &[0]).unwrap();
        }
        bench.now_ms += 1;
    }
    let evict = |bench: &mut Bench, count| bench.step(None, |c, ctx| c.evict(count, ctx)).unwrap();
    assert_eq!(evict(&mut bench, 10), 0);
    bench.now_ms += CONFIG.timeout_max_ms as u64;
    bench.init("renewed", None).unwrap();
    assert_eq!(evict(&mut bench, 1), 1);
    assert_eq!(bench.coordinator.ids(), ["a", "m", "open", "renewed"]);
    assert_eq!(evict(&mut bench, 10), 2);
    assert_eq!(bench.coordinator.ids(), ["open", "renewed"]);
}

#[test]
fn only_memory_limits_the_number_of_ids() {
    let mut bench = Bench::new();
    for n in 0..25_000 {
        bench.init(&format!("job-{n}"), None).unwrap();
    }
    // Five million IDs over 50 coordinators leave half of a default shard's memory for them.
    assert!(bench.coordinator.bytes() * 4 < 32 << 20);
}
