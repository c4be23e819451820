//! The StreamsGroupHeartbeat request (key 88) and its response, versions 0 and 1.
//! An unchanged field is null, which differs from empty.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// A member joins a streams group, stays in it or leaves it.
    pub struct StreamsGroupHeartbeatRequest, versions 0..=1, flexible 0 {
        group_id: Str => 0..;
        member_id: Str => 0..;
        /// 0 joins, -1 leaves, -2 leaves but will return soon.
        member_epoch: i32 => 0..;
        endpoint_information_epoch: i32 => 0..;
        instance_id: Option<Str> => 0..;
        rack_id: Option<Str> => 0..;
        rebalance_timeout_ms: i32 => 0.. = -1;
        /// Only with epoch 0.
        topology: Option<Topology> => 0..;
        active_tasks: Option<Vec<TaskIds>> => 0..;
        standby_tasks: Option<Vec<TaskIds>> => 0..;
        warmup_tasks: Option<Vec<TaskIds>> => 0..;
        process_id: Option<Str> => 0..;
        user_endpoint: Option<Endpoint> => 0..;
        client_tags: Option<Vec<KeyValue>> => 0..;
        task_offsets: Option<Vec<TaskOffset>> => 0..;
        task_end_offsets: Option<Vec<TaskOffset>> => 0..;
        shutdown_application: bool => 0..;
    }
}

wire_struct! {
    pub struct Topology, versions 0..=1, flexible 0 {
        epoch: i32 => 0..;
        subtopologies: Vec<Subtopology> => 0..;
    }
}

wire_struct! {
    pub struct Subtopology, versions 0..=1, flexible 0 {
        subtopology_id: Str => 0..;
        source_topics: Vec<Str> => 0..;
        source_topic_regex: Vec<Str> => 0..;
        state_changelog_topics: Vec<TopicInfo> => 0..;
        repartition_sink_topics: Vec<Str> => 0..;
        repartition_source_topics: Vec<TopicInfo> => 0..;
        copartition_groups: Vec<CopartitionGroup> => 0..;
    }
}

wire_struct! {
    /// Indexes into the lists of the subtopology.
    pub struct CopartitionGroup, versions 0..=1, flexible 0 {
        source_topics: Vec<i16> => 0..;
        source_topic_regex: Vec<i16> => 0..;
        repartition_source_topics: Vec<i16> => 0..;
    }
}

wire_struct! {
    /// An internal topic. 0 leaves a number to the broker.
    pub struct TopicInfo, versions 0..=1, flexible 0 {
        name: Str => 0..;
        partitions: i32 => 0..;
        replication_factor: i16 => 0..;
        topic_configs: Vec<KeyValue> => 0..;
    }
}

wire_struct! {
    pub struct KeyValue, versions 0..=1, flexible 0 {
        key: Str => 0..;
        value: Str => 0..;
    }
}

wire_struct! {
    /// Where a member serves interactive queries.
    pub struct Endpoint, versions 0..=1, flexible 0 {
        host: Str => 0..;
        port: u16 => 0..;
    }
}

wire_struct! {
    /// Tasks of one subtopology.
    pub struct TaskIds, versions 0..=1, flexible 0 {
        subtopology_id: Str => 0..;
        partitions: Vec<i32> => 0..;
    }
}

wire_struct! {
    /// The sum of a task's changelog offsets.
    pub struct TaskOffset, versions 0..=1, flexible 0 {
        subtopology_id: Str => 0..;
        partition: i32 => 0..;
        offset: i64 => 0..;
    }
}

wire_struct! {
    /// The member's epoch and tasks.
    pub struct StreamsGroupHeartbeatResponse, versions 0..=1, flexible 0 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        member_id: Str => 0..;
        member_epoch: i32 => 0..;
        heartbeat_interval_ms: i32 => 0..;
        acceptable_recovery_lag_legacy: i32 => 0..=0;
        task_offset_interval_ms: i32 => 0..;
        acceptable_recovery_lag: i64 => 1.. else drop = -1;
        status: Option<Vec<Status>> => 0.. = Some(Vec::new());
        active_tasks: Option<Vec<TaskIds>> => 0..;
        standby_tasks: Option<Vec<TaskIds>> => 0..;
        warmup_tasks: Option<Vec<TaskIds>> => 0..;
        topology_description_required: bool => 1..;
        endpoint_information_epoch: i32 => 0..;
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>> => 0..;
    }
}

wire_struct! {
    pub struct Status, versions 0..=1, flexible 0 {
        status_code: i8 => 0..;
        status_detail: Str => 0..;
    }
}

wire_struct! {
    /// The input partitions of one member's tasks.
    pub struct EndpointToPartitions, versions 0..=1, flexible 0 {
        user_endpoint: Endpoint => 0..;
        active_partitions: Vec<TopicPartition> => 0..;
        standby_partitions: Vec<TopicPartition> => 0..;
    }
}

wire_struct! {
    pub struct TopicPartition, versions 0..=1, flexible 0 {
        topic: Str => 0..;
        partitions: Vec<i32> => 0..;
    }
}
