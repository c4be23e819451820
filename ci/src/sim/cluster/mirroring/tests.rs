//! Tests that a mirroring run detects each injected bug, and scripted tests of the rules that it does not reach.

use super::checks::{self, ENDS_TRANSACTIONS, IS_COMPLETE, SKIPS_NOTHING, STOPS_FOR_A_REASON};
use super::faults::{Disaster, sleep_ms};
use super::log::SourceLog;
use super::operator::{self, MIRROR, eventually};
use super::source::Topic;
use super::workload::{EVENTS, JOB, OUTPUT, PURGED};
use super::{Ending, Run, run_to};
use crate::sim::cluster::client::Client;
use crate::sim::cluster::nodes::{NODES, machine};
use millrace_base::injected_bug::InjectedBug;
use millrace_engine::mirror::status::{GroupState, TopicState};
use millrace_meta::mirrors::MirrorSpec;
use millrace_meta::{Command, ConfigEdit, FeatureLevel};
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Mono};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use millrace_wire::ErrorCode;
use serde_json::json;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// Searches a few seeds, as any change to scheduling changes a run.
#[track_caller]
fn assert_detects(bug: InjectedBug, ending: Ending, invariant: &str) {
    let fails = |seed: &u64| {
        run_to(*seed, ending, None)
            .violation
            .is_some_and(|violation| violation.invariant == invariant)
    };
    InjectedBug::inject(Some(bug));
    let seed = (0..12).find(fails);
    InjectedBug::inject(None);
    assert_eq!(
        run_to(seed.expect("a run detects the bug"), ending, None).violation,
        None
    );
}

#[test]
fn detects_an_unverified_continuation() {
    assert_detects(
        InjectedBug::MirrorSkipsVerification,
        Ending::Disaster(Disaster::Divergence),
        STOPS_FOR_A_REASON,
    );
}

#[test]
fn detects_skipped_records() {
    assert_detects(
        InjectedBug::MirrorSkipsDeletedRecords,
        Ending::Disaster(Disaster::Overtaken),
        STOPS_FOR_A_REASON,
    );
}

#[test]
fn detects_missed_tombstones() {
    assert_detects(
        InjectedBug::MirrorIgnoresTombstoneRetention,
        Ending::Disaster(Disaster::MissedTombstones),
        STOPS_FOR_A_REASON,
    );
}

#[test]
fn detects_offsets_without_their_output() {
    assert_detects(
        InjectedBug::MirrorOffsetsOvertakeRecords,
        Ending::Failover,
        SKIPS_NOTHING,
    );
}

#[test]
fn detects_an_early_promotion() {
    assert_detects(
        InjectedBug::MirrorPromotesEarly,
        Ending::Promotion,
        IS_COMPLETE,
    );
}

/// Runs a scenario on a started cluster, whose source has a history and no clients.
pub(super) fn simulate(scenario: impl AsyncFn(&Rc<Run>)) {
    Sim::new(1, SimConfig::default()).block_on(async {
        let run = Run::new(1, None);
        run.workload.stop();
        run.source_log(OUTPUT, |log| {
            (0..5).for_each(|_| log.append(7, false, &[(0, Some(0))]))
        });
        run.start().await.unwrap();
        scenario(&run).await;
    });
}

impl Run {
    pub(super) fn source_log<T>(&self, topic: &str, change: impl FnOnce(&mut SourceLog) -> T) -> T {
        change(self.workload.source.state().log(topic, 0))
    }

    pub(super) async fn mirror(&self) {
        operator::create(&self.cluster, &operator::spec())
            .await
            .unwrap();
        self.await_states(None).await.unwrap();
    }

    fn commit_at_source(&self, offset: i64) {
        self.workload
            .source
            .state()
            .groups
            .entry(JOB)
            .or_default()
            .offsets
            .insert((OUTPUT, 0), offset);
    }

    async fn await_group(&self, state: GroupState) {
        let reached = async || {
            let status = operator::status(&self.cluster).await?;
            (status.groups.get(JOB) == Some(&state))
                .then_some(())
                .ok_or(format!("{status:?}"))
        };
        eventually(reached).await.unwrap();
    }
}

