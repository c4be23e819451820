//! `millrace group describe` for share groups: offsets and members. Unknown values are never shown as numbers.

use super::{number, shown, topics};
use crate::table::table;
use millrace_client::groups::{GroupListing, GroupLookup, TopicPartition};
use millrace_client::shares::{self, ShareMember, ShareOffset};
use millrace_client::{ClientError, Cluster};
use millrace_common::failure::Failure;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Write};

pub fn is_share_group(found: &GroupLookup) -> bool {
    matches!(found, GroupLookup::Listed(listed) if listed.kind == shares::SHARE)
}

/// Offsets, or with `members` who is in the group.
pub fn describe(
    cluster: &mut Cluster,
    found: &GroupListing,
    members: bool,
    json: bool,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let printed = if members {
        print_members(found, &shares::members(cluster, &found.name)?, json, out)
    } else {
        print_offsets(found, &offsets(cluster, &found.name)?, json, out)
    };
    printed.map_err(Failure::output)
}

/// The offsets of a group. The broker's lag includes records that were deleted since; here they do not count.
fn offsets(
    cluster: &mut Cluster,
    group: &str,
) -> Result<BTreeMap<TopicPartition, ShareOffset>, ClientError> {
    let mut offsets = shares::offsets(cluster, group)?;
    let mut left = BTreeMap::new();
    for (topic, partitions) in topics::by_topic(offsets.keys()) {
        for (partition, log) in topics::extents(cluster, topic, &partitions)? {
            left.insert((topic.to_string(), partition), log.end - log.begin);
        }
    }
    for (place, at) in &mut offsets {
        if let Some(left) = left.get(place) {
            at.lag = at.lag.map(|lag| lag.min(*left));
        }
    }
    Ok(offsets)
}

fn print_offsets(
    group: &GroupListing,
    offsets: &BTreeMap<TopicPartition, ShareOffset>,
    json: bool,
    out: &mut impl Write,
) -> io::Result<()> {
    if json {
        return offsets.iter().try_for_each(|((topic, partition), at)| {
            let line = json!({"group": group.name, "state": group.state, "type": group.kind,
                "topic": topic, "partition": partition, "start": at.start, "lag": at.lag});
            writeln!(out, "{line}")
        });
    }
    let row = |((topic, partition), at): (&TopicPartition, &ShareOffset)| {
        vec![
            shown(&group.name),
            shown(&group.state),
            shown(topic),
            partition.to_string(),
            number(at.start),
            number(at.lag),
        ]
    };
    let head = ["GROUP", "STATE", "TOPIC", "PARTITION", "START", "LAG"];
    table(out, &head, offsets.iter().map(row).collect())
}

fn print_members(
    group: &GroupListing,
    members: &[ShareMember],
    json: bool,
    out: &mut impl Write,
) -> io::Result<()> {
    let places = |member: &ShareMember| -> Vec<String> {
        let one = |(topic, partition): &TopicPartition| format!("{topic}-{partition}");
        member.assignment.iter().map(one).collect()
    };
    if json {
        return members.iter().try_for_each(|member| {
            let line = json!({"group": group.name, "type": group.kind, "member": member.id,
                "client": member.client_id, "host": member.host, "partitions": places(member)});
            writeln!(out, "{line}")
        });
    }
    let row = |member: &ShareMember| {
        vec![
            shown(&group.name),
            shown(&member.id),
            shown(&member.client_id),
            shown(&member.host),
            shown(&places(member).join(",")),
        ]
    };
    let head = ["GROUP", "MEMBER", "CLIENT", "HOST", "PARTITIONS"];
    table(out, &head, members.iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_and_members_print_as_tables() {
        let group = GroupListing {
            name: "g".into(),
            protocol_type: "share".into(),
            state: "Stable".into(),
            kind: "share".into(),
        };
        let at = |start, lag| ShareOffset { start, lag };
        let offsets = BTreeMap::from([
            (("t".to_string(), 0), at(Some(5), Some(2))),
            (("t".to_string(), 1), at(None, None)),
        ]);
        let mut out = Vec::new();
        print_offsets(&group, &offsets, false, &mut out).unwrap();
        let member = ShareMember {
            id: "m".into(),
            client_id: "c".into(),
            host: "/h".into(),
            assignment: offsets.keys().cloned().collect(),
        };
        print_members(&group, &[member], false, &mut out).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "GROUP  STATE   TOPIC  PARTITION  START  LAG\n\
             g      Stable  t      0          5      2\n\
             g      Stable  t      1          -      -\n\
             GROUP  MEMBER  CLIENT  HOST  PARTITIONS\n\
             g      m       c       /h    t-0,t-1\n"
        );
    }
}
