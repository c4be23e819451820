"""A leader whose real block device has a bad sector, or stalls although it holds no journal."""

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from broker import Millrace
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from image import Image, run
from jbod_node import request_move
from volatile_disk import VolatileDisk

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for loop devices")]

SMALL = "--shards 1 --memory 64MiB --disk-reserve 16MiB"
# Records of 100 kB that push all earlier ones out of the journal and the cache.
FILLER = 450


@pytest.fixture
def disks():
    """Name this fixture before `start_nodes`, so that the disks outlive the nodes."""
    with ExitStack() as stack:
        yield stack


def create(node, topic):
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    new = NewTopic(topic, 1, replica_assignment=[[1, 2, 3]], config={"min.insync.replicas": "2"})
    admin.create_topics([new])[topic].result()


def produce(node, topic, values):
    producer, errors = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True}), []
    for value in values:
        producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    assert errors == [None] * len(values)


@pytest.mark.skipif(not os.path.exists("/dev/fuse"), reason="needs FUSE")
@pytest.mark.parametrize("found_by", ["fetch", "writeback"])
def test_bad_sector_is_repaired(disks, start_nodes, millrace, wait_until, found_by):
    disk = VolatileDisk("ext4", 1000)
    disks.callback(disk.remove)
    device = disks.enter_context(disk.powered(1))
    leader, other, _ = start_nodes(SMALL, SMALL, SMALL, data_dir=disk.dir / "data")
    create(other, "quiet")
    create(other, "busy")
    values = ["first"]
    produce(other, "quiet", values)
    produce(other, "busy", [bytes(100_000)] * FILLER)
    segment = leader.data_dir / "topics" / "quiet-0" / f"{0:020}.log"

    def is_readable():
        return run("sh", "-c", 'dd if="$0" iflag=direct bs=4096 count=1 | grep -ac first', segment, codes=(0, 1)) == "1"

    wait_until(lambda: is_readable())
    device.add_bad_sector(segment)
    assert not is_readable()
    if found_by == "writeback":
        values.append("second")
        produce(other, "quiet", ["second"])
        produce(other, "busy", [bytes(100_000)] * FILLER)
    assert millrace(other, "consume", "quiet", "--exit-at-end").split() == values
    wait_until(lambda: is_readable())


def test_writes_go_on_while_a_disk_without_a_journal_stalls(disks, start_nodes, wait_until):
    disk = Image("stalled", 1000, kind="xfs")
    disks.callback(disk.remove)
    leader, other, _ = start_nodes(f"{SMALL} --data-dir {disk.dir}", SMALL, SMALL)
    create(other, "t")
    produce(other, "t", ["first"])
    assert not request_move(leader.bootstrap, "t", [0], disk.dir)
    wait_until(lambda: "moved a replica" in leader.output())
    run("fsfreeze", "--freeze", disk.dir)
    try:
        produce(other, "t", [bytes(100_000)] * 3 * FILLER)
        wait_until(lambda: f"the disk of {disk.dir} " in leader.output())
    finally:
        run("fsfreeze", "--unfreeze", disk.dir)


@pytest.mark.parametrize("backend", ["io_uring", "epoll"])
def test_frozen_disk_blocks_neither_the_other_disk_nor_the_status(
    disks: ExitStack, start_broker: Callable[..., Millrace], millrace: Callable[..., str], wait_until: Callable[..., None], backend: str
) -> None:
    disk = Image("frozen", 1000, kind="xfs")
    disks.callback(disk.remove)
    node = start_broker(*SMALL.split(), "--data-dir", str(disk.dir), "--io-backend", backend)
    moved = [0, 1, 2, 3]
    millrace(node, "topic", "create", "moved", "--partitions", str(len(moved)))
    assert not request_move(node.bootstrap, "moved", moved, disk.dir)
    wait_until(lambda: node.output().count("moved a replica") == len(moved))
    threads = Path(f"/proc/{node.process.pid}/task")
    with ThreadPoolExecutor(len(moved)) as pool:
        run("fsfreeze", "--freeze", disk.dir)
        try:
            # Each request writes a file on the frozen disk, which keeps its thread.
            for partition in moved:
                pool.submit(request_move, node.bootstrap, "moved", [partition], disk.dir)
            wait_until(lambda: run("sh", "-c", f"cat {threads}/*/stat", codes=(0, 1)).count(") D ") >= 2)
            millrace(node, "topic", "create", "new", "--partitions", "1")
            millrace(node, "produce", "new", stdin="record\n")
            assert millrace(node, "consume", "new", "--exit-at-end") == "record\n"
            status = run(node.binary, "cluster", "status", "--bootstrap", node.bootstrap, codes=(0, 3, 5))
            assert "the disk does not respond" in status
        finally:
            run("fsfreeze", "--unfreeze", disk.dir)
