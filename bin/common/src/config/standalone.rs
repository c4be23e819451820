//! Detects a broker that Kafka would run in a cluster, but that has no seeds. Each such broker would become a cluster of its own.

use super::report::Report;
use millrace_meta::Overrides;
use millrace_plumbing::host_port::HostPort;
use std::net::{ToSocketAddrs, UdpSocket};

const JOIN_OR_REMOVE: &str = "To form one cluster, set MILLRACE_CLUSTER_SEEDS or --cluster-seeds on every broker to the same \
                              three or five brokers. To run a single broker, remove that setting.";

/// Evidence of other nodes.
#[derive(Debug)]
pub(super) enum OtherNodes {
    /// The only entry of a controller quorum does not name this node.
    Controller {
        setting: &'static str,
        /// Set if DNS may still show that the entry is this node.
        address: Option<HostPort>,
    },
    /// The broker would find others through ZooKeeper, and this setting suggests that there are some.
    ZooKeeper(String),
}

impl OtherNodes {
    /// `zookeeper.connect` names no brokers, and most configurations with it have a single one.
    pub fn behind_zookeeper(node_id: Option<i32>, set: &Overrides) -> Option<OtherNodes> {
        let replicas = set.iter().find(|(name, value)| {
            let counts_replicas =
                name.ends_with(".replication.factor") || *name == "min.insync.replicas";
            counts_replicas && value.parse::<i32>().is_ok_and(|count| count > 1)
        });
        let replicas = replicas.map(|(name, value)| format!("{name}={value}"));
        // Numbering starts at 0 or 1, or at a multiple of 100 more.
        let id = node_id.filter(|id| id % 100 > 1);
        let evidence = replicas.or(id.map(|id| format!("node ID {id}")));
        evidence.map(OtherNodes::ZooKeeper)
    }

    /// May query DNS.
    pub fn report(self, report: &mut Report) {
        let cause = match self {
            OtherNodes::Controller { address, .. } if address.as_ref().is_some_and(is_local) => {
                return;
            }
            OtherNodes::Controller { setting, .. } => {
                format!(
                    "{setting} names another node as the only controller, which cannot be joined"
                )
            }
            OtherNodes::ZooKeeper(evidence) => {
                format!(
                    "zookeeper.connect is not supported, and {evidence} suggests further brokers"
                )
            }
        };
        let what = format!("{cause}: this broker would be a cluster of its own");
        report.unmet_setup(what, JOIN_OR_REMOVE);
    }
}

/// Only an address of this machine can be bound. A name that does not resolve is not known to be local.
fn is_local(address: &HostPort) -> bool {
    let resolved = (address.host.as_str(), 0).to_socket_addrs();
    resolved.is_ok_and(|mut all| all.any(|one| UdpSocket::bind(one).is_ok()))
}
