"""SASL/GSSAPI with a real KDC, for Java, librdkafka, our commands and mirrors."""

import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import install
import preload
import pytest
from broker import Kafka
from kdc import Kdc
from ports import free_port
from rest import TIMEOUT_SECONDS, eventually
from support import Site

pytestmark = pytest.mark.slow

SASL_AUTHENTICATE, NETWORK_EXCEPTION = 36, 13
JAAS = "listener.name.sasl_plaintext.gssapi.sasl.jaas.config"
SETTINGS = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "sasl.enabled.mechanisms=GSSAPI",
    "sasl.kerberos.principal.to.local.rules=RULE:[2:$1@$0](Ingest@CORP.TEST)s/@.*///L,RULE:[1:$1]",
    "connections.max.reauth.ms=3000",
]


@pytest.fixture(scope="module")
def kdc(tmp_path_factory):
    try:
        server = Kdc(tmp_path_factory.mktemp("kdc"))
    except install.Missing as missing:
        pytest.skip(str(missing))
    for principal in ("kafka/localhost", "HTTP/localhost"):
        server.add(principal, "broker.keytab")
    for principal in ("Ingest/app1", "reader", "visitor", "reader/unmapped"):
        server.add(principal, "users.keytab")
    with pytest.MonkeyPatch.context() as patch:
        for name, value in server.env.items():
            patch.setenv(name, value)
        server.start()
        yield server
    server.child.end()


@pytest.fixture(scope="module", params=[pytest.param((1, 2), id="one-node"), pytest.param((3, 8), id="three-nodes")])
def site(binary, kdc, request):
    with Site(f"kerberos-{request.param[0]}", binary, *request.param) as nodes:
        for node in nodes.nodes:
            port = free_port()
            node.secure = f"localhost:{port}"
            node.options += [f"--listen=SASL_PLAINTEXT://127.0.0.1:{port}", f"--advertise=SASL_PLAINTEXT://{node.secure}"]
            node.options += [f"--set={setting}" for setting in (*SETTINGS, f"{JAAS}={kdc.jaas('kafka/localhost', 'broker.keytab')}")]
        nodes.start_all()
        nodes.secure = nodes.nodes[0].secure
        nodes.create("orders", partitions=3)
        nodes.run_command("acl", "add", "ingest", "--topic", "orders", "--operation", "write")
        nodes.run_command("acl", "add", "reader", "--topic", "orders", "--operation", "read", "--operation", "describe-configs")
        yield nodes


def properties(kdc, principal=None, *lines):
    path = kdc.directory / f"client-{free_port()}.properties"
    jaas = [f"sasl.jaas.config={kdc.jaas(principal, 'users.keytab')}"] if principal else ["sasl.mechanism=GSSAPI"]
    path.write_text("\n".join(["security.protocol=SASL_PLAINTEXT", "sasl.kerberos.service.name=kafka", *jaas, *lines]))
    return path


def attempt(*command, **env):
    command = list(map(str, command))
    return subprocess.run(command, input="", env=os.environ | env, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)


def describe(site, config, **env):
    return attempt(site.binary, "topic", "describe", "orders", "-b", site.secure, "--command-config", config, **env)


def ticket(kdc, principal, *flags):
    cache = f"FILE:{kdc.directory}/cache-{free_port()}"
    kdc.run("kinit", "-kt", kdc.directory / "users.keytab", "-c", cache, *flags, principal)
    return cache


def log(site):
    return "".join(node.output() for node in site.nodes)


def test_java_produces_across_reauthentications_and_librdkafka_consumes(kdc, site):
    try:
        install.need("kcat")
        install.reference_tools()
    except install.Missing as missing:
        pytest.skip(str(missing))
    java = ["java", f"-Djava.security.krb5.conf={kdc.config}", "-cp", install.TOOLS_LIBS / "*", "org.apache.kafka.tools.ProducerPerformance"]
    config = properties(kdc, "Ingest/app1", f"bootstrap.servers={site.secure}")
    produced = 0
    # After a slow login the tool catches up with its rate, and may finish within one session.
    for records in (80, 240, 480):
        done = attempt(*java, "--topic=orders", f"--num-records={records}", "--record-size=5", "--throughput=10", "--command-config", config, "--print-metrics")
        produced += records
        if any("successful-reauthentication-total" in line and float(line.split()[-1]) for line in done.stdout.splitlines()):
            break
    else:
        pytest.fail(f"no re-authentication: {done.stderr}")
    settings = ["security.protocol=SASL_PLAINTEXT", "sasl.kerberos.min.time.before.relogin=0", "broker.address.family=v4"]
    kcat = ["kcat", "-F", "/dev/null", "-Cqe", "-m", 60, "-t", "orders", "-b", site.secure, *(f"-X{setting}" for setting in settings)]
    assert len(attempt(*kcat, KRB5CCNAME=ticket(kdc, "reader")).stdout.split()) == produced
    assert 'authenticated principal="User:ingest" address=127.0.0.1 mechanism="GSSAPI"' in log(site)


