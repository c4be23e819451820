"""Loads that make a broker's memory grow. They speak the plain protocol, since real clients are too slow to reach the limits."""

import struct
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cache

import wire
from managed_cluster import ManagedCluster, Node
from report_lines import demand
from speaker import Speaker, batch
from tracked_partition import create_topic
from wire import GROUP, INIT_PRODUCER_ID, OFFSET_COMMIT, TRANSACTION

REQUEST_TIMED_OUT, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR = 7, 14, 15, 16
TIMEOUT_SECONDS = 120
# Requests in flight on one connection.
WINDOW = 50
PARTITIONS = 100


@contextmanager
def started(cluster: ManagedCluster) -> Iterator[Node]:
    """Starts the nodes, and yields the first."""
    if len(cluster.nodes) == 1:
        options = cluster.nodes[0].options
        for flag in ("--cluster-seeds", "--peer-listen"):
            at = options.index(flag)
            del options[at : at + 2]
    with cluster:
        cluster.launch()
        cluster.wait_for_full_isr()
        yield cluster.nodes[0]


def add_topic(cluster: ManagedCluster, name: str, partitions: int, config: dict[str, str] | None = None) -> None:
    """Creates a topic that the first node leads and all replicate."""
    create_topic(cluster, name, [[node.node_id for node in cluster.nodes]] * partitions, config or {})
    cluster.wait_for_full_isr(preferred_leaders=True)


def connect(node: Node) -> Speaker:
    return Speaker(node.address, seconds_max=TIMEOUT_SECONDS)


def frame(key: int, version: int, body: bytes) -> bytes:
    return bytes(wire.framed(wire.header(key, version=version) + body))


def one_record(size: int, producer: int = -1, sequence: int = 0, timestamp_ms: int | None = None) -> bytes:
    identity = (producer, 0, sequence) if producer >= 0 else (-1, -1, -1)
    timestamp_ms = int(time.time() * 1000) if timestamp_ms is None else timestamp_ms
    return bytes(batch([(timestamp_ms, None, bytes(size), [])], producer=identity))


@cache
def large_record() -> bytes:
    return one_record(500_000)


def produce(topic: str, records: bytes, partitions: Iterable[int] = (0,)) -> bytes:
    """A Produce v3 request with `records` for each partition."""
    sized = struct.pack(">i", len(records)) + records
    data = wire.array([struct.pack(">i", index) + sized for index in partitions])
    return frame(wire.PRODUCE, 3, struct.pack(">hhi", -1, -1, TIMEOUT_SECONDS * 1000) + wire.array([wire.string(topic) + data]))


def _results_of(response: bytes) -> list[tuple[int, int]]:
    """The error code and the base offset of each partition in the response to `produce`."""
    (name_length,) = struct.unpack_from(">h", response, 8)
    return [(error, offset) for _, error, offset, _ in struct.iter_unpack(">ihqq", response[14 + name_length : -4])]


def offsets_of(response: bytes) -> list[int]:
    """The base offsets in the response to `produce`. Fails on an error."""
    results = _results_of(response)
    errors = {error for error, _ in results} - {0}
    demand(not errors, f"a produce failed with error codes {errors}")
    return [offset for _, offset in results]


def exchange(client: Speaker, requests: Sequence[bytes]) -> Iterator[bytes]:
    """Pipelines requests, and yields their responses."""
    for first in range(0, len(requests), WINDOW):
        window = requests[first : first + WINDOW]
        client.socket.sendall(b"".join(window))
        yield from [client.frame() for _ in window]


def write(client: Speaker, requests: Sequence[bytes]) -> list[list[int]]:
    return [offsets_of(response) for response in exchange(client, requests)]


def init_producer(transactional_id: str | None = None) -> bytes:
    name = wire.string(transactional_id) if transactional_id else struct.pack(">h", -1)
    return frame(INIT_PRODUCER_ID, 0, name + struct.pack(">i", 60_000))


def commit(group: str, topic: str, offset: int) -> bytes:
    """An OffsetCommit v2 request for all partitions. The last two bytes of its response are an error code."""
    offsets = wire.array([struct.pack(">iqh", index, offset, 0) for index in range(PARTITIONS)])
    return frame(OFFSET_COMMIT, 2, wire.string(group) + struct.pack(">ihq", -1, 0, -1) + wire.array([wire.string(topic) + offsets]))


def fetch(topic: str, offset: int, wait_ms: int, max_bytes: int = 50 << 20) -> bytes:
    """A Fetch v7 request for all partitions, which opens a session."""
    partitions = [struct.pack(">iqqi", index, offset, -1, 1 << 20) for index in range(PARTITIONS)]
    head = struct.pack(">iiiibii", -1, wait_ms, 1, max_bytes, 0, 0, 0)
    return frame(wire.FETCH, 7, head + wire.array([wire.string(topic) + wire.array(partitions)]) + wire.array([]))


