//! Parses Kafka listeners from flags and settings. Each has a unique name, a security protocol and at least one address.

use crate::failure::Failure;
use crate::host::ports::host_name;
use crate::units::{is_everywhere, is_loopback};
use millrace_meta::Overrides;
use millrace_plumbing::host_port::HostPort;
use millrace_plumbing::text::{bare, visible};
use serde::Deserialize;
use std::str::FromStr;

/// Those that are not named. Their protocol is their name.
const OPEN: &str = "PLAINTEXT";
const MAP: &str = "listener.security.protocol.map";

/// `[NAME://]HOST:PORT`, as Kafka writes its listeners.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamedAddress {
    pub name: Option<String>,
    pub at: HostPort,
}

impl FromStr for NamedAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<NamedAddress, String> {
        let Some((name, address)) = bare(text).split_once("://") else {
            let at = text.parse()?;
            return Ok(NamedAddress { name: None, at });
        };
        let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
        if name.is_empty() || !name.chars().all(fits) {
            let shown = visible(text);
            return Err(format!(
                "`{shown}` has an invalid listener name; for example SASL_SSL://0.0.0.0:9092"
            ));
        }
        // As in Kafka, no host means every address.
        let at = match address.strip_prefix(':') {
            Some(port) => format!("0.0.0.0:{port}").parse()?,
            None => address.parse()?,
        };
        Ok(NamedAddress {
            name: Some(name.to_ascii_uppercase()),
            at,
        })
    }
}

/// Reads where clients are told to connect: the port may be left out. As in Kafka, no host means this machine's name.
pub fn advertised(text: &str) -> Result<NamedAddress, String> {
    let text = bare(text);
    let address = text.rsplit_once('/').map_or(text, |(_, address)| address);
    if address.starts_with(':') && !address.starts_with("::") {
        let host = host_name().ok_or("the host is missing, and this machine has no host name")?;
        let name = &text[..text.len() - address.len()];
        return format!("{name}{host}{address}").parse();
    }
    let has_port = address
        .rsplit(']')
        .next()
        .is_some_and(|end| end.contains(':'));
    if has_port {
        text.parse()
    } else {
        format!("{text}:0").parse()
    }
}

/// One address or a list of them, as TOML may give either.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a quoted address or a list of them")]
enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

fn read_all<'de, D: serde::Deserializer<'de>>(
    from: D,
    read: impl Fn(&str) -> Result<NamedAddress, String>,
) -> Result<Vec<NamedAddress>, D::Error> {
    let texts = match OneOrMany::deserialize(from)? {
        OneOrMany::One(text) => text.split(',').map(str::to_string).collect(),
        OneOrMany::Many(texts) => texts,
    };
    let read = |text: &String| read(text).map_err(serde::de::Error::custom);
    texts.iter().map(read).collect()
}

/// Deserializes `"host:port"` or `["NAME://host:port", ..]`.
pub fn addresses<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<NamedAddress>, D::Error> {
    read_all(from, str::parse)
}

/// The same for [`advertised`] ones.
pub fn advertised_all<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<Vec<NamedAddress>, D::Error> {
    read_all(from, advertised)
}

/// What protects a listener.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Protocol {
    pub tls: bool,
    /// Clients log in.
    pub sasl: bool,
}

impl Protocol {
    const ALL: [(&'static str, Protocol); 4] = [
        (OPEN, Protocol::of(false, false)),
        ("SSL", Protocol::of(true, false)),
        ("SASL_PLAINTEXT", Protocol::of(false, true)),
        ("SASL_SSL", Protocol::of(true, true)),
    ];

    const fn of(tls: bool, sasl: bool) -> Protocol {
        Protocol { tls, sasl }
    }

    fn from_name(name: &str) -> Option<Protocol> {
        let mut all = Protocol::ALL.into_iter();
        all.find(|(known, _)| known.eq_ignore_ascii_case(name))
            .map(|(_, protocol)| protocol)
    }

    /// The protocol of a listener with this name.
    pub(crate) fn of_listener(name: &str, settings: &Overrides) -> Result<Protocol, Failure> {
        let map = settings.get(MAP);
        let entries = map.into_iter().flat_map(|map| map.split(','));
        let mut entries = entries.filter_map(|entry| entry.split_once(':'));
        let mapped = entries.find(|(listener, _)| listener.trim().eq_ignore_ascii_case(name));
        let protocol = mapped.map_or(name, |(_, protocol)| protocol.trim());
        Protocol::from_name(protocol).ok_or_else(|| {
            let names = Protocol::ALL.map(|(name, _)| name).join(", ");
            Failure::new(format!(
                "listen: no security protocol is defined for listener {name}"
            ))
            .with_advice(format!(
                "Name the listener after one of {names}, or add --set {MAP}={name}:SASL_SSL."
            ))
        })
    }
}

/// One listener, which may have several addresses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listener {
    pub name: String,
    pub protocol: Protocol,
    /// At least one; a port may be 0.
    pub addresses: Vec<HostPort>,
    /// Where its clients are told to connect, if that was said; a port may be 0.
    pub advertise: Option<HostPort>,
}

