//! Audit entries for changes to topics and their partitions.

use super::configs::setting;
use super::{Audited, CLUSTER, Changes, Codes, short};
use crate::client_context::ClientContext;
use millrace_wire::ErrorCode;
use millrace_wire::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use millrace_wire::alter_replica_log_dirs::AlterReplicaLogDirsRequest;
use millrace_wire::config_codes::resource;
use millrace_wire::create_partitions::CreatePartitionsRequest;
use millrace_wire::create_topics::CreateTopicsRequest;
use millrace_wire::delete_records::DeleteRecordsRequest;
use millrace_wire::delete_topics::DeleteTopicsRequest;
use millrace_wire::elect_leaders::ElectLeadersRequest;
use millrace_wire::write_txn_markers::WriteTxnMarkersRequest;

const TOPIC: &str = "Topic";
const UNCLEAN_ELECTION: i8 = 1;

impl Audited for CreateTopicsRequest {
    fn is_change(&self, _client: &ClientContext) -> bool {
        !self.validate_only
    }

    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let results = response.topics.iter();
        let codes = Codes::new(0, results.map(|topic| (&topic.name, topic.error_code)));
        for topic in &self.topics {
            let code = codes.get(&topic.name);
            let mut add = |change: String| changes.add((TOPIC, &topic.name), code, change);
            add(String::new());
            if topic.num_partitions != -1 {
                add(format!("partitions={}", topic.num_partitions));
            }
            if topic.replication_factor != -1 {
                add(format!("replication.factor={}", topic.replication_factor));
            }
            for assignment in &topic.assignments {
                let index = assignment.partition_index;
                add(format!("partition {index} on {:?}", assignment.broker_ids));
            }
            for config in &topic.configs {
                let value = config.value.as_deref();
                add(setting(resource::TOPIC, &config.name, "=", value, code));
            }
        }
    }
}

impl Audited for DeleteTopicsRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        for topic in &response.responses {
            let id = Some(topic.topic_id).filter(|id| !id.is_nil());
            let id = id.map_or_else(String::new, |id| format!("ID {id}"));
            let name = topic.name.as_deref().unwrap_or_default();
            changes.add((TOPIC, name), topic.error_code, id);
        }
    }
}

impl Audited for CreatePartitionsRequest {
    fn is_change(&self, _client: &ClientContext) -> bool {
        !self.validate_only
    }

    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let results = response.results.iter();
        let codes = Codes::new(0, results.map(|topic| (&topic.name, topic.error_code)));
        for topic in &self.topics {
            let change = format_args!("partitions={}", topic.count);
            changes.add((TOPIC, &topic.name), codes.get(&topic.name), change);
        }
    }
}

impl Audited for DeleteRecordsRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        for topic in &response.topics {
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let change = match partition.low_watermark {
                    -1 => format!("partition {index}"),
                    offset => format!("partition {index} before offset {offset}"),
                };
                changes.add((TOPIC, &topic.name), partition.error_code, change);
            }
        }
    }
}

impl Audited for ElectLeadersRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let kind = match self.election_type {
            UNCLEAN_ELECTION => "unclean",
            _ => "preferred",
        };
        if response.error_code != 0 {
            return changes.add(
                CLUSTER,
                response.error_code,
                format_args!("{kind} election"),
            );
        }
        for topic in &response.replica_election_results {
            for result in &topic.partition_result {
                if result.error_code != ErrorCode::ElectionNotNeeded.code() {
                    let change =
                        format_args!("{kind} election of partition {}", result.partition_id);
                    changes.add((TOPIC, &topic.topic), result.error_code, change);
                }
            }
        }
    }
}

impl Audited for AlterPartitionReassignmentsRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        // The response has the order of the request, which may name a partition twice.
        let mut results = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        for topic in &self.topics {
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let change = match &partition.replicas {
                    Some(replicas) => format!("partition {index} to {replicas:?}"),
                    None => format!("partition {index} cancelled"),
                };
                let code = results
                    .next()
                    .map_or(response.error_code, |result| result.error_code);
                changes.add((TOPIC, &topic.name), code, change);
            }
        }
    }
}

impl Audited for AlterReplicaLogDirsRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        let results = response.results.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|result| {
                (
                    (short(&topic.topic_name), result.partition_index),
                    result.error_code,
                )
            })
        });
        let codes = Codes::new(0, results);
        for dir in &self.dirs {
            for topic in &dir.topics {
                for &index in &topic.partitions {
                    let change = format_args!("partition {index} to {}", short(&dir.path));
                    changes.add(
                        (TOPIC, &topic.name),
                        codes.get((short(&topic.name), index)),
                        change,
                    );
                }
            }
        }
    }
}

impl Audited for WriteTxnMarkersRequest {
    fn describe(&self, response: &Self::Response, changes: &mut Changes<'_>) {
        for (marker, result) in self.markers.iter().zip(&response.markers) {
            let kind = if marker.transaction_result {
                "commit"
            } else {
                "abort"
            };
            for topic in &result.topics {
                for partition in &topic.partitions {
                    let (producer, index) = (marker.producer_id, partition.partition_index);
                    let change = format_args!("{kind} of producer {producer} in partition {index}");
                    changes.add((TOPIC, &topic.name), partition.error_code, change);
                }
            }
        }
    }
}
