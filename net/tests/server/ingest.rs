//! Tests producers that reach the request memory limit.

use crate::support::*;
use millrace_engine::api::Limit;
use millrace_net::NetConfig;
use millrace_rt::{self as rt, Class};
use millrace_wire::produce::ProduceRequest;
use millrace_wire::{ErrorCode, frame};
use std::time::Duration;

#[test]
fn produce_over_the_memory_limit_gets_message_too_large_in_every_version() {
    simulate(|_| async {
        let server = Server::start_within(1, NetConfig::default(), 1).await;
        let mut client = Client::connect().await;
        client.create_topic("t", 2).await;
        let mut large = produce("t", 0, -1, Some(vec![0; 4 << 20].into()));
        let small = produce("t", 1, -1, Some(batch(&[b"x"])));
        large.topic_data.extend(small.topic_data.clone());
        for version in [3, 8, 9, 13] {
            let (rejected, next) = (
                client.send(&large, version).await,
                client.send(&small, 9).await,
            );
            let response = client.receive::<ProduceRequest>(rejected, version).await;
            let results = response
                .responses
                .iter()
                .flat_map(|topic| &topic.partition_responses);
            let codes: Vec<_> = results
                .clone()
                .map(|one| (one.index, one.error_code))
                .collect();
            let too_large = ErrorCode::MessageTooLarge.code();
            assert_eq!(codes, [(0, too_large), (1, too_large)]);
            let mut messages = results.flat_map(|one| &one.error_message);
            assert_eq!(messages.any(|text| text.contains("--memory")), version >= 8);
            let response = client.receive::<ProduceRequest>(next, 9).await;
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
        let limits = server.brokers[0].metrics().limits;
        assert!(
            limits
                .iter()
                .any(|one| one.limit == Limit::RequestSize && one.hits == 4)
        );

        // Any other request of that size closes the connection.
        let mut other = frame::encode_request(1, None, &fetch("t", &[(0, 0)]), 4)
            .unwrap()
            .to_vec();
        other[..4].copy_from_slice(&(4i32 << 20).to_be_bytes());
        client.send_raw(&other).await.unwrap();
        client.expect_close().await;
        server.stop().await;
    });
}

#[test]
fn producers_on_slow_links_do_not_delay_a_nearby_one() {
    simulate(|_| async {
        let server = Server::start_within(1, NetConfig::default(), 128 << 20).await;
        let mut known = Client::connect().await;
        known.create_topic("t", 1).await;
        let request = |bytes| produce("t", 0, -1, Some(batch(&[&vec![7; bytes]])));
        let (large, medium) = (request(900_000), request(16_000));
        known.call(&large, 3).await;
        let upload = frame::encode_request(1, None, &large, 3).unwrap();
        let slow: Vec<_> = (0..20)
            .map(|_| {
                let upload = upload.clone();
                rt::spawn_joined(Class::Network, async move {
                    let mut client = Client::connect().await;
                    for part in upload.chunks(25_000) {
                        client.send_raw(part).await.unwrap();
                        rt::sleep(millis(100)).await;
                    }
                    assert!(
                        client.frame().await.is_some(),
                        "a slow producer was disconnected"
                    );
                })
            })
            .collect();
        rt::sleep(millis(500)).await;
        let began = rt::now();
        known.call(&large, 3).await;
        Client::connect().await.call(&medium, 3).await;
        assert!(rt::now() - began < Duration::from_secs(1));
        rt::join_all(slow.into_iter()).await;
        server.stop().await;
    });
}
