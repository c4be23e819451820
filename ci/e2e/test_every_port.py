"""Every port and route of a node, against each kind of secured cluster.

The ports come from the flags of `serve` and from the sockets of the process, and the routes from the source of the routers. A new one
fails here until it has a row. The nodes listen on all addresses of a network namespace of their own, which needs root.
"""

import http.client
import itertools
import json
import os
import re
import socket
import ssl
import struct
import subprocess
from base64 import b64encode
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import install
import pytest
from broker import Millrace
from certificates import Certificates
from kdc import Kdc
from paths import ROOT
from ports import free_port
from provider import AUDIENCE, Provider
from rest import TIMEOUT_SECONDS, eventually

# By the flag that opens the port. `advertise-cores` adds a port for each shard.
PORTS = {"listen": "kafka", "advertise-cores": "kafka", "peer-listen": "peer", "admin-listen": "http", "schema-listen": "http", "http-listen": "http"}

# Served without TLS and without credentials.
PROBES = {"admin-listen": "GET /health, GET /ready"}
# Served without credentials. These show nothing of the cluster.
OPEN = {"admin-listen": "GET /", "schema-listen": "GET /", "http-listen": "GET /"}
# For the cluster's users.
PROTECTED = {
    "admin-listen": "GET /may-stop, GET /metrics",
    "schema-listen": """
        POST /, GET /subjects, POST /subjects/*, DELETE /subjects/*, GET /subjects/*/metadata, GET /subjects/*/versions, POST /subjects/*/versions,
        GET /subjects/*/versions/*, DELETE /subjects/*/versions/*, GET /subjects/*/versions/*/schema, GET /subjects/*/versions/*/referencedby,
        GET /schemas, GET /schemas/types, GET /schemas/ids/*, GET /schemas/guids/*,
        POST /compatibility/subjects/*/versions, POST /compatibility/subjects/*/versions/*,
        GET /config, PUT /config, DELETE /config, GET /config/*, PUT /config/*, DELETE /config/*,
        GET /mode, PUT /mode, DELETE /mode, GET /mode/*, PUT /mode/*, DELETE /mode/*,
        GET /contexts, DELETE /contexts/*, GET /v1/metadata/id, GET /v1/metadata/version""",
    "http-listen": """
        GET /brokers, GET /topics, GET /topics/*, POST /topics/*, POST /topics/*/records, GET /topics/*/partitions,
        GET /topics/*/partitions/*, POST /topics/*/partitions/*, GET /topics/*/partitions/*/offsets,
        GET /topics/*/partitions/*/records, POST /topics/*/partitions/*/records,
        POST /v1/*, POST /topics/*/v1/*, POST /topics/*/records/v1/*""",
}
# Below /api/v1 on the admin port, for the cluster's SCRAM users.
CONSOLE = """
    GET /session, POST /session, DELETE /session, GET /live, GET /cluster, GET /history, GET /risks, GET /connections, GET /unsupported-clients,
    GET /reassignments, GET /nodes/*/configs,
    GET /topics, POST /topics, GET /topics/*, DELETE /topics/*, GET /topics/*/configs, PATCH /topics/*/configs, GET /topics/*/history,
    GET /topics/*/producers, GET /topics/*/schemas, GET /topics/*/deletion-preview, PUT /topics/*/partitions, PUT /topics/*/replication,
    GET /topics/*/records, POST /topics/*/records, DELETE /topics/*/records, GET /topics/*/records/*/*, GET /topics/*/tail, GET /topics/*/export,
    GET /groups, GET /groups/*, DELETE /groups/*, GET /groups/*/history, GET /groups/*/reset-preview, PUT /groups/*/offsets,
    DELETE /groups/*/offsets/*,
    GET /schemas, GET /schemas/*, POST /schemas/*, DELETE /schemas/*, PUT /schemas/*/config,
    GET /users, POST /users/*, PUT /users/*, DELETE /users/*, GET /acls, POST /acls, DELETE /acls, GET /quotas, GET /authorization"""