impl Listener {
    /// A setting of Kafka for this listener, or for all. `is_own` leaves out the latter.
    pub fn setting<'a>(
        &self,
        settings: &'a Overrides,
        name: &str,
        is_own: bool,
    ) -> Option<&'a str> {
        let own = format!("listener.name.{}.{name}", self.name.to_ascii_lowercase());
        let shared = settings.get(name).filter(|_| !is_own);
        settings.get(&own).or(shared).map(String::as_str)
    }

    /// Whether only this machine can reach the listener.
    pub fn is_local(&self) -> bool {
        self.addresses.iter().all(is_loopback)
    }
}

const OF_ONE: &str = "listener.name.";

/// A setting as it is looked for: Kafka wants the listener's name in lower case, and people write it as it is.
pub fn as_named(setting: String) -> String {
    let own = setting.strip_prefix(OF_ONE);
    match own.and_then(|rest| rest.split_once('.')) {
        Some((name, rest)) => format!("{OF_ONE}{}.{rest}", name.to_ascii_lowercase()),
        None => setting,
    }
}

/// Warnings about settings for listeners that do not exist.
pub fn unknown_listener_warnings(listeners: &[Listener], settings: &Overrides) -> Vec<String> {
    let line = |(setting, name)| {
        format!("the setting {setting} has no effect: there is no listener {name}")
    };
    unknown_listeners(listeners, settings)
        .into_iter()
        .map(line)
        .collect()
}

/// The settings for listeners that do not exist, each with the name of its listener.
pub(crate) fn unknown_listeners<'a>(
    listeners: &[Listener],
    settings: &'a Overrides,
) -> Vec<(&'a str, &'a str)> {
    let of_controllers = settings.get("controller.listener.names");
    let of_controllers = of_controllers.map_or("", String::as_str).split(',');
    let of_controllers: Vec<&str> = of_controllers.map(str::trim).collect();
    let is_known = |name: &str| {
        let mut names = listeners.iter().map(|listener| &*listener.name);
        let is_it = |one: &str| one.eq_ignore_ascii_case(name);
        names.any(is_it) || of_controllers.iter().any(|one| is_it(one))
    };
    let unknown = |setting: &'a String| {
        let (name, _) = setting.strip_prefix(OF_ONE)?.split_once('.')?;
        (!is_known(name)).then_some((setting.as_str(), name))
    };
    settings.keys().filter_map(unknown).collect()
}

