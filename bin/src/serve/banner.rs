//! Announces that the broker is ready: on standard output, and to systemd.

use super::logins;
use millrace_common::config::Config;
use millrace_common::host::{data_dirs, ports};
use millrace_common::listener::Listener;
use millrace_common::sockets::Listeners;
use millrace_common::units::CpuList;
use millrace_common::user_input::visible_path;
use millrace_common::version;
use millrace_http_admin as admin;
use millrace_net::CoreIds;
use millrace_plumbing::byte_size::ByteSize;
use millrace_plumbing::host_port::HostPort;
use millrace_security::mechanism::Mechanism;
use millrace_security::tls::ClientAuth;
use millrace_types::credentials::ScramHash;
use std::io::Write;
use std::net::IpAddr;

/// A few lines that say what is served, where, and how to send a first message.
pub fn announce(
    config: &Config,
    listeners: &Listeners,
    endpoints: &[millrace_http_records::Endpoint],
    control: &admin::Control,
) -> std::io::Result<()> {
    millrace_common::systemd::ready();
    let mut out = std::io::stdout().lock();
    writeln!(
        out,
        "millrace {} serves the Apache Kafka protocol",
        version::FULL
    )?;
    let cpus = CpuList(config.cpus.iter().copied().take(config.shards).collect());
    let shards = match config.shards {
        1 if !config.pins_shards => "1 shard".to_string(),
        more if !config.pins_shards => format!("{more} shards"),
        1 => format!("1 shard on CPU {cpus}"),
        more => format!("{more} shards on CPUs {cpus}"),
    };
    let memory = ByteSize(config.memory_bytes).human();
    let mut dirs = visible_path(&config.data_dir);
    for dir in &config.more_data_dirs {
        let note = if data_dirs::is_used(dir) {
            ""
        } else {
            " (offline)"
        };
        dirs += &format!(", {}{note}", visible_path(dir));
    }
    writeln!(out, "{shards}, {memory} of memory, data in {dirs}")?;
    let mut first = None;
    for bound in &listeners.of_node {
        let listener = &config.listeners[bound.listener];
        let at = HostPort::new(&bound.wanted.host, bound.socket.local_addr()?.port());
        match listener.name.as_str() {
            "PLAINTEXT" => writeln!(out, "listening on {at}")?,
            name => writeln!(out, "listening on {name}://{at}")?,
        }
        first.get_or_insert(at);
    }
    for (shard, own) in listeners.of_shards.iter().enumerate() {
        for bound in own {
            let at = HostPort::new(&bound.wanted.host, bound.socket.local_addr()?.port());
            // A node that joins a cluster may get an ID without room for cores, which its log reports.
            if let Ok(ids) = CoreIds::new(config.node_id, config.shards) {
                writeln!(out, "shard {shard} is broker {} on {at}", ids.id(shard))?;
            }
        }
    }
    for endpoint in endpoints {
        writeln!(out, "{endpoint}")?;
    }
    let scheme = if config.admin_uses_tls {
        "https"
    } else {
        "http"
    };
    writeln!(out, "admin on {scheme}://{}", control.address)?;
    let to = first.map_or(String::new(), |bound| client_flags(config, &bound));
    let auto_create = config.broker_settings.get("auto.create.topics.enable");
    if auto_create.is_some_and(|value| value.eq_ignore_ascii_case("false")) {
        writeln!(out, "a first topic:   millrace topic create topic1{to}")?;
    }
    writeln!(
        out,
        "a first message: echo hello | millrace produce topic1{to}"
    )?;
    writeln!(
        out,
        "and back again:  millrace consume topic1 --from beginning{to}"
    )?;
    if config.console != millrace_common::config::ConsoleMode::Off {
        writeln!(out, "web console:     {scheme}://{}", control.address)?;
    }
    out.flush()
}

/// The flags that a client on this machine needs for the first listener, which is bound to `bound`.
fn client_flags(config: &Config, bound: &HostPort) -> String {
    let listener = &config.listeners[0];
    let mut flags = match bootstrap_address(listener, bound) {
        default if default == HostPort::new("127.0.0.1", 9092) => String::new(),
        address => format!(" --bootstrap {address}"),
    };
    if listener.protocol.tls {
        flags += " --tls-ca FILE";
    }
    // --user authenticates as one of the cluster's users, with this mechanism.
    let has_scram = logins::has_users(listener, config).is_ok_and(|has_users| has_users)
        && logins::mechanisms(listener, config)
            .is_ok_and(|enabled| enabled.contains(&Mechanism::Scram(ScramHash::Sha512)));
    if config.client_auth(listener) == ClientAuth::Required
        || (listener.protocol.sasl && !has_scram)
    {
        flags += " --command-config FILE";
    } else if listener.protocol.sasl {
        let user = shell_word(config.first_user.as_deref().unwrap_or("NAME"));
        flags += &format!(" --user {user} --password-file FILE");
    }
    flags
}

/// With TLS this is the advertised address, because that is the one that the certificate has to name.
fn bootstrap_address(listener: &Listener, bound: &HostPort) -> HostPort {
    let wildcard = bound.host.parse().ok().filter(IpAddr::is_unspecified);
    let host = match (&listener.advertise, wildcard) {
        (Some(advertised), _) if listener.protocol.tls => {
            let port = Some(advertised.port).filter(|port| *port != 0);
            return HostPort::new(&advertised.host, port.unwrap_or(bound.port));
        }
        (_, None) => bound.host.clone(),
        (_, Some(_)) if listener.protocol.tls => {
            ports::host_name().unwrap_or_else(|| "127.0.0.1".to_string())
        }
        (_, Some(IpAddr::V4(_))) => "127.0.0.1".to_string(),
        (_, Some(IpAddr::V6(_))) => "::1".to_string(),
    };
    HostPort::new(host, bound.port)
}

fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.,=@:/".contains(c);
    if text.chars().all(is_plain) {
        text.to_string()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use millrace_common::config::Settings;

    #[derive(Parser)]
    struct Serve {
        #[command(flatten)]
        settings: Settings,
    }

    #[test]
    fn client_flags_match_the_listener() {
        for (flags, expected) in [
            ("--listen 0.0.0.0:9092", ""),
            ("--listen 10.0.0.5:9092", " --bootstrap 10.0.0.5:9092"),
            ("--listen [::]:9092", " --bootstrap [::1]:9092"),
            (
                "--listen SASL_SSL://0.0.0.0:9092 --advertise one.example --first-user it's",
                r" --bootstrap one.example:9092 --tls-ca FILE --user 'it'\''s' --password-file FILE",
            ),
            (
                "--listen SSL://127.0.0.1:9092 --tls-client-ca ca.pem",
                " --tls-ca FILE --command-config FILE",
            ),
            (
                "--listen SASL_PLAINTEXT://127.0.0.1:9092 --set sasl.enabled.mechanisms=SCRAM-SHA-256",
                " --command-config FILE",
            ),
        ] {
            let serve = Serve::parse_from(["serve"].into_iter().chain(flags.split(' ')));
            let config = serve.settings.resolve().unwrap();
            let bound = &config.listeners[0].addresses[0];
            assert_eq!(client_flags(&config, bound), expected, "{flags}");
        }
    }
}
