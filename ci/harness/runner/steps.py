"""The steps of a run, each by a name that `--only` takes. A step counts into the report and never raises past `run`."""

import os
import re
import sys
import time
import tomllib
from dataclasses import dataclass

import broker
import hosts
import image
import install
import old_release
import pytest_results
import shell
from cargo_build import BUILD_SECONDS_MAX, Build
from cluster import NODES, Local
from paths import CLIENTS, HARNESS, HARNESS_PYTHONPATH, LOGS, MILLRACE, MILLRACE_DIST, ROOT, VENV_PYTHON, harness_file


# Simulation runs from seed 0, for one node and for a cluster. `ci/night` runs more, from a random seed.
SIM_SEEDS = 60
SIM_SEEDS_FULL = 1000
CLUSTER_SEEDS = 10
CLUSTER_SEEDS_FULL = 200
# With several data directories; `unit` runs a few.
DISK_SEEDS_FULL = 300
CLUSTER_DISK_SEEDS_FULL = 40
# With reassignments and node operations.
OPERATION_SEEDS_FULL = 40
# With lost disks, bit rot and their remedies, under every durability setting.
DURABILITY_SEEDS_FULL = 60
# With default settings and intermittent faults.
AVAILABILITY_SEEDS_FULL = 30
# With default settings and one lost disk of three.
DEFAULTS_SEEDS_FULL = 30
# With a model of another cluster as the source.
MIRRORING_SEEDS_FULL = 40
# Of each kind of cluster run.
TIERED_SEEDS_FULL = 10
# For each kind of coordinator; `unit` runs the first few hundred.
COORDINATOR_SEEDS = 1000
# Histories within which each deliberate bug has to be caught.
PLANT_SEEDS = 1000
CLUSTER_PLANT_SEEDS = 500
# Power cuts under load, for each file system.
POWER_CUTS = 3
POWER_CUTS_LONG = 50
# Left to `--full` and `cargo test`: they run many seeds, crash at every disk operation, or wait for timeouts.
SLOW_RUST_TESTS = [
    "cluster_status::status_follows_",
    "compaction::detects_every_injected_compaction_bug",
    "compaction::last_record_per_key_survives_crash_at_every_disk_step",
    "compaction::last_record_per_key_survives_random_crashes",
    "compaction::read_committed_sees_exactly_the_committed_records",
    "share::tests::histories::members",
    "tests::consumer_histories::",
    "deletion::recreated_topic_never_uses_old_files",
    "sim::cluster::rules::busy_partitions::slow::",
    "sim::cluster::tiering::tests::slow::",
    "disks::crash_during_segment_deletion_loses_no_later_record",
    "file_faults::sweep_",
    "inspect::scrubber_speeds_up_",
    "manifest::stale_manifest_never_loses_acknowledged_records",
    "tests::node::acknowledged_commands_survive_crashes",
    "tests::node::intermittent_descriptor_shortage_loses_nothing",
    "partition_directories::crash_during_directory_creation_loses_nothing",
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
    "sim::cluster::rules::coordinators::",
    "sim::cluster::rules::copies::uncommitted_records_are_deleted_",
    "sim::cluster::rules::elections::",
    "sim::cluster::rules::handovers::",
    "sim::cluster::rules::registry::idempotency_key_lasts_",
    "sim::cluster::rules::registry::lost_response_",
    "sim::cluster::rules::registry::racing_nodes_",
    "sim::cluster::rules::restores::",
    "sim::cluster::tests::a_few_simulation_runs_pass",
    "sim::cluster::tests::share_groups_outlive_",
    "sim::cluster::tests::transactions_outlive_",
    "systemd::node_that_waits_",
]
SKIP_SLOW = [word for test in SLOW_RUST_TESTS for word in ("--skip", test)]
# Only client suites test these.
CRATES_WITHOUT_TESTS = {"bin/http/records", "net/client/manage"}
# `ci/night` has a year.
CHURN_DAYS = 56
# Shards that are brokers of their own, in the suite that has them.
CORES = 2
# The suites whose broker has many shards behind one address.
MANY_SHARDS = {"aiokafka": 8}
# The shards of the reference server, with the memory that fits a test machine.
REFERENCE_SIZES = ("--shards", "64", "--memory", "8GiB")
# Kafka's default of 3 s, in which more members may come, is for groups larger than those of the suites.
REBALANCE_DELAY = ["--set", "group.initial.rebalance.delay.ms=100"]


# What the instructions of the produce path are counted of.
EXAMPLE = "produce_path"


@dataclass
class Options:
    broker: str
    binary: str
    kills: int
    seed: str | None
    full: bool = False


