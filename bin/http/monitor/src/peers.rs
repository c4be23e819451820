//! Requests to the monitor of any node, this one included.
//!
//! Between nodes, a request is its name, a space and JSON, sent over the inter-node connection. Names and fields must stay compatible
//! across releases.

use super::{
    Monitor, Unavailable, connections, groups, history, kafka, mirror, registries, replicas, scan,
    status, tier,
};
use futures_util::future::{BoxFuture, Either, join_all, select};
use millrace_engine::api::{Broker, RelayHandler};
use millrace_meta::Image;
use millrace_rt::{self as rt, Class};
use millrace_types::limits::PEER_FRAME_BYTES_MAX;
use millrace_types::node_id::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// A larger frame would close the connection, which transactions use too.
const RESPONSE_BYTES_MAX: usize = PEER_FRAME_BYTES_MAX - 1_024;

/// The longest timeout of a request.
const RELAY_TIMEOUT: Duration = Duration::from_secs(10);

pub type Handling<T> = BoxFuture<'static, Result<T, Unavailable>>;

pub trait NodeRequest: Serialize + DeserializeOwned + Send + 'static {
    const NAME: &'static str;
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Response: Serialize + DeserializeOwned + Send + 'static;

    fn handle(self, monitor: Arc<Monitor>) -> Handling<Self::Response>;
}

/// The outcome of requests to several nodes.
pub struct Responses<T> {
    pub by_node: BTreeMap<NodeId, T>,
    pub failures: BTreeMap<NodeId, Unavailable>,
}

impl<T> Responses<T> {
    /// Why the result is incomplete, for users.
    pub fn warnings(&self) -> Vec<String> {
        self.failures.values().map(Unavailable::to_string).collect()
    }
}

impl Monitor {
    pub async fn call<Q: NodeRequest>(
        self: &Arc<Self>,
        node: NodeId,
        request: Q,
    ) -> Result<Q::Response, Unavailable> {
        let response = if node == self.node {
            request.handle(self.clone())
        } else {
            Box::pin(self.clone().relay(node, request))
        };
        let timed_out = |_| {
            Unavailable(format!(
                "node {node} did not respond within {:?}",
                Q::TIMEOUT
            ))
        };
        tokio::time::timeout(Q::TIMEOUT, response)
            .await
            .map_err(timed_out)?
    }

    async fn relay<Q: NodeRequest>(
        self: Arc<Self>,
        node: NodeId,
        request: Q,
    ) -> Result<Q::Response, Unavailable> {
        let text = format!(
            "{} {}",
            Q::NAME,
            serde_json::to_string(&request).expect("plain data serialises")
        );
        let relayed = self
            .shards
            .run(0, Class::Background, move |gateway| async move {
                let engine = gateway.engine();
                // An isolated node never learns that the others were fenced.
                if !engine.image().is_alive(node)
                    || (engine.is_isolated()
                        && engine.metadata.unreachable_members().contains(&node))
                {
                    return Err("is offline".to_owned());
                }
                let response = rt::timeout(Q::TIMEOUT, engine.monitoring.relay(node, text)).await;
                match response {
                    Some(Ok(Some(text))) => Ok(text),
                    Some(Err(error)) => Err(format!("does not respond: {error}")),
                    Some(Ok(None)) | None => Err("does not respond".to_owned()),
                }
            });
        let text = relayed
            .await?
            .map_err(|why| Unavailable(format!("node {node} {why}")))?;
        let response: Result<Q::Response, Unavailable> =
            serde_json::from_str(&text).map_err(|error| {
                Unavailable(format!(
                    "cannot decode the response of node {node}: {error}"
                ))
            })?;
        response.map_err(|why| Unavailable(format!("node {node}: {why}")))
    }

    pub async fn call_each<Q: NodeRequest>(
        self: &Arc<Self>,
        requests: BTreeMap<NodeId, Q>,
    ) -> Responses<Q::Response> {
        let calls = requests
            .into_iter()
            .map(|(node, request)| async move { (node, self.call(node, request).await) });
        let mut responses = Responses {
            by_node: BTreeMap::new(),
            failures: BTreeMap::new(),
        };
        for (node, result) in join_all(calls).await {
            match result {
                Ok(response) => responses.by_node.extend([(node, response)]),
                Err(why) => responses.failures.extend([(node, why)]),
            }
        }
        responses
    }

