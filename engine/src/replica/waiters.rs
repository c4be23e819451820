//! The requests that wait on a replica, which Kafka keeps in purgatories.

use millrace_rt::{Notify, OneSender};
use millrace_types::Offset;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

/// Acknowledgements that wait for the high watermark, in ascending order of the offset that each needs.
#[derive(Default)]
pub(super) struct CommitWaiters(RefCell<VecDeque<(Offset, OneSender<()>)>>);

impl CommitWaiters {
    pub fn len(&self) -> usize {
        self.0.borrow().len()
    }

    pub fn add(&self, end: Offset, waiter: OneSender<()>) {
        let mut all = self.0.borrow_mut();
        // Searches from the back: only duplicate batches, and markers and coordinators, which register after their flush, wait for
        // earlier records.
        let later = all.iter().rev().take_while(|(other, _)| *other > end);
        let at = all.len() - later.count();
        all.insert(at, (end, waiter));
    }

    pub fn complete(&self, high_watermark: Offset) {
        let mut all = self.0.borrow_mut();
        while all.front().is_some_and(|(end, _)| *end <= high_watermark) {
            if let Some((_, waiter)) = all.pop_front() {
                // The request may have timed out.
                let _gone = waiter.send(());
            }
        }
    }

    /// Drops the senders, which resolves each receiver with `None`.
    pub fn fail_all(&self) {
        self.0.take();
    }
}

/// Notified of every change that a consumer can see. Must not park or unpark.
pub trait Waiter {
    fn wake(&self);
}

impl Waiter for Notify {
    fn wake(&self) {
        self.notify_all();
    }
}

/// Requests that wait for any change of the high watermark, the log start offset or the role.
#[derive(Default)]
pub struct Watchers(RefCell<Vec<Weak<dyn Waiter>>>);

impl Watchers {
    pub fn park(&self, waiter: &Rc<impl Waiter + 'static>) {
        let waiter = Rc::downgrade(waiter);
        self.0.borrow_mut().push(waiter);
    }

    pub fn unpark(&self, waiter: &dyn Waiter) {
        let is_other = |other: &Weak<dyn Waiter>| !std::ptr::addr_eq(other.as_ptr(), waiter);
        self.0.borrow_mut().retain(is_other);
    }

    pub fn wake(&self) {
        // Also removes the entry of any waiter that was dropped without unparking.
        let wake = |waiter: &Weak<dyn Waiter>| waiter.upgrade().map(|w| w.wake()).is_some();
        self.0.borrow_mut().retain(wake);
    }
}
