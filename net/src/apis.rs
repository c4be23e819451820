//! The API table: for each API key, the handler, the ordering of its requests, the ACLs that it requires, and its audit entries.
//!
//! A key without a row does not compile.

use crate::client_context::ClientContext;
use crate::handlers::changes::{self, Audited};
use crate::handlers::cluster_denials::ClusterAuthorized;
use crate::handlers::common::caller::Caller;
use crate::handlers::common::change::try_catch_up;
use crate::handlers::common::response::{HasError, NoResponse};
use crate::handlers::{access, cluster, configs, groups, shares, streams, topics, transactions};
use crate::send_buffer::SendBuffer;
use crate::service::Service;
use Order::{LongPoll, Pipelined, ReadOnly, Serial};
use millrace_meta::access::Operation;
#[cfg(test)]
use millrace_meta::access::Resource;
use millrace_meta::internal_topics::OVERRIDE_CLIENT_ID;
use millrace_wire::{ApiKey, Message, Reader, Request};
use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;

/// How a request is ordered relative to the others on its connection.
pub(crate) enum Order {
    /// Starts and responds in order, but later requests may start meanwhile. The connection calls the handler directly.
    Pipelined(Transfer),
    /// Starts after all earlier requests have their responses, and completes before the next one starts.
    Serial,
    /// Like `Serial`, but read-only, so it is cancelled if the connection closes.
    ReadOnly,
    /// Like `Serial`, but may wait minutes for other clients. Releases its request memory at once, and is cancelled if the connection
    /// closes.
    LongPoll,
}

/// The requests that carry records.
pub(crate) enum Transfer {
    Produce,
    Fetch,
}

/// A request that is not pipelined.
pub(crate) struct Call {
    pub(crate) key: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    /// From the request's header; empty if it has none.
    pub(crate) client_id: String,
    pub(crate) body: Reader,
}

