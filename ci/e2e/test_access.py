"""Who gets into a cluster: the first user, anonymous clients, listed users and the inter-node port."""

import json
import os
import subprocess

import broker
import old_release
import pytest
from broker import BrokerFailed, Millrace
from certificates import Certificates
from ports import free_port
from rest import Rest

PASSWORD = "test-password"
AUTHORIZER = "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"


class Node(Millrace):
    """A node whose flags are all given at each start."""

    def __init__(self, name, binary, directory):
        super().__init__(name, binary, directory / name, log=directory / f"{name}.log")
        self.password = directory / "password"
        self.password.write_text(PASSWORD)
        self.plain, self.secure, self.peer = (f"127.0.0.1:{free_port()}" for _ in range(3))
        self.open, self.sasl = f"--listen=PLAINTEXT://{self.plain}", f"--listen=SASL_PLAINTEXT://{self.secure}"
        self.first_user = ["--first-user=admin", f"--first-password-file={self.password}"]
        self.admin_port = free_port()

    def command(self):
        sizes = ["--shards=2", "--memory=256MiB"]
        return [self.binary, "serve", "--data-dir", self.data_dir, f"--admin-listen=127.0.0.1:{self.admin_port}", *sizes, *self.options]

    def find_bootstrap(self, output):
        return "admin on" in output and (self.plain if self.open in self.options else self.secure)

    def restart(self, *flags, wait=True):
        if self.alive():
            self.stop()
        self.options = flags
        self.start(wait)

    def attempt(self, line, user=None, *more):
        login = ["-b", self.secure, "--user", user, "--password-file", self.password] if user else ["-b", self.plain]
        environment = os.environ | {"MILLRACE_NEW_PASSWORD": PASSWORD}
        command = [self.binary, *line.split(), *login, *more]
        return subprocess.run(command, input="record\n", env=environment, capture_output=True, text=True, check=False)

    def run(self, line, user=None, *more):
        done = self.attempt(line, user, *more)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def topics(self, user=None, *more):
        return self.run("topic list --names", user, *more).split()

    def principals(self, user=None):
        return {json.loads(line)["principal"] for line in self.run("acl list --json", user).splitlines()}


@pytest.fixture
def new_node(binary, tmp_path):
    nodes = []

    def create():
        nodes.append(Node(f"node{len(nodes) + 1}", binary, tmp_path))
        return nodes[-1]

    yield create
    for node in nodes:
        node.end()


@pytest.fixture
def node(new_node):
    return new_node()


def test_new_secured_cluster_grants_anonymous_clients_nothing(node):
    node.restart(node.open, node.sasl, *node.first_user)
    node.run("topic create payroll", "admin")
    assert node.topics() == []
    assert "AUTHORIZATION_FAILED" in node.attempt("user add admin").stderr
    node.run("acl add ANONYMOUS --topic payroll --operation read", "admin")
    assert node.topics() == ["payroll"]


def test_anonymous_clients_keep_revocable_access_until_their_listener_is_gone(node):
    node.restart(node.open)
    node.run("topic create orders")
    node.restart(node.open, node.sasl, *node.first_user)
    node.run("produce orders")
    node.run("topic create payroll", "admin")
    node.run("acl add * --topic payroll --operation all --deny", "admin")
    assert node.topics() == ["orders"]
    node.restart(node.sasl)
    node.restart(node.open, node.sasl)
    assert node.topics() == []


def test_first_user_of_the_command_administers_acls(node):
    node.restart(node.open)
    node.run("topic create orders")
    assert "ann is the superuser" in node.attempt("user add ann").stderr
    assert "superuser" not in node.attempt("user add bob").stderr
    node.run("produce orders")
    assert node.principals() == {"User:ANONYMOUS"}
    node.restart(node.sasl, *node.first_user)
    assert [node.topics(user) for user in ("ann", "admin", "bob")] == [["orders"], ["orders"], []]
    node.run("user delete admin", "ann")
    node.restart(node.sasl, *node.first_user)
    assert node.attempt("topic list", "admin").returncode != 0


