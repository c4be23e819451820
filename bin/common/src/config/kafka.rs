//! Translates the Kafka settings that have a flag of their own: listeners, log directories, the node ID and the controller quorum.

use super::standalone::OtherNodes;
use super::{Settings, data_dirs};
use crate::failure::Failure;
use crate::host::ports::host_name;
use crate::listener::{self, NamedAddress, Protocol};
use crate::units::{NameValues, peer_address};
use crate::user_input::IN_USE;
use millrace_meta::config::{check_fixed, startup_warnings};
use millrace_meta::{ConfigError, Overrides};
use millrace_plumbing::host_port::HostPort;
use millrace_security::config_providers;
use std::path::{Path, PathBuf};

const CREATE_IDENTITY: &str = "Nodes authenticate each other with mutual TLS instead: create certificates with \
                               `millrace cluster authority`, and start each node with --peer-identity, adding \
                               --peer-identity-optional if the cluster is running.";

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// These enforce the same ACLs as [`AUTHORIZER`], and only store them elsewhere.
const ZOOKEEPER_AUTHORIZERS: [&str; 2] = [
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// Takes the `--set` values out of `settings`. The last value of a name counts.
fn take_set(settings: &mut Settings) -> Overrides {
    let pairs = settings.set.drain(..).flat_map(|some| some.0);
    pairs
        .map(|(name, value)| (listener::as_named(name), value))
        .collect()
}

/// Resolves the placeholders of `config.providers`. Returns a sentence for each one that stays.
pub(super) fn resolve_placeholders(settings: &mut Settings) -> Vec<String> {
    let mut set = take_set(settings);
    let unresolved = config_providers::resolve(&mut set);
    settings.set = vec![NameValues(set.into_iter().collect())];
    unresolved
}

/// Fills in the flags that Kafka's settings stand for, and returns the other settings, checked. For a node without seeds, also
/// returns any evidence that it should have some.
pub(super) fn translate(
    settings: &mut Settings,
    warnings: &mut Vec<String>,
) -> Result<(Overrides, Option<OtherNodes>), Failure> {
    let mut set = take_set(settings);
    if let Some(class) = set.get_mut("authorizer.class.name")
        && ZOOKEEPER_AUTHORIZERS.contains(&class.trim())
    {
        *class = AUTHORIZER.to_owned();
    }
    let controller = ControllerListener {
        listen: take_listeners(&mut set, "listeners", &mut settings.listen, str::parse)?,
        advertise: take_listeners(
            &mut set,
            "advertised.listeners",
            &mut settings.advertise,
            listener::advertised,
        )?,
    };
    let mut set = check_fixed(&set).map_err(|error| match error {
        ConfigError::Unavailable {
            name,
            value,
            why,
            todo,
        } => Failure::new(format!("set: {name}={value} {why}")).with_advice(todo),
        error => Failure::new(format!("set: {error}")).with_advice(
            "The names, types and bounds are those of Apache Kafka's broker settings.",
        ),
    })?;
    take_data_dir(&mut set, settings, warnings)?;
    take_node_id(&mut set, settings, warnings)?;
    let mut other_nodes = follow_quorum(&set, controller, settings, warnings)?;
    let is_cluster = !settings.cluster_seeds.is_empty() || settings.peer_listen.is_some();
    if !items(&set, "zookeeper.connect").is_empty() {
        let mut warning = "zookeeper.connect is ignored: Millrace does not use ZooKeeper, nor the ACLs and users in it".to_owned();
        if !is_cluster {
            warning += "; without --cluster-seeds, this broker runs alone";
            other_nodes = other_nodes.or(OtherNodes::behind_zookeeper(settings.node_id, &set));
        }
        warnings.push(warning);
    }
    if is_cluster && settings.peer_identity.is_none() {
        check_inter_node_security(&set)?;
    }
    warn_of_replication(&set, is_cluster, warnings);
    warnings.extend(startup_warnings(&set));
    set.remove("zookeeper.connect");
    Ok((set, other_nodes))
}

fn items<'a>(set: &'a Overrides, name: &str) -> Vec<&'a str> {
    let items = set.get(name).into_iter().flat_map(|list| list.split(','));
    items
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .collect()
}

