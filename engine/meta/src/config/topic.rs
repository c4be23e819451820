//! The table of topic settings, and the [`TopicConfig`] that logs read.
//!
//! Each row has a setting's name, type, default, bounds, broker synonyms and the field that it sets.

use super::schema_validation::{STRATEGIES, SchemaValidation, SubjectNameStrategy};
use super::tiering;
use super::value::shortened;
use super::{ConfigDef, ConfigError, ConfigSource, ConfigType, Layers, Overrides, Rule, Value};
use std::sync::{Arc, OnceLock};

/// How old segments are cleaned up. With both off, everything is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Remove by age and size.
    pub delete: bool,
    /// Keep the last value of each key.
    pub compact: bool,
}

/// How batches are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompressionType {
    /// As the producer sent them.
    Producer,
    Uncompressed,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// The clock that sets a record's timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampType {
    CreateTime,
    LogAppendTime,
}

/// The effective settings of one topic on this node.
///
/// Times are milliseconds, sizes bytes. No limit is `None`, or Kafka's `i64::MAX` in a plain `u64` field.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicConfig {
    /// Whether share groups may use the topic as a dead letter queue.
    pub accepts_dead_letters: bool,
    pub cleanup_policy: CleanupPolicy,
    pub compression_type: CompressionType,
    pub compression_gzip_level: i32,
    pub compression_lz4_level: i32,
    pub compression_zstd_level: i32,
    pub delete_retention_ms: u64,
    pub file_delete_delay_ms: u64,
    /// Records that may be acknowledged before they are durable (only with `write_caching`).
    pub flush_messages: Option<u64>,
    /// The longest time until acknowledged records are durable (only with `write_caching`).
    pub flush_ms: Option<u64>,
    pub index_interval_bytes: u32,
    pub local_retention_bytes: i64,
    pub local_retention_ms: i64,
    pub max_compaction_lag_ms: u64,
    pub max_decompressed_message_bytes: u32,
    /// Capped at the largest batch that the journal accepts.
    pub max_message_bytes: u32,
    /// How far a record's timestamp may be ahead of the broker's clock.
    pub message_timestamp_after_max_ms: u64,
    /// How far a record's timestamp may lag the broker's clock.
    pub message_timestamp_before_max_ms: u64,
    pub message_timestamp_type: TimestampType,
    pub min_cleanable_dirty_ratio: f64,
    pub min_compaction_lag_ms: u64,
    /// `None` if it follows the replication factor. See [`TopicConfig::min_isr`].
    pub min_insync_replicas: Option<u32>,
    pub preallocate: bool,
    pub remote_copy_lag_bytes: Option<u64>,
    pub remote_copy_lag_ms: Option<u64>,
    pub remote_log_copy_disable: bool,
    pub remote_storage_enable: bool,
    pub retention_bytes: Option<u64>,
    pub retention_ms: Option<u64>,
    pub schema_validation: SchemaValidation,
    pub segment_bytes: u32,
    pub segment_index_bytes: u32,
    pub segment_jitter_ms: u64,
    pub segment_ms: u64,
    pub unclean_leader_election_enable: bool,
    /// Acknowledge from memory, before the records are on stable storage.
    pub write_caching: bool,
}

/// With `write.caching`, the records that may be acknowledged but not yet durable, unless `flush.messages` is set.
pub const WRITE_CACHING_MESSAGES_DEFAULT: u64 = 100_000;
/// With `write.caching`, the time until acknowledged records are durable, unless `flush.ms` is set.
pub const WRITE_CACHING_MS_DEFAULT: u64 = 100;

impl TopicConfig {
    /// The ISR size that `acks=all` requires of a partition with this many replicas.
    #[inline]
    pub fn min_isr(&self, replicas: usize) -> usize {
        match self.min_insync_replicas {
            Some(configured) => (configured as usize).min(replicas).max(1),
            None => crate::automatic_replication::min_isr(replicas),
        }
    }

    /// How far `write.caching` lets acknowledgements run ahead of stable storage: (records, milliseconds).
    pub fn write_caching_bounds(&self) -> (u64, u64) {
        (
            self.flush_messages
                .unwrap_or(WRITE_CACHING_MESSAGES_DEFAULT),
            self.flush_ms.unwrap_or(WRITE_CACHING_MS_DEFAULT),
        )
    }

