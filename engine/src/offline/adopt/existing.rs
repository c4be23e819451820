//! Reads the coordinator topics that the data directory already has: their groups, transactional IDs and log end offsets.
//!
//! An adoption keeps this state and only appends to the logs.

use super::coordinator_state::{CoordinatorState, SegmentExtent, is_open, names};
use super::coordinator_topics::{COORDINATOR_TOPICS, new_topic};
use super::findings::Skipped;
use super::new_logs::PartitionCounts;
use super::scan::ScanError;
use crate::adoption_marker::ConflictingIds;
use crate::offline::inspect::layout::Layout;
use millrace_coord::GROUP_TOPIC;
use millrace_coord::txn::TXN_TOPIC;
use millrace_coord::txn::records::TxnValue;
use millrace_meta::Image;
use millrace_meta::producer_ids::sequential_end;
use millrace_rt as rt;
use millrace_storage::checkpoint::{Checkpoint, PartitionState};
use millrace_storage::log::corruption::invalid_data;
use millrace_storage::log::epochs::EpochHistory;
use millrace_storage::log::transactions::TxnSpan;
use millrace_storage::manifest::Manifest;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

/// The coordinators' topics of the data directory.
pub struct ExistingState {
    /// Whether a broker has run on the directory.
    pub is_used: bool,
    /// Id and number of partitions, including topics that do not exist yet.
    topics: BTreeMap<&'static str, (TopicId, i32)>,
    /// The state of every partition that has a log.
    states: BTreeMap<PartitionId, PartitionState>,
    next_producer_id: i64,
}

impl ExistingState {
    pub async fn read(
        data_dir: &Path,
        manifest: Option<&Manifest>,
        image: &Image,
    ) -> io::Result<ExistingState> {
        let mut topics = BTreeMap::new();
        for name in COORDINATOR_TOPICS {
            let topic = match image.topic(name) {
                Some(topic) => (topic.id, topic.partitions.len() as i32),
                None => {
                    let id = TopicId::from_random(rt::random_u64(), rt::random_u64());
                    (id, new_topic(name, &image.broker_config).0)
                }
            };
            topics.insert(name, topic);
        }
        let mut states = BTreeMap::new();
        if let Some(manifest) = manifest {
            for shard in 0..manifest.journals.len() {
                let checkpoint = Checkpoint::of(data_dir, manifest, shard).await?;
                let is_ours =
                    |state: &PartitionState| topics.values().any(|(id, _)| *id == state.id.topic);
                let existing = checkpoint.partitions.into_iter().filter(is_ours);
                states.extend(existing.map(|state| (state.id, state)));
            }
        }
        Ok(ExistingState {
            is_used: manifest.is_some(),
            topics,
            states,
            // Without a manifest, no broker has assigned any id: only an interrupted adoption can have raised the
            // number.
            next_producer_id: manifest.map_or(0, |_| sequential_end(image)),
        })
    }

    /// Reports logs that cannot be appended to.
    pub fn corrupt_logs(&self) -> Vec<String> {
        let is_damaged = |state: &&PartitionState| {
            state.offline_from.is_some() || EpochHistory::from_pairs(state.epochs.clone()).is_none()
        };
        self.states
            .values()
            .filter(is_damaged)
            .map(|state| {
                let of = self
                    .topics
                    .iter()
                    .find(|(_, (id, _))| *id == state.id.topic);
                let name = of.map_or("", |(name, _)| *name);
                let index = state.id.index;
                format!(
                    "{name}-{index} in the data directory is corrupt: run `millrace log verify`"
                )
            })
            .collect()
    }

    pub fn counts(&self) -> PartitionCounts {
        let counts = self.topics.iter();
        counts.map(|(name, (_, count))| (*name, *count)).collect()
    }

    pub fn id(&self, topic: &str) -> TopicId {
        self.topics[topic].0
    }

    pub fn partitions(&self, topic: &str) -> i32 {
        self.topics[topic].1
    }

