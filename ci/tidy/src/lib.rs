//! Rules for the source tree and the manual that Cargo and clippy cannot enforce.
//!
//! Each check is a pure function from text to findings, with unit tests that show it failing.

pub mod callers;
pub mod manual;
pub mod modules;
pub mod mutable_state;
pub mod source;
pub mod style;

/// One broken rule: where, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// Path relative to the repository's root, with `:line` where a line is known.
    pub location: String,
    pub message: String,
}

impl Finding {
    pub fn new(location: impl Into<String>, message: impl Into<String>) -> Self {
        Finding {
            location: location.into(),
            message: message.into(),
        }
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.location, self.message)
    }
}