    /// The age at which the active segment is rolled. Compaction must not wait for a segment longer than its lag
    /// allows.
    pub fn segment_ms_max(&self) -> u64 {
        if self.cleanup_policy.compact && self.max_compaction_lag_ms > 0 {
            self.segment_ms.min(self.max_compaction_lag_ms)
        } else {
            self.segment_ms
        }
    }

    /// Kafka's defaults.
    pub fn defaults() -> Arc<TopicConfig> {
        static DEFAULTS: OnceLock<Arc<TopicConfig>> = OnceLock::new();
        DEFAULTS
            .get_or_init(|| {
                let mut config = TopicConfig::blank();
                for row in TABLE {
                    let value = row.def.default_value();
                    (row.fill)(
                        &mut config,
                        &value.expect("every topic setting has a default"),
                    );
                }
                Arc::new(config)
            })
            .clone()
    }

    /// Resolves the settings of a topic with these overrides on a node with these layers.
    ///
    /// Values from different layers may contradict each other. The stricter bound then applies instead of an error, because a node must be
    /// able to use every image.
    ///
    /// # Errors
    /// An unknown name or an invalid value.
    pub fn resolve(overrides: &Overrides, layers: Layers<'_>) -> Result<TopicConfig, ConfigError> {
        TopicConfig::resolve_unclamped(overrides, layers).map(TopicConfig::clamped)
    }

    /// Like [`TopicConfig::resolve`], but leaves contradicting values as they are.
    pub(crate) fn resolve_unclamped(
        overrides: &Overrides,
        layers: Layers<'_>,
    ) -> Result<TopicConfig, ConfigError> {
        if let Some(name) = overrides
            .keys()
            .find(|name| topic_config_def(name).is_none())
        {
            return Err(ConfigError::UnknownTopicConfig(shortened(name)));
        }
        let mut config = TopicConfig::clone(&TopicConfig::defaults());
        for row in TABLE {
            if let Some(raw) = overrides.get(row.def.name) {
                (row.fill)(&mut config, &row.def.parse(raw)?);
            } else if let Some((value, _)) = row.inherited_value(layers)? {
                (row.fill)(&mut config, &value);
            }
        }
        for row in SCHEMA_VALIDATION.iter().chain([&INTERNAL_SEGMENT_BYTES]) {
            if let Some(raw) = overrides.get(row.def.name) {
                (row.fill)(&mut config, &row.def.parse(raw)?);
            }
        }
        Ok(config)
    }

    /// Applies the stricter bound where values contradict each other.
    fn clamped(mut self) -> TopicConfig {
        // A tiered topic may inherit `compact` from a broker default.
        self.cleanup_policy.compact &= !self.remote_storage_enable;
        self.min_compaction_lag_ms = self.min_compaction_lag_ms.min(self.max_compaction_lag_ms);
        // Compaction must not wait for a segment longer than its lag allows.
        self.segment_ms = self.segment_ms_max();
        self
    }

    /// Rejects overrides that contradict each other or Kafka's defaults. Ignores the node's own settings, so that all nodes agree.
    ///
    /// # Errors
    /// [`ConfigError::Conflict`] with Kafka's text, or an invalid compaction lag.
    pub(super) fn check_consistent(overrides: &Overrides) -> Result<(), ConfigError> {
        let lag = |name: &str| {
            let row = topic_config_def(name).expect("a setting of the table");
            match overrides.get(name) {
                Some(raw) => row.def.parse(raw).map(|v| int(&v)),
                None => Ok(row.def.default_value().map_or(0, |v| int(&v))),
            }
        };
        let (min, max) = (lag("min.compaction.lag.ms")?, lag("max.compaction.lag.ms")?);
        if min > max {
            return Err(ConfigError::Conflict(format!(
                "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
            )));
        }
        Ok(())
    }

    /// A placeholder whose every field the table's rows then set.
    fn blank() -> TopicConfig {
        TopicConfig {
            accepts_dead_letters: false,
            cleanup_policy: CleanupPolicy {
                delete: false,
                compact: false,
            },
            compression_type: CompressionType::Producer,
            compression_gzip_level: 0,
            compression_lz4_level: 0,
            compression_zstd_level: 0,
            delete_retention_ms: 0,
            file_delete_delay_ms: 0,
            flush_messages: None,
            flush_ms: None,
            index_interval_bytes: 0,
            local_retention_bytes: 0,
            local_retention_ms: 0,
            max_compaction_lag_ms: 0,
            max_decompressed_message_bytes: 0,
            max_message_bytes: 0,
            message_timestamp_after_max_ms: 0,
            message_timestamp_before_max_ms: 0,
            message_timestamp_type: TimestampType::CreateTime,
            min_cleanable_dirty_ratio: 0.0,
            min_compaction_lag_ms: 0,
            min_insync_replicas: None,
            preallocate: false,
            remote_copy_lag_bytes: None,
            remote_copy_lag_ms: None,
            remote_log_copy_disable: false,
            remote_storage_enable: false,
            retention_bytes: None,
            retention_ms: None,
            schema_validation: SchemaValidation::default(),
            segment_bytes: 0,
            segment_index_bytes: 0,
            segment_jitter_ms: 0,
            segment_ms: 0,
            unclean_leader_election_enable: false,
            write_caching: false,
        }
    }
}

