//! A user of a secured broker or cluster: authenticates, then fetches, produces and lists topics, whether authorized or not.
//!
//! Requests are never retried. Each response is checked against every state that the node may have used to authorize it.

use super::expected::{UserCredentials, UserWrite};
use super::node_states::SecurityState;
use super::{GUARDED, HASH, SecurityContext, TOPICS};
use crate::sim::invariants::{authentication, read_authorization, write_authorization};
use crate::sim::wire::{Conn, ConnectionLost};
use bytes::Bytes;
use millrace_meta::access::Operation;
use millrace_records::{BatchHeader, Compression};
use millrace_rt as rt;
use millrace_security::scram::ClientExchange;
use millrace_types::node_id::NodeId;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use millrace_wire::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, timestamp,
};
use millrace_wire::metadata::{MetadataRequest, MetadataRequestTopic};
use millrace_wire::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use millrace_wire::record::Record;
use millrace_wire::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use millrace_wire::sasl_handshake::SaslHandshakeRequest;
use millrace_wire::{Hidden, Request};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const FETCH_VERSION: i16 = 11;
const LIST_VERSION: i16 = 5;
const METADATA_VERSION: i16 = 9;
const PRODUCE_VERSION: i16 = 9;
const AUTHENTICATE_VERSION: i16 = 2;
/// Kafka's `TOPIC_AUTHORIZATION_FAILED`.
pub(super) const DENIED: i16 = 29;
const LOGIN_FAILED: i16 = 58;
/// The epoch of a fetch without a session, and of one that begins a session.
const NO_SESSION: i32 = -1;
const NEW_SESSION: i32 = 0;

/// An authenticated connection and its fetch session.
struct UserConnection {
    conn: Conn,
    session: i32,
    epoch: i32,
    /// Where it reads on, by topic.
    positions: BTreeMap<&'static str, i64>,
    /// The topics whose positions have not been sent to the session.
    changed: Vec<&'static str>,
}

impl UserConnection {
    fn begin_session(&mut self) {
        (self.session, self.epoch) = (0, NEW_SESSION);
        self.changed = TOPICS.to_vec();
    }
}

pub(super) struct UserClient {
    security: Rc<SecurityContext>,
    login: UserCredentials,
    connections: BTreeMap<NodeId, UserConnection>,
}

impl SecurityContext {
    /// Authenticates and performs `times` operations, repeatedly and as different users, until stopped.
    pub async fn run_user(self: Rc<Self>, times: u32) {
        let mut left = times;
        while left > 0 && self.violation().is_none() {
            let Some(login) = self.any_login() else {
                left -= 1;
                self.pause(20_000).await;
                continue;
            };
            let mut visitor = UserClient::new(self.clone(), login);
            for _ in 0..left.min(30) {
                left -= 1;
                if visitor.act().await.is_err() && self.below(3) == 0 {
                    break;
                }
                self.pause(100_000).await;
            }
        }
    }

    /// What somebody may log in with, or might have once.
    fn any_login(&self) -> Option<UserCredentials> {
        let book = self.expected.borrow();
        if self.below(6) == 0 {
            return self.pick(&book.outdated).cloned();
        }
        let current = book.accounts.iter().filter_map(|a| a.login.clone());
        self.pick(&current.collect::<Vec<_>>()).cloned()
    }
}

impl UserClient {
    pub(super) fn new(guard: Rc<SecurityContext>, login: UserCredentials) -> UserClient {
        UserClient {
            security: guard,
            login,
            connections: BTreeMap::new(),
        }
    }

    /// One thing that a client does.
    async fn act(&mut self) -> Result<(), ConnectionLost> {
        let guard = self.security.clone();
        let topic = *guard.pick(&TOPICS).ok_or(ConnectionLost)?;
        let any = guard
            .pick(&guard.node_states.nodes())
            .copied()
            .ok_or(ConnectionLost)?;
        let leader = guard.node_states.leader(topic).unwrap_or(any);
        match guard.below(12) {
            0..6 => self.fetch_in_session(leader).await,
            6 => self.list(any).await,
            7 => self.describes(any, topic).await.map(drop),
            8 => self.look_up(leader, topic).await,
            _ => self.writes(leader, topic).await.map(drop),
        }
    }

    /// Connects and authenticates.
    ///
    /// # Errors
    /// The connection is lost, or the login refused.
    pub(super) async fn connect(&mut self, node: NodeId) -> Result<(), ConnectionLost> {
        if self.connections.contains_key(&node) {
            return Ok(());
        }
        let guard = self.security.clone();
        let address = (guard.address)(node, GUARDED.1);
        let opened = rt::timeout(guard.request_timeout, Conn::open_at(address)).await;
        let mut conn = opened.unwrap_or(Err(ConnectionLost))?;
        let since = guard.node_states.since(node);
        let login = log_in(&mut conn, &self.login, &guard);
        let code = rt::timeout(guard.request_timeout, login).await;
        let code = code.unwrap_or(Err(ConnectionLost))?;
        let states = guard.node_states.until_now(since);
        guard.record_check(authentication::on_login(
            &self.login,
            node,
            code == 0,
            &states,
        ));
        if code != 0 {
            return Err(ConnectionLost);
        }
        let mut visit = UserConnection {
            conn,
            session: 0,
            epoch: NEW_SESSION,
            positions: TOPICS.map(|topic| (topic, 0)).into(),
            changed: Vec::new(),
        };
        visit.begin_session();
        self.connections.insert(node, visit);
        Ok(())
    }

