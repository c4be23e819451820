//! Routes requests to the brokers of a source. Every connection is first checked to lead to the mirror's cluster.

use super::{Findings, Mirroring};
use crate::mirror::source::{
    LogBound, MirrorSource, ResourceError, SourceConnection, SourceError, SourceFuture,
    SourceMetadata, SourcePartition, SourceTopic,
};
use millrace_meta::Image;
use millrace_meta::mirrors::{Mirror, MirrorSpec};
use millrace_rt as rt;
use millrace_types::{Offset, PartitionId, TopicId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// How many brokers one request tries, unless there are more bootstrap brokers. Each may take a connect timeout.
const ATTEMPTS_MIN: usize = 3;

pub(super) type Connection = Box<dyn SourceConnection>;

pub(super) struct SourceClient {
    source: Option<Arc<dyn MirrorSource>>,
    pub spec: MirrorSpec,
    /// Before the mirror exists, the first response decides.
    cluster_id: RefCell<Option<String>>,
    brokers: RefCell<BTreeMap<i32, String>>,
    /// By address.
    idle: RefCell<BTreeMap<String, Connection>>,
    /// Selects the broker for requests that any broker can serve.
    cursor: Cell<usize>,
}

/// The partitions that a broker leads, each with its ID here.
pub(super) type LedPartitions = Vec<(PartitionId, SourcePartition)>;

impl SourceClient {
    pub fn new(
        mirroring: &Mirroring,
        spec: &MirrorSpec,
        cluster_id: Option<String>,
    ) -> SourceClient {
        SourceClient {
            source: mirroring.state().source.clone(),
            spec: spec.clone(),
            cluster_id: RefCell::new(cluster_id),
            brokers: RefCell::default(),
            idle: RefCell::default(),
            cursor: Cell::new(0),
        }
    }

    pub fn of(mirroring: &Mirroring, mirror: &Mirror) -> SourceClient {
        SourceClient::new(mirroring, &mirror.spec, Some(mirror.cluster_id.clone()))
    }

    pub fn is_for(&self, mirror: &Mirror) -> bool {
        self.spec == mirror.spec && self.cluster_id.borrow().as_ref() == Some(&mirror.cluster_id)
    }

    pub async fn connect(&self, address: &str) -> Result<Connection, SourceError> {
        let source = self
            .source
            .as_ref()
            .ok_or_else(|| SourceError("this broker was built without a Kafka client".into()))?;
        let mut connection = source
            .connect(address.to_owned(), self.spec.source_config.clone())
            .await?;
        let found = connection.metadata(Some(Vec::new())).await?.cluster_id;
        let expected = self
            .cluster_id
            .borrow_mut()
            .get_or_insert_with(|| found.clone())
            .clone();
        if found != expected {
            return Err(SourceError(format!(
                "{address} belongs to the cluster {found}, but the source is the cluster {expected}"
            )));
        }
        Ok(connection)
    }

    pub async fn call<T>(
        &self,
        address: &str,
        request: impl for<'a> Fn(&'a mut dyn SourceConnection) -> SourceFuture<'a, T>,
    ) -> Result<T, SourceError> {
        let mut idle = self.idle.borrow_mut().remove(address);
        loop {
            let (mut connection, is_new) = match idle.take() {
                Some(connection) => (connection, false),
                None => (self.connect(address).await?, true),
            };
            match request(&mut *connection).await {
                Ok(response) => {
                    self.idle
                        .borrow_mut()
                        .insert(address.to_owned(), connection);
                    return Ok(response);
                }
                Err(error) if is_new => return Err(error),
                // Brokers close idle connections.
                Err(error) => tracing::debug!(%error, "reconnecting to the source"),
            }
        }
    }

    /// Sends a request that any broker can serve. Returns the first error if none does.
    pub async fn call_any<T>(
        &self,
        request: impl for<'a> Fn(&'a mut dyn SourceConnection) -> SourceFuture<'a, T>,
    ) -> Result<T, SourceError> {
        let addresses: Vec<String> = self
            .spec
            .source
            .iter()
            .chain(self.brokers.borrow().values())
            .cloned()
            .collect();
        let mut first_error = None;
        for _ in 0..self
            .spec
            .source
            .len()
            .max(ATTEMPTS_MIN)
            .min(addresses.len())
        {
            match self
                .call(&addresses[self.cursor.get() % addresses.len()], &request)
                .await
            {
                Ok(response) => return Ok(response),
                Err(error) => first_error.get_or_insert(error),
            };
            self.rotate();
        }
        Err(first_error.unwrap_or_else(|| SourceError("the mirror has no source address".into())))
    }

    /// Chooses another broker for [`SourceClient::call_any`], as this one may have stale metadata.
    pub fn rotate(&self) {
        self.cursor.update(|cursor| cursor.wrapping_add(1));
    }

    pub fn is_connected(&self) -> bool {
        !self.idle.borrow().is_empty()
    }

    pub fn disconnect(&self) {
        self.idle.borrow_mut().clear();
    }

    pub async fn metadata(
        &self,
        topics: Option<Vec<String>>,
    ) -> Result<SourceMetadata, SourceError> {
        let metadata = self
            .call_any(|connection| connection.metadata(topics.clone()))
            .await?;
        let is_known = |address: &String| {
            self.spec
                .source
                .iter()
                .chain(metadata.brokers.values())
                .any(|known| known == address)
        };
        self.idle
            .borrow_mut()
            .retain(|address, _| is_known(address));
        self.brokers.replace(metadata.brokers.clone());
        Ok(metadata)
    }

    /// The partitions of these mirror topics, by the address of their leader at the source.
    pub async fn leaders(
        &self,
        image: &Image,
        topics: &[TopicId],
        findings: &mut Findings,
    ) -> Result<BTreeMap<String, LedPartitions>, SourceError> {
        let topics = topics
            .iter()
            .filter_map(|id| image.topic_by_id(*id).zip(image.mirrors.topic(*id)));
        let metadata = self
            .metadata(Some(
                topics
                    .clone()
                    .map(|(topic, _)| topic.name.clone())
                    .collect(),
            ))
            .await?;
        let mut leaders: BTreeMap<String, LedPartitions> = BTreeMap::new();
        for (topic, entry) in topics {
            let name: Rc<str> = topic.name.as_str().into();
            match find_topic(&metadata, &name, entry.source_id) {
                Ok(theirs) if theirs.leaders.len() > topic.partitions.len() => {
                    findings.add(&name, "the source has added partitions")
                }
                Ok(_) => {}
                Err(why) => {
                    findings.add(&name, why);
                    continue;
                }
            }
            for id in topic.partition_ids() {
                match find_leader(
                    &metadata,
                    &name,
                    PartitionId::new(entry.source_id, id.index),
                ) {
                    Ok((address, partition)) => leaders
                        .entry(address.to_owned())
                        .or_default()
                        .push((id, partition)),
                    Err(why) => findings.add(image.partition_name(id), why),
                }
            }
        }
        Ok(leaders)
    }

    /// Omits the partitions that have a finding.
    pub async fn offsets(
        &self,
        leaders: &BTreeMap<String, LedPartitions>,
        bound: LogBound,
        findings: &mut Findings,
    ) -> BTreeMap<PartitionId, Offset> {
        let calls = leaders.iter().map(|(address, led)| {
            self.call(address, move |connection| {
                connection.offsets(
                    led.iter().map(|(_, partition)| partition.clone()).collect(),
                    bound,
                )
            })
        });
        let mut offsets = BTreeMap::new();
        for (led, response) in leaders.values().zip(rt::join_all(calls).await) {
            for (at, (id, partition)) in led.iter().enumerate() {
                let name = || format!("{}-{}", partition.topic, id.index);
                match response.as_ref().map(|results| &results[at]) {
                    Ok(Ok(offset)) => drop(offsets.insert(*id, *offset)),
                    Ok(Err(error)) => findings.add(name(), error),
                    Err(error) => findings.add(name(), error),
                }
            }
        }
        offsets
    }

    /// The source's high watermarks of these mirror topics.
    pub async fn end_offsets(
        &self,
        image: &Image,
        topics: &[TopicId],
        findings: &mut Findings,
    ) -> Result<BTreeMap<PartitionId, Offset>, SourceError> {
        let leaders = self.leaders(image, topics, findings).await?;
        Ok(self
            .offsets(&leaders, LogBound::HighWatermark, findings)
            .await)
    }

    /// The source's log end offsets of these mirror topics.
    pub async fn log_end_offsets(
        &self,
        image: &Image,
        topics: &[TopicId],
        findings: &mut Findings,
    ) -> Result<BTreeMap<PartitionId, Offset>, SourceError> {
        let leaders = self.leaders(image, topics, findings).await?;
        Ok(self.offsets(&leaders, LogBound::End, findings).await)
    }
}

fn find_topic<'a>(
    metadata: &'a SourceMetadata,
    name: &str,
    id: TopicId,
) -> Result<&'a SourceTopic, String> {
    match metadata
        .topics
        .get(name)
        .unwrap_or(&Err(ResourceError::Unknown))
    {
        Ok(topic) if topic.id == id => Ok(topic),
        Ok(_) => Err("the source has recreated the topic".to_owned()),
        Err(ResourceError::Denied) => Err("the source denies Describe on the topic".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// The address of the leader of the source's partition `id`.
pub(super) fn find_leader<'a>(
    metadata: &'a SourceMetadata,
    topic: &Rc<str>,
    id: PartitionId,
) -> Result<(&'a str, SourcePartition), String> {
    let leader = find_topic(metadata, topic, id.topic)?
        .leaders
        .get(id.index as usize);
    let found = leader.and_then(|(node, epoch)| Some((metadata.brokers.get(node)?, *epoch)));
    let (address, leader_epoch) = found.ok_or("the partition has no leader at the source")?;
    Ok((
        address,
        SourcePartition {
            id,
            topic: topic.clone(),
            leader_epoch,
        },
    ))
}
