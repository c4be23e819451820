"""Moves applications under load from one cluster to another, while nodes on both sides are killed."""

import json
import os
import re
import shlex
import subprocess
from contextlib import ExitStack

import broker
import install
import manual_text
import pytest
from certificates import Certificates
from cluster import Reference
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from load import produce_one
from moving_clients import Applications
from paths import ROOT
from ports import free_port
from support import Site
from tiered_site import LATEST_TIERED, TieredSite

pytestmark = [pytest.mark.night, pytest.mark.timeout(1200)]

PAGE = ROOT / "bin/docs/migrating.md"
PASSWORD = "known-to-this-test"
# The load connects without authentication.
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS;User:admin"}
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def status(site):
    done = site.command("mirror", "status", "old", "--json")
    return json.loads(done.stdout)["mirrors"]["old"] if done.returncode in (0, 3) else {"topics": {}, "groups": {}}


def is_mirroring(site):
    states = {name: topic["state"] for name, topic in status(site)["topics"].items()}
    assert "stopped" not in states.values(), status(site)
    return len(states) >= 7 and set(states.values()) == {"mirroring"}


def start(node):
    getattr(node, "launch", node.start)()
    node.wait_until_ready()


def restart(node):
    node.kill()
    start(node)


def kill_nodes_in_turn(source, target, wait_until):
    for theirs, ours in zip(source.nodes, target.nodes, strict=True):
        theirs.kill()
        restart(ours)
        start(theirs)
        target.wait_for_full_isr()
        admin = AdminClient({"bootstrap.servers": source.bootstrap, "log_level": 2})
        wait_until(lambda admin=admin: all(len(one.isrs) == 3 for topic in admin.list_topics().topics.values() for one in topic.partitions.values()))
    wait_until(lambda: is_mirroring(target))


def move_consumer(application, target, wait_until):
    application.stop_consumer()
    wait_until(lambda: status(target)["groups"].get(application.GROUP) == "ready")
    application.consume_from(target.servers)


def move_writers(applications, target, wait_until):
    """Moves all but the producers of `orders` and of Streams' input."""
    applications.payments.produce_to(target.servers)
    applications.profiles.stop()
    target.run_command("mirror", "promote", "old", "--topics", "payments,profiles", "--timeout", 300)
    word_count = applications.word_count
    word_count.stop()
    target.run_command("mirror", "promote", "old", "--topics", word_count.WRITTEN_TOPICS, "--timeout", 300)
    wait_until(lambda: status(target)["groups"].get(word_count.GROUP) == "ready")
    word_count.run_on(target.servers)
    restart(target.nodes[0])
    applications.payments.check(target.servers, wait_until)
    applications.profiles.check(target.servers)
    word_count.check(target.servers, wait_until)


def secured_kafka(stack, certificates):
    """Returns three brokers, and the SASL_SSL address of the first."""
    install.reference_broker()
    certificate, key = certificates.issue("kafka", "/CN=kafka")
    keystore = certificates.folder / "keystore.pem"
    keystore.write_text(key.read_text() + certificate.read_text())
    settings = {"min.insync.replicas": 2, "default.replication.factor": 3, "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}
    settings |= {"group.min.session.timeout.ms": 1000, "log.cleaner.backoff.ms": 1000, "log.retention.hours": 99, **AUTHORIZER}
    settings |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": keystore, "sasl.enabled.mechanisms": "SCRAM-SHA-512"}
    settings["listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config"] = f"{SCRAM};"
    kafka, addresses = Reference("migration-kafka", settings), [f"127.0.0.1:{free_port()}" for _ in range(3)]
    stack.callback(kafka.remove)
    for node, address in zip(kafka.nodes, addresses, strict=True):
        listeners = f"PLAINTEXT://{node.bootstrap_wanted},SASL_SSL://{address}"
        node.settings |= {"listeners": f"{listeners},CONTROLLER://{node.controllers[node.number - 1]}", "advertised.listeners": listeners}
        node.settings["listener.security.protocol.map"] = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL"
        node.move_to(node.bootstrap_wanted)
    kafka.start()
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    for user in ("admin", "app"):
        credential = UserScramCredentialUpsertion(user, ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), PASSWORD.encode())
        admin.alter_user_scram_credentials([credential])[user].result()
    return kafka, addresses[0]


def secure(site, certificates):
    """Adds a SASL_SSL listener to every node, and returns that of the first."""
    certificate, key = certificates.issue(site.name, "/CN=millrace")
    secret, addresses = certificates.folder / "secret", [f"127.0.0.1:{free_port()}" for _ in site.nodes]
    secret.write_text(PASSWORD)
    for node, address in zip(site.nodes, addresses, strict=True):
        node.options += ["--listen", f"SASL_SSL://{address}", "--tls-cert", certificate, "--tls-key", key, "--first-user", "admin", "--first-password-file", secret]
        node.options += broker.as_options({**AUTHORIZER, "group.min.session.timeout.ms": "1000"})
    return addresses[0]


