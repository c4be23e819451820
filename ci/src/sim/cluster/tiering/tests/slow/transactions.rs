//! Transactions that span extents.

use crate::sim::cluster::client::{Client, REMOTE_WAIT_MS, TOPIC};
use crate::sim::cluster::nodes::NODES;
use crate::sim::cluster::rules::scenario::{
    await_reassignment, produce_request, reassign, sleep_ms,
};
use crate::sim::cluster::tiering::requests::{LATEST, eventually};
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::Condition;
use bytes::Bytes;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use millrace_wire::Request;
use millrace_wire::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use millrace_wire::batch::Batch;
use millrace_wire::end_txn::EndTxnRequest;
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::init_producer_id::InitProducerIdRequest;

const READ_COMMITTED: i8 = 1;

struct Transaction {
    name: &'static str,
    producer_id: i64,
    producer_epoch: i16,
    sequence: i32,
}

async fn call_coordinator<R: Request>(
    site: &Site,
    name: &'static str,
    request: &R,
    code: impl Fn(&R::Response) -> i16,
) -> R::Response {
    let find = FindCoordinatorRequest {
        key: name.into(),
        key_type: 1,
        ..Default::default()
    };
    let attempt = async || {
        let mut client = Client::default();
        let found = client
            .call(site.node(), &find, 2)
            .await
            .map_err(|_| "no response")?;
        if found.error_code != 0 {
            return Err("no coordinator".into());
        }
        let response = client
            .call(NodeId(found.node_id), request, 1)
            .await
            .map_err(|_| "no response")?;
        match code(&response) {
            0 => Ok(response),
            code => Err(format!("error {code} for {name}")),
        }
    };
    eventually(attempt).await.unwrap()
}

impl Transaction {
    /// Begins a transaction with one record.
    async fn begin(site: &mut Site, name: &'static str) -> Transaction {
        let init = InitProducerIdRequest {
            transactional_id: Some(name.into()),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let given = call_coordinator(site, name, &init, |response| response.error_code).await;
        let (producer_id, producer_epoch) = (given.producer_id, given.producer_epoch);
        let add = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: name.into(),
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: TOPIC.into(),
                partitions: vec![0],
            }],
            ..Default::default()
        };
        call_coordinator(site, name, &add, |response| {
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        })
        .await;
        let mut transaction = Transaction {
            name,
            producer_id,
            producer_epoch,
            sequence: 0,
        };
        transaction.write(site).await;
        transaction
    }

    async fn write(&mut self, site: &mut Site) {
        let mut builder = batch(&[rt::wall_ms()], VALUE_BYTES);
        (builder.producer_id, builder.producer_epoch) = (self.producer_id, self.producer_epoch);
        (builder.base_sequence, builder.transactional) = (self.sequence, true);
        self.sequence += 1;
        let mut request = produce_request(0, builder);
        request.transactional_id = Some(self.name.into());
        until("the record is acknowledged", async || {
            site.client.forget_leader(0);
            let response = site.client.call_leader(0, &request, 9).await;
            response.is_some_and(|response| {
                response.responses[0].partition_responses[0].error_code == 0
            })
        })
        .await;
    }

    async fn end(self, site: &mut Site, committed: bool) {
        let before = site.offset(LATEST).await;
        let request = EndTxnRequest {
            transactional_id: self.name.into(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            committed,
        };
        call_coordinator(site, self.name, &request, |response| response.error_code).await;
        until("the marker is written", async || {
            site.offset(LATEST).await > before
        })
        .await;
    }
}

/// The offsets that Kafka's consumer returns with `read_committed`. It keeps no state between responses.
async fn read_committed(site: &mut Site, mut next: i64) -> Vec<i64> {
    let (end, mut visible) = (site.offset(LATEST).await, Vec::new());
    until("a consumer reaches the high watermark", async || {
        let response = site
            .client
            .fetch_once(0, next, REMOTE_WAIT_MS, READ_COMMITTED)
            .await
            .unwrap_or_default();
        let mut aborted = response.aborted_transactions.unwrap_or_default();
        let mut records = Bytes::from(response.records.chunks().concat());
        while let Some(Batch { header, .. }) = Batch::take(&mut records).unwrap() {
            let position = aborted.iter().position(|txn| {
                txn.producer_id == header.producer_id && txn.first_offset <= header.base_offset.0
            });
            match (header.is_control(), position) {
                (true, Some(position)) => drop(aborted.remove(position)),
                (false, None) => visible.push(header.base_offset.0),
                (true, None) | (false, Some(_)) => {}
            }
            next = header.next_offset().0;
        }
        next >= end
    })
    .await;
    visible
}

/// Ends `spanning`, which began at offset 0, while a transaction at offset 1 keeps its marker out of the bucket.
async fn end_outside_the_bucket(
    site: &mut Site,
    spanning: Transaction,
    committed: bool,
) -> Transaction {
    let blocking = Transaction::begin(site, "blocking").await;
    spanning.end(site, committed).await;
    site.await_local_start(1).await;
    sleep_ms(1_500).await;
    assert_eq!(site.remote(), 0..1);
    blocking
}

