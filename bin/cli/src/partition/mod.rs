//! The subcommands of `millrace partition`.

mod elect;
mod plan_file;
mod reassign;

use millrace_client::Cluster;
use millrace_common::failure::Failure;

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Reassign partitions to other nodes, or change their replication factor
    Move(reassign::Args),
    /// Elect the preferred leaders of partitions, or hold unclean elections
    Elect(elect::Args),
}

pub fn run(args: Args) -> Result<(), Failure> {
    match args.command {
        Command::Move(args) => reassign::run(&args),
        Command::Elect(args) => elect::run(&args),
    }
}

/// The partitions that the command line names: `given`, or else all of the topic.
fn select(cluster: &mut Cluster, topic: &str, given: &[i32]) -> Result<Vec<i32>, Failure> {
    let count = cluster.topic_once(topic, false)?.partitions.len() as i32;
    match given.iter().find(|index| !(0..count).contains(*index)) {
        Some(index) => Err(Failure::new(format!(
            "topic {topic} has no partition {index}: its partitions are 0 to {}",
            count - 1
        ))),
        None if given.is_empty() => Ok((0..count).collect()),
        None => Ok(given.to_vec()),
    }
}
