//! `millrace group reset-offsets`: previews new offsets for a group, and commits them with `--execute`.
//!
//! It never commits for a group with active members, or outside a log's offset range.

use super::topics::{self, SelectedPartitions, TopicSelector};
use super::{counted, first_of, number, share, shown};
use crate::table::table;
use millrace_client::groups::{self, GroupLookup, GroupOffsets, TopicPartition};
use millrace_client::offsets::OffsetSpec;
use millrace_client::positions::{self, LogPosition};
use millrace_client::{Cluster, shares};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::Failure;
use millrace_common::position;
use millrace_plumbing::time::{parse_duration, parse_time, wall_ms};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    millrace group reset-offsets billing --topic orders --to-earliest\n  \
    millrace group reset-offsets billing --topic orders:0,3 --shift-by -100 --execute\n  \
    millrace group reset-offsets billing --all-topics --to-datetime 2026-01-31T12:00:00Z --execute\n  \
    millrace group reset-offsets billing --all-topics --by-duration 1h30m\n\n\
    Without --execute, this is a dry run that prints the new offsets. The group must have no active\n\
    members. An out-of-range offset is clamped to the log start or end offset.")]
#[command(group = clap::ArgGroup::new("which").required(true))]
#[command(group = clap::ArgGroup::new("target").required(true))]
pub struct Args {
    /// Group name; a group that does not exist is created with these offsets
    group: String,
    /// Topic, or some of its partitions (repeatable)
    #[arg(long, short, value_name = "TOPIC[:P1,P2]", group = "which")]
    topic: Vec<TopicSelector>,
    /// Reset every partition for which the group has a committed offset
    #[arg(long, group = "which")]
    all_topics: bool,
    /// Reset to the log start offset
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// Reset to the log end offset, skipping all existing records
    #[arg(long, group = "target")]
    to_latest: bool,
    /// Reset to this offset
    #[arg(long, value_name = "N", group = "target", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Shift the committed offset by this many records; a negative number moves it back
    #[arg(
        long,
        value_name = "N",
        group = "target",
        allow_negative_numbers = true
    )]
    shift_by: Option<i64>,
    /// Reset to the first record at or after a time (RFC 3339, or a date)
    #[arg(long, value_name = "TIME", group = "target", value_parser = time)]
    to_datetime: Option<i64>,
    /// Reset to the first record no older than this duration, such as 90s, 1h30m, 7d or PT1H30M
    #[arg(long, value_name = "DURATION", group = "target", value_parser = duration)]
    by_duration: Option<i64>,
    /// Keep the committed offset, clamped to the log; partitions without one are reset to the log end offset
    #[arg(long, group = "target")]
    to_current: bool,
    /// Commit the new offsets instead of only printing them
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

fn time(text: &str) -> Result<i64, String> {
    parse_time(text)
        .ok_or_else(|| format!("`{text}` is not a time; times look like 2026-01-31T12:00:00Z"))
}

fn duration(text: &str) -> Result<i64, String> {
    parse_duration(text)
        .ok_or_else(|| format!("`{text}` is not a duration; for example 90s, 1h30m, 7d or PT1H30M"))
}

/// Where to go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Target {
    Earliest,
    Latest,
    Offset(i64),
    Shift(i64),
    /// Milliseconds since 1970.
    Time(i64),
    Current,
}

impl Target {
    fn of(args: &Args, now_ms: i64) -> Target {
        let ago = |ms: i64| now_ms.saturating_sub(ms);
        let time = args.to_datetime.or(args.by_duration.map(ago));
        let valued = args.to_offset.map(Target::Offset);
        let valued = valued.or(args.shift_by.map(Target::Shift));
        match valued.or(time.map(Target::Time)) {
            Some(target) => target,
            None if args.to_earliest => Target::Earliest,
            None if args.to_latest => Target::Latest,
            None => {
                assert!(args.to_current, "the command line demands one of them");
                Target::Current
            }
        }
    }
}

/// The known offsets of a partition.
#[derive(Clone, Copy, Debug, Default)]
struct PartitionOffsets {
    begin: i64,
    end: i64,
    committed: Option<i64>,
    /// -1 where no record is that late.
    at_time: Option<i64>,
}

/// A partition's new offset, and the reason if it differs from the requested one.
#[derive(Clone, Debug, PartialEq)]
struct NewOffset {
    offset: i64,
    note: String,
}

