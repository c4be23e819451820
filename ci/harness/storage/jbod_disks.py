"""A real broker whose second data directory is a file system on a loop device, which is mounted late, runs full, hangs or fails."""

import argparse
import json
import shutil
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import cycle, islice
from pathlib import Path

import image
import install
from confluent_kafka import KafkaError, Message, Producer
from disks import produce_once
from jbod_node import PARTITIONS, SMALL_RESERVE, TOPIC, Load, Node, listing, replicas_by_directory, request_move, single_node, wait_for
from load import Reader, create_topics
from managed_cluster import ManagedCluster
from oracle import Plan
from paths import MILLRACE
from report_lines import Lines, demand
from routing import PartitionState

KAFKA_STORAGE_ERROR = 56
DISK_MIB = 512
CLUSTER_SHARDS = 8
# Takes single records, which the checks of the load's topic would not expect.
PROBES = "probes"
JOURNAL_FILES_MAX = 3
# Four times a shard's journal.
HANG_RECORDS, HANG_RECORD_BYTES = 1000, 100_000


@contextmanager
def loop_disk(name: str, kind: str = "ext4") -> Iterator[image.Image]:
    disk = image.Image(f"jbod-{name}", DISK_MIB, kind=kind)
    try:
        yield disk
    finally:
        disk.remove()


@contextmanager
def frozen(disk: image.Image) -> Iterator[None]:
    image.run("fsfreeze", "--freeze", disk.dir)
    try:
        yield
    finally:
        image.run("fsfreeze", "--unfreeze", disk.dir)


def journal_files(data_dir: Path) -> int:
    return len(list(data_dir.glob("journal/*/*.journal")))


def fill_journal(bootstrap: str, partitions: list[int]) -> None:
    """Writes to `partitions` of the probes in turn. Every record must be acknowledged."""
    errors: list[int] = []

    def on_delivery(error: KafkaError | None, _: object) -> None:
        errors.append(error.code() if error else 0)

    producer = Producer({"bootstrap.servers": bootstrap, "message.timeout.ms": 120_000})
    for partition in islice(cycle(partitions), HANG_RECORDS):
        producer.produce(PROBES, bytes(HANG_RECORD_BYTES), partition=partition, on_delivery=on_delivery)
    producer.flush()
    demand(errors == [0] * HANG_RECORDS, f"records for the partitions {partitions} ended with {set(errors)}")


def health(node: Node) -> str:
    """Fails unless /health responds with 200."""
    with urllib.request.urlopen(f"http://127.0.0.1:{node.admin_port}/health", timeout=30) as response:
        return str(json.load(response)["status"])


def create_probes(node: Node) -> dict[Path, set[int]]:
    create_topics(node.address, [Plan("probe", PROBES, PARTITIONS, False, "none", 0)])
    demand(accepting_probes(node) == set(range(PARTITIONS)), "a healthy node rejected a record")
    return node.wait_for_placement([2, 2], PROBES)


def accepting_probes(node: Node) -> set[int]:
    return {partition for partition in range(PARTITIONS) if produce_once(node.address, PROBES, partition) is None}