/// The permissions that a request requires.
#[cfg(test)]
#[derive(Debug)]
enum Needs {
    /// Any one of these operations on the cluster, or the whole request is denied. Checked here.
    Cluster(&'static [Operation]),
    /// Some of these operations on the resources that the request names, or on the cluster. Checked by the handler.
    Named(&'static [(Resource, Operation)]),
    Nothing,
}

/// What the audit log records of an API, in addition to the denials of the authorizer.
trait AuditPolicy<R: Request> {
    fn keep(_request: &R, _client: &ClientContext) -> Option<Box<R>> {
        None
    }

    fn log(
        _kept: Option<Box<R>>,
        _response: &R::Response,
        _origin: (&Service, &ClientContext, &str),
    ) {
    }
}

/// The API reads, or is the routine traffic of producers and group members.
struct DenialsOnly;
/// The handler writes the entries.
struct ByHandler;
/// An entry for each changed resource.
struct Changes;

impl<R: Request> AuditPolicy<R> for DenialsOnly {}
impl<R: Request> AuditPolicy<R> for ByHandler {}

impl<R: Audited> AuditPolicy<R> for Changes {
    fn keep(request: &R, client: &ClientContext) -> Option<Box<R>> {
        changes::keep(request, client).map(Box::new)
    }

    fn log(
        kept: Option<Box<R>>,
        response: &R::Response,
        (service, client, client_id): (&Service, &ClientContext, &str),
    ) {
        if let Some(request) = kept {
            changes::log(&*request, response, service, client, client_id);
        }
    }
}

/// Whether a request is validated against metadata that its client may just have changed through another node.
fn needs_current_metadata(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::AlterPartitionReassignments
            | ApiKey::ListPartitionReassignments
            | ApiKey::ElectLeaders
            | ApiKey::CreateAcls
            | ApiKey::AlterClientQuotas
            | ApiKey::UnregisterBroker
            | ApiKey::OffsetDelete
            | ApiKey::AlterShareGroupOffsets
            | ApiKey::DeleteShareGroupOffsets
    )
}

macro_rules! apis {
    (
        |$service:ident, $client:ident, $caller:ident, $request:ident, $version:ident|
        $($key:ident: $order:expr, $audit:ident, $needs:ident $(($($permission:tt)*))? $(, $handler:expr)?;)*
    ) => {
        /// How requests of this key are ordered.
        #[inline]
        pub(crate) fn order(key: ApiKey) -> Order {
            match key {
                $(ApiKey::$key => $order,)*
            }
        }

        #[cfg(test)]
        fn needs(key: ApiKey) -> Needs {
            match key {
                $(ApiKey::$key => apis!(@needs $needs $($($permission)*)?),)*
            }
        }

        #[cfg(test)]
        fn audit_policy(key: ApiKey) -> &'static str {
            match key {
                $(ApiKey::$key => stringify!($audit),)*
            }
        }

        async fn dispatch(
            $service: &Service,
            $client: &ClientContext,
            out: &RefCell<SendBuffer>,
            call: Call,
        ) -> Result<Option<i16>, NoResponse> {
            let Call { key, version: $version, correlation_id, client_id, body } = call;
            $client.accepts_data_loss.set(client_id == OVERRIDE_CLIENT_ID);
            let $caller = Caller { client_id: client_id.clone(), address: $client.address };
            if needs_current_metadata(key) {
                try_catch_up($service).await;
            }
            let exchange = Exchange { service: $service, client: $client, client_id, out, version: $version, correlation_id, body };
            let allows_any = |operations: &[Operation]| {
                let authorizer = $client.authorizer($service);
                let (last, others) = operations.split_last().expect("the table lists an operation");
                others.iter().any(|operation| authorizer.allows_cluster(*operation)) || authorizer.cluster(*last)
            };
            match key {
                $(ApiKey::$key => apis!(
                    @serve exchange, $audit, allows_any, $request, $needs ($($($permission)*)?) $(, $handler)?
                ),)*
            }
        }
    };
    (@needs cluster $($operation:ident)+) => {
        Needs::Cluster(&[$(Operation::$operation),+])
    };
    (@needs named $($resource:ident $operation:ident),+) => {
        Needs::Named(&[$((Resource::$resource, Operation::$operation)),+])
    };
    (@needs nothing) => {
        Needs::Nothing
    };
    (@serve $exchange:ident, $audit:ident, $allows:ident, $request:ident, cluster ($($operation:ident)+), $handler:expr) => {
        {
            let is_authorized = $allows(&[$(Operation::$operation),+]);
            $exchange.respond_if_authorized($audit, is_authorized, |$request| $handler).await
        }
    };
    (@serve $exchange:ident, $audit:ident, $allows:ident, $request:ident, $needs:ident $permissions:tt, $handler:expr) => {
        $exchange.respond($audit, |$request| $handler).await
    };
    (@serve $exchange:ident, $audit:ident, $allows:ident, $request:ident, $needs:ident $permissions:tt) => {
        unreachable!("the connection serves pipelined requests")
    };
}

