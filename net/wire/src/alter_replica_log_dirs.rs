//! The AlterReplicaLogDirs request (key 34) and its response, versions 1 to 2.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Moves partitions to other directories.
    pub struct AlterReplicaLogDirsRequest, versions 1..=2, flexible 2 {
        dirs: Vec<AlterReplicaLogDir> => 1..;
    }
}

wire_struct! {
    /// A directory, and the partitions to move there.
    pub struct AlterReplicaLogDir, versions 1..=2, flexible 2 {
        path: Str => 1..;
        topics: Vec<AlterReplicaLogDirTopic> => 1..;
    }
}

wire_struct! {
    /// Partitions of one topic.
    pub struct AlterReplicaLogDirTopic, versions 1..=2, flexible 2 {
        name: Str => 1..;
        partitions: Vec<i32> => 1..;
    }
}

wire_struct! {
    /// The result of each move.
    pub struct AlterReplicaLogDirsResponse, versions 1..=2, flexible 2 {
        throttle_time_ms: i32 => 1..;
        results: Vec<AlterReplicaLogDirTopicResult> => 1..;
    }
}

wire_struct! {
    /// The results of one topic.
    pub struct AlterReplicaLogDirTopicResult, versions 1..=2, flexible 2 {
        topic_name: Str => 1..;
        partitions: Vec<AlterReplicaLogDirPartitionResult> => 1..;
    }
}

wire_struct! {
    /// The result of one partition.
    pub struct AlterReplicaLogDirPartitionResult, versions 1..=2, flexible 2 {
        partition_index: i32 => 1..;
        error_code: i16 => 1..;
    }
}
