//! Follows this node's dynamic broker settings: hands new keystores to the listeners, and warns of settings that are ignored.

use crate::serve::tls::ListenerTls;
use millrace_engine::api::Broker;
use millrace_meta::Overrides;
use millrace_meta::config::dynamic_warning;
use millrace_rt as rt;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the broker stops.
pub async fn follow(broker: Broker, tls: Vec<ListenerTls>) {
    let mut known = Overrides::new();
    loop {
        let current = effective(&broker);
        if current != known {
            let changed = current
                .iter()
                .filter(|(name, value)| known.get(*name) != Some(*value));
            for warning in changed.filter_map(|(name, value)| dynamic_warning(name, value)) {
                tracing::warn!("{warning}");
            }
            tls.iter()
                .for_each(|listener| listener.reconfigure(&current));
            known = current;
        }
        if rt::timeout(POLL_INTERVAL, broker.stopped()).await.is_some() {
            return;
        }
    }
}

/// The cluster-wide settings, overridden by this node's own.
fn effective(broker: &Broker) -> Overrides {
    let image = broker.image();
    let layers = image.layers();
    let mut settings = layers.cluster.clone();
    settings.extend(layers.node.clone());
    settings
}
