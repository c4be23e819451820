//! Lists and describes topics.

use super::caller::Caller;
use super::groups;
use super::listing::Column::{Number, Text};
use super::listing::{Columns, Listing};
use super::tier::{self, TierFigures};
use millrace_common::model::{PartitionSummary, TopicSummary};
use millrace_http_monitor::Rates;
use millrace_http_monitor::groups::GetGroups;
use millrace_http_monitor::replicas::{GetReplicas, GetTopicTotals, ReplicaState, TopicTotals};
use millrace_http_server::error::{ApiResult, respond};
use millrace_http_server::input::Params;
use millrace_meta::Topic;
use millrace_meta::access::{Operation, Resource};
use millrace_meta::config::ConfigSource;
use millrace_meta::internal_topics::InternalTopic;
use serde::Serialize;
use serde_json::json;
use std::collections::HashMap;

#[derive(Serialize)]
struct TopicFigures {
    #[serde(flatten)]
    summary: TopicSummary,
    #[serde(flatten)]
    rates: Rates,
    offline_partitions: usize,
    under_replicated_partitions: usize,
    /// These three need DescribeConfigs. -1 is unlimited.
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
    compacted: Option<bool>,
}

impl TopicFigures {
    fn of(caller: &Caller, topic: &Topic, totals: &TopicTotals) -> TopicFigures {
        let is_complete = totals.served == topic.partitions.len();
        let config = caller
            .allows(Operation::DescribeConfigs, (Resource::Topic, &topic.name))
            .then_some(&topic.config);
        let limit = |limit: Option<u64>| {
            limit
                .filter(|_| topic.config.cleanup_policy.delete)
                .map_or(-1, |limit| limit as i64)
        };
        TopicFigures {
            summary: TopicSummary {
                topic: topic.name.clone(),
                internal: is_internal(topic),
                partitions: topic.partitions.len(),
                replication_factor: topic
                    .partitions
                    .first()
                    .map_or(0, |meta| meta.replicas.len()),
                records: is_complete.then_some(totals.records),
                size_bytes: is_complete.then_some(totals.leader_bytes),
                disk_bytes: Some(totals.disk_bytes),
            },
            rates: totals.rates,
            offline_partitions: totals.blocked.len()
                + topic
                    .partitions
                    .iter()
                    .filter(|meta| !caller.image.is_alive(meta.leader))
                    .count(),
            under_replicated_partitions: topic
                .partitions
                .iter()
                .filter(|meta| meta.isr.len() < meta.original().len())
                .count(),
            retention_ms: config.map(|config| limit(config.retention_ms)),
            retention_bytes: config.map(|config| limit(config.retention_bytes)),
            compacted: config.map(|config| config.cleanup_policy.compact),
        }
    }
}

#[derive(Serialize)]
struct TopicRow {
    #[serde(flatten)]
    figures: TopicFigures,
    /// The largest lag of a group.
    lag: Option<i64>,
    /// Includes the groups whose lag is known only in part.
    lag_at_least: Option<i64>,
}

const COLUMNS: Columns<TopicRow> = &[
    ("topic", Text(|row| &row.figures.summary.topic)),
    (
        "partitions",
        Number(|row| Some(row.figures.summary.partitions as f64)),
    ),
    (
        "replication_factor",
        Number(|row| Some(row.figures.summary.replication_factor as f64)),
    ),
    (
        "records",
        Number(|row| Some(row.figures.summary.records? as f64)),
    ),
    (
        "size_bytes",
        Number(|row| Some(row.figures.summary.size_bytes? as f64)),
    ),
    (
        "disk_bytes",
        Number(|row| Some(row.figures.summary.disk_bytes? as f64)),
    ),
    (
        "bytes_in_per_second",
        Number(|row| Some(row.figures.rates.bytes_in_per_second)),
    ),
    (
        "bytes_out_per_second",
        Number(|row| Some(row.figures.rates.bytes_out_per_second)),
    ),
    ("lag", Number(|row| Some(row.lag_at_least? as f64))),
    (
        "retention_ms",
        Number(|row| {
            row.figures
                .retention_ms
                .map(|ms| if ms < 0 { f64::MAX } else { ms as f64 })
        }),
    ),
];

