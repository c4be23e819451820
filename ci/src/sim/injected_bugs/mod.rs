//! Tests the simulation itself: every bug that can be injected into the engine must be detected.
//!
//! `ci/injected-bugs.txt` gives each bug its detector and a known seed. A detection counts only if the same seed passes without the bug.

mod replay;
mod search;
pub(crate) mod table;
#[cfg(test)]
mod tests;

pub use replay::replay_known_seeds;
pub use search::{detect_all, renew_seeds};

use millrace_base::injected_bug::InjectedBug;

/// The names of the bugs that were written for single-node or cluster runs. Empty without the feature `plants`.
pub fn names(cluster: bool) -> Vec<String> {
    let bugs = if !cfg!(feature = "plants") {
        &[]
    } else if cluster {
        InjectedBug::OF_CLUSTERS
    } else {
        InjectedBug::ALL
    };
    bugs.iter().map(|bug| format!("{bug:?}")).collect()
}

/// The bug with this name, in any case.
///
/// # Errors
/// The bug is unknown.
pub fn find(name: &str) -> Result<InjectedBug, String> {
    let is_named = |bug: &&InjectedBug| format!("{bug:?}").eq_ignore_ascii_case(name);
    let bug = InjectedBug::LIVE.iter().find(is_named).copied();
    bug.ok_or_else(|| format!("unknown bug {name}; {} lists the bugs", table::PATH))
}

/// Injects the named bug, or none, into the engine of this thread.
///
/// # Errors
/// The bug is unknown, or this build has no hooks.
pub fn choose(name: Option<&str>) -> Result<(), String> {
    let bug = name.map(find).transpose()?;
    if bug.is_some() {
        require_hooks()?;
    }
    #[cfg(feature = "plants")]
    InjectedBug::inject(bug);
    Ok(())
}

fn require_hooks() -> Result<(), String> {
    if cfg!(feature = "plants") {
        Ok(())
    } else {
        Err("this build has no injected bugs: build with --features plants".into())
    }
}

/// The first seed that `detects` the injected `bug`: a known one, or else one below `seeds_max`.
///
/// Prints the line from which `ci/sim --renew-seeds` takes the seed.
#[cfg(test)]
#[track_caller]
pub(crate) fn detecting_seed(
    bug: InjectedBug,
    seeds_max: u64,
    detects: impl Fn(u64) -> bool,
) -> u64 {
    let table = table::Table::load().unwrap();
    let rows = table.rows.iter().filter(|row| row.bug == bug);
    let mut seeds = rows.filter_map(|row| row.seed.known()).chain(0..seeds_max);
    InjectedBug::inject(Some(bug));
    let seed = seeds.find(|seed| detects(*seed));
    InjectedBug::inject(None);
    let seed = seed.unwrap_or_else(|| panic!("{seeds_max} runs do not detect {bug:?}"));
    println!("seed {seed} detects {bug:?}");
    seed
}
