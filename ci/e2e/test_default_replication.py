"""What `acks=all` and idempotence guarantee when nobody has chosen a setting."""

import re
import struct

import ingest_loads as loads
import pytest
from confluent_kafka import Producer
from managed_cluster import ManagedCluster

pytestmark = pytest.mark.slow

REQUEST_TIMED_OUT = 7


def write(cluster, topic, values, seconds):
    """Returns the values that were acknowledged."""
    bootstrap = ",".join(node.address for node in cluster.running())
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "message.timeout.ms": seconds * 1000, "log_level": 0})
    acknowledged = []
    for value in values:
        producer.produce(topic, value, partition=0, on_delivery=lambda error, message: error or acknowledged.append(message.value().decode()))
    assert producer.flush() == 0
    return acknowledged


def min_isr(cluster, topic):
    return int(re.search(r"min\.insync\.replicas\W+(\d)", cluster.run_command("topic", "describe", topic, "--all"))[1])


def test_one_lost_disk_beside_two_full_ones_loses_no_acknowledged_record(binary):
    with ManagedCluster("lost-disk", binary) as cluster:
        cluster.launch()
        cluster.wait_for_full_isr()
        cluster.run_command("topic", "create", "orders", "--partitions", 1)
        acknowledged = write(cluster, "orders", ["before"], 60)
        assert acknowledged == ["before"]
        lost, *full = cluster.nodes
        for node in full:
            node.shut_down()
            node.options += ["--disk-reserve", "900TiB"]
            node.launch()
            cluster.wait_for("the node", node.metadata)
        acknowledged += write(cluster, "orders", [f"after-{number}" for number in range(100)], 8)
        cluster.kill_all()
        lost.wipe()
        lost.options.append("--replace-lost-disk")
        for node in full:
            del node.options[-2:]
        cluster.launch()
        cluster.wait_for_full_isr()
        assert set(acknowledged) <= set(cluster.run_command("consume", "orders", "--exit-at-end").split())


def test_replication_that_nobody_chose_follows_a_growing_cluster(binary):
    cluster = ManagedCluster("growing", binary, size=1)
    with loads.started(cluster) as first:
        cluster.run_command("topic", "create", "created")
        cluster.run_command("topic", "create", "chosen", "--replication-factor", 1)
        cluster.run_command("topic", "copy", "created", "copied")
        cluster.run_command("topic", "copy", "created", "chosen-copy", "--replication-factor", 1)
        cluster.run_command("topic", "create", "_schemas")
        assert write(cluster, "automatic", ["one"], 60) == ["one"]
        cluster.run_command("consume", "automatic", "--group", "billing", "--exit-at-end")
        assert min_isr(cluster, "created") == 1
        first.shut_down()
        first.options += ["--peer-listen", first.peer]
        first.launch()
        cluster.add()
        cluster.add()
        following = {"created", "copied", "automatic", "_schemas", "__consumer_offsets"}

        def grown():
            return {topic for (topic, _), state in cluster.metadata().partitions.items() if len(state.isr) == 3}

        cluster.wait_for("three replicas", lambda: grown() >= following)
        cluster.wait_for("min.insync.replicas=2", lambda: all(min_isr(cluster, topic) == 2 for topic in following))
        assert grown() == following
        cluster.wait_for_full_isr()
        cluster.wait_for("three voters", lambda: re.search(r"voters +1,2,3", cluster.run_command("cluster", "status")))
        cluster.nodes[0].kill()
        assert write(cluster, "automatic", ["two"], 60) == ["two"]


def test_active_producer_is_remembered_while_new_ones_wait(binary):
    cluster = ManagedCluster("producers", binary, size=1, memory="512MiB")
    with loads.started(cluster) as node, loads.connect(node) as client:
        loads.add_topic(cluster, "orders", 1)
        granted = [struct.unpack_from(">hq", response, 8) for response in loads.exchange(client, [loads.init_producer()] * 40_001)]
        assert {error for error, _ in granted} == {0}
        *admitted, excess = [loads.produce("orders", loads.one_record(1, producer)) for _, producer in granted]
        offsets = loads.write(client, admitted)
        assert loads.write(client, admitted[:1]) == offsets[:1]
        with pytest.raises(AssertionError, match=re.escape(f"error codes {{{REQUEST_TIMED_OUT}}}")):
            loads.write(client, [excess])
        assert loads.has_hit(node, "producers")
