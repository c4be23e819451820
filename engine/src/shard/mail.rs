//! Message passing between the shards of a node: calls and their replies.
//!
//! A shard has at most `CROSS_SHARD_CALLS_MAX` calls in flight to each other shard, which bounds the inboxes. A reply never waits, because
//! its slot was reserved with the call. Every inbox is FIFO.

use super::Shard;
use hashbrown::HashMap;
use millrace_rt::{self as rt, Class, InboxReceiver, InboxSender, OneReceiver, OneSender};
use millrace_types::limits::CROSS_SHARD_CALLS_MAX;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

/// Messages handled before yielding to other tasks.
const DRAIN_MAX: usize = 256;

pub type ShardMessage = Box<dyn FnOnce(&Rc<Shard>) + Send>;

/// The inboxes of all shards of a node.
pub struct ShardHub {
    inboxes: Vec<InboxSender<ShardMessage>>,
}

impl ShardHub {
    pub fn new(shards: usize) -> (Arc<ShardHub>, Vec<InboxReceiver<ShardMessage>>) {
        let (inboxes, receivers) = (0..shards).map(|_| rt::inbox()).unzip();
        (Arc::new(ShardHub { inboxes }), receivers)
    }

    pub fn shards(&self) -> usize {
        self.inboxes.len()
    }

    /// Returns false if that shard has stopped. Only for replies and rare messages: calls go through `ShardCalls`.
    pub fn send(&self, shard: usize, message: ShardMessage) -> bool {
        self.inboxes[shard].send(message).is_ok()
    }
}

/// Sends the reply to a call. Dropping it unsent tells the caller that the called shard has stopped.
pub struct Reply<R> {
    hub: Arc<ShardHub>,
    to: usize,
    slot: u64,
    sent: bool,
    _result: std::marker::PhantomData<fn(R)>,
}

impl<R> Drop for Reply<R> {
    fn drop(&mut self) {
        if !self.sent {
            let slot = self.slot;
            let _gone = self
                .hub
                .send(self.to, Box::new(move |shard| shard.calls.abandon(slot)));
        }
    }
}

impl<R: Send + 'static> Reply<R> {
    pub fn send(mut self, value: R) {
        self.sent = true;
        let slot = self.slot;
        // The caller's shard may have stopped.
        let _gone = self.hub.send(
            self.to,
            Box::new(move |shard| shard.calls.complete(slot, value)),
        );
    }
}

/// Collects the replies to several calls of one shard, and sends them in one message when the last reference is dropped. A caller that
/// needs all of them then wakes once. Only for calls that [`ShardCalls::can_group`] allows.
pub struct ReplyGroup<R: Send + 'static>(Mutex<Vec<(Reply<R>, R)>>);

impl<R: Send + 'static> ReplyGroup<R> {
    pub fn new() -> Arc<ReplyGroup<R>> {
        Arc::new(ReplyGroup(Mutex::default()))
    }

    pub fn add(self: Arc<Self>, reply: Reply<R>, value: R) {
        let mut replies = self.0.lock().expect("the lock is not poisoned");
        replies.push((reply, value));
    }
}

impl<R: Send + 'static> Drop for ReplyGroup<R> {
    fn drop(&mut self) {
        let replies = std::mem::take(self.0.get_mut().expect("the lock is not poisoned"));
        let Some((first, _)) = replies.first() else {
            return;
        };
        let (hub, to) = (first.hub.clone(), first.to);
        let mut values = Vec::with_capacity(replies.len());
        for (mut reply, value) in replies {
            assert_eq!(reply.to, to, "the replies of a group have one caller");
            reply.sent = true;
            values.push((reply.slot, value));
        }
        let complete = move |shard: &Rc<Shard>| {
            for (slot, value) in values {
                shard.calls.complete(slot, value);
            }
        };
        // The caller's shard may have stopped.
        let _gone = hub.send(to, Box::new(complete));
    }
}

