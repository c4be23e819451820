"""`millrace adopt` on the directories of a real, replicated Apache Kafka cluster."""

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import install
import pytest
from broker import Kafka, Millrace
from ports import free_port
from confluent_kafka.admin import AdminClient, NewTopic

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


@pytest.fixture
def kafka() -> Iterator[list[Kafka]]:
    """Two brokers. The first is also the controller, so both can shut down in order."""
    install.reference_broker()
    controllers = [f"127.0.0.1:{free_port()}"] * 2
    settings = {"controller.quorum.voters": f"1@{controllers[0]}", "offsets.topic.replication.factor": 2, "offsets.topic.num.partitions": 2}
    nodes = [Kafka(f"adopt-cluster-{number}", settings=settings, number=number, controllers=controllers) for number in (1, 2)]
    with nodes[1].properties.open("a") as properties:
        properties.write(f"process.roles=broker\nlisteners=PLAINTEXT://{nodes[1].bootstrap_wanted}\n")
    try:
        for node in nodes:
            node.start()
        yield nodes
    finally:
        for node in nodes:
            node.remove()


def test_cluster_is_adopted_completely_or_not_at_all(
    kafka: list[Kafka], binary: Path, millrace: Callable[..., str], tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    first, second = kafka
    assignments = {"replicated": [[2, 1], [1, 2]], "spread": [[1], [2]], "elsewhere": [[2]]}
    admin = AdminClient({"bootstrap.servers": first.bootstrap})
    keyed = "".join(f"{number}:{number}\n" for number in range(100))
    for topic, replicas in assignments.items():
        admin.create_topics([NewTopic(topic, len(replicas), replica_assignment=replicas)])[topic].result()
        millrace(first, "produce", topic, "--key-separator", ":", stdin=keyed)
    millrace(first, "consume", "replicated", "--group", "readers", "--count", "100")
    second.stop()
    millrace(first, "produce", "replicated", "--key-separator", ":", stdin=keyed)
    first.stop()

    def adopt(*brokers: Kafka) -> subprocess.CompletedProcess[str]:
        command = [binary, "adopt", *(broker.data_dir / "log" for broker in brokers), "--data-dir", tmp_path / "data"]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    for broker, missing in (first, "topic elsewhere"), (first, "partition(s) 1 of topic spread"), (second, "0,1 of topic replicated"):
        rejected = adopt(broker)
        assert rejected.returncode == 1, rejected
        assert missing in rejected.stderr
    adopted = adopt(second, first)
    assert adopted.returncode == 0, adopted

    node = Millrace("adopt-cluster", binary, tmp_path / "data", options=["--shards", "8", "--memory", "512MiB"])
    request.addfinalizer(node.remove)
    node.start()
    counts = {topic: len(millrace(node, "consume", topic, "--exit-at-end").split()) for topic in assignments}
    assert counts == {"replicated": 200, "spread": 100, "elsewhere": 100}
    assert len(millrace(node, "consume", "replicated", "--group", "readers", "--exit-at-end").split()) == 100
