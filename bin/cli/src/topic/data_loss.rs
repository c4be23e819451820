//! The flag that overrides the protection of internal topics.

use millrace_client::Cluster;
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::failure::Failure;
use millrace_meta::internal_topics::OVERRIDE_CLIENT_ID;

#[derive(clap::Args)]
pub struct DataLossOverride {
    /// Allow a change to an internal topic that loses committed offsets, transactions or schemas
    #[arg(long)]
    accept_data_loss: bool,
}

impl DataLossOverride {
    pub fn connect(&self, bootstrap: &Bootstrap) -> Result<Cluster, Failure> {
        let mut cluster = bootstrap.cluster()?;
        if self.accept_data_loss {
            cluster.set_client_id(OVERRIDE_CLIENT_ID);
        }
        Ok(cluster)
    }
}
