//! A simulated node for the tests of replication streams.

use super::Replication;
use crate::api::{EngineConfig, Mailboxes};
use crate::node::{self, ShardShutdown};
use millrace_meta::{Command, Overrides};
use millrace_types::{PartitionId, TopicId};

/// A node of one shard, with a partition that exists and one whose topic was deleted.
pub(super) struct TestNode {
    pub replication: Replication,
    pub live: PartitionId,
    pub deleted: PartitionId,
    _shutdown: ShardShutdown,
}

impl TestNode {
    pub(super) async fn start() -> TestNode {
        let mut config = EngineConfig::new("/data".into());
        config.memory_bytes = 1;
        let (shard, shutdown) = node::start(config, 0, Mailboxes::new(1)).await.unwrap();
        let (live, deleted) = (TopicId([1; 16]), TopicId([2; 16]));
        let create = |id, name: &str| Command::CreateTopic {
            id,
            name: name.into(),
            internal: false,
            partitions: 1,
            replication_factor: 1,
            has_automatic_replicas: false,
            assignment: Vec::new(),
            overrides: Overrides::new(),
        };
        let delete = Command::DeleteTopic { id: deleted };
        for command in [create(live, "live"), create(deleted, "deleted"), delete] {
            shard.metadata().propose(command).await.unwrap();
        }
        TestNode {
            replication: shard.replication(),
            live: PartitionId::new(live, 0),
            deleted: PartitionId::new(deleted, 0),
            _shutdown: shutdown,
        }
    }
}
