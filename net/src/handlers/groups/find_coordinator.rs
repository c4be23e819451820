//! FindCoordinator: finds the coordinator of a group, a transactional ID or a share partition.

use crate::advertised::{AdvertisedBrokers, Endpoint};
use crate::authorizer::Authorizer;
use crate::client_context::ClientContext;
use crate::handlers::common::coordinator_topics::{ensure_topic, unavailable};
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_coord::share::SHARE_TOPIC;
use millrace_coord::share::records::ShareKey;
use millrace_coord::txn::TXN_TOPIC;
use millrace_coord::{GROUP_TOPIC, partition_of};
use millrace_meta::access::Operation;
use millrace_wire::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use millrace_wire::{ErrorCode, Str};

/// First version with several keys.
const BATCH_VERSION_MIN: i16 = 4;
/// First version with share groups.
const SHARE_VERSION_MIN: i16 = 6;

impl_has_error!(FindCoordinatorResponse: error_code, coordinators.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: FindCoordinatorRequest,
    version: i16,
    client: &ClientContext,
) -> FindCoordinatorResponse {
    let authorizer = client.authorizer(service);
    let keys = match version {
        BATCH_VERSION_MIN.. => &request.coordinator_keys[..],
        ..BATCH_VERSION_MIN => std::slice::from_ref(&request.key),
    };
    let is_allowed = |key: &Str| authorize(&authorizer, request.key_type, key).is_ok();
    let known = match topic_of(request.key_type, version) {
        // Without a valid key there is nothing to look up.
        Ok(SHARE_TOPIC) if !request.coordinator_keys.iter().any(is_share_key) => Ok(SHARE_TOPIC),
        Ok(topic) if !keys.iter().any(is_allowed) => Ok(topic),
        Ok(topic) => ensure_topic(service, topic).await,
        Err(rejection) => Err(rejection),
    };
    let image = service.engine.image();
    respond(
        &client.leader_lookup(service, &image),
        &authorizer,
        request,
        version,
        known,
    )
}

/// Authorizes the lookup of a group or transactional ID. Only brokers may look up share coordinators.
fn authorize(authorizer: &Authorizer, key_type: i8, key: &str) -> Result<(), Rejection> {
    let (may, rejection): (bool, fn() -> Rejection) = match key_type {
        0 => (
            authorizer.group(Operation::Describe, key),
            Rejection::group_denied,
        ),
        1 => (
            authorizer.transactional_id(Operation::Describe, key),
            Rejection::transactional_id_denied,
        ),
        2 => (
            authorizer.cluster(Operation::ClusterAction),
            Rejection::cluster_denied,
        ),
        // There is no such type, which is an error of its own.
        i8::MIN..=i8::MAX => return Ok(()),
    };
    if may { Ok(()) } else { Err(rejection()) }
}

/// The topic of the coordinators of this type: of groups, transactions or share states.
fn topic_of(key_type: i8, version: i16) -> Result<&'static str, Rejection> {
    let rejected = |code, message: &str| Err(Rejection::new(code, message));
    match key_type {
        0 => Ok(GROUP_TOPIC),
        1 => Ok(TXN_TOPIC),
        2 if version >= SHARE_VERSION_MIN => Ok(SHARE_TOPIC),
        i8::MIN..=i8::MAX => rejected(ErrorCode::InvalidRequest, "Unknown coordinator key type."),
    }
}

fn is_share_key(key: &Str) -> bool {
    ShareKey::parse(key).is_some()
}

/// The broker that coordinates a key, by the id that clients know: the one that leads the partition of the key.
fn coordinator<'a>(
    advertised: &AdvertisedBrokers<'_>,
    brokers: &'a [Endpoint],
    topic: &str,
    key: &str,
) -> Result<&'a Endpoint, Rejection> {
    let missing = || unavailable("The coordinator is not available.");
    let topic = advertised.image.topic(topic).ok_or_else(missing)?;
    let partition = partition_of(key, topic.partitions.len() as i32) as usize;
    let leader = advertised
        .partition(topic, partition, &topic.partitions[partition])
        .leader;
    let found = brokers.iter().find(|broker| broker.id == leader);
    found.ok_or_else(missing)
}

