//! The memory that the coordinators of a shard share.
//!
//! Idle transactional IDs are evicted first, and then new groups and transactional IDs are rejected. A reserve on top lets the existing ones go on.

use std::cell::Cell;
use std::rc::Rc;

/// The reserve, as a fraction of the limit for new state.
pub const RESERVE_SHARE: usize = 4;
/// Eviction keeps the limit divided by this free.
const HEADROOM_DIVISOR: usize = 16;

/// The memory budget of a shard's coordinators. Sizes are in bytes.
pub struct CoordinatorBudget {
    used: Cell<usize>,
    max: usize,
    on_rejected: Box<dyn Fn()>,
}

impl CoordinatorBudget {
    #[cfg(test)]
    pub fn new(max: usize) -> Rc<CoordinatorBudget> {
        CoordinatorBudget::reporting(max, || {})
    }

    /// Calls `on_rejected` whenever a request is not admitted.
    pub fn reporting(max: usize, on_rejected: impl Fn() + 'static) -> Rc<CoordinatorBudget> {
        Rc::new(CoordinatorBudget {
            used: Cell::new(0),
            max,
            on_rejected: Box::new(on_rejected),
        })
    }

    pub fn used(&self) -> usize {
        self.used.get()
    }

    pub fn is_full(&self) -> bool {
        self.used.get() >= self.max
    }

    /// Whether idle transactional IDs should make room, before anything is rejected.
    pub fn is_nearly_full(&self) -> bool {
        self.used.get() >= self.max - self.max / HEADROOM_DIVISOR
    }

    /// Whether a group, transactional ID or share-partition may be created, or grow if it `exists`.
    pub fn admits(&self, exists: bool) -> bool {
        let uses_reserve = exists && self.used.get() < self.max + self.max / RESERVE_SHARE;
        let is_admitted = !self.is_full() || uses_reserve;
        if !is_admitted {
            (self.on_rejected)();
        }
        is_admitted
    }

    /// Accounts for something that took `before` bytes and now takes `now`.
    pub fn replace(&self, before: usize, now: usize) {
        self.used.set(self.used.get() - before + now);
    }
}
