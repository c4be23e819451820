//! The replicated state of mirroring, from feature level 6 on. `engine/docs/mirroring.md` has the rules.
//!
//! No position is stored here: a mirror partition continues at its log end offset. Field names are part of the stored format.

mod change;
pub mod settings;

pub(crate) use change::apply;
pub use change::{MirrorChange, Promotion, TopicStop};

use crate::access::Acl;
use crate::cow::{CowMap, Keyed};
use crate::{ApplyError, Image, Overrides, limits};
use millrace_base::id_text;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// What an operator has asked to mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorSpec {
    pub name: String,
    /// `host:port` of the source's bootstrap brokers.
    pub source: Vec<String>,
    /// The path of a client properties file on every node, so that no secret enters the metadata.
    pub source_config: Option<String>,
    /// Regular expressions for entire topic names.
    pub topics: String,
    pub exclude: Option<String>,
    pub copies_acls: bool,
    /// Of new topics; `None` for this cluster's default.
    pub replication_factor: Option<i16>,
    /// The initial [local](settings::is_local) settings of new topics.
    pub topic_config: Overrides,
}

/// A link to a source cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mirror {
    pub spec: MirrorSpec,
    pub cluster_id: String,
    /// All topics were promoted at once, so new topics and ACLs no longer follow.
    pub has_ended: bool,
    /// The [fingerprints](acl_fingerprint) of the ACLs that this mirror has added or taken over.
    acls: BTreeSet<u64>,
    /// The source's IDs of the latest topics that were deleted here after their promotion. They are not copied again until the
    /// mirror is replaced.
    pub retired: Vec<TopicId>,
}

impl Mirror {
    pub fn has_added(&self, acl: &Acl) -> bool {
        self.acls.contains(&acl_fingerprint(acl))
    }
}

/// FNV-1a of the ACL's stored form.
fn acl_fingerprint(acl: &Acl) -> u64 {
    let bytes = serde_json::to_vec(acl).expect("an ACL has no map");
    bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum MirrorState {
    /// The first copy has yet to catch up. Consumers wait.
    Copying,
    Mirroring,
    /// The topic keeps its records, but cannot continue.
    Stopped(StopReason),
    /// An ordinary topic. Batches of leader epochs below `epochs`, by partition, are the source's.
    Promoted {
        epochs: Vec<LeaderEpoch>,
        at_ms: i64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum StopReason {
    Diverged {
        partition: i32,
        offset: Offset,
    },
    Deleted {
        partition: i32,
        from: Offset,
        to: Offset,
    },
    Compacted {
        partition: i32,
        offset: Offset,
    },
    TopicLost,
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            StopReason::Diverged { partition, offset } => write!(
                f,
                "the source has lost or replaced records of partition {partition} below offset {offset}"
            ),
            StopReason::Deleted {
                partition,
                from,
                to,
            } => write!(
                f,
                "the source has deleted offsets {from} to {} of partition {partition} before they were copied",
                to - 1
            ),
            StopReason::Compacted { partition, offset } => write!(
                f,
                "the source's compaction may have removed tombstones of partition {partition} from offset {offset} on before they were \
                 copied (raise delete.retention.ms at the source; with Kafka before 3.1, also set min.cleanable.dirty.ratio=1 there until \
                 the next copy is complete)"
            ),
            StopReason::TopicLost => f.write_str("the source has deleted or recreated the topic"),
        }
    }
}

/// A topic that a mirror has created. The entry outlives the promotion and the mirror, because clients and batches of the source do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorTopic {
    #[serde(with = "id_text")]
    pub id: TopicId,
    /// The name of the mirror; empty once that is deleted.
    pub mirror: String,
    #[serde(with = "id_text")]
    pub source_id: TopicId,
    pub state: MirrorState,
    /// A wall-clock time at which the source had no record that the topic lacks now, or at which the first copy began.
    pub complete_ms: i64,
}

impl MirrorTopic {
    /// Whether the leaders fetch from the source.
    pub fn is_following(&self) -> bool {
        matches!(self.state, MirrorState::Copying | MirrorState::Mirroring)
    }

    pub fn is_promoted(&self) -> bool {
        matches!(self.state, MirrorState::Promoted { .. })
    }
}

impl Keyed<TopicId> for Arc<MirrorTopic> {
    fn key(&self) -> &TopicId {
        &self.id
    }
}

/// What mirroring means for the requests to one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PartitionOrigin {
    #[default]
    Local,
    /// Read-only, and consumers wait.
    Copying,
    /// Read-only.
    Mirrored,
    /// Writable from this leader epoch on.
    Promoted(LeaderEpoch),
}

