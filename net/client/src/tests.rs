//! Tests of the producer, the fetcher and offset lookup against mock brokers, with one thread per connection.

use super::ClientError;
use super::cluster::{Cluster, PartitionMetadata, TopicMetadata};
use super::fetcher::{Fetcher, is_out_of_range};
use super::isolation::IsolationLevel;
use super::offsets::{self, OffsetSpec};
use super::producer::{Producer, ProducerOptions};
use crate::dial::Access;
use bytes::{Bytes, BytesMut};
use millrace_plumbing::host_port::HostPort;
use millrace_records::Compression;
use millrace_wire::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use millrace_wire::batch::{Batch, BatchBuilder};
use millrace_wire::describe_configs::DescribeConfigsRequest;
use millrace_wire::fetch::{
    AbortedTransaction, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use millrace_wire::frame::{self, RequestHeader};
use millrace_wire::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use millrace_wire::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use millrace_wire::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use millrace_wire::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use millrace_wire::record::Record;
use millrace_wire::{ApiKey, ErrorCode, Reader, Records, Request, Str, versions};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

/// A request as a script sees it.
pub(super) struct MockRequest {
    pub(super) header: RequestHeader,
    body: Reader,
}

impl MockRequest {
    pub(super) fn read<R: Request>(&mut self) -> R {
        assert_eq!(self.header.key, R::KEY);
        R::decode(&mut self.body, self.header.version).unwrap()
    }

    pub(super) fn respond<R: Request>(&self, response: &R::Response) -> Option<Bytes> {
        Some(
            frame::encode_response::<R>(self.header.correlation_id, response, self.header.version)
                .unwrap(),
        )
    }
}

/// Serves connections with a script; None closes the connection.
pub(super) fn broker(
    script: impl Fn(MockRequest) -> Option<Bytes> + Send + Sync + 'static,
) -> HostPort {
    broker_with_versions(versions::advertised(), script)
}

/// As `broker`, but one that names these versions.
pub(super) fn broker_with_versions(
    api_keys: Vec<ApiVersion>,
    script: impl Fn(MockRequest) -> Option<Bytes> + Send + Sync + 'static,
) -> HostPort {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = HostPort::new("127.0.0.1", listener.local_addr().unwrap().port());
    let shared = Arc::new((api_keys, script));
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || serve(stream.unwrap(), &shared.0, &shared.1));
        }
    });
    at
}

fn serve(
    mut stream: TcpStream,
    api_keys: &[ApiVersion],
    script: &dyn Fn(MockRequest) -> Option<Bytes>,
) {
    let mut buffer = BytesMut::new();
    let mut chunk = [0; 4096];
    loop {
        while let Some(frame) = frame::take_frame(&mut buffer, 64 << 20).unwrap() {
            let mut body = Reader::new(frame);
            let (header, _) = RequestHeader::decode(&mut body).unwrap();
            let asked = MockRequest { header, body };
            let response = if asked.header.key == ApiKey::ApiVersions {
                asked.respond::<ApiVersionsRequest>(&ApiVersionsResponse {
                    api_keys: api_keys.to_vec(),
                    ..ApiVersionsResponse::default()
                })
            } else {
                script(asked)
            };
            let Some(response) = response else { return };
            if stream.write_all(&response).is_err() {
                return;
            }
        }
        match stream.read(&mut chunk) {
            Ok(0) | Err(_) => return,
            Ok(n) => buffer.extend_from_slice(&chunk[..n]),
        }
    }
}

/// What a cluster of scripted brokers shares: who leads partition 0 of topic `t`, and what it took.
#[derive(Default)]
struct Shared {
    nodes: Vec<HostPort>,
    leader: i32,
    /// Codes to refuse the next produce requests with; the leader moves on to node 1 meanwhile.
    refuse: Vec<ErrorCode>,
    taken: Vec<Bytes>,
    /// Produce requests that a refusal or a closed connection answered.
    refused: Vec<Bytes>,
}

fn metadata(shared: &Shared) -> MetadataResponse {
    let brokers = shared
        .nodes
        .iter()
        .enumerate()
        .map(|(id, at)| MetadataResponseBroker {
            node_id: id as i32,
            host: Str::from(at.host.clone()),
            port: at.port.into(),
            rack: None,
        });
    MetadataResponse {
        brokers: brokers.collect(),
        controller_id: 0,
        topics: vec![MetadataResponseTopic {
            name: Some(Str::from_static("t")),
            partitions: vec![MetadataResponsePartition {
                leader_id: shared.leader,
                replica_nodes: vec![0, 1],
                isr_nodes: vec![0, 1],
                ..MetadataResponsePartition::default()
            }],
            ..MetadataResponseTopic::default()
        }],
        ..MetadataResponse::default()
    }
}