#[test]
fn unclean_leader_completes_a_spanning_transaction() {
    for committed in [false, true] {
        scenario(&NODES, async |site| {
            site.create(&NODES[..2]).await;
            let spanning = Transaction::begin(site, "spanning").await;
            site.cluster.stop(NodeId(2)).await.unwrap();
            end_outside_the_bucket(site, spanning, committed).await;
            site.elect_unclean(NodeId(2)).await;
            site.produce(1).await;
            let last = site.offset(LATEST).await - 1;
            let expected = if committed { vec![0, last] } else { vec![last] };
            assert_eq!(read_committed(site, 0).await, expected);
            site.lead(NodeId(1)).await;
            site.assert_settles(0..last + 1).await;
            assert_eq!(read_committed(site, 0).await, expected);
        });
    }
}

#[test]
fn restore_keeps_the_outcome_of_a_spanning_transaction() {
    for (committed, loses_manifest) in [(false, false), (true, false), (false, true), (true, true)]
    {
        scenario(ONE_NODE, async |old| {
            old.create(ONE_NODE).await;
            let spanning = Transaction::begin(old, "spanning").await;
            let used = end_outside_the_bucket(old, spanning, committed)
                .await
                .producer_id;
            old.destroy().await;
            if loses_manifest {
                old.lose(&old.keys("manifest")[0]);
            }
            let new = &mut old.successor(&[NodeId(4)]).await;
            new.restore().await.unwrap();
            let next = Transaction::begin(new, "spanning").await;
            assert!(next.producer_id > used);
            next.end(new, true).await;
            new.offload(1, 1).await;
            assert_eq!(
                read_committed(new, 0).await,
                [0, 2, 4][usize::from(!committed)..]
            );
        });
    }
}

#[test]
fn new_replica_uploads_the_rest_of_an_aborted_transaction() {
    scenario(&NODES, async |site| {
        site.create(ONE_NODE).await;
        let mut aborted = Transaction::begin(site, "aborted").await;
        let first = Transaction::begin(site, "first").await;
        aborted.write(site).await;
        let second = Transaction::begin(site, "second").await;
        aborted.end(site, false).await;
        site.await_local_start(1).await;
        reassign(&site.cluster, &[NodeId(2)]).await;
        await_reassignment(&site.cluster).await;
        first.end(site, true).await;
        site.await_local_start(3).await;
        second.end(site, false).await;
        Transaction::begin(site, "aborted")
            .await
            .end(site, true)
            .await;
        site.offload(1, 1).await;
        site.store.set_condition(Condition::Flaky(5));
        for from in 0..10 {
            let expected: Vec<i64> = [1, 7, 9]
                .into_iter()
                .filter(|offset| *offset >= from)
                .collect();
            assert_eq!(read_committed(site, from).await, expected);
        }
    });
}

#[test]
fn merged_extent_lists_the_aborted_transactions_of_its_sources() {
    let prepare = |site: &mut Site| {
        (site.tier.page_extents, site.tier.merged_extents) = (256, 4);
        site.tier.block_bytes = 8 << 10;
    };
    scenario_with(ONE_NODE, prepare, async |site| {
        site.create(ONE_NODE).await;
        let spanning = Transaction::begin(site, "spanning").await;
        let blocking = end_outside_the_bucket(site, spanning, false).await;
        blocking.end(site, true).await;
        site.await_upload().await;
        Transaction::begin(site, "aborted")
            .await
            .end(site, false)
            .await;
        site.offload(4, 1).await;
        site.await_sweeps().await;
        assert!(site.keys(".index").len() <= 4);
        site.restart().await;
        assert_eq!(read_committed(site, 0).await, [1, 6, 7, 8, 9]);
    });
}

#[test]
fn merge_does_not_extend_an_aborted_transaction_to_its_lost_marker() {
    let prepare = |site: &mut Site| {
        (site.tier.page_extents, site.tier.merged_extents) = (256, 4);
        site.tier.block_bytes = 8 << 10;
    };
    scenario_with(&NODES, prepare, async |site| {
        site.create(&NODES[..2]).await;
        let spanning = Transaction::begin(site, "spanning").await;
        site.cluster.stop(NodeId(2)).await.unwrap();
        let _blocking = Transaction::begin(site, "blocking").await;
        site.produce(10).await;
        spanning.end(site, false).await;
        site.await_local_start(1).await;
        site.elect_unclean(NodeId(2)).await;
        site.produce(1).await;
        let first = site.offset(LATEST).await;
        Transaction::begin(site, "spanning")
            .await
            .end(site, true)
            .await;
        site.offload(4, 1).await;
        assert_eq!(read_committed(site, first).await[0], first);
    });
}
