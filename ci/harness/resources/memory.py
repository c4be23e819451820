"""A broker stays within 1.15 times --memory under each load that makes its memory grow, and under all of them together."""

import argparse
import re
import resource
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from pathlib import Path

import cgroup
import ingest_loads as loads
from managed_cluster import ManagedCluster, Node
from paths import MILLRACE_DIST
from report_lines import Lines, demand

MIB = 1 << 20
PEAK_SHARE_MAX = 1.15
SETTINGS = {"max.connections.per.ip": "16384", "log.retention.check.interval.ms": "5000"}
# Retention keeps the disk use of a long soak flat.
TOPICS = {"events": {"segment.bytes": str(16 * MIB), "retention.bytes": str(16 * MIB)}, "backlog": {}, "jobs": {}, "empty": {}}
HISTORY = {"segment.ms": "3600000", "retention.ms": "-1"}


def memory_mib(shards: int) -> int:
    """The least --memory for which the bound is promised."""
    return max(256, 64 * shards)


def resident_mib(node: Node, field: str = "VmHWM") -> int:
    return int(re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) // 1024


def overhead_mib(node: Node, *kinds: str) -> float:
    sizes = node.metric("millrace_overhead_memory_bytes")
    return sum(size for labels, size in sizes.items() if any(kind in labels for kind in kinds)) / MIB


