"""Every kind of stored state, and whether each way of copying takes it along or reports that it does not.

The kinds cover the fields and record types that the source code stores, so a new one fails until it has a row. Each cell is checked
by storing all kinds in one cluster, copying that cluster, and examining the copy and the output of the commands.
"""

import json
import re
import shutil
import subprocess
import time
from collections import Counter
from contextlib import contextmanager

import install
import pytest
import wire
from broker import Kafka, as_options
from kafka.protocol.admin import DescribeConfigsRequest, IncrementalAlterConfigsRequest
from kafka.protocol.consumer import OffsetCommitRequest
from paths import ROOT
from rest import eventually
from routing import RoutingSpeaker, error_codes, fetch_metadata
from speaker import batch
from streams_member import StreamsMember
from support import Site
from tier_status import use_bucket, wait_for_catalog, wait_for_upload
from upgrade_changes import SETTINGS

# follows:   the copy has the state.
# reported:  the copy lacks the state, and a command says so.
# FAULT:     neither. The test of the cell is a strict expected failure.
# unasked:   the user asked for the records of one topic, or for one topic, and the state is no part of that. The copy lacks it.
# -:         Apache Kafka, the source of `adopt`, has no such state, or needs a plug-in for it.
TABLE = """
kind                      mirror    adopt     topic copy  consume | produce  tier restore
topics                    follows   follows   follows     unasked            follows
topic configs             follows   follows   follows     unasked            follows
records                   follows   follows   follows     follows            follows
untiered records          follows   follows   follows     follows            reported
tiered objects            follows   -         follows     follows            follows
record offsets            follows   follows   reported    unasked            follows
ended transactions        follows   follows   follows     follows            follows
open transactions         reported  follows   reported    reported           reported
producer state            follows   follows   reported    unasked            reported
transactional IDs         reported  follows   reported    unasked            reported
consumer group offsets    follows   follows   reported    unasked            follows
streams group offsets     follows   follows   reported    unasked            follows
share group starts        follows   follows   reported    unasked            follows
share group deliveries    reported  follows   reported    unasked            reported
share group configs       follows   follows   unasked     unasked            follows
other group configs       reported  follows   unasked     unasked            follows
cluster configs           reported  reported  unasked     unasked            follows
node configs              reported  reported  unasked     unasked            reported
ACLs                      follows   follows   reported    unasked            follows
users                     reported  reported  unasked     unasked            reported
quotas                    reported  reported  unasked     unasked            follows
schemas                   follows   follows   reported    unasked            follows
mirrors                   reported  -         unasked     unasked            reported
"""
(_, *WAYS), *ROWS = (re.split(r"  +", line) for line in TABLE.strip().splitlines())
CELLS = {(kind, way): outcome for kind, *outcomes in ROWS for way, outcome in zip(WAYS, outcomes, strict=True)}

# What the code stores that no copy needs, by the reason.
NOT_COPIED = {
    "describes the cluster itself, and the copy is another cluster": """
        StoredImage.cluster_id StoredImage.version StoredImage.feature_level StoredImage.brokers StoredImage.members StoredImage.founders
        StoredImage.operations StoredImage.returning_rebalance StoredImage.deleted_topics StoredImage.are_peers_certified
        StoredImage.had_other_principals
        StoredTopic.id StoredTopic.internal StoredTopic.has_automatic_replicas StoredTopic.reassignments StoredTopic.history""",
    "describes the files of one replica": """
        PartitionState.id PartitionState.durable PartitionState.truncation_generation PartitionState.offline_from PartitionState.cleaned
        PartitionState.resume""",
    "members send it again, or are assigned it, when they join": """
        RecordKey.Group classic.GroupValue classic.MemberValue
        ConsumerGroupRecord.Group ConsumerGroupRecord.Partitions ConsumerGroupRecord.Member ConsumerGroupRecord.TargetEpoch
        ConsumerGroupRecord.Target ConsumerGroupRecord.Current ConsumerGroupRecord.Regex
        ShareGroupRecord.Member ShareGroupRecord.Group ShareGroupRecord.Target ShareGroupRecord.TargetMember ShareGroupRecord.Current
        StreamsGroupRecord.Group StreamsGroupRecord.Topology StreamsGroupRecord.Member StreamsGroupRecord.TargetEpoch
        StreamsGroupRecord.Target StreamsGroupRecord.Current""",
    "has no content": "Key.Noop Key.Unknown",
}


