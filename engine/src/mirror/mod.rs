//! The types that mirroring exchanges with its source and its operator. `engine/docs/mirroring.md` has the rules.

pub(crate) mod problem;
pub mod source;
pub mod status;
