"""Fails if an earlier release has a flag, setting, route, metric or JSON field that is now gone or different.

The interfaces of a release are in ci/releases/COMMIT/interfaces.json.xz, which --record writes from the previous release's binary.
"""

import argparse
import sys
from collections.abc import Iterable
from contextlib import closing
from functools import partial
from pathlib import Path

import old_release
from compat import baseline, cluster_tour, flags, mirror_tour, node_tour, tier_tour
from paths import MILLRACE, ROOT
from report_lines import Lines, demand

BASELINES = {name: ROOT / "ci" / "releases" / name / "interfaces.json.xz" for name in old_release.since("b729c33")}
TOURS = {
    "flags": flags.probes,
    "node": node_tour.probes,
    "cluster": cluster_tour.probes,
    "tier": tier_tour.probes,
    "mirror": mirror_tour.probes,
}
# Up to deecad1, DescribeConfigs reported Kafka's default for these broker settings instead of the value that applied.
MISREPORTED = [
    "default.replication.factor",
    "group.coordinator.rebalance.protocols",
    "group.share.max.record.lock.duration.ms",
    "group.share.min.record.lock.duration.ms",
    "metric.reporters",
    "process.roles",
    "sasl.enabled.mechanisms",
    "sasl.server.max.receive.size",
    "socket.request.max.bytes",
]
# Facts that have changed on purpose, by probe, with their values today. Each needs its step in bin/docs/changelog.md.
CHANGED = {"consume --help": {"--isolation default": "read_committed"}}
# The same, for three nodes only.
CHANGED_IN_CLUSTER = {probe: {"min.insync.replicas default": "2"} for probe in ("broker settings", "topic settings")}
# Undocumented aliases that were removed on purpose.
REMOVED_SPELLINGS = [
    "cluster decommission",
    "cluster rebalance",
    "cluster remove --give-up",
    "cluster replace --give-up",
    "consume -G name",
    "partition reassign",
    "produce --header-column a --key-column b --timestamp-column c --value-column d",
    "produce --input-format jsonl",
    "produce --value-schema latest",
    "topic describe --size",
    "topic list --size",
]


def demand_none(found: Iterable[str]) -> None:
    seen = []
    for one in found:
        print(f"break: {one}", flush=True)
        seen.append(one)
    demand(not seen, f"{len(seen)} breaks: {'; '.join(seen[:5])}")


def recording(release: str, tour: str) -> baseline.Observed:
    observed = baseline.load(BASELINES[release]).get(tour, {})
    for name in [] if release in old_release.since("02b0fc2") else MISREPORTED:
        observed.get("broker settings", {}).pop(f"{name} default", None)
    for line in REMOVED_SPELLINGS:
        observed.get("hidden spellings", {}).pop(line, None)
    changed = CHANGED | (CHANGED_IN_CLUSTER if tour == "cluster" else {})
    for probe in changed.keys() & observed.keys():
        observed[probe] |= changed[probe]
    return observed


def check_tour(name: str, binary: Path) -> None:
    released = baseline.merge(recording(release, name) for release in BASELINES)
    demand(released, f"no release has a recording of the tour {name}; run this program with --record")
    with closing(TOURS[name](binary)) as probes:
        demand_none(baseline.compare(released, probes))


def record(names: list[str]) -> None:
    recorded = {name: baseline.record(partial(tour, old_release.binary())) for name, tour in TOURS.items() if name in names}
    file = BASELINES[old_release.PREVIOUS]
    baseline.save(file, (baseline.load(file) if file.exists() else {}) | recorded)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", default="millrace", choices=["millrace"])
    parser.add_argument("--binary", type=Path, default=MILLRACE)
    parser.add_argument("--only", nargs="+", choices=TOURS, default=list(TOURS))
    parser.add_argument("--record", action="store_true", help="write the baseline instead of checking against it")
    arguments = parser.parse_args()
    if arguments.record:
        record(arguments.only)
        return 0
    lines = Lines()
    for name in arguments.only:
        lines.case(name, partial(check_tour, name, arguments.binary.resolve()))
    return lines.finish()


if __name__ == "__main__":
    sys.exit(main())