fn produced(code: ErrorCode) -> ProduceResponse {
    ProduceResponse {
        responses: vec![TopicProduceResponse {
            name: Str::from_static("t"),
            partition_responses: vec![PartitionProduceResponse {
                error_code: code.code(),
                ..PartitionProduceResponse::default()
            }],
            ..Default::default()
        }],
        ..ProduceResponse::default()
    }
}

/// Two brokers that take what is produced to the one that leads.
fn producing_cluster(refuse: Vec<ErrorCode>) -> (Arc<Mutex<Shared>>, Vec<HostPort>) {
    let shared = Arc::new(Mutex::new(Shared {
        refuse,
        ..Shared::default()
    }));
    let nodes: Vec<HostPort> = (0..2)
        .map(|node| {
            let shared = Arc::clone(&shared);
            broker(move |mut asked| {
                let mut shared = shared.lock().unwrap();
                match asked.header.key {
                    ApiKey::Metadata => asked.respond::<MetadataRequest>(&metadata(&shared)),
                    ApiKey::InitProducerId => {
                        asked.respond::<InitProducerIdRequest>(&InitProducerIdResponse {
                            producer_id: 77,
                            ..InitProducerIdResponse::default()
                        })
                    }
                    ApiKey::DescribeConfigs => {
                        asked.respond::<DescribeConfigsRequest>(&Default::default())
                    }
                    ApiKey::Produce => {
                        let mut request: ProduceRequest = asked.read();
                        let records = request.topic_data[0].partition_data[0]
                            .records
                            .take()
                            .unwrap();
                        let refusal = match shared.refuse.pop() {
                            None if shared.leader == node => None,
                            None => Some(ErrorCode::NotLeaderOrFollower),
                            // Stands for a connection that breaks before the answer.
                            Some(ErrorCode::NetworkException) => {
                                shared.refused.push(records);
                                return None;
                            }
                            Some(code) => Some(code),
                        };
                        match refusal {
                            None => shared.taken.push(records),
                            Some(_) => {
                                shared.refused.push(records);
                                shared.leader = 1;
                            }
                        }
                        asked.respond::<ProduceRequest>(&produced(
                            refusal.unwrap_or(ErrorCode::None),
                        ))
                    }
                    other => panic!("{other:?} was not expected"),
                }
            })
        })
        .collect();
    shared.lock().unwrap().nodes = nodes.clone();
    (shared, nodes)
}

fn values(batches: &[Bytes]) -> Vec<String> {
    let mut values = Vec::new();
    for batch in batches {
        for record in Batch::decode(batch.clone())
            .unwrap()
            .records(1 << 20)
            .unwrap()
        {
            values.push(String::from_utf8(record.unwrap().value.unwrap().to_vec()).unwrap());
        }
    }
    values
}

fn record(value: &str) -> Record {
    Record {
        timestamp_ms: 1,
        value: Some(Bytes::from(value.to_string())),
        ..Record::default()
    }
}

const ALL: ProducerOptions = ProducerOptions {
    acks: -1,
    compression: Compression::Lz4,
};

#[test]
fn a_batch_follows_the_leader_and_keeps_its_sequence() {
    let (shared, nodes) = producing_cluster(vec![
        ErrorCode::NetworkException,
        ErrorCode::NotLeaderOrFollower,
    ]);
    let mut cluster = Cluster::new(&nodes[..1], Access::default());
    let mut producer = Producer::open(&mut cluster, "t", ALL).unwrap();
    for value in ["a", "b", "c"] {
        producer.push(&mut cluster, &record(value), None).unwrap();
        producer.flush(&mut cluster).unwrap();
    }
    assert_eq!(producer.acknowledged(), 3);
    let shared = shared.lock().unwrap();
    assert_eq!(values(&shared.taken), ["a", "b", "c"]);
    assert!(shared.refused.len() >= 2);
    assert!(
        shared
            .refused
            .iter()
            .all(|refused| *refused == shared.taken[0]),
        "a retry sends the same bytes"
    );
    let headers: Vec<_> = shared
        .taken
        .iter()
        .map(|b| Batch::decode(b.clone()).unwrap().header)
        .collect();
    assert!(headers.iter().all(|h| h.producer_id == 77));
    assert_eq!(
        headers.iter().map(|h| h.base_sequence).collect::<Vec<_>>(),
        [0, 1, 2]
    );
}

