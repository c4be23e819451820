//! Derives from the operator's options where a node listens for its peers, which address it advertises, and which seed it is.

use millrace_rt::{self as rt, dns};
use millrace_types::node_id::NodeId;
use std::net::{IpAddr, SocketAddr};

/// The port on which nodes listen for each other, unless another is given.
pub const PEER_PORT: u16 = 9191;

/// The operator's options for this node and its cluster. Addresses are `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerOptions {
    /// In the operator's order. Empty for a node that starts a cluster alone.
    pub seeds: Vec<String>,
    /// Where to listen for other nodes. The host may be a wildcard.
    pub listen: Option<String>,
    /// The address advertised to other nodes.
    pub advertise: Option<String>,
    /// The address advertised to clients. Its port is 0 if the system picks one.
    pub client_address: Option<String>,
    pub node_id: Option<NodeId>,
    /// As in the engine's configuration.
    pub cluster_label: Option<String>,
}

/// The addresses of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OwnAddress {
    /// At least one.
    pub listen: Vec<SocketAddr>,
    pub advertised: String,
    /// The seed that is this node.
    pub seed: Option<String>,
    /// The addresses that may identify this node as a member. They never include one that the machine merely has: a new
    /// container may get the IP address of a member that is offline.
    pub names: Vec<String>,
    /// The seeds whose names do not resolve.
    pub unresolved: Vec<String>,
}

/// Why the addresses cannot be determined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AddressError {
    /// DNS or the network may not be ready yet.
    NotReady(String),
    /// The options have to change.
    Invalid(String),
}

fn host(address: &str) -> &str {
    dns::split(address).map_or(address, |(host, _)| host)
}

fn port(address: &str) -> u16 {
    dns::split(address).map_or(PEER_PORT, |(_, port)| port)
}

fn is_wildcard(address: &str) -> bool {
    let ip = host(address).parse::<IpAddr>();
    ip.is_ok_and(|ip| ip.is_unspecified())
}

/// A seed and its addresses, which are empty if its name does not resolve.
type Seed<'a> = (&'a String, Vec<SocketAddr>);

/// Looks up all names afresh. `others` has the stored addresses of the other members, if this node has metadata.
pub(super) async fn find(
    options: &PeerOptions,
    others: Option<&[String]>,
) -> Result<OwnAddress, AddressError> {
    let lookups = options.seeds.iter().map(|seed| dns::resolve(seed));
    let lookups = rt::join_all(lookups).await.into_iter();
    let seeds: Vec<Seed<'_>> = (options.seeds.iter())
        .zip(lookups.map(Result::unwrap_or_default))
        .collect();
    // Only a new node without seeds treats a name that does not resolve to it as a typo.
    let may_wait = others.is_some() || !seeds.is_empty();
    let bound = match &options.listen {
        Some(listen) => Some(listen_addresses(listen, may_wait).await?),
        None => None,
    };
    let seed = own_seed(
        options,
        &seeds,
        bound.as_deref(),
        others.unwrap_or_default(),
    )?;
    let destinations = seeds.iter().flat_map(|(_, addresses)| addresses);
    let sources = destinations.filter_map(|address| dns::source_for(*address));
    let route = sources.min_by_key(IpAddr::is_loopback);
    let specific_listen = options.listen.as_ref().filter(|at| !is_wildcard(at));
    let configured = [options.advertise.as_ref(), seed, specific_listen];
    let mut names: Vec<String> = configured.into_iter().flatten().cloned().collect();
    let listen_port = options.listen.as_deref().map_or(PEER_PORT, port);
    if names.is_empty() {
        names.extend(client_host_as_peer(options, listen_port, route).await);
    }
    let no_route = || {
        let seeds = options.seeds.join(",");
        AddressError::NotReady(format!(
            "no seed of {seeds} resolves to a reachable address"
        ))
    };
    let advertised = match (names.first(), route) {
        (Some(name), _) => name.clone(),
        (None, Some(ip)) => SocketAddr::new(ip, listen_port).to_string(),
        (None, None) if seeds.is_empty() => {
            return Err(AddressError::Invalid(
                "no node can connect to a wildcard --peer-listen. Give this node's host name with --peer-advertise or --advertise".into(),
            ))
        }
        (None, None) => return Err(no_route()),
    };
    let listen = match bound {
        Some(bound) => bound,
        None => default_listen(&advertised, route).await?,
    };
    if listen.is_empty() {
        return Err(no_route());
    }
    let client_address = options.client_address.iter();
    names.extend(client_address.filter(|at| port(at) != 0).cloned());
    let unresolved = seeds.iter().filter(|(_, addresses)| addresses.is_empty());
    Ok(OwnAddress {
        listen,
        advertised,
        seed: seed.cloned(),
        names,
        unresolved: unresolved.map(|(seed, _)| (*seed).clone()).collect(),
    })
}

