//! Prepares a measurement over one connection of the shared Kafka client: creates topics, waits for leaders, lists offsets.
//!
//! It does not use `Cluster`, whose reconnects and retries would hide the failures and delays that are being measured.

use crate::error::PerfError;
use crate::link::{FRAME_BYTES_MAX, closed_is_io};
use crate::node::Node;
use crate::scan::{FETCH_VERSION, PRODUCE_VERSION};
use crate::template::{BuiltBatch, CLIENT_ID};
use millrace_client::connection::ConnectionOptions;
use millrace_client::dial::{DialError, Timeouts};
use millrace_client::error::IoPhase;
use millrace_client::requests::{self, CoordinatorType};
use millrace_client::{ClientError, Connection, IsolationLevel};
use millrace_plumbing::host_port::HostPort;
use millrace_wire::api_versions::ApiVersionsRequest;
use millrace_wire::delete_topics::DeleteTopicsRequest;
use millrace_wire::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use millrace_wire::metadata::MetadataResponse;
use millrace_wire::{ApiKey, ErrorCode, Message, Request};
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long one answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a new topic may take until all its partitions have leaders. A thousand take some brokers a minute where the
/// processor is shared.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(180);
/// Between two questions for leaders.
const LEADERS_PAUSE: Duration = Duration::from_millis(50);
const CREATE_TIMEOUT_MS: i32 = 60_000;

/// A blocking connection that reports errors as [`PerfError`].
pub struct Client {
    conn: Connection,
    node: Node,
}

/// Partitions by their leader, each of which is there once, ascending by address.
pub type Leaders = Vec<(Node, Vec<i32>)>;

impl Client {
    /// Connects, and asks for nothing but to be let in.
    pub fn connect(node: &Node, timeout: Duration) -> Result<Client, PerfError> {
        let stream = node.connect(Timeouts {
            connect: timeout,
            answer: ANSWER_TIMEOUT,
        })?;
        let options = ConnectionOptions {
            client_id: CLIENT_ID,
            api_versions_version: ApiVersionsRequest::VERSIONS.1,
            response_bytes_max: FRAME_BYTES_MAX,
            response_timeout: ANSWER_TIMEOUT,
        };
        let at = HostPort::new(node.address.ip().to_string(), node.address.port());
        Ok(Client {
            conn: Connection::from_stream(stream, at, node.access.clone(), options),
            node: node.clone(),
        })
    }

    /// Connects and negotiates.
    pub fn open(node: &Node, timeout: Duration) -> Result<Client, PerfError> {
        let mut client = Client::connect(node, timeout)?;
        client.negotiate()?;
        Ok(client)
    }

    /// Requests the broker's API versions. Must precede every other request.
    pub fn negotiate(&mut self) -> Result<(), PerfError> {
        self.conn.negotiate().map_err(|error| match error {
            ClientError::Broker { code, .. } => PerfError::Rejected {
                what: "ApiVersions".into(),
                code,
            },
            // ApiVersions needs no authentication, so a disconnect says nothing about SASL.
            ClientError::Io(mut failure) => {
                failure.may_require_sasl = false;
                self.convert(ClientError::Io(failure))
            }
            other => self.convert(other),
        })
    }

    /// Whether the broker serves exactly the versions that the load is made in.
    pub fn check_load_versions(&self) -> Result<(), PerfError> {
        for (key, wanted) in [
            (ApiKey::Produce, PRODUCE_VERSION),
            (ApiKey::Fetch, FETCH_VERSION),
        ] {
            let (min, max) = self
                .conn
                .broker_versions(key)
                .map_err(|e| self.convert(e))?;
            if wanted < min || wanted > max {
                let api = key.name();
                return Err(PerfError::Version {
                    api,
                    min,
                    max,
                    wanted,
                });
            }
        }
        Ok(())
    }

    fn version<R: Request>(&self) -> Result<i16, PerfError> {
        self.conn.version::<R>().map_err(|e| self.convert(e))
    }

    /// Sends `request` in the highest common version and waits for the response.
    pub fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, PerfError> {
        self.conn.call(request).map_err(|e| self.convert(e))
    }

