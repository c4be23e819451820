//! Tests Produce and InitProducerId.

use crate::support::*;
use bytes::Bytes;
use millrace_net::NetConfig;
use millrace_records::{BatchHeader, Compression, crc32c};
use millrace_rt as rt;
use millrace_rt::sim::Sim;
use millrace_storage::requests::{Acks, AppendItem};
use millrace_types::PartitionId;
use millrace_wire::batch::{Batch, BatchBuilder};
use millrace_wire::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use millrace_wire::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use millrace_wire::init_producer_id::InitProducerIdRequest;
use millrace_wire::list_offsets::ListOffsetsResponse;
use millrace_wire::produce::{PartitionProduceData, ProduceRequest, ProduceResponse};
use millrace_wire::record::Record;
use std::time::Duration;

#[test]
fn invalid_produce_requests_get_kafka_error_codes() {
    with_broker(|mut client| async move {
        client.create_topic("t", 1).await;
        let good = batch(&[b"x"]);
        let two = [good.clone(), good.clone()].concat();
        let mut zstd = good.to_vec();
        zstd[22] |= 4;
        let mut magic = good.to_vec();
        magic[16] = 1;
        let mut damaged = good.to_vec();
        *damaged.last_mut().unwrap() ^= 1;
        /// Topic, partition, acks, records, version and the expected error.
        type Case = (&'static str, i32, i16, Option<Vec<u8>>, i16, i16);
        let cases: [Case; 10] = [
            ("t", 0, -1, Some(good.to_vec()), 3, 0),
            ("t", 0, 1, Some(good.to_vec()), 11, 0),
            ("t", 1, -1, Some(good.to_vec()), 9, 3),
            ("nope", 0, -1, Some(good.to_vec()), 9, 3),
            ("t", 0, 2, Some(good.to_vec()), 8, 21),
            ("t", 0, -1, Some(two), 8, 87),
            ("t", 0, -1, None, 8, 87),
            ("t", 0, -1, Some(zstd), 6, 76),
            ("t", 0, -1, Some(magic), 7, 87),
            ("t", 0, -1, Some(damaged), 7, 2),
        ];
        for (topic, partition, acks, records, version, expected) in cases {
            let request = produce(topic, partition, acks, records.map(Into::into));
            let response = client.call(&request, version).await;
            let answer = &response.responses[0].partition_responses[0];
            assert_eq!(
                (answer.error_code, answer.index),
                (expected, partition),
                "{topic} {acks} {version}"
            );
            assert_eq!(
                answer.error_message.is_some(),
                expected != 0 && version >= 8
            );
            assert_eq!(answer.base_offset == -1, expected != 0);
            assert_eq!(
                answer.log_append_time_ms, -1,
                "topics default to CreateTime"
            );
            assert_eq!(&*response.responses[0].name, topic);
        }
    });
}

#[test]
fn producers_get_unique_ids() {
    with_broker(|mut client| async move {
        let mut ids = std::collections::HashSet::new();
        for version in 0..=5 {
            let response = client
                .call(&InitProducerIdRequest::default(), version)
                .await;
            assert_eq!((response.error_code, response.producer_epoch), (0, 0));
            assert!(response.producer_id >= 0 && ids.insert(response.producer_id));
        }
        // No client has looked up the coordinator yet.
        let transactional = InitProducerIdRequest {
            transactional_id: Some("tx".into()),
            transaction_timeout_ms: 1_000,
            ..Default::default()
        };
        let response = client.call(&transactional, 4).await;
        assert_eq!((response.error_code, response.producer_id), (15, -1));
    });
}

/// The error codes of a response's partitions, in order.
fn codes(response: &ProduceResponse) -> Vec<i16> {
    let topics = response.responses.iter();
    topics
        .flat_map(|topic| &topic.partition_responses)
        .map(|partition| partition.error_code)
        .collect()
}

fn within(timeout_ms: i32, mut request: ProduceRequest) -> ProduceRequest {
    request.timeout_ms = timeout_ms;
    request
}

/// Makes disk operations that start in the next 500 ms take three seconds.
fn disk_hangs() {
    let disk = Sim::handle().disk();
    disk.latency_spike(Duration::from_secs(3), millis(500));
}

#[test]
fn produce_waits_for_a_slow_disk_beyond_the_request_timeout() {
    with_broker(|mut client| async move {
        client.create_topic("t", 4).await;
        let x = || Some(batch(&[b"x"]));
        let ends = |response: &ListOffsetsResponse| response.topics[0].partitions[0].offset;
        for (acks, timeout_ms, stored) in [(1, 1, 1), (-1, 200, 2), (-1, 0, 3)] {
            disk_hangs();
            let begun = rt::now();
            // The partitions span both shards. Invalid entries keep their own error codes despite the slow disk.
            let mut request = within(timeout_ms, produce("t", 0, acks, x()));
            for (index, records) in [(1, x()), (2, x()), (3, x()), (9, x()), (0, None)] {
                request.topic_data[0]
                    .partition_data
                    .push(PartitionProduceData { index, records });
            }
            let response = client.call(&request, 8).await;
            assert_eq!(codes(&response), [0, 0, 0, 0, 3, 87]);
            assert!(rt::now().since(begun) > Duration::from_secs(1));
            assert_eq!(ends(&client.call(&latest("t"), 1).await), stored);
        }
        // With acks=0 there is nothing to wait for, so the connection proceeds to the next request.
        disk_hangs();
        let none = client.send(&within(1, produce("t", 0, 0, x())), 8).await;
        let slow = client.call(&within(1, produce("t", 0, -1, x())), 8).await;
        assert_eq!((codes(&slow), none + 1), (vec![0], client.last_sent()));
        assert_eq!(ends(&client.call(&latest("t"), 1).await), 5);
    });
}

#[test]
fn produce_times_out_without_appending_when_the_journal_is_full() {
    simulate(|_| async {
        // With the minimum shard memory budget, the journal holds fewer than half of the 30 batches below.
        let server = Server::start_within(1, NetConfig::default(), 1).await;
        let mut client = Client::connect().await;
        client.create_topic("t", 1).await;
        let broker = &server.brokers[0];
        let topic = broker.image().topic("t").unwrap().id;
        disk_hangs();
        let large = batch(&[&[7; 900_000]]);
        for _ in 0..30 {
            let item = AppendItem {
                partition: PartitionId::new(topic, 0),
                batch: large.clone(),
            };
            drop(broker.partitions.append(vec![item], Acks::None));
        }
        let begun = rt::now();
        let request = within(300, produce("t", 0, -1, Some(batch(&[b"x"]))));
        assert_eq!(codes(&client.call(&request, 8).await), [7]);
        let waited = rt::now().since(begun);
        assert!(
            waited >= millis(1_000) && waited < millis(1_200),
            "{waited:?}"
        );
        rt::sleep(Duration::from_secs(10)).await;
        let response = client.call(&latest("t"), 1).await;
        assert_eq!(response.topics[0].partitions[0].offset, 30);
        assert_eq!(codes(&client.call(&request, 8).await), [0]);
        server.stop().await;
    });
}

/// Returns `batch` with `records` as its payload, `codec` as its compression type and a valid CRC.
fn around(batch: &[u8], codec: u8, records: &[u8]) -> Vec<u8> {
    let mut out = [&batch[..61], records].concat();
    let length = (out.len() - 12) as i32;
    out[8..12].copy_from_slice(&length.to_be_bytes());
    out[22] = codec;
    let crc = crc32c(&out[21..]);
    out[17..21].copy_from_slice(&crc.to_be_bytes());
    out
}

#[test]
fn malformed_records_are_rejected() {
    with_broker(|mut client| async move {
        client.create_topic("t", 1).await;
        let good = batch(&[b"x", b"y"]);
        for records in [&b"garbage"[..], &good[61..good.len() - 1], &[]] {
            let request = produce("t", 0, -1, Some(around(&good, 0, records).into()));
            let response = client.call(&request, 9).await;
            assert_eq!(codes(&response), [87]);
            let answer = &response.responses[0].partition_responses[0];
            let message = answer
                .error_message
                .as_deref()
                .expect("the response has an error message");
            assert!(message.contains("record"), "{message}");
        }
        for codec in 1..=4 {
            let request = produce("t", 0, -1, Some(around(&good, codec, b"garbage").into()));
            let response = client.call(&request, 9).await;
            assert_eq!(codes(&response), [-1], "codec {codec}");
            let answer = &response.responses[0].partition_responses[0];
            let message = answer
                .error_message
                .as_deref()
                .expect("the response has an error message");
            assert!(message.contains("cannot be decompressed"), "{message}");
            assert_eq!(answer.log_start_offset, 0);
        }
        let end = client.call(&latest("t"), 7).await;
        assert_eq!(end.topics[0].partitions[0].offset, 0, "nothing is stored");
    });
}

#[test]
fn compacted_topic_rejects_null_keys_with_every_codec() {
    with_broker(|mut client| async move {
        create_with(&mut client, "t", &[("cleanup.policy", "compact")]).await;
        for compression in Compression::ALL {
            for keys in [2, 1] {
                let mut builder = BatchBuilder::new(compression);
                for n in 0..2 {
                    let record = Record {
                        key: (n < keys).then(|| "k".into()),
                        value: Some("v".into()),
                        ..Default::default()
                    };
                    builder.push(&record).unwrap();
                }
                let request = produce("t", 0, -1, Some(builder.build().unwrap()));
                let expected = if keys == 2 { 0 } else { 87 };
                let response = client.call(&request, 9).await;
                assert_eq!(codes(&response), [expected], "{compression:?}");
                let answer = &response.responses[0].partition_responses[0];
                let named: Vec<i32> = answer.record_errors.iter().map(|e| e.batch_index).collect();
                assert_eq!(named, [1][keys as usize - 1..], "{compression:?}");
            }
        }
        let good = batch(&[b"x"]);
        let mut garbage = around(&good, 4, b"garbage");
        let request = produce("t", 0, -1, Some(garbage.clone().into()));
        assert_eq!(codes(&client.call(&request, 9).await), [-1]);
        garbage[17] ^= 1;
        let request = produce("t", 0, -1, Some(garbage.into()));
        assert_eq!(
            codes(&client.call(&request, 9).await),
            [2],
            "the CRC is checked first"
        );
    });
}

#[test]
fn only_the_broker_sets_log_append_time() {
    with_broker(|mut client| async move {
        let settings = [("message.timestamp.type", "LogAppendTime")];
        create_with(&mut client, "stamped", &settings).await;
        let sent = batch(&[b"x", b"y"]);
        let begun_ms = rt::wall_ms();
        let response = client
            .call(&produce("stamped", 0, -1, Some(sent.clone())), 9)
            .await;
        let stamp = response.responses[0].partition_responses[0].log_append_time_ms;
        assert!((begun_ms..=rt::wall_ms()).contains(&stamp), "{stamp}");
        let (header, _) = stored(&mut client, "stamped", 0).await;
        assert!(header.is_log_append_time());
        assert_eq!(header.max_timestamp, stamp);
        // Only the broker may set the LogAppendTime attribute. CreateTime topics accept the batch and clear the attribute.
        client.create_topic("t", 1).await;
        let forged = with_header(&sent, |b| b[22] |= 8);
        for (topic, code, named) in [("stamped", 32, 2), ("t", 0, 0)] {
            let request = produce(topic, 0, -1, Some(forged.clone().into()));
            let response = client.call(&request, 9).await;
            assert_eq!(codes(&response), [code], "{topic}");
            let answer = &response.responses[0].partition_responses[0];
            assert_eq!(answer.record_errors.len(), named, "{topic}");
        }
        assert!(!stored(&mut client, "t", 0).await.0.is_log_append_time());
    });
}

/// Creates a single-partition topic with the given configs.
async fn create_with(
    client: &mut Client,
    name: &'static str,
    settings: &[(&'static str, &'static str)],
) {
    let configs = settings.iter().map(|(name, value)| CreatableTopicConfig {
        name: (*name).into(),
        value: Some((*value).into()),
    });
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: configs.collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        ..Default::default()
    };
    assert_eq!(client.call(&request, 7).await.topics[0].error_code, 0);
}