/// The addresses of `--peer-listen` that this machine has.
async fn listen_addresses(listen: &str, may_wait: bool) -> Result<Vec<SocketAddr>, AddressError> {
    if let Ok(literal) = listen.parse() {
        // Binding reports an address of another machine.
        return Ok(vec![literal]);
    }
    let problem = match dns::resolve(listen).await.map(only_local) {
        Ok(local) if !local.is_empty() => return Ok(local),
        Ok(_) => "resolves to no address of this machine".to_string(),
        Err(error) => format!("does not resolve: {error}"),
    };
    let why = format!("--peer-listen {listen} {problem}");
    Err(if may_wait {
        AddressError::NotReady(why)
    } else {
        AddressError::Invalid(format!("{why}. Give an address of this machine"))
    })
}

fn only_local(mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    addresses.retain(|address| dns::is_local(address.ip()));
    addresses
}

/// The local addresses of the advertised name, and the one on the route to the seeds if peers cannot reach any of those.
async fn default_listen(
    advertised: &str,
    route: Option<IpAddr>,
) -> Result<Vec<SocketAddr>, AddressError> {
    let resolved = dns::resolve(advertised).await.map_err(|error| {
        AddressError::NotReady(format!(
            "this node's name {advertised} does not resolve: {error}"
        ))
    })?;
    let mut listen = only_local(resolved);
    // The name leads to a published port, or /etc/hosts maps the host name to 127.0.1.1, as Debian does.
    if listen.iter().all(|address| address.ip().is_loopback()) {
        let route = route.filter(|ip| listen.is_empty() || !ip.is_loopback());
        listen.extend(route.map(|ip| SocketAddr::new(ip, port(advertised))));
    }
    Ok(listen)
}

/// The advertised client host with the peer port, unless that host may be of use to clients only.
async fn client_host_as_peer(
    options: &PeerOptions,
    listen_port: u16,
    route: Option<IpAddr>,
) -> Option<String> {
    let name = dns::join(host(options.client_address.as_ref()?), listen_port);
    if options.seeds.is_empty() {
        return Some(name);
    }
    let addresses = dns::resolve(&name).await.ok()?;
    let is_on_route = addresses.iter().any(|address| Some(address.ip()) == route);
    is_on_route.then_some(name)
}

