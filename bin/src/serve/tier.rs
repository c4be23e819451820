//! Opens the bucket of tiered storage at startup.

use millrace_common::config::Config;
use millrace_common::failure::Failure;
use millrace_common::user_input::IN_USE;
use millrace_objects::{Reachability, Store};
use millrace_tier::TierOptions;
use std::sync::Arc;
use std::time::Duration;

/// How long clients wait for the cluster to claim its bucket. Until then no topic can be tiered.
pub const CLAIM_WAIT: Duration = Duration::from_secs(5);

/// The part of the open file limit that clients must leave for requests to the bucket.
pub fn descriptors(config: &Config, nofile: u64) -> u64 {
    match config.tier {
        Some(_) => (Store::descriptors_max(config.shards) as u64).min(nofile / 4),
        None => 0,
    }
}

/// `None` without `--tier-url`. A store that rejects the node stops only its first startup: later, that would take its topics offline.
pub fn open(config: &Config) -> Result<Option<Arc<TierOptions>>, Failure> {
    let Some(tier) = &config.tier else {
        return Ok(None);
    };
    let url = tier.location.to_string();
    let (store, reachability) = Store::open(tier, config.shards)?;
    match reachability {
        Reachability::Verified => tracing::info!("tiered storage uses {url}"),
        Reachability::Unreachable(cause) => {
            tracing::warn!("cannot reach {url}, so uploads and remote reads wait: {cause}")
        }
        Reachability::Rejected(failure) if !has_run_before(config) => return Err(failure),
        Reachability::Rejected(failure) => {
            tracing::error!("starting with tiered storage degraded: {failure}")
        }
    }
    let mut options = TierOptions::new(Arc::new(store), url);
    options.interval = tier.interval.unwrap_or(options.interval);
    options.delete_delay = tier.delete_delay;
    options.is_read_only = tier.is_read_only;
    Ok(Some(Arc::new(options)))
}

fn has_run_before(config: &Config) -> bool {
    let mut dirs = config.data_dirs();
    dirs.any(|dir| dir.join(IN_USE).exists())
}
