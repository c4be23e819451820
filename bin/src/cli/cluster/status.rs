//! Owns `millrace cluster status`: whether every partition has its leader and its replicas, and if not, why.
//! Does not know the protocol (that is `client`).
//! Invariant: changes nothing; a partition is listed only if something is wrong with it.

use crate::cli::group::shown;
use crate::cli::text::table;
use crate::client::cluster::{Partition, Topic};
use crate::client::description::{self, Description};
use crate::client::feature_level::{self, Levels};
use crate::client::{admin, Bootstrap, Cluster};
use crate::failure::Failure;
use std::collections::BTreeSet;
use std::io::{self, Write};

/// Partitions that are listed.
const LISTED_MAX: usize = 100;

/// Topics with a risk that are named, and topics that are asked for their minimum.
const NAMED_MAX: usize = 5;
const ASKED_MAX: usize = 100;

const MINIMUM: &str = "min.insync.replicas";

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  millrace cluster status")]
pub struct Args {
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let mut cluster = args.bootstrap.cluster()?;
    let described = description::describe(&mut cluster)?;
    let levels = feature_level::describe(&mut cluster)?;
    let topics = cluster.topics(None)?.into_iter();
    let topics = topics.collect::<Result<Vec<Topic>, _>>()?;
    let here: BTreeSet<i32> = described.brokers.iter().map(|broker| broker.id).collect();
    let mut problems = Vec::new();
    let mut risks = Risks::default();
    for (at, topic) in topics.iter().enumerate() {
        let lacking: Vec<&Partition> = topic.partitions.iter().filter(|p| is_lacking(p)).collect();
        let replicas = topic.partitions.iter().map(|p| p.replicas.len()).min();
        let has_one = replicas == Some(1) && here.len() > 1;
        if has_one {
            risks.one_replica.push(shown(&topic.name));
        }
        let is_asked = at < ASKED_MAX && replicas >= Some(3);
        if lacking.is_empty() && !is_asked {
            continue;
        }
        let minimum = minimum(&mut cluster, topic)?;
        if minimum == 1 && replicas >= Some(3) {
            risks.one_in_sync.push(shown(&topic.name));
        }
        let rows = lacking.into_iter();
        problems.extend(rows.map(|partition| row(topic, partition, &here, minimum)));
    }
    let partitions = topics.iter().map(|topic| topic.partitions.len()).sum();
    let mut out = io::stdout().lock();
    let printed = print(&described, levels, partitions, problems, &mut out);
    printed
        .and_then(|()| risks.print(&mut out))
        .map_err(Failure::output)
}

/// Topics that lose records with a single node.
#[derive(Default)]
struct Risks {
    one_replica: Vec<String>,
    one_in_sync: Vec<String>,
}

impl Risks {
    fn print(&self, out: &mut impl Write) -> io::Result<()> {
        let names = |topics: &[String]| match topics.len() {
            few if few <= NAMED_MAX => topics.join(", "),
            many => format!(
                "{} and {} more",
                topics[..NAMED_MAX].join(", "),
                many - NAMED_MAX
            ),
        };
        if !self.one_replica.is_empty() {
            writeln!(
                out,
                "one replica {}: away with its node",
                names(&self.one_replica)
            )?;
        }
        if !self.one_in_sync.is_empty() {
            writeln!(
                out,
                "{MINIMUM}=1 {}: while the others are away, acks=all is one disk",
                names(&self.one_in_sync)
            )?;
        }
        Ok(())
    }
}

fn is_lacking(partition: &Partition) -> bool {
    partition.leader < 0 || partition.isr.len() < partition.replicas.len()
}

fn minimum(cluster: &mut Cluster, topic: &Topic) -> Result<usize, Failure> {
    let configs = admin::configs(cluster, &topic.name)?;
    let minimum = configs.into_iter().find(|config| config.name == MINIMUM);
    let value = minimum.and_then(|config| config.value?.parse().ok());
    Ok(value.unwrap_or(1))
}

fn list(nodes: &[i32]) -> String {
    let nodes: Vec<String> = nodes.iter().map(i32::to_string).collect();
    nodes.join(",")
}