    fn convert(&self, error: ClientError) -> PerfError {
        match error {
            ClientError::Connect { source, .. } => self.node.failed(DialError::Connect(source)),
            ClientError::Handshake { trouble, .. } => self.node.failed(DialError::Refused(trouble)),
            ClientError::Io(failure) => {
                let error = match failure.phase {
                    IoPhase::Handshake => self.node.failed(DialError::Lost(failure.source)),
                    IoPhase::Send { .. } => closed_is_io("cannot send")(failure.source),
                    IoPhase::Receive { .. } => {
                        closed_is_io("no response from the broker")(failure.source)
                    }
                };
                match error {
                    PerfError::Closed if failure.may_require_sasl => PerfError::Access {
                        what: format!("{} closed the connection without responding", self.node.address),
                        todo: "If the listener requires authentication, pass --user NAME and --password-file FILE.".into(),
                    },
                    other => other,
                }
            }
            ClientError::Protocol { source, .. } | ClientError::Encode(source) => source.into(),
            ClientError::UnsupportedApi { api, .. } => {
                PerfError::Usage(format!("the broker does not support {api}"))
            }
            ClientError::UnsupportedVersion {
                api,
                theirs: (min, max),
                ours: (_, wanted),
                ..
            } => PerfError::Version {
                api,
                min,
                max,
                wanted,
            },
            ClientError::Broker { what, code, .. } => PerfError::Rejected { what, code },
            ClientError::TooLarge { .. }
            | ClientError::NoQuorum { .. }
            | ClientError::Batch(_)
            | ClientError::NoLeader(_) => PerfError::Usage(error.to_string()),
        }
    }

    pub fn find_coordinator(&mut self, group: &str) -> Result<FindCoordinatorResponse, PerfError> {
        let version = self.version::<FindCoordinatorRequest>()?;
        self.call(&requests::find_coordinator(
            CoordinatorType::Group,
            group,
            version,
        ))
    }

    /// Creates the topic unless it exists, and waits until all its partitions have leaders. A `replication` of -1 is the broker's default.
    pub fn prepare_topic(
        &mut self,
        name: &str,
        partitions: usize,
        replication: i16,
        configs: &[(String, String)],
    ) -> Result<Leaders, PerfError> {
        let count = i32::try_from(partitions)
            .map_err(|_| PerfError::Usage(format!("too many partitions: {partitions}")))?;
        let request = requests::create_topic(name, count, replication, configs, CREATE_TIMEOUT_MS);
        let answer = self.call(&request)?;
        for created in &answer.topics {
            // Brokers authorize the creation before they look for the topic.
            let exists = created.error_code == ErrorCode::TopicAlreadyExists.code()
                || (created.error_code == ErrorCode::TopicAuthorizationFailed.code()
                    && self.topic_exists(name)?);
            if !exists {
                check_error_code(&format!("creating topic {name}"), created.error_code)?;
            }
        }
        self.leaders(name, partitions)
    }

    /// Like [`leaders`](Self::leaders), but fails at once if the topic does not exist.
    pub fn leaders_of_existing(
        &mut self,
        topic: &str,
        partitions: usize,
    ) -> Result<Leaders, PerfError> {
        if self.topic_error(topic)? == Some(ErrorCode::UnknownTopicOrPartition.code()) {
            return Err(PerfError::Usage(format!(
                "topic {topic} does not exist\n  Check --topic, or create and fill the topic with `millrace perf produce`."
            )));
        }
        self.leaders(topic, partitions)
    }

    fn topic_exists(&mut self, topic: &str) -> Result<bool, PerfError> {
        let existing = [ErrorCode::None.code(), ErrorCode::LeaderNotAvailable.code()];
        Ok(self
            .topic_error(topic)?
            .is_some_and(|code| existing.contains(&code)))
    }

    /// The topic's error code in a metadata response, or `None` if the response omits the topic.
    fn topic_error(&mut self, topic: &str) -> Result<Option<i16>, PerfError> {
        Ok(self
            .metadata(topic)?
            .topics
            .first()
            .map(|found| found.error_code))
    }

