"""Visits the HTTP routes, the metrics and the commands with JSON output on a single node.

A line is the name of its probe in the baseline: record the baseline again after changing one.
"""

import json
import shutil
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import cycle
from pathlib import Path

import broker
import wire
from certificates import Certificates
from compat.facts import Probe
from compat.observers import PASSWORD, Session
from confluent_kafka import Producer
from jbod_node import wait_for
from managed_cluster import TIMEOUT_SECONDS
from ports import free_port
from report_lines import demand

# Members and transactions outlast the tour.
SESSION_MS = 900_000
# A new connection goes to the shard with the fewest, so these reach both shards wherever the tour's other clients are.
TRAFFIC_CONNECTIONS = 8
SCHEMA = {"schema": '"string"', "metadata": {"properties": {"owner": "ann"}}}
ACL = {"principal": "User:bob", "host": "*", "permission": "allow", "operation": "read"}
ACL |= {"resource_type": "topic", "pattern_type": "literal", "resource_name": "orders"}

CREATE = """
    admin GET /api/v1/session
    millrace topic create orders --config retention.ms=-1 --json
    millrace topic alter orders --partitions 2 --config segment.ms=86400000 --json
    millrace produce orders --partition 0 --key k --header h=v --json
    millrace topic copy orders copied --json
    millrace quota set ann --client-id app --produce 10MiB --consume 10MiB --thread 50 --partitions 10 --json
    millrace quota set --address 192.0.2.1 --connections 10 --json
    admin POST /api/v1/topics '{"topic": "posted", "partitions": 1, "replication_factor": 1, "configs": {"retention.ms": "-1"}}'
    admin PATCH /api/v1/topics/posted/configs '{"retention.ms": null}'
    admin POST /api/v1/topics/posted/records '{"key": "k", "value": "v", "headers": [{"key": "h", "value": "v"}], "partition": 0}'
    registry POST /subjects/orders-value/versions $schema
    registry PUT /config '{"compatibility": "FULL"}'
    registry PUT /config/orders-value '{"compatibility": "FULL"}'
    registry PUT /mode '{"mode": "READWRITE"}'
    registry PUT /mode/orders-value '{"mode": "READWRITE"}'
    records POST /topics/orders/records?key=k&header=h=v&partition=0&schema=latest '"text"'
    records POST /topics/orders/records?key=k&tombstone=true&timestamp=1700000000000
    records POST /topics/orders/records?format=records '{"key_base64": "/w==", "value_base64": "/w==", "partition": 0}'
    records POST /topics/orders/partitions/0/records?format=lines&key_field=id '{"id": 1}'
    records POST /topics/orders?format=v2 '{"records": [{"value": 1, "partition": 0}]}'
    records POST /topics/orders/partitions/1?format=v2 '{"records": [{"value": 1}]}'
    admin POST /api/v1/acls $acl
    millrace acl add ann --topic orders --operation read --json
    millrace user add ann --json
    admin POST /api/v1/users/bob '{"password": "$password"}'
    admin PUT /api/v1/users/bob '{"password": "$password"}'
    admin POST /api/v1/schemas/posted $schema
    admin PUT /api/v1/schemas/posted/config '{"compatibility": "NONE"}'
    millrace schema register posted bytes.avsc --user admin --password-file password --json
    millrace schema compatibility posted --set NONE --user admin --password-file password --json
    millrace cluster config set message.max.bytes=2000000 --json
    records POST /topics/copied/records?format=json '[{"id": 1}]'
    records POST /topics/copied/records?format=text line
    records POST /topics/copied/v1/logs '{"resourceLogs": [{"scopeLogs": [{"logRecords": [{}]}]}]}'
    records POST /v1/logs {}
    records POST /v1/traces {}
    records POST /v1/metrics {}
"""
READ = """
    millrace topic list --sizes --internal --json
    millrace topic describe orders --sizes --json
    millrace consume orders --from earliest --exit-at-end --json
    millrace consume orders --from earliest --exit-at-end --decode --json
    millrace group list --lag --json
    millrace group describe idle --json
    millrace group describe active --json
    millrace group describe shared --json
    millrace group describe active shared --members --json
    millrace group describe active --state --json
    millrace quota list --json
    millrace txn list --json
    millrace txn describe open --json
    admin GET /
    admin GET /health
    admin GET /ready
    admin GET /metrics
    admin GET /api/v1/cluster
    admin GET /api/v1/live
    admin GET /api/v1/history?range=5m
    admin GET /api/v1/history?node=1&shard=0
    admin GET /api/v1/connections
    admin GET /api/v1/quotas
    admin GET /api/v1/topics?internal=true&filter=o&sort=-lag&offset=0&limit=10
    admin GET /api/v1/topics/missing
    admin GET /api/v1/topics/orders
    admin GET /api/v1/topics/orders/history
    admin GET /api/v1/topics/orders/configs
    admin GET /api/v1/topics/posted/producers
    admin GET /api/v1/topics/orders/records?from=earliest&to=latest&order=oldest&budget=1MiB&aborted=true
    admin GET /api/v1/topics/orders/records?partition=0&key=k&header=h&text=record&limit=1
    admin GET /api/v1/topics/orders/records/0/0
    admin GET /api/v1/topics/orders/tail
    admin GET /api/v1/topics/orders/export?format=jsonl
    admin GET /api/v1/topics/orders/export?format=csv
    admin GET /api/v1/groups?topic=orders
    admin GET /api/v1/groups/active
    admin GET /api/v1/groups/-?group=idle
    admin GET /api/v1/groups/idle/history
    admin GET /api/v1/groups/idle/reset-preview?to=earliest&topic=orders&partition=0
    admin GET /api/v1/groups/idle/reset-preview?shift=1
    records GET /brokers
    records GET /topics
    records GET /topics/missing
    records GET /topics/orders
    records GET /topics/orders/partitions
    records GET /topics/orders/partitions/0
    records GET /topics/orders/partitions/0/offsets
    records GET /topics/orders/partitions/0/records?offset=0&limit=10&max_bytes=9999&wait_ms=0&decode=true
    registry GET /
    registry POST / {}
    registry GET /subjects
    registry GET /subjects/missing/versions
    registry POST /subjects/orders-value $schema
    registry GET /subjects/orders-value/metadata?key=owner&value=ann
    registry GET /subjects/orders-value/versions
    registry GET /subjects/orders-value/versions/latest
    registry GET /subjects/orders-value/versions/1/schema
    registry GET /subjects/orders-value/versions/1/referencedby
    registry GET /schemas
    registry GET /schemas/types
    registry GET /schemas/ids/1
    registry GET /schemas/ids/1/schema
    registry GET /schemas/ids/1/subjects
    registry GET /schemas/ids/1/versions
    registry GET /schemas/guids/$guid
    registry GET /schemas/guids/$guid/ids
    registry POST /compatibility/subjects/orders-value/versions?verbose=true $schema
    registry POST /compatibility/subjects/orders-value/versions/1 $schema
    registry GET /config
    registry GET /config/orders-value
    registry GET /mode
    registry GET /mode/orders-value
    registry GET /contexts
    registry GET /contexts/other/subjects
    registry GET /v1/metadata/id
    registry GET /v1/metadata/version
    millrace schema list --user admin --password-file password --json
    millrace schema list posted --user admin --password-file password --json
    millrace schema get posted --user admin --password-file password --json
    millrace schema diff posted --user admin --password-file password --json
    millrace schema check posted bytes.avsc --user admin --password-file password --json
    millrace cluster config get --json
    admin GET /api/v1/schemas
    admin GET /api/v1/schemas/posted?version=2&compare=1
    admin GET /api/v1/topics/orders/schemas
    admin GET /api/v1/topics/orders/deletion-preview?before=latest
    admin GET /api/v1/topics/orders/records?key_format=hex&value_format=text
    millrace acl list --json
    millrace user list --json
    admin GET /api/v1/acls
    admin GET /api/v1/users
    admin GET /api/v1/authorization?principal=User:bob&operation=read&resource_type=topic&resource_name=orders&host=127.0.0.1
"""
DELETE = """
    admin PUT /api/v1/groups/idle/offsets '{"offsets": [{"topic": "orders", "partition": 0, "committed_offset": 1, "new_offset": 2}]}'
    admin DELETE /api/v1/groups/idle
    millrace group reset-offsets reset --topic orders --to-earliest --execute --json
    millrace group delete-offsets reset --topic orders:0 --json
    millrace group delete reset --json
    millrace txn abort open --json
    millrace quota remove ann --client-id app --json
    millrace group reset-offsets other --topic orders --to-earliest --execute --json
    admin DELETE /api/v1/groups/other/offsets/orders
    admin DELETE /api/v1/topics/posted/records '{"before": {"0": 1}}'
    admin PUT /api/v1/topics/posted/replication '{"replication_factor": 1}'
    admin PUT /api/v1/topics/posted/partitions '{"partitions": 2}'
    millrace schema delete posted 2 --user admin --password-file password --json
    admin DELETE /api/v1/schemas/posted
    admin DELETE /api/v1/acls $acl
    admin DELETE /api/v1/users/bob
    millrace cluster config unset message.max.bytes --json
    millrace topic delete-records copied --all --json
    millrace topic delete copied --json
    admin DELETE /api/v1/topics/posted
    registry DELETE /config/orders-value
    registry DELETE /config
    registry DELETE /mode/orders-value
    registry DELETE /mode
    registry DELETE /subjects/orders-value/versions/1
    registry DELETE /subjects/orders-value?permanent=true
    registry DELETE /contexts/other
    millrace acl remove ann --topic orders --json
    millrace user delete ann --json
    admin DELETE /api/v1/session
    admin POST /api/v1/session '{"user": "admin", "password": "$password"}'
"""
PERF = """
    millrace perf scenarios --json scenarios.json
    millrace perf run one-record --duration 1 --warm-up 0 --ceiling 1 --json run.json
    millrace perf produce --topic load --bytes 1MiB --warm-up 0 --ceiling 0 --pid $pid --json produce.json
    millrace perf consume --topic load --warm-up 0 --ceiling 0 --json consume.json
    millrace perf latency --duration 1 --warm-up 0 --ceiling 0 --json latency.json
    millrace perf groups --members 2 --movers 1 --partitions 2 --protocol classic --heartbeat-interval 0.1 --json groups.json
    millrace perf idle --connections 1 --duration 0.1 --pid $pid --json idle.json
    millrace perf limits --dir . --file-bytes 64MiB --duration 0.1 --json limits.json
"""
OFFLINE = """
    millrace log verify data --json
    millrace log dump data/topics/orders-0/00000000000000000000.log --records --json
    millrace adopt kafka --data-dir adopted --json
    millrace cluster authority authority --nodes localhost --json
    millrace perf startup --bootstrap $free --json startup.json -- $binary serve --config startup.toml
"""
REPAIR = """
    millrace log verify --json
    millrace log repair --json
    millrace log repair --partition orders-0 --accept-loss-from 0 --json
"""


