"""No group skips or repeats records unnoticed: in a mirror's cutover, after a truncation, and after a restore."""

import json
import subprocess
from contextlib import ExitStack, closing

import broker
import install
import pytest
from confluent_kafka import AcknowledgeType, Consumer, ConsumerGroupTopicPartitions, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from rest import TIMEOUT_SECONDS, eventually
from support import Site
from tiered_site import LATEST_TIERED, TIERED, TieredSite

pytestmark = pytest.mark.slow

EARLIEST = {"share.auto.offset.reset": "earliest"}


class Clients:
    def __init__(self, servers):
        self.servers, self.admin = servers, AdminClient({"bootstrap.servers": servers, "log_level": 0})

    def result(self, futures):
        (future,) = futures.values()
        return future.result(TIMEOUT_SECONDS)

    def create(self, topic, partitions=1):
        self.result(self.admin.create_topics([NewTopic(topic, partitions)]))

    def configure(self, group, configs):
        entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in configs.items()]
        self.result(self.admin.incremental_alter_configs([ConfigResource("group", group, incremental_configs=entries)]))

    def config(self, group, name):
        return self.result(self.admin.describe_configs([ConfigResource("group", group)]))[name].value

    def write(self, topic, prefix, count, partition=0):
        values, errors = [f"{prefix}{number}" for number in range(count)], []
        producer = Producer({"bootstrap.servers": self.servers, "log_level": 0})
        for value in values:
            producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT_SECONDS)
        assert errors == [None] * count
        return values

    def commit(self, group, topic, offset, partitions=1):
        offsets = [TopicPartition(topic, index, offset) for index in range(partitions)]
        self.result(self.admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, offsets)]))

    def worker(self, group, topic):
        consumer = ShareConsumer({"bootstrap.servers": self.servers, "group.id": group, "share.acknowledgement.mode": "explicit", "log_level": 0})
        consumer.subscribe([topic])
        return consumer

    def work(self, group, topic, last, releases=(), consumer=None):
        """Returns the jobs that a member gets until it has `last`."""
        jobs = []
        with closing(consumer or self.worker(group, topic)) as member:

            def has_last():
                for message in member.poll(0.2):
                    jobs.append(message.value().decode())
                    member.acknowledge(message, AcknowledgeType.RELEASE if jobs[-1] in releases else AcknowledgeType.ACCEPT)
                assert not any(member.commit_sync(TIMEOUT_SECONDS).values())
                return last in jobs

            eventually(has_last)
        return jobs


@pytest.fixture
def start(binary, request):
    with ExitStack() as stack:

        def start(name, size=1, **options):
            site = stack.enter_context(Site(f"{request.node.name}-{name}", binary, size, 1 + (name == "target"), **options))
            site.start_all()
            site.clients = Clients(site.servers)
            return site

        yield start


@pytest.fixture(params=["millrace", "kafka"])
def any_source(request, start):
    if request.param == "millrace":
        yield start("source").clients
        return
    try:
        install.reference_broker()
    except install.Missing as missing:
        pytest.skip(str(missing))
    states = {f"share.coordinator.state.topic.{name}": 1 for name in ("replication.factor", "min.isr", "num.partitions")}
    kafka = broker.Kafka(f"{request.node.name}-source", settings=states | {"offsets.topic.num.partitions": 1})
    try:
        kafka.start()
        yield Clients(kafka.bootstrap)
    finally:
        kafka.kill()
        kafka.remove()


def status(site):
    return json.loads(site.command("mirror", "status", "--json").stdout)["mirrors"]["old"]


def problems(site):
    return " ".join(problem["cause"] for problem in status(site)["problems"])


def mirror(target, source):
    target.run_command("mirror", "create", "old", "--source", source.servers, "--topics", ".*")


def await_state(target, group, state):
    eventually(lambda: status(target)["groups"].get(group), state)


def blockers(target):
    return target.run_command("mirror", "promote", "old", "--timeout", 0, code=1)


