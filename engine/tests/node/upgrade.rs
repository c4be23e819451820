//! Tests of raising the feature level on a single node.

use crate::node::{close, config, start_shards, start_with, try_start};
use millrace_engine::api::EngineConfig;
use millrace_meta::FeatureLevel;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_storage::manifest::Manifest;
use std::path::Path;

const OLD_LEVELS: [FeatureLevel; 2] = [FeatureLevel::V0, FeatureLevel::V1];

fn release(feature_level_max: FeatureLevel) -> EngineConfig {
    EngineConfig {
        feature_level_max,
        ..config()
    }
}

fn durable_manifest(sim: &Sim) -> Manifest {
    let bytes = sim.disk().read_durable(Path::new("/data/manifest.json"));
    Manifest::decode(&bytes.unwrap()).unwrap()
}

fn disk_level(sim: &Sim) -> FeatureLevel {
    durable_manifest(sim).feature_level()
}

async fn assert_old_releases_reject_directory() {
    for old in OLD_LEVELS {
        let error = try_start(release(old), 1).await.err().unwrap();
        assert!(
            error.contains("use the newer millrace"),
            "level {old}: {error}"
        );
    }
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
        assert_old_releases_reject_directory().await;
    });
}

#[test]
fn rollback_is_possible_until_level_2_raises_the_manifest_format() {
    for (old, format) in [(FeatureLevel::V0, 1), (FeatureLevel::V1, 2)] {
        let sim = Sim::new(1, SimConfig::default());
        for supported in [old, FeatureLevel::V2, old] {
            sim.block_on(async {
                let brokers = start_with(release(supported), 1).await;
                assert_eq!(brokers[0].image().feature_level, old);
                close(&brokers).await;
            });
            sim.crash(CrashPolicy::Process);
            assert_eq!(durable_manifest(&sim).format, format);
        }
        sim.block_on(async {
            let brokers = start_shards(1).await;
            let raised = brokers[0]
                .upgrades
                .raise(FeatureLevel::V2, &[], false)
                .await;
            assert_eq!(raised, Ok(()));
            assert_eq!(durable_manifest(&sim).format, 3);
            close(&brokers).await;
        });
        sim.crash(CrashPolicy::Process);
        sim.block_on(assert_old_releases_reject_directory());
        assert_eq!(durable_manifest(&sim).format, 3);
    }
}

#[test]
fn level_and_manifest_agree_after_a_power_loss_at_any_step() {
    raise_with_power_loss_at_each_step(FeatureLevel::V0, FeatureLevel::V1);
    for old in OLD_LEVELS {
        raise_with_power_loss_at_each_step(old, FeatureLevel::V2);
    }
}

fn raise_with_power_loss_at_each_step(old: FeatureLevel, new: FeatureLevel) {
    for steps in 0.. {
        let sim = Sim::new(steps, SimConfig::default());
        sim.block_on(async { close(&start_with(release(old), 1).await).await });
        sim.crash(CrashPolicy::Process);
        let broker = sim.block_on(start_shards(1)).remove(0);
        assert_eq!(broker.image().feature_level, old);
        // Leaving out a running node has no effect.
        let without = [broker.image().node_id];
        let raising = async move { broker.upgrades.raise(new, &without, false).await };
        let raised = sim.block_on_until(sim.disk_steps() + steps, raising);
        sim.crash(CrashPolicy::POWER_LOST);
        let level = sim.block_on(start_shards(1))[0].image().feature_level;
        assert_eq!(
            disk_level(&sim),
            level,
            "{old} to {new}, after {steps} steps"
        );
        if let Some(raised) = raised {
            assert_eq!((raised, level), (Ok(()), new));
            assert!(steps > 2, "the power was never lost during the upgrade");
            return;
        }
    }
}
