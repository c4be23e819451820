"""`millrace mirror` between two clusters."""

import json
import urllib.request
from contextlib import closing

import install
import pytest
from cluster import Reference
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from ports import free_port
from rest import Rest, eventually
from support import Site, record


@pytest.fixture
def source(binary, request):
    with Site(f"{request.node.name}-source", binary, 1, 1) as site:
        site.start_all()
        site.create("orders", "retention.ms=123456789", partitions=2)
        assert site.produce("orders", [{"value": f"order {number}"} for number in range(10)]) == [None] * 10
        yield site


@pytest.fixture
def target(binary, request):
    with Site(f"{request.node.name}-target", binary, 1, 2) as site:
        site.nodes[0].admin_port = free_port()
        site.start_all()
        yield site


def create(target, source, *flags):
    return target.command("mirror", "create", "old", "--source", source, *flags)


def states(site):
    mirror = json.loads(site.command("mirror", "status", "--json").stdout)["mirrors"]["old"]
    return {name: topic["state"] for name, topic in mirror["topics"].items()}


def health(site):
    with urllib.request.urlopen(f"http://127.0.0.1:{site.nodes[0].admin_port}/health", timeout=30) as response:
        return json.load(response)


def test_records_offsets_and_schemas_follow_until_the_promotion(source, target, wait_until):
    first = source.registry.register("orders-value", record(amount="int"))
    source.run_command("topic", "delete-records", "orders", "--partition", 0, "--before", 3)
    source.run_command("consume", "orders", "--group", "billing", "--count", 2)
    target.run_command("mirror", "create", "old", "--source", source.servers, "--topics", ".*")
    wait_until(lambda: states(target) == {"orders": "mirroring", "_schemas": "mirroring"})
    assert target.consume("orders") == source.consume("orders")
    assert "123456789" in target.run_command("topic", "describe", "orders")
    assert health(target)["mirroring"]["problems"] == 0
    assert target.registry.register("orders-value", record(amount="int")) == first
    target.registry.rejects(42205, "mirror", "other-value", record(amount="long"))

    target.run_command("mirror", "promote", "old")
    assert target.produce("orders", [{"value": "order 10"}]) == [None]
    assert [one["offset"] for one in target.consume("orders", "--group", "billing")] == list(range(5, 11))
    assert target.registry.register("other-value", record(amount="long")) > first
    assert "mirroring" not in health(target)
    target.run_command("mirror", "delete", "old")


def test_failed_check_names_its_cause_and_changes_nothing(source, target, tmp_path):
    target.create("orders")
    secret = tmp_path / "secret.properties"
    secret.write_text("hunter2\nsecurity.protocol=SASL_PLAINTEXT\n")
    for address, flags, cause in [
        (f"127.0.0.1:{free_port()}", [], "refused"),
        (f"127.0.0.1:{target.nodes[0].admin_port}", [], "Cannot use the source"),
        (target.servers, [], "this cluster"),
        (source.servers, [], "orders: a topic of this name exists here"),
        (source.servers, ["--source-config", tmp_path / "missing"], "missing"),
        (source.servers, ["--source-config", secret], "secret.properties"),
    ]:
        done = create(target, address, "--topics", ".*", *flags)
        assert done.returncode == 1
        assert cause in done.stderr.decode()
        assert b"hunter2" not in done.stderr
    assert "No mirror" in target.run_command("mirror", "status")


