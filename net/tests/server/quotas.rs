//! Tests quota enforcement and the quota APIs. A client gets the same throughput whether or not it honors the throttle
//! time.
//!
//! The request time quota is not covered, because simulated work takes no time.

use crate::support::*;
use millrace_rt::{self as rt, Mono};
use millrace_wire::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterEntryData, OpData,
};
use millrace_wire::create_topics::{CreatableTopic, CreateTopicsRequest};
use millrace_wire::delete_topics::DeleteTopicsRequest;
use millrace_wire::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, EntityData,
};
use millrace_wire::{Double, ErrorCode, Str, frame};
use std::time::Duration;

type Names<'a> = &'a [(&'static str, Option<&'static str>)];

fn entity(names: Names<'_>) -> Vec<EntityData> {
    let part = |(kind, name): &(&'static str, Option<&'static str>)| EntityData {
        entity_type: Str::from_static(kind),
        entity_name: name.map(Str::from),
    };
    names.iter().map(part).collect()
}

/// Sets a quota, or removes it.
async fn set(
    client: &mut Client,
    names: Names<'_>,
    key: &'static str,
    limit: Option<f64>,
) -> AlterClientQuotasResponse {
    let request = AlterClientQuotasRequest {
        entries: vec![AlterEntryData {
            entity: entity(names),
            ops: vec![OpData {
                key: key.into(),
                value: Double(limit.unwrap_or_default()),
                remove: limit.is_none(),
            }],
        }],
        validate_only: false,
    };
    let response = client.call(&request, 1).await;
    assert_eq!(response.entries[0].error_code, 0, "{response:?}");
    response
}

fn seconds_since(begun: Mono) -> f64 {
    rt::now().since(begun).as_secs_f64()
}

#[test]
fn producer_is_throttled_to_its_quota() {
    with_broker(|mut client| async move {
        client.create_topic("t", 1).await;
        let everybody: Names<'_> = &[("user", None)];
        set(&mut client, everybody, "producer_byte_rate", Some(1000.0)).await;
        let mut other = Client::connect().await;
        let begun = rt::now();
        let (mut bytes, mut told) = (0, 0);
        for n in 0..40 {
            let request = produce("t", 0, -1, Some(batch(&[&[7; 900]])));
            // Both share the quota, as they are the same user.
            let client = if n % 2 == 0 { &mut client } else { &mut other };
            let response = client.call(&request, 9).await;
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            told = told.max(response.throttle_time_ms);
            bytes += 950;
        }
        assert!(told > 500, "the client is told to wait: {told}");
        // Ten seconds' worth are free.
        let least = f64::from(bytes) / 1000.0 - 10.0;
        let took = seconds_since(begun);
        assert!(
            (least - 2.5..least + 5.0).contains(&took),
            "{took} s, {least} s"
        );

        // Without the quota nobody waits any more.
        set(&mut client, everybody, "producer_byte_rate", None).await;
        let begun = rt::now();
        for _ in 0..20 {
            let request = produce("t", 0, -1, Some(batch(&[&[7; 900]])));
            assert_eq!(client.call(&request, 9).await.throttle_time_ms, 0);
        }
        assert!(seconds_since(begun) < 2.0);
    });
}

#[test]
fn throttled_consumer_gets_empty_fetches_and_keeps_its_session() {
    with_broker(|mut client| async move {
        client.create_topic("t", 1).await;
        for _ in 0..12 {
            let request = produce("t", 0, -1, Some(batch(&[&[7; 5000]])));
            client.call(&request, 9).await;
        }
        let by_client: Names<'_> = &[("client-id", Some("test"))];
        set(&mut client, by_client, "consumer_byte_rate", Some(1000.0)).await;
        let begun = rt::now();
        let mut request = fetch("t", &[(0, 0)]);
        request.session_epoch = 0;
        let first = client.call(&request, 12).await;
        assert!(first.session_id > 0 && first.throttle_time_ms == 0);
        let read = |response: &millrace_wire::fetch::FetchResponse| {
            let partitions = response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions);
            partitions
                .map(|partition| partition.records.len())
                .sum::<usize>()
        };
        let got = read(&first);
        assert!(
            (1..=11_000).contains(&got),
            "ten seconds' worth at most: {got}"
        );
        (request.session_id, request.session_epoch) = (first.session_id, 1);
        request.topics[0].partitions[0].fetch_offset = 2;
        let (mut total, mut empty) = (got, 0);
        while total < 30_000 {
            let next = client.call(&request, 12).await;
            assert_eq!((next.error_code, next.session_id), (0, first.session_id));
            let got = read(&next);
            assert!(got == 0 || next.throttle_time_ms == 0);
            empty += usize::from(next.throttle_time_ms > 0);
            (total, request.session_epoch) = (total + got, request.session_epoch + 1);
        }
        assert!(empty > 0);
        let took = seconds_since(begun);
        assert!((9.0..35.0).contains(&took), "{total} bytes in {took} s");
    });
}