def stored_names():
    """The fields of the metadata snapshot and of a partition's checkpoint, the internal topics, and the types of their records."""

    def members(file, item):
        found = re.findall(rf"(?ms)^(?:pub )?{item} \{{\n(.*?)^\}}", file.read_text())
        return [f"{name}.{member}" for name, body in found for member in re.findall(r"(?m)^    (?:pub(?:\(\w+\))? )?(\w+)", body)]

    names = members(ROOT / "engine/meta/src/snapshot.rs", "struct (StoredImage|StoredTopic)")
    names += members(ROOT / "engine/storage/src/log/state.rs", "struct (PartitionState)")
    names += members(ROOT / "bin/registry/src/records.rs", "enum (Key)")
    names += re.findall(r'InternalTopic \{\s+name: "?(\w+)', (ROOT / "engine/meta/src/internal_topics.rs").read_text())
    for file in (ROOT / "engine/coord/src").rglob("records.rs"):
        # A file without an enum of record types has a struct for each.
        values = [f"{file.parent.name}.{name}" for name in re.findall(r"(?m)^pub struct (\w+Value)\b", file.read_text())]
        names += members(file, r"enum (\w*Record\w*)") or values
    return names


TOPIC, NODE, GROUP = 2, 4, 32
ACCEPT, RELEASE, REJECT = 1, 2, 3
NOW_MS = int(time.time() * 1000)
# With their partition counts. A Millrace source tiers those of `TIERED`.
TOPICS = {"orders": 1, "table": 3, "archive": 1, "jobs": 1, "pending": 1}
TIERED = ["orders", "archive", "jobs"]


def records(text, count, size=0):
    return [(NOW_MS - 1000 + number, b"key%d" % number, f"{text} {number}".encode() + b"." * size, [("h", b"v")]) for number in range(count)]


class Cluster:
    """A client of one node, which is Millrace or Apache Kafka."""

    def __init__(self, binary, address, site=None):
        self.binary, self.address, self.site = binary, address, site
        self.speaker = RoutingSpeaker(address)

    def attempt(self, *words, stdin=""):
        command = [self.binary, *map(str, words), "--bootstrap", self.address]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)

    def run(self, *words, stdin=""):
        done = self.attempt(*words, stdin=stdin)
        assert done.returncode == 0, done
        return done.stdout

    def has_topic(self, topic):
        return (topic, 0) in fetch_metadata(self.address).partitions

    def send(self, topic, encoded, transactional_id=None):
        return self.speaker.until_ready(topic, lambda: self.speaker.send(topic, 0, encoded, transactional_id))

    def read(self, topic):
        return [json.loads(line) for line in self.run("consume", topic, "--exit-at-end", "--json", "--isolation", "read_committed").splitlines()]

    def contains(self, topic, text, count, size=0):
        """Whether the topic has these records once and in order, with their timestamps, keys and headers."""
        if not self.has_topic(topic):
            return False
        found = [(one["timestamp"], one["key"], one["value"], one["headers"]) for one in self.read(topic) if one["value"].startswith(text)]
        wanted = [(at, key.decode(), value.decode(), [{"key": "h", "value": "v"}]) for at, key, value, _ in records(text, count, size)]
        return found == wanted

    def begin(self, name, topic):
        producer = self.speaker.producer(name, 900_000)
        self.speaker.add(name, producer, topic, [0])
        self.send(topic, batch(records(name, 2), producer=(*producer, 0), transactional=True), name)
        return producer

    def commit(self, group, offset, member="", epoch=-1):
        topics = [("orders", [(0, offset, -1, "")])]
        request = OffsetCommitRequest(group_id=group, generation_id_or_member_epoch=epoch, member_id=member, group_instance_id=None, topics=topics)
        assert not error_codes(self.speaker.ask(request, 9))

    def committed(self, group):
        return self.speaker.offsets(group).get(("orders", 0), [None])[0]

    def acquire(self, group):
        """Joins a share group. Returns the arguments of an acknowledgement, and the delivery count of each acquired offset."""
        member, _, (topic_id,) = self.speaker.join(self.speaker.beat_share, group, ["jobs"])
        session = 0
        while not (ranges := self.speaker.acquire(group, member, session, topic_id, 0)):
            session += 1
        return (group, member, session + 1, topic_id, 0), {at: count for first, last, count in ranges for at in range(first, last + 1)}

    def has_share_group(self, group):
        listed = [json.loads(line) for line in self.run("group", "list", "--json").splitlines()]
        return any((one["group"], one["type"]) == (group, "share") for one in listed)