def test_first_user_of_the_console_administers_acls(node):
    node.restart(node.open)
    Rest(node).change("POST", "/users/ann", {"password": PASSWORD})
    ann, bob = (Rest(node, user, PASSWORD) for user in ("ann", "bob"))
    ann.change("POST", "/users/bob", {"password": PASSWORD})
    resource = {"resource_type": "topic", "resource_name": "orders", "pattern_type": "literal"}
    ann.change("POST", "/acls", {"principal": "bob", "host": "*", "permission": "allow", "operation": "read", **resource})
    bob.change("DELETE", "/users/ann", None, 403)


@pytest.mark.slow
def test_first_user_cuts_off_no_client_with_a_certificate(node, tmp_path):
    ca = Certificates(tmp_path)
    (certificate, key), (own, own_key) = ca.issue("server", "/CN=server"), ca.issue("app", "/CN=app")
    address, properties = f"127.0.0.1:{free_port()}", tmp_path / "app.properties"
    own.write_text(own_key.read_text() + own.read_text())
    properties.write_text(f"security.protocol=SSL\nssl.truststore.location={ca.authority}\nssl.keystore.location={own}\n")
    node.restart(node.open, f"--listen=SSL://{address}", "--tls-cert", certificate, "--tls-key", key, "--tls-client-ca", ca.authority)
    node.run("topic create orders")
    node.run("user add ann")
    assert "User:*" in node.principals()
    node.plain = address
    assert node.topics(None, "--command-config", properties) == ["orders"]


JAAS_USER = (
    f'--set=listener.name.sasl_plaintext.plain.sasl.jaas.config=PlainLoginModule required user_app="{PASSWORD}";',
    "--set=sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512",
)


@pytest.mark.parametrize(("had_access", "kept"), [(True, {"User:ANONYMOUS", "User:app"}), (False, {"User:ANONYMOUS"})])
def test_first_user_flag_keeps_only_the_access_that_clients_had(node, had_access, kept):
    node.restart(node.open, *([node.sasl, *JAAS_USER] if had_access else []))
    node.run("topic create orders")
    node.restart(node.open, node.sasl, *JAAS_USER, *node.first_user)
    assert node.principals("admin") == kept


@pytest.mark.slow
def test_first_user_flag_beside_jaas_users_waits_for_the_upgrade(node, binary):
    flags = [node.open, node.sasl, *JAAS_USER]
    node.binary = old_release.binary()
    node.restart(*flags)
    node.run("topic create orders")
    node.binary = binary
    with pytest.raises(BrokerFailed, match="millrace cluster upgrade"):
        node.restart(*flags, *node.first_user)
    node.restart(*flags)
    node.run("cluster upgrade")
    node.restart(*flags)
    node.restart(*flags, *node.first_user)
    assert "User:app" in node.principals("admin")


def add_user_with_acls_and_quotas(node, user):
    node.run(f"user add {user}", "admin")
    node.run(f"acl add {user} --topic orders --operation read", "admin")
    node.run(f"acl add {user} --topic payroll --operation all --deny", "admin")
    node.run(f"quota set {user} --produce 1MiB", "admin")
    node.run(f"quota set {user} --client-id batch --consume 1MiB", "admin")


def acls_and_quotas(node, user):
    acls, quotas = (map(json.loads, node.run(f"{kind} list --json", "admin").splitlines()) for kind in ("acl", "quota"))
    return sorted(acl["permission"] for acl in acls if acl["principal"] == f"User:{user}"), sum(one["entity"]["user"] == user for one in quotas)


@pytest.mark.slow
def test_deleted_user_leaves_only_its_deny_acls(node):
    node.restart(node.sasl, *node.first_user)
    users = ("ann", "bob", "kept")
    for user in users:
        add_user_with_acls_and_quotas(node, user)
    node.run("user delete ann", "admin")
    Rest(node, "admin", PASSWORD).change("DELETE", "/users/bob", None)
    node.run("user delete kept --keep-acls", "admin")
    assert node.attempt("user delete kept", "admin").returncode == 1
    assert [acls_and_quotas(node, user) for user in users] == [(["deny"], 0), (["deny"], 0), (["allow", "deny"], 2)]