    /// The end of a partition's log, and its latest epoch.
    pub fn end(&self, topic: &str, index: i32) -> (Offset, LeaderEpoch) {
        let state = self.states.get(&PartitionId::new(self.id(topic), index));
        let epoch = state.and_then(|state| Some(state.epochs.last()?.0));
        (
            state.map_or(Offset::ZERO, |state| state.resume),
            epoch.unwrap_or(LeaderEpoch::FIRST),
        )
    }

    /// The names that exist both here and in Kafka's state.
    pub async fn conflicts(
        &self,
        layout: &Layout,
        coordinators: &CoordinatorState,
    ) -> Result<ConflictingIds, ScanError> {
        let groups = self.names(layout, GROUP_TOPIC).await?;
        let ids = self.names(layout, TXN_TOPIC).await?;
        let is_kept = |group: &String| {
            coordinators.groups.contains_key(group)
                || coordinators.pending.iter().any(|p| p.group == *group)
        };
        Ok(ConflictingIds {
            groups: groups.into_iter().filter(is_kept).collect(),
            transactional_ids: ids
                .into_iter()
                .filter(|id| coordinators.transactions.contains_key(id))
                .collect(),
            next_producer_id: self.next_producer_id,
        })
    }

    async fn names(&self, layout: &Layout, topic: &str) -> Result<BTreeSet<String>, ScanError> {
        let mut all = BTreeSet::new();
        let (id, _) = self.topics[topic];
        for state in self.states.values().filter(|state| state.id.topic == id) {
            let name = format!("{topic}-{}", state.id.index);
            let dir = layout.partition_dir(&name, id).await;
            let dir = dir.map_err(|error| ScanError::file(Path::new(&name), error))?;
            let parts = state.segments.iter().map(|segment| SegmentExtent {
                file: segment.base,
                bytes: segment.bytes,
            });
            let parts: Vec<SegmentExtent> = parts.collect();
            all.extend(names(&dir, &parts, state.log_start).await?);
        }
        Ok(all)
    }
}

impl ConflictingIds {
    /// The producer id of one of Kafka's transactional ids, if another producer here may have the same one.
    fn shared_producer_id(&self, txn: &TxnValue) -> Option<i64> {
        let ids = [txn.producer.id, txn.next_producer_id];
        ids.into_iter()
            .find(|id| (0..self.next_producer_id).contains(id))
    }

    /// Reports open transactions that can neither be adopted nor left out.
    pub fn problems(&self, coordinators: &CoordinatorState) -> Vec<String> {
        let open = coordinators
            .transactions
            .iter()
            .filter(|(_, txn)| is_open(txn));
        open.filter_map(|(id, txn)| {
            let why = if self.transactional_ids.contains(id) {
                "the data directory already has a transactional id of this name".to_string()
            } else {
                let producer = self.shared_producer_id(txn)?;
                format!("another producer in the data directory may have its producer id {producer}")
            };
            Some(format!(
                "transactional id {id} has an open transaction, and {why}: abort it with Kafka's kafka-transactions.sh, and \
                 stop Kafka again"
            ))
        })
        .collect()
    }

    /// Removes these names from Kafka's state, and returns them.
    pub fn leave_out(&self, coordinators: &mut CoordinatorState) -> Vec<Skipped> {
        coordinators
            .groups
            .retain(|group, _| !self.groups.contains(group));
        coordinators
            .pending
            .retain(|p| !self.groups.contains(&p.group));
        coordinators
            .shares
            .retain(|of, _| !self.groups.contains(&of.group));
        coordinators
            .transactions
            .retain(|id, _| !self.transactional_ids.contains(id));
        let mut renewed = Vec::new();
        coordinators.transactions.retain(|id, txn| {
            let shared = self.shared_producer_id(txn);
            renewed.extend(shared.map(|producer| Skipped {
                what: format!("transactional id {id}"),
                why: format!(
                    "another producer in the data directory may have its producer id {producer}, so it gets a new one"
                ),
            }));
            shared.is_none()
        });
        let left = |what: &str, name: &String| Skipped {
            what: format!("{what} {name}"),
            why: "already exists in the data directory, whose state is kept".to_string(),
        };
        let groups = self.groups.iter().map(|name| left("group", name));
        let ids = self.transactional_ids.iter();
        groups
            .chain(ids.map(|name| left("transactional id", name)))
            .chain(renewed)
            .collect()
    }
}

