//! The command-line flags and environment variables for TLS and SASL.
//!
//! There is no password flag, because every user of a machine can see command lines.

use super::sasl::{Credentials, Secret};
use super::settings::{self, ClientSecurity};
use super::tls::Pem;
use super::{Access, ActionableError, read_file};
use clap::builder::BoolishValueParser;
use millrace_plumbing::text::decode;
use millrace_security::mechanism::Mechanism;
use millrace_types::credentials::ScramHash;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The environment variable with the SASL password.
pub const PASSWORD_VARIABLE: &str = "MILLRACE_PASSWORD";

const HEADING: &str = "Authentication and TLS";

/// Authentication and TLS options, shared by every command that connects to a broker.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct LoginFlags {
    /// SASL user name; the password is read from --password-file or MILLRACE_PASSWORD
    #[arg(long, env = "MILLRACE_USER", hide_env_values = true, value_name = "NAME", help_heading = HEADING)]
    user: Option<String>,
    /// File that contains the user's password
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    password_file: Option<PathBuf>,
    /// Connect with TLS
    #[arg(long, env = "MILLRACE_TLS", hide_env_values = true, value_parser = BoolishValueParser::new(), help_heading = HEADING)]
    tls: bool,
    /// Connect with TLS and trust the CA certificates in this PEM file instead of the system's
    #[arg(long, env = "MILLRACE_TLS_CA", hide_env_values = true, value_name = "FILE", help_heading = HEADING)]
    tls_ca: Option<PathBuf>,
    /// Client properties file, in the format that Kafka's tools use
    #[arg(long, env = "MILLRACE_COMMAND_CONFIG", hide_env_values = true, value_name = "FILE", help_heading = HEADING)]
    command_config: Option<PathBuf>,
}

impl Access {
    /// The settings of a client properties file alone. The environment has no say.
    pub fn of_file(path: &Path) -> Result<Access, ActionableError> {
        let flags = LoginFlags {
            command_config: Some(path.to_owned()),
            ..LoginFlags::default()
        };
        flags.access_with(None)
    }
}

impl LoginFlags {
    /// Reads all files that are named.
    ///
    /// # Errors
    /// A file cannot be read, or what is said does not fit together.
    pub fn access(&self) -> Result<Access, ActionableError> {
        self.access_with(std::env::var_os(PASSWORD_VARIABLE))
    }

    fn access_with(&self, variable: Option<OsString>) -> Result<Access, ActionableError> {
        let mut settings = match &self.command_config {
            Some(path) => settings::read(path)?,
            None => ClientSecurity::default(),
        };
        if self.tls || self.tls_ca.is_some() {
            let wanted = settings.tls.get_or_insert_default();
            if let Some(path) = &self.tls_ca {
                wanted.trusted_cas = Some(Pem::File(path.clone()));
            }
        }
        let tls = settings.tls.as_ref().map(|wanted| wanted.config());
        Ok(Access {
            tls: tls.transpose()?.map(Arc::new),
            login: self.login(settings, variable)?.map(Arc::new),
        })
    }

