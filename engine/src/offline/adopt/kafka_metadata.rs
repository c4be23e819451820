//! Reads topics, their partitions, their settings and the ACLs from Kafka's `__cluster_metadata-0`: its latest snapshot, then the log after it.

use super::coordinator_state::each_batch_of_file;
use super::findings::Skipped;
use super::scan::ScanError;
use millrace_coord::codec::{RecordError, RecordReader};
use millrace_meta::access::{Acl, codes};
use millrace_meta::config::topic_config_defs;
use millrace_meta::{ConfigEdit, Overrides};
use millrace_records::key_values;
use millrace_rt as rt;
use millrace_types::{LeaderEpoch, Offset, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The version of the frame around every metadata record.
const FRAME_VERSION: u32 = 1;

// Record types, from the `apiKey` of Kafka's schemas.
const TOPIC_RECORD: u32 = 2;
const PARTITION_RECORD: u32 = 3;
const CONFIG_RECORD: u32 = 4;
const PARTITION_CHANGE_RECORD: u32 = 5;
const REMOVE_TOPIC_RECORD: u32 = 9;
const ACL_RECORD: u32 = 18;
const REMOVE_ACL_RECORD: u32 = 19;

const PARTITION_VERSION_MAX: u32 = 2;

// Tagged fields of a PartitionChangeRecord.
const ISR_TAG: u32 = 0;
const LEADER_TAG: u32 = 1;
const REPLICAS_TAG: u32 = 2;
const LEADER_UNCHANGED: i32 = -2;

// Resource types of a ConfigRecord.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

#[derive(Debug)]
pub struct KafkaTopic {
    pub id: TopicId,
    pub partitions: BTreeMap<i32, KafkaPartition>,
}

#[derive(Debug)]
pub struct KafkaPartition {
    pub replicas: Vec<i32>,
    /// With eligible leader replicas, this is empty once the last leader has stopped.
    isr: Vec<i32>,
    /// `None` if the partition has been offline since the snapshot.
    pub last_leader: Option<i32>,
    pub leader_epoch: LeaderEpoch,
}

impl KafkaPartition {
    /// Reads a PartitionRecord, from after its topic ID.
    fn read(r: &mut RecordReader<'_>) -> Result<KafkaPartition, RecordError> {
        let (replicas, isr) = (r.i32s()?, r.i32s()?);
        let (_removing, _adding) = (r.i32s()?, r.i32s()?);
        let (leader, leader_epoch) = (r.i32()?, LeaderEpoch(r.i32()?));
        Ok(KafkaPartition {
            replicas,
            isr,
            last_leader: (leader >= 0).then_some(leader),
            leader_epoch,
        })
    }

    /// Applies a tagged field of a PartitionChangeRecord.
    fn change(&mut self, tag: u32, value: &[u8]) -> Result<(), RecordError> {
        let mut r = RecordReader::compact(value);
        let brokers = match tag {
            ISR_TAG => &mut self.isr,
            REPLICAS_TAG => &mut self.replicas,
            LEADER_TAG => {
                let leader = r.i32()?;
                self.leader_epoch.0 = self
                    .leader_epoch
                    .0
                    .saturating_add(i32::from(leader != LEADER_UNCHANGED));
                self.last_leader = (leader >= 0).then_some(leader).or(self.last_leader);
                return Ok(());
            }
            _ => return Ok(()),
        };
        if let Some(changed) = r.nullable_i32s()? {
            *brokers = changed;
        }
        Ok(())
    }

    /// The brokers that may have led the partition last.
    pub fn possible_leaders(&self) -> BTreeSet<i32> {
        let is_known = self.last_leader.is_some() || !self.isr.is_empty();
        let others = if is_known { &self.isr } else { &self.replicas };
        others.iter().copied().chain(self.last_leader).collect()
    }
}

/// Reads an AccessControlEntryRecord, from after its ID. `None` if it has an unknown code.
fn read_acl(r: &mut RecordReader<'_>) -> Result<Option<Acl>, RecordError> {
    let (resource, name, pattern) = (r.i8()?, r.string()?, r.i8()?);
    let (principal, host) = (r.string()?, r.string()?);
    let (operation, permission) = (r.i8()?, r.i8()?);
    let known = || {
        Some(Acl {
            resource: codes::resource(resource)?,
            pattern: codes::pattern(pattern)?,
            name,
            principal,
            host,
            operation: codes::operation(operation)?,
            allows: codes::permission(permission)?,
        })
    };
    Ok(known())
}

/// Topics and their settings as Kafka's controller knew them.
#[derive(Debug, Default)]
pub struct KafkaMetadata {
    /// The last epoch and the end offset, which order copies of the log as Raft does.
    pub end: Option<(LeaderEpoch, Offset)>,
    pub topics: BTreeMap<String, KafkaTopic>,
    /// The topics that were deleted since the snapshot.
    pub deleted: BTreeSet<TopicId>,
    /// By Kafka's ID. `None` is an ACL of an unknown kind.
    pub acls: BTreeMap<[u8; 16], Option<Acl>>,
    pub group_settings: BTreeMap<String, Overrides>,
    names: BTreeMap<TopicId, String>,
    topic_settings: BTreeMap<String, Overrides>,
    /// Dynamic settings for all brokers.
    cluster_settings: Overrides,
    /// Dynamic settings of single brokers.
    broker_settings: BTreeMap<String, Overrides>,
}

impl KafkaMetadata {
    pub async fn read(dir: &Path) -> Result<KafkaMetadata, ScanError> {
        let entries = rt::fs::list_dir(dir).await;
        let entries = entries.map_err(|error| ScanError::Log(error.to_string()))?;
        let files = |extension: &str| -> BTreeMap<Offset, &rt::fs::DirEntry> {
            // Segments are named OFFSET.log, and snapshots END_OFFSET-EPOCH.checkpoint.
            let files = entries.iter().filter_map(|entry| {
                let stem = entry.name.strip_suffix(extension)?;
                Some((stem.split('-').next()?.parse().ok()?, entry))
            });
            files.collect()
        };
        let mut metadata = KafkaMetadata::default();
        let mut next = Offset::ZERO;
        if let Some((end, snapshot)) = files(".checkpoint").pop_last() {
            // The batches of a snapshot are numbered from 0.
            metadata.replay(dir, snapshot, &mut next).await?;
            next = end;
            metadata.end = metadata.end.map(|(epoch, _)| (epoch, end));
        }
        for segment in files(".log").into_values() {
            metadata.replay(dir, segment, &mut next).await?;
        }
        match metadata.end {
            Some(_) => Ok(metadata),
            None => Err(ScanError::Log("the log is empty".to_string())),
        }
    }

    pub fn is_tiered(&self, topic: &str) -> bool {
        let value = self
            .topic_settings
            .get(topic)
            .and_then(|settings| settings.get("remote.storage.enable"));
        value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Whether a broker has a dynamic retention of its own, which takes precedence over its `server.properties`.
    pub fn has_retention_per_broker(&self) -> bool {
        let mut names = self.broker_settings.values().flat_map(Overrides::keys);
        names.any(|name| name.contains("retention") || name == "log.cleanup.policy")
    }

    pub fn has_topic(&self, id: TopicId) -> bool {
        self.names.contains_key(&id)
    }

    /// Applies the records of a file from offset `next` on, and advances it.
    async fn replay(
        &mut self,
        dir: &Path,
        file: &rt::fs::DirEntry,
        next: &mut Offset,
    ) -> Result<(), ScanError> {
        each_batch_of_file(&dir.join(&file.name), file.len, |header, batch| {
            if header.base_offset > *next {
                return Err(format!("the records from offset {next} on are missing"));
            }
            if header.next_offset() > *next && !header.is_control() {
                let records = key_values::records(batch).map_err(|error| error.to_string())?;
                let records = (header.base_offset.0..).zip(&records);
                for (offset, (_, value)) in records.filter(|(offset, _)| *offset >= next.0) {
                    let applied = self.apply(value.as_deref().unwrap_or_default());
                    applied.map_err(|error| format!("offset {offset}: {error}"))?;
                }
            }
            *next = header.next_offset().max(*next);
            self.end = self.end.max(Some((header.leader_epoch, *next)));
            Ok(())
        })
        .await
    }

    fn apply(&mut self, record: &[u8]) -> Result<(), RecordError> {
        let mut r = RecordReader::compact(record);
        let (frame, kind, version) = (r.uvarint()?, r.uvarint()?, r.uvarint()?);
        let unknown =
            |version: u32| RecordError::Version(i16::try_from(version).unwrap_or(i16::MAX));
        if frame != FRAME_VERSION {
            return Err(unknown(frame));
        }
        match kind {
            TOPIC_RECORD | CONFIG_RECORD | REMOVE_TOPIC_RECORD | ACL_RECORD | REMOVE_ACL_RECORD
                if version != 0 =>
            {
                return Err(unknown(version));
            }
            PARTITION_RECORD | PARTITION_CHANGE_RECORD if version > PARTITION_VERSION_MAX => {
                return Err(unknown(version));
            }
            TOPIC_RECORD => {
                let (name, id) = (r.string()?, TopicId(r.array()?));
                self.names.insert(id, name.clone());
                self.topics.insert(
                    name,
                    KafkaTopic {
                        id,
                        partitions: BTreeMap::new(),
                    },
                );
            }
            PARTITION_RECORD | PARTITION_CHANGE_RECORD => {
                let (index, id) = (r.i32()?, TopicId(r.array()?));
                let Some(topic) = self
                    .names
                    .get(&id)
                    .and_then(|name| self.topics.get_mut(name))
                else {
                    return Ok(());
                };
                if kind == PARTITION_RECORD {
                    topic
                        .partitions
                        .insert(index, KafkaPartition::read(&mut r)?);
                } else if let Some(partition) = topic.partitions.get_mut(&index) {
                    r.tagged_fields(|tag, value| partition.change(tag, value))?;
                }
            }
            REMOVE_TOPIC_RECORD => {
                let id = TopicId(r.array()?);
                self.deleted.insert(id);
                if let Some(name) = self.names.remove(&id) {
                    self.topics.remove(&name);
                    self.topic_settings.remove(&name);
                }
            }
            CONFIG_RECORD => {
                let settings = match (r.i8()?, r.string()?) {
                    (TOPIC, topic) => self.topic_settings.entry(topic).or_default(),
                    (BROKER, broker) if broker.is_empty() => &mut self.cluster_settings,
                    (GROUP, group) => self.group_settings.entry(group).or_default(),
                    (BROKER, broker) => self.broker_settings.entry(broker).or_default(),
                    _ => return Ok(()),
                };
                match (r.string()?, r.nullable_string()?) {
                    (name, Some(value)) => settings.insert(name, value),
                    (name, None) => settings.remove(&name),
                };
            }
            ACL_RECORD => {
                self.acls.insert(r.array()?, read_acl(&mut r)?);
            }
            REMOVE_ACL_RECORD => {
                self.acls.remove(&r.array::<16>()?);
            }
            _ => {}
        }
        Ok(())
    }

    /// The settings that a topic gets here, or `None` if the metadata does not have the topic. Adds the settings that it
    /// cannot get to `skipped`.
    pub fn settings(&self, id: TopicId, skipped: &mut Vec<Skipped>) -> Option<Overrides> {
        let topic = self.names.get(&id)?;
        // Cluster-wide defaults become the topic's own, so that topics already in the data directory are not affected.
        let inherited = topic_config_defs().iter().filter_map(|row| {
            let value = self.cluster_settings.get(row.synonyms.first()?.name)?;
            Some((row.def.name.to_string(), value.clone()))
        });
        let mut wanted: Overrides = inherited.collect();
        wanted.extend(self.topic_settings.get(topic).cloned().unwrap_or_default());
        let mut settings = Overrides::new();
        for (name, value) in wanted {
            let what = format!("{name}={value} of topic {topic}");
            let edited = match name.as_str() {
                // Kafka's controller stores this default by itself.
                "min.insync.replicas" if value == "1" => continue,
                "min.insync.replicas" => Err("an adopted topic has one replica".to_string()),
                "remote.storage.enable" if value.eq_ignore_ascii_case("true") => {
                    Err("records that are only in remote storage are not adopted".to_string())
                }
                _ => {
                    let edit = ConfigEdit::set([(name.clone(), Some(value.clone()))]);
                    edit.apply_to_topic(&settings)
                        .map_err(|error| error.to_string())
                }
            };
            match edited {
                Ok(edited) => settings = edited,
                Err(why) => skipped.push(Skipped { what, why }),
            }
        }
        Some(settings)
    }
}
