"""Runs Apache Kafka's published integration tests with Millrace processes as their brokers.

The Java side and the expectations are in ci/peers/kafka. Prints `ok TEST` and `FAIL TEST: why` lines for `tally.py`.
"""

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import install
import kafka_suite_results as results
from kafka_suite_results import Expectations, TestClass, class_of
from paths import LOGS, MILLRACE
from peer_results import FAILED, Judged, Outcome

# Both are only guards against hangs.
TEST_SECONDS_MAX = 180
JVM_SECONDS_MAX = 2400
MESSAGE_LENGTH_MAX = 500


@dataclass(frozen=True)
class Job:
    """The tests of one JVM: a whole class, or else the tests that match `patterns`."""

    name: str
    classes: list[TestClass]
    patterns: list[str]


def plan(expectations: Expectations, tests: list[str], run_all: bool) -> list[Job]:
    names = list(expectations.classes) if run_all else [test for test in tests if "#" not in test]
    jobs = [Job(name, [expectations.classes[name]], []) for name in names]
    patterns = [test for test in tests if "#" in test] if tests or run_all else expectations.quick
    if patterns:
        # One JVM for all, because starting it costs more than most tests.
        classes = [expectations.classes[name] for name in dict.fromkeys(map(class_of, patterns))]
        jobs.append(Job("selection" if tests else "quick", classes, patterns))
    return jobs


def with_only_loopback(command: list[str]) -> list[str]:
    """Keeps the tests from reaching other hosts, which takes root."""
    if os.geteuid() != 0:
        return command
    return ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *command]


def run_jvm(command: list[str], log: Path) -> int | None:
    """Returns the exit code, or None after a timeout. Unlike `shell.run`, also kills the brokers of a JVM that crashed."""
    with log.open("wb") as out:
        jvm = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=out, cwd=log.parent, start_new_session=True)
    try:
        return jvm.wait(JVM_SECONDS_MAX)
    except subprocess.TimeoutExpired:
        return None
    finally:
        # The process group is empty after a normal exit.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(jvm.pid, signal.SIGKILL)
        jvm.wait()


class Suite:
    def __init__(self, expectations: Expectations, binary: Path, test_seconds: int, logs: Path) -> None:
        self.expectations = expectations
        self.binary = binary
        self.test_seconds = test_seconds
        self.logs = logs

    def command(self, job: Job, directory: Path) -> list[str]:
        excluded = [] if job.patterns else [known.tests for known in self.expectations.known_failures if not known.started]
        properties = {
            "java.io.tmpdir": directory / "tmp",
            "millrace.binary": self.binary,
            "millrace.directory": directory,
            "millrace.timeout.seconds": self.test_seconds,
            "millrace.include": results.as_regex(job.patterns or ["*"]),
            "millrace.exclude": results.as_regex(test for test in excluded if class_of(test) == job.name),
        }
        # Our classes come first, because two of them shadow Kafka's.
        class_path = [install.KAFKA_TESTS_CLASSES, install.KAFKA_TESTS / "resources", *sorted(install.KAFKA_TESTS_LIBS.glob("*.jar"))]
        [mockito] = install.KAFKA_TESTS_LIBS.glob("mockito-core-*.jar")
        return [
            *["java", "-Xmx1g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-javaagent:{mockito}"],
            *(f"-D{key}={value}" for key, value in properties.items()),
            *["-cp", ":".join(map(str, class_path)), "millrace.TestRunner"],
            *(test_class.qualified_name for test_class in job.classes),
        ]

    def run(self, job: Job) -> tuple[Judged, set[str]]:
        """Returns the verdicts, and the broker configs that Millrace rejected."""
        directory = self.logs / job.name
        if directory.exists():
            shutil.rmtree(directory)
        (directory / "tmp").mkdir(parents=True)
        log, events = directory / "jvm.log", directory / "results.jsonl"
        events.touch()
        code = run_jvm(with_only_loopback(self.command(job, directory)), log)
        shutil.rmtree(directory / "tmp")

        outcomes = results.parse_results(events.read_text())
        if job.patterns:
            judged = results.judge_selection(job.patterns, outcomes)
        else:
            judged = results.judge_class(job.classes[0], outcomes, self.expectations.known_failures)
        if code != 0:
            how = f"did not finish within {JVM_SECONDS_MAX} s" if code is None else f"exited with code {code}"
            judged.failed.append(Outcome(f"{job.name}/jvm", FAILED, f"{how}, see {log}"))
        crashes, dropped = results.scan_broker_logs(directory)
        judged.failed.extend(Outcome(f"{job.name}/broker", FAILED, crash) for crash in crashes)
        return judged, dropped


def report(judged: Judged) -> None:
    for outcome in judged.passed:
        print(f"ok {outcome.test}")
    for outcome in judged.failed:
        print(f"FAIL {outcome.test}: {outcome.text[:MESSAGE_LENGTH_MAX]}")
    # Not `skip`, which CI counts as a failure.
    for outcome in judged.left_out:
        print(f"known failure {outcome.test}: {outcome.text}")
    for outcome in judged.surprises:
        print(f"note {outcome.test} passed, but known-failures.txt lists it: {outcome.text}")
    sys.stdout.flush()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tests", nargs="*", metavar="CLASS[#TEST]", help="default: the tests in quick.txt; `*` in TEST matches anything")
    parser.add_argument("--all", action="store_true", help="run every class in classes.txt")
    parser.add_argument("--broker", choices=["millrace"], default="millrace")
    parser.add_argument("--binary", type=Path, default=MILLRACE)
    parser.add_argument("--jobs", type=int, default=2, help="classes to run in parallel (default: %(default)s)")
    parser.add_argument("--timeout", type=int, default=TEST_SECONDS_MAX, help="seconds for each test (default: %(default)s)")
    parser.add_argument("--logs", type=Path, default=LOGS / "kafka-tests", help="directory for logs and broker data")
    arguments = parser.parse_args()
    expectations = Expectations.load(install.KAFKA_TESTS)
    for test in arguments.tests:
        if class_of(test) not in expectations.classes:
            parser.error(f"{class_of(test)} is not in ci/peers/kafka/classes.txt; give the class name without its package")
    if not arguments.binary.is_file():
        parser.error(f"{arguments.binary} does not exist; build it, or pass --binary")
    install.kafka_tests()
    if os.geteuid() == 0:
        install.need("unshare", "ip")

    suite = Suite(expectations, arguments.binary.resolve(), arguments.timeout, arguments.logs.resolve())
    passed = failed = 0
    reasons: Counter[str] = Counter()
    dropped_configs: set[str] = set()
    # Ctrl-C must not wait for the pool. Each JVM kills its brokers and exits once this process is gone.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    with ThreadPoolExecutor(arguments.jobs) as pool:
        for judged, dropped in pool.map(suite.run, plan(expectations, arguments.tests, arguments.all)):
            report(judged)
            passed += len(judged.passed)
            failed += len(judged.failed)
            reasons.update(outcome.text for outcome in judged.left_out)
            dropped_configs |= dropped
    for reason, count in reasons.most_common():
        print(f"note {count} known failures: {reason}")
    if dropped_configs:
        print(f"note brokers ran without these rejected configs: {', '.join(sorted(dropped_configs))}")
    print(f"ran {passed + failed}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
