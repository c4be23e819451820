//! Tests of precedence, defaults and checks.

use super::*;

fn machine() -> host::Machine {
    host::Machine {
        cpus: vec![0, 1, 4],
        parallelism: 3,
        memory_bytes: 8 << 30,
    }
}

#[test]
fn defaults_need_nothing() {
    let config = Settings::default().with_defaults(&machine()).unwrap();
    assert_eq!(config.data_dir, PathBuf::from("./data"));
    assert_eq!(
        config.listeners[0].addresses,
        [HostPort::new("127.0.0.1", 9092)]
    );
    assert_eq!((config.shards, config.cpus.as_slice()), (3, &[0, 1, 4][..]));
    assert_eq!(config.memory_bytes, 3 << 30);
    assert_eq!(config.disk_reserve_bytes, 256 << 20);
    assert_eq!(config.admin_listen.to_string(), "127.0.0.1:9644");
}

#[test]
fn a_flag_beats_the_file_and_the_file_beats_the_default() {
    let file = parse_file(
        "data-dir = \"/file\"\nshards = 2\nmemory = \"1GiB\"\nlisten = \"0.0.0.0:1\"\n\
         [set]\n\"num.partitions\" = 3\n\"auto.create.topics.enable\" = false",
    )
    .unwrap();
    let flags = Settings {
        data_dir: vec!["/flag".into()],
        set: vec!["num.partitions=4".parse().unwrap()],
        ..Settings::default()
    };
    let config = flags.over(file).with_defaults(&machine()).unwrap();
    assert_eq!(config.data_dir, PathBuf::from("/flag"));
    assert_eq!(
        (config.shards, config.memory_bytes, config.node_id),
        (2, 1 << 30, 1)
    );
    assert_eq!(config.listeners[0].addresses, [HostPort::new("0.0.0.0", 1)]);
    let set = config.broker_settings.iter();
    let set: Vec<_> = set.map(|(n, v)| (n.as_str(), v.as_str())).collect();
    assert_eq!(
        set,
        [
            ("auto.create.topics.enable", "false"),
            ("num.partitions", "4")
        ]
    );
}

#[test]
fn data_directories_of_a_flag_replace_those_of_the_file() {
    let dirs = |flags: &[&str], file: &str| {
        let flags = Settings {
            data_dir: flags.iter().map(PathBuf::from).collect(),
            ..Settings::default()
        };
        let config = flags.over(parse_file(file).unwrap());
        let config = config.with_defaults(&machine()).unwrap();
        let dirs = config.data_dirs().map(|dir| dir.display().to_string());
        dirs.collect::<Vec<_>>()
    };
    let two = "data-dir = [\"/a\", \"/b\"]";
    assert_eq!(dirs(&[], two), ["/a", "/b"]);
    assert_eq!(dirs(&["/c"], two), ["/c"]);
    assert_eq!(dirs(&[], "data-dir = \"/a,/b\""), ["/a,/b"]);
    let error = parse_file("data-dir = []").unwrap_err();
    assert!(error.contains("at least one path"), "{error}");
}

#[test]
fn clients_are_never_told_to_connect_to_every_address() {
    for text in ["0.0.0.0:9092", "[::]:9092"] {
        let file = parse_file(&format!("advertise = \"{text}\"")).unwrap();
        let refused = file.with_defaults(&machine()).unwrap_err().to_string();
        assert!(refused.contains("no client can connect"), "{refused}");
    }
    let file = parse_file("advertise = \"broker:9092\"\nlisten = \"0.0.0.0:9092\"").unwrap();
    assert!(file.with_defaults(&machine()).is_ok());
}

#[test]
fn a_certificate_needs_a_listener_that_shows_it() {
    let with = |listen: &str| {
        let file = parse_file(&format!("tls-cert = \"c.pem\"\nlisten = \"{listen}\""));
        file.unwrap().with_defaults(&machine())
    };
    let refused = with("127.0.0.1:9092").unwrap_err().to_string();
    assert!(refused.contains("no listener uses TLS"), "{refused}");
    assert!(with("SSL://127.0.0.1:9092").is_ok());
}

#[test]
fn listeners_in_a_file_may_be_separated_by_commas() {
    let file = parse_file("listen = \"a:1, SASL_PLAINTEXT://a:2\"").unwrap();
    assert_eq!(file.with_defaults(&machine()).unwrap().listeners.len(), 2);
}