def _node(binary: Path, directory: Path, ports: dict[str, int]) -> broker.Millrace:
    certificate, key = Certificates(directory).issue("broker", "/CN=localhost")
    (directory / "password").write_text(PASSWORD)
    options: list[str | Path] = ["--shards", "2", "--memory", "256MiB", "--set", "group.initial.rebalance.delay.ms=0"]
    options += ["--listen", "SASL_SSL://127.0.0.1:0", "--tls-cert", certificate, "--tls-key", key]
    options += ["--schema-listen", f"http://127.0.0.1:{ports['registry']}", "--http-listen", f"http://127.0.0.1:{ports['records']}"]
    options += ["--first-user", "admin", "--first-password-file", directory / "password", "--set", "super.users=User:ANONYMOUS"]
    options += ["--set", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"]
    for prefix in ("consumer", "consumer.max", "share"):
        options += ["--set", f"group.{prefix}.session.timeout.ms={SESSION_MS}"]
    node = PlaintextNode("compatibility", binary, directory / "data", free_port(), options)
    node.admin_port = ports["admin"]
    return node


class PlaintextNode(broker.Millrace):
    """Names its listener, which would otherwise require TLS and SASL once the node has a certificate and a user."""

    def command(self) -> list[str]:
        return [f"PLAINTEXT://{word}" if word == f"127.0.0.1:{self.port}" else word for word in super().command()]


def _make_traffic(address: str, done: threading.Event) -> None:
    """Latencies are null while a shard is idle. A request counts on its connection's shard, and a flush on its partition's."""
    with ExitStack() as stack:
        clients = [stack.enter_context(wire.Client(address, seconds_max=TIMEOUT_SECONDS)) for _ in range(TRAFFIC_CONNECTIONS)]
        while not done.wait(0.1):
            for client, partition in zip(clients, cycle((0, 1))):
                client.produce("copied", partition, wire.batch(wire.record(0, b"value")))
                client.fetch("copied", partition, 0)


def _read_with_clients(session: Session, address: str) -> Iterator[Probe]:
    """Runs the reads while there are groups, traffic and an open transaction."""
    for group in ("idle", "active", "reset"):
        yield from session.changes(f"millrace group reset-offsets {group} --topic orders --to-offset 1 --execute --json")
    producer = Producer({"bootstrap.servers": address, "transactional.id": "open", "transaction.timeout.ms": SESSION_MS})
    producer.init_transactions(TIMEOUT_SECONDS)
    producer.begin_transaction()
    producer.produce("posted", b"uncommitted")
    demand(producer.flush(TIMEOUT_SECONDS) == 0, "the transaction's record was not acknowledged")
    with wire.Client(address, seconds_max=TIMEOUT_SECONDS) as client:
        wire.raise_for(client.beat_consumer("active", "member", 0, ["orders"])[0], "join a consumer group")
        wire.raise_for(client.beat_share("shared", "member", 0, ["orders"])[0], "join a share group")
    done = threading.Event()
    with ThreadPoolExecutor() as pool:
        traffic = pool.submit(_make_traffic, address, done)
        try:
            yield from session.reads(READ)
        finally:
            done.set()
            traffic.result()


def _offline(session: Session) -> Iterator[Probe]:
    partition, kafka = session.directory / "data/topics/orders-0", session.directory / "kafka"
    shutil.copytree(partition, kafka / partition.name)
    (kafka / ".kafka_cleanshutdown").touch()
    (kafka / "meta.properties").write_text(f"broker.id=1\ncluster.id={broker.REFERENCE_ID}\n")
    free = session.variables["free"] = f"127.0.0.1:{free_port()}"
    config = ['data-dir = "fresh"', "shards = 1", f'listen = ["{free}"]', 'admin-listen = "127.0.0.1:0"']
    (session.directory / "startup.toml").write_text("\n".join(config))
    yield from session.changes(OFFLINE)
    with min(partition.glob("*.log")).open("r+b") as segment:
        segment.seek(wire.BATCH_HEADER.size)
        segment.write(b"corrupt")
    yield from session.changes(REPAIR)


def probes(binary: Path) -> Iterator[Probe]:
    ports = {name: free_port() for name in ("admin", "registry", "records")}
    with tempfile.TemporaryDirectory(prefix="millrace-") as directory:
        node = _node(binary, Path(directory), ports)
        address = f"127.0.0.1:{node.port}"
        session = Session(binary, Path(directory), address, ports)
        session.authenticate("admin")
        session.variables |= {"schema": json.dumps(SCHEMA), "acl": json.dumps(ACL)}
        session.environment["MILLRACE_REGISTRY"] = f"127.0.0.1:{ports['registry']}"
        Path(directory, "bytes.avsc").write_text('"bytes"')
        try:
            node.start()
            wait_for("the HTTP listeners", lambda: "admin on" in node.output())
            assert node.process is not None
            session.variables["pid"] = str(node.process.pid)
            yield from session.changes(CREATE)
            yield from _read_with_clients(session, address)
            yield from session.changes(DELETE)
            yield from session.reads(PERF)
            node.stop()
        finally:
            node.end()
        yield from _offline(session)
