"""Fixtures for end-to-end tests: real brokers on free ports, and the `millrace` command."""

import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from broker import Millrace
from cluster import Local
from paths import LOGS
from ports import free_port
from rest import Rest
from s3_server import S3Server
from step_plugin import default_binary
from support import Site


@pytest.fixture(scope="module", autouse=True)
def logs(request: pytest.FixtureRequest) -> Iterator[None]:
    """A directory for each file's broker logs: files run in parallel, and a broker's address is read from its log."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("broker.LOGS", LOGS / "e2e" / request.path.stem)
        yield


@pytest.fixture(scope="session")
def binary(request: pytest.FixtureRequest) -> Path:
    path: Path = request.config.getoption("--binary") or default_binary(request.config)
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
    """Three running nodes with two shards each. Their logs are in target/ci-logs/e2e."""
    nodes = Local(request.node.name, binary)
    try:
        nodes.start()
        yield nodes
    finally:
        nodes.remove()


@pytest.fixture
def start_nodes(binary: Path, request: pytest.FixtureRequest) -> Iterator[Callable[..., list[Millrace]]]:
    """Starts a node for each string of flags. The first call founds a cluster of at least three nodes, and later calls extend it.

    `data_dir` is for the first node of a call.
    """
    seeds = [f"127.0.0.1:{free_port()}" for _ in range(3)]
    nodes: list[Millrace] = []

    def start(*flags_by_node: str, data_dir: Path | None = None) -> list[Millrace]:
        first = len(nodes)
        for index, flags in enumerate(flags_by_node, first):
            peer = seeds[index] if index < len(seeds) else f"127.0.0.1:{free_port()}"
            options = ["--cluster-seeds", ",".join(seeds), "--node-id", str(index + 1), "--peer-listen", peer, *flags.split()]
            nodes.append(Millrace(f"{request.node.name}-{index + 1}", binary, data_dir if index == first else None, free_port(), options))
            nodes[-1].start(wait=False)
        for node in nodes[first:]:
            node.wait_until_ready()
        return nodes[first:]

    yield start
    for node in nodes:
        node.remove()


@pytest.fixture(scope="module", params=[pytest.param((1, 2), id="one-node"), pytest.param((3, 8), id="three-nodes", marks=pytest.mark.slow)])
def site(binary: Path, request: pytest.FixtureRequest) -> Iterator[Site]:
    """Nodes with a schema registry and records over HTTP, shared by the tests of a file."""
    size, shards = request.param
    nodes = Site(f"{request.path.stem}-{size}", binary, size, shards)
    with nodes:
        nodes.start_all()
        yield nodes


@pytest.fixture
def api(site: Site) -> Rest:
    """A client of /api/v1 on the site's first node."""
    return Rest(site.nodes[0])


@pytest.fixture(scope="module")
def s3_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3Server]:
    server = S3Server(tmp_path_factory.mktemp("s3"))
    yield server
    server.kill()
    shutil.rmtree(server.directory)


@pytest.fixture
def s3(s3_server: S3Server) -> S3Server:
    """A running SeaweedFS, which the test may kill. The tests of a file share its bucket."""
    s3_server.start()
    return s3_server


@pytest.fixture
def wait_until() -> Callable[[Callable[[], object]], None]:
    """Polls a condition until it holds or the test times out."""

    def wait(condition: Callable[[], object]) -> None:
        while not condition():
            time.sleep(0.3)

    return wait


@pytest.fixture
def millrace(binary: Path) -> Callable[..., str]:
    """Runs a subcommand against a node or a cluster, and returns its standard output. Fails the test on an error."""

    def run(brokers: Millrace | Local, *arguments: str, stdin: str = "") -> str:
        command = [str(binary), *arguments, "--bootstrap", str(brokers.bootstrap)]
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
        assert result.returncode == 0, f"{command} failed: {result.stderr}"
        return result.stdout

    return run
