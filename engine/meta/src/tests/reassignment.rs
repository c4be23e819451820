//! Tests of reassignments, node removal, stop permits and quorum recovery in the state machine.

use super::lost_replicas::registration;
use super::*;
use crate::feature_level::FeatureLevel;
use crate::machine::apply;
use crate::operations::{Departure, Operation};
use crate::reassignment::{Completion, ReassignmentRequest};
use crate::{PartitionMeta, quorum_recovery, snapshot, stop_check};

const INCARNATION: u64 = 7;

/// Nodes 1 to 4, and one topic.
fn image_with(assignment: Vec<Vec<i32>>, min_isr: usize) -> Image {
    let mut image = empty_image();
    image.feature_level = FeatureLevel::V3;
    for node in 1..=4 {
        apply(&mut image, &registration(node, INCARNATION)).unwrap();
    }
    let create = Command::CreateTopic {
        id: topic_id(1),
        name: "t".to_string(),
        internal: false,
        partitions: -1,
        replication_factor: -1,
        has_automatic_replicas: false,
        assignment: assignment.iter().map(|replicas| nodes(replicas)).collect(),
        overrides: [("min.insync.replicas".to_string(), min_isr.to_string())].into(),
    };
    apply(&mut image, &create).unwrap();
    image
}

fn partition(image: &Image) -> &PartitionMeta {
    &image.topic("t").unwrap().partitions[0]
}

fn reassigning(from: &[i32], to: &[i32], min_isr: usize) -> Image {
    let mut image = image_with(vec![from.to_vec()], min_isr);
    let requests = vec![ReassignmentRequest {
        topic: topic_id(1),
        index: 0,
        replicas: Some(nodes(to)),
        version: None,
    }];
    apply(
        &mut image,
        &Command::Reassign {
            partitions: requests,
        },
    )
    .unwrap();
    assert!(partition(&image).reassignment.is_some());
    image
}

/// The partition after a completion that is `stale_by` partition epochs old and has seen this incarnation of the targets.
fn completed(mut image: Image, stale_by: u32, incarnation: u64) -> PartitionMeta {
    let before = partition(&image);
    let completions = vec![Completion {
        topic: topic_id(1),
        index: 0,
        version: before.version - stale_by,
        in_sync: before.target().iter().map(|n| (*n, incarnation)).collect(),
    }];
    apply(
        &mut image,
        &Command::CompleteReassignments {
            partitions: completions,
        },
    )
    .unwrap();
    partition(&image).clone()
}

pub(super) fn operate(image: &mut Image, operation: Operation) -> bool {
    apply(image, &Command::Operate(operation)).is_ok()
}

pub(super) fn start_removal(image: &mut Image, node: i32) {
    let departure = Some(Departure {
        removes: true,
        successor: None,
        allows_fewer_replicas: false,
    });
    assert!(operate(
        image,
        Operation::SetDeparture {
            node: NodeId(node),
            departure
        }
    ));
}

#[test]
fn stale_completion_is_ignored() {
    let is_ignored = |from: &[i32], stale_by, incarnation| {
        let after = completed(reassigning(from, &[1, 3], 1), stale_by, incarnation);
        after.reassignment.is_some()
    };
    assert!(!is_ignored(&[1, 2], 0, INCARNATION));
    assert!(is_ignored(&[1, 2], 1, INCARNATION));
    assert!(is_ignored(&[1, 2], 0, INCARNATION - 1));
    assert!(is_ignored(&[2, 1], 0, INCARNATION));
}

#[test]
fn removal_of_a_replica_starts_a_leader_epoch() {
    let image = reassigning(&[1, 2], &[1, 3], 1);
    let before = partition(&image).leader_epoch;
    let after = completed(image, 0, INCARNATION);
    assert_eq!(after.replicas, [NodeId(1), NodeId(3)]);
    assert!(after.leader_epoch > before);
}

#[test]
fn completion_keeps_the_redundancy() {
    let may_complete = |min_isr, isr: &[i32], in_sync: &[i32]| {
        let image = reassigning(&[1, 2, 3], &[1, 2, 4], min_isr);
        let reassignment = partition(&image).reassignment.as_ref().unwrap();
        reassignment.is_satisfied(image.topic("t").unwrap(), &nodes(isr), &nodes(in_sync))
    };
    assert!(may_complete(3, &[1, 2, 3, 4], &[1, 2, 4]));
    assert!(!may_complete(1, &[1, 2, 3, 4], &[1, 4]));
    assert!(!may_complete(3, &[1, 4], &[1, 4]));
    let image = reassigning(&[1], &[1, 2, 3], 2);
    assert_eq!(image.topic("t").unwrap().min_isr(partition(&image)), 1);
}

#[test]
fn only_an_empty_node_is_removed_and_its_id_is_retired() {
    let mut image = image_with(vec![vec![1, 2]], 1);
    start_removal(&mut image, 2);
    assert!(!operate(
        &mut image,
        Operation::RemoveNode { node: NodeId(2) }
    ));
    let mut image = image_with(vec![vec![1, 2]], 1);
    start_removal(&mut image, 4);
    assert!(operate(
        &mut image,
        Operation::RemoveNode { node: NodeId(4) }
    ));
    assert!(apply(&mut image, &registration(4, INCARNATION + 1)).is_err());
}

#[test]
fn one_node_has_the_stop_permit() {
    let mut image = image_with(vec![vec![1, 2]], 1);
    assert!(operate(
        &mut image,
        Operation::GrantStop { node: NodeId(1) }
    ));
    assert!(!operate(
        &mut image,
        Operation::GrantStop { node: NodeId(2) }
    ));
}

#[test]
fn recovery_skips_leader_epochs_and_producer_ids() {
    let mut before = image_with(vec![vec![1, 2]], 1);
    before.feature_level = crate::FeatureLevel::V5;
    let mut after = before.clone();
    quorum_recovery::reset_partitions(&mut after);
    assert!(after.next_producer_id > before.next_producer_id + 1_000_000);
    assert_eq!(after.schema_ids.highest(""), 1_000_000);
    assert!(partition(&after).leader_epoch.0 > partition(&before).leader_epoch.0 + 1_000);
}

#[test]
fn stop_needs_min_isr_unless_the_topic_can_never_be_safe() {
    let verdict = |replicas: &[i32], min_isr| {
        stop_check::check(
            &image_with(vec![replicas.to_vec()], min_isr),
            NodeId(1),
            |node| node != NodeId(3),
        )
    };
    assert!(verdict(&[1, 2, 3], 1).may_stop());
    assert!(!verdict(&[1, 2, 3], 2).may_stop());
    for never_safe in [verdict(&[1], 2), verdict(&[1, 2], 2)] {
        assert_eq!(
            (never_safe.may_stop(), never_safe.warnings.len()),
            (true, 1)
        );
    }
}

#[test]
fn snapshot_keeps_reassignments_and_operations() {
    let mut image = reassigning(&[1, 2], &[3, 1], 1);
    start_removal(&mut image, 2);
    assert!(operate(
        &mut image,
        Operation::GrantStop { node: NodeId(1) }
    ));
    let decoded = snapshot::decode(&snapshot::encode(&image), NodeId(1), Arc::default()).unwrap();
    assert_eq!(partition(&decoded), partition(&image));
    assert_eq!(
        (&decoded.operations, decoded.summary()),
        (&image.operations, image.summary())
    );
}
