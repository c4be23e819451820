//! SaslAuthenticate: one step of the SASL exchange. The response to a failure is delayed to slow down password guessing.

use crate::audit::{Field, Outcome};
use crate::client_context::ClientContext;
use crate::handlers::common::response::impl_has_error;
use crate::sasl::{SaslError, SaslStep};
use crate::service::Service;
use millrace_rt as rt;
use millrace_wire::Hidden;
use millrace_wire::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};

impl_has_error!(SaslAuthenticateResponse: error_code);

/// Evaluates a token, whether it came in a request or raw, and logs the outcome of the exchange.
pub(crate) async fn step(
    service: &Service,
    client: &ClientContext,
    token: &[u8],
) -> Result<SaslStep, SaslError> {
    let (image, config) = (service.engine.image(), service.sasl_config());
    let authenticator = &client.authenticator;
    let mechanism = authenticator.mechanism().unwrap_or_default();
    let entry = |outcome| client.authentication(service, outcome, mechanism);
    let result = authenticator.step(token, &image, &config).await;
    match &result {
        Ok(SaslStep {
            pending_failure: Some(why),
            ..
        }) => {
            entry(Outcome::AuthenticationFailed)
                .with(Field::Reason, why)
                .log();
        }
        Ok(_) if authenticator.is_complete() => entry(Outcome::Authenticated).log(),
        Ok(_) => {}
        Err(error) => {
            if !error.is_reported {
                let principal = error.user.as_ref().map(|user| format!("User:{user}"));
                entry(Outcome::AuthenticationFailed)
                    .with(Field::Principal, principal.unwrap_or_default())
                    .with(Field::Reason, &error.message)
                    .log();
            }
            rt::sleep(service.config.failed_login_delay).await;
        }
    }
    result
}

pub(crate) async fn handle(
    service: &Service,
    request: SaslAuthenticateRequest,
    client: &ClientContext,
) -> SaslAuthenticateResponse {
    match step(service, client, &request.auth_bytes.0).await {
        Ok(step) => SaslAuthenticateResponse {
            auth_bytes: Hidden(step.token.into()),
            session_lifetime_ms: step.lifetime.as_millis() as i64,
            ..Default::default()
        },
        Err(rejected) => SaslAuthenticateResponse {
            error_code: rejected.code.code(),
            error_message: Some(rejected.message.into()),
            ..Default::default()
        },
    }
}
