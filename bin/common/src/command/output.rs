//! The `--json` flag. With it, standard output has nothing but one JSON object per line.

use crate::failure::Failure;
use serde::Serialize;
use std::io::{self, Write};

#[derive(clap::Args, Clone, Copy, Default)]
pub struct Output {
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

impl Output {
    /// Prints a result in the selected form.
    pub fn report(self, object: serde_json::Value, text: &str) -> Result<(), Failure> {
        if self.json {
            return json_lines(&mut io::stdout(), [object]).map_err(Failure::output);
        }
        self.note(text)
    }

    /// Prints progress or an explanation; with `--json`, to standard error.
    pub fn note(self, text: &str) -> Result<(), Failure> {
        if self.json {
            eprintln!("{text}");
            return Ok(());
        }
        writeln!(io::stdout(), "{text}").map_err(Failure::output)
    }
}

/// Prints `objects` if `json` is set, and otherwise what `text` writes.
pub fn print_as(
    json: bool,
    objects: impl IntoIterator<Item = impl Serialize>,
    text: impl FnOnce(&mut io::StdoutLock<'static>) -> io::Result<()>,
) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    let printed = if json {
        json_lines(&mut out, objects)
    } else {
        text(&mut out)
    };
    printed.and_then(|()| out.flush()).map_err(Failure::output)
}

pub fn json_lines(
    out: &mut (impl Write + ?Sized),
    objects: impl IntoIterator<Item = impl Serialize>,
) -> io::Result<()> {
    objects
        .into_iter()
        .try_for_each(|object| writeln!(out, "{}", serde_json::to_string(&object)?))
}
