"""A cluster of the previous release is upgraded, rolled back and upgraded again under load; then its feature level is raised.

The steps of a scenario share one cluster, so the first failure ends the scenario.
"""

import argparse
import hashlib
import os
import re
from collections.abc import Callable
from pathlib import Path

import old_release
import upgrade_tiering
from managed_cluster import ManagedCluster, Node
from metadata_snapshots import check_same_snapshot
from paths import MILLRACE
from ports import free_port
from report_lines import Lines, demand
from schema_client import SchemaClient, avro
from upgrade_changes import SETTINGS, Changes, must_run_cli, run_cli
from upgrade_load import Load

Step = Callable[[], str | None]

# How long an old node gets to show that it can join. A correct cluster never admits it.
ADMISSION_SECONDS = 8


class Upgrade:
    load: Load

    def __init__(self, name: str, new: Path, shards: int) -> None:
        self.old, self.new = old_release.binary(), new
        settings = SETTINGS | {"group.initial.rebalance.delay.ms": "100"}
        self.cluster = ManagedCluster(name, self.old, shards=shards, settings=settings)
        self.one, self.two, self.three = self.cluster.nodes
        self.changes = Changes(self.cluster)
        self.registry = SchemaClient(self.cluster)
        self.tiering = upgrade_tiering.Tiering(self.cluster)
        self.schemas: list[str] = []

    def rolling_upgrade(self) -> list[Step]:
        return [
            self.old_cluster_serves,
            self.first_node_upgraded,
            self.second_node_upgraded,
            self.level_rejected_with_old_member,
            self.third_node_upgraded,
            self.rolled_back,
            self.upgraded_again,
            self.level_raised,
            self.old_release_rejects_directory,
            self.empty_old_node_not_admitted,
            self.disk_replaced_at_new_level,
            self.all_killed_at_new_level,
            self.nothing_lost_or_duplicated,
            self.tiering.restored_from_bucket,
        ]

    def dead_member(self) -> list[Step]:
        return [self.old_cluster_serves, self.level_raised_without_member, self.member_returns, self.nothing_lost_or_duplicated]

    def no_panics(self) -> None:
        for node in self.cluster.nodes:
            log = node.log.read_text(errors="replace")
            demand("panicked" not in log, f"{node.name} panicked, see {node.log}")

    def old_cluster_serves(self) -> None:
        self.cluster.launch()
        self.cluster.wait_for_full_isr()
        self.tiering.create()
        self.load = Load(self.cluster, upgrade_tiering.CONFIG)
        self._wait_until_healthy()
        self._change_metadata(self.one)

    def first_node_upgraded(self) -> None:
        self._restart(self.one, self.new)
        self._change_metadata(self.one, self.three)
        self._replace_disk(self.three)
        self.changes.delete_records()

    def second_node_upgraded(self) -> None:
        self._restart(self.two, self.new)
        self._change_metadata(self.two, self.three)
        self.changes.delete_records()
        self._replace_disk(self.two)

    def level_rejected_with_old_member(self) -> None:
        self._check_level_rejected(self.three)
        # The old node would have exited on applying even a rejected command.
        self._check_metadata()

    def third_node_upgraded(self) -> None:
        self._restart(self.three, self.new)
        self._change_metadata(self.three)

    def rolled_back(self) -> None:
        for node in self.cluster.nodes:
            self._restart(node, self.old)
            self._check_metadata()
        self._change_metadata(self.two)

    def upgraded_again(self) -> None:
        for node in reversed(self.cluster.nodes):
            self._restart(node, self.new)
        self._check_metadata()

    def level_raised(self) -> None:
        before = self._feature_level(self.one)
        must_run_cli(self.new, self.one, "cluster", "upgrade")
        self._check_metadata()
        raised = self._feature_level(self.one)
        demand(raised > before, f"the feature level went from {before} to {raised}")
        must_run_cli(self.new, self.two, "cluster", "upgrade")
        for node in self.cluster.nodes:
            reported = self._feature_level(node)
            demand(reported == raised, f"node {node.node_id} reports level {reported} after a second upgrade, not {raised}")
        self._change_metadata(self.three)

    def old_release_rejects_directory(self) -> None:
        for node, stop in ((self.one, Node.shut_down), (self.two, Node.kill)):
            stop(node)
            before = digests(node.data_dir)
            node.binary = self.old
            node.start(wait=False)
            code = node.process.wait(self.cluster.timeout)
            output = node.output()
            demand(code > 0 and "panicked" not in output, f"the old release exited with {code}: {output}")
            changed = {str(path) for path, _ in before.items() ^ digests(node.data_dir).items()}
            demand(not changed, f"the old release changed {sorted(changed)[:5]}: {output}")
            node.binary = self.new
            node.launch()
            self._wait_until_healthy()

    def empty_old_node_not_admitted(self) -> None:
        """Neither as the replacement of a member's disk nor as a fourth node."""
        members = check_same_snapshot(self.cluster)["members"]
        self.three.shut_down()
        self.cluster.wait_for("node 3 to be fenced", lambda: 3 not in self.cluster.metadata().brokers)
        strangers = [
            Node("upgrade-empty", self.old, 3, self.three.peer, self.cluster.options),
            Node("upgrade-empty", self.old, 4, f"127.0.0.1:{free_port()}", self.cluster.options),
        ]
        try:
            for node in strangers:
                node.start(wait=False)
            self.cluster.poll(lambda: not any(node.alive() for node in strangers), ADMISSION_SECONDS)
            for node in strangers:
                demand("listening on" not in node.output(), f"an old node {node.node_id} serves: {node.output()}")
        finally:
            for node in strangers:
                node.remove()
        self.three.launch()
        self._wait_until_healthy()
        after = check_same_snapshot(self.cluster)["members"]
        demand(after == members, f"the quorum changed from {members} to {after}")

    def disk_replaced_at_new_level(self) -> None:
        self.changes.delete_records()
        self._replace_disk(self.one)

    def all_killed_at_new_level(self) -> None:
        level = self._feature_level(self.one)
        self.cluster.kill_all()
        self.cluster.launch()
        self._wait_until_healthy()
        self._change_metadata(self.one)
        demand(self._feature_level(self.one) == level, f"the feature level is no longer {level}")

    def level_raised_without_member(self) -> None:
        self._restart(self.one, self.new)
        self._restart(self.two, self.new)
        self.three.kill()
        self._wait_until_healthy()
        before = self._feature_level(self.one)
        self._check_level_rejected(self.three)
        must_run_cli(self.new, self.one, "cluster", "upgrade", "--without", "3")
        self.cluster.wait_for("a new feature level", lambda: self._feature_level(self.one) > before)

    def member_returns(self) -> None:
        self.three.binary = self.new
        self.three.launch()
        self._wait_until_healthy()
        self._change_metadata(self.three)

    def nothing_lost_or_duplicated(self) -> str:
        return self.load.stop_and_check()

    def _restart(self, node: Node, binary: Path) -> None:
        node.shut_down()
        self.load.wait_for_progress()
        node.binary = binary
        node.launch()
        self._wait_until_healthy()

    def _replace_disk(self, node: Node) -> None:
        self.cluster.replace_disk(node)
        self.load.wait_for_progress()
        self._check_metadata()

    def _wait_until_healthy(self) -> None:
        self.cluster.wait_for_full_isr()
        self.load.wait_for_progress()
        self.cluster.wait_for_full_isr()

    def _change_metadata(self, *proposers: Node) -> None:
        for node in proposers:
            self.changes.apply(node)
            self._register_schema(node)
        self._check_metadata()

    def _register_schema(self, node: Node) -> None:
        self.schemas.append(avro(str(len(self.schemas))))
        highest = self.registry.register(node, "upgraded", self.schemas[-1])
        found = [self.registry.schema(node, schema_id) for schema_id in range(1, highest + 1)]
        demand(found == self.schemas, f"node {node.node_id} has the schemas {found}")

    def _check_metadata(self) -> None:
        self.changes.check(check_same_snapshot(self.cluster))
        self._wait_until_healthy()
        self.tiering.advance()

    def _check_level_rejected(self, old_member: Node) -> None:
        before = self._feature_level(self.one)
        result = run_cli(self.new, self.one, "cluster", "upgrade")
        demand(result.returncode > 0, f"`cluster upgrade` exited with {result.returncode}: {result.stdout}")
        names_node = re.search(rf"\b(node|broker)s? {old_member.node_id}\b", result.stdout, re.IGNORECASE)
        demand(names_node, f"the rejection does not name node {old_member.node_id}: {result.stdout}")
        demand(self._feature_level(self.one) == before, "a rejected upgrade changed the feature level")

    def _feature_level(self, node: Node) -> int:
        output = run_cli(self.new, node, "cluster", "status").stdout
        found = re.search(r"feature level\D*(\d+)", output)
        if found is None:
            raise AssertionError(f"`cluster status` does not report the feature level: {output}")
        return int(found[1])


