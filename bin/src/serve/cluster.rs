//! Finds this node's ID and peer addresses at startup, and passes them to the engine.

use millrace_common::config::Config;
use millrace_common::failure::Failure;
use millrace_common::listener::Listener;
use millrace_common::sockets::AdvertisedListener;
use millrace_common::units::{is_everywhere, is_loopback};
use millrace_engine::api::{self, ClusterConfig, EngineConfig, PeerIdentity, Placement};
use millrace_plumbing::host_port::HostPort;
use millrace_rt::{self as rt, dns};
use millrace_types::node_id::NodeId;

/// How this node connects to others.
pub struct Peering {
    identity: Option<PeerIdentity>,
    /// The seeds and this node's place; `None` if no other node can join.
    cluster: Option<(Vec<String>, Placement)>,
}

/// Waits until the node's ID and addresses are known, and completes `config` with them.
pub fn locate(config: &mut Config, identity: Option<PeerIdentity>) -> Result<Peering, Failure> {
    let Some(mut options) = config.cluster.clone() else {
        return Ok(Peering {
            identity,
            cluster: None,
        });
    };
    options.node_id = config.is_node_id_given.then_some(NodeId(config.node_id));
    options.cluster_label = config.cluster_label.clone();
    options.client_address = client_address(config).map(|address| address.to_string());
    let located = rt::run_one(api::locate(&config.data_dir, &options, identity.clone()));
    let located = located.map_err(|error| {
        Failure::new(format!("cannot start an executor: {error}"))
            .with_advice("`millrace check` shows what to change; the usual causes are the memlock and nofile limits.")
    })?;
    let placement = located.map_err(|error| {
        super::broker::naming_data_dir(format!("cannot join the cluster: {error}"), config)
    })?;
    config.node_id = placement.node_id.0;
    if !config.is_listen_given {
        let peer_host = dns::split(&placement.address).map(|(host, _)| host.to_string());
        // An advertised address may belong to a NAT gateway.
        let peer_host = peer_host.filter(|_| options.advertise.is_none());
        config.listeners[0].addresses[0].host =
            peer_host.unwrap_or_else(|| placement.listen[0].ip().to_string());
    }
    Ok(Peering {
        identity,
        cluster: Some((options.seeds, placement)),
    })
}

/// The address that the operator wrote for clients, if it can tell this node from others.
fn client_address(config: &Config) -> Option<HostPort> {
    let first = &config.listeners[0];
    let listen = &first.addresses[0];
    if let Some(advertise) = &first.advertise {
        let port = Some(advertise.port).filter(|port| *port != 0);
        return Some(HostPort::new(&advertise.host, port.unwrap_or(listen.port)));
    }
    let is_specific =
        config.is_listen_given && !is_everywhere(&listen.host) && !is_loopback(listen);
    is_specific.then(|| listen.clone())
}

impl Peering {
    pub fn configure(
        self,
        engine: &mut EngineConfig,
        config: &Config,
        advertised: &[AdvertisedListener],
    ) {
        engine.peer_identity = self.identity;
        let Some((seeds, placement)) = self.cluster else {
            return;
        };
        let listeners = config.listeners.iter().zip(advertised);
        let with_cores = listeners
            .clone()
            .filter(|(_, advertised)| !advertised.core_ports.is_empty());
        engine.core_ports = with_cores
            .map(|(listener, advertised)| (listener.name.clone(), advertised.core_ports.clone()))
            .collect();
        let listeners = listeners.map(|(listener, advertised)| {
            let HostPort { host, port } = advertised.node.clone();
            (listener.name.clone(), (host, port))
        });
        let reachable = placement.listen.iter().find(|at| !at.ip().is_loopback());
        if let Some(address) = reachable.filter(|_| engine.peer_identity.is_none()) {
            let is_secured = |listener: &Listener| listener.protocol.tls || listener.protocol.sasl;
            engine.exposes_peer_port =
                !config.allow_plaintext_peers && config.listeners.iter().any(is_secured);
            if !engine.exposes_peer_port {
                tracing::warn!(
                    "inter-node connections on {address} are neither encrypted nor authenticated; `millrace cluster authority` \
                     creates certificates for mutual TLS"
                );
            }
        }
        engine.bootstraps_without_seeds = false;
        engine.allows_plaintext_peers = config.allow_plaintext_peers;
        engine.more_peer_listeners = placement.listen[1..].to_vec();
        engine.cluster = Some(ClusterConfig {
            listeners: listeners.collect(),
            seeds,
            listen: placement.listen[0],
            address: placement.address,
            replaces_lost_disk: config.replace_lost_disk,
        });
    }
}
