//! Tests of rolling upgrades in a simulated cluster.
//!
//! A node limited to a lower feature level stands in for release 0.3.0, in a cluster that may never have been finalized.
//! `ci/harness/upgrades/upgrade.py` runs the real one.

use super::captured_log::with_warnings;
use super::client::{Client, TOPIC};
use super::nodes::{CONVERGENCE_TIMEOUT, Cluster, NODES, machine};
use millrace_engine::api::{Blocker, UpgradeError};
use millrace_meta::FeatureLevel;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_storage::manifest::Manifest;
use millrace_types::node_id::NodeId;
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

const OLD: FeatureLevel = FeatureLevel::V0;
const NEW: FeatureLevel = FeatureLevel::LATEST;
const OLD_LEVELS: [FeatureLevel; 2] = [FeatureLevel::V0, FeatureLevel::V1];

fn with_old_cluster<T>(seed: u64, upgraded: &[NodeId], test: impl AsyncFnOnce(&Cluster) -> T) -> T {
    with_cluster_at(OLD, seed, upgraded, test)
}

/// Bootstraps three nodes with the old release at level `old`, and restarts `upgraded` with the new one.
fn with_cluster_at<T>(
    old: FeatureLevel,
    seed: u64,
    upgraded: &[NodeId],
    test: impl AsyncFnOnce(&Cluster) -> T,
) -> T {
    let sim = Sim::new(seed, SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        for node in NODES {
            cluster.limit_feature_level(node, old);
        }
        cluster.start_all().await.unwrap();
        Client::default().create(1, 2).await;
        for node in upgraded {
            restart(&cluster, *node, NEW).await;
        }
        test(&cluster).await
    })
}

async fn restart(cluster: &Cluster, node: NodeId, release: FeatureLevel) {
    cluster.stop(node).await.unwrap();
    cluster.limit_feature_level(node, release);
    cluster.start_all().await.unwrap();
    assert!(cluster.wait_for_full_isr(TOPIC).await);
}

async fn raise(cluster: &Cluster, without: &'static [NodeId]) -> Result<(), UpgradeError> {
    raise_to(cluster, NEW, without).await
}

async fn raise_to(
    cluster: &Cluster,
    level: FeatureLevel,
    without: &'static [NodeId],
) -> Result<(), UpgradeError> {
    let upgrades = cluster.broker(NodeId(1)).upgrades;
    let raising = async move { upgrades.raise(level, without, false).await };
    let raising = cluster.sim.spawn_on(machine(NodeId(1)), raising);
    raising.outcome().await.expect("node 1 runs")
}

fn levels(cluster: &Cluster) -> Vec<FeatureLevel> {
    let images = cluster.images();
    images.iter().map(|image| image.feature_level).collect()
}

/// The level of the manifest that would survive a power loss.
fn disk_level(cluster: &Cluster, node: NodeId) -> FeatureLevel {
    let disk = cluster.sim.disk_of(machine(node));
    let bytes = disk.read_durable(Path::new("/data/manifest.json")).unwrap();
    Manifest::decode(&bytes).unwrap().feature_level()
}

async fn kill_and_wait_until_fenced(cluster: &Cluster, node: NodeId) {
    cluster.kill(node, CrashPolicy::Process);
    let is_fenced = || cluster.images().iter().all(|image| !image.is_alive(node));
    assert!(cluster.until(is_fenced).await);
}

#[test]
fn cluster_bootstraps_at_the_highest_level_that_all_founders_support() {
    for (old_node, expected) in [
        (None, NEW),
        (Some(NodeId(1)), OLD),
        (Some(NodeId(3)), FeatureLevel::OLDEST_PEER),
        (Some(NodeId(2)), FeatureLevel::OLDEST_PEER),
    ] {
        let sim = Sim::new(1, SimConfig::default());
        let cluster = Cluster::new(&sim);
        if let Some(node) = old_node {
            cluster.limit_feature_level(node, expected);
        }
        sim.block_on(cluster.start_all()).unwrap();
        assert_eq!(levels(&cluster), [expected; 3]);
        assert_eq!(NODES.map(|node| disk_level(&cluster, node)), [expected; 3]);
    }
}