class Run:
    # The shards and the memory of the brokers of client suites, if not the usual ones.
    sizes: tuple[str, ...] = ()

    def __init__(self, report, options):
        self.report = report
        self.options = options
        self.test_build = Build("build", ["cargo", "test", "--locked", "--no-run"], report.say)
        # Cargo builds a package's binary along with its tests. `cargo build` would select other features, and share few artifacts.
        self.broker_build = Build("build-broker", ["cargo", "test", "--locked", "--no-run", "--test", "serve"], report.say)
        # Two commands: the example enables the feature `sim`, which Cargo would also enable in a broker built along with it.
        dist = ["nice", "cargo", "build", "--locked", "--profile", "dist", "-p", "millrace"]
        self.dist_build = Build("release", dist, report.say)
        self.example_build = Build("build-example", [*dist, "--example", EXAMPLE], report.say)

    def harness(self):
        log = LOGS / "harness.log"
        command = [sys.executable, "-m", "unittest", "-v", "test_harness", "test_hostile", "test_judge", "test_peers", "test_kafka_suite", "test_answers", "test_lint", "test_compatibility", "test_power", "test_bench", "test_fairness", "test_disk_bandwidth", "test_results", "test_tiering", "test_cargo_build", "test_pytest_results", "test_termination"]
        env = {"PYTHONDONTWRITEBYTECODE": "1", "PYTHONPATH": os.pathsep.join([HARNESS_PYTHONPATH, str(ROOT / "perf" / "bench")])}
        code = shell.run(command, log, 60, cwd=HARNESS, env=env)
        text = log.read_text(errors="replace")
        passed = len(re.findall(r" \.\.\. ok$", text, re.MULTILINE))
        self.report.ok(passed)
        self.report.say(f"harness: {passed} passed")
        if code != 0 or passed == 0:
            self.report.fail("harness", f"exit code {code}:\n{shell.tail(log)}")

    # Rust -----------------------------------------------------------------------------------------------------------

    def build(self) -> None:
        self.test_build.ensure()
        self.report.prepared("build: done")

    def install(self) -> None:
        install.python()
        install.java()
        self.report.prepared("install: done")

    def verify(self):
        log = LOGS / "verify.log"
        code = shell.run(["nice", "ci/verify"], log, BUILD_SECONDS_MAX, cwd=ROOT)
        self.count_lines("verify", log, code, None)

    def unit(self):
        self.cargo_test("unit", ["--", *([] if self.options.full else SKIP_SLOW)], {})

    def coordinators(self):
        # The binaries are those of `unit`.
        env = {"COORDINATOR_SEEDS": str(COORDINATOR_SEEDS)}
        self.cargo_test("coordinators", ["--tests", "--", "tests::histories", "tests::consumer_histories", "tests::streams::histories"], env)

    def crates(self) -> None:
        """The workspace build unifies features, which hides those that a crate forgets to enable."""
        members = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]
        for member in members:
            crate = tomllib.loads((ROOT / member / "Cargo.toml").read_text())["package"]["name"]
            build = Build(f"build-{crate}", ["cargo", "test", "--locked", "--no-run", "-p", crate], self.report.say)
            try:
                self.cargo_test(crate, ["-p", crate, "--", *SKIP_SLOW], {}, build, may_be_empty=member in CRATES_WITHOUT_TESTS)
            except shell.CommandFailed as error:
                self.report.fail(crate, str(error))

    def oracles(self) -> None:
        for crate in ("wire", "schema"):
            arguments = ["-p", f"millrace-{crate}", "--features", "oracle"]
            build = Build(f"build-oracle-{crate}", ["nice", "cargo", "test", "--locked", "--no-run", *arguments], self.report.say)
            self.cargo_test(f"oracle-{crate}", arguments, {}, build)

    def cargo_test(self, name, arguments, env, build=None, may_be_empty=False):
        log = LOGS / f"{name}.log"
        (build or self.test_build).ensure()
        started = time.monotonic()
        command = ["cargo", "test", "--locked", "--no-fail-fast", *arguments]
        code = shell.run(command, log, self._guard(1500), cwd=ROOT, env=env)
        text = log.read_text(errors="replace")
        counted = count_cargo(text)
        self.report.ok(counted.passed)
        for test in counted.failures:
            self.report.fail(f"{name}/{test}")
        if counted.ignored:
            self.report.skip(f"{name}/ignored", f"{counted.ignored} ignored tests", counted.ignored)
        self.report.say(f"{name}: {counted.passed} passed, {len(counted.failures)} failed ({time.monotonic() - started:.0f} s)")
        if counted.failures:
            self.report.show(said_by_failures(text) or shell.tail(log, 80))
        if code != 0 and not counted.failures:
            self.report.fail(name, f"cargo test ended with {code}:\n{shell.tail(log)}")
        if code == 0 and counted.passed == 0 and not may_be_empty:
            self.report.fail(name, "no test was run")

    def sim(self):
        self.run_histories("sim", SIM_SEEDS_FULL if self.options.full else SIM_SEEDS)
        self.run_histories("clusters", CLUSTER_SEEDS_FULL if self.options.full else CLUSTER_SEEDS, "--cluster")
        if self.options.full:
            self.run_histories("sim-disks", DISK_SEEDS_FULL, "--disks")
            self.run_histories("clusters-disks", CLUSTER_DISK_SEEDS_FULL, "--cluster", "--disks")
            self.run_histories("clusters-operations", OPERATION_SEEDS_FULL, "--cluster", "--operations")
            self.run_histories("clusters-durability", DURABILITY_SEEDS_FULL, "--cluster", "--durability")
            self.run_histories("clusters-availability", AVAILABILITY_SEEDS_FULL, "--cluster", "--availability")
            self.run_histories("clusters-defaults", DEFAULTS_SEEDS_FULL, "--cluster", "--defaults")
            self.run_histories("clusters-mirroring", MIRRORING_SEEDS_FULL, "--cluster", "--mirroring")
            for kind in ([], ["--disks"], ["--operations"], ["--durability"], ["--mirroring"]):
                self.run_histories("clusters-tiered" + "".join(kind)[1:], TIERED_SEEDS_FULL, "--cluster", "--tiered", *kind)

    def run_histories(self, name, seeds, *kind):
        log = LOGS / f"{name}.log"
        started = time.monotonic()
        code = shell.run(["nice", "ci/sim", "--seeds", str(seeds), *kind], log, BUILD_SECONDS_MAX, cwd=ROOT)
        self.count_histories(name, seeds, log, code, time.monotonic() - started)

    def costs(self) -> None:
        for name, options in (("costs", ["--costs"]), ("churn", ["--churn", str(CHURN_DAYS)])):
            log, started = LOGS / f"{name}.log", time.monotonic()
            code = shell.run(["nice", "ci/sim", *options], log, BUILD_SECONDS_MAX, cwd=ROOT)
            self.count_histories(name, 1, log, code, time.monotonic() - started)

    def known_seeds(self) -> None:
        log, started = LOGS / "known-seeds.log", time.monotonic()
        code = shell.run(["nice", "ci/sim", "--known-seeds"], log, BUILD_SECONDS_MAX, cwd=ROOT)
        self.count_lines("known-seeds", log, code, time.monotonic() - started)

    def model(self) -> None:
        log, started = LOGS / "model.log", time.monotonic()
        code = shell.run(["nice", "ci/model/run"], log, BUILD_SECONDS_MAX, cwd=ROOT)
        self.count_lines("model", log, code, time.monotonic() - started)

    def plants(self):
        self.trial("plants", ["--seeds", str(PLANT_SEEDS)])
        self.trial("plants-of-clusters", ["--cluster", "--seeds", str(CLUSTER_PLANT_SEEDS)])

    def trial(self, name, options):
        log = LOGS / f"{name}.log"
        code = shell.run(["ci/sim", "--plants", *options], log, BUILD_SECONDS_MAX, cwd=ROOT)
        text = log.read_text(errors="replace")
        ended = re.search(r"^(\d+) plants, (\d+) escaped$", text, re.MULTILINE)
        if not ended:
            self.report.fail(name, f"did not come to its end (exit code {code}):\n{shell.tail(log)}")
            return
        plants, escaped = int(ended[1]), int(ended[2])
        self.report.ok(plants - escaped)
        self.report.say(f"{name}: {plants - escaped} of {plants} caught")
        if escaped or code != 0 or plants == 0:
            self.report.fail(name, f"exit code {code}:\n{shell.tail(log)}")

    def count_histories(self, name, seeds, log, code, seconds):
        text = log.read_text(errors="replace")
        ended = re.search(r"^(\d+) histories, (\d+) violations$", text, re.MULTILINE)
        if not ended or int(ended[1]) != seeds:
            self.report.fail(name, f"did not come to its end (exit code {code}):\n{shell.tail(log)}")
            return
        histories, violations = int(ended[1]), int(ended[2])
        self.report.ok_seeds(histories - violations)
        for failure in re.findall(r"^(seed \d+: .*)$", text, re.MULTILINE):
            self.report.fail(f"{name}/{failure}")
        self.report.say(f"{name}: {histories} runs, {violations} violations ({seconds:.0f} s)")
        if code != (1 if violations else 0):
            self.report.fail(f"{name}/exit", f"exit code {code}:\n{shell.tail(log)}")

    def _builds_broker(self) -> bool:
        return self.options.broker != "kafka" and self.options.binary == str(MILLRACE)

    def _binary(self, dist: bool = False) -> str:
        """Returns the broker under test, building it first unless the command line names one."""
        if not self._builds_broker():
            return self.options.binary
        if dist:
            self.dist_build.ensure()
            return str(MILLRACE_DIST)
        if not self.test_build.succeeded:
            self.broker_build.ensure()
        return str(MILLRACE)

    def release(self):
        if self._builds_broker():
            self.dist_build.ensure()
            self.report.prepared("release: built")

    def instructions(self):
        if not self._builds_broker():
            return
        install.need("valgrind")
        self.example_build.ensure()
        log = LOGS / "instructions.log"
        program = ROOT / "target" / "dist" / "examples" / EXAMPLE
        code = shell.run([sys.executable, harness_file("instructions.py"), "--example", program], log, self._guard(600))
        self.count_lines("instructions", log, code, None)

    # Clients --------------------------------------------------------------------------------------------------------

    def kafka_python(self, nodes=1):
        self._python_suite("kafka_python", nodes=nodes)

    def confluent(self, nodes=1):
        """On one node, each shard is advertised as a broker of its own."""
        self._python_suite("confluent", CORES, nodes)

    def aiokafka(self, nodes=1):
        self._python_suite("aiokafka", nodes=nodes)

    def _python_suite(self, name, brokers=1, nodes=1):
        install.python()
        self._suite(name, [VENV_PYTHON, CLIENTS / "python" / f"suite_{name}.py"], brokers=brokers, nodes=nodes)

    def java(self, nodes=1):
        install.java()
        classes = f"{install.JAVA_CLASSES}:{install.JAVA_LIBS}/*"
        self._suite("java", ["java", "-Xmx512m", "-cp", classes, "Suite"], nodes=nodes)

    def kafka_tools(self, nodes=1):
        """Kafka's own command line, all of it in one JVM."""
        install.reference_tools()
        install.python()
        suite = CLIENTS / "python" / "suite_kafka_tools.py"
        env = {"TOOLS_LIBS": str(install.TOOLS_LIBS), "TOOLS_RUNNER": str(CLIENTS / "tools" / "Tools.java")}
        self._suite("kafka-tools", [VENV_PYTHON, suite], env, nodes=nodes)

    def java_on_cluster(self):
        self.java(NODES)

    def confluent_on_cluster(self) -> None:
        self.confluent(NODES)

    def suites_on_cluster(self):
        for suite in (self.kafka_python, self.confluent, self.aiokafka, self.java, self.kafka_tools):
            suite(NODES)

    def suites_on_64_shards(self) -> None:
        for nodes in (1, NODES):
            self.sizes = REFERENCE_SIZES
            try:
                for suite in (self.kafka_python, self.confluent, self.aiokafka, self.java, self.kafka_tools):
                    suite(nodes)
            finally:
                self.sizes = ()

    def peers(self):
        """The part of `peers-all` that every run has."""
        install.python()
        # The first run also compiles librdkafka.
        self._program("peers", 1800)

    def peers_all(self):
        install.python()
        self._program("peers", 3600, ["--all"])

    def kafka_tests(self) -> None:
        install.kafka_tests()
        self._program("kafka_suite", 900, step="kafka-tests")

    def kafka_tests_all(self) -> None:
        install.kafka_tests()
        self._program("kafka_suite", 7200, ["--all"], "kafka-tests-all")

    def _suite(self, name, command, env=None, brokers=1, nodes=1):
        """Runs a client suite against a broker of its own, whose clean stop is one more test.

        With more brokers it is one node whose shards are as many; with more nodes it is a cluster, of which the suite is told
        one address. Apache Kafka is always one.
        """
        self._binary()
        if self.options.broker == "kafka":
            brokers = nodes = 1
        if self.sizes:
            name, brokers = f"{name}-on-64-shards", 1
        if nodes > 1:
            name, brokers = f"{name}-on-cluster", 1
            process = Local(name, self.options.binary, REBALANCE_DELAY, self.sizes).with_mixed_backends()
        else:
            process = self._broker(name, brokers)
        env = {**(env or {}), "BROKERS": str(brokers * nodes)}
        log = LOGS / f"suite-{name}.log"
        try:
            process.start()
            started = time.monotonic()
            code = shell.run([*command, process.bootstrap.split(",")[0]], log, self._guard(900), env=env)
            self.count_lines(name, log, code, time.monotonic() - started)
            if brokers > 1:
                self._crossed_none(name, process)
            process.stop()
            self.report.ok()
        except broker.BrokerFailed as error:
            self.report.fail(f"{name}/broker", str(error))
        finally:
            process.remove()

    def _crossed_none(self, name, process):
        """Whoever follows metadata talks to the shard that has the partition, always."""
        counts = process.metric("millrace_requests_crossed_total")
        if not counts or any(counts.values()):
            self.report.fail(f"{name}/crossed", f"requests for another shard: {counts}")
        else:
            self.report.ok()

    def _broker(self, name, brokers=1):
        log = LOGS / f"broker-{name}.log"
        if self.options.broker == "kafka":
            install.reference_broker()
            return broker.Kafka(name, log)
        cores = ["--shards", brokers, "--advertise-cores"] if brokers > 1 else []
        if brokers == 1 and name in MANY_SHARDS:
            cores = ["--shards", MANY_SHARDS[name], "--memory", f"{128 * MANY_SHARDS[name]}MiB"]
        return broker.Millrace(name, self.options.binary, options=[*REBALANCE_DELAY, *cores, *self.sizes], log=log)

    def answers(self):
        """Apache Kafka runs beside the broker, which may be another Kafka."""
        install.asker()
        self._program("answers", 900)

    def answers_with_rights(self):
        install.asker()
        self._program("answers", 900, ["--rights"], "answers-with-rights")

    def answers_on_cluster(self):
        install.asker()
        self._program("answers", 900, ["--nodes", str(NODES)], "answers-on-cluster")

    def answers_long(self):
        install.asker()
        self._program("answers", 3600, ["--long"], "answers-long")

    def e2e(self) -> None:
        install.python()
        log, results = LOGS / "e2e.log", LOGS / "e2e.xml"
        command = [VENV_PYTHON, "-B", "-m", "pytest", ROOT / "ci" / "e2e", f"--binary={self._binary()}", f"--junit-xml={results}"]
        code = shell.run([*command, *([] if self.options.full else ["-m", "not slow"])], log, self._guard(2700 if self.options.full else 900))
        pytest_results.count(self.report, "e2e", results, code, log)

    # The process ----------------------------------------------------------------------------------------------------

    def seed(self):
        self._program("seed", 300)

    def process(self):
        self._program("process", 600)

    def groups_restart(self):
        """Of the client suites the one that starts and stops its broker itself."""
        install.python()
        if self.options.broker == "kafka":
            install.reference_broker()
        self._binary()
        log = LOGS / "groups-restart.log"
        started = time.monotonic()
        options = ["--broker", self.options.broker, "--binary", self.options.binary]
        command = [VENV_PYTHON, CLIENTS / "python" / "suite_restart.py", *options]
        code = shell.run(command, log, self._guard(300), env={"PYTHONPATH": HARNESS_PYTHONPATH})
        self.count_lines("groups-restart", log, code, time.monotonic() - started)

    def hostile(self):
        # Its limits on memory and time hold for an optimized broker.
        self._program("hostile", 300, dist=True)

    def hostile_long(self):
        self._program("hostile", 1800, ["--long"], "hostile-long", dist=True)

    def file_faults(self):
        self._program("file_faults", 1200, step="file-faults")

    def logtools(self):
        # Demands java and mvn before anything is built.
        install.reference_broker()
        install.reference_tools()
        self._program("logtools", 900)

    def releases(self):
        install.need("gcc")
        self._program("releases", 1500, ["--full"] if self.options.full else [])

    def security(self):
        install.need("openssl")
        self._program("security", 300)

    def logins(self):
        install.need("openssl")
        install.java()
        install.node()
        install.reference_tools()
        self._program("logins", 300)

    def disks(self):
        install.loop_devices(image.TOOLS)
        try:
            install.need(*image.XFS_TOOLS, *image.BTRFS_TOOLS)
        except install.Missing as missing:
            # The program says what is left out for want of it.
            self.report.say(f"disks: {missing}")
        self._program("disks", 300)

    def jbod(self) -> None:
        self._program("jbod", 600)

    def jbod_disks(self) -> None:
        install.loop_devices([*image.TOOLS, *image.XFS_TOOLS])
        install.reference_tools()
        self._program("jbod_disks", 1200, step="jbod-disks")

    def package(self):
        if os.geteuid() != 0:
            raise install.Missing("needs root, for a root of its own")
        install.need("dpkg-deb", "objdump", "strip", "man", "unshare", "prlimit")
        self._program("package", 600, dist=True)

    def intact_copies(self) -> None:
        self._program("intact_copies", 1200, step="intact-copies")

    def crash(self):
        self._program("crash", 300 + 20 * self.options.kills, ["--kills", str(self.options.kills), *self._seed()])

    def power(self) -> None:
        self._power("power", 600, POWER_CUTS)

    def power_long(self) -> None:
        self._power("power-long", 3600, POWER_CUTS_LONG)

    def _power(self, step: str, seconds_max: int, cuts: int) -> None:
        install.loop_devices([*image.TOOLS, *image.XFS_TOOLS])
        install.volatile_disk()
        self._program("power", seconds_max, ["--cuts", str(cuts), *self._seed()], step)

    def fallback(self) -> None:
        install.java()
        install.loop_devices([*image.TOOLS, *image.XFS_TOOLS])
        install.volatile_disk()
        self._program("fallback", 1800)

    def container(self) -> None:
        install.container_tools()
        self._program("container", 1800, dist=True)

    def chart(self) -> None:
        install.chart_tools()
        install.loop_devices(image.TOOLS)
        self._program("chart", 1800, dist=True)

    def repository(self) -> None:
        install.repository_tools()
        self._program("repository", 600)

    def compatibility(self) -> None:
        install.need("openssl")
        self._program("compatibility", 1800)

    def failover(self):
        self._program("failover", 600, self._seed())
        self._program("peer_tls", 300, self._seed())

    def ingest(self) -> None:
        install.java()
        self._program("ingest", 1200)

    def benchmarks(self) -> None:
        self._program("benchmarks", 300)

    def disk_benchmark(self) -> None:
        install.loop_devices([*image.TOOLS, *image.XFS_TOOLS])
        self._program("benchmarks", 600, ["--disks"], step="disk-benchmark")

    def memory(self) -> None:
        # An unoptimized broker is too slow to reach the limits.
        self._program("memory", 900, dist=True)

    def memory_long(self) -> None:
        self._program("memory", 3600, ["--nodes", str(NODES), "--soak-seconds", "900"], "memory-long", dist=True)

    def replica_recovery(self) -> None:
        self._program("replica_recovery", 2400, step="replica-recovery")

    def leader_changes(self) -> None:
        self._program("leader_changes", 1200, step="leader-changes")

    def lagging_follower(self) -> None:
        self._need_hosts()
        self._program("leader_changes", 600, ["--slow-link"], step="lagging-follower")

    def node_operations(self) -> None:
        install.java()
        install.reference_tools()
        install.go_client()
        self._program("node_operations", 900, step="node-operations")

    def internal_topics(self) -> None:
        install.reference_broker()
        self._program("internal_topics", 900, step="internal-topics")

    def cluster_recovery(self) -> None:
        self._program("cluster_recovery", 1200, step="cluster-recovery")

    def reassignment_answers(self) -> None:
        install.asker()
        self._program("reassignment_answers", 600, step="reassignment-answers")

    def examples(self) -> None:
        self._program("examples", 900)

    def alerts(self) -> None:
        install.need("openssl", "prlimit")
        install.prometheus("promtool")
        self._program("alerts", 1200)

    def api(self) -> None:
        self._http_suite("console", "api", ["--nodes", "1", "--shards", "2", "--topics", "20", "--no-browser"])

    def console(self) -> None:
        install.browser_driver()
        self._http_suite("console", "console", ["--nodes", "1"])

    def console_on_cluster(self) -> None:
        install.browser_driver()
        self._http_suite("console", "console-on-cluster", ["--nodes", str(NODES)])

    def registry(self) -> None:
        install.need("openssl")
        self._http_suite("registry", "registry", ["--nodes", "1"])

    def registry_on_cluster(self) -> None:
        self._http_suite("registry", "registry-on-cluster", ["--nodes", str(NODES)])

    def serializers(self) -> None:
        install.serializers()
        self._http_suite("serializers", "serializers", [])

    def _http_suite(self, directory: str, step: str, options: list[str]) -> None:
        if self.options.broker == "kafka":
            self.report.skip(step, "is about Millrace's own process")
            return
        install.need("curl")
        install.python()
        command = [VENV_PYTHON, CLIENTS / directory / "suite.py", "--binary", self._binary(), *options]
        log, started = LOGS / f"{step}.log", time.monotonic()
        code = shell.run(command, log, self._guard(900))
        self.count_lines(step, log, code, time.monotonic() - started)

    def upgrade(self) -> None:
        install.need("git")
        # The program builds the old release itself. Its 8 MiB metadata commands stall an unoptimized broker for longer than a session.
        self._program("upgrade", BUILD_SECONDS_MAX, dist=True)

    def identity(self) -> None:
        if os.geteuid() != 0:
            raise install.Missing("needs root, for a network of its own")
        install.need(*hosts.TOOLS)
        self._program("identity", 900)

    def manual(self) -> None:
        if os.geteuid() != 0:
            raise install.Missing("needs root, for a network of its own")
        install.need(*hosts.TOOLS, "openssl", "git")
        install.reference_broker()
        install.reference_tools()
        # The program's network namespace has no access to the crate registry.
        try:
            old_release.binary()
        except old_release.Unavailable as error:
            raise install.Missing(str(error)) from error
        self._program("manual", BUILD_SECONDS_MAX)

    def network(self):
        self._network(600, [])

    def fitness(self) -> None:
        self._need_hosts()
        install.need("nft", "curl", *image.XFS_TOOLS)
        install.java()
        install.go_client()
        self._program("fitness", 600)

    def network_long(self):
        self._network(5400, ["--rounds", "20"])

    def anomalies(self):
        self._anomalies(900, [])

    def anomalies_long(self):
        self._anomalies(7200, ["--minutes", "60"])

    def _anomalies(self, seconds_max, options):
        self._need_hosts()
        install.need("gcc")
        install.java()
        self._program("anomalies", seconds_max, [*options, *self._seed()])

    def _network(self, seconds_max, options):
        self._need_hosts()
        install.reference_tools()
        self._program("network", seconds_max, [*options, *self._seed()])

    def _need_hosts(self):
        if os.geteuid() != 0:
            raise install.Missing("needs root, for a network of its own")
        install.need(*hosts.TOOLS, "java")
        install.loop_devices(image.TOOLS)

    def _seed(self):
        return ["--seed", self.options.seed] if self.options.seed else []

    # Transactions, and what is built on them -------------------------------------------------------------------------

    def streams(self):
        install.streams()
        self._program("streams", 600, self._seed())

    def streams_on_cluster(self):
        install.streams()
        self._program("streams", 900, ["--nodes", "3", *self._seed()], "streams-on-cluster")

    def streams_long(self):
        install.streams()
        self._program("streams", 2400, ["--long", *self._seed()], "streams-long")

    def connect(self):
        install.connect()
        self._program("connect", 600)

    def connect_on_cluster(self):
        install.connect()
        self._program("connect", 900, ["--nodes", str(NODES)], "connect-on-cluster")

    def connect_long(self):
        install.connect()
        self._program("connect", 2400, ["--long"], "connect-long")

    def torture(self):
        install.java()
        self._program("torture", 600, self._seed())

    def torture_on_cluster(self):
        install.java()
        self._program("torture", 900, ["--nodes", "3", *self._seed()], "torture-on-cluster")

    def torture_long(self):
        install.java()
        self._program("torture", 2400, ["--long", *self._seed()], "torture-long")

    def _guard(self, seconds: int) -> int:
        """The time after which a step counts as hung. The lanes of `--full` slow each other down."""
        return 3 * seconds if self.options.full else seconds

    def _program(self, name, seconds_max, options=(), step=None, dist=False):
        """Runs a program of the harness; its log and its results are named after the step."""
        if self.options.broker == "kafka" and name in ("kafka_suite", "process", "hostile", "logtools", "file_faults", "releases", "package", "disks", "jbod", "jbod_disks", "power", "fallback", "container", "chart", "repository", "compatibility", "security", "logins", "failover", "peer_tls", "network", "fitness", "anomalies", "replica_recovery", "upgrade", "ingest", "memory", "identity", "manual", "node_operations", "leader_changes", "cluster_recovery", "reassignment_answers", "examples", "alerts", "benchmarks"):
            self.report.skip(name, "is about Millrace's own process")
            return
        install.python()
        binary = self._binary(dist)
        started = time.monotonic()
        step = step or name
        log = LOGS / f"{step}.log"
        command = [VENV_PYTHON, harness_file(f"{name}.py"), "--broker", self.options.broker, "--binary", binary]
        code = shell.run([*command, *options], log, self._guard(seconds_max))
        self.count_lines(step, log, code, time.monotonic() - started)

    def count_lines(self, name, log, code, seconds):
        """Counts the `ok NAME`, `FAIL NAME: why` and `skip NAME: why` lines of a program's log; `note TEXT` is passed on."""
        text = log.read_text(errors="replace")
        passed = len(re.findall(r"^ok \S", text, re.MULTILINE))
        failures = re.findall(r"^FAIL (.*)$", text, re.MULTILINE)
        for note in re.findall(r"^note (.*)$", text, re.MULTILINE):
            self.report.say(f"{name}: {note}")
        self.report.ok(passed)
        for left_out, why in re.findall(r"^skip (\S+): (.*)$", text, re.MULTILINE):
            self.report.skip(f"{name}/{left_out}", why)
        for failure in failures:
            self.report.fail(f"{name}/{failure}")
        took = f" ({seconds:.0f} s)" if seconds else ""
        self.report.say(f"{name}: {passed} passed, {len(failures)} failed{took}")
        if failures:
            self.report.show(shell.tail(log))
        ran = re.search(r"^ran (\d+)$", text, re.MULTILINE)
        if name != "verify" and not (ran and int(ran[1]) == passed + len(failures)):
            self.report.fail(f"{name}/end", f"did not come to its end (exit code {code}):\n{shell.tail(log)}")
        elif code != (1 if failures else 0):
            self.report.fail(f"{name}/exit", f"exit code {code}:\n{shell.tail(log)}")
        elif passed + len(failures) == 0:
            self.report.fail(f"{name}/empty", "no test was run")

    def run(self, name):
        self.report.say(f"-- {name}")
        try:
            getattr(self, name.replace("-", "_"))()
        except install.Missing as missing:
            self.report.skip(name, str(missing))
        except (shell.CommandFailed, OSError) as error:
            self.report.fail(name, str(error))


