//! Tests of follower appends, truncation and log verification.

use super::completeness::{LeaderActivation, LogExtent, NodeState};
use super::{Replica, Role};
use millrace_meta::{Overrides, PartitionMeta, Topic, TopicConfig};
use millrace_records::{self as records, BatchHeader, build};
use millrace_rt as rt;
use millrace_rt::sim::{Sim, SimConfig};
use millrace_storage::data_dirs::DataDirIndex;
use millrace_storage::journal::Journal;
use millrace_storage::journal::entry::JournalId;
use millrace_storage::journal::ring::{Ring, RingConfig};
use millrace_storage::log::PartitionLog;
use millrace_storage::log::append::Clock;
use millrace_storage::log::follower_append::FollowerAppendError;
use millrace_storage::log::location::LogLocation;
use millrace_storage::log::restore::restore_last_block;
use millrace_storage::log::state::PartitionState;
use millrace_storage::log::truncate::TruncationReason;
use millrace_types::limits::JOURNAL_FIRST_FILE_BYTES;
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::rc::Rc;
use std::sync::Arc;

const EPOCH: LeaderEpoch = LeaderEpoch(3);

/// An empty replica on node 2 that follows node 1 in [`EPOCH`].
async fn follower() -> Rc<Replica> {
    restored_follower(|_| {}).await
}

/// Like [`follower`], after a restart from a checkpoint that `edit` has changed.
async fn restored_follower(edit: impl FnOnce(&mut PartitionState)) -> Rc<Replica> {
    let ring = Ring::create(RingConfig {
        dir: "/journal".into(),
        first_file_bytes: JOURNAL_FIRST_FILE_BYTES,
        file_bytes: JOURNAL_FIRST_FILE_BYTES,
        files_max: 3,
    });
    let ring = Rc::new(ring.await.unwrap());
    let on_failure = Box::new(|reason: &str| panic!("{reason}"));
    let journal = Journal::new(JournalId(1), 1, ring, 1 << 20, on_failure);
    let topic = Topic {
        id: TopicId([1; 16]),
        name: "t".into(),
        internal: false,
        has_automatic_replicas: false,
        partitions: vec![PartitionMeta {
            leader: NodeId(1),
            leader_epoch: EPOCH,
            replicas: vec![NodeId(1), NodeId(2)],
            isr: vec![NodeId(1), NodeId(2)],
            version: 0,
            unclean: LeaderEpoch::NONE,
            reassignment: None,
        }],
        config: TopicConfig::defaults(),
        overrides: Overrides::new(),
    };
    let (id, deletions) = (PartitionId::new(topic.id, 0), Rc::default());
    let config = topic.config.clone();
    let log = PartitionLog::new(
        id,
        config,
        LogLocation::new("/t-0".into(), DataDirIndex::FIRST),
        journal,
        deletions,
        Rc::default(),
    );
    let mut checkpoint = log.checkpoint_state();
    edit(&mut checkpoint);
    let log = log.restore(&checkpoint, rt::now()).unwrap();
    let replica = Replica::new(NodeId(2), Arc::new(topic), log);
    replica.begin_role();
    replica
}

fn clock() -> Clock {
    Clock {
        wall_ms: rt::wall_ms(),
        mono: rt::now(),
    }
}

#[test]
fn compacted_records_count_as_committed_before_the_high_watermark_is_known() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let replica = restored_follower(|state| state.cleaned.below = Offset(10)).await;
        let truncated = replica.truncate_to(Offset(5), 1, TruncationReason::Uncommitted, clock());
        let truncated = rt::timeout(std::time::Duration::from_secs(1), truncated).await;
        let error = truncated
            .expect("the truncation is rejected without waiting")
            .unwrap_err();
        assert!(
            error.to_string().contains("below offset 10 are committed"),
            "{error}"
        );
    });
}

/// Sends a follower a batch of the current epoch, at an offset where it already has a batch of an earlier epoch.
fn append_overlapping_batch() -> Result<(), FollowerAppendError> {
    Sim::new(1, SimConfig::default()).block_on(async {
        let replica = follower().await;
        let append = |sent_in, written_in| {
            let mut batch = build::batch(1, &build::records(1, 10), 0, None);
            records::stamp(&mut batch, Offset::ZERO, written_in);
            let header = BatchHeader::parse(&batch).unwrap();
            replica
                .append_as_follower(sent_in, &header, &batch, clock())
                .map(drop)
        };
        let earlier = LeaderEpoch(2);
        assert_eq!(
            append(earlier, earlier),
            Err(FollowerAppendError::NotFollower(earlier))
        );
        append(EPOCH, earlier).unwrap();
        let result = append(EPOCH, EPOCH);
        let log = replica.log.summary();
        assert_eq!((log.log_end, log.last_epoch), (Offset(1), Some(earlier)));
        result
    })
}

