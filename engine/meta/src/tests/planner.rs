//! Tests of the planner, and of the transfer of votes.

use super::lost_replicas::registration;
use super::reassignment::{operate, start_removal};
use super::*;
use crate::Topic;
use crate::command::NodeChange;
use crate::feature_level::FeatureLevel;
use crate::machine::apply;
use crate::operations::{Operation, Outage};
use crate::planner::{self, DiskSpace, DiskUsage, Obstacle, PlanInputs};
use crate::quorum_plan::{self, QuorumStep};
use crate::reassignment::ReassignmentRequest;
use crate::voters::{joint_change, raft_id};
use millrace_types::PartitionId;
use millrace_types::owner::shard_of;
use raft::eraftpb::ConfState;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

const INCARNATION: u64 = 7;
const PARTITIONS: [i32; 7] = [1, 3, 12, 50, 57, 100, 250];
const REPLICAS: usize = 3 * 473;

/// Node N is in rack N modulo `racks`; 0 for no racks.
fn join(image: &mut Image, nodes: RangeInclusive<i32>, racks: i32) {
    for node in nodes {
        let mut command = registration(node, INCARNATION);
        if let Command::RegisterNode { rack, .. } = &mut command {
            *rack = node.checked_rem(racks).map(|rack| rack.to_string());
        }
        apply(image, &command).unwrap();
    }
}

fn create_placed(image: &mut Image, number: u64, partitions: i32) {
    create_avoiding(image, number, partitions, &BTreeSet::new());
}

fn create_avoiding(image: &mut Image, number: u64, partitions: i32, impaired: &BTreeSet<NodeId>) {
    let mut command = create(number, &format!("t{number}"), partitions);
    if let Command::CreateTopic {
        replication_factor, ..
    } = &mut command
    {
        *replication_factor = 3;
    }
    planner::assign(image, &Default::default(), impaired, &mut command);
    apply(image, &command).unwrap();
}

fn cluster(nodes: i32, racks: i32) -> Image {
    let mut image = empty_image();
    image.feature_level = FeatureLevel::V3;
    join(&mut image, 1..=nodes, racks);
    for (number, partitions) in (1..).zip(PARTITIONS) {
        create_placed(&mut image, number, partitions);
    }
    image
}

fn lose(image: &mut Image, node: i32) {
    let nodes = vec![NodeChange {
        node: NodeId(node),
        incarnation: INCARNATION,
        away: true,
    }];
    apply(
        image,
        &Command::ChangePartitions {
            nodes,
            partitions: Vec::new(),
        },
    )
    .unwrap();
    let outage = Outage {
        since_ms: 0,
        is_lost: true,
    };
    assert!(operate(
        image,
        Operation::SetOutage {
            node: NodeId(node),
            outage
        }
    ));
}

/// Has the first live replica lead each partition.
fn fail_over(image: &mut Image) {
    let before = image.clone();
    for topic in before.topics() {
        let mut topic = Topic::clone(topic);
        for partition in &mut topic.partitions {
            let mut replicas = partition.replicas.iter().copied();
            partition.leader = replicas
                .find(|node| before.is_alive(*node))
                .unwrap_or(NodeId::NONE);
        }
        image.put_topic(Arc::new(topic));
    }
}

/// Plans and completes reassignments until none is left. Returns the number of replicas copied.
fn settle(image: &mut Image) -> usize {
    let mut copied = 0;
    for _ in 0..1_000 {
        let requests = planner::plan(image, &PlanInputs::default()).requests;
        if requests.is_empty() {
            return copied;
        }
        for request in requests {
            let mut topic = Topic::clone(image.topic_by_id(request.topic).unwrap());
            let (partition, to) = (
                &mut topic.partitions[request.index as usize],
                request.replicas.unwrap(),
            );
            copied += to
                .iter()
                .filter(|node| !partition.replicas.contains(node))
                .count();
            (partition.leader, partition.isr, partition.replicas) = (to[0], to.clone(), to);
            image.put_topic(Arc::new(topic));
        }
    }
    panic!("the planner does not converge");
}

