//! Tests of links between nodes: who gets one with whom, and what is seen of it on the way. On both runtimes.

use super::frame::{self, Frame, FrameKind};
use super::hello::{Hello, Purpose};
use super::identity::{IdentityError, NODE_NAME, PeerIdentity};
use super::{DetachedConnection, Dialer, PeerConnection, PeerError, PeerReader, accept};
use millrace_rt::sim::{Sim, SimConfig};
use millrace_rt::{self as rt, Class, Listener, ReadHalf, TcpStream, WriteHalf};
use millrace_types::node_id::NodeId;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::cell::RefCell;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;

fn both<F: Future<Output = ()>>(body: impl Fn() -> F) {
    rt::run_one(body()).expect("an executor");
    for seed in 0..4 {
        Sim::new(seed, SimConfig::default()).block_on(async { body().await });
    }
}

/// Signs certificates.
struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Authority {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        Authority {
            certificate: params.self_signed(&key).unwrap().pem(),
            issuer: Issuer::new(params, key),
        }
    }

    /// Key, certificate and authority, as in the file of a node.
    fn sign(&self, name: &str) -> [String; 3] {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_string()]).unwrap();
        let own = params.signed_by(&key, &self.issuer).unwrap();
        [key.serialize_pem(), own.pem(), self.certificate.clone()]
    }

    fn node(&self) -> Option<PeerIdentity> {
        let pem = self.sign(NODE_NAME).concat();
        Some(PeerIdentity::new(pem.as_bytes(), false).unwrap())
    }

    /// One that also talks to nodes that have none.
    fn lenient(&self) -> Option<PeerIdentity> {
        let pem = self.sign(NODE_NAME).concat();
        Some(PeerIdentity::new(pem.as_bytes(), true).unwrap())
    }
}

fn hello(node: i32) -> Hello {
    Hello::new(NodeId(node), format!("directory {node}"), 1, Vec::new())
}

type Greeted = Rc<RefCell<Vec<Result<PeerConnection, PeerError>>>>;

/// Node 2. What became of its callers is noted.
fn serve(identity: Option<PeerIdentity>) -> (SocketAddr, Greeted) {
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let (address, greeted) = (listener.local_addr().unwrap(), Greeted::default());
    let noted = greeted.clone();
    rt::spawn(Class::Network, async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let mut link = accept(stream, identity.as_ref()).await;
            if let Ok(link) = &mut link {
                let local = hello(2).encode();
                frame::write(&mut link.write, FrameKind::Hello, &local, &[])
                    .await
                    .unwrap();
            }
            noted.borrow_mut().push(link);
        }
    });
    (address, greeted)
}

async fn call(
    address: SocketAddr,
    identity: Option<PeerIdentity>,
) -> Result<PeerConnection, PeerError> {
    let caller = Dialer::new(hello(1), identity);
    caller
        .connect(&address.to_string(), Purpose::Greeting)
        .await
}

async fn taken(greeted: &Greeted) -> Result<PeerConnection, PeerError> {
    loop {
        if let Some(last) = greeted.borrow_mut().pop() {
            return last;
        }
        rt::sleep(std::time::Duration::from_millis(1)).await;
    }
}

/// How a caller and the node that it calls see each other.
async fn meet(caller: Option<PeerIdentity>, called: Option<PeerIdentity>) -> [String; 2] {
    let (address, greeted) = serve(called);
    let calling = call(address, caller).await;
    [calling, taken(&greeted).await].map(|link| match link {
        Ok(link) => match link.read {
            PeerReader::Plain(_) => "plain".to_string(),
            PeerReader::Encrypted(..) => "encrypted".to_string(),
        },
        Err(PeerError::LocalPlaintext) => "this is plain".to_string(),
        Err(PeerError::PeerPlaintext) => "that is plain".to_string(),
        Err(PeerError::Untrusted(why)) => why,
        Err(other) => panic!("{other}"),
    })
}

