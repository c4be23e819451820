//! The request handlers: one file per API, grouped by subject. `apis` maps API keys to them.
//! A handler takes a decoded request and returns its response. Produce and Fetch complete when the connection writes theirs.

pub(crate) mod access;
pub(crate) mod changes;
pub(crate) mod cluster;
pub(crate) mod cluster_denials;
pub(crate) mod common;
pub(crate) mod configs;
pub(crate) mod fetch;
pub(crate) mod groups;
pub(crate) mod produce;
pub(crate) mod shares;
pub(crate) mod streams;
pub(crate) mod topics;
pub(crate) mod transactions;

#[cfg(test)]
mod tests {
    use super::common::authorized_topics::AuthorizedTopics;
    use crate::authorizer::Authorizer;
    use millrace_meta::access::Operation;
    use millrace_meta::{Command, Image, Overrides, machine, names};
    use millrace_types::TopicId;
    use millrace_types::node_id::NodeId;

    /// An image of node 1 at `h:1`, and of topics with these names and numbers of partitions.
    pub(crate) fn image(topics: &[(&str, i32)]) -> Image {
        let mut image = Image::new("c".repeat(22), NodeId(1), Default::default()).unwrap();
        let node = Command::RegisterNode {
            id: NodeId(1),
            host: "h".into(),
            port: 1,
            rack: None,
            peer: None,
        };
        machine::apply(&mut image, &node).unwrap();
        for (at, (name, partitions)) in topics.iter().enumerate() {
            let create = Command::CreateTopic {
                id: TopicId::from_random(at as u64 + 1, 1),
                name: (*name).into(),
                internal: names::is_internal(name),
                partitions: *partitions,
                replication_factor: 1,
                has_automatic_replicas: false,
                assignment: vec![],
                overrides: Overrides::new(),
            };
            machine::apply(&mut image, &create).unwrap();
        }
        image
    }

    /// The topics of an image for a client that may do everything.
    pub(crate) fn known(image: &Image) -> AuthorizedTopics<'_> {
        AuthorizedTopics {
            image,
            authorizer: &EVERYBODY,
            operation: Operation::Describe,
        }
    }

    static EVERYBODY: Authorizer = Authorizer::ALLOW_ALL;
}