/// The batch at an offset, as a consumer receives it.
async fn stored(client: &mut Client, topic: &'static str, offset: i64) -> (BatchHeader, Bytes) {
    let fetched = client.call(&fetch(topic, &[(0, offset)]), 11).await;
    let records = &fetched.responses[0].partitions[0].records;
    let records = records.to_bytes().unwrap();
    let header = BatchHeader::parse(&records).unwrap();
    assert!(header.crc_matches(&records));
    (header, records.slice(..header.size))
}

/// Modifies the batch header and recomputes the CRC.
fn with_header(batch: &[u8], change: impl Fn(&mut [u8])) -> Vec<u8> {
    let mut out = batch.to_vec();
    change(&mut out);
    let crc = crc32c(&out[21..]);
    out[17..21].copy_from_slice(&crc.to_be_bytes());
    out
}

/// A batch of records with these timestamps.
fn at_times(compression: Compression, timestamps: &[i64]) -> Bytes {
    let mut builder = BatchBuilder::new(compression);
    for timestamp_ms in timestamps {
        let record = Record {
            timestamp_ms: *timestamp_ms,
            value: Some("a value with some repetition, repetition, repetition".into()),
            ..Default::default()
        };
        builder.push(&record).unwrap();
    }
    builder.build().unwrap()
}

