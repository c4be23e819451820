//! The per-connection state that request handlers can use. It lives as long as the connection stays on its shard.

use crate::admission::ListenerKind;
use crate::advertised::AdvertisedBrokers;
use crate::audit::commits::CommittedGroups;
use crate::audit::{Entry, Field, Outcome};
use crate::authorizer::Authorizer;
use crate::client_stats::ClientStats;
use crate::placement::Placement;
use crate::quotas::ClientQuotas;
use crate::sasl::Authenticator;
use crate::service::Service;
use crate::sessions::share::ShareLink;
use millrace_engine::api::{FetchWatch, ShareWatch};
use millrace_meta::Image;
use millrace_rt as rt;
use millrace_wire::ApiKey;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;

/// The requests that tie a connection to a partition's leader or to a coordinator.
const LEADER_APIS: [ApiKey; 15] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ShareFetch,
    ApiKey::OffsetCommit,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::Heartbeat,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::StreamsGroupHeartbeat,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
];

pub(crate) struct ClientContext {
    pub(crate) address: IpAddr,
    pub(crate) listener: ListenerKind,
    pub(crate) authenticator: Authenticator,
    pub(crate) quotas: ClientQuotas,
    /// The incremental fetch session that the client uses.
    pub(crate) fetch_session: Cell<Option<i32>>,
    pub(crate) fetch_watch: FetchWatch,
    /// For fetches that name a rack.
    pub(crate) follower_fetch_watch: FetchWatch,
    pub(crate) share_watch: ShareWatch,
    /// The share sessions that end with the connection.
    pub(crate) share_link: ShareLink,
    pub(crate) placement: RefCell<Placement>,
    pub(crate) ended: rt::Notify,
    pub(crate) stats: ClientStats,
    /// Whether the current serial request overrides the protection of internal topics.
    pub(crate) accepts_data_loss: Cell<bool>,
    /// A response has withheld this node as a leader.
    pub(crate) is_redirected: Cell<bool>,
    /// The client is one of the broker's HTTP servers, which write their own audit entries.
    pub(crate) is_in_process: bool,
    pub(crate) committed_groups: CommittedGroups,
}

impl ClientContext {
    pub(crate) fn new(
        service: &Service,
        address: IpAddr,
        listener: ListenerKind,
        authenticator: Authenticator,
    ) -> ClientContext {
        ClientContext {
            address,
            listener,
            authenticator,
            quotas: ClientQuotas::default(),
            fetch_session: Cell::new(None),
            fetch_watch: FetchWatch::default(),
            follower_fetch_watch: FetchWatch::with_followers(),
            share_watch: ShareWatch::default(),
            share_link: ShareLink::new(None),
            placement: RefCell::new(Placement::new(
                service.shard,
                0,
                service.config.move_after_requests,
            )),
            ended: rt::Notify::new(),
            stats: ClientStats::new(),
            accepts_data_loss: Cell::new(false),
            is_redirected: Cell::new(false),
            is_in_process: false,
            committed_groups: CommittedGroups::default(),
        }
    }

    pub(crate) fn depends_on_leader(&self) -> bool {
        LEADER_APIS.iter().any(|key| self.stats.has_used(*key))
    }

    /// The brokers for a client that is looking for a leader or a coordinator.
    pub(crate) fn leader_lookup<'a>(
        &'a self,
        service: &'a Service,
        image: &'a Image,
    ) -> AdvertisedBrokers<'a> {
        let (advertised, redirect) = (service.advertised(image), service.engine.redirect());
        if redirect.includes_consumers || self.stats.has_used(ApiKey::Produce) {
            advertised.with_redirect(redirect, &self.is_redirected)
        } else {
            advertised
        }
    }

    /// Records which shards own the partitions of a request, for connection placement and metrics.
    pub(crate) fn record_owners(
        &self,
        service: &Service,
        key: ApiKey,
        owners: impl Iterator<Item = usize> + Clone,
    ) {
        if service.shards == 1 {
            return;
        }
        if self.listener == ListenerKind::Node {
            self.placement.borrow_mut().record(owners.clone());
        }
        service.record_owners(key, owners);
    }

    /// The client's authorizer for the current metadata.
    pub(crate) fn authorizer(&self, service: &Service) -> Authorizer {
        self.authorizer_for(&service.engine.image())
    }

    /// The client's authorizer for the given metadata image.
    pub(crate) fn authorizer_for(&self, image: &Arc<Image>) -> Authorizer {
        if !image.has_authorizer() {
            return Authorizer::ALLOW_ALL;
        }
        let principal = self.authenticator.principal();
        if image.judges(&principal) {
            Authorizer::new(image.clone(), principal, self.address, !self.is_in_process)
        } else {
            Authorizer::ALLOW_ALL
        }
    }

    /// The audit entry for an attempt to authenticate.
    pub(crate) fn authentication<'a>(
        &'a self,
        service: &'a Service,
        outcome: Outcome,
        mechanism: &'a str,
    ) -> Entry<'a> {
        let entry = Entry::new(outcome, self.address)
            .with(Field::Mechanism, mechanism)
            .resource("Listener", &service.listener().name);
        if outcome == Outcome::Authenticated {
            entry.with(Field::Principal, self.authenticator.principal().to_string())
        } else {
            entry
        }
    }

    /// Resolves when the connection has closed, so that its requests can be cancelled.
    pub(crate) fn ended(&self) -> impl Future<Output = ()> + use<> {
        self.ended.notified()
    }
}
