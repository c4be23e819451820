//! Loads the keystore and truststore of a listener, and reloads them when their files or their dynamic settings change.
//!
//! A store that cannot be used stops the startup. Later it is logged, and the previous one stays in use.

use crate::serve::watched::{self, FileStamp};
use millrace_common::config::Config;
use millrace_common::failure::Failure;
use millrace_common::listener::{Listener, Protocol};
use millrace_http_monitor::certificates;
use millrace_http_server::tls::PortTls;
use millrace_meta::Overrides;
use millrace_meta::config::is_reloadable;
use millrace_net::SettingsValidator;
use millrace_plumbing::input;
use millrace_security::pem::on_lines;
use millrace_security::tls::keystore::{Passwords, StoreError, identity_pem, trusted_pem};
use millrace_security::tls::principal::PrincipalRules;
use millrace_security::tls::{
    CipherSuites, ClientAuth, TlsError, TlsIdentity, TlsMaterial, TlsVersions, out_of_date,
};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::Thread;

/// A store of all public CAs is far smaller.
const STORE_BYTES_MAX: u64 = 16 << 20;

/// Where certificates or a key come from.
#[derive(Clone, PartialEq)]
enum Store {
    /// PEM text in a setting.
    Inline(String),
    File(PathBuf),
}

impl Store {
    /// Reads the store and converts it to PEM. `kind` is `keystore` or `truststore`.
    fn read(
        &self,
        kind: &str,
        to_pem: impl Fn(&[u8]) -> Result<Vec<u8>, StoreError>,
    ) -> Result<Vec<u8>, Failure> {
        let (name, bytes) = match self {
            Store::Inline(text) => (
                "in the settings".to_string(),
                Ok(on_lines(text).into_bytes()),
            ),
            Store::File(path) => (path.display().to_string(), read_bounded(path)),
        };
        let bytes = bytes.map_err(|error| {
            Failure::new(format!("cannot read {name}: {error}"))
                .with_advice("Check the path, and that this user can read the file.")
        })?;
        to_pem(&bytes).map_err(|error| {
            Failure::new(format!("cannot use the {kind} {name}: {error}"))
                .with_advice(error.advice(kind))
        })
    }

    /// Changes when the file does.
    fn stamp(&self) -> FileStamp {
        match self {
            Store::Inline(_) => None,
            Store::File(path) => watched::stamp(path),
        }
    }
}

fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = input::read_file(path, STORE_BYTES_MAX)?;
    bytes.ok_or_else(|| io::Error::other("the file is larger than 16 MiB"))
}

/// The certificate chain of a keystore whose key is not used. A PEM file may hold an encrypted key without its password.
fn chain_pem(bytes: &[u8], passwords: &Passwords) -> Result<Vec<u8>, StoreError> {
    if String::from_utf8_lossy(bytes).contains("-----BEGIN CERTIFICATE-----") {
        trusted_pem(bytes, None)
    } else {
        identity_pem(bytes, passwords)
    }
}

/// Where a listener's material comes from.
#[derive(Clone)]
struct Sources {
    listener: Listener,
    certificates: Store,
    key: Store,
    passwords: Passwords,
    truststore: Option<Store>,
    truststore_password: Option<String>,
    client_auth: ClientAuth,
    versions: TlsVersions,
}

impl Sources {
    /// Those of the startup configuration. Flags win over Kafka's settings.
    fn of(listener: &Listener, config: &Config) -> Result<Sources, Failure> {
        let setting = |name: &str| {
            let found = listener.setting(&config.broker_settings, name, false);
            found.filter(|value| !value.is_empty()).map(str::to_string)
        };
        let file = |name: &str| setting(name).map(|path| Store::File(path.into()));
        let inline = |name: &str| setting(name).map(Store::Inline);
        let certificates = config.tls_cert.clone().map(Store::File);
        let certificates = certificates.or(inline("ssl.keystore.certificate.chain"));
        let Some(certificates) = certificates.or(file("ssl.keystore.location")) else {
            return Err(Failure::new(format!(
                "the listener {} needs a certificate",
                listener.name
            ))
            .with_advice(
                "Add --tls-cert server.pem --tls-key server.key, or set ssl.keystore.location.",
            ));
        };
        let key = config.tls_key.clone().map(Store::File);
        let key = key.or(inline("ssl.keystore.key"));
        let client_ca = config.tls_client_ca.clone().map(Store::File);
        Ok(Sources {
            listener: listener.clone(),
            // Both may be in one file.
            key: key.unwrap_or_else(|| certificates.clone()),
            certificates,
            passwords: Passwords {
                store: setting("ssl.keystore.password"),
                key: setting("ssl.key.password"),
            },
            client_auth: config.client_auth(listener),
            truststore: client_ca
                .or(inline("ssl.truststore.certificates"))
                .or(file("ssl.truststore.location")),
            truststore_password: setting("ssl.truststore.password"),
            versions: match setting("ssl.enabled.protocols") {
                Some(given) => tls_versions(&given)?,
                None => TlsVersions::All,
            },
        })
    }