#[test]
fn max_timestamp_comes_from_the_records_not_the_header() {
    with_broker(|mut client| async move {
        client.create_topic("t", 1).await;
        let now = rt::wall_ms();
        let mut offset = 0;
        for compression in Compression::ALL {
            let batch = at_times(compression, &[now - 5, now, now - 9]);
            for said in [-1, 0, now, i64::MAX] {
                let lying = with_header(&batch, |b| b[35..43].copy_from_slice(&said.to_be_bytes()));
                let request = produce("t", 0, -1, Some(lying.into()));
                assert_eq!(codes(&client.call(&request, 9).await), [0], "{said}");
                let (header, _) = stored(&mut client, "t", offset).await;
                assert_eq!(header.max_timestamp, now, "{compression:?}, {said}");
                offset += 3;
            }
        }
        let found = client.call(&listed(now - 3), 7).await;
        assert_eq!(found.topics[0].partitions[0].offset, 1);
    });
}

#[test]
fn out_of_range_timestamps_return_record_errors_and_log_start_offset() {
    with_broker(|mut client| async move {
        let settings = [("message.timestamp.before.max.ms", "60000")];
        create_with(&mut client, "t", &settings).await;
        let now = rt::wall_ms();
        for compression in Compression::ALL {
            for (timestamps, named) in [
                (vec![now, now - 70_000, now], vec![1]),
                (vec![now, now - 70_000, now + 7_200_000], vec![1, 2]),
                (vec![now, -1, now - 50_000], vec![]),
            ] {
                let batch = at_times(compression, &timestamps);
                let response = client.call(&produce("t", 0, -1, Some(batch)), 9).await;
                let answer = &response.responses[0].partition_responses[0];
                let code = if named.is_empty() { 0 } else { 32 };
                assert_eq!((answer.error_code, answer.log_start_offset), (code, 0));
                let errors = answer.record_errors.iter();
                let found: Vec<i32> = errors.clone().map(|e| e.batch_index).collect();
                assert_eq!(found, named, "{compression:?}");
                for error in errors {
                    let message = error.batch_index_error_message.as_deref().unwrap();
                    assert!(message.contains("timestamp"), "{message}");
                }
            }
        }
    });
}

