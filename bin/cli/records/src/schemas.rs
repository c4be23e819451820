//! Schemas for `produce` and `consume`. They are read from `_schemas`, so the commands need no second address or login.

use super::expiry::config_value;
use super::reader::Reader;
use millrace_client::{Cluster, IsolationLevel, admin};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::failure::Failure;
use millrace_common::position::{Logs, TopicRange};
use millrace_plumbing::text::visible;
use millrace_records::schema_tags::{RecordPart, SchemaTag};
use millrace_registry::codec::{Codec, Codecs, Lookup, split_tag, subject_of};
use millrace_registry::{State, TOPIC};
use millrace_schema::types::{STACK_BYTES, TEXT_BYTES_MAX};
use millrace_wire::ErrorCode;
use millrace_wire::record::Record;
use std::collections::{HashMap, HashSet};
use std::io::Read;
use std::ops::ControlFlow;

/// Beyond this, the unknown IDs are taken for binary data without a schema.
const UNKNOWN_TAGS_MAX: usize = 1_000;
const WARNINGS_MAX: u64 = 10;
const CONTEXT_CONFIG: &str = "confluent.schema.validation.context.name";

/// Runs `work` with the stack that schemas need.
pub fn with_large_stack<T: Send>(
    work: impl FnOnce() -> Result<T, Failure> + Send,
) -> Result<T, Failure> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, work);
        let thread =
            thread.map_err(|error| Failure::new(format!("cannot start a thread: {error}")))?;
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

pub struct Registry {
    cluster: Cluster,
    state: State,
    next_offset: i64,
    codecs: Codecs,
    /// By topic.
    contexts: HashMap<String, String>,
    unknown_tags: HashSet<SchemaTag>,
    undecodable: u64,
}

impl Registry {
    pub fn load(bootstrap: &Bootstrap) -> Result<Registry, Failure> {
        let mut registry = Registry {
            cluster: bootstrap.cluster_without_deadline()?,
            state: State::default(),
            next_offset: 0,
            codecs: Codecs::default(),
            contexts: HashMap::new(),
            unknown_tags: HashSet::new(),
            undecodable: 0,
        };
        registry.catch_up().map_err(|failure| {
            failure.with_advice(format!("Schemas are read from {TOPIC}, which the first registration creates (`millrace serve --schema-listen`). With ACLs, this needs Read on that topic."))
        })?;
        Ok(registry)
    }

