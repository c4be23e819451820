//! Broker-side validation: checks that the schema IDs of produced records are registered under the topic's subjects.

use super::{State, Store, Version, subject};
use millrace_engine::api::Broker;
use millrace_meta::Topic;
use millrace_meta::config::SubjectNameStrategy;
use millrace_net::{SchemaChecker, SchemaVerdict};
use millrace_records::schema_tags::{RecordPart, SchemaTag, TagUse};
use millrace_rt::{self as rt, Class, Mono};
use millrace_types::TopicId;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// Under traffic, deletions are read this often, without delaying a batch.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// After a longer pause, a batch waits for them.
const STALE_AFTER: Duration = Duration::from_secs(5);
const ACCEPTED_MAX: usize = 8_192;

fn has_record_name(version: &Version, name: &str) -> bool {
    // An imported schema that cannot be parsed has no name.
    let names = version.record_names.get_or_init(|| {
        version
            .content
            .schema_type
            .record_names(&version.content.schema)
            .unwrap_or_default()
    });
    names.iter().any(|own| own == name)
}

pub(super) fn tag_text(tag: SchemaTag) -> String {
    match tag {
        SchemaTag::Id(id) => format!("schema ID {id}"),
        SchemaTag::Guid(guid) => format!("schema GUID {}", uuid::Uuid::from_bytes(guid)),
        SchemaTag::Missing => "no schema ID".to_owned(),
    }
}

/// Why the topic rejects a tag, if it does. Does not name other subjects, which the producer may not be allowed to see.
pub fn fault(state: &State, topic: &Topic, part: RecordPart, tag: SchemaTag) -> Option<String> {
    let settings = &topic.config.schema_validation;
    let (strategy, part) = (
        [settings.key_strategy, settings.value_strategy][part as usize],
        part.name(),
    );
    let prefix = if strategy == SubjectNameStrategy::Record {
        String::new()
    } else {
        format!("{}-", topic.name)
    };
    let known = Vec::from_iter(
        state
            .tagged(tag)
            .filter(|version| version.context() == settings.context),
    );
    let own = Vec::from_iter(known.iter().filter(|version| {
        let rest = subject::split(&version.subject).1.strip_prefix(&prefix);
        rest.is_some_and(|rest| {
            if strategy == SubjectNameStrategy::Topic {
                rest == part
            } else {
                has_record_name(version, rest)
            }
        })
    }));
    let why = match tag {
        _ if own.iter().any(|version| !version.is_deleted) => return None,
        SchemaTag::Missing => "",
        _ if known.is_empty() => ", which is unknown",
        _ if own.is_empty() => ", which belongs to another subject",
        _ => ", which was deleted",
    };
    let expected = subject::join(
        &settings.context,
        &(prefix
            + if strategy == SubjectNameStrategy::Topic {
                part
            } else {
                "<record name>"
            }),
    );
    Some(format!(
        "the {part} has {}{why}; confluent.{part}.schema.validation requires a schema of the subject {expected}",
        tag_text(tag)
    ))
}

/// The validator of one shard. Accepted tags are cached, so that a batch takes no lock.
pub struct Validator {
    store: Arc<Store>,
    accepted: RefCell<HashSet<(TopicId, RecordPart, SchemaTag)>>,
    /// The registry's changes and the metadata version that `accepted` is valid for.
    valid_for: Cell<(u64, u64)>,
    refreshed: Cell<Option<Mono>>,
}

impl Validator {
    pub fn new(store: Arc<Store>) -> Validator {
        Validator {
            store,
            accepted: RefCell::default(),
            valid_for: Cell::default(),
            refreshed: Cell::default(),
        }
    }

    async fn refresh(&self, engine: &Broker) {
        let now = rt::now();
        let age = self
            .refreshed
            .get()
            .map_or(Duration::MAX, |at| now.since(at));
        if age < REFRESH_INTERVAL {
            return;
        }
        self.refreshed.set(Some(now));
        let (store, engine) = (self.store.clone(), engine.clone());
        let sync = Box::pin(async move {
            if let Err(error) = store.sync(&engine).await {
                tracing::debug!(%error, "validating records with cached schemas");
            }
        });
        if age > STALE_AFTER {
            sync.await;
        } else {
            rt::spawn(Class::Network, sync);
        }
    }

    async fn verdict(&self, engine: &Broker, topic: &Topic, tags: &[TagUse]) -> SchemaVerdict {
        self.refresh(engine).await;
        let (image, keys) = (
            engine.image(),
            tags.iter().map(|used| (topic.id, used.part, used.tag)),
        );
        let current = (self.store.changes(), image.version);
        if self.valid_for.replace(current) != current
            || self.accepted.borrow().len() >= ACCEPTED_MAX
        {
            self.accepted.borrow_mut().clear();
        }
        if keys
            .clone()
            .all(|key| self.accepted.borrow().contains(&key))
        {
            return Ok(Vec::new());
        }
        let faults =
            |state: &State| {
                Vec::from_iter(tags.iter().filter_map(|used| {
                    Some((used.record, fault(state, topic, used.part, used.tag)?))
                }))
            };
        if self
            .store
            .cached()
            .is_some_and(|state| faults(&state).is_empty())
        {
            // The request's metadata may be older than `image`.
            if image
                .topic_by_id(topic.id)
                .is_some_and(|now| now.config.schema_validation == topic.config.schema_validation)
            {
                self.accepted.borrow_mut().extend(keys);
            }
            return Ok(Vec::new());
        }
        // The schema may have been registered a moment ago, on another node.
        Box::pin(self.store.sync(engine))
            .await
            .map(|state| faults(&state))
            .map_err(|error| error.message)
    }
}

impl SchemaChecker for Validator {
    fn check<'a>(
        &'a self,
        engine: &'a Broker,
        topic: &'a Topic,
        tags: &'a [TagUse],
    ) -> Pin<Box<dyn Future<Output = SchemaVerdict> + 'a>> {
        Box::pin(self.verdict(engine, topic, tags))
    }
}