class Shell:
    """Runs the blocks of the page in order, with this test's addresses and directory."""

    def __init__(self, binary, directory, source, target):
        self.directory, self.source = directory, source
        self.steps = [step for step in manual_text.steps(PAGE.name, PAGE.read_text()) if step.section[0].isdigit()]
        for script, main_class in (("kafka-configs.sh", "ConfigCommand"), ("kafka-acls.sh", "AclCommand")):
            java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{install.TOOLS_LIBS}/*", f"org.apache.kafka.tools.{main_class}"]
            (directory / script).write_text(f'#!/bin/sh\nexec {shlex.join(java)} "$@"\n')
            (directory / script).chmod(0o755)
        (directory / "millrace").symlink_to(binary.resolve())
        self.environment = os.environ | {"PATH": f"{directory}:{os.environ['PATH']}", "MILLRACE_BOOTSTRAP": target}
        self.environment |= {"MILLRACE_TLS_CA": "kafka-ca.pem", "MILLRACE_USER": "admin", "MILLRACE_PASSWORD": PASSWORD}

    def take(self, beginning):
        at = next(at for at, step in enumerate(self.steps) if step.text.startswith(beginning))
        return self.steps.pop(at).text.replace("kafka1:9093", self.source).replace("/etc/millrace", str(self.directory))

    def run_text(self, text):
        """Repeats commands that have timed out, as an operator would: on a busy machine a JVM can be silent for a minute."""
        for _ in range(5):
            done = subprocess.run(["bash", "-ec", text], cwd=self.directory, env=self.environment, capture_output=True, text=True, check=False)
            if done.returncode != 1 or not re.search("TimeoutException|timed out|cannot promote within", done.stdout + done.stderr):
                break
        assert done.returncode == 0, f"{text}\n{done.stdout}{done.stderr}"
        print(done.stdout)
        return done.stdout

    def run(self, beginning):
        return self.run_text(self.take(beginning))


def test_manual_migrates_a_secured_kafka_cluster(binary, stack, tmp_path, wait_until):
    certificates = Certificates(tmp_path)
    kafka, kafka_address = secured_kafka(stack, certificates)
    target = stack.enter_context(Site("migration", binary, 3, 2))
    address = secure(target, certificates)
    target.start_all()
    applications = Applications(stack, tmp_path, kafka.bootstrap)
    shell = Shell(binary, tmp_path, kafka_address, address)
    properties = shell.take("security.protocol").replace("PASSWORD", PASSWORD)
    files = {"old.properties": properties, "admin.properties": properties.replace('"mirror"', '"admin"'), "mirror.secret": PASSWORD, "app.secret": PASSWORD}
    for name, text in {**files, "kafka-ca.pem": certificates.authority.read_text()}.items():
        (tmp_path / name).write_text(text)
    shell.run_text(f"kafka-acls.sh --bootstrap-server {kafka.bootstrap} --add --allow-principal User:app --operation Write --topic orders")
    shell.run("kafka-configs.sh")
    wait_until(lambda: applications.have_progressed(kafka.bootstrap))

    assert '"app"' in shell.run("millrace mirror create")
    shell.run("millrace user add")
    kill_nodes_in_turn(kafka, target, wait_until)
    assert "356400000" in target.run_command("topic", "describe", "orders")
    move_consumer(applications.orders, target, wait_until)
    move_consumer(applications.payments, target, wait_until)
    applications.orders.produce_to(target.servers)
    shell.run("millrace mirror promote old --topics")
    # Kafka may reject a transaction with INVALID_TXN_STATE after a kill, which ends the application.
    if not applications.word_count.child.alive():
        applications.word_count.run_on(kafka.bootstrap)
    shell.run("kafka-acls.sh")
    move_writers(applications, target, wait_until)
    applications.orders.check(target.servers, wait_until)
    shell.run("millrace mirror promote old\n")
    assert not shell.steps

    login = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(certificates.authority), "sasl.mechanism": "SCRAM-SHA-512"}
    login |= {"sasl.username": "app", "sasl.password": PASSWORD}
    assert produce_one("orders", {"bootstrap.servers": address, **login}) is None
    assert "AUTHORIZATION" in str(produce_one("payments", {"bootstrap.servers": address, **login}))
    assert "AUTHORIZATION" in str(produce_one("orders", {"bootstrap.servers": kafka_address, **login}))


def test_tiered_standby_takes_over_from_millrace(binary, stack, tmp_path, wait_until):
    certificates = Certificates(tmp_path)
    source = stack.enter_context(Site("primary", binary, 3, 2))
    address = secure(source, certificates)
    target = stack.enter_context(TieredSite("standby", binary, ["--tier-url", f"file://{tmp_path}/bucket", "--set", "group.min.session.timeout.ms=1000"], 3, 8))
    source.start_all()
    target.start_all()
    target.wait_for_claim()
    applications = Applications(stack, tmp_path, source.servers)
    wait_until(lambda: applications.have_progressed(source.servers))
    properties = tmp_path / "old.properties"
    tls = f"security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={certificates.authority}\n"
    properties.write_text(f'{tls}sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={SCRAM} username="admin" password="{PASSWORD}";\n')

    tiered = ["--config", "remote.storage.enable=true", "--config", "local.retention.bytes=1"]
    target.run_command("mirror", "create", "old", "--source", address, "--source-config", properties, "--topics", ".*", "--exclude", "_schemas", "--no-acls", *tiered)
    kill_nodes_in_turn(source, target, wait_until)
    wait_until(lambda: target.offset("orders", LATEST_TIERED) > 0)
    move_consumer(applications.payments, target, wait_until)
    move_writers(applications, target, wait_until)

    orders = applications.orders
    # Closing would wait for the lost coordinator.
    orders.polling.stop()
    source.kill_all()
    report = json.loads(target.run_command("mirror", "failover", "old", "--json"))
    ends = [partition["end_offset"] for partition in report["topics"]["orders"]]
    assert min(ends) > 0
    # Beyond the ends, the offsets are assigned anew.
    for position in [position for position in orders.consumed if position[1] >= ends[position[0]]]:
        del orders.consumed[position]
    orders.produce_to(target.servers, seconds_to_flush=0)
    orders.consume_from(target.servers)
    restart(target.nodes[1])
    orders.check(target.servers, wait_until, may_lose_tail=True)
    target.run_command("tier", "verify")
