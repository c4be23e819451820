//! The DescribeTransactions request (key 65) and its response, version 0.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Requests the state of transactions.
    pub struct DescribeTransactionsRequest, versions 0..=0, flexible 0 {
        transactional_ids: Vec<Str> => 0..;
    }
}

wire_struct! {
    /// The state of each transaction.
    pub struct DescribeTransactionsResponse, versions 0..=0, flexible 0 {
        throttle_time_ms: i32 => 0..;
        transaction_states: Vec<DescribedTransaction> => 0..;
    }
}

wire_struct! {
    /// The transaction of one id.
    pub struct DescribedTransaction, versions 0..=0, flexible 0 {
        error_code: i16 => 0..;
        transactional_id: Str => 0..;
        transaction_state: Str => 0..;
        transaction_timeout_ms: i32 => 0..;
        /// -1 if none has begun yet.
        transaction_start_time_ms: i64 => 0..;
        producer_id: i64 => 0..;
        producer_epoch: i16 => 0..;
        topics: Vec<DescribedTransactionTopic> => 0..;
    }
}

wire_struct! {
    /// Partitions of one topic that are in a transaction.
    pub struct DescribedTransactionTopic, versions 0..=0, flexible 0 {
        topic: Str => 0..;
        partitions: Vec<i32> => 0..;
    }
}
