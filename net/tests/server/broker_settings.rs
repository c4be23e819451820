//! Tests Kafka broker configs that have no effect in Millrace, and unknown configs. A config that Kafka accepts dynamically
//! is accepted and described as it was set.

use crate::configs::{described, value};
use crate::support::*;
use millrace_net::{LEVELS, LogLevels, Loggers, NetConfig, ROOT};
use millrace_wire::Str;
use millrace_wire::config_codes::{operation, resource, source};
use millrace_wire::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use millrace_wire::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use std::sync::{Arc, Mutex};

fn alter(
    kind: i8,
    name: &'static str,
    setting: &str,
    op: i8,
    value: Option<&'static str>,
) -> IncrementalAlterConfigsRequest {
    IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configs: vec![AlterableConfig {
                name: Str::from(setting.to_owned()),
                config_operation: op,
                value: value.map(Str::from),
            }],
        }],
        validate_only: false,
    }
}

#[test]
fn dynamic_kafka_configs_are_accepted_and_described() {
    with_broker(|mut client| async move {
        let (all, one) = ("", "1");
        for (node, setting, op, value, expected) in [
            (all, "num.io.threads", operation::SET, Some("16"), 0),
            (all, "num.io.threads", operation::SET, Some("0"), 42),
            (one, "log.cleaner.threads", operation::SET, Some("2"), 0),
            (
                all,
                "max.connection.creation.rate",
                operation::SET,
                Some("100"),
                0,
            ),
            (all, "plugin.setting", operation::SET, Some("secret"), 0),
            (all, "plugin setting", operation::SET, Some("1"), 42),
            (all, "group.max.size", operation::SET, Some("5"), 42),
            (all, "group.max.size", operation::DELETE, None, 0),
            (all, "ssl.client.auth", operation::SET, Some("required"), 42),
            (one, "ssl.client.auth", operation::SET, Some("required"), 42),
        ] {
            let request = alter(resource::BROKER, node, setting, op, value);
            let result = client.call(&request, 1).await.responses.remove(0);
            let why = result.error_message;
            assert_eq!(result.error_code, expected, "{setting} {value:?}: {why:?}");
        }
        let (_, shown) = described(&mut client, resource::BROKER, one, 4).await;
        assert!(shown.len() > 340, "{}", shown.len());
        let set_for_all = source::DYNAMIC_DEFAULT_BROKER;
        for (name, expected) in [
            ("num.io.threads", (Some("16".to_owned()), set_for_all)),
            (
                "log.cleaner.threads",
                (Some("2".to_owned()), source::DYNAMIC_BROKER),
            ),
            (
                "num.network.threads",
                (Some("3".to_owned()), source::DEFAULT),
            ),
            ("plugin.setting", (None, set_for_all)),
        ] {
            assert_eq!(value(&shown, name), expected, "{name}");
        }
        let unknown = shown.iter().find(|c| c.name == "plugin.setting").unwrap();
        assert!(unknown.is_sensitive && unknown.synonyms[0].value.is_none());
        let (_, shown) = described(&mut client, resource::BROKER, all, 4).await;
        let names: Vec<&str> = shown.iter().map(|config| &*config.name).collect();
        let expected = [
            "max.connection.creation.rate",
            "num.io.threads",
            "plugin.setting",
        ];
        assert_eq!(names, expected);
    });
}

#[test]
fn network_settings_are_described_as_they_apply() {
    let config = NetConfig {
        connections_by_descriptors: 500,
        ..NetConfig::default()
    };
    with_server(1, config, |server, mut client| async move {
        let (_, shown) = described(&mut client, resource::BROKER, "1", 4).await;
        let applied = |name: &str| value(&shown, name).0.unwrap();
        assert_eq!(applied("max.connections"), "500");
        assert_eq!(applied("sasl.enabled.mechanisms"), "");
        assert_eq!(applied("sasl.server.max.receive.size"), "65536");
        let request_bytes: u64 = applied("socket.request.max.bytes").parse().unwrap();
        assert!(request_bytes < server.brokers[0].metrics().request_bytes_max);
    });
}

#[test]
fn unknown_configs_are_bounded() {
    with_broker(|mut client| async move {
        let many = |first: usize, count: usize| {
            let mut request = alter(resource::BROKER, "", "", operation::SET, None);
            let configs = (first..first + count).map(|n| AlterableConfig {
                name: Str::from(format!("plugin.setting{n}")),
                config_operation: operation::SET,
                value: Some("1".into()),
            });
            request.resources[0].configs = configs.collect();
            request
        };
        assert_eq!(
            client.call(&many(0, 128), 1).await.responses[0].error_code,
            0
        );
        let refused = client.call(&many(128, 1), 1).await.responses.remove(0);
        assert_eq!(refused.error_code, 42);
        let why = refused.error_message.unwrap();
        assert!(why.contains("exceeds the limit of 128"), "{why}");
    });
}