@contextmanager
def loaded(binary: Path, nodes: int, shards: int, groups: list[cgroup.MemoryGroup] | None = None) -> Iterator[ManagedCluster]:
    """A cluster whose record caches are full."""
    cluster = ManagedCluster(f"memory-{nodes}-{shards}", binary, nodes, shards, SETTINGS)
    for node in cluster.nodes:
        node.options[node.options.index("--memory") + 1] = f"{memory_mib(shards)}MiB"
    for node, group in zip(cluster.nodes, groups or [], strict=False):
        node.cgroup = group
    with loads.started(cluster) as leader:
        for name, config in TOPICS.items():
            loads.add_topic(cluster, name, loads.PARTITIONS, config)
        loads.fill_cache(leader, "backlog", memory_mib(shards) // 2)
        yield cluster


def check_peaks(cluster: ManagedCluster, budget_mib: int) -> str:
    peaks = [resident_mib(node) for node in cluster.nodes]
    demand(max(peaks) <= PEAK_SHARE_MAX * budget_mib, f"peak resident memory is {peaks} MiB with --memory {budget_mib}MiB")
    leader = cluster.nodes[0]
    cluster.wait_for("the memory of connections to be returned", lambda: overhead_mib(leader, "connections", "buffers") < 1)
    return f"peak {max(peaks)} of {budget_mib} MiB"


def producers(cluster: ManagedCluster) -> None:
    """At the limit new producers wait. An established one goes on, and its retry is still a duplicate."""
    leader = cluster.nodes[0]
    with loads.connect(leader) as client:
        established, _ = client.producer()
        requests = [loads.produce("events", loads.one_record(50, established, sequence)) for sequence in range(2)]
        (first,) = loads.write(client, requests[:1])
        admitted = loads.short_lived_producers(leader, "jobs", 60_000)
        demand(admitted >= 10_000, f"only {admitted} producers were admitted")
        demand(admitted <= 40_000, f"{admitted} active producers were admitted to a partition")
        demand(loads.has_hit(leader, "producer_state") or loads.has_hit(leader, "producers"), "the limit is not reported")
        offsets = loads.write(client, requests)
        demand(offsets == [first, [first[0] + 1]], f"after offset {first}, a retry and the next batch got {offsets}")


def coordinators(cluster: ManagedCluster, fill: Callable[[Node], int]) -> None:
    accepted = fill(cluster.nodes[0])
    demand(accepted > 500 and loads.has_hit(cluster.nodes[0], "coordinator_memory"), f"{accepted} were accepted")


def partitions(cluster: ManagedCluster) -> None:
    loads.add_topic(cluster, "wide", 10_000)
    with loads.connect(cluster.nodes[0]) as client:
        for _ in range(10):
            requests = [loads.produce("wide", loads.one_record(1_000), range(first, first + 1_000)) for first in range(0, 10_000, 1_000)]
            loads.write(client, requests)


def segments(cluster: ManagedCluster) -> None:
    loads.add_topic(cluster, "history", 1, HISTORY)
    loads.tiny_segments(cluster.nodes[0], "history", 30_000)


LOADS: dict[str, Callable[[ManagedCluster], object]] = {
    "producers": producers,
    "groups": lambda cluster: coordinators(cluster, lambda node: loads.abandoned_groups(node, "jobs", 70_000)),
    "transactional_ids": lambda cluster: coordinators(cluster, lambda node: loads.abandoned_transactional_ids(node, 500_000)),
    "idle_connections": lambda cluster: loads.idle_connections(cluster.nodes[0], 10_000),
    "streaming_producers": lambda cluster: loads.streaming_producers(cluster.nodes[0], "events", 1_000),
    "waiting_consumers": lambda cluster: loads.waiting_consumers(cluster.nodes[0], "empty", 2_000),
    "killed_consumers": lambda cluster: loads.killed_consumers(cluster.nodes[0], "backlog", 1_000),
    "partitions": partitions,
    "segments": segments,
}


def one_load(binary: Path, nodes: int, shards: int, name: str) -> str:
    with loaded(binary, nodes, shards) as cluster:
        LOADS[name](cluster)
        return check_peaks(cluster, memory_mib(shards))


def soak(binary: Path, nodes: int, shards: int, seconds: float, groups: list[cgroup.MemoryGroup]) -> str:
    with loaded(binary, nodes, shards, groups) as cluster:
        leader = cluster.nodes[0]
        loads.add_topic(cluster, "history", 1, HISTORY)
        loads.tiny_segments(leader, "history", 300)
        mix: list[Callable[[int], object]] = [
            lambda _: loads.short_lived_producers(leader, "jobs", 2_000),
            lambda turn: loads.abandoned_groups(leader, "jobs", 500, f"turn{turn}"),
            lambda turn: loads.abandoned_transactional_ids(leader, 2_000, f"turn{turn}"),
            lambda _: loads.idle_connections(leader, 1_000),
            lambda _: loads.streaming_producers(leader, "events", 100),
            lambda _: loads.waiting_consumers(leader, "empty", 200),
            lambda _: loads.killed_consumers(leader, "backlog", 100),
        ]
        deadline = time.monotonic() + seconds

        def repeat(load: Callable[[int], object]) -> None:
            for turn in count():
                load(turn)
                if time.monotonic() > deadline:
                    return
                time.sleep(1)

        with ThreadPoolExecutor(len(mix)) as pool:
            running = [pool.submit(repeat, load) for load in mix]
        demand(not any(group.oom_kills() for group in groups), "a node was killed at its cgroup's memory limit")
        for one in running:
            one.result()
        return check_peaks(cluster, memory_mib(shards))


def run_soak(lines: Lines, binary: Path, nodes: int, shards: int, seconds: float) -> None:
    name = f"soak_{nodes}_nodes_{shards}_shards"
    with ExitStack() as stack:
        try:
            limit_bytes = int(PEAK_SHARE_MAX * memory_mib(shards) * MIB)
            groups = [stack.enter_context(cgroup.limited(str(node), limit_bytes)) for node in range(nodes)]
        except cgroup.Unavailable as error:
            print(f"note {name}: only resident memory is checked: {error}", flush=True)
            groups = []
        lines.case(name, partial(soak, binary, nodes, shards, seconds, groups))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", default="millrace", choices=["millrace"])
    parser.add_argument("--binary", type=Path, default=MILLRACE_DIST)
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--shards", type=int, default=2)
    parser.add_argument("--soak-seconds", type=float, default=30)
    parser.add_argument("--only", nargs="+", choices=[*LOADS, "soak"], default=[*LOADS, "soak"])
    arguments = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    lines, size = Lines(), (arguments.binary, arguments.nodes, arguments.shards)
    for name in arguments.only:
        if name == "soak":
            run_soak(lines, *size, arguments.soak_seconds)
        else:
            lines.case(f"{name}_{arguments.nodes}_nodes_{arguments.shards}_shards", partial(one_load, *size, name))
    return int(lines.finish())


if __name__ == "__main__":
    sys.exit(main())
