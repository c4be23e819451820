//! Translates the engine's requests to a source broker into Kafka's.

use crate::session::{self, FetchSession};
use crate::transport::{Announced, Transport};
use crate::{check, omitted, runs, shares};
use millrace_client::requests;
use millrace_engine::mirror::source::{
    LogBound, ResourceError, ResourceResult, SourceConnection, SourceError, SourceFetch,
    SourceFuture, SourceGroup, SourceMetadata, SourceOffset, SourcePartition, SourceRecords,
    SourceShareGroup, SourceTopic,
};
use millrace_meta::access::Acl;
use millrace_meta::access::codes;
use millrace_meta::mirrors::settings::{SettingOrigin, SourceSetting};
use millrace_net::acl_codes;
use millrace_plumbing::host_port::HostPort;
use millrace_rt::{self as rt, Mono};
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use millrace_wire::config_codes::{resource, source};
use millrace_wire::describe_acls::DescribeAclsRequest;
use millrace_wire::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use millrace_wire::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use millrace_wire::fetch::FetchRequest;
use millrace_wire::list_groups::ListGroupsRequest;
use millrace_wire::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, timestamp,
};
use millrace_wire::metadata::MetadataResponseTopic;
use millrace_wire::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponseTopic,
};
use millrace_wire::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeMap;
use std::time::Duration;

const ANY_VERSION: i16 = i16::MAX;
/// The first version of OffsetFetch that takes several groups, and the last that names topics.
const BATCHED_OFFSET_FETCH: i16 = 8;
const NAMED_OFFSET_FETCH: i16 = 9;
/// The version of Fetch that came with Kafka 3.1, like the delete horizon of tombstones (KIP-534).
const DELETE_HORIZON_FETCH: i16 = 13;
/// With this replica ID, the latest offset of ListOffsets is the log end offset.
const DEBUGGING_REPLICA_ID: i32 = -2;
const THROTTLE_MAX: Duration = Duration::from_secs(60);

pub(crate) struct SourceBroker {
    transport: Transport,
    session: FetchSession,
    fetch_in_flight: Option<Announced>,
    /// A broker that enforces a quota reads no request until then.
    throttled_until: Mono,
}

impl SourceBroker {
    pub fn new(transport: Transport) -> SourceBroker {
        SourceBroker {
            transport,
            session: FetchSession::default(),
            fetch_in_flight: None,
            throttled_until: Mono::default(),
        }
    }

    fn check(&self, request: &str, code: i16) -> Result<(), SourceError> {
        check(code).map_err(|error| self.transport.error(format!("{request} failed: {error}")))
    }

    /// Raises `offsets` to the ends of the current leader epochs, which are log end offsets. Every broker serves these to consumers,
    /// while one that ignores the replica ID of ListOffsets responds with its high watermark.
    async fn raise_to_epoch_ends(
        &mut self,
        partitions: &[SourcePartition],
        offsets: &mut [ResourceResult<Offset>],
    ) -> Result<(), SourceError> {
        let wanted = |partition: &SourcePartition| OffsetForLeaderPartition {
            partition: partition.id.index,
            current_leader_epoch: partition.leader_epoch.0,
            leader_epoch: partition.leader_epoch.0,
        };
        let topics = runs(partitions.iter().map(|p| (&*p.topic, wanted(p))));
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: topics
                .into_iter()
                .map(|(name, partitions)| OffsetForLeaderTopic {
                    topic: name.to_owned().into(),
                    partitions,
                })
                .collect(),
        };
        let topics = self.transport.call(&request, ANY_VERSION).await?.topics;
        let found: BTreeMap<(&str, i32), _> = topics
            .iter()
            .flat_map(|topic| {
                let ends = topic.partitions.iter();
                ends.map(|end| ((topic.topic.as_str(), end.partition), end))
            })
            .collect();
        for (partition, offset) in partitions.iter().zip(offsets) {
            let end = found.get(&(&*partition.topic, partition.id.index));
            *offset = offset.clone().and_then(|listed| {
                let end = end.ok_or_else(omitted)?;
                check(end.error_code)?;
                // The epoch of a topic that is itself a mirror has no end, and the topic no producer.
                Ok(match Offset(end.end_offset) {
                    Offset::MAX => listed,
                    end => listed.max(end),
                })
            });
        }
        Ok(())
    }

    async fn settings_of(
        &mut self,
        resource_type: i8,
        names: Vec<String>,
    ) -> Result<Vec<ResourceResult<Vec<SourceSetting>>>, SourceError> {
        let resource = |name: &String| DescribeConfigsResource {
            resource_type,
            resource_name: name.clone().into(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: names.iter().map(resource).collect(),
            ..DescribeConfigsRequest::default()
        };
        let results = self.transport.call(&request, ANY_VERSION).await?.results;
        let mut by_name: BTreeMap<String, _> = results
            .into_iter()
            .map(|result| (result.resource_name.to_string(), result))
            .collect();
        let settings = |name: &String| {
            let result = by_name.remove(name).ok_or_else(omitted)?;
            check(result.error_code)
                .map(|()| result.configs.into_iter().filter_map(setting_of).collect())
        };
        Ok(names.iter().map(settings).collect())
    }
}

