"""Runs one program per serializer library, and exchanges JSON lines with it. Bytes are base64.

Every request has `action`, `url`, `format` and `topic`, and gets a new registry client, so that no cache hides the registry.

- The actions of WRITE_ACTIONS take `schema`, `value` and `normalize`. They return `payload`, and `header` for a GUID.
- `read` takes `payload` and `header`, and returns `value`.
- A failure returns `error`, and the registry's `code` if the library exposes it.
"""

import itertools
import json
import os
import select
import subprocess
from pathlib import Path

from install import SERIALIZERS
from paths import LOGS
from rest import TIMEOUT_SECONDS

HERE = Path(__file__).resolve().parent
SCHEMAS = HERE / "schemas"
FORMATS = ("AVRO", "JSON", "PROTOBUF")
# Auto-registration, no auto-registration, use.latest.version, and auto-registration with the GUID in a header.
WRITE_ACTIONS = ("register", "lookup", "latest", "header")
JAVA = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{SERIALIZERS}/classes:{SERIALIZERS}/libs/*"]


class Client:
    def __init__(self, site, name, command, formats=FORMATS, actions=WRITE_ACTIONS):
        self.name, self.formats, self.actions = name, formats, actions
        self.urls = itertools.cycle(f"http://127.0.0.1:{node.schema_port}" for node in site.nodes)
        self.log = LOGS / f"serializers-{name}.log"
        environment = {**os.environ, "NODE_PATH": str(SERIALIZERS / "node" / "node_modules")}
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, cwd=SCHEMAS, env=environment)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def attempt(self, action, **fields):
        self.process.stdin.write(json.dumps({"action": action, "url": next(self.urls), **fields}).encode() + b"\n")
        self.process.stdin.flush()
        if not select.select([self.process.stdout], [], [], 2 * TIMEOUT_SECONDS)[0]:
            self.process.kill()
        line = self.process.stdout.readline()
        assert line, f"{self.name} exited or hung: see {self.log}"
        return json.loads(line)

    def __call__(self, action, **fields):
        response = self.attempt(action, **fields)
        assert "error" not in response, f"{self.name}, {action}: {response}"
        return response


def start(site, stack):
    """Returns the clients by name. They stop when the ExitStack closes."""
    clients = {}

    def add(name, *arguments):
        clients[name] = stack.enter_context(Client(site, name, *arguments))

    add("go", [SERIALIZERS / "go" / "client"])
    # Go's library contains a Protobuf compiler, which spares the others protoc.
    descriptors = clients["go"]("compile")["descriptors"]
    add("python", [SERIALIZERS / "venv" / "bin" / "python", HERE / "client.py", descriptors])
    add("javascript", ["node", HERE / "client.cjs", "confluent", descriptors])
    # Its Protobuf has neither message indexes nor well-known imports, and has a case of its own.
    add("kafkajs", ["node", HERE / "client.cjs", "kafkajs"], ["AVRO", "JSON"], ["register", "lookup", "latest"])
    add("flink", [*JAVA, "FlinkClient"], ["AVRO"], ["register"])
    return clients
