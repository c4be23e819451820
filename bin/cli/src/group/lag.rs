//! The total lag of many groups, from batched requests.

use crate::survey::{LogRanges, Survey};
use millrace_client::Cluster;
use millrace_client::groups::{self, GroupListing, GroupOffsets, TopicPartition};
use millrace_client::shares::{self, SHARE};
use millrace_client_manage::caught_up;
use millrace_common::command::coordinators;
use millrace_common::model;
use millrace_wire::Str;
use millrace_wire::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Bounds the size of a response, and the offsets that are in memory at once.
const GROUPS_PER_REQUEST: usize = 100;
/// The versions of OffsetFetch that take several groups and identify topics by name.
const BATCHED_VERSIONS: RangeInclusive<i16> = 8..=9;

/// By group. Groups whose lag is unknown are missing.
pub type Lags = BTreeMap<String, i64>;

pub fn of_groups(cluster: &mut Cluster, groups: &[GroupListing]) -> Lags {
    let mut survey = Survey::new(cluster);
    let (mut lags, mut logs) = (Lags::new(), Logs::default());
    let (share_groups, others): (Vec<_>, Vec<_>) =
        groups.iter().partition(|group| group.kind == SHARE);
    for chunk in others.chunks(GROUPS_PER_REQUEST) {
        let names: Vec<&str> = chunk.iter().map(|group| group.name.as_str()).collect();
        let Some(committed) = committed(&mut survey, &names) else {
            continue;
        };
        logs.load(&mut survey, committed.values().flat_map(GroupOffsets::keys));
        let lag_of = |(partition, offset): (&TopicPartition, &i64)| {
            let (start, end) = logs.ranges.get(partition)?;
            Some((
                (partition.clone(), *offset),
                model::lag(*offset, *start, *end),
            ))
        };
        let caught_up = caught_up(
            survey.cluster,
            committed.values().flatten().filter_map(lag_of),
        );

        for (group, offsets) in committed {
            let each = offsets.iter().map(|entry| {
                lag_of(entry).map(|(at, lag)| if caught_up.contains(&at) { 0 } else { lag })
            });
            lags.extend(total(each).map(|lag| (group, lag)));
        }
    }
    for group in share_groups {
        let offsets = shares::offsets(survey.cluster, &group.name);
        let Some(offsets) = survey.known(offsets) else {
            continue;
        };
        logs.load(&mut survey, offsets.keys());
        let each = offsets
            .iter()
            .filter(|(_, at)| at.start.is_some())
            .map(|(partition, at)| {
                let (start, end) = logs.ranges.get(partition)?;
                Some(at.lag?.min(end - start))
            });
        lags.extend(total(each).map(|lag| (group.name.clone(), lag)));
    }
    lags
}

/// Without the broker's help, the lags are still right to within their markers.
pub(super) fn caught_up(
    cluster: &mut Cluster,
    lags: impl Iterator<Item = (caught_up::Position, i64)>,
) -> BTreeSet<caught_up::Position> {
    caught_up::find(cluster, lags).unwrap_or_else(|error| {
        eprintln!("millrace: warning: the lag may count transaction markers: {error}");
        BTreeSet::new()
    })
}

fn total(lags: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    lags.map(|lag| Some(lag?.max(0)))
        .reduce(|sum, lag| Some(sum?.saturating_add(lag?)))?
}

/// Each topic is looked up once, however many groups consume it.
#[derive(Default)]
struct Logs {
    topics: BTreeSet<String>,
    ranges: LogRanges,
}

impl Logs {
    fn load<'a>(
        &mut self,
        survey: &mut Survey,
        partitions: impl Iterator<Item = &'a TopicPartition>,
    ) {
        let names = partitions.map(|(topic, _)| topic.as_str());
        let new: Vec<&str> = names
            .filter(|topic| self.topics.insert(topic.to_string()))
            .collect();
        if new.is_empty() {
            return;
        }
        let topics = survey.cluster.topics(Some(&new));
        let topics: Vec<_> = survey
            .known(topics)
            .into_iter()
            .flatten()
            .filter_map(|topic| survey.known(topic))
            .collect();
        self.ranges.extend(survey.log_ranges(&topics));
    }
}

fn committed(survey: &mut Survey, names: &[&str]) -> Option<BTreeMap<String, GroupOffsets>> {
    let version = survey
        .cluster
        .with_any(|conn| conn.version::<OffsetFetchRequest>());
    if survey.known(version)? < *BATCHED_VERSIONS.start() {
        let one = |name: &&str| {
            let offsets = groups::committed(survey.cluster, name);
            Some((name.to_string(), survey.known(offsets)?))
        };
        return Some(names.iter().filter_map(one).collect());
    }
    let mut requests: BTreeMap<i32, OffsetFetchRequest> = BTreeMap::new();
    let found = coordinators::find(survey.cluster, names);
    for (name, coordinator) in names.iter().zip(survey.known(found)?) {
        if let Some(coordinator) = survey.known(coordinator) {
            let group = OffsetFetchRequestGroup {
                group_id: Str::from(name.to_string()),
                topics: None,
                ..Default::default()
            };
            requests
                .entry(coordinator.node)
                .or_default()
                .groups
                .push(group);
        }
    }
    let mut all = BTreeMap::new();
    for (node, request) in requests {
        for group in survey
            .call(node, &request, *BATCHED_VERSIONS.end())
            .into_iter()
            .flat_map(|response| response.groups)
        {
            let what = || {
                format!(
                    "the committed offsets of group {}",
                    super::shown(&group.group_id)
                )
            };
            let mut is_complete = survey.is_ok(group.error_code, what);
            let mut offsets = GroupOffsets::new();
            for topic in &group.topics {
                for p in &topic.partitions {
                    is_complete &= survey.is_ok(p.error_code, what);
                    if p.committed_offset >= 0 {
                        offsets.insert(
                            (topic.name.to_string(), p.partition_index),
                            p.committed_offset,
                        );
                    }
                }
            }
            if is_complete {
                all.insert(group.group_id.to_string(), offsets);
            }
        }
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_needs_every_partition_and_ignores_negative_lag() {
        assert_eq!(total([Some(-5), Some(3), Some(4)].into_iter()), Some(7));
        assert_eq!(total([Some(3), None].into_iter()), None);
        assert_eq!(total([].into_iter()), None);
    }
}