#[test]
fn memory_in_a_file_may_be_a_percentage() {
    let memory = |value| {
        parse_file(&format!("memory = {value}"))
            .unwrap()
            .memory
            .unwrap()
            .0
    };
    assert_eq!(memory("\"50%\"") >> 20, host::limits::memory_bytes() >> 21);
    assert_eq!((memory("\"2GiB\""), memory("4096")), (2 << 30, 4096));
}

#[test]
fn fractions_need_no_quotes() {
    let file = parse_file("[set]\n\"log.cleaner.min.cleanable.ratio\" = 0.25").unwrap();
    let config = file.with_defaults(&machine()).unwrap();
    let set = &config.broker_settings;
    assert_eq!(set["log.cleaner.min.cleanable.ratio"], "0.25");
}

#[test]
fn setting_names_need_no_quotes() {
    let text = "[set]\nlog.retention.hours = 48\nlog.cleanup.policy = [\"compact\", \"delete\"]\nnum.partitions = 3";
    let config = parse_file(text).unwrap().with_defaults(&machine()).unwrap();
    let set = config.broker_settings.iter();
    let set: Vec<_> = set.map(|(name, value)| format!("{name}={value}")).collect();
    let expected = [
        "log.cleanup.policy=compact,delete",
        "log.retention.hours=48",
        "num.partitions=3",
    ];
    assert_eq!(set, expected);
    let nested = parse_file("[set]\nlog.retention.hours = [[1]]").unwrap_err();
    assert!(nested.contains("log.retention.hours takes"), "{nested}");
}

#[test]
fn cores_are_advertised_where_that_is_said_and_there_is_room() {
    let resolve = |text| {
        let config = parse_file(text).unwrap().with_defaults(&machine());
        config.unwrap().advertise_cores
    };
    assert!(!resolve(""));
    assert!(resolve("advertise-cores = true\nlisten = \"x:65532\""));
    assert!(resolve(
        "advertise-cores = true\nlisten = \"x:0\"\nnode-id = 999"
    ));
    assert!(!resolve("advertise-cores = false\nnode-id = 0"));
    let off = Settings {
        advertise_cores: Some(false),
        ..Settings::default()
    };
    let config = off.over(parse_file("advertise-cores = true").unwrap());
    assert_eq!(config.advertise_cores, Some(false));
}

#[test]
fn every_flag_is_a_key_of_the_same_name_and_a_variable_of_that_name() {
    use clap::{Args, CommandFactory, Parser};
    #[derive(Parser)]
    struct Only {
        #[command(flatten)]
        _settings: Settings,
    }
    assert!(
        Settings::augment_args(clap::Command::new("x"))
            .get_arguments()
            .count()
            > 5
    );
    for arg in Only::command()
        .get_arguments()
        .filter(|a| a.get_id() != "config")
    {
        assert!(arg.is_hide_env_values_set());
        let flag = arg.get_long().unwrap();
        let variable = format!("MILLRACE_{}", flag.to_uppercase().replace('-', "_"));
        assert_eq!(arg.get_env().unwrap().to_str(), Some(variable.as_str()));
        // A list of lists is the wrong type for every key, so the message is about the type if the key is known.
        let error = parse_file(&format!("{flag} = [[1]]")).unwrap_err();
        assert!(!error.contains("unknown field"), "{flag}: {error}");
    }
}

#[test]
fn an_unknown_key_is_named_with_its_file() {
    let path = std::env::temp_dir().join(format!("millrace-config-{}.toml", std::process::id()));
    std::fs::write(&path, "shards = 1\ndata_dirr = \"x\"\n").unwrap();
    let message = read_file(&path).unwrap_err().to_string();
    std::fs::remove_file(&path).unwrap();
    assert!(
        message.contains("data_dirr") && message.contains(path.to_str().unwrap()),
        "{message}"
    );
}

#[test]
fn settings_of_kafka_are_taken_and_those_without_effect_are_told() {
    let text = "[set]\n\"offsets.topic.replication.factor\" = 1\n\"num.io.threads\" = 8\n\"num.partition\" = 3";
    let config = parse_file(text).unwrap().with_defaults(&machine()).unwrap();
    assert_eq!(config.broker_settings["num.partition"], "3");
    let [Note::WithoutEffect(idle), Note::Unknown(unknown)] = &config.notes()[..] else {
        panic!("{:?}", config.notes());
    };
    assert!(
        idle.ends_with("num.io.threads, offsets.topic.replication.factor"),
        "{idle}"
    );
    assert!(
        unknown.ends_with("num.partition (did you mean num.partitions?)"),
        "{unknown}"
    );
    let usual = parse_file("[set]\n\"num.partitions\" = 3").unwrap();
    assert!(usual.with_defaults(&machine()).unwrap().notes().is_empty());
}