STEPS = {
    "harness": "the harness itself: that it sees losses, duplicates and failures",
    "build": "the Rust tests, the simulator and the broker, in the dev profile",
    "install": "the Python and Java clients",
    "verify": "format, clippy, the rules of ci/tidy, linters and type checkers (ci/verify)",
    "unit": "the Rust tests (cargo test); the slowest only with --full",
    "crates": "`cargo test -p` builds and passes for each crate on its own",
    "oracles": "the codec and the schema formats against kafka-protocol, apache-avro and jsonschema",
    "e2e": "the end-to-end tests in ci/e2e (pytest); with --full, those of tiered storage need SeaweedFS or micromamba",
    "coordinators": "thousands of random histories of groups, transactions and share groups",
    "sim": "histories of a simulated node, and of three (ci/sim, ci/sim --cluster)",
    "costs": "I/O, messages, sockets and memory grow no faster than the work, and level off under churn (ci/sim --costs, --churn)",
    "known-seeds": "each injected bug is detected at its known seed (ci/sim --known-seeds)",
    "model": "the model of replication holds with all of its rules, and fails without each (ci/model/run)",
    "plants": "deliberate bugs, each of which the simulation has to catch (ci/sim --plants)",
    "release": "the build for packages, which `package`, `hostile`, `memory` and `upgrade` run against",
    "instructions": "instructions of the produce path against their budget (needs valgrind)",
    "seed": "the first example: ten records with the Python client's defaults on port 9092",
    "kafka-python": "client suite",
    "confluent": "client suite (confluent-kafka, librdkafka)",
    "aiokafka": "client suite",
    "java": "client suite (needs java, mvn)",
    "kafka-tools": "Kafka's own command-line tools (needs java, mvn)",
    "java-on-cluster": "the Java suite, against three nodes",
    "confluent-on-cluster": "the confluent-kafka suite, against three nodes",
    "suites-on-cluster": "all client suites, against three nodes",
    "suites-on-64-shards": "all client suites, against one node and three with 64 shards each",
    "peers": "the tests that other projects ship in their packages: kafka-python, the crate rdkafka, some of franz-go (needs go)",
    "peers-all": "all of them, also librdkafka's of logins; also as --peers (needs go)",
    "kafka-tests": "a selection of Apache Kafka's own integration tests, with Millrace as their brokers (needs java, mvn)",
    "kafka-tests-all": "every class in ci/peers/kafka/classes.txt (needs java, mvn)",
    "answers": "Apache Kafka and Millrace answer the same requests alike, field by field (needs java, mvn)",
    "answers-with-rights": "the same as users who may do little",
    "answers-on-cluster": "the same with three nodes of each",
    "answers-long": "the same in every version of every request, and what takes long",
    "process": "start, stop, locks, signals of the real process",
    "groups-restart": "offsets and members of consumer groups when the broker stops or is killed",
    "hostile": "garbage, half frames, bombs, ten thousand connections, clients that never read: each harms only itself",
    "hostile-long": "the same, each for half a minute",
    "file-faults": "corrupt and missing files are reported, and the advised repair keeps all intact records",
    "logtools": "log verify, dump, repair and adopt on real files; Kafka's own dump tool (needs java, mvn)",
    "releases": "data directories of earlier releases open whole and go on; all combinations only with --full (needs gcc)",
    "package": "the Debian package: installed, upgraded and removed in a fresh root (needs root)",
    "chart": "the Helm chart on a real Kubernetes control plane: rollouts, drains and scaling under load (needs root, bwrap, micromamba)",
    "container": "the image, its Compose files and seccomp profile under bubblewrap (needs root, bwrap, mmdebstrap, libseccomp, docker-compose)",
    "repository": "actionlint on the workflows, and cargo-deny's licences, bans and sources (needs both, or micromamba)",
    "compatibility": "earlier releases' flags, settings, routes, metrics and JSON fields remain (needs openssl)",
    "security": "TLS, logins and access control of a real broker (needs openssl)",
    "logins": "the clients of Java, Python and Node, and Kafka's tools, by every way to come in (needs openssl, java, mvn, node, npm)",
    "disks": "disks that run full, fail or cannot be written (needs root and loop devices)",
    "jbod": "several data directories: kills, moves between them, missing ones, and the offline tools",
    "jbod-disks": "one of several disks is mounted late, runs full, hangs or fails, also in a cluster (needs root, loop devices, java, mvn)",
    "crash": "SIGKILL under load and restart, many times",
    "power": "power cuts under load and during recovery, on ext4 and XFS (needs root, loop devices, FUSE, gcc, libfuse3)",
    "power-long": "the same with 50 cuts on each file system",
    "fallback": "client suites, kills and power cuts without io_uring and direct I/O (as `power`, and java, mvn)",
    "failover": "three brokers on both I/O backends, killed and frozen under load, and given certificates",
    "intact-copies": "corrupt replicas repair each other, and records that a replica has set aside are produced again",
    "benchmarks": "perf/compare-clusters runs against this broker, and perf/compare checks its report paths",
    "disk-benchmark": "perf/compare-disks counts a device's writes, and leaves nothing behind (needs root, loop devices, 6 GiB of memory)",
    "ingest": "backlogs are shared fairly on any number of shards, and memory limits are reported",
    "memory": "producers, groups, connections, partitions and segments stay within --memory, also together under a cgroup limit",
    "memory-long": "the same on three nodes, together for a quarter of an hour",
    "replica-recovery": "no acknowledged record is lost when a replica restarts with an old, empty or truncated data directory",
    "leader-changes": "leader changes lose no record that was acknowledged with acks=1 or write.caching",
    "lagging-follower": "a follower behind a slow link leaves the ISR, and is not elected (needs root)",
    "node-operations": "nodes join, leave and restart under librdkafka, Java and franz-go; follower fetching; quorum recovery (needs java, mvn, go)",
    "cluster-recovery": "forced removals, quorum recoveries, restores and new nodes keep the records that some disk has",
    "reassignment-answers": "Apache Kafka and Millrace, four nodes each, get the same reassignment requests (needs java, mvn)",
    "internal-topics": "internal topics are protected, and no producer ID or schema ID is issued twice (needs java, mvn)",
    "registry": "the schema registry, schema validation and records over HTTP (needs curl and openssl)",
    "registry-on-cluster": "the same on three nodes, with failovers",
    "serializers": "serializers in four languages exchange Avro, JSON Schema and Protobuf records (needs java, mvn, node, go, gcc)",
    "api": "/api/v1: figures, record searches, offset resets, authentication and ACLs (needs curl)",
    "console": "the same and every screen in Chromium, on one node with 1,000 topics and 500 groups (needs curl, chromium)",
    "console-on-cluster": "the same on three nodes, also while nodes fail",
    "alerts": "each alert rule fires for its fault under a real Prometheus, and the dashboard's queries return data (needs openssl)",
    "examples": "the command of each page in bin/examples, with its results recomputed",
    "upgrade": "rolling upgrade and rollback under load, from each release built from git history (needs git)",
    "identity": "nodes keep their IDs and their cluster while disks, addresses and DNS records change (needs root)",
    "manual": "the manual's commands as written, on machines in network namespaces (needs root, openssl, java, mvn, git)",
    "fitness": "three client libraries go on while a node has a stalled disk or a broken link (needs root, loop devices, Java and Go)",
    "network": "three brokers on hosts of their own while links, a disk and brokers fail (needs root, loop devices, java, mvn)",
    "network-long": "the same for half an hour",
    "anomalies": "random clients of three brokers while everything fails, searched for what Jepsen looks for (as `network`, and gcc)",
    "anomalies-long": "the same for an hour",
    "streams": "Kafka Streams counts words exactly once while it and the broker are killed (needs java, mvn)",
    "streams-on-cluster": "the same on three brokers, killed in turn",
    "streams-long": "the same for several minutes, with two processes",
    "connect": "Kafka Connect moves files, stopped and killed in the middle (needs java, mvn)",
    "connect-on-cluster": "the same on three brokers, killed in turn",
    "connect-long": "the same for several minutes, the broker killed too",
    "torture": "transactions copy records exactly once while clients and the broker are killed (needs java, mvn)",
    "torture-on-cluster": "the same on three brokers, killed in turn",
    "torture-long": "the same for several minutes",
}
# Too long for every run: `ci/night` has them, and `--only`.
AT_NIGHT = {"crates", "kafka-tests-all", "plants", "suites-on-cluster", "suites-on-64-shards", "network-long", "anomalies", "anomalies-long", "answers-long", "hostile-long", "memory-long", "power-long", "peers-all", "streams-on-cluster", "streams-long", "connect-on-cluster", "connect-long", "torture-on-cluster", "torture-long"}
# Lanes run in parallel, and the steps of a lane in order. The SETUP lanes finish before the others start.
SETUP = [["build"], ["harness", "install"]]
# `ci/test`. The first two lanes are CPU-bound; the others mostly wait for clients and timeouts.
LANES = [
    ["unit"],
    ["sim", "api", "registry", "e2e"],
    ["kafka-python", "confluent"],
    ["java-on-cluster", "aiokafka"],
    ["releases", "crash"],
]
# `ci/test --full`: every step that is not in AT_NIGHT.
LANES_FULL = [
    ["release", "instructions", "package", "hostile", "memory", "model", "chart"],
    # The longest lane has only the steps that need Cargo's lock on the dev profile.
    ["unit", "coordinators", "sim", "costs", "known-seeds", "verify", "oracles"],
    ["kafka-python", "confluent", "aiokafka", "java", "kafka-tools", "peers", "kafka-tests", "node-operations", "cluster-recovery", "reassignment-answers", "serializers", "intact-copies"],
    # The first two use the default ports.
    ["seed", "process", "groups-restart", "logtools", "file-faults", "releases", "security", "logins", "disks", "crash", "failover", "leader-changes", "lagging-follower", "network", "fitness", "alerts", "examples", "repository", "compatibility", "container"],
    # These wait for sessions that have to end by themselves.
    ["answers", "answers-with-rights", "streams", "connect", "torture", "java-on-cluster", "confluent-on-cluster", "answers-on-cluster", "manual", "internal-topics", "registry", "registry-on-cluster", "e2e", "benchmarks", "disk-benchmark"],
    ["replica-recovery", "ingest", "identity", "power", "fallback", "upgrade", "jbod", "jbod-disks", "api", "console", "console-on-cluster"],
]


