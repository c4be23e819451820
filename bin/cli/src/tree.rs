//! The command tree.

use crate::{
    acl, adopt, check, cluster, completions, group, log, man, mirror, partition, profile, quota,
    schema, serve, tier, tips, topic, txn, user,
};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use millrace_cli_records::{consume, produce};
use millrace_client::dial::PASSWORD_VARIABLE;
use millrace_common::config::{Config, Settings};
use millrace_common::failure::Failure;

/// The broker, which the main program provides.
pub struct Broker {
    /// Runs a broker until a signal stops it. The second argument lists the environment variables that some subcommand reads.
    pub serve: fn(Settings, &[String]) -> Result<(), Failure>,
    /// Returns the error with which `serve` would reject the settings.
    pub validate: fn(&Config) -> Result<(), Failure>,
    /// Tries the external services that authentication depends on.
    pub probe: fn(&Config) -> Vec<millrace_common::host::Finding>,
}

/// A durable log broker that speaks the Apache Kafka protocol.
#[derive(Parser)]
#[command(
    name = "millrace",
    version = millrace_common::version::FULL,
    propagate_version = true,
    max_term_width = 100
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a broker
    Serve(Box<serve::Args>),
    /// Check this machine's kernel, limits and ports, and measure disk fsync latency
    Check(Box<check::Args>),
    /// Show cluster health (ISR, under-replicated partitions); drain, remove and balance nodes; upgrade; create a CA for inter-node mTLS
    Cluster(cluster::Args),
    /// Create, list, describe, copy and delete topics, and alter their partition counts and configs
    Topic(topic::Args),
    /// Reassign partitions to other nodes, and elect leaders
    Partition(partition::Args),
    /// List, describe and delete consumer groups, show consumer lag, and reset offsets
    Group(group::Args),
    /// Show the state of tiered storage, and restore a lost cluster from its bucket
    Tier(tier::Args),
    /// Copy a running Kafka or Millrace cluster with the same offsets, to migrate or as a standby
    Mirror(mirror::Args),
    /// List, compare, check and register schemas
    Schema(schema::Args),
    /// List, add and remove ACLs (authorization)
    Acl(acl::Args),
    /// List, set and remove client quotas
    Quota(quota::Args),
    /// List, describe and abort transactions
    Txn(txn::Args),
    /// Add, list and delete SASL users (SCRAM credentials)
    User(user::Args),
    /// Produce lines, JSON, CSV or files to a topic
    Produce(Box<produce::Args>),
    /// Consume topics, alone or in a group, and print their records
    Consume(consume::Args),
    /// Import the log directories of an Apache Kafka broker
    Adopt(adopt::Args),
    /// Verify, dump and repair the log files of a stopped broker
    Log(log::Args),
    /// Benchmark brokers: scenarios, single workloads and hardware limits
    Perf(millrace_perf::cli::Args),
    /// Print shell completions
    Completions(completions::Args),
    /// Write manual pages
    #[command(hide = true)]
    Man(man::Args),
}

/// Runs the subcommand that the arguments of the process name.
pub fn run(broker: &Broker) -> Result<(), Failure> {
    match parse()?.command {
        Command::Serve(args) => (broker.serve)(args.settings, &variables()),
        Command::Check(args) => check::run(*args, broker),
        Command::Cluster(args) => cluster::run(args),
        Command::Topic(args) => topic::run(args),
        Command::Partition(args) => partition::run(args),
        Command::Group(args) => group::run(args),
        Command::Tier(args) => tier::run(args),
        Command::Mirror(args) => mirror::run(args),
        Command::Schema(args) => schema::run(args),
        Command::Acl(args) => acl::run(args),
        Command::Quota(args) => quota::run(args),
        Command::Txn(args) => txn::run(args),
        Command::User(args) => user::run(args),
        Command::Produce(args) => produce::run(*args),
        Command::Consume(args) => consume::run(args),
        Command::Adopt(args) => adopt::run(args),
        Command::Log(args) => log::run(args),
        Command::Perf(args) => {
            millrace_perf::cli::run(args).map_err(|error| Failure::new(error.to_string()))
        }
        Command::Completions(args) => completions::run(args, &mut command()),
        Command::Man(args) => man::run(args, command()),
    }
}

/// Reads the environment as it is now.
pub(crate) fn command() -> clap::Command {
    profile::add_flag(Cli::command())
}

