"""Measures mirroring between two nodes on this machine, and prints each figure beside its target.

The destination has one shard on CPU 1. The source, its link and the load generator share CPU 0, and the source keeps its data in /dev/shm.
"""

import argparse
import json
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import install
from broker import Millrace, answers
from child import Child
from jvm import cpu_seconds
from paths import LOGS, MILLRACE_DIST
from ports import free_port
from report_lines import demand

MIB = 1 << 20
PARTITIONS = 16
MEMORY_MIB = 1024
TIMEOUT_SECONDS = 300
ROUND_TRIP_MS = 50
IDLE_SECONDS = 60
MIRROR_MAKER = """\
bootstrap.servers={target}
key.converter=org.apache.kafka.connect.converters.ByteArrayConverter
value.converter=org.apache.kafka.connect.converters.ByteArrayConverter
offset.storage.file.filename={directory}/offsets
listeners=http://127.0.0.1:{port}
plugin.discovery=service_load
producer.batch.size=900000
producer.linger.ms=50
producer.buffer.memory=134217728
producer.send.buffer.bytes=-1
name=mirror
connector.class=org.apache.kafka.connect.mirror.MirrorSourceConnector
source.cluster.alias=source
source.cluster.bootstrap.servers={source}
target.cluster.bootstrap.servers={target}
source.consumer.max.poll.records=10000
source.consumer.receive.buffer.bytes=-1
topics=load
replication.factor=1
emit.offset-syncs.enabled=false
sync.topic.acls.enabled=false
"""


class Node:
    def __init__(self, broker: Any) -> None:
        self.broker = broker

    def run(self, *words: object) -> str:
        command = ["taskset", "-c", "0", self.broker.binary, *map(str, words), "--bootstrap", self.broker.bootstrap]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
        demand(done.returncode == 0, f"{words}: {done.stderr}")
        return done.stdout

    def produce(self, size_bytes: int) -> Any:
        with tempfile.NamedTemporaryFile() as report:
            # Enough requests in flight that the flush latency is not the limit.
            flags = ["--connections", 8, "--in-flight", 32, "--batch-bytes", "256KiB", "--bytes", size_bytes, "--duration", TIMEOUT_SECONDS, "--warm-up", 0, "--ceiling", 0, "--json", report.name]
            self.run("perf", "produce", "--topic", "load", "--partitions", PARTITIONS, *flags)
            return json.loads(Path(report.name).read_text())["result"]["produced"]

    def mirror(self, source: Node) -> None:
        self.run("mirror", "create", "old", "--source", source.broker.bootstrap, "--topics", "load.*")

    def summary(self) -> Any:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.broker.admin_port}/health", timeout=TIMEOUT_SECONDS) as response:
            return json.load(response)["mirroring"]

    def cpu_seconds(self) -> float:
        return cpu_seconds([self.broker.process.pid])

    def peak_memory(self) -> float:
        """As a ratio to `--memory`."""
        (kibibytes,) = re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{self.broker.process.pid}/status").read_text())
        return int(kibibytes) / 1024 / MEMORY_MIB


@contextmanager
def node(name: str, arguments: argparse.Namespace, cpu: int, directory: Path | None) -> Iterator[Node]:
    with tempfile.TemporaryDirectory(dir=directory) as data:
        broker = Millrace(f"mirroring-{name}", arguments.binary, data, free_port(), ["--cpus", cpu, "--memory", f"{MEMORY_MIB}MiB"])
        broker.admin_port = free_port()
        try:
            broker.start()
            yield Node(broker)
        finally:
            broker.remove()


def wait_for(what: str, condition: Callable[[], object], pause: float = 0.05) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        demand(time.monotonic() < deadline, f"{what} takes too long")
        time.sleep(pause)


def report(name: str, values: list[float], target: str = "") -> None:
    print(f"{name:58} {statistics.median(values):10,.2f}  ({min(values):,.2f} to {max(values):,.2f})  {target}", flush=True)


def copy_once(arguments: argparse.Namespace, source: Node) -> tuple[float, float, float]:
    """Returns records per second and per CPU second, and the peak memory. The checks of `create` are not timed."""
    with node("target", arguments, 1, arguments.dir) as target:
        target.mirror(source)
        began = time.monotonic()

        def lag() -> int:
            topic = json.loads(target.run("mirror", "status", "--json"))["mirrors"]["old"]["topics"]["load"]
            return int(topic["lag_records"]) if topic["known_partitions"] == PARTITIONS else 0

        while not (records := lag()):
            demand(time.monotonic() - began < 30, "the copy has not started, or has already ended: raise --mebibytes")
        began, cpu = time.monotonic(), target.cpu_seconds()
        wait_for("the copy", lambda: target.summary()["lag_records"] == 0)
        return records / (time.monotonic() - began), records / (target.cpu_seconds() - cpu), target.peak_memory()


