//! Rejects records that are so old that their topic's retention would delete them right after they are written.

use millrace_client::admin::{self, TopicConfigEntry};
use millrace_client::{ClientError, Cluster};
use millrace_common::failure::Failure;
use millrace_plumbing::time::{time_text, wall_ms};
use millrace_wire::ErrorCode;

/// Kafka's default, which is assumed for a topic whose configs the user may not describe.
const RETENTION_MS_DEFAULT: i64 = 7 * millrace_plumbing::time::DAY_MS;

/// The configs of a topic; `None` without the DescribeConfigs ACL.
pub fn visible_configs(
    cluster: &mut Cluster,
    topic: &str,
) -> Result<Option<Vec<TopicConfigEntry>>, ClientError> {
    match admin::describe_configs(cluster, topic) {
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(None),
        configs => configs.map(Some),
    }
}

pub fn config_value<'a>(configs: &'a [TopicConfigEntry], name: &str) -> Option<&'a str> {
    let config = configs.iter().find(|config| config.name == name)?;
    config.value.as_deref()
}

/// The age at which a topic deletes records.
pub struct Expiry {
    topic: String,
    /// `i64::MAX` for no limit.
    retention_ms: i64,
    is_assumed: bool,
    /// Records that expire while the command runs are no mistake of its user.
    started_ms: i64,
}

impl Expiry {
    pub fn of(topic: &str, configs: &[TopicConfigEntry]) -> Expiry {
        let value = |name| config_value(configs, name);
        let is_exempt = value("cleanup.policy").is_some_and(|policy| !policy.contains("delete"))
            || value("message.timestamp.type") == Some("LogAppendTime");
        let known: Option<i64> = value("retention.ms").and_then(|ms| ms.parse().ok());
        Expiry {
            topic: topic.to_owned(),
            retention_ms: Some(known.unwrap_or(RETENTION_MS_DEFAULT))
                .filter(|ms| *ms >= 0 && !is_exempt)
                .unwrap_or(i64::MAX),
            is_assumed: known.is_none(),
            started_ms: wall_ms(),
        }
    }

    /// Whether this topic may delete records that the topic of `source` keeps.
    pub fn is_sooner_than(&self, source: &Expiry) -> bool {
        source.is_assumed || self.retention_ms < source.retention_ms
    }

    /// A negative timestamp stands for none.
    pub fn check(&self, timestamp_ms: i64) -> Result<(), Failure> {
        if timestamp_ms < 0 || self.started_ms - timestamp_ms <= self.retention_ms {
            return Ok(());
        }
        let (topic, time) = (&self.topic, time_text(timestamp_ms));
        let why = if self.is_assumed {
            "is older than the default retention, and checking that of the topic needs the describe-configs ACL".to_owned()
        } else {
            format!(
                "would be deleted at once, as the topic has retention.ms={}",
                self.retention_ms
            )
        };
        Err(Failure::new(format!("a record of {time} for topic {topic} {why}")).with_advice(format!(
            "Keep old records with `millrace topic alter {topic} --config retention.ms=-1`, or send them all the same with --accept-data-loss."
        )))
    }
}
