//! Peer addresses that this node has learned from handshakes.
//!
//! The metadata stores one address for each member, but changing it takes a quorum, which nodes
//! that have moved cannot form at their stored addresses. Learned addresses bridge that gap. They
//! are only candidates: every connection checks which node it has reached.

use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// Each stale hint can delay a connection attempt by a timeout.
const HINTS_MAX: usize = 2;

#[derive(Default)]
struct Entry {
    /// The address from the node's latest handshake, and the data directory that announced it.
    announced: Option<(String, String)>,
    /// Addresses that other members reported, or seeds at which the node responded. Newest first.
    hints: Vec<String>,
}

/// Shared by all shards of a node. Callers add entries for members only.
#[derive(Clone, Default)]
pub struct AddressBook(Arc<Mutex<BTreeMap<NodeId, Entry>>>);

impl AddressBook {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Entry>> {
        self.0.lock().expect("no holder of the lock panics")
    }

    /// Records the address that a node announced itself.
    pub fn announce(&self, node: NodeId, directory: &str, address: &str) {
        let announced = (address.to_string(), directory.to_string());
        self.lock().entry(node).or_default().announced = Some(announced);
    }

    /// Records an address to try after the announced and the stored one.
    pub fn hint(&self, node: NodeId, address: &str) {
        let mut entries = self.lock();
        let hints = &mut entries.entry(node).or_default().hints;
        hints.retain(|known| known != address);
        hints.insert(0, address.to_string());
        hints.truncate(HINTS_MAX);
    }

    /// Drops the hints other than the address at which the node has just responded.
    pub fn confirm(&self, node: NodeId, address: &str) {
        if let Some(entry) = self.lock().get_mut(&node) {
            entry.hints.retain(|hint| hint == address);
        }
    }

    /// Forgets what was learned about a node unless it came from this data directory.
    pub fn on_directory_change(&self, node: NodeId, directory: &str) {
        self.lock().retain(|other, entry| {
            let announced = entry.announced.as_ref();
            *other != node || announced.is_some_and(|(_, source)| source == directory)
        });
    }

    /// The addresses to try for a node, best first. `stored` is the one in the metadata.
    pub fn candidates(&self, node: NodeId, stored: &str) -> Vec<String> {
        let entries = self.lock();
        let entry = entries.get(&node);
        let announced = entry.and_then(|entry| entry.announced.as_ref());
        let hints = entry.into_iter().flat_map(|entry| &entry.hints);
        let all = announced
            .map(|(address, _)| address.as_str())
            .into_iter()
            .chain([stored])
            .chain(hints.map(String::as_str));
        let mut candidates: Vec<String> = Vec::new();
        for address in all {
            if !candidates.iter().any(|known| known == address) {
                candidates.push(address.to_string());
            }
        }
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announced_address_precedes_the_stored_one_and_hints() {
        let book = AddressBook::default();
        assert_eq!(book.candidates(NodeId(1), "stored"), ["stored"]);
        for hint in ["oldest", "stored", "hint"] {
            book.hint(NodeId(1), hint);
        }
        book.announce(NodeId(1), "disk", "new");
        assert_eq!(
            book.candidates(NodeId(1), "stored"),
            ["new", "stored", "hint"]
        );
        book.confirm(NodeId(1), "new");
        assert_eq!(book.candidates(NodeId(1), "stored"), ["new", "stored"]);
    }

    #[test]
    fn address_of_a_replaced_directory_is_forgotten() {
        let book = AddressBook::default();
        book.announce(NodeId(1), "disk", "one");
        book.announce(NodeId(2), "disk", "two");
        book.on_directory_change(NodeId(1), "disk");
        book.on_directory_change(NodeId(2), "another disk");
        assert_eq!(book.candidates(NodeId(1), "stored"), ["one", "stored"]);
        assert_eq!(book.candidates(NodeId(2), "stored"), ["stored"]);
    }
}
