//! The idempotent producers of a topic, and their open transactions.

use super::caller::Caller;
use super::listing::Column::{Number, Text};
use super::listing::{Columns, Listing};
use futures_util::future::join_all;
use millrace_http_monitor::replicas::by_leader;
use millrace_http_server::error::{ApiResult, check_code};
use millrace_http_server::input::Params;
use millrace_meta::access::Operation;
use millrace_types::node_id::NodeId;
use millrace_wire::describe_producers::{DescribeProducersRequest, TopicRequest};
use millrace_wire::list_transactions::ListTransactionsRequest;
use serde::Serialize;
use std::collections::{BTreeSet, HashMap};

#[derive(Serialize)]
struct Producer {
    producer_id: i64,
    epoch: i32,
    partition: i32,
    last_sequence: i32,
    last_timestamp_ms: Option<i64>,
    /// Where the open transaction begins. `read_committed` consumers wait there.
    transaction_start_offset: Option<i64>,
    /// Only with an open transaction.
    transactional_id: Option<String>,
}

const COLUMNS: Columns<Producer> = &[
    ("producer_id", Number(|row| Some(row.producer_id as f64))),
    ("partition", Number(|row| Some(row.partition.into()))),
    (
        "last_timestamp_ms",
        Number(|row| Some(row.last_timestamp_ms? as f64)),
    ),
    (
        "transaction_start_offset",
        Number(|row| Some(row.transaction_start_offset? as f64)),
    ),
    (
        "transactional_id",
        Text(|row| row.transactional_id.as_deref().unwrap_or("")),
    ),
];

async fn of_leader(
    caller: &Caller,
    node: NodeId,
    topic: &str,
    partition_indexes: Vec<i32>,
) -> ApiResult<Vec<Producer>> {
    let request = DescribeProducersRequest {
        topics: vec![TopicRequest {
            name: topic.to_owned().into(),
            partition_indexes,
        }],
    };
    let mut producers = Vec::new();
    for partition in caller
        .kafka(node, request, 0)
        .await?
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
    {
        check_code(partition.error_code, partition.error_message.as_ref())?;
        producers.extend(partition.active_producers.iter().map(|state| Producer {
            producer_id: state.producer_id,
            epoch: state.producer_epoch,
            partition: partition.partition_index,
            last_sequence: state.last_sequence,
            last_timestamp_ms: (state.last_timestamp >= 0).then_some(state.last_timestamp),
            transaction_start_offset:
                (state.current_txn_start_offset >= 0).then_some(state.current_txn_start_offset),
            transactional_id: None,
        }));
    }
    Ok(producers)
}

async fn transactional_ids(
    caller: &Caller,
    node: NodeId,
    producers: &BTreeSet<i64>,
) -> ApiResult<Vec<(i64, String)>> {
    let request = ListTransactionsRequest {
        producer_id_filters: producers.iter().copied().collect(),
        ..Default::default()
    };
    let response = caller.kafka(node, request, 0).await?;
    check_code(response.error_code, None)?;
    Ok(response
        .transaction_states
        .iter()
        .map(|state| (state.producer_id, state.transactional_id.to_string()))
        .collect())
}

fn successes<T>(results: Vec<ApiResult<Vec<T>>>, warnings: &mut Vec<String>) -> Vec<T> {
    let mut all = Vec::new();
    for result in results {
        match result {
            Ok(some) => all.extend(some),
            Err(error) => warnings.push(error.message),
        }
    }
    all
}

pub async fn list(mut caller: Caller, name: &str, params: Params) -> ApiResult {
    let topic = caller.topic(name, Operation::Read).await?;
    let (listing, mut warnings) = (Listing::parse(params, COLUMNS)?, Vec::new());
    let leaders = by_leader(
        &caller.image,
        topic.partition_ids().map(|id| (id, id.index)),
    );
    let results = join_all(
        leaders
            .into_iter()
            .map(|(node, partitions)| of_leader(&caller, node, name, partitions)),
    )
    .await;
    let mut producers = successes(results, &mut warnings);
    let open: BTreeSet<i64> = producers
        .iter()
        .filter(|row| row.transaction_start_offset.is_some())
        .map(|row| row.producer_id)
        .collect();
    if !open.is_empty() {
        let nodes = caller
            .image
            .brokers
            .iter()
            .filter(|broker| caller.image.is_alive(broker.id));
        let calls: Vec<_> = nodes
            .map(|broker| transactional_ids(&caller, broker.id, &open))
            .collect();
        let ids = HashMap::<_, _>::from_iter(successes(join_all(calls).await, &mut warnings));
        producers
            .iter_mut()
            .for_each(|row| row.transactional_id = ids.get(&row.producer_id).cloned());
    }
    Ok(listing.respond("producers", producers, warnings))
}