/// The state of a log after appending `more`.
///
/// # Errors
/// The old state is corrupt. [`ExistingState::corrupt_logs`] reports that before anything is changed.
pub fn grown(old: PartitionState, more: PartitionState) -> io::Result<PartitionState> {
    let mut epochs = EpochHistory::from_pairs(old.epochs)
        .ok_or_else(|| invalid_data("leader epochs in the checkpoint are not increasing"))?;
    for (epoch, begin) in more.epochs {
        epochs.observe(epoch, begin);
    }
    let mut segments = old.segments;
    segments.retain(|segment| segment.bytes > 0);
    if let Some(last) = segments.last_mut() {
        last.closed = true;
    }
    segments.extend(more.segments);
    let mut known: BTreeSet<i64> = old.producers.iter().map(|(id, _)| *id).collect();
    known.extend(old.packed_producers.batches().map(|(id, _)| id));
    let mut producers = old.producers;
    producers.extend(
        more.producers
            .into_iter()
            .filter(|(id, _)| !known.contains(id)),
    );
    let mut transactions = old.transactions;
    let is_open = |id: i64| {
        let same = |span: &TxnSpan| span.last < Offset::ZERO && span.producer_id == id;
        transactions.iter().any(same)
    };
    // A repeated adoption lists the same open transactions again.
    let more_open = more.transactions.into_iter();
    let more_open: Vec<TxnSpan> = more_open.filter(|s| !is_open(s.producer_id)).collect();
    transactions.extend(more_open);
    Ok(PartitionState {
        durable: more.durable,
        resume: more.resume,
        epochs: epochs.pairs().to_vec(),
        producers,
        transactions,
        segments,
        ..old
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_storage::log::state::CompactionProgress;

    #[test]
    fn log_with_non_increasing_epochs_is_corrupt_and_not_appended_to() {
        let topic = TopicId([1; 16]);
        let state = |epochs: &[(LeaderEpoch, Offset)]| PartitionState {
            id: PartitionId::new(topic, 7),
            log_start: Offset::ZERO,
            durable: Offset(9),
            truncation_generation: 0,
            offline_from: None,
            cleaned: CompactionProgress::default(),
            epochs: epochs.to_vec(),
            producers: Vec::new(),
            packed_producers: Default::default(),
            aborted_files: Default::default(),
            transactions: Vec::new(),
            segments: Vec::new(),
            resume: Offset(9),
        };
        let existing = |state: &PartitionState| ExistingState {
            is_used: true,
            topics: BTreeMap::from([(GROUP_TOPIC, (topic, 50))]),
            states: BTreeMap::from([(state.id, state.clone())]),
            next_producer_id: 0,
        };
        let more = state(&[(LeaderEpoch(5), Offset(9))]);

        let sound = state(&[(LeaderEpoch(2), Offset(1)), (LeaderEpoch(3), Offset(5))]);
        assert_eq!(existing(&sound).corrupt_logs(), Vec::<String>::new());
        let starts = [(2, 1), (3, 5), (5, 9)].map(|(e, o)| (LeaderEpoch(e), Offset(o)));
        assert_eq!(grown(sound, more.clone()).unwrap().epochs, starts);

        let damaged = state(&[(LeaderEpoch(3), Offset(1)), (LeaderEpoch(2), Offset(5))]);
        assert_eq!(
            existing(&damaged).corrupt_logs(),
            ["__consumer_offsets-7 in the data directory is corrupt: run `millrace log verify`"]
        );
        assert!(grown(damaged, more).is_err());
    }
}
