//! `millrace user`: adds, lists and deletes users.
//!
//! Passwords come from a file, an environment variable or the terminal, never from the command line, and are never printed.

use super::group::shown;
use super::prompt;
use crate::table::table;
use millrace_client::dial::read_password;
use millrace_client::users::{self, ScramUser};
use millrace_client::{ClientError, Cluster};
use millrace_common::command::bootstrap::{Bootstrap, to_failure};
use millrace_common::command::output::Output;
use millrace_common::failure::{Failure, each};
use millrace_common::user_deletion;
use millrace_types::credentials::ScramHash;
use millrace_wire::ErrorCode;
use millrace_wire::describe_acls::DescribeAclsRequest;
use serde_json::json;
use std::io::{self, Write};
use std::path::PathBuf;

/// Has the password of a user that is added.
pub const NEW_PASSWORD_VARIABLE: &str = "MILLRACE_NEW_PASSWORD";

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Add a SASL user, or change a user's password
    Add(AddArgs),
    /// List SASL users and their SCRAM credentials
    List(ListArgs),
    /// Delete users, with their allow ACLs and quotas
    Delete(DeleteArgs),
}

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    millrace user add ann\n  \
    millrace user add ann --password-file ann.txt\n  \
    millrace user add ann --new-password-file ann.txt --user admin --password-file admin.txt\n\n\
    Without a file, the password is read from MILLRACE_NEW_PASSWORD or a prompt. With --user,\n\
    --password-file holds the password of that authenticating user.")]
struct AddArgs {
    name: String,
    /// File containing the new user's password; without --user, --password-file is equivalent
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(after_help = "Example:\n  millrace user list")]
struct ListArgs {
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(after_help = "Example:\n  millrace user delete ann")]
struct DeleteArgs {
    #[arg(required = true)]
    name: Vec<String>,
    /// Keep the ACLs and quotas for a later user of the same name
    #[arg(long)]
    keep_acls: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

pub fn run(args: Args) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    match args.command {
        Command::Add(args) => add(args),
        Command::List(args) => list(&args, &mut out),
        Command::Delete(args) => delete(&args),
    }
}

/// Refuses a principal where a name is meant.
pub fn check_name(name: &str) -> Result<(), Failure> {
    name.strip_prefix("User:").map_or(Ok(()), |bare| {
        Err(Failure::new(format!("{} is a principal", shown(name)))
            .with_advice(format!("Give only the user name: {}", shown(bare))))
    })
}

fn add(mut args: AddArgs) -> Result<(), Failure> {
    check_name(&args.name)?;
    let spare = args.bootstrap.login.take_spare_password_file();
    let file = match (args.new_password_file, spare) {
        (Some(_), Some(_)) => {
            return Err(Failure::new(
                "two password files were given, but no user to authenticate as",
            )
            .with_advice("Add --user NAME to authenticate, or omit --password-file."));
        }
        (new, spare) => new.or(spare),
    };
    let access = args.bootstrap.login.access().map_err(to_failure)?;
    let uses_sasl = access.has_login();
    let mut cluster = args.bootstrap.connect(access)?;
    // A broker that lets nobody in should say so before somebody types a password.
    cluster.retry(|cluster| cluster.metadata(Some(&[]), false))?;
    let password = match file {
        Some(path) => read_password(&path).map_err(to_failure)?,
        None => from_elsewhere(&args.name)?,
    };
    cluster.restart_deadline();
    let is_first = !has_authorizer(&mut cluster)? && users::list(&mut cluster, None)?.is_empty();
    users::set_password(&mut cluster, &args.name, &password)?;
    if is_first && has_authorizer(&mut cluster)? {
        eprintln!(
            "millrace: note: {} is the superuser, and later users need ACLs. Running clients keep their access, through the ACLs \
             that `millrace acl list` shows",
            shown(&args.name)
        );
    }
    if !uses_sasl {
        eprintln!(
            "millrace: note: this listener does not authenticate by password; the user needs one that does, \
             such as --listen SASL_SSL://HOST:PORT. The console requires a sign-in while a user exists"
        );
    }
    args.output.report(
        json!({"user": args.name, "result": "password_set"}),
        &format!("set the password of {}", shown(&args.name)),
    )
}

/// Whether the cluster enforces ACLs. The filter names a principal that cannot have any, to keep the response small.
fn has_authorizer(cluster: &mut Cluster) -> Result<bool, ClientError> {
    let request = DescribeAclsRequest {
        principal_filter: Some("none".into()),
        ..crate::acl::all()
    };
    let response = cluster.retry(|cluster| cluster.call_any(&request))?;
    Ok(response.error_code != ErrorCode::SecurityDisabled.code())
}

/// The password as the variable has it, or as somebody types it.
fn from_elsewhere(name: &str) -> Result<String, Failure> {
    if let Some(password) = std::env::var_os(NEW_PASSWORD_VARIABLE).filter(|p| !p.is_empty()) {
        return password
            .into_string()
            .map_err(|_| Failure::new(format!("{NEW_PASSWORD_VARIABLE} is not UTF-8")));
    }
    match prompt::terminal() {
        Some(mut terminal) => prompt::new_password(&mut terminal, &shown(name)),
        None => Err(Failure::new(format!(
            "no password was given for {}, and there is no terminal to prompt on",
            shown(name)
        ))
        .with_advice(format!(
            "Pass --new-password-file FILE, or set {NEW_PASSWORD_VARIABLE}."
        ))),
    }
}

