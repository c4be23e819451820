//! Spreads the addresses of members through handshakes, so that nodes which have moved can form a quorum.

use super::Cluster;
use super::removal::predates_recovery;
use crate::peers::hello::{ClusterView, Hello, Purpose};
use millrace_meta::{Image, MetaHandle, RetentionDefaults};
use millrace_rt::{self as rt, dns};
use millrace_types::limits::HELLO_BYTES_MAX;
use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Pause between rounds of handshakes during startup, and later while a member is unreachable.
const STARTING_INTERVAL: Duration = Duration::from_millis(500);
const SERVING_INTERVAL: Duration = Duration::from_secs(5);
/// Leaves the rest of a handshake to the seeds and the other fields.
const ADDRESSES_BYTES_MAX: usize = HELLO_BYTES_MAX / 2;
/// The node ID, quotes and separators.
const ADDRESS_OVERHEAD_BYTES: usize = 16;

impl Cluster {
    /// Exchanges handshakes with the seeds and all known addresses while any member has no connection.
    pub(super) async fn discover(self: Rc<Self>, meta: MetaHandle) {
        loop {
            let interval = if self.is_registered.get() {
                SERVING_INTERVAL
            } else {
                STARTING_INTERVAL
            };
            rt::sleep(interval).await;
            if self.has_all_links() {
                continue;
            }
            let addresses = self.contact_addresses(&meta.image());
            let responses = self.dialer().probe_all(&addresses).await;
            for (address, response) in addresses.iter().zip(responses) {
                match response {
                    Ok(peer) => self.learn_from_response(&meta.image(), address, &peer),
                    // The metadata connection reports unreachable members.
                    Err(error) => tracing::debug!(address, %error, "inter-node handshake failed"),
                }
            }
        }
    }

    /// The seeds and the best known address of every other member.
    pub(super) fn contact_addresses(&self, image: &Image) -> Vec<String> {
        let others = image.other_members();
        let mut contacts = self.config.seeds.clone();
        contacts.extend(others.map(|member| self.best_address(member.node, &member.address)));
        contacts.retain(|address| !dns::is_same(address, &self.config.address));
        contacts.sort();
        contacts.dedup();
        contacts
    }

    pub(super) fn best_address(&self, node: NodeId, stored: &str) -> String {
        self.addresses.candidates(node, stored).swap_remove(0)
    }

    fn learn_from_response(&self, image: &Image, address: &str, peer: &Hello) {
        if self.learn_address(image, peer) {
            self.addresses.hint(peer.node, address);
        }
        let reported = peer.view.iter().flat_map(|view| &view.addresses);
        for (node, address) in reported {
            if image.member(*node).is_some() {
                self.addresses.hint(*node, address);
            }
        }
    }

    /// Records the address in a handshake. Returns whether the handshake came from another member's current data directory.
    pub(super) fn learn_address(&self, image: &Image, peer: &Hello) -> bool {
        let Some(member) = image
            .other_members()
            .find(|member| member.node == peer.node)
        else {
            return false;
        };
        // This node may have missed a disk replacement, and has to reach the new directory to catch up.
        let is_ahead = peer.purpose == Purpose::Metadata
            && peer.metadata.is_some_and(|at| at.version > image.version);
        let is_current = member.directory == peer.directory || is_ahead;
        if !is_current {
            return false;
        }
        if let Some(address) = &peer.address {
            let has_moved = self.best_address(member.node, &member.address) != *address;
            self.addresses.announce(peer.node, &peer.directory, address);
            self.reconnect_if_outdated(peer, has_moved);
        }
        true
    }

    /// The view of the members for the response to a handshake.
    pub(super) fn view_for(&self, image: &Image, peer: &Hello) -> ClusterView {
        let mut addresses = BTreeMap::new();
        let mut bytes = 0;
        for member in image.members.iter() {
            let address = if member.node == image.node_id {
                self.config.address.clone()
            } else {
                self.best_address(member.node, &member.address)
            };
            bytes += address.len() + ADDRESS_OVERHEAD_BYTES;
            if bytes > ADDRESSES_BYTES_MAX {
                break;
            }
            addresses.insert(member.node, address);
        }
        let is_behind = peer.metadata.is_some_and(|at| at.version <= image.version);
        let member = image.member(peer.node);
        ClusterView {
            matches: matching_members(image, peer),
            is_replaced: predates_recovery(image, peer)
                || (is_behind && member.is_some_and(|m| m.directory != peer.directory)),
            founders: image.founders,
            retention: Some(RetentionDefaults::of(image)),
            removed: image
                .operations
                .removed
                .range(..=NodeId(peer.seeds.len() as i32))
                .copied()
                .collect(),
            addresses,
        }
    }
}

/// The member with this data directory, or else all whose peer or client address is among the node's names.
fn matching_members(image: &Image, peer: &Hello) -> Vec<NodeId> {
    if let Some(own) = image.members.iter().find(|m| m.directory == peer.directory) {
        return vec![own.node];
    }
    let is_named = |address: &str| peer.names.iter().any(|name| dns::is_same(name, address));
    let matching = image.members.iter().filter(|member| {
        let broker = image.broker(member.node);
        is_named(&member.address) || broker.is_some_and(|b| is_named(&dns::join(&b.host, b.port)))
    });
    matching.map(|member| member.node).collect()
}
