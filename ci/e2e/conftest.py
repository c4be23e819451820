"""Fixtures for end-to-end tests: real brokers on free ports, and the `millrace` command."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from broker import Millrace
from cluster import Local
from paths import MILLRACE


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--binary", type=Path, default=MILLRACE, help="the millrace binary under test")


@pytest.fixture
def binary(request: pytest.FixtureRequest) -> Path:
    path: Path = request.config.getoption("--binary")
    if not path.is_file():
        pytest.fail(f"{path} does not exist: build it with `ci/test --only build`, or pass --binary=PATH")
    return path


@pytest.fixture
def start_broker(binary: Path, tmp_path: Path) -> Iterator[Callable[..., Millrace]]:
    """Starts one node with the given flags. The node is killed when the test ends."""
    with ExitStack() as running:

        def start(*flags: str) -> Millrace:
            node = Millrace("broker", binary, options=flags, log=tmp_path / "broker.log")
            running.callback(node.remove)
            node.start()
            return node

        yield start


@pytest.fixture
def cluster(binary: Path, request: pytest.FixtureRequest) -> Iterator[Local]:
    """Three running nodes with two shards each. Their logs are in target/ci-logs."""
    nodes = Local(request.node.name, binary)
    try:
        nodes.start()
        yield nodes
    finally:
        nodes.remove()


@pytest.fixture
def millrace(binary: Path) -> Callable[..., str]:
    """Runs a subcommand against a node or a cluster, and returns its standard output. Fails the test on an error."""

    def run(brokers: Millrace | Local, *arguments: str, stdin: str = "") -> str:
        command = [str(binary), *arguments, "--bootstrap", str(brokers.bootstrap)]
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
        assert result.returncode == 0, f"{command} failed: {result.stderr}"
        return result.stdout

    return run
