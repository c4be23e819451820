//! SaslHandshake: selects the SASL mechanism. An error response lists the enabled mechanisms, unless the handshake came too late.

use crate::audit::{Field, Outcome};
use crate::client_context::ClientContext;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_wire::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use millrace_wire::{ErrorCode, Str};

impl_has_error!(SaslHandshakeResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: SaslHandshakeRequest,
    version: i16,
    client: &ClientContext,
) -> SaslHandshakeResponse {
    let terms = service.sasl_config();
    let authenticator = &client.authenticator;
    let code = authenticator.handshake(&request.mechanism, version == 0, &terms);
    if authenticator.has_failed() {
        client
            .authentication(service, Outcome::AuthenticationFailed, &request.mechanism)
            .with(Field::Reason, code.name())
            .log();
    }
    let names = terms
        .listener
        .mechanisms
        .iter()
        .map(|mechanism| mechanism.name());
    let names = names.filter(|_| code != ErrorCode::IllegalSaslState);
    SaslHandshakeResponse {
        error_code: code.code(),
        mechanisms: names.map(Str::from_static).collect(),
    }
}
