"""Measures tiered storage: upload rate, the cost to producers, the memory of remote readers, and what a new replica copies.

Tiered and untiered topics take turns on the same broker. The targets that depend on a store's latency are measured in the simulator.
"""

import argparse
import json
import os
import re
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

import s3_mock
from managed_cluster import ManagedCluster
from paths import TARGET
from s3_server import S3Server
from scheduling import Sample, Times, wait_until_idle

PARTS = ("produce", "untiered", "readers", "replica")
MIB = 1 << 20
PARTITIONS = 4
READERS = 200
BACKLOG_MIB = 1024
TAIL_MIB = 64
SMALL_MEMORY_MIB = 256
# Long enough for the first upload to begin.
WARM_UP_SECONDS = 2
# Short segments, so that a turn of a few seconds has many uploads.
SEGMENT_MIB = 32
SEGMENTS = (f"segment.bytes={SEGMENT_MIB * MIB}", "file.delete.delay.ms=0")
TIERED = "remote.storage.enable=true"
MOCK_LATENCY_SECONDS = 0.030

Store = s3_mock.Mock | S3Server | Path


@dataclass(frozen=True)
class Turn:
    mib_per_second: float
    p99_ms: float
    pending_mib: float
    disk_read_mib: float
    uploaded_mib: float
    shards: Times
    tier_threads: Times
    busy_cores: float


class Node:
    def __init__(self, cluster: ManagedCluster, store: Store) -> None:
        self.cluster, self.store = cluster, store
        process: Any = cluster.nodes[0].process
        self.pid: int = process.pid

    def perf(self, action: str, topic: str, *flags: object, partitions: int = PARTITIONS) -> Any:
        with tempfile.NamedTemporaryFile() as report:
            self.cluster.run_command("perf", action, "--topic", topic, "--partitions", partitions, "--ceiling", 0, "--json", report.name, *flags)
            return json.loads(Path(report.name).read_text())["result"][f"{action}d"]

    def status(self, topic: str) -> Any:
        return json.loads(self.cluster.run_command("tier", "status", "--json"))["topics"][topic]

    def transferred_mebibytes(self, direction: str) -> float:
        return float(json.loads(self.cluster.run_command("tier", "status", "--json"))["counters"][f"{direction}_bytes"]) / MIB

    def extents(self) -> set[str]:
        keys = files(self.store) if isinstance(self.store, Path) else self.store.objects("bench")
        return {key for key in keys if key.endswith(".index")}

    def create(self, topic: str, *configs: str, partitions: int = PARTITIONS) -> None:
        flags = [f"--config={config}" for config in (*SEGMENTS, *configs)]
        self.cluster.run_command("topic", "create", topic, "--partitions", partitions, "--replication-factor", 1, *flags)

    def fill_bucket(self, topic: str, mebibytes: int, partitions: int, local_mebibytes: int = 0) -> float:
        """Fills a new topic and then enables tiering. Returns the MiB/s at which the backlog was uploaded."""
        self.create(topic, partitions=partitions)
        self.perf("produce", topic, "--bytes", f"{mebibytes}MiB", "--duration", 300, "--warm-up", 0, partitions=partitions)
        began, before = time.monotonic(), self.transferred_mebibytes("uploaded")
        self.cluster.run_command("topic", "alter", topic, f"--config={TIERED}", f"--config=local.retention.bytes={local_mebibytes * MIB}")

        def is_uploaded() -> bool:
            status = self.status(topic)
            return bool(status["remote_bytes"] and not status["unknown_partitions"] and status["pending_bytes"] <= local_mebibytes * MIB)

        self.cluster.wait_for(f"the upload of {topic}", is_uploaded)
        return (self.transferred_mebibytes("uploaded") - before) / (time.monotonic() - began)

    def read_remote(self, seconds: float) -> Any:
        return self.perf("consume", "old", "--readers", 1, "--warm-up", 0, "--duration", seconds, partitions=1)

    def keep_reading_remote(self, seconds: float) -> None:
        """One pass over the backlog can end within the warm-up."""
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            self.read_remote(max(left, 1))

    def produce(self, seconds: float, *flags: object, is_tiered: bool = False, has_reader: bool = False) -> Turn:
        """One turn on a new topic."""
        earlier_extents = self.extents()
        self.create("turn", *([TIERED] if is_tiered else []))
        if is_tiered:
            self.cluster.wait_for("the manifests", lambda: not self.status("turn")["unknown_partitions"])
        wait_until_idle()
        with ThreadPoolExecutor(1) as pool:
            reader = pool.submit(self.keep_reading_remote, WARM_UP_SECONDS + seconds) if has_reader else None
            uploaded_before = self.transferred_mebibytes("uploaded")
            before, read_before = Sample(self.pid), self.disk_read_mebibytes()
            produced = self.perf("produce", "turn", "--warm-up", WARM_UP_SECONDS, "--duration", seconds, *flags)
            after, read_after = Sample(self.pid), self.disk_read_mebibytes()
            uploaded = self.transferred_mebibytes("uploaded") - uploaded_before
            pending = self.status("turn")["pending_bytes"] if is_tiered else 0
            if reader:
                reader.result()
        self.cluster.run_command("topic", "delete", "turn")
        # The deletion must not count against the next turn.
        self.cluster.wait_for("the purge", lambda: self.extents() <= earlier_extents)
        wait_until_idle()
        os.sync()
        return Turn(
            mib_per_second=produced["mib_per_second"],
            p99_ms=produced["latency"]["p99_us"] / 1000,
            pending_mib=pending / MIB,
            disk_read_mib=read_after - read_before,
            uploaded_mib=uploaded,
            shards=after.per_second(before, r"millrace-\d+"),
            tier_threads=after.per_second(before, "tier"),
            busy_cores=after.busy_cores(before),
        )

    def disk_read_mebibytes(self) -> float:
        return int(re.findall(r"read_bytes: (\d+)", Path(f"/proc/{self.pid}/io").read_text())[0]) / MIB

    def peak_mebibytes(self) -> float:
        return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.pid}/status").read_text())[0]) / 1024


