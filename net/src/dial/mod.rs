//! Owns connecting to a broker as its client: the socket, TLS where it is wanted, and the login.
//! Does not know what is asked afterwards, nor how settings are written (`settings` and `flags` do).
//! Invariant: a connection is handed out when it may be asked anything, and over TLS only if the certificate is trusted.

mod flags;
mod login;
mod settings;
mod stream;
mod tls;
mod tokens;

#[cfg(test)]
mod store_tests;
#[cfg(test)]
mod tests;

pub use flags::{read_password, LoginFlags, PASSWORD_VARIABLE};
pub use stream::Stream;

use login::Credentials;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Something that a person has to put right.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct Trouble {
    pub what: String,
    pub todo: String,
}

impl Trouble {
    fn new(what: impl Into<String>, todo: impl Into<String>) -> Trouble {
        Trouble {
            what: what.into(),
            todo: todo.into(),
        }
    }

    /// The one that an error of a stream carries: TLS may fail long after its handshake.
    pub fn of(error: &io::Error) -> Option<Trouble> {
        error.get_ref()?.downcast_ref::<Trouble>().cloned()
    }
}

/// Stores of certificates are far smaller. The limit is for what never ends.
const FILE_BYTES_MAX: u64 = 16 << 20;

fn read_file(path: &Path) -> Result<Vec<u8>, Trouble> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| {
        Trouble::new(
            format!("cannot read {}: {error}", path.display()),
            "Check the path and the file's permissions.",
        )
    })?;
    Ok(bytes)
}

/// Why there is no connection to a broker.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// Nobody answers there.
    #[error("{0}")]
    Connect(io::Error),
    /// The connection ended early; the next one may not.
    #[error("{0}")]
    Lost(io::Error),
    /// The next try would end the same. `what` continues a sentence about the broker.
    #[error("{0}")]
    Refused(Trouble),
}

/// How long things may take.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    pub connect: Duration,
    /// For each answer, now and later.
    pub answer: Duration,
}

/// What it takes to be let in by the brokers of a cluster. The default is neither TLS nor a login.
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
    /// Connects to a broker at one of the addresses of `host`, and logs in.
    ///
    /// # Errors
    /// See `DialError`.
    pub fn open(
        &self,
        host: &str,
        address: SocketAddr,
        patience: Patience,
    ) -> Result<Stream, DialError> {
        let secret = self.login.as_ref().map(|who| who.secret()).transpose()?;
        let socket =
            TcpStream::connect_timeout(&address, patience.connect).map_err(DialError::Connect)?;
        let prepared = socket
            .set_nodelay(true)
            .and_then(|()| socket.set_read_timeout(Some(patience.answer)))
            .and_then(|()| socket.set_write_timeout(Some(patience.answer)));
        prepared.map_err(DialError::Connect)?;
        let mut stream = match &self.tls {
            None => Stream::plain(socket),
            Some(config) => Stream::secure(socket, Arc::clone(config), host)?,
        };
        if let Some((who, secret)) = self.login.as_ref().zip(secret) {
            stream.session = Some(login::log_in(&mut stream, who, &secret)?);
        }
        Ok(stream)
    }

    /// Logs in again if the broker would soon end the connection otherwise. No answer may be due on it.
    ///
    /// # Errors
    /// See `DialError`.
    pub fn keep(&self, stream: &mut Stream) -> Result<(), DialError> {
        if let (Some(who), Some(session)) = (&self.login, stream.session) {
            if session.is_ending() {
                stream.session = Some(login::renew(stream, who, session)?);
            }
        }
        Ok(())
    }

    pub fn is_secure(&self) -> bool {
        self.tls.is_some()
    }

    pub fn has_login(&self) -> bool {
        self.login.is_some()
    }
}
