"""The steps that run Cargo's tests and linters."""

import tomllib

import install
import pytest
from cargo_build import BUILD_SECONDS_MAX
from paths import ROOT, TARGET, VENV_PYTHON, harness_file
from steps import CARGO_LANE, Build, Gate, step

pytestmark = CARGO_LANE

# Left to `ci/night` and `cargo test`: they simulate many minutes of a cluster, corrupt every file, crash at every step, or search seeds.
NIGHTLY_RUST_TESTS = [
    "compaction::detects_every_injected_compaction_bug",
    "compaction::last_record_per_key_survives_crash_at_every_disk_step",
    "compaction::last_record_per_key_survives_random_crashes",
    "file_faults::sweep_",
    "replica_moves::move_survives_a_crash_at_every_step",
    "salvage::repair_survives_power_loss_at_every_step",
    "sim::cluster::fitness_tests::degraded_disk",
    "sim::cluster::fitness_tests::lossy_interface",
    "sim::cluster::fitness_tests::slow::",
    "sim::cluster::fitness_tests::slow_interface",
    "sim::cluster::fitness_tests::slow_link",
    "sim::cluster::fitness_tests::ten_minutes_",
    "sim::cluster::operation_tests::random_runs_",
    "sim::cluster::recovery::tests::detects_",
    "sim::cluster::rules::busy_partitions::slow::",
    "sim::cluster::tests::a_few_simulation_runs_pass",
    "sim::cluster::tiering::tests::slow::",
    "tests::consumer_histories::",
]
# Left out of `ci/test`: they run many seeds, crash many times, or wait for timeouts.
SLOW_RUST_TESTS = [
    *NIGHTLY_RUST_TESTS,
    "cluster_status::status_follows_",
    "compaction::read_committed_sees_exactly_the_committed_records",
    "share::tests::histories::members",
    "deletion::recreated_topic_never_uses_old_files",
    "disks::crash_during_segment_deletion_loses_no_later_record",
    "inspect::scrubber_speeds_up_",
    "manifest::stale_manifest_never_loses_acknowledged_records",
    "tests::node::acknowledged_commands_survive_crashes",
    "tests::node::intermittent_descriptor_shortage_loses_nothing",
    "partition_directories::crash_during_directory_creation_loses_nothing",
    "sim::cluster::rules::coordinators::",
    "sim::cluster::rules::copies::uncommitted_records_are_deleted_",
    "sim::cluster::rules::elections::",
    "sim::cluster::rules::handovers::",
    "sim::cluster::rules::registry::idempotency_key_lasts_",
    "sim::cluster::rules::registry::lost_response_",
    "sim::cluster::rules::registry::racing_nodes_",
    "sim::cluster::rules::restores::",
    "sim::cluster::tests::share_groups_outlive_",
    "sim::cluster::tests::transactions_outlive_",
    "systemd::node_that_waits_",
]
# Only client suites test these.
CRATES_WITHOUT_TESTS = {"bin/http/records", "net/client/manage"}
MEMBERS = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]
CARGO_TEST = ["cargo", "test", "--locked", "--no-fail-fast"]


def skipping(tests):
    return ["--", *(word for test in tests for word in ("--skip", test))]


@step(Gate.QUICK, 2400, Build.TESTS)
def test_unit(run, tally, full):
    """the Rust tests (cargo test); the slow ones only with --full"""
    tally.count_cargo(*run(*CARGO_TEST, *skipping(NIGHTLY_RUST_TESTS if full else SLOW_RUST_TESTS)))


@step(Gate.NIGHT, 3600, Build.TESTS)
def test_unit_slowest(run, tally):
    """the Rust tests that --full leaves out"""
    tally.count_cargo(*run(*CARGO_TEST, "--tests", "--", *NIGHTLY_RUST_TESTS))


@step(Gate.NIGHT, 1500, Build.TESTS)
def test_coordinators(run, tally):
    """a thousand random histories each of groups, transactions and share groups; `unit` runs the first few hundred"""
    tests = ["tests::histories", "tests::consumer_histories", "tests::streams::histories"]
    tally.count_cargo(*run(*CARGO_TEST, "--tests", "--", *tests, env={"COORDINATOR_SEEDS": "1000"}))


@step(Gate.NIGHT, BUILD_SECONDS_MAX)
@pytest.mark.parametrize("member", MEMBERS)
def test_crates(run, tally, member):
    """`cargo test -p` builds and passes for each crate on its own

    The workspace build unifies features, which hides those that a crate forgets to enable.
    """
    crate = tomllib.loads((ROOT / member / "Cargo.toml").read_text())["package"]["name"]
    tally.count_cargo(*run(*CARGO_TEST, "-p", crate, *skipping(SLOW_RUST_TESTS)), may_be_empty=member in CRATES_WITHOUT_TESTS)


@step(Gate.NIGHT, BUILD_SECONDS_MAX)
@pytest.mark.parametrize("crate", ["wire", "schema"])
def test_oracles(run, tally, crate):
    """the codec and the schema formats against kafka-protocol, apache-avro and jsonschema"""
    tally.count_cargo(*run(*CARGO_TEST, "-p", f"millrace-{crate}", "--features", "oracle", env={"WIRE_VALUES": "3"}))


@step(Gate.NIGHT, BUILD_SECONDS_MAX)
def test_verify(run, tally):
    """format, clippy, the rules of ci/tidy, linters and type checkers (ci/verify, which .ci/run also runs)"""
    tally.count_lines(*run("ci/verify"), total=r"(\d+) passed, (\d+) failed, 0 skipped(?=\n\Z)")


@step(Gate.NIGHT, 600, Build.EXAMPLE)
def test_instructions(run, tally):
    """instructions of the produce path against their budget (needs valgrind)"""
    install.need("valgrind")
    tally.count_lines(*run(VENV_PYTHON, harness_file("instructions.py"), "--example", TARGET / "dist" / "examples" / "produce_path"))
