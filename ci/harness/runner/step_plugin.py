"""The pytest plugin for the lanes of ci/test: options, the order of tests, and the counts and CPU time of each report."""

import os
import signal
import time
from collections import Counter
from collections.abc import Generator
from dataclasses import asdict
from pathlib import Path
from types import FrameType

import install
import pytest
import termination
from paths import MILLRACE, MILLRACE_RELEASE
from report import cpu_seconds
from steps import NIGHTLY_END_TO_END, STEPS, Step
from tally import Tally

TALLY = pytest.StashKey[Tally]()
CPU_SECONDS = pytest.StashKey[float]()


def step_of(item: pytest.Item) -> Step:
    marker = item.get_closest_marker("step")
    assert marker, f"{item.nodeid} belongs to no step"
    return STEPS[marker.kwargs["name"]]


def default_binary(config: pytest.Config) -> Path:
    """`--full` fits into its hour only with an optimized broker."""
    return MILLRACE_RELEASE if config.option.full else MILLRACE


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--binary", type=Path, help="the millrace binary under test (default: the one in target/)")
    parser.addoption("--broker", choices=["millrace", "kafka"], default="millrace", help="see ci/test --help")
    parser.addoption("--full", action="store_true", help="use the larger counts of ci/test --full")
    parser.addoption("--kills", type=int, help="see ci/test --help")
    parser.addoption("--seed", help="see ci/test --help")


def pytest_configure(config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):
        # A signal to the process group of ci/test would otherwise end this lane first, and orphan its brokers.
        os.setsid()
        signal.signal(signal.SIGINT, _interrupt)


def _interrupt(_number: int, _frame: FrameType | None) -> None:
    """Lets the lane's processes, which `termination` has interrupted too, clean up before `shell.run` kills them."""
    signal.signal(signal.SIGINT, lambda *_: None)
    # pytest-xdist ends a lane 15 seconds after its scheduler, and the fixtures need time too.
    deadline = time.monotonic() + termination.CLEANUP_SECONDS / 2
    while termination.descendants() and time.monotonic() < deadline:
        time.sleep(0.05)
    raise KeyboardInterrupt


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    step_by_file = {test: step.name for step in STEPS.values() if step.name != NIGHTLY_END_TO_END for test in step.tests}
    for item in items:
        if name := step_by_file.get(str(item.path)):
            item.add_marker(pytest.mark.step(name=NIGHTLY_END_TO_END if item.get_closest_marker("night") else name))
            # The tests of a file share its fixtures.
            item.add_marker(pytest.mark.xdist_group(item.path.stem))
    yield
    if config.getoption("loadgroup", False):
        _put_long_groups_first(items)


def _put_long_groups_first(items: list[pytest.Item]) -> None:
    """Makes the lanes end at about the same time. Time limits, and then the number of tests, stand in for durations."""
    groups = {item: marker.args[0] if (marker := item.get_closest_marker("xdist_group")) else item.nodeid for item in items}
    sizes = Counter(groups.values())
    limits: dict[str, int] = {}
    for item, group in groups.items():
        timeout = item.get_closest_marker("timeout")
        limits[group] = max(limits.get(group, 0), step_of(item).seconds_max, timeout.args[0] if timeout else 0)
    items.sort(key=lambda item: (-limits[groups[item]], -sizes[groups[item]]))


@pytest.fixture
def tally(request: pytest.FixtureRequest) -> Tally:
    """For a test that runs other tests: it counts as what it adds here, instead of as one."""
    counted = request.node.stash[TALLY] = Tally()
    return counted


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    item.stash[CPU_SECONDS] = cpu_seconds()
    return (yield from _skip_if_a_tool_is_missing())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None]:
    return (yield from _skip_if_a_tool_is_missing())


def _skip_if_a_tool_is_missing() -> Generator[None]:
    try:
        return (yield)
    except install.Missing as missing:
        pytest.skip(str(missing))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the attributes that `report.Report` sums up. pytest-xdist carries them out of the lane."""
    report = yield
    counted = item.stash.get(TALLY, Tally(passed=int(report.passed))) if call.when == "call" else Tally()
    reason = call.excinfo.exconly().splitlines()[0] if call.excinfo else report.outcome
    if report.failed:
        counted.failures.append(reason)
    elif report.skipped:
        counted.skips.append(reason.removeprefix("Skipped: "))
    if install.IN_CI:
        counted.failures += [f"{skip}; with CI=true nothing may be skipped" for skip in counted.skips]
        counted.skips = []
    if counted.failures and not report.failed:
        report.outcome, report.longrepr = "failed", counted.details or "\n".join(counted.failures)
    elif counted.details:
        report.sections.append(("Logs", counted.details))
    before, item.stash[CPU_SECONDS] = item.stash[CPU_SECONDS], cpu_seconds()
    vars(report).update(step=step_of(item).name, tally=asdict(counted), cpu_seconds=item.stash[CPU_SECONDS] - before)
    return report
