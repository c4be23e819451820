//! A client of the schema registry's HTTP API, and its connection flags.

use super::file::read;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_client::dial::{PASSWORD_VARIABLE, read_password};
use millrace_common::command::bootstrap::to_failure;
use millrace_common::failure::Failure;
use millrace_plumbing::text::{strip_bom, visible};
use millrace_security::http_client::{HttpClient, HttpError, HttpResponse, Identity};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Method;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// For all requests of a command. Longer than the registry waits for a leader.
const TIME_LIMIT: Duration = Duration::from_secs(40);
/// Lets a command report the result of a change that took all of its time.
const TIMEOUT_AFTER_DEADLINE: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const PEM_BYTES_MAX: usize = 16 << 20;

#[derive(clap::Args)]
#[command(next_help_heading = "Connection")]
pub struct Flags {
    /// URL of the schema registry; without a scheme, it uses TLS if any TLS flag is given
    #[arg(
        long,
        env = "MILLRACE_REGISTRY",
        hide_env_values = true,
        value_name = "URL",
        default_value = "127.0.0.1:8081"
    )]
    registry: String,
    /// User name; the password is read from --password-file or MILLRACE_PASSWORD
    #[arg(
        long,
        env = "MILLRACE_USER",
        hide_env_values = true,
        value_name = "NAME"
    )]
    user: Option<String>,
    /// File that contains the user's password
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// File that contains an OAuth token, which replaces --user
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Connect with TLS
    #[arg(long, env = "MILLRACE_TLS", hide_env_values = true, value_parser = clap::builder::BoolishValueParser::new())]
    tls: bool,
    /// Trust the CA certificates in this PEM file instead of the system's
    #[arg(
        long,
        env = "MILLRACE_TLS_CA",
        hide_env_values = true,
        value_name = "FILE"
    )]
    tls_ca: Option<PathBuf>,
    /// PEM file with this client's certificate and unencrypted key (mTLS)
    #[arg(long, value_name = "FILE")]
    tls_identity: Option<PathBuf>,
}

pub struct Registry {
    client: HttpClient,
    url: String,
    authorization: Option<String>,
    /// Set by the first request, so that reading a schema from standard input does not count.
    deadline: OnceCell<Instant>,
}

fn read_certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let path = path.display();
    match CertificateDer::pem_slice_iter(strip_bom(pem)).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err(Failure::new(format!(
            "{path} has no certificate in PEM format"
        ))),
        Ok(all) => Ok(all),
        Err(error) => Err(Failure::new(format!("cannot parse {path}: {error}"))),
    }
}

fn read_identity(path: &Path) -> Result<Identity, Failure> {
    let pem = read(path, PEM_BYTES_MAX)?;
    let chain = read_certificates(path, &pem)?;
    let key = PrivateKeyDer::from_pem_slice(strip_bom(&pem))
        .map_err(|_| Failure::new(format!("{} has no unencrypted private key", path.display())))?;
    Ok((chain, key))
}

impl Flags {
    pub fn connect(&self) -> Result<Registry, Failure> {
        let scheme = match self.tls_ca.as_ref().or(self.tls_identity.as_ref()) {
            _ if self.registry.contains("://") => "",
            None if !self.tls => "http://",
            _ => "https://",
        };
        let url = format!("{scheme}{}", self.registry.trim().trim_end_matches('/'));
        if url.contains('@') {
            return Err(Failure::new("the registry's URL contains credentials")
                .with_advice("Use --user and --password-file."));
        }
        let authorization = self.authorization()?;
        let is_local = ["127.0.0.1:", "localhost:", "[::1]:"]
            .iter()
            .any(|host| self.registry.starts_with(host));
        if scheme == "http://" && authorization.is_some() && !is_local {
            return Err(Failure::new(format!(
                "the credentials would reach {} in clear text",
                self.registry
            ))
            .with_advice("Start --registry with https://, or with http:// to allow that."));
        }
        let (roots, identity) = if url.starts_with("http:") {
            (Vec::new(), None)
        } else {
            (
                self.roots()?,
                self.tls_identity
                    .as_deref()
                    .map(read_identity)
                    .transpose()?,
            )
        };
        Ok(Registry {
            client: HttpClient::new(roots, identity).map_err(|error| {
                match (&error, &self.tls_identity) {
                    (HttpError::Identity(_), Some(path)) => {
                        Failure::new(format!("{}: {error}", path.display()))
                    }
                    _ => Failure::new(error.to_string()),
                }
            })?,
            url,
            authorization,
            deadline: OnceCell::new(),
        })
    }

