//! Compares the messages of the delegation token APIs with the oracle.
use kafka_protocol::messages as theirs;
use kafka_protocol::messages::{
    create_delegation_token_request, describe_delegation_token_request,
    describe_delegation_token_response,
};
use millrace_net::wire::{
    create_delegation_token as create, describe_delegation_token as describe,
    expire_delegation_token as expire, renew_delegation_token as renew,
};

use crate::support::{mirror, oracle_tests};

mirror! {
    create::CreateDelegationTokenRequest => theirs::CreateDelegationTokenRequest {
        owner_principal_type: 3..,
        owner_principal_name: 3..,
        renewers: 1..,
        max_lifetime_ms: 1..,
    }
}

mirror! {
    create::CreatableRenewer => create_delegation_token_request::CreatableRenewers {
        principal_type: 1..,
        principal_name: 1..,
    }
}

mirror! {
    create::CreateDelegationTokenResponse => theirs::CreateDelegationTokenResponse {
        error_code: 1..,
        principal_type: 1..,
        principal_name: 1..,
        token_requester_principal_type: 3..,
        token_requester_principal_name: 3..,
        issue_timestamp_ms: 1..,
        expiry_timestamp_ms: 1..,
        max_timestamp_ms: 1..,
        token_id: 1..,
        hmac: 1..,
        throttle_time_ms: 1..,
    }
}

mirror! {
    renew::RenewDelegationTokenRequest => theirs::RenewDelegationTokenRequest {
        hmac: 1..,
        renew_period_ms: 1..,
    }
}

mirror! {
    renew::RenewDelegationTokenResponse => theirs::RenewDelegationTokenResponse {
        error_code: 1..,
        expiry_timestamp_ms: 1..,
        throttle_time_ms: 1..,
    }
}

mirror! {
    expire::ExpireDelegationTokenRequest => theirs::ExpireDelegationTokenRequest {
        hmac: 1..,
        expiry_time_period_ms: 1..,
    }
}

mirror! {
    expire::ExpireDelegationTokenResponse => theirs::ExpireDelegationTokenResponse {
        error_code: 1..,
        expiry_timestamp_ms: 1..,
        throttle_time_ms: 1..,
    }
}

mirror! {
    describe::DescribeDelegationTokenRequest => theirs::DescribeDelegationTokenRequest {
        owners: 1..,
    }
}

mirror! {
    describe::TokenOwner => describe_delegation_token_request::DescribeDelegationTokenOwner {
        principal_type: 1..,
        principal_name: 1..,
    }
}

mirror! {
    describe::DescribeDelegationTokenResponse => theirs::DescribeDelegationTokenResponse {
        error_code: 1..,
        tokens: 1..,
        throttle_time_ms: 1..,
    }
}

mirror! {
    describe::DescribedToken => describe_delegation_token_response::DescribedDelegationToken {
        principal_type: 1..,
        principal_name: 1..,
        token_requester_principal_type: 3..,
        token_requester_principal_name: 3..,
        issue_timestamp: 1..,
        expiry_timestamp: 1..,
        max_timestamp: 1..,
        token_id: 1..,
        hmac: 1..,
        renewers: 1..,
    }
}

mirror! {
    describe::TokenRenewer => describe_delegation_token_response::DescribedDelegationTokenRenewer {
        principal_type: 1..,
        principal_name: 1..,
    }
}

oracle_tests! {
    create_delegation_token: create::CreateDelegationTokenRequest => theirs::CreateDelegationTokenRequest, create::CreateDelegationTokenResponse => theirs::CreateDelegationTokenResponse;
    renew_delegation_token: renew::RenewDelegationTokenRequest => theirs::RenewDelegationTokenRequest, renew::RenewDelegationTokenResponse => theirs::RenewDelegationTokenResponse;
    expire_delegation_token: expire::ExpireDelegationTokenRequest => theirs::ExpireDelegationTokenRequest, expire::ExpireDelegationTokenResponse => theirs::ExpireDelegationTokenResponse;
    describe_delegation_token: describe::DescribeDelegationTokenRequest => theirs::DescribeDelegationTokenRequest, describe::DescribeDelegationTokenResponse => theirs::DescribeDelegationTokenResponse;
}
