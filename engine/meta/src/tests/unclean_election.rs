//! Tests of when an unclean election is held, and of which replica wins it.

use super::*;
use crate::machine::apply;
use crate::unclean_election::{LogEnd, UncleanElection, UncleanElectionTrigger, due_elections};
use crate::{FeatureLevel, PeerInfo, Topic, replica_history, snapshot};
use millrace_types::{LeaderEpoch, Offset, PartitionId};

fn partition() -> PartitionId {
    PartitionId::new(topic_id(1), 0)
}

/// A leaderless partition on nodes 1 to 3.
fn image(isr: &[i32], fenced: &[i32]) -> Image {
    let mut image = empty_image();
    for id in 1..=3 {
        let peer = Some(PeerInfo {
            address: format!("h:{id}"),
            shards: 1,
            incarnation: 10 + id as u64,
            listeners: Default::default(),
            away: fenced.contains(&id),
            metadata_version: None,
            has_seeds: None,
            core_ports: Vec::new(),
        });
        let (host, port, rack) = ("h".to_string(), 1, None);
        let register = Command::RegisterNode {
            id: NodeId(id),
            host,
            port,
            rack,
            peer,
        };
        apply(&mut image, &register).unwrap();
    }
    apply(&mut image, &create(1, "t", 1)).unwrap();
    let mut topic = Topic::clone(image.topic("t").unwrap());
    let meta = &mut topic.partitions[0];
    (meta.leader, meta.replicas, meta.isr) = (NodeId::NONE, nodes(&[1, 2, 3]), nodes(isr));
    image.put_topic(Arc::new(topic));
    image
}

fn corrupt(epoch: i32, intact_end: i64, end: i64) -> LogEnd {
    LogEnd {
        last_epoch: LeaderEpoch(epoch),
        intact_end: Offset(intact_end),
        end: Offset(end),
    }
}

fn log(epoch: i32, end: i64) -> LogEnd {
    corrupt(epoch, end, end)
}

const EMPTY: LogEnd = LogEnd::EMPTY;

fn winner(image: &Image, trigger: UncleanElectionTrigger, ends: &[LogEnd]) -> Option<i32> {
    let election = UncleanElection::begin(image, partition(), trigger).unwrap();
    election.decide(ends).ok().map(|change| change.leader.0)
}

#[test]
fn latest_epoch_then_longest_log_wins() {
    let image = image(&[3], &[3]);
    for (ends, expected) in [
        ([EMPTY, log(0, 1_005)], 2),
        ([log(4, 10), log(4, 11)], 2),
        ([log(3, 900), log(4, 11)], 2),
        ([log(4, 11), log(4, 11)], 1),
        ([EMPTY, EMPTY], 1),
        ([corrupt(4, 5, 900), log(4, 11)], 2),
        ([EMPTY, corrupt(-1, 0, 900)], 2),
    ] {
        let elected = winner(&image, UncleanElectionTrigger::Request, &ends);
        assert_eq!(elected, Some(expected), "{ends:?}");
    }
}

#[test]
fn no_election_while_an_isr_member_lives_or_no_replica_does() {
    for image in [image(&[3], &[]), image(&[3], &[1, 2, 3])] {
        assert_eq!(
            UncleanElection::begin(&image, partition(), UncleanElectionTrigger::Request),
            None
        );
    }
}

#[test]
fn automatic_election_needs_the_topic_config_or_an_empty_isr() {
    let replaced = due_elections(&image(&[], &[3]));
    assert_eq!(
        replaced,
        [(partition(), UncleanElectionTrigger::DiskReplaced)]
    );
    let mut image = image(&[3], &[3]);
    assert_eq!(due_elections(&image), []);
    let begun = UncleanElection::begin(&image, partition(), UncleanElectionTrigger::TopicConfig);
    assert_eq!(begun, None);
    let enable = set(1, "unclean.leader.election.enable", Some("true"));
    apply(&mut image, &enable).unwrap();
    assert_eq!(
        due_elections(&image),
        [(partition(), UncleanElectionTrigger::TopicConfig)]
    );
}

#[test]
fn replaced_disk_does_not_discard_the_records_of_offline_replicas() {
    let (one_offline, all_live) = (image(&[], &[2]), image(&[], &[]));
    let trigger = UncleanElectionTrigger::DiskReplaced;
    assert_eq!(winner(&one_offline, trigger, &[EMPTY; 2]), None);
    assert_eq!(winner(&one_offline, trigger, &[log(0, 1), EMPTY]), Some(1));
    assert_eq!(winner(&all_live, trigger, &[EMPTY; 3]), Some(1));
    assert_eq!(
        winner(&one_offline, UncleanElectionTrigger::Request, &[EMPTY; 2]),
        Some(1)
    );
}

#[test]
fn partly_refilled_replica_waits_until_it_has_been_in_the_isr() {
    let trigger = UncleanElectionTrigger::Request;
    let mut image = image(&[3], &[2, 3]);
    let released = snapshot::encode(&image);
    replica_history::record_emptied(&mut image, NodeId(1), |_| true);
    assert_eq!(snapshot::encode(&image), released, "below level 5");
    image.feature_level = FeatureLevel::V5;
    replica_history::record_emptied(&mut image, NodeId(1), |_| true);
    let mut image = snapshot::decode(&snapshot::encode(&image), NodeId(1), Arc::default()).unwrap();
    assert_eq!(winner(&image, trigger, &[log(0, 10)]), None);
    for isr in [vec![1, 3], vec![3]] {
        let mut topic = Topic::clone(image.topic("t").unwrap());
        topic.partitions[0].isr = nodes(&isr);
        image.put_topic(Arc::new(topic));
    }
    assert_eq!(winner(&image, trigger, &[log(0, 10)]), Some(1));
}

#[test]
fn replica_on_a_failed_disk_counts_as_offline() {
    let ends = [EMPTY, LogEnd::OFFLINE, EMPTY];
    assert_eq!(
        winner(
            &image(&[], &[]),
            UncleanElectionTrigger::DiskReplaced,
            &ends
        ),
        None
    );
}