def files(directory: Path) -> list[str]:
    return [f"{parent}/{name}" for parent, _, names in os.walk(directory) for name in names]


@contextmanager
def start(arguments: argparse.Namespace, mebibytes: int, has_bucket: bool = True, size: int = 1) -> Iterator[Node]:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=arguments.store_dir)))
        flags = ["--tier-url", directory.as_uri()] if has_bucket else []
        store: Store = directory
        if has_bucket and arguments.store == "s3":
            store = server = S3Server(directory)
            stack.callback(server.kill)
            server.start()
            flags = server.flags("bench")
        elif has_bucket and arguments.store == "mock":
            store = mock = stack.enter_context(s3_mock.serve())
            mock.latency_seconds = MOCK_LATENCY_SECONDS
            flags = mock.flags("bench", directory)
        name = "tiering" if has_bucket else "tiering-off"
        cluster = stack.enter_context(ManagedCluster(name, arguments.binary, size, arguments.shards, memory=f"{mebibytes}MiB"))
        if size == 1:
            # One seed cannot bootstrap a cluster.
            cluster.nodes[0].options = ["--shards", str(arguments.shards), "--memory", f"{mebibytes}MiB"]
        for node in cluster.nodes:
            node.options += flags
        cluster.launch()
        for node in cluster.nodes:
            node.wait_until_ready()
        yield Node(cluster, store)


def spread(ratios: list[float]) -> str:
    return f"{median(ratios):.2f} [{min(ratios):.2f}, {max(ratios):.2f}]"


def describe(turns: list[Turn]) -> str:
    """Medians."""
    return (
        f"{median(turn.mib_per_second for turn in turns):.0f} MiB/s, p99 {median(turn.p99_ms for turn in turns):.1f} ms, "
        f"{median(turn.pending_mib for turn in turns):.0f} MiB left to upload, {median(turn.uploaded_mib for turn in turns):.0f} uploaded, "
        f"{median(turn.disk_read_mib for turn in turns):.0f} read from disk; "
        f"cores: shards {median(turn.shards.running for turn in turns):.2f} running "
        f"and {median(turn.shards.runnable for turn in turns):.2f} in the run queue, "
        f"tier threads {median(turn.tier_threads.running for turn in turns):.2f}, machine {median(turn.busy_cores for turn in turns):.2f}"
    )


def measure_transfers(node: Node, seconds: float) -> None:
    print(f"upload of a backlog of {BACKLOG_MIB} MiB: {node.fill_bucket('old', BACKLOG_MIB, 1):.0f} MiB/s")
    wait_until_idle()
    read, downloaded = node.read_remote(seconds), node.transferred_mebibytes("downloaded")
    print(f"one consumer of remote records: {read['mib_per_second']:.0f} MiB/s ({read['bytes'] / MIB:.0f} MiB read, {downloaded:.0f} downloaded)")