#[test]
fn partition_mutations_over_quota_are_rejected_or_throttled() {
    with_broker(|mut client| async move {
        let by_user: Names<'_> = &[("user", Some("ANONYMOUS"))];
        set(&mut client, by_user, "controller_mutation_rate", Some(1.0)).await;
        let create = |name: &'static str, partitions| CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.into(),
                num_partitions: partitions,
                replication_factor: 1,
                ..Default::default()
            }],
            timeout_ms: 1000,
            validate_only: false,
        };
        let exceeded = ErrorCode::ThrottlingQuotaExceeded.code();
        let first = client.call(&create("a", 16), 7).await;
        assert_eq!((first.topics[0].error_code, first.throttle_time_ms), (0, 0));
        let second = client.call(&create("b", 1), 7).await;
        assert_eq!(second.topics[0].error_code, exceeded);
        assert!(
            (4000..=5000).contains(&second.throttle_time_ms),
            "{second:?}"
        );
        // The connection was not served until the quota allowed it again.
        let third = client.call(&create("b", 5), 7).await;
        assert_eq!(third.topics[0].error_code, 0);
        // Clients that do not know the error wait instead.
        let begun = rt::now();
        let old = client.call(&create("c", 1), 5).await;
        assert_eq!(old.topics[0].error_code, 0);
        assert!(old.throttle_time_ms > 4000, "{old:?}");
        client.call(&DeleteTopicsRequest::default(), 6).await;
        assert!(seconds_since(begun) > 4.0);
    });
}

#[test]
fn connection_rate_is_limited_per_ip() {
    with_broker(|mut client| async move {
        let everybody: Names<'_> = &[("ip", None)];
        set(
            &mut client,
            everybody,
            "connection_creation_rate",
            Some(1.0),
        )
        .await;
        let mut refused = 0;
        for _ in 0..20 {
            let mut other = Client::connect().await;
            let request = frame::encode_request(1, None, &ask(Some(Vec::new()), false), 9);
            // It may be closed already.
            let _sent = other.send_raw(&request.unwrap()).await;
            refused += usize::from(other.frame().await.is_none());
        }
        assert!((8..=10).contains(&refused), "{refused} of 20");
        rt::sleep(Duration::from_secs(2)).await;
        Client::connect()
            .await
            .call(&ask(Some(Vec::new()), false), 9)
            .await;
    });
}

#[test]
fn quotas_are_described_as_they_were_set() {
    with_broker(|mut client| async move {
        let pair: Names<'_> = &[("user", Some("u")), ("client-id", None)];
        set(&mut client, pair, "request_percentage", Some(12.5)).await;
        set(&mut client, pair, "producer_byte_rate", Some(1024.0)).await;
        let filter = |kind: &'static str, strict| DescribeClientQuotasRequest {
            components: vec![ComponentData {
                entity_type: kind.into(),
                match_type: 2,
                match_name: None,
            }],
            strict,
        };
        let found = client
            .call(&filter("user", false), 1)
            .await
            .entries
            .unwrap();
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].entity, entity(pair));
        let values = found[0]
            .values
            .iter()
            .map(|value| (&*value.key, value.value.0));
        let expected = [("producer_byte_rate", 1024.0), ("request_percentage", 12.5)];
        assert_eq!(values.collect::<Vec<_>>(), expected);
        let strict = client.call(&filter("user", true), 1).await;
        assert_eq!(strict.entries, Some(Vec::new()));
    });
}