#[test]
fn nodes_meet_by_their_certificates() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    both(|| async {
        assert_eq!(meet(None, None).await, ["plain"; 2]);
        assert_eq!(meet(ours.node(), ours.node()).await, ["encrypted"; 2]);
        let met = meet(None, ours.node()).await;
        assert_eq!(met, ["this is plain", "that is plain"]);
        let met = meet(ours.node(), None).await;
        assert_eq!(met, ["that is plain", "this is plain"]);
        for met in [
            meet(ours.node(), theirs.node()).await,
            meet(ours.lenient(), theirs.lenient()).await,
        ] {
            for why in met {
                assert!(why.contains("issued by another CA"), "{why}");
            }
        }
        // While a cluster gets its certificates.
        assert_eq!(meet(None, ours.lenient()).await, ["plain"; 2]);
        assert_eq!(meet(ours.lenient(), None).await, ["plain"; 2]);
        assert_eq!(meet(ours.node(), ours.lenient()).await, ["encrypted"; 2]);
        assert_eq!(meet(ours.lenient(), ours.node()).await, ["encrypted"; 2]);
    });
}

#[test]
fn plaintext_handshake_fails_if_certificates_become_required_meanwhile() {
    let identity = Authority::new().lenient();
    Sim::new(1, SimConfig::default()).block_on(async {
        let pause = std::time::Duration::from_millis(200);
        let relay = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let _caller = rt::spawn_joined(Class::Network, call(relay.local_addr().unwrap(), None));
        let (mut caller, _) = relay.accept().await.unwrap();
        let (address, greeted) = serve(identity.clone());
        let (_responses, mut called) = TcpStream::connect(address).await.unwrap().split();
        let (mut bytes, mut len) = (vec![0; 4096], 0);
        while let Some(read) = rt::timeout(pause, caller.read(&mut bytes[len..])).await {
            len += read.unwrap();
        }
        let (header, body) = bytes[..len].split_at(frame::HEADER_BYTES);
        called.write_all(header).await.unwrap();
        rt::sleep(pause).await;
        identity.as_ref().unwrap().require();
        called.write_all(body).await.unwrap();
        called.shutdown().await.unwrap();
        let outcome = taken(&greeted).await;
        assert!(matches!(outcome, Err(PeerError::PeerPlaintext)));
    });
}

#[test]
fn a_client_of_the_same_authority_is_no_node() {
    let ours = Authority::new();
    both(|| async {
        let client = ours.node().unwrap().presenting(&ours.sign("app").concat());
        let met = meet(Some(client), ours.node()).await;
        assert!(
            met[0].contains("rejected this node's certificate"),
            "{met:?}"
        );
        assert!(met[1].contains("is not a node certificate"), "{met:?}");
    });
}

#[test]
fn another_authority_takes_over_while_nodes_run() {
    let (old, new) = (Authority::new(), Authority::new());
    both(|| async {
        let [first, second] = [old.node().unwrap(), old.node().unwrap()];
        let [key, own, _] = old.sign(NODE_NAME);
        let trusts_both = [&key, &own, &old.certificate, &new.certificate].map(String::as_str);
        second.replace(trusts_both.concat().as_bytes()).unwrap();
        let [key, own, _] = new.sign(NODE_NAME);
        let moved = [&key, &own, &new.certificate, &old.certificate].map(String::as_str);
        first.replace(moved.concat().as_bytes()).unwrap();
        for (caller, called) in [(&first, &second), (&second, &first)] {
            let met = meet(Some(caller.clone()), Some(called.clone())).await;
            assert_eq!(met, ["encrypted"; 2]);
        }
        // What cannot be used changes nothing.
        assert!(second.replace(b"nonsense").is_err());
        let met = meet(Some(first), Some(second)).await;
        assert_eq!(met, ["encrypted"; 2]);
    });
}

const RECORD: &[u8] = b"a record that nobody else may read; ";

