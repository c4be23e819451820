//! Tests SASL authentication.

use crate::support::*;
use millrace_meta::Command;
use millrace_net::{ListenerConfig, NetConfig};
use millrace_rt as rt;
use millrace_security::mechanism::Mechanism;
use millrace_security::scram::{ClientExchange, new_keys};
use millrace_types::credentials::{Keys, ScramHash};
use millrace_wire::Hidden;
use millrace_wire::metadata::MetadataRequest;
use millrace_wire::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use millrace_wire::sasl_handshake::SaslHandshakeRequest;
use std::time::Duration;

const HASH: ScramHash = ScramHash::Sha256;
const SCRAM: &str = "SCRAM-SHA-256";

pub fn config(lifetime: Duration) -> NetConfig {
    let mut mechanisms = Mechanism::BY_PASSWORD.to_vec();
    mechanisms.push(Mechanism::OAuthBearer);
    let listener = ListenerConfig {
        login_lifetimes: mechanisms.iter().map(|one| (*one, lifetime)).collect(),
        mechanisms,
        ..ListenerConfig::default()
    };
    NetConfig {
        listeners: vec![listener],
        ..NetConfig::default()
    }
}

pub async fn add_user(server: &Server, name: &str, password: &str) {
    let command = Command::ChangeUser {
        name: name.into(),
        set: Keys::from([(HASH, new_keys(HASH, password))]),
        remove: Vec::new(),
    };
    server.brokers[0].metadata.propose(command).await.unwrap();
}

async fn handshake(client: &mut Client, mechanism: &'static str, version: i16) -> i16 {
    let request = SaslHandshakeRequest {
        mechanism: mechanism.into(),
    };
    client.call(&request, version).await.error_code
}

async fn authenticate(client: &mut Client, token: Vec<u8>) -> SaslAuthenticateResponse {
    let request = SaslAuthenticateRequest {
        auth_bytes: Hidden(token.into()),
    };
    client.call(&request, 2).await
}

/// The code of the last answer, and how long the login lasts.
pub async fn log_in(client: &mut Client, user: &str, password: &str) -> (i16, i64) {
    assert_eq!(handshake(client, SCRAM, 1).await, 0);
    let (exchange, first) = ClientExchange::begin(HASH, user, password);
    let answer = authenticate(client, first).await;
    assert_eq!(answer.error_code, 0);
    let (proof, expected) = exchange.prove(&answer.auth_bytes.0).unwrap();
    let last = authenticate(client, proof).await;
    if last.error_code == 0 {
        assert_eq!(last.auth_bytes.0, expected);
    }
    (last.error_code, last.session_lifetime_ms)
}

#[test]
fn only_authenticated_clients_are_served() {
    with_server(2, config(Duration::ZERO), |server, mut client| async move {
        add_user(&server, "app", "secret").await;
        // The versions are there for everybody.
        assert!(
            client
                .call_empty(millrace_wire::ApiKey::ApiVersions, 3)
                .await
        );
        assert_eq!(log_in(&mut client, "app", "secret").await, (0, 0));
        client.create_topic("t", 1).await;
        // It is logged in, and stays so.
        assert_eq!(handshake(&mut client, SCRAM, 1).await, 34);
        client.create_topic("u", 1).await;

        let mut stranger = Client::connect().await;
        stranger.send(&MetadataRequest::default(), 9).await;
        stranger.expect_close().await;
        for (user, password) in [("app", "wrong"), ("nobody", "secret")] {
            let mut client = Client::connect().await;
            assert_eq!(log_in(&mut client, user, password).await.0, 58);
            client.expect_close().await;
        }
        let mut client = Client::connect().await;
        assert_eq!(handshake(&mut client, "GSSAPI", 1).await, 33);
        client.expect_close().await;
        let mut early = Client::connect().await;
        assert_eq!(
            authenticate(&mut early, b"n,,n=app,r=x".to_vec())
                .await
                .error_code,
            34
        );
    });
}

#[test]
fn silent_unauthenticated_connections_are_evicted_for_new_ones() {
    let config = NetConfig {
        logging_in_max: 4,
        ..config(Duration::ZERO)
    };
    with_server(2, config, |server, mut client| async move {
        add_user(&server, "app", "secret").await;
        assert_eq!(log_in(&mut client, "app", "secret").await.0, 0);
        let mut silent = Vec::new();
        for _ in 0..3 {
            for _ in 0..4 {
                silent.push(Client::connect().await);
            }
            rt::sleep(Duration::from_millis(1500)).await;
        }
        let open: usize = server.shared.connections().iter().sum();
        assert!(open <= 1 + 8, "four, and those who came last: {open}");
        for mut client in [client, Client::connect().await] {
            // The first one was never in the way; the last one comes in.
            if client.last_sent() == 0 {
                assert_eq!(log_in(&mut client, "app", "secret").await.0, 0);
            }
            assert!(client.call_empty(millrace_wire::ApiKey::Metadata, 9).await);
        }
    });
}

#[test]
fn plain_password_is_checked_against_scram_credentials() {
    with_server(2, config(Duration::ZERO), |server, _| async move {
        add_user(&server, "app", "secret").await;
        for (token, code) in [
            ("\0app\0secret", 0),
            ("app\0app\0secret", 0),
            ("other\0app\0secret", 58),
            ("\0app\0wrong", 58),
            ("\0nobody\0secret", 58),
            ("\0app\0", 58),
            ("app", 58),
        ] {
            let mut client = Client::connect().await;
            assert_eq!(handshake(&mut client, "PLAIN", 1).await, 0);
            let answer = authenticate(&mut client, token.as_bytes().to_vec()).await;
            assert_eq!(answer.error_code, code, "{token:?}");
        }
    });
}