#[test]
fn batches_are_recompressed_to_the_topic_compression_type() {
    with_broker(|mut client| async move {
        let wanted = [
            ("gzip", 1),
            ("snappy", 2),
            ("lz4", 3),
            ("zstd", 4),
            ("uncompressed", 0),
        ];
        let now = rt::wall_ms();
        for (name, codec) in wanted {
            create_with(&mut client, name, &[("compression.type", name)]).await;
            for (n, compression) in (0..).zip(Compression::ALL) {
                let sent = at_times(compression, &[now, now + 1]);
                let request = produce(name, 0, -1, Some(sent.clone()));
                assert_eq!(
                    codes(&client.call(&request, 9).await),
                    [0],
                    "{compression:?}"
                );
                let (header, batch) = stored(&mut client, name, 2 * n).await;
                assert_eq!(header.attributes, codec, "{name} from {compression:?}");
                let read = |batch: Bytes| -> Vec<Record> {
                    let batch = Batch::decode(batch).unwrap();
                    let records = batch.records(1 << 20).unwrap();
                    records.map(Result::unwrap).collect()
                };
                let mut expected = read(sent);
                expected
                    .iter_mut()
                    .for_each(|record| record.offset += 2 * n);
                assert_eq!(read(batch), expected);
            }
        }
        // `max.message.bytes` also applies to the batch after conversion to the topic's codec.
        let settings = [
            ("compression.type", "uncompressed"),
            ("max.message.bytes", "1000"),
        ];
        create_with(&mut client, "small", &settings).await;
        let sent = at_times(Compression::Zstd, &[now; 100]);
        assert!(sent.len() < 1_000);
        let response = client.call(&produce("small", 0, -1, Some(sent)), 9).await;
        assert_eq!(codes(&response), [10]);
    });
}

