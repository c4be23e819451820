//! The ListTransactions request (key 66) and its response, versions 0 to 2.
//! A filter fails to encode in versions without the field, because the response would list all transactions.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Requests the list of transactions; an empty filter matches all of them.
    pub struct ListTransactionsRequest, versions 0..=2, flexible 0 {
        state_filters: Vec<Str> => 0..;
        producer_id_filters: Vec<i64> => 0..;
        /// Only transactions that have run longer than this, in milliseconds; negative for all.
        duration_filter: i64 => 1.. = -1;
        /// Only ids that fully match this regular expression; null or empty for all.
        transactional_id_pattern: Option<Str> => 2..;
    }
}

wire_struct! {
    /// The transactions.
    pub struct ListTransactionsResponse, versions 0..=2, flexible 0 {
        throttle_time_ms: i32 => 0..;
        error_code: i16 => 0..;
        /// States in the filter that do not exist.
        unknown_state_filters: Vec<Str> => 0..;
        transaction_states: Vec<ListedTransaction> => 0..;
    }
}

wire_struct! {
    /// A transaction.
    pub struct ListedTransaction, versions 0..=2, flexible 0 {
        transactional_id: Str => 0..;
        producer_id: i64 => 0..;
        transaction_state: Str => 0..;
    }
}
