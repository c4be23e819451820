//! Applies the default listeners of Kafka's images, and the host and port settings that Kafka 3 removed.

use super::{merged, pairs};
use crate::config::Settings;
use crate::failure::Failure;
use crate::host::ports::host_name;
use crate::listener::{self, NamedAddress};
use crate::units::is_everywhere;
use millrace_meta::Overrides;
use millrace_plumbing::host_port::HostPort;
use millrace_plumbing::text::visible;

const DEFAULT_PORT: u16 = 9092;
/// A published port cannot reach a loopback listener.
const EVERYWHERE: &str = "0.0.0.0";

/// A host and a port, of which either may be unset.
struct Parts {
    host: Option<String>,
    port: Option<u16>,
}

impl Parts {
    /// Takes `PREFIXhost.name` and `PREFIXport` out of `set`. As in Kafka 2, a list of listeners overrides them.
    fn take(
        set: &mut Overrides,
        prefix: &str,
        is_overridden: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Parts, Failure> {
        let [host, port] = ["host.name", "port"].map(|name| {
            let name = format!("{prefix}{name}");
            let value = set.remove(&name).filter(|value| !value.is_empty())?;
            if is_overridden {
                warnings.push(format!("{name} is ignored: the listeners are configured"));
                return None;
            }
            Some((name, value))
        });
        let invalid = |(name, value): (String, String), kind: &str| {
            let variable = format!("KAFKA_{}", name.to_ascii_uppercase().replace('.', "_"));
            Failure::new(format!("set: {name}: `{}` is not {kind}", visible(&value))).with_advice(
                format!("Correct {variable}, or replace it with KAFKA_ADVERTISED_LISTENERS."),
            )
        };
        let host = host.map(|host| match listener::advertised(&host.1) {
            Ok(NamedAddress { name: None, at }) if at.port == 0 => Ok(at.host),
            Ok(_) | Err(_) => Err(invalid(host, "a host name")),
        });
        let port = port.map(|port| {
            let parsed = port.1.parse::<u16>();
            parsed.map_err(|_| invalid(port, "a port number"))
        });
        Ok(Parts {
            host: host.transpose()?,
            port: port.transpose()?,
        })
    }
}

/// Files for Bitnami's image rely on this default. Without it, the controller's port would serve clients, usually without authentication.
pub(super) fn default_controller_name(settings: &mut Settings) {
    const NAME: &str = "CONTROLLER";
    let set = merged(settings);
    let is_in = |setting: &str| {
        let list = set.get(setting).map_or("", String::as_str);
        let mut names = list.split(',').filter_map(|entry| entry.split_once("://"));
        names.any(|(name, _)| name.trim().eq_ignore_ascii_case(NAME))
    };
    if is_in("listeners") && !is_in("advertised.listeners") {
        let default = [("controller.listener.names".to_owned(), NAME.to_owned())];
        settings.set.insert(0, pairs(default.into()));
    }
}

pub(in crate::config) fn default_listeners(
    settings: &mut Settings,
    set: &mut Overrides,
    warnings: &mut Vec<String>,
) -> Result<(), Failure> {
    let (has_listen, has_advertise) = (!settings.listen.is_empty(), !settings.advertise.is_empty());
    let has_named = settings.advertise.iter().any(|one| one.name.is_some());
    let bound = Parts::take(set, "", has_listen || has_named, warnings)?;
    let advertised = Parts::take(set, "advertised.", has_advertise, warnings)?;
    let address = |name, host: &str, port| NamedAddress {
        name,
        at: HostPort::new(host, port),
    };
    let host = bound.host.as_deref().unwrap_or(EVERYWHERE);
    let port = bound.port.unwrap_or(DEFAULT_PORT);
    if !has_listen {
        for one in &settings.advertise {
            let has_port = one.name.is_some() && one.at.port != 0;
            let port = if has_port { one.at.port } else { port };
            settings.listen.push(address(one.name.clone(), host, port));
        }
        if !has_advertise {
            settings.listen.push(address(None, host, port));
        }
    }
    let is_alone = settings.cluster_seeds.is_empty() && settings.peer_listen.is_none();
    let is_default = !has_listen && !has_advertise && is_alone;
    if is_default || advertised.host.is_some() || advertised.port.is_some() {
        let first = &settings.listen[0].at;
        let own_name = match &first.host {
            host if !is_everywhere(host) => Some(host.clone()),
            _ if is_alone => None,
            _ => host_name(),
        };
        let host = advertised.host.or(own_name);
        let port = advertised.port.unwrap_or(first.port);
        let host = host.as_deref().unwrap_or("localhost");
        settings.advertise.push(address(None, host, port));
    }
    Ok(())
}
