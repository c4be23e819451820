//! The registry's state: a function of the records of `_schemas`, whether or not they were compacted.

use super::Result;
use super::error::{no_subject, no_version};
use super::records::{Content, Guid, ID_FLOOR, Key, SchemaValue, Scope};
use super::subject::{self, context_of};
use bytes::Bytes;
use millrace_meta::schema_ids::ReservedSchemaIds;
use millrace_records::key_values::KeyValue;
use millrace_records::schema_tags::SchemaTag;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

pub const LATEST: i32 = -1;
/// The memory of an entry in the maps, besides its text.
const ENTRY_BYTES: usize = 512;
/// Parsed JSON takes about this multiple of its text.
const PARSED_FACTOR: usize = 8;

pub type Settings = Map<String, Value>;
type VersionKey = (Arc<str>, i32);

/// One version of a subject.
#[derive(Clone)]
pub struct Version {
    pub subject: Arc<str>,
    pub number: i32,
    pub id: i32,
    pub guid: Guid,
    pub content: Arc<Content>,
    pub is_deleted: bool,
    /// Computed on first use.
    pub(super) digests: OnceLock<Option<Digests>>,
    pub(super) record_names: OnceLock<Vec<String>>,
}

/// Hashes of a schema's texts. The stored text may come from a registry with another canonical form.
#[derive(Clone)]
pub(super) struct Digests {
    pub canonical: [u8; 32],
    pub normalized: [u8; 32],
    /// With the references inlined.
    pub resolved: Option<[u8; 32]>,
}

impl Version {
    pub(super) fn key(&self) -> Key {
        Key::Schema {
            subject: self.subject.to_string(),
            version: self.number,
        }
    }

    pub fn context(&self) -> &str {
        context_of(&self.subject)
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES
            + self.subject.len()
            + self.content.schema.len()
            + PARSED_FACTOR * self.content.attachment_bytes()
    }
}

#[derive(Clone, Default)]
pub struct State {
    versions: BTreeMap<VersionKey, Arc<Version>>,
    by_id: BTreeSet<(i32, VersionKey)>,
    by_guid: BTreeSet<(Guid, VersionKey)>,
    /// The values of the CONFIG, MODE and CONTEXT keys, with their sizes.
    settings: BTreeMap<Key, (Arc<Settings>, usize)>,
    /// By context, including deleted schemas.
    pub(super) highest_ids: BTreeMap<String, i32>,
    /// From the cluster's metadata. Higher than `highest_ids` if the log has lost records.
    pub(super) reserved_ids: Arc<ReservedSchemaIds>,
    /// Keys that another registry has spelled differently. A tombstone must repeat those bytes, or compaction revives the entry.
    spellings: BTreeSet<(Key, Bytes)>,
    bytes: usize,
    /// Computed on first use after a change.
    most_versions: OnceLock<usize>,
}

fn first_key() -> VersionKey {
    (Arc::default(), i32::MIN)
}

impl State {
    /// Approximate memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The versions of the subject that has the most, including soft-deleted ones.
    pub(super) fn most_versions(&self) -> usize {
        *self.most_versions.get_or_init(|| {
            let subjects = Vec::from_iter(self.versions.keys().map(|(subject, _)| subject));
            subjects
                .chunk_by(|a, b| a == b)
                .map(<[_]>::len)
                .max()
                .unwrap_or(0)
        })
    }

    /// Applies the next record.
    ///
    /// # Errors
    /// Why the record was skipped. The ID of a skipped schema still counts as used.
    pub fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> std::result::Result<(), Box<dyn std::error::Error>> {
        let result = self.apply(key, value);
        if result.is_err() {
            self.reserve_skipped(key, value.unwrap_or_default());
        }
        result
    }

    /// Records may carry the ID of a schema that only its own registry can read, and must not decode with another one.
    fn reserve_skipped(&mut self, key: &[u8], value: &[u8]) {
        #[derive(Deserialize)]
        struct Identified {
            id: i32,
        }
        if let (Ok(scope), Ok(Identified { id })) = (
            serde_json::from_slice::<Scope>(key),
            serde_json::from_slice::<Identified>(value),
        ) {
            self.raise_id(context_of(&scope.subject), id);
        }
    }

