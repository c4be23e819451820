//! The metrics of mirrors. Those of a topic cover the partitions that this node leads.

use super::node_metrics::{Family, Kind, NodeMetrics};
use millrace_engine::mirror::status::{MirroringStatus, TopicState};

const PROBLEMS: Family = (
    "millrace_mirror_problems",
    Kind::SumGauge,
    "Current errors of a mirror; see millrace mirror status",
);
const STOPPED: Family = (
    "millrace_mirror_stopped_topics",
    Kind::MaxGauge,
    "Topics that a mirror cannot continue to copy",
);
const COPYING: Family = (
    "millrace_mirror_copying_topics",
    Kind::MaxGauge,
    "Topics whose first copy has not caught up",
);
const OFFSETS_AGE: Family = (
    "millrace_mirror_offsets_age_seconds",
    Kind::MaxGauge,
    "How long ago the group offsets that are in effect were read from the source",
);
const LAG_RECORDS: Family = (
    "millrace_mirror_lag_records",
    Kind::SumGauge,
    "Offsets that the source has and this cluster lacks",
);
const LAG_SECONDS: Family = (
    "millrace_mirror_lag_seconds",
    Kind::MaxGauge,
    "How long ago a topic had all of the source's records; absent during the first copy",
);

pub(super) fn add(
    metrics: &mut NodeMetrics,
    status: &MirroringStatus,
    sees_topic: impl Fn(&str) -> bool,
) {
    for (name, mirror) in &status.mirrors {
        let labels = [("mirror", name.as_str())];
        let count = |state| {
            mirror
                .topics
                .values()
                .filter(|topic| topic.state == state)
                .count() as f64
        };
        metrics.add(PROBLEMS, &labels, mirror.problems.len() as f64);
        metrics.add(STOPPED, &labels, count(TopicState::Stopped));
        metrics.add(COPYING, &labels, count(TopicState::Copying));
        if let Some(age_ms) = mirror.offsets_age_ms {
            metrics.add(OFFSETS_AGE, &labels, age_ms as f64 / 1e3);
        }
        for (topic, figures) in mirror.topics.iter().filter(|(topic, _)| sees_topic(topic)) {
            let labels = [("mirror", name.as_str()), ("topic", topic.as_str())];
            if figures.known_partitions > 0 {
                metrics.add(LAG_RECORDS, &labels, figures.lag_records as f64);
            }
            if figures.state == TopicState::Mirroring {
                metrics.add(LAG_SECONDS, &labels, figures.lag_ms as f64 / 1e3);
            }
        }
    }
}
