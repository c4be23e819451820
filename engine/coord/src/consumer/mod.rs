//! Groups of the consumer protocol (KIP-848): epochs, target assignments and reconciliation.
//!
//! A partition is never assigned to a member while another member owns it.

mod assign;
mod classic;
mod group;
mod heartbeat;
mod leave;
mod offsets;
mod plan;
pub mod records;
mod subscription;
mod types;

pub use group::ConsumerGroup;
pub use plan::PlanInputs;
pub use records::ConsumerGroupRecord;
pub use types::{
    Assignment, Assignor, ConsumerConfig, ConsumerHeartbeat, ConsumerHeartbeatResponse,
    ConsumerState, DescribedConsumer, DescribedConsumerGroup, GroupMetadataView, GroupTimeouts,
    JOINING_EPOCH, LEAVING_STATIC_EPOCH, MemberUser, MigrationPolicy, NamedAssignment,
    TopicSummary,
};