pub async fn list(caller: Caller, mut params: Params) -> ApiResult {
    let with_internal = params.flag("internal")?;
    let listing = Listing::parse(params, COLUMNS)?;
    let totals = caller
        .monitor
        .call_all(&caller.image, GetTopicTotals { only_faulty: false });
    let groups = groups::visible(
        &caller,
        GetGroups {
            with_shares: true,
            ..GetGroups::default()
        },
    );
    let (totals, (groups, mut warnings)) = tokio::join!(totals, groups);
    warnings.extend(totals.warnings());
    warnings.sort();
    warnings.dedup();
    let mut lags = HashMap::<&str, [Option<i64>; 2]>::new();
    for topic in groups.iter().flat_map(|(_, group)| &group.topics) {
        let largest = lags.entry(&topic.topic).or_default();
        *largest = [
            topic.lag.max(largest[0]),
            topic.lag_at_least().max(largest[1]),
        ];
    }
    let topics = caller
        .image
        .topics()
        .filter(|topic| (with_internal || !is_internal(topic)) && caller.sees_topic(&topic.name));
    let rows = topics.map(|topic| {
        let mut sum = TopicTotals::default();
        for part in totals
            .by_node
            .values()
            .filter_map(|topics| topics.get(&topic.name))
        {
            sum.served += part.served;
            sum.records += part.records;
            sum.leader_bytes += part.leader_bytes;
            sum.disk_bytes += part.disk_bytes;
            sum.rates += part.rates;
            sum.blocked.extend(&part.blocked);
        }
        let [lag, lag_at_least] = lags.get(topic.name.as_str()).copied().unwrap_or([None; 2]);
        TopicRow {
            figures: TopicFigures::of(&caller, topic, &sum),
            lag,
            lag_at_least,
        }
    });
    Ok(listing.respond("topics", rows.collect(), warnings))
}

#[derive(Serialize)]
struct PartitionRow {
    #[serde(flatten)]
    summary: PartitionSummary,
    last_stable_offset: Option<i64>,
    #[serde(flatten)]
    rates: Rates,
}

#[derive(Serialize)]
struct TopicDetail {
    #[serde(flatten)]
    figures: TopicFigures,
    tier: Option<TierFigures>,
    partition_details: Vec<PartitionRow>,
    /// What the user may do.
    operations: Vec<Operation>,
    warnings: Vec<String>,
}

pub async fn describe(mut caller: Caller, name: &str) -> ApiResult {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let topic = caller.topic(name, Describe).await?;
    let responses = caller.monitor.call_all(
        &caller.image,
        GetReplicas {
            ids: topic.partition_ids().collect(),
            with_rates: true,
        },
    );
    let (responses, tier) = tokio::join!(
        responses,
        tier::figures(&caller, name, topic.partitions.len())
    );
    let (mut totals, mut partitions) = (
        TopicTotals::default(),
        vec![(None::<&ReplicaState>, Rates::default()); topic.partitions.len()],
    );
    for (node, states) in &responses.by_node {
        for (id, state) in states {
            let index = id.index as usize;
            let Some((leader, rates)) = partitions.get_mut(index) else {
                continue;
            };
            totals.disk_bytes += state.bytes;
            if let Some(own) = state.rates {
                totals.rates += own;
                *rates += own;
            }
            if topic.partitions[index].leader != *node {
                continue;
            }
            if state.is_serving {
                *leader = Some(state);
                totals.served += 1;
                totals.records += state.high_watermark - state.log_start;
                totals.leader_bytes += state.bytes;
            } else {
                totals.blocked.push(id.index);
            }
        }
    }
    let rows =
        (0..)
            .zip(&topic.partitions)
            .zip(partitions)
            .map(|((partition, meta), (leader, rates))| PartitionRow {
                summary: PartitionSummary {
                    topic: topic.name.clone(),
                    partition,
                    leader: meta.leader_node().map(|node| node.0),
                    replicas: meta.replicas.iter().map(|node| node.0).collect(),
                    isr: meta.isr.iter().map(|node| node.0).collect(),
                    log_start_offset: leader.map(|state| state.log_start),
                    log_end_offset: leader.map(|state| state.high_watermark),
                    size_bytes: leader.map(|state| state.bytes),
                },
                last_stable_offset: leader.map(|state| state.last_stable),
                rates,
            });
    Ok(respond(TopicDetail {
        figures: TopicFigures::of(&caller, &topic, &totals),
        tier,
        partition_details: rows.collect(),
        operations: caller.allowed(
            (Resource::Topic, name),
            &[Read, Write, Delete, DescribeConfigs, AlterConfigs, Alter],
        ),
        warnings: responses.warnings(),
    }))
}

pub async fn configs(mut caller: Caller, name: &str) -> ApiResult {
    let topic = caller.topic(name, Operation::DescribeConfigs).await?;
    let without_overrides = Topic {
        overrides: Default::default(),
        partitions: topic.partitions[..1].to_vec(),
        name: String::new(),
        config: topic.config.clone(),
        ..*topic
    };
    let inherited = caller.image.describe_topic(&without_overrides);
    let configs = caller.image.describe_topic(&topic).into_iter().map(|entry| {
        let source = match entry.source {
            ConfigSource::DynamicTopic => "topic",
            ConfigSource::DynamicBroker => "node",
            ConfigSource::DynamicDefaultBroker => "cluster",
            ConfigSource::StaticBroker => "startup",
            ConfigSource::Default | ConfigSource::Group => "default",
        };
        let inherited = inherited.iter().find(|other| other.name == entry.name).map(|other| &other.value);
        json!({"name": entry.name, "value": entry.value, "source": source, "inherited_value": inherited, "documentation": entry.doc})
    });
    Ok(respond(json!({"configs": Vec::from_iter(configs)})))
}

/// Includes `_schemas`, unlike the flag in Kafka's metadata.
fn is_internal(topic: &Topic) -> bool {
    InternalTopic::named(&topic.name).is_some()
}
