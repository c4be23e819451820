"""Streams groups (KIP-1071) with a stateful, exactly-once Kafka Streams application."""

import json
import subprocess
import urllib.request
from base64 import b64encode
from collections import Counter

import install
import pytest
from broker import ANONYMOUS_SUPERUSER, Kafka, Millrace, as_options
from child import Child
from confluent_kafka import Consumer, Producer, TopicPartition
from paths import LOGS
from ports import free_port
from rest import TIMEOUT_SECONDS
from support import Http, Site

pytestmark = [pytest.mark.night, pytest.mark.timeout(900)]

PARTITIONS = 4
WORDS = [f"word{number}" for number in range(12)]
PASSWORD = "test-password"
JAVA = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"]
BROKER_SETTINGS = {
    "group.streams.min.session.timeout.ms": "10000",
    "group.streams.session.timeout.ms": "10000",
    "group.streams.min.heartbeat.interval.ms": "1000",
    "group.streams.heartbeat.interval.ms": "1000",
    "group.streams.num.standby.replicas": "1",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
}


def java_login(user):
    module = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{user}" password="{PASSWORD}";'
    return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": module}


class Application:
    """Instances of the word count, and the counts that they have to reach."""

    def __init__(self, name, directory, wait_until):
        self.name, self.directory, self.wait_until = name, directory, wait_until
        self.instances, self.rounds = {}, 0

    def start(self, servers, **settings):
        port = free_port()
        settings |= {"application.id": "app", "bootstrap.servers": servers, "state.dir": self.directory / str(port), "num.stream.threads": 2}
        settings |= {"processing.guarantee": "exactly_once_v2", "statestore.cache.max.bytes": 0, "application.server": f"127.0.0.1:{port}"}
        settings.setdefault("group.protocol", "streams")
        command = [*JAVA, f"{install.STREAMS_CLASSES}:{install.STREAMS_LIBS}/*", "WordCount", "lines", "counts", "seen"]
        command += [f"{name}={value}" for name, value in settings.items()]
        self.instances[port] = Child(f"instance-{port}", command, LOGS / f"{self.name}-{port}.log").start()
        return port

    def until(self, condition):
        def holds():
            for instance in self.instances.values():
                instance.demand_alive()
            return condition()

        self.wait_until(holds)

    def stop(self):
        while self.instances:
            self.instances.popitem()[1].stop(codes=(143,))

    def send(self, servers, rounds=20):
        producer, errors = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "log_level": 0}), []
        for number in range(rounds):
            producer.produce("lines", " ".join(WORDS), partition=number % PARTITIONS, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(TIMEOUT_SECONDS) == 0 and not any(errors)
        self.rounds += rounds

    def check_counts(self, servers):
        """Each word's committed counts are 1, 2, 3 and so on."""
        consumer, seen = Consumer({"bootstrap.servers": servers, "group.id": "unused", "enable.auto.commit": False, "log_level": 0}), Counter()
        consumer.assign([TopicPartition("counts", 0, 0)])

        def is_complete():
            for message in consumer.consume(10_000, 0.2):
                if not message.error():
                    seen[message.key().decode()] += 1
                    assert int.from_bytes(message.value()) == seen[message.key().decode()]
            return seen.total() >= self.rounds * len(WORDS)

        self.until(is_complete)
        consumer.close()
        assert seen == dict.fromkeys(WORDS, self.rounds)

    def check_queries(self):
        """Every instance knows both hosts of each word, and both have its count."""

        def query(port, word):
            try:
                with urllib.request.urlopen(f"http://127.0.0.1:{port}/{word}", timeout=TIMEOUT_SECONDS) as response:
                    return json.load(response)
            except OSError:
                return None

        def is_known(word):
            views = [query(port, word) for port in self.instances]
            is_right = [view and sorted([view["active"], *view["standbys"]]) == sorted(self.instances) and view["count"] == self.rounds for view in views]
            return all(is_right) and len({view["active"] for view in views}) == 1

        self.until(lambda: all(map(is_known, WORDS)))


@pytest.fixture
def app(request, tmp_path, wait_until):
    install.streams()
    application = Application(request.node.name, tmp_path, wait_until)
    yield application
    for instance in application.instances.values():
        instance.end()


def new_site(name, binary, size, shards):
    site = Site(name, binary, size, shards)
    for node in site.nodes:
        node.admin_port = free_port()
        node.options += as_options(BROKER_SETTINGS)
    return site


@pytest.fixture
def secured(binary, tmp_path):
    """Three nodes with 8 shards. The application may not create its internal topics yet."""
    password = tmp_path / "password"
    password.write_text(PASSWORD)
    with new_site("streams-groups", binary, 3, 8) as site:
        for node in site.nodes:
            node.sasl_port = free_port()
            node.options += ["--first-user=admin", f"--first-password-file={password}", f"--listen=SASL_PLAINTEXT://127.0.0.1:{node.sasl_port}"]
            node.options += ANONYMOUS_SUPERUSER
        site.start_all()
        site.create("lines", partitions=PARTITIONS)
        site.create("counts")
        site.sasl = ",".join(f"127.0.0.1:{node.sasl_port}" for node in site.nodes)
        site.run_command("user", "add", "app", "--new-password-file", password)
        yield site


def streams_groups_tool(site, directory, *arguments):
    install.reference_tools()
    config = directory / "admin.properties"
    config.write_text("".join(f"{name}={value}\n" for name, value in java_login("admin").items()))
    command = [*JAVA, f"{install.TOOLS_LIBS}/*", "org.apache.kafka.tools.streams.StreamsGroupCommand", "--bootstrap-server", site.sasl]
    done = subprocess.run([*command, "--command-config", config, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done
    return done.stdout


def as_json(output):
    return [json.loads(line) for line in output.splitlines()]


def test_counts_stay_exact_while_instances_and_coordinators_are_killed(secured, app, tmp_path):
    site = secured

    def allow(operations, *resource):
        site.run_command("acl", "add", "app", *(f"--operation={operation}" for operation in operations.split()), *resource)

    def state():
        return as_json(site.run_command("group", "describe", "app", "--state", "--json"))[0]

    allow("read", "--topic", "lines")
    allow("write", "--topic", "counts")
    allow("read", "--group", "app")
    allow("read write delete", "--topic", "app-", "--prefix")
    allow("write", "--transactional-id", "app-", "--prefix")
    first = app.start(site.sasl, **java_login("app"))
    app.until(lambda: "Unauthorized to CREATE" in app.instances[first].output())
    assert state()["state"] == "NotReady"
    allow("create", "--topic", "app-", "--prefix")
    app.start(site.sasl, **java_login("app"))
    app.send(site.servers)
    app.check_counts(site.servers)
    app.check_queries()
    assert any('"StreamsGroupHeartbeat" resource="Topic" name="app-seen-changelog" change="internal topic' in node.output() for node in site.nodes)

    for _ in range(2):
        app.send(site.servers)
        app.instances.pop(next(iter(app.instances))).kill()
        app.send(site.servers)
        app.check_counts(site.servers)
        app.start(site.sasl, **java_login("app"))
        coordinator = site.nodes[state()["coordinator"] - 1]
        app.send(site.servers)
        coordinator.kill()
        app.send(site.servers)
        app.check_counts(site.servers)
        app.check_queries()
        coordinator.launch()
        site.wait_for_full_isr()

    app.until(lambda: (state()["state"], state()["members"]) == ("Stable", 4))
    (listed,) = (one for one in as_json(site.run_command("group", "list", "--json")) if one["group"] == "app")
    assert (listed["type"], listed["protocol_type"]) == ("streams", "streams")
    rows = as_json(site.run_command("group", "describe", "app", "--json"))
    assert Counter(row["topic"] for row in rows if row["member_id"]) == {"lines": PARTITIONS, "app-words-repartition": PARTITIONS}
    console = Http([site.nodes[0].admin_port], {"Authorization": "Basic " + b64encode(f"admin:{PASSWORD}".encode()).decode()})
    app.until(lambda: console("GET", "/api/v1/groups/app")["lag"] == 0)
    tasks = [member["tasks"] for member in console("GET", "/api/v1/groups/app")["member_details"]]
    assert sorted(task for one in tasks for task in one["standby"]) == [f"1_{index}" for index in range(PARTITIONS)]
    assert [len(one["active"]) for one in tasks] == [2] * 4

    def tool(*arguments):
        return streams_groups_tool(site, tmp_path, *arguments)

    assert tool("--list", "--state").split()[-2:] == ["app", "Stable"]
    assert tool("--describe", "--group", "app", "--members").count("STANDBY:") >= 2
    assert "app-words-repartition" in tool("--describe", "--group", "app", "--offsets")
    app.stop()
    app.until(lambda: state()["state"] == "Empty")
    tool("--reset-offsets", "--group", "app", "--input-topic", "lines", "--to-earliest", "--execute")
    assert sum(row["lag"] for row in as_json(site.run_command("group", "describe", "app", "--json")) if row["topic"] == "lines") == app.rounds
    tool("--delete", "--group", "app", "--delete-all-internal-topics")
    app.until(lambda: "app" not in site.run_command("group", "list") + site.run_command("topic", "list"))


def test_application_moves_from_kafka_by_adoption(app, binary, millrace, tmp_path, request):
    install.reference_broker()
    kafka = Kafka("streams-adopt-kafka", settings=BROKER_SETTINGS)
    request.addfinalizer(kafka.remove)
    kafka.start()
    millrace(kafka, "topic", "create", "lines", "--partitions", str(PARTITIONS))
    millrace(kafka, "topic", "create", "counts", "--partitions", "1")
    app.start(kafka.bootstrap)
    app.send(kafka.bootstrap)
    app.check_counts(kafka.bootstrap)
    assert as_json(millrace(kafka, "group", "describe", "app", "--state", "--json"))[0]["members"] == 2
    app.instances.popitem()[1].kill()
    kafka.stop()

    adopted = subprocess.run([binary, "adopt", kafka.data_dir / "log", "--data-dir", tmp_path / "data"], capture_output=True, text=True, check=False)
    assert adopted.returncode == 0 and "group app" not in adopted.stdout + adopted.stderr, adopted
    node = Millrace("streams-adopt", binary, tmp_path / "data", options=["--shards", "8", "--memory", "512MiB", *as_options(BROKER_SETTINGS)])
    request.addfinalizer(node.remove)
    node.start()
    assert [(one["group"], one["type"], one["state"]) for one in as_json(millrace(node, "group", "list", "--json"))] == [("app", "streams", "Empty")]
    app.start(node.bootstrap)
    app.send(node.bootstrap)
    app.check_counts(node.bootstrap)


def test_application_moves_by_mirroring_and_between_protocols(app, binary):
    with new_site("streams-source", binary, 1, 1) as source, new_site("streams-target", binary, 1, 2) as target:
        source.start_all()
        target.start_all()
        source.create("lines", partitions=PARTITIONS)
        source.create("counts")

        def run(site, protocol):
            app.start(site.servers, **{"group.protocol": protocol, "session.timeout.ms": 6000} if protocol == "classic" else {})
            app.send(site.servers)
            app.check_counts(site.servers)
            assert [one["type"] for one in as_json(site.run_command("group", "list", "--json"))] == [protocol]
            app.stop()
            app.until(lambda: "Empty" in site.run_command("group", "list"))

        run(source, "classic")
        run(source, "streams")
        target.run_command("mirror", "create", "old", "--source", source.servers, "--topics", ".*")
        app.until(lambda: target.command("group", "describe", "app").returncode == 0)
        target.run_command("mirror", "promote", "old")
        run(target, "streams")
        run(target, "classic")
