//! `millrace group delete` and `delete-offsets`. The coordinator, not this command, rejects the deletion of anything still in use.

use super::topics::{self, SelectedPartitions, TopicSelector};
use super::{counted, first_of, share};
use millrace_client::groups::{self, GroupLookup, GroupOffsets, TopicPartition};
use millrace_client::shares;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::Output;
use millrace_common::failure::{Failure, each};
use serde_json::json;
use std::collections::BTreeSet;

#[derive(clap::Args)]
#[command(after_help = "Example:\n  \
    millrace group delete billing audit\n\n\
    A group with active members cannot be deleted; stop its consumers first.")]
pub struct Args {
    /// Group names
    #[arg(required = true)]
    group: Vec<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
                  millrace group delete-offsets billing --topic orders\n  \
                  millrace group delete-offsets billing --topic orders:0,3 --topic audit\n\n\
                  A consumer group may be active, as long as no member is subscribed to these topics.\n\
                  A share group must be empty.")]
pub struct OffsetsArgs {
    /// Group name
    group: String,
    /// Topic, or some of its partitions, whose committed offsets to delete (repeatable)
    #[arg(long, short, value_name = "TOPIC[:P1,P2]", required = true)]
    topic: Vec<TopicSelector>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: Args) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    each(&args.group, |group| {
        groups::delete(&mut cluster, group)?;
        args.output.report(
            json!({"group": group, "result": "deleted"}),
            &format!("deleted {group}"),
        )
    })
}

pub fn run_offsets(args: OffsetsArgs) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let (group, chosen) = (args.group.as_str(), topics::chosen(&args.topic));
    let mut committed = groups::committed(&mut cluster, group)?;
    let mut is_share = false;
    if committed.is_empty() {
        // Tells a group that is not there from one that has nothing to forget.
        match groups::lookup(&mut cluster, group)? {
            GroupLookup::Absent(error) => return Err(error.into()),
            found @ (GroupLookup::Described(_) | GroupLookup::Listed(_)) => {
                is_share = share::is_share_group(&found);
            }
        }
    }
    if is_share {
        if chosen.values().any(Option::is_some) {
            let what = format!("the offsets of share group {group} can only be deleted by topic");
            return Err(Failure::new(what).with_advice("Omit the partitions from --topic."));
        }
        committed = shares::start_offsets(&mut cluster, group)?;
    }
    let places = offsets_to_delete(group, &committed, &chosen)?;
    let errors = if is_share {
        shares::delete_offsets(&mut cluster, group, &places)?
    } else {
        groups::delete_offsets(&mut cluster, group, &places)?
    };
    let deleted = places.len() - errors.len();
    if deleted > 0 {
        let offsets = counted(deleted, "offset");
        args.output.report(
            json!({"group": args.group, "result": "deleted", "offsets": deleted}),
            &format!("deleted {offsets} of {}", args.group),
        )?;
    }
    first_of(errors)
}

/// The committed offsets that the arguments select. An argument that matches none is an error.
fn offsets_to_delete(
    group: &str,
    committed: &GroupOffsets,
    chosen: &SelectedPartitions,
) -> Result<BTreeSet<TopicPartition>, Failure> {
    let all = topics::by_topic(committed.keys());
    let mut places = BTreeSet::new();
    for (topic, partitions) in chosen {
        let found = all.get(topic.as_str());
        let missing = match (found, partitions) {
            (None, _) => Some(format!("topic {topic}")),
            (Some(_), None) => None,
            (Some(found), Some(wanted)) => wanted
                .difference(found)
                .next()
                .map(|p| format!("partition {p} of {topic}")),
        };
        if let Some(missing) = missing {
            let what = format!("group {group} has no committed offset for {missing}");
            let todo = format!("`millrace group describe {group}` shows its committed offsets.");
            return Err(Failure::new(what).with_advice(todo));
        }
        let wanted = partitions.as_ref().or(found).into_iter().flatten();
        places.extend(wanted.map(|p| (topic.clone(), *p)));
    }
    Ok(places)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_committed_offsets_are_forgotten() {
        let place = |topic: &str, p| (topic.to_string(), p);
        let committed =
            GroupOffsets::from([(place("t", 0), 5), (place("t", 2), 0), (place("u", 0), 9)]);
        let forget = |texts: &[&str]| {
            let choices: Vec<TopicSelector> = texts.iter().map(|t| t.parse().unwrap()).collect();
            offsets_to_delete("g", &committed, &topics::chosen(&choices))
        };
        assert_eq!(
            forget(&["t"]).unwrap(),
            BTreeSet::from([place("t", 0), place("t", 2)])
        );
        assert_eq!(
            forget(&["t:2", "u"]).unwrap(),
            BTreeSet::from([place("t", 2), place("u", 0)])
        );
        for (text, what) in [("t:1", "partition 1 of t"), ("v", "topic v")] {
            let failure = forget(&["u", text]).unwrap_err().to_string();
            assert!(failure.contains(what), "{failure}");
        }
    }
}
