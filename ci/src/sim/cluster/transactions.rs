//! A transactional producer in a simulated cluster, and the checks of what `read_committed` consumers see.
//!
//! A transaction counts as committed or aborted only once a coordinator has confirmed that.

use super::client::Client;
use super::nodes::{ADDRESSES, CONVERGENCE_TIMEOUT, Cluster};
use super::timestamps;
use crate::sim::invariants::{Check, Violation, liveness};
use bytes::Bytes;
use millrace_records::Compression;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use millrace_wire::add_partitions_to_txn::*;
use millrace_wire::batch::{Batch, BatchBuilder};
use millrace_wire::end_txn::{EndTxnRequest, EndTxnResponse};
use millrace_wire::fetch::{AbortedTransaction, FetchPartition, FetchRequest, FetchTopic};
use millrace_wire::find_coordinator::FindCoordinatorRequest;
use millrace_wire::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use millrace_wire::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millrace_wire::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use millrace_wire::record::Record;
use millrace_wire::{Request, Str};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The topic of transactions.
pub const TXN_RECORDS: &str = "x";
pub const PARTITIONS: i32 = 2;
pub const ID: &str = "payments";
const TIMEOUT_MS: i32 = 20_000;
const AGAIN: Duration = Duration::from_millis(10);
const LATEST: i64 = -1;
const READ_COMMITTED: i8 = 1;

/// Codes after which a client tries the same again: no coordinator or leader, too few replicas, the transaction before is not over.
const RETRIED: [i16; 10] = [3, 5, 6, 7, 14, 15, 16, 19, 20, 51];

/// The outcome of a transaction, as far as its producer knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnOutcome {
    Committed,
    Aborted,
    Unknown,
}

pub struct Producer {
    client: Client,
    name: Str,
    id: i64,
    epoch: i16,
    sequences: [i32; PARTITIONS as usize],
    pub outcomes: BTreeMap<u32, TxnOutcome>,
}

/// The producer has to begin again.
struct Fenced;

impl Producer {
    pub async fn new() -> Producer {
        Producer::named(ID.to_string()).await
    }

    pub async fn named(transactional_id: String) -> Producer {
        let mut client = Client::of(TXN_RECORDS);
        client.create(PARTITIONS, 2).await;
        Producer {
            client,
            name: transactional_id.into(),
            id: -1,
            epoch: -1,
            sequences: [0; PARTITIONS as usize],
            outcomes: BTreeMap::new(),
        }
    }

    /// Retries a request until the coordinator accepts it.
    async fn call_coordinator<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Fenced> {
        let find = FindCoordinatorRequest {
            key: self.name.clone(),
            key_type: 1,
            ..Default::default()
        };
        for node in ADDRESSES.into_iter().cycle() {
            let Ok(found) = self.client.call(node, &find, 2).await else {
                rt::sleep(AGAIN).await;
                continue;
            };
            if found.error_code == 0
                && let Ok(response) = self
                    .client
                    .call(NodeId(found.node_id), request, version)
                    .await
            {
                match code_of(&response) {
                    0 => return Ok(response),
                    code if RETRIED.contains(&code) => {}
                    code => {
                        tracing::debug!(code, "the transactional producer is fenced");
                        return Err(Fenced);
                    }
                }
            }
            rt::sleep(AGAIN).await;
        }
        unreachable!("nodes are asked for ever")
    }

