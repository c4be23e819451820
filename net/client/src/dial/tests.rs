//! Tests of connecting, against mock brokers that verify TLS and SASL as a real broker does.

use super::sasl::{Credentials, Secret};
use super::tls::{Identity, Pem, TlsSettings};
use super::{Access, DialError, Stream, Timeouts};
use bytes::{Bytes, BytesMut};
use millrace_security::mechanism::Mechanism;
use millrace_security::oauth::message;
use millrace_security::scram::{ServerExchange, new_keys};
use millrace_types::credentials::ScramHash;
use millrace_wire::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use millrace_wire::frame::{self, RequestHeader};
use millrace_wire::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use millrace_wire::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use millrace_wire::{ApiKey, ErrorCode, Hidden, Message, Reader, Str, versions};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, mpsc};
use std::time::Duration;

const PATIENCE: Timeouts = Timeouts {
    connect: Duration::from_secs(5),
    answer: Duration::from_secs(5),
};

/// A CA, and certificates that it signed.
struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Authority {
            pem,
            issuer: Issuer::new(params, key),
        }
    }

    /// Certificate and key, as PEM in one text.
    fn sign(&self, name: &str) -> (rcgen::Certificate, KeyPair) {
        let params = CertificateParams::new(vec![name.to_string()]).unwrap();
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.issuer).unwrap(), key)
    }

    fn server(&self, name: &str, wants_client: bool) -> Option<Arc<ServerConfig>> {
        let (certificate, key) = self.sign(name);
        let provider = Arc::new(default_provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let builder = if wants_client {
            let mut roots = RootCertStore::empty();
            let pem = Pem::Inline("ca", self.pem.clone());
            for own in super::tls::certificates(&pem, None).unwrap() {
                roots.add(own).unwrap();
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
            builder.with_client_cert_verifier(verifier.build().unwrap())
        } else {
            builder.with_no_client_auth()
        };
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let config = builder.with_single_cert(vec![certificate.der().clone()], key);
        Some(Arc::new(config.unwrap()))
    }

    fn trusted(&self) -> TlsSettings {
        TlsSettings {
            trusted_cas: Some(Pem::Inline("ca", self.pem.clone())),
            ..TlsSettings::default()
        }
    }
}

trait ReadWrite: Read + Write {}
impl<T: Read + Write> ReadWrite for T {}

/// Runs `serve` for every connection, over TLS if there is a configuration of it.
fn listen(
    tls: Option<Arc<ServerConfig>>,
    serve: impl Fn(&mut dyn ReadWrite) + Send + Sync + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().map(Result::unwrap) {
            match &tls {
                None => serve(&mut socket),
                Some(config) => {
                    let tls = ServerConnection::new(Arc::clone(config)).unwrap();
                    serve(&mut StreamOwned::new(tls, socket));
                }
            }
        }
    });
    at
}

/// What a broker with the user `ann`, whose password is `secret`, says to logins.
#[derive(Clone, Copy)]
struct Rules {
    mechanisms: &'static [Mechanism],
    lifetime_ms: i64,
}

const ALL: Rules = Rules {
    mechanisms: &Mechanism::ALL,
    lifetime_ms: 0,
};