fn all_acls() -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: acl_codes::ANY,
        resource_name_filter: None,
        pattern_type_filter: acl_codes::ANY,
        principal_filter: None,
        host_filter: None,
        operation: acl_codes::ANY,
        permission_type: acl_codes::ANY,
    }
}

fn topic_of(topic: MetadataResponseTopic) -> ResourceResult<SourceTopic> {
    check(topic.error_code)?;
    let mut leaders = vec![(-1, LeaderEpoch::NONE); topic.partitions.len()];
    for partition in &topic.partitions {
        let slot = usize::try_from(partition.partition_index)
            .ok()
            .and_then(|index| leaders.get_mut(index));
        *slot.ok_or_else(|| ResourceError::Other("an incomplete list of partitions".into()))? =
            (partition.leader_id, LeaderEpoch(partition.leader_epoch));
    }
    Ok(SourceTopic {
        id: TopicId(topic.topic_id.into_bytes()),
        is_internal: topic.is_internal,
        leaders,
    })
}

/// `None` for a setting without a value.
fn setting_of(config: DescribeConfigsResourceResult) -> Option<SourceSetting> {
    let origin = match config.config_source {
        source::TOPIC => SettingOrigin::Topic,
        source::DEFAULT => SettingOrigin::Default,
        _ => SettingOrigin::Broker,
    };
    Some(SourceSetting {
        name: config.name.to_string(),
        value: config.value?.to_string(),
        origin,
    })
}

fn offsets_of(
    code: i16,
    topics: Vec<OffsetFetchResponseTopic>,
) -> ResourceResult<Vec<SourceOffset>> {
    match check(code) {
        // The group was deleted after it had been listed.
        Ok(()) | Err(ResourceError::Unknown) => {}
        Err(error) => return Err(error),
    }
    let partitions = topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(move |partition| (&topic.name, partition))
    });
    let committed = partitions
        .filter(|(_, partition)| partition.error_code != 0 || partition.committed_offset >= 0);
    let offsets = committed.map(|(topic, partition)| SourceOffset {
        topic: topic.to_string(),
        index: partition.partition_index,
        committed: check(partition.error_code).map(|()| {
            (
                Offset(partition.committed_offset),
                partition.metadata.as_deref().unwrap_or_default().to_owned(),
            )
        }),
    });
    Ok(offsets.collect())
}