    /// The node's dynamic settings that concern this listener's stores.
    fn own_settings(&self, dynamic: &Overrides) -> Overrides {
        let prefix = format!("listener.name.{}.", self.listener.name.to_ascii_lowercase());
        let own = dynamic.iter().filter_map(|(name, value)| {
            let lower_case = name.to_ascii_lowercase();
            let setting = lower_case.strip_prefix(&prefix)?;
            (is_reloadable(name) && !value.is_empty()).then(|| (setting.to_string(), value.clone()))
        });
        own.collect()
    }

    /// These sources, overridden by [`Sources::own_settings`].
    fn with(&self, own: &Overrides) -> Sources {
        let setting = |name: &str| own.get(name).cloned();
        let file = |name: &str| setting(name).map(|path| Store::File(path.into()));
        let inline = |name: &str| setting(name).map(Store::Inline);
        let keystore = file("ssl.keystore.location");
        let certificates = inline("ssl.keystore.certificate.chain").or(keystore.clone());
        let truststore = inline("ssl.truststore.certificates").or(file("ssl.truststore.location"));
        let base = self.clone();
        Sources {
            certificates: certificates.unwrap_or(base.certificates),
            key: inline("ssl.keystore.key").or(keystore).unwrap_or(base.key),
            passwords: Passwords {
                store: setting("ssl.keystore.password").or(base.passwords.store),
                key: setting("ssl.key.password").or(base.passwords.key),
            },
            truststore: truststore.or(base.truststore),
            truststore_password: setting("ssl.truststore.password").or(base.truststore_password),
            ..base
        }
    }

    fn read(&self) -> Result<TlsMaterial, Failure> {
        let identity =
            |store: &Store| store.read("keystore", |bytes| identity_pem(bytes, &self.passwords));
        let (certificates, key) = if self.key == self.certificates {
            let both = identity(&self.certificates)?;
            (both.clone(), both)
        } else {
            let chain = self
                .certificates
                .read("keystore", |bytes| chain_pem(bytes, &self.passwords))?;
            (chain, identity(&self.key)?)
        };
        let password = self.truststore_password.as_deref();
        let client_authorities = match &self.truststore {
            Some(store) if self.client_auth != ClientAuth::None => {
                store.read("truststore", |bytes| trusted_pem(bytes, password))?
            }
            Some(_) | None => Vec::new(),
        };
        Ok(TlsMaterial {
            certificates,
            key,
            client_authorities,
            client_auth: self.client_auth,
            versions: self.versions,
        })
    }

    /// Reads material that is to replace what is in use.
    fn read_replacement(&self) -> Result<TlsMaterial, Failure> {
        let material = self.read()?;
        match out_of_date(&material.certificates) {
            Some(why) => Err(Failure::new(format!("the new certificate {why}"))
                .with_advice("Install a valid certificate.")),
            None => Ok(material),
        }
    }

    fn rejected(&self, error: &TlsError) -> Failure {
        let todo = match error {
            TlsError::NoCertificate | TlsError::Refused(_) => {
                "Inspect it with `openssl x509 -text -in server.pem`: it must be PEM, PKCS12 or JKS, and match the \
                 private key."
            }
            TlsError::NoKey => "Specify the private key with --tls-key.",
            TlsError::NoAuthority => {
                "Specify the CA of client certificates with --tls-client-ca or \
                ssl.truststore.location."
            }
        };
        let name = &self.listener.name;
        Failure::new(format!("cannot set up TLS on listener {name}: {error}")).with_advice(todo)
    }

    fn stamps(&self) -> [FileStamp; 3] {
        let truststore = self.truststore.as_ref().and_then(Store::stamp);
        [self.certificates.stamp(), self.key.stamp(), truststore]
    }
}

fn tls_versions(given: &str) -> Result<TlsVersions, Failure> {
    let speaks = |version: &str| given.split(',').any(|one| one.trim() == version);
    match (speaks("TLSv1.2"), speaks("TLSv1.3")) {
        (true, true) => Ok(TlsVersions::All),
        (true, false) => Ok(TlsVersions::Only12),
        (false, true) => Ok(TlsVersions::Only13),
        (false, false) => Err(Failure::new(format!(
            "set: ssl.enabled.protocols: {given} contains no supported TLS version"
        ))
        .with_advice("Choose from TLSv1.2 and TLSv1.3.")),
    }
}

