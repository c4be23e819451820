//! The schema registry and idempotency keys, while leaders die.

use super::scenario::{
    self, PRODUCE_VERSION, ScenarioResult, assert_detects, batch_of, ensure, produce_request,
    sleep_ms,
};
use crate::sim::cluster::client;
use crate::sim::cluster::nodes::{Cluster, NODES, machine};
use millrace_base::injected_bug::InjectedBug;
use millrace_engine::api::Broker;
use millrace_meta::{Command, ConfigEdit, FeatureLevel};
use millrace_registry::{
    self as registry, Access, Host, Outcome, Request, Result, State, Store, TOPIC,
};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::log::producers::idempotency_key_id;
use millrace_types::node_id::NodeId;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;

const SEEDS: u64 = 24;
const SCHEMAS_PER_ROUND: usize = 8;

struct SimHost(Broker, Request, u32);

impl Host for SimHost {
    fn request(&self) -> &Request {
        &self.1
    }

    async fn on_shard<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        job: impl FnOnce(Broker) -> F + Send + 'static,
    ) -> Result<T> {
        Ok(job(self.0.clone()).await)
    }

    async fn handle(&self, state: Arc<State>) -> Result<Outcome> {
        sleep_ms(rt::random_u64() % 3).await;
        registry::handle(&state, &self.1, &|| false)
    }

    async fn begin_write(&mut self) -> Result<bool> {
        Ok(true)
    }

    async fn back_off(&mut self, is_conflict: bool) -> bool {
        sleep_ms(if is_conflict { 2 } else { 100 }).await;
        self.2 += 1;
        self.2 < 5_000
    }
}

pub(super) async fn call(
    broker: &Broker,
    store: &Arc<Store>,
    method: &str,
    path: &str,
    body: Value,
) -> Value {
    let access = Access {
        image: broker.image(),
        principal: "User:ANONYMOUS".into(),
        address: [127, 0, 0, 1].into(),
    };
    let path = path.split('/').map(String::from).collect();
    let request = Request {
        method: method.into(),
        path,
        query: Vec::new(),
        body: body.to_string().into(),
        access,
        accepts_new_fields: false,
    };
    let outcome = registry::execute(store, &mut SimHost(broker.clone(), request, 0)).await;
    outcome.map_or_else(
        |error| json!(error.message),
        |outcome| serde_json::from_str(&outcome.body).unwrap(),
    )
}

