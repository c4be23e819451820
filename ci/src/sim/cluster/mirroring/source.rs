//! A model of a source cluster, as its clients see it: brokers that fail and stall, leaders that move, and groups.

use super::log::SourceLog;
use millrace_engine::mirror::source::{
    LogBound, MirrorSource, ResourceError, ResourceResult, SourceConnection, SourceError,
    SourceFetch, SourceFuture, SourceGroup, SourceMetadata, SourceOffset, SourcePartition,
    SourceRecords, SourceShareGroup, SourceTopic,
};
use millrace_meta::access::Acl;
use millrace_meta::mirrors::settings::{SettingOrigin, SourceSetting};
use millrace_rt::{self as rt, Mono};
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

pub const BROKERS: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(40);

pub struct Topic {
    pub id: TopicId,
    pub settings: BTreeMap<&'static str, String>,
    pub logs: Vec<SourceLog>,
    /// Fetches return no records until then, like those of a saturated disk.
    pub stalled_until: Mono,
}

#[derive(Default)]
pub struct Group {
    pub has_members: bool,
    pub offsets: BTreeMap<(&'static str, i32), i64>,
}

#[derive(Default)]
pub struct State {
    pub cluster_id: String,
    pub is_down: [bool; BROKERS],
    /// A restart closes the broker's connections.
    pub restarts: [u64; BROKERS],
    pub topics: BTreeMap<&'static str, Topic>,
    /// Broker 0 coordinates all of them.
    pub groups: BTreeMap<&'static str, Group>,
    pub acls: Option<Vec<Acl>>,
    /// Small, so that a backlog takes many responses.
    pub response_bytes_max: usize,
    pub offset_fetch_delay: Duration,
    pub drops_tombstones_early: bool,
}

impl State {
    pub fn log(&mut self, topic: &str, index: usize) -> &mut SourceLog {
        &mut self
            .topics
            .get_mut(topic)
            .expect("the source has the topic")
            .logs[index]
    }

    pub fn logs(&mut self) -> impl Iterator<Item = &mut SourceLog> {
        self.topics.values_mut().flat_map(|topic| &mut topic.logs)
    }

    fn led(
        &self,
        broker: usize,
        partition: &SourcePartition,
    ) -> ResourceResult<(&Topic, &SourceLog)> {
        let topic = self
            .topics
            .get(&*partition.topic)
            .filter(|topic| topic.id == partition.id.topic)
            .ok_or(ResourceError::Unknown)?;
        let log = topic
            .logs
            .get(partition.id.index as usize)
            .ok_or(ResourceError::Unknown)?;
        if (log.leader, log.epoch) != (broker as i32, partition.leader_epoch.0) {
            return Err(ResourceError::Other("FENCED_LEADER_EPOCH".into()));
        }
        Ok((topic, log))
    }
}

/// Clones refer to the same cluster.
#[derive(Clone, Default)]
pub struct SimSource(Arc<Mutex<State>>);

pub fn address(broker: usize) -> String {
    format!("source{broker}:9092")
}

impl SimSource {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a panic ends the run")
    }
}

async fn latency() {
    rt::sleep(Duration::from_micros(200 + rt::random_u64() % 8_000)).await;
}

impl MirrorSource for SimSource {
    fn connect(
        &self,
        to: String,
        _: Option<String>,
    ) -> SourceFuture<'static, Box<dyn SourceConnection>> {
        let source = self.clone();
        Box::pin(async move {
            latency().await;
            let broker = (0..BROKERS)
                .find(|broker| address(*broker) == to && !source.state().is_down[*broker]);
            let broker = broker.ok_or_else(|| SourceError(format!("cannot connect to {to}")))?;
            let restarts = source.state().restarts[broker];
            Ok(Box::new(Connection {
                source,
                broker,
                restarts,
                session: BTreeMap::new(),
                response: Vec::new(),
            }) as Box<dyn SourceConnection>)
        })
    }
}