PASSWORD = "test-password"
TOPIC = "merger-with-acme"
PAGE = {"Host": "page.example", "User-Agent": "Mozilla/5.0", "Accept-Language": "en"}
SAMPLES = [("admin-listen", "GET /metrics"), ("schema-listen", "GET /subjects"), ("http-listen", "GET /topics")]
KINDS = ["SASL_PLAINTEXT", "SASL_SSL", "JAAS", "mTLS", "SASL_SSL-with-mTLS", "OAuth", "Kerberos"]


def rows(text):
    return {row.strip() for row in text.split(",") if row.strip()}


def rows_of(flag):
    return rows(",".join(table.get(flag, "") for table in (PROBES, OPEN, PROTECTED)))


def match_arms(file):
    """The routes in the patterns of a file's `match` arms. An arm for any method only words an error, and one for a prefix only strips it."""
    source, path = re.sub(r"matches!\([^()]*\)", "", (ROOT / file).read_text()), r"\[[^\[\]]*\]"
    found = set()
    for methods, paths in re.findall(rf'(?:\(\s*((?:"[A-Z]+"[\s|]*)+|_),\s*)?({path}(?:\s*\|\s*{path})*),?\s*\)?(?=\s*(?:=>|\||if ))', source):
        for method, one in itertools.product(re.findall(r"\w+", methods) or ["GET"], re.findall(path, paths)):
            segments = [part.strip() for part in one[1:-1].split(",") if part.strip() and ".." not in part]
            if method != "_" and (methods or (one.startswith('["') and ".." not in one)):
                found.add(f"{method} /" + "/".join(part.strip('"') if part.startswith('"') else "*" for part in segments))
    return found | {f"{method} /{name}" for method, name in re.findall(r'Method::(\w+) && path == \["(\w+)"\]', source)}


def test_every_route_has_a_row():
    admin = re.findall(r'\.route\(\s*"([^"]+)",\s*(\w+)\(', (ROOT / "bin/http/admin/src/http.rs").read_text())
    assert {f"{method.upper()} {path}" for path, method in admin} == rows_of("admin-listen")
    assert match_arms("bin/http/console/src/lib.rs") == rows(CONSOLE)
    assert match_arms("bin/registry/src/routes.rs") == rows_of("schema-listen")
    assert match_arms("bin/http/records/src/records/mod.rs") | {"GET /"} == rows_of("http-listen")


def test_every_flag_that_listens_has_a_row(binary):
    flags = re.findall(r"^\s+--([\w-]*listen) <", subprocess.check_output([binary, "serve", "--help"], text=True), re.MULTILINE)
    assert {*flags, "advertise-cores"} == set(PORTS)


@contextmanager
def own_network():
    """Moves this thread, and what it starts, to a network namespace with only a loopback interface."""
    with Path("/proc/thread-self/ns/net").open() as original:
        try:
            os.unshare(os.CLONE_NEWNET)
        except PermissionError:
            pytest.skip("needs root")
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            os.setns(original.fileno(), os.CLONE_NEWNET)


def basic(user, password=PASSWORD):
    return {"Authorization": "Basic " + b64encode(f"{user}:{password}".encode()).decode()}