#[test]
fn non_retriable_error_fails_at_once() {
    let (shared, nodes) = producing_cluster(vec![ErrorCode::MessageTooLarge]);
    let mut cluster = Cluster::new(&nodes, Access::default());
    let mut producer = Producer::open(&mut cluster, "t", ALL).unwrap();
    producer.push(&mut cluster, &record("x"), Some(0)).unwrap();
    let error = producer.flush(&mut cluster).unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::MessageTooLarge));
    assert_eq!(shared.lock().unwrap().refused.len(), 1);
    assert!(
        producer.push(&mut cluster, &record("x"), Some(1)).is_err(),
        "there is one partition"
    );
}

#[test]
fn a_duplicate_counts_as_stored() {
    let (_, nodes) = producing_cluster(vec![ErrorCode::DuplicateSequenceNumber]);
    let mut cluster = Cluster::new(&nodes, Access::default());
    let mut producer = Producer::open(&mut cluster, "t", ALL).unwrap();
    producer.push(&mut cluster, &record("x"), None).unwrap();
    producer.flush(&mut cluster).unwrap();
    assert_eq!(producer.acknowledged(), 1);
}

#[test]
fn unreachable_bootstrap_fails_at_once() {
    let unused = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let mut cluster = Cluster::new(&[HostPort::new("127.0.0.1", unused)], Access::default());
    let mut tries = 0;
    let result = cluster.retry(|cluster| {
        tries += 1;
        cluster.metadata(None, false)
    });
    assert!(matches!(result, Err(ClientError::Connect { .. })));
    assert_eq!(tries, 1);
}

/// A batch of records 10 to 12, as a broker stores it.
fn stored() -> BytesMut {
    let mut builder = BatchBuilder::new(Compression::None);
    for value in ["ten", "eleven", "twelve"] {
        builder.push(&record(value)).unwrap();
    }
    let mut batch = BytesMut::from(&builder.build().unwrap()[..]);
    batch[..8].copy_from_slice(&10i64.to_be_bytes());
    batch
}

/// A broker with one partition that holds `stored`, cut off at the limit of the request as old brokers do.
fn reading_broker(stored: Bytes) -> (HostPort, TopicMetadata) {
    let at = Arc::new(Mutex::new(None::<HostPort>));
    let known = Arc::clone(&at);
    let script = move |mut asked: MockRequest| match asked.header.key {
        ApiKey::Metadata => {
            let nodes = vec![known.lock().unwrap().clone().unwrap()];
            asked.respond::<MetadataRequest>(&metadata(&Shared {
                nodes,
                ..Shared::default()
            }))
        }
        ApiKey::ListOffsets => {
            let request: ListOffsetsRequest = asked.read();
            let wanted = &request.topics[0].partitions[0];
            let offset = match wanted.timestamp {
                -2 => 10,
                -1 if request.isolation_level == 1 => 12,
                -1 => 13,
                _ => -1,
            };
            asked.respond::<ListOffsetsRequest>(&ListOffsetsResponse {
                topics: vec![ListOffsetsTopicResponse {
                    name: Str::from_static("t"),
                    partitions: vec![ListOffsetsPartitionResponse {
                        offset,
                        ..ListOffsetsPartitionResponse::default()
                    }],
                }],
                ..ListOffsetsResponse::default()
            })
        }
        ApiKey::Fetch => {
            let request: FetchRequest = asked.read();
            let wanted = &request.topics[0].partitions[0];
            let limit = stored.len().min(wanted.partition_max_bytes as usize);
            let (code, records) = match wanted.fetch_offset {
                10..13 => (ErrorCode::None, Records::One(stored.slice(..limit))),
                13 => (ErrorCode::None, Records::Null),
                _ => (ErrorCode::OffsetOutOfRange, Records::Null),
            };
            asked.respond::<FetchRequest>(&FetchResponse {
                responses: vec![FetchableTopicResponse {
                    topic: Str::from_static("t"),
                    partitions: vec![PartitionData {
                        error_code: code.code(),
                        records,
                        // The script knows one transaction of producer 7, which was aborted.
                        aborted_transactions: (request.isolation_level == 1).then(|| {
                            vec![AbortedTransaction {
                                producer_id: 7,
                                first_offset: 10,
                            }]
                        }),
                        ..PartitionData::default()
                    }],
                    ..Default::default()
                }],
                ..FetchResponse::default()
            })
        }
        other => panic!("{other:?} was not expected"),
    };
    let bound = broker(script);
    *at.lock().unwrap() = Some(bound.clone());
    let partition = PartitionMetadata {
        index: 0,
        leader: 0,
        leader_epoch: 0,
        replicas: vec![0],
        isr: vec![0],
    };
    let topic = TopicMetadata {
        name: "t".into(),
        id: uuid::Uuid::nil(),
        internal: false,
        partitions: vec![partition],
    };
    (bound, topic)
}