    /// Deletes the topic, if there is one.
    pub fn delete_topic(&mut self, name: &str) -> Result<(), PerfError> {
        let version = self.version::<DeleteTopicsRequest>()?;
        let answer = self.call(&requests::delete_topic(name, CREATE_TIMEOUT_MS, version))?;
        for deleted in &answer.responses {
            if deleted.error_code != ErrorCode::UnknownTopicOrPartition.code() {
                check_error_code(&format!("deleting topic {name}"), deleted.error_code)?;
            }
        }
        Ok(())
    }

    /// Waits until the first `partitions` partitions of `topic` have leaders, and says which.
    pub fn leaders(&mut self, topic: &str, partitions: usize) -> Result<Leaders, PerfError> {
        let deadline = Instant::now() + LEADERS_TIMEOUT;
        loop {
            let answer = self.metadata(topic)?;
            match leaders_in(&answer, topic, partitions, &self.node)? {
                Some(leaders) => return Ok(leaders),
                None if Instant::now() >= deadline => {
                    let seconds = LEADERS_TIMEOUT.as_secs();
                    return Err(PerfError::TimedOut(format!(
                        "not all {partitions} partitions of {topic} have a leader after {seconds} s"
                    )));
                }
                None => std::thread::sleep(LEADERS_PAUSE),
            }
        }
    }

    /// Asks about one topic.
    pub fn metadata(&mut self, topic: &str) -> Result<MetadataResponse, PerfError> {
        self.call(&requests::metadata(Some(&[topic]), false))
    }

