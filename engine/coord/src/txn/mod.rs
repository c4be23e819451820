//! The transaction coordinator as a state machine without I/O.
//!
//! As in Kafka, the log holds the entire state except for the producers' previous epochs.

mod coordinator;
mod end;
pub mod records;
#[cfg(test)]
mod tests;
pub mod types;

pub use coordinator::{PreparedTxn, TxnConfig, TxnCoordinator, TxnCtx, TxnStepResult};
pub use types::{
    AddPartitions, DescribedTxn, EndTxn, InitProducer, ListedTxn, Membership, TopicPartitions,
    TxnError, TxnProducer, TxnState,
};

/// The topic in which transaction coordinators store their state.
pub const TXN_TOPIC: &str = "__transaction_state";
