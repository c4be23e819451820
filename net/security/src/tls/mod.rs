//! Broker-side TLS: a listener's certificate and trusted CAs, which can be reloaded at runtime.
//!
//! A reload is rejected if the new certificate does not match its key.

mod cipher_suites;
pub mod keystore;
pub mod principal;
mod subject;
pub mod verify;

pub use cipher_suites::CipherSuites;

use millrace_plumbing::text::strip_bom;
use principal::{PrincipalRules, Unnamed};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};
use verify::{ClientVerifier, Truststore};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

/// Whether clients show a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    Requested,
    Required,
}

/// The versions that clients may speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsVersions {
    All,
    Only12,
    Only13,
}

/// What a listener with TLS needs, as PEM.
pub struct TlsMaterial {
    /// The broker's own and those of its issuers.
    pub certificates: Vec<u8>,
    pub key: Vec<u8>,
    /// Who may sign clients' certificates. Empty if nobody is named.
    pub client_authorities: Vec<u8>,
    pub client_auth: ClientAuth,
    pub versions: TlsVersions,
}

impl TlsMaterial {
    /// Checks that a listener could use this material.
    ///
    /// # Errors
    /// As for [`TlsIdentity::new`].
    pub fn check(&self) -> Result<(), TlsError> {
        self.check_with(&CipherSuites::default())
    }

    /// Like [`TlsMaterial::check`], for a listener with only these suites.
    pub fn check_with(&self, suites: &CipherSuites) -> Result<(), TlsError> {
        config(self, suites).map(drop)
    }
}

/// Why a listener cannot have TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("no certificate found in PEM format")]
    NoCertificate,
    #[error("no private key found in PEM format")]
    NoKey,
    #[error("no CA certificate is configured for verifying client certificates")]
    NoAuthority,
    #[error("{0}")]
    Refused(String),
}

/// The certificate of a listener. Clones share it.
#[derive(Clone)]
pub struct TlsIdentity {
    current: Arc<RwLock<Arc<ServerConfig>>>,
    rules: Arc<PrincipalRules>,
    suites: CipherSuites,
}

impl fmt::Debug for TlsIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsIdentity")
    }
}

impl TlsIdentity {
    /// # Errors
    /// Something is missing, or does not fit.
    pub fn new(material: &TlsMaterial, rules: PrincipalRules) -> Result<TlsIdentity, TlsError> {
        TlsIdentity::with_cipher_suites(material, rules, CipherSuites::default())
    }

    /// # Errors
    /// As for [`TlsIdentity::new`], or no suite belongs to an enabled TLS version.
    pub fn with_cipher_suites(
        material: &TlsMaterial,
        rules: PrincipalRules,
        suites: CipherSuites,
    ) -> Result<TlsIdentity, TlsError> {
        Ok(TlsIdentity {
            current: Arc::new(RwLock::new(config(material, &suites)?)),
            suites,
            rules: Arc::new(rules),
        })
    }

    /// Has new connections see another certificate.
    ///
    /// # Errors
    /// As for a new one. The old one stays then.
    pub fn replace(&self, material: &TlsMaterial) -> Result<(), TlsError> {
        let config = config(material, &self.suites)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = config;
        Ok(())
    }

