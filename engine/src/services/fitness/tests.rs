//! Tests of the fitness assessment, one tick at a time.

use super::assessor::{Assessor, Inputs};
use super::disk_work::DiskWork;
use super::disks::{DiskMonitor, PeerDisks};
use super::slow_links::SlowLinkMonitor;
use super::ticks;
use super::window::Window;
use crate::shard::fitness_board::{Assessment, PeerSample, ShardSample};
use millrace_meta::fitness::{DiskFault, FitnessReport};
use millrace_meta::unreplicated::Unreplicated;
use millrace_types::node_id::NodeId;

/// The fault after a minute in which a disk's flush latency cycles through `latencies_ms`, one for each tick.
fn disk_fault(
    latencies_ms: &[u64],
    mib: u64,
    peers_ms: Option<u32>,
    peers_mib: u32,
) -> Option<DiskFault> {
    let mut disk = DiskMonitor::default();
    let peers = PeerDisks {
        usual_ms: peers_ms,
        better_ms: peers_ms,
        load_kib: peers_mib << 10,
    };
    for (tick, ms) in (0..u64::from(ticks(60))).zip(latencies_ms.iter().cycle()) {
        let work = DiskWork {
            flushes: 1,
            flush_ns: ms * 1_000_000,
            total_bytes: tick * (mib << 19),
            ..DiskWork::default()
        };
        disk.tick(&work, peers);
    }
    disk.fault
}

#[test]
fn disk_is_slow_only_beside_faster_peers_with_as_much_load() {
    for (latencies_ms, mib, peers_ms, peers_mib, is_slow) in [
        (&[700][..], 0, Some(2), 0, true),
        (&[700, 1, 1, 1], 0, Some(2), 0, true),
        (&[700, 1, 1, 1, 1, 1, 1], 0, Some(2), 0, false),
        (&[40], 0, Some(2), 0, false),
        (&[700], 0, Some(200), 0, false),
        (&[700], 0, None, 0, false),
        (&[700], 30, Some(2), 0, false),
        (&[700], 2_000, Some(2), 1_900, true),
        (&[700], 2_000, Some(2), 1_500, false),
    ] {
        let fault = disk_fault(latencies_ms, mib, peers_ms, peers_mib);
        assert_eq!(
            fault,
            is_slow.then_some(DiskFault::Slow),
            "{latencies_ms:?}, {mib} MiB/s, {peers_ms:?}, {peers_mib} MiB/s"
        );
    }
}

#[test]
fn suspicion_lasts_for_the_window_and_longer_with_each_relapse() {
    let mut window = Window::default();
    let mut run = |is_bad, seconds| {
        let is_suspect = |_: &u32| {
            window.record(is_bad);
            window.judge(true)
        };
        (0..ticks(seconds)).filter(is_suspect).count().div_ceil(2)
    };
    for (good_seconds, expected) in [(100, 26), (100, 26), (100, 40), (700, 80), (100, 26)] {
        assert_eq!(run(true, 8), 3);
        assert_eq!(run(false, good_seconds), expected);
    }
}

/// Node 1 of three, with a disk for each of its two shards. Node 2 is the controller.
struct Node(Assessor, Inputs);

impl Node {
    fn new() -> Node {
        let report = FitnessReport {
            has_controller: true,
            ..Default::default()
        };
        let peer = PeerSample {
            report: Some(report),
            ..Default::default()
        };
        let inputs = Inputs {
            shards: vec![
                ShardSample {
                    segments: vec![Default::default(); 2],
                    ..Default::default()
                };
                2
            ],
            peers: [(NodeId(2), peer.clone()), (NodeId(3), peer)].into(),
            controller: Some(NodeId(2)),
            voters: vec![NodeId(1), NodeId(2), NodeId(3)],
            ..Default::default()
        };
        Node(
            Assessor::new(NodeId(1), vec!["/a".into(), "/b".into()], vec![0, 1]),
            inputs,
        )
    }

    fn peer(&mut self, node: i32) -> &mut PeerSample {
        self.1.peers.get_mut(&NodeId(node)).unwrap()
    }

    fn after(&mut self, seconds: u32) -> Assessment {
        let mut last = Assessment::default();
        for _ in 0..ticks(seconds) {
            self.1.shards.iter_mut().for_each(|shard| shard.number += 1);
            last = self.0.assess(&self.1);
        }
        last
    }
}

