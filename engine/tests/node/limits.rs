//! Tests of the table of limits, and of state that grows with time.

use crate::captured_log::lines_with;
use crate::node::{self, KEEP_ALL, Setup, Topic};
use millrace_coord::txn::TXN_TOPIC;
use millrace_coord::txn::types::{InitProducer, TxnError};
use millrace_engine::api::{Broker, Limit, LimitScope, LimitStatus};
use millrace_meta::access::{Acl, Operation, Pattern, Resource};
use millrace_meta::{Command, FeatureLevel};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::TopicId;
use std::time::Duration;

const MEASUREMENT: Duration = Duration::from_secs(6);

const NODE: Setup = Setup {
    config: node::config,
    topics: &[Topic {
        id: TopicId([8; 16]),
        name: TXN_TOPIC,
        partitions: 3,
        settings: KEEP_ALL,
    }],
};

fn status(broker: &Broker, limit: Limit) -> LimitStatus {
    let mut all = broker.metrics().limits.into_iter();
    all.find(|status| status.limit == limit).unwrap()
}

#[test]
fn manual_has_a_row_for_every_limit() {
    let row = |limit: &Limit| {
        let info = limit.info();
        let scope = format!("{:?}", info.scope).to_lowercase();
        format!(
            "| `{}` | {scope} | {} | {}. | {}. |",
            info.name, info.size, info.effect, info.advice
        )
    };
    let manual = include_str!("../../../bin/docs/limits.md");
    let mut rows: Vec<&str> = manual
        .lines()
        .filter(|line| line.starts_with("| `"))
        .collect();
    let mut expected: Vec<String> = Limit::ALL.iter().map(row).collect();
    rows.sort_unstable();
    expected.sort_unstable();
    assert_eq!(rows, expected);
}

#[test]
fn every_limit_on_state_is_measured() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let brokers = node::start_shards(2).await;
        rt::sleep(MEASUREMENT).await;
        for (shard, broker) in brokers.iter().enumerate() {
            for status in broker.metrics().limits {
                // The network layer measures its own limits. `coordinator_memory` is the measure for transactional IDs.
                let is_measured = match status.limit.info().scope {
                    _ if status.limit == Limit::ShareSessions => shard == 0,
                    LimitScope::Request | LimitScope::Node => false,
                    LimitScope::Cluster => shard == 0,
                    _ => ![
                        Limit::TransactionalIds,
                        Limit::FetchSessions,
                        Limit::Authentications,
                        Limit::DeadLetters,
                    ]
                    .contains(&status.limit),
                };
                assert_eq!(status.usage.is_some(), is_measured, "{status:?}");
                assert!(
                    !status.usage.is_some_and(|usage| usage.is_near()),
                    "{status:?}"
                );
            }
        }
    });
}

#[test]
fn limit_is_announced_once_at_80_percent_and_again_when_it_is_reached() {
    let warnings = lines_with("New ACLs are rejected", || {
        Sim::new(1, SimConfig::default()).block_on(async {
            let mut config = node::config();
            config.feature_level_max = FeatureLevel::V5;
            let broker = node::start_with(config, 1).await.remove(0);
            let acl = |n| Acl {
                resource: Resource::Topic,
                pattern: Pattern::Literal,
                name: format!("t{n}"),
                principal: "User:app".into(),
                host: "*".into(),
                operation: Operation::Read,
                allows: true,
            };
            for (count, is_near, is_reached) in [
                (15_999, false, false),
                (16_000, true, false),
                (19_999, true, false),
                (20_000, true, true),
            ] {
                let add = (broker.image().acls.len()..count).map(acl).collect();
                let command = Command::ChangeAcls {
                    add,
                    remove: vec![],
                };
                broker.metadata.propose(command).await.unwrap();
                rt::sleep(MEASUREMENT).await;
                let status = status(&broker, Limit::Acls);
                assert_eq!(status.usage.unwrap().used, count as u64);
                assert_eq!(
                    (status.usage.unwrap().is_near(), status.is_recent),
                    (is_near, is_reached)
                );
            }
        });
    });
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].contains("80 % of a limit") && warnings[1].contains("limit reached"));
}

/// Long, so that few of them fill the memory.
fn transactional_id(n: usize) -> String {
    format!("{n:010000}")
}

async fn init(broker: &Broker, n: usize) -> Result<(), TxnError> {
    let request = InitProducer {
        transactional_id: transactional_id(n),
        timeout_ms: 10_000,
        expected: None,
    };
    broker.transactions.init_producer(request).await.map(drop)
}

#[test]
fn new_transactional_ids_replace_the_longest_idle_ones() {
    let sim = Sim::new(1, SimConfig::default());
    let count = sim.block_on(async {
        let broker = NODE.start(1).await.remove(0);
        let mut count = 0;
        while init(&broker, count).await.is_ok() {
            count += 1;
        }
        assert!(status(&broker, Limit::CoordinatorMemory).is_recent);
        assert_eq!(status(&broker, Limit::TransactionalIds).hits, 0);

        // Room is made without a request, since groups share the memory.
        rt::sleep(Duration::from_secs(16 * 60)).await;
        let metrics = broker.metrics();
        assert!(metrics.coordinator_bytes < metrics.coordinator_bytes_max / 16 * 15);
        assert!(metrics.coordinator_bytes > metrics.coordinator_bytes_max / 2);
        for n in count..count + count / 2 {
            init(&broker, n).await.unwrap();
        }
        assert!(status(&broker, Limit::TransactionalIds).hits as usize >= count / 2);
        count
    });
    sim.crash(CrashPolicy::Process);
    sim.block_on(async move {
        let broker = NODE.start(1).await.remove(0);
        let describe = |n| broker.transactions.describe(transactional_id(n));
        assert_eq!(describe(0).await.err(), Some(TxnError::NotFound));
        for n in count..count + count / 2 {
            describe(n).await.unwrap();
        }
    });
}