type Response = Vec<(PartitionId, ResourceResult<SourceRecords>)>;

struct Connection {
    source: SimSource,
    broker: usize,
    restarts: u64,
    session: BTreeMap<PartitionId, (SourcePartition, Offset)>,
    response: Response,
}

impl Connection {
    fn state(&self) -> Result<MutexGuard<'_, State>, SourceError> {
        let state = self.source.state();
        if state.is_down[self.broker] || state.restarts[self.broker] != self.restarts {
            return Err(SourceError(format!(
                "{} has closed the connection",
                address(self.broker)
            )));
        }
        Ok(state)
    }

    fn serve<'a, T: 'a>(&'a self, respond: impl FnOnce(&State) -> T + 'a) -> SourceFuture<'a, T> {
        Box::pin(async move {
            latency().await;
            let response = respond(&*self.state()?);
            latency().await;
            Ok(response)
        })
    }

    fn read(&self, fetch: &SourceFetch) -> Result<Response, SourceError> {
        let state = self.state()?;
        let (room, mut response) = (fetch.bytes_max.min(state.response_bytes_max), Vec::new());
        let (mut left, first) = (room, rt::random_u64() as usize % self.session.len().max(1));
        for (id, (partition, offset)) in self
            .session
            .iter()
            .cycle()
            .skip(first)
            .take(self.session.len())
        {
            let result = state.led(self.broker, partition).and_then(|(topic, log)| {
                if !(log.start..=log.end).contains(&offset.0) {
                    return Err(ResourceError::OutOfRange);
                }
                let batches = log.read(offset.0, left.min(fetch.partition_bytes_max), left == room);
                left = left.saturating_sub(batches.len());
                let batches = if rt::now() < topic.stalled_until {
                    Vec::new()
                } else {
                    batches
                };
                Ok(SourceRecords {
                    log_start: Offset(log.start),
                    high_watermark: Offset(log.end),
                    batches: batches.into(),
                })
            });
            response.push((*id, result));
        }
        Ok(response)
    }
}