#[test]
fn stall_affects_other_disks_only_if_it_blocks_the_metadata() {
    let (mut node, stalled) = (Node::new(), Some(DiskFault::Stalled));
    node.1.shards[1].journal.is_waiting = true;
    assert!(!node.after(2).cluster.has_faults());
    let assessment = node.after(3);
    assert_eq!(assessment.cluster.shard_faults[&NodeId(1)], [None, stalled]);
    assert!(assessment.faults[0].message.contains("/b is stalled") && !assessment.is_detached);

    let mut node = Node::new();
    node.1.metadata_append = Some(7);
    let assessment = node.after(5);
    assert_eq!(
        assessment.cluster.shard_faults[&NodeId(1)],
        [stalled, stalled]
    );
    assert!(assessment.is_detached);
}

#[test]
fn dead_node_is_no_broken_link() {
    let mut node = Node::new();
    node.peer(2).report.as_mut().unwrap().silent = vec![NodeId(3)];
    node.peer(3).silent_ticks = 100;
    assert!(!node.after(10).cluster.has_faults());
    node.peer(3).silent_ticks = 1;
    assert!(!node.after(1).cluster.has_faults());
    assert_eq!(node.after(1).cluster.detached, [NodeId(3)].into());
}

#[test]
fn old_broken_link_does_not_turn_a_new_one_into_a_failure() {
    let mut node = Node::new();
    let report = node.peer(3).report.as_mut().unwrap();
    report.unreplicated = Unreplicated::from_bytes(&[1; _]);
    report.silent = vec![NodeId(2)];
    assert!(node.after(5).cluster.paused.contains_key(&NodeId(3)));
    assert!(node.after(30).cluster.paused.is_empty());
    node.peer(3).report.as_mut().unwrap().silent = vec![NodeId(1), NodeId(2)];
    assert!(node.after(5).cluster.paused.contains_key(&NodeId(3)));
}

#[test]
fn silent_peer_that_another_node_hears_is_a_broken_link() {
    let mut node = Node::new();
    node.peer(3).silent_ticks = 100;
    assert!(node.after(2).reported_faults().is_empty());
    assert!(
        node.after(1).reported_faults()[0]
            .message
            .contains("from node 3 to node 1 is broken")
    );
    node.peer(2).report.as_mut().unwrap().silent = vec![NodeId(3)];
    assert!(node.after(1).reported_faults().is_empty());
}

#[test]
fn controller_that_misses_several_running_nodes_resigns() {
    let mut node = Node::new();
    node.1.controller = Some(NodeId(1));
    node.peer(3).silent_ticks = 100;
    assert!(!node.after(10).should_resign);
    node.1.peers.entry(NodeId(4)).or_default().silent_ticks = 100;
    assert!(node.after(3).should_resign);
    node.peer(2).report.as_mut().unwrap().silent = vec![NodeId(5), NodeId(6)];
    assert!(!node.after(1).should_resign);
}

#[test]
fn consumers_are_served_while_the_quorum_may_be_lost() {
    let mut node = Node::new();
    node.1.controller = None;
    node.peer(2).silent_ticks = 100;
    node.peer(3).silent_ticks = 100;
    assert!(node.after(4).redirect.includes_consumers);
    let later = node.after(10).redirect;
    assert_eq!(
        (later.includes_consumers, later.successors, later.generation),
        (false, vec![NodeId(2), NodeId(3)], 2)
    );
    node.peer(3).is_refusing = true;
    assert!(node.after(1).redirect.successors.is_empty());
}

#[test]
fn observer_does_not_vouch_for_a_controller_without_a_quorum() {
    let mut node = Node::new();
    assert!(node.after(1).report.unwrap().has_controller);
    node.peer(2).report.as_mut().unwrap().has_controller = false;
    assert!(!node.after(1).report.unwrap().has_controller);
}

#[test]
fn hanging_reads_affect_their_shards_unless_other_nodes_wait_too() {
    let mut node = Node::new();
    node.1.shards[0].segments[1][0].in_flight = 1;
    let assessment = node.after(5);
    assert_eq!(
        assessment.cluster.shard_faults[&NodeId(1)],
        [Some(DiskFault::Stalled); 2]
    );
    assert!(assessment.faults[0].message.contains("/b ") && !assessment.is_detached);
    for peer in [2, 3] {
        node.peer(peer).report.as_mut().unwrap().flush_ms = 10_000;
    }
    assert!(node.after(1).faults.is_empty());
    let assessment = node.after(5);
    assert!(!assessment.cluster.has_faults() && assessment.unreliable.contains(&NodeId(1)));
    assert_eq!(assessment.faults[0].kind, "disk_stalled");
}

