//! Connection admission, shared by all shards: connection counts by shard and by address, and the mailboxes that hand connections from one
//! shard to another.
//!
//! Every open connection holds exactly one [`ConnectionPermit`], which counts against exactly one shard.

use crate::client_stats::ClientStats;
use crate::config::ConnectionLimits;
use crate::metrics::{ShardMetrics, ShardSnapshot};
use crate::placement;
use crate::quotas::Meters;
use crate::receive_buffer::ReceiveBuffer;
use crate::sasl::Authenticator;
use crate::sessions::fetch::FetchSession;
use crate::sessions::share::OpenedSessions;
use crate::unsupported_clients::{UnsupportedClient, UnsupportedClients};
use millrace_rt::{self as rt, TlsSession};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Connection counts and mailboxes of all shards. One per process.
pub struct NetShared {
    pub(crate) meters: Arc<Meters>,
    pub(crate) unsupported: UnsupportedClients,
    counts: Mutex<Counts>,
    shards: Vec<ShardSlot>,
}

struct Counts {
    per_shard: Vec<usize>,
    per_address: HashMap<IpAddr, usize>,
    total: usize,
}

struct ShardSlot {
    metrics: Arc<ShardMetrics>,
    sender: rt::InboxSender<Handoff>,
    /// Taken by the shard when it starts to serve.
    mailbox: Mutex<Option<rt::InboxReceiver<Handoff>>>,
}

/// The kind of listener that accepted a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ListenerKind {
    /// The node's listener: the broker chooses the connection's shard.
    Node,
    /// A shard's own listener: the client chose the shard, and the connection stays there.
    Core,
}

/// A connection on its way to another shard.
pub(crate) struct Handoff {
    pub(crate) stream: rt::DetachedStream,
    pub(crate) peer: SocketAddr,
    pub(crate) permit: ConnectionPermit,
    /// `None` for a newly accepted connection.
    pub(crate) migrated: Option<Box<MigratedState>>,
}

/// The state that an established connection takes to another shard.
pub(crate) struct MigratedState {
    pub(crate) authenticator: Authenticator,
    pub(crate) tls: Option<Box<TlsSession>>,
    pub(crate) received: ReceiveBuffer,
    pub(crate) moves: u32,
    pub(crate) stats: ClientStats,
    pub(crate) fetch_session: Option<FetchSession>,
    pub(crate) share_sessions: Option<OpenedSessions>,
}

/// Why a new connection is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdmissionError {
    #[error("the broker has reached its limit of {0} connections")]
    TotalLimit(usize),
    #[error("the client address has reached its limit of {0} connections")]
    AddressLimit(usize),
}

impl NetShared {
    /// For a process with `shards` shards.
    pub fn new(shards: usize) -> Arc<NetShared> {
        assert!(shards > 0);
        let slots = (0..shards)
            .map(|_| {
                let (sender, mailbox) = rt::inbox();
                ShardSlot {
                    metrics: Arc::default(),
                    sender,
                    mailbox: Mutex::new(Some(mailbox)),
                }
            })
            .collect();
        let counts = Counts {
            per_shard: vec![0; shards],
            per_address: HashMap::new(),
            total: 0,
        };
        Arc::new(NetShared {
            meters: Arc::default(),
            unsupported: UnsupportedClients::default(),
            counts: Mutex::new(counts),
            shards: slots,
        })
    }

    /// The clients that were last disconnected for a request version that is not served, the most recent first.
    pub fn unsupported_clients(&self) -> Vec<UnsupportedClient> {
        self.unsupported.list()
    }

    /// The metrics of each shard, by shard number.
    pub fn snapshot(&self) -> Vec<ShardSnapshot> {
        self.shards
            .iter()
            .map(|slot| slot.metrics.snapshot())
            .collect()
    }

    /// The open connections of each shard.
    pub fn connections(&self) -> Vec<usize> {
        self.counts().per_shard.clone()
    }

    /// The open connections of all shards.
    pub(crate) fn total(&self) -> usize {
        self.counts().total
    }

    /// The most connections that any address has, among those that `counts` accepts.
    pub(crate) fn most_per_address(&self, counts: impl Fn(IpAddr) -> bool) -> usize {
        let all = self.counts();
        let larger = |most: usize, (address, count): (&IpAddr, &usize)| {
            if *count > most && counts(*address) {
                *count
            } else {
                most
            }
        };
        all.per_address.iter().fold(0, larger)
    }

    pub(crate) fn metrics(&self, shard: usize) -> Arc<ShardMetrics> {
        self.shards[shard].metrics.clone()
    }

    pub(crate) fn take_mailbox(&self, shard: usize) -> rt::InboxReceiver<Handoff> {
        let mut mailbox = self.shards[shard]
            .mailbox
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        mailbox.take().expect("each shard takes its mailbox once")
    }

    /// Sends a connection to the shard of its permit. The connection limit bounds the mailbox. If that shard has stopped, the connection is
    /// closed.
    pub(crate) fn send(&self, handoff: Handoff) {
        let shard = handoff.permit.shard;
        if let Err(handoff) = self.shards[shard].sender.send(handoff) {
            tracing::debug!(peer = %handoff.peer, shard, "connection closed: its shard has stopped");
        }
    }