apis! {
    |service, client, caller, request, version|
    Produce: Pipelined(Transfer::Produce), DenialsOnly, named(Topic Write, TransactionalId Write);
    Fetch: Pipelined(Transfer::Fetch), DenialsOnly, named(Topic Read, Cluster ClusterAction);
    ListOffsets: ReadOnly, DenialsOnly, named(Topic Describe),
        topics::list_offsets::handle(service, request, version, client);
    Metadata: Serial, ByHandler, named(Topic Describe, Topic Create, Cluster Create),
        topics::metadata::handle(service, request, version, client, caller);
    OffsetCommit: Serial, Changes, named(Group Read, Topic Read),
        groups::offset_commit::handle(service, request, version, client);
    OffsetFetch: Serial, DenialsOnly, named(Group Describe, Topic Describe),
        groups::offset_fetch::handle(service, request, version, client);
    FindCoordinator: Serial, DenialsOnly, named(Group Describe, TransactionalId Describe, Cluster ClusterAction),
        groups::find_coordinator::handle(service, request, version, client);
    JoinGroup: LongPoll, DenialsOnly, named(Group Read),
        groups::join_group::handle(service, request, version, client, caller);
    Heartbeat: Serial, DenialsOnly, named(Group Read),
        groups::heartbeat::handle(service, request, client);
    LeaveGroup: Serial, Changes, named(Group Read),
        groups::leave_group::handle(service, request, version, client);
    SyncGroup: LongPoll, DenialsOnly, named(Group Read),
        groups::sync_group::handle(service, request, version, client);
    DescribeGroups: Serial, DenialsOnly, named(Group Describe),
        groups::describe_groups::handle(service, request, version, client);
    ListGroups: Serial, DenialsOnly, named(Group Describe, Cluster Describe),
        groups::list_groups::handle(service, request, client);
    SaslHandshake: Serial, ByHandler, nothing,
        access::sasl_handshake::handle(service, request, version, client);
    ApiVersions: Serial, DenialsOnly, nothing,
        cluster::api_versions::handle(service, request, version, client);
    CreateTopics: Serial, Changes, named(Topic Create, Cluster Create, Topic DescribeConfigs),
        topics::create_topics::handle(service, request, version, client);
    DeleteTopics: Serial, Changes, named(Topic Delete, Cluster Delete, Topic Describe),
        topics::delete_topics::handle(service, request, version, client);
    DeleteRecords: Serial, Changes, named(Topic Delete),
        topics::delete_records::handle(service, request, client);
    InitProducerId: Serial, DenialsOnly, named(TransactionalId Write, Cluster IdempotentWrite, Topic Write),
        transactions::init_producer_id::handle(service, request, version, client);
    OffsetForLeaderEpoch: Serial, DenialsOnly, named(Topic Describe, Cluster ClusterAction),
        topics::offset_for_leader_epoch::handle(service, request, client);
    AddPartitionsToTxn: Serial, DenialsOnly, named(TransactionalId Write, Topic Write, Cluster ClusterAction),
        transactions::add_partitions_to_txn::handle(service, request, version, client);
    AddOffsetsToTxn: Serial, DenialsOnly, named(TransactionalId Write, Group Read),
        transactions::add_offsets_to_txn::handle(service, request, version, client);
    EndTxn: Serial, DenialsOnly, named(TransactionalId Write),
        transactions::end_txn::handle(service, request, version, client);
    WriteTxnMarkers: Serial, Changes, cluster(Alter ClusterAction),
        transactions::write_txn_markers::handle(service, request);
    TxnOffsetCommit: Serial, DenialsOnly, named(TransactionalId Write, Group Read, Topic Read),
        transactions::txn_offset_commit::handle(service, request, version, client);
    DescribeAcls: Serial, DenialsOnly, cluster(Describe),
        access::describe_acls::handle(service, request);
    CreateAcls: Serial, Changes, cluster(Alter),
        access::create_acls::handle(service, request);
    DeleteAcls: Serial, Changes, cluster(Alter),
        access::delete_acls::handle(service, request);
    DescribeConfigs: Serial, DenialsOnly, named(Topic DescribeConfigs, Group DescribeConfigs, Cluster DescribeConfigs),
        configs::describe_configs::handle(service, request, version, client);
    AlterConfigs: Serial, Changes, named(Topic AlterConfigs, Group AlterConfigs, Cluster AlterConfigs),
        configs::alter_configs::handle(service, request, client);
    AlterReplicaLogDirs: Serial, Changes, cluster(Alter),
        cluster::alter_replica_log_dirs::handle(service, request);
    DescribeLogDirs: Serial, DenialsOnly, cluster(Describe),
        cluster::describe_log_dirs::handle(service, request, client);
    SaslAuthenticate: Serial, ByHandler, nothing,
        access::sasl_authenticate::handle(service, request, client);
    CreatePartitions: Serial, Changes, named(Topic Alter),
        topics::create_partitions::handle(service, request, version, client);
    CreateDelegationToken: Serial, DenialsOnly, named(User CreateTokens),
        access::delegation_tokens::create(service, request, client);
    RenewDelegationToken: Serial, DenialsOnly, nothing,
        access::delegation_tokens::renew(request, client);
    ExpireDelegationToken: Serial, DenialsOnly, nothing,
        access::delegation_tokens::expire(request, client);
    DescribeDelegationToken: Serial, DenialsOnly, nothing,
        access::delegation_tokens::describe(request, client);
    DeleteGroups: Serial, Changes, named(Group Delete),
        groups::delete_groups::handle(service, request, client);
    ElectLeaders: Serial, Changes, cluster(Alter),
        topics::elect_leaders::handle(service, request);
    IncrementalAlterConfigs: Serial, Changes, named(Topic AlterConfigs, Group AlterConfigs, Cluster AlterConfigs),
        configs::incremental_alter_configs::handle(service, request, client);
    AlterPartitionReassignments: Serial, Changes, cluster(Alter),
        topics::alter_partition_reassignments::handle(service, request);
    ListPartitionReassignments: Serial, DenialsOnly, cluster(Describe),
        topics::list_partition_reassignments::handle(service, request);
    OffsetDelete: Serial, Changes, named(Group Delete, Topic Read),
        groups::offset_delete::handle(service, request, client);
    DescribeClientQuotas: Serial, DenialsOnly, cluster(DescribeConfigs),
        access::describe_client_quotas::handle(service, request);
    AlterClientQuotas: Serial, Changes, cluster(AlterConfigs),
        access::alter_client_quotas::handle(service, request);
    DescribeUserScramCredentials: Serial, DenialsOnly, cluster(Describe),
        access::describe_user_scram_credentials::handle(service, request);
    AlterUserScramCredentials: Serial, Changes, cluster(Alter),
        access::alter_user_scram_credentials::handle(service, request);
    DescribeQuorum: Serial, DenialsOnly, cluster(Describe),
        cluster::describe_quorum::handle(service, request);
    UpdateFeatures: Serial, Changes, cluster(Alter),
        cluster::update_features::handle(service, request, version);
    DescribeCluster: Serial, DenialsOnly, nothing,
        cluster::describe_cluster::handle(service, request, client);
    DescribeProducers: Serial, DenialsOnly, named(Topic Read),
        transactions::describe_producers::handle(service, request, client);
    UnregisterBroker: Serial, Changes, cluster(Alter),
        cluster::unregister_broker::handle(service, request);
    DescribeTransactions: Serial, DenialsOnly, named(TransactionalId Describe, Topic Describe),
        transactions::describe_transactions::handle(service, request, client);
    ListTransactions: Serial, DenialsOnly, named(TransactionalId Describe),
        transactions::list_transactions::handle(service, request, client);
    ConsumerGroupHeartbeat: Serial, DenialsOnly, named(Group Read, Topic Describe),
        groups::consumer_group_heartbeat::handle(service, request, version, client, caller);
    ConsumerGroupDescribe: Serial, DenialsOnly, named(Group Describe, Topic Describe),
        groups::consumer_group_describe::handle(service, request, client);
    ListConfigResources: Serial, DenialsOnly, cluster(DescribeConfigs),
        configs::list_config_resources::handle(service, request, version);
    DescribeTopicPartitions: Serial, DenialsOnly, named(Topic Describe),
        topics::describe_topic_partitions::handle(service, request, client);
    ShareGroupHeartbeat: Serial, DenialsOnly, named(Group Read, Topic Describe),
        shares::share_group_heartbeat::handle(service, request, client, caller);
    ShareGroupDescribe: Serial, DenialsOnly, named(Group Describe, Topic Describe),
        shares::share_group_describe::handle(service, request, client);
    ShareFetch: LongPoll, DenialsOnly, named(Group Read, Topic Read),
        shares::share_fetch::handle(service, request, client);
    ShareAcknowledge: Serial, DenialsOnly, named(Group Read, Topic Read),
        shares::share_acknowledge::handle(service, request, client);
    StreamsGroupHeartbeat: Serial, ByHandler, named(Group Read, Topic Describe, Cluster Create, Topic Create),
        streams::streams_group_heartbeat::handle(service, request, version, client, caller);
    StreamsGroupDescribe: Serial, DenialsOnly, named(Group Describe, Topic Describe),
        streams::streams_group_describe::handle(service, request, client);
    DescribeShareGroupOffsets: Serial, DenialsOnly, named(Group Describe, Topic Describe),
        shares::describe_share_group_offsets::handle(service, request, client);
    AlterShareGroupOffsets: Serial, Changes, named(Group Read, Topic Read),
        shares::alter_share_group_offsets::handle(service, request, client);
    DeleteShareGroupOffsets: Serial, Changes, named(Group Delete, Topic Read),
        shares::delete_share_group_offsets::handle(service, request, client);
    ManageCluster: Serial, Changes, named(Cluster Alter, Cluster Describe),
        cluster::manage_cluster::handle(service, request, client);
}

