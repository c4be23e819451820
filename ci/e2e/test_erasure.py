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

    millrace(node, "produce", "compacted", "--key-separator", ":", stdin="".join(f"{key}:redacted\n" for key in range(50)))
    millrace(node, "topic", "alter", "compacted", "--config", "cleanup.policy=compact", "--config", "max.compaction.lag.ms=1000")
    millrace(node, "topic", "alter", "expired", "--config", "retention.ms=1000")
    millrace(node, "topic", "delete", "deleted")
    wait_until(lambda: not holders(nodes))

    for one in nodes:
        one.kill()
    for one in nodes:
        one.start(wait=False)
    for one in nodes:
        one.wait_until_ready()
    assert millrace(node, "consume", "kept", "--exit-at-end") == "public\n" * 50
    assert set(millrace(node, "consume", "compacted", "--exit-at-end").split()) == {"redacted"}


@pytest.mark.parametrize("restart", ["kill", "stop"])
def test_quiet_partition_is_compacted_within_its_lag(start_broker, millrace, wait_until, restart):
    def values():
        return millrace(node, "consume", "people", "--exit-at-end").split()

    def write_and_restart(records):
        millrace(node, "produce", "people", "--format", "json", stdin=records)
        wait_until(lambda: "personal" not in values())
        getattr(node, restart)()
        node.start()

    node = start_broker("--dev", "--set=log.cleaner.backoff.ms=200")
    millrace(node, "topic", "create", "people", "--partitions", "1", "--config", "cleanup.policy=compact", "--config", "max.compaction.lag.ms=1000")
    write_and_restart('{"key":"ann","value":"personal"}\n{"key":"bob","value":"public"}\n{"key":"ann","value":null}\n')
    write_and_restart('{"key":"cy","value":"personal"}\n{"key":"cy","value":"redacted"}\n')
    assert [value for value in values() if value != "null"] == ["public", "redacted"]