class Kind:
    """A row of the table. The subclasses are stored in the order of their definitions."""

    # Those of `stored_names()` that hold this state.
    stored_as = ""
    # Matches the output of a command that reports the state as left behind.
    report = r"(?!)"

    def store(self, source):
        raise NotImplementedError

    def is_in(self, copy):
        raise NotImplementedError


KINDS = {}


def row(name):
    def register(kind):
        KINDS[name] = kind()
        return kind

    return register


class Config(Kind):
    resource = setting = None

    def store(self, source):
        name, value = self.setting
        request = IncrementalAlterConfigsRequest(resources=[(*self.resource, [(name, wire.SET, value)])], validate_only=False)
        assert not error_codes(source.speaker.ask(request, 0))
        eventually(lambda: self.is_in(source))

    def is_in(self, copy):
        (result,) = copy.speaker.ask(DescribeConfigsRequest(resources=[(*self.resource, None)], include_synonyms=False), 1).results
        return self.setting in [(one.name, one.value) for one in result.configs]


@row("topics")
class Topics(Kind):
    stored_as = "StoredImage.topics StoredTopic.name StoredTopic.partitions"

    def store(self, source):
        for topic, partitions in TOPICS.items():
            configs = ["remote.storage.enable=true"] if source.site and topic in TIERED else []
            configs += ["segment.bytes=1048576", "local.retention.bytes=1"] if source.site and topic == "archive" else []
            source.run("topic", "create", topic, "--partitions", partitions, *(f"--config={one}" for one in configs))

    def is_in(self, copy):
        partitions = Counter(topic for topic, _ in fetch_metadata(copy.address).partitions)
        return all(partitions[topic] == TOPICS[topic] for topic in ("orders", "table"))


@row("topic configs")
class TopicConfigs(Config):
    stored_as = "StoredTopic.overrides"
    resource, setting = (TOPIC, "orders"), ("max.message.bytes", "654321")


@row("record offsets")
class RecordOffsets(Kind):
    stored_as = "PartitionState.log_start PartitionState.epochs"
    report = r"not offsets"

    def store(self, source):
        source.send("orders", batch(records("deleted", 2)))
        source.send("orders", batch(records("first", 1)))
        source.run("topic", "delete-records", "orders", "--partition", 0, "--before", 2)

    def is_in(self, copy):
        first = copy.read("orders")[0]
        return (first["offset"], first["value"]) == (2, "first 0")


@row("records")
class Records(Kind):
    stored_as = "PartitionState.segments"
    topic, count, size = "orders", 10, 0

    def store(self, source):
        for record in records("plain", self.count, self.size):
            source.send(self.topic, batch([record]))

    def is_in(self, copy):
        return copy.contains(self.topic, "plain", self.count, self.size)


@row("untiered records")
class UntieredRecords(Records):
    stored_as = ""
    report = r"table.* not tiered"
    topic = "table"


@row("tiered objects")
class TieredObjects(Records):
    stored_as = "StoredImage.tiers"
    topic, count, size = "archive", 6, 400_000

    def store(self, source):
        super().store(source)
        wait_for_upload(source.site, self.topic, offloaded=True)


@row("ended transactions")
class EndedTransactions(Kind):
    stored_as = "PartitionState.transactions PartitionState.aborted_files"

    def store(self, source):
        for name in ("aborted", "committed"):
            assert source.speaker.end(name, source.begin(name, "orders"), name == "committed") == 0
        eventually(lambda: self.is_in(source))

    def is_in(self, copy):
        return copy.contains("orders", "committed", 2) and copy.contains("orders", "aborted", 0)


@row("open transactions")
class OpenTransactions(Kind):
    report = r"open transaction|transaction is open|pending.* not tiered"

    def store(self, source):
        source.begin("open", "pending")
        source.send("pending", batch(records("behind", 1)))

    def is_in(self, copy):
        if not copy.has_topic("pending"):
            return False
        _, stable, end = copy.speaker.bounds("pending", 0)
        return stable < end