    /// The offset for a special timestamp of each partition, all of which this broker leads or is about to.
    ///
    /// Waits for a broker that has announced itself as the leader but does not act as it yet.
    pub fn offsets(
        &mut self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<HashMap<i32, i64>, PerfError> {
        let deadline = Instant::now() + LEADERS_TIMEOUT;
        loop {
            match self.offsets_now(topic, partitions, timestamp) {
                Err(PerfError::Rejected { code, .. })
                    if is_transient(code) && Instant::now() < deadline =>
                {
                    std::thread::sleep(LEADERS_PAUSE);
                }
                result => return result,
            }
        }
    }

    fn offsets_now(
        &mut self,
        topic: &str,
        partitions: &[i32],
        timestamp: i64,
    ) -> Result<HashMap<i32, i64>, PerfError> {
        let indexes = partitions.iter().copied();
        let request =
            requests::list_offsets(topic, indexes, timestamp, IsolationLevel::Uncommitted);
        let answer = self.call(&request)?;
        let mut offsets = HashMap::new();
        for found in answer.topics.iter().flat_map(|topic| &topic.partitions) {
            check_error_code(
                &format!("offset of {topic}-{}", found.partition_index),
                found.error_code,
            )?;
            offsets.insert(found.partition_index, found.offset);
        }
        match partitions
            .iter()
            .find(|partition| !offsets.contains_key(partition))
        {
            Some(partition) => Err(PerfError::Usage(format!(
                "the broker returned no offset for {topic}-{partition}"
            ))),
            None => Ok(offsets),
        }
    }

    /// Produces one batch with acks=all and waits for its acknowledgement; the error code if it was refused.
    pub fn produce_one(
        &mut self,
        topic: &str,
        partition: i32,
        batch: &BuiltBatch,
    ) -> Result<i16, PerfError> {
        let batches = [(partition, batch.bytes.clone())];
        let request = requests::produce(topic, batches, -1, CREATE_TIMEOUT_MS);
        let answer = self.conn.call_at(&request, PRODUCE_VERSION);
        let answer = answer.map_err(|e| self.convert(e))?;
        let first = answer
            .responses
            .first()
            .and_then(|topic| topic.partition_responses.first());
        first
            .map(|partition| partition.error_code)
            .ok_or_else(|| PerfError::Usage("the response contains no partition".into()))
    }
}

/// Groups partitions by leader; `None` while some have none.
fn leaders_in(
    answer: &MetadataResponse,
    topic: &str,
    partitions: usize,
    asked: &Node,
) -> Result<Option<Leaders>, PerfError> {
    let Some(found) = answer.topics.first() else {
        return Ok(None);
    };
    if found.error_code == ErrorCode::UnknownTopicOrPartition.code()
        || found.error_code == ErrorCode::LeaderNotAvailable.code()
    {
        return Ok(None);
    }
    check_error_code(&format!("metadata of {topic}"), found.error_code)?;
    if found.partitions.len() < partitions {
        let has = found.partitions.len();
        return Err(PerfError::Usage(format!(
            "topic {topic} has {has} partitions, but {partitions} are needed; choose another --topic"
        )));
    }
    let mut leaders: BTreeMap<SocketAddr, (Node, Vec<i32>)> = BTreeMap::new();
    for partition in &found.partitions {
        if partition.partition_index as usize >= partitions {
            continue;
        }
        let broker = answer
            .brokers
            .iter()
            .find(|b| b.node_id == partition.leader_id);
        let Some(broker) = broker else {
            return Ok(None);
        };
        let node = asked.sibling(broker.host.as_str(), broker.port)?;
        let (_, own) = leaders
            .entry(node.address)
            .or_insert_with(|| (node, Vec::new()));
        own.push(partition.partition_index);
    }
    for (_, own) in leaders.values_mut() {
        own.sort_unstable();
    }
    Ok(Some(leaders.into_values().collect()))
}

/// Whether a newly created topic may briefly return this error.
fn is_transient(code: i16) -> bool {
    [
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::LeaderNotAvailable,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::OffsetNotAvailable,
    ]
    .iter()
    .any(|passing| passing.code() == code)
}

/// The offset for a special timestamp of each partition, asked of its leader.
pub fn offsets_of(
    leaders: &Leaders,
    topic: &str,
    timestamp: i64,
) -> Result<HashMap<i32, i64>, PerfError> {
    let mut offsets = HashMap::new();
    for (node, partitions) in leaders {
        let mut client = Client::open(node, ANSWER_TIMEOUT)?;
        client.check_load_versions()?;
        offsets.extend(client.offsets(topic, partitions, timestamp)?);
    }
    Ok(offsets)
}

pub(crate) fn check_error_code(what: &str, code: i16) -> Result<(), PerfError> {
    if code == ErrorCode::None.code() {
        return Ok(());
    }
    Err(PerfError::Rejected {
        what: what.to_string(),
        code,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_wire::metadata::{
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };

    fn asked() -> Node {
        Node::plaintext("127.0.0.1:9001".parse().expect("an address"))
    }

    fn answer(leaders: &[i32]) -> MetadataResponse {
        let broker = |node_id: i32| MetadataResponseBroker {
            node_id,
            host: "127.0.0.1".into(),
            port: 9_000 + node_id,
            rack: None,
        };
        let partition = |(index, leader_id): (usize, &i32)| MetadataResponsePartition {
            partition_index: index as i32,
            leader_id: *leader_id,
            ..Default::default()
        };
        MetadataResponse {
            brokers: vec![broker(1), broker(2)],
            topics: vec![MetadataResponseTopic {
                partitions: leaders.iter().enumerate().map(partition).collect(),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    #[test]
    fn partitions_are_grouped_by_leader() {
        let leaders = leaders_in(&answer(&[2, 1, 2, 1]), "t", 3, &asked())
            .expect("reads")
            .expect("all led");
        let expected = [("127.0.0.1:9001", vec![1]), ("127.0.0.1:9002", vec![0, 2])];
        let found = leaders
            .into_iter()
            .map(|(node, list)| (node.address.to_string(), list));
        let expected = expected.map(|(address, list)| (address.to_owned(), list));
        assert_eq!(Vec::from_iter(found), expected);
    }

    #[test]
    fn a_missing_leader_is_waited_for_and_missing_partitions_are_an_error() {
        assert!(matches!(
            leaders_in(&answer(&[1, -1]), "t", 2, &asked()),
            Ok(None)
        ));
        assert!(matches!(
            leaders_in(&answer(&[1]), "t", 2, &asked()),
            Err(PerfError::Usage(_))
        ));
        let mut unknown = answer(&[]);
        unknown.topics[0].error_code = ErrorCode::UnknownTopicOrPartition.code();
        assert!(matches!(leaders_in(&unknown, "t", 1, &asked()), Ok(None)));
        unknown.topics[0].error_code = ErrorCode::InvalidTopicException.code();
        assert!(matches!(
            leaders_in(&unknown, "t", 1, &asked()),
            Err(PerfError::Rejected { .. })
        ));
    }
}
