"""Measures tiered storage on one node: whether uploads keep up, what they add to produce latency, and the memory of remote readers.

Tiered and untiered topics take turns on the same broker. The targets that depend on a store's latency are measured in the simulator.
"""

import argparse
import json
import re
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Any

from managed_cluster import ManagedCluster
from paths import TARGET
from s3_server import S3Server

MIB = 1 << 20
PARTITIONS = 4
READERS = 200
SMALL_MEMORY_MIB = 256
# Short segments, so that a turn of a few seconds has many uploads.
SEGMENTS = (f"segment.bytes={32 * MIB}", "file.delete.delay.ms=0")
TIERED = ("remote.storage.enable=true", "local.retention.bytes=0")


class Node:
    def __init__(self, cluster: ManagedCluster) -> None:
        self.cluster = cluster

    def perf(self, action: str, topic: str, *flags: object, partitions: int = PARTITIONS) -> Any:
        with tempfile.NamedTemporaryFile() as report:
            self.cluster.run_command("perf", action, "--topic", topic, "--partitions", partitions, "--ceiling", 0, "--json", report.name, *flags)
            return json.loads(Path(report.name).read_text())["result"][f"{action}d"]

    def status(self, topic: str) -> Any:
        return json.loads(self.cluster.run_command("tier", "status", "--json"))["topics"][topic]

    def create(self, topic: str, *configs: str, partitions: int = PARTITIONS) -> None:
        self.cluster.run_command("topic", "create", topic, "--partitions", partitions, *(f"--config={config}" for config in (*SEGMENTS, *configs)))

    def fill_bucket(self, topic: str, mebibytes: int, partitions: int) -> None:
        """Creates a topic whose records are only in the bucket."""
        self.create(topic, *TIERED, partitions=partitions)
        self.perf("produce", topic, "--bytes", f"{mebibytes}MiB", "--duration", 300, "--warm-up", 0, partitions=partitions)
        self.cluster.wait_for(f"the upload of {topic}", lambda: self.status(topic)["pending_records"] == 0)

    def produce(self, is_tiered: bool, *flags: object) -> tuple[Any, float]:
        """One turn on a new topic. Also returns the share of its bytes that was uploaded when the turn ended."""
        self.create("turn", *(TIERED[:1] if is_tiered else ()))
        produced = self.perf("produce", "turn", "--warm-up", 1, *flags)
        status = self.status("turn") if is_tiered else None
        self.cluster.run_command("topic", "delete", "turn")
        return produced, status["remote_bytes"] / status["local_bytes"] if status else 0

    def peak_mebibytes(self) -> float:
        process: Any = self.cluster.nodes[0].process
        return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[0]) / 1024


@contextmanager
def start(arguments: argparse.Namespace, mebibytes: int) -> Iterator[Node]:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=arguments.store_dir)))
        flags = ["--tier-url", directory.as_uri()]
        if arguments.store == "s3":
            server = S3Server(directory)
            stack.callback(server.kill)
            server.start()
            flags = server.flags("bench")
        cluster = stack.enter_context(ManagedCluster("tiering", arguments.binary, size=1))
        cluster.nodes[0].options = ["--shards", str(arguments.shards), "--memory", f"{mebibytes}MiB", *flags]
        cluster.launch()
        cluster.nodes[0].wait_until_ready()
        yield Node(cluster)


def compare_produce(node: Node, rounds: int, seconds: float) -> None:
    node.fill_bucket("old", 512, 1)
    reading = ("consume", "old", "--readers", 1, "--warm-up", 0, "--duration", seconds + 1)
    print(f"one consumer of remote records: {node.perf(*reading, partitions=1)['mib_per_second']:.0f} MiB/s")
    peak = node.produce(False, "--duration", seconds)[0]["mib_per_second"]
    tiered, uploaded = node.produce(True, "--duration", seconds)
    print(f"peak ingest: {peak:.0f} MiB/s untiered; tiered {tiered['mib_per_second'] / peak:.2f} of that, with {uploaded:.0%} uploaded by the end")
    half = ("--duration", seconds, "--rate", peak / 2)
    turns = []
    for _ in range(rounds):
        plain, uploading = node.produce(False, *half), node.produce(True, *half)
        with ThreadPoolExecutor(1) as pool:
            reader = pool.submit(node.perf, *reading, partitions=1)
            turns.append((plain, uploading, node.produce(True, *half)))
            reader.result()
    for index, load in ((1, "uploads"), (2, "uploads and a remote reader")):
        ratios = [turn[index][0]["latency"]["p99_us"] / turn[0][0]["latency"]["p99_us"] for turn in turns]
        share = median(turn[index][1] for turn in turns)
        print(f"produce p99 at half the peak, with {load}: {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}; target 1.20), {share:.0%} uploaded")


def measure_readers(node: Node) -> None:
    node.fill_bucket("old", 4 * READERS, READERS)
    read = node.perf("consume", "old", "--readers", READERS, "--warm-up", 0, "--duration", 120, partitions=READERS)
    print(f"{READERS} remote readers: {read['bytes'] / MIB:.0f} of {4 * READERS} MiB read, at {read['mib_per_second']:.0f} MiB/s")
    print(f"peak memory: {node.peak_mebibytes() / SMALL_MEMORY_MIB:.2f} of --memory {SMALL_MEMORY_MIB}MiB (target 1.15)")


def main() -> None:
    parser = argparse.ArgumentParser(prog="perf/compare-tiering", description=__doc__)
    parser.add_argument("--binary", type=Path, default=TARGET / "dist" / "millrace")
    parser.add_argument("--store", choices=["s3", "file"], default="s3", help="SeaweedFS on this machine, or a directory")
    parser.add_argument("--store-dir", type=Path, help="where the store keeps its objects; best on another device than the broker's data")
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5, help="the length of a turn")
    arguments = parser.parse_args()
    with start(arguments, 1024 * arguments.shards) as node:
        compare_produce(node, arguments.rounds, arguments.seconds)
    with start(arguments, SMALL_MEMORY_MIB) as node:
        measure_readers(node)


if __name__ == "__main__":
    main()
