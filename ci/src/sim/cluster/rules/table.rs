//! The table of rules. `check` fails if a row names a function or a test that does not exist.

use super::Check::{Invariant, Simulation, Test};
use super::Rule;
use millrace_base::injected_bug::InjectedBug;

const BACKPRESSURE: &str = "ci/src/sim/cluster/rules/backpressure.rs";
const BOOTSTRAP: &str = "ci/src/sim/cluster/rules/bootstrap.rs";
const AVAILABILITY: &str = "ci/src/sim/cluster/availability/tests.rs";
const CONTROLLER: &str = "ci/src/sim/cluster/rules/controller.rs";
const COORDINATORS: &str = "ci/src/sim/cluster/rules/coordinators.rs";
const DIRECTORIES: &str = "ci/src/sim/cluster/rules/directories.rs";
const DISK_FAILURE: &str = "ci/src/sim/cluster/disk_failure_tests.rs";
const IDENTITY: &str = "ci/src/sim/cluster/rules/identity.rs";
const DISCARDS: &str = "ci/src/sim/cluster/rules/discards.rs";
const HANDOVERS: &str = "ci/src/sim/cluster/rules/handovers.rs";
const ISR: &str = "ci/src/sim/cluster/rules/isr.rs";
const LEADERSHIP: &str = "ci/src/sim/cluster/rules/leadership.rs";
const LEVELS: &str = "engine/meta/src/tests/feature_level.rs";
const LOST_DIRECTORIES: &str = "ci/src/sim/cluster/rules/lost_directories.rs";
const METADATA: &str = "ci/src/sim/cluster/rules/metadata.rs";
const OLD_COPIES: &str = "ci/src/sim/cluster/rules/old_copies.rs";
const PIPELINING: &str = "ci/src/sim/cluster/rules/pipelining.rs";
const RECOVERY: &str = "ci/src/sim/cluster/recovery/tests.rs";
const REPAIRS: &str = "ci/src/sim/cluster/rules/repairs.rs";
const REPLICATION: &str = "ci/src/sim/cluster/rules/replication.rs";
const UNCLEAN: &str = "ci/src/sim/cluster/unclean_election_tests.rs";
const UPGRADES: &str = "ci/src/sim/cluster/upgrade_tests.rs";