    fn login(
        &self,
        settings: ClientSecurity,
        variable: Option<OsString>,
    ) -> Result<Option<Credentials>, ActionableError> {
        let tokens = settings
            .tokens
            .map(|tokens| (Credentials::from_token_source(tokens), "a token"));
        let tickets = settings
            .kerberos
            .map(|initiator| (Credentials::from_initiator(initiator), "Kerberos"));
        if let Some((credentials, kind)) = tokens.or(tickets) {
            return match &self.user {
                None => Ok(Some(credentials)),
                Some(user) => Err(ActionableError::new(
                    format!(
                        "--user (or MILLRACE_USER) is {user}, but the --command-config file \
                         authenticates with {kind}"
                    ),
                    "Specify only one of them.",
                )),
            };
        }
        let mechanism = settings.mechanism;
        let mechanism = mechanism.unwrap_or(Mechanism::Scram(ScramHash::Sha512));
        let (user, password) = match (&self.user, settings.login) {
            (Some(user), None) => (user.clone(), self.password(user, variable)?),
            (None, Some(login)) => login,
            (Some(user), Some((other, _))) => {
                return Err(ActionableError::new(
                    format!(
                        "--user (or MILLRACE_USER) is {user}, but the --command-config file \
                         authenticates as {other}"
                    ),
                    "Specify only one of them.",
                ));
            }
            (None, None) if settings.needs_sasl => {
                return Err(ActionableError::new(
                    "the --command-config file enables SASL but specifies no user",
                    "Add sasl.jaas.config to the file, or pass --user NAME.",
                ));
            }
            (None, None) if self.password_file.is_some() => {
                return Err(ActionableError::new(
                    "--password-file was given without a user",
                    "Pass --user NAME.",
                ));
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(Credentials {
            mechanism,
            user,
            secret: Secret::Password(password),
        }))
    }

    fn password(&self, user: &str, variable: Option<OsString>) -> Result<String, ActionableError> {
        if let Some(path) = &self.password_file {
            return read_password(path);
        }
        match variable.filter(|value| !value.is_empty()) {
            Some(value) => value.into_string().map_err(|_| {
                ActionableError::new(
                    format!("{PASSWORD_VARIABLE} is not UTF-8"),
                    "Use --password-file FILE.",
                )
            }),
            None => Err(ActionableError::new(
                format!("no password was given for {user}"),
                format!("Pass --password-file FILE, or set {PASSWORD_VARIABLE}."),
            )),
        }
    }

    /// Takes the password file if no user is named whose password it could have.
    pub fn take_spare_password_file(&mut self) -> Option<PathBuf> {
        self.password_file.take_if(|_| self.user.is_none())
    }
}

/// Reads a file that has a password and nothing else; the end of its line does not count.
///
/// # Errors
/// The file cannot be read, is empty or has several lines.
pub fn read_password(path: &Path) -> Result<String, ActionableError> {
    let rejected = |why: &str| {
        Err(ActionableError::new(
            format!("{} {why}", path.display()),
            "The file must contain only the password, on one line.",
        ))
    };
    let Ok(text) = decode(&read_file(path)?) else {
        return rejected("is not UTF-8 text");
    };
    let line = text.strip_suffix('\n').unwrap_or(&text);
    let line = line.strip_suffix('\r').unwrap_or(line);
    match line {
        "" => rejected("is empty"),
        line if line.contains(['\n', '\r', '\0']) => rejected("contains more than a password"),
        line => Ok(line.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        login: LoginFlags,
    }

    /// The login that flags lead to, as it is shown; files are written first.
    fn login(flags: &[&str], variable: Option<&str>) -> Result<String, String> {
        let flags = Cli::parse_from([&["x"], flags].concat()).login;
        let access = flags.access_with(variable.map(OsString::from));
        let access = access.map_err(|trouble| format!("{trouble}. {}", trouble.todo))?;
        Ok(format!("{access:?}"))
    }

    /// A file that is gone after the test.
    struct Scratch(String);

    impl Drop for Scratch {
        fn drop(&mut self) {
            std::fs::remove_file(&self.0).unwrap();
        }
    }

    impl std::ops::Deref for Scratch {
        type Target = str;

        fn deref(&self) -> &str {
            &self.0
        }
    }

    fn file(name: &str, text: &str) -> Scratch {
        let name = format!("millrace-flags-{}-{name}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, text).unwrap();
        Scratch(path.display().to_string())
    }

    #[test]
    fn a_user_needs_a_password_from_somewhere() {
        let shown = "Access { tls: false, login: Some(ann via SCRAM-SHA-512) }";
        assert_eq!(login(&["--user", "ann"], Some("secret")), Ok(shown.into()));
        let password = file("password", "secret\r\n");
        let flags = ["--user", "ann", "--password-file", &password];
        assert_eq!(login(&flags, None), Ok(shown.into()));
        assert_eq!(read_password(Path::new(&*password)).unwrap(), "secret");
        let rejected = login(&["--user", "ann"], None).unwrap_err();
        assert!(
            rejected.contains("--password-file") && rejected.contains("MILLRACE_PASSWORD"),
            "{rejected}"
        );
        assert!(login(&flags[2..], None).unwrap_err().contains("--user"));
        for (text, why) in [
            ("", "is empty"),
            ("\n", "is empty"),
            ("secret\nx", "more than"),
        ] {
            let path = file("wrong", text);
            let rejected = read_password(Path::new(&*path)).unwrap_err().what;
            assert!(
                rejected.contains(why) && !rejected.contains("secret"),
                "{rejected}"
            );
        }
        assert_eq!(
            login(&[], Some("secret")),
            Ok("Access { tls: false, login: None }".into())
        );
    }

    #[test]
    fn a_file_and_flags_complete_each_other_and_never_compete() {
        let partly = file(
            "partly",
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n",
        );
        let shown = login(
            &["--command-config", &partly, "--user", "ann"],
            Some("secret"),
        )
        .unwrap();
        assert!(shown.contains("ann via SCRAM-SHA-256"), "{shown}");
        assert!(
            login(&["--command-config", &partly], None)
                .unwrap_err()
                .contains("--user NAME")
        );
        let jaas = "sasl.jaas.config=Module required username=bob password=secret;";
        let text = format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n{jaas}\n");
        let whole = file("whole", &text);
        let shown = login(&["--command-config", &whole], None).unwrap();
        assert!(
            shown.contains("bob via PLAIN") && !shown.contains("secret"),
            "{shown}"
        );
        let rejected =
            login(&["--command-config", &whole, "--user", "ann"], Some("x")).unwrap_err();
        assert!(
            rejected.contains("ann") && rejected.contains("bob"),
            "{rejected}"
        );
    }

    #[test]
    fn a_spare_password_file_is_that_of_somebody_else() {
        let take = |flags: &[&str]| {
            let mut flags = Cli::parse_from([&["x", "--password-file", "f"], flags].concat()).login;
            (flags.take_spare_password_file(), flags.password_file)
        };
        assert_eq!(take(&[]), (Some("f".into()), None));
        assert_eq!(take(&["--user", "ann"]), (None, Some("f".into())));
    }
}
