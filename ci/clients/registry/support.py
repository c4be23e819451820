"""A cluster with both HTTP listeners, and a client for them."""

import http.client
import itertools
import json
import subprocess
from contextlib import closing, contextmanager

from confluent_kafka import Producer
from managed_cluster import ManagedCluster
from ports import free_port
from rest import TIMEOUT_SECONDS


def record(name="R", doc=None, **fields):
    """An Avro record. A field is a type, or a type and its default."""
    listed = [{"name": key, **({"type": value[0], "default": value[1]} if isinstance(value, tuple) else {"type": value})} for key, value in fields.items()]
    return compact({"type": "record", "name": name, **({"doc": doc} if doc else {}), "fields": listed})


def compact(value):
    return json.dumps(value, separators=(",", ":"))


class Http:
    """Sends each request to the next port, so that every test also checks that the nodes agree."""

    def __init__(self, ports, headers=None, tls=None):
        self.ports, self.headers, self.tls = itertools.cycle(ports), headers or {}, tls

    @contextmanager
    def open(self, method, path, body=None, headers=None):
        kind, options = (http.client.HTTPSConnection, {"context": self.tls}) if self.tls else (http.client.HTTPConnection, {})
        with closing(kind("127.0.0.1", next(self.ports), timeout=TIMEOUT_SECONDS, **options)) as connection:
            connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body, {**self.headers, **(headers or {})})
            with connection.getresponse() as response:
                yield response

    def attempt(self, *request):
        with self.open(*request) as response:
            return response.status, json.loads(response.read() or "null")

    def __call__(self, *request):
        status, body = self.attempt(*request)
        assert status in (200, 204), f"{request[:2]}: {status} {str(body)[:600]}"
        return body

    def fails(self, code, cause, *request):
        status, body = self.attempt(*request)
        assert str(status) == str(code)[:3] and body["error_code"] == code and cause in body["message"], f"{str(request)[:200]}: {status} {str(body)[:600]}"

    def register(self, subject, schema, **fields):
        return self("POST", f"/subjects/{subject}/versions", {"schema": schema, **fields})["id"]

    def rejects(self, code, cause, subject, schema, **fields):
        self.fails(code, cause, "POST", f"/subjects/{subject}/versions", {"schema": schema, **fields})


class Site(ManagedCluster):
    def __init__(self, name, binary, size, shards, scheme="", memory="1GiB"):
        settings = {"group.initial.rebalance.delay.ms": "0", "log.cleaner.backoff.ms": "500", "offsets.topic.num.partitions": "3"}
        super().__init__(name, binary, size, shards, settings, memory=memory)
        if size == 1:
            self.nodes[0].options = ["--node-id", "1", *self.options[2:]]
        for node in self.nodes:
            node.schema_port, node.http_port = free_port(), free_port()
            node.options = [*node.options, "--schema-listen", f"{scheme}127.0.0.1:{node.schema_port}", "--http-listen", f"{scheme}127.0.0.1:{node.http_port}"]
        self.registry, self.http = Http([node.schema_port for node in self.nodes]), Http([node.http_port for node in self.nodes])
        self.servers = ",".join(node.address for node in self.nodes)

    def start_all(self):
        self.launch()
        self.wait_for_full_isr()

    def create(self, topic, *configs, partitions=1):
        self.run_command("topic", "create", topic, "--partitions", partitions, *(f"--config={config}" for config in configs))
        self.wait_for(topic, lambda: all((view := node.metadata()) and (topic, 0) in view.partitions for node in self.nodes))
        self.wait_for_full_isr()

    def command(self, *words, stdin=b""):
        return subprocess.run([self.binary, *map(str, words), "-b", self.servers], input=stdin, capture_output=True, timeout=TIMEOUT_SECONDS, check=False)

    def consume(self, topic, *flags):
        done = self.command("consume", topic, "--json", "--exit-at-end", *flags)
        assert done.returncode == 0, done.stderr
        return [json.loads(line) for line in done.stdout.splitlines()]

    def values(self, topic, *flags):
        return [one["value"] for one in self.consume(topic, *flags)]

    def produce(self, topic, records, codec="none"):
        """Sends one batch with librdkafka, and returns the error of each record."""
        producer, errors = Producer({"bootstrap.servers": self.servers, "linger.ms": 60_000, "compression.type": codec}), []
        producer.list_topics(topic, TIMEOUT_SECONDS)
        for fields in records:
            producer.produce(topic, partition=0, on_delivery=lambda error, _: errors.append(error and error.name()), **fields)
        assert producer.flush(TIMEOUT_SECONDS) == 0
        return errors

    def leader_of(self, topic):
        return self.nodes[self.metadata().partitions[topic, 0].leader - 1]
