"""Forced removals, quorum recoveries, restores and new nodes keep the records that some disk of a real cluster has."""

import argparse
import shutil
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from confluent_kafka import Producer
from managed_cluster import ManagedCluster, Node
from node_operations import moves, wait_until_settled
from paths import MILLRACE
from report_lines import Lines, demand
from tracked_partition import TrackedPartition, create_topic

Setup = Callable[..., ManagedCluster]

# How long a wrong election or reassignment gets to show.
GRACE_SECONDS = 4


@contextmanager
def running(setup: Setup, observers: int, voters: int = 3, settings: dict[str, str] | None = None) -> Iterator[ManagedCluster]:
    with setup(size=voters, settings=settings) as cluster:
        cluster.launch()
        cluster.wait_for_full_isr()
        for _ in range(observers):
            cluster.wait_for("an observer to serve", cluster.add().metadata)
        cluster.wait_for_full_isr()
        yield cluster


def filled(cluster: ManagedCluster, topic: str, replicas: list[int], config: dict[str, str] | None = None) -> TrackedPartition:
    """Creates a partition with 100 records."""
    create_topic(cluster, topic, [replicas], config or {})
    partition = TrackedPartition(cluster, topic)
    partition.produce(10)
    return partition


def recover_quorum(cluster: ManagedCluster, survivor: Node, lost: list[Node]) -> None:
    cluster.kill_all()
    for node in lost:
        node.wipe()
    command = [str(cluster.binary), "cluster", "recover", str(survivor.data_dir), "--write"]
    subprocess.run(command, check=True, capture_output=True, timeout=cluster.timeout)
    start(cluster, survivor)


def start(cluster: ManagedCluster, node: Node) -> None:
    node.launch()
    cluster.wait_for(f"node {node.node_id} to serve", node.metadata)


def back_up(node: Node) -> None:
    node.shut_down()
    shutil.copytree(node.data_dir, f"{node.data_dir}-backup")


def restore_all(cluster: ManagedCluster) -> None:
    cluster.kill_all()
    for node in cluster.nodes:
        node.restore_backup()
        node.may_reject_metadata = False
    cluster.launch()
    cluster.wait_for_full_isr()


def recovery_waits_for_a_survivor_that_restarts(setup: Setup) -> None:
    with running(setup, observers=1) as cluster:
        partition = filled(cluster, "t", [4, 2, 3])
        chosen, *lost, survivor = cluster.nodes
        recover_quorum(cluster, chosen, lost)
        start(cluster, survivor)
        survivor.shut_down()
        for node in lost:
            start(cluster, node)
        demand(not cluster.poll(partition.leader, GRACE_SECONDS), "an empty replica was elected")
        demand(moves(cluster)["recovery_awaits"] == [4], "the survivor is not awaited")
        start(cluster, survivor)
        partition.check()


def forced_removal_loses_only_what_it_lists(setup: Setup) -> None:
    with running(setup, observers=2) as cluster:
        partition = filled(cluster, "t", [4, 5])
        dead, stopped = cluster.nodes[3:]
        stopped.shut_down()
        TrackedPartition(cluster, "t").produce(1)
        dead.kill()
        command = [str(cluster.binary), "cluster", "remove", "4", "--accept-data-loss", "--bootstrap", cluster.nodes[0].address]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as removal:
            try:
                cluster.wait_for("the removal to stall", lambda: partition.leader() or "on node(s) 5" in str(moves(cluster)))
                demand(not cluster.poll(partition.leader, GRACE_SECONDS), "the added replica was elected")
                start(cluster, stopped)
                output, _ = removal.communicate(timeout=cluster.timeout)
            finally:
                removal.kill()
        demand(removal.returncode == 0 and "t-0 loses the records that only node 4 has: any from offset 100 on" in output, output)
        partition.check()


def sole_replica_waits_for_its_node(setup: Setup) -> None:
    with running(setup, observers=0) as cluster:
        cluster.run_command("cluster", "balance", "--rebuild-after", "1s")
        partition = filled(cluster, "t", [3], {"unclean.leader.election.enable": "true"})
        cluster.nodes[2].shut_down()
        demand(not cluster.poll(partition.leader, GRACE_SECONDS), "the balancer's empty replica was elected")
        cluster.run_command("partition", "move", "t", "--to", 1, "--no-wait")
        demand(not cluster.poll(partition.leader, GRACE_SECONDS), "the operator's empty replica was elected")
        start(cluster, cluster.nodes[2])
        wait_until_settled(cluster)
        partition.check()


def backups_may_outlast_the_rebuild_delay(setup: Setup) -> None:
    with running(setup, observers=1) as cluster:
        cluster.run_command("cluster", "balance", "--rebuild-after", "1s")
        pairs = [filled(cluster, f"pair{node}", [node, node % 4 + 1]) for node in range(1, 5)]
        singles = [filled(cluster, f"single{number}", [4]) for number in range(4)]

        def placement() -> list[list[int]]:
            return [list(partition.state().replicas) for partition in pairs + singles]

        before = placement()
        for node, pair in zip(cluster.nodes, pairs, strict=True):
            back_up(node)
            cluster.wait_for("the rebuild", lambda node=node, pair=pair: node.node_id not in pair.state().replicas)
            start(cluster, node)
            cluster.wait_for("the replicas to return", lambda: placement() == before)
            wait_until_settled(cluster)
        restore_all(cluster)
        for partition in pairs + singles:
            partition.check()


