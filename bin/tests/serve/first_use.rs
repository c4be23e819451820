//! The version, the development preset and Kafka's environment variables, on a real broker.

use super::*;

fn dev(dir: &Dir) -> Command {
    let mut command = millrace();
    command.current_dir(&dir.0).args(["serve", "--dev"]);
    command.args(["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]);
    command
}

#[test]
fn banner_and_metrics_show_the_version_and_commit() {
    use millrace_common::version::{COMMIT, RELEASE};
    let expected = format!("millrace {RELEASE} ({COMMIT})");
    let output = millrace().arg("--version").output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap().trim(), expected);
    let dir = Dir::new("version");
    let broker = Broker::spawn(&mut dev(&dir)).unwrap();
    assert!(broker.said.starts_with(&expected), "{}", broker.said);
    assert!(
        broker
            .get("/metrics")
            .contains(&format!("commit=\"{COMMIT}\""))
    );
}

#[test]
fn kafka_variables_override_the_file_but_not_flags() {
    for (flags, partitions) in [
        ("", 2),
        ("--kafka-env", 3),
        ("--kafka-env --set num.partitions=4", 4),
    ] {
        let dir = Dir::new("kafka-env");
        std::fs::write(dir.0.join("server.properties"), "num.partitions=2").unwrap();
        let mut command = dev(&dir);
        command
            .args(["--config", "server.properties"])
            .args(flags.split_whitespace());
        command.stderr(std::fs::File::create(dir.0.join("log")).unwrap());
        let broker = Broker::spawn(command.env("KAFKA_NUM_PARTITIONS", "3")).unwrap();
        broker.client_ok(&["produce", "t"], "a\n");
        let topics = broker.client_ok(&["topic", "list", "--json"], "");
        assert!(
            topics.contains(&format!("\"partitions\":{partitions}")),
            "{topics}"
        );
        let log = std::fs::read_to_string(dir.0.join("log")).unwrap();
        assert_eq!(
            log.contains("KAFKA_NUM_PARTITIONS"),
            flags.is_empty(),
            "{log}"
        );
    }
}

#[test]
fn dev_preset_and_defaults_recover_each_others_records() {
    let dir = Dir::new("dev-switch");
    let mut produced = String::new();
    for is_dev in [true, false, true] {
        let mut command = if is_dev {
            dev(&dir)
        } else {
            serve(&dir.0, "127.0.0.1:0")
        };
        let broker = Broker::spawn(command.args(["--shards", "2"])).unwrap();
        // More than a small journal file.
        let records = format!("{}\n", "x".repeat(500_000)).repeat(10);
        broker.client_ok(&["produce", "t"], &records);
        produced += &records;
        assert!(broker.client_ok(&["consume", "t", "--exit-at-end"], "") == produced);
    }
}

#[test]
fn check_rejects_the_settings_that_serve_rejects() {
    for (flags, expected) in [
        (
            "--listen SSL://127.0.0.1:0 --tls-cert missing.pem",
            "missing.pem",
        ),
        ("--listen SASL_PLAINTEXT://127.0.0.1:0", "there is no user"),
        ("--log-level loud", "loud"),
    ] {
        let dir = Dir::new("check-settings");
        let mut serve = dev(&dir);
        serve.args(flags.split(' '));
        let mut check = millrace();
        check.current_dir(&dir.0).args(["check", "--no-measure"]);
        let checked = check.args(serve.get_args().skip(1)).output().unwrap();
        assert_eq!(checked.status.code(), Some(1), "{checked:?}");
        assert!(
            String::from_utf8_lossy(&checked.stdout).contains(expected),
            "{checked:?}"
        );
        assert!(refusal(&mut serve).contains(expected), "{flags}");
    }
}