fn respond(
    advertised: &AdvertisedBrokers<'_>,
    authorizer: &Authorizer,
    request: FindCoordinatorRequest,
    version: i16,
    known: Result<&'static str, Rejection>,
) -> FindCoordinatorResponse {
    let brokers = advertised.brokers();
    let one = |key: Str| {
        let known = match authorize(authorizer, request.key_type, &key) {
            Ok(()) => known.clone(),
            Err(rejection) => Err(rejection),
        };
        let found = match known {
            Ok(topic) if topic == SHARE_TOPIC && !is_share_key(&key) => Err(Rejection::new(
                ErrorCode::InvalidRequest,
                "A share-partition key must have the form groupId:topicId:partition.",
            )),
            Ok(topic) => coordinator(advertised, &brokers, topic, &key),
            Err(rejection) => Err(rejection),
        };
        match found {
            Ok(broker) => Coordinator {
                key,
                node_id: broker.id,
                host: broker.host.clone(),
                port: broker.port,
                ..Default::default()
            },
            Err(rejection) => Coordinator {
                key,
                node_id: -1,
                host: Str::default(),
                port: -1,
                error_code: rejection.code.code(),
                error_message: Some(rejection.message.into()),
            },
        }
    };
    if version >= BATCH_VERSION_MIN {
        return FindCoordinatorResponse {
            coordinators: request.coordinator_keys.into_iter().map(one).collect(),
            ..Default::default()
        };
    }
    let found = one(request.key);
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ListenerConfig;
    use crate::handlers::tests::image;
    use crate::send_buffer::SendBuffer;
    use millrace_meta::Image;
    use millrace_types::PartitionId;

    fn encodes(response: &FindCoordinatorResponse, version: i16) {
        let mut out = SendBuffer::default();
        out.respond::<FindCoordinatorRequest>(1, version, response)
            .unwrap();
    }

    fn requested(keys: &[&'static str]) -> FindCoordinatorRequest {
        FindCoordinatorRequest {
            key: keys[0].into(),
            key_type: 0,
            coordinator_keys: keys.iter().map(|key| Str::from(*key)).collect(),
        }
    }

    /// The answers of any version in the form of the later ones.
    fn coordinators(
        advertised: &AdvertisedBrokers<'_>,
        keys: &[&'static str],
        version: i16,
        known: Result<&'static str, Rejection>,
    ) -> Vec<Coordinator> {
        let response = respond(
            advertised,
            &Authorizer::ALLOW_ALL,
            requested(keys),
            version,
            known,
        );
        encodes(&response, version);
        if version >= 4 {
            return response.coordinators;
        }
        vec![Coordinator {
            key: keys[0].into(),
            node_id: response.node_id,
            host: response.host,
            port: response.port,
            error_code: response.error_code,
            error_message: response.error_message,
        }]
    }

    #[test]
    fn every_version_can_carry_its_answer() {
        let (config, image) = (
            ListenerConfig::default(),
            image(&[(GROUP_TOPIC, 50), (TXN_TOPIC, 50)]),
        );
        let advertised = AdvertisedBrokers::new(&config, 1, &image);
        let refusals = [(0, 0), (1, 0), (2, 42), (9, 42)];
        for version in 0..=6 {
            for (key_type, code) in refusals {
                let known = topic_of(key_type, version);
                let found = coordinators(&advertised, &["a", "b"], version, known);
                assert_eq!(found.len(), if version >= 4 { 2 } else { 1 });
                for (found, key) in found.iter().zip(["a", "b"]) {
                    assert_eq!((&*found.key, found.error_code), (key, code));
                    let broker = if code == 0 { (1, 9092) } else { (-1, -1) };
                    assert_eq!((found.node_id, found.port), broker);
                    assert_eq!(found.error_message.is_some(), code != 0);
                }
            }
        }
    }

    #[test]
    fn kinds_that_exist_are_unavailable_and_others_invalid() {
        let code =
            |key_type, version| topic_of(key_type, version).map_err(|rejection| rejection.code);
        assert_eq!(code(0, 0), Ok(GROUP_TOPIC));
        assert_eq!(code(1, 1), Ok(TXN_TOPIC));
        assert_eq!(code(2, 5), Err(ErrorCode::InvalidRequest));
        assert_eq!(code(2, 6), Ok(SHARE_TOPIC));
        assert_eq!(code(-1, 6), Err(ErrorCode::InvalidRequest));
    }

    #[test]
    fn where_cores_are_brokers_it_is_the_core_of_the_groups_partition() {
        let image = image(&[(GROUP_TOPIC, 50)]);
        let config = ListenerConfig {
            advertised_host: "here".into(),
            core_ports: vec![9093, 9094, 9095],
            ..ListenerConfig::default()
        };
        let advertised = AdvertisedBrokers::new(&config, 3, &image);
        let topic = image.topic(GROUP_TOPIC).unwrap();
        let keys = ["", "a", "group", "another group", "ž"];
        let found = coordinators(&advertised, &keys, 6, Ok(GROUP_TOPIC));
        let mut seen = std::collections::BTreeSet::new();
        for (key, found) in keys.iter().zip(found) {
            let partition = PartitionId::new(topic.id, partition_of(key, 50));
            let core = millrace_types::owner::shard_of(partition, 3) as i32;
            let broker = (found.node_id, &*found.host, found.port);
            assert_eq!(broker, (1000 + core, "here", 9093 + core), "{key:?}");
            seen.insert(core);
        }
        assert!(seen.len() > 1, "these keys are on several cores");
    }

    #[test]
    fn states_of_share_groups_are_found_by_group_topic_and_partition() {
        let (config, image) = (ListenerConfig::default(), image(&[(SHARE_TOPIC, 50)]));
        let advertised = AdvertisedBrokers::new(&config, 1, &image);
        let keys = [
            "g:AQEBAQEBAQEBAQEBAQEBBQ:3",
            "g",
            "g:AQEBAQEBAQEBAQEBAQEBBQ",
        ];
        let found = coordinators(&advertised, &keys, 6, Ok(SHARE_TOPIC));
        let codes: Vec<i16> = found.iter().map(|found| found.error_code).collect();
        assert_eq!(codes, [0, 42, 42]);
    }

    #[test]
    fn without_the_topic_or_its_leader_clients_ask_again() {
        let code = |image: &Image| {
            let config = ListenerConfig::default();
            let advertised = AdvertisedBrokers::new(&config, 1, image);
            coordinators(&advertised, &["g"], 6, Ok(GROUP_TOPIC))[0].error_code
        };
        assert_eq!(code(&image(&[])), 15);
        assert_eq!(code(&image(&[(GROUP_TOPIC, 1)])), 0);
    }
}
