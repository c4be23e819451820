//! The user-facing error type: a message and optional advice. A broken pipe on standard output is distinct from real failures.

use std::fmt;
use std::io;

/// What a subcommand ends in when it does not end well.
#[derive(Debug)]
pub enum Failure {
    /// Whoever read our output has gone (`| head`): not an error, nothing is printed.
    BrokenPipe,
    /// An error to show to the user.
    Message { what: String, todo: Option<String> },
}

impl Failure {
    /// A failure without advice. `what` says what happened and to what.
    pub fn new(what: impl Into<String>) -> Failure {
        Failure::Message {
            what: what.into(),
            todo: None,
        }
    }

    /// Adds advice on how to fix the error.
    pub fn with_advice(self, advice: impl Into<String>) -> Failure {
        match self {
            Failure::BrokenPipe => Failure::BrokenPipe,
            Failure::Message { what, .. } => Failure::Message {
                what,
                todo: Some(advice.into()),
            },
        }
    }

    /// An error of writing to standard output.
    pub fn output(error: io::Error) -> Failure {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Failure::BrokenPipe
        } else {
            Failure::new(format!("cannot write to standard output: {error}"))
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::BrokenPipe => f.write_str("standard output was closed"),
            Failure::Message { what, todo: None } => f.write_str(what),
            Failure::Message {
                what,
                todo: Some(todo),
            } => write!(f, "{what}\n  {todo}"),
        }
    }
}

impl std::error::Error for Failure {}

/// Does something to every name; the first error is told in the end, the others as they come.
pub fn each(
    names: &[String],
    mut act: impl FnMut(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut first = None;
    for name in names {
        match act(name) {
            // A reader that has gone must not leave the remaining names unchanged.
            Ok(()) | Err(Failure::BrokenPipe) => {}
            Err(failure) if first.is_some() => eprintln!("millrace: {failure}"),
            Err(failure) => first = Some(failure),
        }
    }
    first.map_or(Ok(()), Err)
}