fn replicas_on(topic: &Topic, node: i32) -> usize {
    let partitions = topic.partitions.iter();
    partitions
        .filter(|p| p.replicas.contains(&NodeId(node)))
        .count()
}

fn spread(counts: impl Iterator<Item = usize>) -> usize {
    let counts: BTreeSet<usize> = counts.collect();
    counts.last().unwrap() - counts.first().unwrap()
}

#[track_caller]
fn assert_even(image: &Image, nodes: RangeInclusive<i32>) {
    let loads: Vec<_> = nodes
        .map(|node| image.summary().load(NodeId(node)))
        .collect();
    assert!(
        spread(loads.iter().map(|load| load.replicas)) <= 1,
        "{loads:?}"
    );
    assert!(
        spread(loads.iter().map(|load| load.preferred)) <= 2,
        "{loads:?}"
    );
}

fn uses_three_racks(image: &Image) -> bool {
    let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
    partitions.all(|p| {
        p.replicas
            .iter()
            .map(|node| node.0 % 3)
            .collect::<BTreeSet<_>>()
            .len()
            == 3
    })
}

#[test]
fn new_nodes_get_their_share_of_each_topic_with_few_copies() {
    for (before, after, racks) in [(3, 4, 0), (6, 9, 3), (5, 11, 0)] {
        let mut image = cluster(before, racks);
        join(&mut image, before + 1..=after, racks);
        let copied = settle(&mut image);
        let received: usize = (before + 1..=after)
            .map(|node| image.summary().load(NodeId(node)).replicas)
            .sum();
        // Evening out the topics takes a few more.
        assert!(
            copied <= received + received / 50,
            "{before} to {after} nodes: {copied} copies for {received}"
        );
        for topic in image.topics() {
            let held = |node| replicas_on(topic, node);
            assert!(
                spread((1..=after).map(held)) <= 1,
                "{before} to {after} nodes: {}",
                topic.name
            );
        }
        assert_even(&image, 1..=after);
        assert!(racks == 0 || uses_three_racks(&image));
    }
}

#[test]
fn new_nodes_lead_their_share_of_each_topic() {
    for (before, after, racks) in [(3, 4, 0), (3, 6, 0), (6, 9, 3), (5, 11, 0)] {
        let mut image = cluster(before, racks);
        join(&mut image, before + 1..=after, racks);
        settle(&mut image);
        for topic in image.topics() {
            let led = |node| {
                topic
                    .partitions
                    .iter()
                    .filter(|p| p.replicas[0] == node)
                    .count()
            };
            let leaders = Vec::from_iter((1..=after).map(NodeId).map(led));
            assert!(
                spread(leaders.iter().copied()) <= 2,
                "{before} to {after} nodes: {leaders:?}"
            );
        }
    }
}

#[test]
fn racks_take_precedence_over_even_counts() {
    let mut image = cluster(6, 3);
    join(&mut image, 7..=7, 3);
    assert_eq!(settle(&mut image), REPLICAS / 9);
    assert!(uses_three_racks(&image));
}

#[test]
fn racks_are_repaired_once_every_node_has_one() {
    let mut image = cluster(6, 0);
    assert!(!uses_three_racks(&image));
    settle(&mut image);
    join(&mut image, 1..=5, 3);
    assert_eq!(settle(&mut image), 0);
    join(&mut image, 6..=6, 3);
    settle(&mut image);
    assert!(uses_three_racks(&image));
    assert_even(&image, 1..=6);
}

#[test]
fn drain_copies_only_the_replicas_of_the_drained_node() {
    for nodes in [4, 7] {
        let mut image = cluster(nodes, 0);
        let held = image.summary().load(NodeId(nodes)).replicas;
        start_removal(&mut image, nodes);
        assert_eq!(settle(&mut image), held);
        assert_eq!(image.summary().load(NodeId(nodes)).replicas, 0);
    }
}

#[test]
fn nothing_is_planned_without_a_cause() {
    let mut image = cluster(4, 0);
    apply(&mut image, &Command::DeleteTopic { id: topic_id(7) }).unwrap();
    assert!(!planner::has_cause(&image, &PlanInputs::default()));
    assert_eq!(settle(&mut image), 0);
}

