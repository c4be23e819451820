//! Keeps every partition busy: the even ones with `acks=all`, and the odd ones with `acks=1`.
//!
//! Each node gets records for the partitions that it believes it leads, and a request has no timeout on the client. A deposed leader
//! thus has every chance to acknowledge a record.

use super::episodes::sleep_ms;
use crate::sim::cluster::client::{Client, TOPIC, Tag, batch};
use crate::sim::cluster::invariants::{self, Acknowledged};
use crate::sim::cluster::nodes::{Cluster, client_address};
use crate::sim::invariants::Check;
use crate::sim::wire::Conn;
use millrace_rt::{self as rt, Class, Joined};
use millrace_types::node_id::NodeId;
use millrace_wire::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

const PRODUCE_VERSION: i16 = 9;
const VALUE_BYTES: usize = 100;

fn acks_of(index: i32) -> i16 {
    if index % 2 == 0 { -1 } else { 1 }
}

#[derive(Default)]
pub struct Workload {
    /// The first record that was acknowledged at each offset.
    acknowledged: RefCell<Acknowledged>,
    /// The last of any others. A log cannot have both.
    conflicting: RefCell<Acknowledged>,
    last_producer_id: Cell<i64>,
    is_stopping: Cell<bool>,
    producers: RefCell<Vec<Joined<()>>>,
}

impl Workload {
    pub fn start(self: &Rc<Self>, cluster: &Cluster, partitions: i32) {
        // Bounds the CPU time of the largest runs.
        let pause_ms_max = 300 + 2 * partitions as u64;
        for node in cluster.nodes() {
            for acks in [-1, 1] {
                let producing = self
                    .clone()
                    .produce(cluster.clone(), node, acks, pause_ms_max);
                self.producers
                    .borrow_mut()
                    .push(rt::spawn_joined(Class::Background, producing));
            }
        }
    }

    /// Returns once the followers have had time to replicate the last records.
    pub async fn stop(&self) {
        self.is_stopping.set(true);
        rt::join_all(self.producers.take().into_iter()).await;
        sleep_ms(200).await;
    }

    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.borrow().len() as u64
    }

    async fn produce(self: Rc<Self>, cluster: Cluster, node: NodeId, acks: i16, pause_ms_max: u64) {
        let (mut conn, mut next) = (None, BTreeMap::<i32, Tag>::new());
        while !self.is_stopping.get() {
            sleep_ms(cluster.sim.random() % pause_ms_max).await;
            let image = cluster.broker(node).image();
            let partitions = image
                .topic(TOPIC)
                .into_iter()
                .flat_map(|topic| &topic.partitions)
                .zip(0..);
            let led = partitions
                .filter(|(partition, index)| partition.leader == node && acks_of(*index) == acks);
            // After a failure the sequence is unknown, so the partition continues with a new producer ID.
            self.last_producer_id.update(|id| id + 1);
            let tags = BTreeMap::from_iter(led.map(|(_, index)| {
                (
                    index,
                    next.remove(&index)
                        .unwrap_or((self.last_producer_id.get(), 0)),
                )
            }));
            if tags.is_empty() {
                continue;
            }
            let mut open = match conn.take() {
                Some(open) => open,
                None => Conn::open_at(client_address(node))
                    .await
                    .expect("the node runs"),
            };
            // A node with a stalled disk closes its connections.
            let Ok(response) = open.call(&request(&tags, acks), PRODUCE_VERSION).await else {
                continue;
            };
            conn = Some(open);
            for result in response.responses[0]
                .partition_responses
                .iter()
                .filter(|result| result.error_code == 0)
            {
                let (tag, place) = (tags[&result.index], (result.index, result.base_offset));
                next.insert(result.index, (tag.0, tag.1 + 1));
                if *self.acknowledged.borrow_mut().entry(place).or_insert(tag) != tag {
                    self.conflicting.borrow_mut().insert(place, tag);
                }
            }
        }
    }

    /// Checks that consumers get the acknowledged records.
    pub async fn check_records(&self, partitions: i32, includes_acks_1: bool) -> Check {
        let mut client = Client::default();
        for index in (0..partitions).filter(|index| includes_acks_1 || acks_of(*index) == -1) {
            let found = client.read(index).await?;
            assert!(!found.is_empty(), "partition {index} was idle");
            invariants::survives(&self.acknowledged.borrow(), index, &found)?;
            invariants::survives(&self.conflicting.borrow(), index, &found)?;
        }
        Ok(())
    }
}

fn request(tags: &BTreeMap<i32, Tag>, acks: i16) -> ProduceRequest {
    let partitions = tags.iter().map(|(index, tag)| PartitionProduceData {
        index: *index,
        records: Some(batch(*tag, VALUE_BYTES)),
    });
    ProduceRequest {
        acks,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}
