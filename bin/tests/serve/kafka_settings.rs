//! Starts brokers with the configuration that Kafka's users already have: `server.properties`, keystores and JAAS lines.

use crate::wire::Wire;
use crate::{Broker, Dir, millrace, refusal};
use millrace_wire::config_codes::{operation, resource};
use millrace_wire::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../net/tests/data/tls");

fn write(dir: &Dir, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = dir.0.join(name);
    std::fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// `millrace serve` with this `server.properties`, in `dir`.
fn serve(dir: &Dir, properties: impl AsRef<[u8]>) -> Command {
    let mut command = millrace();
    command.args([
        "serve",
        "--config",
        &write(dir, "server.properties", properties),
    ]);
    command.args([
        "--admin-listen",
        "127.0.0.1:0",
        "--shards",
        "1",
        "--memory",
        "128MiB",
    ]);
    command.current_dir(&dir.0);
    command
}

fn log(dir: &Dir) -> String {
    std::fs::read_to_string(dir.0.join("log")).unwrap()
}

fn start(dir: &Dir, command: &mut Command) -> Broker {
    command.stderr(std::fs::File::create(dir.0.join("log")).unwrap());
    Broker::spawn(command).unwrap_or_else(|| panic!("it does not start: {}", log(dir)))
}

fn has_warning(dir: &Dir, text: &str) -> bool {
    log(dir)
        .lines()
        .any(|line| line.contains("WARN") && line.contains(text))
}

/// The deadline only ends a test that hangs.
fn eventually(what: &str, mut is_done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is_done() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Sets dynamic settings of node 1, and returns the error code.
fn alter(address: &str, settings: &[(&str, &str)]) -> i16 {
    let set = |(name, value): &(&str, &str)| AlterableConfig {
        name: name.to_string().into(),
        config_operation: operation::SET,
        value: Some(value.to_string().into()),
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: resource::BROKER,
            resource_name: "1".into(),
            configs: settings.iter().map(set).collect(),
        }],
        validate_only: false,
    };
    Wire::connect(address).call(&request, 1).responses[0].error_code
}

/// Whether `topic list` succeeds with this `client.properties`.
fn connects(dir: &Dir, address: &str, properties: &str) -> bool {
    let file = write(dir, "client.properties", properties);
    let list = [
        "topic",
        "list",
        "--bootstrap",
        address,
        "--command-config",
        &file,
    ];
    millrace().args(list).output().unwrap().status.success()
}

#[test]
fn server_properties_configures_a_single_node() {
    let dir = Dir::new("server-properties");
    let text = "process.roles=broker,controller\r\nnode.id = 7 \r\n\
        controller.quorum.bootstrap.servers=localhost:9093\r\n\
        listeners=PLAINTEXT://127.0.0.1:0,\\\r\n  CONTROLLER://:9093\r\n\
        inter.broker.listener.name=PLAINTEXT\r\ncontroller.listener.names=CONTROLLER\r\n\
        log.dirs=kraft-logs\r\noffsets.topic.replication.factor=1\r\nnum.io.threads=8\r\n\
        config.providers=env\r\n\
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\r\n\
        broker.rack=${env:ZONE}\r\nreplica.selector.class=com.example.Nearest\r\n";
    let latin_1 = [b"# gr\xfcn\r\n", text.as_bytes()].concat();
    let broker = start(&dir, serve(&dir, latin_1).env("ZONE", "eu-1a"));
    let described = broker.client_ok(&["cluster", "describe"], "");
    let is_node = |line: &str| line.starts_with("7 ") && line.contains("eu-1a");
    assert!(described.lines().any(is_node), "{described}");
    assert!(dir.0.join("kraft-logs/manifest.json").exists());
    assert!(
        has_warning(&dir, "replica.selector.class is ignored"),
        "{}",
        log(&dir)
    );
    assert!(!has_warning(&dir, "config.providers"), "{}", log(&dir));
}

#[test]
fn server_properties_of_three_voters_bootstrap_one_cluster() {
    let sockets = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let peers = sockets.map(|socket| socket.local_addr().unwrap());
    let ids = [30, 10, 20];
    let voters: Vec<String> = ids
        .iter()
        .zip(peers)
        .map(|(id, at)| format!("{id}@{at}"))
        .collect();
    let voters = voters.join(",");
    let dirs = ids.map(|id| Dir::new(&format!("voter-{id}")));
    let brokers = std::thread::scope(|scope| {
        let starting = [0, 1, 2].map(|n| {
            let (dir, id, peer) = (&dirs[n], ids[n], peers[n]);
            let text = format!(
                "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters={voters}\n\
                 listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{peer}\ncontroller.listener.names=CONTROLLER\n\
                 default.replication.factor=3\nmin.insync.replicas=2\noffsets.topic.replication.factor=3\n\
                 transaction.state.log.replication.factor=3\ntransaction.state.log.min.isr=2\n"
            );
            scope.spawn(move || start(dir, &mut serve(dir, text)))
        });
        starting.map(|thread| thread.join().unwrap())
    });
    eventually("every node lists all three under their IDs", || {
        brokers.iter().all(|broker| {
            let described = broker.client_ok(&["cluster", "describe"], "");
            let has = |id: &i32| {
                described
                    .lines()
                    .any(|line| line.starts_with(&format!("{id} ")))
            };
            ids.iter().all(has)
        })
    });
    assert!(!has_warning(&dirs[0], "is ignored"), "{}", log(&dirs[0]));
}

