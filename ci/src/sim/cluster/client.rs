//! A client of a simulated cluster. It looks up leaders on any node, and retries a batch unchanged until it is acknowledged.

use super::nodes::{ADDRESSES, CONVERGENCE_TIMEOUT, client_address};
use super::timestamps;
use crate::sim::clients::code;
use crate::sim::invariants::{Violation, liveness};
use crate::sim::wire::{Conn, ConnectionLost};
use bytes::Bytes;
use millrace_records::{BatchHeader, Compression};
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use millrace_wire::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use millrace_wire::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millrace_wire::metadata::{MetadataRequest, MetadataRequestTopic};
use millrace_wire::offset_commit::*;
use millrace_wire::offset_fetch::*;
use millrace_wire::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use millrace_wire::record::Record;
use millrace_wire::{Request, Str};
use std::collections::BTreeMap;
use std::time::Duration;

pub const TOPIC: &str = "t";

const METADATA_VERSION: i16 = 9;
const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 11;
const LIST_VERSION: i16 = 5;
const TIERED_LIST_VERSION: i16 = 11;
const CREATE_VERSION: i16 = 5;
const GROUP_RESOURCE: i8 = 32;
const CONFIGS_VERSION: i16 = 1;
const FIND_VERSION: i16 = 2;
const COMMIT_VERSION: i16 = 7;
const OFFSETS_VERSION: i16 = 5;
const ELECT_VERSION: i16 = 1;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const COORDINATOR_NOT_AVAILABLE: i16 = 15;
pub const GROUP: &str = "g";

/// How long a client waits for an answer before it tries another connection.
const REQUEST_MAX: Duration = Duration::from_millis(900);
/// How long a request may wait for the bucket.
pub const REMOTE_WAIT_MS: i32 = 700;
const AGAIN: Duration = Duration::from_millis(10);

/// Producer and sequence: what a batch is known by.
pub type Tag = (i64, i32);

/// A batch as a consumer fetched it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchedBatch {
    pub tag: Tag,
    pub leader_epoch: i32,
}

pub const SMALL_VALUE_BYTES: usize = 300;
pub const LARGE_VALUE_BYTES: usize = 34_000;

/// Connections by node, and the leaders of a topic as last heard of.
pub struct Client {
    pub topic: &'static str,
    /// The nodes that are asked for metadata.
    pub bootstrap: &'static [NodeId],
    conns: BTreeMap<NodeId, Conn>,
    leaders: BTreeMap<i32, NodeId>,
    /// The newest leader epoch of each partition: a node that was away may name an older one.
    epochs: BTreeMap<i32, i32>,
    /// The number of requests that a coordinator may have executed without confirming them.
    pub indeterminate: u32,
    /// The size of the record that [`Client::append`] sends.
    pub value_bytes: usize,
}

impl Default for Client {
    fn default() -> Client {
        Client::of(TOPIC)
    }
}

impl Client {
    pub fn of(topic: &'static str) -> Client {
        Client {
            topic,
            bootstrap: &ADDRESSES,
            conns: BTreeMap::new(),
            leaders: BTreeMap::new(),
            epochs: BTreeMap::new(),
            indeterminate: 0,
            value_bytes: SMALL_VALUE_BYTES,
        }
    }