#[rustfmt::skip]
pub const RULES: &[Rule] = &[
    Rule {
        name: "acks=all",
        statement: "A write with acks=all is acknowledged once it is flushed on every member of the ISR.",
        enforced_by: &[
            ("engine/src/replica/ack.rs", "for_produce"),
            ("engine/src/replica/ack.rs", "wait"),
            ("engine/src/replica/progress.rs", "committed_end"),
        ],
        checked_by: &[
            Simulation(InjectedBug::AcknowledgeWithoutFollowers),
            Test(REPLICATION, "leader_acknowledges_only_what_the_isr_has"),
        ],
        deviation: "",
    },
    Rule {
        name: "failed disk",
        statement: "A replica on a failed disk leaves the ISR, and neither rejoins it nor is elected before a restart.",
        enforced_by: &[
            ("engine/src/services/replication/offline.rs", "offline_isr_changes"),
            ("engine/src/services/replication/offline.rs", "offline_rejections"),
            ("engine/src/services/elections/log_ends.rs", "log_end"),
        ],
        checked_by: &[
            Test(DISK_FAILURE, "replicas_on_a_failed_disk_resign_and_leave_the_isr"),
            Test(DISK_FAILURE, "moved_follower_on_a_failed_disk_stays_out_of_the_isr"),
            Test(DISK_FAILURE, "unclean_election_skips_a_replica_on_a_failed_disk"),
        ],
        deviation: "The last live ISR member stays, and the partition is unavailable.",
    },
    Rule {
        name: "parallel flushes",
        statement: "A leader sends records to its followers as soon as its own flush starts. The records are committed \
            only once that flush has completed too.",
        enforced_by: &[
            ("engine/storage/src/log/read.rs", "started_end"),
            ("engine/src/replica/isr.rs", "advance_high_watermark"),
            ("engine/src/replica/progress.rs", "committed_end"),
        ],
        checked_by: &[Test(PIPELINING, "record_is_not_committed_before_the_leader_has_flushed_it")],
        deviation: "",
    },
    Rule {
        name: "ISR of directories",
        statement: "ISR membership belongs to a data directory, not to a node ID. An empty disk inherits none of \
            it, and the original disk counts again when it is put back.",
        enforced_by: &[
            ("engine/meta/src/joining.rs", "add_member"),
            ("engine/meta/src/joining.rs", "remove_from_isrs"),
        ],
        checked_by: &[
            Test(DIRECTORIES, "empty_disk_is_not_in_the_isr"),
            Test(DIRECTORIES, "disk_is_replaced_while_the_whole_cluster_restarts"),
            Test(DIRECTORIES, "last_in_sync_disk_counts_again_when_it_is_put_back"),
        ],
        deviation: "The ISR lists node IDs. Admitting a new directory removes its node from every ISR in the \
            same command, and fails if that node holds the last in-sync replica. Once a replacement is \
            admitted, the original disk can only return as a replacement itself.",
    },
    Rule {
        name: "lost data directory",
        statement: "The replicas that depended on a lost or outdated data directory leave their ISRs before the \
            node registers. The last in-sync replica is discarded only at the operator's request.",
        enforced_by: &[
            ("engine/src/node/directory_set.rs", "is_current"),
            ("engine/src/node/lost_directories.rs", "leave_isrs"),
            ("engine/meta/src/lost_replicas.rs", "apply"),
        ],
        checked_by: &[
            Test(LOST_DIRECTORIES, "replicas_of_a_lost_directory_leave_the_isr"),
            Test(LOST_DIRECTORIES, "late_mount_loses_no_last_replica"),
            Test(LOST_DIRECTORIES, "older_copy_of_a_directory_leaves_the_isr"),
        ],
        deviation: "A copy of a directory that was taken since the node's last startup is not recognized as older.",
    },
    Rule {
        name: "durable identity",
        statement: "The cluster ID, node ID and directory ID are durable before another node learns them.",
        enforced_by: &[
            ("engine/src/node/identity.rs", "load_or_create"),
            ("engine/meta/src/node.rs", "start"),
            ("engine/src/node/cluster/mod.rs", "persist_identity"),
        ],
        checked_by: &[Test(DIRECTORIES, "directory_id_survives_a_power_loss_while_joining")],
        deviation: "They are in identity.json and the metadata file, not in the manifest. A node ID that the \
            cluster assigns is not stored until the node has joined: the directory ID finds it again.",
    },
    Rule {
        name: "old copies",
        statement: "A data directory that was restored from an earlier run, or that has less of the metadata log \
            than it acknowledged, is rejected with instructions for rejoining.",
        enforced_by: &[
            ("engine/src/node/cluster/mod.rs", "register"),
            ("engine/meta/src/staleness.rs", "check"),
            ("engine/src/node/cluster/old_copies.rs", "check_admission"),
            ("engine/meta/src/member.rs", "lost_entries"),
            ("engine/meta/src/first_election.rs", "allows"),
        ],
        checked_by: &[
            Test(OLD_COPIES, "restored_and_lagging_voters_wait_for_the_complete_one"),
            Test(OLD_COPIES, "copy_from_an_earlier_run_is_rejected"),
            Test(OLD_COPIES, "cluster_restarts_from_backups_taken_in_turn"),
        ],
        deviation: "There is no start counter: from feature level 1 on, each startup registers the metadata \
            version it has applied, which no earlier copy has. Old copies are admitted if no quorum \
            forms without them within a minute.",
    },
    Rule {
        name: "Raft identity",
        statement: "A Raft ID lives as long as its metadata file. A node that lost the file, or whose ID was \
            removed, rejoins as a learner with a new ID and keeps its partitions.",
        enforced_by: &[
            ("engine/meta/src/voters.rs", "new_raft_id"),
            ("engine/meta/src/voters.rs", "admission"),
            ("engine/meta/src/staleness.rs", "check"),
        ],
        checked_by: &[
            Test("engine/meta/src/tests/quorum.rs", "replaced_disk_does_not_inherit_its_vote"),
            Test(OLD_COPIES, "copy_with_a_removed_raft_id_is_told_to_rejoin"),
        ],
        deviation: "A node with a removed ID does not delete its metadata file. It stops and asks the operator \
            to move the file away.",
    },
    Rule {
        name: "bootstrap",
        statement: "A cluster is bootstrapped only if every seed responds, all are empty, all have the same seed \
            list and all node IDs differ. The lowest ID does it.",
        enforced_by: &[
            ("engine/src/node/cluster/joining.rs", "join_or_bootstrap"),
            ("engine/src/node/cluster/joining.rs", "should_bootstrap"),
        ],
        checked_by: &[Test(BOOTSTRAP, "partitioned_seeds_bootstrap_one_cluster")],
        deviation: "",
    },
    Rule {
        name: "node ID",
        statement: "An empty data directory gets the ID of the member whose address the operator wrote for it. An \
            address that the machine merely has identifies no member, and a silent seed may know a cluster.",
        enforced_by: &[
            ("engine/src/node/own_address.rs", "find"),
            ("engine/src/node/node_id.rs", "attempt"),
            ("engine/src/node/node_id.rs", "find_in_cluster"),
            ("engine/src/node/cluster/discovery.rs", "matching_members"),
            ("engine/src/node/cluster/joining.rs", "initial_metadata"),
        ],
        checked_by: &[
            Test(IDENTITY, "disks_are_replaced_in_turn_before_a_power_loss"),
            Test(IDENTITY, "new_node_at_the_ip_of_an_offline_member_gets_a_new_id"),
            Test(IDENTITY, "empty_first_node_waits_for_its_seeds"),
            Test(IDENTITY, "seeds_may_be_listed_in_any_order"),
            Test(IDENTITY, "empty_first_node_rejoins_running_peers"),
        ],
        deviation: "Names are not stored separately: they are compared with the member's peer address and its \
            first client address, which every feature level has.",
    },
    Rule {
        name: "moved nodes",
        statement: "A quorum forms before the metadata has the new addresses of its members, provided that each \
            node knows one current address.",
        enforced_by: &[
            ("engine/src/peers/dialer.rs", "connect_to_node"),
            ("engine/src/node/cluster/discovery.rs", "learn_address"),
            ("engine/src/node/cluster/discovery.rs", "discover"),
            ("engine/src/node/cluster/links.rs", "reconnect_if_outdated"),
            ("engine/src/services/remote/connection.rs", "connection"),
            ("engine/src/services/replication/mod.rs", "until_restarted"),
        ],
        checked_by: &[
            Test(IDENTITY, "all_addresses_change_at_once"),
            Test(IDENTITY, "one_current_address_is_enough"),
            Test(IDENTITY, "every_address_of_a_name_is_tried"),
            Test(IDENTITY, "disk_of_a_vanished_machine_starts_on_another"),
            Test(IDENTITY, "requests_reach_a_node_whose_machine_vanished"),
            Test(IDENTITY, "followers_reconnect_to_a_leader_whose_machine_vanished"),
        ],
        deviation: "There is no start counter: learned addresses are tried besides the stored one.",
    },
    Rule {
        name: "one process per directory",
        statement: "Of two processes with copies of one data directory, only one runs. A replaced directory takes \
            its place again once its successor has stopped.",
        enforced_by: &[
            ("engine/src/node/cluster/duplicates.rs", "check_directory"),
            ("engine/src/node/cluster/duplicates.rs", "is_superseded"),
        ],
        checked_by: &[
            Test(IDENTITY, "copy_of_a_running_node_is_rejected"),
            Test(IDENTITY, "paused_node_stops_once_its_copy_has_registered"),
            Test(IDENTITY, "replaced_disk_is_put_back"),
        ],
        deviation: "A copy that cannot reach the original starts. The original then stops when it next connects to \
            a member, from feature level 1 on.",
    },
    Rule {
        name: "replacement needs a quorum",
        statement: "A member is replaced only while it is silent and the other voters have a quorum without it.",
        enforced_by: &[("engine/src/node/cluster/admission.rs", "check_replacement")],
        checked_by: &[
            Test(IDENTITY, "copy_without_metadata_does_not_replace_a_running_member"),
            Test(IDENTITY, "pending_replacement_does_not_remove_a_needed_voter"),
        ],
        deviation: "A second voter that fails between that check and the commit stops the quorum until it returns.",
    },
    Rule {
        name: "foreign cluster",
        statement: "A single-node cluster stops if its seeds or its own address belong to another cluster. A \
            member of a larger cluster logs the conflict and continues.",
        enforced_by: &[
            ("engine/src/node/cluster/foreign.rs", "check_seeds"),
            ("engine/src/node/cluster/foreign.rs", "stop_if_foreign_member"),
            ("engine/src/node/cluster/foreign.rs", "stale_backup_error"),
        ],
        checked_by: &[
            Test(BOOTSTRAP, "single_node_with_seeds_of_another_cluster_does_not_start"),
            Test(BOOTSTRAP, "single_node_at_the_address_of_a_member_stops"),
            Test(IDENTITY, "backup_from_before_the_cluster_grew_does_not_run"),
        ],
        deviation: "",
    },
    Rule {
        name: "odd voters",
        statement: "The number of voters is odd: one of two nodes, three from three nodes on, five on request.",
        enforced_by: &[
            ("engine/meta/src/voters.rs", "promotion"),
        ],
        checked_by: &[Test(BOOTSTRAP, "two_node_cluster_survives_the_loss_of_the_second_disk")],
        deviation: "Five voters are requested by bootstrapping with five seeds. While a lost voter is replaced, \
            the number is even.",
    },
    Rule {
        name: "stray partitions",
        statement: "Stored partitions that the metadata does not contain are not served, and are not discarded \
            on the basis of metadata from before this startup.",
        enforced_by: &[
            ("engine/src/node/cluster/catch_up.rs", "catch_up"),
            ("engine/src/node/stray_dirs.rs", "remove_deleted"),
            ("engine/src/node/stray_dirs.rs", "move_strays_aside"),
        ],
        checked_by: &[Test(DIRECTORIES, "topic_missing_from_the_stored_metadata_keeps_its_records")],
        deviation: "Recovery does not carry strays along. It waits for a quorum and runs with current metadata. \
            Directories that are unknown even then are moved to set-aside/ and never deleted.",
    },
    Rule {
        name: "compare-and-set",
        statement: "A partition change names the partition epoch it is based on and the incarnation of every \
            replica it adds or elects. Both are compared when the change is applied. A report of \
            corruption raises the partition epoch even if the replica is outside the ISR.",
        enforced_by: &[
            ("engine/meta/src/machine.rs", "change_partitions"),
        ],
        checked_by: &[
            Test(METADATA, "change_based_on_an_old_partition_epoch_is_ignored"),
            Test(METADATA, "election_of_an_earlier_incarnation_is_ignored"),
        ],
        deviation: "Corruption outside the ISR raises no epoch. The replica truncates only on a response that the \
            leader withholds while an ISR expansion for it is in flight.",
    },
    Rule {
        name: "metadata version in RPCs",
        statement: "An inter-node RPC carries the caller's metadata version, and the receiver waits until it has \
            applied that version.",
        enforced_by: &[
            ("engine/src/services/remote/mod.rs", "call_leader"),
            ("engine/src/services/remote/listener.rs", "dispatch"),
        ],
        checked_by: &[Test(METADATA, "lagging_coordinator_does_not_take_a_new_topic_for_deleted")],
        deviation: "Replication streams compare leader epochs instead, and a follower retries until the leader \
            has the same epoch.",
    },
    Rule {
        name: "unique schema IDs",
        statement: "The leader of _schemas appends a node's records only if that node has read the entire log.",
        enforced_by: &[
            ("engine/src/services/forwarding.rs", "handle"),
            ("bin/registry/src/store.rs", "attempt"),
        ],
        checked_by: &[Test("ci/src/sim/cluster/rules/registry.rs", "racing_nodes_never_share_a_schema_id")],
        deviation: "",
    },
    Rule {
        name: "current metadata for ACLs",
        statement: "Every node applies every ACL change, and catches up on the metadata before it looks for ACLs \
            or users to delete.",
        enforced_by: &[
            ("engine/meta/src/machine.rs", "change_acls"),
            ("net/src/handlers/common/change.rs", "catch_up"),
        ],
        checked_by: &[
            Invariant("ci/src/sim/invariants/acl_convergence.rs", "on_decision"),
            Invariant("ci/src/sim/invariants/acl_deletion.rs", "on_removed"),
        ],
        deviation: "",
    },
    Rule {
        name: "current metadata for admin requests",
        statement: "A node catches up on the metadata before it validates a request that Kafka forwards to its \
            controller.",
        enforced_by: &[("net/src/handlers/common/change.rs", "try_catch_up")],
        checked_by: &[Test(METADATA, "lagging_node_serves_admin_requests_for_a_new_topic")],
        deviation: "",
    },
    Rule {
        name: "failure detection",
        statement: "A refused connection or a newer incarnation proves at once that a process is dead. Silence \
            counts after the session timeout, and a controller that is new or was paused grants silent \
            nodes a full session.",
        enforced_by: &[
            ("engine/src/node/cluster/links.rs", "run_connection"),
            ("engine/meta/src/controller.rs", "is_alive"),
            ("engine/meta/src/controller.rs", "on_resume"),
            ("engine/meta/src/member.rs", "report_dead"),
        ],
        checked_by: &[
            Test(CONTROLLER, "killed_leader_and_controller_is_replaced_within_a_second"),
            Test(CONTROLLER, "heartbeat_of_a_new_incarnation_fences_the_old_one"),
            Test(CONTROLLER, "paused_controller_gives_other_nodes_a_full_session"),
        ],
        deviation: "Heartbeats share the connection with Raft messages and take priority over queued ones. Every \
            node dials every other all the time, so a new controller need not.",
    },
    Rule {
        name: "isolated leader",
        statement: "A leader that has reached neither the controller nor its entire ISR for a session timeout \
            rejects writes, and its coordinators stop responding. Only responses in its own epoch count. \
            A new coordinator grants every group member a full session.",
        enforced_by: &[
            ("engine/src/node/cluster/mod.rs", "run_controller"),
            ("engine/src/services/replication/isolation.rs", "update_leader_isolation"),
            ("engine/src/replica/role.rs", "check_writable"),
            ("engine/src/services/coordinators/mod.rs", "is_isolated"),
            ("engine/coord/src/coordinator/mod.rs", "loaded"),
        ],
        checked_by: &[Test(LEADERSHIP, "isolated_leader_stops_accepting_writes")],
        deviation: "A follower counts as reached while it sends heartbeats, is subscribed in the \
            current epoch and makes progress when records wait for it.",
    },
    Rule {
        name: "one role",
        statement: "Role, leader epoch and ISR change in one synchronous step, from one image. Pending \
            acknowledgements belong to an epoch and fail when it ends.",
        enforced_by: &[
            ("engine/src/node/images.rs", "apply"),
            ("engine/src/replica/role.rs", "set_topic"),
            ("engine/src/replica/role.rs", "begin_role"),
        ],
        checked_by: &[Test(LEADERSHIP, "pending_acknowledgement_fails_when_the_leader_is_deposed")],
        deviation: "",
    },
    Rule {
        name: "new epoch after restart",
        statement: "No role begins before the image contains this incarnation's registration, and a restarted \
            leader leads in a new epoch.",
        enforced_by: &[
            ("engine/src/node/start.rs", "start_first_shard"),
            ("engine/src/services/partitions/roles.rs", "begin_all"),
            ("engine/meta/src/node.rs", "register"),
            ("engine/meta/src/machine.rs", "bump_leader_epochs"),
        ],
        checked_by: &[Test(LEADERSHIP, "restarted_leader_leads_in_a_new_epoch")],
        deviation: "",
    },
    Rule {
        name: "fetch above the high watermark",
        statement: "A fetch between the high watermark and the log end waits. Only a fetch beyond the log end is \
            out of range.",
        enforced_by: &[
            ("engine/src/services/partitions/fetch/status.rs", "of"),
            ("engine/storage/src/log/read.rs", "check_offset"),
        ],
        checked_by: &[Test(LEADERSHIP, "fetch_above_the_high_watermark_waits")],
        deviation: "",
    },
    Rule {
        name: "first sequence",
        statement: "In its first second, a new leader accepts only sequence 0 from an unknown producer. Later, it accepts \
            another sequence when the producer retries it, or may have expired.",
        enforced_by: &[("engine/src/services/partitions/append.rs", "may_overtake"), ("engine/storage/src/log/producers.rs", "check_first")],
        checked_by: &[Test(LEADERSHIP, "first_batch_is_not_overtaken_at_a_new_leader")],
        deviation: "",
    },
    Rule {
        name: "divergence check",
        statement: "A follower asks where the logs diverge for each partition and leader epoch, on every new \
            stream and after every rejection. Nothing counts for the partition until it has truncated to \
            that point.",
        enforced_by: &[
            ("engine/src/services/replication/follower.rs", "replicas_to_subscribe"),
            ("engine/src/services/replication/discards.rs", "run_truncation"),
            ("engine/src/services/replication/handshake.rs", "compare_logs"),
            ("engine/storage/src/log/append.rs", "append_validated"),
        ],
        checked_by: &[
            Test(REPLICATION, "follower_truncates_a_diverged_log_before_it_counts"),
            Simulation(InjectedBug::LeaderNotesNoEpoch),
            Test("ci/src/sim/cluster/tests.rs", "stale_leader_response_does_not_truncate_log"),
        ],
        deviation: "",
    },
    Rule {
        name: "appends never truncate",
        statement: "A follower appends only at its log end and in its current epoch, and never takes a batch of \
            another epoch for one it has. It rejects anything else for that partition alone.",
        enforced_by: &[
            ("engine/storage/src/log/follower_append.rs", "append_replicated"),
            ("engine/src/services/replication/follower.rs", "on_records"),
        ],
        checked_by: &[Test("engine/src/replica/tests.rs", "follower_rejects_a_batch_that_overlaps_its_log")],
        deviation: "It does not skip duplicates either: it rejects them and repeats the divergence check. Offset \
            gaps are accepted, because compaction leaves them.",
    },
    Rule {
        name: "follower acknowledgements",
        statement: "A follower acknowledges a frame once everything up to it is durable. The acknowledgement \
            does not count for partitions that the follower rejected.",
        enforced_by: &[
            ("engine/src/services/replication/follower.rs", "take_acknowledgeable"),
            ("engine/src/services/replication/subscriptions.rs", "reject"),
            ("engine/src/services/replication/leader.rs", "on_acknowledged"),
        ],
        checked_by: &[
            Test(REPLICATION, "follower_acknowledges_only_what_it_has_flushed"),
            Test(REPLICATION, "batch_rejected_by_a_follower_is_not_acknowledged"),
        ],
        deviation: "Catching up needs no separate offsets: the leader remembers the offset to which each frame \
            brings each partition.",
    },
    Rule {
        name: "durable truncation",
        statement: "A truncation is first a durable journal entry with a new generation, and then changes the \
            files. Recovery discards older entries from the truncation point on and keeps those below \
            it.",
        enforced_by: &[
            ("engine/storage/src/log/truncate.rs", "truncate_to"),
            ("engine/storage/src/log/truncate.rs", "write_to_journal"),
            ("engine/src/node/recovery.rs", "replay_truncation"),
        ],
        checked_by: &[Test(REPLICATION, "truncation_survives_a_power_loss")],
        deviation: "",
    },
    Rule {
        name: "bounded waiting",
        statement: "A produce request releases its memory once its batches are in the journal, and each \
            partition has a limit on pending acknowledgements. Replication does not draw on the memory \
            of clients.",
        enforced_by: &[
            ("net/src/request_memory.rs", "hold"),
            ("net/src/reclaim.rs", "sweep"),
            ("engine/src/replica/ack.rs", "has_max_pending_acks"),
            ("engine/src/services/replication/leader/sending.rs", "send_loop"),
        ],
        checked_by: &[
            Test(BACKPRESSURE, "stalled_partition_does_not_block_other_partitions"),
            Test(BACKPRESSURE, "pending_acknowledgements_of_a_partition_are_bounded"),
        ],
        deviation: "The memory is released when another request needs it. Peers have no pool: each stream is \
            limited by its own byte window.",
    },
    Rule {
        name: "coordinators",
        statement: "A coordinator lives as long as its partition's leader epoch, and responds or acts only on \
            committed state. A partition rejects transaction markers from an older coordinator epoch.",
        enforced_by: &[
            ("engine/src/services/coordinators/mod.rs", "is_leader"),
            ("engine/src/services/coordinators/mod.rs", "load"),
            ("engine/src/replica/ack.rs", "for_coordinator"),
            ("engine/src/services/transactions/completion.rs", "write_marker_with_retries"),
            ("engine/storage/src/log/marker.rs", "append_marker"),
        ],
        checked_by: &[
            Simulation(InjectedBug::CoordinatorAnswersEarly),
            Simulation(InjectedBug::MarkersNotAwaited),
            Test(COORDINATORS, "decided_transaction_ends_after_its_coordinator_was_isolated"),
            Test("ci/src/sim/cluster/tests.rs", "markers_are_written_only_after_the_decision_is_committed"),
            Test("engine/tests/node/transactions.rs", "stale_coordinator_marker_is_fenced"),
        ],
        deviation: "",
    },
    Rule {
        name: "exclusive assignment",
        statement: "A partition is assigned to a group member only after its previous owner has revoked it.",
        enforced_by: &[
            ("engine/coord/src/reconcile/mod.rs", "next"),
        ],
        checked_by: &[Simulation(InjectedBug::PartitionsGivenTwice)],
        deviation: "",
    },
    Rule {
        name: "caught up",
        statement: "A replica joins the ISR only once it durably has everything below the leader's high watermark, and \
            everything the leader had when its epoch began.",
        enforced_by: &[
            ("engine/src/services/replication/leader.rs", "catch_up_status"),
            ("engine/src/replica/isr.rs", "join_offset"),
        ],
        checked_by: &[Test(ISR, "follower_joins_only_with_everything_from_earlier_epochs")],
        deviation: "",
    },
    Rule {
        name: "clean elections",
        statement: "Only a live ISR member is elected, except in an unclean election that the topic or an operator asks \
            for.",
        enforced_by: &[
            ("engine/meta/src/isr_policy.rs", "fail_over"),
            ("engine/meta/src/machine.rs", "change_partitions"),
        ],
        checked_by: &[Test(ISR, "clean_election_outside_the_isr_is_ignored")],
        deviation: "",
    },
    Rule {
        name: "minimum ISR",
        statement: "A dead or slow member leaves the ISR only while min.insync.replicas members stay.",
        enforced_by: &[
            ("engine/meta/src/isr_policy.rs", "removals"),
            ("engine/meta/src/image.rs", "min_isr"),
        ],
        checked_by: &[Test(ISR, "dead_member_stays_in_a_minimal_isr")],
        deviation: "A replica that has caught up replaces a dead member in two changes, not in one.",
    },
    Rule {
        name: "suspicion",
        statement: "A suspect leaves the ISR only while two caught-up members stay. A paused leader removes no member, and for \
            30 seconds is not replaced by one that lacks acks=1 records.",
        enforced_by: &[
            ("engine/meta/src/isr_policy.rs", "decide"),
            ("engine/src/services/replication/stall_fence.rs", "update_stall_fence"),
        ],
        checked_by: &[
            Test(AVAILABILITY, "follower_takes_over_after_past_stalls"),
            Test(AVAILABILITY, "short_pause_of_a_leader_loses_no_record"),
            Test(AVAILABILITY, "leader_that_hangs_for_good_keeps_its_follower_and_is_replaced"),
        ],
        deviation: "For a silent leader the controller has only the last heartbeat, which omits a lag of less than two seconds.",
    },
    Rule {
        name: "heartbeat after the loss",
        statement: "A member leaves the ISR, and a leader is elected, only after a heartbeat of that leader that arrived \
            after the loss was noticed.",
        enforced_by: &[
            ("engine/meta/src/controller.rs", "ready_nodes"),
        ],
        checked_by: &[Test(ISR, "isr_does_not_shrink_to_a_leader_that_failed_silently")],
        deviation: "",
    },
    Rule {
        name: "returning members",
        statement: "A restarted member is returning until it has caught up with an active leader. It leads only after \
            comparing logs with min.insync.replicas members and waiting a session timeout for the others, and \
            the longest log wins.",
        enforced_by: &[
            ("engine/src/replica/completeness.rs", "catch_up_to"),
            ("engine/src/replica/completeness.rs", "try_activate_leader"),
            ("engine/src/services/replication/handshake.rs", "verified_leader"),
            ("engine/meta/src/controller.rs", "verifying_nodes"),
        ],
        checked_by: &[
            Simulation(InjectedBug::SkipLogVerification),
            Test(RECOVERY, "detects_a_leader_with_lost_writes_that_does_not_wait"),
            Test(REPAIRS, "verifying_leader_truncates_no_follower"),
            Test(RECOVERY, "detects_a_restored_replica_elected_while_it_catches_up"),
            Test(RECOVERY, "detects_a_restored_replica_left_alone_in_the_isr"),
            Test(RECOVERY, "detects_truncation_of_the_only_complete_replica"),
        ],
        deviation: "The elected replica compares the logs, not the controller, and transfers leadership to a longer one. \
            It waits without a timeout for members that are still in recovery.",
    },
    Rule {
        name: "incomplete members",
        statement: "A member that is corrupt or has lost committed records leaves the ISR at once, whatever the minimum, \
            unless it is the last one. No replica truncates its log to match a corrupt one.",
        enforced_by: &[
            ("engine/meta/src/isr_policy.rs", "leave"),
            ("engine/src/services/replication/isr.rs", "report_fault"),
            ("engine/src/services/replication/handshake.rs", "handshake"),
        ],
        checked_by: &[
            Test(REPAIRS, "corrupt_follower_leaves_a_minimal_isr_and_is_repaired"),
            Test(ISR, "follower_that_lost_committed_records_leaves_the_isr"),
            Test(REPAIRS, "corrupt_replica_keeps_its_log_while_the_leader_is_corrupt_too"),
        ],
        deviation: "",
    },
    Rule {
        name: "corrupt journal",
        statement: "A corrupt journal makes every partition suspect that hashed to it, unless later entries prove that \
            it lost nothing. An intact journal is never taken for a corrupt one.",
        enforced_by: &[
            ("engine/src/node/recovery.rs", "handle_corruption"),
            ("engine/storage/src/log/restore.rs", "replay_append"),
        ],
        checked_by: &[
            Test(REPAIRS, "corrupt_journal_takes_partitions_offline_that_only_it_knew"),
            Test(RECOVERY, "detects_an_intact_journal_taken_for_corrupt_after_disk_replacements"),
        ],
        deviation: "",
    },
    Rule {
        name: "planned leader changes",
        statement: "A live leader hands over only to a follower that has every acknowledged record.",
        enforced_by: &[
            ("engine/src/services/replication/handover.rs", "drain"),
            ("engine/src/services/replication/handover.rs", "last_resort"),
            ("engine/src/replica/handover.rs", "on_proposal"),
        ],
        checked_by: &[
            Test(RECOVERY, "detects_a_handover_to_a_lagging_follower"),
            Test(HANDOVERS, "planned_leader_changes_lose_no_record"),
            Test("ci/src/sim/cluster/rules/busy_partitions.rs", "rolling_restart_and_elections_cost_nothing"),
        ],
        deviation: "A leader is replaced without a handover if its disk is full and the handover fails.",
    },
    Rule {
        name: "proof for a discard",
        statement: "A replica discards a batch only if it is set aside, was never acknowledged, or is in the leader's history \
            by epoch and offset. An error is no proof.",
        enforced_by: &[
            ("engine/src/services/copies/check.rs", "take_turn"),
            ("engine/src/services/copies/lineage.rs", "lineage"),
        ],
        checked_by: &[
            Test(DISCARDS, "deletion_of_other_records_at_the_same_offsets_is_no_proof"),
            Test(DISCARDS, "uncommitted_records_stay_in_the_log_until_the_disk_has_room"),
        ],
        deviation: "Where compaction has left a leader neither records nor epochs, clean elections are the proof, which covers only \
            committed records.",
    },
    Rule {
        name: "no truncation below the high watermark",
        statement: "A follower truncates committed records only after an unclean election or its own corruption. \
            Otherwise it keeps its log and stays out of the ISR.",
        enforced_by: &[
            ("engine/storage/src/log/truncate.rs", "truncate_to"),
            ("engine/src/services/replication/discards.rs", "divergence_point"),
        ],
        checked_by: &[Test(REPAIRS, "follower_keeps_committed_records_that_its_leader_has_lost")],
        deviation: "Discarded segments are deleted, not kept aside until the replica is in sync. The high watermark is \
            not stored, so after a restart the follower protects only its log start offset.",
    },
    Rule {
        name: "log start offset",
        statement: "The log start offset travels with the high watermark, also without new records, and does not fall \
            when leadership moves.",
        enforced_by: &[
            ("engine/src/replica/log_start.rs", "advance_log_start"),
            ("engine/src/replica/log_start.rs", "adopt_log_start"),
            ("engine/src/services/replication/follower.rs", "follow_log_start"),
        ],
        checked_by: &[
            Test(RECOVERY, "detects_deleted_records_that_reappear"),
            Test(REPAIRS, "restored_leader_adopts_the_log_start_offset_of_the_isr"),
        ],
        deviation: "",
    },
    Rule {
        name: "clock skew",
        statement: "Only the leader deletes by age or size, and a clock that is more than a minute from the cluster's \
            median makes nothing expire early.",
        enforced_by: &[
            ("engine/src/replica/log_start.rs", "apply_retention"),
            ("engine/src/shard/peer_board.rs", "expiry_wall_ms"),
        ],
        checked_by: &[Test(RECOVERY, "detects_retention_by_a_wrong_clock")],
        deviation: "Such a node uses the earlier of its own clock and the median rather than expiring nothing, which \
            would fill its disk.",
    },
    Rule {
        name: "DeleteRecords",
        statement: "DeleteRecords is acknowledged once the whole ISR, and replicas about to join it, have the new log \
            start offset durably.",
        enforced_by: &[
            ("engine/src/replica/ack.rs", "wait_for_log_start"),
            ("engine/src/services/replication/leader.rs", "catch_up_status"),
        ],
        checked_by: &[Test(REPAIRS, "delete_records_waits_for_the_isr")],
        deviation: "",
    },
    Rule {
        name: "follower reset",
        statement: "A follower restarts its log at the leader's first batch if the leader no longer has its next record, \
            or if compaction has removed a tombstone or transaction marker beyond its log end.",
        enforced_by: &[
            ("engine/src/services/replication/handshake.rs", "compare_logs"),
            ("engine/src/services/replication/handshake.rs", "first_batch_offset"),
            ("engine/storage/src/log/reset.rs", "reset"),
        ],
        checked_by: &[
            Test(RECOVERY, "detects_a_replica_stuck_below_the_log_start_offset"),
            Test(RECOVERY, "detects_a_replica_stuck_inside_a_batch"),
            Test(RECOVERY, "detects_a_replica_stuck_in_a_deleted_epoch"),
            Test(RECOVERY, "detects_deleted_keys_that_reappear"),
        ],
        deviation: "Producer states are rebuilt from the retained batches, not transferred. A producer whose batches are \
            all deleted is unknown to the reset replica, which accepts its next sequence on a retry.",
    },
    Rule {
        name: "unclean elections",
        statement: "An unclean election picks the live replica with the largest (last epoch, log end offset), and is \
            logged as possible data loss.",
        enforced_by: &[
            ("engine/meta/src/unclean_election.rs", "decide"),
            ("engine/meta/src/joining.rs", "leave_isr"),
        ],
        checked_by: &[Test(UNCLEAN, "longest_log_wins_and_data_loss_is_logged")],
        deviation: "",
    },
    Rule {
        name: "below the feature level",
        statement: "Until the feature level rises, commands are applied exactly as the previous release applies them.",
        enforced_by: &[
            ("engine/meta/src/joining.rs", "remove_from_isrs"),
        ],
        checked_by: &[Test(LEVELS, "level_0_gives_the_snapshot_of_the_previous_release")],
        deviation: "",
    },
    Rule {
        name: "raising the feature level",
        statement: "The level rises only while every member runs a release that supports it, and the manifest's format \
            rises durably before anything depends on the level.",
        enforced_by: &[
            ("engine/src/services/upgrades.rs", "check_members"),
            ("engine/meta/src/upgrade.rs", "raise"),
            ("engine/src/node/manifest_file.rs", "raise"),
        ],
        checked_by: &[
            Test(UPGRADES, "member_with_the_old_release_blocks_the_upgrade"),
            Test(LEVELS, "level_does_not_rise_after_a_member_restarted_or_joined"),
            Test(UPGRADES, "manifest_format_is_durable_before_shards_see_the_level"),
        ],
        deviation: "",
    },
    Rule {
        name: "unsupported feature level",
        statement: "A node whose release does not support the cluster's level neither starts nor joins, and one before \
            0.3.0 is rejected at any level.",
        enforced_by: &[
            ("engine/src/peers/hello.rs", "check_release"),
            ("engine/meta/src/member.rs", "check_feature_level"),
            ("engine/meta/src/upgrade.rs", "check_supported"),
        ],
        checked_by: &[
            Test(UPGRADES, "member_that_was_left_out_returns_only_with_the_new_release"),
            Test(UPGRADES, "member_before_0_3_0_is_rejected_with_the_remedy"),
            Test(UPGRADES, "empty_node_joins_only_with_the_new_release"),
        ],
        deviation: "",
    },
];