    fn apply(
        &mut self,
        key_bytes: &[u8],
        value: Option<&[u8]>,
    ) -> std::result::Result<(), Box<dyn std::error::Error>> {
        self.most_versions.take();
        let key: Key = serde_json::from_slice(key_bytes)?;
        // Karapace has written empty values as tombstones.
        let value = value.filter(|value| !value.is_empty());
        let number = |value, name| {
            let number = serde_json::from_slice::<Settings>(value)?.remove(name);
            // A missing field fails as null.
            serde_json::from_value::<i32>(number.unwrap_or_default())
        };
        match (&key, value) {
            (Key::Schema { subject, version }, Some(value)) => self.insert(
                (subject.as_str().into(), *version),
                serde_json::from_slice(value)?,
            )?,
            (Key::Schema { subject, version }, None) => {
                self.remove((subject.as_str().into(), *version))
            }
            (Key::Config(_) | Key::Mode(_) | Key::Context { .. }, _) => {
                let settings = value.map(serde_json::from_slice::<Settings>).transpose()?;
                self.bytes -= self.settings.remove(&key).map_or(0, |(_, bytes)| bytes);
                if let Some((mut settings, value)) = settings.zip(value) {
                    settings.retain(|name, value| {
                        !value.is_null() && !["subject", "offset", "ts"].contains(&name.as_str())
                    });
                    let bytes = ENTRY_BYTES + key_bytes.len() + PARSED_FACTOR * value.len();
                    self.bytes += bytes;
                    self.settings
                        .insert(key.clone(), (Arc::new(settings), bytes));
                }
            }
            (Key::DeleteSubject(Scope { subject }), Some(value)) => {
                let subject: Arc<str> = subject.as_str().into();
                for (_, version) in self
                    .versions
                    .range_mut((subject.clone(), i32::MIN)..=(subject, number(value, "version")?))
                {
                    Arc::make_mut(version).is_deleted = true;
                }
            }
            (Key::ClearSubject(scope), Some(_)) => {
                let cleared = self.all().filter(|version| {
                    version.is_deleted && subject::is_within(&version.subject, &scope.subject)
                });
                Vec::from_iter(cleared.map(|version| (version.subject.clone(), version.number)))
                    .into_iter()
                    .for_each(|key| self.remove(key));
            }
            (Key::Noop(Scope { subject }), Some(value))
                if subject::split(subject).1 == ID_FLOOR =>
            {
                self.raise_id(context_of(subject), number(value, "id")?)
            }
            _ => return Ok(()),
        }
        if key.encode().as_bytes() != key_bytes {
            let (spelling, bytes) = (
                (key, Bytes::copy_from_slice(key_bytes)),
                4 * key_bytes.len(),
            );
            match value {
                Some(_) => self.bytes += usize::from(self.spellings.insert(spelling)) * bytes,
                None => self.bytes -= usize::from(self.spellings.remove(&spelling)) * bytes,
            }
        }
        Ok(())
    }

    fn raise_id(&mut self, context: &str, id: i32) {
        if self
            .highest_ids
            .insert(context.to_owned(), id.max(self.highest_id(context)))
            .is_none()
        {
            self.bytes += ENTRY_BYTES + context.len();
        }
    }

    fn insert(&mut self, key: VersionKey, value: SchemaValue) -> std::result::Result<(), String> {
        let SchemaValue {
            id,
            md5,
            content,
            deleted,
            ..
        } = value;
        let context = context_of(&key.0);
        let known = self
            .tagged(SchemaTag::Id(id))
            .find(|version| version.context() == context)
            .cloned();
        let guid = md5
            .and_then(|md5| md5.0[..].try_into().ok())
            .unwrap_or_else(|| content.guid());
        let (content, guid) = match known {
            Some(known)
                if *known.content == content
                    || is_respelled(&known.content.schema, &content.schema) =>
            {
                (known.content.clone(), known.guid)
            }
            Some(known) if deleted && (&known.subject, known.number) == (&key.0, key.1) => {
                (known.content.clone(), known.guid)
            }
            Some(known) => {
                return Err(format!(
                    "ID {id} of subject {:?} already belongs to another schema, of subject {:?}",
                    key.0, known.subject
                ));
            }
            None => (Arc::new(content), guid),
        };
        self.raise_id(context, id);
        self.remove(key.clone());
        let version = Version {
            subject: key.0.clone(),
            number: key.1,
            id,
            guid,
            content,
            is_deleted: deleted,
            digests: OnceLock::new(),
            record_names: OnceLock::new(),
        };
        self.bytes += version.bytes();
        self.by_id.insert((id, key.clone()));
        self.by_guid.insert((guid, key.clone()));
        self.versions.insert(key, Arc::new(version));
        Ok(())
    }

    fn remove(&mut self, key: VersionKey) {
        if let Some(version) = self.versions.remove(&key) {
            self.bytes -= version.bytes();
            self.by_id.remove(&(version.id, key.clone()));
            self.by_guid.remove(&(version.guid, key));
        }
    }