    pub async fn call<R: Request>(
        &mut self,
        node: NodeId,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ConnectionLost> {
        let mut conn = match self.conns.remove(&node) {
            Some(conn) => conn,
            None => {
                let opening = Conn::open_at(client_address(node));
                rt::timeout(REQUEST_MAX, opening)
                    .await
                    .unwrap_or(Err(ConnectionLost))?
            }
        };
        let response = rt::timeout(REQUEST_MAX, conn.call(request, version)).await;
        let response = response.unwrap_or(Err(ConnectionLost))?;
        self.conns.insert(node, conn);
        Ok(response)
    }

    /// Creates the topic of the simulation run.
    pub async fn create(&mut self, partitions: i32, min_in_sync: u64) {
        let min = ("min.insync.replicas", min_in_sync);
        self.create_with(partitions, 3, &[min]).await;
    }

    pub async fn create_with(&mut self, partitions: i32, replicas: i16, configs: &[(&str, u64)]) {
        self.create_topic(partitions, replicas, configs).await;
    }

    pub async fn create_topic<V: ToString>(
        &mut self,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, V)],
    ) {
        let config = |(name, value): &(&str, V)| CreatableTopicConfig {
            name: Str::from(name.to_string()),
            value: Some(Str::from(value.to_string())),
        };
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: self.topic.into(),
                num_partitions: partitions,
                // Refused until all nodes are there.
                replication_factor: replicas,
                configs: configs.iter().map(config).collect(),
                ..Default::default()
            }],
            timeout_ms: 5_000,
            ..Default::default()
        };
        for node in self.bootstrap.iter().copied().cycle() {
            let created = self.call(node, &request, CREATE_VERSION).await;
            let code = created.map(|response| response.topics[0].error_code);
            if matches!(code, Ok(0 | code::TOPIC_ALREADY_EXISTS)) {
                return;
            }
            rt::sleep(AGAIN).await;
        }
    }

    /// The leader of a partition, as some node says.
    async fn leader(&mut self, index: i32) -> Option<NodeId> {
        if let Some(known) = self.leaders.get(&index) {
            return Some(*known);
        }
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(self.topic.into()),
                ..Default::default()
            }]),
            ..Default::default()
        };
        for &node in self.bootstrap {
            let Ok(response) = self.call(node, &request, METADATA_VERSION).await else {
                continue;
            };
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            for partition in partitions.filter(|p| p.leader_id >= 0) {
                let at = partition.partition_index;
                let newest = self.epochs.entry(at).or_default();
                if partition.leader_epoch < *newest {
                    continue;
                }
                *newest = partition.leader_epoch;
                self.leaders.insert(at, NodeId(partition.leader_id));
            }
            if let Some(leader) = self.leaders.get(&index) {
                return Some(*leader);
            }
        }
        None
    }

    /// Sends a request to the partition leader. After any failure, the leader is looked up again.
    pub async fn call_leader<R: Request>(
        &mut self,
        index: i32,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let leader = self.leader(index).await?;
        let response = self.call(leader, request, version).await;
        if response.is_err() {
            self.leaders.remove(&index);
        }
        response.ok()
    }

    /// Looks the leader of a partition up again.
    pub fn forget_leader(&mut self, index: i32) {
        self.leaders.remove(&index);
    }

    /// Sends a batch once: its offset, or the code of the refusal; `None` without an answer.
    pub async fn append(&mut self, index: i32, tag: Tag, acks: i16) -> Option<Result<i64, i16>> {
        let batch = batch(tag, self.value_bytes);
        self.append_batch(index, batch, acks).await
    }

    /// Like [`Client::append`], with any batch.
    pub async fn append_batch(
        &mut self,
        index: i32,
        batch: Bytes,
        acks: i16,
    ) -> Option<Result<i64, i16>> {
        let request = ProduceRequest {
            acks,
            timeout_ms: 500,
            topic_data: vec![TopicProduceData {
                name: self.topic.into(),
                partition_data: vec![PartitionProduceData {
                    index,
                    records: Some(batch),
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.call_leader(index, &request, PRODUCE_VERSION).await?;
        let answer = &response.responses[0].partition_responses[0];
        if answer.error_code == 0 {
            return Some(Ok(answer.base_offset));
        }
        self.leaders.remove(&index);
        tracing::debug!(index, code = answer.error_code, "a produce is refused");
        Some(Err(answer.error_code))
    }

    /// Sends a batch until it is acknowledged by all replicas in sync.
    pub async fn produce(&mut self, index: i32, tag: Tag) -> i64 {
        loop {
            if let Some(Ok(offset)) = self.append(index, tag, -1).await {
                return offset;
            }
            rt::sleep(AGAIN).await;
        }
    }

    /// The end of what is committed, as the leader says.
    pub async fn latest(&mut self, index: i32) -> Option<i64> {
        self.list_offset(index, LATEST).await
    }

    /// The leader's log start offset.
    pub async fn earliest(&mut self, index: i32) -> Option<i64> {
        self.list_offset(index, EARLIEST).await
    }

    /// Sends one ListOffsets request; `None` after an error.
    pub async fn list_offset(&mut self, index: i32, timestamp: i64) -> Option<i64> {
        let request = ListOffsetsRequest {
            replica_id: -1,
            timeout_ms: REMOTE_WAIT_MS,
            topics: vec![ListOffsetsTopic {
                name: self.topic.into(),
                partitions: vec![ListOffsetsPartition {
                    partition_index: index,
                    current_leader_epoch: self.epochs.get(&index).copied().unwrap_or(-1),
                    timestamp,
                }],
            }],
            ..Default::default()
        };
        let version = if timestamp < EARLIEST {
            TIERED_LIST_VERSION
        } else {
            LIST_VERSION
        };
        let response = self.call_leader(index, &request, version).await?;
        let answer = &response.topics[0].partitions[0];
        if answer.error_code != 0 {
            self.leaders.remove(&index);
            return None;
        }
        Some(answer.offset)
    }

    /// Asks for a leader that need not be in sync; the code of the answer.
    pub async fn elect_unclean(&mut self, node: NodeId, index: i32) -> i16 {
        let request = ElectLeadersRequest {
            election_type: 1,
            topic_partitions: Some(vec![TopicPartitions {
                topic: self.topic.into(),
                partitions: vec![index],
            }]),
            timeout_ms: 5_000,
        };
        let response = self.call(node, &request, ELECT_VERSION).await;
        let response = response.expect("the node is there");
        response.replica_election_results[0].partition_result[0].error_code
    }

    /// Retries a request to the group coordinator until it succeeds.
    pub async fn call_coordinator<R: Request>(
        &mut self,
        group: &str,
        request: &R,
        version: i16,
        error_of: impl Fn(&R::Response) -> i16,
    ) -> R::Response {
        let find = FindCoordinatorRequest {
            key: group.to_string().into(),
            ..Default::default()
        };
        for node in self.bootstrap.iter().copied().cycle() {
            rt::sleep(AGAIN).await;
            let Ok(found) = self.call(node, &find, FIND_VERSION).await else {
                continue;
            };
            if found.error_code != 0 {
                tracing::debug!(group, %node, code = found.error_code, "knows no coordinator");
                continue;
            }
            match self.call(NodeId(found.node_id), request, version).await {
                Ok(response) if error_of(&response) == 0 => return response,
                Ok(response) => {
                    let code = error_of(&response);
                    // What it wrote may last, though too few replicas had it in time.
                    self.indeterminate += u32::from(code == COORDINATOR_NOT_AVAILABLE);
                    tracing::debug!(group, node = found.node_id, code, "a coordinator refuses");
                }
                Err(ConnectionLost) => {
                    self.indeterminate += 1;
                    tracing::debug!(group, node = found.node_id, "a coordinator does not answer");
                }
            }
        }
        unreachable!("nodes are asked for ever")
    }

    pub async fn configure_group(
        &mut self,
        group: &'static str,
        configs: &[(&'static str, &'static str)],
    ) {
        use millrace_wire::incremental_alter_configs::*;
        let config = |(name, value): &(&'static str, &'static str)| AlterableConfig {
            name: (*name).into(),
            value: Some((*value).into()),
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: GROUP_RESOURCE,
                resource_name: group.into(),
                configs: configs.iter().map(config).collect(),
            }],
            ..Default::default()
        };
        let code = |response: &IncrementalAlterConfigsResponse| response.responses[0].error_code;
        self.call_coordinator(group, &request, CONFIGS_VERSION, code)
            .await;
    }

    /// Commits an offset of partition 0 for a group.
    pub async fn commit(&mut self, offset: i64) {
        self.commit_for(GROUP, offset).await;
    }

    pub async fn commit_for(&mut self, group: &str, offset: i64) {
        let request = OffsetCommitRequest {
            group_id: group.to_string().into(),
            generation_id_or_member_epoch: -1,
            topics: vec![OffsetCommitRequestTopic {
                name: self.topic.into(),
                partitions: vec![OffsetCommitRequestPartition {
                    committed_offset: offset,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let code = |response: &OffsetCommitResponse| response.topics[0].partitions[0].error_code;
        self.call_coordinator(group, &request, COMMIT_VERSION, code)
            .await;
    }

    /// The offset of partition 0 that a group committed last.
    pub async fn committed(&mut self) -> i64 {
        let request = OffsetFetchRequest {
            group_id: GROUP.into(),
            topics: Some(vec![OffsetFetchRequestTopic {
                name: self.topic.into(),
                partition_indexes: vec![0],
                ..Default::default()
            }]),
            ..Default::default()
        };
        let code = |response: &OffsetFetchResponse| response.error_code;
        let fetched = self.call_coordinator(GROUP, &request, OFFSETS_VERSION, code);
        let fetched = fetched.await;
        fetched.topics[0].partitions[0].committed_offset
    }

    /// Fetches without waiting, except for a download; `None` after an error.
    pub async fn fetch(&mut self, index: i32, offset: i64) -> Option<Vec<u8>> {
        let mut answer = self.fetch_once(index, offset, 0, 0).await?;
        if answer.error_code == 0 && answer.records.is_empty() && offset < answer.high_watermark {
            answer = self.fetch_once(index, offset, REMOTE_WAIT_MS, 0).await?;
        }
        (answer.error_code == 0).then(|| answer.records.chunks().concat())
    }

    /// Sends one Fetch request; `None` without a response.
    pub async fn fetch_once(
        &mut self,
        index: i32,
        offset: i64,
        max_wait_ms: i32,
        isolation_level: i8,
    ) -> Option<PartitionData> {
        let request = FetchRequest {
            max_wait_ms,
            isolation_level,
            min_bytes: 1,
            max_bytes: 1 << 20,
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic: self.topic.into(),
                partitions: vec![FetchPartition {
                    partition: index,
                    current_leader_epoch: self.epochs.get(&index).copied().unwrap_or(-1),
                    fetch_offset: offset,
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.call_leader(index, &request, FETCH_VERSION).await?;
        let answer = &response.responses[0].partitions[0];
        if answer.error_code != 0 {
            self.leaders.remove(&index);
        }
        Some(answer.clone())
    }

    /// All committed batches of a partition, by offset; a violation when the leader never hands them out.
    pub async fn read(&mut self, index: i32) -> Result<BTreeMap<i64, FetchedBatch>, Violation> {
        let mut found = BTreeMap::new();
        let mut next = 0;
        let began = rt::now();
        loop {
            if rt::now() - began > CONVERGENCE_TIMEOUT {
                let leaders = &self.leaders;
                let what = format!("a reader of partition {index} waits at {next}; {leaders:?}");
                return Err(liveness::stuck(&what));
            }
            let Some(end) = self.latest(index).await else {
                rt::sleep(AGAIN).await;
                continue;
            };
            if next >= end {
                return Ok(found);
            }
            let records = self.fetch(index, next).await.unwrap_or_default();
            if records.is_empty() {
                rt::sleep(AGAIN).await;
            }
            let mut rest: &[u8] = &records;
            while let Ok(header) = BatchHeader::parse(rest) {
                assert!(
                    header.crc_matches(rest),
                    "a batch of partition {index} is damaged"
                );
                let batch = FetchedBatch {
                    tag: (header.producer_id, header.base_sequence),
                    leader_epoch: header.leader_epoch.0,
                };
                found.insert(header.base_offset.0, batch);
                next = header.next_offset().0;
                rest = &rest[header.size..];
            }
        }
    }
}

pub(super) fn batch((producer, sequence): Tag, value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.producer_id = producer;
    builder.producer_epoch = 0;
    builder.base_sequence = sequence;
    let record = Record {
        timestamp_ms: timestamps::draw_ms(),
        value: Some(Bytes::from(vec![producer as u8; value_bytes])),
        ..Record::default()
    };
    builder.push(&record).expect("a small record");
    builder.build().expect("without compression")
}