/// The addresses of Kafka's controller listener. Millrace carries all inter-node traffic there.
struct ControllerListener {
    listen: Option<HostPort>,
    advertise: Option<HostPort>,
}

/// Moves the client listeners in a setting to `flag`, and returns the address of the first controller listener.
fn take_listeners(
    set: &mut Overrides,
    name: &str,
    flag: &mut Vec<NamedAddress>,
    parse: impl Fn(&str) -> Result<NamedAddress, String>,
) -> Result<Option<HostPort>, Failure> {
    let addresses: Result<Vec<_>, String> = items(set, name).into_iter().map(parse).collect();
    let addresses = addresses.map_err(|why| Failure::new(format!("set: {name}: {why}")))?;
    set.remove(name);
    // Letting the flag win could replace a secured listener with an open one.
    if !addresses.is_empty() && !flag.is_empty() {
        return Err(Failure::new(format!("set: {name} is given twice")).with_advice(
            "Remove either this setting, or --listen and --advertise (MILLRACE_LISTEN and MILLRACE_ADVERTISE).",
        ));
    }
    let controllers = items(set, "controller.listener.names");
    let (of_controllers, of_clients): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| {
            let own = address.name.as_deref();
            own.is_some_and(|own| {
                controllers
                    .iter()
                    .any(|name| name.eq_ignore_ascii_case(own))
            })
        });
    flag.extend(of_clients);
    Ok(of_controllers.into_iter().next().map(|address| address.at))
}

fn take_data_dir(
    set: &mut Overrides,
    settings: &mut Settings,
    warnings: &mut Vec<String>,
) -> Result<(), Failure> {
    let name = if items(set, "log.dirs").is_empty() {
        "log.dir"
    } else {
        "log.dirs"
    };
    let mut dirs: Vec<PathBuf> = items(set, name).into_iter().map(PathBuf::from).collect();
    set.retain(|name, _| name != "log.dirs" && name != "log.dir");
    if dirs.is_empty() {
        return Ok(());
    }
    if !settings.data_dir.is_empty() {
        if dirs != settings.data_dir {
            let own = settings.data_dir.iter().map(|dir| dir.to_string_lossy());
            let own = own.collect::<Vec<_>>().join(", ");
            warnings.push(format!("{name} is ignored: --data-dir is {own}"));
        }
        return Ok(());
    }
    // Starting there would serve an empty broker on top of Kafka's records.
    let is_kafkas = |dir: &Path| dir.join("meta.properties").exists() && !dir.join(IN_USE).exists();
    if let Some(dir) = dirs.iter().find(|dir| is_kafkas(dir)) {
        let all: Vec<_> = dirs.iter().map(|dir| dir.to_string_lossy()).collect();
        return Err(Failure::new(format!(
            "{name}: {} is a log directory of Apache Kafka, which Millrace cannot serve in place",
            dir.display()
        ))
        .with_advice(format!(
            "Start with --data-dir NEW_DIR. To keep the records, first run `millrace adopt {} --data-dir NEW_DIR`.",
            all.join(" ")
        )));
    }
    if let Some(why) = data_dirs::why_only_first(&dirs, settings.journal_dir.is_some()) {
        dirs.truncate(1);
        warnings.push(format!("{name}: only {} is used: {why}", dirs[0].display()));
    }
    settings.data_dir = dirs;
    Ok(())
}

fn take_node_id(
    set: &mut Overrides,
    settings: &mut Settings,
    warnings: &mut Vec<String>,
) -> Result<(), Failure> {
    let mut take = |name: &str| {
        let id: i32 = set.remove(name)?.parse().expect("checked as an integer");
        // Kafka's way to say that broker.id is not set.
        (id != -1).then_some(id)
    };
    let id = match (take("node.id"), take("broker.id")) {
        (Some(node), Some(broker)) if node != broker => {
            return Err(
                Failure::new(format!("set: node.id is {node}, but broker.id is {broker}"))
                    .with_advice("Remove broker.id, which is the old name of node.id."),
            );
        }
        (node, broker) => node.or(broker),
    };
    match (settings.node_id, id) {
        (Some(own), Some(id)) if own != id => {
            warnings.push(format!("node.id is ignored: --node-id is {own}"))
        }
        (own, id) => settings.node_id = own.or(id),
    }
    Ok(())
}