/// What is wrong with a partition, and why.
fn row(topic: &Topic, partition: &Partition, here: &BTreeSet<i32>, minimum: usize) -> Vec<String> {
    let lacks = partition.replicas.iter().copied();
    let lacks: Vec<i32> = lacks.filter(|id| !partition.isr.contains(id)).collect();
    let (back, away): (Vec<i32>, Vec<i32>) = lacks.into_iter().partition(|id| here.contains(id));
    let mut why = Vec::new();
    if partition.leader < 0 {
        why.push("no leader: nothing can be read or written".to_string());
    } else if partition.isr.len() < minimum {
        why.push(format!(
            "below {MINIMUM}={minimum}: acks=all is refused, and so is everything else if the leader has restarted (start the other replicas, or lower the setting)"
        ));
    }
    if !away.is_empty() {
        why.push(format!("{} away", list(&away)));
    }
    if !back.is_empty() {
        let state = match partition.leader {
            0.. => "catching up",
            _ => "out of sync, and eligible only in an unclean election",
        };
        why.push(format!("{} {state}", list(&back)));
    }
    vec![
        shown(&topic.name),
        partition.index.to_string(),
        list(&partition.replicas),
        list(&partition.isr),
        why.join("; "),
    ]
}

/// The feature level, and whether a rollback is still possible.
fn level_summary(levels: Option<Levels>) -> String {
    match levels {
        None => "feature level 0, or none: this broker does not report one".to_string(),
        Some(Levels { current, supported }) if current < supported => format!(
            "feature level {current}: nodes can still roll back; once all run the new release, `millrace cluster upgrade` raises it to {supported} for good"
        ),
        Some(Levels { current, .. }) => {
            format!("feature level {current}, the highest that this node supports")
        }
    }
}

fn print(
    cluster: &Description,
    levels: Option<Levels>,
    partitions: usize,
    mut problems: Vec<Vec<String>>,
    out: &mut impl Write,
) -> io::Result<()> {
    let nodes: Vec<i32> = cluster.brokers.iter().map(|broker| broker.id).collect();
    writeln!(out, "nodes       {}", list(&nodes))?;
    if let Some(quorum) = &cluster.quorum {
        let away = quorum.voters.iter().copied();
        let away: Vec<i32> = away.filter(|id| !nodes.contains(id)).collect();
        if !away.is_empty() {
            writeln!(out, "away        {}", list(&away))?;
        }
        let leader = match quorum.leader {
            -1 => "without a leader: nothing can be changed".to_string(),
            leader => format!("led by {leader}"),
        };
        let without = match quorum.observers.is_empty() {
            true => String::new(),
            false => format!("; {} without a vote", list(&quorum.observers)),
        };
        writeln!(
            out,
            "metadata    {leader}, voters {}{without}",
            list(&quorum.voters)
        )?;
    }
    writeln!(out, "version     {}", level_summary(levels))?;
    let count = problems.len();
    if count == 0 {
        return writeln!(
            out,
            "partitions  {partitions}, all with every replica in sync"
        );
    }
    writeln!(
        out,
        "partitions  {partitions}, {count} of them with a problem"
    )?;
    writeln!(out)?;
    problems.truncate(LISTED_MAX);
    let titles = ["TOPIC", "PARTITION", "REPLICAS", "IN-SYNC", "PROBLEM"];
    table(out, &titles, problems)?;
    match count > LISTED_MAX {
        true => writeln!(out, "and {} more", count - LISTED_MAX),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why(leader: i32, isr: &[i32], minimum: usize) -> String {
        let partition = Partition {
            index: 0,
            leader,
            leader_epoch: 1,
            replicas: vec![1, 2, 3],
            isr: isr.to_vec(),
        };
        let topic = Topic {
            name: "t".into(),
            id: uuid::Uuid::nil(),
            internal: false,
            partitions: Vec::new(),
        };
        row(&topic, &partition, &[1, 2].into(), minimum).remove(4)
    }

    #[test]
    fn a_problem_comes_with_its_reason() {
        assert_eq!(why(1, &[1, 2], 2), "3 away");
        assert_eq!(why(1, &[1], 1), "3 away; 2 catching up");
        let refused = "below min.insync.replicas=2: acks=all is refused, and so is everything else if the leader has restarted \
                       (start the other replicas, or lower the setting); 3 away; 2 catching up";
        assert_eq!(why(1, &[1], 2), refused);
        assert!(why(-1, &[3], 1).starts_with("no leader"));
    }
}