/// Finds this node among the seeds: by its configured names, and otherwise by address.
fn own_seed<'a>(
    options: &PeerOptions,
    seeds: &[Seed<'a>],
    bound: Option<&[SocketAddr]>,
    others: &[String],
) -> Result<Option<&'a String>, AddressError> {
    for configured in options.advertise.iter().chain(&options.listen) {
        if let Some((seed, _)) = seeds
            .iter()
            .find(|(seed, _)| dns::is_same(seed, configured))
        {
            return Ok(Some(seed));
        }
    }
    let listen_port = options.listen.as_deref().map(port);
    let candidates = seeds
        .iter()
        .filter(|(seed, _)| listen_port.is_none_or(|listen| listen == port(seed)));
    let client_host = options.client_address.as_deref().map(host);
    let named: Vec<_> = (candidates.clone())
        .filter(|(seed, _)| client_host.is_some_and(|h| h.eq_ignore_ascii_case(host(seed))))
        .collect();
    let is_bound = |address: &SocketAddr| match bound {
        Some([only]) if only.ip().is_unspecified() => dns::is_local(address.ip()),
        Some(bound) => bound.contains(address),
        None => dns::is_local(address.ip()),
    };
    // A shorter list is that of a node that joins. Its seed may be another container on the same host.
    let may_bootstrap = seeds.len() >= 3;
    let listens_anywhere = options.listen.as_deref().is_none_or(is_wildcard);
    if let ([(seed, _)], true) = (&named[..], may_bootstrap && listens_anywhere) {
        return Ok(Some(seed));
    }
    // A stale DNS record may give this machine the name of another member.
    let is_taken = |seed: &str| {
        seed.parse::<SocketAddr>().is_err() && others.iter().any(|other| dns::is_same(other, seed))
    };
    let candidates = candidates.filter(|(seed, _)| !is_taken(seed));
    let local = candidates.filter(|(_, addresses)| {
        if may_bootstrap {
            addresses.iter().any(is_bound)
        } else {
            // The seed may be a name for all nodes, this one included.
            !addresses.is_empty() && addresses.iter().all(is_bound)
        }
    });
    let local: Vec<&String> = local.map(|(seed, _)| *seed).collect();
    match local[..] {
        [] => Ok(None),
        [seed] => Ok(Some(seed)),
        _ => Err(AddressError::Invalid(format!(
            "several of --cluster-seeds {} are this machine. Select this node's entry with --peer-listen HOST:PORT",
            options.seeds.join(",")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_rt::sim::{Sim, SimConfig};

    /// Evaluates flags on the machine 10.0.0.2, and returns `seed listen advertised names`.
    fn check(flags: &str) -> Result<String, AddressError> {
        let flag = |name: &str| {
            let mut words = flags.split(' ').skip_while(|word| *word != name);
            words.nth(1).map(str::to_string)
        };
        let seeds = flag("seeds").unwrap_or_default();
        let options = PeerOptions {
            seeds: seeds.split_terminator(',').map(str::to_string).collect(),
            listen: flag("listen"),
            advertise: flag("advertise"),
            client_address: flag("client"),
            ..PeerOptions::default()
        };
        let sim = Sim::new(1, SimConfig::default());
        let ips =
            |text: &str| -> Vec<IpAddr> { text.split(' ').map(|ip| ip.parse().unwrap()).collect() };
        for (name, addresses) in [
            ("a", "10.0.0.1"),
            ("b", "10.0.0.2"),
            ("c", "10.0.0.3"),
            ("dual", "fd00::2 10.0.0.2"),
            ("debian", "127.0.1.1"),
            ("all", "10.0.0.1 10.0.0.2"),
            ("public", "192.0.2.1"),
        ] {
            sim.net().set_name(name, &ips(addresses));
        }
        let own = sim.block_on(async {
            let local = ips("10.0.0.2 fd00::2 127.0.1.1");
            sim.net().set_addresses(sim.node(), &local);
            find(&options, None).await
        })?;
        let listen: Vec<String> = own.listen.iter().map(SocketAddr::to_string).collect();
        let seed = own.seed.unwrap_or("-".into());
        let (listen, names) = (listen.join(","), own.names.join(","));
        Ok(format!("{seed} {listen} {} [{names}]", own.advertised))
    }

    #[test]
    fn options_determine_the_addresses() {
        for (flags, expected) in [
            ("seeds a:1,b:1,c:1", "b:1 10.0.0.2:1 b:1 [b:1]"),
            (
                "seeds a:1,b:1,c:1 listen 0.0.0.0:1",
                "b:1 0.0.0.0:1 b:1 [b:1]",
            ),
            (
                "seeds b:1,b:2,b:3 listen 10.0.0.2:3",
                "b:3 10.0.0.2:3 b:3 [b:3,10.0.0.2:3]",
            ),
            (
                "seeds a:1,dual:1,c:1",
                "dual:1 10.0.0.2:1,[fd00::2]:1 dual:1 [dual:1]",
            ),
            (
                "seeds a:1,debian:1,c:1",
                "debian:1 127.0.1.1:1,10.0.0.2:1 debian:1 [debian:1]",
            ),
            (
                "seeds a:1,public:7,c:1 listen 0.0.0.0:1 advertise public:7",
                "public:7 0.0.0.0:1 public:7 [public:7,public:7]",
            ),
            // DNS still has this machine's address for b, but the operator named another seed.
            (
                "seeds a:1,b:1,c:1 client C:9",
                "c:1 10.0.0.2:1 c:1 [c:1,C:9]",
            ),
            ("seeds a:1", "- 10.0.0.2:9191 10.0.0.2:9191 []"),
            ("seeds all:9191", "- 10.0.0.2:9191 10.0.0.2:9191 []"),
            (
                "seeds a:1 client b:9",
                "- 10.0.0.2:9191 b:9191 [b:9191,b:9]",
            ),
            (
                "seeds a:9191 client a:9",
                "- 10.0.0.2:9191 10.0.0.2:9191 [a:9]",
            ),
            ("listen 0.0.0.0:7 client b:0", "- 0.0.0.0:7 b:7 [b:7]"),
        ] {
            assert_eq!(check(flags).as_deref(), Ok(expected), "{flags}");
        }
    }

    #[test]
    fn unresolved_names_are_awaited_and_ambiguous_options_rejected() {
        for flags in [
            "seeds late:1",
            "seeds a:1,late:1,c:1 client late:9",
            "seeds a:1 listen c:1",
        ] {
            assert!(
                matches!(check(flags), Err(AddressError::NotReady(_))),
                "{flags}"
            );
        }
        for flags in ["seeds b:1,b:2,b:3", "listen 0.0.0.0:7", "listen late:7"] {
            assert!(
                matches!(check(flags), Err(AddressError::Invalid(_))),
                "{flags}"
            );
        }
    }
}
