//! `millrace quota`: lists, sets and removes client quotas.
//!
//! A change must name its entity, so that an omitted flag never sets a quota for all clients.

use crate::table::table;
use crate::user;
use millrace_client::ClientError;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::Failure;
use millrace_common::model::QuotaSummary;
use millrace_meta::access::Quota;
use millrace_plumbing::byte_size::ByteSize;
use millrace_plumbing::text::visible;
use millrace_wire::alter_client_quotas::{AlterClientQuotasRequest, AlterEntryData, OpData};
use millrace_wire::describe_client_quotas::{DescribeClientQuotasRequest, EntityData, EntryData};
use millrace_wire::{Double, Str};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Write};

/// Stands for all that have no quota by their name.
const OTHERS: &str = "*";

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List client quotas
    List(List),
    /// Set client quotas
    Set(Box<Set>),
    /// Remove all quotas of a user, client ID or IP address
    Remove(Remove),
}

/// The entity that a quota applies to.
#[derive(clap::Args)]
struct EntityArgs {
    /// User name, or * for the default user quota
    #[arg(value_name = "USER", required_unless_present_any = ["client_id", "address"])]
    name: Option<String>,
    /// Client ID, alone or combined with a user; * for the default
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// IP address, or * for the default
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["name", "client_id"])]
    address: Option<String>,
}

impl EntityArgs {
    fn entity(&self) -> Vec<EntityData> {
        let parts = [
            ("user", &self.name),
            ("client-id", &self.client_id),
            ("ip", &self.address),
        ];
        let part = |(kind, name): (&'static str, &Option<String>)| {
            let name = name.as_ref()?;
            Some(EntityData {
                entity_type: Str::from_static(kind),
                entity_name: (name != OTHERS).then(|| Str::from(name.clone())),
            })
        };
        parts.into_iter().filter_map(part).collect()
    }
}

#[derive(clap::Args)]
#[command(after_help = "Example:\n  millrace quota list")]
struct List {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
                  millrace quota set app --produce 10MiB --consume 20MiB\n  \
                  millrace quota set '*' --thread 50\n  \
                  millrace quota set --address '*' --connections 20\n\n\
                  Quotas are enforced per broker. The most specific quota applies: user and client ID, then user,\n\
                  then client ID. A name takes precedence over *.")]
struct Set {
    #[command(flatten)]
    whom: EntityArgs,
    /// Produce bytes per second (producer_byte_rate)
    #[arg(long, value_name = "BYTES")]
    produce: Option<ByteSize>,
    /// Fetched bytes per second (consumer_byte_rate)
    #[arg(long, value_name = "BYTES")]
    consume: Option<ByteSize>,
    /// Request time as a percentage of one thread (request_percentage)
    #[arg(long, value_name = "PERCENT")]
    thread: Option<f64>,
    /// Partitions created or deleted per second (controller_mutation_rate)
    #[arg(long, value_name = "NUMBER")]
    partitions: Option<f64>,
    /// New connections per second from an IP address (connection_creation_rate)
    #[arg(long, value_name = "NUMBER")]
    connections: Option<f64>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

impl Set {
    fn limits(&self) -> Vec<(Quota, f64)> {
        let bytes = |size: &Option<ByteSize>| size.as_ref().map(|size| size.0 as f64);
        let all = [
            (Quota::ProducerByteRate, bytes(&self.produce)),
            (Quota::ConsumerByteRate, bytes(&self.consume)),
            (Quota::RequestPercentage, self.thread),
            (Quota::ControllerMutationRate, self.partitions),
            (Quota::ConnectionCreationRate, self.connections),
        ];
        let given = all.into_iter();
        given
            .filter_map(|(quota, limit)| Some((quota, limit?)))
            .collect()
    }
}

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millrace quota remove app\n  millrace quota remove --address '*'"
)]
struct Remove {
    #[command(flatten)]
    whom: EntityArgs,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: Args) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    match args.command {
        Command::List(list) => run_list(&list, &mut out),
        Command::Set(set) => run_set(&set, &mut out),
        Command::Remove(remove) => run_remove(&remove),
    }
}

const HEAD: [&str; 5] = ["USER", "CLIENT-ID", "ADDRESS", "QUOTA", "LIMIT"];

