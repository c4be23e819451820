//! Tests of raising the feature level on a single node.

use crate::node::{close, config, start_shards, start_with, try_start};
use millrace_engine::api::meta::FeatureLevel;
use millrace_engine::api::EngineConfig;
use millrace_engine::offline::formats::Manifest;
use millrace_engine::rt::sim::{CrashPolicy, Sim, SimConfig};
use std::path::Path;

fn old_release() -> EngineConfig {
    EngineConfig {
        feature_level_max: FeatureLevel::V0,
        ..config()
    }
}

fn disk_level(sim: &Sim) -> FeatureLevel {
    let bytes = sim.disk().read_durable(Path::new("/data/manifest.json"));
    Manifest::decode(&bytes.unwrap()).unwrap().feature_level()
}

#[test]
fn new_node_starts_at_the_latest_level() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let brokers = start_shards(2).await;
        assert_eq!(brokers[1].image().feature_level, FeatureLevel::LATEST);
        assert_eq!(disk_level(&sim), FeatureLevel::LATEST);
        close(&brokers).await;
        assert_eq!(disk_level(&sim), FeatureLevel::LATEST);
        let error = try_start(old_release(), 1).await.err().unwrap();
        assert!(error.contains("use the newer millrace"), "{error}");
    });
}

#[test]
fn level_and_manifest_agree_after_a_power_loss_at_any_step() {
    for steps in 0.. {
        let sim = Sim::new(steps, SimConfig::default());
        sim.block_on(async { close(&start_with(old_release(), 1).await).await });
        sim.crash(CrashPolicy::Process);
        let broker = sim.block_on(start_shards(1)).remove(0);
        assert_eq!(broker.image().feature_level, FeatureLevel::V0);
        // Leaving out a running node has no effect.
        let without = [broker.image().node_id];
        let raising = async move {
            broker
                .upgrades
                .raise(FeatureLevel::V1, &without, false)
                .await
        };
        let raised = sim.block_on_until(sim.disk_steps() + steps, raising);
        sim.crash(CrashPolicy::POWER_LOST);
        let level = sim.block_on(start_shards(1))[0].image().feature_level;
        assert_eq!(disk_level(&sim), level, "after {steps} steps");
        if let Some(raised) = raised {
            assert_eq!((raised, level), (Ok(()), FeatureLevel::V1));
            assert!(steps > 2, "the power was never lost during the upgrade");
            return;
        }
    }
}
