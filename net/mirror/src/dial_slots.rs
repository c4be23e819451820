//! Limits the connections that a node opens at once. Hundreds of sessions reconnect together after a restart or an outage.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Each takes a thread.
const DIALS_MAX: usize = 128;
/// So that a broker which does not respond leaves slots for the others.
const DIALS_PER_TARGET_MAX: usize = 16;

/// An address, and the path of the client properties.
pub(crate) type Target = (String, Option<String>);

#[derive(Clone, Default)]
pub(crate) struct DialSlots(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    dials: usize,
    /// Only the targets that have a ticket.
    targets: BTreeMap<Target, TargetState>,
}

#[derive(Default)]
struct TargetState {
    tickets: usize,
    dials: usize,
    failures: u64,
    last_error: String,
}

/// A request for a slot, which is freed on drop.
pub(crate) struct Ticket {
    slots: DialSlots,
    target: Target,
    failures_seen: u64,
    has_slot: bool,
}

impl DialSlots {
    pub fn ticket(&self, target: Target) -> Ticket {
        let mut state = self.lock();
        let of_target = state.targets.entry(target.clone()).or_default();
        of_target.tickets += 1;
        Ticket {
            slots: self.clone(),
            target,
            failures_seen: of_target.failures,
            has_slot: false,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn of(&mut self, target: &Target) -> &mut TargetState {
        self.targets
            .get_mut(target)
            .expect("the target has a ticket")
    }
}

impl Ticket {
    /// Returns whether the ticket has taken a slot.
    ///
    /// # Errors
    /// Another dial to the target has failed during the wait. Repeating it would only prolong the queue, or add failed authentications.
    pub fn try_acquire(&mut self) -> Result<bool, String> {
        let mut state = self.slots.lock();
        let has_room = state.dials < DIALS_MAX;
        let of_target = state.of(&self.target);
        if of_target.failures != self.failures_seen {
            return Err(of_target.last_error.clone());
        }
        if !self.has_slot && has_room && of_target.dials < DIALS_PER_TARGET_MAX {
            of_target.dials += 1;
            state.dials += 1;
            self.has_slot = true;
        }
        Ok(self.has_slot)
    }

    /// Also fails the tickets that wait for this target.
    pub fn fail(self, error: &str) {
        let mut state = self.slots.lock();
        let of_target = state.of(&self.target);
        of_target.failures += 1;
        of_target.last_error = error.to_owned();
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let (mut state, slots) = (self.slots.lock(), usize::from(self.has_slot));
        state.dials -= slots;
        let of_target = state.of(&self.target);
        of_target.dials -= slots;
        of_target.tickets -= 1;
        if of_target.tickets == 0 {
            state.targets.remove(&self.target);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes all slots that a broker may have.
    fn fill(slots: &DialSlots, broker: usize) -> Vec<Ticket> {
        let acquire = || {
            let mut ticket = slots.ticket((broker.to_string(), None));
            ticket.try_acquire().unwrap().then_some(ticket)
        };
        std::iter::from_fn(acquire).take(1000).collect()
    }

    #[test]
    fn slots_are_limited_for_each_broker_and_in_total() {
        let slots = DialSlots::default();
        let held: Vec<_> = (0..9).map(|broker| fill(&slots, broker)).collect();
        let counts: Vec<usize> = held.iter().map(Vec::len).collect();
        assert_eq!(counts, [16, 16, 16, 16, 16, 16, 16, 16, 0]);
        drop(held);
        assert!(slots.lock().targets.is_empty());
        assert_eq!(fill(&slots, 8).len(), 16);
    }

    #[test]
    fn failure_reaches_only_the_tickets_that_wait_for_that_broker() {
        let slots = DialSlots::default();
        let ticket = |broker: &str| slots.ticket((broker.into(), None));
        let mut held = fill(&slots, 0);
        let (mut waiting, mut other) = (ticket("0"), ticket("1"));
        held.pop().unwrap().fail("timed out");
        assert_eq!(waiting.try_acquire(), Err("timed out".into()));
        assert_eq!(other.try_acquire(), Ok(true));
        assert_eq!(ticket("0").try_acquire(), Ok(true));
    }
}
