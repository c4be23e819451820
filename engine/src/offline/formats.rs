//! Re-exports the stored formats for tests that feed malformed input to their decoders. A running broker must not use this module.

pub use crate::offline::inspect::segment::{Contents, Expected, check as check_segment};
pub use crate::offline::inspect::walk::{Seen, Walker};

/// The small files of an Apache Kafka log directory.
pub mod kafka {
    pub use crate::offline::adopt::source::{latest_epoch, offsets, producers};
}
