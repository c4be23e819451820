//! Turns the flags about other nodes into the engine's options. Names are resolved later, when the node starts.

use crate::failure::Failure;
use crate::units::{is_everywhere, peer_address};
use millrace_engine::api::{PEER_PORT, PeerOptions};
use millrace_plumbing::host_port::HostPort;
use serde::Deserialize;

/// Parses `--peer-advertise`. The port is 0 if it was left out.
pub fn advertised(text: &str) -> Result<HostPort, String> {
    let address = peer_address(text)?;
    if is_everywhere(&address.host) {
        return Err(format!(
            "no node can connect to {}; give this node's host name, and use the wildcard for --peer-listen",
            address.host
        ));
    }
    let has_port = text.contains(&format!(":{}", address.port));
    Ok(HostPort::new(
        address.host,
        if has_port { address.port } else { 0 },
    ))
}

/// [`advertised`] for the configuration file.
pub fn deserialize_advertised<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<Option<HostPort>, D::Error> {
    let address = advertised(&String::deserialize(from)?);
    address.map(Some).map_err(serde::de::Error::custom)
}

/// `None` for a node that no other node can join. `client_host` is the host of `--advertise`.
pub fn peer_options(
    seeds: &[HostPort],
    listen: Option<HostPort>,
    mut advertise: Option<HostPort>,
    client_host: Option<&str>,
) -> Result<Option<PeerOptions>, Failure> {
    if seeds.is_empty() {
        match (&listen, &advertise) {
            (None, None) => return Ok(None),
            (None, Some(_)) => {
                return Err(Failure::new("peer-advertise: this node does not listen for other nodes")
                    .with_advice("Add --cluster-seeds to join a cluster, or --peer-listen to let others join this node."))
            }
            (Some(listen), None) if is_everywhere(&listen.host) && client_host.is_none() => {
                return Err(Failure::new(format!("peer-listen: no node can connect to {}", listen.host))
                    .with_advice("Give this node's host name with --advertise or --peer-advertise."))
            }
            (Some(_), _) => {}
        }
    }
    if let Some(advertise) = advertise.as_mut().filter(|address| address.port == 0) {
        advertise.port = listen.as_ref().map_or(PEER_PORT, |listen| listen.port);
    }
    Ok(Some(PeerOptions {
        seeds: seeds.iter().map(HostPort::to_string).collect(),
        listen: listen.as_ref().map(HostPort::to_string),
        advertise: advertise.as_ref().map(HostPort::to_string),
        ..PeerOptions::default()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertise(flag: &str, listen: Option<&str>) -> Result<String, String> {
        let listen = listen.map(|listen| listen.parse().unwrap());
        let options = peer_options(&[], listen, Some(advertised(flag)?), None);
        let options = options.map_err(|failure| failure.to_string())?;
        Ok(options.unwrap().advertise.unwrap())
    }

    #[test]
    fn advertised_port_defaults_to_the_one_listened_on() {
        let listen = Some("0.0.0.0:7");
        assert_eq!(advertise("a", listen).unwrap(), "a:7");
        assert_eq!(advertise("a:9191", listen).unwrap(), "a:9191");
        assert_eq!(advertise("[fd00::1]", listen).unwrap(), "[fd00::1]:7");
    }

    #[test]
    fn address_that_no_node_can_use_is_rejected() {
        let wildcard = advertise("0.0.0.0", Some("0.0.0.0:7")).unwrap_err();
        assert!(wildcard.contains("no node can connect"), "{wildcard}");
        let unused = advertise("a", None).unwrap_err();
        assert!(unused.contains("does not listen"), "{unused}");
        let listen = Some(HostPort::new("0.0.0.0", 7));
        assert!(peer_options(&[], listen, None, None).is_err());
    }
}