def test_commands_use_a_keytab_or_the_ticket_cache(kdc, site):
    assert describe(site, properties(kdc, "reader")).returncode == 0
    assert describe(site, properties(kdc), KRB5CCNAME=ticket(kdc, "reader")).returncode == 0
    assert "run kinit" in describe(site, properties(kdc)).stderr
    assert describe(site, properties(kdc, "visitor")).returncode == 1
    assert 'access denied principal="User:visitor"' in log(site)


def test_invalid_tickets_name_their_cause(kdc, site):
    for config, cause in [
        (properties(kdc, "reader/unmapped"), "no rule matches the principal reader/unmapped@CORP.TEST"),
        (properties(kdc, "reader", "sasl.kerberos.service.name=HTTP"), "another service"),
    ]:
        assert cause in describe(site, config).stderr and cause in log(site)
    assert "does not know the service" in describe(site, properties(kdc, "reader", "sasl.kerberos.service.name=none")).stderr
    assert attempt(site.binary, "topic", "list", "-b", site.secure).returncode == 1


def read_frame(connection):
    size = connection.recv(4, socket.MSG_WAITALL)
    return size + connection.recv(int.from_bytes(size), socket.MSG_WAITALL)


def exchange(connection, request):
    connection.sendall(request)
    return read_frame(connection)


@pytest.mark.parametrize(("reauth_ms", "expected_minutes"), [(0, 65), (7_200_000, 65), (600_000, 10)])
def test_session_ends_with_its_ticket_and_the_clock_skew(binary, kdc, start_broker, reauth_ms, expected_minutes):
    port, lifetime_ms = free_port(), None
    jaas = kdc.jaas("kafka/localhost", "broker.keytab")
    start_broker(f"--listen=SASL_PLAINTEXT://127.0.0.1:{port}", f"--set={JAAS}={jaas}", f"--set=connections.max.reauth.ms={reauth_ms}")
    env = os.environ | {"KRB5CCNAME": ticket(kdc, "reader", "-l", "1h")}
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        command = [binary, "topic", "list", "-b", f"localhost:{proxy.getsockname()[1]}", "--command-config", properties(kdc)]
        with subprocess.Popen(command, env=env) as client, proxy.accept()[0] as inbound, socket.create_connection(("127.0.0.1", port)) as outbound:
            while (request := read_frame(inbound)) and (int.from_bytes(request[4:6]) == SASL_AUTHENTICATE or lifetime_ms is None):
                response = exchange(outbound, request)
                inbound.sendall(response)
                if int.from_bytes(request[4:6]) == SASL_AUTHENTICATE:
                    is_flexible = int.from_bytes(request[6:8]) >= 2
                    lifetime_ms = int.from_bytes(response[-8 - is_flexible :][:8])
            client.kill()
    assert lifetime_ms / 60_000 == pytest.approx(expected_minutes, abs=4)


def test_replayed_token_is_rejected_as_retriable(kdc, site):
    broker, requests = ("127.0.0.1", int(site.secure.rpartition(":")[2])), []
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        command = [site.binary, "topic", "list", "-b", f"localhost:{proxy.getsockname()[1]}", "--command-config", properties(kdc, "reader")]
        with subprocess.Popen(command) as client, proxy.accept()[0] as inbound, socket.create_connection(broker) as outbound:
            while not requests or int.from_bytes(requests[-1][4:6]) != SASL_AUTHENTICATE:
                requests.append(read_frame(inbound))
                inbound.sendall(exchange(outbound, requests[-1]))
            client.kill()
    with socket.create_connection(broker) as again:
        *_, response = [exchange(again, request) for request in requests]
    is_flexible = int.from_bytes(requests[-1][6:8]) >= 2
    assert int.from_bytes(response[8 + is_flexible :][:2]) == NETWORK_EXCEPTION and b"replay" in response


def test_new_keys_need_no_restart(kdc, site):
    old = ticket(kdc, "reader")
    assert describe(site, properties(kdc), KRB5CCNAME=old).returncode == 0
    kdc.new_key("kafka/localhost", "broker.keytab", "aes256-cts-hmac-sha384-192")
    assert describe(site, properties(kdc, "reader")).returncode == 0
    assert describe(site, properties(kdc), KRB5CCNAME=old).returncode == 0


