//! The metrics without a `shard` label: those of the node, its topics and the groups that it coordinates.
//!
//! A family whose figures are unavailable is left out, rather than reported as zero.

use super::{mirror_metrics, tier_metrics};
use millrace_common::config::MetricsLabels;
use millrace_engine::api::Limit;
use millrace_http_monitor::groups::{GetMostActiveGroups, GroupLag};
use millrace_http_monitor::replicas::GetTopicTotals;
use millrace_http_monitor::{Monitor, Unavailable, certificates};
use millrace_http_server::basic_auth;
use millrace_meta::Image;
use millrace_meta::access::acls::CLUSTER_NAME;
use millrace_meta::access::{Operation, Requester, Resource};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::collections::btree_map::{BTreeMap, Entry};
use std::fmt;
use std::sync::Arc;

/// How series combine when a label is turned off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Counter,
    SumGauge,
    MaxGauge,
}

/// A name without `_total`, the kind, and the help text.
pub(super) type Family = (&'static str, Kind, &'static str);

const BUILD_INFO: Family = (
    "millrace_build_info",
    Kind::MaxGauge,
    "Always 1; the labels identify the release and the node",
);
const START_TIME: Family = (
    "process_start_time_seconds",
    Kind::MaxGauge,
    "Start time, in seconds since 1970",
);
const NODES: Family = (
    "millrace_nodes",
    Kind::MaxGauge,
    "Registered nodes; every node reports this",
);
const NODES_OFFLINE: Family = (
    "millrace_nodes_offline",
    Kind::MaxGauge,
    "Nodes that the controller has fenced; every node reports this",
);
const PENDING_BYTES: Family = (
    "millrace_replication_pending_bytes",
    Kind::SumGauge,
    "Bytes left to replicate for this node's replicas outside the ISR",
);
const CORRUPT: Family = (
    "millrace_replicas_corrupt",
    Kind::SumGauge,
    "Replicas in which a read has found corruption, until they are repaired",
);
const FAULTS: Family = (
    "millrace_node_faults",
    Kind::SumGauge,
    "Stalled or slow disks and broken links of this node",
);
const HTTP_FAILURES: Family = (
    "millrace_http_authentication_failures",
    Kind::Counter,
    "Wrong passwords sent over HTTP",
);
const AUDIT_ENTRIES_LOST: Family = (
    "millrace_audit_entries_lost",
    Kind::Counter,
    "Audit entries that could not be written to the log",
);
const HTTP_RESPONSES: Family = (
    "millrace_http_responses",
    Kind::Counter,
    "Responses of the schema registry and of records over HTTP",
);
const HTTP_REJECTED_RECORDS: Family = (
    "millrace_http_rejected_records",
    Kind::Counter,
    "Records and OTLP items that were rejected while the rest of their request was stored",
);
const HTTP_REJECTED_BATCHES: Family = (
    "millrace_http_rejected_batches",
    Kind::Counter,
    "Requests of log shippers that failed with a status that they do not retry",
);
const CERTIFICATE_EXPIRY: Family = (
    "millrace_certificate_expiry_timestamp_seconds",
    Kind::MaxGauge,
    "When the certificate chain in use expires",
);
const BYTES_IN: Family = (
    "millrace_topic_bytes_in",
    Kind::Counter,
    "Bytes of record batches produced to this node",
);
const BYTES_OUT: Family = (
    "millrace_topic_bytes_out",
    Kind::Counter,
    "Bytes of record batches fetched from this node, without replication",
);
const RECORDS_IN: Family = (
    "millrace_topic_records_in",
    Kind::Counter,
    "Records produced to this node",
);
const RECORDS_OUT: Family = (
    "millrace_topic_records_out",
    Kind::Counter,
    "Records fetched from this node, without replication",
);
const TOPIC_SIZE: Family = (
    "millrace_topic_size_bytes",
    Kind::SumGauge,
    "Size of this node's replicas",
);
const MEMBERS: Family = (
    "millrace_group_members",
    Kind::SumGauge,
    "Members of the group",
);
const LAG: Family = (
    "millrace_group_lag",
    Kind::SumGauge,
    "Offsets between the committed offset and the high watermark, summed over partitions",
);
const LAG_SECONDS: Family = (
    "millrace_group_lag_seconds",
    Kind::MaxGauge,
    "Age of the oldest known record that the group has yet to consume",
);
const DELETED_UNREAD: Family = (
    "millrace_group_deleted_unread_records",
    Kind::SumGauge,
    "Records that were deleted before the group had committed them; absent if there are none",
);
const LAST_COMMIT: Family = (
    "millrace_group_last_commit_timestamp_seconds",
    Kind::MaxGauge,
    "Time of the group's latest offset commit",
);

