//! Tests of a metadata quorum without I/O: replication, elections, isolation, snapshots and membership changes.

use super::*;
use crate::format::{Tail, encode_file, recover};
use crate::member::{MetaSnapshot, ProposalReply, RaftMember, initial_snapshot};
use crate::voters::{new_raft_id, raft_id};
use crate::{MetaError, Outcome, limits, snapshot, voters};
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, HardState, Message};
use std::collections::VecDeque;

/// A member and the content of its file.
struct Peer {
    id: i32,
    member: RaftMember,
    file: Vec<u8>,
    tail: Tail,
    replies: Vec<ProposalReply>,
    replaced: usize,
}

impl Peer {
    fn new(id: i32, members: &[i32]) -> Peer {
        let members = Vec::from_iter(members.iter().copied().map(NodeId));
        let (metadata, hard_state) = initial_snapshot(&members);
        let mut image = empty_image();
        image.version = 1;
        let text = snapshot::encode(&image);
        let (file, _) = encode_file(NodeId(id), id as u64, &metadata, &hard_state, &text);
        Peer::start(id, file)
    }

    fn start(id: i32, file: Vec<u8>) -> Peer {
        let recovered = recover(&file, "file", NodeId(id)).expect("a valid file");
        let tail = recovered.tail.clone();
        let text = recovered.image.clone();
        let member = RaftMember::new(
            recovered,
            &file[text],
            NodeId(id),
            Arc::default(),
            id as u64 * 3,
            "file",
        );
        let member = member.expect("a valid file");
        Peer {
            id,
            member,
            file,
            tail,
            replies: Vec::new(),
            replaced: 0,
        }
    }

    fn replace(&mut self, with: &MetaSnapshot) {
        let text = snapshot::encode(&with.image);
        let log_id = self.tail.log_id + 100;
        let (file, tail) = encode_file(
            NodeId(self.id),
            log_id,
            &with.metadata,
            &with.hard_state,
            &text,
        );
        (self.file, self.tail) = (file, tail);
        self.replaced += 1;
    }

    /// Does all pending work, and returns the messages for other members.
    fn drive(&mut self) -> Vec<Message> {
        while let Some(work) = self.member.take_work().expect("a valid snapshot") {
            if let Some(replacement) = work.replacement.clone() {
                self.replace(&replacement);
            }
            if !work.records.is_empty() {
                let (bytes, tail) = self.tail.batch(&work.records);
                self.file.extend_from_slice(&bytes);
                self.tail = tail;
            }
            self.member.persisted(work);
            if self.member.needs_commit_marker_before_apply() {
                let (bytes, tail) = self.tail.batch(&self.member.commit_marker());
                self.file.extend_from_slice(&bytes);
                self.tail = tail;
                self.member.on_commit_marker_durable();
            }
            while let Some(replies) = self.member.apply_next().expect("known commands") {
                self.replies.extend(replies);
            }
        }
        if let Some(applied) = self.member.requested_snapshot() {
            self.member.set_snapshot(applied.to_snapshot());
        }
        self.member.take_messages()
    }

    fn encoded_image(&self) -> Vec<u8> {
        snapshot::encode(self.member.image())
    }
}

struct Quorum {
    peers: Vec<Peer>,
    /// Nodes that can neither send nor receive messages.
    isolated: Vec<i32>,
}

impl Quorum {
    fn of_three() -> Quorum {
        let peers = (1..=3).map(|id| Peer::new(id, &[1, 2, 3])).collect();
        let mut quorum = Quorum {
            peers,
            isolated: Vec::new(),
        };
        quorum.peers[0]
            .member
            .campaign()
            .expect("the election starts");
        quorum.deliver_all();
        assert!(quorum.peers[0].member.is_leader());
        quorum
    }

    fn deliver_all(&mut self) {
        let mut in_flight: VecDeque<Message> = VecDeque::new();
        loop {
            for peer in &mut self.peers {
                let is_isolated = self.isolated.contains(&peer.id);
                in_flight.extend(peer.drive().into_iter().filter(|_| !is_isolated));
            }
            let Some(message) = in_flight.pop_front() else {
                return;
            };
            let to = self.peers.iter_mut().find(|p| p.member.id() == message.to);
            if let Some(peer) = to.filter(|p| !self.isolated.contains(&p.id)) {
                peer.member.step(message).expect("a valid message");
            }
        }
    }

