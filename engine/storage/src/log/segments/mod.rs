//! The segments of a log: their list, and their files on this disk.

mod list;
mod local;
mod segment;
mod swaps;
#[cfg(test)]
mod tests;

pub use local::{LocalSegments, TimeHint};
pub use segment::SegmentInfo;
pub use swaps::SwapState;

pub(super) use list::{SegmentSlot, Segments};
pub(super) use local::LocalSegmentsState;
pub(super) use segment::{CarriedBlock, Segment};