#[test]
fn upgrade_rollback_and_upgrade_under_load_lose_nothing() {
    for (seed, old) in (0u64..).zip([OLD, FeatureLevel::V4, FeatureLevel::OLDEST_PEER]) {
        with_cluster_at(old, seed, &[], async |cluster| {
            let is_done = Rc::new(Cell::new(false));
            let stop = is_done.clone();
            let load = rt::spawn_joined(Class::Network, async move {
                let (mut client, mut sequence) = (Client::default(), 0);
                while !stop.get() {
                    client.produce(0, (1, sequence)).await;
                    sequence += 1;
                    rt::sleep(Duration::from_millis(20)).await;
                }
                sequence as usize
            });
            for release in [NEW, old, NEW] {
                for node in NODES {
                    restart(cluster, node, release).await;
                    assert_eq!(disk_level(cluster, node), old);
                }
            }
            assert_eq!(levels(cluster), [old; 3]);
            for _ in 0..2 {
                assert_eq!(raise(cluster, &[]).await, Ok(()));
                assert_eq!(levels(cluster), [NEW; 3]);
            }
            is_done.set(true);
            let acknowledged = load.await;
            cluster.stop(NodeId(1)).await.unwrap();
            for node in NODES {
                cluster.kill(node, CrashPolicy::POWER_LOST);
                assert_eq!(disk_level(cluster, node), NEW);
            }
            cluster.start_all().await.unwrap();
            assert_eq!(levels(cluster), [NEW; 3]);
            let found = Client::default().read(0).await.unwrap();
            assert_eq!(found.len(), acknowledged, "seed {seed}");
        });
    }
}

#[test]
fn member_with_the_old_release_blocks_the_upgrade() {
    let attempt = |without| {
        with_old_cluster(1, &[NodeId(1), NodeId(2)], async |c| {
            raise(c, without).await
        })
    };
    let blocked = Err(UpgradeError::Blocked(vec![Blocker::OldRelease {
        node: NodeId(3),
        supported: FeatureLevel::OLDEST_PEER,
    }]));
    assert_eq!(attempt(&[]), blocked);
    assert_eq!(
        attempt(&[NodeId(3)]),
        blocked,
        "a running node cannot be left out"
    );
    assert_eq!(
        attempt(&[NodeId(9)]),
        Err(UpgradeError::NotAMember(NodeId(9)))
    );
}

#[test]
fn member_with_the_old_release_blocks_only_the_levels_that_it_lacks() {
    with_old_cluster(1, &[NodeId(1), NodeId(2)], async |cluster| {
        let supported = FeatureLevel::OLDEST_PEER;
        let blocked = UpgradeError::Blocked(vec![Blocker::OldRelease {
            node: NodeId(3),
            supported,
        }]);
        assert_eq!(raise(cluster, &[]).await, Err(blocked));
        assert_eq!(raise_to(cluster, supported, &[]).await, Ok(()));
        assert_eq!(levels(cluster), [supported; 3]);
    });
}

#[test]
fn member_before_0_3_0_is_rejected_with_the_remedy() {
    let ((), log) = with_warnings(|| {
        with_old_cluster(1, &[NodeId(1), NodeId(2)], async |cluster| {
            kill_and_wait_until_fenced(cluster, NodeId(3)).await;
            let with_0_2_0 = cluster.clone().with_adjusted_config(|config| {
                config.feature_level_max = FeatureLevel::V5;
            });
            let started = rt::timeout(Duration::from_secs(30), with_0_2_0.start_all()).await;
            assert!(started.is_none(), "{started:?}");
            assert!(!cluster.broker(NodeId(1)).image().is_alive(NodeId(3)));
            Client::default().produce(0, (1, 0)).await;
        })
    });
    let remedy = "Upgrade every node to 0.3.0 first, or stop all nodes";
    let count = |event: &str| {
        let lines = log.lines().filter(|line| line.contains(remedy));
        lines.filter(|line| line.contains(event)).count()
    };
    // At most once on each node, although node 3 reconnects twice a second.
    assert!((2..=3).contains(&count("closed a connection")), "{log}");
    assert!(count("rejected by the peer") > 0, "{log}");
}

