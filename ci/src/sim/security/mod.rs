//! Simulates SASL and ACLs on a broker or cluster: users send requests while an admin client changes credentials and ACLs.
//!
//! These clients have their own topics. All other clients use the plaintext listener, where everything is allowed.

mod administrator;
mod expected;
mod finish;
mod node_states;
mod salted_passwords;
mod user;

pub use expected::{UserCredentials, UserWrite};
pub use node_states::SecurityState;

use super::invariants::{Check, Violation};
use expected::ExpectedState;
use millrace_meta::Overrides;
use millrace_net::{ListenerConfig, Listeners, NetConfig, Socket};
use millrace_rt::sim::Sim;
use millrace_rt::{self as rt, Listener};
use millrace_security::mechanism::Mechanism;
use millrace_types::credentials::ScramHash;
use millrace_types::node_id::NodeId;
use node_states::NodeStates;
use salted_passwords::SaltedPasswords;
use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// The topics that rights are about, with one partition each.
const TOPICS: [&str; 3] = ["secret-a", "secret-b", "secret-c"];
const HASH: ScramHash = ScramHash::Sha256;

/// The listeners: for everybody, and for those who log in.
const OPEN: (&str, u16) = ("PLAINTEXT", 9092);
const GUARDED: (&str, u16) = ("GUARDED", 9093);

/// Few, so that connections take their logins to other shards.
const MOVE_AFTER_REQUESTS: u32 = 8;

/// The state shared by the users, their admin client and the driver.
pub struct SecurityContext {
    sim: Sim,
    /// Where a port of a node is.
    address: fn(NodeId, u16) -> SocketAddr,
    /// How long a client waits for a response.
    request_timeout: Duration,
    node_states: NodeStates,
    expected: RefCell<ExpectedState>,
    violation: RefCell<Option<Violation>>,
    /// The number of responses to users that were checked.
    authorization_checks: Cell<u64>,
    salted_passwords: SaltedPasswords,
}

impl SecurityContext {
    pub fn new(
        sim: &Sim,
        address: fn(NodeId, u16) -> SocketAddr,
        patience: Duration,
    ) -> Rc<SecurityContext> {
        Rc::new(SecurityContext {
            sim: sim.clone(),
            address,
            request_timeout: patience,
            node_states: NodeStates::default(),
            expected: RefCell::new(ExpectedState::new()),
            violation: RefCell::default(),
            authorization_checks: Cell::new(0),
            salted_passwords: SaltedPasswords::default(),
        })
    }

    /// The settings of a secured broker.
    pub fn settings() -> Overrides {
        let settings = [
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
            // Whoever comes by the open listener.
            ("super.users", "User:ANONYMOUS"),
        ];
        let owned = settings.map(|(name, value)| (name.to_string(), value.to_string()));
        Overrides::from(owned)
    }

    /// The addresses of a node's listeners, by their names.
    pub fn listeners(&self, node: NodeId) -> impl Iterator<Item = (String, (String, u16))> + '_ {
        [OPEN, GUARDED].into_iter().map(move |(name, port)| {
            let host = (self.address)(node, port).ip().to_string();
            (name.to_string(), (host, port))
        })
    }

    pub fn net_config(&self, node: NodeId) -> NetConfig {
        let listener = |(name, (advertised_host, advertised_port))| ListenerConfig {
            mechanisms: if name == GUARDED.0 {
                vec![Mechanism::Scram(HASH)]
            } else {
                Vec::new()
            },
            name,
            advertised_host,
            advertised_port,
            ..ListenerConfig::default()
        };
        NetConfig {
            listeners: self.listeners(node).map(listener).collect(),
            move_after_requests: MOVE_AFTER_REQUESTS,
            ..NetConfig::default()
        }
    }

    /// Binds the listeners of a node, once for each shard.
    ///
    /// # Errors
    /// Those of the simulated network.
    pub fn bind(&self, node: NodeId, shards: usize) -> io::Result<Vec<Listeners>> {
        let bind = |(_, port)| Listener::bind((self.address)(node, port));
        let bound = [bind(OPEN)?, bind(GUARDED)?];
        let of_shard = |_| {
            let sockets = bound.iter().enumerate().map(|(listener, socket)| {
                let socket = socket.try_clone()?;
                Ok(Socket { listener, socket })
            });
            Ok(Listeners {
                of_node: sockets.collect::<io::Result<_>>()?,
                of_shard: Vec::new(),
            })
        };
        (0..shards).map(of_shard).collect()
    }

    /// Called before a node serves clients. `shards` are its brokers.
    pub fn on_node_start(&self, node: NodeId, shards: &[millrace_engine::api::Broker]) {
        self.node_states.on_node_start(node, shards.to_vec());
    }

    /// Called before a node is killed.
    pub fn on_node_stop(&self, node: NodeId) {
        self.node_states.on_node_stop(node);
    }

    pub fn violation(&self) -> Option<Violation> {
        self.violation.borrow().clone()
    }

    /// The number of responses to users that were checked.
    pub fn authorization_checks(&self) -> u64 {
        self.authorization_checks.get()
    }

    /// Records the first violation.
    fn record_check(&self, check: Check) {
        if let Err(violation) = check {
            self.violation.borrow_mut().get_or_insert(violation);
        }
    }

    fn below(&self, n: u64) -> u64 {
        self.sim.random() % n.max(1)
    }

    fn pick<'a, T>(&self, from: &'a [T]) -> Option<&'a T> {
        from.get(self.below(from.len() as u64) as usize)
    }

    async fn pause(&self, us_max: u64) {
        rt::sleep(Duration::from_micros(1 + self.below(us_max))).await;
    }
}
