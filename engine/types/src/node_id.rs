//! The identity of a node in the cluster code.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A node ID. It is serialized, printed, hashed and ordered as the bare number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub i32);

impl NodeId {
    /// No node, as in Kafka: the leader of a partition that has none.
    pub const NONE: NodeId = NodeId(-1);
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Messages for operators print lists of nodes with `{:?}`.
impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn node_id_is_printed_and_serialized_as_a_number() {
        let nodes = BTreeMap::from([(NodeId(10), NodeId(1)), (NodeId(2), NodeId(3))]);
        assert_eq!(format!("{} {nodes:?}", NodeId(7)), "7 {2: 3, 10: 1}");
        let json = r#"{"2":3,"10":1}"#;
        assert_eq!(serde_json::to_string(&nodes).unwrap(), json);
        assert_eq!(serde_json::from_str(json).ok(), Some(nodes));
    }
}
