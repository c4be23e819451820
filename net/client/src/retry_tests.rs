//! Tests of the deadline, and of retries while the controller changes, against mock brokers.

use super::tests::{MockRequest, broker};
use super::{ClientError, Cluster, admin, feature_level};
use crate::dial::{Access, Timeouts};
use bytes::Bytes;
use millrace_plumbing::host_port::HostPort;
use millrace_wire::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use millrace_wire::metadata::{MetadataRequest, MetadataResponse, MetadataResponseTopic};
use millrace_wire::update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use millrace_wire::{ApiKey, ErrorCode, Str};
use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

fn metadata(request: &MockRequest, has_topic: bool) -> Option<Bytes> {
    let code = if has_topic {
        ErrorCode::None
    } else {
        ErrorCode::UnknownTopicOrPartition
    };
    request.respond::<MetadataRequest>(&MetadataResponse {
        topics: vec![MetadataResponseTopic {
            name: Some(Str::from_static("t")),
            error_code: code.code(),
            partitions: vec![Default::default()],
            ..Default::default()
        }],
        ..Default::default()
    })
}

/// Creates a topic on a broker that applies the first request but responds with `first`, or for `None` closes the connection.
fn create(existed: bool, first: Option<ErrorCode>) -> Result<(), Option<ErrorCode>> {
    let attempts = AtomicUsize::new(0);
    let at = broker(move |request| {
        if request.header.key == ApiKey::Metadata {
            return metadata(&request, existed || attempts.load(Relaxed) > 0);
        }
        let code = match attempts.fetch_add(1, Relaxed) {
            0 => first?,
            _ => ErrorCode::TopicAlreadyExists,
        };
        request.respond::<CreateTopicsRequest>(&CreateTopicsResponse {
            topics: vec![CreatableTopicResult {
                error_code: code.code(),
                ..Default::default()
            }],
            ..Default::default()
        })
    });
    let mut cluster = Cluster::new(&[at], Access::default());
    admin::create_topic(&mut cluster, "t", 1, 1, &[]).map_err(|error| error.code())
}

#[test]
fn unconfirmed_change_succeeds_only_if_it_took_effect() {
    let exists = Some(ErrorCode::TopicAlreadyExists);
    for first in [
        None,
        Some(ErrorCode::NotController),
        Some(ErrorCode::RequestTimedOut),
    ] {
        assert_eq!(create(false, first), Ok(()), "{first:?}");
        assert_eq!(create(true, first), Err(exists), "{first:?}");
    }
    assert_eq!(
        create(false, exists),
        Err(exists),
        "another client was first"
    );
}

/// A broker that has no quorum for its first `failures` upgrades, and its count of them.
fn without_quorum(failures: usize) -> (HostPort, Arc<AtomicUsize>) {
    let attempts = Arc::new(AtomicUsize::new(0));
    let counted = attempts.clone();
    let at = broker(move |request| {
        if request.header.key != ApiKey::UpdateFeatures {
            return None;
        }
        let fails = counted.fetch_add(1, Relaxed) < failures;
        let code = if fails {
            ErrorCode::RequestTimedOut
        } else {
            ErrorCode::None
        };
        request.respond::<UpdateFeaturesRequest>(&UpdateFeaturesResponse {
            error_code: code.code(),
            ..Default::default()
        })
    });
    (at, attempts)
}

fn upgrade(cluster: &mut Cluster) -> Result<(), ClientError> {
    feature_level::raise(cluster, 6, &BTreeSet::new(), false)
}

#[test]
fn upgrade_waits_for_the_quorum() {
    let (at, attempts) = without_quorum(2);
    upgrade(&mut Cluster::new(&[at], Access::default())).unwrap();
    assert_eq!(attempts.load(Relaxed), 3);
}

#[test]
fn calls_and_derived_clients_share_one_deadline() {
    let (at, attempts) = without_quorum(usize::MAX);
    let mut cluster = Cluster::new(std::slice::from_ref(&at), Access::default());
    cluster.set_deadline(Some(Duration::from_millis(300)));
    upgrade(&mut cluster).unwrap_err();
    attempts.store(0, Relaxed);
    upgrade(&mut cluster).unwrap_err();
    upgrade(&mut cluster.via(&at)).unwrap_err();
    assert!(attempts.load(Relaxed) <= 2, "no retries after the deadline");
}

#[test]
fn deadline_ends_the_wait_on_an_open_connection() {
    let at = broker(|_| {
        loop {
            std::thread::park();
        }
    });
    let mut cluster = Cluster::new(&[at], Access::default());
    cluster.with_any(|_| Ok(())).unwrap();
    cluster.set_deadline(Some(Duration::ZERO));
    let error = upgrade(&mut cluster).unwrap_err().to_string();
    assert!(error.contains("no response within 1 s"), "{error}");
}

#[test]
fn frozen_bootstrap_broker_leaves_time_for_the_next() {
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let first = HostPort::new("127.0.0.1", frozen.local_addr().unwrap().port());
    let (second, attempts) = without_quorum(0);
    let mut cluster = Cluster::new(&[first, second], Access::default());
    cluster.set_timeouts(Timeouts {
        connect: Duration::from_secs(1),
        answer: HOUR,
    });
    cluster.set_deadline(Some(HOUR));
    upgrade(&mut cluster).unwrap();
    assert_eq!(attempts.load(Relaxed), 1);
}
