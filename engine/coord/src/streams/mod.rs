//! Streams groups (KIP-1071): the coordinator knows the topology of a Kafka Streams application, and assigns its tasks.
//!
//! A task is active in at most one member, and no process has a task twice. Epochs and revocation are those of consumer groups.

mod assign;
mod describe;
mod group;
mod heartbeat;
mod layout;
mod leave;
mod offsets;
mod reconcile;
mod records;
mod response;
mod topology;
mod types;
mod validate;

pub use describe::{DescribedStreamsGroup, DescribedStreamsMember};
pub(crate) use group::StreamsGroup;
pub(crate) use records::StreamsGroupRecord;
pub use topology::{CopartitionIndexes, InternalTopic, Subtopology, Topology};
pub use types::{
    Endpoint, EndpointPartitions, MemberMetadata, Role, Status, StatusCode, StreamsError,
    StreamsHeartbeat, StreamsHeartbeatResponse, TaskKey, TaskOffsets, Tasks,
};
