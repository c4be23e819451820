//! Retries of requests that change the metadata.
//!
//! A change may take effect although its request has failed: the response was lost, or the controller lost its quorum before it could
//! confirm the change. The broker then rejects the retry, for example because the topic exists. Comparing the state before the first
//! attempt with the state after that rejection tells this apart from a real conflict.

use super::cluster::Cluster;
use super::error::ClientError;
use millrace_wire::ErrorCode;

/// Whether a change that failed with `error` may still take effect.
fn is_unconfirmed(error: &ClientError) -> bool {
    match error {
        ClientError::Io(_) => error.is_retriable(),
        _ => matches!(
            error.code(),
            Some(
                ErrorCode::NotController
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::BrokerNotAvailable
            )
        ),
    }
}

/// Whether a change that failed with `error` should be sent again.
pub(super) fn is_transient(error: &ClientError) -> bool {
    is_unconfirmed(error)
        || matches!(
            error,
            ClientError::Connect { .. } | ClientError::NoLeader(_)
        )
        || error.code() == Some(ErrorCode::ThrottlingQuotaExceeded)
}

/// Retries a change that is not idempotent. `is_applied` reads its effect, and returns `None` if the user may not see it.
///
/// A completed change restarts the deadline, so that a command can make any number of them.
pub(super) fn apply(
    cluster: &mut Cluster,
    is_applied: impl Fn(&mut Cluster) -> Result<Option<bool>, ClientError>,
    send: impl Fn(&mut Cluster) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let is_new = cluster.retry_if(is_transient, &is_applied)? == Some(false);
    let mut may_have_applied = false;
    cluster.retry_if(is_transient, |cluster| {
        let Err(error) = send(cluster) else {
            return Ok(());
        };
        if is_new && may_have_applied && !is_transient(&error) && is_applied(cluster)? == Some(true)
        {
            return Ok(());
        }
        may_have_applied |= is_unconfirmed(&error);
        Err(error)
    })?;
    cluster.restart_deadline();
    Ok(())
}
