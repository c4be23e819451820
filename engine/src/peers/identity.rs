//! A node's certificate and the verification of its peers, whose certificates have to be issued by the cluster's CA.
//!
//! A certificate that other nodes would reject is rejected on loading, and never replaces a valid one.
//!
//! Host names are not verified: nodes are dialed at whatever address the cluster knows, and they move. Verification would gain nothing
//! either, since each node is trusted with all records and the metadata. But the CA may also sign client certificates, so peers must have
//! [`NODE_NAME`], which only node certificates have.

use millrace_plumbing::text::strip_bom;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    ServerConfig, SignatureScheme,
};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

/// The name that certificates of nodes have, besides that of their host.
pub const NODE_NAME: &str = "millrace-node";

/// Why a PEM file is not a valid node identity.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    #[error("the file has no PEM certificate")]
    NoCertificate,
    #[error("the file has no PEM private key")]
    NoKey,
    #[error("the private key is encrypted, which is not supported")]
    EncryptedKey,
    #[error("the file has the node's certificate but not the CA certificate")]
    NoAuthority,
    #[error("the first certificate does not match the private key")]
    OtherKey,
    #[error("the first certificate {0}")]
    Refused(String),
}

/// The certificate of a node. Clones share it.
#[derive(Clone)]
pub struct PeerIdentity {
    current: Arc<RwLock<TlsConfigs>>,
    is_optional: Arc<AtomicBool>,
}

/// The TLS configurations for outbound and inbound connections.
#[derive(Clone)]
pub(super) struct TlsConfigs {
    pub client: Arc<ClientConfig>,
    pub server: Arc<ServerConfig>,
}

impl fmt::Debug for PeerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerIdentity")
    }
}

impl PeerIdentity {
    /// `pem` has the private key, this node's certificate and the trusted CA certificates. With `is_optional`, plaintext connections with
    /// nodes that have no certificate are allowed.
    ///
    /// # Errors
    /// Something is missing, or other nodes would reject the certificate.
    pub fn new(pem: &[u8], is_optional: bool) -> Result<PeerIdentity, IdentityError> {
        Ok(PeerIdentity {
            current: Arc::new(RwLock::new(build_tls_configs(pem)?)),
            is_optional: Arc::new(is_optional.into()),
        })
    }

    /// Uses another certificate for new connections.
    ///
    /// # Errors
    /// As for [`PeerIdentity::new`]. The old certificate then stays in use.
    pub fn replace(&self, pem: &[u8]) -> Result<(), IdentityError> {
        let configs = build_tls_configs(pem)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = configs;
        Ok(())
    }

    /// An identity that trusts the same CAs but presents another client certificate.
    #[cfg(test)]
    pub(super) fn presenting(&self, pem: &str) -> PeerIdentity {
        let mut configs = self.tls_configs();
        let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>();
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).unwrap();
        let shown = rustls::sign::CertifiedKey::from_der(chain.unwrap(), key, &provider());
        let shown = rustls::sign::SingleCertAndKey::from(shown.unwrap());
        Arc::make_mut(&mut configs.client).client_auth_cert_resolver = Arc::new(shown);
        PeerIdentity {
            current: Arc::new(RwLock::new(configs)),
            is_optional: Arc::default(),
        }
    }

    pub(crate) fn is_optional(&self) -> bool {
        self.is_optional.load(Ordering::Relaxed)
    }

    /// Allows no further plaintext connections.
    pub(crate) fn require(&self) {
        self.is_optional.store(false, Ordering::Relaxed);
    }

    pub(super) fn tls_configs(&self) -> TlsConfigs {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

pub(super) fn node_name() -> ServerName<'static> {
    ServerName::try_from(NODE_NAME).expect("it is a name")
}

