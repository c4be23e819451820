//! Tests that delegation token requests fail as they do on a Kafka broker without a secret key.

use crate::sasl::{add_user, config, log_in};
use crate::support::*;
use millrace_engine::api::EngineConfig;
use millrace_wire::ErrorCode;
use millrace_wire::create_delegation_token::{CreatableRenewer, CreateDelegationTokenRequest};
use millrace_wire::describe_delegation_token::DescribeDelegationTokenRequest;
use millrace_wire::expire_delegation_token::ExpireDelegationTokenRequest;
use millrace_wire::renew_delegation_token::RenewDelegationTokenRequest;
use std::time::Duration;

async fn error_codes(client: &mut Client) -> [i16; 4] {
    let create = CreateDelegationTokenRequest::default();
    let renew = RenewDelegationTokenRequest::default();
    let expire = ExpireDelegationTokenRequest::default();
    let describe = DescribeDelegationTokenRequest::default();
    [
        client.call(&create, 3).await.error_code,
        client.call(&renew, 2).await.error_code,
        client.call(&expire, 2).await.error_code,
        client.call(&describe, 3).await.error_code,
    ]
}

#[test]
fn unauthenticated_clients_may_not_send_token_requests() {
    with_broker(|mut client| async move {
        let expected = ErrorCode::DelegationTokenRequestNotAllowed.code();
        assert_eq!(error_codes(&mut client).await, [expected; 4]);
    });
}

#[test]
fn authenticated_clients_learn_that_tokens_are_disabled() {
    simulate(|_| async {
        let authorize = |engine: &mut EngineConfig| {
            let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
            let settings = &mut engine.broker_settings;
            settings.insert("authorizer.class.name".into(), class.into());
        };
        let server = Server::start_set(1, config(Duration::ZERO), authorize).await;
        add_user(&server, "app", "secret").await;
        let mut client = Client::connect().await;
        assert_eq!(log_in(&mut client, "app", "secret").await.0, 0);
        let disabled = ErrorCode::DelegationTokenAuthDisabled.code();
        assert_eq!(error_codes(&mut client).await, [disabled; 4]);

        let for_other = CreateDelegationTokenRequest {
            owner_principal_type: Some("User".into()),
            owner_principal_name: Some("other".into()),
            ..Default::default()
        };
        let response = client.call(&for_other, 3).await;
        let denied = ErrorCode::DelegationTokenAuthorizationFailed.code();
        assert_eq!(response.error_code, denied);
        assert_eq!(response.principal_name.as_str(), "other");
        assert_eq!(response.token_requester_principal_name.as_str(), "app");

        let renewed_by_group = CreateDelegationTokenRequest {
            renewers: vec![CreatableRenewer {
                principal_type: "Group".into(),
                principal_name: "ops".into(),
            }],
            ..Default::default()
        };
        let response = client.call(&renewed_by_group, 1).await;
        assert_eq!(response.error_code, ErrorCode::InvalidPrincipalType.code());
        drop(client);
        server.stop().await;
    });
}
