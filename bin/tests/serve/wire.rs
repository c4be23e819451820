//! A minimal Kafka client for requests that the binary's own commands do not send. It has one request in flight at a time.

use millrace_wire::create_topics::{CreatableTopic, CreateTopicsRequest};
use millrace_wire::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_wire::init_producer_id::InitProducerIdRequest;
use millrace_wire::{Request, Str, frame};
use std::io::{Read, Write};
use std::net::TcpStream;

pub struct Wire {
    stream: TcpStream,
    correlation_id: i32,
}

impl Wire {
    pub fn connect(at: &str) -> Wire {
        Wire {
            stream: TcpStream::connect(at).unwrap(),
            correlation_id: 0,
        }
    }

    pub fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        self.correlation_id += 1;
        let client = Some(Str::from_static("test"));
        let bytes = frame::encode_request(self.correlation_id, client, request, version).unwrap();
        self.stream.write_all(&bytes).unwrap();
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix).unwrap();
        let mut answer = vec![0; u32::from_be_bytes(prefix) as usize];
        self.stream.read_exact(&mut answer).unwrap();
        frame::decode_response::<R>(answer.into(), self.correlation_id, version).unwrap()
    }

    /// Gives the error code.
    pub fn create_topic(&mut self, name: &'static str) -> i16 {
        let topic = CreatableTopic {
            name: Str::from_static(name),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 30_000,
            ..Default::default()
        };
        self.call(&request, 5).topics[0].error_code
    }

    /// A fresh one, for an idempotent producer; -1 where there is none.
    pub fn producer_id(&mut self) -> i64 {
        let request = InitProducerIdRequest {
            transaction_timeout_ms: 1_000,
            ..Default::default()
        };
        self.call(&request, 1).producer_id
    }

    /// Deletes the records before `offset` of a topic's only partition.
    pub fn delete_records(&mut self, topic: &'static str, offset: i64) {
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: Str::from_static(topic),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: 0,
                    offset,
                }],
            }],
            timeout_ms: 30_000,
        };
        let answer = self.call(&request, 1);
        assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    }
}