@pytest.mark.slow
@pytest.mark.parametrize(("flags", "reason"), [(JAAS_USER, "JAAS password"), (["--set=allow.everyone.if.no.acl.found=true"], "open to everyone")])
def test_deleting_a_user_neither_opens_a_resource_nor_cuts_off_its_namesake(node, flags, reason):
    node.restart(node.sasl, *node.first_user, *flags)
    add_user_with_acls_and_quotas(node, "app")
    assert reason in node.attempt("user delete app", "admin").stderr
    node.run("user add app", "admin")
    assert reason in Rest(node, "admin", PASSWORD).change("DELETE", "/users/app", None)["warnings"][0]
    assert acls_and_quotas(node, "app") == (["allow", "deny"], 2)


def test_first_user_is_ordinary_beside_an_explicit_authorizer(node):
    jaas = f'--set=listener.name.sasl_plaintext.plain.sasl.jaas.config=PlainLoginModule required user_other="{PASSWORD}";'
    node.restart(node.open, node.sasl, AUTHORIZER, "--set=super.users=User:ANONYMOUS", jaas, "--set=sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512")
    node.run("topic create payroll")
    node.run("user add app")
    assert (node.topics("app"), node.principals()) == ([], set())


def test_name_of_the_first_user_may_end_with_a_line_end(node):
    node.restart(node.sasl, "--first-user=admin\n", f"--first-password-file={node.password}")
    node.run("user list", "admin")


def test_node_does_not_ignore_acls_by_accident(node):
    node.restart(node.open, AUTHORIZER, "--set=super.users=User:ANONYMOUS")
    node.run("acl add app --topic payroll --operation read")
    with pytest.raises(BrokerFailed, match="would ignore the cluster's ACLs"):
        node.restart(node.open)
    node.restart(node.open, "--set=authorizer.class.name=")


def test_listed_users_keep_their_access_until_they_are_unlisted(node, monkeypatch):
    def restart(*users):
        monkeypatch.setenv("MILLRACE_KAFKA_ENV", "true")
        monkeypatch.setenv("KAFKA_CLIENT_USERS", ",".join(users))
        monkeypatch.setenv("KAFKA_CLIENT_PASSWORDS", ",".join(PASSWORD for _ in users))
        node.restart(node.sasl)

    restart("zoe", "bob")
    node.run("topic create orders", "bob")
    assert node.principals("zoe") == {"User:bob"}
    node.run("user add manual", "zoe")
    restart("zoe")
    assert node.attempt("topic list", "bob").returncode != 0
    assert (node.topics("zoe"), node.topics("manual")) == (["orders"], [])
    restart("zoe", "bob")
    assert (node.topics("bob"), node.principals("zoe")) == ([], set())


def test_listed_users_do_not_widen_existing_acls(node, monkeypatch):
    node.restart(node.open, *broker.ANONYMOUS_SUPERUSER)
    node.run("acl add app --topic payroll --operation read")
    for name, value in {"MILLRACE_KAFKA_ENV": "true", "KAFKA_CLIENT_USERS": "ann,bob", "KAFKA_CLIENT_PASSWORDS": f"{PASSWORD},{PASSWORD}"}.items():
        monkeypatch.setenv(name, value)
    node.restart(node.open, node.sasl)
    assert node.principals("ann") == {"User:app"}


@pytest.mark.slow
@pytest.mark.parametrize("is_open", [True, False])
def test_finalizing_turns_the_exemption_of_anonymous_clients_into_acls(node, binary, is_open):
    flags = [*([node.open] if is_open else []), node.sasl, *node.first_user]
    for node.binary in (old_release.binary(), binary):
        node.restart(*flags)
        node.run("produce orders", None if is_open else "admin")
    node.run("cluster upgrade", "admin")
    assert node.principals("admin") == ({"User:ANONYMOUS"} if is_open else set())
    if is_open:
        node.run("produce orders")
        node.run("acl add ANONYMOUS --topic orders --operation all --deny", "admin")
        assert node.topics() == []


