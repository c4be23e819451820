"""Drains and removals with destinations that are too small, fill up or lack a rack."""

import os
import subprocess
from contextlib import ExitStack

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from image import Image

pytestmark = pytest.mark.slow

SMALL = "--shards 1 --memory 128MiB"


@pytest.fixture
def new_disk():
    """Name this fixture before `start_nodes`, so that the disks outlive the nodes."""
    if os.geteuid() != 0:
        pytest.skip("needs root, for loop devices")
    with ExitStack() as disks:

        def create(mib):
            disk = Image("planner", mib)
            disks.callback(disk.remove)
            return disk

        yield create


def create(node, topic, assignment, config=None):
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    admin.create_topics([NewTopic(topic, len(assignment), replica_assignment=assignment, config=config or {})])[topic].result()


def replicas(node):
    topic = AdminClient({"bootstrap.servers": node.bootstrap}).list_topics().topics["t"]
    return [partition.replicas for partition in topic.partitions.values()]


def produce(node, count, size):
    producer, errors = Producer({"bootstrap.servers": node.bootstrap, "message.max.bytes": size + 1000}), []
    for _ in range(count):
        producer.produce("t", bytes(size), on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    assert errors == [None] * count


def test_drain_leaves_a_destination_that_fills_up(new_disk, start_nodes, millrace, wait_until):
    disk, node = new_disk(400), start_nodes(SMALL, SMALL, SMALL)[0]
    start_nodes(SMALL, data_dir=disk.dir / "data")
    create(node, "others", [[1], [2]])
    create(node, "t", [[3]])
    produce(node, 200, 100_000)
    millrace(node, "cluster", "moves", "--throttle", "100KiB")
    millrace(node, "cluster", "drain", "3", "--no-wait")
    wait_until(lambda: replicas(node)[0][0] == 4)
    disk.take("filler")
    wait_until(lambda: replicas(node)[0][0] != 4)
    millrace(node, "cluster", "moves", "--throttle", "off")
    millrace(node, "cluster", "drain", "3")
    assert replicas(node) in ([[1]], [[2]])


def test_drain_avoids_a_node_whose_disks_are_each_too_small(new_disk, start_nodes, millrace):
    node = start_nodes(SMALL, SMALL, SMALL)[0]
    start_nodes(f"--shards 2 --memory 128MiB --disk-reserve 16MiB --data-dir {new_disk(150).dir}/data", data_dir=new_disk(150).dir / "data")
    create(node, "others", [[1], [2]])
    create(node, "t", [[3]])
    produce(node, 300, 500_000)
    millrace(node, "cluster", "drain", "3")
    assert replicas(node) in ([[1]], [[2]])


def test_batch_limit_steers_a_drain_and_explains_a_stalled_move(start_nodes, millrace, wait_until):
    large = "--shards 1 --memory 512MiB"
    node = start_nodes(large, SMALL, large)[0]
    create(node, "other", [[1]])
    create(node, "t", [[3]], {"max.message.bytes": "40000000"})
    produce(node, 1, 30_000_000)
    millrace(node, "cluster", "drain", "3")
    assert replicas(node) == [[1]]
    millrace(node, "partition", "move", "t", "--to", "2", "--no-wait")
    wait_until(lambda: "too large for node 2" in millrace(node, "cluster", "moves"))


def test_removal_names_a_leader_that_cannot_verify_its_log(start_nodes, millrace, wait_until):
    node, _, three = start_nodes(*[SMALL] * 3)
    # The first nodes to join get the votes, and the two that stay dead must not have any.
    wait_until(lambda: "voters 1,2,3" in subprocess.run([node.binary, "cluster", "status", "-b", node.bootstrap], capture_output=True, text=True, check=False).stdout)
    four, five = start_nodes(SMALL, SMALL)
    create(node, "t", [[3, 4, 5]], {"min.insync.replicas": "2"})
    produce(node, 10, 10)
    # Without a quorum, the ISR cannot shrink between the kills.
    for victim in (node, three, four, five):
        victim.kill()
    node.start(wait=False)
    three.start()
    node.wait_until_ready()
    millrace(node, "cluster", "remove", "5", "--no-wait")
    wait_until(lambda: "lower the topic's min.insync.replicas" in millrace(node, "cluster", "moves"))
    millrace(node, "topic", "alter", "t", "--config", "min.insync.replicas=1")
    wait_until(lambda: 5 not in replicas(node)[0])
    assert len(millrace(node, "consume", "t", "--exit-at-end").splitlines()) == 10


def test_racks_hold_while_a_node_without_one_comes_and_goes(start_nodes, millrace):
    node = start_nodes(*(f"{SMALL} --set broker.rack={rack}" for rack in "abab"))[0]
    create(node, "t", [[1, 3], *[[1, 2], [3, 4]] * 20])
    assert "1 partition(s), such as t-0, have replicas in fewer racks" in millrace(node, "cluster", "status", "--json")
    millrace(node, "cluster", "balance")
    start_nodes(SMALL)
    millrace(node, "cluster", "balance")
    assert any(5 in nodes for nodes in replicas(node))
    millrace(node, "cluster", "remove", "5")
    assert all(len({one % 2 for one in nodes}) == 2 for nodes in replicas(node))


def test_added_nodes_get_their_share_of_a_topic(start_nodes, wait_until):
    flags = "--shards 8 --memory 512MiB"
    node = start_nodes(flags, flags, flags)[0]
    create(node, "t", [[1, 2, 3]] * 10)
    produce(node, 100, 1000)
    start_nodes(flags, flags)

    def is_even():
        assignment = replicas(node)
        return all(sum(one[0] == id for one in assignment) == 2 and sum(id in one for one in assignment) == 6 for id in range(1, 6))

    wait_until(is_even)