fn broker(rules: Rules) -> impl Fn(&mut dyn ReadWrite) + Send + Sync + 'static {
    move |stream| {
        let (mut buffer, mut chunk) = (BytesMut::new(), [0; 4096]);
        let mut chosen: Option<Mechanism> = None;
        let mut exchange: Option<ServerExchange> = None;
        loop {
            loop {
                let frame = match frame::take_frame(&mut buffer, 1 << 20) {
                    Ok(Some(frame)) => frame,
                    Ok(None) => break,
                    Err(_) => return,
                };
                let mut body = Reader::new(frame);
                let (header, _) = RequestHeader::decode(&mut body).unwrap();
                let (id, version) = (header.correlation_id, header.version);
                let answer = match header.key {
                    ApiKey::ApiVersions => {
                        let answer = ApiVersionsResponse {
                            api_keys: versions::advertised(),
                            ..Default::default()
                        };
                        frame::encode_response::<ApiVersionsRequest>(id, &answer, version)
                    }
                    ApiKey::SaslHandshake => {
                        let asked = SaslHandshakeRequest::decode(&mut body, version).unwrap();
                        let known = Mechanism::from_name(&asked.mechanism);
                        chosen = known.filter(|m| rules.mechanisms.contains(m));
                        let code = match (chosen, rules.mechanisms.is_empty()) {
                            (Some(_), _) => ErrorCode::None,
                            (None, false) => ErrorCode::UnsupportedSaslMechanism,
                            (None, true) => ErrorCode::IllegalSaslState,
                        };
                        let names = rules.mechanisms.iter().map(|m| m.name().into());
                        let answer = SaslHandshakeResponse {
                            error_code: code.code(),
                            mechanisms: names.collect(),
                        };
                        frame::encode_response::<SaslHandshakeRequest>(id, &answer, version)
                    }
                    ApiKey::SaslAuthenticate => {
                        let asked = SaslAuthenticateRequest::decode(&mut body, version).unwrap();
                        let token = asked.auth_bytes.0;
                        let outcome = match (chosen.expect("chosen"), exchange.take()) {
                            (Mechanism::Gssapi, _) => unreachable!("no test has a ticket"),
                            (Mechanism::Plain, _) => match &token[..] {
                                b"\0ann\0secret" => Ok(Vec::new()),
                                _ => Err(()),
                            },
                            // One token is valid; any other is rejected in two steps.
                            (Mechanism::OAuthBearer, _) => match message::read(&token) {
                                Ok(first) if first.token == "a.b.c" => Ok(Vec::new()),
                                Ok(_) => Ok(message::INVALID_TOKEN.into()),
                                Err(_) => Err(()),
                            },
                            (Mechanism::Scram(_), Some(begun)) => {
                                begun.finish(&token).map(|(_, own)| own).map_err(drop)
                            }
                            (Mechanism::Scram(hash), None) => {
                                let keys =
                                    |user: &str| (user == "ann").then(|| new_keys(hash, "secret"));
                                let begun = ServerExchange::begin(hash, &token, b"x", keys);
                                let (begun, answer) = begun.unwrap();
                                exchange = Some(begun);
                                Ok(answer)
                            }
                        };
                        let answer = match outcome {
                            Ok(token) => SaslAuthenticateResponse {
                                auth_bytes: Hidden(Bytes::from(token)),
                                session_lifetime_ms: rules.lifetime_ms,
                                ..Default::default()
                            },
                            Err(()) => SaslAuthenticateResponse {
                                error_code: ErrorCode::SaslAuthenticationFailed.code(),
                                error_message: Some(Str::from_static("wrong")),
                                ..Default::default()
                            },
                        };
                        frame::encode_response::<SaslAuthenticateRequest>(id, &answer, version)
                    }
                    _ => return,
                };
                if stream.write_all(&answer.unwrap()).is_err() || stream.flush().is_err() {
                    return;
                }
            }
            match stream.read(&mut chunk) {
                Ok(0) | Err(_) => return,
                Ok(count) => buffer.extend_from_slice(&chunk[..count]),
            }
        }
    }
}

fn access(tls: Option<TlsSettings>, login: Option<(Mechanism, &str)>) -> Access {
    Access {
        tls: tls.map(|wanted| Arc::new(wanted.config().unwrap())),
        login: login.map(|(mechanism, password)| {
            Arc::new(Credentials {
                mechanism,
                user: "ann".into(),
                secret: Secret::Password(password.into()),
            })
        }),
    }
}

const SCRAM: Mechanism = Mechanism::Scram(ScramHash::Sha512);

/// What was wrong for good.
fn refusal(opened: Result<Stream, DialError>) -> String {
    match opened {
        Ok(_) => panic!("it was let in"),
        Err(DialError::Refused(trouble)) => format!("{trouble}. {}", trouble.todo),
        Err(other) => panic!("{other:?}"),
    }
}

#[test]
fn every_mechanism_authenticates_with_and_without_tls() {
    let authority = Authority::new();
    let plain = listen(None, broker(ALL));
    let secure = listen(authority.server("localhost", false), broker(ALL));
    for mechanism in Mechanism::BY_PASSWORD {
        for (at, tls) in [(plain, None), (secure, Some(authority.trusted()))] {
            let good = access(tls.clone(), Some((mechanism, "secret")));
            good.open("localhost", at, PATIENCE).unwrap();
            let wrong = access(tls, Some((mechanism, "Secret")));
            let rejected = refusal(wrong.open("localhost", at, PATIENCE));
            assert!(
                rejected.starts_with("authentication failed for ann: wrong"),
                "{rejected}"
            );
        }
    }
}