/// None for a shift of what was never committed.
fn new_offset(target: Target, known: PartitionOffsets) -> Option<NewOffset> {
    let at = |offset, note: &str| NewOffset {
        offset,
        note: note.to_string(),
    };
    let wanted = match target {
        Target::Earliest => known.begin,
        Target::Latest => known.end,
        Target::Offset(offset) => offset,
        Target::Shift(by) => known.committed?.saturating_add(by),
        Target::Time(_) => match known.at_time {
            Some(offset) if offset >= 0 => offset,
            Some(_) | None => {
                return Some(at(
                    known.end,
                    "no record at or after that time: using the end",
                ));
            }
        },
        Target::Current => match known.committed {
            Some(offset) => offset,
            None => return Some(at(known.end, "no committed offset: using the end")),
        },
    };
    Some(if wanted < known.begin {
        at(known.begin, &format!("{wanted} is before the log start"))
    } else if wanted > known.end {
        at(known.end, &format!("{wanted} is after the end"))
    } else {
        at(wanted, "")
    })
}

pub fn run(args: Args, out: &mut impl Write) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let group = args.group.as_str();
    let found = groups::lookup(&mut cluster, group)?;
    let is_share = share::is_share_group(&found);
    let exists = ensure_group_is_empty(group, found)?;
    let stored = if is_share {
        // The broker has validated them.
        let starts = shares::start_offsets(&mut cluster, group)?.into_iter();
        starts
            .map(|(place, start)| (place, LogPosition::without_epoch(start)))
            .collect()
    } else {
        groups::committed_positions(&mut cluster, group)?
    };
    let offsets = stored.iter().map(|(place, at)| (place.clone(), at.offset));
    let wanted = selected_partitions(&mut cluster, &args, &offsets.collect())?;
    let target = Target::of(&args, wall_ms());
    let mut known = look_up_offsets(&mut cluster, target, &wanted, &stored)?;
    let epochs = validate(&mut cluster, &wanted, &stored, &mut known)?;
    let goals = new_offsets(group, target, &known)?;
    if !exists {
        eprintln!("millrace: group {group} does not exist yet; it starts with these offsets");
    }
    if args.output.json {
        let objects = goals.iter().map(|(place, goal)| {
            json!({"group": group, "topic": place.0, "partition": place.1,
                "committed_offset": known[place].committed, "new_offset": goal.offset,
                "note": (!goal.note.is_empty()).then_some(&goal.note), "dry_run": !args.execute})
        });
        json_lines(out, objects).map_err(Failure::output)?;
    } else {
        print(&known, &goals, out).map_err(Failure::output)?;
    }
    if !args.execute {
        return args
            .output
            .note("dry run, nothing was committed: add --execute to apply");
    }
    let offsets: GroupOffsets = goals
        .into_iter()
        .map(|(place, goal)| (place, goal.offset))
        .collect();
    let errors = if is_share {
        shares::alter_offsets(&mut cluster, group, &offsets)?
    } else {
        groups::commit(&mut cluster, group, &offsets, &epochs)?
    };
    let done = offsets.len() - errors.len();
    if done > 0 {
        let offsets = counted(done, "offset");
        args.output
            .note(&format!("committed {offsets} for {group}"))?;
    }
    first_of(errors)
}

/// Active members would not notice the new offsets, and would overwrite them. Returns whether the group exists.
fn ensure_group_is_empty(group: &str, found: GroupLookup) -> Result<bool, Failure> {
    let (state, members) = match found {
        GroupLookup::Described(found) => {
            let members = counted(found.members.len(), "member");
            (found.state, format!(" with {members}"))
        }
        GroupLookup::Listed(found) => (found.state, String::new()),
        // One that is not there has no members, either; offsets may be made for it beforehand.
        GroupLookup::Absent(_) => return Ok(false),
    };
    if state == groups::EMPTY {
        return Ok(true);
    }
    let what = format!(
        "group {group} is in state {}{members}; its offsets can be reset only while it is {}",
        shown(&state),
        groups::EMPTY
    );
    Err(Failure::new(what).with_advice(format!(
        "Stop its members, and retry when `millrace group list` shows {}.",
        groups::EMPTY
    )))
}

/// The named partitions, or all that have a committed offset.
fn selected_partitions(
    cluster: &mut Cluster,
    args: &Args,
    committed: &GroupOffsets,
) -> Result<BTreeMap<String, BTreeSet<i32>>, Failure> {
    if args.all_topics {
        if committed.is_empty() {
            let what = format!("group {} has committed no offsets", args.group);
            return Err(Failure::new(what).with_advice("Specify the topics with --topic."));
        }
        let all = topics::by_topic(committed.keys());
        return Ok(all.into_iter().map(|(t, p)| (t.to_string(), p)).collect());
    }
    let chosen: SelectedPartitions = topics::chosen(&args.topic);
    let mut wanted = BTreeMap::new();
    for (name, some) in chosen {
        let only = Vec::from_iter(some.into_iter().flatten());
        let partitions = position::selected_partitions(&cluster.topic(&name, false)?, &only)?;
        wanted.insert(name, partitions.iter().map(|p| p.index).collect());
    }
    Ok(wanted)
}

