//! Opens client connections to a broker: TCP, then TLS and SASL if configured.
//!
//! A connection is returned only once the broker's certificate is verified and authentication has completed.

mod flags;
mod sasl;
mod settings;
mod stream;
mod tls;
mod tokens;

#[cfg(test)]
mod store_tests;
#[cfg(test)]
mod tests;

pub use flags::{LoginFlags, PASSWORD_VARIABLE, read_password};
pub use stream::Stream;

use millrace_security::mechanism::Mechanism;
use millrace_types::credentials::ScramHash;
use sasl::Credentials;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// An error that the user must fix, with advice on how.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct ActionableError {
    pub what: String,
    pub todo: String,
}

impl ActionableError {
    fn new(what: impl Into<String>, todo: impl Into<String>) -> ActionableError {
        ActionableError {
            what: what.into(),
            todo: todo.into(),
        }
    }

    /// Extracts the error from a stream's I/O error: TLS may fail long after its handshake.
    pub fn of(error: &io::Error) -> Option<ActionableError> {
        error.get_ref()?.downcast_ref::<ActionableError>().cloned()
    }
}

/// Keystores are far smaller. The limit guards against endless files.
const FILE_BYTES_MAX: u64 = 16 << 20;

fn read_file(path: &Path) -> Result<Vec<u8>, ActionableError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| {
        ActionableError::new(
            format!("cannot read {}: {error}", path.display()),
            "Check the path and the file's permissions.",
        )
    })?;
    Ok(bytes)
}

/// Why there is no connection to a broker.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The TCP connection could not be established.
    #[error("{0}")]
    Connect(io::Error),
    /// The connection closed early. A retry may succeed.
    #[error("{0}")]
    Lost(io::Error),
    /// A retry would fail the same way. `what` continues a sentence about the broker.
    #[error("{0}")]
    Refused(ActionableError),
}

/// The timeouts of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    pub connect: Duration,
    /// For each socket read and write, also after the connection is established.
    pub answer: Duration,
}

/// The TLS and SASL configuration for a cluster's brokers. The default uses neither.
#[derive(Clone, Default)]
pub struct Access {
    tls: Option<Arc<rustls::ClientConfig>>,
    login: Option<Arc<Credentials>>,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("tls", &self.tls.is_some())
            .field("login", &self.login)
            .finish()
    }
}

impl Access {
    /// Connects to a broker at one of the addresses of `host`, and authenticates.
    ///
    /// # Errors
    /// See `DialError`.
    pub fn open(
        &self,
        host: &str,
        address: SocketAddr,
        timeouts: Timeouts,
    ) -> Result<Stream, DialError> {
        let proof = self.login.as_ref().map(|who| who.proof(host)).transpose()?;
        let socket =
            TcpStream::connect_timeout(&address, timeouts.connect).map_err(DialError::Connect)?;
        let prepared = socket
            .set_nodelay(true)
            .and_then(|()| socket.set_read_timeout(Some(timeouts.answer)))
            .and_then(|()| socket.set_write_timeout(Some(timeouts.answer)));
        prepared.map_err(DialError::Connect)?;
        let mut stream = match &self.tls {
            None => Stream::plain(socket),
            Some(config) => Stream::secure(socket, Arc::clone(config), host)?,
        };
        if let Some((who, proof)) = self.login.as_ref().zip(proof) {
            stream.host = host.to_owned();
            stream.session = Some(sasl::authenticate(&mut stream, who, proof)?);
        }
        Ok(stream)
    }

    /// Re-authenticates if the SASL session is about to expire. No request may be in flight.
    ///
    /// # Errors
    /// See `DialError`.
    pub fn keep(&self, stream: &mut Stream) -> Result<(), DialError> {
        if let (Some(who), Some(session)) = (&self.login, stream.session)
            && session.needs_reauthentication()
        {
            stream.session = Some(sasl::reauthenticate(stream, who, session)?);
        }
        Ok(())
    }

    pub fn is_secure(&self) -> bool {
        self.tls.is_some()
    }

    /// The SCRAM mechanism with which connections authenticate.
    pub(crate) fn scram_hash(&self) -> Option<ScramHash> {
        match self.login.as_ref()?.mechanism {
            Mechanism::Scram(hash) => Some(hash),
            Mechanism::Plain | Mechanism::OAuthBearer | Mechanism::Gssapi => None,
        }
    }

    pub fn has_login(&self) -> bool {
        self.login.is_some()
    }

    /// The user that connections authenticate as with SASL.
    pub fn user(&self) -> Option<&str> {
        self.login.as_ref().map(|login| login.user.as_str())
    }
}
