//! Tests that topic configs reach every shard and that DeleteRecords is durable.

use crate::node::{Batch, append, create_topic, start_shards};
use millrace_meta::{Command, ConfigEdit};
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::requests::{Acks, AppendItem};
use millrace_types::{Offset, PartitionId, TopicId};

const PARTITIONS: i32 = 3;

fn topic(n: u8) -> TopicId {
    TopicId([n + 1; 16])
}

#[test]
fn topic_config_reaches_every_shard_and_delete_records_is_durable() {
    let sim = Sim::new(7, SimConfig::default());
    sim.block_on(async {
        let brokers = start_shards(2).await;
        for n in 0..2 {
            create_topic(&brokers[1], topic(n), &format!("t{n}"), PARTITIONS, 1 << 20).await;
        }
        let edit = ConfigEdit::set([("max.message.bytes".to_string(), Some("100".to_string()))]);
        brokers[1]
            .metadata
            .propose(Command::SetTopicConfig { id: topic(1), edit })
            .await
            .unwrap();
        for index in 0..PARTITIONS {
            let id = PartitionId::new(topic(1), index);
            let refused = append(&brokers[0], id, Batch::new(1, 500).encode()).await;
            let refused = refused.unwrap_err();
            assert!(refused.contains("max.message.bytes 100"), "{refused}");
        }
        let id = PartitionId::new(topic(0), 0);
        for fill in 0..10 {
            let two = Batch {
                records: 2,
                ..Batch::new(fill, 50)
            };
            let item = AppendItem {
                partition: id,
                batch: two.encode().into(),
            };
            brokers[0]
                .partitions
                .append(vec![item], Acks::Leader)
                .await
                .remove(0)
                .unwrap();
        }
        assert_eq!(
            brokers[1].partitions.delete_records(id, Offset(7)).await,
            Ok(Offset(7))
        );
        assert_eq!(
            brokers[1].partitions.delete_records(id, Offset(3)).await,
            Ok(Offset(7)),
            "log start only grows"
        );
        assert!(
            brokers[1]
                .partitions
                .delete_records(id, Offset(21))
                .await
                .is_err()
        );
        assert_eq!(
            brokers[0].partitions.delete_records(id, Offset::NONE).await,
            Ok(Offset(20))
        );
    });
    sim.crash(CrashPolicy::POWER_LOST);
    sim.block_on(async {
        let brokers = start_shards(1).await;
        let id = PartitionId::new(topic(0), 0);
        let batch = Batch::new(9, 50).encode();
        let item = AppendItem {
            partition: id,
            batch: batch.into(),
        };
        let appended = brokers[0]
            .partitions
            .append(vec![item], Acks::All)
            .await
            .remove(0);
        let appended = appended.unwrap();
        assert_eq!(
            (appended.base_offset, appended.log_start),
            (Offset(20), Offset(20))
        );
    });
}