    /// Whether a node closes the idle connection in time.
    pub(super) async fn is_disconnected(&mut self, node: NodeId, in_time: Duration) -> bool {
        match self.connections.get_mut(&node) {
            Some(visit) => rt::timeout(in_time, visit.conn.closed()).await.is_some(),
            None => true,
        }
    }

    /// Returns the response, and the states that the node may have used to authorize the request.
    async fn call<R: Request>(
        &mut self,
        node: NodeId,
        request: &R,
        version: i16,
    ) -> Result<(R::Response, Vec<SecurityState>), ConnectionLost> {
        self.connect(node).await?;
        let guard = self.security.clone();
        let mut visit = self.connections.remove(&node).ok_or(ConnectionLost)?;
        let since = guard.node_states.since(node);
        let answer = rt::timeout(guard.request_timeout, visit.conn.call(request, version)).await;
        let response = answer.unwrap_or(Err(ConnectionLost))?;
        let states = guard.node_states.until_now(since);
        guard
            .authorization_checks
            .set(guard.authorization_checks.get() + 1);
        guard.record_check(authentication::on_served(&self.login, node, &states));
        self.connections.insert(node, visit);
        Ok((response, states))
    }

    fn check_authorized(
        &self,
        operation: Operation,
        topic: &str,
        code: i16,
        states: &[SecurityState],
    ) {
        if code != DENIED {
            let user = &self.login.user;
            let checked = read_authorization::on_response(user, operation, topic, code, states);
            self.security.record_check(checked);
        }
    }

    /// Sends the next fetch of the session with a node.
    async fn fetch_in_session(&mut self, node: NodeId) -> Result<(), ConnectionLost> {
        self.connect(node).await?;
        let wait_ms = [0, 20, 400][self.security.below(3) as usize];
        let visit = self.connections.get_mut(&node).ok_or(ConnectionLost)?;
        let news = std::mem::take(&mut visit.changed);
        let positions = news.iter().map(|topic| (*topic, visit.positions[topic]));
        let mut request = fetch(positions, wait_ms);
        (request.session_id, request.session_epoch) = (visit.session, visit.epoch);
        let (response, states) = self.call(node, &request, FETCH_VERSION).await?;
        self.check_fetch_authorized(&response, &states);
        let visit = self.connections.get_mut(&node).ok_or(ConnectionLost)?;
        if response.error_code != 0 || response.session_id == 0 {
            visit.begin_session();
            return Ok(());
        }
        (visit.session, visit.epoch) = (response.session_id, visit.epoch + 1);
        for topic in &response.responses {
            let Some(name) = TOPICS.into_iter().find(|name| *name == &*topic.topic) else {
                continue;
            };
            for answer in &topic.partitions {
                let records = answer.records.chunks().concat();
                if let Some(next) = end_of(&records) {
                    visit.positions.insert(name, next);
                    visit.changed.push(name);
                }
            }
        }
        Ok(())
    }

    fn check_fetch_authorized(&self, response: &FetchResponse, states: &[SecurityState]) {
        for topic in &response.responses {
            for answer in &topic.partitions {
                self.check_authorized(Operation::Read, &topic.topic, answer.error_code, states);
            }
        }
    }