/// This shard's calls to other shards.
pub struct ShardCalls {
    hub: Arc<ShardHub>,
    own_shard: usize,
    next_slot: Cell<u64>,
    pending: RefCell<HashMap<u64, PendingCall>>,
    routes: RefCell<Vec<Route>>,
    sent: Cell<u64>,
}

/// A call in flight: the called shard, a `OneSender<R>`, and a guard that is kept until the reply arrives.
type PendingCall = (usize, Box<dyn Any>, Option<Rc<dyn Any>>);

#[derive(Default)]
struct Route {
    in_flight: u64,
    queued: VecDeque<ShardMessage>,
}

impl ShardCalls {
    pub fn new(hub: Arc<ShardHub>, me: usize) -> ShardCalls {
        let to = (0..hub.shards()).map(|_| Route::default()).collect();
        ShardCalls {
            // Every call clones this, so the shards must not share its reference count.
            hub: Arc::new(ShardHub {
                inboxes: hub.inboxes.clone(),
            }),
            own_shard: me,
            next_slot: Cell::new(0),
            pending: RefCell::default(),
            routes: RefCell::new(to),
            sent: Cell::new(0),
        }
    }

    pub fn hub(&self) -> &Arc<ShardHub> {
        &self.hub
    }

    /// Runs `f` on another shard, unless that shard has stopped. There is no reply, so the caller has to bound these messages.
    pub fn notify(&self, shard: usize, f: impl FnOnce(&Rc<Shard>) + Send + 'static) {
        self.sent.set(self.sent.get() + 1);
        let _gone = self.hub.send(shard, Box::new(f));
    }

    /// Whether the reply to the next call to `shard` may wait in a [`ReplyGroup`]. Such a call is in flight until the slowest of its group
    /// ends. Half of the limit is kept free of them, so that a stalled partition on one shard cannot block the calls to another.
    pub fn can_group(&self, shard: usize) -> bool {
        self.routes.borrow()[shard].in_flight < CROSS_SHARD_CALLS_MAX / 2
    }

    /// Number of calls and notifications sent since startup.
    pub fn sent(&self) -> u64 {
        self.sent.get()
    }

    /// Runs `f` on another shard. The receiver returns the value that `f` sends as its reply, or `None` if that shard dropped
    /// the reply. Calls to one shard run in the order in which they were made.
    pub fn call<R: Send + 'static>(
        &self,
        shard: usize,
        f: impl FnOnce(&Rc<Shard>, Reply<R>) + Send + 'static,
    ) -> OneReceiver<R> {
        self.call_with_guard(shard, None, f)
    }

    fn call_with_guard<R: Send + 'static>(
        &self,
        shard: usize,
        guard: Option<Rc<dyn Any>>,
        f: impl FnOnce(&Rc<Shard>, Reply<R>) + Send + 'static,
    ) -> OneReceiver<R> {
        let (sender, receiver) = rt::oneshot::<R>();
        let slot = self.next_slot.get();
        self.next_slot.set(slot + 1);
        self.sent.set(self.sent.get() + 1);
        self.pending
            .borrow_mut()
            .insert(slot, (shard, Box::new(sender), guard));
        let reply = Reply {
            hub: self.hub.clone(),
            to: self.own_shard,
            slot,
            sent: false,
            _result: std::marker::PhantomData,
        };
        let message: ShardMessage = Box::new(move |remote| f(remote, reply));
        let message = {
            let mut routes = self.routes.borrow_mut();
            let route = &mut routes[shard];
            if route.in_flight < CROSS_SHARD_CALLS_MAX && route.queued.is_empty() {
                route.in_flight += 1;
                Some(message)
            } else {
                // Bounded by the requests for which this shard has memory.
                route.queued.push_back(message);
                None
            }
        };
        if let Some(message) = message {
            // If the shard has stopped, dropping the message drops its `Reply`, which notifies the caller.
            let _gone = self.hub.send(shard, message);
        }
        receiver
    }

    fn complete<R: 'static>(&self, slot: u64, value: R) {
        let Some(sender) = self.finish(slot) else {
            return;
        };
        let sender: Box<OneSender<R>> = sender.downcast().expect("a reply has its call's type");
        // The caller may have dropped the receiver.
        let _dropped = sender.send(value);
    }

    /// Ends a call without a reply: the receiver returns `None`.
    fn abandon(&self, slot: u64) {
        drop(self.finish(slot));
    }

    /// Ends a call, and sends the next one that is queued for that shard.
    fn finish(&self, slot: u64) -> Option<Box<dyn Any>> {
        let (shard, sender, _guard) = self.pending.borrow_mut().remove(&slot)?;
        let next = {
            let mut routes = self.routes.borrow_mut();
            let route = &mut routes[shard];
            let next = route.queued.pop_front();
            route.in_flight -= u64::from(next.is_none());
            next
        };
        if let Some(message) = next {
            let _gone = self.hub.send(shard, message);
        }
        Some(sender)
    }
}