#[test]
fn disabled_mechanism_error_lists_enabled_mechanisms() {
    let only = |mechanisms| listen(None, broker(Rules { mechanisms, ..ALL }));
    let scram = access(None, Some((SCRAM, "secret")));
    let rejected = refusal(scram.open("localhost", only(&[Mechanism::Plain]), PATIENCE));
    assert!(rejected.contains("enabled mechanisms: PLAIN"), "{rejected}");
    let rejected = refusal(scram.open("localhost", only(&[]), PATIENCE));
    assert!(
        rejected.contains("SASL is not enabled on this listener"),
        "{rejected}"
    );
}

#[test]
fn reauthenticates_before_the_session_expires() {
    let rules = Rules {
        lifetime_ms: 200,
        ..ALL
    };
    let access = access(None, Some((SCRAM, "secret")));
    let at = listen(None, broker(rules));
    let mut stream = access.open("localhost", at, PATIENCE).unwrap();
    let ends = |stream: &Stream| stream.session.unwrap().needs_reauthentication();
    assert!(!ends(&stream));
    std::thread::sleep(Duration::from_millis(180));
    assert!(ends(&stream));
    access.keep(&mut stream).unwrap();
    assert!(!ends(&stream));
}

#[test]
fn a_certificate_has_to_be_for_the_host_and_from_somebody_trusted() {
    let authority = Authority::new();
    let at = listen(authority.server("broker.example", false), broker(ALL));
    let login = Some((SCRAM, "secret"));
    let trusting = access(Some(authority.trusted()), login);
    trusting.open("broker.example", at, PATIENCE).unwrap();
    for host in ["localhost", "127.0.0.1"] {
        let rejected = refusal(trusting.open(host, at, PATIENCE));
        assert!(
            rejected.contains(host) && rejected.contains("broker.example"),
            "{rejected}"
        );
    }
    let other = access(Some(Authority::new().trusted()), login);
    let rejected = refusal(other.open("broker.example", at, PATIENCE));
    assert!(
        rejected.contains("not signed by a trusted CA") && rejected.contains("--tls-ca"),
        "{rejected}"
    );
    let by_address = listen(authority.server("127.0.0.1", false), broker(ALL));
    trusting.open("127.0.0.1", by_address, PATIENCE).unwrap();
}

#[test]
fn a_client_identifies_itself_where_that_is_wanted() {
    let authority = Authority::new();
    let at = listen(authority.server("localhost", true), broker(ALL));
    let login = Some((SCRAM, "secret"));
    let rejected =
        refusal(access(Some(authority.trusted()), login).open("localhost", at, PATIENCE));
    assert!(rejected.contains("ssl.keystore.location"), "{rejected}");
    let (certificate, key) = authority.sign("client");
    // As it may be in a properties file, all on one line.
    let both = format!("{}{}", key.serialize_pem(), certificate.pem()).replace('\n', " ");
    let pem = Pem::Inline("own", both);
    let wanted = TlsSettings {
        identity: Some(Identity {
            chain: pem.clone(),
            key: pem,
            passwords: Default::default(),
        }),
        ..authority.trusted()
    };
    access(Some(wanted), login)
        .open("localhost", at, PATIENCE)
        .unwrap();
}

#[test]
fn a_port_that_speaks_otherwise_is_told() {
    let authority = Authority::new();
    let secure = listen(authority.server("localhost", false), broker(ALL));
    let plain = access(None, Some((SCRAM, "secret")));
    match plain.open("localhost", secure, PATIENCE) {
        Err(DialError::Refused(trouble)) => assert!(trouble.todo.contains("--tls"), "{trouble:?}"),
        Err(DialError::Lost(error)) => assert!(error.to_string().contains("--tls"), "{error}"),
        other => panic!("{:?}", other.err()),
    }
    let closes = listen(None, broker(ALL));
    let tls = access(Some(authority.trusted()), None);
    match tls.open("localhost", closes, PATIENCE) {
        Err(DialError::Lost(error)) => {
            assert!(error.to_string().contains("may not use TLS"), "{error}")
        }
        other => panic!("{:?}", other.err()),
    }
}

