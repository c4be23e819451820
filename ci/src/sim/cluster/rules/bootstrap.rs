//! Scenarios for bootstrapping a cluster and for the size of its metadata quorum.

use super::scenario::*;
use crate::sim::cluster::nodes::{address, machine};
use millrace_engine::api::{Broker, ClusterConfig, EngineConfig, Mailboxes, OnFatal, PEER_PORT};
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[test]
fn partitioned_seeds_bootstrap_one_cluster() {
    assert_holds(async |cluster| {
        let net = cluster.sim.net();
        net.partition(machine(NodeId(1)), machine(NodeId(2)));
        net.partition(machine(NodeId(1)), machine(NodeId(3)));
        let starting = start_in_background(cluster);
        sleep_ms(15_000).await;
        net.heal(machine(NodeId(1)), machine(NodeId(2)));
        net.heal(machine(NodeId(1)), machine(NodeId(3)));
        starting.await?;
        let images = cluster.images();
        let ids: BTreeSet<&String> = images.iter().map(|image| &image.cluster_id).collect();
        ensure(ids.len() == 1, format!("the seeds bootstrapped {ids:?}"))
    });
}

#[test]
fn single_node_with_seeds_of_another_cluster_does_not_start() {
    assert_holds(async |cluster| {
        cluster.add(NodeId(4), &[]);
        cluster.start_all().await.unwrap();
        cluster.stop(NodeId(4)).await.unwrap();
        cluster.add(NodeId(4), &[NodeId(1)]);
        let error = cluster
            .start_all()
            .await
            .err()
            .ok_or("the node serves its own cluster")?;
        assert!(error.contains("empty --data-dir"), "{error}");
        // A member of a larger cluster keeps running.
        cluster.add(NodeId(4), &[]);
        cluster.start_all().await.unwrap();
        cluster.stop(NodeId(3)).await.unwrap();
        cluster.add(NodeId(3), &[NodeId(4)]);
        cluster.start_all().await.unwrap();
        Ok(())
    });
}

#[test]
fn single_node_at_the_address_of_a_member_stops() {
    assert_holds(async |cluster| {
        let [first, node, last] = start(cluster).await;
        cluster.remove(node);
        cluster.take_disk(node);
        let (net, others) = (cluster.sim.net(), [first, last].map(machine));
        for other in others {
            net.partition(machine(node), other);
        }
        let fatal = Arc::new(Mutex::new(None));
        let report = fatal.clone();
        let mut config = EngineConfig::new("/data".into());
        config.memory_bytes = 1;
        config.on_fatal =
            OnFatal::new(move |reason| *report.lock().unwrap() = Some(reason.to_string()));
        config.cluster = Some(ClusterConfig {
            listeners: Default::default(),
            seeds: Vec::new(),
            listen: address(node, PEER_PORT),
            address: address(node, PEER_PORT).to_string(),
            replaces_lost_disk: false,
        });
        let starting = Broker::start(config, 0, Mailboxes::new(1));
        let started = cluster
            .sim
            .spawn_on(machine(node), starting)
            .outcome()
            .await;
        let _broker = started.expect("the machine runs").unwrap();
        for other in others {
            net.heal(machine(node), other);
        }
        sleep_ms(3_000).await;
        let reason = fatal
            .lock()
            .unwrap()
            .take()
            .ok_or("a second cluster keeps running")?;
        assert!(reason.contains(&cluster.images()[0].cluster_id), "{reason}");
        Ok(())
    });
}

#[test]
fn two_node_cluster_survives_the_loss_of_the_second_disk() {
    assert_holds_with(&[], async |cluster| {
        cluster.add(NodeId(1), &[]);
        cluster.start_all().await.unwrap();
        cluster.add(NodeId(2), &[NodeId(1)]);
        cluster.start_all().await.unwrap();
        sleep_ms(1_000).await;
        cluster.kill(NodeId(2), CrashPolicy::POWER_LOST);
        cluster.take_disk(NodeId(2));
        let started = rt::timeout(Duration::from_secs(20), cluster.start_all()).await;
        started.ok_or("the quorum is lost")?.unwrap();
        Ok(())
    });
}
