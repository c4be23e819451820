//! The coordinators' internal topics, as an adoption creates them.

use millrace_coord::GROUP_TOPIC;
use millrace_coord::share::SHARE_TOPIC;
use millrace_coord::txn::TXN_TOPIC;
use millrace_meta::Overrides;
use millrace_meta::config::BrokerConfig;
use millrace_meta::internal_topics::InternalTopic;

/// The topics in which coordinators store their state.
pub const COORDINATOR_TOPICS: [&str; 3] = [GROUP_TOPIC, TXN_TOPIC, SHARE_TOPIC];

/// The number of partitions and the settings of a new topic for coordinators.
pub fn new_topic(name: &str, broker: &BrokerConfig) -> (i32, Overrides) {
    let topic = InternalTopic::named(name).expect("a coordinator's topic is internal");
    (topic.partitions(broker), topic.settings(1))
}
