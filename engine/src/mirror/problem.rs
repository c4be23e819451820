//! A mirror's problems. One cause often affects thousands of partitions on every shard, and is reported once.

use serde::{Deserialize, Serialize};
use std::fmt;

const NAMED_MAX: usize = 5;

/// Names the first few of `names`, and counts the others.
pub(crate) fn enumerate<T: fmt::Display>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let named: Vec<String> = names
        .by_ref()
        .take(NAMED_MAX)
        .map(|name| name.to_string())
        .collect();
    join(&named, names.count())
}

fn join(named: &[String], others: usize) -> String {
    match others {
        0 => named.join(", "),
        others => format!("{} and {others} more", named.join(", ")),
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    pub cause: String,
    /// The first few of the partitions that cannot be copied. Empty if `cause` names its own subject.
    pub partitions: Vec<String>,
    pub partition_count: usize,
}

impl Problem {
    pub(crate) fn of_partition(partition: String, cause: String) -> Problem {
        Problem {
            cause,
            partitions: vec![partition],
            partition_count: 1,
        }
    }

    /// Adds other partitions that have the same cause.
    pub(super) fn merge(&mut self, other: Problem) {
        self.partition_count += other.partition_count;
        self.partitions.extend(other.partitions);
        self.partitions.sort();
        self.partitions.truncate(NAMED_MAX);
    }
}

impl From<String> for Problem {
    fn from(cause: String) -> Problem {
        Problem {
            cause,
            ..Problem::default()
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.partitions.is_empty() {
            let others = self.partition_count.saturating_sub(self.partitions.len());
            write!(f, "{}: ", join(&self.partitions, others))?;
        }
        f.write_str(&self.cause)
    }
}