    /// Lists all topics.
    async fn list(&mut self, node: NodeId) -> Result<(), ConnectionLost> {
        let request = MetadataRequest {
            topics: None,
            ..Default::default()
        };
        let (response, states) = self.call(node, &request, METADATA_VERSION).await?;
        for topic in &response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            self.check_authorized(Operation::Describe, name, topic.error_code, &states);
        }
        Ok(())
    }

    async fn look_up(&mut self, node: NodeId, topic: &'static str) -> Result<(), ConnectionLost> {
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: topic.into(),
                partitions: vec![ListOffsetsPartition {
                    partition_index: 0,
                    current_leader_epoch: -1,
                    timestamp: timestamp::LATEST,
                }],
            }],
            ..Default::default()
        };
        let (response, states) = self.call(node, &request, LIST_VERSION).await?;
        let code = response.topics[0].partitions[0].error_code;
        self.check_authorized(Operation::Describe, topic, code, &states);
        Ok(())
    }

    /// Whether a node shows a topic.
    pub(super) async fn describes(
        &mut self,
        node: NodeId,
        topic: &'static str,
    ) -> Result<bool, ConnectionLost> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(topic.into()),
                ..Default::default()
            }]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let (response, states) = self.call(node, &request, METADATA_VERSION).await?;
        let code = response.topics[0].error_code;
        self.check_authorized(Operation::Describe, topic, code, &states);
        Ok(code != DENIED)
    }

    /// Whether a node has the user read a topic, if only it had it.
    pub(super) async fn reads(
        &mut self,
        node: NodeId,
        topic: &'static str,
    ) -> Result<bool, ConnectionLost> {
        let mut request = fetch([(topic, 0)].into_iter(), 0);
        request.session_epoch = NO_SESSION;
        let (response, states) = self.call(node, &request, FETCH_VERSION).await?;
        self.check_fetch_authorized(&response, &states);
        Ok(response.responses[0].partitions[0].error_code != DENIED)
    }

    /// Writes a batch. Whether the node has the user write, if only it leads the topic.
    pub(super) async fn writes(
        &mut self,
        node: NodeId,
        topic: &'static str,
    ) -> Result<bool, ConnectionLost> {
        self.connect(node).await?;
        let guard = self.security.clone();
        let number = {
            let mut book = guard.expected.borrow_mut();
            let number = book.writes.len() as i64 + 1;
            let write = UserWrite {
                user: self.login.user.clone(),
                topic,
                since: guard.node_states.since(node),
                is_denied: false,
            };
            book.writes.insert(number, write);
            number
        };
        let request = ProduceRequest {
            acks: [-1, 1][guard.below(2) as usize],
            timeout_ms: 500,
            topic_data: vec![TopicProduceData {
                name: topic.into(),
                partition_data: vec![PartitionProduceData {
                    index: 0,
                    records: Some(batch(number)),
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let (response, states) = self.call(node, &request, PRODUCE_VERSION).await?;
        let code = response.responses[0].partition_responses[0].error_code;
        if code == DENIED {
            let mut book = guard.expected.borrow_mut();
            book.writes
                .entry(number)
                .and_modify(|write| write.is_denied = true);
            return Ok(false);
        }
        let user = &self.login.user;
        guard.record_check(write_authorization::on_response(user, topic, code, &states));
        Ok(true)
    }
}

/// The code of the last answer.
async fn log_in(
    conn: &mut Conn,
    login: &UserCredentials,
    security: &SecurityContext,
) -> Result<i16, ConnectionLost> {
    let handshake = SaslHandshakeRequest {
        mechanism: HASH.mechanism().into(),
    };
    let answer = conn.call(&handshake, 1).await?;
    assert_eq!(answer.error_code, 0, "the mechanism is there");
    let (exchange, first) = ClientExchange::begin(HASH, &login.user, &login.password);
    let answer = authenticate(conn, first).await?;
    if answer.error_code != 0 {
        return Ok(answer.error_code);
    }
    let proved = exchange.prove_with(&answer.auth_bytes.0, |hash, password, salt, iterations| {
        security
            .salted_passwords
            .get(hash, password, salt, iterations)
    });
    let (proof, expected) = proved.expect("an answer of SCRAM");
    let answer = authenticate(conn, proof).await?;
    if answer.error_code == 0 {
        assert_eq!(answer.auth_bytes.0, expected, "the server knows the user");
    } else {
        assert_eq!(
            answer.error_code, LOGIN_FAILED,
            "why somebody cannot log in"
        );
    }
    Ok(answer.error_code)
}

async fn authenticate(
    conn: &mut Conn,
    token: Vec<u8>,
) -> Result<SaslAuthenticateResponse, ConnectionLost> {
    let request = SaslAuthenticateRequest {
        auth_bytes: Hidden(token.into()),
    };
    conn.call(&request, AUTHENTICATE_VERSION).await
}

pub(super) fn fetch(
    positions: impl Iterator<Item = (&'static str, i64)>,
    wait_ms: i32,
) -> FetchRequest {
    let topic = |(topic, offset): (&'static str, i64)| FetchTopic {
        topic: topic.into(),
        partitions: vec![FetchPartition {
            partition: 0,
            current_leader_epoch: -1,
            fetch_offset: offset,
            partition_max_bytes: 10_000,
            ..Default::default()
        }],
        ..Default::default()
    };
    FetchRequest {
        max_wait_ms: wait_ms,
        min_bytes: 1,
        max_bytes: 1 << 20,
        topics: positions.map(topic).collect(),
        ..Default::default()
    }
}

/// The offset after the last batch, if there is one.
fn end_of(records: &[u8]) -> Option<i64> {
    let (mut rest, mut end) = (records, None);
    while let Ok(header) = BatchHeader::parse(rest) {
        end = Some(header.next_offset().0);
        rest = rest.get(header.size..).unwrap_or_default();
    }
    end
}

/// A batch that is known by its producer.
fn batch(number: i64) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.producer_id = number;
    builder.producer_epoch = 0;
    builder.base_sequence = 0;
    let record = Record {
        timestamp_ms: rt::wall_ms(),
        value: Some(Bytes::from_static(b"a secret")),
        ..Record::default()
    };
    builder.push(&record).expect("a small record");
    builder.build().expect("without compression")
}
