//! ListTransactions: lists the transactional IDs of all coordinators. Unknown states in the filter are reported and match nothing.

use crate::client_context::ClientContext;
use crate::errors;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::pattern::Pattern;
use millrace_coord::txn::types::{ListedTxn, TxnError, TxnState};
use millrace_meta::access::{Operation, Resource};
use millrace_rt as rt;
use millrace_wire::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, ListedTransaction,
};
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeSet;
use std::sync::Arc;

impl_has_error!(ListTransactionsResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: ListTransactionsRequest,
    client: &ClientContext,
) -> ListTransactionsResponse {
    let is_wanted = match filter(&request, rt::wall_ms()) {
        Ok(is_wanted) => is_wanted,
        Err(error) => return failure(error),
    };
    let mut all = service
        .engine
        .transactions
        .list_matching(Arc::new(is_wanted))
        .await;
    let authorizer = client.authorizer(service);
    if let Ok(all) = &mut all {
        let sees =
            |id: &str| authorizer.allows(Operation::Describe, (Resource::TransactionalId, id));
        all.retain(|txn| sees(&txn.transactional_id));
    }
    respond(&request, all)
}

fn failure(error: ErrorCode) -> ListTransactionsResponse {
    ListTransactionsResponse {
        error_code: error.code(),
        ..Default::default()
    }
}

fn state_named(name: &Str) -> Option<TxnState> {
    TxnState::ALL.into_iter().find(|state| name == state.name())
}

fn filter(
    request: &ListTransactionsRequest,
    now_ms: i64,
) -> Result<impl Fn(&ListedTxn) -> bool + Send + Sync + use<>, ErrorCode> {
    let has_states = !request.state_filters.is_empty();
    let states: Vec<TxnState> = request
        .state_filters
        .iter()
        .filter_map(state_named)
        .collect();
    let ids: BTreeSet<i64> = request.producer_id_filters.iter().copied().collect();
    let pattern = request.transactional_id_pattern.as_deref();
    let pattern = pattern
        .filter(|p| !p.is_empty())
        .map(Pattern::new)
        .transpose();
    let pattern = pattern.map_err(|_| ErrorCode::InvalidRegularExpression)?;
    let duration_ms = request.duration_filter;
    Ok(move |txn: &ListedTxn| {
        (!has_states || states.contains(&txn.state))
            && (ids.is_empty() || ids.contains(&txn.producer_id))
            && (duration_ms < 0 || now_ms.saturating_sub(txn.started_ms) > duration_ms)
            && pattern
                .as_ref()
                .is_none_or(|p| p.matches(&txn.transactional_id))
    })
}

fn respond(
    request: &ListTransactionsRequest,
    found: Result<Vec<ListedTxn>, TxnError>,
) -> ListTransactionsResponse {
    let found = match found {
        Ok(found) => found,
        Err(error) => return failure(errors::txn(error)),
    };
    let unknown = request
        .state_filters
        .iter()
        .filter(|name| state_named(name).is_none());
    let listed = |txn: ListedTxn| ListedTransaction {
        transactional_id: txn.transactional_id.into(),
        producer_id: txn.producer_id,
        transaction_state: Str::from_static(txn.state.name()),
    };
    ListTransactionsResponse {
        unknown_state_filters: unknown.cloned().collect(),
        transaction_states: found.into_iter().map(listed).collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn txn(id: &str, producer_id: i64, state: TxnState, started_ms: i64) -> ListedTxn {
        ListedTxn {
            transactional_id: id.into(),
            producer_id,
            state,
            started_ms,
        }
    }

    fn list(
        request: &ListTransactionsRequest,
        mut all: Vec<ListedTxn>,
        now_ms: i64,
    ) -> ListTransactionsResponse {
        filter(request, now_ms).map_or_else(failure, |is_wanted| {
            all.retain(is_wanted);
            respond(request, Ok(all))
        })
    }

    #[test]
    fn filters_take_away_what_they_do_not_name() {
        let all = || {
            vec![
                txn("a", 1, TxnState::Ongoing, 1_000),
                txn("b", 2, TxnState::CompleteCommit, 5_000),
            ]
        };
        let check = |states: &[&'static str], ids: &[i64], duration_filter, expected: &[&str]| {
            let request = ListTransactionsRequest {
                state_filters: states.iter().map(|s| Str::from(*s)).collect(),
                producer_id_filters: ids.to_vec(),
                duration_filter,
                ..Default::default()
            };
            let response = list(&request, all(), 6_000);
            let found = response.transaction_states.iter();
            let found: Vec<&str> = found.map(|txn| &*txn.transactional_id).collect();
            assert_eq!(found, expected);
            response.unknown_state_filters.len()
        };
        assert_eq!(check(&[], &[], -1, &["a", "b"]), 0);
        assert_eq!(check(&["Ongoing"], &[], -1, &["a"]), 0);
        assert_eq!(check(&["ongoing", "Dead"], &[], -1, &[]), 1);
        assert_eq!(check(&[], &[2], -1, &["b"]), 0);
        assert_eq!(check(&[], &[], 1_000, &["a"]), 0);
        let failed = respond(&Default::default(), Err(TxnError::NotAvailable));
        assert_eq!(failed.error_code, 15);
    }

    #[test]
    fn an_expression_matches_whole_ids() {
        let all = || {
            let ids = ["pay-1", "pay-22", "repay-1", "x"];
            ids.map(|id| txn(id, 1, TxnState::Ongoing, 0)).into()
        };
        let found = |pattern: Option<&str>| {
            let request = ListTransactionsRequest {
                transactional_id_pattern: pattern.map(|p| Str::from(p.to_owned())),
                ..Default::default()
            };
            let response = list(&request, all(), 0);
            let found = response.transaction_states.iter();
            let found = found.map(|txn| txn.transactional_id.to_string());
            (response.error_code, found.collect::<Vec<_>>().join(" "))
        };
        let every = (0, "pay-1 pay-22 repay-1 x".to_owned());
        assert_eq!(found(None), every);
        assert_eq!(found(Some("")), every);
        assert_eq!(found(Some("pay-.")), (0, "pay-1".into()));
        assert_eq!(found(Some("x|pay-.*")), (0, "pay-1 pay-22 x".into()));
        assert_eq!(found(Some(r"\Qpay-1\E")), (0, "pay-1".into()));
        for bad in ["(", "a{1000}{1000}{1000}", ")|(", r"(?P<"] {
            assert_eq!(found(Some(bad)), (128, String::new()), "{bad}");
        }
    }
}
