//! Ties share sessions to the connection that opened them.
//!
//! The engine keeps the sessions, keyed by group and member. When a connection closes, so do its sessions, which releases the records that
//! their members acquired.

use crate::errors;
use millrace_coord::share::types::{ShareMember, ShareStep};
use millrace_engine::api::Broker;
use millrace_rt::{self as rt, Class};
use millrace_types::PartitionId;
use millrace_wire::{ErrorCode, Str};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The epochs that open and close a session. Requests in between count up from 1.
pub(crate) const EPOCH_OPEN: i32 = 0;
pub(crate) const EPOCH_CLOSE: i32 = -1;

/// The member that sends a request.
///
/// # Errors
/// The group ID or the member ID is missing or empty.
pub(crate) fn member(group: Option<&Str>, member: Option<&Str>) -> Result<ShareMember, ErrorCode> {
    let named = |text: Option<&Str>| text.map(|t| t.to_string()).filter(|t| !t.is_empty());
    let group = named(group).ok_or(ErrorCode::InvalidRequest)?;
    let member = named(member).ok_or(ErrorCode::InvalidRequest)?;
    Ok(ShareMember { group, member })
}

/// Allocates IDs, unique within the node, for connections that open share sessions.
pub(crate) struct LinkIds {
    shard: usize,
    shards: usize,
    /// IDs allocated by this shard since startup.
    used: Cell<u64>,
}

impl LinkIds {
    pub(crate) fn new(shard: usize, shards: usize) -> LinkIds {
        LinkIds {
            shard,
            shards,
            used: Cell::new(0),
        }
    }

    fn next(&self) -> u64 {
        let used = self.used.get();
        self.used.set(used + 1);
        used * self.shards as u64 + self.shard as u64
    }
}

/// The sessions that a connection opened; they move to another shard with it.
pub(crate) struct OpenedSessions {
    connection: u64,
    /// The shards that hold the sessions.
    shards: BTreeSet<usize>,
}

/// A connection's share sessions; most connections have none.
#[derive(Default)]
pub(crate) struct ShareLink {
    opened: RefCell<Option<OpenedSessions>>,
}

impl ShareLink {
    pub(crate) fn new(opened: Option<OpenedSessions>) -> ShareLink {
        ShareLink {
            opened: RefCell::new(opened),
        }
    }

    pub(crate) fn take(&self) -> Option<OpenedSessions> {
        self.opened.take()
    }

    /// Opens a session that ends with this connection. Returns its partitions.
    pub(crate) async fn open(
        &self,
        engine: &Broker,
        ids: &LinkIds,
        member: &ShareMember,
        partitions: Vec<PartitionId>,
    ) -> Result<Vec<PartitionId>, ErrorCode> {
        let connection = {
            let mut opened = self.opened.borrow_mut();
            let opened = opened.get_or_insert_with(|| OpenedSessions {
                connection: ids.next(),
                shards: BTreeSet::new(),
            });
            // Recorded first: the connection may close before the engine responds.
            opened.shards.insert(engine.shares.session_home(member));
            opened.connection
        };
        let step = ShareStep::Open {
            connection,
            partitions,
        };
        advance(engine, member, step).await
    }

    /// Closes the sessions of a closed connection.
    pub(crate) fn end(&self, engine: &Broker) {
        if let Some(OpenedSessions { connection, shards }) = self.take() {
            let engine = engine.clone();
            let shards = shards.into_iter().collect();
            rt::spawn(Class::Network, async move {
                engine.shares.end_sessions(connection, shards).await;
            });
        }
    }
}

/// Advances a session by one request. Returns its partitions.
pub(crate) async fn advance(
    engine: &Broker,
    member: &ShareMember,
    step: ShareStep,
) -> Result<Vec<PartitionId>, ErrorCode> {
    let advanced = engine.shares.session(member, step).await;
    advanced.map_err(|error| errors::share_partition(&error))
}
