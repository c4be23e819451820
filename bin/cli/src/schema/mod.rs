//! `millrace schema`: manages the subjects of any registry with Confluent's API.

mod client;
mod file;

use crate::group::shown;
use client::Registry;
use file::SchemaFile;
use millrace_common::command::output::Output;
use millrace_common::failure::Failure;
use millrace_registry::display;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Args)]
struct Common {
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    flags: client::Flags,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the subjects, or the versions of one
    #[command(after_help = "Example:\n  millrace schema list orders-value")]
    List {
        /// Subject [default: list the subjects]
        subject: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Print a schema
    #[command(after_help = "Example:\n  millrace schema get orders-value 2")]
    Get {
        /// Subject, such as orders-value
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// Version number
        #[arg(value_name = "VERSION", default_value = "latest")]
        number: String,
        /// Select the schema by its ID instead
        #[arg(long, conflicts_with = "subject")]
        id: Option<u32>,
        #[command(flatten)]
        common: Common,
    },
    /// Show the differences between two versions
    #[command(after_help = "Example:\n  millrace schema diff orders-value 1 3")]
    Diff {
        /// Subject, such as orders-value
        subject: String,
        /// The old version [default: the one before the latest]
        from: Option<String>,
        /// The new version
        #[arg(default_value = "latest")]
        to: String,
        #[command(flatten)]
        common: Common,
    },
    /// Register a schema, unless the subject already has it
    #[command(after_help = "Example:\n  millrace schema register orders-value order.avsc")]
    Register {
        /// Subject, such as orders-value
        subject: String,
        #[command(flatten)]
        schema: SchemaFile,
        #[command(flatten)]
        common: Common,
    },
    /// Fail unless a schema is compatible with the subject; registers nothing
    #[command(after_help = "Example:\n  millrace schema check orders-value order.avsc")]
    Check {
        /// Subject, such as orders-value
        subject: String,
        #[command(flatten)]
        schema: SchemaFile,
        #[command(flatten)]
        common: Common,
    },
    /// Show or set a compatibility level
    #[command(after_help = "Example:\n  millrace schema compatibility orders-value --set FULL")]
    Compatibility {
        /// Subject [default: the global level]
        subject: Option<String>,
        /// NONE, or BACKWARD, FORWARD or FULL, each also with _TRANSITIVE
        #[arg(long, value_name = "LEVEL")]
        set: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Soft-delete a subject or one version; existing records still decode
    #[command(after_help = "Example:\n  millrace schema delete orders-value 2")]
    Delete {
        /// Subject, such as orders-value
        subject: String,
        /// Version number [default: all]
        #[arg(value_name = "VERSION")]
        number: Option<String>,
        /// Erase what was soft-deleted before; its records no longer decode
        #[arg(long)]
        permanent: bool,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Deserialize)]
struct Version {
    version: u32,
    schema: String,
}

#[derive(Deserialize)]
struct Verdict {
    is_compatible: bool,
    #[serde(default)]
    messages: Vec<String>,
}

pub fn run(args: Args) -> Result<(), Failure> {
    use Command::{Check, Compatibility, Delete, Diff, Get, List, Register};
    let (List { common, .. }
    | Get { common, .. }
    | Diff { common, .. }
    | Register { common, .. }
    | Check { common, .. }
    | Compatibility { common, .. }
    | Delete { common, .. }) = &args.command;
    let (registry, output) = (&common.flags.connect()?, common.output);
    match &args.command {
        List { subject: None, .. } => {
            let subjects: Vec<String> = registry.get(&["subjects"], "")?;
            subjects
                .iter()
                .try_for_each(|subject| output.report(json!({"subject": subject}), &shown(subject)))
        }
        List {
            subject: Some(subject),
            ..
        } => versions(registry, subject)?.iter().try_for_each(|number| {
            output.report(
                json!({"subject": subject, "version": number}),
                &number.to_string(),
            )
        }),
        Get {
            subject,
            number,
            id,
            ..
        } => {
            let found: Value = match (subject, id) {
                (Some(subject), _) => {
                    registry.get(&["subjects", subject, "versions", number], "")?
                }
                (None, id) => registry.get(
                    &[
                        "schemas",
                        "ids",
                        &id.expect("required without a subject").to_string(),
                    ],
                    "",
                )?,
            };
            let text = display::indented(
                found["schema"]
                    .as_str()
                    .ok_or_else(|| Failure::new("the registry's response has no schema"))?,
            );
            output.report(found, &text)
        }
        Diff {
            subject, from, to, ..
        } => diff(registry, output, subject, from.as_deref(), to),
        Register {
            subject, schema, ..
        } => {
            let registered: Value = registry.call(
                Method::POST,
                &["subjects", subject, "versions"],
                "",
                Some(&schema.request()?),
            )?;
            let id = &registered["id"];
            output.report(
                json!({"subject": subject, "id": id, "result": "registered"}),
                &format!("registered schema ID {id} in {}", shown(subject)),
            )
        }
        Check {
            subject, schema, ..
        } => check(registry, output, subject, schema),
        Compatibility { subject, set, .. } => {
            let path = Vec::from_iter(["config"].into_iter().chain(subject.as_deref()));
            if let Some(level) = set {
                registry.call::<Value>(
                    Method::PUT,
                    &path,
                    "",
                    Some(&json!({"compatibility": level.replace('-', "_")})),
                )?;
            }
            // A level may precede the subject's first version, but the name may also be misspelt.
            if let Some(Err(failure)) = subject
                .as_ref()
                .filter(|name| !name.ends_with(':'))
                .map(|name| versions(registry, name))
            {
                eprintln!("millrace: warning: {failure}");
            }
            let level =
                &registry.get::<Value>(&path, "?defaultToGlobal=true")?["compatibilityLevel"];
            output.report(
                json!({"subject": subject, "compatibility": level}),
                level.as_str().unwrap_or("-"),
            )
        }
        Delete {
            subject,
            number,
            permanent,
            ..
        } => {
            let mut path = vec!["subjects", subject];
            path.extend(number.iter().flat_map(|number| ["versions", number]));
            let deleted: Value = registry.call(
                Method::DELETE,
                &path,
                &format!("?permanent={permanent}"),
                None,
            )?;
            let deleted = if deleted.is_array() {
                deleted
            } else {
                json!([deleted])
            };
            let text = format!("deleted the versions {deleted} of {}", shown(subject));
            output.report(
                json!({"subject": subject, "versions": deleted, "result": "deleted"}),
                &text,
            )
        }
    }
}

fn versions(registry: &Registry, subject: &str) -> Result<Vec<u32>, Failure> {
    registry.get(&["subjects", subject, "versions"], "")
}

fn diff(
    registry: &Registry,
    output: Output,
    subject: &str,
    from: Option<&str>,
    to: &str,
) -> Result<(), Failure> {
    let get =
        |number: &str| registry.get::<Version>(&["subjects", subject, "versions", number], "");
    let new = get(to)?;
    let old = match from {
        Some(number) => get(number)?,
        None => {
            let previous = versions(registry, subject)?
                .into_iter()
                .filter(|number| *number < new.version)
                .max();
            get(&previous
                .ok_or_else(|| Failure::new(format!("{} has only one version", shown(subject))))?
                .to_string())?
        }
    };
    let lines = display::diff(&old.schema, &new.schema);
    let text = format!(
        "--- version {}\n+++ version {}\n{}",
        old.version,
        new.version,
        lines.join("\n")
    );
    output.report(
        json!({"subject": subject, "from": old.version, "to": new.version, "diff": lines}),
        &text,
    )
}

fn check(
    registry: &Registry,
    output: Output,
    subject: &str,
    schema: &SchemaFile,
) -> Result<(), Failure> {
    let path = ["compatibility", "subjects", subject, "versions"];
    let Verdict {
        is_compatible,
        messages,
    } = registry.call(
        Method::POST,
        &path,
        "?verbose=true",
        Some(&schema.request()?),
    )?;
    // A misspelt subject accepts any schema.
    if let Err(failure) = versions(registry, subject) {
        eprintln!("millrace: warning: no version was compared: {failure}");
    }
    let lines = Vec::from_iter(
        messages
            .iter()
            .map(|message| shown(message))
            .chain(is_compatible.then(|| "compatible".to_owned())),
    );
    let printed = output.report(
        json!({"subject": subject, "compatible": is_compatible, "messages": messages}),
        &lines.join("\n"),
    );
    // The verdict decides the exit code, also with a closed pipe.
    is_compatible.then_some(printed).ok_or_else(|| {
        Failure::new(format!(
            "the schema is not compatible with {}",
            shown(subject)
        ))
    })?
}
