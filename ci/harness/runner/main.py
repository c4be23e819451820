"""Builds what the selected steps need, runs them with pytest, and ends with one line that counts all tests."""

import argparse
import os
import shutil
import sys
import time

import cargo_build
import install
import old_release
import pytest
import shell
import steps
import termination
from paths import LOGS, ROOT
from report import Report, cpu_seconds
from steps import Build, Gate, Step
from tally import Tally

# More than the cores: one lane has the CPU-bound steps, and the others mostly wait for clients and timeouts.
# With seven, the steps of `--full` starve each other on two cores until Kafka's brokers and tests time out.
LANES = 5
# Clusters under load take CPU time for as long as they wait for a core, so more lanes make the whole run longer.
FULL_LANES = 3
CARGO_ARGUMENTS = {
    Build.TESTS: "test --locked --no-run",
    # Cargo builds a package's binary along with its tests. `cargo build` would select other features, and share few artifacts.
    Build.DEV: "test --locked --no-run --test serve",
    Build.RELEASE: "build --locked --release -p millrace",
    Build.DIST: "build --locked --profile dist -p millrace",
    # The example enables the feature `sim`, which Cargo would also enable in a broker built along with it.
    Build.EXAMPLE: "build --locked --profile dist -p millrace --example produce_path",
}


def parse(names: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="ci/test", description=__doc__)
    parser.add_argument("--full", action="store_true", help="run every step except those of ci/night, with slow tests, more seeds and an optimized broker")
    parser.add_argument("--only", action="append", default=[], metavar="NAME", choices=names, help="run this step (repeatable)")
    parser.add_argument("--parallel", action="store_true", help="run the steps of --only in parallel lanes, as --full does")
    parser.add_argument("--peers", action="append_const", dest="only", const="peers-all", help="run all tests of other projects' packages")
    parser.add_argument("--list", action="store_true", help="list the steps, each with the first command that runs it")
    parser.add_argument(
        "--broker",
        choices=["millrace", "kafka"],
        default="millrace",
        help="what the client suites run against: `kafka` is Apache Kafka itself, to check the suites",
    )
    parser.add_argument("--binary", help="another millrace binary (no broker is built then)")
    parser.add_argument("--kills", type=int, help="of the crash step (default 8)")
    parser.add_argument("--seed", help="of the random choices of crash, power, streams and torture (default: a fresh one, printed)")
    return parser.parse_args()


def select(known: dict[str, Step], arguments: argparse.Namespace) -> list[Step]:
    if arguments.only:
        return [known[name] for name in dict.fromkeys(arguments.only)]
    gates = {Gate.QUICK, Gate.FULL} if arguments.full else {Gate.QUICK}
    return [step for step in known.values() if step.gate in gates]


def builds_for(selected: list[Step], arguments: argparse.Namespace) -> list[Build]:
    builds = {build for step in selected for build in step.builds}
    # Some slow end-to-end tests start the previous release.
    if arguments.full and steps.STEPS["e2e"] in selected:
        builds.add(Build.OLD_RELEASE)
    if arguments.full and Build.DEV in builds:
        builds = builds - {Build.DEV} | {Build.RELEASE}
    if arguments.binary or arguments.broker == "kafka":
        builds -= {Build.DEV, Build.RELEASE, Build.DIST}
    if Build.TESTS in builds:
        builds.discard(Build.DEV)
    return [build for build in Build if build in builds]


def run_build(build: Build, report: Report) -> bool:
    """Returns whether the steps can start."""
    report.say(f"-- {build.value}")
    cpu_before, started = cpu_seconds(), time.monotonic()
    try:
        if build is Build.OLD_RELEASE:
            old_release.binary()
        else:
            cargo_build.run(build.value, ["cargo", *CARGO_ARGUMENTS[build].split()], report.say)
    except old_release.Unavailable as error:
        # Only the tests that need the release skip or fail.
        report.add(build.value, Tally(notes=[str(error)]))
    except (shell.CommandFailed, OSError) as error:
        report.fail(build.value, str(error))
        return False
    finally:
        report.add_times(build.value, cpu_seconds() - cpu_before, time.monotonic() - started)
    return True


def run_pytest(selected: list[Step], arguments: argparse.Namespace, report: Report) -> None:
    options = [f"--config-file={ROOT / 'ci' / 'pytest.ini'}", f"--rootdir={ROOT}", "-qq", "-rN", "--tb=short", "--max-worker-restart=0"]
    options += [f"--{name}={value}" for name in ("broker", "binary", "kills", "seed") if (value := vars(arguments)[name]) is not None]
    # Two steps share the files of ci/e2e.
    markers = " or ".join(f"step(name='{step.name}')" for step in selected)
    options += ["--full", "-m", markers] if arguments.full else ["-m", f"({markers}) and not slow"]
    if arguments.only and not arguments.parallel:
        options.append("--numprocesses=1")
    else:
        options += [f"--numprocesses={FULL_LANES if arguments.full else LANES}", "--dist=loadgroup", "--no-loadscope-reorder"]
    code = pytest.main([*options, *dict.fromkeys(test for step in selected for test in step.tests)], [report])
    if code != pytest.ExitCode.OK and not (code == pytest.ExitCode.TESTS_FAILED and report.total.failures):
        report.fail("pytest", f"exit code {code}")
    if left_out := [step.name for step in selected if step.name not in report.times]:
        report.fail("pytest", f"did not run {', '.join(left_out)}")


def main() -> int:
    known = steps.load()
    arguments = parse(list(known))
    if arguments.list:
        for step in sorted(known.values(), key=lambda step: list(Gate).index(step.gate)):
            print(f"{step.name:20} {step.gate:8} {step.summary}")
        return 0
    termination.install()
    shutil.rmtree(LOGS, ignore_errors=True)
    if install.IN_CI:
        # Nothing is built twice there.
        os.environ.setdefault("CARGO_INCREMENTAL", "0")
    report = Report()
    selected = select(known, arguments)
    with_tests = [step for step in selected if step.tests]
    # After a failed build, every step would only repeat the error.
    if all(run_build(build, report) for build in builds_for(selected, arguments)) and with_tests:
        run_pytest(with_tests, arguments, report)
    return report.finish()


if __name__ == "__main__":
    sys.exit(main())
