"""Sums up the tests and the times of all steps, and prints the end of a run."""

import os
import time
from collections import defaultdict
from collections.abc import Generator
from dataclasses import dataclass

import pytest
from tally import Tally

# The category, letter and word that pytest shows for a report.
type Status = tuple[str, str, str]


@dataclass
class Times:
    cpu_seconds: float = 0
    wall_seconds: float = 0


def cpu_seconds() -> float:
    """The CPU time of this process, and of every descendant that has ended and been waited for."""
    return sum(os.times()[:4])


def is_step(node_id: str) -> bool:
    return node_id.startswith("ci/steps/")


def name_of(node_id: str) -> str:
    """Shortens `ci/steps/test_rust.py::test_known_seeds` to `known-seeds`."""
    return node_id.partition("::test_")[2].replace("_", "-") if is_step(node_id) else node_id


class Report:
    """A plugin for pytest's controlling process."""

    def __init__(self) -> None:
        self.total = Tally()
        self.times: defaultdict[str, Times] = defaultdict(Times)
        self.started = time.monotonic()

    def say(self, text: str) -> None:
        print(f"[{time.monotonic() - self.started:6.1f} s] {text}", flush=True)

    def add(self, name: str, tally: Tally) -> None:
        self.total.passed += tally.passed
        self.total.seeds += tally.seeds
        self.total.skips += tally.skips
        self.total.failures += [f"{name}: {failure}" for failure in tally.failures]
        for prefix, lines in (("", tally.notes), ("skip ", tally.skips), ("FAIL ", tally.failures)):
            for line in lines:
                self.say(f"{prefix}{name}: {line}")

    def fail(self, name: str, why: str) -> None:
        self.add(name, Tally(failures=[why]))

    def add_times(self, name: str, cpu_seconds: float, wall_seconds: float) -> None:
        self.times[name].cpu_seconds += cpu_seconds
        self.times[name].wall_seconds += wall_seconds

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        if is_step(nodeid):
            self.say(f"-- {name_of(nodeid)}")

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        name = name_of(report.nodeid)
        if not hasattr(report, "tally"):
            # Only pytest-xdist makes such a report, for a lane that has crashed.
            self.fail(name, report.longreprtext)
            return
        tally, wall_seconds = Tally(**report.tally), report.duration
        if isinstance(report, pytest.SubtestReport):
            # The enclosing test counts both.
            tally.passed, wall_seconds = 0, 0
        self.add(name, tally)
        self.add_times(report.step, report.cpu_seconds, wall_seconds)
        if report.when == "call" and is_step(report.nodeid):
            passed = f"{tally.seeds} seeds" if tally.seeds else tally.passed
            self.say(f"{name}: {passed} passed, {len(tally.failures)} failed ({wall_seconds:.0f} s)")

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        # A file that skips itself would vanish from the counts.
        if not report.passed:
            self.fail(report.nodeid, f"cannot be collected: {report.longreprtext.splitlines()[-1]}")

    @pytest.hookimpl(wrapper=True)
    def pytest_report_teststatus(self) -> Generator[None, Status, Status]:
        """Suppresses pytest's dots, which would run into the lines above."""
        return (yield)[0], "", ""

    def table(self) -> str:
        rows = sorted(self.times.items(), key=lambda row: -row[1].cpu_seconds)
        rows.append(("the whole run", Times(cpu_seconds(), time.monotonic() - self.started)))
        lines = [f"| {name} | {times.cpu_seconds:,.0f} | {times.wall_seconds:,.0f} |" for name, times in rows]
        return "\n".join(["| step | CPU seconds | wall seconds |", "| --- | ---: | ---: |", *lines])

    def finish(self) -> int:
        """Prints the summary line last, and returns the exit code."""
        total = self.total
        if total.skips and not (total.passed or total.seeds or total.failures):
            self.fail("ci/test", "nothing was run")
        print(f"\n{self.table()}\n")
        if total.failures:
            print("Failed:", *total.failures, sep="\n  ", end="\n\n")
        if total.seeds:
            print(f"{total.seeds} simulation seeds without a violation")
        print(f"{total.passed} passed, {len(total.failures)} failed, {len(total.skips)} skipped", flush=True)
        return 1 if total.failures else 0
