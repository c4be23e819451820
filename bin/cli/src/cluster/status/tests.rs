//! Tests of the status that follows from given observations.

use super::assessment::{Health, assess};
use super::text;
use millrace_client::cluster::{PartitionMetadata, TopicMetadata};
use millrace_client::description::QuorumInfo;
use millrace_client_manage::status::{
    ClusterObservations, NodeContact, ObservedNode, ReplicaSizeSamples, ReplicaSizes,
};
use millrace_engine::api::NodeReport;
use millrace_plumbing::host_port::HostPort;
use millrace_types::node_id::NodeId;
use std::time::Duration;

const MIB: u64 = 1 << 20;

/// Three nodes, and one partition that node 1 leads, with `min.insync.replicas=2`.
fn healthy() -> ClusterObservations {
    let report = |id| NodeReport {
        node: NodeId(id),
        has_quorum: true,
        ..NodeReport::default()
    };
    let node = |id| ObservedNode {
        address: Some(HostPort::new(format!("host{id}"), 9092)),
        contact: NodeContact::Reached(Some(report(id))),
    };
    ClusterObservations {
        quorum: Some(QuorumInfo {
            leader: 1,
            epoch: 1,
            committed: 9,
            voters: vec![1, 2, 3],
            observers: Vec::new(),
        }),
        source: Some(report(1)),
        nodes: [1, 2, 3].map(|id| (id, node(id))).into(),
        topics: vec![TopicMetadata {
            name: "t".into(),
            id: uuid::Uuid::nil(),
            internal: false,
            partitions: vec![PartitionMetadata {
                index: 0,
                leader: 1,
                leader_epoch: 1,
                replicas: vec![1, 2, 3],
                isr: vec![1, 2, 3],
            }],
        }],
        min_isr: [("t".to_string(), 2)].into(),
        ..ClusterObservations::default()
    }
}

fn set_contact(seen: &mut ClusterObservations, id: i32, contact: NodeContact) {
    seen.nodes.get_mut(&id).unwrap().contact = contact;
}

fn set_isr(seen: &mut ClusterObservations, isr: &[i32]) {
    seen.topics[0].partitions[0].isr = isr.to_vec();
}

fn report(seen: &mut ClusterObservations, id: i32) -> &mut NodeReport {
    match &mut seen.nodes.get_mut(&id).unwrap().contact {
        NodeContact::Reached(Some(report)) => report,
        other => panic!("{other:?}"),
    }
}

fn source(seen: &mut ClusterObservations) -> &mut NodeReport {
    seen.source.as_mut().unwrap()
}

/// Node 3 is outside the ISR. The arguments are the sizes in MiB of the leader and of that replica, two seconds apart.
fn catch_up(seen: &mut ClusterObservations, leader: [u64; 2], follower: [u64; 2]) {
    set_isr(seen, &[1, 2]);
    let sizes = |mib: u64| ReplicaSizes::from([("t".to_string(), [(0, mib * MIB)].into())]);
    let samples = |[before, after]: [u64; 2]| ReplicaSizeSamples {
        before: sizes(before),
        after: sizes(after),
        elapsed: Duration::from_secs(2),
    };
    seen.sizes = [(1, samples(leader)), (3, samples(follower))].into();
}

#[track_caller]
fn check(change: impl FnOnce(&mut ClusterObservations), health: Health, expected: &str) {
    let mut seen = healthy();
    change(&mut seen);
    let status = assess(&seen);
    let mut out = Vec::new();
    text::print(&status, &mut out).unwrap();
    let text = String::from_utf8(out).unwrap();
    assert_eq!(status.health, health, "{text}");
    assert!(text.contains(expected), "{text}");
    if !status.partitions.verified {
        assert!(!text.contains("every replica in sync"), "{text}");
    }
}