    async fn begin(&mut self) {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.name.clone()),
            transaction_timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let code = |response: &InitProducerIdResponse| response.error_code;
        while self.id < 0 {
            if let Ok(given) = self.call_coordinator(&request, 1, code).await {
                (self.id, self.epoch) = (given.producer_id, given.producer_epoch);
                self.sequences = [0; PARTITIONS as usize];
            }
        }
    }

    /// Writes a record to every partition in one transaction, and ends it.
    pub async fn transaction(&mut self, number: u32, commit: bool) {
        self.begin().await;
        let mut ends = false;
        let fate = match self.try_transaction(number, commit, &mut ends).await {
            Ok(()) if commit => TxnOutcome::Committed,
            Ok(()) => TxnOutcome::Aborted,
            // Whoever begins again aborts what nobody was asked to end.
            Err(Fenced) if !ends || !commit => TxnOutcome::Aborted,
            Err(Fenced) => TxnOutcome::Unknown,
        };
        if fate == TxnOutcome::Unknown || !ends {
            self.id = -1;
        }
        self.outcomes.insert(number, fate);
    }

    async fn try_transaction(
        &mut self,
        number: u32,
        commit: bool,
        ends: &mut bool,
    ) -> Result<(), Fenced> {
        self.write(number).await?;
        *ends = true;
        let code = |response: &EndTxnResponse| response.error_code;
        let end = self.end(commit);
        self.call_coordinator(&end, 3, code).await.map(drop)
    }

    fn add(&self) -> AddPartitionsToTxnRequest {
        AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.name.clone(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: TXN_RECORDS.into(),
                partitions: (0..PARTITIONS).collect(),
            }],
            ..Default::default()
        }
    }

    fn end(&self, committed: bool) -> EndTxnRequest {
        EndTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        }
    }

    /// Writes a record to every partition in a transaction.
    async fn write(&mut self, number: u32) -> Result<(), Fenced> {
        let add = self.add();
        self.call_coordinator(&add, 3, code_of_add).await?;
        for index in 0..PARTITIONS {
            self.append(index, number).await?;
        }
        Ok(())
    }

    async fn append(&mut self, index: i32, number: u32) -> Result<(), Fenced> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.producer_id = self.id;
        builder.producer_epoch = self.epoch;
        builder.base_sequence = self.sequences[index as usize];
        builder.transactional = true;
        let record = Record {
            timestamp_ms: timestamps::draw_ms(),
            value: Some(Bytes::copy_from_slice(&number.to_be_bytes())),
            ..Record::default()
        };
        builder.push(&record).expect("a small record");
        let request = ProduceRequest {
            transactional_id: Some(self.name.clone()),
            acks: -1,
            timeout_ms: 500,
            topic_data: vec![TopicProduceData {
                name: TXN_RECORDS.into(),
                partition_data: vec![PartitionProduceData {
                    index,
                    records: Some(builder.build().expect("without compression")),
                }],
                ..Default::default()
            }],
        };
        loop {
            if let Some(response) = self.client.call_leader(index, &request, 9).await {
                match response.responses[0].partition_responses[0].error_code {
                    0 => break,
                    code if RETRIED.contains(&code) => self.client.forget_leader(index),
                    code => {
                        tracing::debug!(index, code, "a transactional batch is refused");
                        return Err(Fenced);
                    }
                }
            }
            rt::sleep(AGAIN).await;
        }
        self.sequences[index as usize] += 1;
        Ok(())
    }
}

fn code_of_add(response: &AddPartitionsToTxnResponse) -> i16 {
    let topics = response.results_by_topic_v3_and_below.iter();
    let mut all = topics.flat_map(|topic| &topic.results_by_partition);
    let failed = all.find(|one| one.partition_error_code != 0);
    failed.map_or(0, |one| one.partition_error_code)
}

/// Single steps for scripted tests.
#[cfg(test)]
impl Producer {
    /// Begins a transaction, and writes its records.
    pub async fn open(&mut self, number: u32) {
        self.begin().await;
        assert!(self.write(number).await.is_ok());
    }

    /// Whether `node` confirms that the partitions are in the transaction.
    pub async fn is_added_by(&mut self, node: NodeId) -> bool {
        let add = self.add();
        let response = self.client.call(node, &add, 3).await;
        response.is_ok_and(|response| code_of_add(&response) == 0)
    }

    /// Whether `node` confirms a commit.
    pub async fn is_committed_by(&mut self, node: NodeId) -> bool {
        let end = self.end(true);
        let response = self.client.call(node, &end, 3).await;
        response.is_ok_and(|response| response.error_code == 0)
    }

    /// Sends a commit request to a coordinator, and disconnects before the response.
    pub async fn commit_and_disconnect(mut self, coordinator: NodeId) {
        let end = self.end(true);
        let asked = self.client.call(coordinator, &end, 3);
        let _nobody_hears_it = rt::timeout(Duration::from_millis(100), asked).await;
    }
}

