"""Changes topics, settings, users, ACLs and quotas through one node, and checks them in a metadata snapshot."""

import subprocess
import tempfile
from pathlib import Path
from typing import Any

from kafka.protocol import admin
from managed_cluster import TIMEOUT_SECONDS, ManagedCluster, Node
from report_lines import demand
from tracked_partition import (
    REQUEST_TIMEOUT_MS,
    SET_CONFIG,
    TOPIC_ALREADY_EXISTS,
    TOPIC_RESOURCE,
    TrackedPartition,
    call,
)

# Enables ACLs while clients need not authenticate.
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
BROKER_RESOURCE, GROUP_RESOURCE = 4, 32
UNKNOWN_TOPIC, INVALID_PARTITIONS = 3, 37


def run_cli(binary: Path, node: Node, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs a `millrace` command against a node, with stderr merged into stdout."""
    return subprocess.run(
        [binary, *arguments, "--bootstrap", node.address],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=2 * TIMEOUT_SECONDS,
        check=False,
    )


def must_run_cli(binary: Path, node: Node, *arguments: str) -> str:
    result = run_cli(binary, node, *arguments)
    demand(result.returncode == 0, f"`millrace {' '.join(arguments)}` exited with {result.returncode}: {result.stdout}")
    return result.stdout


class Changes:
    """Each round creates resources under a name of its own, and deletes a second set under another name."""

    def __init__(self, cluster: ManagedCluster) -> None:
        self.cluster = cluster
        self.logs: dict[str, TrackedPartition] = {}

    def apply(self, node: Node) -> None:
        name = f"round-{len(self.logs)}"
        self._change_topics(node, name)
        self._change_access(node, name)
        log = self.logs[name] = TrackedPartition(self.cluster, name)
        self.cluster.wait_for_full_isr()
        log.produce(4)

    def delete_records(self) -> None:
        """Moves the start of each round's log forward by one batch."""
        for log in self.logs.values():
            log.delete_records(log.deleted_before + 10)
            # Replaces the batch, so that the log never runs empty.
            log.produce(1)

    def check(self, image: dict[str, Any]) -> None:
        topics = {topic["name"]: topic for topic in image["topics"] if topic["name"].startswith("round-")}
        found = {
            "topics": set(topics),
            "users": set(image["users"]),
            "ACLs": {acl["name"] for acl in image["acls"]},
            "group settings": set(image["group_configs"]),
        }
        for kind, names in found.items():
            demand(names == set(self.logs), f"the snapshot has the {kind} {names}, expected {set(self.logs)}")
        demand(len(image["quotas"]) == len(self.logs), f"the snapshot has the quotas {image['quotas']}")
        expected = {"message.max.bytes": str(2_000_000 + len(self.logs) - 1)}
        demand(image["cluster_config"] == expected, f"the snapshot has the settings {image['cluster_config']}")
        for name, topic in topics.items():
            demand(len(topic["partitions"]) == 4, f"{name} has {len(topic['partitions'])} partitions")
            expected = {"min.insync.replicas": "2", "retention.ms": "86400000"}
            demand(topic["overrides"] == expected, f"{name} has the settings {topic['overrides']}")
            self.logs[name].check()

    def _change_topics(self, node: Node, name: str) -> None:
        def send(request: Any, version: int, already_done: int = 0) -> None:
            call(self.cluster, lambda: node, request, version, accepted={already_done})

        timeout = {"timeout_ms": REQUEST_TIMEOUT_MS, "validate_only": False}
        # Without an assignment, each node computes the placement when it applies the command.
        topics: list[Any] = [(name, 2, 3, [], [("min.insync.replicas", "2")]), (f"{name}-deleted", 5, 2, [], [])]
        send(admin.CreateTopicsRequest(topics=topics, **timeout), 4, TOPIC_ALREADY_EXISTS)
        send(admin.CreatePartitionsRequest(topics=[(name, 4, None)], **timeout), 1, INVALID_PARTITIONS)
        resources = [
            (TOPIC_RESOURCE, name, [("retention.ms", SET_CONFIG, "86400000")]),
            (BROKER_RESOURCE, "", [("message.max.bytes", SET_CONFIG, str(2_000_000 + len(self.logs)))]),
            (GROUP_RESOURCE, name, [("share.auto.offset.reset", SET_CONFIG, "earliest")]),
        ]
        send(admin.IncrementalAlterConfigsRequest(resources=resources, validate_only=False), 0)
        send(admin.DeleteTopicsRequest(topic_names=[f"{name}-deleted"], timeout_ms=REQUEST_TIMEOUT_MS), 3, UNKNOWN_TOPIC)

    def _change_access(self, node: Node, name: str) -> None:
        def run(*arguments: str) -> None:
            must_run_cli(node.binary, node, *arguments)

        with tempfile.NamedTemporaryFile("w") as password:
            print("a password for tests", file=password, flush=True)
            for user in (name, f"{name}-deleted"):
                run("user", "add", user, "--new-password-file", password.name)
                run("acl", "add", user, "--topic", user, "--operation", "read")
        run("quota", "set", name, "--produce", "10MiB")
        run("acl", "remove", f"{name}-deleted", "--topic", f"{name}-deleted", "--operation", "read")
        run("user", "delete", f"{name}-deleted")