#[test]
fn journal_that_queues_behind_segment_writes_is_not_stalled() {
    let mut node = Node::new();
    node.1.shards[0].journal.is_waiting = true;
    for _ in 0..9 {
        node.1.shards[0].segments[0][1].completed += 1;
        assert!(node.after(1).faults.is_empty());
    }
}

#[test]
fn stall_is_reported_only_after_the_shard_could_raise_its_fence() {
    let mut node = Node::new();
    node.after(1);
    node.1.shards[1].journal.is_waiting = true;
    let assessment = node.after(3);
    assert!(assessment.fenced_shards == [1].into() && !assessment.cluster.has_faults());
    assert!(node.after(27).cluster.hung.is_empty());
    assert_eq!(node.after(1).cluster.hung, [(NodeId(1), 1)].into());

    // A disk that hangs for good does not turn a pause of the other into a failure.
    node.1.shards[0].journal.is_waiting = true;
    let assessment = node.after(5);
    assert_eq!(assessment.cluster.hung, [(NodeId(1), 1)].into());
    assert_eq!(assessment.fenced_shards, [0].into());
}

#[test]
fn unfit_node_is_unready_only_beside_fit_ones() {
    let mut node = Node::new();
    node.1.shards[1].journal.is_waiting = true;
    assert!(node.after(5).is_unready);
    node.peer(3).report.as_mut().unwrap().shard_faults = vec![Some(DiskFault::Slow)];
    assert!(!node.after(1).is_unready);
}

#[test]
fn report_only_takes_no_action() {
    let mut node = Node::new();
    (node.1.is_report_only, node.1.metadata_append) = (true, Some(7));
    let assessment = node.after(12);
    assert_eq!(assessment.faults[0].kind, "disk_stalled");
    assert!(!assessment.cluster.has_faults() && assessment.fenced_shards.is_empty());
    assert!(!assessment.is_unready && !assessment.is_detached);
    assert_eq!(assessment.redirect, Default::default());
}

/// The slow links to nodes 2 and 3, each with its first RTT, its later RTT and its lost segments per tick.
fn slow_links(links: [(u32, u32, u32); 2], is_busy: bool) -> Vec<NodeId> {
    let (mut monitor, mut peers) = (SlowLinkMonitor::default(), Node::new().1.peers);
    for tick in 0..ticks(12) {
        for (peer, (first_ms, later_ms, lost)) in peers.values_mut().zip(links) {
            peer.outbound.get_or_insert_default().rtt_ms =
                if tick == 0 { first_ms } else { later_ms };
            let report = peer.report.as_mut().unwrap();
            report.network_load_kib = if is_busy && (later_ms, lost) != (0, 0) {
                900 << 10
            } else {
                500 << 10
            };
            report.lost_segments = tick * lost;
        }
        monitor.tick(&peers, 0);
    }
    monitor.tick(&peers, 0)
}

#[test]
fn link_is_slow_only_beside_a_good_one_with_as_much_load() {
    let (good, distant) = ((0, 0, 0), (80, 90, 0));
    assert!(slow_links([good, distant], false).is_empty());
    assert!(slow_links([good, (0, 41, 0)], false).is_empty());
    for bad in [(0, 60, 0), (0, 0, 1)] {
        assert_eq!(slow_links([good, bad], false), [NodeId(3)]);
        assert_eq!(slow_links([bad, distant], false), [NodeId(2)]);
        assert!(slow_links([bad, bad], false).is_empty());
        assert!(slow_links([good, bad], true).is_empty());
    }
}

#[test]
fn restart_of_a_peer_accepts_the_latency_of_its_link() {
    let mut node = Node::new();
    node.peer(2).outbound.get_or_insert_default();
    for (incarnation, rtt_ms, is_slow) in [(1, 0, false), (1, 60, true), (2, 60, false)] {
        node.peer(3).incarnation = incarnation;
        node.peer(3).outbound.get_or_insert_default().rtt_ms = rtt_ms;
        assert_eq!(
            node.after(11).cluster.is_link_slow(NodeId(1), NodeId(3)),
            is_slow
        );
    }
}