/// Joins the addresses by the names of their listeners.
pub fn gather(
    listen: Vec<NamedAddress>,
    advertise: Vec<NamedAddress>,
    settings: &Overrides,
) -> Result<Vec<Listener>, Failure> {
    let mut listeners: Vec<Listener> = Vec::new();
    for NamedAddress { name, at } in listen {
        let name = name.unwrap_or_else(|| OPEN.to_string());
        match listeners.iter_mut().find(|known| known.name == name) {
            Some(known) => known.addresses.push(at),
            None => listeners.push(Listener {
                protocol: Protocol::of_listener(&name, settings)?,
                name,
                addresses: vec![at],
                advertise: None,
            }),
        }
    }
    for NamedAddress { name, at } in advertise {
        if is_everywhere(&at.host) {
            return Err(
                Failure::new(format!("advertise: no client can connect to {}", at.host))
                    .with_advice(
                        "Specify the host name or address at which clients reach this machine.",
                    ),
            );
        }
        let found = match &name {
            // The first one, whatever it is called.
            None => listeners.first_mut(),
            Some(name) => listeners.iter_mut().find(|known| known.name == *name),
        };
        let Some(listener) = found else {
            let name = name.as_deref().unwrap_or(OPEN);
            return Err(
                Failure::new(format!("advertise: there is no listener {name}"))
                    .with_advice(format!("Add the listener: --listen {name}://0.0.0.0:9092")),
            );
        };
        if let Some(first) = listener.advertise.replace(at) {
            let name = &listener.name;
            return Err(Failure::new(format!(
                "advertise: {name} has two addresses, one of which is {first}"
            ))
            .with_advice("Advertise one address per listener."));
        }
    }
    Ok(listeners)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listeners(
        listen: &[&str],
        advertise: &[&str],
        settings: &[(&str, &str)],
    ) -> Result<Vec<Listener>, String> {
        let listen: Result<Vec<_>, String> = listen.iter().map(|text| text.parse()).collect();
        let advertise: Result<_, String> = advertise.iter().map(|text| advertised(text)).collect();
        let settings = settings.iter();
        let settings = settings.map(|(name, value)| (name.to_string(), value.to_string()));
        gather(listen?, advertise?, &settings.collect()).map_err(|failure| failure.to_string())
    }

    #[test]
    fn listeners_are_told_apart_by_their_names() {
        let found = listeners(
            &[
                "SASL_SSL://0.0.0.0:9092",
                "127.0.0.1:9093",
                "inside://:9094",
                "[::1]:9093",
            ],
            &["broker.example", "plaintext://localhost:1"],
            &[(MAP, "PLAINTEXT:PLAINTEXT, INSIDE:SSL")],
        )
        .unwrap();
        let names: Vec<_> = found
            .iter()
            .map(|one| (&*one.name, one.addresses.len()))
            .collect();
        assert_eq!(names, [("SASL_SSL", 1), ("PLAINTEXT", 2), ("INSIDE", 1)]);
        assert_eq!(
            found[0].protocol,
            Protocol {
                tls: true,
                sasl: true
            }
        );
        assert_eq!(
            found[2].protocol,
            Protocol {
                tls: true,
                sasl: false
            }
        );
        assert_eq!(found[0].advertise, Some(HostPort::new("broker.example", 0)));
        assert_eq!(found[1].advertise, Some(HostPort::new("localhost", 1)));
        assert_eq!(found[2].addresses, [HostPort::new("0.0.0.0", 9094)]);
        assert!(!found[2].is_local());
        assert!(listeners(&["localhost:1"], &[], &[]).unwrap()[0].is_local());
        assert!(!listeners(&["0.0.0.0:1"], &[], &[]).unwrap()[0].is_local());
    }

    #[test]
    fn advertised_address_without_a_host_has_the_machines_name() {
        let own = HostPort::new(host_name().unwrap(), 7);
        for text in ["PLAINTEXT://:7", ":7"] {
            let found = listeners(&["PLAINTEXT://:1"], &[text], &[]).unwrap();
            assert_eq!(found[0].advertise.as_ref(), Some(&own), "{text}");
        }
    }

    #[test]
    fn what_does_not_fit_is_told_by_name() {
        for (listen, advertise, why) in [
            ("INSIDE://x:1", "x", "defined for listener INSIDE"),
            ("x:1", "OTHER://x:1", "no listener OTHER"),
            ("x:1", "0.0.0.0:1", "no client can connect"),
            ("://x:1", "x", "invalid listener name"),
        ] {
            let refused = listeners(&[listen], &[advertise], &[]).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
        let twice = listeners(&["x:1"], &["a:1", "b:1"], &[]).unwrap_err();
        assert!(twice.contains("two addresses"), "{twice}");
    }

    #[test]
    fn a_setting_for_a_listener_names_one() {
        let all = listeners(&["SSL://x:1"], &[], &[]).unwrap();
        let set = ["SSL", "ssl", "sssl"].map(|name| {
            let setting = format!("listener.name.{name}.ssl.client.auth");
            (as_named(setting), "required".to_string())
        });
        let told = unknown_listener_warnings(&all, &Overrides::from(set));
        assert_eq!(told.len(), 1);
        assert!(told[0].contains("no listener sssl"), "{told:?}");
    }

    #[test]
    fn a_setting_for_one_listener_counts_before_that_for_all() {
        let set = [
            ("ssl.client.auth", "none"),
            ("listener.name.ssl.ssl.client.auth", "required"),
        ];
        let set: Overrides = set
            .iter()
            .map(|(n, v)| (n.to_string(), v.to_string()))
            .collect();
        let all = listeners(&["SSL://x:1", "SASL_SSL://x:2"], &[], &[]).unwrap();
        let value = |at: usize, is_own| all[at].setting(&set, "ssl.client.auth", is_own);
        assert_eq!(
            (value(0, false), value(1, false)),
            (Some("required"), Some("none"))
        );
        assert_eq!(value(1, true), None);
    }
}