/// Forwards a connection, and keeps what it sees.
async fn pump(mut from: ReadHalf, mut to: WriteHalf, seen: Rc<RefCell<Vec<u8>>>) {
    let mut block = vec![0; 50_000];
    while let Ok(count @ 1..) = from.read(&mut block).await {
        seen.borrow_mut().extend_from_slice(&block[..count]);
        if to.write_all(&block[..count]).await.is_err() {
            return;
        }
    }
    // The other end may have gone as well.
    let _gone = to.shutdown().await;
}

/// Sends a message each way through somebody who looks at them. Returns whether records were seen.
async fn overheard(caller: Option<PeerIdentity>, called: Option<PeerIdentity>) -> bool {
    let (address, greeted) = serve(called);
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let between = listener.local_addr().unwrap();
    let seen = Rc::new(RefCell::new(Vec::new()));
    let all = seen.clone();
    rt::spawn(Class::Network, async move {
        let (near, _) = listener.accept().await.unwrap();
        let far = TcpStream::connect(address).await.unwrap();
        let ((near_read, near_write), (far_read, far_write)) = (near.split(), far.split());
        rt::spawn(Class::Network, pump(near_read, far_write, all.clone()));
        pump(far_read, near_write, all).await;
    });
    let mut ours = call(between, caller).await.unwrap();
    let theirs = taken(&greeted).await.unwrap();
    // Much more than fits into a record of TLS, and pieces of all sizes.
    let records = RECORD.repeat(100_000);
    let pieces: Vec<&[u8]> = (0..200)
        .map(|n| &records[n * n * 90..(n + 1) * (n + 1) * 90])
        .collect();
    let sent = pieces.concat();
    let answering = rt::spawn_joined(Class::Network, async move {
        // It moves to another core while bytes are under way.
        let moving = DetachedConnection::detach(theirs.read, theirs.write).unwrap();
        let (mut read, mut write) = moving.attach().unwrap();
        for _ in 0..2 {
            let frame = frame::read(&mut read).await.unwrap().unwrap();
            let Frame {
                kind,
                meta,
                payload,
            } = frame;
            frame::write(&mut write, kind, &meta, &[&payload])
                .await
                .unwrap();
        }
        assert!(frame::read(&mut read).await.unwrap().is_none());
    });
    for pieces in [&pieces[..], &[]] {
        let written = frame::write(&mut ours.write, FrameKind::Records, b"meta", pieces).await;
        written.unwrap();
    }
    let echoed = frame::read(&mut ours.read).await.unwrap().unwrap();
    assert!(echoed.kind == FrameKind::Records && echoed.meta == b"meta");
    assert!(echoed.payload == sent);
    let echoed = frame::read(&mut ours.read).await.unwrap().unwrap();
    assert!(echoed.payload.is_empty());
    drop(ours);
    answering.await;
    let seen = seen.borrow();
    assert!(seen.len() > 2 * sent.len());
    seen.windows(RECORD.len()).any(|part| part == RECORD)
}

#[test]
fn nobody_between_two_nodes_sees_a_record() {
    let ours = Authority::new();
    both(|| async {
        assert!(!overheard(ours.node(), ours.node()).await);
        assert!(overheard(None, None).await);
    });
}

#[test]
fn a_handshake_has_bounds() {
    let ours = Authority::new();
    both(|| async {
        let (address, greeted) = serve(ours.node());
        // Parts of a message that goes on for 16 MB.
        let mut record = vec![0; 5 + 16_384];
        record[..9].copy_from_slice(&[0x16, 3, 3, 0x40, 0, 1, 0xff, 0xff, 0xff]);
        let mut stream = TcpStream::connect(address).await.unwrap();
        for _ in 0..100 {
            if stream.write_all(&record).await.is_err() {
                break;
            }
        }
        let refused = taken(&greeted).await.err().unwrap();
        assert!(matches!(refused, PeerError::Io(_)), "{refused}");
        // One that says nothing more.
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&record[..100]).await.unwrap();
        let refused = taken(&greeted).await.err().unwrap();
        assert!(matches!(refused, PeerError::NoResponse), "{refused}");
    });
}

