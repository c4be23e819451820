//! Computes the authorized-operations bit fields of topics, groups and the cluster. Bits are numbered by Kafka's operation codes.

use crate::authorizer::Authorizer;
use Operation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
    Read, Write,
};
use millrace_meta::access::acls::CLUSTER_NAME;
use millrace_meta::access::codes::operation_code;
use millrace_meta::access::{Operation, Resource};

fn bits(authorizer: &Authorizer, all: &[Operation], resource: (Resource, &str)) -> i32 {
    let allowed = all.iter().filter(|one| authorizer.allows(**one, resource));
    allowed.fold(0, |bits, one| bits | 1 << operation_code(*one))
}

pub(crate) fn with_topic(authorizer: &Authorizer, name: &str) -> i32 {
    let all = [
        Read,
        Write,
        Create,
        Delete,
        Alter,
        Describe,
        DescribeConfigs,
        AlterConfigs,
    ];
    bits(authorizer, &all, (Resource::Topic, name))
}

pub(crate) fn with_group(authorizer: &Authorizer, name: &str) -> i32 {
    let all = [Read, Delete, Describe, DescribeConfigs, AlterConfigs];
    bits(authorizer, &all, (Resource::Group, name))
}

/// Nothing for a client that may not describe the cluster.
pub(crate) fn with_cluster(authorizer: &Authorizer) -> i32 {
    let all = [
        Create,
        Alter,
        Describe,
        ClusterAction,
        DescribeConfigs,
        AlterConfigs,
        IdempotentWrite,
    ];
    if authorizer.allows_cluster(Describe) {
        bits(authorizer, &all, (Resource::Cluster, CLUSTER_NAME))
    } else {
        0
    }
}

/// Stands for "not requested".
const NOT_REQUESTED: i32 = i32::MIN;

pub(crate) fn if_requested(requested: bool, operations: impl FnOnce() -> i32) -> i32 {
    if requested {
        operations()
    } else {
        NOT_REQUESTED
    }
}
