//! Cluster metadata, one connection per broker, and retries.
//!
//! A failed connection is closed, and the next request to its broker reconnects.

use super::connection::{Connection, DEFAULT_TIMEOUTS};
use super::error::ClientError;
use super::requests;
use crate::dial::{Access, Timeouts};
use crate::host_port::HostPort;
use millrace_wire::metadata::{MetadataResponse, MetadataResponseTopic};
use millrace_wire::{ErrorCode, Request};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a call is retried after its first failure: enough for a broker to restart or a leader to move.
const RETRY_PERIOD: Duration = Duration::from_secs(25);
/// A call that needs the controller fails after this long if there is none. An election takes under a second.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF_INITIAL: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(1_000);

/// A partition in a Metadata response.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionMetadata {
    pub index: i32,
    /// -1 if there is no leader.
    pub leader: i32,
    /// -1 if unknown.
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

/// A topic in a Metadata response, with its partitions sorted by index.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicMetadata {
    pub name: String,
    pub id: uuid::Uuid,
    pub internal: bool,
    pub partitions: Vec<PartitionMetadata>,
}

pub struct Cluster {
    bootstrap: Vec<HostPort>,
    access: Access,
    timeouts: Timeouts,
    is_cancelled: fn() -> bool,
    client_id: Option<&'static str>,
    /// The connection for requests that any broker can serve.
    any: Option<Connection>,
    by_node: BTreeMap<i32, Connection>,
    brokers: BTreeMap<i32, HostPort>,
    controller: i32,
}

impl Cluster {
    /// Connects lazily, on the first request.
    pub fn new(bootstrap: &[HostPort], access: Access) -> Cluster {
        assert!(!bootstrap.is_empty());
        Cluster {
            bootstrap: bootstrap.to_vec(),
            access,
            timeouts: DEFAULT_TIMEOUTS,
            is_cancelled: || false,
            client_id: None,
            any: None,
            by_node: BTreeMap::new(),
            brokers: BTreeMap::new(),
            controller: -1,
        }
    }

    /// Applies only to connections that are opened later.
    pub fn set_timeouts(&mut self, timeouts: Timeouts) {
        self.timeouts = timeouts;
    }

    /// Changes the client ID of later requests.
    pub fn set_client_id(&mut self, client_id: &'static str) {
        self.client_id = Some(client_id);
        for conn in self.any.iter_mut().chain(self.by_node.values_mut()) {
            conn.set_client_id(client_id);
        }
    }

    fn open(&self, at: &HostPort) -> Result<Connection, ClientError> {
        let mut conn = Connection::open(at, &self.access, self.timeouts)?;
        if let Some(client_id) = self.client_id {
            conn.set_client_id(client_id);
        }
        Ok(conn)
    }

    /// Disables retries once `is_cancelled` returns true, for example after Ctrl-C.
    pub fn stop_retrying_when(&mut self, is_cancelled: fn() -> bool) {
        self.is_cancelled = is_cancelled;
    }

    /// A separate client with the same credentials and timeouts that bootstraps from `broker`.
    pub fn via(&self, broker: &HostPort) -> Cluster {
        Cluster {
            timeouts: self.timeouts,
            is_cancelled: self.is_cancelled,
            client_id: self.client_id,
            ..Cluster::new(std::slice::from_ref(broker), self.access.clone())
        }
    }

    /// Runs `attempt` until it succeeds, fails with a non-retriable error, or the retry period ends.
    pub fn retry<T>(
        &mut self,
        attempt: impl FnMut(&mut Cluster) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.retry_if(ClientError::is_retriable, attempt)
    }

