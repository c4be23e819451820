//! Owns the command line's Kafka client: connections, metadata, leaders, retries, producing and fetching.
//! Does not know this broker's internals: it speaks the protocol and works against any broker.
//! Invariant: every wait, retry and buffer is bounded.

pub mod admin;
pub mod assignment;
pub mod cluster;
pub mod conn;
mod consumer_groups;
pub mod description;
pub mod error;
pub mod feature_level;
pub mod fetcher;
pub mod groups;
pub mod interrupt;
pub mod isolation;
pub mod offsets;
pub mod partitioner;
pub mod sender;
pub mod shares;
mod size_limit;
pub mod status;
pub mod transactions;
pub mod users;

#[cfg(test)]
mod groups_tests;
#[cfg(test)]
mod tests;

pub use cluster::Cluster;
pub use error::ClientError;
pub use isolation::Isolation;

use crate::failure::Failure;
use crate::units::HostPort;
use millrace_net::dial::{Access, LoginFlags, Trouble};
use std::time::Duration;

/// How long an answer may take beyond what the request itself allows the broker to wait.
pub const ANSWER_MAX: Duration = Duration::from_secs(30);

/// How long a broker may take for what it does on our behalf (create a topic, replicate a batch).
pub const BROKER_TIMEOUT_MS: i32 = 20_000;

/// Connection and authentication flags, shared by all client commands.
#[derive(clap::Args, Clone, Debug)]
pub struct Bootstrap {
    /// Bootstrap brokers, separated by commas
    #[arg(
        long,
        short = 'b',
        env = "MILLRACE_BOOTSTRAP",
        hide_env_values = true,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        default_value = "127.0.0.1:9092"
    )]
    pub bootstrap: Vec<HostPort>,
    #[command(flatten)]
    pub login: LoginFlags,
}

impl Bootstrap {
    /// Connects to a bootstrap server, with the TLS and SASL settings of the flags.
    pub fn cluster(&self) -> Result<Cluster, Failure> {
        self.connect(self.login.access().map_err(told)?)
    }

    /// Connects at once. Only this first connection can fail because of `--bootstrap`; later ones go to advertised addresses.
    pub fn connect(&self, access: Access) -> Result<Cluster, Failure> {
        let mut cluster = Cluster::new(&self.bootstrap, access);
        match cluster.with_any(|_| Ok(())) {
            Ok(()) => Ok(cluster),
            Err(error @ ClientError::Connect { .. }) => Err(Failure::from(error).todo(
                "Check that a broker is running at that address (`millrace serve`), or specify one with --bootstrap \
                 HOST:PORT.",
            )),
            Err(error) => Err(error.into()),
        }
    }
}

/// What somebody has to put right before there is a connection.
pub fn told(trouble: Trouble) -> Failure {
    Failure::new(trouble.what).todo(trouble.todo)
}