@row("producer state")
class ProducerState(Kind):
    stored_as = """PartitionState.producers PartitionState.packed_producers
        StoredImage.next_producer_id StoredImage.first_skipped_producer_id"""
    report = r"producer state"

    def store(self, source):
        source.sent = batch(records("once", 1), producer=(*source.speaker.producer(), 0))
        source.send("orders", source.sent)

    def is_in(self, copy):
        """Whether a retry is recognized."""
        copy.send("orders", copy.source.sent)
        return copy.contains("orders", "once", 1)


@row("transactional IDs")
class TransactionalIds(Kind):
    stored_as = "__transaction_state txn.TxnValue"
    report = r"transactional IDs?|producer state"

    def store(self, source):
        source.speaker.producer("idle")

    def is_in(self, copy):
        return '"idle"' in copy.run("txn", "list", "--json")


@row("consumer group offsets")
class ConsumerOffsets(Kind):
    stored_as = "__consumer_offsets RecordKey.Offset"
    report = r"progress of groups"

    def store(self, source):
        speaker = source.speaker
        assert speaker.offsets("classic") == speaker.offsets("consumers") == {}
        source.commit("classic", 5)
        member, epoch, _ = speaker.join(speaker.beat_consumer, "consumers", ["orders"])
        source.commit("consumers", 6, member, epoch)
        assert speaker.beat_consumer("consumers", member, -1)[0] == 0

    def is_in(self, copy):
        return (copy.committed("classic"), copy.committed("consumers")) == (5, 6)


@row("streams group offsets")
class StreamsOffsets(Kind):
    report = r"progress of groups"

    def store(self, source):
        assert source.speaker.offsets("counter") == {}
        member = StreamsMember("counter", "one", "orders")
        eventually(lambda: member.heartbeat(source.speaker) or bool(member.tasks[0]))
        source.commit("counter", 7, member.member_id, member.epoch)
        member.leave(source.speaker)

    def is_in(self, copy):
        return copy.committed("counter") == 7


@row("share group configs")
class ShareConfigs(Config):
    stored_as = "StoredImage.group_configs"
    report = r"configs of .*groups|group (settings|configs)"
    resource, setting = (GROUP, "workers"), ("share.auto.offset.reset", "earliest")


@row("share group starts")
class ShareStarts(Kind):
    stored_as = "__share_group_state ShareGroupRecord.States ShareStateRecord.Snapshot"
    report = r"(progress|state) of (share )?groups"

    def store(self, source):
        source.send("jobs", batch(records("job", 8)))
        assert source.speaker.offsets("workers") == {}
        source.share_session, acquired = source.acquire("workers")
        assert len(acquired) == 8
        source.speaker.acknowledge(*source.share_session, [(0, 2, ACCEPT)])

    def is_in(self, copy):
        # Kafka may report a start that is behind; the first job that a member gets is what counts.
        return min(copy.jobs(), default=None) == 3


@row("share group deliveries")
class ShareDeliveries(Kind):
    """The delivery counts and acknowledgements beyond the start, which include the records whose dead letters are not written yet."""

    stored_as = "ShareStateRecord.Update"
    report = ShareStarts.report

    def store(self, source):
        group, member, session, *partition = source.share_session
        source.speaker.acknowledge(group, member, session + 1, *partition, [(3, 4, RELEASE), (5, 5, ACCEPT), (6, 6, REJECT), (7, 7, RELEASE)])
        assert source.speaker.beat_share(group, member, -1)[0] == 0

    def is_in(self, copy):
        return copy.jobs() == {3: 2, 4: 2, 7: 2}


@row("other group configs")
class GroupConfigs(Config):
    report = ShareConfigs.report
    resource, setting = (GROUP, "consumers"), ("consumer.session.timeout.ms", "54321")


@row("cluster configs")
class ClusterConfigs(Config):
    stored_as = "StoredImage.cluster_config"
    report = r"configs of brokers|broker (and group )?(settings|configs)"
    resource, setting = (NODE, ""), ("max.connections.per.ip", "4321")


