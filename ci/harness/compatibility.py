"""Fails if the previous release has a public Rust item, flag, setting, route, metric or JSON field that is now gone or different.

The Rust items come from the git history. The rest is in ci/releases/COMMIT/interfaces.json.xz, which --record writes from the
release's binary.
"""

import argparse
import sys
from collections.abc import Iterable
from contextlib import closing
from functools import partial
from pathlib import Path

import old_release
from compat import baseline, cluster_tour, flags, node_tour, rust_api, rust_build
from compat.facts import breaks
from paths import MILLRACE, ROOT
from report_lines import Lines, demand

BASELINE = ROOT / "ci" / "releases" / old_release.PREVIOUS / "interfaces.json.xz"
TOURS = {"flags": flags.probes, "node": node_tour.probes, "cluster": cluster_tour.probes}


def demand_none(found: Iterable[str]) -> None:
    seen = []
    for one in found:
        print(f"break: {one}", flush=True)
        seen.append(one)
    demand(not seen, f"{len(seen)} breaks of {old_release.PREVIOUS}: {'; '.join(seen[:5])}")


def check_rust() -> None:
    released, current = rust_api.describe(rust_build.released(old_release.PREVIOUS), rust_build.current())
    demand(released, "rustdoc found no public items")
    demand_none(breaks(released, current))


def check_tour(name: str, binary: Path) -> None:
    with closing(TOURS[name](binary)) as probes:
        demand_none(baseline.compare(baseline.load(BASELINE)[name], probes))


def record(names: list[str]) -> None:
    recorded = {name: baseline.record(partial(tour, old_release.binary())) for name, tour in TOURS.items() if name in names}
    baseline.save(BASELINE, (baseline.load(BASELINE) if BASELINE.exists() else {}) | recorded)


def main() -> int:
    cases = ["rust", *TOURS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", default="millrace", choices=["millrace"])
    parser.add_argument("--binary", type=Path, default=MILLRACE)
    parser.add_argument("--only", nargs="+", choices=cases, default=cases)
    parser.add_argument("--record", action="store_true", help="write the baseline instead of checking against it")
    arguments = parser.parse_args()
    if arguments.record:
        record(arguments.only)
        return 0
    lines = Lines()
    for name in arguments.only:
        lines.case(name, check_rust if name == "rust" else partial(check_tour, name, arguments.binary.resolve()))
    return lines.finish()


if __name__ == "__main__":
    sys.exit(main())