#[test]
fn client_metrics_are_not_collected() {
    with_broker(|mut client| async move {
        let (error, configs) = described(&mut client, resource::CLIENT_METRICS, "m", 4).await;
        assert_eq!((error, configs.len()), (0, 0));
        assert_eq!(
            described(&mut client, resource::CLIENT_METRICS, "", 4)
                .await
                .0,
            42
        );
        for (op, value, expected) in [
            (operation::SET, Some("5000"), 42),
            (operation::DELETE, None, 0),
        ] {
            let request = alter(resource::CLIENT_METRICS, "m", "interval.ms", op, value);
            let code = client.call(&request, 1).await.responses[0].error_code;
            assert_eq!(code, expected);
        }
    });
}

#[test]
fn topics_are_created_and_rejected_as_in_kafka() {
    with_broker(|mut client| async move {
        let create = |name: &'static str, configs: &[(&'static str, &'static str)]| {
            let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
                name: (*name).into(),
                value: Some((*value).into()),
            });
            CreateTopicsRequest {
                topics: vec![CreatableTopic {
                    name: name.into(),
                    num_partitions: 1,
                    replication_factor: 1,
                    configs: configs.collect(),
                    ..Default::default()
                }],
                ..Default::default()
            }
        };
        let large = create("large", &[("max.message.bytes", "104857600")]);
        assert_eq!(client.call(&large, 7).await.topics[0].error_code, 0);
        // The last value of a setting counts.
        let twice = create("twice", &[("retention.ms", "5"), ("retention.ms", "6")]);
        assert_eq!(client.call(&twice, 7).await.topics[0].error_code, 0);
        let (_, configs) = described(&mut client, resource::TOPIC, "twice", 4).await;
        assert_eq!(value(&configs, "retention.ms").0, Some("6".to_owned()));
        let refused = client
            .call(&create("no", &[("nope", "1")]), 7)
            .await
            .topics
            .remove(0);
        assert_eq!((refused.error_code, refused.configs), (40, Some(vec![])));
    });
}

#[test]
fn first_find_coordinator_creates_the_offsets_topic() {
    with_broker(|mut client| async move {
        let offsets = || Some(vec![named("__consumer_offsets")]);
        let missing = client
            .call(&ask(offsets(), false), 12)
            .await
            .topics
            .remove(0);
        assert_eq!((missing.error_code, missing.is_internal), (3, true));
        let made = client
            .call(&ask(offsets(), true), 12)
            .await
            .topics
            .remove(0);
        assert_eq!((made.error_code, made.is_internal), (0, true));
        assert_eq!(made.partitions.len(), 50);
        let (_, configs) = described(&mut client, resource::TOPIC, "__consumer_offsets", 4).await;
        assert_eq!(
            value(&configs, "cleanup.policy").0,
            Some("compact".to_owned())
        );
    });
}

/// A log with one logger that has a level of its own.
#[derive(Default)]
struct Log(Mutex<Option<String>>);

impl LogLevels for Log {
    fn levels(&self) -> Vec<(String, &'static str)> {
        let own = self.0.lock().unwrap();
        let own = LEVELS
            .into_iter()
            .find(|level| Some(*level) == own.as_deref());
        vec![
            ("part".into(), own.unwrap_or("INFO")),
            (ROOT.into(), "INFO"),
        ]
    }

    fn change(&self, changes: &[(String, Option<String>)]) -> Result<(), String> {
        for (logger, level) in changes {
            assert_eq!(logger, "part");
            *self.0.lock().unwrap() = level.clone();
        }
        Ok(())
    }
}

#[test]
fn log_levels_are_described_and_altered() {
    let config = || NetConfig {
        loggers: Loggers(Some(Arc::new(Log::default()))),
        ..NetConfig::default()
    };
    simulate(|_| async move {
        let server = Server::start(1, config()).await;
        let mut client = Client::connect().await;
        for (node, logger, op, value, expected) in [
            ("1", "part", operation::SET, Some("DEBUG"), 0),
            ("1", "part", operation::SET, Some("LOUD"), 40),
            ("1", "org.apache.kafka", operation::SET, Some("DEBUG"), 40),
            ("1", "part", operation::APPEND, Some("DEBUG"), 42),
            ("1", ROOT, operation::DELETE, None, 42),
            ("7", "part", operation::SET, Some("INFO"), 42),
            ("", "part", operation::SET, Some("INFO"), 42),
        ] {
            let request = alter(resource::BROKER_LOGGER, node, logger, op, value);
            let result = client.call(&request, 1).await.responses.remove(0);
            assert_eq!(result.error_code, expected, "{:?}", result.error_message);
        }
        let (error, shown) = described(&mut client, resource::BROKER_LOGGER, "1", 4).await;
        assert_eq!(error, 0);
        let of_log = source::DYNAMIC_BROKER_LOGGER;
        assert_eq!(value(&shown, "part"), (Some("DEBUG".into()), of_log));
        let back = alter(
            resource::BROKER_LOGGER,
            "1",
            "part",
            operation::DELETE,
            None,
        );
        assert_eq!(client.call(&back, 1).await.responses[0].error_code, 0);
        let (_, shown) = described(&mut client, resource::BROKER_LOGGER, "1", 4).await;
        assert_eq!(value(&shown, "part"), (Some("INFO".into()), of_log));
        assert_eq!(
            described(&mut client, resource::BROKER_LOGGER, "7", 4)
                .await
                .0,
            42
        );
        drop(client);
        server.stop().await;
    });
}