class Node:
    """A node with every port, whose only listener is of one kind. `login` and `trusted` are the credentials of its user."""

    def __init__(self, binary, kind, directory, stack, *flags):
        self.binary, self.directory, self.env = binary, directory, dict(os.environ)
        self.ca = Certificates(directory)
        self.has_tls = kind not in ("PLAINTEXT", "SASL_PLAINTEXT", "JAAS", "Kerberos")
        self.has_scram_user = kind.startswith("SASL_")
        self.needs_certificate = kind.endswith("mTLS")
        self.stranger, self.trusted = (ssl.create_default_context(cafile=self.ca.authority) if self.has_tls else None for _ in range(2))
        self.login = basic("admin")
        protocol = {"PLAINTEXT": kind, "mTLS": "SSL"}.get(kind, "SASL_SSL" if self.has_tls else "SASL_PLAINTEXT")
        # The namespace is empty, and the ports of the shards follow that of the listener.
        self.ports = {"listen": 9092, "advertise-cores": 9093, "peer-listen": 9191, "admin-listen": 9644, "schema-listen": 8081, "http-listen": 8082}
        options = [f"--{flag}=0.0.0.0:{port}" for flag, port in self.ports.items() if flag.endswith("-listen")]
        options += [f"--listen={protocol}://0.0.0.0:9092", f"--advertise={protocol}://localhost", "--advertise-cores", "--console-anonymous"]
        subprocess.run([binary, "cluster", "authority", directory / "peers", "--nodes", "localhost"], check=True, capture_output=True)
        options += [f"--peer-identity={directory}/peers/localhost.pem", *self.secure(kind, stack), *flags]
        # An empty node with a peer port and no seeds would wait for its cluster.
        alone = Millrace("alone", binary, directory / "data", options=["--dev"], log=directory / "alone.log")
        stack.callback(alone.end)
        alone.start()
        alone.stop()
        log = directory / "broker.log"
        with log.open("wb") as output:
            self.process = subprocess.Popen([binary, "serve", "--dev", f"--data-dir={directory}/data", *options], env=self.env, stdout=output, stderr=output)
        stack.callback(self.process.wait)
        stack.callback(self.process.kill)
        eventually(lambda: self.process.poll() is not None or "admin on" in log.read_text())
        assert self.process.poll() is None, log.read_text()

    def secure(self, kind, stack):
        """Returns the flags."""
        flags, settings = [], []
        if self.has_tls:
            certificate, key = self.ca.issue("server", "/CN=server")
            flags += [f"--tls-cert={certificate}", f"--tls-key={key}"]
        if self.has_scram_user:
            (self.directory / "password").write_text(PASSWORD)
            flags += ["--first-user=admin", f"--first-password-file={self.directory}/password"]
        if self.needs_certificate:
            self.trusted.load_cert_chain(*self.ca.issue("client", "/CN=admin"))
            flags += [f"--tls-client-ca={self.ca.authority}"]
        if kind == "SASL_SSL-with-mTLS":
            settings = ["listener.name.sasl_ssl.ssl.client.auth=required"]
        elif kind == "mTLS":
            self.login = {}
        elif kind == "JAAS":
            settings = ["sasl.enabled.mechanisms=PLAIN", f'listener.name.sasl_plaintext.plain.sasl.jaas.config=PlainLoginModule required user_admin="{PASSWORD}";']
        elif kind == "OAuth":
            provider = Provider(self.directory)
            keys = self.directory / "keys.json"
            keys.write_text(json.dumps(provider.keys))
            oauth = [f"jwks.endpoint.url=file://{keys}", f"expected.issuer={provider.url}", f"expected.audience={AUDIENCE}"]
            settings = ["sasl.enabled.mechanisms=OAUTHBEARER", *(f"sasl.oauthbearer.{setting}" for setting in oauth)]
            self.login = {"Authorization": f"Bearer {provider.token('admin', 3600)[0]}"}
        elif kind == "Kerberos":
            settings = self.add_kerberos(stack)
        return flags + [f"--set={setting}" for setting in settings]

    def add_kerberos(self, stack):
        try:
            kdc = Kdc(self.directory)
        except install.Missing as missing:
            pytest.skip(str(missing))
        for principal in ("kafka/localhost", "admin"):
            kdc.add(principal, "keytab")
        kdc.start()
        stack.callback(kdc.child.end)
        self.env |= kdc.env
        client = ["security.protocol=SASL_PLAINTEXT", "sasl.kerberos.service.name=kafka", f"sasl.jaas.config={kdc.jaas('admin', 'keytab')}"]
        (self.directory / "client.properties").write_text("\n".join(client))
        return ["sasl.enabled.mechanisms=GSSAPI", f"listener.name.sasl_plaintext.gssapi.sasl.jaas.config={kdc.jaas('kafka/localhost', 'keytab')}"]

    def add_scram_user_with_a_ticket(self):
        """HTTP has no Kerberos."""
        (self.directory / "password").write_text(PASSWORD)
        add = ["user", "add", "admin", "--new-password-file", self.directory / "password", "--command-config", self.directory / "client.properties"]
        subprocess.run([self.binary, *add, "-b", "localhost:9092"], env=self.env, check=True, timeout=TIMEOUT_SECONDS)
        self.has_scram_user = True

    def request(self, flag, route, tls, headers, body=None):
        """The status and the text. The status is `None` if the TLS handshake rejects the client."""
        method, path = route.replace("*", "1").split()
        kind, options = (http.client.HTTPSConnection, {"context": tls}) if tls else (http.client.HTTPConnection, {})
        with closing(kind("127.0.0.1", self.ports[flag], timeout=TIMEOUT_SECONDS, **options)) as connection:
            try:
                connection.request(method, path, body, headers)
                response = connection.getresponse()
            except (ssl.SSLError, ConnectionError) as error:
                return None, str(error)
            return response.status, "" if response.getheader("content-type") == "text/event-stream" else response.read().decode()

    def as_user(self, flag, route, headers=None, body=None):
        return self.request(flag, route, self.trusted, self.login | (headers or {}), body)

    def listening_ports(self):
        process = Path(f"/proc/{self.process.pid}")
        sockets = {os.path.realpath(descriptor).rpartition("socket:")[2].strip("[]") for descriptor in (process / "fd").iterdir()}
        found = set()
        for table, state in (("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")):
            lines = (process / "net" / table).read_text().splitlines()[1:] if (process / "net" / table).exists() else []
            found |= {int(row[1].split(":")[1], 16) for row in map(str.split, lines) if row[3] == state and row[9] in sockets}
        return found


