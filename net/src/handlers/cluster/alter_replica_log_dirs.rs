//! AlterReplicaLogDirs: moves replicas between the data directories of this node. The response does not wait for the moves.

use crate::errors;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_rt::{self as rt, join_all};
use millrace_wire::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeMap;

impl_has_error!(AlterReplicaLogDirsResponse: results.partitions.error_code);

/// Accepting a move flushes a file, and concurrent flushes share the file system's commit.
const PARTITIONS_AT_ONCE: usize = 16;

pub(crate) async fn handle(
    service: &Service,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let mut results = Vec::new();
    for (topic_name, paths) in by_topic(request) {
        let paths: Vec<(i32, Str)> = paths.into_iter().collect();
        let mut partitions = Vec::with_capacity(paths.len());
        for group in paths.chunks(PARTITIONS_AT_ONCE) {
            let altered = group
                .iter()
                .map(|(index, path)| alter(service, &topic_name, *index, path));
            partitions.extend(join_all(altered).await);
            rt::yield_if_needed().await;
        }
        results.push(AlterReplicaLogDirTopicResult {
            topic_name,
            partitions,
        });
    }
    AlterReplicaLogDirsResponse {
        results,
        ..Default::default()
    }
}

/// The requested directory of each partition. A request lists partitions by directory, the response by topic.
fn by_topic(request: AlterReplicaLogDirsRequest) -> BTreeMap<Str, BTreeMap<i32, Str>> {
    let mut topics: BTreeMap<Str, BTreeMap<i32, Str>> = BTreeMap::new();
    for dir in request.dirs {
        for topic in dir.topics {
            let paths = topics.entry(topic.name).or_default();
            for index in topic.partitions {
                // The last directory named for a partition counts.
                paths.insert(index, dir.path.clone());
            }
        }
    }
    topics
}

async fn alter(
    service: &Service,
    topic: &str,
    index: i32,
    path: &str,
) -> AlterReplicaLogDirPartitionResult {
    let code = match service
        .engine
        .partitions
        .alter_log_dir(topic, index, path)
        .await
    {
        Ok(()) => ErrorCode::None,
        Err(error) => errors::alter_log_dir(&error),
    };
    AlterReplicaLogDirPartitionResult {
        partition_index: index,
        error_code: code.code(),
    }
}