/// Accepts only node certificates issued by the CA.
#[derive(Debug)]
struct NodeCertVerifier(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for NodeCertVerifier {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.verify_client_cert(own, others, now)?;
        verify_server_name(&ParsedCertificate::try_from(own)?, &node_name())?;
        Ok(verified)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, own, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, own, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Describes a certificate error, as the end of a sentence about the certificate.
pub(super) fn explain(error: &CertificateError) -> String {
    match error {
        // The signature is wrong if a CA was recreated under the same name.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "was issued by another CA".to_string()
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!("is not a node certificate: {NODE_NAME} is not among its names")
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "has expired".to_string()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet: check the clocks".to_string()
        }
        other => format!("is not accepted: {other}"),
    }
}

fn build_tls_configs(pem: &[u8]) -> Result<TlsConfigs, IdentityError> {
    // Some editors prepend a byte order mark.
    let pem = strip_bom(pem);
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let chain = chain.map_err(|error| IdentityError::Refused(format!("is malformed: {error}")))?;
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| {
        if is_encrypted(pem) {
            IdentityError::EncryptedKey
        } else {
            IdentityError::NoKey
        }
    })?;
    let (own, authorities) = chain.split_first().ok_or(IdentityError::NoCertificate)?;
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone()).map_err(identity_error)?;
    }
    if roots.is_empty() {
        return Err(IdentityError::NoAuthority);
    }
    let (roots, provider) = (Arc::new(roots), Arc::new(provider()));
    let server_verifier =
        WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
    let server_verifier = server_verifier.build().map_err(unusable)?;
    let client_verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
    let client_verifier = Arc::new(NodeCertVerifier(client_verifier.build().map_err(unusable)?));
    // Other nodes trust the same CAs, so they will reach the same result.
    let now = UnixTime::now();
    let checked = server_verifier.verify_server_cert(own, authorities, &node_name(), &[], now);
    checked.map_err(identity_error)?;
    let checked = client_verifier.verify_client_cert(own, authorities, now);
    checked.map_err(identity_error)?;

    let calling = ClientConfig::builder_with_provider(provider.clone());
    let calling = calling
        .with_protocol_versions(&[&TLS13])
        .map_err(identity_error)?;
    let mut calling = calling
        .with_webpki_verifier(server_verifier)
        .with_client_auth_cert(chain.clone(), key.clone_key())
        .map_err(identity_error)?;
    // Connections are few and long-lived, and each new one has to verify the current certificates.
    calling.resumption = Resumption::disabled();
    calling.enable_sni = false;
    let called = ServerConfig::builder_with_provider(provider);
    let called = called
        .with_protocol_versions(&[&TLS13])
        .map_err(identity_error)?;
    let mut called = called
        .with_client_cert_verifier(client_verifier)
        .with_single_cert(chain, key)
        .map_err(identity_error)?;
    called.session_storage = Arc::new(NoServerSessionStorage {});
    called.send_tls13_tickets = 0;
    Ok(TlsConfigs {
        client: Arc::new(calling),
        server: Arc::new(called),
    })
}

fn identity_error(error: Error) -> IdentityError {
    match error {
        Error::InconsistentKeys(_) => IdentityError::OtherKey,
        Error::InvalidCertificate(why) => IdentityError::Refused(explain(&why)),
        other => unusable(other),
    }
}

fn unusable(error: impl fmt::Display) -> IdentityError {
    IdentityError::Refused(format!("cannot be used: {error}"))
}

/// Whether a key needs a password, in either of the forms of OpenSSL.
fn is_encrypted(pem: &[u8]) -> bool {
    let contains = |label: &[u8]| pem.windows(label.len()).any(|part| part == label);
    contains(b"BEGIN ENCRYPTED PRIVATE KEY") || contains(b"4,ENCRYPTED")
}

/// AES comes first where the processor has instructions for it. Without them the other cipher is several times faster.
fn provider() -> CryptoProvider {
    let mut suites = vec![
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ];
    if !has_aes() {
        suites.reverse();
    }
    CryptoProvider {
        cipher_suites: suites,
        ..default_provider()
    }
}

#[cfg(target_arch = "x86_64")]
fn has_aes() -> bool {
    std::arch::is_x86_feature_detected!("aes")
}

#[cfg(target_arch = "aarch64")]
fn has_aes() -> bool {
    std::arch::is_aarch64_feature_detected!("aes")
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn has_aes() -> bool {
    false
}