#[test]
fn log_directory_of_kafka_is_not_served_as_if_it_were_empty() {
    let dir = Dir::new("kafkas-log-dir");
    std::fs::create_dir(dir.0.join("logs")).unwrap();
    write(&dir, "logs/meta.properties", "node.id=1\n");
    let message = refusal(&mut serve(
        &dir,
        "log.dirs=logs\nlisteners=PLAINTEXT://127.0.0.1:0",
    ));
    assert!(
        message.contains("`millrace adopt logs --data-dir"),
        "{message}"
    );
    assert_eq!(std::fs::read_dir(dir.0.join("logs")).unwrap().count(), 1);
}

#[test]
fn empty_variables_are_unset() {
    let dir = Dir::new("empty-variables");
    let mut command = serve(&dir, "listeners=PLAINTEXT://127.0.0.1:0");
    for name in ["ADVERTISE", "CLUSTER_SEEDS", "NODE_ID", "TLS_CERT", "SET"] {
        command.env(format!("MILLRACE_{name}"), "");
    }
    let _broker = start(&dir, command.env("MILLRACE_PEER_IDENTITY", "\"\"\r"));
    assert!(
        has_warning(&dir, "MILLRACE_PEER_IDENTITY is empty"),
        "{}",
        log(&dir)
    );
}

#[test]
fn users_of_a_jaas_line_authenticate_on_their_listener() {
    const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let dir = Dir::new("jaas-users");
    let text = format!(
        "listeners=OTHER://127.0.0.1:0,CLIENTS://127.0.0.1:0\ninter.broker.listener.name=OTHER\n\
         listener.security.protocol.map=OTHER:SASL_PLAINTEXT,CLIENTS:SASL_PLAINTEXT\nsasl.enabled.mechanisms=PLAIN\n\
         listener.name.other.plain.sasl.jaas.config={MODULE} user_bob=\"bob-secret\";\n\
         listener.name.clients.plain.sasl.jaas.config={MODULE} \\\n  user_alice=\"alice-secret\";\n"
    );
    let broker = start(&dir, &mut serve(&dir, text));
    let authenticates = |user: &str, password: &str| {
        let client = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
             sasl.jaas.config={MODULE} username=\"{user}\" password=\"{password}\";"
        );
        connects(&dir, &broker.kafka, &client)
    };
    assert!(authenticates("alice", "alice-secret"));
    assert!(!authenticates("alice", "bob-secret"));
    assert!(!authenticates("bob", "bob-secret"));
    assert!(
        has_warning(&dir, "CLIENTS accepts PLAIN without TLS"),
        "{}",
        log(&dir)
    );
    assert!(!log(&dir).contains("-secret"), "{}", log(&dir));
}

#[test]
fn java_stores_serve_mutual_tls_and_are_replaced_dynamically() {
    let dir = Dir::new("java-stores");
    let text = format!(
        "listeners=SSL://127.0.0.1:0,PLAINTEXT://127.0.0.1:0\nssl.client.auth=required\n\
         ssl.keystore.type=PKCS12\nssl.keystore.location={STORES}/broker.p12\nssl.keystore.password=changeit\n\
         ssl.truststore.location={STORES}/trust.jks\nssl.truststore.password=changeit\n"
    );
    let broker = start(&dir, &mut serve(&dir, &text));
    let secure = broker.said.split("SSL://").nth(1).unwrap();
    let secure = secure.split_whitespace().next().unwrap();
    let trusts = |truststore: &str| {
        let client = format!(
            "security.protocol=SSL\nssl.endpoint.identification.algorithm=\n\
             ssl.truststore.location={STORES}/{truststore}\nssl.truststore.password=changeit\n\
             ssl.keystore.location={STORES}/client.p12\nssl.keystore.password=changeit\nssl.key.password=changeit\n"
        );
        connects(&dir, secure, &client)
    };
    assert!(trusts("trust.jks"));
    assert!(!trusts("self-signed.pem"));

    let missing = [("listener.name.ssl.ssl.keystore.location", "/no/such.p12")];
    assert_eq!(alter(&broker.kafka, &missing), 42, "INVALID_REQUEST");
    let renewed = format!("{STORES}/self-signed.pem");
    let only_at_startup = [("listener.name.ssl.ssl.enabled.protocols", "TLSv1.3")];
    assert_eq!(alter(&broker.kafka, &only_at_startup), 42);
    let settings = [("listener.name.ssl.ssl.keystore.location", renewed.as_str())];
    assert_eq!(alter(&broker.kafka, &settings), 0);
    eventually("the new certificate is served", || {
        trusts("self-signed.pem")
    });
    assert!(!trusts("trust.jks"));

    let wrong = refusal(&mut serve(
        &Dir::new("wrong-password"),
        text.replace("changeit", "other"),
    ));
    assert!(wrong.contains("Check ssl.keystore.password"), "{wrong}");
}

#[test]
fn address_override_raises_the_connection_limit() {
    let dir = Dir::new("address-override");
    let text = "listeners=PLAINTEXT://127.0.0.1:0\nmax.connections.per.ip=1\n\
                max.connections.per.ip.overrides=127.0.0.1:3";
    let broker = start(&dir, &mut serve(&dir, text));
    let api_versions = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    let mut open = Vec::new();
    let served = [(); 4].map(|()| {
        let mut stream = TcpStream::connect(&broker.kafka).unwrap();
        let response = stream
            .write_all(&api_versions)
            .and_then(|()| stream.read_exact(&mut [0; 4]));
        open.push(stream);
        response.is_ok()
    });
    assert_eq!(served, [true, true, true, false]);
}
