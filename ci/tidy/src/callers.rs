//! Finds public functions that are never called.
//!
//! Names are not resolved: a call of any function of the same name counts. Macros, tests and benches are searched too, so a reported
//! function is safe to delete.

use crate::Finding;
use crate::source::{SourceFile, end_of_item, words};
use std::collections::HashMap;

/// Functions that derived code calls: `#[serde(with = "...")]` names only their module.
const CALLED_BY_DERIVES: &[&str] = &["serialize", "deserialize"];

/// Finds public functions in `src/` folders whose name only definitions mention.
pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    // How often code names each function, outside of its definition and of those that pass a call on under the same name.
    let mut uses: HashMap<&str, usize> = HashMap::new();
    let mut public = Vec::new();
    for file in files {
        let mut previous = "";
        // The functions around the current word, with where they end.
        let mut around: Vec<(&str, usize)> = Vec::new();
        for (at, name) in words(&file.code) {
            around.retain(|&(_, end)| at < end);
            let defined = previous == "fn";
            let from_same_name = around.iter().any(|&(function, _)| function == name);
            *uses.entry(name).or_default() += usize::from(!defined && !from_same_name);
            if defined {
                around.push((name, end_of_item(&file.code, at)));
            }
            let before = &file.code[..at];
            if defined && file.path.contains("/src/") && is_public(before) {
                public.push((file, at, name));
            }
            previous = name;
        }
    }
    let uncalled = |name: &str| uses[name] == 0 && !CALLED_BY_DERIVES.contains(&name);
    let mut findings = Vec::new();
    for &(file, at, name) in &public {
        if uncalled(name) {
            let place = format!("{}:{}", file.path, file.line_of(at));
            findings.push(Finding::new(
                place,
                format!("nothing calls `{name}`: delete it"),
            ));
        }
    }
    findings
}

/// Whether the function whose name follows `before` is `pub`, not `pub(crate)` or the like.
fn is_public(before: &str) -> bool {
    let mut words = before.split_whitespace().rev();
    let qualifier = |word: &&str| ["fn", "async", "const", "unsafe"].contains(word);
    words.find(|word| !qualifier(word)) == Some("pub")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What `check` finds in a library and a test.
    fn check_texts(library: &str, test: &str) -> Vec<String> {
        let files = [
            SourceFile::new("net/src/a.rs", library),
            SourceFile::new("net/tests/a.rs", test),
        ];
        let found = check(&files);
        found.into_iter().map(|f| f.message).collect()
    }

    #[test]
    fn public_functions_have_callers() {
        let library = "pub fn a() {}\nimpl B { pub async fn c() {} }\npub(crate) fn d() {}";
        let found = check_texts(library, "// a() and c()");
        assert_eq!(
            found,
            [
                "nothing calls `a`: delete it",
                "nothing calls `c`: delete it"
            ]
        );
        assert!(check_texts(library, "fn test() { a(); b.c() }").is_empty());
        let passed_on = "impl A { pub fn a(&self) { self.b.a() } }\nimpl B { pub fn a(&self) {} }";
        assert_eq!(check_texts(passed_on, "").len(), 2);
    }
}