def digests(directory: Path) -> dict[Path, str]:
    """Returns a digest of every entry of a data directory except the lock file, which holds a process ID."""
    return {
        path: hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else "directory"
        for path in directory.rglob("*")
        if path.name != "LOCK"
    }


SCENARIOS = {"rolling": Upgrade.rolling_upgrade, "dead_member": Upgrade.dead_member}


def run(lines: Lines, scenario: str, binary: Path, shards: int) -> bool:
    name = f"{old_release.PREVIOUS}_{scenario}"
    upgrade = Upgrade(f"upgrade-{name}", binary, shards)
    passed = False
    try:
        passed = all(lines.case(f"{name}_{step.__name__}", step) for step in SCENARIOS[scenario](upgrade))
        passed = passed and lines.case(f"{name}_no_panics", upgrade.no_panics)
    finally:
        upgrade.cluster.close(keep_data=not passed)
        upgrade.tiering.close(keep_data=not passed)
    return passed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", default="millrace", choices=["millrace"])
    parser.add_argument("--binary", type=Path, default=MILLRACE)
    parser.add_argument("--scenario", action="append", choices=SCENARIOS, help="run only this scenario; repeatable")
    parser.add_argument("--shards", type=int, default=2, help="shards of each node")
    arguments = parser.parse_args()
    lines = Lines()
    if lines.case(f"{old_release.PREVIOUS}_is_available", lambda: str(old_release.binary())):
        for name in arguments.scenario or SCENARIOS:
            if not run(lines, name, arguments.binary, arguments.shards):
                # The clients of the failed scenario are still running.
                break
    # Client threads may still be waiting for brokers that are gone.
    os._exit(lines.finish())


if __name__ == "__main__":
    main()