#[test]
fn a_file_that_others_would_refuse_is_refused() {
    let ours = Authority::new();
    let check = |parts: &[&str], expected: &str| {
        let refused = PeerIdentity::new(parts.concat().as_bytes(), false);
        let why = refused
            .err()
            .map_or_else(String::new, |why| why.to_string());
        assert!(why.contains(expected), "{why:?}, not {expected:?}");
        assert!(why.is_empty() == expected.is_empty(), "{why}");
    };
    let [key, own, authority] = &ours.sign(NODE_NAME);
    check(&[key, own, authority], "");
    check(&[own, authority, key], "");
    let from_windows = [key, own, authority].map(|part| part.replace('\n', "\r\n"));
    check(&["\u{feff}", &from_windows.concat()], "");
    check(&[], &IdentityError::NoKey.to_string());
    check(&[key], &IdentityError::NoCertificate.to_string());
    check(&[own, authority], &IdentityError::NoKey.to_string());
    check(&[key, own], &IdentityError::NoAuthority.to_string());
    let encrypted = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let expected = IdentityError::EncryptedKey.to_string();
    check(&[&encrypted, own, authority], &expected);
    let other = &ours.sign(NODE_NAME)[0];
    check(
        &[other, own, authority],
        &IdentityError::OtherKey.to_string(),
    );
    let [key, own, _] = &ours.sign("app");
    check(&[key, own, authority], "is not a node certificate");
    let [_, _, stranger] = &Authority::new().sign(NODE_NAME);
    check(&[key, own, stranger], "was issued by another CA");
}

#[test]
fn kafka_client_is_recognized() {
    both(async || {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let api_versions = b"\0\0\0\x0c\0\x12\0\0\0\0\0\x01\0\x02id";
        client.write_all(api_versions).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let greeted = accept(stream, None).await;
        assert!(matches!(greeted, Err(PeerError::KafkaClient)));
    });
}

/// Handshakes of node 1 with a release before feature levels, and with 0.2.0.
const OLD_HELLOS: [&str; 2] = [
    r#"{"protocol":1,"cluster":"c","node":1,"directory":"d","incarnation":7,"shards":1,"seeds":[],"free_number":0,"purpose":"metadata"}"#,
    r#"{"protocol":1,"cluster":"c","node":1,"directory":"d","incarnation":7,"shards":1,"seeds":[],"free_number":0,"feature_level_max":5,"purpose":"metadata"}"#,
];

#[test]
fn caller_before_0_3_0_is_sent_the_remedy() {
    both(|| async {
        for old in OLD_HELLOS {
            let (address, greeted) = serve(None);
            let dialer = Dialer::new(Hello::decode(old.as_bytes()).unwrap(), None);
            let called = dialer
                .connect(&address.to_string(), Purpose::Metadata)
                .await;
            let Err(PeerError::Rejected(why)) = called else {
                panic!("not rejected: {old}");
            };
            assert!(why.contains("to 0.3.0 first, or stop all nodes"), "{why}");
            let accepted = taken(&greeted).await;
            assert!(matches!(accepted, Err(PeerError::OldRelease(NodeId(1)))));
        }
    });
}

#[test]
fn callee_is_accepted_from_0_3_0_on() {
    both(|| async {
        let current = OLD_HELLOS[1].replace(r#"_max":5"#, r#"_max":6"#);
        let responses = OLD_HELLOS.map(|old| (old.to_string(), true));
        for (response, is_old) in responses.into_iter().chain([(current, false)]) {
            let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
            let address = listener.local_addr().unwrap();
            let responding = async {
                let (stream, _) = listener.accept().await.unwrap();
                let mut link = accept(stream, None).await.unwrap();
                let sent =
                    frame::write(&mut link.write, FrameKind::Hello, response.as_bytes(), &[]);
                sent.await.unwrap();
                link
            };
            match futures_lite::future::zip(call(address, None), responding)
                .await
                .0
            {
                Ok(_) => assert!(!is_old, "accepted: {response}"),
                Err(PeerError::OldRelease(_)) => assert!(is_old, "rejected: {response}"),
                Err(other) => panic!("{other}"),
            }
        }
    });
}
