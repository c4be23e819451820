//! Binds the client listeners, and computes their advertised addresses.
//!
//! With `advertise-cores`, every shard has its own socket for each listener, on the ports that follow the node's port.

use crate::config::Config;
use crate::failure::Failure;
use crate::host::ports;
use crate::listener::Listener;
use millrace_meta::Overrides;
use millrace_plumbing::host_port::HostPort;
use std::net::TcpListener;

/// An address of one of the configured listeners.
pub struct BoundAddress {
    /// Its place among them.
    pub listener: usize,
    pub wanted: HostPort,
    pub socket: TcpListener,
}

impl BoundAddress {
    fn new(listener: usize, wanted: HostPort, socket: TcpListener) -> BoundAddress {
        BoundAddress {
            listener,
            wanted,
            socket,
        }
    }

    /// The address with the port that it got.
    pub fn address(&self) -> Result<HostPort, Failure> {
        Ok(HostPort::new(&self.wanted.host, bound_port(&self.socket)?))
    }

    fn try_clone(&self) -> std::io::Result<BoundAddress> {
        let socket = self.socket.try_clone()?;
        Ok(BoundAddress::new(
            self.listener,
            self.wanted.clone(),
            socket,
        ))
    }
}

/// Bound once, for the life of the process.
pub struct Listeners {
    /// The node's, in the order of the setting; all shards accept from them.
    pub of_node: Vec<BoundAddress>,
    /// By shard; none without `advertise-cores`.
    pub of_shards: Vec<Vec<BoundAddress>>,
}

/// The addresses advertised to the clients of one listener.
pub struct AdvertisedListener {
    pub node: HostPort,
    /// Ports by shard, on the same host; none without `advertise-cores`.
    pub core_ports: Vec<u16>,
}

/// The port of a shard where the node's is `port`; of a free one, a free one. `Config` has seen to it that there is one.
fn port_of_shard(port: u16, shard: usize) -> u16 {
    let own = || u16::try_from(usize::from(port) + 1 + shard).expect("checked with the settings");
    if port == 0 { 0 } else { own() }
}

/// The addresses that each shard listens on, with the index of their listener.
pub fn shard_addresses(config: &Config) -> Vec<Vec<(usize, HostPort)>> {
    let shards = if config.advertise_cores {
        config.shards
    } else {
        0
    };
    let wanted = |shard| {
        let listeners = config.listeners.iter().enumerate();
        let wanted = listeners.map(|(at, listener)| {
            let first = &listener.addresses[0];
            (
                at,
                HostPort::new(&first.host, port_of_shard(first.port, shard)),
            )
        });
        wanted.collect()
    };
    (0..shards).map(wanted).collect()
}

/// The node's addresses, with the index of their listener.
pub fn node_addresses(config: &Config) -> Vec<(usize, HostPort)> {
    let listeners = config.listeners.iter().enumerate();
    let addresses = |(at, listener): (usize, &Listener)| {
        let addresses = listener.addresses.clone().into_iter();
        addresses
            .map(move |address| (at, address))
            .collect::<Vec<_>>()
    };
    listeners.flat_map(addresses).collect()
}

/// Every address that this process listens on.
pub fn all_addresses(config: &Config) -> Vec<HostPort> {
    let of_shards = shard_addresses(config).into_iter().flatten();
    let all = node_addresses(config).into_iter().chain(of_shards);
    let mut all: Vec<HostPort> = all.map(|(_, address)| address).collect();
    all.push(config.admin_listen.clone());
    all.extend(
        config
            .http_listeners
            .iter()
            .map(|listener| listener.at.clone()),
    );
    all
}

/// Binds the socket of one shard.
pub fn bind_of_shard(
    wanted: &HostPort,
    shard: usize,
    all: &[HostPort],
) -> Result<TcpListener, Failure> {
    ports::bind(wanted, "listen", all).map_err(|failure| {
        failure.with_advice(format!(
            "With --advertise-cores each shard listens on its own port, following the first --listen port; this port \
             is for shard {shard}. Stop the process that uses it, or choose another --listen."
        ))
    })
}

impl Listeners {
    pub fn bind(config: &Config) -> Result<Listeners, Failure> {
        let all = all_addresses(config);
        let mut of_node = Vec::new();
        for (listener, wanted) in node_addresses(config) {
            let socket = ports::bind(&wanted, "listen", &all)?;
            of_node.push(BoundAddress::new(listener, wanted, socket));
        }
        let mut of_shards = Vec::new();
        for (shard, wanted) in shard_addresses(config).into_iter().enumerate() {
            let mut of_shard = Vec::new();
            for (listener, wanted) in wanted {
                let socket = bind_of_shard(&wanted, shard, &all)?;
                of_shard.push(BoundAddress::new(listener, wanted, socket));
            }
            of_shards.push(of_shard);
        }
        Ok(Listeners { of_node, of_shards })
    }

    /// Other handles of the same sockets.
    pub fn try_clone(&self) -> std::io::Result<Listeners> {
        let clones = |of: &Vec<BoundAddress>| of.iter().map(BoundAddress::try_clone).collect();
        let of_shards: std::io::Result<_> = self.of_shards.iter().map(clones).collect();
        Ok(Listeners {
            of_node: clones(&self.of_node)?,
            of_shards: of_shards?,
        })
    }

    /// Where clients of each listener are told to connect.
    pub fn advertised(&self, config: &Config) -> Result<Vec<AdvertisedListener>, Failure> {
        let listeners = config.listeners.iter().enumerate();
        listeners
            .map(|(at, listener)| self.advertised_by(at, listener))
            .collect()
    }

