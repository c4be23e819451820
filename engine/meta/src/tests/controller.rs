//! Tests of the controller, including a bounded model check of all orders of heartbeats, crashes, restarts and timeouts.

use super::*;
use crate::controller::{Controller, NodeStatus, SESSION_MS};
use crate::machine::apply;
use crate::{PartitionMeta, PeerInfo};
use std::collections::HashSet;

const NODES: [i32; 3] = [1, 2, 3];
const MIN_ISR: usize = 2;
/// The length of the event sequences that are explored.
const DEPTH: usize = 9;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// A node sends a heartbeat.
    Heartbeat(i32),
    /// A node's process dies, and its address refuses connections.
    Crash(i32),
    /// A node restarts and registers.
    Restart(i32),
    /// The session timeout passes without any heartbeat.
    SessionTimeout,
    /// The controller runs, and its command is applied.
    RunController,
}

#[derive(Clone)]
struct World {
    controller: Controller,
    image: Image,
    now_ms: u64,
    alive: Vec<i32>,
    last_incarnation: u64,
}

fn register_node(id: i32, incarnation: u64) -> Command {
    let peer = PeerInfo {
        listeners: Default::default(),
        address: format!("host{id}:9191"),
        shards: 1,
        incarnation,
        away: false,
        metadata_version: None,
        has_seeds: None,
        core_ports: Vec::new(),
    };
    Command::RegisterNode {
        id: NodeId(id),
        host: format!("host{id}"),
        port: 9092,
        rack: None,
        peer: Some(peer),
    }
}

impl World {
    fn new() -> World {
        let mut world = World {
            controller: Controller::default(),
            image: empty_image(),
            now_ms: 1_000_000,
            alive: NODES.to_vec(),
            last_incarnation: 0,
        };
        for id in NODES {
            world.commit(&register_node(id, 0));
            world.controller.on_heartbeat(NodeId(id), 0, world.now_ms);
        }
        let overrides = [("min.insync.replicas".to_string(), MIN_ISR.to_string())];
        world.commit(&Command::CreateTopic {
            id: topic_id(1),
            name: "t".into(),
            internal: false,
            partitions: -1,
            replication_factor: -1,
            has_automatic_replicas: false,
            assignment: vec![nodes(&NODES)],
            overrides: overrides.into(),
        });
        world
    }

    fn commit(&mut self, command: &Command) {
        apply(&mut self.image, command).expect("a valid command");
        self.image.version += 1;
    }

    fn partition(&self) -> &PartitionMeta {
        &self.image.topic("t").expect("the topic exists").partitions[0]
    }

    /// The incarnation with which a node is registered.
    fn incarnation_of(&self, id: i32) -> u64 {
        let peer = self
            .image
            .broker(NodeId(id))
            .and_then(|broker| broker.peer.as_ref());
        peer.expect("all are registered").incarnation
    }

    fn is_enabled(&self, event: Event) -> bool {
        match event {
            Event::Heartbeat(id) | Event::Crash(id) => self.alive.contains(&id),
            Event::Restart(id) => !self.alive.contains(&id),
            Event::SessionTimeout | Event::RunController => true,
        }
    }

    /// Applies an event, and checks the controller's invariants.
    fn step(&mut self, event: Event) {
        self.now_ms += 1;
        match event {
            Event::Heartbeat(id) => {
                self.controller
                    .on_heartbeat(NodeId(id), self.incarnation_of(id), self.now_ms)
            }
            Event::Crash(id) => {
                self.alive.retain(|other| *other != id);
                self.controller
                    .on_connection_refused(NodeId(id), self.now_ms);
            }
            Event::Restart(id) => {
                self.alive.push(id);
                self.alive.sort();
                self.last_incarnation += 1;
                self.commit(&register_node(id, self.last_incarnation));
                self.commit(&Command::BumpLeaderEpochs { node: NodeId(id) });
                self.controller
                    .on_heartbeat(NodeId(id), self.last_incarnation, self.now_ms);
            }
            Event::SessionTimeout => self.now_ms += SESSION_MS,
            Event::RunController => {
                let before = self.partition().clone();
                let mut plan = self.controller.plan(&self.image, self.now_ms);
                // Leaders hand over at once.
                plan.partitions.append(&mut plan.handovers);
                if let Some(command) = plan.into_command() {
                    self.commit(&command);
                }
                self.check(&before);
            }
        }
    }

    fn check(&self, before: &PartitionMeta) {
        let now = self.partition();
        assert!(
            now.leader == NodeId::NONE || before.isr.contains(&now.leader),
            "{before:?} {now:?}"
        );
        assert!(now.isr.len() >= MIN_ISR, "{before:?} {now:?}");
        assert!(now.isr.iter().all(|node| before.isr.contains(node)));
        let has_changed = now.leader != before.leader;
        assert_eq!(now.leader_epoch > before.leader_epoch, has_changed);
        if has_changed && now.leader != NodeId::NONE {
            assert!(
                self.alive.contains(&now.leader.0),
                "a dead node was elected"
            );
        }
    }

    /// The state that later steps depend on, with times relative to now.
    fn fingerprint(&self) -> String {
        let text = format!(
            "{:?} {:?} {:?}",
            self.controller.fingerprint(self.now_ms),
            self.partition(),
            self.alive
        );
        text
    }
}