def lanes_of(names: list[str]) -> list[list[str]]:
    """Keeps each step in its lane of `--full`, since steps of one lane may share a port or a lock. The others get one more lane."""
    lanes = [[name for name in lane if name in names] for lane in LANES_FULL]
    others = [name for name in names if not any(name in lane for lane in lanes)]
    return [lane for lane in [*lanes, others] if lane]


@dataclass
class Counted:
    passed: int
    ignored: int
    failures: list


def said_by_failures(text):
    """What the failed tests in the output of `cargo test` printed, which stands long before its end."""
    said = re.findall(r"^---- .+? stdout ----$.*?(?=^---- .+? stdout ----$|^failures:$|\Z)", text, re.MULTILINE | re.DOTALL)
    return "\n".join("\n".join(one.splitlines()[:shell.TAIL_LINES]) for one in said)


def count_cargo(text):
    """Sums up the results of all test binaries in the output of `cargo test`."""
    results = re.findall(r"^test result: \S+ (\d+) passed; (\d+) failed; (\d+) ignored", text, re.MULTILINE)
    passed, ignored = sum(int(r[0]) for r in results), sum(int(r[2]) for r in results)
    failures = re.findall(r"^test (.+) \.\.\. FAILED$", text, re.MULTILINE)
    # A name may be missing (output torn by threads); the count is not.
    unnamed = sum(int(r[1]) for r in results) - len(failures)
    return Counted(passed, ignored, failures + ["(unnamed)"] * max(0, unnamed))