impl SourceConnection for SourceBroker {
    fn metadata(&mut self, topics: Option<Vec<String>>) -> SourceFuture<'_, SourceMetadata> {
        Box::pin(async move {
            let names: Option<Vec<&str>> = topics
                .as_ref()
                .map(|names| names.iter().map(String::as_str).collect());
            let response = self
                .transport
                .call(&requests::metadata(names.as_deref(), false), ANY_VERSION)
                .await?;
            self.check("Metadata", response.error_code)?;
            let cluster_id = response
                .cluster_id
                .ok_or_else(|| self.transport.error("the broker has no cluster ID"))?;
            let brokers = response.brokers.iter().filter_map(|broker| {
                Some((
                    broker.node_id,
                    HostPort::new(broker.host.as_str(), u16::try_from(broker.port).ok()?)
                        .to_string(),
                ))
            });
            Ok(SourceMetadata {
                cluster_id: cluster_id.to_string(),
                brokers: brokers.collect(),
                topics: response
                    .topics
                    .into_iter()
                    .filter_map(|topic| Some((topic.name.as_deref()?.to_owned(), topic_of(topic))))
                    .collect(),
            })
        })
    }

    fn settings(
        &mut self,
        topics: Vec<String>,
    ) -> SourceFuture<'_, Vec<ResourceResult<Vec<SourceSetting>>>> {
        Box::pin(self.settings_of(resource::TOPIC, topics))
    }

    fn offsets(
        &mut self,
        partitions: Vec<SourcePartition>,
        bound: LogBound,
    ) -> SourceFuture<'_, Vec<ResourceResult<Offset>>> {
        Box::pin(async move {
            let (replica_id, timestamp) = match bound {
                LogBound::Start => (-1, timestamp::EARLIEST),
                LogBound::HighWatermark => (-1, timestamp::LATEST),
                LogBound::End => (DEBUGGING_REPLICA_ID, timestamp::LATEST),
            };
            let wanted = |p: &SourcePartition| ListOffsetsPartition {
                partition_index: p.id.index,
                current_leader_epoch: p.leader_epoch.0,
                timestamp,
            };
            let topics = runs(
                partitions
                    .iter()
                    .map(|partition| (&*partition.topic, wanted(partition))),
            );
            let request = ListOffsetsRequest {
                replica_id,
                topics: topics
                    .into_iter()
                    .map(|(name, partitions)| ListOffsetsTopic {
                        name: name.to_owned().into(),
                        partitions,
                    })
                    .collect(),
                timeout_ms: 5_000,
                ..ListOffsetsRequest::default()
            };
            let topics = self.transport.call(&request, ANY_VERSION).await?.topics;
            let found: BTreeMap<(&str, i32), _> = topics
                .iter()
                .flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|found| ((topic.name.as_str(), found.partition_index), found))
                })
                .collect();
            let offset = |partition: &SourcePartition| {
                let found = found
                    .get(&(&*partition.topic, partition.id.index))
                    .ok_or_else(omitted)?;
                check(found.error_code)?;
                (found.offset >= 0)
                    .then_some(Offset(found.offset))
                    .ok_or_else(omitted)
            };
            let mut offsets: Vec<_> = partitions.iter().map(offset).collect();
            if bound == LogBound::End {
                self.raise_to_epoch_ends(&partitions, &mut offsets).await?;
            }
            Ok(offsets)
        })
    }

    fn groups(&mut self) -> SourceFuture<'_, Vec<SourceGroup>> {
        Box::pin(async move {
            let response = self
                .transport
                .call(&ListGroupsRequest::default(), ANY_VERSION)
                .await?;
            self.check("ListGroups", response.error_code)?;
            let groups = response.groups.into_iter().map(|group| SourceGroup {
                name: group.group_id.to_string(),
                has_members: !matches!(group.group_state.as_str(), "Empty" | "Dead"),
                is_share_group: group.protocol_type == "share",
            });
            Ok(groups.collect())
        })
    }

    fn lists_all_groups(&mut self) -> SourceFuture<'_, bool> {
        Box::pin(async move {
            if self
                .transport
                .version::<DescribeAclsRequest>(ANY_VERSION)
                .is_err()
            {
                return Ok(false);
            }
            // DescribeAcls needs the same permission in every release. The filter keeps the response small.
            let request = DescribeAclsRequest {
                resource_name_filter: Some("millrace-mirror".into()),
                ..all_acls()
            };
            let response = self.transport.call(&request, ANY_VERSION).await?;
            Ok(response.error_code != ErrorCode::ClusterAuthorizationFailed.code())
        })
    }

    fn group_offsets(
        &mut self,
        groups: Vec<String>,
        require_stable: bool,
    ) -> SourceFuture<'_, Vec<ResourceResult<Vec<SourceOffset>>>> {
        Box::pin(async move {
            let request = OffsetFetchRequest {
                require_stable,
                ..OffsetFetchRequest::default()
            };
            if self
                .transport
                .version::<OffsetFetchRequest>(NAMED_OFFSET_FETCH)?
                < BATCHED_OFFSET_FETCH
            {
                let mut results = Vec::new();
                for group in groups {
                    let request = OffsetFetchRequest {
                        group_id: group.into(),
                        topics: None,
                        ..request.clone()
                    };
                    let response = self.transport.call(&request, NAMED_OFFSET_FETCH).await?;
                    results.push(offsets_of(response.error_code, response.topics));
                }
                return Ok(results);
            }
            let all_topics = |name: &String| OffsetFetchRequestGroup {
                group_id: Str::from(name.clone()),
                topics: None,
                ..OffsetFetchRequestGroup::default()
            };
            let request = OffsetFetchRequest {
                groups: groups.iter().map(all_topics).collect(),
                ..request
            };
            let found = self
                .transport
                .call(&request, NAMED_OFFSET_FETCH)
                .await?
                .groups;
            let mut by_name: BTreeMap<String, _> = found
                .into_iter()
                .map(|group| (group.group_id.to_string(), group))
                .collect();
            let offsets = |name: &String| {
                by_name
                    .remove(name)
                    .ok_or_else(omitted)
                    .and_then(|group| offsets_of(group.error_code, group.topics))
            };
            Ok(groups.iter().map(offsets).collect())
        })
    }

    fn share_groups(
        &mut self,
        groups: Vec<String>,
    ) -> SourceFuture<'_, Vec<ResourceResult<SourceShareGroup>>> {
        Box::pin(async move {
            let positions = shares::positions(&mut self.transport, &groups).await?;
            let settings = self.settings_of(resource::GROUP, groups).await?;
            let groups = positions
                .into_iter()
                .zip(settings)
                .map(|(positions, settings)| {
                    positions.map(|positions| SourceShareGroup {
                        positions,
                        settings,
                    })
                });
            Ok(groups.collect())
        })
    }

    fn acls(&mut self) -> SourceFuture<'_, ResourceResult<Option<Vec<Acl>>>> {
        Box::pin(async move {
            let request = all_acls();
            let response = self.transport.call(&request, ANY_VERSION).await?;
            if response.error_code == ErrorCode::SecurityDisabled.code() {
                return Ok(Ok(None));
            }
            let bindings = response
                .resources
                .iter()
                .flat_map(|resource| resource.acls.iter().map(move |acl| (resource, acl)));
            let acls = bindings.map(|(resource, acl)| {
                let known = || {
                    Some(Acl {
                        resource: codes::resource(resource.resource_type)?,
                        pattern: codes::pattern(resource.pattern_type)?,
                        name: resource.resource_name.to_string(),
                        principal: acl.principal.to_string(),
                        host: acl.host.to_string(),
                        operation: codes::operation(acl.operation)?,
                        allows: codes::permission(acl.permission_type)?,
                    })
                };
                // Leaving it out could drop a Deny.
                known().ok_or_else(|| {
                    ResourceError::Other(format!(
                        "an ACL of an unknown kind for {:?}; pass --no-acls",
                        resource.resource_name
                    ))
                })
            });
            Ok(check(response.error_code)
                .and_then(|()| acls.collect::<ResourceResult<_>>())
                .map(Some))
        })
    }

    fn users(&mut self) -> SourceFuture<'_, ResourceResult<Vec<String>>> {
        Box::pin(async move {
            // Kafka 3.3 and 3.4 have no SCRAM with KRaft.
            if self
                .transport
                .version::<DescribeUserScramCredentialsRequest>(ANY_VERSION)
                .is_err()
            {
                return Ok(Ok(Vec::new()));
            }
            let response = self
                .transport
                .call(
                    &DescribeUserScramCredentialsRequest { users: None },
                    ANY_VERSION,
                )
                .await?;
            Ok(check(response.error_code).map(|()| {
                response
                    .results
                    .iter()
                    .map(|result| result.user.to_string())
                    .collect()
            }))
        })
    }

    fn drops_tombstones_early(&self) -> bool {
        let version = self.transport.version::<FetchRequest>(ANY_VERSION);
        !version.is_ok_and(|version| version >= DELETE_HORIZON_FETCH)
    }

    fn close_fetch_session(&mut self) -> SourceFuture<'_, ()> {
        Box::pin(async move {
            if let Some(request) = self.session.close() {
                self.transport.call(&request, session::VERSION_MAX).await?;
            }
            Ok(())
        })
    }

    fn send_fetch(&mut self, fetch: SourceFetch) -> SourceFuture<'_, usize> {
        Box::pin(async move {
            if rt::now() < self.throttled_until {
                rt::sleep_until(self.throttled_until).await;
            }
            let announced = self
                .transport
                .send(&self.session.request(fetch), session::VERSION_MAX)
                .await?;
            self.fetch_in_flight = Some(announced);
            Ok(announced.size)
        })
    }

    fn receive_fetch(
        &mut self,
    ) -> SourceFuture<'_, Vec<(PartitionId, ResourceResult<SourceRecords>)>> {
        Box::pin(async move {
            let announced = self.fetch_in_flight.take().expect("a fetch was sent");
            let response = self.transport.receive::<FetchRequest>(announced).await?;
            self.throttled_until = rt::now()
                + Duration::from_millis(response.throttle_time_ms.max(0) as u64).min(THROTTLE_MAX);
            self.session
                .on_response(response)
                .map_err(|error| self.transport.error(format!("Fetch failed: {error}")))
        })
    }
}
