//! Subject names. A subject outside the default context is qualified, as in `:.staging:orders-value`.
//!
//! A context is named without its dot here, so the default one is empty. A qualified subject without a name stands for its context.

use super::{Code, Result};

const BYTES_MAX: usize = 1_024;
/// Holds the settings that apply to all contexts.
pub const GLOBAL: &str = ":.__GLOBAL:";
/// In a prefix, selects all contexts.
pub const ANY_CONTEXT: &str = ":*:";

/// The context and the name.
pub fn split(subject: &str) -> (&str, &str) {
    subject.strip_prefix(":.").map_or(("", subject), |rest| {
        rest.split_once(':').unwrap_or((rest, ""))
    })
}

pub fn context_of(subject: &str) -> &str {
    split(subject).0
}

pub fn join(context: &str, name: &str) -> String {
    if context.is_empty() && !name.starts_with(":.") {
        name.to_owned()
    } else {
        format!(":.{context}:{name}")
    }
}

/// Puts a subject into `context`, unless it names one itself.
pub fn qualify(context: &str, subject: &str) -> String {
    let (context, name) = if subject.starts_with(":.") {
        split(subject)
    } else {
        (context, subject)
    };
    join(context, name)
}

pub fn has_prefix(subject: &str, prefix: &str) -> bool {
    let ((context, name), wanted) = (split(subject), split(prefix));
    match prefix.strip_prefix(ANY_CONTEXT) {
        Some(prefix) => name.starts_with(prefix),
        None => context == wanted.0 && name.starts_with(wanted.1),
    }
}

/// Whether a subject is `scope`, or in the contexts that `scope` stands for.
pub fn is_within(subject: &str, scope: &str) -> bool {
    subject == scope || scope == GLOBAL || split(scope) == (context_of(subject), "")
}

/// Checks a subject or context that is to get settings.
pub fn check_scope(subject: &str) -> Result<()> {
    if subject.len() > BYTES_MAX {
        return Err(
            Code::InvalidSubject.with(format!("A subject may have at most {BYTES_MAX} bytes"))
        );
    }
    if subject.contains(char::is_control) {
        return Err(Code::InvalidSubject.with(format!(
            "The subject {subject:?} contains a control character"
        )));
    }
    Ok(())
}

/// Checks a subject that is to get a schema.
pub fn check_new(subject: &str) -> Result<()> {
    check_scope(subject)?;
    if matches!(
        split(subject),
        ("__GLOBAL", _) | (_, "" | "*" | "__GLOBAL" | "__EMPTY")
    ) || subject.starts_with(ANY_CONTEXT)
    {
        return Err(Code::InvalidSubject.with(format!(
            "The subject '{subject}' is empty or reserved; use a name such as orders-value"
        )));
    }
    Ok(())
}