const DROPPED: Family = (
    "millrace_series_dropped",
    Kind::SumGauge,
    "Topic and group series beyond the memory limit of this scrape; see --metrics-labels",
);

/// What a series counts as, besides its label values.
const SERIES_BYTES: usize = 200;

type Labels = Vec<(&'static str, String)>;

#[derive(Debug, Default)]
pub struct NodeMetrics {
    labels: MetricsLabels,
    bytes_left: usize,
    dropped: usize,
    families: BTreeMap<Family, BTreeMap<Labels, f64>>,
}

/// Group IDs are arbitrary text. The formats have no escape for control characters other than newline, and some parsers stop at them.
fn sanitize(value: &str) -> String {
    value.replace(|c: char| c.is_control() && c != '\n', "\u{fffd}")
}

fn available<T>(result: Result<T, Unavailable>) -> Option<T> {
    result
        .inspect_err(|error| tracing::debug!(%error, "leaving metrics out of a scrape"))
        .ok()
}

impl NodeMetrics {
    pub(super) fn add(
        &mut self,
        family: Family,
        labels: &[(&'static str, &str)],
        value: impl Into<Option<f64>>,
    ) {
        let Some(value) = value.into() else { return };
        let is_kept = |name: &str| {
            (name != "topic" || self.labels.topic) && (name != "group" || self.labels.group)
        };
        let labels: Labels = labels
            .iter()
            .filter(|(name, _)| is_kept(name))
            .map(|(name, value)| (*name, sanitize(value)))
            .collect();
        let combine = |old: &mut f64| {
            *old = if family.1 == Kind::MaxGauge {
                old.max(value)
            } else {
                *old + value
            }
        };
        let bytes = SERIES_BYTES + labels.iter().map(|(_, value)| value.len()).sum::<usize>();
        match self.families.entry(family).or_default().entry(labels) {
            Entry::Occupied(mut series) => combine(series.get_mut()),
            Entry::Vacant(series) if bytes <= self.bytes_left || series.key().is_empty() => {
                self.bytes_left = self.bytes_left.saturating_sub(bytes);
                series.insert(value);
            }
            Entry::Vacant(_) => self.dropped += 1,
        }
    }

    pub fn set_faults(&mut self, count: usize) {
        self.add(FAULTS, &[], count as f64);
    }

    /// An authenticated `requester` without Describe on the cluster gets only the topics and groups that it may describe.
    pub async fn collect(
        monitor: &Arc<Monitor>,
        labels: MetricsLabels,
        requester: Option<Requester<'_>>,
    ) -> NodeMetrics {
        let mut metrics = NodeMetrics {
            labels,
            bytes_left: monitor.budget_bytes(),
            ..NodeMetrics::default()
        };
        let Some(image) = available(monitor.image().await) else {
            return metrics;
        };
        metrics.add_node(monitor, &image);
        let describes_cluster = requester.is_none_or(|requester| {
            image.allows(
                requester,
                Operation::Describe,
                (Resource::Cluster, CLUSTER_NAME),
            )
        });
        let series_max = if labels.group && describes_cluster {
            monitor.budget_bytes() / SERIES_BYTES
        } else {
            usize::MAX
        };
        let (pending, (traffic, of_deleted), sizes, tier, mirrors, groups) = tokio::join!(
            monitor.bytes_to_replicate(&image, monitor.node),
            monitor.topic_traffic(&image),
            monitor.call(monitor.node, GetTopicTotals { only_faulty: false }),
            monitor.tier_status(),
            monitor.mirror_status(),
            monitor.call(
                monitor.node,
                GetMostActiveGroups::new(series_max, labels.topic)
            ),
        );
        metrics.add(
            PENDING_BYTES,
            &[],
            available(pending).map(|bytes| bytes as f64),
        );
        let sees = |resource, name: &str| {
            requester.is_none_or(|requester| {
                let describes = |resource| image.allows(requester, Operation::Describe, resource);
                describes((resource, name))
                    || (describes((Resource::Cluster, CLUSTER_NAME))
                        && !image.denies(requester, Operation::Describe, (resource, name)))
            })
        };
        if let Some(tier) = available(tier) {
            tier_metrics::add(&mut metrics, &tier, |topic| sees(Resource::Topic, topic));
        }
        if let Some(mirrors) = available(mirrors) {
            mirror_metrics::add(&mut metrics, &mirrors, |topic| sees(Resource::Topic, topic));
        }
        let mut by_name: BTreeMap<&str, _> = traffic
            .iter()
            .filter_map(|(id, total)| Some((image.topic_by_id(*id)?.name.as_str(), *total)))
            .collect();
        let sizes = available(sizes);
        metrics.add(
            CORRUPT,
            &[],
            sizes.as_ref().map(|topics| {
                topics
                    .values()
                    .map(|totals| totals.corrupt.len())
                    .sum::<usize>() as f64
            }),
        );
        for (topic, totals) in sizes
            .iter()
            .flatten()
            .filter(|(topic, _)| sees(Resource::Topic, topic))
        {
            metrics.add(TOPIC_SIZE, &[("topic", topic)], totals.disk_bytes as f64);
            // A counter that appears with its first increment hides that increment from rate().
            by_name.entry(topic).or_default();
        }
        // The sum over all topics must not fall when one is deleted.
        by_name.extend((!labels.topic).then_some(("", of_deleted)));
        for (topic, total) in by_name
            .into_iter()
            .filter(|(topic, _)| sees(Resource::Topic, topic))
        {
            let counts = [
                (BYTES_IN, total.bytes_in),
                (BYTES_OUT, total.bytes_out),
                (RECORDS_IN, total.records_in),
                (RECORDS_OUT, total.records_out),
            ];
            counts
                .into_iter()
                .for_each(|(family, count)| metrics.add(family, &[("topic", topic)], count as f64));
        }
        // Many topics must not crowd out the lag, nor abandoned groups the active ones.
        let topics_left = std::mem::replace(&mut metrics.bytes_left, monitor.budget_bytes());
        let (groups, omitted) = available(groups)
            .map_or_else(Default::default, |(found, omitted)| (found.groups, omitted));
        metrics.dropped += omitted;
        for mut group in groups
            .into_iter()
            .filter(|group| sees(Resource::Group, &group.name))
        {
            group
                .topics
                .retain(|topic| sees(Resource::Topic, &topic.topic));
            metrics.add_group(&group);
        }
        metrics.add(DROPPED, &[], metrics.dropped as f64);
        if describes_cluster {
            let max = monitor.budget_bytes();
            let used = max - topics_left.min(metrics.bytes_left);
            monitor
                .report_usage(
                    Limit::MetricSeries,
                    used / SERIES_BYTES,
                    max / SERIES_BYTES,
                    metrics.dropped > 0,
                )
                .await;
        }
        metrics
    }

    fn add_node(&mut self, monitor: &Monitor, image: &Image) {
        let node = monitor.node.to_string();
        self.add(
            BUILD_INFO,
            &[
                ("version", millrace_common::version::RELEASE),
                ("node", &node),
                ("cluster_id", &image.cluster_id),
                ("commit", millrace_common::version::COMMIT),
            ],
            1.0,
        );
        self.add(START_TIME, &[], monitor.started_ms as f64 / 1e3);
        self.add(NODES, &[], image.brokers.len() as f64);
        self.add(
            NODES_OFFLINE,
            &[],
            image
                .brokers
                .iter()
                .filter(|broker| !image.is_alive(broker.id))
                .count() as f64,
        );
        self.add(HTTP_FAILURES, &[], basic_auth::failures() as f64);
        self.add(
            AUDIT_ENTRIES_LOST,
            &[],
            millrace_net::audit::lost_entries() as f64,
        );
        for (service, class, count) in millrace_http_records::metrics::responses() {
            self.add(
                HTTP_RESPONSES,
                &[("service", service), ("status", class)],
                count as f64,
            );
        }
        for (reason, count) in millrace_http_records::metrics::rejected_records() {
            self.add(HTTP_REJECTED_RECORDS, &[("reason", reason)], count as f64);
        }
        let rejected_batches = millrace_http_records::metrics::rejected_requests();
        self.add(HTTP_REJECTED_BATCHES, &[], rejected_batches as f64);
        for (listener, expiry) in certificates::expiry() {
            self.add(
                CERTIFICATE_EXPIRY,
                &[("listener", &listener)],
                expiry as f64,
            );
        }
    }

    fn add_group(&mut self, group: &GroupLag) {
        self.add(MEMBERS, &[("group", &group.name)], group.members as f64);
        for topic in &group.topics {
            let labels = [("group", group.name.as_str()), ("topic", &topic.topic)];
            self.add(LAG, &labels, topic.lag.map(|lag| lag as f64));
            self.add(
                DELETED_UNREAD,
                &labels,
                topic
                    .deleted_unread
                    .filter(|count| *count > 0)
                    .map(|count| count as f64),
            );
            self.add(LAG_SECONDS, &labels, topic.lag_seconds_at_least());
            self.add(
                LAST_COMMIT,
                &labels,
                topic.last_commit_ms.map(|ms| ms as f64 / 1e3),
            );
        }
    }
}

impl Collector for NodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for ((name, kind, help), series) in &self.families {
            let is_counter = *kind == Kind::Counter;
            let mut family = encoder.encode_descriptor(
                name,
                help,
                None,
                if is_counter {
                    MetricType::Counter
                } else {
                    MetricType::Gauge
                },
            )?;
            for (labels, value) in series {
                let write = |to: &mut prometheus_client::encoding::MetricEncoder<'_>| {
                    if is_counter {
                        to.encode_counter::<[(&str, &str); 0], u64, f64>(&(*value as u64), None)
                    } else {
                        to.encode_gauge(value)
                    }
                };
                if labels.is_empty() {
                    write(&mut family)?
                } else {
                    write(&mut family.encode_family(labels)?)?
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_beyond_the_budget_are_dropped_and_counted() {
        let mut metrics = NodeMetrics {
            bytes_left: 2 * (SERIES_BYTES + 1),
            ..NodeMetrics::default()
        };
        for group in ["a", "b", "c", "a"] {
            metrics.add(MEMBERS, &[("group", group)], 1.0);
        }
        assert_eq!(
            Vec::from_iter(metrics.families[&MEMBERS].values()),
            [&2.0, &1.0]
        );
        assert_eq!(metrics.dropped, 1);
    }

    #[test]
    fn label_values_are_escaped_once() {
        let mut metrics = NodeMetrics {
            bytes_left: usize::MAX,
            ..NodeMetrics::default()
        };
        metrics.add(MEMBERS, &[("group", "a\"b\\c\nd\0")], 1.0);
        let mut registry = prometheus_client::registry::Registry::default();
        registry.register_collector(Box::new(metrics));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert!(text.contains(r#"{group="a\"b\\c\nd�"}"#), "{text}");
    }
}