/// Serves a request that is not pipelined and writes its response. Resolves to the first error code in the response.
///
/// Boxed: otherwise every connection's future would be as large as the largest handler's.
pub(crate) fn serve<'a>(
    service: &'a Service,
    client: &'a ClientContext,
    out: &'a RefCell<SendBuffer>,
    call: Call,
) -> Pin<Box<dyn Future<Output = Result<Option<i16>, NoResponse>> + 'a>> {
    Box::pin(dispatch(service, client, out, call))
}

/// The body of a request, and the buffer for its response.
struct Exchange<'a> {
    service: &'a Service,
    client: &'a ClientContext,
    client_id: String,
    out: &'a RefCell<SendBuffer>,
    version: i16,
    correlation_id: i32,
    body: Reader,
}

impl Exchange<'_> {
    /// Handles a request that requires a cluster permission, or denies it.
    async fn respond_if_authorized<R, F>(
        self,
        audit: impl AuditPolicy<R>,
        is_authorized: bool,
        handle: impl FnOnce(R) -> F,
    ) -> Result<Option<i16>, NoResponse>
    where
        R: ClusterAuthorized,
        R::Response: HasError,
        F: Future<Output = R::Response>,
    {
        if is_authorized {
            self.respond(audit, handle).await
        } else {
            let deny = |request: R| std::future::ready(request.denied());
            self.respond(audit, deny).await
        }
    }

    async fn respond<R, F, A>(
        self,
        _audit: A,
        handle: impl FnOnce(R) -> F,
    ) -> Result<Option<i16>, NoResponse>
    where
        R: Request,
        A: AuditPolicy<R>,
        R::Response: HasError,
        F: Future<Output = R::Response>,
    {
        let Exchange {
            service,
            client,
            client_id,
            out,
            version,
            correlation_id,
            mut body,
        } = self;
        // Bytes after the message are ignored, as Kafka ignores them.
        let request = R::decode(&mut body, version)?;
        // From here on, only the slices that the handler keeps hold the frame.
        drop(body);
        let kept = A::keep(&request, client);
        let mut response = handle(request).await;
        A::log(kept, &response, (service, client, &client_id));
        response.set_throttle_time(version, client.quotas.throttle_time_ms());
        let mut out = out.borrow_mut();
        out.respond::<R>(correlation_id, version, &response)
            .map_err(NoResponse::NotEncodable)?;
        Ok(response.first_error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_lists_the_audited_apis() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../bin/docs/audit.md");
        let text = std::fs::read_to_string(path).expect("the page exists");
        let rows = text.lines().filter(|line| line.starts_with('|'));
        let words = Vec::from_iter(rows.flat_map(|row| row.split(['|', ',', ' '])));
        for &key in ApiKey::ALL {
            let is_audited = audit_policy(key) != "DenialsOnly";
            assert_eq!(words.contains(&key.name()), is_audited, "{key}");
        }
    }

    #[test]
    fn manual_lists_the_acls_of_every_api() {
        let mut rows: Vec<(String, Vec<&str>)> = Vec::new();
        for &key in ApiKey::ALL {
            let rights: Vec<String> = match needs(key) {
                Needs::Cluster(any) => any.iter().map(|one| format!("Cluster {one:?}")).collect(),
                Needs::Named(some) => {
                    let some = some.iter();
                    some.map(|(resource, one)| format!("{resource:?} {one:?}"))
                        .collect()
                }
                Needs::Nothing => vec!["none".to_owned()],
            };
            let rights = rights.join(", ");
            match rows.iter_mut().find(|row| row.0 == rights) {
                Some(row) => row.1.push(key.name()),
                None => rows.push((rights, vec![key.name()])),
            }
        }
        let rows = rows.iter();
        let rows: String = rows
            .map(|(rights, keys)| format!("| {rights} | {} |\n", keys.join(", ")))
            .collect();
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/compatibility.md");
        let text = std::fs::read_to_string(path).expect("the page exists");
        let has_rows = text.contains(&format!("| rights | requests |\n| --- | --- |\n{rows}\n"));
        assert!(has_rows, "expected rows:\n{rows}");
    }
}