#[test]
fn new_partitions_avoid_offline_departing_and_impaired_nodes() {
    let mut image = cluster(6, 0);
    lose(&mut image, 2);
    start_removal(&mut image, 4);
    create_avoiding(&mut image, 99, 30, &[NodeId(6)].into());
    let used = image
        .topic("t99")
        .unwrap()
        .partitions
        .iter()
        .flat_map(|p| p.replicas.clone());
    assert_eq!(used.collect::<BTreeSet<_>>(), [1, 3, 5].map(NodeId).into());
}

#[test]
fn replica_is_not_sent_to_a_node_without_room() {
    let mut image = cluster(4, 0);
    start_removal(&mut image, 4);
    let held = image
        .partitions()
        .filter(|id| image.partition(*id).unwrap().replicas.contains(&NodeId(4)));
    let disk = |replicas| DiskUsage {
        total: 1_000,
        free: 150,
        replicas,
        ..Default::default()
    };
    let mut disks: std::collections::BTreeMap<_, _> = (1..=3)
        .map(|node| (NodeId(node), disk(Vec::new())))
        .collect();
    disks.insert(NodeId(4), disk(held.map(|id| (id, 60)).collect()));
    let plan = planner::plan(
        &image,
        &PlanInputs {
            disks,
            ..Default::default()
        },
    );
    assert!(plan.requests.is_empty());
    assert_eq!(
        plan.obstacles
            .iter()
            .filter(|(_, _, why)| *why == Obstacle::NoRoom)
            .count(),
        image.summary().load(NodeId(4)).replicas
    );
}

#[test]
fn node_without_room_for_its_share_is_named() {
    let mut image = cluster(3, 0);
    join(&mut image, 4..=4, 0);
    let without_room = |free| {
        let disk = |node| {
            let held = image
                .partitions()
                .filter(|id| image.partition(*id).unwrap().replicas.contains(&node));
            let replicas = held.map(|id| (id, 60)).collect();
            (
                node,
                DiskUsage {
                    total: 1_000,
                    free,
                    replicas,
                    ..Default::default()
                },
            )
        };
        let inputs = PlanInputs {
            disks: (1..=4).map(NodeId).map(disk).collect(),
            ..Default::default()
        };
        planner::nodes_without_room(&image, &inputs)
    };
    assert_eq!(without_room(159), [NodeId(4)]);
    assert!(without_room(160).is_empty());
}

#[test]
fn unresponsive_node_receives_nothing_and_holds_up_the_rebalance() {
    let mut image = cluster(4, 0);
    join(&mut image, 5..=5, 0);
    assert!(operate(&mut image, Operation::StartRebalance));
    let inputs = PlanInputs {
        unresponsive: [NodeId(5)].into(),
        ..Default::default()
    };
    let plan = planner::plan(&image, &inputs);
    assert!(plan.requests.is_empty() && !plan.is_balanced);
    start_removal(&mut image, 4);
    let requests = planner::plan(&image, &inputs).requests.into_iter();
    let targets: BTreeSet<NodeId> = requests.flat_map(|r| r.replicas.unwrap()).collect();
    assert_eq!(targets, [1, 2, 3].map(NodeId).into());
}

#[test]
fn lost_node_is_rebuilt_but_a_lost_rack_is_not() {
    let copies_without = |nodes: &[i32]| {
        let mut image = cluster(6, 3);
        nodes.iter().for_each(|node| lose(&mut image, *node));
        fail_over(&mut image);
        settle(&mut image)
    };
    assert_eq!(
        copies_without(&[1]),
        cluster(6, 3).summary().load(NodeId(1)).replicas
    );
    assert_eq!(copies_without(&[1, 4]), 0);
}

/// A cluster without racks, whose topics have these assignments.
fn assigned(nodes: i32, topics: &[&[&[i32]]]) -> Image {
    let mut image = empty_image();
    image.feature_level = FeatureLevel::V5;
    join(&mut image, 1..=nodes, 0);
    for (number, partitions) in (1..).zip(topics) {
        let mut command = create(number, &format!("t{number}"), partitions.len() as i32);
        if let Command::CreateTopic {
            assignment,
            replication_factor,
            ..
        } = &mut command
        {
            *replication_factor = partitions[0].len() as _;
            *assignment = partitions
                .iter()
                .map(|replicas| super::nodes(replicas))
                .collect();
        }
        apply(&mut image, &command).unwrap();
    }
    image
}

