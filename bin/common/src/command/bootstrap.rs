//! The connection flags of the client commands.

use super::interrupt;
use crate::failure::Failure;
use millrace_client::dial::{Access, ActionableError, LoginFlags};
use millrace_client::{ClientError, Cluster};
use millrace_plumbing::host_port::HostPort;
use std::time::Duration;

/// The deadline of a command: enough for a broker to restart, or for the metadata quorum to elect a leader.
const TIME_LIMIT: Duration = Duration::from_secs(25);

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
    /// Connects to a bootstrap server, with the TLS and SASL settings of the flags. All calls share one deadline.
    pub fn cluster(&self) -> Result<Cluster, Failure> {
        self.connect(self.login.access().map_err(to_failure)?)
    }

    /// Like [`Self::cluster`], for a command that runs for as long as there are records.
    pub fn cluster_without_deadline(&self) -> Result<Cluster, Failure> {
        let mut cluster = self.cluster()?;
        cluster.set_deadline(None);
        Ok(cluster)
    }

    /// Connects at once. Only this first connection can fail because of `--bootstrap`; later ones go to advertised addresses.
    pub fn connect(&self, access: Access) -> Result<Cluster, Failure> {
        let mut cluster = Cluster::new(&self.bootstrap, access);
        cluster.set_deadline(Some(TIME_LIMIT));
        cluster.stop_retrying_when(interrupt::requested);
        match cluster.with_any(|_| Ok(())) {
            Ok(()) => Ok(cluster),
            Err(error @ ClientError::Connect { .. }) => Err(Failure::from(error).with_advice(
                "Check that a broker is running at that address (`millrace serve`), or specify one with --bootstrap \
                 HOST:PORT.",
            )),
            Err(error) => Err(error.into()),
        }
    }
}

/// Converts an error in the TLS or SASL settings.
pub fn to_failure(trouble: ActionableError) -> Failure {
    Failure::new(trouble.what).with_advice(trouble.todo)
}