#[test]
fn plain_accepts_each_password_of_a_user() {
    with_server(1, config(Duration::ZERO), |server, _| async move {
        add_user(&server, "app", "old").await;
        let hash = ScramHash::Sha512;
        let second = Command::ChangeUser {
            name: "app".into(),
            set: Keys::from([(hash, new_keys(hash, "new"))]),
            remove: Vec::new(),
        };
        server.brokers[0].metadata.propose(second).await.unwrap();
        for (password, code) in [("old", 0), ("new", 0), ("other", 58)] {
            let mut client = Client::connect().await;
            assert_eq!(handshake(&mut client, "PLAIN", 1).await, 0);
            let token = format!("\0app\0{password}").into_bytes();
            assert_eq!(authenticate(&mut client, token).await.error_code, code);
        }
    });
}

#[test]
fn session_lifetime_can_be_set_per_mechanism() {
    let mut config = config(Duration::from_secs(20));
    let mut lifetimes = config.listeners[0].login_lifetimes.iter_mut();
    let own = lifetimes.find(|(one, _)| *one == Mechanism::Scram(HASH));
    own.expect("all are enabled").1 = Duration::from_secs(3);
    with_server(1, config, |server, mut client| async move {
        add_user(&server, "app", "secret").await;
        assert_eq!(log_in(&mut client, "app", "secret").await, (0, 3_000));
        let mut client = Client::connect().await;
        assert_eq!(handshake(&mut client, "PLAIN", 1).await, 0);
        let answer = authenticate(&mut client, b"\0app\0secret".to_vec()).await;
        assert_eq!(answer.session_lifetime_ms, 20_000);
    });
}

#[test]
fn old_clients_send_sasl_tokens_without_request_headers() {
    with_server(1, config(Duration::ZERO), |server, mut client| async move {
        add_user(&server, "app", "secret").await;
        assert_eq!(handshake(&mut client, "PLAIN", 0).await, 0);
        let token = b"\0app\0secret";
        let frame = [&(token.len() as i32).to_be_bytes()[..], token].concat();
        client.send_raw(&frame).await.unwrap();
        assert_eq!(client.frame().await.as_deref(), Some(&b""[..]));
        client.create_topic("t", 1).await;
    });
}

#[test]
fn session_ends_on_expiry_or_password_change() {
    let lifetime = Duration::from_secs(20);
    with_server(2, config(lifetime), |server, mut client| async move {
        add_user(&server, "app", "secret").await;
        add_user(&server, "other", "secret").await;
        assert_eq!(log_in(&mut client, "app", "secret").await, (0, 20_000));
        rt::sleep(Duration::from_secs(15)).await;
        assert_eq!(log_in(&mut client, "app", "secret").await, (0, 20_000));
        rt::sleep(Duration::from_secs(15)).await;
        client.create_topic("t", 1).await;
        // A connection keeps its user.
        let mut other = Client::connect().await;
        log_in(&mut other, "other", "secret").await;
        rt::sleep(Duration::from_secs(2)).await;
        assert_eq!(log_in(&mut other, "app", "secret").await.0, 58);
        rt::sleep(Duration::from_secs(10)).await;
        client.send(&MetadataRequest::default(), 9).await;
        client.expect_close().await;

        let mut client = Client::connect().await;
        log_in(&mut client, "app", "secret").await;
        add_user(&server, "app", "changed").await;
        client.send(&MetadataRequest::default(), 9).await;
        client.expect_close().await;
    });
}

#[test]
fn reauthentication_works_regardless_of_connection_age() {
    let lifetime = Duration::from_secs(60);
    with_server(2, config(lifetime), |server, mut client| async move {
        add_user(&server, "app", "secret").await;
        assert_eq!(log_in(&mut client, "app", "secret").await.0, 0);
        for _ in 0..2 {
            rt::sleep(Duration::from_secs(40)).await;
            assert_eq!(handshake(&mut client, SCRAM, 1).await, 0);
            // As long as others take for their first login.
            rt::sleep(Duration::from_secs(5)).await;
            let (exchange, first) = ClientExchange::begin(HASH, "app", "secret");
            let answer = authenticate(&mut client, first).await;
            let (proof, _) = exchange.prove(&answer.auth_bytes.0).unwrap();
            assert_eq!(authenticate(&mut client, proof).await.error_code, 0);
        }
        // Who begins and does not go on has as little time as anybody.
        rt::sleep(Duration::from_secs(40)).await;
        assert_eq!(handshake(&mut client, SCRAM, 1).await, 0);
        let timeout = NetConfig::default().login_timeout;
        client.expect_timeout(timeout).await;
    });
}

#[test]
fn connection_is_closed_after_the_authentication_timeout() {
    with_server(
        1,
        config(Duration::ZERO),
        |_server, mut client| async move {
            let timeout = NetConfig::default().login_timeout;
            client.expect_timeout(timeout).await;
            // A frame is small until then.
            let mut client = Client::connect().await;
            client.send_raw(&(1i32 << 20).to_be_bytes()).await.unwrap();
            client.expect_close().await;
        },
    );
}