/// The transactions that a reader of committed records finds in a partition, in their order.
async fn committed(client: &mut Client, index: i32) -> Result<Vec<u32>, Violation> {
    let (mut found, mut next, began) = (Vec::new(), 0, rt::now());
    loop {
        if rt::now() - began > CONVERGENCE_TIMEOUT {
            let what =
                format!("a reader of committed records of partition {index} waits at {next}");
            return Err(liveness::stuck(&what));
        }
        let ends = [
            end(client, index, 0).await,
            end(client, index, READ_COMMITTED).await,
        ];
        let [Some(all), Some(stable)] = ends else {
            rt::sleep(AGAIN).await;
            continue;
        };
        if next >= all {
            return Ok(found);
        }
        let request = FetchRequest {
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes: 1 << 20,
            isolation_level: READ_COMMITTED,
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic: TXN_RECORDS.into(),
                partitions: vec![FetchPartition {
                    partition: index,
                    current_leader_epoch: -1,
                    fetch_offset: next,
                    partition_max_bytes: 1 << 20,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let answered = if next < stable {
            client.call_leader(index, &request, 11).await
        } else {
            None
        };
        let Some(response) = answered else {
            rt::sleep(AGAIN).await;
            continue;
        };
        let answer = &response.responses[0].partitions[0];
        if answer.error_code != 0 {
            client.forget_leader(index);
            continue;
        }
        if answer.records.is_empty() && next < answer.last_stable_offset {
            // A download has begun.
            rt::sleep(AGAIN).await;
        }
        let aborted = answer.aborted_transactions.clone().unwrap_or_default();
        let mut records = Bytes::from(answer.records.chunks().concat());
        while let Ok(Some(batch)) = Batch::take(&mut records) {
            if batch.header.base_offset.0 >= next
                && !batch.header.is_control()
                && !is_aborted(&batch, &aborted)
            {
                for record in batch.records(1 << 20).expect("without compression") {
                    let value = record.ok().and_then(|record| record.value);
                    let number = value.and_then(|value| value[..].try_into().ok());
                    found.push(u32::from_be_bytes(number.expect("four bytes")));
                }
            }
            next = next.max(batch.header.next_offset().0);
        }
    }
}

/// Each transaction has another producer epoch or a marker between, and one batch in each partition.
fn is_aborted(batch: &Batch, aborted: &[AbortedTransaction]) -> bool {
    let (producer, offset) = (batch.header.producer_id, batch.header.base_offset.0);
    let is_this =
        |one: &AbortedTransaction| (one.producer_id, one.first_offset) == (producer, offset);
    aborted.iter().any(is_this)
}

async fn end(client: &mut Client, index: i32, isolation_level: i8) -> Option<i64> {
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level,
        topics: vec![ListOffsetsTopic {
            name: TXN_RECORDS.into(),
            partitions: vec![ListOffsetsPartition {
                partition_index: index,
                current_leader_epoch: -1,
                timestamp: LATEST,
            }],
        }],
        ..Default::default()
    };
    let response = client.call_leader(index, &request, 5).await?;
    let answer = &response.topics[0].partitions[0];
    if answer.error_code != 0 {
        client.forget_leader(index);
        return None;
    }
    Some(answer.offset)
}

/// Checks that `read_committed` consumers see only complete transactions, once and in order.
pub async fn check_atomicity(cluster: &Cluster, fates: &BTreeMap<u32, TxnOutcome>) -> Check {
    if !cluster.wait_for_full_isr(TXN_RECORDS).await {
        return Err(liveness::stuck(
            "replicas with transactions do not come in sync",
        ));
    }
    let mut client = Client::of(TXN_RECORDS);
    let mut seen = Vec::new();
    for index in 0..PARTITIONS {
        seen.push(committed(&mut client, index).await?);
    }
    let name = "readers of committed records see whole transactions, in order";
    let differs = |what: String| Err(Violation::new(name, what));
    for (index, found) in seen.iter().enumerate() {
        let is_in_order = found.windows(2).all(|pair| pair[0] < pair[1]);
        if !is_in_order || *found != seen[0] {
            return differs(format!(
                "partition 0 has {:?}, {index} has {found:?}",
                seen[0]
            ));
        }
    }
    let seen: BTreeSet<u32> = seen.concat().into_iter().collect();
    for (number, fate) in fates {
        let is_wrong = match fate {
            TxnOutcome::Committed => !seen.contains(number),
            TxnOutcome::Aborted => seen.contains(number),
            TxnOutcome::Unknown => false,
        };
        if is_wrong {
            return differs(format!(
                "transaction {number} is {fate:?}; there are {seen:?}"
            ));
        }
    }
    Ok(())
}