/// A broker setting that is the default of a topic setting.
#[derive(Debug, Clone, Copy)]
pub struct Synonym {
    pub name: &'static str,
    /// Multiplies the broker's value: hours and minutes become milliseconds.
    pub scale: i64,
}

/// A row of the table of topic settings.
pub struct TopicConfigDef {
    pub def: ConfigDef,
    /// Broker settings that are defaults of this one, in order of precedence.
    pub synonyms: &'static [Synonym],
    /// For tests only, and not listed by DescribeConfigs.
    pub internal: bool,
    fill: fn(&mut TopicConfig, &Value),
}

/// Topic settings that are stored and described but have no effect.
const WITHOUT_EFFECT: &[&str] = &["preallocate"];

impl TopicConfigDef {
    pub(super) fn has_effect(&self) -> bool {
        !WITHOUT_EFFECT.contains(&self.def.name)
    }

    /// The value on a node with these layers, for topics without an override.
    pub(super) fn inherited_value(
        &self,
        layers: Layers<'_>,
    ) -> Result<Option<(Value, ConfigSource)>, ConfigError> {
        for synonym in self.synonyms {
            if let Some((raw, source)) = layers.get(synonym.name) {
                return Ok(Some((self.scaled(raw, synonym.scale)?, source)));
            }
        }
        Ok(None)
    }

    /// Converts a broker's value to one of this setting.
    pub(super) fn scaled(&self, raw: &str, scale: i64) -> Result<Value, ConfigError> {
        if scale == 1 {
            return self.def.parse(raw);
        }
        let unit = ConfigDef {
            rule: Rule::Any,
            ..self.def
        };
        let Value::Int(n) = unit.parse(raw)? else {
            panic!("a scaled synonym of {} is a number", self.def.name)
        };
        // A negative number of hours means no limit, whatever the unit.
        let n = if n < 0 { -1 } else { n.saturating_mul(scale) };
        self.def.parse(&n.to_string())
    }
}

fn int(value: &Value) -> i64 {
    match value {
        Value::Int(v) => *v,
        Value::Bool(_) | Value::Double(_) | Value::Text(_) | Value::List(_) => {
            panic!("the row's type says this is a number: {value:?}")
        }
    }
}

fn unsigned(value: &Value) -> u64 {
    u64::try_from(int(value)).expect("the row's rule keeps this at 0 or above")
}

fn unsigned32(value: &Value) -> u32 {
    u32::try_from(int(value)).expect("the row's type and rule keep this in 32 bits")
}

fn signed32(value: &Value) -> i32 {
    i32::try_from(int(value)).expect("the row's type keeps this in 32 bits")
}

/// A negative value means no limit.
fn limit(value: &Value) -> Option<u64> {
    u64::try_from(int(value)).ok()
}

/// Kafka's infinity is the largest number.
fn finite(value: &Value) -> Option<u64> {
    limit(value).filter(|v| *v < i64::MAX as u64)
}

fn flag(value: &Value) -> bool {
    match value {
        Value::Bool(v) => *v,
        Value::Int(_) | Value::Double(_) | Value::Text(_) | Value::List(_) => {
            panic!("the row's type says this is a switch: {value:?}")
        }
    }
}

const DAY_MS: &str = "86400000";
const WEEK_MS: &str = "604800000";
const INFINITE: &str = "9223372036854775807";
const COMPRESSIONS: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
const HOUR: i64 = 3_600_000;
const MINUTE: i64 = 60_000;

macro_rules! row {
    ($name:expr, $kind:ident, $default:expr, $rule:expr, [$($synonym:literal $(* $scale:expr)?),*], $fill:expr, $doc:literal) => {
        TopicConfigDef {
            def: ConfigDef { name: $name, kind: ConfigType::$kind, default: Some($default), rule: $rule, doc: $doc },
            synonyms: &[$(Synonym { name: $synonym, scale: row!(@scale $($scale)?) }),*],
            internal: false,
            fill: $fill,
        }
    };
    (@scale $scale:expr) => { $scale };
    (@scale) => { 1 };
}

