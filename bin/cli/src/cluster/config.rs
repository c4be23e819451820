//! `millrace cluster config`: shows broker configs, and changes the dynamic ones.

use crate::group::shown;
use crate::table::table;
use millrace_client::{ClientError, Cluster, admin};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::key_value;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::Failure;
use millrace_meta::config::{Note, broker_config_defs, dynamic_warning, notes};
use millrace_wire::config_codes::{operation, resource, source};
use millrace_wire::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use serde_json::json;

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Args)]
struct Target {
    /// ID of one node [default: all nodes]
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show the configs of the online nodes, and where each value comes from
    #[command(after_help = "Example:\n  millrace cluster config get log.retention.ms")]
    Get {
        /// Config names [default: those that are set]
        key: Vec<String>,
        /// Include the defaults
        #[arg(long, short)]
        all: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Set dynamic configs, which override those given at startup
    #[command(after_help = "Example:\n  millrace cluster config set log.retention.ms=86400000")]
    Set {
        /// Configs by their Kafka names
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = key_value)]
        config: Vec<(String, String)>,
        #[command(flatten)]
        target: Target,
    },
    /// Remove dynamic configs
    #[command(after_help = "Example:\n  millrace cluster config unset log.retention.ms")]
    Unset {
        /// Config names
        #[arg(required = true)]
        key: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
}

pub fn run(args: Args) -> Result<(), Failure> {
    match args.command {
        Command::Get { key, all, target } => get(&target, &key, all),
        Command::Set { config, target } => alter(
            &target,
            config
                .into_iter()
                .map(|(key, value)| (key, Some(value)))
                .collect(),
        ),
        Command::Unset { key, target } => {
            alter(&target, key.into_iter().map(|key| (key, None)).collect())
        }
    }
}

impl Target {
    fn connect(&self) -> Result<(Cluster, Vec<i32>), Failure> {
        let mut cluster = self.bootstrap.cluster()?;
        cluster.retry(|cluster| cluster.metadata(Some(&[]), false))?;
        let mut online = cluster.nodes();
        online.sort_unstable();
        match self.node {
            Some(node) if !online.contains(&node) => Err(Failure::new(format!(
                "node {node} is not among the online brokers {online:?}"
            ))),
            node => Ok((cluster, node.map_or(online, |node| vec![node]))),
        }
    }
}

fn unknown(name: &str) -> Failure {
    Failure::new(format!("{} is not a broker config", shown(name)))
        .with_advice("`millrace cluster config get --all` lists them.")
}

fn get(target: &Target, keys: &[String], with_defaults: bool) -> Result<(), Failure> {
    let ((mut cluster, nodes), mut rows) = (target.connect()?, Vec::new());
    for node in nodes {
        for config in admin::describe_node_configs(&mut cluster, node)? {
            let source = match config.config_source {
                source::DYNAMIC_BROKER => "node",
                source::DYNAMIC_DEFAULT_BROKER => "cluster",
                source::STATIC_BROKER => "startup",
                _ => "default",
            };
            let name = config.name.to_string();
            if keys.contains(&name) || (keys.is_empty() && (with_defaults || source != "default")) {
                rows.push((
                    name,
                    node,
                    source,
                    config.value.map(|value| value.to_string()),
                ));
            }
        }
        // DescribeConfigs omits these unless they are set.
        for def in broker_config_defs()
            .iter()
            .filter(|row| row.hidden)
            .map(|row| &row.def)
        {
            let name = def.name.to_owned();
            if keys.contains(&name) && !rows.iter().any(|row| (&row.0, row.1) == (&name, node)) {
                rows.push((name, node, "default", def.default.map(str::to_owned)));
            }
        }
    }
    if let Some(key) = keys
        .iter()
        .find(|key| rows.iter().all(|row| row.0 != **key))
    {
        return Err(unknown(key));
    }
    rows.sort();
    let (out, rows) = (&mut std::io::stdout().lock(), rows.into_iter());
    let printed = if target.output.json {
        json_lines(out, rows.map(|(name, node, source, value)| json!({"name": name, "node": node, "source": source, "value": value})))
    } else {
        let rows = rows.map(|(name, node, source, value)| {
            vec![
                shown(&name),
                node.to_string(),
                source.to_owned(),
                shown(value.as_deref().unwrap_or("")),
            ]
        });
        table(out, &["NAME", "NODE", "SOURCE", "VALUE"], rows.collect())
    };
    printed.map_err(Failure::output)
}

fn alter(target: &Target, changes: Vec<(String, Option<String>)>) -> Result<(), Failure> {
    // Brokers accept unknown names, which a plugin might read. Unsetting one has to stay possible.
    for (name, _) in changes.iter().filter(|(_, value)| value.is_some()) {
        if notes([name.as_str()])
            .iter()
            .any(|note| matches!(note, Note::Unknown(_)))
        {
            return Err(unknown(name));
        }
    }
    let (mut cluster, _) = target.connect()?;
    let configs = changes
        .iter()
        .cloned()
        .map(|(name, value)| AlterableConfig {
            name: name.into(),
            config_operation: if value.is_some() {
                operation::SET
            } else {
                operation::DELETE
            },
            value: value.map(Into::into),
        });
    let resource_name = target
        .node
        .map_or_else(String::new, |node| node.to_string())
        .into();
    let resources = vec![AlterConfigsResource {
        resource_type: resource::BROKER,
        resource_name,
        configs: configs.collect(),
    }];
    let request = IncrementalAlterConfigsRequest {
        resources,
        validate_only: false,
    };
    cluster.retry(|cluster| {
        let response = match target.node {
            Some(node) => cluster.with_node(node, |conn| conn.call(&request))?,
            None => cluster.call_any(&request)?,
        };
        response.responses.iter().try_for_each(|result| {
            ClientError::check(
                || "the broker configs".to_owned(),
                result.error_code,
                result.error_message.as_deref(),
            )
        })
    })?;
    for line in changes
        .iter()
        .filter_map(|(name, value)| dynamic_warning(name, value.as_ref()?))
    {
        eprintln!("millrace: warning: {line}");
    }
    let names = Vec::from_iter(changes.iter().map(|(name, _)| name.as_str()));
    for Note::Unknown(line) | Note::WithoutEffect(line) in notes(names.iter().copied()) {
        eprintln!("millrace: warning: {line}");
    }
    target.output.report(
        json!({"configs": names, "node": target.node, "result": "altered"}),
        &format!("altered {}", names.join(", ")),
    )
}