#[test]
fn follower_rejects_a_batch_that_overlaps_its_log() {
    assert!(append_overlapping_batch().is_err());
}

#[test]
fn checkpoint_omits_an_unwritten_segment_that_begins_with_skipped_offsets() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let replica = follower().await;
        // Leaves an empty segment with this base offset.
        replica.log.raise_log_start(Offset(10), rt::now());
        let mut batch = build::batch(1, &build::records(1, 10), 0, None);
        records::stamp(&mut batch, Offset(15), EPOCH);
        let header = BatchHeader::parse(&batch).unwrap();
        replica
            .append_as_follower(EPOCH, &header, &batch, clock())
            .unwrap();

        let state = replica.log.checkpoint_state();
        let restored = restore_last_block(&replica.log.dir.path(), &state, None).await;
        restored.expect("recovery needs no segment file");
        assert_eq!((state.log_start, state.resume), (Offset(10), Offset(15)));
        assert!(state.segments.is_empty(), "{:?}", state.segments);
    });
}

#[test]
fn leader_waits_for_an_offline_longer_log_only_while_it_may_be_committed() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let replica = follower().await;
        let mut topic = Topic::clone(&replica.assignment.topic());
        let meta = &mut topic.partitions[0];
        (meta.leader, meta.leader_epoch) = (NodeId(2), LeaderEpoch(EPOCH.0 + 1));
        (meta.replicas, meta.isr) = ([1, 2, 3].map(NodeId).into(), [1, 2, 3].map(NodeId).into());
        replica.set_topic(Arc::new(topic));
        let state_of = |NodeId(node)| match node {
            1 => NodeState::Offline,
            _ => NodeState::Active,
        };
        let role_after_activation = || {
            let activation = replica.try_activate_leader(state_of);
            assert_eq!(activation, LeaderActivation::Unchanged);
            replica.role()
        };
        let longer = LogExtent {
            start: Offset::ZERO,
            end: Offset(1),
            last_epoch: EPOCH,
        };
        assert!(!replica.compare_log((NodeId(1), 1), &longer, true));
        assert!(replica.compare_log((NodeId(3), 1), &replica.extent(), false));
        rt::sleep(std::time::Duration::from_secs(60)).await;
        assert_eq!(role_after_activation(), Role::VerifyingLeader);
        assert!(replica.compare_log((NodeId(3), 1), &replica.extent(), true));
        assert_eq!(role_after_activation(), Role::Leader);
    });
}

/// Otherwise the leader of an idle partition never completes its reassignment.
#[test]
fn leader_is_watched_again_after_its_isolation() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let (replica, watchlist) = (follower().await, Rc::default());
        replica.log.watch_entry.attach(&watchlist, replica.id);
        replica.set_role(Role::IsolatedLeader);
        assert_eq!(watchlist.take_added(), [replica.id]);
        replica.log.watch_entry.unwatch();

        replica.set_isolated(false);

        assert_eq!(replica.role(), Role::Leader);
        assert_eq!(watchlist.take_added(), [replica.id]);
    });
}

#[test]
fn producers_of_old_records_are_evictable_only_on_a_follower_that_catches_up() {
    const HOUR_MS: i64 = 3_600_000;
    for (isr, age_ms, is_evictable) in [
        (vec![1], HOUR_MS, true),
        (vec![1], 0, false),
        (vec![1, 2], HOUR_MS, false),
    ] {
        Sim::new(1, SimConfig::default()).block_on(async move {
            let replica = follower().await;
            let mut topic = Topic::clone(&replica.assignment.topic());
            topic.partitions[0].isr = isr.into_iter().map(NodeId).collect();
            replica.assignment.replace_topic(Arc::new(topic));
            let timestamp_ms = rt::wall_ms() - age_ms;
            let mut batch = build::batch(1, &build::records(1, 10), timestamp_ms, Some((7, 0, 0)));
            records::stamp(&mut batch, Offset::ZERO, EPOCH);
            let header = BatchHeader::parse(&batch).unwrap();
            replica
                .append_as_follower(EPOCH, &header, &batch, clock())
                .unwrap();
            let active = replica.log.producer_usage(clock().mono_ms()).producers;
            assert_eq!(active == 0, is_evictable);
            let idle_bytes = replica
                .log
                .with_producers(|producers| producers.idle_unpacked_bytes(clock().mono_ms()));
            assert_eq!(idle_bytes > 0, is_evictable);
            assert!(
                replica
                    .log
                    .with_producers(|producers| producers.contains(7))
            );
        });
    }
}