    fn roots(&self) -> Result<Vec<CertificateDer<'static>>, Failure> {
        match &self.tls_ca {
            Some(path) => read_certificates(path, &read(path, PEM_BYTES_MAX)?),
            None => Ok(rustls_native_certs::load_native_certs().certs),
        }
    }

    fn authorization(&self) -> Result<Option<String>, Failure> {
        if let Some(path) = &self.token_file {
            return Ok(Some(format!(
                "Bearer {}",
                read_password(path).map_err(to_failure)?
            )));
        }
        let Some(user) = &self.user else {
            return Ok(None);
        };
        let password = match &self.password_file {
            Some(path) => read_password(path).map_err(to_failure)?,
            None => std::env::var(PASSWORD_VARIABLE).map_err(|_| {
                Failure::new(format!("no password was given for {user}")).with_advice(format!(
                    "Pass --password-file FILE, or set {PASSWORD_VARIABLE}."
                ))
            })?,
        };
        Ok(Some(format!(
            "Basic {}",
            STANDARD.encode(format!("{user}:{password}"))
        )))
    }
}

impl Registry {
    pub fn get<T: DeserializeOwned>(&self, path: &[&str], query: &str) -> Result<T, Failure> {
        self.call(Method::GET, path, query, None)
    }

    /// `query` is empty, or starts with `?`.
    pub fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &[&str],
        query: &str,
        body: Option<&Value>,
    ) -> Result<T, Failure> {
        // An unset shell variable would otherwise select another route, such as the global config.
        if path.contains(&"") {
            return Err(Failure::new("the subject or version is empty"));
        }
        // So would these segments, which URLs resolve even if they are escaped.
        if path.contains(&".") || path.contains(&"..") {
            return Err(Failure::new(
                "a subject named `.` or `..` cannot be part of a URL",
            ));
        }
        let path = Vec::from_iter(
            path.iter()
                .map(|segment| utf8_percent_encode(segment, NON_ALPHANUMERIC).to_string()),
        )
        .join("/");
        let mut request = self
            .client
            .request(method, &format!("{}/{path}{query}", self.url))
            .header("Content-Type", "application/vnd.schemaregistry.v1+json");
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        if let Some(body) = body {
            request = request.body(body.to_string());
        }
        let deadline = self.deadline.get_or_init(|| Instant::now() + TIME_LIMIT);
        let time_left = deadline.saturating_duration_since(Instant::now());
        let timeout = time_left.max(TIMEOUT_AFTER_DEADLINE);
        let HttpResponse { status, body } = self
            .client
            .send(request, timeout, RESPONSE_BYTES_MAX)
            .map_err(|error| self.unusable(error))?;
        let unusable = |why| self.unusable(HttpError::Failed(why));
        if status.is_success() {
            return serde_json::from_slice(&body)
                .map_err(|error| unusable(format!("invalid response: {error}")));
        }
        match serde_json::from_slice::<Value>(&body)
            .as_ref()
            .map(|error| error["message"].as_str())
        {
            Ok(Some(message)) if status == 401 => Err(Failure::new(visible(message))
                .with_advice("Pass --user NAME and --password-file FILE.")),
            Ok(Some(message)) => Err(Failure::new(visible(message))),
            Ok(None) | Err(_) => Err(unusable(format!("HTTP {status}"))),
        }
    }

    fn unusable(&self, error: HttpError) -> Failure {
        let advice = match &error {
            HttpError::Certificate(_) => {
                "Pass the certificate's authority with --tls-ca, and a host that the certificate names."
            }
            HttpError::Timeout(_) => {
                "Check `millrace cluster status`. A change may still take effect."
            }
            _ => {
                "Start the broker with --schema-listen HOST:PORT, and pass that address with --registry."
            }
        };
        Failure::new(format!(
            "cannot use the schema registry at {}: {error}",
            self.url
        ))
        .with_advice(advice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::net::TcpListener;
    use std::sync::mpsc;

    fn overdue(listener: &TcpListener) -> Registry {
        Registry {
            client: HttpClient::new(Vec::new(), None).unwrap(),
            url: format!("http://{}", listener.local_addr().unwrap()),
            authorization: None,
            deadline: OnceCell::from(Instant::now()),
        }
    }

    #[test]
    fn subject_cannot_select_another_route() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        for (subject, why) in [
            ("", "is empty"),
            (".", "part of a URL"),
            ("..", "part of a URL"),
        ] {
            let failure = overdue(&listener)
                .get::<Value>(&["config", subject], "")
                .unwrap_err();
            assert!(failure.to_string().contains(why), "{failure}");
        }
    }

    #[test]
    fn request_after_the_deadline_gets_no_time_limit_of_its_own() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let registry = overdue(&listener);
        let (gave_up, has_given_up) = mpsc::channel::<()>();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            if has_given_up.recv_timeout(TIME_LIMIT / 2).is_err() {
                let response = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]";
                stream.write_all(response).unwrap();
            }
        });
        let failure = registry.get::<Value>(&["subjects"], "").unwrap_err();
        assert!(
            failure.to_string().contains("no complete response"),
            "{failure}"
        );
        gave_up.send(()).unwrap();
        server.join().unwrap();
    }
}