def share_starts(site, group):
    return [json.loads(line)["start"] for line in site.run_command("group", "describe", group, "--json").splitlines()]


def test_share_group_follows_with_its_start_offsets_and_configs(any_source, start):
    source, target = any_source, start("target")
    source.create("jobs")
    source.configure("workers", EARLIEST)
    source.work("workers", "jobs", source.write("jobs", "first", 10)[-1])
    mirror(target, source)
    await_state(target, "workers", "ready")

    source.work("workers", "jobs", source.write("jobs", "second", 10)[-1])
    source.configure("workers", {"share.auto.offset.reset": "latest", "share.isolation.level": "read_committed"})
    waiting = source.write("jobs", "waiting", 40)
    target.run_command("mirror", "promote", "old")
    assert target.clients.config("workers", "share.isolation.level") == "read_committed"
    new = target.clients.write("jobs", "new", 1)
    assert target.clients.work("workers", "jobs", new[-1]) == waiting + new


def test_share_group_that_joins_during_the_first_copy_starts_at_the_offset_of_the_source(start):
    source, target = start("source"), start("target")
    source.create("jobs")
    source.clients.configure("workers", EARLIEST)
    for _ in range(20):
        source.clients.write("jobs", "x" * 900_000, 1)
    source.clients.work("workers", "jobs", source.clients.write("jobs", "done", 1)[-1])
    source.clients.configure("workers", {"share.auto.offset.reset": "latest"})
    waiting = source.clients.write("jobs", "waiting", 5)
    source.run_command("quota", "set", "--client-id", "millrace-mirror", "--consume", "256KiB")
    mirror(target, source)
    member = target.clients.worker("workers", "jobs")
    eventually(lambda: not member.poll(0.2) and "jobs-0" in target.command("group", "describe", "workers", "--members").stdout.decode())
    assert not member.poll(1)
    assert status(target)["topics"]["jobs"]["state"] == "copying"
    source.run_command("quota", "set", "--client-id", "millrace-mirror", "--consume", "1GiB")
    assert target.clients.work("workers", "jobs", waiting[-1], consumer=member) == waiting


def test_share_group_with_finished_records_above_its_start_stops_the_promotion(any_source, start):
    source, target = any_source, start("target")
    source.create("jobs")
    source.configure("workers", EARLIEST)
    source.work("workers", "jobs", source.write("jobs", "job", 5)[-1], releases={"job1"})
    mirror(target, source)
    await_state(target, "workers", "ready")
    assert 'group "workers": would repeat records: the share group has finished' in blockers(target)
    assert 'group "workers": would repeat' in target.run_command("mirror", "promote", "old", "--accept-group", "workers")
    assert share_starts(target, "workers") == [1]


def test_moved_share_group_is_checked_for_finished_records(start):
    source, target = start("source"), start("target")
    source.create("jobs")
    target.create("own")
    source.clients.configure("workers", EARLIEST)
    target.clients.configure("workers", EARLIEST)
    source.clients.work("workers", "jobs", source.clients.write("jobs", "job", 5)[-1], releases={"job1"})
    target.clients.work("workers", "own", target.clients.write("own", "job", 1)[-1])
    mirror(target, source)
    await_state(target, "workers", "moved")
    assert 'group "workers": would repeat records: the share group has finished' in blockers(target)


@pytest.mark.parametrize("verb", ["promote", "failover"])
def test_trial_that_has_passed_a_stopped_group_is_named(start, verb):
    source, target = start("source"), start("target")
    source.create("orders")
    source.clients.write("orders", "order", 100)
    source.clients.commit("billing", "orders", 10)
    mirror(target, source)
    await_state(target, "billing", "ready")
    target.clients.commit("billing", "orders", 90)
    # A changed offset is compared at once.
    source.clients.commit("billing", "orders", 11)
    await_state(target, "billing", "moved")
    assert 'group "billing": continues from its position here' in target.run_command("mirror", verb, "old")


