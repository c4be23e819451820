//! Tests SASL/OAUTHBEARER authentication. Unit tests cover token validation.

use crate::support::*;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use millrace_net::{ListenerConfig, NetConfig};
use millrace_rt as rt;
use millrace_security::mechanism::Mechanism;
use millrace_security::oauth::{ProviderKeys, TokenCheck, TokenRules};
use millrace_wire::Hidden;
use millrace_wire::metadata::MetadataRequest;
use millrace_wire::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use millrace_wire::sasl_handshake::SaslHandshakeRequest;
use serde_json::json;
use std::time::Duration;

const INVALID: &[u8] = br#"{"status":"invalid_token"}"#;

fn provider() -> EncodingKey {
    let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
    EncodingKey::from_ec_der(key.unwrap().as_ref())
}

fn config(provider: &EncodingKey, lifetime: Duration) -> NetConfig {
    let key = Jwk::from_encoding_key(provider, Algorithm::ES256).unwrap();
    let keys = json!({ "keys": [key] }).to_string();
    let rules = TokenRules {
        issuer: "https://id.example".into(),
        audiences: vec!["kafka".into()],
        subject_claim: "sub".into(),
        clock_skew: Duration::ZERO,
    };
    let keys = ProviderKeys::fixed(keys.as_bytes()).unwrap();
    let listener = ListenerConfig {
        mechanisms: vec![Mechanism::OAuthBearer],
        tokens: Some(TokenCheck::new(rules, keys)),
        login_lifetimes: vec![(Mechanism::OAuthBearer, lifetime)],
        ..ListenerConfig::default()
    };
    NetConfig {
        listeners: vec![listener],
        ..NetConfig::default()
    }
}

/// A token that counts for this many seconds.
fn token(provider: &EncodingKey, user: &str, seconds: f64) -> String {
    let now = rt::wall_ms() as f64 / 1_000.0;
    let claims = json!({"iss": "https://id.example", "aud": "kafka", "sub": user, "iat": now, "exp": now + seconds});
    encode(&Header::new(Algorithm::ES256), &claims, provider).unwrap()
}

async fn handshake(client: &mut Client, mechanism: &'static str) -> i16 {
    let request = SaslHandshakeRequest {
        mechanism: mechanism.into(),
    };
    client.call(&request, 1).await.error_code
}

async fn say(client: &mut Client, bytes: Vec<u8>) -> SaslAuthenticateResponse {
    let request = SaslAuthenticateRequest {
        auth_bytes: Hidden(bytes.into()),
    };
    client.call(&request, 2).await
}

async fn log_in(client: &mut Client, token: &str) -> SaslAuthenticateResponse {
    assert_eq!(handshake(client, "OAUTHBEARER").await, 0);
    let first = format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}");
    say(client, first.into_bytes()).await
}

#[test]
fn token_authenticates_its_principal_until_it_expires() {
    let provider = &provider();
    let config = config(provider, Duration::ZERO);
    with_server(2, config, |_server, mut client| async move {
        let answer = log_in(&mut client, &token(provider, "ann", 60.0)).await;
        assert_eq!((answer.error_code, &answer.auth_bytes.0[..]), (0, &b""[..]));
        assert!((59_000..=60_000).contains(&answer.session_lifetime_ms));
        client.create_topic("t", 1).await;
        rt::sleep(Duration::from_secs(50)).await;
        let answer = log_in(&mut client, &token(provider, "ann", 60.0)).await;
        assert_eq!(answer.error_code, 0);
        rt::sleep(Duration::from_secs(50)).await;
        client.create_topic("u", 1).await;
        rt::sleep(Duration::from_secs(11)).await;
        client.send(&MetadataRequest::default(), 9).await;
        client.expect_close().await;
    });
}

#[test]
fn invalid_token_is_rejected_in_two_steps() {
    let (provider, stranger) = (&provider(), &provider());
    let config = config(provider, Duration::ZERO);
    with_server(2, config, |_server, mut client| async move {
        for bad in [
            token(stranger, "ann", 60.0),
            token(provider, "ann", 0.0),
            "x".into(),
        ] {
            let mut client = Client::connect().await;
            let answer = log_in(&mut client, &bad).await;
            assert_eq!((answer.error_code, &answer.auth_bytes.0[..]), (0, INVALID));
            assert_eq!(answer.session_lifetime_ms, 0);
            let last = say(&mut client, vec![1]).await;
            assert_eq!(last.error_code, 58);
            client.expect_close().await;
        }
        // Nothing is served between the steps, and a second token is not looked at.
        let mut early = Client::connect().await;
        log_in(&mut early, "x").await;
        let good = format!(
            "n,,\u{1}auth=Bearer {}\u{1}\u{1}",
            token(provider, "ann", 60.0)
        );
        assert_eq!(say(&mut early, good.into_bytes()).await.error_code, 58);
        early.expect_close().await;
        assert_eq!(handshake(&mut client, "OAUTHBEARER").await, 0);
        assert_eq!(say(&mut client, b"n,,".to_vec()).await.error_code, 58);
        client.expect_close().await;
    });
}

#[test]
fn reauthentication_requires_the_same_principal_and_mechanism() {
    let provider = &provider();
    let config = config(provider, Duration::from_secs(20));
    with_server(1, config, |_server, mut client| async move {
        let answer = log_in(&mut client, &token(provider, "ann", 60.0)).await;
        assert_eq!(answer.session_lifetime_ms, 20_000, "the lesser counts");
        rt::sleep(Duration::from_secs(15)).await;
        let answer = log_in(&mut client, &token(provider, "bob", 60.0)).await;
        assert_eq!(answer.error_code, 58);
        client.expect_close().await;
        // A token that was about to end when it was shown is followed soon by the next.
        let mut late = Client::connect().await;
        log_in(&mut late, &token(provider, "ann", 0.8)).await;
        assert_eq!(handshake(&mut late, "OAUTHBEARER").await, 34);
        rt::sleep(Duration::from_millis(700)).await;
        let answer = log_in(&mut late, &token(provider, "ann", 60.0)).await;
        assert_eq!(answer.session_lifetime_ms, 20_000);
        let mut other = Client::connect().await;
        log_in(&mut other, &token(provider, "ann", 60.0)).await;
        rt::sleep(Duration::from_secs(15)).await;
        assert_eq!(handshake(&mut other, "PLAIN").await, 33);
        other.expect_close().await;
    });
}