    fn tick(&mut self, times: usize) {
        for _ in 0..times {
            self.peers.iter_mut().for_each(|p| p.member.tick());
            self.deliver_all();
        }
    }

    fn propose(&mut self, to: usize, token: u64, command: &Command) -> Result<(), MetaError> {
        self.peers[to]
            .member
            .propose(token, command.encode().expect("within the size limit"))
    }

    fn assert_all_equal(&self) {
        let text = self.peers[0].encoded_image();
        for peer in &self.peers {
            assert_eq!(peer.encoded_image(), text, "member {}", peer.id);
        }
    }
}

#[test]
fn members_converge_on_the_same_image() {
    let mut quorum = Quorum::of_three();
    let mut state = 5u64;
    let mut random = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        state >> 33
    };
    quorum
        .propose(0, 0, &register(1))
        .expect("the node is the leader");
    for token in 1..200 {
        quorum
            .propose(0, token, &random_command(&mut random))
            .expect("the node is the leader");
        if token % 3 == 0 {
            quorum.deliver_all();
        }
    }
    quorum.deliver_all();
    quorum.tick(3);
    quorum.assert_all_equal();
    assert!(
        quorum.peers[0].replies.iter().map(|r| r.0).eq(0..200),
        "each proposal gets one reply, in order"
    );
    assert!(quorum.peers[0].member.image().topic_count() > 0);
    // A follower forwards its proposal to the leader, and gets the result when it applies the entry.
    quorum
        .propose(1, 9, &register(2))
        .expect("the leader is known");
    quorum.deliver_all();
    quorum.tick(3);
    assert_eq!(quorum.peers[1].replies, [(9, Ok(Outcome::Done))]);

    // Each member recovers from its file unchanged.
    let texts: Vec<_> = quorum.peers.iter().map(Peer::encoded_image).collect();
    let files: Vec<_> = quorum.peers.iter().map(|p| p.file.clone()).collect();
    quorum.peers = (1..=3)
        .zip(files)
        .map(|(id, file)| Peer::start(id, file))
        .collect();
    quorum.peers[2]
        .member
        .campaign()
        .expect("the election starts");
    quorum.deliver_all();
    quorum.tick(3);
    quorum.assert_all_equal();
    // The election appends an entry of its own.
    let mut image = quorum.peers[2].member.image().clone();
    image.version -= 1;
    assert_eq!(snapshot::encode(&image), texts[2]);
}

#[test]
fn lagging_member_gets_a_snapshot() {
    let mut quorum = Quorum::of_three();
    quorum
        .propose(0, 0, &register(1))
        .expect("the node is the leader");
    quorum.deliver_all();
    quorum.isolated = vec![3];
    for n in 1..50 {
        quorum
            .propose(0, n, &create(n, &format!("t{n}"), 1))
            .expect("the node is the leader");
        quorum.deliver_all();
    }
    // Append more than the log retains after a snapshot.
    for n in 0..limits::LOG_TAIL_BYTES / limits::PROPOSAL_BYTES_MIN {
        quorum
            .propose(0, 100 + n as u64, &register(1))
            .expect("the node is the leader");
    }
    quorum.deliver_all();
    let leader = &mut quorum.peers[0];
    let replacement = leader.member.compaction().expect("all is applied");
    leader.replace(&replacement);
    leader.member.compacted();
    quorum
        .propose(0, 50, &create(50, "t50", 1))
        .expect("the node is the leader");
    quorum.deliver_all();
    assert_eq!(quorum.peers[2].member.image().topic_count(), 0);

    quorum.isolated.clear();
    quorum.tick(40);
    quorum.assert_all_equal();
    assert_eq!(quorum.peers[2].member.image().topic_count(), 50);
    assert_eq!(quorum.peers[2].replaced, 1, "by a snapshot");
    let again = Peer::start(3, quorum.peers[2].file.clone());
    assert_eq!(
        again.member.image().topic_count(),
        50,
        "the snapshot has them all"
    );
}

