//! The warnings in the nodes' reports, for `millrace cluster status` and the console. None of them affects a replica.

use millrace_engine::api::NodeReport;
use millrace_types::node_id::NodeId;
use std::collections::BTreeMap;

/// `source` speaks for the cluster as a whole.
pub fn list(
    source: Option<&NodeReport>,
    reports: &BTreeMap<NodeId, &NodeReport>,
    address_of: impl Fn(NodeId) -> Option<String>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for id in source.iter().flat_map(|report| &report.without_seeds) {
        let address = address_of(*id).map_or_else(String::new, |address| format!(" ({address})"));
        warnings.push(format!(
            "node {id}{address} was started without --cluster-seeds: with an empty disk it cannot look for its cluster. \
             Restart it with the seeds"
        ));
    }
    warnings.extend(
        source
            .iter()
            .flat_map(|report| report.rack_warnings.clone()),
    );
    warnings.extend(retention_warnings(reports));
    for (id, report) in reports {
        warnings.extend(
            report
                .set_aside
                .iter()
                .map(|sentence| format!("node {id} {sentence}")),
        );
        for dir in &report.unused_data_dirs {
            warnings.push(format!(
                "node {id} has started without its data directory {dir}: see its log"
            ));
        }
    }
    warnings
}

/// Names each node whose defaults delete data that another node keeps.
fn retention_warnings(reports: &BTreeMap<NodeId, &NodeReport>) -> Vec<String> {
    let nodes = || {
        reports
            .iter()
            .filter_map(|(id, report)| Some((*id, report.retention.as_ref()?)))
    };
    let warnings = nodes().filter_map(|(id, own)| {
        let (other, settings) = nodes().find_map(|(other, theirs)| Some((other, own.deletes_more_than(theirs)?)))?;
        Some(format!(
            "node {id} would delete data that node {other} keeps: it has {settings}. The longer retention applies until all nodes \
             have the same values. A node that joined like this gets no replicas until `millrace cluster drain {id} --cancel`"
        ))
    });
    warnings.collect()
}