/// Lists from Java often have further suites, such as CBC ones, so only a list without a usable suite is an error.
fn cipher_suites(sources: &Sources, config: &Config) -> Result<CipherSuites, Failure> {
    let listener = &sources.listener;
    let given = listener.setting(&config.broker_settings, "ssl.cipher.suites", false);
    let Some(given) = given.filter(|list| !list.trim().is_empty()) else {
        return Ok(CipherSuites::default());
    };
    let usable = |suites: &CipherSuites| {
        let mut names = suites.names();
        // Only the suites of TLS 1.2 name their key exchange.
        names.retain(|name| {
            sources.versions
                != if name.contains("_WITH_") {
                    TlsVersions::Only13
                } else {
                    TlsVersions::Only12
                }
        });
        names
    };
    let (suites, unsupported) = CipherSuites::parse(given);
    if usable(&suites).is_empty() {
        return Err(Failure::new(format!(
            "set: ssl.cipher.suites: listener {} supports none of `{given}`",
            listener.name
        ))
        .with_advice(format!(
            "With its TLS versions, choose from the IANA names {}.",
            usable(&CipherSuites::default()).join(", ")
        )));
    }
    if !unsupported.is_empty() {
        tracing::warn!(
            listener = listener.name,
            ?unsupported,
            "ignoring entries of ssl.cipher.suites"
        );
    }
    Ok(suites)
}

/// The startup configuration of a listener's stores, and the dynamic settings on top of it.
struct Layered {
    fixed: Sources,
    suites: CipherSuites,
    dynamic: Mutex<Overrides>,
}

impl Layered {
    fn dynamic(&self) -> MutexGuard<'_, Overrides> {
        self.dynamic.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sources(&self) -> Sources {
        self.fixed.with(&self.dynamic())
    }
}

impl fmt::Debug for Layered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "stores of {}", self.fixed.listener.name)
    }
}

impl SettingsValidator for Layered {
    fn validate(&self, current: &Overrides, proposed: &Overrides) -> Result<(), String> {
        let proposed = self.fixed.own_settings(proposed);
        if proposed == self.fixed.own_settings(current) {
            return Ok(());
        }
        // Opening a named pipe would block for ever.
        let mut locations = proposed
            .iter()
            .filter(|(name, _)| name.ends_with(".location"));
        if let Some((name, path)) = locations.find(|(_, path)| !Path::new(path).is_file()) {
            return Err(format!("{name}: {path} is not a file on this broker"));
        }
        let sources = self.fixed.with(&proposed);
        let material = sources.read_replacement();
        let checked = material.and_then(|material| {
            material
                .check_with(&self.suites)
                .map_err(|error| sources.rejected(&error))
        });
        checked.map_err(|failure| failure.to_string())
    }
}

/// The TLS state of one listener. Clones share it.
#[derive(Clone)]
pub struct ListenerTls {
    pub identity: TlsIdentity,
    stores: Arc<Layered>,
    reloader: Thread,
}

impl ListenerTls {
    pub fn for_http(&self) -> PortTls {
        PortTls {
            identity: self.identity.clone(),
            uses_certificate_principal: !self.stores.fixed.listener.protocol.sasl,
        }
    }

    /// Loads the stores, and starts a thread that reloads them.
    pub fn start(listener: &Listener, config: &Config) -> Result<ListenerTls, Failure> {
        ListenerTls::load(Sources::of(listener, config)?, config)
    }

    /// The admin port has the certificate of the first TLS listener. Probes have no client certificate, so the handshake requires none.
    pub fn start_admin(config: &Config) -> Result<Option<ListenerTls>, Failure> {
        if !config.admin_uses_tls {
            return Ok(None);
        }
        let own = Listener {
            name: "HTTPS".to_owned(),
            protocol: Protocol {
                tls: true,
                sasl: true,
            },
            addresses: vec![config.admin_listen.clone()],
            advertise: None,
        };
        let listener = config
            .listeners
            .iter()
            .find(|listener| listener.protocol.tls)
            .unwrap_or(&own);
        let mut sources = Sources::of(listener, config)?;
        sources.client_auth = if config.admin_login && sources.client_auth != ClientAuth::None {
            ClientAuth::Requested
        } else {
            ClientAuth::None
        };
        ListenerTls::load(sources, config).map(Some)
    }

