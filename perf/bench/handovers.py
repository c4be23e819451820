"""Measures the longest wait of a producer while three nodes restart in turn, and while preferred elections return their partitions.

The producer is librdkafka with idempotence and `acks=all`. A wait lasts from a record's scheduled send time to its acknowledgement.
"""

import argparse
import multiprocessing
import re
import time
from collections.abc import Callable
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path

from managed_cluster import ManagedCluster, Node
from operations import RETRY_BACKOFF_MS, SETTLE_SECONDS, SteadyProducer, start
from paths import MILLRACE_DIST

# A phase includes the retries that follow it.
AFTERMATH_SECONDS = 3
ISR_SHRINK = re.compile(r"WARN .*removing a replica from the ISR.* partitions=(\d+)")

Windows = dict[str, list[tuple[float, float]]]


def rejoin(cluster: ManagedCluster, node: Node) -> None:
    node.launch()
    cluster.wait_for_full_isr()


def elect(cluster: ManagedCluster) -> None:
    cluster.run_command("partition", "elect", "steady")
    cluster.wait_for_full_isr(preferred_leaders=True)


def produce(bootstrap: str, arguments: argparse.Namespace, phases: "Connection[None, Windows]") -> None:
    """Runs in its own process: parsing the metadata of thousands of partitions would otherwise starve the producer of the GIL."""
    producer = SteadyProducer(bootstrap, arguments.retry_backoff_ms, arguments.partitions, arguments.rate)
    windows = phases.recv()
    producer.stop()
    print(f"{len(producer.samples)} records acknowledged, {len(producer.errors)} failed")
    print("longest wait, in ms:")
    for phase, of_phase in windows.items():
        print(f"  {phase}: {[producer.longest_wait_ms(*window) for window in of_phase]}")


def measure(cluster: ManagedCluster, arguments: argparse.Namespace) -> None:
    windows: Windows = {}

    def run(phase: str, work: Callable[[], object]) -> None:
        began = time.monotonic()
        work()
        time.sleep(AFTERMATH_SECONDS)
        windows.setdefault(phase, []).append((began, time.monotonic()))

    start(cluster, arguments.partitions)
    context = multiprocessing.get_context("spawn")
    receiver, sender = context.Pipe(duplex=False)
    producer = context.Process(target=produce, args=(cluster.bootstrap, arguments, receiver), daemon=True)
    producer.start()
    time.sleep(SETTLE_SECONDS)
    run("no change", partial(time.sleep, SETTLE_SECONDS))
    for node in cluster.nodes * arguments.rounds:
        cluster.run_command("cluster", "may-stop", node.node_id, "--wait", "2m")
        run("a node stops", node.shut_down)
        run("it rejoins", partial(rejoin, cluster, node))
        run("election", partial(elect, cluster))
    sender.send(windows)
    producer.join()
    if producer.exitcode != 0:
        raise RuntimeError(f"the producer exited with {producer.exitcode}")
    set_aside = sum(1 for node in cluster.nodes for _ in node.data_dir.glob("set-aside/*/*"))
    shrinks = sum(int(count) for node in cluster.nodes for count in ISR_SHRINK.findall(node.log.read_text()))
    print(f"{shrinks} replicas of running nodes left an ISR, {set_aside} tails set aside")


def main() -> None:
    parser = argparse.ArgumentParser(prog="perf/compare-handovers", description=__doc__)
    parser.add_argument("--binary", type=Path, default=MILLRACE_DIST)
    parser.add_argument("--partitions", type=int, default=2000)
    parser.add_argument("--rate", type=int, default=1000, help="records a second, over all partitions")
    parser.add_argument("--rounds", type=int, default=1, help="rolling restarts")
    parser.add_argument("--retry-backoff-ms", type=int, default=RETRY_BACKOFF_MS)
    arguments = parser.parse_args()
    with ManagedCluster("handovers", arguments.binary, settings={"auto.leader.rebalance.enable": "false"}, memory="512MiB") as cluster:
        measure(cluster, arguments)


if __name__ == "__main__":
    main()
