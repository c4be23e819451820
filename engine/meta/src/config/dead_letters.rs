//! The settings of a share group's dead letter queue (KIP-1191), and the rules for its topic.

use super::{BrokerConfig, ConfigError, Overrides, TopicConfig};
use crate::names;

pub(super) const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
pub(super) const COPY_RECORD: &str = "errors.deadletterqueue.copy.record.enable";
/// The topic setting by which a topic accepts dead letters.
pub const GROUP_ENABLE: &str = "errors.deadletterqueue.group.enable";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetterQueue<'a> {
    pub topic: &'a str,
    /// Whether a dead letter has the key, the value and the headers of its record.
    pub copies_records: bool,
}

impl DeadLetterQueue<'_> {
    /// `None` for a group without a queue.
    pub(crate) fn of(group: &Overrides) -> Option<DeadLetterQueue<'_>> {
        Some(DeadLetterQueue {
            topic: group.get(TOPIC_NAME).filter(|name| !name.is_empty())?,
            copies_records: group.get(COPY_RECORD).is_some_and(|raw| raw == "true"),
        })
    }

    /// The broker writes without the ACLs of any client, so only a topic with the prefix and the setting may be written to.
    /// `topic` has the topic's settings, if it exists.
    ///
    /// # Errors
    /// Why the topic may not be written to or created, and the remedy.
    pub fn authorize(
        &self,
        topic: Option<&TopicConfig>,
        broker: &BrokerConfig,
    ) -> Result<(), String> {
        let prefix = &broker.dead_letter_topic_prefix;
        match topic {
            _ if !self.topic.starts_with(prefix) => Err(format!(
                "its name lacks the errors.deadletterqueue.topic.name.prefix `{prefix}`; choose another topic"
            )),
            None if broker.creates_dead_letter_topics => Ok(()),
            None => Err(format!(
                "it does not exist; create it with {GROUP_ENABLE}=true"
            )),
            Some(topic) if topic.accepts_dead_letters => Ok(()),
            Some(_) => Err(format!(
                "it does not accept dead letters; set {GROUP_ENABLE}=true on it"
            )),
        }
    }
}

/// Whether a group has a setting that earlier releases do not know.
pub(crate) fn is_configured(group: &Overrides) -> bool {
    group.contains_key(TOPIC_NAME) || group.contains_key(COPY_RECORD)
}

pub(super) fn check(group: &Overrides) -> Result<(), ConfigError> {
    let Some(DeadLetterQueue { topic, .. }) = DeadLetterQueue::of(group) else {
        return Ok(());
    };
    let reserved = topic
        .starts_with("__")
        .then(|| "A dead letter topic must not start with '__'".to_owned());
    match reserved.or_else(|| names::topic_name_problem(topic)) {
        None => Ok(()),
        Some(reason) => Err(ConfigError::Invalid {
            name: TOPIC_NAME.to_owned(),
            value: super::value::shortened(topic),
            reason,
        }),
    }
}
