//! ListPartitionReassignments. The list is always empty, because partitions cannot move.

use crate::handlers::common::response::impl_has_error;
use crate::wire::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

impl_has_error!(ListPartitionReassignmentsResponse: error_code);

pub(crate) async fn handle(
    _request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    ListPartitionReassignmentsResponse::default()
}
