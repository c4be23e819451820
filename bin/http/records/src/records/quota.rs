//! Applies byte-rate quotas. Requests are delayed, and a producer is rejected while no such delay would be enough.

use super::CLIENT_ID;
use crate::{Call, error_response};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use millrace_http_monitor::lock;
use millrace_http_server::error::{ApiError, ApiResult};
use millrace_meta::access::Quotas;
use millrace_registry::Access;
use millrace_rt::Class;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// Below the time after which a silent connection is closed.
pub const THROTTLE_MAX: Duration = Duration::from_secs(20);
const DEBTORS_MAX: usize = 4_096;

/// By principal, the end of the rejections and the quotas that caused them.
#[derive(Default)]
pub struct QuotaDebts(Mutex<HashMap<String, (Instant, Arc<Quotas>)>>);

/// The time until a retry is accepted.
pub struct OverQuota(Duration);

impl IntoResponse for OverQuota {
    fn into_response(self) -> Response {
        let seconds = self.0.as_secs() + 1;
        let error = ApiError::with_code(
            429,
            format!("this user has exceeded its producer_byte_rate quota; retry in {seconds} s"),
        );
        (
            [(header::RETRY_AFTER, seconds.to_string())],
            error_response(error),
        )
            .into_response()
    }
}

impl QuotaDebts {
    pub fn check(&self, access: &Access) -> Result<(), OverQuota> {
        let now = Instant::now();
        match lock(&self.0).get(&access.principal) {
            Some((until, quotas)) if now < *until && Arc::ptr_eq(quotas, &access.image.quotas) => {
                Err(OverQuota(*until - now))
            }
            _ => Ok(()),
        }
    }

    fn record(&self, access: &Access, debt: Duration) {
        let (mut debts, now) = (lock(&self.0), Instant::now());
        debts.retain(|_, (until, _)| now < *until);
        if debts.len() < DEBTORS_MAX {
            debts.insert(
                access.principal.clone(),
                (now + debt, access.image.quotas.clone()),
            );
        }
    }
}

impl Call {
    /// Returns the throttle time.
    pub(super) async fn charge_produce(
        &self,
        bytes: usize,
    ) -> ApiResult<Result<Duration, OverQuota>> {
        if self.access.image.quotas.is_empty() {
            return Ok(Ok(Duration::ZERO));
        }
        let (server, access) = (self.server.clone(), self.access.clone());
        // One job checks and charges, so that parallel requests see each other's debt.
        let charge = move |gateway: millrace_net::Gateway| async move {
            server.quota_debts.check(&access)?;
            let wait = gateway.throttle(&access.principal, CLIENT_ID, true, bytes);
            if let Some(debt) = wait.checked_sub(THROTTLE_MAX) {
                server.quota_debts.record(&access, debt);
            }
            Ok(wait)
        };
        Ok(self
            .server
            .monitor
            .shards
            .run(0, Class::Network, charge)
            .await?)
    }

    pub(super) async fn throttle_read(&self, bytes: usize) -> ApiResult<()> {
        if !self.access.image.quotas.is_empty() {
            let principal = self.access.principal.clone();
            let charge = move |gateway: millrace_net::Gateway| async move {
                gateway.throttle(&principal, CLIENT_ID, false, bytes)
            };
            let wait = self
                .server
                .monitor
                .shards
                .run(0, Class::Network, charge)
                .await?;
            if !wait.is_zero() {
                tokio::time::sleep(wait.min(THROTTLE_MAX)).await;
            }
        }
        Ok(())
    }
}
