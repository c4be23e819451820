//! Sets up the broker's log output.

use super::log_levels::{FilteredLog, with_audit};
use super::log_output::LogOutput;
use millrace_common::failure::Failure;
use millrace_net::Loggers;
use std::sync::Arc;
use tracing_subscriber::filter::{EnvFilter, LevelFilter};

/// Names that look like modules, but whose code is in other crates.
const NOT_MODULES: &[(&str, &str)] = &[
    ("millrace", "admin api memory monitor registry systemd web"),
    (
        "millrace_engine",
        "checkpoint coord journal log meta records rt",
    ),
    ("millrace_net", "client oauth"),
];

fn matches_no_module(directive: &str) -> bool {
    let target = directive.split(['=', '[']).next().unwrap_or_default();
    let mut path = target.trim().split("::");
    let (root, module) = (path.next(), path.next());
    NOT_MODULES.iter().any(|(name, modules)| {
        root == Some(*name) && modules.split(' ').any(|one| module == Some(one))
    })
}

pub(super) fn log_filter(level: &str) -> Result<EnvFilter, Failure> {
    let refused = |why: String| {
        Failure::new(format!(
            "log-level: `{level}` is not a level or filter{why}"
        ))
        .with_advice(
            "Use error, warn, info, debug or trace, or a list such as info,millrace_net=debug.",
        )
    };
    let words: Vec<&str> = level.split(',').map(str::trim).collect();
    // A blank in front of a word would be read as a part of it.
    let filter = EnvFilter::try_new(with_audit(&words.join(",")));
    let filter = filter.map_err(|error| refused(format!(": {error}")))?;
    // A word that is no level would be taken for the one part of the program that may speak, and an empty one for a level.
    let is_level = |word: &str| !word.is_empty() && word.parse::<LevelFilter>().is_ok();
    let names_a_part = |word: &str| word.contains(['=', '[']) || word.starts_with("millrace");
    let wrong = words
        .iter()
        .find(|word| !is_level(word) && !names_a_part(word));
    match wrong {
        Some(_) if level.contains('[') => Ok(filter),
        Some(word) => Err(refused(format!(": `{word}` is neither"))),
        None => Ok(filter),
    }
}

pub fn start(level: &str) -> Result<Loggers, Failure> {
    let filter = log_filter(level)?;
    for directive in level.split(',').filter(|one| matches_no_module(one)) {
        // Not logged, as the filter could drop the line.
        eprintln!(
            "millrace: log-level: `{directive}` matches no module; take the name from a log line"
        );
    }
    let output = LogOutput::start().map_err(|error| {
        Failure::new(format!("cannot start a thread: {error}"))
            .with_advice("Raise the limit of processes and threads (`ulimit -u`).")
    })?;
    let colour = std::io::IsTerminal::is_terminal(&std::io::stderr());
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(output)
        .with_ansi(colour)
        // The report would go to standard error, and panic if that is broken.
        .log_internal_errors(false)
        .with_filter_reloading();
    let filter = lines.reload_handle();
    lines.init();
    if let Err(error) = super::library_log::install() {
        tracing::warn!(%error, "log messages from libraries will be dropped");
    }
    let reload = move |other: EnvFilter| filter.reload(other).map_err(|error| error.to_string());
    let log = FilteredLog::new(level, Box::new(reload));
    Ok(Loggers(Some(Arc::new(log))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_would_silence_the_broker_is_no_level() {
        for good in [
            "info",
            "WARN",
            "off",
            "info,millrace_net=debug",
            "millrace_engine",
            "error, millrace=trace",
            "info,[commit{group=1}]=debug",
        ] {
            assert!(log_filter(good).is_ok(), "{good}");
        }
        for bad in ["", "warning", "inof", "info,verbose", "info,", "a=b=c"] {
            assert!(log_filter(bad).is_err(), "{bad:?}");
        }
    }
}