use Rule::{Any, AtLeast, Between};

/// Sorted by name. Defaults and bounds are those of Kafka 4.x.
#[rustfmt::skip]
static TABLE: &[TopicConfigDef] = &[
    row!("cleanup.policy", List, "delete", Rule::SubsetOf(&["compact", "delete"]), ["log.cleanup.policy"],
        |c, v| {
            let Value::List(items) = v else { panic!("the row's type says this is a list: {v:?}") };
            let has = |policy: &str| items.iter().any(|item| item == policy);
            c.cleanup_policy = CleanupPolicy { delete: has("delete"), compact: has("compact") };
        },
        "The retention policy: delete (by age and size), compact (keep the latest value of each key), both, or empty for none."),
    row!("compression.gzip.level", Int, "-1", Rule::GzipLevel, ["compression.gzip.level"],
        |c, v| c.compression_gzip_level = signed32(v), "The compression level when compression.type is gzip."),
    row!("compression.lz4.level", Int, "9", Between(1, 17), ["compression.lz4.level"],
        |c, v| c.compression_lz4_level = signed32(v), "The compression level when compression.type is lz4: 9 selects the fast mode; other levels are slower and compress better."),
    row!("compression.type", String, "producer", Rule::OneOf(COMPRESSIONS), ["compression.type"],
        |c, v| {
            let Value::Text(name) = v else { panic!("the row's type says this is text: {v:?}") };
            c.compression_type = match name.as_str() {
                "uncompressed" => CompressionType::Uncompressed,
                "zstd" => CompressionType::Zstd,
                "lz4" => CompressionType::Lz4,
                "snappy" => CompressionType::Snappy,
                "gzip" => CompressionType::Gzip,
                "producer" => CompressionType::Producer,
                other => panic!("the row's rule knows no {other}"),
            };
        },
        "The codec of stored batches: a specific codec, uncompressed, or producer to keep the producer's."),
    row!("compression.zstd.level", Int, "3", Between(-131_072, 22), ["compression.zstd.level"],
        |c, v| c.compression_zstd_level = signed32(v), "The compression level when compression.type is zstd."),
    row!("delete.retention.ms", Long, DAY_MS, AtLeast(0), ["log.cleaner.delete.retention.ms"],
        |c, v| c.delete_retention_ms = unsigned(v), "How long tombstones are retained in a compacted topic."),
    row!("errors.deadletterqueue.group.enable", Boolean, "false", Any, [],
        |c, v| c.accepts_dead_letters = flag(v), "Whether share groups may use this topic as a dead letter queue."),
    row!("file.delete.delay.ms", Long, "60000", AtLeast(0), ["log.segment.delete.delay.ms"],
        |c, v| c.file_delete_delay_ms = unsigned(v), "How long a file stays on disk after it is removed from the log."),
    row!("flush.messages", Long, INFINITE, AtLeast(1), ["log.flush.interval.messages"],
        |c, v| c.flush_messages = finite(v),
        "With write.caching, the number of records that may be acknowledged before an fsync. Without it, every record is fsynced first."),
    row!("flush.ms", Long, INFINITE, AtLeast(0), ["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
        |c, v| c.flush_ms = finite(v),
        "With write.caching, how long acknowledged records may wait for an fsync. Without it, every record is fsynced first."),
    row!("follower.replication.throttled.replicas", List, "", Rule::ThrottledReplicas, [],
        |_, _| {}, "The replicas that are throttled on the follower side."),
    row!("index.interval.bytes", Int, "4096", AtLeast(0), ["log.index.interval.bytes"],
        |c, v| c.index_interval_bytes = unsigned32(v), "The bytes of log between two entries of the offset index."),
    row!("leader.replication.throttled.replicas", List, "", Rule::ThrottledReplicas, [],
        |_, _| {}, "The replicas that are throttled on the leader side."),
    row!("local.retention.bytes", Long, "-2", AtLeast(-2), ["log.local.retention.bytes"],
        |c, v| c.local_retention_bytes = int(v), "The local retention size of a tiered partition; -2 uses retention.bytes."),
    row!("local.retention.ms", Long, "-2", AtLeast(-2), ["log.local.retention.ms"],
        |c, v| c.local_retention_ms = int(v), "The local retention time of a tiered partition; -2 uses retention.ms."),
    row!("max.compaction.lag.ms", Long, INFINITE, AtLeast(1), ["log.cleaner.max.compaction.lag.ms"],
        |c, v| c.max_compaction_lag_ms = unsigned(v), "The maximum time before a record becomes eligible for compaction."),
    row!("max.decompressed.message.bytes", Int, "2147483639", Between(1, 2_147_483_639), ["max.decompressed.message.bytes"],
        |c, v| c.max_decompressed_message_bytes = unsigned32(v),
        "The maximum decompressed size of a record in a compressed batch."),
    row!("max.message.bytes", Int, "1048588", AtLeast(0), ["message.max.bytes"],
        |c, v| c.max_message_bytes = unsigned32(v).min(millrace_types::limits::BATCH_BYTES_MAX as u32),
        "The maximum size of a record batch, after compression. Batches above 48 MiB are always rejected."),
    row!("message.timestamp.after.max.ms", Long, "3600000", AtLeast(0), ["log.message.timestamp.after.max.ms"],
        |c, v| c.message_timestamp_after_max_ms = unsigned(v), "How far a record's timestamp may be ahead of the broker's clock (CreateTime only)."),
    row!("message.timestamp.before.max.ms", Long, INFINITE, AtLeast(0), ["log.message.timestamp.before.max.ms"],
        |c, v| c.message_timestamp_before_max_ms = unsigned(v), "How far a record's timestamp may be behind the broker's clock (CreateTime only)."),
    row!("message.timestamp.type", String, "CreateTime", Rule::OneOf(&["CreateTime", "LogAppendTime"]), ["log.message.timestamp.type"],
        |c, v| {
            let append = matches!(v, Value::Text(name) if name == "LogAppendTime");
            c.message_timestamp_type = if append { TimestampType::LogAppendTime } else { TimestampType::CreateTime };
        },
        "Whether a record carries the time its producer set or the time it was appended."),
    row!("min.cleanable.dirty.ratio", Double, "0.5", Rule::Ratio, ["log.cleaner.min.cleanable.ratio"],
        |c, v| {
            let Value::Double(ratio) = v else { panic!("the row's type says this is a ratio: {v:?}") };
            c.min_cleanable_dirty_ratio = *ratio;
        },
        "The fraction of a log that must be uncompacted before the log is compacted again."),
    row!("min.compaction.lag.ms", Long, "0", AtLeast(0), ["log.cleaner.min.compaction.lag.ms"],
        |c, v| c.min_compaction_lag_ms = unsigned(v), "The minimum time that a record stays uncompacted."),
    row!("min.insync.replicas", Int, "1", AtLeast(1), ["min.insync.replicas"],
        |c, v| c.min_insync_replicas = Some(unsigned32(v)),
        "The minimum ISR size for a produce with acks=all. Unless set, 2 for a partition with three or more replicas, and otherwise 1."),
    row!("preallocate", Boolean, "false", Any, ["log.preallocate"],
        |c, v| c.preallocate = flag(v), "Whether a new segment's file is allocated at its full size."),
    row!("remote.copy.lag.bytes", Long, "-1", AtLeast(-1), ["log.remote.copy.lag.bytes"],
        |c, v| c.remote_copy_lag_bytes = limit(v), "The bytes that may accumulate before they are copied to remote storage."),
    row!("remote.copy.lag.ms", Long, "0", AtLeast(-1), ["log.remote.copy.lag.ms"],
        |c, v| c.remote_copy_lag_ms = limit(v), "How long a closed segment may wait before it is copied to remote storage."),
    row!(tiering::COPY_DISABLE, Boolean, "false", Any, [],
        |c, v| c.remote_log_copy_disable = flag(v), "Whether a tiered topic stops copying to remote storage."),
    row!(tiering::DELETE_ON_DISABLE, Boolean, "false", Any, [],
        |_, _| {}, "Whether remote data is deleted when tiering is switched off."),
    row!(tiering::ENABLE, Boolean, "false",
        Any, [],
        |c, v| c.remote_storage_enable = flag(v), "Whether old segments move to remote storage."),
    row!("retention.bytes", Long, "-1", Any, ["log.retention.bytes"],
        |c, v| c.retention_bytes = limit(v), "The size a partition may grow to before its oldest segments are deleted; -1 for no limit."),
    row!("retention.ms", Long, WEEK_MS, AtLeast(-1), ["log.retention.ms", "log.retention.minutes" * MINUTE, "log.retention.hours" * HOUR],
        |c, v| c.retention_ms = limit(v), "The age at which segments are deleted; -1 for no limit."),
    row!("segment.bytes", Int, "1073741824", AtLeast(1_048_576), ["log.segment.bytes"],
        |c, v| c.segment_bytes = unsigned32(v), "The size at which a segment is rolled."),
    row!("segment.index.bytes", Int, "10485760", AtLeast(4), ["log.index.size.max.bytes"],
        |c, v| c.segment_index_bytes = unsigned32(v), "The size of an index at which its segment is rolled."),
    row!("segment.jitter.ms", Long, "0", AtLeast(0), ["log.roll.jitter.ms", "log.roll.jitter.hours" * HOUR],
        |c, v| c.segment_jitter_ms = unsigned(v), "The maximum jitter of segment.ms, so that partitions do not all roll at once."),
    row!("segment.ms", Long, WEEK_MS, AtLeast(1), ["log.roll.ms", "log.roll.hours" * HOUR],
        |c, v| c.segment_ms = unsigned(v), "The age at which a segment is rolled even when it is not full."),
    row!("unclean.leader.election.enable", Boolean, "false", Any, ["unclean.leader.election.enable"],
        |c, v| c.unclean_leader_election_enable = flag(v), "Whether a replica outside the ISR may be elected leader as a last resort, at the risk of data loss."),
    row!("write.caching", Boolean, "false", Any, ["log.write.caching"],
        |c, v| c.write_caching = flag(v), "Millrace only: acknowledge from memory, bounded by flush.messages and flush.ms, instead of from stable storage."),
];

/// Confluent's settings, from feature level 4 on. Apache Kafka lacks them, so they are described only where they are set.
#[rustfmt::skip]
pub(super) static SCHEMA_VALIDATION: &[TopicConfigDef] = &[
    row!(
        "confluent.key.schema.validation",
        Boolean,
        "false",
        Any,
        [],
        |c, v| c.schema_validation.validates_keys = flag(v),
        "Whether a key must carry the ID of a schema that is registered under its subject."
    ),
    row!(
        "confluent.key.subject.name.strategy",
        String,
        STRATEGIES[0],
        Rule::AnyCase(STRATEGIES),
        [],
        |c, v| c.schema_validation.key_strategy = SubjectNameStrategy::of(&v.to_string()),
        "How the subject of a key's schema is named."
    ),
    row!(
        "confluent.schema.validation.context.name",
        String,
        "default",
        Any,
        [],
        |c, v| c.schema_validation.context = match v.to_string().as_str() {
            "default" => String::new(),
            name => name.trim_matches(':').trim_start_matches('.').to_owned(),
        },
        "The context of the schema registry in which schema IDs are looked up."
    ),
    row!(
        "confluent.value.schema.validation",
        Boolean,
        "false",
        Any,
        [],
        |c, v| c.schema_validation.validates_values = flag(v),
        "Whether a value must carry the ID of a schema that is registered under its subject."
    ),
    row!(
        "confluent.value.subject.name.strategy",
        String,
        STRATEGIES[0],
        Rule::AnyCase(STRATEGIES),
        [],
        |c, v| c.schema_validation.value_strategy = SubjectNameStrategy::of(&v.to_string()),
        "How the subject of a value's schema is named."
    ),
];

/// Allows segments below Kafka's minimum of 1 MiB, for tests of rolling and retention. Overrides every other setting of
/// the segment size.
static INTERNAL_SEGMENT_BYTES: TopicConfigDef = TopicConfigDef {
    def: ConfigDef {
        name: "internal.segment.bytes",
        kind: ConfigType::Int,
        default: None,
        rule: AtLeast(4096),
        doc: "The size at which a segment is rolled, below the usual minimum. For tests only.",
    },
    synonyms: &[],
    internal: true,
    fill: |c, v| c.segment_bytes = unsigned32(v),
};

/// The public topic settings, sorted by name.
pub fn topic_config_defs() -> &'static [TopicConfigDef] {
    TABLE
}

pub fn topic_config_def(name: &str) -> Option<&'static TopicConfigDef> {
    if name == INTERNAL_SEGMENT_BYTES.def.name {
        return Some(&INTERNAL_SEGMENT_BYTES);
    }
    TABLE
        .binary_search_by(|row| row.def.name.cmp(name))
        .ok()
        .map(|at| &TABLE[at])
        .or_else(|| SCHEMA_VALIDATION.iter().find(|row| row.def.name == name))
}
