//! Explains an empty listing. Brokers silently leave out what a client is not authorized to describe.

use millrace_client::{ClientError, Cluster};
use millrace_common::failure::Failure;
use millrace_wire::describe_cluster::DescribeClusterRequest;

/// Prints a note if ACLs restrict this client. `what` names the listed items, in the plural.
pub fn explain_empty(cluster: &mut Cluster, what: &str) -> Result<(), Failure> {
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..DescribeClusterRequest::default()
    };
    let operations = match cluster.retry(|cluster| cluster.call_any(&request)) {
        Err(ClientError::UnsupportedApi { .. } | ClientError::UnsupportedVersion { .. }) => {
            return Ok(());
        }
        response => response?.cluster_authorized_operations,
    };
    // Without an authorizer, and for superusers, every operation is listed.
    if operations == 0 {
        eprintln!(
            "millrace: note: ACLs are in effect, and {what} that this user may not describe are not listed"
        );
    }
    Ok(())
}
