//! `millrace topic copy`: copies the committed records of a topic, partition by partition, within a cluster or to another.
//!
//! Only one fetch response and the producer's buffer are in memory at a time.

use super::destination::Destination;
use super::exposure::Readers;
use crate::group::counted;
use millrace_cli_records::copy::{Limits, copy_records};
use millrace_cli_records::expiry::{Expiry, config_value, visible_configs};
use millrace_cli_records::stable::wait_for_transactions;
use millrace_client::admin::{self, TopicConfigEntry};
use millrace_client::cluster::TopicMetadata;
use millrace_client::producer::{Producer, ProducerOptions};
use millrace_client::{ClientError, Cluster, IsolationLevel};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::interrupt;
use millrace_common::command::key_value;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_common::position::{self, Logs, Position, TopicRange};
use millrace_meta::config::RETENTION_SETTINGS;
use millrace_records::Compression;
use millrace_wire::ErrorCode;
use serde_json::json;

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    millrace topic copy orders orders-backup\n  \
    millrace topic copy orders january --from 2026-01-01 --to 2026-02-01 --config retention.ms=-1\n  \
    millrace topic copy orders --bootstrap old.example:9092 --dest-bootstrap new.example:9092\n\n\
    Records keep their partition, order, key, headers and timestamp, but get new offsets. Aborted records are\n\
    skipped. A new topic gets the source's partition count and config overrides, and in another cluster its\n\
    retention. The copy fails if it would be incomplete, or if more principals could read it than the source.")]
pub struct Args {
    /// Topic to copy
    topic: String,
    /// Name of the copy [default with --dest-bootstrap: the same name]
    #[arg(required_unless_present = "dest_bootstrap")]
    copy: Option<String>,
    /// Start position, as for `millrace consume`
    #[arg(
        long,
        value_name = "WHERE",
        default_value = "beginning",
        allow_hyphen_values = true
    )]
    from: Position,
    /// Stop before this position
    #[arg(
        long,
        value_name = "WHERE",
        default_value = "end",
        allow_hyphen_values = true
    )]
    to: Position,
    /// Copy even if the destination topic has records
    #[arg(long)]
    append: bool,
    /// Replication factor of a new topic [default: the source's; with --dest-bootstrap, that cluster's default]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Config of a new topic, which overrides the source's (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(super) config: Vec<(String, String)>,
    /// Do not copy the source's configs
    #[arg(long)]
    no_configs: bool,
    /// Copy records even if the retention of the destination then deletes them
    #[arg(long)]
    accept_data_loss: bool,
    /// Copy the records even if more principals can then read them
    #[arg(long)]
    ignore_acls: bool,
    /// Compression codec for record batches
    #[arg(long, short = 'z', value_name = "CODEC", default_value = "zstd",
        value_parser = ["none", "gzip", "snappy", "lz4", "zstd"])]
    compression: String,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    destination: Destination,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    interrupt::install();
    let name = args.copy.as_ref().unwrap_or(&args.topic);
    let mut source = args.bootstrap.cluster_without_deadline()?;
    let topic = source.topic(&args.topic, false)?;
    let range = committed_range(args, &mut source)?;
    let target = args.destination.connect(&args.bootstrap)?;
    let mut job = Job {
        args,
        name,
        topic,
        source,
        target,
        deferred: Vec::new(),
    };
    let limits = job.prepare()?;
    let copied = job.transfer(range, &limits);
    let configured = job.set_deferred_configs();
    if let (Err(_), Err(failure)) = (&copied, &configured) {
        eprintln!("millrace: {failure}");
    }
    let records = copied?;
    eprintln!(
        "millrace: note: only records and topic configs are copied, not offsets, the progress of groups, producer state, schemas or ACLs"
    );
    args.output.report(
        json!({"topic": args.topic, "result": "copied", "destination": name, "records": records}),
        &format!(
            "copied {} from {} to {name}",
            counted(records as usize, "record"),
            args.topic
        ),
    )?;
    configured
}

/// Ends at the high watermark, and not before an open transaction.
fn committed_range(args: &Args, source: &mut Cluster) -> Result<TopicRange, Failure> {
    let logs = Logs::look_up(source, &args.topic, &[], IsolationLevel::Uncommitted)?;
    let range = position::ranges(source, &[logs], args.from, Some(args.to))?.remove(0);
    wait_for_transactions(source, &range)?;
    Ok(range)
}

struct Job<'a> {
    args: &'a Args,
    /// Of the copy.
    name: &'a str,
    topic: TopicMetadata,
    source: Cluster,
    target: Cluster,
    /// Configs that would replace or reject the original timestamps, and are therefore set last.
    deferred: Vec<(String, Option<String>)>,
}

