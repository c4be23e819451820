//! Requests that wait for a partition to change: its high watermark, its log start offset or its role.

use super::Partition;
use crate::rt::Notify;
use std::rc::{Rc, Weak};

/// Notified of every change that a consumer can see. Must not park or unpark.
pub trait Waiter {
    fn wake(&self);
}

impl Waiter for Notify {
    fn wake(&self) {
        self.notify_all();
    }
}

impl Partition {
    pub fn park(&self, waiter: &Rc<impl Waiter + 'static>) {
        let waiter = Rc::downgrade(waiter);
        self.parked.borrow_mut().push(waiter);
    }

    pub fn unpark(&self, waiter: &dyn Waiter) {
        let is_other = |other: &Weak<dyn Waiter>| !std::ptr::addr_eq(other.as_ptr(), waiter);
        self.parked.borrow_mut().retain(is_other);
    }

    pub fn wake_parked(&self) {
        // A cancelled request does not unpark.
        let wake = |waiter: &Weak<dyn Waiter>| waiter.upgrade().map(|w| w.wake()).is_some();
        self.parked.borrow_mut().retain(wake);
    }
}