@pytest.mark.parametrize("any_source", ["kafka"], indirect=True)
def test_share_partition_without_a_stored_start_skips_nothing(any_source, start):
    source, target = any_source, start("target")
    source.create("jobs", 2)
    old = source.write("jobs", "old", 1, partition=1)
    with closing(source.worker("workers", "jobs")) as member:
        eventually(lambda: bool(source.write("jobs", "job", 1) and member.poll(0.5)))
    mirror(target, source)
    eventually(lambda: "has stored no start offset" in problems(target))
    assert "has stored no start offset" in blockers(target)
    target.run_command("mirror", "promote", "old", "--accept-group", "workers")
    assert old[0] in target.clients.work("workers", "jobs", old[0])


def test_trial_on_the_standby_is_reported_until_its_group_is_deleted(start):
    source, target = start("source"), start("target")
    source.create("orders")
    source.clients.write("orders", "order", 100)
    source.clients.configure("workers", EARLIEST)
    groups = [f"billing{number}" for number in range(7)]
    for group in groups:
        source.clients.commit(group, "orders", 0)
    mirror(target, source)
    await_state(target, groups[-1], "ready")
    for group in groups:
        target.clients.commit(group, "orders", 10)
        source.clients.commit(group, "orders", 90)
    eventually(lambda: status(target)["groups"], dict.fromkeys(groups, "split"))
    assert 'problem  group "billing0"' in target.run_command("mirror", "status", code=3)
    rejected = blockers(target)
    assert all(f'"{group}"' in rejected for group in groups)

    target.run_command("group", "delete", groups[0])
    await_state(target, groups[0], "ready")
    source.kill_all()
    report = target.run_command("mirror", "failover", "old")
    assert [group for group in groups if f'"{group}"' in report] == groups[1:]
    assert target.values("orders", "--group", groups[0])[0] == "order90"


def test_member_with_uncommitted_records_at_the_source_stops_the_promotion(start):
    source, target = start("source"), start("target")
    source.create("orders")
    source.clients.write("orders", "order", 10)
    source.clients.commit("billing", "orders", 2)
    mirror(target, source)
    with closing(Consumer({"bootstrap.servers": source.servers, "group.id": "billing", "enable.auto.commit": False})) as consumer:
        consumer.subscribe(["orders"])
        assert consumer.poll(TIMEOUT_SECONDS).offset() == 2
        await_state(target, "billing", "active")
        assert 'group "billing": would repeat records' in blockers(target)
        consumer.commit(asynchronous=False)
    target.run_command("mirror", "promote", "old")
    assert target.values("orders", "--group", "billing")[0] == "order3"


def test_failover_names_every_group_for_which_the_standby_has_no_memory(start):
    source, target = start("source"), start("small", memory="128MiB")
    source.create("events", partitions=1000)
    groups = [f"group{number}" for number in range(120)]
    for group in groups:
        source.clients.commit(group, "events", 0, partitions=1000)
    mirror(target, source)
    eventually(lambda: "coordinator_memory" in problems(target))
    warnings = " ".join(json.loads(target.run_command("mirror", "failover", "old", "--json"))["warnings"])
    listed = {json.loads(line)["group"] for line in target.run_command("group", "list", "--json").splitlines()}
    assert listed < set(groups)
    assert [group for group in groups if group not in listed and f'"{group}"' not in warnings] == []


def test_group_is_not_ready_while_its_offsets_wait_for_an_offline_partition(start):
    source, target = start("source", 3), start("target")
    source.create("orders")
    source.run_command("topic", "create", "scratch", "--replication-factor", 1)
    source.clients.write("orders", "order", 100)
    source.clients.commit("billing", "orders", 10)
    mirror(target, source)
    await_state(target, "billing", "ready")
    eventually(lambda: status(target)["topics"]["scratch"]["state"], "mirroring")
    source.leader_of("scratch").kill()
    source.run_command("group", "reset-offsets", "billing", "--topic", "orders", "--to-offset", 90, "--execute")
    await_state(target, "billing", "behind")