#[test]
fn no_order_of_failures_causes_an_unclean_election() {
    let mut events = vec![Event::SessionTimeout, Event::RunController];
    for id in NODES {
        events.extend([Event::Heartbeat(id), Event::Crash(id), Event::Restart(id)]);
    }
    let mut seen = HashSet::new();
    let mut worlds = vec![World::new()];
    for _ in 0..DEPTH {
        let mut next = Vec::new();
        for world in &worlds {
            for event in events.iter().filter(|event| world.is_enabled(**event)) {
                let mut after = world.clone();
                after.step(*event);
                if seen.insert(after.fingerprint()) {
                    next.push(after);
                }
            }
        }
        worlds = next;
    }
    assert!(seen.len() > 10_000, "only {} states", seen.len());
}

#[test]
fn node_with_full_disk_leads_only_as_a_last_resort() {
    let mut world = World::new();
    world.step(Event::RunController);
    assert_eq!(world.partition().leader, NodeId(1));
    world.controller.set_disk_full(NodeId(1), true);
    world.step(Event::RunController);
    assert_eq!(world.partition().leader, NodeId(2));
    for id in [2, 3] {
        world.step(Event::Crash(id));
    }
    world.step(Event::RunController);
    world.step(Event::Heartbeat(1));
    world.step(Event::RunController);
    assert_eq!(
        world.partition().leader,
        NodeId(1),
        "a full disk still serves consumers"
    );
}

#[test]
fn failover_avoids_the_follower_that_the_leader_reported_as_lagging() {
    let mut world = World::new();
    let status = NodeStatus {
        lagging: [NodeId(2)].into(),
        ..NodeStatus::default()
    };
    world.controller.on_status(NodeId(1), 0, status);
    for event in [
        Event::Crash(1),
        Event::RunController,
        Event::Heartbeat(2),
        Event::Heartbeat(3),
        Event::RunController,
    ] {
        world.step(event);
    }
    assert_eq!(world.partition().leader, NodeId(3));
}

#[test]
fn stopping_node_does_not_get_its_leaderships_back() {
    let mut world = World::new();
    world.controller.set_disk_full(NodeId(1), true);
    world.step(Event::RunController);
    assert_eq!(world.partition().leader, NodeId(2));
    world.controller.set_disk_full(NodeId(1), false);
    for (is_stopping, leader) in [(true, 2), (false, 1)] {
        let status = NodeStatus {
            is_stopping,
            ..NodeStatus::default()
        };
        world.controller.on_status(NodeId(1), 0, status);
        // Longer than the interval between preferred leader elections.
        world.now_ms += 6_000;
        NODES
            .into_iter()
            .for_each(|id| world.step(Event::Heartbeat(id)));
        world.step(Event::RunController);
        assert_eq!(world.partition().leader, NodeId(leader));
    }
}

#[test]
fn new_controller_does_not_move_leaderships_back_at_once() {
    let mut world = World::new();
    world.controller.set_disk_full(NodeId(1), true);
    world.step(Event::RunController);
    world.controller.set_disk_full(NodeId(1), false);
    world.controller.resign();
    for leader in [2, 1] {
        world.now_ms += 6_000;
        NODES
            .into_iter()
            .for_each(|id| world.step(Event::Heartbeat(id)));
        world.step(Event::RunController);
        assert_eq!(world.partition().leader, NodeId(leader));
    }
}

#[test]
fn internal_topic_is_expanded_only_if_a_node_is_available() {
    let mut world = World::new();
    world.commit(&Command::CreateTopic {
        id: topic_id(2),
        name: "__consumer_offsets".into(),
        internal: true,
        partitions: -1,
        replication_factor: -1,
        has_automatic_replicas: false,
        assignment: vec![vec![NodeId(1), NodeId(2)]],
        overrides: Overrides::new(),
    });
    let internal = |world: &World| {
        let topic = world.image.topic_by_id(topic_id(2));
        topic.expect("the topic exists").partitions[0].clone()
    };
    let shrink = crate::PartitionChange {
        topic: topic_id(2),
        index: 0,
        version: internal(&world).version,
        leader: NodeId(1),
        isr: vec![NodeId(1)],
        replicas: Vec::new(),
        unclean: false,
        judged: Vec::new(),
    };
    world.commit(&Command::ChangePartitions {
        nodes: Vec::new(),
        partitions: vec![shrink],
    });
    let shrunk = internal(&world);
    assert_eq!(shrunk.isr, [NodeId(1)]);
    // Several rounds, because failover takes precedence over expansion.
    let settle = |world: &mut World| {
        for _ in 0..4 {
            world.now_ms += 6_000;
            for id in world.alive.clone() {
                world.step(Event::Heartbeat(id));
            }
            world.step(Event::RunController);
        }
    };

    world.step(Event::Crash(3));
    settle(&mut world);
    assert_eq!(
        internal(&world),
        shrunk,
        "the partition epoch must not grow"
    );

    world.step(Event::Restart(3));
    settle(&mut world);
    assert_eq!(internal(&world).replicas, NODES.map(NodeId));
}