fn targets(image: &Image, inputs: &PlanInputs) -> Vec<Vec<i32>> {
    let requests = planner::plan(image, inputs).requests.into_iter();
    requests
        .map(|request| numbers(&request.replicas.unwrap()))
        .collect()
}

#[test]
fn replica_has_to_fit_on_the_disk_of_its_shard() {
    let (mut image, id) = (assigned(3, &[&[&[3]]]), PartitionId::new(topic_id(1), 0));
    start_removal(&mut image, 3);
    let destination = |free: Option<u64>| {
        let mut dirs = vec![
            Some(DiskSpace {
                total: 1_000,
                free: 1_000
            });
            2
        ];
        dirs[shard_of(id, 2)] = free.map(|free| DiskSpace { total: 1_000, free });
        let two_disks = DiskUsage {
            total: 2_000,
            free: 1_500,
            dirs,
            home_dirs: vec![0, 1],
            ..Default::default()
        };
        let source = DiskUsage {
            replicas: vec![(id, 400)],
            ..Default::default()
        };
        targets(
            &image,
            &PlanInputs {
                disks: [(NodeId(1), two_disks), (NodeId(3), source)].into(),
                ..Default::default()
            },
        )
    };
    assert_eq!(destination(Some(500)), [[1]]);
    assert_eq!(destination(Some(499)), [[2]]);
    assert_eq!(destination(None), [[2]]);
}

#[test]
fn node_with_a_lower_batch_limit_is_only_the_last_resort_of_a_drain() {
    let with_limits = |limits: [u64; 3]| {
        let usage = limits.map(|bytes| DiskUsage {
            batch_bytes_max: Some(bytes),
            ..Default::default()
        });
        PlanInputs {
            disks: (1..).map(NodeId).zip(usage).collect(),
            ..Default::default()
        }
    };
    let mut image = assigned(3, &[&[&[3], &[3]]]);
    assert!(operate(&mut image, Operation::StartRebalance));
    assert!(targets(&image, &with_limits([10, 10, 20])).is_empty());
    assert_eq!(
        targets(&image, &with_limits([2 << 20, 10, 4 << 20])),
        [[1]],
        "above max.message.bytes"
    );
    start_removal(&mut image, 3);
    assert_eq!(targets(&image, &with_limits([10, 20, 20])), [[2], [2]]);
    assert_eq!(targets(&image, &with_limits([10, 10, 20])), [[1], [2]]);
}

#[test]
fn stalled_reassignment_is_redirected_unless_an_operator_has_requested_it() {
    let (mut image, id) = (assigned(3, &[&[&[3]]]), PartitionId::new(topic_id(1), 0));
    let request = ReassignmentRequest {
        topic: id.topic,
        index: 0,
        replicas: Some(vec![NodeId(1)]),
        version: None,
    };
    apply(
        &mut image,
        &Command::Reassign {
            partitions: vec![request],
        },
    )
    .unwrap();
    let full = PlanInputs {
        full: [NodeId(1)].into(),
        ..Default::default()
    };
    let stalled = PlanInputs {
        stalled: [NodeId(1)].into(),
        ..full.clone()
    };
    assert!(targets(&image, &stalled).is_empty());
    let planned = PlanInputs {
        planned: [(id, vec![NodeId(1)])].into(),
        ..stalled.clone()
    };
    assert_eq!(targets(&image, &planned), [[2]]);
    start_removal(&mut image, 3);
    assert!(targets(&image, &full).is_empty());
    assert_eq!(targets(&image, &stalled), [[2]]);
    let failed_before = PlanInputs {
        failed: [(NodeId(2), id)].into(),
        ..stalled
    };
    assert!(targets(&image, &failed_before).is_empty());
}

#[test]
fn topics_are_evened_out_although_the_totals_are_equal() {
    let mut image = assigned(4, &[&[&[1, 2][..]; 6], &[&[3, 4][..]; 6]]);
    assert!(operate(&mut image, Operation::StartRebalance));
    assert_eq!(settle(&mut image), 12);
    for topic in image.topics() {
        let held = |node| replicas_on(topic, node);
        assert_eq!([1, 2, 3, 4].map(held), [3; 4]);
    }
}

