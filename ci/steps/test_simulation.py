"""The steps that run the simulator and the model of replication."""

import pytest
from cargo_build import BUILD_SECONDS_MAX
from steps import CARGO_LANE, Gate, step

pytestmark = CARGO_LANE

# For each kind of run, the seeds of `ci/test` and of `--full`. They start at 0; `ci/night` runs more, from a random seed.
SEEDS = {
    "": (30, 60),
    "--cluster": (10, 10),
    "--disks": (0, 15),
    "--cluster --disks": (0, 2),
    "--cluster --operations": (0, 2),
    "--cluster --durability": (0, 3),
    "--cluster --availability": (0, 2),
    "--cluster --defaults": (0, 2),
    "--cluster --mirroring": (0, 3),
    "--cluster --tiered": (0, 2),
}
KINDS = [
    pytest.param(kind, id="-".join(kind.replace("--", "").split()) or "node", marks=() if quick else pytest.mark.slow)
    for kind, (quick, _) in SEEDS.items()
]


@step(Gate.QUICK, BUILD_SECONDS_MAX)
@pytest.mark.parametrize("kind", KINDS)
def test_sim(run, tally, full, kind):
    """histories of a simulated node, and of clusters (ci/sim)"""
    seeds = SEEDS[kind][full]
    tally.count_seeds(*run("ci/sim", "--seeds", seeds, *kind.split()), seeds)


@step(Gate.FULL, BUILD_SECONDS_MAX)
def test_known_seeds(run, tally):
    """each injected bug is detected at its known seed (ci/sim --known-seeds)"""
    tally.count_lines(*run("ci/sim", "--known-seeds"))


@step(Gate.NIGHT, BUILD_SECONDS_MAX)
@pytest.mark.parametrize("options", [["--costs"], ["--churn", "365"]], ids=["sizes", "churn"])
def test_costs(run, tally, options):
    """I/O, messages, sockets and memory grow no faster than the work, and level off in a year of churn (ci/sim --costs, --churn)"""
    tally.count_seeds(*run("ci/sim", *options), 1)


@step(Gate.NIGHT, BUILD_SECONDS_MAX)
@pytest.mark.parametrize("options", [["--seeds", "1000"], ["--cluster", "--seeds", "500"]], ids=["node", "cluster"])
def test_plants(run, tally, options):
    """injected bugs, each of which the simulation has to catch within so many seeds (ci/sim --plants)"""
    tally.count_injected_bugs(*run("ci/sim", "--plants", *options))


@step(Gate.NIGHT, BUILD_SECONDS_MAX)
def test_model(run, tally):
    """the model of replication holds with all of its rules, and fails without each (ci/model/run)"""
    tally.count_lines(*run("ci/model/run"))