fn read_from(offset: i64, stored: Bytes) -> Result<Vec<(i64, String)>, ClientError> {
    read_as(IsolationLevel::Uncommitted, offset, stored)
}

fn read_as(
    isolation: IsolationLevel,
    offset: i64,
    stored: Bytes,
) -> Result<Vec<(i64, String)>, ClientError> {
    let (at, topic) = reading_broker(stored);
    let mut cluster = Cluster::new(&[at], Access::default());
    cluster.metadata(None, false)?;
    let mut fetcher = Fetcher::new(&topic, &BTreeMap::from([(0, offset)]), isolation);
    let mut got = Vec::new();
    while fetcher.offset(0).unwrap() < 13 {
        let polled = fetcher.poll(&mut cluster, 0, &mut |_, record| {
            got.push((
                record.offset,
                String::from_utf8(record.value.unwrap().to_vec()).unwrap(),
            ));
            ControlFlow::Continue(())
        })?;
        assert!(polled.is_continue());
    }
    Ok(got)
}

#[test]
fn reading_begins_inside_a_batch() {
    let got = read_from(11, stored().freeze()).unwrap();
    assert_eq!(
        got,
        [(11, "eleven".to_string()), (12, "twelve".to_string())]
    );
}

#[test]
fn control_batches_are_skipped() {
    let mut batch = stored();
    batch[22] |= 1 << 5;
    let crc = millrace_records::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(read_from(10, batch.freeze()).unwrap(), []);
}

#[test]
fn only_read_uncommitted_sees_aborted_transactions() {
    let mut batch = stored();
    batch[22] |= 1 << 4;
    batch[43..51].copy_from_slice(&7i64.to_be_bytes());
    let crc = millrace_records::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    let batch = batch.freeze();
    assert_eq!(read_from(10, batch.clone()).unwrap().len(), 3);
    assert_eq!(read_as(IsolationLevel::Committed, 10, batch).unwrap(), []);
    let plain = read_as(IsolationLevel::Committed, 10, stored().freeze());
    assert_eq!(plain.unwrap().len(), 3);
}

#[test]
fn corruption_and_out_of_range_offsets_are_errors() {
    let mut batch = stored();
    let last = batch.len() - 1;
    batch[last] ^= 1;
    assert!(matches!(
        read_from(10, batch.freeze()),
        Err(ClientError::Batch(_))
    ));
    let error = read_from(9, stored().freeze()).unwrap_err();
    assert!(is_out_of_range(&error));
}

#[test]
fn a_batch_larger_than_the_first_limit_is_read() {
    let mut builder = BatchBuilder::new(Compression::None);
    let large = "x".repeat(3 << 20);
    for value in ["ten", &large, "twelve"] {
        builder.push(&record(value)).unwrap();
    }
    let mut batch = BytesMut::from(&builder.build().unwrap()[..]);
    batch[..8].copy_from_slice(&10i64.to_be_bytes());
    let got = read_from(10, batch.freeze()).unwrap();
    assert_eq!(
        got.iter()
            .map(|(offset, value)| (*offset, value.len()))
            .collect::<Vec<_>>(),
        [(10, 3), (11, 3 << 20), (12, 6)]
    );
}

#[test]
fn offsets_are_listed_with_the_current_leader() {
    let (at, mut topic) = reading_broker(stored().freeze());
    let mut cluster = Cluster::new(&[at], Access::default());
    // Only a cluster that has been reached is retried.
    cluster.topic("t", false).unwrap();
    topic.partitions[0].leader = -1;
    let (stale, isolation) = (&topic.partitions, IsolationLevel::Uncommitted);
    let ends = offsets::list_retrying(&mut cluster, "t", stale, OffsetSpec::Latest, isolation);
    assert_eq!(ends.unwrap(), BTreeMap::from([(0, 13)]));
}

#[test]
fn lists_earliest_and_latest_offsets() {
    let (at, topic) = reading_broker(stored().freeze());
    let mut cluster = Cluster::new(&[at], Access::default());
    cluster.metadata(None, false).unwrap();
    for (spec, offset) in [
        (OffsetSpec::Earliest, 10),
        (OffsetSpec::Latest, 13),
        (OffsetSpec::At(99), -1),
    ] {
        assert_eq!(
            offsets::list(
                &mut cluster,
                "t",
                &topic.partitions,
                spec,
                IsolationLevel::Uncommitted
            )
            .unwrap(),
            BTreeMap::from([(0, offset)])
        );
    }
    // The script ends committed records earlier.
    let committed = offsets::list(
        &mut cluster,
        "t",
        &topic.partitions,
        OffsetSpec::Latest,
        IsolationLevel::Committed,
    );
    assert_eq!(committed.unwrap(), BTreeMap::from([(0, 12)]));
}
