"""Tiered storage as clients and operators see it: reads across both tiers, outages of the bucket, and the restore of a lost cluster."""

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
import tiered_site as tier
from broker import as_options
from confluent_kafka import ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from kafka import KafkaConsumer, TopicPartition
from rest import Rest, eventually
from s3_server import SECRET, S3Server
from schema_client import avro
from tiered_site import LOCAL_RETENTION_BYTES, MIB, TIERED, VALUE_BYTES, Ledger, Records, TieredSite

Start = Callable[..., TieredSite]

AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
RACK_AWARE = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}


@pytest.fixture
def start(binary: Path, request: pytest.FixtureRequest) -> Iterator[Start]:
    with ExitStack() as running:

        def start_site(*flags: str, size: int = 1, shards: int = 2) -> TieredSite:
            site = TieredSite(request.node.name, binary, flags, size, shards)
            running.enter_context(site)
            site.start_all()
            return site

        yield start_site


@pytest.fixture
def bucket(tmp_path: Path) -> Path:
    return tmp_path / "bucket"


def fill(site: TieredSite, topic: str, mib: int = 6) -> Records:
    site.create(topic, *TIERED)
    records = Ledger(site, topic).send(mib * MIB).flush()
    site.wait_until_tiered(topic)
    return records


def health(api: Rest) -> tuple[int, str]:
    code, text = api.raw("GET", "/health")
    return code, json.loads(text)["status"]


def test_records_outlive_the_disk_in_a_directory(start: Start, bucket: Path) -> None:
    site = start(f"--tier-url=file://{bucket}").wait_for_claim()
    records = fill(site, "orders")
    assert site.read("orders") == records
    figures = site.status()["topics"]["orders"]
    assert figures["remote_bytes"] > 6 * MIB and figures["pending_records"] == 0
    eventually(lambda: site.status()["topics"]["orders"]["local_bytes"] < 6 * MIB)
    eventually(lambda: Rest(site.nodes[0]).get("/topics/orders")["tier"], {"remote_bytes": figures["remote_bytes"], "pending_bytes": 0})
    eventually(lambda: site.nodes[0].metric("millrace_tier_remote_bytes").get('{topic="orders"}'), figures["remote_bytes"])
    site.wait_for_catalog()

    site.lose_all_disks()
    eventually(lambda: "tier restore" in str(site.status()["problems"]))
    assert f"{len(records)} record(s)" in site.run_command("tier", "restore", "--force")
    assert site.read("orders") == records


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_three_nodes_are_restored_after_kills_of_brokers_and_store(start: Start, s3: S3Server) -> None:
    site, partitions = start(*s3.flags("disaster"), *as_options(AUTHORIZER), size=3).wait_for_claim(), 3
    site.create("orders", *TIERED, "retention.ms=123456789", "min.insync.replicas=2", partitions=partitions)
    site.create("untiered", "cleanup.policy=compact")
    site.run_command("acl", "add", "alice", "--operation", "read", "--topic", "payments")
    schema_id = site.registry.register("orders-value", avro("before"))
    ledger = Ledger(site, "orders", partitions)
    ledger.send(LOCAL_RETENTION_BYTES).flush()
    site.run_command("group", "reset-offsets", "billing", "--topic", "orders", "--to-offset", 17, "--execute")

    for turn, node in enumerate(site.nodes + site.nodes[:2]):
        ledger.send(LOCAL_RETENTION_BYTES)
        ledger.producer.poll(site.timeout)
        node.kill()
        if turn % 2:
            s3.kill()
        ledger.send(LOCAL_RETENTION_BYTES).flush()
        site.start_all()
        s3.start()
    site.wait_until_tiered("orders", partitions)
    assert site.read("orders", partitions) == ledger.records

    def description() -> list[Any]:
        configs = [Rest(site.nodes[0]).get(f"/topics/{topic}/configs") for topic in ("orders", "untiered")]
        return [configs, site.objects("acl", "list"), site.objects("group", "describe", "billing")]

    before = description()
    site.wait_for_catalog()
    site.lose_all_disks()
    # The producer has outlived its cluster, and must not auto-create the topic.
    assert ledger.producer.list_topics("orders", site.timeout).topics["orders"].error
    (report,) = site.objects("tier", "restore", "--force")
    assert (report["records"], report["acls"], report["groups"]) == (len(ledger.records), 1, 1)
    site.wait_for_full_isr()
    assert site.read("orders", partitions) == ledger.records
    eventually(description, before)
    assert site.registry("GET", f"/schemas/ids/{schema_id}")["schema"] == avro("before")
    assert site.registry.register("orders-value", avro("after")) > schema_id

    later = Ledger(site, "orders", partitions).send(3 * MIB).flush()
    assert later.keys().isdisjoint(ledger.records)
    assert site.objects("tier", "restore")[0]["was_owner"]
    site.wait_until_tiered("orders", partitions)
    assert site.read("orders", partitions) == ledger.records | later
    eventually(lambda: site.status()["problems"], [])
    assert not any(SECRET in node.log.read_text() for node in site.nodes)