impl SourceConnection for Connection {
    fn metadata(&mut self, names: Option<Vec<String>>) -> SourceFuture<'_, SourceMetadata> {
        self.serve(|state| {
            let describe = |name: String| {
                let found = state
                    .topics
                    .get(name.as_str())
                    .ok_or(ResourceError::Unknown)
                    .map(|topic| SourceTopic {
                        id: topic.id,
                        is_internal: false,
                        leaders: topic
                            .logs
                            .iter()
                            .map(|log| (log.leader, LeaderEpoch(log.epoch)))
                            .collect(),
                    });
                (name, found)
            };
            let names =
                names.unwrap_or_else(|| state.topics.keys().map(|name| name.to_string()).collect());
            SourceMetadata {
                cluster_id: state.cluster_id.clone(),
                brokers: (0..BROKERS)
                    .map(|broker| (broker as i32, address(broker)))
                    .collect(),
                topics: names.into_iter().map(describe).collect(),
            }
        })
    }

    fn settings(
        &mut self,
        topics: Vec<String>,
    ) -> SourceFuture<'_, Vec<ResourceResult<Vec<SourceSetting>>>> {
        self.serve(move |state| {
            let setting = |(name, value): (&&str, &String)| SourceSetting {
                name: name.to_string(),
                value: value.clone(),
                origin: SettingOrigin::Topic,
            };
            let found = topics.iter().map(|name| {
                state
                    .topics
                    .get(name.as_str())
                    .ok_or(ResourceError::Unknown)
            });
            found
                .map(|topic| Ok(topic?.settings.iter().map(setting).collect()))
                .collect()
        })
    }

    fn offsets(
        &mut self,
        partitions: Vec<SourcePartition>,
        bound: LogBound,
    ) -> SourceFuture<'_, Vec<ResourceResult<Offset>>> {
        let broker = self.broker;
        self.serve(move |state| {
            let offset = |(_, log): (&Topic, &SourceLog)| {
                Offset(match bound {
                    LogBound::Start => log.start,
                    LogBound::HighWatermark => log.end,
                    LogBound::End => log.end + log.uncommitted,
                })
            };
            partitions
                .iter()
                .map(|partition| state.led(broker, partition).map(offset))
                .collect()
        })
    }

    fn groups(&mut self) -> SourceFuture<'_, Vec<SourceGroup>> {
        let is_coordinator = self.broker == 0;
        self.serve(move |state| {
            let groups = state.groups.iter().filter(|_| is_coordinator);
            groups
                .map(|(name, group)| SourceGroup {
                    name: name.to_string(),
                    has_members: group.has_members,
                    is_share_group: false,
                })
                .collect()
        })
    }

    fn group_offsets(
        &mut self,
        groups: Vec<String>,
        _: bool,
    ) -> SourceFuture<'_, Vec<ResourceResult<Vec<SourceOffset>>>> {
        let delay = self.source.state().offset_fetch_delay;
        let response = self.serve(move |state| {
            let offset = |((topic, index), offset): (&(&str, i32), &i64)| SourceOffset {
                topic: topic.to_string(),
                index: *index,
                committed: Ok((Offset(*offset), String::new())),
            };
            let found = groups.iter().map(|name| state.groups.get(name.as_str()));
            found
                .map(|group| {
                    Ok(group
                        .iter()
                        .flat_map(|group| &group.offsets)
                        .map(offset)
                        .collect())
                })
                .collect()
        });
        Box::pin(async move {
            rt::sleep(delay).await;
            response.await
        })
    }

    fn lists_all_groups(&mut self) -> SourceFuture<'_, bool> {
        Box::pin(std::future::ready(Ok(true)))
    }

    /// The model lists no share group.
    fn share_groups(
        &mut self,
        groups: Vec<String>,
    ) -> SourceFuture<'_, Vec<ResourceResult<SourceShareGroup>>> {
        self.serve(move |_| vec![Err(ResourceError::Unknown); groups.len()])
    }

    fn acls(&mut self) -> SourceFuture<'_, ResourceResult<Option<Vec<Acl>>>> {
        self.serve(|state| Ok(state.acls.clone()))
    }

    fn users(&mut self) -> SourceFuture<'_, ResourceResult<Vec<String>>> {
        self.serve(|_| Ok(Vec::new()))
    }

    fn drops_tombstones_early(&self) -> bool {
        self.source.state().drops_tombstones_early
    }

    fn close_fetch_session(&mut self) -> SourceFuture<'_, ()> {
        self.session.clear();
        Box::pin(std::future::ready(Ok(())))
    }

    fn send_fetch(&mut self, mut fetch: SourceFetch) -> SourceFuture<'_, usize> {
        Box::pin(async move {
            self.session.retain(|id, _| !fetch.removed.contains(id));
            self.session.extend(
                fetch
                    .changed
                    .drain(..)
                    .map(|(partition, offset)| (partition.id, (partition, offset))),
            );
            let deadline = rt::now() + fetch.wait;
            latency().await;
            loop {
                self.response = self.read(&fetch)?;
                let is_ready = self.response.iter().any(|(_, result)| {
                    !result
                        .as_ref()
                        .is_ok_and(|records| records.batches.is_empty())
                });
                if is_ready || rt::now() >= deadline {
                    return Ok(self
                        .response
                        .iter()
                        .flat_map(|(_, result)| result)
                        .map(|records| records.batches.len())
                        .sum());
                }
                rt::sleep(POLL_INTERVAL).await;
            }
        })
    }

    fn receive_fetch(&mut self) -> SourceFuture<'_, Response> {
        Box::pin(async move {
            latency().await;
            Ok(std::mem::take(&mut self.response))
        })
    }
}
