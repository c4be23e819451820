"""TLS, authentication and ACLs of the HTTP listeners, on brokers of their own."""

import base64
import re
import ssl
import subprocess
import tempfile
from contextlib import contextmanager

import broker
from certificates import Certificates
from fixture import Cases
from http_cases import next_event
from ports import free_port
from rest import Rest, equal, eventually
from secured import PASSWORD, USER, Secured
from support import Http, Site

case, cluster_case = Cases(), Cases()


def basic(user, password):
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


@contextmanager
def running(node):
    try:
        node.start()
        yield node
    finally:
        node.stop()
        node.remove()


@case
def callers_own_acls_apply(site):
    def admin_command(*words):
        subprocess.run([site.binary, *words, "-b", node.doors["SASL_PLAINTEXT"], "--user", USER, "--password-file", node.folder / "password"], check=True, capture_output=True)

    def clients(headers):
        return [Http([port], headers, ssl.create_default_context(cafile=node.authority)) for port in ports]

    ports, path = [free_port(), free_port()], "/topics/orders/partitions/0/records"
    with running(Secured("registry-secured", site.binary, ["--schema-listen", f"127.0.0.1:{ports[0]}", "--http-listen", f"127.0.0.1:{ports[1]}"])) as node:
        Http(ports).fails(400, "https://", "GET", "/subjects")
        for headers in [{}, basic(USER, "wrong"), {"Authorization": "Bearer " + node.provider.token(USER, aud="other")[0]}]:
            for api in clients(headers):
                api.fails(401, "", "GET", "/subjects")
        admin, admin_http = clients(basic(USER, PASSWORD))
        own, secret = admin.register("orders-value", '"int"'), admin.register("salaries-value", '"string"')
        admin_http("POST", f"{path}?schema={secret}", '"a"', {"Idempotency-Key": "k"})
        node.add_user("reader", "pass:word")
        admin_command("acl", "add", "reader", "--operation", "read", "--topic", "orders")
        admin_command("acl", "add", "writer", "--operation", "write", "--topic", "orders")
        reader, reader_http = clients(basic("reader", "pass:word"))
        writer, writer_http = clients({"Authorization": "Bearer " + node.provider.token("writer")[0]})
        equal((reader("GET", "/subjects"), [one["id"] for one in reader("GET", "/schemas")], reader.register("orders-value", '"int"')), (["orders-value"], [own], own))
        reader.rejects(40301, "Write on Topic orders", "orders-value", '"long"')
        writer.register("orders-value", '"long"')
        writer.rejects(40301, "salaries", "orders-key", '"int"', references=[{"name": "a", "subject": "salaries-value", "version": 1}])
        for request in [
            f"GET /schemas/ids/{secret}", "GET /subjects/salaries-value/versions/1", "GET /subjects/absent/versions", "POST /compatibility/subjects/salaries-value/versions",
            "GET /config/salaries-value", "DELETE /subjects/orders-value", "PUT /config/orders-value", "PUT /config", "PUT /mode", "POST /subjects/:.c:orders-value/versions",
        ]:
            writer.fails(40301, "User:writer", *request.split())
        admin("PUT", "/mode/orders-key", {"mode": "IMPORT"})
        writer.rejects(40301, "AlterConfigs on Cluster", "orders-key", '"null"', id=99)
        # The empty body is invalid too, but is never read.
        for body in ["1", ""]:
            reader_http.fails(40301, "Write", "POST", path, body)
        writer_http.fails(40301, "Read", "GET", path)
        writer_http.fails(40301, "Describe", "POST", f"{path}?schema={secret}", '"a"')
        equal((writer_http("POST", path, "1", {"Idempotency-Key": "k"})["offset"], writer_http("GET", "/topics")), (1, ["orders"]))
        with reader_http.open("GET", f"{path}?decode=true", None, {"Accept": "text/event-stream"}) as stream:
            assert "value_decoded" not in next_event(stream) | next_event(stream)
            admin_command("user", "delete", "reader")
            eventually(lambda: reader.attempt("GET", "/subjects")[0], 401)
            writer_http("POST", path, "2")
            equal(next_event(stream)["status"], 401)
        assert 'principal="User:writer"' in node.output()


@case
def client_certificate_names_the_user(site):
    with tempfile.TemporaryDirectory() as directory:
        certificates, port = Certificates(directory), free_port()
        chain, key = certificates.issue("server", "/CN=broker")
        options = ["--schema-listen", f"HTTPS://127.0.0.1:{port}/", "--tls-cert", chain, "--tls-key", key, "--tls-client-ca", certificates.authority]
        tls = ssl.create_default_context(cafile=certificates.authority)
        tls.load_cert_chain(*certificates.issue("app", "/CN=app"))
        with running(broker.Millrace("registry-mtls", site.binary, options=list(map(str, options)))) as node:
            Http([port], tls=tls).register("s", '"int"')
            assert 'principal="User:CN=app"' in node.output()


@cluster_case
def acls_and_quotas_apply_on_every_node(site):
    def throttled(node):
        return sum(map(int, re.findall(r"^millrace_requests_throttled_total\S* (\d+)", Rest(node).raw("GET", "/metrics")[1], re.MULTILINE)))

    def check(node):
        registry, api = (Http([port], basic("app", PASSWORD), tls) for port in (node.schema_port, node.http_port))
        eventually(lambda: api.attempt("GET", "/topics"), (200, ["orders"]))
        equal(registry.register("orders-value", '"string"'), 1)
        registry.rejects(40301, "User:app", "salaries-value", '"int"')
        api.fails(40301, "User:app", "POST", "/topics/salaries/records", "1")
        equal(throttled(node), 0)
        api("POST", "/topics/orders/records?schema=latest", f'"{"x" * 11_000}"')
        equal(throttled(node), 1)

    settings = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
    with tempfile.TemporaryDirectory() as directory, Site("registry-acls", site.binary, 3, 1, "https://") as cluster:
        certificates = Certificates(directory)
        (chain, key), tls = certificates.issue("server", "/CN=broker"), ssl.create_default_context(cafile=certificates.authority)
        for node in cluster.nodes:
            node.options += [*broker.as_options(settings), "--tls-cert", str(chain), "--tls-key", str(key)]
        cluster.start_all()
        cluster.create("orders")
        added = cluster.command("user", "add", "app", "--new-password-file", "/dev/stdin", stdin=PASSWORD.encode())
        assert added.returncode == 0, added.stderr
        cluster.run_command("quota", "set", "app", "--produce", "1000")
        cluster.run_command("acl", "add", "app", "--operation", "write", "--topic", "orders")
        for node in cluster.nodes:
            check(node)
        equal(len(cluster.consume("orders")), 3)
