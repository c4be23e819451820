//! How a node's ports are protected. Nodes exchange this in their handshakes, and nothing of it is stored.

use millrace_meta::Image;
use serde::{Deserialize, Serialize};

/// The reason and the remedy for [`NodeAccess::exposes_peer_port`], to follow the name of the node.
pub const EXPOSED_PEER_PORT: &str = "has a listener with TLS or SASL, but its inter-node port admits anyone as a node, with access to all \
     records and ACLs. Run `millrace cluster authority certs --nodes HOST,...` and start each node with --peer-identity certs/HOST.pem, \
     adding --peer-identity-optional if the cluster is running. If the network protects that port, add --allow-plaintext-peers instead";

/// The reason and the remedy for [`NodeAccess::ignores_acls`], to follow the name of the node.
pub const IGNORED_ACLS: &str = "would ignore the cluster's ACLs, because authorization is off. Start it with --set \
     authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer --set super.users=User:NAME, or turn authorization off \
     explicitly with --set authorizer.class.name=";

/// The protection of a node's ports. The default is a node without TLS or SASL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeAccess {
    /// Every client listener requires a password, a token, a ticket or a certificate.
    pub requires_authentication: bool,
    /// Whether `authorizer.class.name` enables authorization; `None` if it is not set.
    pub authorizer: Option<bool>,
    /// The node has a certificate for inter-node TLS.
    pub has_certificate: bool,
    /// The inter-node port is less protected than a client listener, and the operator has not accepted that.
    pub exposes_peer_port: bool,
}

impl NodeAccess {
    /// Whether the cluster has ACLs that the node neither enforces nor was told to ignore.
    pub fn ignores_acls(&self, image: &Image) -> bool {
        self.authorizer.is_none() && !image.has_administrator() && !image.acls.is_empty()
    }
}