def restore_uses_the_newest_backup(voters: int, order: list[int], setup: Setup) -> None:
    with running(setup, len(order) - voters, voters) as cluster:
        partition = filled(cluster, "t", [3, 4, 5])
        for node in (cluster.nodes[number - 1] for number in order):
            latest = filled(cluster, f"before{node.node_id}", [node.node_id])
            back_up(node)
            start(cluster, node)
            cluster.wait_for_full_isr()
            TrackedPartition(cluster, "t").produce(1)
        restore_all(cluster)
        partition.check()
        latest.check()


def transactions_before_and_after_the_backups_are_atomic(setup: Setup) -> None:
    with running(setup, observers=1, settings={"transaction.state.log.num.partitions": "1"}) as cluster:
        create_topic(cluster, "t", [[1, 2, 3], [2, 3, 4], [3, 4, 1], [4, 1, 2]], {})

        def transact(value: str, meanwhile: Callable[[], None] = lambda: None) -> None:
            producer = Producer({"bootstrap.servers": ",".join(node.address for node in cluster.running()), "transactional.id": "x", "log_level": 0})
            producer.init_transactions(cluster.timeout)
            producer.begin_transaction()
            for index in range(4):
                producer.produce("t", value, partition=index)
            producer.flush(cluster.timeout)
            meanwhile()
            producer.commit_transaction(cluster.timeout)

        def committed() -> Counter[str]:
            """Is empty if the command gives up behind a transaction that has not ended yet."""
            command = [str(cluster.binary), "consume", "t", "--from", "beginning", "--exit-at-end", "--bootstrap", cluster.bootstrap]
            done = subprocess.run(command, capture_output=True, text=True, timeout=5 * cluster.timeout, check=False)
            demand(done.returncode == 0 or "has an open transaction" in done.stderr, f"consume exited with {done.returncode}: {done.stderr}")
            return Counter(done.stdout.split() if done.returncode == 0 else [])

        transact("before")
        for node in cluster.nodes:
            transact("during", partial(back_up, node))
            start(cluster, node)
            cluster.wait_for_full_isr()
        restore_all(cluster)
        transact("after")
        cluster.wait_for("the new transaction", lambda: committed()["after"] == 4)
        demand(committed()["before"] == 4, f"an earlier transaction is split: {committed()}")


def emptied_seeds_rejoin_a_recovered_observer(setup: Setup) -> None:
    with running(setup, observers=1) as cluster:
        partition = filled(cluster, "t", [4, 2, 3])
        recover_quorum(cluster, cluster.nodes[3], cluster.nodes[:3])
        cluster.launch()
        view = cluster.wait_for("a seed to serve", cluster.nodes[0].metadata)
        demand(("t", 0) in view.partitions, "the seeds have bootstrapped a second cluster")
        cluster.wait_for_full_isr()
        partition.check()


def node_with_a_shorter_retention_waits_for_an_operator(setup: Setup) -> None:
    with running(setup, observers=0, settings={"log.retention.hours": "-1"}) as cluster:
        create_topic(cluster, "t", [[1, 2, 3]] * 8, {})

        def has_replicas() -> bool:
            return any(4 in state.replicas for state in cluster.metadata().partitions.values())

        cluster.wait_for("the new node to serve", cluster.add(["--set", "log.retention.ms=60000"]).metadata)
        demand(not cluster.poll(has_replicas, GRACE_SECONDS), "the new node got replicas")
        status = cluster.run_command("cluster", "status")
        demand("log.retention.ms=60000 instead of -1" in status, status)
        cluster.run_command("cluster", "drain", 4, "--cancel")
        cluster.wait_for("the new node's share", has_replicas)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", default="millrace", choices=["millrace"])
    parser.add_argument("--binary", type=Path, default=MILLRACE)
    parser.add_argument("--shards", type=int, default=2)
    parser.add_argument("--only", default="", help="a part of the names of the cases to run")
    arguments = parser.parse_args()
    plain = (
        recovery_waits_for_a_survivor_that_restarts,
        forced_removal_loses_only_what_it_lists,
        sole_replica_waits_for_its_node,
        backups_may_outlast_the_rebuild_delay,
        transactions_before_and_after_the_backups_are_atomic,
        emptied_seeds_rejoin_a_recovered_observer,
        node_with_a_shorter_retention_waits_for_an_operator,
    )
    cases: dict[str, Callable[[Setup], None]] = {case.__name__: case for case in plain}
    cases["restore_with_observers_last"] = partial(restore_uses_the_newest_backup, 3, [1, 2, 3, 4, 5])
    cases["restore_with_observers_first"] = partial(restore_uses_the_newest_backup, 3, [4, 5, 1, 2, 3])
    cases["restore_with_five_voters"] = partial(restore_uses_the_newest_backup, 5, [1, 2, 3, 4, 5])
    lines = Lines()
    for name, case in cases.items():
        if arguments.only in name:
            lines.case(name, partial(case, partial(ManagedCluster, name, arguments.binary, shards=arguments.shards)))
    lines.exit()


if __name__ == "__main__":
    main()
