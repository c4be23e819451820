//! Helpers that run a test with an injected bug.

use millrace_base::injected_bug::InjectedBug;

/// Runs `test` with and without `bug`, and asserts that only the bug makes it fail.
pub fn assert_detects(bug: InjectedBug, test: impl Fn() -> Result<(), String>) {
    assert_eq!(test(), Ok(()));
    InjectedBug::inject(Some(bug));
    let result = test();
    InjectedBug::inject(None);
    assert!(result.is_err(), "{bug:?} was not detected");
}

/// Whether `test` panics with `bug`, on a thread of its own.
pub fn panics_with(bug: InjectedBug, test: impl FnOnce() + Send + 'static) -> bool {
    let thread = std::thread::spawn(move || {
        InjectedBug::inject(Some(bug));
        test();
    });
    thread.join().is_err()
}

/// The seed that `ci/injected-bugs.txt` has for a bug.
pub fn known_seed(bug: InjectedBug) -> Option<u64> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../ci/injected-bugs.txt");
    let table = std::fs::read_to_string(path).expect("the table is readable");
    let name = format!("{bug:?} ");
    let row = table.lines().find_map(|line| line.strip_prefix(&name))?;
    row.split_whitespace().next()?.parse().ok()
}
