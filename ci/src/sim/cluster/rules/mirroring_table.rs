//! The rules of mirroring that have an injected bug. `engine/docs/mirroring.md` has all of them.

use super::Check::Test;
use super::Rule;

const LEADER: &str = "engine/src/services/mirroring/leader.rs";
const SCENARIOS: &str = "ci/src/sim/cluster/mirroring/tests.rs";

pub const RULES: &[Rule] = &[
    Rule {
        name: "continuing a copy",
        statement: "A new session compares the log's last batch with the source's.",
        enforced_by: &[(LEADER, "begin_session")],
        checked_by: &[Test(SCENARIOS, "detects_an_unverified_continuation")],
        deviation: "",
    },
    Rule {
        name: "records deleted at the source",
        statement: "Deleted records are skipped only during the first copy or after a purge, and leave no transaction open.",
        enforced_by: &[(LEADER, "skip_to")],
        checked_by: &[
            Test(SCENARIOS, "detects_skipped_records"),
            Test(
                SCENARIOS,
                "transaction_whose_marker_was_purged_does_not_stay_open",
            ),
        ],
        deviation: "",
    },
    Rule {
        name: "tombstones at the source",
        statement: "A topic stops if the source may have removed a tombstone that was not copied.",
        enforced_by: &[(LEADER, "may_have_missed_tombstones")],
        checked_by: &[Test(SCENARIOS, "detects_missed_tombstones")],
        deviation: "",
    },
    Rule {
        name: "copied group offsets",
        statement: "Group offsets apply only once the records that were written before them are copied.",
        enforced_by: &[("engine/src/services/mirroring/groups.rs", "apply")],
        checked_by: &[Test(SCENARIOS, "detects_offsets_without_their_output")],
        deviation: "",
    },
    Rule {
        name: "promoting a mirror topic",
        statement: "A promotion waits until the copy has reached the source's log end offset.",
        enforced_by: &[("engine/src/services/mirroring/promote.rs", "blocker")],
        checked_by: &[Test(SCENARIOS, "detects_an_early_promotion")],
        deviation: "",
    },
];