    pub fn config(&self) -> Arc<ServerConfig> {
        self.current
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// The principal that a certificate is for.
    pub fn principal(&self, certificate: &[u8]) -> Result<String, Unnamed> {
        self.rules.apply(&subject::name(certificate)?)
    }
}

/// When the first of these PEM certificates expires, in seconds since 1970.
pub fn earliest_expiry(certificates: &[u8]) -> Option<i64> {
    let chain = self::certificates(certificates).ok()?;
    let parsed = chain
        .iter()
        .filter_map(|der| X509Certificate::from_der(der).ok());
    parsed
        .map(|(_, certificate)| certificate.validity().not_after.timestamp())
        .min()
}

/// Why clients would reject the broker's certificate, if it has expired or is not yet valid.
pub fn out_of_date(certificates: &[u8]) -> Option<String> {
    let chain = self::certificates(certificates).ok()?;
    let parsed = chain
        .iter()
        .filter_map(|der| X509Certificate::from_der(der).ok());
    let chain: Vec<_> = parsed.map(|(_, certificate)| certificate).collect();
    let own = chain.iter().find(|one| !one.is_ca()).or(chain.first())?;
    let dates = own.validity();
    match (dates.is_valid(), ASN1Time::now() < dates.not_before) {
        (true, _) => None,
        (false, true) => Some(format!("is not valid until {}", dates.not_before)),
        (false, false) => Some(format!("expired on {}", dates.not_after)),
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(strip_bom(pem)).collect();
    all.map_err(|error| TlsError::Refused(error.to_string()))
}

/// Pairs a private key with its certificate, wherever in `chain` that is: `openssl pkcs12` may export the CA first.
pub fn certified_key(
    mut chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<Arc<SingleCertAndKey>, rustls::Error> {
    let key = provider.key_provider.load_private_key(key)?;
    let position = key.public_key().and_then(|public| {
        chain.iter().position(|der| {
            X509Certificate::from_der(der).is_ok_and(|(_, one)| one.public_key().raw == &public[..])
        })
    });
    if let Some(at) = position {
        chain[..=at].rotate_right(1);
    }
    let certified = CertifiedKey::new(chain, key);
    // rustls cannot parse X.509 version 1, so it is only consulted for the reason of a mismatch.
    if position.is_none() {
        certified.keys_match()?;
    }
    Ok(Arc::new(certified.into()))
}

fn config(material: &TlsMaterial, suites: &CipherSuites) -> Result<Arc<ServerConfig>, TlsError> {
    let rejected = |error: rustls::Error| TlsError::Refused(error.to_string());
    let chain = certificates(&material.certificates)?;
    if chain.is_empty() {
        return Err(TlsError::NoCertificate);
    }
    let key = PrivateKeyDer::from_pem_slice(strip_bom(&material.key));
    let key = key.map_err(|_| TlsError::NoKey)?;
    let versions: &[&SupportedProtocolVersion] = match material.versions {
        TlsVersions::All => &[&rustls::version::TLS13, &rustls::version::TLS12],
        TlsVersions::Only12 => &[&rustls::version::TLS12],
        TlsVersions::Only13 => &[&rustls::version::TLS13],
    };
    let provider = Arc::new(suites.provider());
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(versions).map_err(rejected)?;
    let builder = match material.client_auth {
        ClientAuth::None => builder.with_no_client_auth(),
        asks @ (ClientAuth::Requested | ClientAuth::Required) => {
            let mut roots = RootCertStore::empty();
            let trusted = certificates(&material.client_authorities)?;
            for authority in &trusted {
                roots.add(authority.clone()).map_err(rejected)?;
            }
            if roots.is_empty() {
                return Err(TlsError::NoAuthority);
            }
            let verifier =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
            let verifier = match asks {
                ClientAuth::Requested => verifier.allow_unauthenticated(),
                ClientAuth::None | ClientAuth::Required => verifier,
            };
            let verifier = verifier.build();
            let verifier = verifier.map_err(|error| TlsError::Refused(error.to_string()))?;
            builder.with_client_cert_verifier(Arc::new(ClientVerifier {
                web_pki: verifier,
                truststore: Truststore {
                    certificates: trusted,
                    algorithms: provider.signature_verification_algorithms,
                },
            }))
        }
    };
    let algorithm = provider
        .key_provider
        .load_private_key(key.clone_key())
        .map_err(rejected)?
        .algorithm();
    if !provider.cipher_suites.iter().any(|suite| {
        versions.contains(&suite.version()) && suite.usable_for_signature_algorithm(algorithm)
    }) {
        return Err(TlsError::Refused(format!(
            "ssl.cipher.suites has no suite for an {algorithm:?} key"
        )));
    }
    let own = certified_key(chain, key, &provider).map_err(rejected)?;
    let mut config = builder.with_cert_resolver(own);
    // Without a cache, cores share no lock.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.ticketer = Ticketer::new().map_err(rejected)?;
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    #[test]
    fn a_certificate_counts_between_its_dates() {
        let told = |from, to| {
            let mut params = CertificateParams::default();
            (params.not_before, params.not_after) =
                (date_time_ymd(from, 1, 1), date_time_ymd(to, 1, 1));
            let key = KeyPair::generate().unwrap();
            out_of_date(params.self_signed(&key).unwrap().pem().as_bytes())
        };
        assert_eq!(told(2020, 4000), None);
        assert!(told(2020, 2021).unwrap().starts_with("expired on"));
        assert!(told(3999, 4000).unwrap().starts_with("is not valid until"));
    }
}