@pytest.fixture
def start(binary, tmp_path):
    with own_network(), ExitStack() as stack:
        yield lambda kind, *flags: Node(binary, kind, tmp_path, stack, *flags)


def console_routes():
    return sorted(row.replace(" ", " /api/v1") for row in rows(CONSOLE))


def every_route():
    routes = [(flag, route) for flag, kind in PORTS.items() if kind == "http" for route in sorted(rows_of(flag))]
    return routes + [("admin-listen", route) for route in (*console_routes(), "GET /console/main.js")]


def describes_the_cluster(port, tls):
    """Whether a client without credentials gets a response to Metadata."""
    request = struct.pack(">hhihi", 3, 0, 7, -1, 0)
    try:
        with socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS) as plain:
            with tls.wrap_socket(plain, server_hostname="localhost") if tls else plain as connection:
                connection.sendall(struct.pack(">i", len(request)) + request)
                return b"localhost" in connection.recv(4096)
    except (ssl.SSLError, ConnectionError):
        return False


def check_kafka_and_peer_ports(node):
    assert node.listening_ports() == {node.ports[flag] for flag in PORTS}
    for flag in (flag for flag, kind in PORTS.items() if kind == "kafka"):
        assert not any(describes_the_cluster(node.ports[flag], tls) for tls in (None, node.stranger)), flag
    own = [f"--{flag}=127.0.0.1:{free_port()}" for flag in ("listen", "admin-listen", "peer-listen")]
    join = [node.binary, "serve", "--dev", f"--data-dir={node.directory}/stranger", f"--cluster-seeds=127.0.0.1:{node.ports['peer-listen']}", *own]
    stranger = subprocess.run(join, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    assert stranger.returncode == 1 and "--peer-identity" in stranger.stderr, stranger.stderr


def check_strangers_are_rejected(node):
    strangers = [(node.stranger, {})]
    if node.needs_certificate and node.login:
        strangers += [(node.stranger, node.login), (node.trusted, {})]
    for flag, route in SAMPLES:
        assert node.request(flag, route, node.trusted, basic("admin", "wrong"))[0] == 401, (flag, route)
    sign_in = json.dumps({"user": "admin", "password": "wrong"})
    for flag, route in every_route():
        is_probe = route in rows(PROBES.get(flag, ""))
        is_open = route in rows(OPEN[flag]) or route.startswith("GET /console/")
        for tls, headers in strangers:
            status, text = node.request(flag, route, tls, headers, sign_in if route == "POST /api/v1/session" else None)
            assert TOPIC not in text, (flag, route)
            assert status == 200 if is_probe else is_open or status in (401, 403) or (status is None and node.needs_certificate), (flag, route, status, text)
        if node.has_tls:
            status, text = node.request(flag, route, None, node.login)
            assert status == 200 if is_probe else (status == 400 and "https://" in text), (flag, route, status, text)


def check_the_user_is_served(node):
    routes = [(flag, route, {}) for flag, text in PROTECTED.items() for route in sorted(rows(text))]
    if node.has_scram_user:
        token = {"X-CSRF-Token": json.loads(node.as_user("admin-listen", "GET /api/v1/session")[1])["csrf_token"]}
        routes += [("admin-listen", route, token) for route in console_routes()]
    for flag, route, headers in routes:
        status, text = node.as_user(flag, route, headers)
        assert status not in (None, 401, 403) and "no route" not in text, (flag, route, status, text)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_every_port_is_as_closed_as_the_listener(start, kind):
    node = start(kind)
    check_kafka_and_peer_ports(node)
    if kind == "Kerberos":
        check_strangers_are_rejected(node)
        node.add_scram_user_with_a_ticket()
    assert node.as_user("http-listen", f"POST /topics/{TOPIC}/records", body="price")[0] == 200
    eventually(lambda: TOPIC in node.as_user("admin-listen", "GET /metrics")[1])
    eventually(lambda: node.as_user("admin-listen", "GET /ready")[0], 200)
    check_strangers_are_rejected(node)
    check_the_user_is_served(node)


def test_open_cluster_serves_programs_under_any_name_but_no_foreign_page(start):
    node = start("PLAINTEXT")
    assert describes_the_cluster(node.ports["listen"], None)
    for flag, route in every_route():
        status, text = node.request(flag, route, None, PAGE)
        assert status == 403 and "--console-host page.example" in text, (flag, route, status, text)
    for flag, route in SAMPLES:
        for headers in ({"Host": "kafka:8081"}, {"Host": "load-balancer.example"}, PAGE | {"Host": "kafka:8081"}, PAGE | {"Host": "localhost"}):
            assert node.request(flag, route, None, headers)[0] == 200, (flag, headers)


def test_open_listener_does_not_open_the_admin_port_of_a_secured_node(start):
    node = start("JAAS", "--listen=PLAINTEXT://127.0.0.1:9192")
    assert [node.request("admin-listen", route, None, {})[0] for route in ("GET /metrics", "GET /api/v1/topics")] == [401, 403]


def test_login_can_be_turned_off(start):
    node = start("SASL_SSL", "--admin-login=false")
    assert node.request("admin-listen", "GET /metrics", node.stranger, {})[0] == 200


def test_metrics_follow_the_acls_of_anonymous_clients(start):
    authorizer = ["--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "--set=allow.everyone.if.no.acl.found=true"]
    node = start("PLAINTEXT", *authorizer)
    assert node.as_user("http-listen", f"POST /topics/{TOPIC}/records", body="price")[0] == 200
    eventually(lambda: TOPIC in node.request("admin-listen", "GET /metrics", None, {})[1])
    subprocess.run([node.binary, "acl", "add", "ANONYMOUS", "--deny", "--topic", TOPIC, "--operation", "all"], check=True, timeout=TIMEOUT_SECONDS)
    status, text = node.request("admin-listen", "GET /metrics", None, {})
    assert status == 200 and TOPIC not in text
