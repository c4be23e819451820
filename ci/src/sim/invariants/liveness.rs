//! Checks that every request in flight completes within minutes of virtual time after the faults end.

use super::Violation;
use std::time::Duration;

const NAME: &str = "everything comes to an end";

/// The time allowed after the last fault, in virtual time.
pub const TIMEOUT: Duration = Duration::from_secs(180);

pub fn stuck(what: &str) -> Violation {
    Violation::new(NAME, what)
}

/// What the simulator says when nothing can ever run again, or something spins.
pub fn is_stuck(panic: &str) -> bool {
    panic.contains("the simulation is stuck") || panic.contains("something spins")
}

pub fn of_panic(panic: &str) -> Violation {
    Violation::new(NAME, panic)
}