#[test]
fn known_racks_count_while_a_node_has_none() {
    let mut image = cluster(6, 3);
    join(&mut image, 7..=7, 0);
    settle(&mut image);
    create_placed(&mut image, 99, 30);
    assert_eq!(planner::rack_violations(&image).count(), 0);
    let held = image.summary().load(NodeId(7)).replicas;
    let cause = image.operations.rebalance.unwrap();
    assert!(operate(&mut image, Operation::EndRebalance { cause }));
    start_removal(&mut image, 7);
    assert_eq!(settle(&mut image), held);
    assert!(held > 0 && uses_three_racks(&image));
}

#[test]
fn removal_of_the_last_node_without_a_rack_starts_the_repair() {
    let mut image = assigned(4, &[&[&[1, 3]]]);
    join(&mut image, 1..=3, 2);
    let cause = image.operations.rebalance.unwrap();
    assert!(operate(&mut image, Operation::EndRebalance { cause }));
    assert_eq!(planner::rack_violations(&image).count(), 1);
    start_removal(&mut image, 4);
    assert!(operate(
        &mut image,
        Operation::RemoveNode { node: NodeId(4) }
    ));
    fail_over(&mut image);
    assert_eq!(settle(&mut image), 1);
    assert_eq!(planner::rack_violations(&image).count(), 0);
}

#[test]
fn vote_moves_only_to_a_member_that_has_caught_up() {
    let mut image = cluster(6, 3);
    start_removal(&mut image, 3);
    let ids = |nodes: &[i32]| {
        nodes
            .iter()
            .map(|node| raft_id(NodeId(*node)))
            .collect::<Vec<_>>()
    };
    let members = ConfState {
        voters: ids(&[1, 2, 3]),
        learners: ids(&[4, 5, 6]),
        ..ConfState::default()
    };
    let step = |leader, ready: &[i32]| {
        quorum_plan::next_step(&image, &members, raft_id(NodeId(leader)), &ids(ready))
    };
    let moves_to = |node| {
        Some(QuorumStep::Change(joint_change(
            &ids(&[node]),
            &ids(&[3]),
            &[],
        )))
    };
    assert_eq!(
        step(1, &[1, 2, 3, 4, 5, 6]),
        moves_to(6),
        "the voters stay in three racks"
    );
    assert_eq!(step(1, &[1, 2, 3, 5]), moves_to(5));
    assert_eq!(
        step(3, &[2, 3, 4]),
        Some(QuorumStep::HandOverTo(raft_id(NodeId(2))))
    );
    assert!(step(1, &[1, 2, 3]).is_none());
}

#[test]
fn vote_moves_to_a_rack_without_a_voter() {
    let mut image = cluster(6, 3);
    let ids = |nodes: &[i32]| {
        nodes
            .iter()
            .map(|node| raft_id(NodeId(*node)))
            .collect::<Vec<_>>()
    };
    let step = |image: &Image, voters: &[i32], ready: &[i32]| {
        let observers: Vec<i32> = (1..=6).filter(|node| !voters.contains(node)).collect();
        let members = ConfState {
            voters: ids(voters),
            learners: ids(&observers),
            ..ConfState::default()
        };
        quorum_plan::next_step(image, &members, raft_id(NodeId(1)), &ids(ready))
    };
    let all = [1, 2, 3, 4, 5, 6];
    let change = joint_change(&ids(&[3]), &ids(&[4]), &[]);
    assert_eq!(
        step(&image, &[1, 2, 4], &all),
        Some(QuorumStep::Change(change))
    );
    assert_eq!(step(&image, &[1, 2, 3], &all), None);
    assert_eq!(step(&image, &[1, 2, 4], &[1, 2, 4, 5]), None);
    assert_eq!(step(&image, &[1, 2, 4], &[1, 3, 4, 5, 6]), None);
    image.feature_level = FeatureLevel::V2;
    assert_eq!(step(&image, &[1, 2, 4], &all), None);
}
