"""Compares HTTP produce with the Kafka protocol, and a topic with and without schema validation.

Both sides of a comparison get the same records from the same generator, in alternating turns, with one request in flight per connection.
"""

import argparse
import ctypes
import os
import random
import selectors
import socket
import time
import urllib.request
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

import stats
import wire
import zstandard
from managed_cluster import ManagedCluster
from paths import TARGET
from ports import free_port

TOPIC = "events"
CONNECTIONS = 16
BATCH_BYTES = 64 << 10
SCHEMA_TAG = b"\0\0\0\0\1"
ZSTD = 4


@dataclass
class Load:
    port: int
    # One for each connection and partition.
    requests: list[bytes]
    value_bytes: int
    is_validated: bool = False


def values(size: int, count: int) -> list[bytes]:
    """JSON objects that compress to about half."""
    return [b'{"data":"%s"}' % random.randbytes(size).hex()[: size - 11].encode() for _ in range(count)]


def native(port: int, records: Sequence[bytes], codec: int = 0) -> Load:
    body = b"".join(wire.record(number, value) for number, value in enumerate(records))
    batch = wire.batch(zstandard.compress(body) if codec else body, len(records), codec)
    return Load(port, [wire.request(wire.PRODUCE, wire.produce(TOPIC, index, batch)) for index in range(CONNECTIONS)], sum(map(len, records)))


def http(port: int, records: Sequence[bytes]) -> Load:
    body, form = b"\n".join(records), "lines" if len(records) > 1 else "raw"
    head = f"/records?format={form} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    return Load(port, [f"POST /topics/{TOPIC}/partitions/{index}{head}".encode() + body for index in range(CONNECTIONS)], sum(map(len, records)))


def check_response(response: bytes) -> None:
    if response.startswith(b"HTTP/"):
        is_ok = response.startswith(b"HTTP/1.1 200") and response.endswith(b"}\n")
    else:
        error_at = 22 + int.from_bytes(response[12:14], "big")
        is_ok = response[error_at : error_at + 2] == b"\0\0"
    if not is_ok:
        raise RuntimeError(f"the broker rejected a request: {response!r}")


def cpu_seconds(pid: int) -> float:
    """Reads the process's CPU clock. The ticks of /proc are too coarse for short turns."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)


def measure(load: Load, pid: int, seconds: float) -> tuple[float, float]:
    """Returns MiB of values per second, and the broker's CPU seconds per GiB of them."""
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        connections = [stack.enter_context(socket.create_connection(("127.0.0.1", load.port))) for _ in load.requests]
        started, cpu_before, acknowledged = time.monotonic(), cpu_seconds(pid), 0
        for connection, request in zip(connections, load.requests, strict=True):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            selector.register(connection, selectors.EVENT_READ, (connection, request))
            connection.sendall(request)
        while selector.get_map():
            for key, _ in selector.select():
                connection, request = key.data
                check_response(connection.recv(4096))
                acknowledged += 1
                if time.monotonic() < started + seconds:
                    connection.sendall(request)
                else:
                    selector.unregister(connection)
        mib = acknowledged * load.value_bytes / (1 << 20)
        return mib / (time.monotonic() - started), 1024 * (cpu_seconds(pid) - cpu_before) / mib


def compare(name: str, loads: Sequence[Load], cluster: ManagedCluster, rounds: int, seconds: float) -> None:
    samples: list[list[tuple[float, float]]] = [[], []]
    for number in range(rounds):
        for side in (number % 2, 1 - number % 2):
            # One topic for both sides, so that they write to the same files.
            cluster.run_command("topic", "alter", TOPIC, "--config", f"confluent.value.schema.validation={loads[side].is_validated}")
            samples[side].append(measure(loads[side], cluster.nodes[0].process.pid, seconds))
    cells = []
    for figure, unit in enumerate(["MiB/s", "s/GiB"]):
        base, other = ([sample[figure] for sample in side] for side in samples)
        # The median of each round's own ratio: the machine's speed drifts by more than validation costs.
        ratio = stats.ratio([a / b for a, b in zip(other, base, strict=True)], [1] * rounds)
        cells.append(f"{ratio.ratio:.3f}x [{ratio.low:.3f}, {ratio.high:.3f}] of {stats.median(base):.3g} {unit}")
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=TARGET / "dist" / "millrace")
    parser.add_argument("--rounds", type=int, choices=range(2, 1000), metavar="N", default=150)
    parser.add_argument("--seconds", type=float, default=0.1, help="of each turn (default: %(default)s)")
    arguments, schema_port, http_port = parser.parse_args(), free_port(), free_port()
    settings = {"log.segment.bytes": str(16 << 20), "log.retention.bytes": str(16 << 20), "log.retention.check.interval.ms": "250", "log.segment.delete.delay.ms": "0"}
    with ManagedCluster("http-produce", arguments.binary, 1, 1, settings, memory="1GiB") as cluster:
        (node,) = cluster.nodes
        node.options = ["--node-id", "1", *cluster.options[2:], "--schema-listen", f"127.0.0.1:{schema_port}", "--http-listen", f"127.0.0.1:{http_port}"]
        cluster.launch()
        cluster.wait_for_full_isr()
        urllib.request.urlopen(f"http://127.0.0.1:{schema_port}/subjects/{TOPIC}-value/versions", b'{"schemaType": "JSON", "schema": "{}"}').close()
        cluster.run_command("topic", "create", TOPIC, "--partitions", CONNECTIONS)
        # Until retention recycles the segments.
        measure(native(node.port, [bytes(BATCH_BYTES)]), node.process.pid, 8)
        comparisons = {}
        for size, count in [(1024, 1), (1024, BATCH_BYTES // 1024), (100, BATCH_BYTES // 100)]:
            records = values(size, count)
            comparisons[f"HTTP, {count} x {size} bytes"] = [native(node.port, records), http(http_port, records)]
        for size, codec in [(1024, 0), (100, 0), (100, ZSTD)]:
            records = [SCHEMA_TAG + value for value in values(size - len(SCHEMA_TAG), BATCH_BYTES // size)]
            name = f"validation, {len(records)} x {size} bytes{', zstd' if codec else ''}"
            comparisons[name] = [load := native(node.port, records, codec), replace(load, is_validated=True)]
        print("| request | throughput | broker CPU |\n| --- | --- | --- |")
        for name, loads in comparisons.items():
            compare(name, loads, cluster, arguments.rounds, arguments.seconds)


if __name__ == "__main__":
    main()