    /// Sends a request to this node and every unfenced one.
    pub async fn call_all<Q: NodeRequest + Clone>(
        self: &Arc<Self>,
        image: &Image,
        request: Q,
    ) -> Responses<Q::Response> {
        let nodes = image
            .brokers
            .iter()
            .map(|broker| broker.id)
            .filter(|node| image.is_alive(*node));
        let requests = nodes
            .chain([self.node])
            .map(|node| (node, request.clone()))
            .collect();
        self.call_each(requests).await
    }
}

thread_local! {
    /// The relayed requests for which shard 0 awaits a response, by number.
    static AWAITED: RefCell<BTreeMap<u64, rt::OneSender<String>>> = RefCell::default();
}

/// Removes its request from [`AWAITED`], also when the shard stops.
struct Awaited(u64);

impl Drop for Awaited {
    fn drop(&mut self) {
        AWAITED.with_borrow_mut(|awaited| awaited.remove(&self.0));
    }
}

/// Passes the requests of other nodes from shard 0 to the monitor thread. Responses return as jobs, because the monitor thread must
/// not wake a short-lived task of a shard.
pub(super) fn relay_handler(monitor: Arc<Monitor>, engine: Broker) -> RelayHandler {
    let next_number = Cell::new(0);
    Box::new(move |request| {
        let (number, (sender, receiver)) =
            (next_number.replace(next_number.get() + 1), rt::oneshot());
        AWAITED.with_borrow_mut(|awaited| awaited.insert(number, sender));
        let (awaited, responder) = (Awaited(number), monitor.clone());
        monitor.runtime.spawn(async move {
            let response = dispatch(responder.clone(), request).await;
            let deliver = move |_| async move {
                if let Some(sender) = AWAITED.with_borrow_mut(|awaited| awaited.remove(&number)) {
                    let _timed_out = sender.send(response);
                }
            };
            if let Err(error) = responder.shards.run(0, Class::Network, deliver).await {
                tracing::debug!(%error, "dropping the response to a relayed request");
            }
        });
        let stopped = engine.clone();
        Box::pin(async move {
            let _awaited = awaited;
            match select(
                pin!(rt::timeout(RELAY_TIMEOUT, receiver)),
                pin!(stopped.stopped()),
            )
            .await
            {
                Either::Left((response, _)) => response.flatten(),
                Either::Right(_) => None,
            }
        })
    })
}

fn failure(why: String) -> String {
    serde_json::to_string(&Err::<(), _>(Unavailable(why))).expect("plain data serialises")
}

async fn dispatch(monitor: Arc<Monitor>, request: String) -> String {
    let (name, json) = request.split_once(' ').unwrap_or((&request, ""));
    macro_rules! route {
        ($($request:ty),*) => {
            match name {
                $(<$request>::NAME => respond::<$request>(&monitor, json).await,)*
                _ => failure(format!("this release does not know the request {name}")),
            }
        };
    }
    route!(
        connections::GetConnections,
        connections::GetUnsupportedClients,
        groups::GetGroups,
        history::GetHistory,
        kafka::Envelope,
        registries::GetRegistryGroups,
        mirror::GetMirrorProblems,
        replicas::GetReplicas,
        replicas::GetTopicTotals,
        scan::FindTime,
        scan::GetRecordTimes,
        scan::Scan,
        status::GetReport,
        status::GetStatus,
        tier::GetTier
    )
}

async fn respond<Q: NodeRequest>(monitor: &Arc<Monitor>, json: &str) -> String {
    let response = match serde_json::from_str::<Q>(json) {
        Ok(request) => monitor.call(monitor.node, request).await,
        Err(error) => return failure(format!("cannot decode the request {}: {error}", Q::NAME)),
    };
    let text = serde_json::to_string(&response).expect("plain data serialises");
    // The RPC escapes the text once more, which at most doubles it.
    if 2 * text.len() > RESPONSE_BYTES_MAX
        && text.len() + text.matches(['"', '\\']).count() > RESPONSE_BYTES_MAX
    {
        return failure(format!(
            "the response of {} bytes is too large to relay; open that node's console",
            text.len()
        ));
    }
    text
}
