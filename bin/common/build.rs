//! Determines the commit that the binary reports.

use std::path::Path;
use std::process::Command;

/// For builds without the Git repository, such as that of the image.
const COMMIT_VARIABLE: &str = "MILLRACE_BUILD_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    // Unset is the usual case, and a Docker build passes an empty value for it.
    let given = std::env::var(COMMIT_VARIABLE).unwrap_or_default();
    let commit = match given.trim() {
        // Following HEAD would rebuild the crate and its tests after every commit.
        "" if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") => "debug".into(),
        "" => head().unwrap_or_else(|| "unknown".into()),
        given => given.into(),
    };
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "._+-".contains(c);
    assert!(
        commit.chars().all(is_valid),
        "{COMMIT_VARIABLE} is {commit:?}: set it to the output of `git rev-parse --short HEAD`"
    );
    println!("cargo::rustc-env=BUILD_COMMIT={commit}");
}

fn head() -> Option<String> {
    // An unpacked source archive may be inside an unrelated repository.
    if !Path::new("../../.git").exists() {
        return None;
    }
    // A commit moves the branch and leaves HEAD unchanged, but extends its reflog.
    for name in ["HEAD", "logs/HEAD"] {
        println!("cargo::rerun-if-changed={}", rev_parse("--git-path", name)?);
    }
    rev_parse("--short=9", "HEAD")
}

fn rev_parse(option: &str, name: &str) -> Option<String> {
    let output = Command::new("git")
        .args(["rev-parse", option, name])
        .output();
    match output {
        Ok(output) if output.status.success() => {
            Some(String::from_utf8_lossy(&output.stdout).trim().into())
        }
        failed => {
            println!(
                "cargo::warning=cannot determine the commit; set {COMMIT_VARIABLE}: {failed:?}"
            );
            None
        }
    }
}
