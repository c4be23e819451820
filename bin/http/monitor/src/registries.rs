//! Finds the other schema registries that use this cluster. Confluent's and Karapace elect their leader in a group.

use super::peers::{Handling, NodeRequest};
use super::{Monitor, Unavailable};
use millrace_rt::Class;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const PROTOCOL_TYPE: &str = "sr";

/// Lists the registries' groups that a node coordinates and that have members.
#[derive(Clone, Serialize, Deserialize)]
pub struct GetRegistryGroups;

impl NodeRequest for GetRegistryGroups {
    const NAME: &'static str = "registry-groups";
    type Response = Vec<String>;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Vec<String>> {
        Box::pin(async move {
            let groups = monitor
                .shards
                .run(0, Class::Network, |gateway| async move {
                    gateway.engine().groups.list().await
                })
                .await?;
            let groups = groups
                .map_err(|error| Unavailable(error.to_string()))?
                .into_iter();
            Ok(groups
                .filter(|group| {
                    group.protocol_type == PROTOCOL_TYPE
                        && !["Empty", "Dead"].contains(&group.state)
                })
                .map(|group| group.group)
                .collect())
        })
    }
}