#[test]
fn risks_are_warnings_and_leave_the_cluster_healthy() {
    let check = |change: fn(&mut ClusterObservations), text| check(change, Health::Healthy, text);
    check(|_| {}, "1, all with every replica in sync");
    check(
        |seen| source(seen).without_seeds = vec![NodeId(2)],
        "node 2 (host2:9092) was started without --cluster-seeds",
    );
    check(
        |seen| seen.min_isr = [("t".to_string(), 1)].into(),
        "a single disk: t",
    );
    check(
        |seen| set_contact(seen, 2, NodeContact::Reached(None)),
        "no disk state from node(s) 2",
    );
}

#[test]
fn lost_redundancy_is_degraded() {
    let check = |change: fn(&mut ClusterObservations), text| check(change, Health::Degraded, text);
    check(
        |seen| set_contact(seen, 3, NodeContact::Fenced),
        "3     host3:9092  offline",
    );
    check(
        |seen| {
            set_contact(seen, 3, NodeContact::Failed("refused".into()));
            source(seen).unreachable = vec![NodeId(3)];
        },
        "1 under-replicated",
    );
    check(
        |seen| {
            set_isr(seen, &[1, 2]);
            report(seen, 3).is_disk_full = true;
        },
        "3 has a full disk",
    );
    check(
        |seen| report(seen, 2).unreachable = vec![NodeId(3)],
        "no heartbeats from 3",
    );
    check(|seen| report(seen, 2).corrupt_replicas = 1, "1 corrupt");
}

#[test]
fn failed_data_directory_and_its_replicas_are_named() {
    let fail = |seen: &mut ClusterObservations, id: i32| {
        report(seen, id).failed_data_dirs = vec!["/disk2".into()];
        report(seen, id).offline_replicas = 1;
        seen.online_replicas.insert(id, ReplicaSizes::new());
    };
    for expected in [
        "data directory /disk2 has failed; 1 offline replica(s)",
        "1, 1 under-replicated",
        "3 on a failed disk",
    ] {
        check(|seen| fail(seen, 3), Health::Degraded, expected);
    }
    check(|seen| fail(seen, 1), Health::Unavailable, "1, 1 offline");
    check(
        |seen| report(seen, 3).offline_replicas = 1,
        Health::Degraded,
        "1, some with an offline replica",
    );
    check(
        |seen| report(seen, 3).unused_data_dirs = vec!["/disk2".into()],
        Health::Healthy,
        "node 3 has started without its data directory /disk2",
    );
}

#[test]
fn backlog_has_a_size_a_rate_and_an_estimate() {
    let check = |change: fn(&mut ClusterObservations), text| check(change, Health::Degraded, text);
    check(
        |seen| catch_up(seen, [500, 520], [60, 120]),
        "1 replica(s) to node 3: 400.0 MiB left, 30.0 MiB/s, about 20 s",
    );
    check(
        |seen| catch_up(seen, [500, 600], [60, 120]),
        "480.0 MiB left, 30.0 MiB/s, not catching up",
    );
    check(|seen| set_isr(seen, &[1, 2]), "to node 3: size unknown");
}

#[test]
fn what_cannot_be_seen_is_unknown() {
    let check = |change: fn(&mut ClusterObservations), text| check(change, Health::Unknown, text);
    check(
        |seen| set_contact(seen, 3, NodeContact::Failed("timed out".into())),
        "node 3, which cannot be reached from here",
    );
    check(|seen| source(seen).hidden_partitions = 4, "4 partition(s)");
    check(|seen| seen.quorum = None, "does not describe");
    check(
        |seen| {
            set_isr(seen, &[1]);
            seen.min_isr.clear();
        },
        "min.insync.replicas of topics",
    );
}

#[test]
fn failing_reads_writes_or_changes_are_unavailable() {
    let check =
        |change: fn(&mut ClusterObservations), text| check(change, Health::Unavailable, text);
    check(|seen| source(seen).has_quorum = false, "no quorum");
    check(
        |seen| set_contact(seen, 1, NodeContact::Fenced),
        "no leader",
    );
    check(|seen| set_isr(seen, &[1]), "below min.insync.replicas=2");
    check(|seen| report(seen, 1).is_disk_full = true, "writes fail");
    check(
        |seen| report(seen, 1).blocked_partitions = 1,
        "cannot serve",
    );
}
