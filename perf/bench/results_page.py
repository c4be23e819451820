"""Writes the page of perf/results: fills the template beside this file with tables."""

from collections.abc import Mapping, Sequence
from itertools import groupby
from pathlib import Path
from string import Template
from typing import Any

import results_chart
import results_figures
import stats
import text
from results_figures import Comparison, Json, spread

TEMPLATE = Path(__file__).with_name("results_page.md.in")
NOT_MEASURED = "Not measured."


def table(rows: Sequence[Sequence[str]]) -> str:
    head, *body = rows
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *body))


def ratio_cell(ratio: stats.Ratio | None) -> str:
    return str(text.ratio_cell(vars(ratio))) if ratio else "-"


def comparisons_table(comparisons: Sequence[Comparison]) -> str:
    rows = [["load", "", "Millrace", "Kafka", "ratio"]]
    for load, of_load in groupby(comparisons, lambda one: one.load):
        for index, one in enumerate(of_load):
            what = f"**{one.what}**" if one.kafka_wins() else one.what
            rows.append(["" if index else f"`{load}`", what, one.millrace, one.kafka or "-", ratio_cell(one.ratio)])
    return table(rows)


def kafka_wins(comparisons: Sequence[Comparison]) -> str:
    if not any(one.ratio for one in comparisons):
        return NOT_MEASURED
    lines = []
    for load, lost in groupby(filter(Comparison.kafka_wins, comparisons), lambda one: one.load):
        lines.append(f"- `{load}`: {'; '.join(one.what for one in lost)}.")
    return "\n".join(lines) or "In none of the figures below."


def scenarios_section(report: Json, comparisons: Sequence[Comparison]) -> str:
    disk = report["limits"]["disk"]
    flush = disk["group_flush"]
    setup = (
        f"Kafka is version {report['kafka']}. This disk writes {disk['sequential_mib_per_second']:.0f} MiB/s. A durable write of 4 KiB takes "
        f"{disk['small_durable_write']['p50_us']:.0f} µs, and a flush of {disk['group_bytes'] >> 20} MiB takes {flush['p50_us'] / 1000:.1f} ms "
        f"(p99: {flush['p99_us'] / 1000:.1f} ms).\nMillrace's acknowledgements wait for the disk, and Kafka's do not, so the ratios depend on it."
    )
    parts = [setup, comparisons_table(comparisons)]
    if report["failures"]:
        parts += ["These runs failed, and are left out of the ratios:", "\n".join(f"- {failure}" for failure in report["failures"])]
    return "\n\n".join(parts)


def median_cell(rounds: Sequence[Json], key: str, decimals: int = 2) -> str:
    found = spread(rounds, key)
    return f"{found.median:.{decimals}f}" if found else "-"


def disks_table(measurements: Sequence[Json]) -> str:
    rows = [["disk", "load", "MiB/s", "share of the bandwidth", "bytes written per byte", "writes per MiB"]]
    for (disk, load), rounds in results_figures.by_disk_and_load(measurements).items():
        share = spread(rounds, "share")
        shown = f"{share.median:.2f}" if share else "not throttled"
        if share and len(rounds) > 1:
            shown += f" ({share.low:.2f} to {share.high:.2f})"
        row = [disk, f"`{load}`", median_cell(rounds, "mib_per_second", 0), shown]
        rows.append([*row, median_cell(rounds, "bytes_per_byte"), median_cell(rounds, "writes_per_mib", 0)])
    return table(rows)


def shards_table(costs: Sequence[Json]) -> str:
    rows = [["shards", "CPU s/GiB", "to one shard", "wake-ups per request", "system calls per request"]]
    cpu = "cpu_seconds_per_gib"
    by_shards = {shards: list(rounds) for shards, rounds in groupby(costs, lambda one: one["shards"])}
    for shards, rounds in by_shards.items():
        ratio = stats.ratio([one[cpu] for one in rounds], [one[cpu] for one in by_shards[1]])
        row = [str(shards), median_cell(rounds, cpu), ratio_cell(ratio) if shards > 1 else ""]
        rows.append([*row, median_cell(rounds, "wake_ups_per_request"), median_cell(rounds, "system_calls_per_request", 1)])
    return table(rows)


def write(setup: Json, parts: Mapping[str, Any]) -> str:
    scenarios = list(results_figures.of_scenarios(parts["scenarios"])) if parts["scenarios"] else []
    reads = list(results_figures.of_reads(parts["reads"])) if parts["reads"] else []
    return Template(TEMPLATE.read_text()).substitute(
        setup,
        build="built as by `cargo install`" if setup["is_default_build"] else "as given with `--binary`",
        chart=results_chart.FILE,
        kafka_wins=kafka_wins([*scenarios, *reads]),
        disks=disks_table(parts["disks"]) if parts["disks"] else NOT_MEASURED,
        scenarios=scenarios_section(parts["scenarios"], scenarios) if parts["scenarios"] else NOT_MEASURED,
        reads=comparisons_table(reads) if reads else NOT_MEASURED,
        shards=shards_table(parts["shards"]) if parts["shards"] else NOT_MEASURED,
    )
