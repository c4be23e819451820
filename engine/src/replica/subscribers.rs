//! The replication streams that a leader notifies of its progress.

use millrace_meta::PartitionMeta;
use millrace_types::node_id::NodeId;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// A replication stream that sends the partition's records to a follower.
pub trait Subscriber {
    /// More records can be sent, or the high watermark or the log start offset has advanced.
    fn advanced(&self);
    /// The follower is outside the ISR.
    fn out_of_sync(self: Rc<Self>);
    /// Whether the follower has yet to complete its log after a restart.
    fn is_incomplete(&self) -> bool;
    /// The incarnation of the follower's node.
    fn incarnation(&self) -> Option<u64>;
    /// Another stream from the same node has subscribed, or the role has ended within its leader epoch.
    fn superseded(self: Rc<Self>);
}

/// The streams of the current role, at most one for each follower's node ID.
#[derive(Default)]
pub struct Subscribers {
    streams: RefCell<Vec<(NodeId, Rc<dyn Subscriber>)>>,
    role_number: Cell<u32>,
}

impl Subscribers {
    /// Whether a follower has reported an incomplete log, which it would have to verify before it could lead.
    pub fn is_incomplete(&self, node: NodeId) -> bool {
        let subscribers = self.streams.borrow();
        let mut all = subscribers.iter();
        all.any(|(other, subscriber)| *other == node && subscriber.is_incomplete())
    }

    /// Registers the stream to the follower on `node`, until the role ends or the same node subscribes again.
    pub fn add(&self, node: NodeId, subscriber: Rc<dyn Subscriber>) {
        let mut all = self.streams.borrow_mut();
        let earlier = all.iter().position(|(other, _)| *other == node);
        let earlier = earlier.map(|at| all.remove(at).1);
        let earlier = earlier.filter(|earlier| !Rc::ptr_eq(earlier, &subscriber));
        all.push((node, subscriber));
        drop(all);
        if let Some(earlier) = earlier {
            earlier.superseded();
        }
    }

    pub fn remove(&self, subscriber: &Rc<dyn Subscriber>) {
        self.streams
            .borrow_mut()
            .retain(|(_, other)| !Rc::ptr_eq(other, subscriber));
    }

    #[inline]
    pub fn notify(&self) {
        for (_, subscriber) in self.streams.borrow().iter() {
            subscriber.advanced();
        }
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.streams
            .borrow()
            .iter()
            .any(|(other, _)| *other == node)
    }

    /// The incarnation of a follower that is subscribed, and whose log is complete.
    pub(super) fn complete_incarnation(&self, node: NodeId) -> Option<u64> {
        let subscribers = self.streams.borrow();
        let (_, subscriber) = subscribers.iter().find(|(other, _)| *other == node)?;
        subscriber
            .incarnation()
            .filter(|_| !subscriber.is_incomplete())
    }

    /// Notifies the streams of the followers that are not in `isr`.
    pub(super) fn notify_out_of_sync(&self, meta: &PartitionMeta) {
        for (node, subscriber) in self.streams.borrow().iter() {
            if !meta.is_in_isr(*node) {
                subscriber.clone().out_of_sync();
            }
        }
    }

    /// Changes whenever a role begins.
    pub fn role_number(&self) -> u32 {
        self.role_number.get()
    }

    /// Ends the subscriptions of a role. A follower notices a new leader epoch by itself, but has to be told of any other cause.
    pub(super) fn end_role(&self, is_epoch_new: bool) {
        self.role_number.set(self.role_number.get().wrapping_add(1));
        let streams = self.streams.take();
        if !is_epoch_new {
            streams.into_iter().for_each(|(_, one)| one.superseded());
        }
    }
}