#[test]
fn transaction_whose_marker_was_purged_does_not_stay_open() {
    for bug in [None, Some(InjectedBug::MirrorKeepsOrphanedTransactions)] {
        InjectedBug::inject(bug);
        simulate(async |run| {
            run.mirror().await;
            let end = run.source_log(PURGED, |log| {
                log.append(50, true, &[(0, Some(0))]);
                log.end
            });
            run.await_offset(PURGED, 0, end).await.unwrap();
            let end = run.source_log(PURGED, |log| {
                log.end_transaction(50, true);
                log.delete_before(log.end);
                log.append(1, false, &[(0, Some(0))]);
                log.end
            });
            run.await_offset(PURGED, 0, end).await.unwrap();
            let violated = checks::read(PURGED, 0)
                .await
                .err()
                .map(|violation| violation.invariant);
            assert_eq!(violated.as_deref(), bug.map(|_| ENDS_TRANSACTIONS));
        });
    }
    InjectedBug::inject(None);
}

#[test]
fn purged_gap_may_be_smaller_than_the_number_of_open_transactions() {
    simulate(async |run| {
        run.mirror().await;
        let end = run.source_log(PURGED, |log| {
            (50..53).for_each(|producer| log.append(producer, true, &[(0, Some(0))]));
            log.end
        });
        run.await_offset(PURGED, 0, end).await.unwrap();
        run.source_log(PURGED, |log| {
            log.end_transaction(51, false);
            log.delete_before(log.end);
        });
        sleep_ms(20_000).await;
        let end = run.source_log(PURGED, |log| {
            log.end_transaction(50, true);
            log.end_transaction(52, true);
            log.end
        });
        run.await_offset(PURGED, 0, end).await.unwrap();
        let copy = checks::read(PURGED, 0).await.unwrap();
        run.source_log(PURGED, |log| copy.check(PURGED, log, end))
            .unwrap();
    });
}

#[test]
fn failed_check_changes_nothing() {
    simulate(async |run| {
        Client::of(OUTPUT).create_with(1, 3, &[]).await;
        let spec = operator::spec;
        for (spec, cause) in [
            (spec(), "output: a topic of this name exists here"),
            (
                MirrorSpec {
                    source: vec!["nowhere:1".into()],
                    ..spec()
                },
                "cannot connect to nowhere:1",
            ),
            (
                MirrorSpec {
                    topics: "*".into(),
                    ..spec()
                },
                "not a valid regular expression",
            ),
            (
                MirrorSpec {
                    topics: "event".into(),
                    ..spec()
                },
                "matches none of the 4 topics",
            ),
            (
                MirrorSpec {
                    name: "a b".into(),
                    ..spec()
                },
                "The name of a mirror",
            ),
            (
                MirrorSpec {
                    topics: EVENTS.into(),
                    replication_factor: Some(4),
                    ..spec()
                },
                "replication factor",
            ),
            (
                MirrorSpec {
                    topic_config: [("retention.ms".into(), "1".into())].into(),
                    ..spec()
                },
                "retention.ms follows the source",
            ),
        ] {
            let error = operator::create(&run.cluster, &spec).await.unwrap_err();
            assert!(
                error.to_lowercase().contains(&cause.to_lowercase()),
                "{error}"
            );
        }
        run.workload.source.state().is_down[2] = true;
        let error = operator::create(
            &run.cluster,
            &MirrorSpec {
                topics: EVENTS.into(),
                ..spec()
            },
        )
        .await
        .unwrap_err();
        assert!(
            error.contains("node 1, node 2, node 3: cannot connect to source2"),
            "{error}"
        );
        let image = run.cluster.newest_image();
        assert_eq!((image.topic_count(), image.mirrors.all().count()), (1, 0));
    });
}

#[test]
fn mirror_needs_its_feature_level() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let run = Run::new(1, None);
        run.cluster.limit_feature_level(NodeId(1), FeatureLevel::V5);
        run.start().await.unwrap();
        let error = operator::create(&run.cluster, &operator::spec())
            .await
            .unwrap_err();
        assert!(error.contains("millrace cluster upgrade"), "{error}");
    });
}

