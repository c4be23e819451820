//! The connection flags for the destination of `millrace topic copy`. The source's credentials are never sent to another cluster.

use clap::{Args, FromArgMatches};
use millrace_client::Cluster;
use millrace_client::dial::LoginFlags;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::failure::Failure;
use millrace_plumbing::host_port::HostPort;
use std::ffi::OsString;
use std::path::PathBuf;

const HEADING: &str = "Destination cluster";

#[derive(clap::Args)]
#[group(requires = "dest_bootstrap")]
pub struct Destination {
    /// Bootstrap brokers of the destination [default: the source's cluster and credentials]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', help_heading = HEADING)]
    dest_bootstrap: Vec<HostPort>,
    /// SASL user name
    // Without the file, the password would be the source's MILLRACE_PASSWORD.
    #[arg(long, value_name = "NAME", requires = "dest_password_file", help_heading = HEADING)]
    dest_user: Option<OsString>,
    /// File that contains the user's password
    #[arg(long, value_name = "FILE", requires = "dest_user", help_heading = HEADING)]
    dest_password_file: Option<PathBuf>,
    /// Connect with TLS
    #[arg(long, help_heading = HEADING)]
    dest_tls: bool,
    /// Connect with TLS and trust the CA certificates in this PEM file instead of the system's
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    dest_tls_ca: Option<PathBuf>,
    /// Client properties file, in the format that Kafka's tools use
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    dest_command_config: Option<PathBuf>,
}

impl Destination {
    pub fn is_given(&self) -> bool {
        !self.dest_bootstrap.is_empty()
    }

    pub fn connect(&self, source: &Bootstrap) -> Result<Cluster, Failure> {
        if !self.is_given() {
            return source.cluster_without_deadline();
        }
        let login = self
            .login()
            .map_err(|error| self.blame(Failure::new(error.to_string())))?;
        let flags = Bootstrap {
            bootstrap: self.dest_bootstrap.clone(),
            login,
        };
        flags
            .cluster_without_deadline()
            .map_err(|failure| self.blame(failure))
    }

    /// Parses the flags under their usual names, but without their environment variables.
    fn login(&self) -> Result<LoginFlags, clap::Error> {
        let values = [
            ("--user=", self.dest_user.clone()),
            (
                "--password-file=",
                self.dest_password_file.clone().map(OsString::from),
            ),
            ("--tls", self.dest_tls.then(OsString::new)),
            ("--tls-ca=", self.dest_tls_ca.clone().map(OsString::from)),
            (
                "--command-config=",
                self.dest_command_config.clone().map(OsString::from),
            ),
        ];
        let words = values
            .into_iter()
            .filter_map(|(flag, value)| Some(OsString::from_iter([OsString::from(flag), value?])));
        let command =
            LoginFlags::augment_args(clap::Command::new("destination").no_binary_name(true));
        LoginFlags::from_arg_matches(
            &command
                .mut_args(|arg| arg.env(None))
                .try_get_matches_from(words)?,
        )
    }

    /// Attributes an error to the destination, and makes its advice name the destination's flags.
    pub fn blame(&self, error: impl Into<Failure>) -> Failure {
        let rename = |text: String| {
            let flags = [
                "bootstrap",
                "user",
                "password-file",
                "tls",
                "command-config",
            ];
            flags.iter().fold(text, |text, flag| {
                text.replace(&format!("--{flag}"), &format!("--dest-{flag}"))
            })
        };
        match error.into() {
            Failure::Message { what, todo } if self.is_given() => Failure::Message {
                what: format!("destination: {what}"),
                todo: todo.map(rename),
            },
            other => other,
        }
    }
}
