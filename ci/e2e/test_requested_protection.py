"""A request for protection takes effect, or the startup or the change fails. So does a request for another cluster."""

import os
import socket
import subprocess

import pytest
from certificates import Certificates
from ports import free_port
from rest import TIMEOUT_SECONDS, eventually

JAAS = "listener.name.sasl_plaintext.plain.sasl.jaas.config"
PRODUCTION, STAGING = "MkU3OEVBNTcwNTJENDM2Qk", "4L6g3nShT-eMCtK--X86sw"


@pytest.fixture(scope="module")
def ca(tmp_path_factory):
    certificates = Certificates(tmp_path_factory.mktemp("tls"))
    certificates.issue("server", "/CN=server")
    (certificates.folder / "password").write_text("test-password")
    provider = "config.providers=env\nconfig.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n"
    users = 'listener.name.sasl_ssl.plain.sasl.jaas.config=PlainLoginModule required user_ann="${env:PASSWORD_OF_ANN}";'
    (certificates.folder / "placeholder.properties").write_text(provider + users)
    return certificates


@pytest.fixture
def serve(binary, tmp_path):
    """Starts a node. Returns the process if it serves, and otherwise its error."""
    processes = []

    def start(name, *flags, cwd=None, **variables):
        log = tmp_path / f"{len(processes)}.log"
        listen = [] if any(flag.startswith("--listen") for flag in flags) else ["--listen=127.0.0.1:0"]
        command = [binary, "serve", "--dev", f"--data-dir={tmp_path / name}", "--admin-listen=127.0.0.1:0", *listen, *flags]
        with log.open("wb") as output:
            process = subprocess.Popen(command, cwd=cwd, env=os.environ | variables, stdout=output, stderr=output)
        processes.append(process)
        eventually(lambda: process.poll() is not None or "admin on" in log.read_text())
        return process if process.poll() is None else log.read_text()

    yield start
    for process in processes:
        process.kill()
        process.wait()


def stop(process):
    assert isinstance(process, subprocess.Popen), process
    process.terminate()
    assert process.wait(TIMEOUT_SECONDS) == 0


SSL = "--listen=SSL://127.0.0.1:0 --tls-cert=server.pem --tls-key=server.key"
SASL_SSL = SSL.replace("SSL", "SASL_SSL") + " --first-user=admin --first-password-file=password"


@pytest.mark.parametrize(
    ("flags", "variables", "remedy"),
    [
        (f"{SASL_SSL} --set=principal.builder.class=com.example.Own", {}, "Remove the setting"),
        (f"{SASL_SSL} --set=listener.name.sasl_ssl.plain.sasl.server.callback.handler.class=com.example.Own", {}, "Remove the setting"),
        (f"{SASL_SSL} --set=ssl.engine.factory.class=com.example.Own", {}, "Remove the setting"),
        (f"{SASL_SSL} --tls-client-ca=authority.pem", {}, "listener.name.NAME.ssl.client.auth=required"),
        (f"{SASL_SSL} --set=ssl.client.auth=required", {}, "listener.name.NAME.ssl.client.auth=required"),
        (f"{SSL} --set=listener.name.sll.ssl.client.auth=required", {}, "Correct the listener's name"),
        (SSL, {"MILLRACE_TLS_CLIENT_CA": ""}, "Give it a value"),
        (SASL_SSL, {"MILLRACE_ADMIN_LOGIN": ""}, "Give it a value"),
        ("", {"KAFKA_AUTHORIZER_CLASS_NAME": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}, "Add --kafka-env"),
        (f"{SASL_SSL} --config=placeholder.properties", {}, "Provide the value"),
        ("--peer-listen=127.0.0.1:PORT --set=controller.listener.names=SSL", {}, "--peer-identity"),
    ],
)
def test_request_without_effect_stops_the_startup(serve, ca, flags, variables, remedy):
    assert remedy in str(serve("data", *flags.replace("PORT", str(free_port())).split(), cwd=ca.folder, **variables))


def test_misspelt_protection_stops_the_startup(serve):
    assert "did you mean authorizer.class.name?" in str(serve("data", "--set=authorizer.class.nmae=x"))
    assert "did you mean MILLRACE_PEER_IDENTITY?" in str(serve("data", MILLRACE_PEERIDENTITY="node.pem"))


