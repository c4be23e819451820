//! Cluster metadata, one connection per broker, and retries.
//!
//! A failed connection is closed, and the next request to its broker reconnects.

use super::connection::{Connection, DEFAULT_TIMEOUTS};
use super::deadline::Deadline;
use super::error::ClientError;
use super::requests;
use crate::dial::{Access, Timeouts};
use millrace_plumbing::backoff::Backoff;
use millrace_plumbing::host_port::HostPort;
use millrace_wire::metadata::{MetadataResponse, MetadataResponseTopic};
use millrace_wire::{ErrorCode, Request};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a call without a deadline is retried after its first failure: enough for a broker to restart or a leader to move.
const RETRY_PERIOD: Duration = Duration::from_secs(25);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(1_000));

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
    pub(crate) access: Access,
    timeouts: Timeouts,
    deadline: Option<Deadline>,
    /// Whether a broker has responded to a request other than ApiVersions.
    was_served: bool,
    is_cancelled: fn() -> bool,
    client_id: Option<&'static str>,
    /// The connection for requests that any broker can serve.
    any: Option<Connection>,
    by_node: BTreeMap<i32, Connection>,
    brokers: BTreeMap<i32, HostPort>,
    /// `None` until it has been looked up, and again after a failure.
    controller: Option<i32>,
}

impl Cluster {
    /// Connects lazily, on the first request.
    pub fn new(bootstrap: &[HostPort], access: Access) -> Cluster {
        assert!(!bootstrap.is_empty());
        Cluster {
            bootstrap: bootstrap.to_vec(),
            access,
            timeouts: DEFAULT_TIMEOUTS,
            deadline: None,
            was_served: false,
            is_cancelled: || false,
            client_id: None,
            any: None,
            by_node: BTreeMap::new(),
            brokers: BTreeMap::new(),
            controller: None,
        }
    }

    /// Gives all later calls one deadline, `limit` from now. After it nothing is retried, and a broker has a second to respond.
    /// With `None`, each call has its own timeouts and retry period.
    pub fn set_deadline(&mut self, limit: Option<Duration>) {
        self.deadline = limit.map(Deadline::after);
    }

    /// Starts the time limit anew, for example after a prompt, or for the next poll of a long operation.
    pub fn restart_deadline(&mut self) {
        self.deadline = self.deadline.map(Deadline::restarted);
    }

    fn capped_timeouts(&self) -> Timeouts {
        self.deadline
            .map_or(self.timeouts, |deadline| deadline.cap(self.timeouts))
    }

    /// Applies to later requests.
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

    /// The kernel accepts connections for a frozen broker, whose handshake may use up the deadline only if it `is_last_resort`.
    fn open(&self, at: &HostPort, is_last_resort: bool) -> Result<Connection, ClientError> {
        let mut timeouts = self.capped_timeouts();
        if self.deadline.is_some() && !is_last_resort {
            timeouts.answer = timeouts.answer.min(timeouts.connect);
        }
        let mut conn = Connection::open(at, &self.access, timeouts)?;
        if let Some(client_id) = self.client_id {
            conn.set_client_id(client_id);
        }
        Ok(conn)
    }

    /// Disables retries once `is_cancelled` returns true, for example after Ctrl-C.
    pub fn stop_retrying_when(&mut self, is_cancelled: fn() -> bool) {
        self.is_cancelled = is_cancelled;
    }

    /// A separate client with the same credentials, timeouts and deadline that bootstraps from `broker`.
    pub fn via(&self, broker: &HostPort) -> Cluster {
        Cluster {
            timeouts: self.timeouts,
            deadline: self.deadline,
            is_cancelled: self.is_cancelled,
            client_id: self.client_id,
            ..Cluster::new(std::slice::from_ref(broker), self.access.clone())
        }
    }

    /// Runs `attempt` until it succeeds, fails with a non-retriable error, or the deadline or the retry period ends.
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
        let mut retry_period = None;
        let mut last_rejection = None;
        let mut backoff = BACKOFF;
        loop {
            let error = match attempt(self) {
                Err(error)
                    if should_retry(&error) && self.has_connected() && !(self.is_cancelled)() =>
                {
                    error
                }
                done => return done,
            };
            let period = *retry_period.get_or_insert_with(|| Deadline::after(RETRY_PERIOD));
            let remaining = self.deadline.unwrap_or(period).remaining();
            if remaining.is_zero() {
                // The deadline may have ended the last attempt before the broker could give its reason.
                let error = last_rejection
                    .filter(|_| matches!(error, ClientError::Io(_)))
                    .unwrap_or(error);
                return Err(match self.broker_without_quorum() {
                    Some(at) => ClientError::NoQuorum {
                        at,
                        last_error: Box::new(error),
                    },
                    None => error,
                });
            }
            tracing::debug!("retrying: {error}");
            if error.code().is_some() {
                last_rejection = Some(error);
            }
            self.controller = None;
            std::thread::sleep(backoff.advance().min(remaining));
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
        self.was_served || !self.brokers.is_empty() || self.any.is_some()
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
        let result = self.run_on(&mut conn, run)?;
        self.any = Some(conn);
        Ok(result)
    }

    fn run_on<T>(
        &mut self,
        conn: &mut Connection,
        run: impl FnOnce(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        conn.set_response_timeout(self.capped_timeouts().answer)?;
        let result = run(conn);
        self.was_served |= conn.has_served();
        result
    }

    fn connect_any(&self) -> Result<Connection, ClientError> {
        let mut known = self
            .bootstrap
            .iter()
            .chain(self.brokers.values())
            .peekable();
        let mut first_error = None;
        while let Some(at) = known.next() {
            match self.open(at, known.peek().is_none()) {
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
        if self.controller.is_none() {
            self.metadata(Some(&[]), false)?;
        }
        match self
            .controller
            .filter(|node| self.brokers.contains_key(node))
        {
            Some(node) => self.with_node(node, run),
            None => self.with_any(run),
        }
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
                self.open(at, false)?
            }
        };
        let result = self.run_on(&mut conn, run)?;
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
        self.controller = Some(response.controller_id);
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