/// All of these are compatible.
pub(super) fn schema(doc: &str) -> Value {
    json!({"schema": format!(r#"{{"type":"record","name":"R","doc":"{doc}","fields":[]}}"#)})
}

pub(super) fn new_store() -> Arc<Store> {
    Store::new(1 << 20)
}

/// Kills the leader of `_schemas`, or isolates it for longer than its session.
async fn lose_leader(cluster: &Cluster) {
    let leader = cluster.partition(TOPIC, 0).unwrap().leader;
    if let Some(policy) = CrashPolicy::KINDS.get(rt::random_u64() as usize % 6) {
        return cluster.kill(leader, *policy);
    }
    let others = || NODES.into_iter().filter(|node| *node != leader);
    others().for_each(|node| cluster.sim.net().partition(machine(leader), machine(node)));
    sleep_ms(15_000).await;
    others().for_each(|node| cluster.sim.net().heal(machine(leader), machine(node)));
}

async fn race(cluster: &Cluster) -> ScenarioResult {
    scenario::start(cluster).await;
    let acknowledged = Rc::new(RefCell::new(Vec::new()));
    for round in 0..2 {
        let fault_at =
            acknowledged.borrow().len() + 1 + rt::random_u64() as usize % SCHEMAS_PER_ROUND;
        let writers = NODES.map(|node| {
            let (broker, store, acknowledged) =
                (cluster.broker(node), new_store(), acknowledged.clone());
            cluster.sim.spawn_on(machine(node), async move {
                for number in 0..SCHEMAS_PER_ROUND {
                    let schema = schema(&format!("{round}-{node}-{number}"));
                    let response = call(
                        &broker,
                        &store,
                        "POST",
                        &format!("subjects/s{}/versions", number % 2),
                        schema.clone(),
                    )
                    .await;
                    acknowledged.borrow_mut().push((
                        response["id"]
                            .as_i64()
                            .unwrap_or_else(|| panic!("{response}")),
                        schema,
                    ));
                }
            })
        });
        while acknowledged.borrow().len() < fault_at {
            sleep_ms(1).await;
        }
        sleep_ms(rt::random_u64() % 8).await;
        lose_leader(cluster).await;
        for writer in writers {
            let _killed = writer.outcome().await;
        }
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
    }
    let by_id = BTreeMap::from_iter(acknowledged.borrow().clone());
    ensure(
        by_id.len() == acknowledged.borrow().len(),
        "an ID was handed out twice",
    )?;
    assert!(by_id.len() >= 4 * SCHEMAS_PER_ROUND);
    let (broker, store) = (cluster.broker(NodeId(1)), new_store());
    let verify = cluster.sim.spawn_on(machine(NodeId(1)), async move {
        for (id, schema) in by_id {
            ensure(
                call(
                    &broker,
                    &store,
                    "GET",
                    &format!("schemas/ids/{id}"),
                    Value::Null,
                )
                .await
                    == schema,
                format!("schema {id} was lost"),
            )?;
        }
        Ok(())
    });
    verify.outcome().await.unwrap()
}

fn with_seeds(scenario: impl AsyncFn(&Cluster) -> ScenarioResult) {
    for seed in 100..100 + SEEDS {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = Cluster::new(&sim);
        assert_eq!(sim.block_on(scenario(&cluster)), Ok(()), "seed {seed}");
    }
}

#[test]
fn racing_nodes_never_share_a_schema_id() {
    assert_detects(InjectedBug::AppendIgnoresCondition, race);
    with_seeds(race);
}

#[test]
fn lost_response_does_not_delete_a_second_version() {
    with_seeds(async |cluster| {
        scenario::start(cluster).await;
        let (broker, store) = (cluster.broker(NodeId(1)), new_store());
        let registering = cluster.sim.spawn_on(machine(NodeId(1)), async move {
            for number in 1..=6 {
                call(
                    &broker,
                    &store,
                    "POST",
                    "subjects/s/versions",
                    schema(&number.to_string()),
                )
                .await;
            }
        });
        registering.outcome().await.unwrap();
        let follower = NodeId(cluster.partition(TOPIC, 0).unwrap().leader.0 % 3 + 1);
        let (broker, store) = (cluster.broker(follower), new_store());
        let deleting = cluster.sim.spawn_on(machine(follower), async move {
            for number in (1..=6).rev() {
                let deleted = call(
                    &broker,
                    &store,
                    "DELETE",
                    "subjects/s/versions/latest",
                    Value::Null,
                )
                .await;
                ensure(
                    deleted == number,
                    format!("deleted {deleted} instead of {number}"),
                )?;
            }
            Ok(())
        });
        sleep_ms(rt::random_u64() % 20).await;
        lose_leader(cluster).await;
        deleting.outcome().await.unwrap()
    });
}

#[test]
fn idempotency_key_lasts_ten_minutes_across_failover_and_power_loss() {
    let sim = Sim::new(1, SimConfig::default());
    let cluster = &Cluster::new(&sim);
    let produce = async || {
        assert!(cluster.wait_for_full_isr(client::TOPIC).await);
        sleep_ms(2_000).await;
        let mut batch = batch_of((0, 0), 16);
        (batch.producer_id, batch.producer_epoch, batch.base_sequence) =
            (idempotency_key_id(u64::MAX), 0, 12_345);
        let response = scenario::call(
            scenario::partition(cluster).leader,
            &produce_request(0, batch),
            PRODUCE_VERSION,
        )
        .await;
        response.responses[0].partition_responses[0].base_offset
    };
    sim.block_on(async {
        scenario::start(cluster).await;
        scenario::create(cluster, &[&NODES], 2).await;
        let first = produce().await;
        assert!(first >= 0);
        scenario::elect(cluster, NodeId(2)).await;
        assert_eq!(produce().await, first);
        NODES
            .into_iter()
            .for_each(|node| cluster.kill(node, CrashPolicy::POWER_LOST));
        cluster.start_all().await.unwrap();
        sleep_ms(570_000).await;
        assert_eq!(produce().await, first);
        sleep_ms(400_000).await;
        assert_eq!(produce().await, first + 1);
    });
}

/// An older node rejects even the deletion of a setting that it does not know, and all nodes must agree.
#[test]
fn validation_settings_need_level_4() {
    scenario::simulate(async |cluster| {
        NODES
            .into_iter()
            .for_each(|node| cluster.limit_feature_level(node, FeatureLevel::V3));
        scenario::start(cluster).await;
        scenario::create(cluster, &[&NODES], 2).await;
        for value in [None, Some("true".to_owned())] {
            let (broker, edit) = (
                cluster.broker(NodeId(1)),
                ConfigEdit::set([("confluent.value.schema.validation".to_owned(), value)]),
            );
            let id = broker.image().topic(client::TOPIC).unwrap().id;
            let proposal = cluster.sim.spawn_on(machine(NodeId(1)), async move {
                broker
                    .metadata
                    .propose(Command::SetTopicConfig { id, edit })
                    .await
            });
            assert!(
                proposal
                    .outcome()
                    .await
                    .unwrap()
                    .unwrap_err()
                    .to_string()
                    .contains("feature level 4")
            );
        }
    });
}
