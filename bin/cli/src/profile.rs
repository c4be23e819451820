//! Connection profiles. A profile replaces all connection variables, so that credentials for one cluster are not sent to another.

use clap::{Arg, ArgMatches, Command};
use millrace_client::dial::{PASSWORD_VARIABLE, read_password};
use millrace_common::command::bootstrap::to_failure;
use millrace_common::failure::Failure;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

const ID: &str = "profile";

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Profile {
    bootstrap: Option<String>,
    registry: Option<String>,
    user: Option<String>,
    password_file: Option<PathBuf>,
    tls: Option<bool>,
    tls_ca: Option<PathBuf>,
    command_config: Option<PathBuf>,
}

/// Adds `--profile` to every subcommand that connects.
pub fn add_flag(command: Command) -> Command {
    if !command
        .get_arguments()
        .any(|arg| matches!(arg.get_long(), Some("bootstrap" | "registry")))
    {
        return command.mut_subcommands(add_flag);
    }
    let help = "Take the connection flags from this section of ~/.config/millrace/profiles.toml";
    command.arg(
        Arg::new(ID)
            .long(ID)
            .env("MILLRACE_PROFILE")
            .hide_env_values(true)
            .value_name("NAME")
            .help(help),
    )
}

/// Sets the variables of the selected profile, and returns whether there is one. No other thread may run yet.
pub fn apply(mut matches: &ArgMatches) -> Result<bool, Failure> {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let Ok(Some(name)) = matches.try_get_one::<String>(ID) else {
        return Ok(false);
    };
    let variable = |name| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let base = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    let dir = base
        .ok_or_else(|| Failure::new("cannot find the profiles: HOME is not set"))?
        .join("millrace");
    let file = dir.join("profiles.toml");
    let failed = |why: String| {
        Failure::new(format!(
            "cannot use the profile {name} of {}: {why}",
            file.display()
        ))
    };
    let text = std::fs::read_to_string(&file).map_err(|error| failed(error.to_string()))?;
    // The full error would quote the line, which may hold a password.
    let mut all: BTreeMap<String, Profile> = toml::from_str(&text).map_err(|error| {
        let line = error
            .span()
            .map_or(0, |span| text[..span.start].matches('\n').count())
            + 1;
        failed(format!("line {line}: {}", error.message()))
    })?;
    let profile = all
        .remove(name)
        .ok_or_else(|| failed(format!("the file has only {:?}", all.keys())))?;
    for (flag, address) in [
        ("bootstrap", &profile.bootstrap),
        ("registry", &profile.registry),
    ] {
        // The default address would be another cluster.
        if address.is_none()
            && matches!(matches.try_contains_id(flag), Ok(true))
            && matches.value_source(flag) != Some(clap::parser::ValueSource::CommandLine)
        {
            return Err(failed(format!("it has no {flag}")));
        }
    }
    let locate = |path: PathBuf| match (path.strip_prefix("~"), variable("HOME")) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => dir.join(&path),
    };
    let password = profile
        .password_file
        .map(|path| read_password(&locate(path)))
        .transpose()
        .map_err(to_failure)?;
    for (variable, value) in [
        ("MILLRACE_BOOTSTRAP", profile.bootstrap.map(OsString::from)),
        ("MILLRACE_REGISTRY", profile.registry.map(Into::into)),
        ("MILLRACE_USER", profile.user.map(Into::into)),
        (PASSWORD_VARIABLE, password.map(Into::into)),
        ("MILLRACE_TLS", profile.tls.map(|on| on.to_string().into())),
        (
            "MILLRACE_TLS_CA",
            profile.tls_ca.map(|path| locate(path).into()),
        ),
        (
            "MILLRACE_COMMAND_CONFIG",
            profile.command_config.map(|path| locate(path).into()),
        ),
    ] {
        match value {
            Some(value) if value.as_encoded_bytes().contains(&0) => {
                return Err(failed("a value contains NUL".to_owned()));
            }
            // SAFETY: arguments are parsed before any thread is spawned.
            Some(value) => unsafe { std::env::set_var(variable, value) },
            // SAFETY: as above.
            None => unsafe { std::env::remove_var(variable) },
        }
    }
    Ok(true)
}
