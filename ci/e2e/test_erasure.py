"""Records that retention, compaction or the deletion of their topic has removed leave every file."""

import os
from contextlib import suppress
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

SETTINGS = ["log.erase.delay.max.ms=4000", "log.segment.delete.delay.ms=0", "log.retention.check.interval.ms=500", "log.cleaner.backoff.ms=500"]


def holders(nodes):
    found = []
    for path in (Path(parent, name) for node in nodes for parent, _, names in os.walk(node.data_dir) for name in names):
        with suppress(FileNotFoundError):
            found += [path] * (b"personal" in path.read_bytes())
    return found


def test_deleted_records_leave_all_replicas(start_nodes, millrace, wait_until):
    flags = "--shards 8 --memory 512MiB " + " ".join(f"--set {setting}" for setting in SETTINGS)
    nodes = start_nodes(flags, flags, flags)
    node = nodes[0]
    for topic in ("kept", "deleted", "expired", "compacted"):
        millrace(node, "topic", "create", topic, "--partitions", "8", "--replication-factor", "3")
        value = "public" if topic == "kept" else "personal"
        millrace(node, "produce", topic, "--key-separator", ":", stdin="".join(f"{key}:{value}\n" for key in range(50)))
    assert all(holders([one]) for one in nodes)

    def is_erased():
        # Only an append rolls the active segment, which is never compacted.
        millrace(node, "produce", "compacted", "--key-separator", ":", stdin="".join(f"{key}:redacted\n" for key in range(50)))
        return not holders(nodes)

    millrace(node, "topic", "alter", "compacted", "--config", "cleanup.policy=compact", "--config", "max.compaction.lag.ms=1000")
    millrace(node, "topic", "alter", "expired", "--config", "retention.ms=1000")
    millrace(node, "topic", "delete", "deleted")
    wait_until(is_erased)

    for one in nodes:
        one.kill()
    for one in nodes:
        one.start(wait=False)
    for one in nodes:
        one.wait_until_ready()
    assert millrace(node, "consume", "kept", "--exit-at-end") == "public\n" * 50
    assert set(millrace(node, "consume", "compacted", "--exit-at-end").split()) == {"redacted"}
