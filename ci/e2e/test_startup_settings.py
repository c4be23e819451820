"""A flag that is missing or left over at a restart loses no records."""

import re
import shutil
import subprocess

import pytest
from broker import BrokerFailed, Millrace
from ports import free_port

SMALL = "--shards 1 --memory 192MiB"


def restart(node, options):
    node.kill()
    node.options = options
    node.start()


@pytest.mark.slow
def test_shorter_retention_waits_for_the_last_node(binary, start_nodes, millrace, wait_until):
    def is_empty(topic):
        # The command fails if retention deletes a record during the read.
        command = [binary, "consume", topic, "--exit-at-end", "--bootstrap", nodes[0].bootstrap]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0 or "deleted while the topic was read" in done.stderr, done.stderr
        return done.returncode == 0 and not done.stdout

    def shorten(node):
        restart(node, [*node.options, "--set=log.retention.ms=1"])

    def leaders(topic):
        return set(re.findall(r'"leader": *(\d+)', millrace(nodes[0], "topic", "describe", topic, "--json")))

    nodes = start_nodes(*[f"{SMALL} --set log.retention.check.interval.ms=200"] * 3)
    millrace(nodes[0], "topic", "create", "inherits", "--partitions", "3", "--replication-factor", "1")
    millrace(nodes[0], "topic", "create", "own", "--partitions", "3", "--replication-factor", "1")
    assert leaders("inherits") == leaders("own") == {"1", "2", "3"}
    for topic in ("inherits", "own"):
        for partition in "012":
            millrace(nodes[0], "produce", topic, "--partition", partition, stdin="record\n")

    shorten(nodes[2])
    # Two expiries in turn span a complete check on every node.
    millrace(nodes[0], "topic", "alter", "own", "--config", "retention.ms=1")
    wait_until(lambda: is_empty("own"))
    for partition in "012":
        millrace(nodes[0], "produce", "own", "--partition", partition, "--accept-data-loss", stdin="record\n")
    wait_until(lambda: is_empty("own"))
    assert len(millrace(nodes[0], "consume", "inherits", "--exit-at-end").split()) == 3

    shorten(nodes[1])
    shorten(nodes[0])
    wait_until(lambda: is_empty("inherits"))


def test_flag_for_a_lost_disk_counts_once(start_broker, millrace, wait_until, tmp_path):
    def start_fails(options):
        node.options = options
        with pytest.raises(BrokerFailed):
            node.start()
        assert "a data directory is lost" in node.output()

    disk, away = tmp_path / "disk", tmp_path / "away"
    usual = ["--shards=2", "--memory=256MiB", f"--data-dir={disk}"]
    accepting = [*usual, "--replace-lost-disk"]
    node = start_broker(*accepting)
    millrace(node, "topic", "create", "t", "--partitions", "2")
    for partition in "01":
        millrace(node, "produce", "t", "--partition", partition, stdin="record\n")
    wait_until(lambda: "admin on" in node.output())
    node.stop()

    disk.rename(away)
    start_fails(accepting)
    assert "--replace-lost-disk is ignored" in node.output()
    away.rename(disk)
    node.start()
    assert millrace(node, "consume", "t", "--exit-at-end") == "record\n" * 2
    node.stop()

    disk.rename(away)
    start_fails(accepting)
    start_fails(usual)
    node.options = accepting
    node.start()
    assert millrace(node, "consume", "t", "--exit-at-end") == "record\n"


@pytest.mark.slow
def test_emptied_first_node_waits_for_its_cluster(binary, request, millrace, wait_until):
    def node(number, *flags):
        created = Millrace(f"{request.node.name}-{number}", binary, port=free_port(), options=[*SMALL.split(), *flags])
        request.addfinalizer(created.remove)
        created.start()
        return created

    def is_grown():
        status = subprocess.run([binary, "cluster", "status", "-b", first.bootstrap], capture_output=True, text=True, check=False)
        return status.returncode == 0 and re.search(r"voters +1,2,3\b", status.stdout)

    peer = f"127.0.0.1:{free_port()}"
    first = node(1)
    restart(first, [*first.options, f"--peer-listen={peer}"])
    others = [node(number, f"--cluster-seeds={peer}", f"--peer-listen=127.0.0.1:{free_port()}") for number in (2, 3)]
    wait_until(is_grown)
    millrace(first, "topic", "create", "t", "--partitions", "1", "--replication-factor", "3")
    millrace(first, "produce", "t", stdin="record\n")

    first.kill()
    for other in others:
        other.stop()
    shutil.rmtree(first.data_dir)
    first.start(wait=False)
    wait_until(lambda: re.search("waiting for a member|admin on", first.output()))
    assert "admin on" not in first.output(), "the node has bootstrapped a second cluster"
    for other in others:
        other.start(wait=False)
    first.wait_until_ready()
    wait_until(is_grown)
    assert millrace(first, "consume", "t", "--exit-at-end") == "record\n"
