//! Counts the bytes and records that clients produce to and consume from a replica.

use serde::{Deserialize, Serialize};
use std::cell::Cell;

/// Client traffic, without replication. Bytes are those of record batches as stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub records_in: u64,
    pub records_out: u64,
}

impl std::ops::AddAssign for Traffic {
    #[inline]
    fn add_assign(&mut self, other: Traffic) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.records_in += other.records_in;
        self.records_out += other.records_out;
    }
}

/// The traffic of a replica since the last sample.
#[derive(Default)]
pub struct TrafficCounter(Cell<Traffic>);

impl TrafficCounter {
    /// Returns whether these are the first produced bytes since the last sample.
    #[inline]
    pub fn add_produced(&self, bytes: u64, records: u64) -> bool {
        let mut traffic = self.0.get();
        let is_first = traffic.bytes_in == 0;
        traffic.bytes_in += bytes;
        traffic.records_in += records;
        self.0.set(traffic);
        is_first
    }

    /// Returns whether these are the first fetched bytes since the last sample.
    #[inline]
    pub fn add_fetched(&self, bytes: u64, records: u64) -> bool {
        let mut traffic = self.0.get();
        let is_first = traffic.bytes_out == 0;
        traffic.bytes_out += bytes;
        traffic.records_out += records;
        self.0.set(traffic);
        is_first
    }

    /// Takes a sample.
    pub fn take(&self) -> Traffic {
        self.0.take()
    }
}