@pytest.mark.slow
def test_failover_needs_no_source_and_skips_schema_ids(source, target, wait_until):
    first = source.registry.register("orders-value", record(amount="int"))
    target.run_command("mirror", "create", "old", "--source", source.servers, "--topics", "orders,_schemas")
    wait_until(lambda: set(states(target).values()) == {"mirroring"})
    source.kill_all()
    wait_until(lambda: health(target)["status"] == "degraded")
    assert "refused" in target.run_command("mirror", "status", code=3)
    rejected = target.command("mirror", "promote", "old", "--timeout", 1)
    assert b"mirror failover" in rejected.stderr
    target.kill_all()
    target.start_all()
    report = json.loads(target.run_command("mirror", "failover", "old", "--json"))
    assert [partition["end_offset"] for partition in report["topics"]["orders"]] == [10, 0]
    assert any(warning.startswith("the groups at risk and the age of the offsets are unknown") for warning in report["warnings"])
    assert target.registry.register("other-value", record(amount="long")) > first + 1
    wait_until(lambda: health(target)["status"] == "ok")


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_group_that_moves_during_a_throttled_first_copy_resumes_at_its_offset(source, target, protocol, wait_until):
    for _ in range(60):
        source.produce("orders", [{"value": bytes(900_000)}])
    source.run_command("consume", "orders", "--group", "billing", "--count", 65)
    source.run_command("quota", "set", "--client-id", "millrace-mirror", "--consume", "1MiB")
    target.run_command("mirror", "create", "old", "--source", source.servers, "--topics", "orders")
    assert states(target) == {"orders": "copying"}
    with closing(Consumer({"bootstrap.servers": target.servers, "group.id": "billing", "group.protocol": protocol})) as consumer:
        consumer.subscribe(["orders"])
        wait_until(lambda: consumer.poll(0.1) or consumer.assignment())
        source.run_command("quota", "set", "--client-id", "millrace-mirror", "--consume", "1GiB")
        message = consumer.poll(90)
        assert (message.error(), message.offset()) == (None, 65)


@pytest.mark.slow
def test_topic_that_is_deleted_after_a_drill_is_named_and_copied_again(source, target, wait_until):
    target.run_command("mirror", "create", "old", "--source", source.servers, "--topics", "orders")
    target.run_command("mirror", "failover", "old", "--topics", "orders")
    target.run_command("topic", "delete", "orders")
    assert "orders: deleted here" in target.run_command("mirror", "promote", "old", "--timeout", 0, code=1)
    target.run_command("mirror", "create", "old", "--source", source.servers, "--topics", "orders", "--replace")
    wait_until(lambda: states(target) == {"orders": "mirroring"})
    assert target.consume("orders") == source.consume("orders")


@pytest.mark.slow
def test_promotion_sees_the_records_that_kafka_acknowledges_below_min_isr(target, request, wait_until):
    install.reference_broker()
    kafka = Reference("mirror-below-min-isr")
    request.addfinalizer(kafka.remove)
    kafka.start()
    leader = kafka.nodes[0].bootstrap
    admin = AdminClient({"bootstrap.servers": leader, "log_level": 2})
    wait_until(lambda: len(admin.list_topics().brokers) == 3)
    admin.create_topics([NewTopic("orders", 1, replica_assignment=[[1, 2]], config={"min.insync.replicas": "2"})])["orders"].result()
    wait_until(lambda: create(target, leader, "--topics", "orders").returncode == 0)
    wait_until(lambda: states(target) == {"orders": "mirroring"})
    kafka.nodes[1].stop()
    wait_until(lambda: admin.list_topics("orders").topics["orders"].partitions[0].isrs == [1])
    producer, errors = Producer({"bootstrap.servers": leader, "acks": 1, "log_level": 2}), []
    producer.produce("orders", "late", on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    assert errors == [None]

    def is_refused():
        done = target.command("mirror", "promote", "old", "--timeout", 0)
        assert done.returncode == 1
        return b"orders-0: the source has records above its high watermark" in done.stderr

    wait_until(is_refused)
    kafka.nodes[1].start()
    target.run_command("mirror", "promote", "old", "--timeout", 120)
    assert target.values("orders") == ["late"]


@pytest.mark.slow
def test_outage_of_the_source_is_one_risk_for_all_nodes(source, binary, request):
    source.create("wide", partitions=6)
    with Site(f"{request.node.name}-target", binary, 3, 1) as target:
        target.start_all()
        api = Rest(target.nodes[0])
        target.run_command("mirror", "create", "old", "--source", source.servers, "--topics", "wide")
        eventually(lambda: states(target), {"wide": "mirroring"})
        source.nodes[0].kill()
        eventually(lambda: sum(bool(node["status"] and (node["status"]["mirroring"] or {}).get("problems")) for node in api.get("/cluster")["nodes"]), 3)
        eventually(lambda: [risk["summary"][:14] for risk in api.get("/risks")["risks"] if risk["kind"] == "mirroring"], ["Mirror old has"])
