"""Measures as an evaluating user does: Kafka's own producer and consumer tools, default settings, and no pinning."""

import os
import re
import subprocess
import uuid
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import brokers
import install
import jvm
from steady_state import TOPIC_PREFIX, PageCache, Running

NAME = "kafka-tools"
PARTITIONS = (16, 1)
RECORD_BYTES = 1024
GIB = 1 << 30
WARM_UP_RECORDS = 1_000_000
QUICK_RECORDS = 100_000
# Bounds the disk space and the time of a round on a machine with much memory.
BYTES_MAX = 16 * GIB
SECONDS_MAX = 3600
FIGURES = {
    "produce_mib_per_second": "produced, MiB/s",
    "produce_cpu_seconds_per_gib": "producing, broker CPU s/GiB",
    "consume_mib_per_second": "consumed, MiB/s",
    "consume_cpu_seconds_per_gib": "consuming, broker CPU s/GiB",
}
# By load and figure, then by variant and round.
Figures = dict[tuple[str, str], dict[str, list[float | None]]]


def load_name(partitions: int) -> str:
    return f"{NAME}-{partitions}"


def parse_producer(output: str, records: int) -> float:
    """MiB/s from the summary. The tool exits with 0 even if records have failed."""
    summary = re.search(rf"^{records} records sent, \S+ records/sec \(([\d.]+) MB/sec\).* 99\.9th", output, re.MULTILINE)
    if not summary:
        raise RuntimeError(f"the producer tool did not send {records} records: {output.strip().splitlines()[-1:]}")
    return float(summary[1])


def parse_consumer(output: str, records: int) -> float:
    """MiB/s, without the time to join the group."""
    rows = [line.split(", ") for line in output.splitlines() if ", " in line]
    summary = dict(zip(rows[0], rows[-1], strict=False)) if len(rows) > 1 else {}
    if int(summary.get("data.consumed.in.nMsg", 0)) < records:
        raise RuntimeError(f"the consumer tool did not receive {records} records: {output.strip().splitlines()[-1:]}")
    return float(summary["fetch.MB.sec"])


def run(*command: object) -> str:
    # The tools format their numbers for the locale.
    environment = {**os.environ, "LC_ALL": "C.UTF-8"}
    done = subprocess.run(list(map(str, command)), env=environment, capture_output=True, text=True, timeout=SECONDS_MAX, check=False)
    if done.returncode:
        raise RuntimeError(f"{command[0]} exited with {done.returncode}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


def measure_once(binary: Path, payloads: Path, broker: Any, variant: brokers.Variant, partitions: int, records: int) -> dict[str, float]:
    topic = f"{TOPIC_PREFIX}{uuid.uuid4().hex}"

    def tool(name: str, *arguments: object) -> tuple[str, float]:
        common = ["--bootstrap-server", broker.bootstrap, "--topic", topic, "--num-records", records]
        before = jvm.cpu_seconds([broker.process.pid])
        output = run(*jvm.command(install.TOOLS_LIBS, jvm.TOOL_HEAP, f"org.apache.kafka.tools.{name}", *common, *arguments))
        return output, (jvm.cpu_seconds([broker.process.pid]) - before) / (records * RECORD_BYTES / GIB)

    configs = [f"--config={name}={value}" for name, value in variant.topic_configs]
    run(binary, "topic", "create", topic, "--partitions", partitions, *configs, "--bootstrap", broker.bootstrap)
    try:
        produced, produce_cpu = tool("ProducerPerformance", "--payload-file", payloads, "--throughput", -1)
        consumed, consume_cpu = tool("ConsumerPerformance")
    finally:
        run(binary, "topic", "delete", topic, "--bootstrap", broker.bootstrap)
    values = (parse_producer(produced, records), produce_cpu, parse_consumer(consumed, records), consume_cpu)
    return dict(zip(FIGURES, values, strict=True))


def measure(bench: Any) -> Figures:
    """Runs all rounds for `bench`, a `comparison.Comparison`."""
    options = bench.options
    found: Figures = {}
    # The tool's own random payloads would make the client the bottleneck.
    payloads = bench.folder / "payloads"
    payloads.write_text("\n".join(os.urandom(RECORD_BYTES // 2).hex() for _ in range(100)))
    records = QUICK_RECORDS if options.quick else min(BYTES_MAX, PageCache.read().dirty_bytes_max * 3 // 2) // RECORD_BYTES
    with bench.guarded(NAME), ExitStack() as stack:
        install.reference_tools()
        started = bench.start_brokers(stack, bench.folder, brokers.Needs(), pinned=False)
        for partitions in PARTITIONS:
            # Round -1 warms up.
            for number in range(-1, options.rounds):
                for variant, broker in started.items():
                    bench.say(f"  {load_name(partitions)}, {'warm-up' if number < 0 else f'round {number + 1}'}, {variant.label}")
                    bench.enough_room()
                    count = min(records, WARM_UP_RECORDS) if number < 0 else records
                    load = partial(measure_once, options.binary, payloads, broker, variant, partitions, count)
                    measured = bench.run_warm(Running([broker.process.pid], broker.data_dir), load)
                    bench.say("    " + "; ".join(f"{FIGURES[figure]}: {value:.2f}" for figure, value in measured.items()))
                    for figure in measured if number >= 0 else []:
                        by_variant = found.setdefault((load_name(partitions), figure), {})
                        by_variant.setdefault(variant.name, [None] * options.rounds)[number] = measured[figure]
    return found
