//! `millrace txn`: lists, describes and aborts transactions.

use crate::group::{first_of, number, shown};
use crate::table::table;
use crate::visibility;
use millrace_client::transactions::{self, TransactionDescription, TransactionListing};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::Output;
use millrace_common::failure::{Failure, each};
use serde_json::json;
use std::io::{self, Write};

/// Every state that a transactional id has in Apache Kafka.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the transactional IDs of all brokers
    List(ListArgs),
    /// Show the state and partitions of transactions
    Describe(DescribeArgs),
    /// Abort transactions and fence their producers
    Abort(AbortArgs),
}

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  millrace txn list\n  millrace txn list --state ongoing")]
struct ListArgs {
    /// List only transactional IDs in this state (repeatable)
    #[arg(long, short, value_name = "STATE", ignore_case = true,
          value_parser = clap::builder::PossibleValuesParser::new(STATES))]
    state: Vec<String>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(after_help = "Example:\n  millrace txn describe payments")]
struct DescribeArgs {
    /// Transactional IDs
    #[arg(required = true)]
    id: Vec<String>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(after_help = "Example:\n  \
    millrace txn abort payments\n\n\
    The producer that uses the transactional ID is fenced and must be restarted.")]
struct AbortArgs {
    /// Transactional IDs
    #[arg(required = true)]
    id: Vec<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: Args) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    match args.command {
        Command::List(args) => list(args, &mut out),
        Command::Describe(args) => describe(args, &mut out),
        Command::Abort(args) => abort(args),
    }
}

fn list(args: ListArgs, out: &mut impl Write) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let (listed, errors) = transactions::list(&mut cluster)?;
    if listed.is_empty() && errors.is_empty() {
        visibility::explain_empty(&mut cluster, "transactional IDs")?;
    }
    print_list(&in_states(listed, &args.state), args.json, out).map_err(Failure::output)?;
    first_of(errors)
}

/// Those in one of the states, or all of them where no state is named.
fn in_states(txns: Vec<TransactionListing>, states: &[String]) -> Vec<TransactionListing> {
    let wanted = |txn: &TransactionListing| {
        states.is_empty() || states.iter().any(|s| s.eq_ignore_ascii_case(&txn.state))
    };
    txns.into_iter().filter(wanted).collect()
}

fn print_list(txns: &[TransactionListing], json: bool, out: &mut impl Write) -> io::Result<()> {
    if json {
        return txns.iter().try_for_each(|txn| {
            let line = json!({"id": txn.id, "state": txn.state, "producer_id": txn.producer_id});
            writeln!(out, "{line}")
        });
    }
    let row = |txn: &TransactionListing| {
        vec![
            shown(&txn.id),
            shown(&txn.state),
            txn.producer_id.to_string(),
        ]
    };
    let head = ["TRANSACTIONAL-ID", "STATE", "PRODUCER-ID"];
    table(out, &head, txns.iter().map(row).collect())
}

fn describe(args: DescribeArgs, out: &mut impl Write) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let mut found = Vec::new();
    let outcome = each(&args.id, |id| {
        found.push(transactions::describe(&mut cluster, id)?);
        Ok(())
    });
    if !found.is_empty() {
        print_described(&found, args.json, out).map_err(Failure::output)?;
    }
    outcome
}

fn print_described(
    txns: &[TransactionDescription],
    json: bool,
    out: &mut impl Write,
) -> io::Result<()> {
    if json {
        return txns.iter().try_for_each(|txn| {
            let line = json!({"id": txn.id, "state": txn.state, "coordinator": txn.coordinator,
                "producer_id": txn.producer_id, "producer_epoch": txn.producer_epoch,
                "timeout_ms": txn.timeout_ms, "started_ms": txn.started_ms,
                "partitions": txn.partitions});
            writeln!(out, "{line}")
        });
    }
    let row = |txn: &TransactionDescription| {
        vec![
            shown(&txn.id),
            shown(&txn.state),
            txn.coordinator.to_string(),
            txn.producer_id.to_string(),
            txn.producer_epoch.to_string(),
            format!("{} ms", txn.timeout_ms),
            number(txn.started_ms),
            partitions(txn),
        ]
    };
    let head = [
        "TRANSACTIONAL-ID",
        "STATE",
        "COORDINATOR",
        "PRODUCER-ID",
        "EPOCH",
        "TIMEOUT",
        "STARTED-MS",
        "PARTITIONS",
    ];
    table(out, &head, txns.iter().map(row).collect())
}

/// `orders:0,3 audit:1`
fn partitions(txn: &TransactionDescription) -> String {
    let one = |(topic, indexes): (&String, &Vec<i32>)| {
        let indexes: Vec<String> = indexes.iter().map(i32::to_string).collect();
        format!("{topic}:{}", indexes.join(","))
    };
    let all: Vec<String> = txn.partitions.iter().map(one).collect();
    shown(&all.join(" "))
}

fn abort(args: AbortArgs) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    each(&args.id, |id| {
        transactions::abort(&mut cluster, id)?;
        args.output.report(
            json!({"id": id, "result": "aborted"}),
            &format!("aborted {}", shown(id)),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(print: impl Fn(&mut Vec<u8>) -> io::Result<()>) -> String {
        let mut out = Vec::new();
        print(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn lists_print_as_a_table_or_as_lines_of_json() {
        let listed = |id: &str, state: &str| TransactionListing {
            id: id.to_string(),
            producer_id: 7,
            state: state.to_string(),
        };
        let all = || vec![listed("a", "Ongoing"), listed("b\n", "Empty")];
        assert_eq!(
            text(|out| print_list(&all(), false, out)),
            "TRANSACTIONAL-ID  STATE    PRODUCER-ID\n\
             a                 Ongoing  7\n\
             b\\n               Empty    7\n"
        );
        assert_eq!(in_states(all(), &["ongoing".to_string()]).len(), 1);
        assert_eq!(
            text(|out| print_list(&all()[..1], true, out)),
            "{\"id\":\"a\",\"producer_id\":7,\"state\":\"Ongoing\"}\n"
        );
    }

    #[test]
    fn descriptions_tell_what_is_about_to_change() {
        let txn = TransactionDescription {
            id: "a".to_string(),
            coordinator: 1,
            state: "Ongoing".to_string(),
            producer_id: 7,
            producer_epoch: 3,
            timeout_ms: 60_000,
            started_ms: Some(5),
            partitions: [("t".to_string(), vec![0, 2]), ("u".to_string(), vec![1])].into(),
        };
        let shown = text(|out| print_described(std::slice::from_ref(&txn), false, out));
        assert!(
            shown.contains("60000 ms") && shown.contains("t:0,2 u:1"),
            "{shown}"
        );
        let line = text(|out| print_described(std::slice::from_ref(&txn), true, out));
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(line["partitions"], json!({"t": [0, 2], "u": [1]}));
    }
}