/// Exits if the arguments are invalid, or ask for help.
fn parse() -> Result<Cli, Failure> {
    let args: Vec<_> = std::env::args_os().collect();
    let parse = || {
        command()
            .try_get_matches_from(&args)
            .unwrap_or_else(|error| tips::improve(error, command(), &args).exit())
    };
    let matches = parse();
    let matches = if profile::apply(&matches)? {
        parse()
    } else {
        matches
    };
    Ok(Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()))
}

/// Every environment variable that some subcommand reads.
fn variables() -> Vec<String> {
    fn collect(command: &clap::Command, into: &mut Vec<String>) {
        into.extend(
            command
                .get_arguments()
                .filter_map(|a| Some(a.get_env()?.to_str()?.to_string())),
        );
        command.get_subcommands().for_each(|sub| collect(sub, into));
    }
    // Passwords have variables and no flags.
    let mut names = vec![
        PASSWORD_VARIABLE.to_string(),
        user::NEW_PASSWORD_VARIABLE.to_string(),
        // Read by build.rs, often in the same shell.
        "MILLRACE_BUILD_COMMIT".to_string(),
    ];
    collect(&command(), &mut names);
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_tree_is_sound() {
        command().debug_assert();
    }

    #[test]
    fn every_leaf_command_shows_an_example() {
        fn look(command: &clap::Command, path: &str) {
            let path = format!("{path} {}", command.get_name());
            if command.get_subcommands().next().is_some() {
                command.get_subcommands().for_each(|sub| look(sub, &path));
            } else {
                let help = command
                    .get_after_help()
                    .map(|h| h.to_string())
                    .unwrap_or_default();
                assert!(
                    help.contains("Example"),
                    "`{}` has no example in its help",
                    path.trim()
                );
            }
        }
        look(&Cli::command(), "");
    }

    /// The first cells of the rows of the tables on a page of the manual.
    fn rows(page: &str) -> Vec<String> {
        let path = format!("{}/../docs/{page}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).expect("the page is there");
        let rows = text.lines().filter_map(|line| line.strip_prefix("| `"));
        rows.map(|row| format!("`{row}")).collect()
    }

    #[test]
    fn the_manual_lists_every_setting() {
        let rows = rows("configuration.md");
        let cli = Cli::command();
        let serve = cli.find_subcommand("serve").expect("it is there");
        let settings = serve.get_arguments().filter(|arg| !arg.is_hide_set());
        let expected = settings.filter_map(|arg| {
            let variable = arg.get_env()?.to_str()?;
            Some(format!("`{}` | `{variable}` |", arg.get_long()?))
        });
        let expected: Vec<String> = expected.filter(|row| !row.contains("`config`")).collect();
        assert!(expected.len() > 10, "{expected:?}");
        let found = rows.iter().filter(|row| row.contains("`MILLRACE_"));
        for (row, expected) in found.clone().zip(&expected) {
            assert!(row.starts_with(expected), "{row} should begin {expected}");
        }
        assert_eq!(found.count(), expected.len());
    }

    #[test]
    fn the_manual_lists_every_command() {
        let rows = rows("commands.md");
        let cli = Cli::command();
        for command in cli.get_subcommands().filter(|c| !c.is_hide_set()) {
            let row = format!("`millrace {}", command.get_name());
            let row = rows.iter().find(|r| r.starts_with(&row));
            let row = row.unwrap_or_else(|| panic!("`{}` has no row", command.get_name()));
            let commands = row.split(" | ").next().unwrap_or_default();
            let named: Vec<&str> = commands.split('`').skip(1).step_by(2).collect();
            let named = named.iter().filter_map(|name| name.split(' ').next_back());
            let there = command.get_subcommands().map(clap::Command::get_name);
            let mut there: Vec<&str> = there.collect();
            if there.is_empty() {
                there.push(command.get_name());
            }
            let (mut named, mut there): (Vec<&str>, _) = (named.collect(), there);
            named.sort_unstable();
            there.sort_unstable();
            assert_eq!(named, there, "{commands}");
        }
    }

    #[test]
    fn variables_are_collected_from_the_tree() {
        for name in ["MILLRACE_DATA_DIR", "MILLRACE_PASSWORD"] {
            assert!(variables().iter().any(|known| known == name), "{name}");
        }
    }

    #[test]
    fn every_reporting_command_has_the_flag() {
        fn check(command: &clap::Command) {
            let name = command.get_name();
            if !["serve", "local", "perf", "completions", "man"].contains(&name) {
                let has_flag = command
                    .get_arguments()
                    .any(|arg| arg.get_long() == Some("json"));
                assert!(has_flag || command.has_subcommands(), "{name}");
                command.get_subcommands().for_each(check);
            }
        }
        check(&Cli::command());
    }
}
