//! A `HOST:PORT` address, as in Kafka's `bootstrap.servers` and `listeners`.

use crate::text::{bare, visible};
use serde::Deserialize;
use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};
use std::str::FromStr;

/// A host (name or address, IPv6 without brackets) and a port.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct HostPort {
    pub host: String,
    pub port: u16,
}

impl HostPort {
    pub fn new(host: impl Into<String>, port: u16) -> HostPort {
        HostPort {
            host: host.into(),
            port,
        }
    }

    /// The address to bind or connect to; IPv4 is preferred where a name has both, because that is
    /// what `localhost` means to most clients.
    pub fn resolve(&self) -> std::io::Result<SocketAddr> {
        let found: Vec<SocketAddr> = (self.host.as_str(), self.port).to_socket_addrs()?.collect();
        let best = found.iter().find(|a| a.is_ipv4()).or(found.first());
        best.copied().ok_or_else(|| {
            std::io::Error::other(format!("{} does not resolve to an address", self.host))
        })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for HostPort {
    type Err = String;

    fn from_str(text: &str) -> Result<HostPort, String> {
        let wrong = |why: &str| {
            let shown = visible(text);
            format!("`{shown}` is not HOST:PORT ({why}); for example 127.0.0.1:9092")
        };
        let address = match bare(text).split_once("://") {
            None => bare(text),
            // As Kafka writes its listeners.
            Some((scheme, address)) if scheme.eq_ignore_ascii_case("PLAINTEXT") => address,
            Some(_) => {
                return Err(wrong(
                    "the only protocol allowed here is PLAINTEXT, which can be omitted",
                ));
            }
        };
        let (host, port) = address.rsplit_once(':').ok_or_else(|| {
            wrong(match address.parse::<u16>() {
                Ok(_) => "the host is missing",
                Err(_) => "the port is missing",
            })
        })?;
        let port = port
            .parse()
            .map_err(|_| wrong("the port must be a number from 0 to 65535"))?;
        let host = match host.strip_prefix('[') {
            Some(rest) => rest
                .strip_suffix(']')
                .ok_or_else(|| wrong("the bracket is not closed"))?,
            None if host.contains(':') => return Err(wrong("an IPv6 address needs brackets")),
            None => host,
        };
        if host.is_empty() {
            return Err(wrong("the host is missing; use 0.0.0.0 for all interfaces"));
        }
        if visible(host) != host || host.contains([' ', '"', '\'', '/', '\\']) {
            return Err(wrong("the host contains an invalid character"));
        }
        if host.contains(['[', ']']) {
            return Err(wrong("a bracket is out of place"));
        }
        Ok(HostPort::new(host, port))
    }
}

impl TryFrom<String> for HostPort {
    type Error = String;

    fn try_from(text: String) -> Result<HostPort, String> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_port_round_trips_and_rejects_invalid_input() {
        for text in ["127.0.0.1:9092", "broker-1.example:0", "[::1]:9092"] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), text);
        }
        for (text, means) in [
            ("PLAINTEXT://0.0.0.0:9092", "0.0.0.0:9092"),
            (" 'broker:9092'\r", "broker:9092"),
        ] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), means);
        }
        for (text, why) in [
            ("9092", "the host is missing"),
            ("SSL://broker:9092", "PLAINTEXT"),
            ("http://broker:9092", "PLAINTEXT"),
            ("bro\u{200b}ker:9x", "`bro\\u{200b}ker:9x`"),
            ("bro ker:9092", "invalid character"),
        ] {
            let refused = text.parse::<HostPort>().unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
        for text in [
            "9092",
            "host",
            "host:",
            ":9092",
            "::1:9092",
            "[::1:9092",
            "host:65536",
            "[[x]:1",
            "[a]b:1",
        ] {
            assert!(text.parse::<HostPort>().is_err(), "{text}");
        }
    }
}