    fn catch_up(&mut self) -> Result<(), Failure> {
        let log = Logs::look_up(&mut self.cluster, TOPIC, &[0], IsolationLevel::Committed)?;
        let start = std::mem::replace(&mut self.next_offset, log.ends[&0]).max(log.begins[&0]);
        let range = TopicRange {
            topic: TOPIC.to_owned(),
            starts: [(0, start)].into(),
            ends: Some(log.ends),
        };
        let mut reader = Reader::open(&mut self.cluster, vec![range], IsolationLevel::Committed)?;
        while !reader.is_done() && !millrace_common::command::interrupt::requested() {
            reader.poll(&mut self.cluster, &mut |_, _, record| {
                // A null key fails like an empty one, with the warning below.
                if let Err(error) = self.state.replay(
                    record.key.as_deref().unwrap_or_default(),
                    record.value.as_deref(),
                ) {
                    eprintln!(
                        "millrace: warning: skipping offset {} of {TOPIC}: {}",
                        record.offset,
                        visible(&error.to_string())
                    );
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(())
    }

    fn load_context(&mut self, topic: &str) -> Result<(), Failure> {
        if self.contexts.contains_key(topic) {
            return Ok(());
        }
        // `describe_configs` would wait for a topic that the first record is about to create.
        let topics = self.cluster.topics(Some(&[topic]))?;
        let exists = topics.into_iter().try_for_each(|found| found.map(drop));
        let configs = match exists.and_then(|()| admin::describe_configs(&mut self.cluster, topic))
        {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Vec::new(),
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                if self
                    .state
                    .all()
                    .any(|version| !version.context().is_empty())
                {
                    eprintln!(
                        "millrace: warning: assuming the default schema context; reading {CONTEXT_CONFIG} needs DescribeConfigs on {topic}"
                    );
                }
                Vec::new()
            }
            configs => configs?,
        };
        let value = config_value(&configs, CONTEXT_CONFIG);
        let name = value.filter(|name| *name != "default").unwrap_or_default();
        self.contexts.insert(
            topic.to_owned(),
            name.trim_matches(':').trim_start_matches('.').to_owned(),
        );
        Ok(())
    }

    /// Follows `load_context`.
    fn lookup(&self, topic: &str, part: RecordPart) -> Lookup<'_> {
        Lookup {
            state: &self.state,
            subject: subject_of(&self.contexts[topic], topic, part),
            access: None,
        }
    }

    /// `selector` is that of [`Lookup::select`], or a file with a registered schema.
    pub fn codec(
        &mut self,
        topic: &str,
        part: RecordPart,
        selector: &str,
    ) -> Result<Codec, Failure> {
        self.load_context(topic)?;
        let lookup = self.lookup(topic, part);
        let advice = format!(
            "Give latest, an ID, SUBJECT[:VERSION] or a file. Register the schema first, with POST /subjects/{}/versions.",
            lookup.subject
        );
        let failure = |why: &str| {
            Failure::new(format!(
                "cannot use the schema {}: {why}",
                visible(selector)
            ))
            .with_advice(&advice)
        };
        let version = match (lookup.select(selector), std::fs::File::open(selector)) {
            (Ok(version), _) => version,
            (Err(error), Err(as_file)) => {
                return Err(failure(&format!("{error} As a file: {as_file}")));
            }
            (Err(_), Ok(file)) => {
                let text = std::io::read_to_string(file.take(2 * TEXT_BYTES_MAX as u64))
                    .map_err(|error| failure(&error.to_string()))?;
                lookup.by_text(&text).ok_or_else(|| {
                    failure(&format!(
                        "the file is no version of the subject {}",
                        lookup.subject
                    ))
                })?
            }
        };
        self.codecs
            .get(&self.state, version)
            .map_err(|error| failure(&error.message))
    }

    /// Replaces a key or value that carries a schema ID with its JSON. One that cannot be decoded stays, with a warning.
    pub fn decode(
        &mut self,
        topic: &str,
        partition: i32,
        record: &mut Record,
    ) -> Result<(), Failure> {
        self.load_context(topic)?;
        for part in RecordPart::ALL {
            let Some((tag, payload)) =
                split_tag(record, part).filter(|(tag, _)| *tag != SchemaTag::Missing)
            else {
                continue;
            };
            if self.lookup(topic, part).by_tag(tag).is_err()
                && self.unknown_tags.len() < UNKNOWN_TAGS_MAX
                && self.unknown_tags.insert(tag)
            {
                self.catch_up()?;
            }
            let json = match self.lookup(topic, part).by_tag(tag) {
                // A number as a key starts with a zero byte too.
                Err(_) if part == RecordPart::Key => continue,
                version => version
                    .and_then(|version| self.codecs.get(&self.state, version)?.decode(&payload)),
            };
            match json {
                Ok(json) if part == RecordPart::Key => record.key = Some(json.into()),
                Ok(json) => record.value = Some(json.into()),
                Err(error) => {
                    self.undecodable += 1;
                    if self.undecodable <= WARNINGS_MAX {
                        eprintln!(
                            "millrace: warning: the {} at offset {} of {topic}-{partition} is printed undecoded: {}",
                            part.name(),
                            record.offset,
                            visible(&error.message)
                        );
                    }
                }
            }
        }
        Ok(())
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        if self.undecodable > WARNINGS_MAX {
            eprintln!(
                "millrace: warning: {} keys and values were printed undecoded",
                self.undecodable
            );
        }
    }
}
