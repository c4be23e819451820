//! The StreamsGroupDescribe request (key 89) and its response, versions 0 and 1.
use super::schema::wire_struct;
use super::streams_group_heartbeat::{Endpoint, KeyValue, TaskIds, TaskOffset, TopicInfo};
use super::values::Str;

wire_struct! {
    /// Streams groups to describe.
    pub struct StreamsGroupDescribeRequest, versions 0..=1, flexible 0 {
        group_ids: Vec<Str> => 0..;
        include_authorized_operations: bool => 0..;
        include_topology_description: bool => 1..;
    }
}

wire_struct! {
    pub struct StreamsGroupDescribeResponse, versions 0..=1, flexible 0 {
        throttle_time_ms: i32 => 0..;
        groups: Vec<DescribedGroup> => 0..;
    }
}

wire_struct! {
    pub struct DescribedGroup, versions 0..=1, flexible 0 {
        error_code: i16 => 0..;
        error_message: Option<Str> => 0..;
        group_id: Str => 0..;
        group_state: Str => 0..;
        group_epoch: i32 => 0..;
        assignment_epoch: i32 => 0..;
        topology: Option<Topology> => 0..;
        members: Vec<Member> => 0..;
        /// Bits of ACL operations; `i32::MIN` if not requested.
        authorized_operations: i32 => 0.. = i32::MIN;
        topology_description: Option<TopologyDescription> => 1..;
        /// 0 if not requested, 1 if none is stored.
        topology_description_status: i8 => 1..;
        assignor_name: Option<Str> => 1.. else drop;
    }
}

wire_struct! {
    pub struct Topology, versions 0..=1, flexible 0 {
        epoch: i32 => 0..;
        subtopologies: Option<Vec<Subtopology>> => 0..;
    }
}

wire_struct! {
    pub struct Subtopology, versions 0..=1, flexible 0 {
        subtopology_id: Str => 0..;
        source_topics: Vec<Str> => 0..;
        repartition_sink_topics: Vec<Str> => 0..;
        state_changelog_topics: Vec<TopicInfo> => 0..;
        repartition_source_topics: Vec<TopicInfo> => 0..;
    }
}

wire_struct! {
    pub struct Member, versions 0..=1, flexible 0 {
        member_id: Str => 0..;
        member_epoch: i32 => 0..;
        instance_id: Option<Str> => 0..;
        rack_id: Option<Str> => 0..;
        client_id: Str => 0..;
        client_host: Str => 0..;
        topology_epoch: i32 => 0..;
        process_id: Str => 0..;
        user_endpoint: Option<Endpoint> => 0..;
        client_tags: Vec<KeyValue> => 0..;
        task_offsets: Vec<TaskOffset> => 0..;
        task_end_offsets: Vec<TaskOffset> => 0..;
        assignment: Assignment => 0..;
        target_assignment: Assignment => 0..;
        is_classic: bool => 0..;
    }
}

wire_struct! {
    pub struct Assignment, versions 0..=1, flexible 0 {
        active_tasks: Vec<TaskIds> => 0..;
        standby_tasks: Vec<TaskIds> => 0..;
        warmup_tasks: Vec<TaskIds> => 0..;
    }
}

wire_struct! {
    /// The processing nodes of a topology (KIP-1331). Kafka stores them only with a plugin.
    pub struct TopologyDescription, versions 0..=1, flexible 0 {
        subtopologies: Vec<DescribedSubtopology> => 1..;
        global_stores: Vec<GlobalStore> => 1..;
    }
}

wire_struct! {
    pub struct DescribedSubtopology, versions 0..=1, flexible 0 {
        subtopology_id: Str => 1..;
        nodes: Vec<Node> => 1..;
    }
}

wire_struct! {
    pub struct GlobalStore, versions 0..=1, flexible 0 {
        source: Node => 1..;
        processor: Node => 1..;
    }
}

wire_struct! {
    pub struct Node, versions 0..=1, flexible 0 {
        name: Str => 1..;
        node_type: i8 => 1..;
        source_topics: Vec<Str> => 1..;
        sink_topic: Option<Str> => 1..;
        stores: Vec<Str> => 1..;
        successors: Vec<Str> => 1..;
    }
}
