"""The README's first commands, on one node and on three."""

import json

import pytest


@pytest.mark.parametrize("shards", [1, 8])
def test_acknowledged_record_survives_kill(start_broker, millrace, shards):
    node = start_broker("--shards", str(shards), "--memory", "1GiB")
    millrace(node, "produce", "topic1", stdin="hello\n")
    node.kill()
    node.start()
    assert millrace(node, "consume", "topic1", "--exit-at-end") == "hello\n"


def test_timestamp_round_trips_through_a_cluster(cluster, millrace):
    millrace(cluster, "topic", "create", "events", "--replication-factor", "3", "--config", "retention.ms=-1")
    millrace(cluster, "produce", "events", "--format", "json", "--timestamp-field", "at", stdin='{"at": "2024-02-29T23:30:00.5-01:00"}\n')
    record = json.loads(millrace(cluster, "consume", "events", "--exit-at-end", "--format", "json"))
    assert record["timestamp"] == 1_709_253_000_500
