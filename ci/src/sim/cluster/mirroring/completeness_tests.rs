//! Tests that a mirror does not pass for complete while it lacks records, tombstones or topics.

use super::Run;
use super::faults::sleep_ms;
use super::log::SourceLog;
use super::operator::{self, eventually};
use super::tests::simulate;
use super::workload::{OUTPUT, STATE};
use millrace_meta::Command;
use millrace_types::node_id::NodeId;
use serde_json::json;

impl Run {
    pub(super) async fn delete_topic(&self, name: &str) {
        let id = self.cluster.newest_image().topic(name).unwrap().id;
        let metadata = self.cluster.broker(NodeId(1)).metadata;
        metadata.propose(Command::DeleteTopic { id }).await.unwrap();
    }

    /// Waits until the status has the problem, which also has to block a promotion.
    async fn assert_blocked_by(&self, cause: &str) {
        let is_reported = async || {
            let problems = operator::status(&self.cluster).await?.problems;
            let found = problems.iter().find(|found| found.cause.starts_with(cause));
            found.map(drop).ok_or(format!("{problems:?}"))
        };
        eventually(is_reported).await.unwrap();
        let error = operator::promote(&self.cluster, "promote", None)
            .await
            .unwrap_err();
        assert!(error.starts_with(cause), "{error}");
    }
}

#[test]
fn records_above_the_high_watermark_block_a_promotion() {
    simulate(async |run| {
        run.mirror().await;
        run.source_log(OUTPUT, |log| log.uncommitted = 3);
        run.assert_blocked_by("output-0: the source has records above its high watermark")
            .await;
        run.source_log(OUTPUT, |log| log.uncommitted = 0);
        operator::promote(&run.cluster, "promote", None)
            .await
            .unwrap();
    });
}

#[test]
fn topic_that_is_deleted_after_a_drill_is_reported_until_the_mirror_is_replaced() {
    simulate(async |run| {
        run.mirror().await;
        operator::promote(&run.cluster, "failover", Some(OUTPUT))
            .await
            .unwrap();
        run.delete_topic(OUTPUT).await;
        run.assert_blocked_by("output: deleted here after its promotion")
            .await;
        assert!(run.cluster.newest_image().topic(OUTPUT).is_none());
        let request = json!({"mirror": "create", "spec": operator::spec(), "replaces": true});
        operator::call(&run.cluster, request).await.unwrap();
        run.await_states(None).await.unwrap();
        assert_eq!(operator::status(&run.cluster).await.unwrap().problems, []);
    });
}

#[test]
fn default_does_not_replace_a_retention_that_is_rejected() {
    simulate(async |run| {
        {
            let mut state = run.workload.source.state();
            let settings = &mut state.topics.get_mut(OUTPUT).unwrap().settings;
            settings.insert("retention.ms", "forever".into());
        }
        let error = operator::create(&run.cluster, &operator::spec())
            .await
            .unwrap_err();
        assert!(
            error.contains("output: Millrace rejects retention.ms"),
            "{error}"
        );
    });
}

/// Starts a first copy from a Kafka before 3.1, which gets the value of key 0 and a gap, but not yet the key's tombstone. Returns the
/// batches that are held back.
async fn copy_up_to_a_tombstone(run: &Run) -> super::log::Batches {
    run.workload.source.state().drops_tombstones_early = true;
    let held = run.source_log(STATE, |log| {
        *log = SourceLog::at(0, 0);
        for key in [0, 1, 1, 2] {
            log.append(7, false, &[(key, Some(0))]);
        }
        log.compact(0);
        log.append(7, false, &[(0, None)]);
        log.append(7, false, &[(3, Some(0))]);
        log.served.split_off(&4)
    });
    operator::create(&run.cluster, &operator::spec())
        .await
        .unwrap();
    sleep_ms(5_000).await;
    held
}

#[test]
fn first_copy_from_an_old_kafka_passes_over_earlier_compaction() {
    simulate(async |run| {
        let held = copy_up_to_a_tombstone(run).await;
        run.source_log(STATE, |log| log.served.extend(held));
        run.await_states(None).await.unwrap();
    });
}

#[test]
fn first_copy_from_an_old_kafka_stops_if_a_value_and_its_tombstone_vanish() {
    simulate(async |run| {
        let held = copy_up_to_a_tombstone(run).await;
        run.source_log(STATE, |log| {
            log.served.extend(held);
            log.compact(0);
        });
        run.await_states(Some(STATE)).await.unwrap();
    });
}