def fill_cache(node: Node, topic: str, megabytes: int) -> None:
    with connect(node) as client:
        for first in range(0, 2 * megabytes, 10):
            write(client, [produce(topic, large_record(), [index % PARTITIONS]) for index in range(first, first + 10)])


def short_lived_producers(node: Node, topic: str, count: int) -> int:
    """Each producer writes one batch to every partition, until the node admits no more. Returns how many did."""
    with connect(node) as client:
        for done in range(0, count, WINDOW):
            granted = [struct.unpack_from(">hq", response, 8) for response in exchange(client, [init_producer()] * WINDOW)]
            errors = {error for error, _ in granted}
            if COORDINATOR_LOAD_IN_PROGRESS in errors:
                return done
            demand(errors == {0}, f"InitProducerId failed with error codes {errors}")
            requests = [produce(topic, one_record(50, producer), range(PARTITIONS)) for _, producer in granted]
            errors = {error for response in exchange(client, requests) for error, _ in _results_of(response)} - {0}
            if errors == {REQUEST_TIMED_OUT} and has_hit(node, "producers"):
                return done
            demand(not errors, f"a produce failed with error codes {errors}")
    return count


def _until_rejected(node: Node, kind: int, requests: Iterable[Sequence[bytes]], error_at: int) -> int:
    """Sends requests that create coordinator state until one is rejected. Returns how many were accepted."""
    accepted = 0
    # A connection's requests are served one at a time, each with a flush.
    with connections(node, WINDOW, b"") as clients:
        clients[0].coordinator(kind, "any")
        for window in requests:
            for client, request in zip(clients, window, strict=True):
                client.socket.sendall(request)
            errors = [struct.unpack_from(">h", client.frame(), error_at)[0] for client in clients]
            demand(set(errors) <= {0, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR}, f"error codes {errors}")
            accepted += errors.count(0)
            if COORDINATOR_NOT_AVAILABLE in errors and has_hit(node, "coordinator_memory"):
                break
    return accepted


def abandoned_groups(node: Node, topic: str, count: int, prefix: str = "job") -> int:
    windows = ([commit(f"{prefix}-{first + n}", topic, 0) for n in range(WINDOW)] for first in range(0, count, WINDOW))
    return _until_rejected(node, GROUP, windows, -2)


def abandoned_transactional_ids(node: Node, count: int, prefix: str = "job") -> int:
    windows = ([init_producer(f"{prefix}-{first + n:0100}") for n in range(WINDOW)] for first in range(0, count, WINDOW))
    return _until_rejected(node, TRANSACTION, windows, 8)


@contextmanager
def connections(node: Node, count: int, request: bytes) -> Iterator[list[Speaker]]:
    """Opens connections that each send `request`, and leaves reading the responses to the caller."""
    with ExitStack() as stack:
        clients = [stack.enter_context(connect(node)) for _ in range(count)]
        for client in clients:
            client.socket.sendall(request)
        yield clients


def idle_connections(node: Node, count: int) -> None:
    with connections(node, count, wire.request(wire.API_VERSIONS)) as clients:
        for client in clients:
            client.frame()


def streaming_producers(node: Node, topic: str, count: int) -> None:
    """Each connection sends large batches, which grows its read buffer, and stays open."""
    request = produce(topic, large_record())
    with connections(node, count, request) as clients:
        for client in clients:
            offsets_of(client.frame())
            client.socket.sendall(request)
        for client in clients:
            offsets_of(client.frame())


def waiting_consumers(node: Node, empty_topic: str, count: int) -> None:
    with connections(node, count, fetch(empty_topic, 0, 3_000)) as clients:
        for client in clients:
            client.frame()


def killed_consumers(node: Node, topic: str, count: int) -> None:
    """Consumers ask for a backlog, read none of it, and disappear."""
    with connections(node, count, fetch(topic, 0, 500)):
        time.sleep(3)


def tiny_segments(node: Node, topic: str, count: int) -> None:
    """Replays history with its own timestamps, so that `segment.ms` of one hour rolls a segment for each batch."""
    now_ms = int(time.time() * 1000)
    with connect(node) as client:
        write(client, [produce(topic, one_record(100, timestamp_ms=now_ms - 7_200_000 * age)) for age in range(count, 0, -1)])


def has_hit(node: Node, limit: str) -> bool:
    return any(count for labels, count in node.metric("millrace_limit_hits_total").items() if limit in labels)
