//! The limits that JSON Schema adds to those of all formats.

use super::Result;
use crate::budget::{Budget, Wording};

/// A step stands for some tens of nanoseconds, or a few bytes that stay allocated.
const STEPS_MAX: usize = 10_000_000;
/// Subschemas entered at once, through nesting or `$ref`.
const DEPTH_MAX: usize = 1000;
/// In a record, or in a schema and its references. A value takes up to about 100 bytes.
const VALUES_MAX: usize = 400_000;

pub(super) fn within(count: usize, limit: usize, unit: &'static str) -> Result<()> {
    Budget::new(Wording::Json, limit, unit).spend(count)
}

/// The work of one operation.
pub(super) fn steps() -> Budget {
    let unit = "steps of work; use fewer alternatives, simpler patterns or smaller values";
    Budget::new(Wording::Json, STEPS_MAX, unit)
}

pub(super) fn depth() -> Budget {
    let unit = "nested subschemas; look for a cycle or a long chain of `$ref`";
    Budget::new(Wording::Json, DEPTH_MAX, unit)
}

pub(super) fn values() -> Budget {
    Budget::new(Wording::Json, VALUES_MAX, "JSON values")
}

impl Budget {
    /// Accounts for copying, hashing or looking up a string.
    pub(super) fn read(&mut self, text: &str) -> Result<()> {
        self.spend(2 + text.len() / 4)
    }
}
