//! The catalog's section with topics, settings, ACLs and quotas. It has no credentials. Field names are part of the stored format.

use super::Tiering;
use bytes::Bytes;
use millrace_base::id_text;
use millrace_meta::access::quotas::Limits;
use millrace_meta::access::{Acl, QuotaEntity};
use millrace_meta::config::{ConfigType, broker_config_def};
use millrace_meta::internal_topics::InternalTopic;
use millrace_meta::schema_ids::ReservedSchemaIds;
use millrace_meta::{Command, ConfigEdit, FeatureLevel, Image, Overrides, Topic, TopicConfig};
use millrace_rt as rt;
use millrace_tier::{TierError, codec};
use millrace_types::TopicId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const SECTION: &str = "metadata";
/// The next producer ID is rounded up to this, so that an allocation does not change the section.
const PRODUCER_ID_STEP: i64 = 1 << 32;
const ACLS_PER_COMMAND: usize = 1000;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedTopic {
    #[serde(with = "id_text")]
    pub id: TopicId,
    pub name: String,
    pub partitions: i32,
    pub replication_factor: i16,
    pub overrides: Overrides,
    /// The tier ID.
    pub tier: Option<String>,
    /// The effective retention of a tiered topic, which may come from the static settings of the lost nodes.
    pub retention: Overrides,
}

impl SavedTopic {
    pub fn is_name_taken(&self, image: &Image) -> bool {
        image.topic(&self.name).is_some_and(|own| own.id != self.id)
            || image.colliding_topic(&self.name).is_some()
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedMetadata {
    pub cluster_id: String,
    pub next_producer_id: i64,
    pub schema_ids: ReservedSchemaIds,
    pub topics: Vec<SavedTopic>,
    pub deleted_tiers: Vec<String>,
    pub acls: Vec<Acl>,
    pub users: usize,
    /// `allow.everyone.if.no.acl.found`, from feature level 7 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_open_without_acls: bool,
    cluster_config: Overrides,
    group_configs: BTreeMap<String, Overrides>,
    quotas: Vec<(QuotaEntity, Limits)>,
}

/// The settings that decide which records are deleted.
pub(super) fn retention_of(config: &TopicConfig) -> Overrides {
    let limit = |value: Option<u64>| value.map_or("-1".to_owned(), |value| value.to_string());
    let policy = if config.cleanup_policy.delete {
        "delete"
    } else {
        ""
    };
    [
        ("cleanup.policy", policy.to_owned()),
        ("retention.bytes", limit(config.retention_bytes)),
        ("retention.ms", limit(config.retention_ms)),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into()
}

impl SavedMetadata {
    /// Runs on another thread, as there may be 100,000 topics.
    pub async fn encode(image: Arc<Image>) -> Bytes {
        rt::blocking(move || codec::encode(&SavedMetadata::of(&image))).await
    }

    pub fn of(image: &Image) -> SavedMetadata {
        let saved = |topic: &Arc<Topic>| {
            let tier = image
                .tiers
                .topics
                .get(&topic.id)
                .map(|tier| tier.id.clone());
            SavedTopic {
                id: topic.id,
                name: topic.name.clone(),
                partitions: topic.partitions.len() as i32,
                replication_factor: topic.partitions[0].target().len() as i16,
                overrides: topic.overrides.clone(),
                retention: if tier.is_some() {
                    retention_of(&topic.config)
                } else {
                    Overrides::new()
                },
                tier,
            }
        };
        let mut cluster_config = Overrides::clone(&image.cluster_config);
        // An unknown setting may be a secret too.
        cluster_config.retain(|name, _| {
            broker_config_def(name).is_some_and(|row| row.def.kind != ConfigType::Password)
        });
        SavedMetadata {
            cluster_id: image.cluster_id.clone(),
            next_producer_id: image.next_producer_id | (PRODUCER_ID_STEP - 1),
            schema_ids: ReservedSchemaIds::clone(&image.schema_ids),
            topics: image
                .topics()
                .filter(|topic| InternalTopic::named(&topic.name).is_none())
                .map(saved)
                .collect(),
            deleted_tiers: image.tiers.deleted.keys().cloned().collect(),
            acls: image.acls.iter().cloned().collect(),
            users: image.users.len(),
            is_open_without_acls: image.feature_level >= FeatureLevel::V7
                && image.broker_config.allow_everyone_if_no_acl_found,
            cluster_config,
            group_configs: BTreeMap::clone(&image.group_configs),
            quotas: image
                .quotas
                .iter()
                .map(|(entity, limits)| (entity.clone(), limits.clone()))
                .collect(),
        }
    }

    /// Leaves the cluster-wide retention as it is.
    pub fn omit_default_retention(&mut self) {
        self.cluster_config
            .retain(|name, _| !name.starts_with("log.retention.") && name != "log.cleanup.policy");
    }

    /// The commands that restore everything but topics.
    pub fn commands(&self) -> Vec<Command> {
        let edit = |settings: &Overrides| {
            ConfigEdit::set(
                settings
                    .iter()
                    .map(|(name, value)| (name.clone(), Some(value.clone()))),
            )
        };
        let mut commands = vec![Command::SetBrokerConfig {
            node: None,
            edit: edit(&self.cluster_config),
        }];
        commands.extend(self.group_configs.iter().map(|(group, settings)| {
            Command::SetGroupConfig {
                group: group.clone(),
                edit: edit(settings),
            }
        }));
        commands.extend(
            self.quotas
                .iter()
                .cloned()
                .map(|(entity, set)| Command::ChangeQuotas {
                    entity,
                    set,
                    remove: Vec::new(),
                }),
        );
        commands.extend(
            self.acls
                .chunks(ACLS_PER_COMMAND)
                .map(|acls| Command::ChangeAcls {
                    add: acls.to_vec(),
                    remove: Vec::new(),
                }),
        );
        commands
    }
}

pub(super) async fn ensure_internal_topic(tiering: &Tiering, name: &str) -> Result<(), TierError> {
    tiering
        .shard
        .metadata()
        .ensure_internal_topic(name)
        .await
        .map_err(TierError::cluster)
}
