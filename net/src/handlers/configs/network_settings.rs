//! Corrects DescribeConfigs where the network layer applies another value than the configured or default one.

use crate::handlers::topics::describe_topic_partitions;
use crate::service::Service;
use millrace_meta::Image;
use millrace_meta::config::ConfigEntry;
use millrace_security::mechanism::Mechanism;

pub(super) fn correct(entries: &mut [ConfigEntry], service: &Service, image: &Image) {
    let config = &service.config;
    for entry in entries.iter_mut().filter(|entry| !entry.is_dynamic()) {
        match entry.name {
            "connection.failed.authentication.delay.ms" => {
                entry.set_applied(config.failed_login_delay.as_millis());
            }
            "max.connections" => {
                let configured = image.broker_config.max_connections.unsigned_abs() as usize;
                entry.set_applied(configured.min(config.connections_by_descriptors).max(1));
            }
            "max.request.partition.size.limit" => {
                entry.set_applied(describe_topic_partitions::PARTITIONS_MAX);
            }
            "sasl.enabled.mechanisms" => {
                let is_enabled = |mechanism: &Mechanism| {
                    let mut listeners = config.listeners.iter();
                    listeners.any(|listener| listener.mechanisms.contains(mechanism))
                };
                let enabled = Mechanism::ALL.into_iter().filter(is_enabled);
                entry.set_applied(Vec::from_iter(enabled.map(Mechanism::name)).join(","));
            }
            "sasl.server.max.receive.size" => entry.set_applied(config.login_bytes_max),
            "socket.request.max.bytes" => entry.set_applied(service.request_bytes_max),
            _ => {}
        }
    }
}
