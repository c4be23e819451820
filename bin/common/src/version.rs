//! Identifies this build.

pub const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// Set by `build.rs`.
pub const COMMIT: &str = env!("BUILD_COMMIT");
pub const FULL: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("BUILD_COMMIT"), ")");