@row("node configs")
class NodeConfigs(Config):
    stored_as = "StoredImage.node_configs"
    report = ClusterConfigs.report + r"|per-node configs"
    resource, setting = (NODE, "1"), ("max.connections", "5432")


@row("ACLs")
class Acls(Kind):
    stored_as = "StoredImage.acls StoredImage.has_first_user StoredImage.has_unnamed_first_user"
    report = r"not .* ACLs"

    def store(self, source):
        source.run("acl", "add", "reader", "--topic", "orders", "--operation", "read")

    def is_in(self, copy):
        return "User:reader" in copy.run("acl", "list", "--json")


@row("users")
class Users(Kind):
    stored_as = "StoredImage.users"
    report = r"SCRAM (users?|passwords)"

    def store(self, source):
        source.run("user", "add", "ann", "--new-password-file", "/dev/stdin", stdin="a password for tests")

    def is_in(self, copy):
        return '"ann"' in copy.run("user", "list", "--json")


@row("quotas")
class Quotas(Kind):
    stored_as = "StoredImage.quotas"
    report = r"\bquotas?\b"

    def store(self, source):
        source.run("quota", "set", "--client-id", "greedy", "--produce", "1MiB")

    def is_in(self, copy):
        return "greedy" in copy.run("quota", "list", "--json")


@row("schemas")
class Schemas(Kind):
    stored_as = """SCHEMAS_TOPIC StoredImage.schema_ids
        Key.Schema Key.Config Key.Mode Key.DeleteSubject Key.ClearSubject Key.Context"""
    report = r"not .*schemas"

    def store(self, source):
        """As a registry beside Apache Kafka does."""
        source.run("topic", "create", "_schemas", "--partitions", 1, "--config", "cleanup.policy=compact")
        subject = {"subject": "orders-value", "version": 1}
        key, value = {"keytype": "SCHEMA", "magic": 1} | subject, subject | {"id": 7, "schema": '"string"', "deleted": False}
        source.send("_schemas", batch([(NOW_MS, json.dumps(key).encode(), json.dumps(value).encode(), [])]))

    def is_in(self, copy):
        status, found = copy.site.registry.attempt("GET", "/subjects/orders-value/versions/1")
        assert status in (200, 404), found
        return status == 200 and (found["id"], found["schema"]) == (7, '"string"')


@row("mirrors")
class Mirrors(Kind):
    stored_as = "StoredImage.mirrors"
    report = r"not .*\bmirrors\b|\bmirrors\b.* not copied"

    def store(self, source):
        source.run("mirror", "create", "upstream", "--source", source.upstream, "--topics", "feed")

    def is_in(self, copy):
        return "upstream" in json.loads(copy.attempt("mirror", "status", "--json").stdout)["mirrors"]


def test_everything_that_is_stored_has_a_row():
    listed = " ".join([*(kind.stored_as for kind in KINDS.values()), *NOT_COPIED.values()]).split()
    assert sorted(listed) == sorted(stored_names())
    assert sorted(KINDS) == sorted(kind for kind, *_ in ROWS)
    assert WAYS == list(COPIERS)
    assert set(CELLS.values()) <= {"follows", "reported", "FAULT", "unasked", "-"}


class Copy(Cluster):
    """The result of one way of copying. Keeps all that the commands have printed about it."""

    def __init__(self, site, source, output=""):
        super().__init__(site.binary, site.servers, site)
        self.source, self.output, self._jobs = source, output, None

    def note(self, done, codes=(0,)):
        assert done.returncode in codes, done
        self.output += done.stdout + done.stderr

    def jobs(self):
        """The delivery counts of the jobs that the share group's next member gets."""
        if self._jobs is None:
            self._jobs = self.acquire("workers")[1] if self.has_share_group("workers") else {}
        return self._jobs


@contextmanager
def node(name, binary, bucket):
    """A node that has not started yet."""
    with Site(f"copied-state-{name}", binary, 1, 1, memory="256MiB") as site:
        site.nodes[0].options += as_options(SETTINGS)
        use_bucket(site, bucket)
        yield site


def store_all(source, way):
    for name, kind in KINDS.items():
        if CELLS[name, way] != "-":
            kind.store(source)