    fn advertised_by(&self, at: usize, listener: &Listener) -> Result<AdvertisedListener, Failure> {
        let is_own = |bound: &&BoundAddress| bound.listener == at;
        let first = self.of_node.iter().find(is_own).expect("it has an address");
        let port = bound_port(&first.socket)?;
        let given = listener.advertise.as_ref().map_or(0, |wanted| wanted.port);
        let of_shards = self
            .of_shards
            .iter()
            .flat_map(|shard| shard.iter().find(is_own));
        let core_ports = of_shards.enumerate().map(|(shard, bound)| match given {
            0 => bound_port(&bound.socket),
            port => Ok(port_of_shard(port, shard)),
        });
        Ok(AdvertisedListener {
            core_ports: core_ports.collect::<Result<_, _>>()?,
            node: HostPort::new(
                advertised_host(listener, first, port)?,
                if given == 0 { port } else { given },
            ),
        })
    }

    /// The same as the settings that Kafka has for it, which tools are shown as given at the start.
    pub fn settings(
        &self,
        config: &Config,
        advertised: &[AdvertisedListener],
    ) -> Result<Overrides, Failure> {
        let mut listeners = Vec::with_capacity(self.of_node.len());
        for bound in &self.of_node {
            let name = &config.listeners[bound.listener].name;
            listeners.push(format!("{name}://{}", bound.address()?));
        }
        let told = config.listeners.iter().zip(advertised);
        let told = told.map(|(listener, told)| format!("{}://{}", listener.name, told.node));
        Ok(Overrides::from([
            ("listeners".to_string(), listeners.join(",")),
            (
                "advertised.listeners".to_string(),
                told.collect::<Vec<_>>().join(","),
            ),
        ]))
    }
}

fn advertised_host(
    listener: &Listener,
    first: &BoundAddress,
    port: u16,
) -> Result<String, Failure> {
    if let Some(wanted) = &listener.advertise {
        return Ok(wanted.host.clone());
    }
    let bound = first.socket.local_addr().map_err(unreadable)?;
    if !bound.ip().is_unspecified() {
        return Ok(first.wanted.host.clone());
    }
    let host = ports::host_name().unwrap_or_else(|| "127.0.0.1".to_string());
    tracing::warn!(
        "advertising {host}:{port} to clients; set --advertise if they cannot reach that address"
    );
    Ok(host)
}

fn bound_port(listener: &TcpListener) -> Result<u16, Failure> {
    Ok(listener.local_addr().map_err(unreadable)?.port())
}

fn unreadable(error: std::io::Error) -> Failure {
    Failure::new(format!("cannot read a listener's address: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    fn config(listen: &str, advertise: Option<&str>, advertise_cores: bool) -> Config {
        let settings = Settings {
            listen: vec![listen.parse().unwrap()],
            advertise: advertise.iter().map(|at| at.parse().unwrap()).collect(),
            advertise_cores: Some(advertise_cores),
            shards: Some(2),
            ..Settings::default()
        };
        settings.resolve().unwrap()
    }

    fn advertised(advertise: Option<&str>, cores: bool) -> (Listeners, AdvertisedListener) {
        let config = config("127.0.0.1:0", advertise, cores);
        let listeners = Listeners::bind(&config).unwrap();
        let advertised = listeners.advertised(&config).unwrap().remove(0);
        (listeners, advertised)
    }

    #[test]
    fn ports_of_shards_follow_the_nodes_unless_they_are_free_ones() {
        let wanted = |listen| {
            let wanted = shard_addresses(&config(listen, None, true));
            let wanted = wanted.iter().flatten();
            wanted.map(|(_, at)| at.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(wanted("[::1]:9092"), ["[::1]:9093", "[::1]:9094"]);
        assert_eq!(wanted("h:0"), ["h:0", "h:0"]);
        assert!(shard_addresses(&config("h:9092", None, false)).is_empty());
    }

    #[test]
    fn clients_are_told_what_is_advertised_or_bound() {
        let (listeners, told) = advertised(None, true);
        let bound = |bound: &BoundAddress| bound_port(&bound.socket).unwrap();
        let ports: Vec<u16> = listeners.of_shards.iter().flatten().map(bound).collect();
        assert_eq!((told.core_ports, ports.len()), (ports, 2));
        assert_eq!(
            told.node,
            HostPort::new("127.0.0.1", bound(&listeners.of_node[0]))
        );

        let (_bound, told) = advertised(Some("far:1000"), true);
        assert_eq!(
            (told.node.to_string(), told.core_ports),
            ("far:1000".into(), vec![1001, 1002])
        );

        let (listeners, told) = advertised(Some("far:0"), true);
        assert_eq!(told.core_ports[1], bound(&listeners.of_shards[1][0]));
        assert_eq!(
            told.node,
            HostPort::new("far", bound(&listeners.of_node[0]))
        );

        let (listeners, told) = advertised(None, false);
        assert!(told.core_ports.is_empty() && listeners.of_shards.is_empty());
    }

    #[test]
    fn tools_are_shown_the_addresses_that_are_bound_and_told() {
        let config = config("127.0.0.1:0", Some("[::2]:1000"), false);
        let listeners = Listeners::bind(&config).unwrap();
        let told = listeners.advertised(&config).unwrap();
        let settings = listeners.settings(&config, &told).unwrap();
        let port = bound_port(&listeners.of_node[0].socket).unwrap();
        assert_eq!(
            settings["listeners"],
            format!("PLAINTEXT://127.0.0.1:{port}")
        );
        assert_eq!(settings["advertised.listeners"], "PLAINTEXT://[::2]:1000");
        assert_eq!(settings.len(), 2);
    }
}
