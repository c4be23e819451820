//! Scenarios for coordinators whose partition stops committing.

use super::scenario::*;
use crate::sim::cluster::nodes::{NODES, machine};
use crate::sim::cluster::transactions::{self, Producer, TxnOutcome};
use millrace_base::injected_bug::InjectedBug;
use millrace_coord::partition_of;
use millrace_coord::txn::TXN_TOPIC;

#[test]
fn decided_transaction_ends_after_its_coordinator_was_isolated() {
    assert_detects(InjectedBug::DecidedTransactionAbandoned, async |cluster| {
        start(cluster).await;
        let mut producer = Producer::new().await;
        producer.open(0).await;
        assert!(cluster.wait_for_full_isr(TXN_TOPIC).await);
        let image = cluster.broker(NODES[0]).image();
        let partitions = image.topic(TXN_TOPIC).unwrap().partitions.len();
        let index = partition_of(transactions::ID, partitions as i32) as usize;
        let before = cluster.partition(TXN_TOPIC, index).unwrap();
        // No majority is left that could elect another leader.
        let links = [(0, 1), (0, 2), (1, 2)].map(|(a, b)| (machine(NODES[a]), machine(NODES[b])));
        let net = cluster.sim.net();
        links.iter().for_each(|(a, b)| net.partition(*a, *b));
        producer.commit_and_disconnect(before.leader).await;
        sleep_ms(12_000).await;
        links.iter().for_each(|(a, b)| net.heal(*a, *b));
        let ended =
            transactions::check_atomicity(cluster, &[(0, TxnOutcome::Committed)].into()).await;
        let after = cluster.partition(TXN_TOPIC, index).unwrap();
        assert_eq!(after.leader_epoch, before.leader_epoch);
        ended.map_err(|violation| violation.to_string())
    });
}

#[test]
fn shard_reaches_all_coordinators_of_a_node_over_one_connection() {
    use crate::sim::cluster::client::TOPIC;
    use millrace_coord::txn::types::{Membership, TxnError, TxnProducer};
    use millrace_types::{PartitionId, ProducerEpoch};

    simulate(async |cluster| {
        NODES.iter().for_each(|node| cluster.set_shards(*node, 8));
        let [node, ..] = start(cluster).await;
        create(cluster, &[&[node]], 1).await;
        Producer::new().await.transaction(0, true).await;
        assert!(cluster.wait_for_full_isr(TXN_TOPIC).await);
        sleep_ms(1_000).await;
        let (broker, before) = (cluster.broker(node), cluster.sim.net().open_ends());
        let partition = PartitionId::new(broker.image().topic(TOPIC).unwrap().id, 0);
        let joins = cluster.sim.spawn_on(machine(node), async move {
            for n in 0..200 {
                let of = TxnProducer {
                    transactional_id: format!("unknown-{n}"),
                    producer: millrace_types::Producer {
                        id: n,
                        epoch: ProducerEpoch::FIRST,
                    },
                };
                let joined = broker
                    .transactions
                    .join(of, vec![(partition, 0)], Membership::Add(2));
                assert_eq!(joined.await, [Err(TxnError::InvalidProducerIdMapping)]);
            }
        });
        joins.outcome().await.unwrap();
        let opened = cluster.sim.net().open_ends().saturating_sub(before) / 2;
        assert!(opened < NODES.len(), "{opened} connections");
    });
}