/// An entry of `controller.quorum.voters` or `controller.quorum.bootstrap.servers`.
struct Controller {
    id: Option<i32>,
    address: HostPort,
}

impl Controller {
    fn parse(entry: &str) -> Result<Controller, String> {
        let (id, address) = match entry.split_once('@') {
            Some((id, address)) => {
                let id = id
                    .trim()
                    .parse()
                    .map_err(|_| format!("`{entry}` is not ID@HOST:PORT"))?;
                (Some(id), address)
            }
            None => (None, entry),
        };
        let address = peer_address(address)?;
        Ok(Controller { id, address })
    }

    /// Whether this is the node itself. `None` if that depends on the addresses of the host name.
    fn is_this_node(&self, own: &ControllerListener, settings: &Settings) -> Option<bool> {
        if let Some((id, own_id)) = self.id.zip(settings.node_id) {
            return Some(id == own_id);
        }
        let own_port = own.listen.as_ref().map(|listen| listen.port);
        if own_port.is_some_and(|port| port != self.address.port) {
            return Some(false);
        }
        let host = &self.address.host;
        let clients = settings
            .listen
            .iter()
            .chain(&settings.advertise)
            .map(|named| &named.at);
        let mut addresses = clients.chain(&own.listen).chain(&own.advertise);
        // The full name of a pod may not resolve before the pod is ready.
        let is_own_name = |name: String| *host == name || host.starts_with(&format!("{name}."));
        let is_local = ["localhost", "127.0.0.1", "::1"].contains(&host.as_str())
            || addresses.any(|address| address.host == *host)
            || host_name().is_some_and(is_own_name);
        is_local.then_some(true)
    }
}

/// Makes several controllers the cluster's seeds. A single one cannot be joined, as it does not listen for other nodes.
fn follow_quorum(
    set: &Overrides,
    own: ControllerListener,
    settings: &mut Settings,
    warnings: &mut Vec<String>,
) -> Result<Option<OtherNodes>, Failure> {
    let name = if items(set, "controller.quorum.voters").is_empty() {
        "controller.quorum.bootstrap.servers"
    } else {
        "controller.quorum.voters"
    };
    let entries = items(set, name);
    if entries.is_empty() {
        return Ok(None);
    }
    if !settings.cluster_seeds.is_empty() {
        warnings.push(format!(
            "{name} is ignored: --cluster-seeds names the other nodes"
        ));
        return Ok(None);
    }
    if let [only] = entries[..] {
        let roles = items(set, "process.roles");
        let may_vote = roles.is_empty() || roles.contains(&"controller");
        // An invalid entry is not this node either.
        let address = match Controller::parse(only).ok().filter(|_| may_vote) {
            None => None,
            Some(only) => match only.is_this_node(&own, settings) {
                Some(true) => return Ok(None),
                Some(false) => None,
                None => Some(only.address),
            },
        };
        return Ok(Some(OtherNodes::Controller {
            setting: name,
            address,
        }));
    }
    let controllers: Result<Vec<_>, String> = entries.into_iter().map(Controller::parse).collect();
    let controllers = controllers.map_err(|why| Failure::new(format!("set: {name}: {why}")))?;
    let own_entry = controllers
        .iter()
        .find(|one| one.id.is_some() && one.id == settings.node_id);
    let advertise = own_entry
        .map(|entry| entry.address.clone())
        .or(own.advertise);
    settings.peer_advertise = settings.peer_advertise.take().or(advertise);
    settings.peer_listen = settings.peer_listen.take().or(own.listen);
    settings.cluster_seeds = controllers.into_iter().map(|one| one.address).collect();
    Ok(None)
}