/// Looks up the offsets that the target needs. Every partition must have a leader.
fn look_up_offsets(
    cluster: &mut Cluster,
    target: Target,
    wanted: &BTreeMap<String, BTreeSet<i32>>,
    committed: &BTreeMap<TopicPartition, LogPosition>,
) -> Result<BTreeMap<TopicPartition, PartitionOffsets>, Failure> {
    let mut known = BTreeMap::new();
    for (topic, partitions) in wanted {
        let mut list = |spec| topics::offsets(cluster, topic, partitions, spec);
        let (begins, ends) = (list(OffsetSpec::Earliest)?, list(OffsetSpec::Latest)?);
        let at_time = match target {
            Target::Time(ms) => list(OffsetSpec::At(ms))?,
            Target::Earliest
            | Target::Latest
            | Target::Offset(_)
            | Target::Shift(_)
            | Target::Current => BTreeMap::new(),
        };
        for p in partitions {
            let (Some(begin), Some(end)) = (begins.get(p), ends.get(p)) else {
                let what = format!("partition {p} of {topic} does not exist or has no leader");
                let todo = format!(
                    "`millrace topic describe {topic}` shows its partitions; select others with --topic."
                );
                return Err(Failure::new(what).with_advice(todo));
            };
            let place = (topic.clone(), *p);
            let of_partition = PartitionOffsets {
                begin: *begin,
                end: *end,
                committed: committed.get(&place).map(|at| at.offset),
                at_time: at_time.get(p).copied(),
            };
            known.insert(place, of_partition);
        }
    }
    Ok(known)
}

/// Lowers the committed offsets of truncated logs, from which a relative target would skip records. Returns the current leader epochs.
fn validate(
    cluster: &mut Cluster,
    wanted: &BTreeMap<String, BTreeSet<i32>>,
    stored: &BTreeMap<TopicPartition, LogPosition>,
    known: &mut BTreeMap<TopicPartition, PartitionOffsets>,
) -> Result<BTreeMap<TopicPartition, i32>, Failure> {
    let mut epochs = BTreeMap::new();
    for (topic, partitions) in wanted {
        let position = |index: &i32| {
            let stored = stored.get(&(topic.clone(), *index)).copied();
            (*index, stored.unwrap_or(LogPosition::without_epoch(0)))
        };
        let all = partitions.iter().map(position).collect();
        for (index, valid) in positions::validate(cluster, topic, &all)? {
            let place = (topic.clone(), index);
            // An offset without an epoch that is beyond the end may have been set on purpose, and is clamped like any other.
            let has_epoch = all[&index].epoch >= 0;
            let committed = known
                .get_mut(&place)
                .and_then(|known| known.committed.as_mut());
            if let Some(committed) = committed.filter(|offset| has_epoch && **offset > valid.offset)
            {
                eprintln!(
                    "millrace: warning: the log of {topic}-{index} was truncated; the committed offset {committed} counts as {}",
                    valid.offset
                );
                *committed = valid.offset;
            }
            epochs.insert(place, valid.epoch);
        }
    }
    Ok(epochs)
}

fn new_offsets(
    group: &str,
    target: Target,
    known: &BTreeMap<TopicPartition, PartitionOffsets>,
) -> Result<BTreeMap<TopicPartition, NewOffset>, Failure> {
    let one = |(place, known): (&TopicPartition, &PartitionOffsets)| {
        let found = new_offset(target, *known).ok_or_else(|| {
            let (topic, partition) = place;
            Failure::new(format!(
                "group {group} has no committed offset for partition {partition} of {topic}, so there is nothing to \
                 shift from"
            ))
            .with_advice("Omit the partition, or use an absolute target such as --to-offset.")
        });
        Ok((place.clone(), found?))
    };
    known.iter().map(one).collect()
}

