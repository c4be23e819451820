//! Tests of unclean leader elections in a simulated cluster of five nodes.

use super::captured_log::with_warnings;
use super::client::{Client, TOPIC};
use super::nodes::{ADDRESSES, Cluster, NODES, machine};
use super::rules::scenario::{create, sleep_ms, start, tags};
use millrace_meta::{Command, ConfigEdit, FeatureLevel};
use millrace_rt::sim::{Sim, SimConfig};
use millrace_types::node_id::NodeId;
use std::time::Duration;

/// Records that the second replica has. The third has one more, and the first has none.
const SURVIVING: usize = 5;

/// What causes the election.
#[derive(Clone, Copy, Debug)]
enum Cause {
    Request,
    TopicConfig,
    DiskReplaced,
}

/// Leaves the partition without a leader: its first replica is empty, its second lags, and the
/// third, which is the only ISR member, is dead. Returns the three.
async fn lose_the_isr(cluster: &Cluster, client: &mut Client) -> [NodeId; 3] {
    cluster.start_all().await.unwrap();
    client.create(1, 1).await;
    let is_known = || cluster.images().iter().all(|i| i.topic(TOPIC).is_some());
    assert!(cluster.until(is_known).await);
    let partition = || cluster.partition(TOPIC, 0).unwrap();
    let replicas: [NodeId; 3] = partition().replicas.try_into().unwrap();
    let [empty, lagging, last] = replicas;
    cluster.remove(empty);
    assert!(cluster.until(|| !partition().isr.contains(&empty)).await);
    for sequence in 0..SURVIVING {
        client.produce(0, (1, sequence as i32)).await;
    }
    cluster.remove(lagging);
    assert!(cluster.until(|| partition().isr == [last]).await);
    client.produce(0, (1, SURVIVING as i32)).await;
    cluster.remove(last);
    cluster.add(empty, &ADDRESSES);
    cluster.add(lagging, &ADDRESSES);
    cluster.start_all().await.unwrap();
    let is_settled = || {
        cluster.images().iter().all(|image| {
            let leader = image.topic(TOPIC).unwrap().partitions[0].leader;
            leader == NodeId::NONE && image.is_alive(empty) && image.is_alive(lagging)
        })
    };
    assert!(cluster.until(is_settled).await);
    replicas
}

/// Returns how many records are readable after the election.
fn records_after_election(seed: u64, level: FeatureLevel, cause: Cause) -> usize {
    let sim = Sim::new(seed, SimConfig::default());
    let cluster = Cluster::of(&sim, &ADDRESSES);
    cluster.limit_feature_level(NodeId(1), level);
    sim.block_on(async {
        let mut client = Client::default();
        let [empty, _, last] = lose_the_isr(&cluster, &mut client).await;
        match cause {
            Cause::Request => assert_eq!(client.elect_unclean(empty, 0).await, 0),
            Cause::TopicConfig => {
                let broker = cluster.broker(empty);
                let id = broker.image().topic(TOPIC).unwrap().id;
                let name = "unclean.leader.election.enable".to_string();
                let edit = ConfigEdit::set([(name, Some("true".to_string()))]);
                let command = Command::SetTopicConfig { id, edit };
                broker.metadata.propose(command).await.unwrap();
            }
            Cause::DiskReplaced => {
                cluster.take_disk(last);
                cluster.accept_lost_disks();
            }
        }
        let has_leader = || cluster.partition(TOPIC, 0).unwrap().leader != NodeId::NONE;
        if !matches!(cause, Cause::DiskReplaced) {
            assert!(cluster.until(has_leader).await);
        }
        cluster.add(last, &ADDRESSES);
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        client.read(0).await.unwrap().len()
    })
}

#[test]
fn longest_log_wins_and_data_loss_is_logged() {
    for cause in [Cause::Request, Cause::TopicConfig, Cause::DiskReplaced] {
        for seed in 0..2 {
            let (records, log) =
                with_warnings(|| records_after_election(seed, FeatureLevel::LATEST, cause));
            assert_eq!(records, SURVIVING, "{cause:?}, seed {seed}");
            let warning = "possible data loss: unclean leader election";
            assert!(log.contains(warning), "{cause:?}: {log}");
        }
    }
}

#[test]
fn at_level_0_only_a_replaced_disk_elects_the_first_replica() {
    let run = |cause| with_warnings(|| records_after_election(0, FeatureLevel::V0, cause));
    assert_eq!(run(Cause::Request).0, SURVIVING);
    let (records, log) = run(Cause::DiskReplaced);
    assert_eq!(records, 0);
    let explains = |l: &str| l.contains("possible data loss") && l.contains("cluster upgrade");
    assert!(log.lines().any(explains), "{log}");
}

#[test]
fn no_leader_is_elected_while_a_live_replica_has_not_reported() {
    let sim = Sim::new(0, SimConfig::default());
    let cluster = Cluster::of(&sim, &ADDRESSES);
    sim.block_on(async {
        let mut client = Client::default();
        let [empty, lagging, _] = lose_the_isr(&cluster, &mut client).await;
        // The controller still hears from the lagging replica, but the node that is asked does not.
        let controller = cluster.controller().await.unwrap();
        let mut nodes = cluster.nodes().into_iter();
        let asked = nodes.find(|node| ![controller, lagging].contains(node));
        let asked = asked.unwrap_or(empty);
        let delay = Duration::from_secs(10);
        sim.net().slow(machine(asked), machine(lagging), delay);
        let id = cluster.images()[0].partitions().next().unwrap();
        let elections = cluster.broker(asked).elections;
        let electing = async move { elections.elect_unclean(&[id]).await };
        let elected = sim.spawn_on(machine(asked), electing).outcome().await;
        assert_eq!(elected, Some(Ok(())));
        assert_eq!(cluster.partition(TOPIC, 0).unwrap().leader, NodeId::NONE);
    });
}

#[test]
fn loss_during_a_restart_of_all_nodes_is_logged_once_by_each() {
    let sim = Sim::new(1, SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        start(&cluster).await;
        create(&cluster, &[&[NodeId(1)]], 1).await;
    });
    cluster.accept_lost_disks();
    let warnings_after_restart = |fault: &dyn Fn()| {
        let restart = async {
            for node in NODES {
                cluster.stop(node).await.unwrap();
            }
            fault();
            cluster.start_all().await.unwrap();
            sleep_ms(3_000).await;
            assert_eq!(tags().await, []);
        };
        let ((), log) = with_warnings(|| sim.block_on(restart));
        let name = format!("{TOPIC}-0");
        log.lines()
            .filter(|line| line.contains("possible data loss") && line.contains(&name))
            .count()
    };
    assert_eq!(
        warnings_after_restart(&|| {
            cluster.take_disk(NodeId(1));
        }),
        3
    );
    assert_eq!(warnings_after_restart(&|| ()), 0);
    let file = std::path::Path::new("/data/accepted-losses.json");
    assert_eq!(
        warnings_after_restart(&|| sim.disk_of(machine(NodeId(2))).flip_bit(file, 60, 0)),
        1
    );
}