    /// Like [`Self::retry`], but `should_retry` selects the errors to retry.
    pub fn retry_if<T>(
        &mut self,
        should_retry: impl Fn(&ClientError) -> bool,
        mut attempt: impl FnMut(&mut Cluster) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let started = Instant::now();
        let mut first_failure = None;
        let mut backoff = BACKOFF_INITIAL;
        loop {
            let error = match attempt(self) {
                Err(error)
                    if should_retry(&error) && self.has_connected() && !(self.is_cancelled)() =>
                {
                    error
                }
                done => return done,
            };
            let is_over = first_failure.get_or_insert_with(Instant::now).elapsed() >= RETRY_PERIOD;
            let lacks_controller = error.code() == Some(ErrorCode::NotController)
                && started.elapsed() >= CONTROLLER_TIMEOUT;
            if is_over || lacks_controller {
                if let Some(at) = self.broker_without_quorum() {
                    let last_error = Box::new(error);
                    return Err(ClientError::NoQuorum { at, last_error });
                }
            }
            if is_over {
                return Err(error);
            }
            tracing::debug!("retrying: {error}");
            std::thread::sleep(backoff);
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Any broker, if it reports that the metadata quorum has no leader.
    fn broker_without_quorum(&mut self) -> Option<HostPort> {
        let request = requests::describe_metadata_quorum();
        // Only a diagnosis: if it fails, the caller reports its own error.
        let described = self.with_any(|conn| Ok((conn.address().clone(), conn.call(&request)?)));
        let (at, response) = described.ok()?;
        let quorum = response.topics.first()?.partitions.first()?;
        (quorum.error_code == 0 && quorum.leader_id < 0).then_some(at)
    }

    /// Whether any broker has responded. Until then, a connection failure most likely means a wrong
    /// bootstrap address, so it is not retried.
    fn has_connected(&self) -> bool {
        !self.brokers.is_empty() || self.any.is_some()
    }

    /// Sends a request to any broker, without retries.
    pub fn call_any<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.with_any(|conn| conn.call(request))
    }

    /// Runs `run` on a connection to any broker. Connects if needed, and disconnects if `run` fails.
    pub fn with_any<T>(
        &mut self,
        run: impl FnOnce(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut conn = match self.any.take() {
            Some(conn) => conn,
            None => self.connect_any()?,
        };
        let result = run(&mut conn)?;
        self.any = Some(conn);
        Ok(result)
    }

    fn connect_any(&self) -> Result<Connection, ClientError> {
        let known = self.bootstrap.iter().chain(self.brokers.values());
        let mut first_error = None;
        for at in known {
            match self.open(at) {
                Ok(conn) => return Ok(conn),
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
        }
        Err(first_error.expect("there is a bootstrap address"))
    }

    /// Sends a request to the controller, without retries. In KRaft clusters any broker forwards it.
    pub fn call_controller<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.with_controller(|conn| conn.call(request))
    }

    /// Like [`Self::with_node`] for the controller, or for any broker if the controller is not listed.
    pub(super) fn with_controller<T>(
        &mut self,
        run: impl FnOnce(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        if self.brokers.is_empty() {
            self.metadata(Some(&[]), false)?;
        }
        if !self.brokers.contains_key(&self.controller) {
            return self.with_any(run);
        }
        self.with_node(self.controller, run)
    }

    /// Runs `run` on the connection to a broker. Connects if needed, and disconnects if `run` fails.
    pub fn with_node<T>(
        &mut self,
        node: i32,
        run: impl FnOnce(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut conn = match self.by_node.remove(&node) {
            Some(conn) => conn,
            None => {
                let at = self.brokers.get(&node);
                let at = at.ok_or_else(|| ClientError::NoLeader(format!("broker {node}")))?;
                self.open(at)?
            }
        };
        let result = run(&mut conn)?;
        self.by_node.insert(node, conn);
        Ok(result)
    }

    /// The node IDs of the brokers in the latest metadata, sorted.
    pub fn nodes(&self) -> Vec<i32> {
        self.brokers.keys().copied().collect()
    }

    /// Records a broker's address from a response other than Metadata.
    pub fn update_broker(&mut self, node: i32, at: HostPort) {
        if self.brokers.get(&node) != Some(&at) {
            self.by_node.remove(&node);
            self.brokers.insert(node, at);
        }
    }

    /// Closes the connection to a broker, discarding its in-flight requests.
    pub fn disconnect(&mut self, node: i32) {
        self.by_node.remove(&node);
    }

    /// Requests the metadata of the named topics (`None`: all) and updates the list of brokers, without retries.
    pub fn metadata(
        &mut self,
        names: Option<&[&str]>,
        create: bool,
    ) -> Result<MetadataResponse, ClientError> {
        let response = self.call_any(&requests::metadata(names, create))?;
        ClientError::check(
            || "the cluster's metadata".to_string(),
            response.error_code,
            None,
        )?;
        self.brokers.clear();
        for broker in &response.brokers {
            let port = u16::try_from(broker.port).unwrap_or(0);
            self.brokers
                .insert(broker.node_id, HostPort::new(broker.host.to_string(), port));
        }
        let brokers = &self.brokers;
        self.by_node.retain(|node, _| brokers.contains_key(node));
        self.controller = response.controller_id;
        Ok(response)
    }

    /// The metadata of a topic, which is auto-created if `create` is set and the broker allows it. Retries while the
    /// topic is being created or has no leaders. Without `create`, an unknown topic fails at once.
    pub fn topic(&mut self, name: &str, create: bool) -> Result<TopicMetadata, ClientError> {
        let should_retry = |error: &ClientError| {
            error.is_retriable()
                && (create || error.code() != Some(ErrorCode::UnknownTopicOrPartition))
        };
        self.retry_if(should_retry, |cluster| {
            let topic = cluster.topic_once(name, create)?;
            match topic.partitions.iter().find(|p| p.leader < 0) {
                Some(p) if topic.partitions.iter().all(|p| p.leader < 0) => Err(
                    ClientError::NoLeader(format!("partition {} of {name}", p.index)),
                ),
                _ => Ok(topic),
            }
        })
    }

    /// The metadata of a topic, even if it has no leaders, without retries.
    pub fn topic_once(&mut self, name: &str, create: bool) -> Result<TopicMetadata, ClientError> {
        let response = self.metadata(Some(&[name]), create)?;
        let found = response
            .topics
            .into_iter()
            .find(|t| t.name.as_deref() == Some(name));
        check_topic(found.ok_or_else(|| unknown_topic(name))?)
    }

    /// The metadata of the named topics (`None`: all), with a result per topic.
    pub fn topics(
        &mut self,
        names: Option<&[&str]>,
    ) -> Result<Vec<Result<TopicMetadata, ClientError>>, ClientError> {
        let response = self.retry(|cluster| cluster.metadata(names, false))?;
        Ok(response.topics.into_iter().map(check_topic).collect())
    }
}

fn unknown_topic(name: &str) -> ClientError {
    ClientError::broker(
        format!("topic {name}"),
        ErrorCode::UnknownTopicOrPartition.code(),
        None,
    )
}

fn check_topic(found: MetadataResponseTopic) -> Result<TopicMetadata, ClientError> {
    // A broker omits the name only for an unknown topic ID.
    let id = found.topic_id;
    let name = found.name.map_or_else(|| id.to_string(), |n| n.to_string());
    ClientError::check(|| format!("topic {name}"), found.error_code, None)?;
    let mut partitions: Vec<PartitionMetadata> = found
        .partitions
        .into_iter()
        .map(|p| PartitionMetadata {
            index: p.partition_index,
            leader: p.leader_id,
            leader_epoch: p.leader_epoch,
            replicas: p.replica_nodes,
            isr: p.isr_nodes,
        })
        .collect();
    partitions.sort_by_key(|p| p.index);
    Ok(TopicMetadata {
        name,
        id,
        internal: found.is_internal,
        partitions,
    })
}
