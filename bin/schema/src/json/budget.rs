//! Limits on the work of one operation. Steps are counted instead of time, so that every node reaches the same result.

use super::{Result, SchemaError};

/// A step stands for some tens of nanoseconds, or a few bytes that stay allocated.
const STEPS_MAX: usize = 10_000_000;
/// Subschemas entered at once, through nesting or `$ref`.
const DEPTH_MAX: usize = 1000;

pub(super) fn within(count: usize, limit: usize, unit: &str) -> Result<()> {
    if count > limit {
        return Err(SchemaError(format!("exceeded the limit of {limit} {unit}")));
    }
    Ok(())
}

#[derive(Default)]
pub(super) struct Budget {
    steps: usize,
    depth: usize,
}

impl Budget {
    pub(super) fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps = self.steps.saturating_add(steps);
        within(
            self.steps,
            STEPS_MAX,
            "steps of work; use fewer alternatives, simpler patterns or smaller values",
        )
    }

    /// Accounts for copying, hashing or looking up a string.
    pub(super) fn read(&mut self, text: &str) -> Result<()> {
        self.spend(2 + text.len() / 4)
    }

    pub(super) fn enter(&mut self) -> Result<()> {
        self.depth += 1;
        within(
            self.depth,
            DEPTH_MAX,
            "nested subschemas; look for a cycle or a long chain of `$ref`",
        )
    }

    pub(super) fn leave(&mut self) {
        self.depth -= 1;
    }
}
