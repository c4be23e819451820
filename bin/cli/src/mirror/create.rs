//! `millrace mirror create`.

use super::topic_pattern;
use crate::tier::with_response_timeout;
use millrace_client_manage::mirror;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::print_as;
use millrace_common::failure::Failure;
use millrace_engine::mirror::status::CreationReport;
use millrace_meta::mirrors::MirrorSpec;
use millrace_plumbing::host_port::HostPort;
use millrace_plumbing::text::{bare, visible};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(clap::Args)]
#[command(after_help = "\
The brokers connect to the source, not this command. The source is only read.

Examples:
  millrace mirror create old --source kafka1:9092 --topics '.*'
  millrace mirror create old --source kafka1:9093,kafka2:9093 --source-config /etc/millrace/old.properties --topics 'orders,billing\\..*'")]
pub struct Args {
    /// A name for the mirror
    name: String,
    /// Bootstrap brokers of the source, separated by commas: Apache Kafka 2.8 or newer, or Millrace
    #[arg(long, required = true, value_name = "HOST:PORT", value_delimiter = ',')]
    source: Vec<HostPort>,
    /// Client properties file with the TLS and SASL settings for the source; every node needs it at this path
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// The topics to copy, including future ones: names or regular expressions, separated by commas
    #[arg(long, value_name = "PATTERN", value_parser = topic_pattern)]
    topics: String,
    /// The topics to leave out
    #[arg(long, value_name = "PATTERN", value_parser = topic_pattern)]
    exclude: Option<String>,
    /// Do not copy ACLs: only this cluster's settings protect the copy
    #[arg(long)]
    no_acls: bool,
    /// Let ACLs that only this cluster has apply to the copy
    #[arg(long, conflicts_with = "no_acls")]
    keep_local_acls: bool,
    /// Replicas of each partition [default: this cluster's default]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A replication or tiering config for new topics, such as remote.storage.enable=true; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    config: Vec<(String, String)>,
    /// Change the options of an existing mirror, for example the source's addresses; its topics stay, and deleted ones are copied again
    #[arg(long)]
    replace: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = bare(text).split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.trim().to_owned(), bare(value).to_owned()))
}

pub fn run(args: Args) -> Result<(), Failure> {
    let absolute = |path: PathBuf| {
        let absolute = std::path::absolute(&path)
            .ok()
            .and_then(|path| path.into_os_string().into_string().ok());
        absolute.ok_or_else(|| {
            Failure::new(format!(
                "--source-config {} is not a usable path",
                path.display()
            ))
        })
    };
    let spec = MirrorSpec {
        name: args.name.clone(),
        source: args.source.iter().map(ToString::to_string).collect(),
        source_config: args.source_config.map(absolute).transpose()?,
        topics: args.topics,
        exclude: args.exclude,
        copies_acls: !args.no_acls,
        replication_factor: args.replication_factor,
        topic_config: args.config.into_iter().collect(),
    };
    // Fails with the usual advice if this cluster is unreachable.
    args.bootstrap.cluster()?;
    let created = mirror::create(
        &mut with_response_timeout(&args.bootstrap, RESPONSE_TIMEOUT)?,
        spec,
        args.replace,
        args.keep_local_acls,
    )?;
    let report = created.map_err(|why| Failure::new(why).with_advice("Nothing was changed."))?;
    print_as(args.json, [&report], |out| print(&args.name, &report, out))
}

fn print(name: &str, report: &CreationReport, out: &mut impl Write) -> io::Result<()> {
    writeln!(
        out,
        "source      cluster {}",
        visible(&report.source_cluster_id)
    )?;
    writeln!(out, "topics      {}", report.topics.len())?;
    writeln!(out, "partitions  {}", report.partitions)?;
    writeln!(out, "records     {}", report.records)?;
    writeln!(out, "groups      {}", report.groups)?;
    writeln!(out, "ACLs        {}", report.acls)?;
    for warning in &report.warnings {
        writeln!(out, "warning     {}", visible(warning))?;
    }
    writeln!(
        out,
        "note        passwords, quotas, transactional IDs, mirrors, and the configs of brokers and of groups other than share groups are not copied"
    )?;
    writeln!(
        out,
        "\nCopying. Follow it with `millrace mirror status {name}`."
    )
}
