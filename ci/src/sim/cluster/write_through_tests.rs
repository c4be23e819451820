//! Tests of write-through on replicas. `engine/tests/node/write_through.rs` covers a single node.

use super::client::{Client, TOPIC, Tag};
use super::nodes::machine;
use super::rules::scenario::{
    PRODUCE_VERSION, assert_detects, batch_of, call, create, ensure, partition, produce_request,
    sleep_ms, start, tags,
};
use millrace_base::injected_bug::InjectedBug;
use millrace_rt::sim::{CrashPolicy, Unsynced};
use millrace_types::node_id::NodeId;
use millrace_wire::produce::ProduceRequest;

/// Enough for new blocks with a journal of the regular size.
const LARGE_VALUE_BYTES: usize = 530_000;

async fn produce_large(node: NodeId, tag: Tag, acks: i16) {
    let request = ProduceRequest {
        acks,
        ..produce_request(0, batch_of(tag, LARGE_VALUE_BYTES))
    };
    let response = call(node, &request, PRODUCE_VERSION).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

#[test]
fn truncation_of_referenced_batches_survives_a_power_cut() {
    assert_detects(InjectedBug::ReferencesNotReleased, async |cluster| {
        let [_, old, new] = start(cluster).await;
        create(cluster, &[&[old, new]], 1).await;
        // The first large batch prepares the segment. Of the two that are written through, the truncation keeps one.
        produce_large(old, (1, 1), -1).await;
        sleep_ms(50).await;
        produce_large(old, (1, 2), -1).await;
        cluster.sim.net().partition(machine(old), machine(new));
        produce_large(old, (9, 0), 1).await;
        cluster.lead(TOPIC, 0, new).await;
        cluster.sim.net().heal(machine(old), machine(new));
        assert_eq!(Client::default().produce(0, (1, 3)).await, 3);
        assert!(cluster.wait_for_full_isr(TOPIC).await);

        // No other replica is left to repair the log.
        sleep_ms(100).await;
        cluster.remove(new);
        assert!(cluster.until(|| partition(cluster).isr == [old]).await);
        let (data, names) = (Unsynced::Lost, Unsynced::Kept);
        cluster.kill(old, CrashPolicy::Power { data, names });
        cluster.start_all().await.unwrap();
        let files = cluster.sim.disk_of(machine(old)).files();
        let is_corrupt = files
            .iter()
            .any(|f| f.to_string_lossy().contains("damaged"));
        ensure(!is_corrupt, "the journal is corrupt")?;
        let found = tags().await;
        let expected = [(1, 0), (1, 1), (1, 2), (1, 3)];
        ensure(found == expected, format!("the log has {found:?}"))
    });
}