def test_simultaneous_logins_succeed(kdc, site):
    config = properties(kdc, "reader")
    with ThreadPoolExecutor(20) as pool:
        assert [done.stderr for done in pool.map(lambda _: describe(site, config), range(20))] == [""] * 20


def test_mirror_copies_from_a_kerberos_source(binary, kdc, site):
    site.create("events")
    assert site.produce("events", [{"value": "a"}]) == [None]
    site.run_command("acl", "add", "reader", "--topic", "events", "--operation", "read", "--operation", "describe-configs")
    with Site("kerberos-target", binary, 1, 1) as target:
        target.start_all()
        target.run_command("mirror", "create", "old", "--source", site.secure, "--topics", "events", "--no-acls", "--source-config", properties(kdc, "reader"))
        eventually(lambda: target.command("consume", "events", "--exit-at-end").stdout, b"a\n")


def test_commands_and_mirror_authenticate_to_kafka(binary, kdc, millrace, monkeypatch, request):
    try:
        install.reference_broker()
    except install.Missing as missing:
        pytest.skip(str(missing))
    kdc.add("apache/localhost", "apache.keytab")
    monkeypatch.setenv("JDK_JAVA_OPTIONS", f"-Djava.security.krb5.conf={kdc.config}")
    settings = {"sasl.enabled.mechanisms": "GSSAPI", "sasl.kerberos.service.name": "apache", JAAS: kdc.jaas("apache/localhost", "apache.keytab")}
    kafka, port = Kafka("kerberos-kafka", settings=settings, controllers=[f"127.0.0.1:{free_port()}"]), free_port()
    request.addfinalizer(kafka.remove)
    plain = f"PLAINTEXT://{kafka.bootstrap_wanted}"
    kafka.settings |= {
        "listeners": f"{plain},SASL_PLAINTEXT://127.0.0.1:{port},CONTROLLER://{kafka.controllers[0]}",
        "advertised.listeners": f"{plain},SASL_PLAINTEXT://localhost:{port}",
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "offsets.topic.replication.factor": 1,
    }
    kafka.move_to(kafka.bootstrap_wanted)
    kafka.start()
    millrace(kafka, "topic", "create", "events")
    millrace(kafka, "produce", "events", stdin="a\n")
    source, config = f"localhost:{port}", properties(kdc, "reader", "sasl.kerberos.service.name=apache")
    done = attempt(binary, "consume", "events", "--exit-at-end", "-b", source, "--command-config", config)
    assert done.stdout == "a\n", done.stderr
    with Site("kerberos-from-kafka", binary, 1, 1) as target:
        target.start_all()
        target.run_command("mirror", "create", "old", "--source", source, "--topics", "events", "--no-acls", "--source-config", config)
        eventually(lambda: target.command("consume", "events", "--exit-at-end").stdout, b"a\n")


def test_check_tells_the_faults_apart(binary, kdc, tmp_path):
    def flags(principal="check/localhost", keytab="check.keytab"):
        listeners = [f"--listen=SASL_PLAINTEXT://127.0.0.1:{free_port()}", f"--admin-listen=127.0.0.1:{free_port()}"]
        return ["--dev", "--data-dir", tmp_path / "data", *listeners, f"--set={JAAS}={kdc.jaas(principal, keytab)}"]

    def check(*words, **env):
        done = attempt(binary, "check", "--no-measure", "--json", *flags(*words), **env)
        return done.returncode, done.stdout + done.stderr

    def assert_finding(found, code, text):
        assert found[0] == code and text in found[1], found

    kdc.add("check/localhost", "check.keytab")
    assert_finding(check(), 0, "accepts the KDC's tickets")
    assert_finding(check("check/localhost", "absent.keytab"), 1, "cannot read the keytab")
    assert_finding(check("check/elsewhere"), 1, "no key for the principal")
    assert "no key for the principal" in attempt(binary, "serve", *flags("check/elsewhere")).stderr
    assert_finding(check(LD_PRELOAD=str(preload.build("clock", tmp_path)), CLOCK_SHIFT_S="1000"), 0, "synchronize them with NTP")
    (tmp_path / "libgssapi_krb5.so.2").touch()
    assert_finding(check(LD_LIBRARY_PATH=str(tmp_path)), 1, "libgssapi-krb5-2")
    assert_finding(check(KRB5_CONFIG=str(write_without_kdc(kdc, tmp_path))), 0, "its KDC in")
    kdc.new_key("check/localhost", "elsewhere.keytab")
    assert_finding(check(), 0, "export the keytab again")


def write_without_kdc(kdc, directory):
    path = directory / "krb5.conf"
    path.write_text(kdc.config.read_text().replace(kdc.address, f"127.0.0.1:{free_port()}"))
    return path