#[test]
fn partitions_and_settings_follow_only_the_source() {
    simulate(async |run| {
        run.mirror().await;
        let (metadata, id) = (
            run.cluster.broker(NodeId(1)).metadata,
            run.cluster.newest_image().topic(OUTPUT).unwrap().id,
        );
        let set = |name: &str, value: &str| Command::SetTopicConfig {
            id,
            edit: ConfigEdit::set([(name.to_owned(), Some(value.to_owned()))]),
        };
        for command in [
            set("retention.ms", "1"),
            Command::AddPartitions {
                id,
                new_total: 2,
                assignment: Vec::new(),
            },
        ] {
            let error = metadata.propose(command).await.unwrap_err().to_string();
            assert!(error.contains("follows the source"), "{error}");
        }
        assert_eq!(
            run.cluster
                .newest_image()
                .topic(OUTPUT)
                .unwrap()
                .config
                .min_isr(3),
            2
        );
        metadata
            .propose(set("min.insync.replicas", "3"))
            .await
            .unwrap();
        {
            let mut state = run.workload.source.state();
            let topic = state.topics.get_mut(OUTPUT).unwrap();
            topic.settings.insert("retention.bytes", "123456".into());
            topic.logs.push(SourceLog::at(0, 0));
            topic.logs[1].epoch = 17;
            topic.logs[1].append(7, false, &[(0, Some(0))]);
        }
        run.await_offset(OUTPUT, 1, 1).await.unwrap();
        sleep_ms(1_000).await;
        let topic = run.cluster.newest_image().topic(OUTPUT).unwrap().clone();
        assert_eq!(
            (topic.config.retention_bytes, topic.config.min_isr(3)),
            (Some(123_456), 3)
        );
        assert_eq!(topic.partitions[1].leader_epoch, LeaderEpoch(1_000_017));
    });
}

#[test]
fn group_stops_following_once_it_has_moved() {
    simulate(async |run| {
        let (start, mut client) = (
            run.source_log(OUTPUT, |log| log.end - 5),
            Client::of(OUTPUT),
        );
        run.commit_at_source(start + 1);
        run.mirror().await;
        run.await_group(GroupState::Ready).await;
        assert_eq!(client.committed().await, start + 1);
        client.commit(start + 2).await;
        NODES
            .into_iter()
            .for_each(|node| run.cluster.kill(node, CrashPolicy::POWER_LOST));
        run.cluster.start_all().await.unwrap();
        run.await_group(GroupState::Moved).await;
        run.commit_at_source(start + 4);
        run.await_group(GroupState::Split).await;
        assert_eq!(client.committed().await, start + 2);
    });
}

#[test]
fn open_transaction_holds_up_its_promotion_but_no_group() {
    simulate(async |run| {
        run.mirror().await;
        run.source_log(EVENTS, |log| log.append(50, true, &[(0, Some(0))]));
        run.commit_at_source(run.source_log(OUTPUT, |log| log.end));
        run.await_group(GroupState::Ready).await;
        let blocker = operator::promote(&run.cluster, "promote", Some(EVENTS))
            .await
            .unwrap_err();
        assert!(
            blocker.contains("events-0: a transaction is open"),
            "{blocker}"
        );
        operator::promote(&run.cluster, "promote", Some(OUTPUT))
            .await
            .unwrap();
        let deleted = operator::call(&run.cluster, json!({"mirror": "delete", "name": MIRROR}))
            .await
            .unwrap();
        assert!(
            deleted["Err"]
                .as_str()
                .unwrap()
                .contains("3 read-only topics"),
            "{deleted}"
        );
        let report = operator::promote(&run.cluster, "failover", None)
            .await
            .unwrap();
        assert_eq!(report.topics[EVENTS][0].aborted_transactions, 1);
    });
}

#[test]
fn write_to_the_source_after_a_promotion_is_reported() {
    simulate(async |run| {
        run.mirror().await;
        operator::promote(&run.cluster, "promote", None)
            .await
            .unwrap();
        sleep_ms(40_000).await;
        assert_eq!(operator::status(&run.cluster).await.unwrap().problems, []);
        run.source_log(OUTPUT, |log| log.append(7, false, &[(0, None), (1, None)]));
        sleep_ms(40_000).await;
        let status = operator::status(&run.cluster).await.unwrap();
        assert!(
            status.problems[0]
                .cause
                .starts_with("output-0: the source has 2 records"),
            "{status:?}"
        );
        assert_eq!(status.topics[OUTPUT].state, TopicState::Promoted);
    });
}

