//! Checks the partitions and timestamps that the input names against the topic.

use super::{Args, Entry};
use crate::expiry::{Expiry, visible_configs};
use millrace_client::Cluster;
use millrace_common::failure::Failure;

/// The extremes of some records. If the topic takes those, it takes all.
#[derive(Default)]
pub struct Extremes {
    timestamp_ms_min: Option<i64>,
    partition_max: Option<i32>,
}

impl Extremes {
    pub fn add(&mut self, entry: &Entry) {
        if let Some(ms) = entry.timestamp_ms.filter(|ms| *ms >= 0) {
            self.timestamp_ms_min = Some(self.timestamp_ms_min.map_or(ms, |min| min.min(ms)));
        }
        self.partition_max = self.partition_max.max(entry.partition);
    }
}

/// Looks up each fact when the first record needs it: most input has neither partitions nor timestamps.
pub struct Destination<'a> {
    args: &'a Args,
    partitions: Option<usize>,
    expiry: Option<Expiry>,
}

impl<'a> Destination<'a> {
    pub fn new(args: &'a Args) -> Destination<'a> {
        Destination {
            args,
            partitions: None,
            expiry: None,
        }
    }

    pub fn check_all(&mut self, cluster: &mut Cluster, all: &Extremes) -> Result<(), Failure> {
        self.check_timestamp(cluster, all.timestamp_ms_min)?;
        self.partition(cluster, all.partition_max).map(drop)
    }

    /// Returns the partition of a record, unless its key decides.
    pub fn admit(&mut self, cluster: &mut Cluster, entry: &Entry) -> Result<Option<i32>, Failure> {
        self.check_timestamp(cluster, entry.timestamp_ms)?;
        self.partition(cluster, entry.partition)
    }

    fn check_timestamp(&mut self, cluster: &mut Cluster, ms: Option<i64>) -> Result<(), Failure> {
        let Some(ms) = ms.filter(|_| !self.args.accept_data_loss) else {
            return Ok(());
        };
        let topic = &self.args.topic;
        let expiry = match &mut self.expiry {
            Some(expiry) => expiry,
            unknown => unknown.insert(Expiry::of(
                topic,
                &visible_configs(cluster, topic)?.unwrap_or_default(),
            )),
        };
        expiry.check(ms)
    }

    fn partition(
        &mut self,
        cluster: &mut Cluster,
        named: Option<i32>,
    ) -> Result<Option<i32>, Failure> {
        let args = self.args;
        let Some(named) = named.filter(|_| args.partition.is_none() && !args.repartition) else {
            return Ok(args.partition);
        };
        let count = match self.partitions {
            Some(count) => count,
            None => *self
                .partitions
                .insert(cluster.topic(&args.topic, true)?.partitions.len()),
        };
        match count {
            1 => Ok(None),
            _ if (named as usize) < count => Ok(Some(named)),
            // Keeping only the partitions that exist would separate keys from their later records.
            _ => Err(Failure::new(format!("the input names partition {named}, but topic {} has only {count} partitions", args.topic))
                .with_advice("Use a topic with the partitions of the source, or partition all records by key with --repartition.")),
        }
    }
}