#[test]
fn member_that_only_the_proposer_cannot_reach_is_not_left_out() {
    with_old_cluster(1, &[NodeId(1), NodeId(2)], async |cluster| {
        // Node 1 must not be the controller, which would fence node 3.
        while cluster.controller().await != Some(NodeId(2)) {
            let other = cluster.controller().await.filter(|node| *node == NodeId(3));
            restart(
                cluster,
                other.unwrap_or(NodeId(1)),
                other.map_or(NEW, |_| OLD),
            )
            .await;
        }
        cluster
            .sim
            .net()
            .partition(machine(NodeId(1)), machine(NodeId(3)));
        let blocked = UpgradeError::Blocked(vec![Blocker::NotFenced(NodeId(3))]);
        assert_eq!(raise(cluster, &[NodeId(3)]).await, Err(blocked));
    });
}

/// Raises the level without node 3, and starts that with the old release. Returns why it exits.
async fn outdated_member_returns(cluster: &Cluster) -> Option<String> {
    let before = levels(cluster)[0];
    kill_and_wait_until_fenced(cluster, NodeId(3)).await;
    let error = raise(cluster, &[]).await.unwrap_err().to_string();
    assert!(error.contains("--without 3"), "{error}");
    assert_eq!(levels(cluster), [before; 2]);
    assert_eq!(raise(cluster, &[NodeId(3)]).await, Ok(()));
    rt::timeout(CONVERGENCE_TIMEOUT, cluster.start_all())
        .await?
        .err()
}

#[test]
fn member_that_was_left_out_returns_only_with_the_new_release() {
    for old in OLD_LEVELS {
        with_cluster_at(old, 1, &[NodeId(1), NodeId(2)], async |cluster| {
            let registered = cluster.images()[0].incarnation(NodeId(3));
            let error = outdated_member_returns(cluster).await.expect("it exits");
            assert!(error.contains("use the newer millrace"), "{error}");
            assert_eq!(cluster.images()[0].incarnation(NodeId(3)), registered);
            restart(cluster, NodeId(3), NEW).await;
            assert_eq!(disk_level(cluster, NodeId(3)), NEW);
        });
    }
}

/// Replaces the disk of node 3 and starts the old release on it. Returns whether the cluster's
/// members are unchanged.
async fn outdated_node_joins(cluster: &Cluster) -> bool {
    let old = levels(cluster)[0];
    raise(cluster, &[]).await.unwrap();
    kill_and_wait_until_fenced(cluster, NodeId(3)).await;
    let members = cluster.images()[0].members.clone();
    cluster.take_disk(NodeId(3));
    cluster.limit_feature_level(NodeId(3), old);
    let error = cluster.start_all().await.unwrap_err();
    assert!(error.contains("use the newer millrace"), "{error}");
    cluster.images()[0].members == members
}

#[test]
fn empty_node_joins_only_with_the_new_release() {
    for old in OLD_LEVELS {
        with_cluster_at(old, 1, &NODES, async |cluster| {
            assert!(outdated_node_joins(cluster).await);
            restart(cluster, NodeId(3), NEW).await;
            assert_eq!(disk_level(cluster, NodeId(3)), NEW);
        });
    }
}

/// Whether every node's manifest was durable at the new level by the time its shards saw that level.
async fn manifest_rises_first(cluster: &Cluster) -> bool {
    let operator = cluster.clone();
    rt::spawn(Class::Network, async move {
        raise(&operator, &[]).await.unwrap()
    });
    loop {
        let levels = levels(cluster);
        let mut nodes = NODES.iter().zip(&levels);
        if nodes.any(|(node, level)| disk_level(cluster, *node) < *level) {
            return false;
        }
        if levels == [NEW; 3] {
            return true;
        }
        rt::sleep(Duration::from_micros(20)).await;
    }
}

#[test]
fn manifest_format_is_durable_before_shards_see_the_level() {
    for old in OLD_LEVELS {
        assert!(with_cluster_at(old, 1, &NODES, manifest_rises_first));
    }
}
