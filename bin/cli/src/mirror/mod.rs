//! `millrace mirror`: copies a running cluster with the same offsets.

mod create;
mod promote;
mod status;

use millrace_client_manage::mirror;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::json_lines;
use millrace_common::failure::Failure;
use millrace_plumbing::text::bare;

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Check a source cluster, and start copying its records, configs, group offsets, ACLs and schemas
    Create(create::Args),
    /// Show the state and lag of topics and groups, and current errors
    Status(status::Args),
    /// Make topics writable once nothing is missing: a planned cutover
    Promote(promote::PromoteArgs),
    /// Make topics writable at once, without the source, and report what may be missing
    #[command(after_help = "Example:\n  millrace mirror failover old")]
    Failover(promote::Target),
    /// Delete a mirror whose topics are all promoted; the topics stay
    Delete(DeleteArgs),
}

#[derive(clap::Args)]
#[command(after_help = "Example:\n  millrace mirror delete old")]
struct DeleteArgs {
    /// The name of the mirror
    name: String,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: Args) -> Result<(), Failure> {
    match args.command {
        Command::Create(args) => create::run(args),
        Command::Status(args) => status::run(&args),
        Command::Promote(args) => promote::promote(&args),
        Command::Failover(args) => promote::failover(&args),
        Command::Delete(DeleteArgs {
            name,
            json,
            bootstrap,
        }) => {
            mirror::delete(&mut bootstrap.cluster()?, name.clone())?.map_err(Failure::new)?;
            if json {
                let deleted = serde_json::json!({"mirror": name, "deleted": true});
                return json_lines(&mut std::io::stdout().lock(), [&deleted])
                    .map_err(Failure::output);
            }
            eprintln!("Deleted the mirror {name}. Its topics and ACLs stay.");
            Ok(())
        }
    }
}

/// Parses a regular expression for topic names. No name has a comma, so a comma outside `{}` and `[]` separates alternatives.
fn topic_pattern(text: &str) -> Result<String, String> {
    let (mut depth, mut alternatives) = (0, vec![String::new()]);
    for c in bare(text).chars() {
        depth += i32::from("{[".contains(c)) - i32::from("}]".contains(c));
        match alternatives.last_mut() {
            Some(last) if c != ',' || depth > 0 => last.push(c),
            _ => alternatives.push(String::new()),
        }
    }
    let alternatives: Vec<&str> = alternatives
        .iter()
        .map(|one| one.trim())
        .filter(|one| !one.is_empty())
        .collect();
    if alternatives.is_empty() {
        return Err("the pattern is empty; use '.*' for every topic".into());
    }
    Ok(alternatives.join("|"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_topics_except_in_a_repetition() {
        for (text, pattern) in [
            ("a,b", "a|b"),
            ("a, b,\r\n", "a|b"),
            ("'.*'", ".*"),
            ("t[0-9]{1,3},u", "t[0-9]{1,3}|u"),
        ] {
            assert_eq!(topic_pattern(text).as_deref(), Ok(pattern));
        }
        assert!(topic_pattern(" , ").is_err());
    }
}