    fn load(sources: Sources, config: &Config) -> Result<ListenerTls, Failure> {
        let listener = &sources.listener;
        let rules = listener.setting(
            &config.broker_settings,
            "ssl.principal.mapping.rules",
            false,
        );
        let rules = PrincipalRules::parse(rules.unwrap_or("DEFAULT"));
        let rules =
            rules.map_err(|why| Failure::new(format!("ssl.principal.mapping.rules: {why}")))?;
        let loaded = (Overrides::new(), sources.stamps());
        let material = sources.read()?;
        if let Some(why) = out_of_date(&material.certificates) {
            tracing::warn!(
                "clients will reject the certificate of listener {}: it {why}",
                listener.name
            );
        }
        let suites = cipher_suites(&sources, config)?;
        let identity = TlsIdentity::with_cipher_suites(&material, rules, suites.clone());
        let identity = identity.map_err(|error| sources.rejected(&error))?;
        certificates::on_loaded(&listener.name, &material.certificates);
        let stores = Arc::new(Layered {
            fixed: sources,
            suites,
            dynamic: Mutex::default(),
        });
        let look = {
            let stores = Arc::clone(&stores);
            move || {
                let dynamic = stores.dynamic().clone();
                let stamps = stores.fixed.with(&dynamic).stamps();
                (dynamic, stamps)
            }
        };
        let reload = {
            let (stores, identity) = (Arc::clone(&stores), identity.clone());
            move || {
                let sources = stores.sources();
                let material = sources.read_replacement()?;
                identity
                    .replace(&material)
                    .map_err(|error| sources.rejected(&error))?;
                certificates::on_loaded(&sources.listener.name, &material.certificates);
                tracing::info!(
                    listener = sources.listener.name,
                    "reloaded the TLS certificates for new connections"
                );
                Ok(())
            }
        };
        Ok(ListenerTls {
            reloader: watched::follow("the TLS certificate", loaded, look, reload)?,
            identity,
            stores,
        })
    }

    /// Rejects dynamic settings that name stores which cannot be used.
    pub fn validator(&self) -> Arc<dyn SettingsValidator> {
        self.stores.clone()
    }

    /// Applies this node's dynamic settings. Does not block.
    pub fn reconfigure(&self, dynamic: &Overrides) {
        *self.stores.dynamic() = self.stores.fixed.own_settings(dynamic);
        self.reloader.unpark();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_common::config::Settings;
    use millrace_meta::{ConfigEdit, Image};
    use millrace_net::NetConfig;
    use millrace_rt::sim::{Sim, SimConfig};
    use millrace_types::node_id::NodeId;

    const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../net/tests/data/tls");

    #[test]
    fn encrypted_key_next_to_the_certificate_is_ignored_with_tls_key() {
        let read = |key: Option<&str>| {
            let settings = Settings {
                listen: vec!["SSL://127.0.0.1:0".parse().unwrap()],
                tls_cert: Some(format!("{DATA}/broker-encrypted.pem").into()),
                tls_key: key.map(|key| format!("{DATA}/{key}").into()),
                shards: Some(1),
                ..Settings::default()
            };
            let config = settings.resolve().unwrap();
            Sources::of(&config.listeners[0], &config).unwrap().read()
        };
        assert!(read(None).is_err(), "the key needs a password");
        let material = read(Some("broker-ca-first.pem")).unwrap();
        assert!(String::from_utf8_lossy(&material.certificates).contains("BEGIN CERTIFICATE"));
        assert!(String::from_utf8_lossy(&material.key).contains("BEGIN PRIVATE KEY"));
    }

    #[test]
    fn dynamic_stores_are_validated_before_they_are_stored() {
        let settings = Settings {
            listen: vec!["SSL://127.0.0.1:0".parse().unwrap()],
            tls_cert: Some(format!("{DATA}/broker-ca-first.pem").into()),
            shards: Some(1),
            ..Settings::default()
        };
        let config = settings.resolve().unwrap();
        let tls = ListenerTls::start(&config.listeners[0], &config).unwrap();
        let sim = Sim::new(1, SimConfig::default());
        let validate = |listener: &str, keystore: &str, password: &str| {
            let name = |setting| format!("listener.name.{listener}.ssl.keystore.{setting}");
            let edit = ConfigEdit::Replace(vec![
                (name("location"), format!("{DATA}/{keystore}")),
                (name("password"), password.to_string()),
            ]);
            let net = NetConfig {
                validators: vec![tls.validator()],
                ..NetConfig::default()
            };
            let image = Image::new("c".into(), NodeId(1), Arc::default()).unwrap();
            sim.block_on(async move { net.validate_node_edit(&image, &edit).await })
        };
        assert_eq!(validate("ssl", "broker.p12", "changeit"), Ok(()));
        assert_eq!(validate("other", "missing.p12", "changeit"), Ok(()));
        for (keystore, password, why) in [
            ("missing.p12", "changeit", "is not a file"),
            ("broker.p12", "wrong", "ssl.keystore.password"),
            ("v1-expired.pem", "", "expired"),
            ("ca.pem", "", "no private key"),
        ] {
            let error = validate("SSL", keystore, password).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
