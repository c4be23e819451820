"""Admin commands while the metadata quorum is briefly lost."""

import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from broker import Millrace

pytestmark = pytest.mark.slow

# Longer than a broker waits for the controller, so that each first attempt fails.
OUTAGE_SECONDS = 8


def test_changes_wait_for_the_quorum(start_nodes: Callable[..., list[Millrace]], millrace: Callable[..., str]) -> None:
    node, *others = start_nodes(*["--shards 1 --memory 128MiB"] * 3)
    millrace(node, "topic", "create", "old", "grown", "--partitions", "1")
    commands = [
        "topic create new --partitions 1 --replication-factor 1",
        "topic delete old",
        "topic alter grown --partitions 2",
        "cluster may-stop 1 --dry-run --wait 2m",
    ]
    for other in others:
        other.process.send_signal(signal.SIGSTOP)
    with ThreadPoolExecutor(len(commands)) as pool:
        results = [pool.submit(millrace, node, *command.split()) for command in commands]
        time.sleep(OUTAGE_SECONDS)
        for other in others:
            other.process.send_signal(signal.SIGCONT)
    assert [result.exception() for result in results] == [None] * len(commands)
    assert millrace(node, "topic", "list", "--names").split() == ["grown", "new"]