def mirror_maker_once(arguments: argparse.Namespace, source: Node, records: int) -> float:
    """Records per CPU second of MirrorMaker and the destination, in the second half of the copy, when the JIT has warmed up."""
    with node("target", arguments, 1, arguments.dir) as target, tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        worker, connector = MIRROR_MAKER.format(source=source.broker.bootstrap, target=target.broker.bootstrap, directory=directory, port=free_port()).split("name=mirror\n")
        files = [Path(directory, name) for name in ("worker.properties", "connector.properties")]
        files[0].write_text(worker)
        files[1].write_text(f"name=mirror\n{connector}")
        java = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC", "-cp", f"{install.MIRROR_MAKER_LIBS}/*", "org.apache.kafka.connect.cli.ConnectStandalone"]
        child = Child("mirror-maker", [*java, *files], LOGS / "mirror-maker.log").start()
        stack.callback(child.end)

        def sample_at(count: int) -> tuple[float, float]:
            def copied() -> float:
                child.demand_alive()
                return float(sum(value for labels, value in target.broker.metric("millrace_topic_records_in_total").items() if "load" in labels))

            wait_for("MirrorMaker", lambda: copied() >= count, 0.25)
            return copied(), target.cpu_seconds() + cpu_seconds([child.process.pid])

        first, last = sample_at(records // 2), sample_at(records)
        return (last[0] - first[0]) / (last[1] - first[1])


def throughput(arguments: argparse.Namespace) -> None:
    size_bytes = arguments.mebibytes * MIB
    with node("source", arguments, 0, Path("/dev/shm")) as source, ExitStack() as stack:
        records = source.produce(size_bytes)["records"]
        produced, copies = [], []
        for _ in range(arguments.rounds):
            with node("target", arguments, 1, arguments.dir) as target:
                began = time.monotonic()
                produced.append(target.produce(size_bytes)["records"] / (time.monotonic() - began))
            copies.append(copy_once(arguments, source))
        report("produce, MiB/s", [rate * size_bytes / records / MIB for rate in produced])
        report("copy to produce", [copy[0] / rate for copy, rate in zip(copies, produced, strict=True)], ">= 0.8")
        report("peak memory to --memory", [copy[2] for copy in copies], "<= 1")
        if shutil.which("mvn"):
            install.mirror_maker()
            best = max(mirror_maker_once(arguments, source, records) for _ in range(arguments.rounds))
            report("records per CPU second, to MirrorMaker 2's best round", [copy[1] / best for copy in copies], ">= 2")
        port = free_port()
        link = ["taskset", "-c", 0, sys.executable, Path(__file__).with_name("long_link.py"), port, source.broker.port, ROUND_TRIP_MS]
        stack.callback(Child("link", link, LOGS / "long-link.log").start().end)
        source.broker.stop()
        source.broker.options += ["--advertise", f"127.0.0.1:{port}"]
        source.broker.start()
        wait_for("the link", lambda: answers(f"127.0.0.1:{port}"))
        near = statistics.median(copy[0] for copy in copies)
        report(f"copy with a round trip of {ROUND_TRIP_MS} ms, to without", [copy_once(arguments, source)[0] / near for _ in copies], ">= 0.5")


@contextmanager
def mirrored(arguments: argparse.Namespace, partitions: int) -> Iterator[Node]:
    with node("source", arguments, 0, Path("/dev/shm")) as source, node("target", arguments, 1, arguments.dir) as target:
        source.run("topic", "create", *(f"load{number}" for number in range(partitions // 100)), "--partitions", 100)
        target.mirror(source)
        wait_for("the first copy", lambda: target.run("mirror", "status").count(" mirroring ") == partitions // 100, 1)
        yield target


def promotion(arguments: argparse.Namespace) -> None:
    seconds = []
    for _ in range(arguments.rounds):
        with mirrored(arguments, 1000) as target:
            began = time.monotonic()
            target.run("mirror", "promote", "old")
            seconds.append(time.monotonic() - began)
    report("promotion of 1,000 partitions, s", seconds, "<= 5")


def idle(arguments: argparse.Namespace) -> None:
    with mirrored(arguments, 20_000) as target:
        time.sleep(10)
        before = target.cpu_seconds()
        time.sleep(IDLE_SECONDS)
        report("the whole node with 20,000 idle partitions, % of a core", [100 * (target.cpu_seconds() - before) / IDLE_SECONDS], "< 5")


def main() -> None:
    parts = {part.__name__: part for part in (throughput, promotion, idle)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=MILLRACE_DIST)
    parser.add_argument("--dir", type=Path, help="a directory on the destination's disk")
    parser.add_argument("--mebibytes", type=int, default=2048, help="the size of the topic")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", nargs="+", choices=parts, default=list(parts))
    arguments = parser.parse_args()
    for name in arguments.only:
        parts[name](arguments)


if __name__ == "__main__":
    main()