#[test]
fn consumer_that_is_ahead_of_the_copy_waits_and_is_truncated_only_by_a_failover() {
    simulate(async |run| {
        run.mirror().await;
        let (end, mut client) = (run.source_log(OUTPUT, |log| log.end), Client::of(OUTPUT));
        run.stall(OUTPUT, Mono::MAX);
        let id = PartitionId::new(run.cluster.newest_image().topic(OUTPUT).unwrap().id, 0);
        let end_of_source_epoch = async || {
            let leader = run
                .cluster
                .broker(run.cluster.partition(OUTPUT, 0).unwrap().leader);
            leader
                .partitions
                .end_of_epoch(id, LeaderEpoch::NONE, LeaderEpoch(0))
                .await
                .unwrap()
                .end_offset
        };
        let fetched = client.fetch_once(0, end + 3, 100, 0).await.unwrap();
        assert_eq!(
            (
                fetched.error_code,
                fetched.records.len(),
                end_of_source_epoch().await
            ),
            (0, 0, Offset::MAX)
        );
        assert_eq!(
            client.append(0, (9, 0), -1).await,
            Some(Err(ErrorCode::NotEnoughReplicas.code()))
        );
        operator::promote(&run.cluster, "failover", None)
            .await
            .unwrap();
        assert_eq!(Client::of(OUTPUT).produce(0, (9, 0)).await, end);
        assert_eq!(end_of_source_epoch().await, Offset(end));
    });
}

#[test]
fn source_batches_are_no_duplicates_of_a_local_producer_with_the_same_id() {
    simulate(async |run| {
        let metadata = run.cluster.broker(NodeId(1)).metadata;
        metadata
            .propose(Command::AllocateProducerIds {
                node: NodeId(1),
                count: 1_000,
            })
            .await
            .unwrap();
        run.mirror().await;
        operator::promote(&run.cluster, "promote", None)
            .await
            .unwrap();
        let (end, mut client) = (run.source_log(OUTPUT, |log| log.end), Client::of(OUTPUT));
        assert_eq!(client.produce(0, (7, 0)).await, end);
        // A follower has kept the source's batches of the producer.
        let leader = run.cluster.partition(OUTPUT, 0).unwrap().leader;
        run.cluster.lead(OUTPUT, 0, NodeId(leader.0 % 3 + 1)).await;
        assert_eq!(client.produce(0, (7, 0)).await, end);
        assert_eq!(client.produce(0, (7, 1)).await, end + 1);
    });
}

#[test]
fn deleted_mirror_topic_is_copied_again() {
    simulate(async |run| {
        run.mirror().await;
        run.commit_at_source(run.source_log(OUTPUT, |log| log.end));
        run.await_group(GroupState::Ready).await;
        let id = run.cluster.newest_image().topic(OUTPUT).unwrap().id;
        run.cluster
            .broker(NodeId(1))
            .metadata
            .propose(Command::DeleteTopic { id })
            .await
            .unwrap();
        sleep_ms(1_000).await;
        run.await_states(None).await.unwrap();
        let end = run.source_log(OUTPUT, |log| log.end);
        let copy = checks::read(OUTPUT, 0).await.unwrap();
        run.source_log(OUTPUT, |log| copy.check(OUTPUT, log, end))
            .unwrap();
        assert_eq!(Client::of(OUTPUT).committed().await, end);
    });
}

#[test]
fn group_resumes_only_after_the_first_copy() {
    simulate(async |run| {
        let end = run.source_log(OUTPUT, |log| log.end);
        run.commit_at_source(end);
        run.stall(OUTPUT, rt::now() + Duration::from_secs(15));
        operator::create(&run.cluster, &operator::spec())
            .await
            .unwrap();
        sleep_ms(5_000).await;
        assert_eq!(Client::of(OUTPUT).committed().await, end);
    });
}

#[test]
fn recreated_topic_neither_gets_its_successors_offsets_nor_holds_up_others() {
    simulate(async |run| {
        let end = run.source_log(OUTPUT, |log| log.end);
        run.commit_at_source(end - 4);
        run.mirror().await;
        run.workload
            .source
            .state()
            .topics
            .get_mut(OUTPUT)
            .unwrap()
            .id = TopicId::from_random(1, 2);
        run.commit_at_source(end - 1);
        let events = run.source_log(EVENTS, |log| log.end);
        run.workload
            .source
            .state()
            .groups
            .get_mut(JOB)
            .unwrap()
            .offsets
            .insert((EVENTS, 0), events);
        sleep_ms(15_000).await;
        assert_eq!(Client::of(EVENTS).committed().await, events);
        run.await_states(Some(OUTPUT)).await.unwrap();
        sleep_ms(40_000).await;
        assert_eq!(Client::of(OUTPUT).committed().await, end - 4);
    });
}

#[test]
fn offsets_wait_for_an_output_topic_that_is_new() {
    simulate(async |run| {
        let end = run.source_log(OUTPUT, |log| log.end);
        run.commit_at_source(end - 5);
        run.mirror().await;
        let mut log = SourceLog::at(0, 0);
        log.append(7, false, &[(0, Some(0))]);
        let topic = Topic {
            id: TopicId::from_random(1, 2),
            settings: [].into(),
            logs: vec![log],
            stalled_until: rt::now() + Duration::from_secs(20),
        };
        run.workload.source.state().topics.insert("new", topic);
        run.commit_at_source(end);
        sleep_ms(18_000).await;
        assert_eq!(Client::of(OUTPUT).committed().await, end - 5);
        sleep_ms(15_000).await;
        assert_eq!(Client::of(OUTPUT).committed().await, end);
    });
}