#[test]
fn deposed_leader_does_not_acknowledge_uncommitted_proposals() {
    let mut quorum = Quorum::of_three();
    quorum
        .propose(0, 0, &register(1))
        .expect("the node is the leader");
    quorum.deliver_all();
    quorum.isolated = vec![1];
    quorum
        .propose(0, 1, &create(1, "lost", 1))
        .expect("the node still believes that it is the leader");
    quorum.deliver_all();
    assert!(
        quorum.peers[0].replies.iter().all(|r| r.0 != 1),
        "no reply without a majority"
    );
    // The others must first time out on the old leader.
    quorum.tick(25);
    let new = quorum
        .peers
        .iter()
        .position(|p| p.id != 1 && p.member.is_leader());
    let new = new.expect("the others elect one of them");
    assert_eq!(
        quorum.peers[0].member.take_orphaned_proposals(),
        [1],
        "the proposal fails without waiting for the log"
    );
    quorum
        .propose(new, 2, &create(2, "kept", 1))
        .expect("the node is the leader");
    quorum.deliver_all();
    quorum.isolated.clear();
    quorum.tick(25);
    quorum.assert_all_equal();
    assert!(quorum.peers[0].member.image().topic("lost").is_none());
    assert!(quorum.peers[0].member.image().topic("kept").is_some());
}

#[test]
fn replaced_leader_steps_down() {
    let mut quorum = Quorum::of_three();
    quorum.peers[0].member.admit(new_raft_id(NodeId(1), 7));
    quorum.tick(60);
    assert!(!quorum.peers[0].member.is_leader());
    assert!(quorum.peers[1..].iter().any(|peer| peer.member.is_leader()));
}

#[test]
fn quorum_stays_available_as_members_are_removed() {
    let mut quorum = Quorum::of_three();
    quorum
        .propose(0, 0, &register(1))
        .expect("the node is the leader");
    for id in [3, 2] {
        let mut change = ConfChangeV2::default();
        let single = ConfChangeSingle {
            change_type: ConfChangeType::RemoveNode,
            node_id: raft_id(NodeId(id)),
            ..ConfChangeSingle::default()
        };
        change.set_changes(vec![single].into());
        quorum.peers[0].member.change_members(change);
        quorum.deliver_all();
        quorum.tick(3);
        quorum.peers.retain(|p| p.id != id);
    }
    assert!(quorum.peers[0].member.is_only_member());
    let replacement = quorum.peers[0].member.compaction().expect("all is applied");
    assert_eq!(
        replacement.metadata.get_conf_state().voters,
        [raft_id(NodeId(1))]
    );
    quorum.peers[0].replace(&replacement);
    let file = quorum.peers[0].file.clone();
    let mut single_node = Quorum {
        peers: vec![Peer::start(1, file)],
        isolated: Vec::new(),
    };
    single_node.peers[0]
        .member
        .campaign()
        .expect("the election starts");
    single_node
        .propose(0, 1, &create(1, "t", 1))
        .expect("a sole voter wins immediately");
    single_node.deliver_all();
    assert!(single_node.peers[0].member.image().topic("t").is_some());
}

impl Quorum {
    /// Admits a node with an empty disk.
    fn join(&mut self, node: i32, random: u64) {
        let raft = new_raft_id(NodeId(node), random << 33);
        self.peers.retain(|p| p.id != node);
        for _ in 0..10 {
            self.peers[0].member.admit(raft);
            self.tick(1);
        }
        let applied = self.peers[0].member.applied().clone();
        assert!(voters::contains(&applied.members, raft) && !voters::is_joint(&applied.members));
        let hard_state = HardState {
            term: applied.term,
            commit: applied.index,
            ..HardState::default()
        };
        let text = snapshot::encode(&applied.image);
        let (file, _) = encode_file(
            NodeId(node),
            random,
            &applied.snapshot_metadata(),
            &hard_state,
            &text,
        );
        self.peers.push(Peer::start(node, file));
    }