impl Job<'_> {
    /// Creates or checks the destination topic.
    fn prepare(&mut self) -> Result<Limits, Failure> {
        let destination = &self.args.destination;
        // Without retries, so that a listener that needs SASL is reported at once.
        let existing = match self.target.topic_once(self.name, false) {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => None,
            found => Some(found.map_err(|error| destination.blame(error))?),
        };
        let configs = match visible_configs(&mut self.source, &self.topic.name)? {
            Some(configs) => configs,
            None if self.args.no_configs => Vec::new(),
            None => {
                return Err(Failure::new(format!("not authorized to describe the configs of {}", self.topic.name))
                    .with_advice("Copying configs needs the describe-configs ACL; --no-configs copies only the records."));
            }
        };
        self.check_readers()?;
        let mut created_with = Vec::new();
        match existing {
            Some(existing) => self.check_existing(&existing)?,
            None => {
                created_with = self
                    .create(&configs)
                    .map_err(|error| destination.blame(error))?
            }
        }
        let actual = visible_configs(&mut self.target, self.name)
            .map_err(|error| destination.blame(error))?;
        let actual = actual.unwrap_or_else(|| {
            let entry = |(name, value)| TopicConfigEntry {
                name,
                value: Some(value),
                set_on_topic: true,
            };
            created_with.into_iter().map(entry).collect()
        });
        self.check_differences(&configs, &actual)?;
        let expiry = Expiry::of(self.name, &actual);
        // At the same retention, the source is about to delete its expired records too.
        let is_at_risk = expiry.is_sooner_than(&Expiry::of(&self.topic.name, &configs));
        Ok(Limits {
            batch_bytes_max: config_value(&actual, "max.message.bytes")
                .and_then(|bytes| bytes.parse().ok())
                .unwrap_or(usize::MAX),
            expiry: (is_at_risk && !self.args.accept_data_loss).then_some(expiry),
        })
    }

    fn check_readers(&mut self) -> Result<(), Failure> {
        if self.args.ignore_acls {
            return Ok(());
        }
        let explain = |error: ClientError| {
            match error.code() {
            Some(ErrorCode::ClusterAuthorizationFailed) => {
                Failure::new(format!("nothing was copied: cannot compare who may read the source and the copy: {error}"))
                    .with_advice("That needs the describe and describe-configs ACLs on the cluster; --ignore-acls skips the check.")
            }
            _ => error.into(),
        }
        };
        // Within a cluster, a hidden setting applies to both topics.
        let source = Readers::of(
            &mut self.source,
            &self.topic.name,
            !self.args.destination.is_given(),
        )
        .map_err(explain)?;
        if source.is_everyone() {
            return Ok(());
        }
        let copy = Readers::of(&mut self.target, self.name, true)
            .map_err(|error| self.args.destination.blame(explain(error)))?;
        copy.check_within(&source, self.name)
    }

    fn check_existing(&mut self, existing: &TopicMetadata) -> Result<(), Failure> {
        let (args, name) = (self.args, self.name);
        let reject = |why: &str, advice: &str| {
            Err(Failure::new(format!(
                "nothing was copied: the destination topic {name} {why}"
            ))
            .with_advice(advice))
        };
        // Addresses do not identify a cluster. Nor does its ID alone: container images often share one.
        let cluster_id = |cluster: &mut Cluster| {
            cluster
                .metadata(Some(&[]), false)
                .map(|metadata| metadata.cluster_id)
        };
        if name == self.topic.name
            && existing.id == self.topic.id
            && cluster_id(&mut self.source)? == cluster_id(&mut self.target)?
        {
            return reject(
                "is the source itself",
                "Choose another name, or another cluster with --dest-bootstrap.",
            );
        }
        let (found, needed) = (existing.partitions.len(), self.topic.partitions.len());
        if found != needed {
            return reject(
                &format!(
                    "has {}, but the source has {needed}",
                    counted(found, "partition")
                ),
                "Choose a name that is not in use.",
            );
        }
        if !args.config.is_empty() || args.replication_factor.is_some() {
            return reject(
                "exists already",
                "Omit --config and --replication-factor, which apply only to a new topic.",
            );
        }
        let logs = Logs::look_up(&mut self.target, name, &[], IsolationLevel::Uncommitted)
            .map_err(|error| args.destination.blame(error))?;
        if logs.begins != logs.ends && name == millrace_registry::TOPIC {
            return reject(
                "has schemas, whose IDs would clash",
                "Import the schemas into a new context, in IMPORT mode.",
            );
        }
        if logs.begins != logs.ends && !args.append {
            return reject(
                "has records",
                "Choose another name, or add to them with --append.",
            );
        }
        eprintln!("millrace: note: the destination topic {name} exists, and keeps its configs");
        Ok(())
    }

    /// Returns the configs of the new topic.
    fn create(
        &mut self,
        source_configs: &[TopicConfigEntry],
    ) -> Result<Vec<(String, String)>, Failure> {
        let mut configs = self.args.config.clone();
        for TopicConfigEntry {
            name,
            value,
            set_on_topic,
        } in source_configs
            .iter()
            .filter(|_| !self.args.no_configs)
            .cloned()
        {
            let is_pinned =
                self.args.destination.is_given() && RETENTION_SETTINGS.contains(&name.as_str());
            // Throttles name the source's replicas.
            if !(set_on_topic || is_pinned)
                || self.is_overridden(&name)
                || name.ends_with(".throttled.replicas")
            {
                continue;
            }
            match value {
                None => eprintln!(
                    "millrace: warning: config {name} is not copied, because the broker hides its value"
                ),
                Some(value) if restricts_timestamps(&name, &value) => {
                    self.deferred.push((name, Some(value)))
                }
                Some(value) if name.ends_with(".schema.validation") && value == "true" => {
                    eprintln!(
                        "millrace: note: config {name} is not copied; set it once the copy's subjects are registered"
                    )
                }
                Some(value) => configs.push((name, value)),
            }
        }
        let replicas = self.replication_factor()?;
        admin::create_topic(
            &mut self.target,
            self.name,
            self.topic.partitions.len() as i32,
            replicas,
            &configs,
        )
        .map_err(|error| match error.code() {
            Some(ErrorCode::InvalidConfig) => Failure::from(error)
                .with_advice("Override the config with --config, or add --no-configs."),
            _ => error.into(),
        })?;
        Ok(configs)
    }

    /// -1 leaves the choice to the broker, which then adds replicas as the cluster grows.
    fn replication_factor(&mut self) -> Result<i16, ClientError> {
        if self.args.replication_factor.is_some() || self.args.destination.is_given() {
            return Ok(self.args.replication_factor.unwrap_or(-1));
        }
        // No response tells who chose the source's factor, so one that equals the default counts as automatic.
        let default = admin::default_replication_factor(&mut self.target, self.name)?;
        let first = self.topic.partitions.first();
        let inherited = first.map(|partition| partition.replicas.len() as i16);
        Ok(inherited
            .filter(|factor| Some(*factor) != default)
            .unwrap_or(-1))
    }

    fn is_overridden(&self, config: &str) -> bool {
        self.args.config.iter().any(|(name, _)| name == config)
    }

    /// Rejects a default of the destination that deletes more than the source does, and warns of such a config of the topic itself.
    fn check_differences(
        &self,
        source: &[TopicConfigEntry],
        actual: &[TopicConfigEntry],
    ) -> Result<(), Failure> {
        for TopicConfigEntry {
            name,
            value,
            set_on_topic,
        } in actual
        {
            let both = config_value(source, name).zip(value.as_deref());
            let Some((before, now)) = both.filter(|(before, now)| {
                deletes_more(name, now, before) && !self.is_overridden(name)
            }) else {
                continue;
            };
            let difference = format!("{name} is {now} for the copy, but {before} for the source");
            if !set_on_topic && !self.args.accept_data_loss {
                return Err(Failure::new(format!("nothing was copied: {difference}")).with_advice(format!(
                    "Keep the records with `millrace topic alter {} --config {name}={before}`, or copy them all the same with --accept-data-loss.",
                    self.name
                )));
            }
            eprintln!("millrace: warning: {difference}");
        }
        if config_value(actual, "message.timestamp.type") == Some("LogAppendTime") {
            eprintln!(
                "millrace: warning: the records get new timestamps, because message.timestamp.type of the copy is LogAppendTime"
            );
        }
        Ok(())
    }

    /// Returns the number of records.
    fn transfer(&mut self, range: TopicRange, limits: &Limits) -> Result<u64, Failure> {
        let compression = Compression::from_name(&self.args.compression)
            .expect("the parser allows known names only");
        let producer = Producer::open(
            &mut self.target,
            self.name,
            ProducerOptions {
                acks: -1,
                compression,
            },
        );
        let mut producer = producer.map_err(|error| self.args.destination.blame(error))?;
        let blame = |error: ClientError| self.args.destination.blame(error);
        let (source, target) = (&mut self.source, &mut self.target);
        match copy_records(source, range, target, &mut producer, limits, &blame) {
            Ok(()) => Ok(producer.acknowledged()),
            Err(failure) => Err(Failure::new(failure.to_string()).with_advice(format!(
                "The copy {} is incomplete ({} acknowledged). Copying again starts over, so remove these records first.",
                self.name,
                counted(producer.acknowledged() as usize, "record")
            ))),
        }
    }

    fn set_deferred_configs(&mut self) -> Result<(), Failure> {
        if self.deferred.is_empty() {
            return Ok(());
        }
        admin::alter_configs(&mut self.target, self.name, &self.deferred).map_err(|error| {
            Failure::new(format!(
                "cannot set the message.timestamp.* configs of the copy: {error}"
            ))
            .with_advice("Set them with `millrace topic alter`.")
        })
    }
}

/// A limit on future timestamps is not among these: the source's may be wider than the default.
fn restricts_timestamps(config: &str, value: &str) -> bool {
    matches!(
        (config.strip_prefix("message.timestamp."), value),
        (Some("type"), "LogAppendTime") | (Some("before.max.ms" | "difference.max.ms"), _)
    )
}

/// Whether a topic with this value of `config` deletes records that one with `other` keeps. [`Expiry`] checks the age of each record.
fn deletes_more(config: &str, value: &str, other: &str) -> bool {
    let limit = |bytes: &str| bytes.parse().unwrap_or(u64::MAX);
    match config {
        "cleanup.policy" => value.contains("compact") && !other.contains("compact"),
        "retention.bytes" => limit(value) < limit(other),
        _ => false,
    }
}