impl PartitionOrigin {
    pub fn is_read_only(self) -> bool {
        matches!(self, PartitionOrigin::Copying | PartitionOrigin::Mirrored)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Mirrors {
    mirrors: BTreeMap<String, Arc<Mirror>>,
    topics: CowMap<TopicId, Arc<MirrorTopic>>,
}

impl Mirrors {
    pub fn get(&self, name: &str) -> Option<&Arc<Mirror>> {
        self.mirrors.get(name)
    }

    /// Sorted by name.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Mirror>> {
        self.mirrors.values()
    }

    pub fn topic(&self, id: TopicId) -> Option<&Arc<MirrorTopic>> {
        self.topics.get(&id)
    }

    pub fn topics(&self) -> impl Iterator<Item = &Arc<MirrorTopic>> {
        self.topics.iter()
    }

    pub fn topics_of<'a>(&'a self, mirror: &'a str) -> impl Iterator<Item = &'a Arc<MirrorTopic>> {
        self.topics().filter(move |topic| topic.mirror == mirror)
    }

    /// The topic's entry, unless clients may write to the topic.
    pub fn read_only(&self, id: TopicId) -> Option<&Arc<MirrorTopic>> {
        self.topic(id).filter(|topic| !topic.is_promoted())
    }

    pub fn origin(&self, id: PartitionId) -> PartitionOrigin {
        match self.topic(id.topic).map(|topic| &topic.state) {
            None => PartitionOrigin::Local,
            Some(MirrorState::Copying) => PartitionOrigin::Copying,
            Some(MirrorState::Mirroring | MirrorState::Stopped(_)) => PartitionOrigin::Mirrored,
            // A partition may have been added since.
            Some(MirrorState::Promoted { epochs, .. }) => epochs
                .get(id.index as usize)
                .map_or(PartitionOrigin::Local, |epoch| {
                    PartitionOrigin::Promoted(*epoch)
                }),
        }
    }
}

/// Rejects a change that only the source may make to a mirror topic.
pub(crate) fn check_local(image: &Image, topic: TopicId, what: &str) -> Result<(), String> {
    match image.mirrors.read_only(topic) {
        None => Ok(()),
        Some(topic) => Err(format!(
            "The topic belongs to the mirror {}, so {what} follows the source. Change it there, or run `millrace mirror promote` first.",
            topic.mirror
        )),
    }
}

pub(crate) fn on_topic_deleted(image: &mut Image, id: TopicId) {
    let Some(topic) = image.mirrors.topic(id).cloned() else {
        return;
    };
    let all = Arc::make_mut(&mut image.mirrors);
    all.topics.remove(&id);
    if let Some(mirror) = all
        .mirrors
        .get_mut(&topic.mirror)
        .filter(|_| topic.is_promoted())
    {
        let retired = &mut Arc::make_mut(mirror).retired;
        retired.push(topic.source_id);
        retired.drain(..retired.len().saturating_sub(limits::RETIRED_TOPICS_MAX));
    }
}

/// Enforces the metadata's size limits, and that names are safe in any output.
fn check_spec(spec: &MirrorSpec, cluster_id: &str) -> Result<(), ApplyError> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if !(1..=limits::MIRROR_NAME_LEN_MAX).contains(&spec.name.len())
        || !spec.name.chars().all(is_legal)
    {
        return Err(ApplyError::Operation(format!(
            "The name of a mirror must have 1 to {} ASCII letters, digits, dots, underscores or dashes.",
            limits::MIRROR_NAME_LEN_MAX
        )));
    }
    let bytes = serde_json::to_vec(&(spec, cluster_id)).expect("all map keys are strings");
    if bytes.len() > limits::MIRROR_SPEC_BYTES_MAX {
        return Err(ApplyError::Limit {
            what: "The size of the mirror's addresses, patterns and settings",
            max: limits::MIRROR_SPEC_BYTES_MAX,
        });
    }
    Ok(())
}

/// [`Mirrors`] in a snapshot.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredMirrors {
    mirrors: Vec<Mirror>,
    topics: Vec<MirrorTopic>,
}

impl StoredMirrors {
    pub fn of(mirrors: &Mirrors) -> StoredMirrors {
        StoredMirrors {
            mirrors: mirrors.all().map(|mirror| Mirror::clone(mirror)).collect(),
            topics: mirrors
                .topics()
                .map(|topic| MirrorTopic::clone(topic))
                .collect(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.mirrors.is_empty() && self.topics.is_empty()
    }

    /// `None` if the state exceeds a limit, or does not fit the topics of `image`.
    pub fn restore(self, image: &Image) -> Option<Mirrors> {
        let mut all = Mirrors::default();
        for mirror in self.mirrors {
            check_spec(&mirror.spec, &mirror.cluster_id).ok()?;
            all.mirrors
                .insert(mirror.spec.name.clone(), Arc::new(mirror));
        }
        for topic in self.topics {
            image.topic_by_id(topic.id)?;
            if !topic.is_promoted() {
                all.get(&topic.mirror)?;
            }
            all.topics.insert(Arc::new(topic));
        }
        (all.mirrors.len() <= limits::MIRRORS_MAX).then_some(all)
    }
}
