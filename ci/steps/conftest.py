"""Fixtures for the steps of ci/test: they run a command or a harness program, and count its results."""

import itertools
from collections.abc import Callable
from pathlib import Path

import pytest
import shell
from paths import LOGS, MILLRACE_DIST, MILLRACE_RELEASE, ROOT, VENV_PYTHON, harness_file
from step_plugin import default_binary, step_of
from steps import Build, Step
from tally import Tally

type Run = Callable[..., tuple[Path, int | None]]

OPTIMIZED_BROKERS = {Build.RELEASE: MILLRACE_RELEASE, Build.DIST: MILLRACE_DIST}
# The other programs are about Millrace's own process.
PROGRAMS_FOR_KAFKA = {"answers.py", "connect.py", "crash.py", "peers.py", "seed.py", "streams.py", "suite_restart.py", "torture.py"}


@pytest.fixture
def step(request: pytest.FixtureRequest) -> Step:
    return step_of(request.node)


@pytest.fixture
def full(pytestconfig: pytest.Config) -> bool:
    return bool(pytestconfig.option.full)


@pytest.fixture
def seed(pytestconfig: pytest.Config) -> list[str]:
    """A program's option for `ci/test --seed`."""
    return ["--seed", pytestconfig.option.seed] if pytestconfig.option.seed else []


@pytest.fixture
def binary(pytestconfig: pytest.Config, step: Step) -> Path:
    """The broker that the step declares as its build, unless the command line names another."""
    built = next((path for build, path in OPTIMIZED_BROKERS.items() if build in step.builds), default_binary(pytestconfig))
    return Path(pytestconfig.option.binary or built)


@pytest.fixture
def logs(request: pytest.FixtureRequest, step: Step) -> Path:
    """The test's own directory: steps run in parallel, and a broker's address is read from its log."""
    parameters: str = request.node.name.partition("[")[2].removesuffix("]")
    return LOGS / step.name / parameters


@pytest.fixture
def run(step: Step, logs: Path, full: bool) -> Run:
    """Runs a command at the root of the tree. Returns its log, and its exit code or None if it hung."""

    def run(*command: object, env: dict[str, str] | None = None, seconds_max: int = step.seconds_max) -> tuple[Path, int | None]:
        names = (f"{step.name}{f'-{number}' if number > 1 else ''}.log" for number in itertools.count(1))
        log = next(logs / name for name in names if not (logs / name).exists())
        # The lanes of `--full` slow each other down.
        return log, shell.run(command, log, seconds_max * (3 if full else 1), ROOT, {"CI_LOGS": str(logs), **(env or {})})

    return run


@pytest.fixture
def program(pytestconfig: pytest.Config, run: Run, tally: Tally, binary: Path) -> Callable[..., None]:
    """Runs a program that starts its own brokers, and counts its lines. A bare name is looked up in ci/harness."""

    def program(file: str | Path, *options: object, **limit: int) -> None:
        path = file if isinstance(file, Path) else harness_file(file)
        broker = ["--broker", pytestconfig.option.broker] if path.name in PROGRAMS_FOR_KAFKA else []
        if pytestconfig.option.broker == "kafka" and not broker:
            pytest.skip("is about Millrace's own process")
        tally.count_lines(*run(VENV_PYTHON, path, *broker, "--binary", binary, *options, **limit))

    return program