fn row(entity: &[EntityData], quota: &str, limit: f64) -> Vec<String> {
    let name = |kind: &str| {
        let part = entity.iter().find(|part| *part.entity_type == *kind);
        part.map_or_else(String::new, |part| {
            visible(part.entity_name.as_deref().unwrap_or(OTHERS))
        })
    };
    vec![
        name("user"),
        name("client-id"),
        name("ip"),
        quota.to_string(),
        limit.to_string(),
    ]
}

fn entity_names(entity: &[EntityData]) -> BTreeMap<String, Option<String>> {
    let part = |part: &EntityData| {
        (
            part.entity_type.to_string(),
            part.entity_name.as_deref().map(str::to_string),
        )
    };
    entity.iter().map(part).collect()
}

fn run_list(args: &List, out: &mut impl Write) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let answer = cluster.retry(|cluster| {
        let answer = cluster.call_any(&DescribeClientQuotasRequest::default())?;
        let why = answer.error_message.as_deref();
        ClientError::check(|| "the quotas".to_string(), answer.error_code, why)?;
        Ok(answer)
    })?;
    // Null is an empty list: an error was told above.
    let entries = answer.entries.unwrap_or_default();
    if args.output.json {
        let summaries = entries.iter().map(|entry| QuotaSummary {
            entity: entity_names(&entry.entity),
            quotas: entry
                .values
                .iter()
                .map(|value| (value.key.to_string(), value.value.0))
                .collect(),
        });
        return json_lines(out, summaries).map_err(Failure::output);
    }
    let of = |entry: &EntryData| {
        let values = entry.values.iter();
        let rows = values.map(|value| row(&entry.entity, &value.key, value.value.0));
        rows.collect::<Vec<_>>()
    };
    table(out, &HEAD, entries.iter().flat_map(of).collect()).map_err(Failure::output)
}

fn run_set(args: &Set, out: &mut impl Write) -> Result<(), Failure> {
    args.whom.name.as_deref().map_or(Ok(()), user::check_name)?;
    let limits = args.limits();
    if limits.is_empty() {
        return Err(Failure::new("no quota was specified").with_advice(
            "Specify one, such as --produce 10MiB; see `millrace quota set --help`.",
        ));
    }
    let ops = limits.iter().map(|(quota, limit)| OpData {
        key: Str::from_static(quota.name()),
        value: Double(*limit),
        remove: false,
    });
    let entity = args.whom.entity();
    alter(&args.bootstrap, &entity, ops.collect())?;
    if args.output.json {
        let quotas = limits
            .iter()
            .map(|(quota, limit)| (quota.name().to_string(), *limit));
        let summary = QuotaSummary {
            entity: entity_names(&entity),
            quotas: quotas.collect(),
        };
        return json_lines(out, [summary]).map_err(Failure::output);
    }
    let rows = limits.iter();
    let rows = rows.map(|(quota, limit)| row(&entity, quota.name(), *limit));
    table(out, &HEAD, rows.collect()).map_err(Failure::output)
}

fn run_remove(args: &Remove) -> Result<(), Failure> {
    let is_address = args.whom.address.is_some();
    let of_kind = |quota: &Quota| (*quota == Quota::ConnectionCreationRate) == is_address;
    let ops = Quota::ALL.into_iter().filter(of_kind).map(|quota| OpData {
        key: Str::from_static(quota.name()),
        value: Double(0.0),
        remove: true,
    });
    alter(&args.bootstrap, &args.whom.entity(), ops.collect())?;
    args.output.report(
        json!({"entity": entity_names(&args.whom.entity()), "result": "removed"}),
        "removed",
    )
}

/// Changes the quotas of one entity. Doing so twice changes nothing more.
fn alter(bootstrap: &Bootstrap, entity: &[EntityData], ops: Vec<OpData>) -> Result<(), Failure> {
    let entry = AlterEntryData {
        entity: entity.to_vec(),
        ops,
    };
    let request = AlterClientQuotasRequest {
        entries: vec![entry],
        validate_only: false,
    };
    let mut cluster = bootstrap.cluster()?;
    cluster.retry(|cluster| {
        let answer = cluster.call_controller(&request)?;
        answer.entries.into_iter().try_for_each(|entry| {
            let why = entry.error_message.as_deref();
            ClientError::check(|| "the quota".to_string(), entry.error_code, why)
        })
    })?;
    Ok(())
}