@pytest.mark.slow
def test_outage_of_the_store_is_reported_and_stops_neither_startup_nor_producers(start: Start, s3: S3Server) -> None:
    site = start(*s3.flags("outage")).wait_for_claim()
    (node,), api, records = site.nodes, Rest(site.nodes[0]), fill(site, "orders")
    s3.kill()
    node.shut_down()
    site.start_all()
    assert "cannot reach s3://" in node.output()
    records |= Ledger(site, "orders").send(4 * MIB).flush()
    eventually(lambda: health(api), (200, "degraded"))
    assert "orders" not in api.raw("GET", "/health")[1]
    assert "Connection refused" in site.run_command("tier", "status", code=3)
    assert "Connection refused" in site.run_command("cluster", "status")
    eventually(lambda: "tiered_storage" in [risk["kind"] for risk in api.get("/risks")["risks"]])

    s3.start()
    site.wait_until_tiered("orders")
    assert site.read("orders") == records
    eventually(lambda: health(api), (200, "ok"))
    assert "the bucket is reachable now" in node.output()


@pytest.mark.slow
def test_only_replica_on_a_new_disk_waits_for_the_bucket_and_serves_its_records(start, s3):
    site = start(*s3.flags("replaced"), size=3).wait_for_claim()
    site.run_command("topic", "create", "orders", "--partitions=3", "-r", 1, *(f"--config={config}" for config in TIERED))
    records = Ledger(site, "orders", 3).send(6 * MIB).flush()
    site.wait_until_tiered("orders", 3)
    site.wait_for_full_isr()
    s3.kill()
    site.nodes[2].options.append("--replace-lost-disk")
    site.replace_disk(site.nodes[2])
    described = site.command("topic", "describe", "orders")
    s3.start()

    assert described.returncode == 1 and b"NOT_LEADER_OR_FOLLOWER" in described.stderr
    ends = [line.split()[-1] for line in described.stdout.decode().splitlines() if line.lstrip()[0].isdigit()]
    assert sorted(ends) == ["-", *[str(len(records) // 3)] * 2]
    assert site.read("orders", 3) == records


@pytest.mark.slow
def test_deleted_topic_is_purged_beyond_one_listing(start: Start, s3: S3Server) -> None:
    site = start(*s3.flags("purge"), "--io-backend=epoll", "--tier-delete-delay=0s").wait_for_claim()
    fill(site, "orders")
    directory = next(key for key in s3.objects("purge/topics") if key.endswith(".index")).rpartition("/")[0]
    for number in range(1100):
        s3.put(f"{directory}/stray-{number}")
    records = fill(site, "kept")
    site.run_command("topic", "delete", "orders")
    eventually(lambda: s3.objects(directory), [])
    assert site.read("kept") == records


@pytest.mark.slow
def test_changed_credentials_apply_without_a_restart(start: Start, s3: S3Server, tmp_path: Path) -> None:
    keys, valid = tmp_path / "keys", s3.credentials.read_text()
    keys.write_text(valid)
    site = start(*s3.flags("rotation", keys)).wait_for_claim()
    keys.write_text(valid.replace(SECRET, "revoked"))
    eventually(lambda: "rejects the credentials" in str(site.status()["problems"]))
    keys.write_text(valid)
    eventually(lambda: site.status()["problems"], [])


@pytest.mark.slow
def test_status_and_restore_obey_acls(start: Start, bucket: Path) -> None:
    site = start(f"--tier-url=file://{bucket}", *as_options(AUTHORIZER)).wait_for_claim()
    fill(site, "secret")
    bucket.rename(bucket.with_name("unmounted"))
    Ledger(site, "secret").send(MIB).flush()
    eventually(lambda: bool(site.status()["problems"]))
    site.run_command("acl", "add", "--deny", "*", "--operation", "all", "--topic", "secret")
    site.run_command("acl", "add", "*", "--operation", "describe", "--cluster")
    eventually(lambda: site.status()["problems"], ["reading this text needs Describe on all topics"])
    assert list(site.status()["topics"]) == ["claimed"]
    for command in (["restore"], ["restore", "--read-only"], ["verify"]):
        assert "CLUSTER_AUTHORIZATION_FAILED" in site.run_command("tier", *command, code=1)


@pytest.mark.slow
def test_status_needs_describe_on_the_cluster(start: Start, bucket: Path) -> None:
    site = start(f"--tier-url=file://{bucket}", *as_options(AUTHORIZER))
    site.run_command("acl", "add", "admin", "--operation", "all", "--cluster")
    eventually(lambda: b"CLUSTER_AUTHORIZATION_FAILED" in site.command("tier", "status").stderr)


@pytest.mark.slow
def test_restore_asks_on_a_terminal(start: Start, bucket: Path) -> None:
    site = start(f"--tier-url=file://{bucket}").wait_for_claim()
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal) as tty:
        for reply, code in ((b"\n", 1), (b"y\n", 0)):
            keys.write(reply)
            done = subprocess.run([site.binary, "tier", "restore", "-b", site.servers], stdin=tty, stdout=tty, stderr=subprocess.PIPE, check=False)
            assert (done.returncode, b"cancelled" in done.stderr) == (code, bool(code)), done.stderr


@pytest.mark.slow
def test_console_previews_what_disabling_tiering_deletes(start: Start, bucket: Path) -> None:
    def preview(configs: dict[str, object]) -> list[tuple[str, int | None]]:
        deletions = Rest(site.nodes[0]).change("PATCH", "/topics/previewed/configs?dry_run=true", configs)["deletions"]
        return [(deletion["config"], deletion["records"]) for deletion in deletions]

    site = start(f"--tier-url=file://{bucket}").wait_for_claim()
    records = fill(site, "previewed")
    disable: dict[str, object] = {"remote.storage.enable": False, "remote.log.delete.on.disable": True}
    eventually(lambda: preview(disable) == [("remote.storage.enable", site.offset("previewed", tier.EARLIEST_LOCAL))])
    assert preview({"retention.ms": 0}) == [("retention.ms", len(records))]
    assert preview({"local.retention.bytes": "1KiB"}) == []
    assert site.read("previewed") == records


@pytest.mark.night
class TestReads:
    """On three nodes with eight shards each."""

    @pytest.fixture(scope="class")
    @classmethod
    def site(cls, binary: Path, s3_server: S3Server) -> Iterator[TieredSite]:
        s3_server.start()
        site = TieredSite("reads", binary, [*s3_server.flags("reads"), *as_options(RACK_AWARE)], size=3, shards=8)
        with site:
            site.start_all()
            yield site.wait_for_claim()

    def test_one_consumer_reads_many_remote_partitions(self, site: TieredSite) -> None:
        site.create("wide", *TIERED, partitions=12)
        records = Ledger(site, "wide", 12).send(5 * MIB).flush()
        site.wait_until_tiered("wide", 12)
        assert site.read("wide", 12) == records

    def test_offsets_by_time_and_by_tier(self, site: TieredSite) -> None:
        site.create("times", *TIERED)
        assert [site.offset("times", at) for at in (tier.LATEST_TIERED, tier.EARLIEST_PENDING_UPLOAD)] == [-1, -1]
        ledger, base, step = Ledger(site, "times"), int(time.time() * 1000) - 60_000, MIB // VALUE_BYTES
        for later_ms in (0, 10, 90, 30, 40, 50, 60, 70):
            end = len(ledger.send(MIB, timestamp=base + later_ms).flush())
        site.wait_until_tiered("times")
        expected = {tier.EARLIEST: 0, tier.MAX_TIMESTAMP: 2 * step, tier.LATEST_TIERED: end - 1, tier.EARLIEST_PENDING_UPLOAD: end}
        expected |= {base: 0, base + 1: step, base + 70: 2 * step, base + 91: -1}
        assert {at: site.offset("times", at) for at in expected} == expected
        with closing(KafkaConsumer(bootstrap_servers=site.servers)) as consumer:
            partition = TopicPartition("times", 0)
            consumer.assign([partition])
            consumer.seek(partition, consumer.offsets_for_times({partition: base + 5})[partition].offset)
            assert next(consumer).timestamp == base + 10

    def test_read_committed_skips_aborted_remote_records(self, site: TieredSite) -> None:
        site.create("transactions", *TIERED)
        committed, aborted = (Ledger(site, "transactions", settings={"transactional.id": name, "transaction.timeout.ms": 600_000}) for name in "ab")
        for ledger in (committed, aborted):
            ledger.producer.init_transactions()
        for _ in range(3):
            aborted.producer.begin_transaction()
            for _ in range(2):
                aborted.send(MIB // 2).flush()
                committed.producer.begin_transaction()
                committed.send(MIB).flush()
                committed.producer.commit_transaction()
            aborted.producer.abort_transaction()
        site.wait_until_tiered("transactions")
        assert site.read("transactions", settings={"isolation.level": "read_committed"}) == committed.records
        assert site.read("transactions", settings={"isolation.level": "read_uncommitted"}) == committed.records | aborted.records

    def test_share_consumer_starts_in_the_bucket(self, site: TieredSite) -> None:
        records, admin = fill(site, "queue"), AdminClient({"bootstrap.servers": site.servers})
        earliest = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
        group = ConfigResource(ResourceType.GROUP, "workers", incremental_configs=[earliest])
        admin.incremental_alter_configs([group])[group].result()
        found: Records = {}
        with ShareConsumer({"bootstrap.servers": site.servers, "group.id": "workers"}) as consumer:
            consumer.subscribe(["queue"])
            while len(found) < len(records):
                for message in consumer.poll(1):
                    found |= tier.entry(message)
        assert found == records

    def test_consumer_in_any_rack_reads_both_tiers(self, site: TieredSite) -> None:
        records = fill(site, "racks")
        for node in site.nodes:
            assert site.read("racks", settings={"client.rack": f"rack-{node.node_id}"}) == records

    def test_console_and_commands_read_remote_records(self, site: TieredSite) -> None:
        records = fill(site, "tools")
        assert len(site.consume("tools")) == len(records)
        api = Rest(site.nodes[0])
        eventually(lambda: api.get("/topics/tools")["records"], len(records))
        assert len(api.all_records("tools", from_="earliest")) == len(records)

    def test_new_replica_copies_only_the_local_tail(self, site: TieredSite) -> None:
        site.run_command("topic", "create", "moved", "--replication-factor", 1, "--partitions", 1, *(f"--config={one}" for one in TIERED))
        records = Ledger(site, "moved").send(12 * MIB).flush()
        site.wait_until_tiered("moved")
        # From here on nothing is deleted, so the new replica keeps all that it copies.
        site.run_command("topic", "alter", "moved", "--config", "local.retention.bytes=-2")
        target = next(node for node in site.nodes if node is not site.leader_of("moved"))
        site.run_command("partition", "move", "moved", "--partition", 0, "--to", target.node_id)
        eventually(lambda: list(site.metadata().partitions["moved", 0].replicas), [target.node_id])
        assert site.offset("moved", tier.EARLIEST_LOCAL) > len(records) // 2
        assert site.read("moved") == records


@pytest.mark.slow
def test_catalog_survives_the_accidental_deletion_of_its_objects(start: Start, bucket: Path, tmp_path: Path) -> None:
    site = start(f"--tier-url=file://{bucket}").wait_for_claim()
    records = fill(site, "orders")
    site.wait_for_catalog()
    (bucket / "catalog").rename(tmp_path / "deleted")
    site.wait_for_catalog()
    site.kill_all()
    root = (bucket / "cluster").rename(tmp_path / "cluster")
    site.nodes[0].wipe()
    site.start_all()
    eventually(lambda: "lacks the object `cluster`" in str(site.status()["problems"]))
    root.rename(bucket / "cluster")
    site.run_command("tier", "restore", "--force")
    assert site.read("orders") == records


@pytest.mark.slow
def test_verify_and_restore_exit_with_3_and_name_a_missing_part(start: Start, bucket: Path, tmp_path: Path) -> None:
    site = start(f"--tier-url=file://{bucket}", shards=8).wait_for_claim()
    records = fill(site, "orders") | Ledger(site, "orders").send(MIB).flush()
    site.wait_until_tiered("orders")
    site.wait_for_catalog()
    assert f"{len(records)} record(s)" in site.run_command("tier", "verify", "orders", "--records")
    assert "no tiered topic" in site.run_command("tier", "verify", "misspelt", code=1)
    site.lose_all_disks()
    part = min(bucket.rglob("*.0"))
    saved = part.rename(tmp_path / "part")
    for command in ("verify", "restore"):
        assert part.name in site.run_command("tier", command, code=3)
    saved.rename(part)
    assert site.objects("tier", "verify")[0]["problems"] == []
    assert site.read("orders") == records


@pytest.mark.slow
def test_drill_changes_no_object_even_without_a_manifest(start: Start, bucket: Path) -> None:
    site = start(f"--tier-url=file://{bucket}", size=3).wait_for_claim()
    records = fill(site, "orders")
    site.wait_for_catalog()
    site.kill_all()
    next(bucket.rglob("*.index")).with_name("manifest").unlink()

    def modification_times() -> dict[Path, int]:
        return {path: path.stat().st_mtime_ns for path in (bucket, *bucket.rglob("*"))}

    before = modification_times()
    for node in site.nodes:
        node.options.append("--tier-read-only")
        node.wipe()
    site.start_all()
    assert "--read-only" in site.run_command("tier", "restore", code=1)
    site.run_command("tier", "restore", "--read-only")
    site.wait_for_full_isr()
    records |= Ledger(site, "orders").send(3 * MIB).flush()
    assert site.read("orders") == records
    assert site.status()["is_read_only"]
    assert modification_times() == before