impl Shard {
    /// Runs `f` on a shard and returns its result, or `None` if that shard stops before `f` completes.
    pub async fn invoke_on<R, F, Fut>(self: &Rc<Self>, owner: usize, f: F) -> Option<R>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Shard>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        if owner == self.index {
            return Some(f(self.clone()).await);
        }
        self.invoke_on_other(owner, None, f).await
    }

    /// Runs `f` on all shards concurrently, and returns the results of [`Shard::invoke_on`] by shard index.
    pub(crate) async fn invoke_on_all<R, F, Fut>(self: &Rc<Self>, f: F) -> Vec<Option<R>>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Shard>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        rt::join_all((0..self.shards).map(|index| self.invoke_on(index, f.clone()))).await
    }

    /// Runs `f` on another shard. Dropping the receiver does not cancel `f`, so `guard` is kept until `f` has completed.
    pub fn invoke_on_other<R, F, Fut>(
        &self,
        owner: usize,
        guard: Option<Rc<dyn Any>>,
        f: F,
    ) -> OneReceiver<R>
    where
        R: Send + 'static,
        F: FnOnce(Rc<Shard>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
    {
        self.calls
            .call_with_guard(owner, guard, move |remote, reply| {
                let work = f(remote.clone());
                rt::spawn(Class::Network, async move { reply.send(work.await) });
            })
    }
}

/// Handles a shard's messages until all senders are dropped.
pub async fn run_inbox(shard: Rc<Shard>, mut inbox: InboxReceiver<ShardMessage>) {
    let mut batch = Vec::with_capacity(DRAIN_MAX);
    while inbox.recv_many(&mut batch, DRAIN_MAX).await > 0 {
        for message in batch.drain(..) {
            message(&shard);
        }
        rt::yield_if_needed().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{EngineConfig, Mailboxes};
    use crate::node;
    use millrace_rt::sim::{Sim, SimConfig};

    #[test]
    fn grouped_replies_arrive_when_the_last_call_ends() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let mut config = EngineConfig::new("/data".into());
            config.memory_bytes = 1;
            let (shard, _shutdown) = node::start(config, 0, Mailboxes::new(1)).await.unwrap();
            let group = ReplyGroup::<u8>::new();
            let [mut first, second] = [1, 2].map(|value| {
                let group = group.clone();
                shard
                    .calls
                    .call::<u8>(0, move |_, reply| group.add(reply, value))
            });
            // The inbox is FIFO, so replies that were sent separately would arrive before this call ends.
            let abandoned = shard.calls.call::<u8>(0, |_, reply| drop(reply));
            assert_eq!(abandoned.await, None);
            assert_eq!(first.try_recv(), None);

            // The last call ends without a reply, as when its shard stops.
            let last = shard
                .calls
                .call::<u8>(0, move |_, reply| drop((reply, group)));
            assert_eq!((first.await, second.await), (Some(1), Some(2)));
            assert_eq!(last.await, None);
            assert_eq!(shard.calls.routes.borrow()[0].in_flight, 0);
        });
    }
}
