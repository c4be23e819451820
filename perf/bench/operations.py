"""Measures what node operations cost producers: a fourth node that gets its share, and a rolling restart of three nodes.

The producer is librdkafka with idempotence and `acks=all`, because it has to follow leaders. Latency counts from the scheduled send time.
"""

import argparse
import gc
import json
import os
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer
from managed_cluster import ManagedCluster, Node
from paths import MILLRACE_DIST

PARTITIONS = 12
RECORDS_PER_SECOND = 1000
BULK_PARTITIONS = 48
BULK_RECORD = bytes(256 << 10)
SETTLE_SECONDS = 10
MIB = 1 << 20
# With librdkafka's default of 100 ms, the backoff alone would exceed what is measured.
RETRY_BACKOFF_MS = 10


class SteadyProducer:
    """Sends 1 KiB records at a fixed rate to the partitions in turn."""

    def __init__(
        self, bootstrap: str, retry_backoff_ms: int, partitions: int = PARTITIONS, rate: int = RECORDS_PER_SECOND, idempotent: bool = True
    ) -> None:
        # The scheduled time, the time of the acknowledgement, and the partition.
        self.samples: list[tuple[float, float, int]] = []
        self.errors: list[KafkaError] = []
        self._stopping = threading.Event()
        config = {"enable.idempotence": idempotent, "linger.ms": 0, "retry.backoff.ms": retry_backoff_ms, "log_level": 2}
        self._producer = Producer({"bootstrap.servers": bootstrap, **config})
        # A full collection pauses the producer for 30 ms, which would count as latency.
        gc.disable()
        self._thread = threading.Thread(target=self._run, args=(partitions, rate), daemon=True)
        self._thread.start()

    def _on_delivery(self, due: float, partition: int, error: KafkaError | None, _message: Message) -> None:
        if error:
            self.errors.append(error)
        else:
            self.samples.append((due, time.monotonic(), partition))

    def _run(self, partitions: int, rate: int) -> None:
        due, partition = time.monotonic(), 0
        while not self._stopping.is_set():
            while due <= time.monotonic():
                self._producer.produce("steady", bytes(1024), partition=partition, on_delivery=partial(self._on_delivery, due, partition))
                due, partition = due + 1 / rate, (partition + 1) % partitions
            self._producer.poll(0.001)
        self._producer.flush()

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join()

    def percentiles_ms(self, start: float, end: float) -> list[float]:
        """Returns p50, p99 and p99.9."""
        latencies = sorted(done - due for due, done, _ in self.samples if start <= due < end)
        return [round(1000 * latencies[int(share * len(latencies))], 2) for share in (0.5, 0.99, 0.999)]

    def longest_gap_ms(self, start: float, end: float) -> float:
        """Returns the longest time between two acknowledgements of one partition."""
        last: dict[int, float] = {}
        longest = 0.0
        for _, done, partition in self.samples:
            if start <= done < end:
                longest = max(longest, done - last.get(partition, done))
            last[partition] = done
        return round(1000 * longest)


def timed(work: Callable[[], object]) -> tuple[float, float]:
    start = time.monotonic()
    work()
    return start, time.monotonic()


def pin(cluster: ManagedCluster, node: Node) -> None:
    """By default the only shard of every node would run on the first CPU."""
    cpus = sorted(os.sched_getaffinity(0))
    node.options += ["--cpus", str(cpus[cluster.nodes.index(node) % len(cpus)])]


def start(cluster: ManagedCluster, partitions: int = PARTITIONS) -> None:
    for node in cluster.nodes:
        pin(cluster, node)
    cluster.launch()
    cluster.wait_for_full_isr()
    cluster.run_command("topic", "create", "steady", "--partitions", partitions, "--config", "min.insync.replicas=2")


