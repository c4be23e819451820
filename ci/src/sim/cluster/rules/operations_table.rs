//! The rules of reassignments, node removal, restarts and quorum recovery.

use super::Detector::Test;
use super::Rule;
use millrace_engine::api::InjectedBug;

const STATE_MACHINE: &str = "engine/src/meta/tests/reassignment.rs";

pub const RULES: &[Rule] = &[
    Rule {
        name: "completing a reassignment",
        statement: "Only a leader that stays completes a reassignment, based on the current partition epoch and incarnations.",
        enforced_by: &[
            ("engine/src/meta/reassignment.rs", "complete"),
        ],
        bugs: &[
            (InjectedBug::CompletionIgnoresPartitionEpoch, Test(STATE_MACHINE, "stale_completion_is_ignored")),
            (InjectedBug::CompletionIgnoresRestarts, Test(STATE_MACHINE, "stale_completion_is_ignored")),
            (InjectedBug::RemovedLeaderCompletes, Test(STATE_MACHINE, "stale_completion_is_ignored")),
        ],
        deviation: "",
    },
    Rule {
        name: "removing a replica",
        statement: "The removal of a replica starts a new leader epoch.",
        enforced_by: &[
            ("engine/src/meta/reassignment.rs", "finish"),
        ],
        bugs: &[
            (InjectedBug::RemovalKeepsLeaderEpoch, Test(STATE_MACHINE, "removal_of_a_replica_starts_a_leader_epoch")),
        ],
        deviation: "",
    },
    Rule {
        name: "redundancy during a reassignment",
        statement: "A reassignment neither reduces the number of in-sync replicas nor blocks `acks=all`.",
        enforced_by: &[
            ("engine/src/meta/reassignment.rs", "required_in_sync"),
            ("engine/src/meta/image.rs", "min_isr"),
        ],
        bugs: &[
            (InjectedBug::ReassignmentShrinksIsr, Test(STATE_MACHINE, "completion_keeps_the_redundancy")),
            (InjectedBug::ReassignmentIgnoresMinIsr, Test(STATE_MACHINE, "completion_keeps_the_redundancy")),
            (InjectedBug::MinIsrCountsNewReplicas, Test(STATE_MACHINE, "completion_keeps_the_redundancy")),
        ],
        deviation: "",
    },
    Rule {
        name: "removing a node",
        statement: "Only a node without replicas is removed, and its ID is not admitted again.",
        enforced_by: &[
            ("engine/src/meta/operations.rs", "remove_node"),
            ("engine/src/meta/operations.rs", "check_not_removed"),
        ],
        bugs: &[
            (InjectedBug::NodeRemovedWithReplicas, Test(STATE_MACHINE, "only_an_empty_node_is_removed_and_its_id_is_retired")),
            (InjectedBug::RemovedNodeRejoins, Test(STATE_MACHINE, "only_an_empty_node_is_removed_and_its_id_is_retired")),
        ],
        deviation: "",
    },
    Rule {
        name: "stop permit",
        statement: "At most one node has the stop permit.",
        enforced_by: &[
            ("engine/src/meta/operations.rs", "grant_stop"),
        ],
        bugs: &[
            (InjectedBug::TwoStopPermits, Test(STATE_MACHINE, "one_node_has_the_stop_permit")),
        ],
        deviation: "",
    },
    Rule {
        name: "quorum recovery",
        statement: "After a quorum recovery, leader epochs and producer IDs continue far ahead of those that were lost.",
        enforced_by: &[
            ("engine/src/meta/quorum_recovery.rs", "reset_partitions"),
        ],
        bugs: &[
            (InjectedBug::RecoveryReusesCounters, Test(STATE_MACHINE, "recovery_skips_leader_epochs_and_producer_ids")),
        ],
        deviation: "A new cluster starts its producer IDs at 0, not at a random number.",
    },
];
