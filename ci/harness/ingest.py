"""Real clients put an ingest load on one node and on three: fetches are fair, and limits reject only what is new or too large."""

import argparse
import json
import re
import subprocess
import sys
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import islice
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from kafka import KafkaConsumer
from kafka import TopicPartition as KafkaPartition
from managed_cluster import ManagedCluster, Node
from paths import MILLRACE
from report_lines import Lines, demand
from tracked_partition import create_topic

TOPIC = "events"
PARTITIONS = 16
BACKLOG = 300
FETCH_BYTES, PARTITION_BYTES = 1 << 20, 256 << 10
TIMEOUT_SECONDS = 120
MIB = 1 << 20


@contextmanager
def started(cluster: ManagedCluster, partitions: int) -> Iterator[Node]:
    """Starts the nodes, with a topic that the first one leads and all replicate."""
    if len(cluster.nodes) == 1:
        # A single node has no seeds.
        options = cluster.nodes[0].options
        at = options.index("--cluster-seeds")
        del options[at : at + 2]
    with cluster:
        cluster.launch()
        cluster.wait_for_full_isr()
        create_topic(cluster, TOPIC, [[node.node_id for node in cluster.nodes]] * partitions, {})
        cluster.wait_for_full_isr(preferred_leaders=True)
        yield cluster.nodes[0]


def librdkafka_partitions(address: str) -> Iterator[int]:
    limits = {"fetch.max.bytes": FETCH_BYTES, "max.partition.fetch.bytes": PARTITION_BYTES, "fetch.queue.backoff.ms": 10}
    consumer = Consumer({"bootstrap.servers": address, "group.id": "backlog", "enable.auto.commit": False, **limits})
    try:
        consumer.assign([TopicPartition(TOPIC, index, 0) for index in range(PARTITIONS)])
        while message := consumer.poll(TIMEOUT_SECONDS):
            demand(not message.error(), str(message.error()))
            yield message.partition()
    finally:
        consumer.close()


def kafka_python_partitions(address: str) -> Iterator[int]:
    consumer = KafkaConsumer(
        bootstrap_servers=address,
        fetch_max_bytes=FETCH_BYTES,
        max_partition_fetch_bytes=PARTITION_BYTES,
        consumer_timeout_ms=TIMEOUT_SECONDS * 1000,
    )
    try:
        partitions = [KafkaPartition(TOPIC, index) for index in range(PARTITIONS)]
        consumer.assign(partitions)
        for partition in partitions:
            consumer.seek(partition, 0)
        yield from (record.partition for record in consumer)
    finally:
        consumer.close()


def backlog_is_shared(binary: Path, nodes: int, shards: int) -> str:
    """Halfway through equal backlogs, the slower half of the partitions has at least a third of what the faster half has."""
    with started(ManagedCluster("backlog", binary, nodes, shards), PARTITIONS) as node:
        producer = Producer({"bootstrap.servers": node.address, "batch.size": 16384, "enable.idempotence": True})
        for index in range(PARTITIONS * BACKLOG):
            producer.produce(TOPIC, b"x" * 10_000, partition=index % PARTITIONS)
        demand(producer.flush(TIMEOUT_SECONDS) == 0, "the backlog was not written")
        notes = []
        for client in (librdkafka_partitions, kafka_python_partitions):
            half = PARTITIONS * BACKLOG // 2
            counts = Counter(islice(client(node.address), half))
            ordered = sorted(counts[index] for index in range(PARTITIONS))
            slower, faster = sum(ordered[: PARTITIONS // 2]), sum(ordered[PARTITIONS // 2 :])
            demand(slower + faster == half and 3 * slower >= faster, f"{client.__name__}: {ordered}")
            notes.append(f"{slower} and {faster}")
        return ", ".join(notes)


def send(address: str, size: int) -> int | None:
    """Produces one record, and returns its error code."""
    errors: list[int | None] = []
    producer = Producer({"bootstrap.servers": address, "message.max.bytes": 48 * MIB, "message.timeout.ms": TIMEOUT_SECONDS * 1000})
    producer.produce(TOPIC, b"x" * size, on_delivery=lambda error, _: errors.append(error.code() if error else None))
    producer.flush()
    return errors[0]


def check_reported(node: Node, limit: str) -> None:
    admin = re.findall(r"admin on (http://\S+)", node.output())[-1]
    with urllib.request.urlopen(f"{admin}/health", timeout=TIMEOUT_SECONDS) as response:
        health = json.load(response)
    demand(health["limits"] == [limit], f"/health: {health}")
    hits = node.metric("millrace_limit_hits_total")
    demand(sum(count for labels, count in hits.items() if limit in labels) > 0, f"metrics: {hits}")
    demand(re.search(f"WARN .*{limit}", node.output()), f"the log does not name {limit}")


def oversized_request_is_rejected(binary: Path, nodes: int) -> None:
    with started(ManagedCluster("oversized", binary, nodes, settings={"message.max.bytes": str(40 * MIB)}), 1) as node:
        demand(re.search(r"WARN .*message\.max\.bytes is", node.output()), "no warning at startup")
        demand(send(node.address, 20 * MIB) == KafkaError.MSG_SIZE_TOO_LARGE, "20 MiB were not rejected")
        check_reported(node, "request_size")
        demand(send(node.address, 2 * MIB) is None, "2 MiB were rejected")


def batch_must_fit_every_replica(binary: Path) -> None:
    cluster = ManagedCluster("replicas", binary, settings={"message.max.bytes": str(40 * MIB)})
    for node in cluster.nodes[:2]:
        node.options[node.options.index("--memory") + 1] = "512MiB"
    with started(cluster, 1) as node:
        # Its acknowledgement shows that both followers have connected.
        demand(send(node.address, 2 * MIB) is None, "2 MiB were rejected")
        demand(send(node.address, 20 * MIB) == KafkaError.MSG_SIZE_TOO_LARGE, "20 MiB were not rejected")
        check_reported(node, "replica_batch_size")
        cluster.wait_for_full_isr()


def carriage_returns_end_lines(binary: Path) -> None:
    with started(ManagedCluster("lines", binary, 1), 1) as node:
        run = partial(subprocess.run, check=True, capture_output=True, timeout=TIMEOUT_SECONDS)
        run([binary, "produce", TOPIC, "-b", node.address], input=b"one\rtwo\rthree\r")
        values = run([binary, "consume", TOPIC, "--exit-at-end", "--format", "{value}", "-b", node.address]).stdout
        demand(values == b"one\ntwo\nthree\n", repr(values))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", default="millrace", choices=["millrace"])
    parser.add_argument("--binary", type=Path, default=MILLRACE)
    binary = parser.parse_args().binary
    lines = Lines()
    for nodes, shards in ((1, 1), (1, 2), (1, 8), (3, 2)):
        lines.case(f"backlog_is_shared_{nodes}_nodes_{shards}_shards", partial(backlog_is_shared, binary, nodes, shards))
    for nodes in (1, 3):
        lines.case(f"oversized_request_is_rejected_{nodes}_nodes", partial(oversized_request_is_rejected, binary, nodes))
    for case in (batch_must_fit_every_replica, carriage_returns_end_lines):
        lines.case(case.__name__, partial(case, binary))
    return int(lines.finish())


if __name__ == "__main__":
    sys.exit(main())