#[test]
fn what_cannot_be_seen_in_a_file_is_shown() {
    let error = parse_file("shards = 1\ndata-dir =\u{a0} \"x\"\n").unwrap_err();
    assert!(error.contains("2 | data-dir =\\u{a0} \"x\"\n"), "{error}");
}

#[test]
fn impossible_values_are_refused_by_name() {
    for (text, name) in [
        ("shards = 0", "shards"),
        ("shards = 100000", "shards"),
        ("cpus = \"7\"", "cpus"),
        ("memory = \"1MiB\"", "memory"),
        ("node-id = -1", "node-id"),
        ("data-dir = \"\"", "data-dir"),
        ("data-dir = [\"/a\", \"\"]", "data-dir"),
        (
            "advertise-cores = true\nnode-id = 0",
            "advertise-cores: the cores of node 0",
        ),
        (
            "advertise-cores = true\nnode-id = 1000",
            "advertise-cores: the cores of node 1000",
        ),
        (
            "advertise-cores = true\nshards = 1001\nmemory = \"80GiB\"",
            "advertise-cores: 1001 shards",
        ),
        (
            "advertise-cores = true\nlisten = \"x:65533\"",
            "advertise-cores: 3 ports are needed",
        ),
        (
            "advertise-cores = true\nadvertise = \"x:65535\"",
            "advertise-cores: 3 ports are needed",
        ),
        ("set = { \"num.partitions\" = 0 }", "set: Invalid"),
        ("set = { \"node.id\" = \"x\" }", "set: Invalid value x"),
    ] {
        let error = parse_file(text)
            .unwrap()
            .with_defaults(&machine())
            .unwrap_err()
            .to_string();
        assert!(error.starts_with(name), "{text}: {error}");
    }
}

#[test]
fn toml_value_of_the_wrong_type_is_explained() {
    for (line, expected) in [
        ("segment-pool-bytes = -1", "expected a size"),
        ("cpus = true", "expected CPUs"),
        ("listen = 9092", "expected a quoted address"),
        ("cluster-seeds = 9093", "expected a quoted HOST:PORT"),
    ] {
        let error = parse_file(line).err().unwrap();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn segment_pool_without_a_unit_gets_a_warning() {
    for (size, warnings) in [("10", 1), ("0", 0), ("\"10GiB\"", 0)] {
        let file = parse_file(&format!("segment-pool-bytes = {size}")).unwrap();
        let config = file.with_defaults(&machine()).unwrap();
        assert_eq!(config.warnings.len(), warnings, "{size}");
    }
}

fn from_toml(text: &str) -> Config {
    parse_file(text).unwrap().with_defaults(&machine()).unwrap()
}

#[test]
fn shards_are_pinned_only_to_given_cpus_or_to_all() {
    for (toml, pins) in [
        ("", true),
        ("shards = 8", true),
        ("shards = 2", false),
        ("cpus = '0,1'\nshards = 1", true),
    ] {
        assert_eq!(from_toml(toml).pins_shards, pins, "{toml}");
    }
}

#[test]
fn dev_preset_yields_to_explicit_settings() {
    for (toml, expected) in [
        ("", (1, 256, true, "0")),
        ("shards = 8", (8, 512, true, "0")),
        ("memory = '1GiB'", (1, 1024, false, "0")),
        ("set.message.max.bytes = 9000000", (1, 256, false, "0")),
        (
            "set.group.initial.rebalance.delay.ms = 5",
            (1, 256, true, "5"),
        ),
    ] {
        let config = from_toml(&format!("dev = true\n{toml}"));
        let delay = config.broker_settings["group.initial.rebalance.delay.ms"].as_str();
        assert_eq!(
            (
                config.shards,
                config.memory_bytes >> 20,
                config.has_small_journal,
                delay
            ),
            expected
        );
    }
}

#[test]
fn settings_may_be_on_separate_lines() {
    let settings = [
        "num.partitions=3",
        "listeners=A://:1,\n  B://:2",
        "ssl.keystore.key=-----BEGIN-----\nYWI=\n-----END-----",
        "sasl.jaas.config=M required\n  debug=true\n  user_a.b=\"c\"",
        "super.users=User:a;User:b",
    ];
    let pairs = settings.map(|one| one.split_once('=').unwrap());
    let expected = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
    for separator in ["\n", "\r\n", ";\n", "\n\n  # a comment\n  ", ";"] {
        let parsed: crate::units::NameValues =
            format!("\n{}\n", settings.join(separator)).parse().unwrap();
        assert_eq!(parsed.0, expected, "{separator:?}");
    }
}
