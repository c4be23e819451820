"""What a step of ci/test is: a set of pytest tests with the marker `step`, and the builds that they need."""

import runpy
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, StrEnum
from pathlib import Path

import pytest
from paths import HARNESS, ROOT

# The tests with one of these markers run in one lane, in order. Those of Cargo's lane take its lock, or keep every core busy.
CARGO_LANE = pytest.mark.xdist_group("cargo")
DEFAULT_PORTS_LANE = pytest.mark.xdist_group("default-ports")


class Gate(StrEnum):
    """The first command that runs a step. `--full` includes `ci/test`."""

    QUICK = "ci/test"
    FULL = "--full"
    NIGHT = "ci/night"


class Build(Enum):
    """What ci/test builds before it starts pytest, in this order. The value names the log."""

    TESTS = "build"
    DEV = "build-broker"
    RELEASE = "build-release"
    DIST = "build-dist"
    EXAMPLE = "build-example"
    OLD_RELEASE = "build-old-release"


@dataclass(frozen=True)
class Step:
    name: str
    gate: Gate
    summary: str
    builds: tuple[Build, ...] = ()
    # Arguments for pytest. A step without any only builds.
    tests: tuple[str, ...] = ()
    # The time after which a command of the step counts as hung.
    seconds_max: int = 300


def _test_files(directory: Path, pattern: str) -> tuple[str, ...]:
    return tuple(str(path) for path in sorted(directory.glob(pattern)))


END_TO_END_TESTS = _test_files(ROOT / "ci" / "e2e", "test_*.py")
NIGHTLY_END_TO_END = "e2e-slowest"
STEPS = {
    step.name: step
    for step in (
        Step("build", Gate.QUICK, "the Rust tests, the simulator and the broker, in the dev profile", (Build.TESTS,)),
        Step("release", Gate.FULL, "the broker in the release profile, for the steps that need an optimized one", (Build.RELEASE,)),
        Step("dist", Gate.NIGHT, "the broker as packaged", (Build.DIST,)),
        Step(
            "harness",
            Gate.QUICK,
            "the harness itself: that it sees losses, duplicates and failures",
            tests=_test_files(HARNESS, "*/test_*.py") + _test_files(ROOT / "perf" / "bench", "test_*.py"),
        ),
        Step(
            "e2e",
            Gate.QUICK,
            "the end-to-end tests in ci/e2e; the slow ones only with --full (those need java, mvn, micromamba)",
            (Build.DEV,),
            END_TO_END_TESTS,
        ),
        Step(NIGHTLY_END_TO_END, Gate.NIGHT, "the end-to-end tests with the marker `night`", (Build.DEV,), END_TO_END_TESTS),
    )
}


def step[F: Callable[..., None]](gate: Gate, seconds_max: int, *builds: Build) -> Callable[[F], F]:
    """Declares the function `test_some_name` as the step `some-name`. The first line of its docstring goes into `--list`."""

    def declare(function: F) -> F:
        name = function.__name__.removeprefix("test_").replace("_", "-")
        test = f"{function.__code__.co_filename}::{function.__name__}"
        assert function.__doc__, f"{test} has no docstring"
        STEPS[name] = Step(name, gate, function.__doc__.splitlines()[0], builds, (test,), seconds_max)
        # The step's commands have a time limit of their own.
        pytest.mark.timeout(0)(function)
        pytest.mark.step(name=name)(function)
        return function

    return declare


def load() -> dict[str, Step]:
    """Returns all steps, including those in ci/steps."""
    for file in _test_files(ROOT / "ci" / "steps", "test_*.py"):
        runpy.run_path(file)
    return STEPS