@pytest.mark.slow
def test_finalizing_applies_a_first_user_that_was_ignored(node, binary, wait_until):
    node.binary = old_release.binary()
    node.restart(node.open)
    node.run("user add app")
    for node.binary in (old_release.binary(), binary):
        node.restart(node.sasl, *node.first_user)
        node.run("produce orders", "app")
    node.run("cluster upgrade", "app")
    wait_until(lambda: node.attempt("user add guest", "admin").returncode == 0)
    assert (node.topics("app"), node.topics("guest")) == (["orders"], [])


@pytest.fixture
def own_network():
    """Moves the test into a network namespace, where a node may listen on every address."""
    with open("/proc/thread-self/ns/net") as original:
        try:
            os.unshare(os.CLONE_NEWNET)
        except PermissionError:
            pytest.skip("needs root")
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            os.setns(original)


class Members:
    """Three nodes whose inter-node ports are not on loopback."""

    def __init__(self, new_node, binary, directory):
        self.new_node, self.nodes = new_node, [new_node() for _ in range(3)]
        subprocess.run([binary, "cluster", "authority", directory / "certs", "--nodes=127.0.0.1"], check=True, capture_output=True)
        self.identity = f"--peer-identity={directory}/certs/127.0.0.1.pem"

    def flags(self, node):
        seeds = ",".join(one.peer for one in self.nodes)
        return [f"--cluster-seeds={seeds}", f"--peer-listen={node.peer.replace('127.0.0.1', '0.0.0.0')}", f"--peer-advertise={node.peer}"]

    def secured(self, node):
        return [*self.flags(node), node.sasl, *node.first_user]

    def bootstrap(self, *more):
        for node in self.nodes:
            node.restart(*self.secured(node), *more, wait=False)
        for node in self.nodes:
            node.wait_until_ready()

    def demand_closed(self):
        other = self.new_node()
        with pytest.raises(BrokerFailed, match="this node has none"):
            other.restart(*self.flags(other), other.open)


@pytest.fixture
def members(own_network, new_node, binary, tmp_path, monkeypatch):
    monkeypatch.setattr(broker.Process, "stop_seconds_max", 60)
    return Members(new_node, binary, tmp_path)


@pytest.mark.slow
def test_secured_cluster_is_not_bootstrapped_with_an_open_peer_port(members):
    with pytest.raises(BrokerFailed, match="millrace cluster authority"):
        members.bootstrap()
    for node in members.nodes:
        node.end()
    members.bootstrap(members.identity, "--peer-identity-optional")
    members.demand_closed()


@pytest.mark.slow
def test_opt_out_is_needed_at_every_start(members):
    members.bootstrap("--allow-plaintext-peers")
    node = members.nodes[0]
    with pytest.raises(BrokerFailed, match="millrace cluster authority"):
        node.restart(*members.secured(node))


@pytest.mark.slow
def test_node_without_the_authorizer_of_its_cluster_does_not_join(members):
    for node in members.nodes:
        node.restart(*members.flags(node), node.open, AUTHORIZER, "--set=super.users=User:admin", wait=False)
    for node in members.nodes:
        node.wait_until_ready()
    other = members.new_node()
    with pytest.raises(BrokerFailed, match="would ignore the cluster's ACLs"):
        other.restart(*members.flags(other), other.open)
    other.restart(*other.options, AUTHORIZER)


@pytest.mark.slow
def test_upgrade_locks_no_node_out_and_closes_the_peer_port(members, binary, wait_until):
    first = members.nodes[0]
    for node in members.nodes:
        node.binary = old_release.binary()
    members.bootstrap()
    first.run("produce orders", "admin")
    for node in members.nodes:
        node.binary = binary
        node.restart(*members.secured(node))
    for node in members.nodes:
        assert "--peer-identity" in first.attempt("cluster upgrade", "admin").stderr
        node.restart(*members.secured(node), members.identity, "--peer-identity-optional")
    first.run("cluster upgrade", "admin")
    wait_until(lambda: all("are now rejected" in node.output() for node in members.nodes))
    first.restart(*first.options)
    members.demand_closed()
    assert first.run("consume orders --exit-at-end", "admin") == "record\n"