    /// Sorted by subject and version, including the soft-deleted ones.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Version>> {
        self.versions.values()
    }

    pub fn versions(
        &self,
        subject: &str,
        with_deleted: bool,
    ) -> impl DoubleEndedIterator<Item = &Arc<Version>> + use<'_> {
        let subject: Arc<str> = subject.into();
        let all = self
            .versions
            .range((subject.clone(), i32::MIN)..=(subject, i32::MAX));
        all.map(|(_, version)| version)
            .filter(move |version| with_deleted || !version.is_deleted)
    }

    /// `number` is -1 for the latest version.
    pub fn version(&self, subject: &str, number: i32, with_deleted: bool) -> Result<&Arc<Version>> {
        let latest = self
            .versions(subject, with_deleted)
            .next_back()
            .ok_or_else(|| no_subject(subject))?;
        let found = if number == LATEST {
            Some(latest)
        } else {
            self.versions.get(&(subject.into(), number))
        };
        found
            .filter(|version| with_deleted || !version.is_deleted)
            .ok_or_else(|| no_version(number))
    }

    /// The versions of all contexts with this ID or GUID, including the soft-deleted ones.
    pub fn tagged(&self, tag: SchemaTag) -> Box<dyn Iterator<Item = &Arc<Version>> + '_> {
        fn keys<T: Ord + Copy>(
            index: &BTreeSet<(T, VersionKey)>,
            wanted: T,
        ) -> impl Iterator<Item = &VersionKey> {
            index
                .range((wanted, first_key())..)
                .take_while(move |entry| entry.0 == wanted)
                .map(|entry| &entry.1)
        }
        match tag {
            SchemaTag::Id(id) => Box::new(keys(&self.by_id, id).map(|key| &self.versions[key])),
            SchemaTag::Guid(guid) => {
                Box::new(keys(&self.by_guid, guid).map(|key| &self.versions[key]))
            }
            SchemaTag::Missing => Box::new(std::iter::empty()),
        }
    }

    /// The versions that a tag stands for in a record of `subject`. An unqualified subject may be in any context, as with Confluent.
    pub fn resolve_tag(&self, tag: SchemaTag, subject: &str) -> Vec<&Arc<Version>> {
        let (mut found, mut context) = (Vec::from_iter(self.tagged(tag)), context_of(subject));
        if matches!(tag, SchemaTag::Id(_)) {
            if !found.iter().any(|version| *version.subject == *subject) {
                let namesake = found
                    .iter()
                    .copied()
                    .find(|version| subject::split(&version.subject).1 == subject);
                context = namesake.map_or(context, |version| version.context());
            }
            found.retain(|version| version.context() == context);
        }
        found
    }

    /// The versions that reference `subject`, each with the number that it references.
    pub(super) fn referrers<'a>(
        &'a self,
        subject: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<Version>, i32)> {
        self.all().flat_map(move |version| {
            let references = version.content.references.iter();
            references
                .filter(move |to| subject::qualify(version.context(), &to.subject) == subject)
                .map(move |to| (version, to.version))
        })
    }

    pub(super) fn highest_id(&self, context: &str) -> i32 {
        self.highest_ids.get(context).copied().unwrap_or(0)
    }

    /// `None` if the context has used all IDs.
    pub(super) fn next_id(&self, context: &str) -> Option<i32> {
        let reserved = self.reserved_ids.highest(context);
        self.highest_id(context).max(reserved).checked_add(1)
    }

    pub(super) fn settings(&self, key: &Key) -> Option<&Settings> {
        self.settings.get(key).map(|(settings, _)| &**settings)
    }

    /// With their dots.
    pub(super) fn contexts(&self) -> impl Iterator<Item = &str> {
        self.settings.keys().filter_map(|key| match key {
            Key::Context { context, .. } => Some(context.as_str()),
            _ => None,
        })
    }

    pub(super) fn tombstones(&self, key: Key) -> Vec<KeyValue> {
        let others = self
            .spellings
            .range((key.clone(), Bytes::new())..)
            .take_while(|entry| entry.0 == key);
        others
            .map(|entry| entry.1.clone())
            .chain([key.encode().into()])
            .map(|key| KeyValue { key, value: None })
            .collect()
    }
}

/// Karapace stores each subject's own spelling of a schema under one ID.
fn is_respelled(a: &str, b: &str) -> bool {
    match (
        serde_json::from_str::<Value>(a),
        serde_json::from_str::<Value>(b),
    ) {
        (Ok(a), Ok(b)) => a == b,
        _ => a.split_whitespace().eq(b.split_whitespace()),
    }
}
