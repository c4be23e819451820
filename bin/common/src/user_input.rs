//! Cleans up user input: stray quotes and line endings, invisible characters, and paths that no shell has expanded.
//!
//! A value is either read as intended or rejected with the reason.

use crate::failure::Failure;
use std::path::Path;
use std::sync::OnceLock;

const PART_OF_NAME: &str = "These characters would become part of the directory name. Remove them.";

/// A file that every data directory in use has.
pub const IN_USE: &str = "manifest.json";

const DATA_DIR: &str = "MILLRACE_DATA_DIR";

/// The data directory's variable as it was before it was cleaned, if that changed it.
static DATA_DIR_AS_GIVEN: OnceLock<String> = OnceLock::new();

/// The variables that were removed because they were empty.
static EMPTY_VARIABLES: OnceLock<Vec<String>> = OnceLock::new();

use millrace_plumbing::text::bare;
use millrace_plumbing::text::visible;

/// Like [`visible`], but preserves line breaks and tabs.
pub fn visible_lines(text: &str) -> String {
    let line = |line: &str| line.split('\t').map(visible).collect::<Vec<_>>().join("\t");
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

/// The whole path, with escapes for what would not be seen.
pub fn visible_path(path: &Path) -> String {
    let whole = std::path::absolute(path);
    visible(&whole.as_deref().unwrap_or(path).to_string_lossy())
}

/// Strips stray quotes and line ends from the variables that are settings. `docker run --env-file` keeps the quotes of
/// `NAME="value"`, and a file that was saved on Windows leaves a carriage return behind. Removes empty ones, which Compose
/// makes of `NAME: ${UNSET}`. Call it before anything reads the variables.
///
/// # Safety
///
/// No other thread may be running.
pub unsafe fn clean_variables() {
    let mut empty = Vec::new();
    for (name, value) in std::env::vars_os() {
        let is_ours = name.to_string_lossy().starts_with("MILLRACE_");
        let Some(value) = value.to_str().filter(|_| is_ours) else {
            continue;
        };
        let meant = bare(value);
        if meant.is_empty() {
            // SAFETY: the caller is the only thread.
            unsafe { std::env::remove_var(&name) };
            empty.push(name.to_string_lossy().into_owned());
        } else if meant != value {
            if name == DATA_DIR {
                DATA_DIR_AS_GIVEN.get_or_init(|| value.to_string());
            }
            // SAFETY: the caller is the only thread.
            unsafe { std::env::set_var(&name, meant) };
        }
    }
    EMPTY_VARIABLES.get_or_init(|| empty);
}

/// The names of the variables that [`clean_variables`] removed.
pub fn empty_variables() -> &'static [String] {
    EMPTY_VARIABLES.get().map_or(&[], Vec::as_slice)
}

/// Refuses a path that a shell should have expanded, or that has stray characters in it. A path that exists is taken as it
/// is.
pub fn check_path(name: &str, path: &Path) -> Result<(), Failure> {
    let Some(text) = path.to_str().filter(|_| !path.exists()) else {
        return Ok(());
    };
    let refused = |why: &str, todo: String| {
        Err(Failure::new(format!("{name}: `{}` {why}", visible(text))).with_advice(todo))
    };
    if bare(text) != text || text.starts_with(['"', '\'']) {
        return refused("has quotes or spaces around it", PART_OF_NAME.to_string());
    }
    if text.chars().any(char::is_control) {
        return refused("contains a control character", PART_OF_NAME.to_string());
    }
    if text.starts_with('~') {
        let home = std::env::var("HOME").unwrap_or_else(|_| "/home/me".to_string());
        let whole = text.replacen('~', &home, 1);
        let todo = format!("~ is only expanded by a shell. Use an absolute path, such as {whole}.");
        return refused("begins with ~", todo);
    }
    let is_variable =
        |rest: &str| rest.starts_with(|c: char| c.is_alphabetic() || "_{(".contains(c));
    if text.split('$').skip(1).any(is_variable) {
        let todo = "Variables are only expanded by a shell. Write the path in full.";
        return refused("contains an unexpanded variable", todo.to_string());
    }
    Ok(())
}

/// Refuses to begin an empty data directory if an earlier version left its data under a name with the quotes, spaces or line
/// end in it: the name as it is given, or as it may have been before somebody corrected it.
pub fn check_not_elsewhere(path: &Path) -> Result<(), Failure> {
    let in_use = |path: &Path| path.join(IN_USE).exists();
    let Some(text) = path.to_str().filter(|_| !in_use(path)) else {
        return Ok(());
    };
    let as_given = DATA_DIR_AS_GIVEN.get().cloned();
    let as_given = as_given.filter(|given| Path::new(bare(given)) == path);
    let corrected = [
        format!("\"{text}\""),
        format!("'{text}'"),
        format!("{text}\r"),
    ];
    let mut names = as_given.into_iter().chain(corrected);
    match names.find(|name| in_use(Path::new(name))) {
        None => Ok(()),
        Some(old) => Err(Failure::new(format!(
            "data-dir: {text} is empty, but existing data is in `{}`",
            visible_path(Path::new(&old))
        ))
        .with_advice("An earlier startup treated quotes, spaces or a line ending as part of the name. Move that directory to \
               the intended path.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_seen_is_shown() {
        assert_eq!(visible("/srv/\"gr\u{fc}n\" \\x"), "/srv/\"gr\u{fc}n\" \\x");
        assert_eq!(visible_lines("a\r\n\tb\rc\n"), "a\n\tb\\rc");
        assert_eq!(
            visible("a\r\u{200b}\u{a0}b\u{1b}"),
            "a\\r\\u{200b}\\u{a0}b\\u{1b}"
        );
    }

    #[test]
    fn paths_that_a_shell_should_have_read_are_refused() {
        for (path, why) in [
            ("~/data", "begins with ~"),
            ("~", "begins with ~"),
            ("$HOME/data", "unexpanded variable"),
            ("/srv/${NODE}/data", "unexpanded variable"),
            ("\"/srv/no-such", "quotes or spaces"),
            ("/srv/no-such ", "quotes or spaces"),
            ("/srv/no-such\r", "`/srv/no-such\\r` has quotes or spaces"),
            (
                "/srv/no\tsuch",
                "`/srv/no\\tsuch` contains a control character",
            ),
        ] {
            let refused = check_path("data-dir", Path::new(path)).unwrap_err();
            let message = refused.to_string();
            assert!(
                message.starts_with("data-dir: `") && message.contains(why),
                "{message}"
            );
        }
        for good in [
            "./data",
            "/srv/no-such/my data",
            "/srv/a~b",
            "/srv/cost$",
            "/srv/5$5",
        ] {
            assert!(check_path("data-dir", Path::new(good)).is_ok(), "{good}");
        }
    }
}