def kafka_tool(node: Node, name: str, *arguments: str | Path) -> str:
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{install.TOOLS_LIBS}/*", f"org.apache.kafka.tools.{name}"]
    return str(image.run(*java, "--bootstrap-server", node.address, *arguments))


def kafka_tools(binary: Path) -> None:
    """kafka-log-dirs.sh, and a move between devices with kafka-reassign-partitions.sh."""
    with loop_disk("tools") as disk, single_node("tools", binary, disk.dir) as node:

        def described() -> dict[str, int]:
            lines = kafka_tool(node, "LogDirsCommand", "--describe", "--topic-list", TOPIC).splitlines()
            (broker,) = json.loads(next(line for line in lines if line.startswith("{")))["brokers"]
            return {one["logDir"]: len(one["partitions"]) for one in broker["logDirs"] if one["error"] is None}

        load = node.start_with_load()
        demand("same file system" not in node.output(), node.output())
        demand(described() == {str(node.first): 2, str(node.second): 2}, "the replicas are not spread over both disks")
        plan = node.root / "plan.json"
        moves = [{"topic": TOPIC, "partition": index, "replicas": [1], "log_dirs": [str(node.second)]} for index in range(PARTITIONS)]
        plan.write_text(json.dumps({"version": 1, "partitions": moves}))
        reassign = partial(kafka_tool, node, "reassign.ReassignPartitionsCommand", "--reassignment-json-file", plan)
        reassign("--execute")
        node.wait_for_placement([0, PARTITIONS])
        report = reassign("--verify")
        demand(report.count("completed successfully") == PARTITIONS, report)
        demand(described() == {str(node.first): 0, str(node.second): PARTITIONS}, "the replicas did not move")
        load.wait_for_progress()
        node.kill()
        node.start()
        node.finish(load)


def late_mount(binary: Path) -> None:
    with loop_disk("late") as disk, single_node("late", binary, disk.dir) as node:
        load = node.start_with_load()
        node.kill()
        disk.umount()
        manifest = (node.first / "manifest.json").read_bytes()
        demand("--replace-lost-disk" in node.rejected_startup(), node.output())
        demand(not listing(disk.dir), f"the mount point was written to: {listing(disk.dir)}")
        demand((node.first / "manifest.json").read_bytes() == manifest, "the manifest changed")
        disk.mount()
        node.start()
        load.wait_for_progress()
        node.finish(load)


def one_disk_runs_full(binary: Path) -> None:
    with loop_disk("full") as disk, single_node("full", binary, disk.dir / "data") as node:
        load = node.start_with_load()
        placement = create_probes(node)
        ballast = disk.take("ballast", left=16 * image.MIB)
        wait_for("only the full disk to reject records", lambda: accepting_probes(node) == placement[node.first])
        load.reader.read_on()
        ballast.unlink()
        load.wait_for_progress()
        node.finish(load)


def disk_hangs(is_first: bool, binary: Path) -> None:
    """The frozen disk holds the checkpoints or a moved replica of the shard whose journal is on the other disk."""
    name = "first-hangs" if is_first else "second-hangs"
    with loop_disk(name) as disk, single_node(name, binary, disk.dir / "data") as node:
        healthy_dir = node.first
        if is_first:
            node.first, node.second = node.second, node.first
            node.data_dirs.reverse()
        load = node.start_with_load()
        healthy = create_probes(node)[healthy_dir]
        if not is_first:
            demand(not request_move(node.address, PROBES, [healthy.pop()], node.second), "the move was rejected")
            node.wait_for_placement([1, 3], PROBES)
        demand(accepting_probes(node) == set(range(PARTITIONS)), "a healthy node rejected a record")
        with frozen(disk):
            fill_journal(node.address, [min(healthy)])
            demand(journal_files(healthy_dir) > JOURNAL_FILES_MAX, "the journal did not depend on the frozen disk")
        load.wait_for_progress()
        wait_for("the journal to shrink", lambda: journal_files(healthy_dir) <= JOURNAL_FILES_MAX)
        node.kill()
        node.start()
        node.finish(load)


def journal_disk_hangs(binary: Path) -> None:
    """One producer, and thus one connection, writes to the partitions on both disks."""
    with loop_disk("journal") as disk, single_node("journal", binary, disk.dir / "data") as node:
        load = node.start_with_load()
        placement = create_probes(node)
        producer = Producer({"bootstrap.servers": node.address, "retries": 0})
        outcomes: dict[int, int] = {}

        def has_outcomes(expected: dict[int, int]) -> bool:
            def on_delivery(error: KafkaError | None, message: Message) -> None:
                outcomes[message.partition() or 0] = error.code() if error else 0

            for partition in range(PARTITIONS):
                producer.produce(PROBES, b"probe", partition=partition, on_delivery=on_delivery)
            producer.poll(0)
            return outcomes == expected

        accepted = dict.fromkeys(range(PARTITIONS), 0)
        with frozen(disk):
            rejected = dict.fromkeys(placement[node.second], KAFKA_STORAGE_ERROR)
            wait_for("only the hung disk to reject records", lambda: has_outcomes(accepted | rejected))
        wait_for("both disks to accept records", lambda: has_outcomes(accepted))
        producer.flush()
        load.wait_for_progress()
        node.finish(load)


def disk_hangs_in_a_cluster(size: int, binary: Path, is_first: bool = False, report_only: bool = False) -> None:
    """One shard of the victim has its journal on the healthy disk, and replicas on both disks.

    With `report_only` the shard is not unfit, so the moved replicas only leave the ISR because they reject their leaders' records.
    """
    name = f"{'first' if is_first else 'second'}-hangs-{size}{'-report-only' if report_only else ''}"
    settings = {"fitness.report.only": "true", "replica.lag.time.max.ms": "20000"} if report_only else {}
    with loop_disk(name) as disk, ManagedCluster(f"jbod-{name}", binary, size, CLUSTER_SHARDS, settings) as cluster:
        victim, *others = cluster.nodes
        healthy_dir, hung_dir = victim.data_dir, disk.dir / "data"
        victim.data_dir, second = (hung_dir, healthy_dir) if is_first else (healthy_dir, hung_dir)
        victim.options += ["--data-dir", str(second), *SMALL_RESERVE]
        cluster.launch()
        cluster.wait_for_full_isr()
        load = Load(cluster.bootstrap, CLUSTER_SHARDS, replicas=3)
        try:
            probes = Plan("probe", PROBES, 8 * CLUSTER_SHARDS, False, "none", 0)
            create_topics(cluster.bootstrap, [probes], {"min.insync.replicas": "2"}, replicas=3)
            cluster.wait_for_full_isr(preferred_leaders=True)

            def placed(directory: Path) -> set[int]:
                return (replicas_by_directory(victim.address, PROBES) or {}).get(directory, set())

            def states() -> dict[int, PartitionState]:
                view = cluster.wait_for("metadata", others[0].metadata)
                return {index: state for (topic, index), state in view.partitions.items() if topic == PROBES}

            def in_isr() -> set[int]:
                return {index for index, state in states().items() if victim.node_id in state.isr}

            at_home = cluster.wait_for("the placement", lambda: placed(healthy_dir))
            # Consecutive partitions are on consecutive shards.
            shard = {index for index in at_home if (index - min(at_home)) % CLUSTER_SHARDS == 0}
            followed = {index for index, state in states().items() if state.leader != victim.node_id}
            staying, *moved = sorted(shard & followed if report_only else shard)
            demand(moved and not request_move(victim.address, PROBES, moved, hung_dir), f"cannot move the partitions {moved}")
            cluster.wait_for("the moves", lambda: placed(hung_dir).issuperset(moved))

            with frozen(disk):
                fill_journal(cluster.bootstrap, [staying] * 9 + moved)
                cluster.wait_for("the moved replicas to leave the ISR", lambda: in_isr().isdisjoint(moved))
                if not report_only:
                    load.wait_for_progress()
                if not is_first:
                    unaffected = at_home.difference(moved if report_only else shard)
                    cluster.wait_for("the replicas on the healthy disk to be in the ISR", lambda: unaffected <= in_isr())
            cluster.wait_for_full_isr()
            files_max = JOURNAL_FILES_MAX * CLUSTER_SHARDS // 2
            wait_for("the journals to shrink", lambda: journal_files(healthy_dir) <= files_max)
            victim.kill()
            victim.launch()
            cluster.wait_for_full_isr()
            others[0].kill()
            load.wait_for_progress()
            load.check()
            reader = Reader(cluster.bootstrap, PROBES, 0)
            # A retry may have duplicated a record.
            demand(sum(len(reader.raw(index)) for index in (staying, *moved)) >= HANG_RECORDS, "acknowledged records are missing")
        finally:
            load.sender.stopping.set()
        victim.shut_down()
        image.run(binary, "log", "verify", victim.data_dir)
        # The cluster removes this directory.
        victim.data_dir = healthy_dir


def disk_fails(kind: str, binary: Path) -> None:
    """The shutdown after the failure must not count as clean: the failed disk's journal still has acknowledged records."""
    with loop_disk(f"fails-{kind}", kind) as disk, single_node(f"fails-{kind}", binary, disk.dir / "data") as node:
        load = node.start_with_load()
        healthy = create_probes(node)[node.first]
        disk.shut_down()
        wait_for("the directory to go offline", lambda: set(replicas_by_directory(node.address, PROBES) or ()) == {node.first})
        wait_for("/health to report the failure", lambda: health(node) == "degraded")
        command = [str(binary), "cluster", "status", "--bootstrap", node.address]
        status = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        is_named = f"{node.second} has failed" in status.stdout and "1 on a failed disk" in status.stdout
        demand(status.returncode == 5 and is_named, f"exit code {status.returncode}: {status.stdout}{status.stderr}")
        demand(accepting_probes(node) == healthy, "exactly the replicas on the healthy disk must accept records")
        errors = request_move(node.address, PROBES, sorted(healthy), node.second)
        demand(errors == {KAFKA_STORAGE_ERROR}, f"moving to the failed disk ended with {errors}")
        demand(accepting_probes(node) == healthy, "the rejected move took replicas offline")
        node.stop(codes=(0, 1))
        disk.mount_again()
        node.start()
        load.wait_for_progress()
        demand(health(node) == "ok", "the repaired disk is still reported")
        node.finish(load)


def disk_fails_in_a_cluster(binary: Path) -> None:
    """The node stays up, so it has to give up leadership itself. It then restarts without the disk, and with an empty one."""
    with loop_disk("cluster") as disk, ManagedCluster("jbod-cluster", binary, shards=CLUSTER_SHARDS) as cluster:
        victim, *others = cluster.nodes
        victim.options += ["--data-dir", str(disk.dir / "data"), *SMALL_RESERVE]
        cluster.launch()
        cluster.wait_for_full_isr()
        load = Load(cluster.bootstrap, CLUSTER_SHARDS, replicas=3)
        try:
            cluster.wait_for_full_isr()
            placement = cluster.wait_for("the placement", lambda: replicas_by_directory(victim.address, TOPIC))
            lost = placement[disk.dir / "data"]
            demand(len(lost) == CLUSTER_SHARDS // 2, f"the replicas are not spread over both disks: {placement}")
            disk.shut_down()

            def has_left() -> bool:
                view = others[0].metadata()
                states = {index: state for (topic, index), state in view.partitions.items() if topic == TOPIC} if view else {}
                outside = {index for index, state in states.items() if victim.node_id not in state.isr}
                return outside == lost and all(states[index].leader in states[index].isr for index in lost)

            cluster.wait_for("exactly the replicas on the failed disk to leave the ISR", has_left)
            load.wait_for_progress()

            # At the second restart, the manifest does not list the failed directory.
            for _ in range(2):
                victim.kill()
                victim.launch()
                cluster.wait_for_full_isr()
                load.wait_for_progress()

            victim.shut_down()
            disk.mount_again()
            shutil.rmtree(disk.dir / "data")
            victim.launch()
            cluster.wait_for_full_isr()
            # The copies on the victim are needed from here on.
            others[0].kill()
            load.wait_for_progress()
            load.check()
        finally:
            load.sender.stopping.set()
        victim.shut_down()
        image.run(binary, "log", "verify", victim.data_dir)


def main() -> None:
    image.enter_namespace()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", default="millrace", choices=["millrace"])
    parser.add_argument("--binary", type=Path, default=MILLRACE)
    parser.add_argument("--only", default="", help="a part of the names of the cases to run")
    arguments = parser.parse_args()
    cases: dict[str, Callable[[Path], None]] = {
        case.__name__: case for case in (kafka_tools, late_mount, one_disk_runs_full, journal_disk_hangs, disk_fails_in_a_cluster)
    }
    cases |= {"first_disk_hangs": partial(disk_hangs, True), "disk_of_moved_replica_hangs": partial(disk_hangs, False)}
    for size, nodes in ((3, "three"), (5, "five")):
        cases[f"first_disk_hangs_on_{nodes}_nodes"] = partial(disk_hangs_in_a_cluster, size, is_first=True)
        cases[f"disk_of_moved_replicas_hangs_on_{nodes}_nodes"] = partial(disk_hangs_in_a_cluster, size)
    cases["follower_rejects_records_while_its_disk_hangs"] = partial(disk_hangs_in_a_cluster, 3, report_only=True)
    for kind in ("ext4", "xfs"):
        if reason := image.why_not(kind=kind):
            print(f"skip disk_fails_on_{kind}: {reason}".replace("\n", " | "), flush=True)
        else:
            cases[f"disk_fails_on_{kind}"] = partial(disk_fails, kind)
    lines = Lines()
    for name, case in cases.items():
        if arguments.only in name:
            lines.case(name, partial(case, arguments.binary))
    lines.exit()


if __name__ == "__main__":
    main()
