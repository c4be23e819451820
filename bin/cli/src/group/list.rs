//! `millrace group list`: lists the groups of all brokers.
//!
//! If a broker does not respond, the command prints the groups of the others and then fails.

use super::lag::{self, Lags};
use super::{first_of, number, shown};
use crate::table::table;
use crate::visibility;
use millrace_client::groups::{self, GroupListing};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::failure::Failure;
use millrace_common::model::GroupSummary;
use serde_json::json;
use std::io::Write;

/// Every state that some kind of group has in Apache Kafka.
const STATES: [&str; 8] = [
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "Stable",
    "NotReady",
    "Dead",
];

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  millrace group list\n  \
    millrace group list --lag\n  \
    millrace group list --state empty --state dead\n  \
    millrace group list --json | jq -r 'select(.state == \"Stable\") | .group'")]
pub struct Args {
    /// List only groups in this state (repeatable)
    #[arg(long, short, value_name = "STATE", ignore_case = true,
          value_parser = clap::builder::PossibleValuesParser::new(STATES))]
    state: Vec<String>,
    /// Add each group's total consumer lag
    #[arg(long)]
    lag: bool,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: Args, out: &mut impl Write) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let (listed, errors) = groups::list(&mut cluster)?;
    if !args.state.is_empty()
        && let Some(group) = listed.iter().find(|group| group.state.is_empty())
    {
        return Err(Failure::new(format!(
            "the broker does not report group states in ListGroups (group {})",
            shown(&group.name)
        ))
        .with_advice(
            "Omit --state; `millrace group describe GROUP --state` shows the state of one group.",
        ));
    }
    if listed.is_empty() && errors.is_empty() {
        visibility::explain_empty(&mut cluster, "groups")?;
    }
    let listed = in_states(listed, &args.state);
    let lags = (args.lag || args.json).then(|| lag::of_groups(&mut cluster, &listed));
    print(&listed, lags.as_ref(), args.json, out).map_err(Failure::output)?;
    first_of(errors)
}

/// Those in one of the states, or all of them where no state is named.
fn in_states(groups: Vec<GroupListing>, states: &[String]) -> Vec<GroupListing> {
    let wanted = |group: &GroupListing| {
        states.is_empty() || states.iter().any(|s| s.eq_ignore_ascii_case(&group.state))
    };
    groups.into_iter().filter(wanted).collect()
}

fn print(
    groups: &[GroupListing],
    lags: Option<&Lags>,
    json: bool,
    out: &mut impl Write,
) -> std::io::Result<()> {
    let lag = |group: &GroupListing| lags?.get(&group.name).copied();
    if json {
        return groups.iter().try_for_each(|group| {
            let text = |value: &String| (!value.is_empty()).then(|| value.clone());
            let line = json!(GroupSummary {
                group: group.name.clone(),
                state: text(&group.state),
                protocol_type: group.protocol_type.clone(),
                kind: text(&group.kind),
                lag: lag(group)
            });
            writeln!(out, "{line}")
        });
    }
    let row = |group: &GroupListing| {
        let mut row = vec![
            shown(&group.name),
            shown(&group.state),
            shown(&group.protocol_type),
        ];
        row.extend(lags.map(|_| number(lag(group))));
        row
    };
    let mut head = vec!["GROUP", "STATE", "PROTOCOL-TYPE"];
    head.extend(lags.map(|_| "LAG"));
    table(out, &head, groups.iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(name: &str, state: &str) -> GroupListing {
        GroupListing {
            name: name.to_string(),
            protocol_type: "consumer".to_string(),
            state: state.to_string(),
            kind: String::new(),
        }
    }

    fn printed(groups: &[GroupListing], json: bool) -> String {
        let mut out = Vec::new();
        print(groups, None, json, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn states_are_chosen_however_they_are_written() {
        let groups = || {
            vec![
                listed("a", "Stable"),
                listed("b", "Empty"),
                listed("c", "Dead"),
            ]
        };
        let names = |states: &[&str]| {
            let states: Vec<String> = states.iter().map(|s| s.to_string()).collect();
            let groups = in_states(groups(), &states).into_iter();
            groups.map(|g| g.name).collect::<Vec<_>>()
        };
        assert_eq!(names(&[]), ["a", "b", "c"]);
        assert_eq!(names(&["stable", "DEAD"]), ["a", "c"]);
        assert_eq!(names(&["Assigning"]), [""; 0]);
    }

    #[test]
    fn groups_print_as_a_table_or_as_lines_of_json() {
        let mut groups = [listed("a", "Stable"), listed("b", "")];
        groups[1].protocol_type.clear();
        assert_eq!(
            printed(&groups, false),
            "GROUP  STATE   PROTOCOL-TYPE\na      Stable  consumer\nb      -       -\n"
        );
        let lines = printed(&groups, true);
        let lines: Vec<serde_json::Value> = lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        assert_eq!(
            lines,
            [
                json!({"group": "a", "state": "Stable", "protocol_type": "consumer", "type": null, "lag": null}),
                json!({"group": "b", "state": null, "protocol_type": "", "type": null, "lag": null}),
            ]
        );
    }
}
