//! A shard's inbox: the queue through which other threads send it work.
//!
//! Sending never blocks, and a burst of messages wakes the receiver once. The queue is unbounded; senders limit it with credits.

/// Creates a queue into one shard. It is the same on both runtimes and usable from any thread.
pub fn inbox<T: Send>() -> (InboxSender<T>, InboxReceiver<T>) {
    let (tx, rx) = flume::unbounded();
    (InboxSender(tx), InboxReceiver(rx))
}

/// The sending side. Cheap to clone.
#[derive(Debug)]
pub struct InboxSender<T>(flume::Sender<T>);

impl<T> Clone for InboxSender<T> {
    fn clone(&self) -> Self {
        InboxSender(self.0.clone())
    }
}

impl<T: Send> InboxSender<T> {
    /// Queues `message` without blocking, or returns it if the receiver is gone. The queue itself has no bound: the
    /// caller holds a credit for each message in flight.
    pub fn send(&self, message: T) -> Result<(), T> {
        self.0.send(message).map_err(|e| e.0)
    }

    /// Number of queued messages.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the receiver is gone.
    pub fn is_closed(&self) -> bool {
        self.0.is_disconnected()
    }
}

/// The receiving side. Await it in a long-lived, detached task of the owning shard.
#[derive(Debug)]
pub struct InboxReceiver<T>(flume::Receiver<T>);

impl<T: Send> InboxReceiver<T> {
    /// Waits for at least one message and appends up to `max` of them, in order, to `out`. Returns their number: 0 once
    /// all senders are gone and the queue is empty. Dropping the future loses nothing.
    pub async fn recv_many(&mut self, out: &mut Vec<T>, max: usize) -> usize {
        assert!(max > 0, "recv_many needs room for a message");
        let first = match self.0.try_recv() {
            Ok(m) => m,
            Err(flume::TryRecvError::Disconnected) => return 0,
            Err(flume::TryRecvError::Empty) => match self.0.recv_async().await {
                Ok(m) => m,
                Err(flume::RecvError::Disconnected) => return 0,
            },
        };
        out.push(first);
        let mut n = 1;
        while n < max {
            let Ok(m) = self.0.try_recv() else { break };
            out.push(m);
            n += 1;
        }
        n
    }

    /// The next message, if there is one.
    pub fn try_recv(&mut self) -> Option<T> {
        self.0.try_recv().ok()
    }

    /// Number of queued messages.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
