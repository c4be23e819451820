//! The memory that the coordinators of a shard share.
//!
//! Idle transactional IDs are evicted first, and then new groups and transactional IDs are rejected. A reserve on top lets the existing ones go on.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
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
    /// The number of groups with members, by their size.
    group_sizes: RefCell<BTreeMap<usize, usize>>,
    widest_transaction: Cell<usize>,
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
            group_sizes: RefCell::default(),
            widest_transaction: Cell::new(0),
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

    /// Accounts for a group that had `before` members and now has `now`.
    pub fn resize_group(&self, before: usize, now: usize) {
        let mut sizes = self.group_sizes.borrow_mut();
        if now > 0 {
            *sizes.entry(now).or_default() += 1;
        }
        if let Some(groups) = sizes.get_mut(&before) {
            *groups -= 1;
            if *groups == 0 {
                sizes.remove(&before);
            }
        }
    }

    /// The size of the largest group.
    pub fn most_members(&self) -> usize {
        self.group_sizes
            .borrow()
            .last_key_value()
            .map_or(0, |(size, _)| *size)
    }

    /// Records the partitions that a transaction has requested.
    pub fn on_transaction(&self, partitions: usize) {
        self.widest_transaction
            .update(|widest| widest.max(partitions));
    }

    /// The most partitions of a transaction since the last call.
    pub fn take_widest_transaction(&self) -> usize {
        self.widest_transaction.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_group_follows_joins_and_leaves() {
        let budget = CoordinatorBudget::new(1);
        for (before, now, most) in [
            (0, 5, 5),
            (0, 5, 5),
            (5, 5, 5),
            (5, 9, 9),
            (9, 0, 5),
            (5, 2, 2),
            (2, 0, 0),
        ] {
            budget.resize_group(before, now);
            assert_eq!(budget.most_members(), most, "from {before} to {now}");
        }
    }
}