    /// Checks the limits and assigns a new connection to a shard. With a shard's own listener that is `accepting`; with the node's it is
    /// the shard with the fewest connections, preferring `accepting` in a tie.
    pub(crate) fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        accepting: usize,
        listener: ListenerKind,
        caps: ConnectionLimits,
    ) -> Result<ConnectionPermit, AdmissionError> {
        let mut counts = self.counts();
        if counts.total >= caps.total {
            return Err(AdmissionError::TotalLimit(caps.total));
        }
        let address_count = counts.per_address.get(&address).copied().unwrap_or(0);
        if address_count >= caps.per_address {
            return Err(AdmissionError::AddressLimit(caps.per_address));
        }
        let shard = match listener {
            ListenerKind::Core => accepting,
            ListenerKind::Node => (0..counts.per_shard.len())
                .min_by_key(|shard| (counts.per_shard[*shard], *shard != accepting))
                .expect("there is a shard"),
        };
        counts.total += 1;
        counts.per_shard[shard] += 1;
        *counts.per_address.entry(address).or_insert(0) += 1;
        drop(counts);
        Ok(ConnectionPermit {
            shared: self.clone(),
            address,
            shard,
            listener,
            listener_index: 0,
        })
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        // No update can panic halfway while holding this lock.
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts one open connection until it is dropped.
pub(crate) struct ConnectionPermit {
    shared: Arc<NetShared>,
    address: IpAddr,
    shard: usize,
    listener: ListenerKind,
    /// Index into `NetConfig::listeners`.
    listener_index: usize,
}

impl ConnectionPermit {
    /// Sets the configured listener that accepted the connection.
    pub(crate) fn with_listener_index(mut self, listener_index: usize) -> ConnectionPermit {
        self.listener_index = listener_index;
        self
    }

    pub(crate) fn listener_index(&self) -> usize {
        self.listener_index
    }

    pub(crate) fn shard(&self) -> usize {
        self.shard
    }

    pub(crate) fn listener(&self) -> ListenerKind {
        self.listener
    }

    /// Counts the connection for `to` from now on. Returns false, and changes nothing, if that would unbalance the shards.
    pub(crate) fn move_to(&mut self, to: usize) -> bool {
        assert_eq!(
            self.listener,
            ListenerKind::Node,
            "connections to a shard's own listener never move"
        );
        let mut counts = self.shared.counts();
        let from = self.shard;
        if !placement::keeps_balance(counts.per_shard[from], counts.per_shard[to], counts.total) {
            return false;
        }
        counts.per_shard[from] -= 1;
        counts.per_shard[to] += 1;
        drop(counts);
        self.shard = to;
        true
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.shared.counts();
        counts.total -= 1;
        counts.per_shard[self.shard] -= 1;
        if let Some(count) = counts.per_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.per_address.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANY: ConnectionLimits = ConnectionLimits {
        total: 100,
        per_address: 100,
    };

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn connections_spread_evenly_whichever_shard_accepts_them() {
        let shared = NetShared::new(4);
        let mut permits = Vec::new();
        for n in 0..8 {
            permits.push(
                shared
                    .admit(address(1), 2, ListenerKind::Node, MANY)
                    .unwrap(),
            );
            let counts = shared.connections();
            assert!(
                counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1,
                "after {n}: {counts:?}"
            );
        }
        permits.retain(|t| t.shard() != 3);
        assert_eq!(shared.connections(), [2, 2, 2, 0]);
        assert_eq!(
            shared
                .admit(address(1), 0, ListenerKind::Node, MANY)
                .unwrap()
                .shard(),
            3
        );
        drop(permits);
        assert_eq!(shared.connections(), [0; 4]);
        assert!(shared.counts().per_address.is_empty());
    }

    #[test]
    fn shard_listener_keeps_its_connections() {
        let shared = NetShared::new(2);
        let own = |shard| {
            shared
                .admit(address(1), shard, ListenerKind::Core, MANY)
                .unwrap()
        };
        let permits = [own(1), own(1), own(1)];
        assert_eq!(shared.connections(), [0, 3]);
        let other = shared
            .admit(address(1), 1, ListenerKind::Node, MANY)
            .unwrap();
        assert_eq!(
            (other.shard(), permits[0].listener()),
            (0, ListenerKind::Core)
        );
    }

    #[test]
    fn total_and_per_address_limits_are_enforced() {
        let shared = NetShared::new(1);
        let caps = ConnectionLimits {
            total: 3,
            per_address: 2,
        };
        let a = shared
            .admit(address(1), 0, ListenerKind::Node, caps)
            .unwrap();
        let _b = shared
            .admit(address(1), 0, ListenerKind::Node, caps)
            .unwrap();
        assert_eq!(
            shared.admit(address(1), 0, ListenerKind::Node, caps).err(),
            Some(AdmissionError::AddressLimit(2))
        );
        let _c = shared
            .admit(address(2), 0, ListenerKind::Node, caps)
            .unwrap();
        assert_eq!(
            shared.admit(address(3), 0, ListenerKind::Node, caps).err(),
            Some(AdmissionError::TotalLimit(3))
        );
        drop(a);
        assert!(
            shared
                .admit(address(1), 0, ListenerKind::Node, caps)
                .is_ok()
        );
    }

    #[test]
    fn a_move_shifts_the_count_unless_it_would_unbalance() {
        let shared = NetShared::new(2);
        let mut permits: Vec<ConnectionPermit> = (0..4)
            .map(|_| {
                shared
                    .admit(address(1), 0, ListenerKind::Node, MANY)
                    .unwrap()
            })
            .collect();
        let mut on_zero: Vec<&mut ConnectionPermit> =
            permits.iter_mut().filter(|t| t.shard == 0).collect();
        assert!(on_zero[0].move_to(1));
        assert_eq!(shared.connections(), [1, 3]);
        assert!(!on_zero[1].move_to(1));
        assert_eq!(shared.connections(), [1, 3]);
    }
}
