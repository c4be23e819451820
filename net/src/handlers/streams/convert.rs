//! Converts between the coordinator's types and the structs that both streams APIs use.

use crate::errors;
use crate::handlers::common::rejection::Rejection;
use millrace_coord::streams::{Endpoint, Role, StreamsError, Tasks};
use millrace_wire::Str;
use millrace_wire::streams_group_heartbeat::{self as wire, KeyValue, TaskIds};
use std::collections::BTreeMap;

impl From<StreamsError> for Rejection {
    fn from(error: StreamsError) -> Rejection {
        Rejection::new(errors::streams(&error), error.to_string())
    }
}

pub(super) fn text(text: &str) -> Str {
    text.to_owned().into()
}

pub(super) fn task_ids(tasks: &Tasks, role: Role) -> Vec<TaskIds> {
    let of_role = tasks.iter().filter(|(key, _)| key.role == role);
    of_role
        .map(|(key, partitions)| TaskIds {
            subtopology_id: text(&key.subtopology),
            partitions: partitions.iter().copied().collect(),
        })
        .collect()
}

pub(super) fn endpoint(endpoint: Endpoint) -> wire::Endpoint {
    wire::Endpoint {
        host: endpoint.host.into(),
        port: endpoint.port,
    }
}

pub(super) fn to_pairs(pairs: BTreeMap<String, String>) -> Vec<KeyValue> {
    let pair = |(key, value): (String, String)| KeyValue {
        key: key.into(),
        value: value.into(),
    };
    pairs.into_iter().map(pair).collect()
}

pub(super) fn from_pairs(pairs: Vec<KeyValue>) -> BTreeMap<String, String> {
    pairs
        .iter()
        .map(|pair| (pair.key.to_string(), pair.value.to_string()))
        .collect()
}
