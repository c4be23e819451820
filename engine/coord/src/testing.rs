//! Helpers for all coordinator tests: configs, an in-memory log, seeded random numbers and hex decoding.

use super::codec::RecordError;
use super::consumer::{Assignor, ConsumerConfig, MigrationPolicy};
use super::share::ShareGroupConfig;
use super::step::{CoordinatorLog, GroupConfig};
use super::types::GroupError;
use millrace_base::streams_config::StreamsConfig;
use millrace_records::key_values::KeyValue;
use std::time::{Duration, Instant};

pub const GROUP_CONFIG: GroupConfig = GroupConfig {
    initial_rebalance_delay_ms: 0,
    members_max: 100,
    session_timeout_min_ms: 6_000,
    session_timeout_max_ms: 1_800_000,
    offset_metadata_max: 16,
    offsets_retention_ms: 100_000,
    consumer: ConsumerConfig {
        session_timeout_ms: 45_000,
        heartbeat_interval_ms: 5_000,
        members_max: 100,
        assignor: Assignor::Uniform,
        both_assignors: true,
        migration: MigrationPolicy::Bidirectional,
    },
    share: ShareGroupConfig {
        session_timeout_ms: 45_000,
        heartbeat_interval_ms: 5_000,
        members_max: 100,
        assignment_interval_ms: 0,
    },
};

pub const STREAMS_CONFIG: StreamsConfig = StreamsConfig {
    session_timeout_ms: 45_000,
    heartbeat_interval_ms: 5_000,
    initial_rebalance_delay_ms: 0,
    assignment_interval_ms: 0,
    standby_replicas: 1,
    rack_aware_tags: Vec::new(),
    members_max: 100,
    task_offset_interval_ms: 60_000,
    acceptable_recovery_lag: 10_000,
};

/// A coordinator's log in memory, which can reject writes.
#[derive(Default)]
pub struct TestLog {
    pub records: Vec<KeyValue>,
    pub rejects_writes: bool,
    /// The writes that succeed before `rejects_writes` takes effect.
    pub writes_left: usize,
}

impl CoordinatorLog for TestLog {
    fn append(&mut self, records: &[KeyValue]) -> Result<(), GroupError> {
        if self.rejects_writes {
            self.writes_left = self
                .writes_left
                .checked_sub(1)
                .ok_or(GroupError::NotAvailable)?;
        }
        self.records.extend_from_slice(records);
        Ok(())
    }
}

impl TestLog {
    /// Passes key and value of each record to a new coordinator, which has to accept them all.
    pub fn replay<T>(&self, mut apply: impl FnMut(&[u8], Option<&[u8]>) -> Result<T, RecordError>) {
        for record in &self.records {
            let applied = apply(&record.key, record.value.as_deref());
            applied.expect("the coordinator wrote this record");
        }
    }

    /// Deletes the records before the first one of a rewritten state, as a shard does.
    pub fn delete_before(&mut self, begin: usize) {
        self.records.drain(..begin);
    }
}

/// The seeds of a test: `usual` many. With `COORDINATOR_SEEDS` there are that many, as far as `COORDINATOR_SECONDS` allow; the
/// usual ones are always among them.
pub fn seeds(usual: u64) -> impl Iterator<Item = u64> {
    let given = |name: &str| {
        let text = std::env::var(name).ok()?;
        let number = text.parse::<u64>();
        Some(number.unwrap_or_else(|_| panic!("{name} is no number: {text}")))
    };
    let count = given("COORDINATOR_SEEDS").unwrap_or(usual);
    let time = given("COORDINATOR_SECONDS").map_or(Duration::MAX, Duration::from_secs);
    let began = Instant::now();
    (0..count).take_while(move |seed| *seed < usual || began.elapsed() < time)
}

/// A generator of random numbers of 53 bits.
pub fn random_of(seed: u64) -> impl FnMut() -> u64 {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state >> 11
    }
}

/// The bytes of hexadecimal text. Everything but digits is skipped.
pub fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u32> = text.chars().filter_map(|c| c.to_digit(16)).collect();
    let bytes = digits.as_chunks::<2>().0.iter();
    bytes.map(|pair| (pair[0] << 4 | pair[1]) as u8).collect()
}

/// Copies of these bytes, each with another bit flipped.
pub fn bit_flips(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> + '_ {
    (0..bytes.len() * 8).map(|bit| {
        let mut damaged = bytes.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        damaged
    })
}
