//! The addresses of the admin server, of the schema registry and of the HTTP interface for records.

use crate::listener::{Listener, NamedAddress};
use millrace_plumbing::host_port::HostPort;
use std::str::FromStr;

#[derive(Clone, Debug)]
pub struct HttpAddress {
    pub at: HostPort,
    /// `None` without a scheme.
    pub(super) uses_tls: Option<bool>,
}

impl FromStr for HttpAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<HttpAddress, String> {
        let NamedAddress { name, at } = text.trim().trim_end_matches('/').parse()?;
        let uses_tls = match name.map(|name| name.to_ascii_lowercase()).as_deref() {
            None => None,
            Some("http") => Some(false),
            Some("https") => Some(true),
            Some(other) => return Err(format!("`{other}://` is neither http:// nor https://")),
        };
        Ok(HttpAddress { at, uses_tls })
    }
}

/// Also accepts every form of a [`HostPort`].
#[derive(Clone, Debug)]
pub struct AdminAddress(pub HttpAddress);

impl FromStr for AdminAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<AdminAddress, String> {
        match text.parse() {
            Ok(at) => Ok(AdminAddress(HttpAddress { at, uses_tls: None })),
            Err(_) if text.contains("://") => text.parse().map(AdminAddress),
            Err(error) => Err(error),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpService {
    Schemas,
    Records,
}

impl HttpService {
    pub fn flag(self) -> &'static str {
        ["schema-listen", "http-listen"][self as usize]
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpListener {
    pub service: HttpService,
    pub at: HostPort,
    pub uses_tls: bool,
}

/// An address without a scheme uses TLS if any Kafka listener does.
pub(super) fn listeners(
    schemas: Option<HttpAddress>,
    records: Option<HttpAddress>,
    kafka: &[Listener],
) -> Vec<HttpListener> {
    let has_tls = kafka.iter().any(|listener| listener.protocol.tls);
    let listener = |(service, address): (_, Option<HttpAddress>)| {
        address.map(|HttpAddress { at, uses_tls }| HttpListener {
            service,
            at,
            uses_tls: uses_tls.unwrap_or(has_tls),
        })
    };
    [
        (HttpService::Schemas, schemas),
        (HttpService::Records, records),
    ]
    .into_iter()
    .filter_map(listener)
    .collect()
}
