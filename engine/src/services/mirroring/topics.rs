//! Plans and applies the changes that make this cluster's topics follow the source's.

use super::client::SourceClient;
use super::{Findings, Mirroring, describe};
use crate::mirror::source::{ResourceError, SourceError, SourceMetadata, SourceTopic};
use millrace_coord::pattern::Pattern;
use millrace_meta::internal_topics::{InternalTopic, SCHEMAS_TOPIC};
use millrace_meta::mirrors::settings::{CopiedSettings, SourceSetting};
use millrace_meta::mirrors::{MirrorChange, MirrorSpec};
use millrace_meta::{Command, FeatureLevel, Image};
use millrace_rt as rt;
use millrace_types::{LeaderEpoch, TopicId};
use std::collections::BTreeMap;

const TOPICS_PER_REQUEST: usize = 200;
const PROPOSALS_MAX: usize = 32;

/// The topics that a mirror copies.
pub(super) struct Selection {
    included: Pattern,
    excluded: Option<Pattern>,
}

pub(super) fn compile(flag: &str, pattern: &str) -> Result<Pattern, String> {
    Pattern::new(pattern).map_err(|error| format!("{flag} {pattern:?} is not a valid regular expression: {error}. To match every topic, use '.*'."))
}

impl Selection {
    pub fn of(spec: &MirrorSpec) -> Result<Selection, String> {
        Ok(Selection {
            included: compile("--topics", &spec.topics)?,
            excluded: spec
                .exclude
                .as_deref()
                .map(|pattern| compile("--exclude", pattern))
                .transpose()?,
        })
    }

    pub fn wants(&self, image: &Image, mirror: &str, name: &str, theirs: &SourceTopic) -> bool {
        !theirs.is_internal && self.has(name) && !is_retired(image, mirror, theirs)
    }

    /// Whether the source has a topic or a partition that the mirror has yet to create.
    pub fn has_additions(&self, image: &Image, mirror: &str, source: &SourceMetadata) -> bool {
        let mut topics = source
            .topics
            .iter()
            .filter_map(|(name, theirs)| Some((name, theirs.as_ref().ok()?)));
        topics.any(|(name, theirs)| match image.topic(name) {
            None => self.wants(image, mirror, name, theirs),
            Some(ours) => {
                let entry = image.mirrors.topic(ours.id);
                theirs.leaders.len() > ours.partitions.len()
                    && entry
                        .is_some_and(|entry| entry.is_following() && entry.source_id == theirs.id)
            }
        })
    }

    /// The topics of coordinators are never selected.
    pub fn has(&self, topic: &str) -> bool {
        self.included.matches(topic)
            && !self
                .excluded
                .as_ref()
                .is_some_and(|excluded| excluded.matches(topic))
            && !is_of_coordinator(topic)
    }
}

pub(super) fn is_of_coordinator(topic: &str) -> bool {
    topic != SCHEMAS_TOPIC && InternalTopic::named(topic).is_some()
}

fn is_retired(image: &Image, mirror: &str, theirs: &SourceTopic) -> bool {
    let mirror = image.mirrors.get(mirror);
    mirror.is_some_and(|mirror| mirror.retired.contains(&theirs.id))
}

/// Only the operator knows whether the deletion has ended a drill, or the life of the topic.
fn retired_problem(image: &Image) -> String {
    let upgrade = if image.feature_level < FeatureLevel::V7 {
        " after `millrace cluster upgrade`"
    } else {
        ""
    };
    format!(
        "deleted here after its promotion, so only the source has it; copy it again with `millrace mirror create --replace`{upgrade}, \
         or leave it out with --replace and --exclude"
    )
}

/// A command for one topic.
#[derive(Clone)]
pub(super) struct Step {
    pub topic: String,
    source_id: TopicId,
    epochs: Vec<LeaderEpoch>,
    command: Command,
}

impl Step {
    pub fn creates_topic(&self) -> bool {
        matches!(self.command, Command::CreateTopic { .. })
    }

    pub fn into_change(self, mirror: &str, now_ms: i64) -> MirrorChange {
        let Step {
            source_id,
            epochs,
            command,
            ..
        } = self;
        MirrorChange::Follow {
            mirror: mirror.to_owned(),
            source_id,
            epochs,
            now_ms,
            command: Box::new(command),
        }
    }
}

#[derive(Default)]
pub(super) struct TopicPlan {
    pub steps: Vec<Step>,
    pub problems: Findings,
    /// The settings that do not carry over.
    pub omitted: Findings,
}