#[test]
fn invalid_truststores_are_rejected_with_advice() {
    for (bytes, why) in [
        (&b"\xfe\xed\xfe\xed\0\0\0\x02"[..], "keytool"),
        (b"\x30\x82\x01\x02", "keytool"),
        (b"hello", "BEGIN CERTIFICATE"),
    ] {
        let name = format!("millrace-store-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, bytes).unwrap();
        let wanted = TlsSettings {
            trusted_cas: Some(Pem::File(path.clone())),
            ..TlsSettings::default()
        };
        let trouble = wanted.config().unwrap_err();
        std::fs::remove_file(path).unwrap();
        assert!(trouble.todo.contains(why), "{trouble:?}");
    }
}

/// Both sides send far more than sockets hold: a side that only writes until all is sent would wait for ever.
#[test]
fn a_socket_that_does_not_block_sends_and_receives_at_once() {
    const BYTES: usize = 24 << 20;
    let authority = Authority::new();
    let echo = |stream: &mut dyn ReadWrite| {
        let mut chunk = vec![0; 64 << 10];
        while let Ok(count @ 1..) = stream.read(&mut chunk) {
            if stream.write_all(&chunk[..count]).is_err() || stream.flush().is_err() {
                return;
            }
        }
    };
    for tls in [false, true] {
        let server = tls.then(|| authority.server("localhost", false)).flatten();
        let at = listen(server, echo);
        let access = access(tls.then(|| authority.trusted()), None);
        let mut stream = access.open("localhost", at, PATIENCE).unwrap();
        stream.stop_blocking().unwrap();
        let sent: Vec<u8> = (0..BYTES).map(|n| (n / 7 + n / 65_537) as u8).collect();
        let (mut taken, mut got) = (0, Vec::with_capacity(BYTES));
        let mut chunk = vec![0; 100_000];
        while got.len() < BYTES {
            let mut is_idle = true;
            if taken < BYTES {
                match stream.write(&sent[taken..]) {
                    Ok(count) => (taken, is_idle) = (taken + count, false),
                    Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}"),
                }
            } else if stream.has_unsent() {
                match stream.flush() {
                    Ok(()) => is_idle = false,
                    Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}"),
                }
            }
            match stream.read(&mut chunk) {
                Ok(0) => panic!("closed after {} bytes", got.len()),
                Ok(count) => {
                    got.extend_from_slice(&chunk[..count]);
                    is_idle = false;
                }
                Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}"),
            }
            if is_idle {
                std::thread::sleep(Duration::from_micros(100));
            }
        }
        assert!(got == sent, "what comes back is what was sent");
    }
}

/// Answers every request with this, and tells what it was asked.
fn token_endpoint(
    tls: Option<Arc<ServerConfig>>,
    status: u16,
    body: &'static str,
) -> (String, mpsc::Receiver<String>) {
    let (tell, told) = mpsc::channel();
    let scheme = if tls.is_some() { "https" } else { "http" };
    let at = listen(tls, move |stream| {
        let (mut request, mut chunk) = (Vec::new(), [0; 4096]);
        while !request.ends_with(b"client_credentials") && !request.ends_with(b"scope=a+b%2Fc") {
            match stream.read(&mut chunk) {
                Ok(0) | Err(_) => break,
                Ok(count) => request.extend_from_slice(&chunk[..count]),
            }
        }
        let _ = tell.send(String::from_utf8(request).unwrap());
        let size = body.len();
        let answer = format!(
            "HTTP/1.1 {status} x\r\nContent-Length: {size}\r\nConnection: close\r\n\r\n{body}"
        );
        let _ = stream
            .write_all(answer.as_bytes())
            .and_then(|()| stream.flush());
    });
    (format!("{scheme}://localhost:{}/token", at.port()), told)
}

fn with_tokens(settings: &str) -> Result<Access, String> {
    let path = std::env::temp_dir().join(format!(
        "millrace-tokens-{}-{:?}",
        std::process::id(),
        std::thread::current().id()
    ));
    let all = format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n{settings}");
    std::fs::write(&path, all).unwrap();
    let read = super::settings::read(&path);
    std::fs::remove_file(path).unwrap();
    let read = read.map_err(|trouble| format!("{trouble}. {}", trouble.todo))?;
    Ok(Access {
        tls: None,
        login: read
            .tokens
            .map(|tokens| Arc::new(Credentials::from_token_source(tokens))),
    })
}