    fn voters(&self) -> usize {
        self.peers[0].member.applied().members.voters.len()
    }

    /// Advances time while the leader promotes observers.
    fn maintain_quorum(&mut self) {
        for _ in 0..40 {
            self.peers[0].member.maintain_quorum();
            self.tick(1);
        }
    }
}

#[test]
fn single_node_quorum_grows_and_replaces_a_lost_disk() {
    let mut quorum = Quorum {
        peers: vec![Peer::new(1, &[1])],
        isolated: Vec::new(),
    };
    quorum.peers[0]
        .member
        .campaign()
        .expect("the election starts");
    quorum
        .propose(0, 0, &register(1))
        .expect("the node is the leader");
    quorum.deliver_all();
    quorum.join(2, 5);
    quorum.maintain_quorum();
    assert_eq!(quorum.voters(), 1, "two voters would be worse than one");
    quorum.join(3, 6);
    quorum.maintain_quorum();
    assert_eq!(quorum.voters(), 3);
    quorum
        .propose(0, 1, &create(1, "t", 1))
        .expect("the node is the leader");
    quorum.deliver_all();
    quorum.tick(3);
    quorum.assert_all_equal();

    // A node with a replaced disk rejoins as an observer with a new Raft ID.
    quorum.join(3, 9);
    assert_eq!(quorum.voters(), 2);
    quorum.maintain_quorum();
    assert_eq!(quorum.voters(), 3);
    quorum.assert_all_equal();
    // The quorum survives without the first node.
    quorum.isolated = vec![1];
    quorum.tick(40);
    let leads = quorum
        .peers
        .iter()
        .any(|p| p.id != 1 && p.member.is_leader());
    assert!(leads);
}

/// Whether a committed entry survives when one voter lacks it, the second loses its disk and the third is isolated.
fn committed_entry_survives_disk_loss() -> bool {
    let mut quorum = Quorum::of_three();
    quorum
        .propose(0, 0, &register(1))
        .expect("the node is the leader");
    quorum.deliver_all();
    quorum.isolated = vec![3];
    quorum
        .propose(0, 1, &create(1, "t", 1))
        .expect("the node is the leader");
    quorum.deliver_all();
    assert!(quorum.peers[0].member.image().topic("t").is_some());
    // The replaced disk starts from the only reachable member.
    let applied = quorum.peers[2].member.applied().clone();
    let text = snapshot::encode(&applied.image);
    let hard_state = HardState {
        term: applied.term,
        commit: applied.index,
        ..HardState::default()
    };
    let mut members = applied.snapshot_metadata();
    let raft = new_raft_id(NodeId(2), 7 << 33);
    let all = members.mut_conf_state();
    if !all.voters.contains(&raft) {
        all.voters.retain(|id| voters::node_of(*id) != NodeId(2));
        all.learners.push(raft);
    }
    let (file, _) = encode_file(NodeId(2), 7, &members, &hard_state, &text);
    quorum.peers[1] = Peer::start(2, file);
    quorum.isolated = vec![1];
    quorum.tick(60);
    let others = &quorum.peers[1..];
    !others.iter().any(|p| p.member.is_leader())
}

#[test]
fn replaced_disk_does_not_inherit_its_vote() {
    assert!(committed_entry_survives_disk_loss());
}

#[test]
fn a_dead_leader_is_replaced_at_once() {
    for ticks in 0..20 {
        let mut quorum = Quorum::of_three();
        // Vary the phase of the election timers.
        quorum.tick(3 + ticks);
        let leader = quorum.peers.iter().find(|p| p.member.is_leader());
        let dead = leader.expect("a leader exists").id;
        quorum.isolated = vec![dead];
        quorum
            .peers
            .iter_mut()
            .for_each(|p| p.member.report_dead(NodeId(dead)));
        quorum.tick(4);
        let mut others = quorum.peers.iter().filter(|p| p.id != dead);
        assert!(others.any(|p| p.member.is_leader()), "after {ticks}");
    }
}