#[test]
fn slow_validation_does_not_reorder_pipelined_batches() {
    with_broker(|mut client| async move {
        client.create_topic("t", 1).await;
        let mut builder = BatchBuilder::new(Compression::Zstd);
        for _ in 0..20 {
            let value = Some(vec![0; 1 << 20].into());
            let record = Record {
                value,
                ..Default::default()
            };
            builder.push(&record).unwrap();
        }
        let large = produce("t", 0, -1, Some(builder.build().unwrap()));
        let small = produce("t", 0, -1, Some(batch(&[b"x"])));
        let sent = [
            client.send(&large, 9).await,
            client.send(&small, 9).await,
            client.send(&large, 9).await,
        ];
        for (correlation, offset) in sent.into_iter().zip([0, 20, 21]) {
            let response = client.receive::<ProduceRequest>(correlation, 9).await;
            let answer = &response.responses[0].partition_responses[0];
            assert_eq!((answer.error_code, answer.base_offset), (0, offset));
        }
    });
}

#[test]
fn recompression_without_memory_returns_a_retriable_error() {
    simulate(|_| async {
        // The minimum shard memory budget allows 1 MiB for recompressed batches.
        let server = Server::start_within(1, NetConfig::default(), 1).await;
        let mut client = Client::connect().await;
        create_with(&mut client, "t", &[("compression.type", "uncompressed")]).await;
        let more = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: "t".into(),
                count: 5,
                ..Default::default()
            }],
            timeout_ms: 1_000,
            ..Default::default()
        };
        assert_eq!(client.call(&more, 3).await.results[0].error_code, 0);
        let mut builder = BatchBuilder::new(Compression::Zstd);
        let value = Some(vec![0; 700_000].into());
        let record = Record {
            value,
            ..Default::default()
        };
        builder.push(&record).unwrap();
        let records = Some(builder.build().unwrap());
        let mut request = produce("t", 0, -1, records.clone());
        for index in 1..5 {
            let records = records.clone();
            let data = PartitionProduceData { index, records };
            request.topic_data[0].partition_data.push(data);
        }
        assert_eq!(codes(&client.call(&request, 9).await), [0, 0, 7, 7, 7]);
        request.topic_data[0].partition_data.drain(..2);
        assert_eq!(codes(&client.call(&request, 9).await), [0, 0, 7]);
        assert_eq!(stored(&mut client, "t", 0).await.0.attributes, 0);
        server.stop().await;
    });
}

#[test]
fn oversized_min_isr_and_max_message_bytes_are_accepted() {
    with_broker(|mut client| async move {
        let settings = [
            ("min.insync.replicas", "2"),
            ("max.message.bytes", "104857600"),
        ];
        create_with(&mut client, "t", &settings).await;
        let large = batch(&[&[7; 2_000_000]]);
        let response = client.call(&produce("t", 0, -1, Some(large)), 9).await;
        assert_eq!(codes(&response), [0]);
    });
}

#[test]
fn idempotent_produce_detects_duplicates_sequence_gaps_and_stale_epochs() {
    with_broker(|mut client| async move {
        client.create_topic("t", 1).await;
        let init = client.call(&InitProducerIdRequest::default(), 4).await;
        let sequenced = |sequence: i32, epoch: i16| {
            let mut builder = BatchBuilder::default();
            builder.producer_id = init.producer_id;
            builder.producer_epoch = epoch;
            builder.base_sequence = sequence;
            let record = Record {
                offset: 0,
                timestamp_ms: 1_700_000_000_000,
                key: None,
                value: Some("x".into()),
                headers: vec![],
            };
            builder.push(&record).unwrap();
            produce("t", 0, -1, Some(builder.build().unwrap()))
        };
        for (sequence, epoch, error, offset) in [
            (0, 0, 0, 0),
            (1, 0, 0, 1),
            (0, 0, 0, 0),
            (1, 0, 0, 1),
            (3, 0, 45, -1),
            (2, 0, 0, 2),
            (0, 1, 0, 3),
            (3, 0, 47, -1),
        ] {
            let response = client.call(&sequenced(sequence, epoch), 9).await;
            let answer = &response.responses[0].partition_responses[0];
            assert_eq!(answer.log_start_offset, 0);
            assert_eq!(
                (answer.error_code, answer.base_offset),
                (error, offset),
                "sequence {sequence} of epoch {epoch}"
            );
        }
    });
}
