//! The broker IDs under which `--advertise-cores` shows a node's cores to clients.

/// Node 7 has the broker IDs 7000 to 7999: the last three digits are the shard.
pub const IDS_PER_NODE: i32 = 1_000;

/// The node of the core with this broker ID, or `None` if no core can have the ID.
///
/// A node may have such an ID too, in a cluster that does not advertise its cores.
pub fn node_of_core(broker: i32) -> Option<i32> {
    (broker >= IDS_PER_NODE).then_some(broker / IDS_PER_NODE)
}