/// Checks a cluster member without `--peer-identity` for settings that ask to protect inter-node traffic.
fn check_inter_node_security(set: &Overrides) -> Result<(), Failure> {
    let is_secure = |listener: &&str| {
        Protocol::of_listener(listener, set).is_ok_and(|protocol| protocol.tls || protocol.sasl)
    };
    for name in [
        "security.inter.broker.protocol",
        "inter.broker.listener.name",
        "controller.listener.names",
    ] {
        let Some(listener) = items(set, name).into_iter().find(is_secure) else {
            continue;
        };
        return Err(Failure::new(format!(
            "set: {name}={listener} asks for TLS or SASL between nodes, but this node has no --peer-identity"
        ))
        .with_advice(CREATE_IDENTITY));
    }
    Ok(())
}

fn warn_of_replication(set: &Overrides, is_cluster: bool, warnings: &mut Vec<String>) {
    let (replicas_max, instead) = if is_cluster {
        (3, "internal topics have one replica per node, up to three")
    } else {
        (
            1,
            "this node is not part of a cluster, so internal topics have one replica",
        )
    };
    for name in [
        "offsets.topic.replication.factor",
        "share.coordinator.state.topic.replication.factor",
        "transaction.state.log.replication.factor",
    ] {
        let wanted = set.get(name).and_then(|value| value.parse::<i16>().ok());
        if wanted.is_some_and(|wanted| wanted > replicas_max) {
            warnings.push(format!("{name} is ignored: {instead}"));
        }
    }
    for name in [
        "share.coordinator.state.topic.min.isr",
        "transaction.state.log.min.isr",
    ] {
        if is_cluster && set.get(name).is_some_and(|value| value == "1") {
            warnings.push(format!(
                "{name} is ignored: internal topics created with three replicas use min.insync.replicas=2"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One of three combined nodes, as a production `server.properties` has it.
    const MEMBER: &str = "process.roles=broker,controller; node.id=12; log.dirs=/no/such/dir;\
        controller.quorum.voters=11@a:9093,12@b:9093,13@c:9093; controller.listener.names=CONTROLLER;\
        listeners=PLAINTEXT://:9092,CONTROLLER://:9093; advertised.listeners=PLAINTEXT://b:9092;\
        offsets.topic.replication.factor=3; transaction.state.log.replication.factor=3;\
        transaction.state.log.min.isr=2; min.insync.replicas=2; num.io.threads=16";

    fn translated(flags: &str, set: &str) -> Result<(Settings, Vec<String>), String> {
        let mut settings = super::super::parse_file(flags).unwrap();
        settings.set = vec![set.parse().unwrap()];
        let mut warnings = Vec::new();
        translate(&mut settings, &mut warnings).map_err(|failure| failure.to_string())?;
        Ok((settings, warnings))
    }

    fn only_warning(flags: &str, set: &str) -> String {
        let (_, mut warnings) = translated(flags, set).unwrap();
        assert_eq!(warnings.len(), 1, "{set}: {warnings:?}");
        warnings.remove(0)
    }

    #[test]
    fn min_isr_of_one_is_warned_about_only_in_a_cluster() {
        let warning = only_warning("", &MEMBER.replace("min.isr=2", "min.isr=1"));
        assert!(warning.contains("min.insync.replicas=2"), "{warning}");
        let (_, warnings) = translated("", "transaction.state.log.min.isr=1").unwrap();
        assert_eq!(warnings, Vec::<String>::new());
    }

    #[test]
    fn quorum_voters_become_the_cluster() {
        let (settings, warnings) = translated("", MEMBER).unwrap();
        assert_eq!(warnings, Vec::<String>::new());
        let seeds = ["a", "b", "c"].map(|host| HostPort::new(host, 9093));
        assert_eq!(settings.cluster_seeds, seeds);
        assert_eq!(settings.peer_listen, Some(HostPort::new("0.0.0.0", 9093)));
        assert_eq!(settings.peer_advertise.as_ref(), Some(&seeds[1]));
        assert_eq!(settings.node_id, Some(12));
        assert_eq!(settings.data_dir, [Path::new("/no/such/dir")]);
        assert_eq!((settings.listen.len(), settings.advertise.len()), (1, 1));

        let broker = "process.roles=broker; node.id=4; controller.quorum.bootstrap.servers=a:9093,b:9093,c:9093";
        let (settings, _) = translated("", broker).unwrap();
        assert_eq!(settings.cluster_seeds, seeds);
        assert_eq!(
            (settings.peer_listen, settings.peer_advertise),
            (None, None)
        );
    }

    #[test]
    fn every_log_directory_becomes_a_data_directory() {
        for flags in ["", "data-dir = [\"/no/a\", \"/no/b\"]"] {
            let (settings, warnings) = translated(flags, "log.dirs=/no/a, /no/b").unwrap();
            assert_eq!(settings.data_dir, ["/no/a", "/no/b"].map(PathBuf::from));
            assert_eq!(warnings, Vec::<String>::new());
        }
    }

    #[test]
    fn single_controller_that_is_this_node_means_a_single_node() {
        for (set, is_own) in [
            ("node.id=1; controller.quorum.voters=1@broker:29093", true),
            ("controller.quorum.bootstrap.servers=localhost:9093", true),
            ("node.id=2; controller.quorum.voters=1@broker:29093", false),
            (
                "process.roles=broker; controller.quorum.bootstrap.servers=localhost:9093",
                false,
            ),
            (
                "controller.quorum.bootstrap.servers=other.example:9093",
                false,
            ),
        ] {
            let mut settings = Settings {
                set: vec![set.parse().unwrap()],
                ..Settings::default()
            };
            let (_, other_nodes) = translate(&mut settings, &mut Vec::new()).unwrap();
            assert_eq!(other_nodes.is_none(), is_own, "{set}");
            assert_eq!(settings.cluster_seeds, []);
        }
    }

    #[test]
    fn cluster_that_asks_for_inter_node_security_needs_an_identity() {
        for secure in [
            "security.inter.broker.protocol=SSL",
            "inter.broker.listener.name=SASL_PLAINTEXT",
            "listener.security.protocol.map=controller:SSL",
        ] {
            let member = format!("{MEMBER};{secure}");
            let error = translated("", &member).unwrap_err();
            assert!(error.contains("--peer-identity"), "{error}");
            assert!(translated("peer-identity = \"node.pem\"", &member).is_ok());
            assert_eq!(translated("", secure).unwrap().1, Vec::<String>::new());
        }
    }

    #[test]
    fn inter_node_security_is_required_with_any_flags_and_letter_case() {
        let map = "listener.security.protocol.map=INTERNAL:SSL";
        for flags in ["cluster-seeds = \"a,b,c\"", "peer-listen = \"a:9191\""] {
            for request in [
                "inter.broker.listener.name=sasl_ssl",
                "inter.broker.listener.name=internal",
                "inter.broker.listener.name=INTERNAL",
                "controller.listener.names=INTERNAL",
            ] {
                let error = translated(flags, &format!("{map}; {request}")).unwrap_err();
                assert!(error.contains("--peer-identity"), "{error}");
            }
        }
    }

    #[test]
    fn what_is_only_partly_honoured_is_warned_about() {
        let cluster = "cluster-seeds = \"a,b,c\"";
        for (flags, set, expected) in [
            (
                "journal-dir = \"/j\"",
                "log.dirs=/no/a,/no/b",
                "only /no/a is used",
            ),
            ("data-dir = \"/x\"", "log.dir=/y", "--data-dir is /x"),
            ("node-id = 1", "broker.id=2", "--node-id is 1"),
            ("", "offsets.topic.replication.factor=3", "one replica"),
            (cluster, "offsets.topic.replication.factor=4", "up to three"),
            (
                cluster,
                "controller.quorum.voters=1@x:1,2@y:1",
                "--cluster-seeds",
            ),
        ] {
            let warning = only_warning(flags, set);
            assert!(warning.contains(expected), "{warning}");
        }
    }

    #[test]
    fn contradictions_are_rejected() {
        for (flags, set, expected) in [
            ("", "node.id=1; broker.id=2", "broker.id is 2"),
            ("listen = \"a:1\"", "listeners=SSL://:1", "given twice"),
            ("", "controller.quorum.voters=x@a:1,2@b:1", "ID@HOST:PORT"),
        ] {
            let error = translated(flags, set).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
