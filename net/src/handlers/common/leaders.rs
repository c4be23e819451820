//! Collects current leaders and their endpoints for responses to clients with stale metadata (KIP-951).

use crate::advertised::{AdvertisedBrokers, Endpoint};
use millrace_meta::Topic;
use millrace_wire::ErrorCode;

/// The leader of a partition, by the id that clients know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) id: i32,
    pub(crate) epoch: i32,
}

/// The leaders that one response names.
pub(crate) struct Leaders<'a> {
    advertised: AdvertisedBrokers<'a>,
    named: Vec<i32>,
}

impl<'a> Leaders<'a> {
    pub(crate) fn new(advertised: AdvertisedBrokers<'a>) -> Leaders<'a> {
        Leaders {
            advertised,
            named: Vec::new(),
        }
    }

    /// The leader to name with an error. None if the error has nothing to do with leaders; nor is this node named when it
    /// says that it does not lead: the client would be back at once.
    pub(crate) fn for_error(
        &mut self,
        error: ErrorCode,
        topic: &Topic,
        index: i32,
    ) -> Option<Leader> {
        let image = self.advertised.image;
        let at = usize::try_from(index).ok()?;
        let meta = topic.partitions.get(at)?;
        let helps = if meta.leader == image.node_id {
            error == ErrorCode::FencedLeaderEpoch
        } else {
            is_stale_metadata_error(error)
        };
        if !helps || image.broker(meta.leader).is_none() {
            return None;
        }
        let id = self.advertised.partition(topic, at, meta).leader;
        if !self.named.contains(&id) {
            self.named.push(id);
        }
        Some(Leader {
            id,
            epoch: meta.leader_epoch.0,
        })
    }

    /// The endpoints of the leaders that were named.
    pub(crate) fn endpoints(self) -> Vec<Endpoint> {
        if self.named.is_empty() {
            return Vec::new();
        }
        let mut brokers = self.advertised.brokers();
        brokers.retain(|broker| self.named.contains(&broker.id));
        brokers
    }
}

/// Whether an error means that the client's metadata is outdated.
pub(crate) fn is_stale_metadata_error(error: ErrorCode) -> bool {
    [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch].contains(&error)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::config::ListenerConfig;
    use millrace_meta::{Command, Image, machine};
    use millrace_types::TopicId;
    use millrace_types::node_id::NodeId;

    /// Node 1 (this one) at `host1:9091` and node 2 at `host2:9092`; partitions 0 and 2 of topic `t` are on node 2.
    pub(crate) fn two_nodes() -> Image {
        let mut image = Image::new("c".into(), NodeId(1), Default::default()).unwrap();
        let node = |id: i32| Command::RegisterNode {
            id: NodeId(id),
            host: format!("host{id}"),
            port: 9090 + id as u16,
            peer: None,
            rack: (id == 2).then(|| "r".into()),
        };
        let topic = Command::CreateTopic {
            id: TopicId([5; 16]),
            name: "t".into(),
            internal: false,
            partitions: -1,
            replication_factor: -1,
            has_automatic_replicas: false,
            assignment: [2, 1, 2].map(|node| vec![NodeId(node)]).into(),
            overrides: Default::default(),
        };
        for command in [node(1), node(2), topic] {
            machine::apply(&mut image, &command).unwrap();
        }
        image
    }

    #[test]
    fn the_leader_is_named_where_that_helps() {
        let image = two_nodes();
        let topic = image.topic("t").unwrap();
        let config = ListenerConfig {
            core_ports: vec![7000, 7001],
            ..ListenerConfig::default()
        };
        let mut leaders = Leaders::new(AdvertisedBrokers::new(&config, 2, &image));
        let mut named = |error, index| leaders.for_error(error, topic, index).map(|l| l.id);
        let [not_leader, fenced] = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch];
        assert_eq!(named(not_leader, 0), Some(2));
        assert_eq!(named(fenced, 2), Some(2));
        assert_eq!(named(not_leader, 1), None, "not itself");
        let core = named(fenced, 1).unwrap();
        assert!([1000, 1001].contains(&core), "the core, not the node");
        for (error, index) in [
            (ErrorCode::None, 0),
            (ErrorCode::UnknownLeaderEpoch, 0),
            (not_leader, 3),
            (not_leader, -1),
        ] {
            assert_eq!(named(error, index), None);
        }
        let mut endpoints = leaders.endpoints();
        endpoints.sort_by_key(|endpoint| endpoint.id);
        let (ids, ports): (Vec<i32>, Vec<i32>) = endpoints.iter().map(|e| (e.id, e.port)).unzip();
        assert_eq!((ids, ports), (vec![2, core], vec![9092, 6000 + core]));
    }
}