fn list(args: &ListArgs, out: &mut impl Write) -> Result<(), Failure> {
    let users = users::list(&mut args.bootstrap.cluster()?, None)?;
    print(&users, args.json, out).map_err(Failure::output)
}

fn print(users: &[ScramUser], json: bool, out: &mut impl Write) -> io::Result<()> {
    let mechanisms = |user: &ScramUser| -> Vec<&str> {
        let hashes = user.hashes.iter().copied();
        hashes.map(ScramHash::mechanism).collect()
    };
    if json {
        return users.iter().try_for_each(|user| {
            let line = json!({"user": user.name, "mechanisms": mechanisms(user)});
            writeln!(out, "{line}")
        });
    }
    let row = |user: &ScramUser| vec![shown(&user.name), shown(&mechanisms(user).join(" "))];
    table(
        out,
        &["USER", "MECHANISMS"],
        users.iter().map(row).collect(),
    )
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let access = args.bootstrap.login.access().map_err(to_failure)?;
    let caller = access.user().map(str::to_owned);
    let mut cluster = args.bootstrap.connect(access)?;
    // Listed first, because callers may delete their own user.
    let existing = users::list(&mut cluster, None)?;
    each(&args.name, |name| {
        users::delete(&mut cluster, name)?;
        if !args.keep_acls {
            clean_up(&mut cluster, name, caller.as_deref() == Some(name))?;
        }
        args.output.report(
            json!({"user": name, "result": "deleted"}),
            &format!("deleted {}", shown(name)),
        )
    })?;
    if existing.iter().all(|user| args.name.contains(&user.name)) {
        eprintln!(
            "millrace: note: no user is left, so the console serves only loopback, without a sign-in"
        );
    }
    Ok(())
}

/// Removes a deleted user's ACLs and quotas, or warns that they stay.
fn clean_up(cluster: &mut Cluster, name: &str, is_caller: bool) -> Result<(), Failure> {
    let outcome = if is_caller {
        Ok(Some("this command has authenticated as that user"))
    } else {
        // Every request is idempotent.
        cluster.retry(|cluster| remove_acls_and_quotas(cluster, name))
    };
    let reason = match outcome {
        Ok(None) => return Ok(()),
        Ok(Some(reason)) => reason,
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            user_deletion::NOT_PERMITTED
        }
        Err(error) => {
            let warning = user_deletion::kept_warning(&shown(name), &error.to_string());
            return Err(Failure::new(format!("the user is deleted, but {warning}")));
        }
    };
    let warning = user_deletion::kept_warning(&shown(name), reason);
    eprintln!("millrace: warning: {warning}");
    Ok(())
}

/// Returns the reason if they must stay.
fn remove_acls_and_quotas(
    cluster: &mut Cluster,
    name: &str,
) -> Result<Option<&'static str>, ClientError> {
    let what = || format!("the ACLs and quotas of {}", shown(name));
    cluster.metadata(Some(&[]), false)?;
    let node = cluster.nodes().first().copied();
    let node = node.ok_or_else(|| ClientError::NoLeader("the cluster".to_owned()))?;
    let request = user_deletion::describe_node(node);
    for result in cluster.with_node(node, |conn| conn.call(&request))?.results {
        ClientError::check(what, result.error_code, result.error_message.as_deref())?;
        if let Some(reason) = user_deletion::reason_to_keep(name, &result.configs) {
            return Ok(Some(reason));
        }
    }
    let deleted = cluster.call_controller(&user_deletion::delete_acls(name))?;
    for result in deleted.filter_results {
        if result.error_code != ErrorCode::SecurityDisabled.code() {
            ClientError::check(what, result.error_code, result.error_message.as_deref())?;
        }
        for acl in result.matching_acls {
            ClientError::check(what, acl.error_code, acl.error_message.as_deref())?;
        }
    }
    let found = cluster.call_any(&user_deletion::describe_quotas(name))?;
    ClientError::check(what, found.error_code, found.error_message.as_deref())?;
    let request = user_deletion::remove_quotas(found.entries.unwrap_or_default());
    if !request.entries.is_empty() {
        for entry in cluster.call_controller(&request)?.entries {
            ClientError::check(what, entry.error_code, entry.error_message.as_deref())?;
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_print_as_a_table_or_as_lines_of_json() {
        let users = [
            ScramUser {
                name: "ann".to_string(),
                hashes: ScramHash::ALL.to_vec(),
            },
            ScramUser {
                name: "b\n".to_string(),
                hashes: vec![ScramHash::Sha256],
            },
        ];
        let text = |json| {
            let mut out = Vec::new();
            print(&users, json, &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(
            text(false),
            "USER  MECHANISMS\n\
             ann   SCRAM-SHA-256 SCRAM-SHA-512\n\
             b\\n   SCRAM-SHA-256\n"
        );
        assert_eq!(
            text(true).lines().next(),
            Some("{\"mechanisms\":[\"SCRAM-SHA-256\",\"SCRAM-SHA-512\"],\"user\":\"ann\"}")
        );
    }
}