#[test]
fn promotion_outlasts_a_request_on_a_long_link() {
    simulate(async |run| {
        run.mirror().await;
        run.workload.source.state().offset_fetch_delay = Duration::from_secs(6);
        eventually(async || operator::promote(&run.cluster, "promote", None).await)
            .await
            .unwrap();
    });
}

#[test]
fn copied_retention_deletes_nothing_that_the_source_keeps() {
    simulate(async |run| {
        run.workload
            .source
            .state()
            .topics
            .get_mut(OUTPUT)
            .unwrap()
            .settings
            .insert("retention.ms", "1".into());
        run.mirror().await;
        sleep_ms(400_000).await;
        let start = run.source_log(OUTPUT, |log| log.start);
        assert_eq!(Client::of(OUTPUT).earliest(0).await, Some(start));
    });
}

#[test]
fn corrupt_batch_counts_as_lag_and_holds_up_groups_only_for_a_while() {
    simulate(async |run| {
        run.mirror().await;
        run.source_log(EVENTS, |log| {
            log.append(7, false, &[(0, Some(0))]);
            *log.served
                .values_mut()
                .last()
                .unwrap()
                .bytes
                .last_mut()
                .unwrap() ^= 1;
        });
        let end = run.source_log(OUTPUT, |log| log.end);
        run.commit_at_source(end);
        sleep_ms(30_000).await;
        let status = operator::status(&run.cluster).await.unwrap();
        assert_eq!(status.topics[EVENTS].lag_records, 1);
        assert!(Client::of(OUTPUT).committed().await < end);
        sleep_ms(45_000).await;
        assert_eq!(Client::of(OUTPUT).committed().await, end);
        let report = operator::promote(&run.cluster, "failover", None)
            .await
            .unwrap();
        assert!(
            report.warnings[0].starts_with("events: had stopped, was stuck"),
            "{report:?}"
        );
        let ahead = format!("group {JOB:?}: may skip records");
        assert!(report.warnings[1].starts_with(&ahead), "{report:?}");
    });
}

#[test]
fn outage_is_one_problem_for_all_shards_and_nodes() {
    simulate(async |run| {
        run.mirror().await;
        run.workload.source.state().is_down.fill(true);
        sleep_ms(60_000).await;
        let status = operator::status(&run.cluster).await.unwrap();
        let causes: BTreeSet<&str> = status
            .problems
            .iter()
            .map(|problem| &*problem.cause)
            .collect();
        assert_eq!(causes.len(), status.problems.len(), "{status:?}");
        let affected: usize = status
            .problems
            .iter()
            .map(|problem| problem.partition_count)
            .sum();
        let partitions: u64 = status.topics.values().map(|topic| topic.partitions).sum();
        assert_eq!(affected as u64, partitions, "{status:?}");
    });
}

#[test]
fn frozen_leader_costs_a_failover_only_its_own_figures() {
    simulate(async |run| {
        run.mirror().await;
        let controller = run.cluster.controller().await.unwrap();
        let frozen = NODES.into_iter().find(|node| *node != controller).unwrap();
        run.cluster.lead(OUTPUT, 0, frozen).await;
        run.cluster.lead(EVENTS, 0, controller).await;
        let end = run.source_log(EVENTS, |log| {
            log.append(50, true, &[(0, Some(0))]);
            log.end
        });
        run.await_offset(EVENTS, 0, end).await.unwrap();
        run.cluster.sim.freeze(machine(frozen));
        let mirroring = run.cluster.broker(controller).mirroring();
        let report = mirroring.failover(MIRROR.into(), None).await.unwrap();
        let (silent, others) = report.warnings[0]
            .split_once(": a leader did not report")
            .unwrap();
        assert!(silent.contains(OUTPUT), "{silent}{others}");
        assert!(
            report.warnings[1].starts_with("group offsets are as of"),
            "{report:?}"
        );
        let events = report.topics[EVENTS][0];
        assert_eq!(
            (
                events.end_offset,
                events.source_end_offset,
                events.aborted_transactions
            ),
            (Some(end), Some(end), 1)
        );
    });
}