pub(super) async fn plan(
    client: &SourceClient,
    image: &Image,
    selection: &Selection,
    source: &SourceMetadata,
) -> Result<TopicPlan, SourceError> {
    let (mut plan, mut followed) = (TopicPlan::default(), Vec::new());
    for (name, theirs) in &source.topics {
        let Ok(theirs) = theirs else { continue };
        let ours = image.topic(name);
        match ours
            .and_then(|topic| image.mirrors.topic(topic.id))
            .filter(|entry| entry.mirror == client.spec.name)
        {
            Some(entry) if entry.is_following() && entry.source_id == theirs.id => {
                followed.push((name, theirs))
            }
            Some(_) => {}
            None if selection.has(name) && is_retired(image, &client.spec.name, theirs) => {
                plan.problems.add(name, retired_problem(image))
            }
            None if !selection.wants(image, &client.spec.name, name, theirs) => {}
            None if ours.is_some() => plan.problems.add(
                name,
                "a topic of this name exists here; leave it out with `millrace mirror create --exclude`, plus --replace if the mirror exists, \
                 or delete it here if its records do not matter",
            ),
            None if theirs.id.is_nil() => plan.problems.add(
                name,
                "the source has no topic IDs; upgrade it to Kafka 2.8 or newer",
            ),
            None => followed.push((name, theirs)),
        }
        rt::yield_if_needed().await;
    }
    for topics in followed.chunks(TOPICS_PER_REQUEST) {
        let names: Vec<String> = topics.iter().map(|(name, _)| (*name).clone()).collect();
        let responses = client
            .call_any(|connection| connection.settings(names.clone()))
            .await?;
        // Most topics have the same settings.
        let mut resolved: BTreeMap<&[SourceSetting], CopiedSettings> = BTreeMap::new();
        for ((name, theirs), settings) in topics.iter().zip(&responses) {
            match settings {
                Ok(settings) => {
                    let copied = resolved
                        .entry(settings)
                        .or_insert_with(|| CopiedSettings::of(image, name, settings));
                    plan.add(image, &client.spec, name, theirs, copied);
                }
                Err(ResourceError::Denied) => plan
                    .problems
                    .add(name, "the source denies DescribeConfigs on the topic"),
                Err(error) => plan
                    .problems
                    .add(name, format!("cannot read the settings: {error}")),
            }
            rt::yield_if_needed().await;
        }
    }
    Ok(plan)
}

impl TopicPlan {
    fn add(
        &mut self,
        image: &Image,
        spec: &MirrorSpec,
        name: &str,
        theirs: &SourceTopic,
        settings: &CopiedSettings,
    ) {
        if let Some(setting) = &settings.unusable {
            let problem = format!(
                "Millrace rejects {setting}, and a default in its place could delete records; change the setting at the source"
            );
            return self.problems.add(name, problem);
        }
        for (setting, why) in &settings.omitted {
            self.omitted
                .add(name, format!("{setting} is not copied: {why}"));
        }
        let (partitions, mut commands) = (theirs.leaders.len() as i32, Vec::new());
        match image.topic(name) {
            None => {
                let replicas = spec
                    .replication_factor
                    .unwrap_or_else(|| image.default_replication_factor());
                commands.push(Command::CreateTopic {
                    id: TopicId::from_random(rt::random_u64() >> 1, rt::random_u64()),
                    name: name.to_owned(),
                    internal: false,
                    partitions,
                    replication_factor: replicas,
                    has_automatic_replicas: spec.replication_factor.is_none()
                        && image.has_automatic_replicas(),
                    assignment: Vec::new(),
                    overrides: settings.for_new_topic(image, replicas, &spec.topic_config),
                });
            }
            Some(ours) => {
                if theirs.leaders.len() > ours.partitions.len() {
                    commands.push(Command::AddPartitions {
                        id: ours.id,
                        new_total: partitions,
                        assignment: Vec::new(),
                    });
                }
                commands.extend(
                    settings
                        .edit_for(ours)
                        .map(|edit| Command::SetTopicConfig { id: ours.id, edit }),
                );
            }
        }
        self.steps.extend(commands.into_iter().map(|command| Step {
            topic: name.to_owned(),
            source_id: theirs.id,
            epochs: theirs.leaders.iter().map(|(_, epoch)| *epoch).collect(),
            command,
        }));
    }
}

pub(super) async fn apply(
    mirroring: &Mirroring,
    mirror: &str,
    steps: &[Step],
    problems: &mut Findings,
) {
    let metadata = mirroring.shard.metadata();
    for steps in steps.chunks(PROPOSALS_MAX) {
        let now_ms = mirroring.shard.peer_board().expiry_wall_ms();
        let proposals = steps.iter().map(|step| {
            let (own, mirror) = (step.clone(), mirror.to_owned());
            metadata.propose_wrapped(
                step.command.clone(),
                Box::new(move |command| {
                    Command::ChangeMirrors(Step { command, ..own }.into_change(&mirror, now_ms))
                }),
            )
        });
        for (step, outcome) in steps.iter().zip(rt::join_all(proposals).await) {
            match outcome {
                Ok(_) if step.creates_topic() => {
                    tracing::info!(mirror, topic = step.topic, "created a mirror topic")
                }
                Ok(_) => tracing::info!(
                    mirror,
                    topic = step.topic,
                    "copied the partition count or the settings of a topic"
                ),
                Err(error) => problems.add(&step.topic, describe(error)),
            }
        }
    }
}