def test_failover_names_a_group_that_has_committed_past_a_stopped_topic(start):
    source, target = start("source"), start("target")
    source.create("input")
    source.create("output", "retention.ms=86400000")
    source.clients.write("output", "first", 1)
    source.clients.write("input", "order", 100)
    source.clients.commit("job", "input", 10)
    mirror(target, source)
    eventually(lambda: {topic["state"] for topic in status(target)["topics"].values()}, {"mirroring"})
    assert "groups_at_risk" not in status(target)
    target.kill_all()
    source.clients.write("output", "invoice", 80)
    source.clients.write("output", "kept", 1)
    source.run_command("topic", "delete-records", "output", "--partition", 0, "--before", 81)
    source.clients.commit("job", "input", 90)
    target.start_all()
    eventually(lambda: status(target)["topics"]["output"]["state"], "stopped")
    await_state(target, "job", "ready")
    assert 'group "job": may skip records' in target.run_command("mirror", "failover", "old")


def test_groups_get_the_records_that_replace_those_of_an_unclean_election(start, binary):
    site = start("cluster", 3)
    site.run_command("topic", "create", "jobs", "-r", 2, "--config=unclean.leader.election.enable=true", "--config=min.insync.replicas=1")
    site.wait_for_full_isr()
    clients, leader = site.clients, site.leader_of("jobs")
    (follower,) = (site.nodes[one - 1] for one in site.metadata().partitions["jobs", 0].replicas if one != leader.node_id)
    clients.configure("workers", EARLIEST)
    clients.work("workers", "jobs", clients.write("jobs", "kept", 10)[-1])
    assert len(site.values("jobs", "--group", "billing", "--from", "beginning")) == 10
    follower.kill()
    eventually(lambda: list(site.metadata().partitions["jobs", 0].isr), [leader.node_id])
    clients.work("workers", "jobs", clients.write("jobs", "lost", 20)[-1])
    assert len(site.values("jobs", "--group", "billing")) == 20
    site.run_command("group", "reset-offsets", "audit", "--topic", "jobs", "--to-latest", "--execute")
    clients.commit("without-epoch", "jobs", 30)
    command = [binary, "consume", "jobs", "--from", "29", "--count", "46", "-b", site.servers]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as running:
        try:
            assert running.stdout.readline() == "lost19\n"
            leader.kill()
            follower.launch()
            eventually(lambda: site.metadata().partitions["jobs", 0].leader, follower.node_id)
            new = clients.write("jobs", "new", 5)
            assert site.values("jobs", "--group", "without-epoch") == new
            new += clients.write("jobs", "later", 40)
            assert running.communicate(timeout=TIMEOUT_SECONDS)[0].split() == new
        finally:
            running.kill()

    assert share_starts(site, "workers") == [10]
    assert clients.work("workers", "jobs", new[-1]) == new
    assert any("rewound a share group" in line and "workers" in line for line in follower.output().splitlines())
    assert site.values("jobs", "--group", "billing") == new
    site.run_command("group", "reset-offsets", "audit", "--topic", "jobs", "--shift-by", 1, "--execute")
    assert site.values("jobs", "--group", "audit") == new[1:]


def test_share_group_resumes_after_a_restore_from_the_bucket(binary, tmp_path):
    with TieredSite("share-offsets", binary, [f"--tier-url=file://{tmp_path}"]) as site:
        site.start_all()
        site.wait_for_claim().create("jobs", *TIERED)
        # The records then have a higher leader epoch than a new topic.
        site.nodes[0].shut_down()
        site.start_all()
        clients = Clients(site.servers)
        clients.configure("workers", EARLIEST)
        clients.work("workers", "jobs", clients.write("jobs", "done", 10)[-1])
        clients.configure("workers", {"share.auto.offset.reset": "latest"})
        waiting = clients.write("jobs", "waiting", 5)
        eventually(lambda: site.offset("jobs", LATEST_TIERED), 14)
        site.wait_for_catalog()
        site.lose_all_disks()
        site.run_command("tier", "restore")
        clients = Clients(site.servers)
        new = clients.write("jobs", "new", 1)
        assert clients.work("workers", "jobs", new[-1]) == waiting + new