def compare_produce(node: Node, rounds: int, seconds: float, load: float) -> None:
    if isinstance(node.store, s3_mock.Mock):
        node.store.discards_parts = True
    peak = node.produce(seconds)
    print(f"peak ingest (uploads keep up if at most a second of ingest and the {PARTITIONS * SEGMENT_MIB} MiB of the active segments are left)")
    print(f"  untiered: {describe([peak])}\n  tiered: {describe([node.produce(seconds, is_tiered=True)])}")
    rate = ("--rate", load * peak.mib_per_second)
    plain, uploading, reading = [], [], []
    for _ in range(rounds):
        plain.append(node.produce(seconds, *rate))
        uploading.append(node.produce(seconds, *rate, is_tiered=True))
        reading.append(node.produce(seconds, *rate, is_tiered=True, has_reader=True))
    print(f"at {load:.0%} of the untiered peak\n  untiered: {describe(plain)}")
    for name, turns in (("uploads", uploading), ("uploads and a remote reader", reading)):
        ratios = [turn.p99_ms / base.p99_ms for turn, base in zip(turns, plain, strict=True)]
        print(f"  {name}: {describe(turns)}\n    p99 to untiered: {spread(ratios)} (target 1.20 at 50%)")


def compare_untiered(node: Node, without_bucket: Node, rounds: int, seconds: float) -> None:
    """Both nodes must be new, so that they differ only in the bucket. The first turn of each is a warm-up."""
    for one in (node, without_bucket):
        one.produce(seconds)
    ratios = []
    for number in range(rounds):
        order = (node, without_bucket) if number % 2 else (without_bucket, node)
        rates = {one: one.produce(seconds).mib_per_second for one in order}
        ratios.append(rates[node] / rates[without_bucket])
    print(f"peak ingest of an untiered topic, to a node without a bucket: {spread(ratios)} (target 0.99)")


def measure_readers(node: Node) -> None:
    node.fill_bucket("old", 4 * READERS, READERS)
    read = node.perf("consume", "old", "--readers", READERS, "--warm-up", 0, "--duration", 120, partitions=READERS)
    downloaded = node.transferred_mebibytes("downloaded")
    print(f"{READERS} remote readers: {read['bytes'] / MIB:.0f} of {4 * READERS} MiB read, {downloaded:.0f} downloaded, at {read['mib_per_second']:.0f} MiB/s")
    print(f"peak memory: {node.peak_mebibytes() / SMALL_MEMORY_MIB:.2f} of --memory {SMALL_MEMORY_MIB}MiB (target 1.15)")


def measure_new_replica(node: Node) -> None:
    """Counts all traffic on loopback, so that records which are copied and then deleted count too."""
    cluster, traffic = node.cluster, Path("/sys/class/net/lo/statistics/rx_bytes")
    node.fill_bucket("moved", 8 * TAIL_MIB, 1, TAIL_MIB)
    cluster.wait_for("local retention", lambda: node.status("moved")["local_bytes"] <= (TAIL_MIB + SEGMENT_MIB) * MIB)
    wait_until_idle()

    def replicas() -> list[int]:
        return list(cluster.metadata().partitions["moved", 0].replicas)

    target = next(one.node_id for one in cluster.nodes if one.node_id not in replicas())
    tail, before = node.status("moved")["local_bytes"], int(traffic.read_text())
    cluster.run_command("partition", "move", "moved", "--partition", 0, "--to", target)
    cluster.wait_for("the reassignment", lambda: replicas() == [target])
    print(f"a new replica copies {(int(traffic.read_text()) - before) / tail:.2f} of a local tail of {tail / MIB:.0f} MiB (target 1.10)")


def main() -> None:
    parser = argparse.ArgumentParser(prog="perf/compare-tiering", description=__doc__)
    parser.add_argument("--binary", type=Path, default=TARGET / "dist" / "millrace")
    parser.add_argument("--store", choices=["s3", "file", "mock"], default="s3", help="SeaweedFS, a directory, or a mock that takes 30 ms but little CPU time")
    parser.add_argument("--store-dir", type=Path, help="where the store keeps its objects; best on another device than the broker's data")
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5, help="the length of a turn")
    parser.add_argument("--load", type=float, default=0.5, help="the share of the untiered peak at which latency is compared")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="the measurements to run")
    arguments = parser.parse_args()
    mebibytes = 1024 * arguments.shards
    if "produce" in arguments.only:
        with start(arguments, mebibytes) as node:
            measure_transfers(node, arguments.seconds)
            compare_produce(node, arguments.rounds, arguments.seconds, arguments.load)
    if "untiered" in arguments.only:
        with start(arguments, mebibytes) as node, start(arguments, mebibytes, has_bucket=False) as without_bucket:
            compare_untiered(node, without_bucket, arguments.rounds, arguments.seconds)
    if "readers" in arguments.only:
        with start(arguments, SMALL_MEMORY_MIB) as node:
            measure_readers(node)
    if "replica" in arguments.only:
        with start(arguments, SMALL_MEMORY_MIB, size=3) as node:
            measure_new_replica(node)


if __name__ == "__main__":
    main()