fn print(
    known: &BTreeMap<TopicPartition, PartitionOffsets>,
    goals: &BTreeMap<TopicPartition, NewOffset>,
    out: &mut impl Write,
) -> std::io::Result<()> {
    let row = |((place, known), goal): ((&TopicPartition, &PartitionOffsets), &NewOffset)| {
        vec![
            shown(&place.0),
            place.1.to_string(),
            number(known.committed),
            goal.offset.to_string(),
            goal.note.clone(),
        ]
    };
    let head = ["TOPIC", "PARTITION", "COMMITTED", "NEW", "NOTE"];
    table(
        out,
        &head,
        known.iter().zip(goals.values()).map(row).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn parsed(line: &str) -> Option<Args> {
        let words = ["reset-offsets"].into_iter().chain(line.split(' '));
        Cli::try_parse_from(words).ok().map(|cli| cli.args)
    }

    #[test]
    fn a_command_line_has_one_target_and_says_which_partitions() {
        for (line, target) in [
            ("g --topic t --to-earliest", Some(Target::Earliest)),
            ("g --topic t:1 --topic u --to-latest", Some(Target::Latest)),
            ("g --all-topics --to-offset 7", Some(Target::Offset(7))),
            ("g --all-topics --shift-by -3", Some(Target::Shift(-3))),
            ("g --all-topics --shift-by 3", Some(Target::Shift(3))),
            (
                "g -t t --to-datetime 1970-01-01T00:00:01Z",
                Some(Target::Time(1_000)),
            ),
            ("g -t t --by-duration 10s", Some(Target::Time(90_000))),
            ("g -t t --to-current --execute", Some(Target::Current)),
            ("g --to-latest", None),
            ("g --topic t", None),
            ("g --topic t --all-topics --to-latest", None),
            ("g --topic t --to-latest --to-earliest", None),
            ("g --topic t --to-offset -1", None),
            ("g --topic t: --to-latest", None),
            ("g --topic t --to-datetime yesterday", None),
            ("g --topic t --by-duration 10", None),
            ("--topic t --to-latest", None),
        ] {
            let args = parsed(line);
            let found = args.as_ref().map(|args| Target::of(args, 100_000));
            assert_eq!(found, target, "{line}");
            let executes = args.is_some_and(|args| args.execute);
            assert_eq!(executes, line.contains("--execute"), "{line}");
        }
    }

    #[test]
    fn new_offsets_lie_inside_the_log() {
        let known = |committed, at_time| PartitionOffsets {
            begin: 10,
            end: 20,
            committed,
            at_time,
        };
        let to = |target, committed, at_time| {
            let goal = new_offset(target, known(committed, at_time))?;
            Some((goal.offset, !goal.note.is_empty()))
        };
        for (target, committed, at_time, expected) in [
            (Target::Earliest, None, None, Some((10, false))),
            (Target::Latest, Some(12), None, Some((20, false))),
            (Target::Offset(15), None, None, Some((15, false))),
            (Target::Offset(10), None, None, Some((10, false))),
            (Target::Offset(20), None, None, Some((20, false))),
            (Target::Offset(9), None, None, Some((10, true))),
            (Target::Offset(21), None, None, Some((20, true))),
            (Target::Shift(-3), Some(15), None, Some((12, false))),
            (Target::Shift(-3), Some(12), None, Some((10, true))),
            (Target::Shift(i64::MIN), Some(12), None, Some((10, true))),
            (Target::Shift(i64::MAX), Some(12), None, Some((20, true))),
            (Target::Shift(-3), Some(3), None, Some((10, true))),
            (Target::Shift(1), None, None, None),
            (Target::Time(1), None, Some(13), Some((13, false))),
            (Target::Time(1), None, Some(-1), Some((20, true))),
            (Target::Time(1), Some(12), None, Some((20, true))),
            (Target::Current, Some(12), None, Some((12, false))),
            (Target::Current, Some(30), None, Some((20, true))),
            (Target::Current, None, None, Some((20, true))),
        ] {
            assert_eq!(
                to(target, committed, at_time),
                expected,
                "{target:?} {committed:?} {at_time:?}"
            );
        }
        let clamped = new_offset(Target::Offset(9), known(None, None)).unwrap();
        assert_eq!(clamped.note, "9 is before the log start");
    }

    #[test]
    fn an_empty_log_has_one_place() {
        let known = PartitionOffsets {
            begin: 5,
            end: 5,
            ..PartitionOffsets::default()
        };
        for target in [
            Target::Earliest,
            Target::Latest,
            Target::Offset(0),
            Target::Offset(9),
            Target::Time(0),
            Target::Current,
        ] {
            assert_eq!(new_offset(target, known).unwrap().offset, 5, "{target:?}");
        }
    }

    #[test]
    fn what_cannot_be_shifted_is_named() {
        let known = BTreeMap::from([
            (("t".to_string(), 0), PartitionOffsets::default()),
            (
                ("t".to_string(), 1),
                PartitionOffsets {
                    end: 9,
                    committed: Some(4),
                    ..PartitionOffsets::default()
                },
            ),
        ]);
        let failure = new_offsets("g", Target::Shift(1), &known)
            .unwrap_err()
            .to_string();
        assert!(failure.contains("partition 0 of t"), "{failure}");
        let goals = new_offsets("g", Target::Latest, &known).unwrap();
        let mut out = Vec::new();
        print(&known, &goals, &mut out).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "TOPIC  PARTITION  COMMITTED  NEW  NOTE\n\
             t      0          -          0\n\
             t      1          4          9\n"
        );
    }
}
