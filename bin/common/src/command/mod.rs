//! What subcommands share: connection flags, output, and the handling of Ctrl-C.

pub mod bootstrap;
pub mod coordinators;
pub mod interrupt;
pub mod output;

/// `key=value`; the value may be empty or hold more `=`.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_string(), value.to_string()))
        }
        _ => Err(format!("`{text}` is not KEY=VALUE")),
    }
}
