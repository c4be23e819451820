//! The cipher suites of a listener, by their IANA names as in `ssl.cipher.suites`.

use rustls::SupportedCipherSuite;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{DEFAULT_CIPHER_SUITES, default_provider};

/// The default has every supported suite.
#[derive(Clone, Debug)]
pub struct CipherSuites(Vec<SupportedCipherSuite>);

impl Default for CipherSuites {
    fn default() -> CipherSuites {
        CipherSuites(DEFAULT_CIPHER_SUITES.to_vec())
    }
}

fn iana_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

impl CipherSuites {
    /// Returns the supported suites of a comma-separated list, and the names of the others.
    pub fn parse(list: &str) -> (CipherSuites, Vec<&str>) {
        let (mut suites, mut unsupported) = (Vec::new(), Vec::new());
        for name in list
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
        {
            match DEFAULT_CIPHER_SUITES
                .iter()
                .find(|suite| iana_name(suite).eq_ignore_ascii_case(name))
            {
                Some(suite) => suites.push(*suite),
                None => unsupported.push(name),
            }
        }
        (CipherSuites(suites), unsupported)
    }

    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(iana_name).collect()
    }

    pub(super) fn provider(&self) -> CryptoProvider {
        CryptoProvider {
            cipher_suites: self.0.clone(),
            ..default_provider()
        }
    }
}