def fill(cluster: ManagedCluster, gib: float) -> None:
    cluster.run_command("topic", "create", "bulk", "--partitions", BULK_PARTITIONS)
    errors: list[KafkaError | None] = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for number in range(int(gib * 1024 * MIB) // len(BULK_RECORD)):
        producer.produce("bulk", BULK_RECORD, partition=number % BULK_PARTITIONS, on_delivery=lambda error, _: errors.append(error))
        while len(producer) > 200:
            producer.poll(0.01)
    producer.flush()
    if any(errors):
        raise RuntimeError(f"cannot fill the cluster: {next(filter(None, errors))}")


def measure_join(arguments: argparse.Namespace) -> None:
    with ManagedCluster("join", arguments.binary, timeout=3600, memory="512MiB") as cluster:
        start(cluster)
        # The new node gets three quarters of the partitions.
        fill(cluster, arguments.gib * 4 / 3)
        cluster.run_command("cluster", "moves", "--throttle", arguments.throttle)
        producer = SteadyProducer(cluster.bootstrap, arguments.retry_backoff_ms)
        time.sleep(SETTLE_SECONDS)
        before = timed(partial(time.sleep, arguments.seconds))

        def is_balanced() -> bool:
            time.sleep(1)
            return not json.loads(cluster.run_command("cluster", "moves", "--json"))["is_rebalancing"]

        began = time.monotonic()
        node = cluster.add(["--cpus", str(min(os.sched_getaffinity(0)))])
        cluster.wait_for("the new node", node.metadata)
        cluster.wait_for("the rebalance", is_balanced)
        during = (began, time.monotonic())
        cluster.wait_for_full_isr(preferred_leaders=True)
        time.sleep(SETTLE_SECONDS)
        after = timed(partial(time.sleep, arguments.seconds))
        producer.stop()
        copied = sum(file.stat().st_size for file in node.data_dir.glob("topics/bulk-*/*.log"))
        if copied < arguments.gib * 1024 * MIB * 0.9:
            raise RuntimeError(f"the fourth node got only {copied // MIB} MiB: the balancer keeps up to 20 GiB of the disk free")
        seconds = during[1] - during[0]
        print(f"the fourth node has its share after {seconds:.0f} s: {copied / MIB:.0f} MiB, {copied / MIB / seconds:.0f} MiB/s")
        windows = {"before": before, "during": during, "after": after}
        found = {name: producer.percentiles_ms(*window) for name, window in windows.items()}
        ratio = 2 * found["during"][2] / (found["before"][2] + found["after"][2])
        print(f"p50, p99 and p99.9 in ms: {found}; p99.9 during the copy is {ratio:.2f}x; {len(producer.errors)} records failed")


def measure_rolling_restart(arguments: argparse.Namespace) -> None:
    with ManagedCluster("rolling", arguments.binary, memory="512MiB") as cluster:
        start(cluster)
        producer = SteadyProducer(cluster.bootstrap, arguments.retry_backoff_ms)
        time.sleep(2)
        quiet = producer.longest_gap_ms(*timed(partial(time.sleep, SETTLE_SECONDS)))
        stops, returns = [], []
        for node in cluster.nodes * arguments.rounds:
            cluster.run_command("cluster", "may-stop", node.node_id, "--wait", "2m")
            began = time.monotonic()
            node.shut_down()
            time.sleep(2)
            stops.append((began, time.monotonic()))
            node.launch()
            cluster.wait_for_full_isr(preferred_leaders=True)
            time.sleep(2)
            returns.append((stops[-1][1], time.monotonic()))
        producer.stop()
        print(f"rolling restart: {len(producer.errors)} of {len(producer.samples)} records failed")
        print(f"longest time without an acknowledgement of a partition, in ms: {quiet} without a restart")
        for name, windows in [("stops", stops), ("returns", returns)]:
            print(f"  while a node {name}: {[producer.longest_gap_ms(*window) for window in windows]}")


def main() -> None:
    parser = argparse.ArgumentParser(prog="perf/compare-operations", description=__doc__)
    parser.add_argument("--binary", type=Path, default=MILLRACE_DIST)
    parser.add_argument("--gib", type=float, default=10, help="copied to the fourth node; needs 25 GiB plus four times this; 0 skips the copy")
    parser.add_argument("--throttle", default="off", help="as for `millrace cluster moves --throttle`")
    parser.add_argument("--seconds", type=int, default=60, help="of load before and after the copy")
    parser.add_argument("--rounds", type=int, default=3, help="rolling restarts")
    parser.add_argument("--retry-backoff-ms", type=int, default=RETRY_BACKOFF_MS)
    arguments = parser.parse_args()
    if arguments.gib:
        measure_join(arguments)
    if arguments.rounds:
        measure_rolling_restart(arguments)


if __name__ == "__main__":
    main()
