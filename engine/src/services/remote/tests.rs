//! Tests of RPCs on a simulated node.

use super::*;
use crate::api::{EngineConfig, Mailboxes};
use crate::node;
use crate::peers;
use crate::peers::frame::{self, FrameKind};
use futures_lite::future::zip;
use millrace_meta::{Command, Overrides};
use millrace_rt::sim::{Sim, SimConfig};
use millrace_rt::{Class, Listener, join_all};
use millrace_storage::requests::TxnMarker;
use millrace_types::{Offset, ProducerEpoch, TopicId};
use serde::Deserialize;
use serde_json::{Value, json};

#[test]
fn request_that_arrives_at_the_wrong_shard_is_forwarded_to_the_owner() {
    Sim::new(1, SimConfig::default()).block_on(async {
        let mut config = EngineConfig::new("/data".into());
        config.memory_bytes = 1;
        let mailboxes = Mailboxes::new(2);
        let start = |index| {
            let started = node::start(config.clone(), index, mailboxes.clone());
            rt::spawn_joined(Class::Network, started)
        };
        let started = join_all([start(0), start(1)].into_iter()).await;
        let shards: Vec<_> = started.into_iter().map(|s| s.unwrap().0).collect();
        let id = PartitionId::new(TopicId([1; 16]), 0);
        let create = Command::CreateTopic {
            id: id.topic,
            name: "t".into(),
            internal: false,
            partitions: 1,
            replication_factor: 1,
            has_automatic_replicas: false,
            assignment: Vec::new(),
            overrides: Overrides::new(),
        };
        shards[0].metadata().propose(create).await.unwrap();
        let owner = shards[0].owner_of(id);
        let other = &shards[1 - owner];
        let marker = TxnMarker {
            partition: id,
            producer_id: 7,
            producer_epoch: ProducerEpoch::FIRST,
            coordinator_epoch: 0,
            commit: true,
            transaction_version: 0,
        };

        let handler = other.remote().state().handlers.borrow()["mark"];
        let request = Body::encode(marker, |_| Vec::new());
        let response = handler(other.clone(), request).await.unwrap();

        let response = response.decode::<Value>(|_| Vec::new());
        assert_eq!(response, Ok(json!({ "Ok": null })));
        let replica = shards[owner].partitions().get_or_create(id).unwrap();
        assert_eq!(replica.log.high_watermark(), Offset(1));
    });
}

/// The ID under which the node of these tests calls itself over TCP.
const PEER: NodeId = NodeId(9);

/// Responds with its own blob.
#[derive(Serialize, Deserialize)]
struct Echo(Blob);

impl Rpc for Echo {
    const NAME: &'static str = "echo";
    type Response = Blob;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, _: Rc<Shard>) -> Blob {
        self.0
    }

    fn blobs(&mut self) -> Vec<&mut Blob> {
        vec![&mut self.0]
    }

    fn response_blobs(response: &mut Blob) -> Vec<&mut Blob> {
        vec![response]
    }
}

fn echo() -> Echo {
    Echo(Blob(vec![0, 255, 7].into()))
}

/// A request with the name of [`Echo`] and another format.
#[derive(Serialize, Deserialize)]
struct NotAnEcho(u32);

impl Rpc for NotAnEcho {
    const NAME: &'static str = Echo::NAME;
    type Response = u32;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, _: Rc<Shard>) -> u32 {
        self.0
    }
}

/// Runs `test` on a node whose calls to [`PEER`] reach its own server.
fn with_loopback(test: impl AsyncFnOnce(Remote)) {
    Sim::new(1, SimConfig::default()).block_on(async {
        let mut config = EngineConfig::new("/data".into());
        config.memory_bytes = 1;
        let (shard, _shutdown) = node::start(config, 0, Mailboxes::new(1)).await.unwrap();
        let remote = shard.remote();
        let hello = Hello::new(PEER, "directory".into(), 1, Vec::new());

        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = remote.clone();
        rt::spawn(Class::Network, async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut link = peers::accept(stream, None).await.unwrap();
            let hello = link.peer.encode();
            let sent = frame::write(&mut link.write, FrameKind::Hello, &hello, &[]);
            sent.await.unwrap();
            server.serve(link).await;
        });

        let dialer = Dialer::new(hello, None);
        let purpose = Purpose::Questions { shard: 0 };
        let link = dialer.connect(&address, purpose).await.unwrap();
        remote.start(dialer);
        let connection = Rc::<RpcConnection>::default();
        let connections = &remote.state().connections;
        connections
            .borrow_mut()
            .insert((PEER, 0), connection.clone());
        rt::spawn(Class::Network, async move {
            connection.run(link).await.unwrap();
        });
        test(remote).await;
    });
}

fn set_echo_handler(remote: &Remote, handler: Handler) {
    let mut handlers = remote.state().handlers.borrow_mut();
    handlers.insert(Echo::NAME, handler);
}

async fn echo_error(remote: &Remote) -> RpcError {
    remote.call_node(PEER, echo()).await.unwrap_err()
}

#[test]
fn blob_makes_the_round_trip() {
    with_loopback(async |remote| {
        remote.register::<Echo>();
        let Blob(response) = remote.call_node(PEER, echo()).await.unwrap();
        assert_eq!(response, [0, 255, 7][..]);
    });
}

#[test]
fn server_errors_reach_the_caller() {
    with_loopback(async |remote| {
        assert_eq!(echo_error(&remote).await, RpcError::UnknownRequest);

        remote.register::<NotAnEcho>();
        let why = r#"invalid type: string "", expected u32"#.to_string();
        assert_eq!(echo_error(&remote).await, RpcError::UndecodableRequest(why));

        let connection = remote.connection((PEER, 0)).unwrap();
        let from_the_future = connection.call(None, u64::MAX, echo()).await;
        assert_eq!(from_the_future.unwrap_err(), RpcError::MetadataTimeout);

        set_echo_handler(&remote, |_, _| {
            Box::pin(async { Err(RpcError::ShardStopping) })
        });
        assert_eq!(echo_error(&remote).await, RpcError::ShardStopping);
    });
}

#[test]
fn undecodable_response_is_reported() {
    with_loopback(async |remote| {
        set_echo_handler(&remote, |_, _| {
            Box::pin(async { Ok(Body::encode(7, |_| Vec::new())) })
        });
        let error = echo_error(&remote).await;
        assert!(matches!(error, RpcError::UndecodableResponse(_)), "{error}");
    });
}

#[test]
fn unanswered_request_times_out_or_is_cancelled() {
    with_loopback(async |remote| {
        set_echo_handler(&remote, |_, _| Box::pin(std::future::pending()));
        let timed = remote.call_node_within(PEER, echo(), Duration::from_secs(1));
        assert_eq!(timed.await.unwrap_err(), RpcError::TimedOut);

        // `PEER` does not lead this partition.
        let about = PartitionId::new(TopicId([1; 16]), 0);
        let call = remote.send((PEER, 0), Some(about), echo());
        let (cancelled, ()) = zip(call, async { remote.roles_changed() }).await;
        assert_eq!(cancelled.unwrap_err(), RpcError::Cancelled);
    });
}

#[test]
fn node_without_an_address_has_no_connection() {
    with_loopback(async |remote| {
        let response = remote.call_node(NodeId(10), echo()).await;
        assert_eq!(response.unwrap_err(), RpcError::NoConnection);
    });
}