#[test]
fn a_client_gets_its_token_from_a_provider_or_a_file() {
    let at = listen(None, broker(ALL));
    let good = r#"{"access_token": "a.b.c", "expires_in": 3600}"#;
    let (url, told) = token_endpoint(None, 200, good);
    let new_names = format!(
        "sasl.oauthbearer.token.endpoint.url={url}\nsasl.oauthbearer.scope=a b/c\n\
         sasl.oauthbearer.client.credentials.client.id=app\n\
         sasl.oauthbearer.client.credentials.client.secret=secret\n"
    );
    let access = with_tokens(&new_names).unwrap();
    assert_eq!(
        format!("{access:?}"),
        "Access { tls: false, login: Some(app via OAUTHBEARER) }"
    );
    for _ in 0..2 {
        access.open("localhost", at, PATIENCE).unwrap();
    }
    let asked = told.recv().unwrap();
    // app:secret
    assert!(
        asked
            .to_lowercase()
            .contains("authorization: basic yxbwonnly3jlda=="),
        "{asked}"
    );
    assert!(
        asked.ends_with("grant_type=client_credentials&scope=a+b%2Fc"),
        "{asked}"
    );
    assert!(
        told.try_recv().is_err(),
        "both connections have the same token"
    );

    let (url, _told) = token_endpoint(None, 200, good);
    let jaas =
        "sasl.jaas.config=x.OAuthBearerLoginModule required clientId=app clientSecret=secret;";
    let access = with_tokens(&format!(
        "sasl.oauthbearer.token.endpoint.url={url}\n{jaas}\n"
    ));
    access.unwrap().open("localhost", at, PATIENCE).unwrap();

    let path = std::env::temp_dir().join(format!("millrace-token-{}", std::process::id()));
    std::fs::write(&path, "\u{feff}a.b.c\r\n").unwrap();
    let file = format!(
        "sasl.oauthbearer.token.endpoint.url=file://{}\n",
        path.display()
    );
    let access = with_tokens(&file).unwrap();
    access.open("localhost", at, PATIENCE).unwrap();
    std::fs::write(&path, "a.b.d").unwrap();
    let rejected = refusal(access.open("localhost", at, PATIENCE));
    assert!(
        rejected.contains("authentication failed for the token in"),
        "{rejected}"
    );
    std::fs::write(&path, "a b").unwrap();
    let rejected = refusal(access.open("localhost", at, PATIENCE));
    std::fs::remove_file(path).unwrap();
    assert!(rejected.contains("does not contain a token"), "{rejected}");
}

#[test]
fn a_provider_has_to_show_a_certificate_that_is_trusted() {
    let authority = Authority::new();
    let body = r#"{"access_token": "a.b.c"}"#;
    let (url, _told) = token_endpoint(authority.server("localhost", false), 200, body);
    let at = listen(None, broker(ALL));
    let path = std::env::temp_dir().join(format!("millrace-provider-{}", std::process::id()));
    std::fs::write(&path, &authority.pem).unwrap();
    let open = |more: &str| {
        let jaas = format!("sasl.jaas.config=M required clientId=app clientSecret=secret {more};");
        let access = with_tokens(&format!(
            "sasl.oauthbearer.token.endpoint.url={url}\n{jaas}\n"
        ));
        access.unwrap().open("localhost", at, PATIENCE)
    };
    let trusted = open(&format!("ssl.truststore.location=\"{}\"", path.display()));
    std::fs::remove_file(path).unwrap();
    trusted.unwrap();
    let rejected = refusal(open(""));
    assert!(rejected.contains("certificate"), "{rejected}");
}

#[test]
fn what_keeps_a_client_from_a_token_is_told_without_its_secret() {
    let refusal_body = r#"{"error": "invalid_client", "error_description": "who\nare you?"}"#;
    let at = listen(None, broker(ALL));
    for (status, body, why) in [
        (
            401,
            refusal_body,
            "status 401 invalid_client: who\\nare you?",
        ),
        (200, "{}", "no access_token"),
        (
            200,
            r#"{"access_token": "a\u0001auth=x"}"#,
            "no access_token",
        ),
        (500, "<html>", "status 500."),
    ] {
        let (url, _told) = token_endpoint(None, status, body);
        let jaas = "sasl.jaas.config=M required clientId=app clientSecret=secret;";
        let access = with_tokens(&format!(
            "sasl.oauthbearer.token.endpoint.url={url}\n{jaas}\n"
        ));
        let rejected = refusal(access.unwrap().open("localhost", at, PATIENCE));
        assert!(
            rejected.contains(why) && !rejected.contains("clientSecret=secret"),
            "{rejected}"
        );
    }
    const URL: &str = "sasl.oauthbearer.token.endpoint.url=";
    for (settings, why) in [
        (String::new(), "token.endpoint.url is missing"),
        (format!("{URL}id.example"), "is not a URL"),
        (
            format!("{URL}https://id.example/token"),
            "client ID or secret is missing",
        ),
        (
            format!(
                "{URL}https://id.example/token\nsasl.oauthbearer.jwt.retriever.class=x.JwtBearerJwtRetriever"
            ),
            "JwtBearerJwtRetriever",
        ),
    ] {
        let rejected = with_tokens(&settings).unwrap_err();
        assert!(rejected.contains(why), "{rejected}");
    }
}