def test_signing_keys_without_tls_need_an_opt_out(serve):
    with socket.socket() as provider:
        provider.bind(("127.0.0.1", 0))
        # 0.0.0.0 is no loopback address, but leads to the socket above.
        oauth = [f"jwks.endpoint.url=http://0.0.0.0:{provider.getsockname()[1]}/keys", "expected.issuer=issuer", "expected.audience=millrace"]
        flags = ["--listen=SASL_PLAINTEXT://127.0.0.1:0", "--set=sasl.enabled.mechanisms=OAUTHBEARER", *(f"--set=sasl.oauthbearer.{one}" for one in oauth)]
        assert "add --allow-plaintext-jwks" in str(serve("data", *flags))
        stop(serve("data", *flags, "--allow-plaintext-jwks"))


def test_listed_users_need_sasl_unless_plaintext_is_allowed(serve):
    users = {"KAFKA_CLIENT_USERS": "ann", "KAFKA_CLIENT_PASSWORDS": "test-password"}
    assert "KAFKA_CLIENT_USERS would protect nothing" in str(serve("data", "--kafka-env", **users))
    stop(serve("data", "--kafka-env", **users, ALLOW_PLAINTEXT_LISTENER="yes"))
    stop(serve("data", "--kafka-env", KAFKA_CLIENT_USERS=""))


def test_unmet_request_also_stops_a_node_with_data(serve):
    stop(serve("data", MILLRACE_TLS_CLIENT_CA=""))
    assert "forbids the listener" in str(serve("data", "--kafka-env", ALLOW_PLAINTEXT_LISTENER="no"))


def test_setting_that_is_read_at_startup_cannot_change_at_run_time(binary, start_broker):
    def line(*users):
        return f"{JAAS}=PlainLoginModule required " + " ".join(f'user_{user}="secret"' for user in users) + ";"

    def change(*arguments):
        command = [binary, "cluster", "config", "set", *arguments, "-b", node.bootstrap]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)

    node = start_broker("--dev", f"--listen=SASL_PLAINTEXT://127.0.0.1:{free_port()}", "--set=sasl.enabled.mechanisms=PLAIN", f"--set={line('ann', 'bob')}")
    for arguments, remedy in [
        (["--node=1", line("ann")], "restart the node"),
        (["--node=1", "ssl.cipher.suites=TLS_AES_256_GCM_SHA384"], "restart the node"),
        (["--node=1", "principal.builder.class=com.example.Own"], "Remove the setting"),
    ]:
        done = change(*arguments)
        assert done.returncode == 1 and remedy in done.stderr and "secret" not in done.stderr, done.stderr
    assert change("--node=1", "ssl.client.auth=none").returncode == 0, "the value is already in force"


def test_volume_keeps_its_cluster_id(serve, tmp_path):
    stop(serve("data", "--kafka-env", CLUSTER_ID=PRODUCTION))
    error = str(serve("data", "--kafka-env", KAFKA_KRAFT_CLUSTER_ID=STAGING))
    assert PRODUCTION in error and f"delete {tmp_path}/data/cluster-label" in error
    stop(serve("data"))
    (tmp_path / "data/cluster-label").unlink()
    stop(serve("data", "--kafka-env", CLUSTER_ID=STAGING))


@pytest.mark.parametrize("node_id", [[], ["--node-id=2"]], ids=["unnamed", "named"])
def test_node_joins_only_under_the_same_cluster_id(serve, node_id):
    seed = f"127.0.0.1:{free_port()}"
    stop(serve("first"))
    assert isinstance(serve("first", "--kafka-env", f"--peer-listen={seed}", CLUSTER_ID=PRODUCTION), subprocess.Popen)
    join = ["--kafka-env", f"--cluster-seeds={seed}", f"--peer-listen=127.0.0.1:{free_port()}", *node_id]
    assert f'but "{PRODUCTION}" on {seed}' in str(serve("second", *join, CLUSTER_ID=STAGING))
    assert isinstance(serve("second", *join, CLUSTER_ID=PRODUCTION), subprocess.Popen)