@pytest.fixture(scope="module")
def source(binary, tmp_path_factory):
    root = tmp_path_factory.mktemp("source")
    with node("upstream", binary, root / "unused") as upstream, node("source", binary, root / "bucket") as site:
        upstream.start_all()
        upstream.create("feed")
        site.start_all()
        wait_for_catalog(site)
        cluster = Cluster(binary, site.servers, site)
        cluster.upstream, cluster.bucket = upstream.servers, root / "bucket"
        store_all(cluster, "mirror")
        yield cluster


def by_mirror(site, _bucket, request):
    source = request.getfixturevalue("source")
    site.start_all()
    copy = Copy(site, source)
    copy.note(copy.attempt("mirror", "create", "old", "--source", source.address, "--topics", ".*"))
    eventually(lambda: "copying" not in copy.attempt("mirror", "status").stdout)
    copy.note(copy.attempt("mirror", "promote", "old", "--topics", "pending", "--timeout", 5), codes=[1])
    copy.note(copy.attempt("mirror", "failover", "old", "--topics", "pending"))
    copy.note(copy.attempt("mirror", "promote", "old", "--accept-group", "workers"))
    return copy


def by_adoption(site, _bucket, request):
    install.reference_broker()
    small = {f"{topic}.num.partitions": 1 for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")}
    small |= {"share.coordinator.state.topic.replication.factor": 1, "share.coordinator.state.topic.min.isr": 1}
    kafka = Kafka("copied-state-kafka", settings=SETTINGS | small)
    request.addfinalizer(kafka.remove)
    kafka.start()
    source = Cluster(site.binary, kafka.bootstrap)
    store_all(source, "adopt")
    kafka.stop()
    done = subprocess.run([site.binary, "adopt", kafka.data_dir / "log", "--data-dir", site.nodes[0].data_dir], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done
    site.start_all()
    return Copy(site, source, done.stdout + done.stderr)


def by_topic_copy(site, _bucket, request):
    source = request.getfixturevalue("source")
    site.start_all()
    copy = Copy(site, source)
    for topic in TOPICS:
        copy.note(source.attempt("topic", "copy", topic, "--dest-bootstrap", copy.address), codes=[0, 1] if topic == "pending" else [0])
    return copy


def by_pipe(site, _bucket, request):
    source = request.getfixturevalue("source")
    site.start_all()
    copy = Copy(site, source)
    for topic in TOPICS:
        consumed = source.attempt("consume", topic, "--exit-at-end", "--json")
        assert consumed.returncode == 0 or topic == "pending", consumed
        copy.output += consumed.stderr
        copy.note(copy.attempt("produce", topic, "--format", "json", stdin=consumed.stdout))
    return copy


def by_restore(site, bucket, request):
    source = request.getfixturevalue("source")
    for topic in TIERED:
        wait_for_upload(source.site, topic)
    # Saved group offsets are up to two and a half intervals old.
    for _ in range(2):
        wait_for_catalog(source.site)
    (owner,) = source.site.nodes
    owner.pause()
    shutil.copytree(source.bucket, bucket)
    owner.resume()
    site.start_all()
    copy = Copy(site, source)
    copy.note(copy.attempt("tier", "restore", "--yes", "--force"))
    site.wait_for_full_isr()
    return copy


COPIERS = {"mirror": by_mirror, "adopt": by_adoption, "topic copy": by_topic_copy, "consume | produce": by_pipe, "tier restore": by_restore}


@pytest.fixture(scope="module", params=WAYS)
def way(request):
    return request.param


@pytest.fixture(scope="module")
def copy(way, binary, request, tmp_path_factory):
    bucket = tmp_path_factory.mktemp("copy") / "bucket"
    with node(re.sub(r"\W+", "-", way), binary, bucket) as site:
        yield COPIERS[way](site, bucket, request)


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", KINDS)
def test_state_follows_or_is_reported(way, copy, kind, request):
    outcome = CELLS[kind, way]
    if outcome == "FAULT":
        request.applymarker(pytest.mark.xfail(strict=True, raises=pytest.fail.Exception, reason="neither follows nor is reported"))
    follows = KINDS[kind].is_in(copy)
    if outcome not in ("unasked", "-") and not follows and not re.search(KINDS[kind].report, copy.output):
        pytest.fail(f"the copy lacks the {kind}, and no command says so:\n{copy.output}")
    assert outcome == "FAULT" or follows == (outcome == "follows"), copy.output
