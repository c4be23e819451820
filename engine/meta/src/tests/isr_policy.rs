//! Tests of the ISR policy. Node 1 leads.

use crate::isr_policy::{Decider, Decision, Fault, IsrView, Member, decide};
use Fault::*;
use millrace_types::Offset;
use millrace_types::node_id::NodeId;

const LEADER: Decider = Decider::Leader { is_waiting: false };
const CONTROLLER: Decider = Decider::Controller { wanted: &[] };

fn view(faults: &[Option<Fault>], min_isr: usize) -> IsrView {
    let members = faults.iter().zip(1..).map(|(fault, node)| Member {
        node: NodeId(node),
        fault: *fault,
        ..Member::default()
    });
    IsrView {
        leader: Some(NodeId(1)),
        min_isr,
        members: members.collect(),
    }
}

fn removed(view: &IsrView, decider: Decider) -> Vec<i32> {
    let decision = decide(view, decider);
    view.members
        .iter()
        .map(|member| member.node)
        .filter(|node| decision.removes(*node))
        .map(|node| node.0)
        .collect()
}

#[test]
fn the_floor_depends_on_the_evidence() {
    for (faults, min_isr, expected) in [
        ([None, None, Some(SlowDisk)], 1, &[3][..]),
        ([None, None, Some(StalledDisk)], 3, &[]),
        ([None, Some(SlowDisk), Some(SlowLink)], 1, &[]),
        ([None, Some(StalledDisk), Some(Unresponsive)], 1, &[]),
        ([None, Some(StalledDisk), Some(SlowDisk)], 1, &[2]),
        ([None, Some(Fenced), Some(StalledDisk)], 1, &[2]),
        ([None, Some(HungDisk), Some(Lagging)], 1, &[2, 3]),
        ([None, Some(NoSpace), Some(Fenced)], 2, &[3]),
        ([None, None, Some(LostRecords)], 3, &[3]),
        ([Some(SlowDisk), None, Some(SlowDisk)], 1, &[]),
        ([Some(SlowDisk), Some(Lagging), Some(Lagging)], 1, &[]),
        ([Some(SlowDisk), Some(Lagging), Some(Stuck)], 1, &[3]),
        ([Some(SlowDisk), None, Some(Lagging)], 1, &[3]),
    ] {
        assert_eq!(
            removed(&view(&faults, min_isr), LEADER),
            expected,
            "{faults:?}, {min_isr}"
        );
    }
}

#[test]
fn member_that_is_behind_or_full_does_not_replace_a_suspect() {
    for (is_behind, is_disk_full) in [(true, false), (false, true)] {
        let mut view = view(&[None, None, Some(StalledDisk)], 1);
        view.members[1] = Member {
            is_behind,
            is_disk_full,
            ..view.members[1]
        };
        assert_eq!(decide(&view, LEADER), Decision::Keep);
    }
}

#[test]
fn outgoing_member_replaces_a_stalled_suspect_but_not_a_slow_one() {
    for (fault, expected) in [(SlowLink, &[][..]), (StalledDisk, &[3])] {
        let mut view = view(&[None, None, Some(fault)], 1);
        view.members[1].is_outgoing = true;
        assert_eq!(removed(&view, LEADER), expected, "{fault:?}");
    }
}

#[test]
fn leader_that_waits_for_its_disk_removes_only_incomplete_members() {
    let mut view = view(&[None, Some(Lagging), Some(Fenced), Some(LostRecords)], 1);
    assert_eq!(removed(&view, Decider::Leader { is_waiting: true }), [4]);
    assert_eq!(removed(&view, CONTROLLER), [3]);
    view.members[0].fault = Some(StalledDisk);
    assert_eq!(removed(&view, LEADER), [4]);
    assert_eq!(decide(&view, CONTROLLER), Decision::Keep);
}

/// Otherwise the ISR would flap: a removed follower rejoins as soon as the policy would keep it.
#[test]
fn every_shrink_is_stable() {
    let faults = [
        None,
        Some(SlowDisk),
        Some(StalledDisk),
        Some(Lagging),
        Some(Fenced),
    ];
    for number in 0..3 * 5usize.pow(5) {
        let mut view = view(
            &[0, 1, 2, 3, 4].map(|place| faults[number / 3 / 5usize.pow(place) % 5]),
            1 + number % 3,
        );
        let decision = decide(&view, LEADER);
        let outside: Vec<Member>;
        (outside, view.members) = view
            .members
            .iter()
            .partition(|member| decision.removes(member.node));
        assert_eq!(decide(&view, LEADER), Decision::Keep, "{view:?}");
        for candidate in outside {
            let mut expanded = view.clone();
            expanded.members.push(candidate);
            assert_eq!(
                removed(&expanded, LEADER),
                [candidate.node.0],
                "{expanded:?}"
            );
        }
    }
}

#[test]
fn paused_leader_is_replaced_only_by_a_member_with_all_acknowledged_records() {
    for fault in [StalledDisk, Detached, Fenced] {
        let mut view = view(&[Some(fault), None, None], 3);
        view.members[1].lacks_acknowledged = true;
        let election = Decision::Elect {
            leader: Some(NodeId(3)),
            alternatives: Vec::new(),
            removals: Vec::new(),
            fault,
        };
        assert_eq!(decide(&view, CONTROLLER), election);
        view.members[2].lacks_acknowledged = true;
        assert_eq!(decide(&view, CONTROLLER), Decision::AwaitLeader(fault));
    }
}

#[test]
fn suspect_leads_only_as_a_last_resort() {
    let preferred = Decider::Controller {
        wanted: &[NodeId(2)],
    };
    assert_eq!(
        decide(&view(&[None, Some(SlowLink)], 1), preferred),
        Decision::Keep
    );
    assert_eq!(
        decide(&view(&[None, None], 1), preferred),
        Decision::HandOver {
            successor: NodeId(2),
            fault: None
        }
    );
    let handover = Decision::HandOver {
        successor: NodeId(3),
        fault: Some(SlowDisk),
    };
    assert_eq!(
        decide(&view(&[Some(SlowDisk), Some(SlowLink), None], 1), preferred),
        handover
    );
    let failover = decide(
        &view(&[Some(Fenced), Some(StalledDisk), Some(SlowDisk)], 1),
        preferred,
    );
    assert!(
        matches!(
            failover,
            Decision::Elect {
                leader: Some(NodeId(3)),
                ..
            }
        ),
        "{failover:?}"
    );
}

#[test]
fn slow_leader_hands_over_although_all_followers_are_behind() {
    for (behind, successor) in [(1..2, NodeId(3)), (1..3, NodeId(2))] {
        let mut view = view(&[Some(SlowLink), None, None], 1);
        for member in &mut view.members[behind] {
            member.is_behind = true;
        }
        let fault = Some(SlowLink);
        assert_eq!(
            decide(&view, CONTROLLER),
            Decision::HandOver { successor, fault }
        );
    }
}

#[test]
fn corrupt_replica_leaves_for_the_longest_live_log() {
    let mut three = view(&[Some(Corrupt), None, None], 3);
    three.members[2].log_end = Some(Offset(7));
    assert_eq!(
        decide(&three, Decider::Replica(NodeId(1))),
        Decision::Leave {
            successor: NodeId(3),
            fault: Corrupt
        }
    );
    assert_eq!(
        decide(
            &view(&[Some(Corrupt), Some(Fenced)], 1),
            Decider::Replica(NodeId(1))
        ),
        Decision::Keep
    );
}
