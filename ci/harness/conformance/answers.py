"""Asks Apache Kafka and Millrace the same, and compares their answers field by field.

The requests are in ci/clients/answers/requests; `answers_script.py` tells how they are written. What may differ, and why, is in
`answers_allowed.py`. With `--broker kafka` Kafka is compared with itself, which shows whether the requests are sound.

With `--rights` those who ask may do little; see `answers_rights.py`.

With `--nodes 3` both are clusters. The first node of each leads all partitions, and so coordinates everything, which makes the same
flows comparable; those marked `nodes` also ask the others.
"""

import argparse
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase

import answers_rights
import answers_script
import broker
import cluster
import install
from answers_allowed import ALLOWED, AMONG_KAFKAS, AMONG_NODES, OF_RIGHTS
from answers_compare import Judge
from answers_open import OPEN, OPEN_AMONG_NODES
from answers_rights import AsUser
from answers_run import Asker, Outcome, Running, lead_all
from answers_script import Flow
from paths import LOGS

Broker = broker.Kafka | broker.Millrace | cluster.Cluster

# Most of their time flows wait: for coordinators, sessions and disks.
AT_A_TIME = 6
SLOWEST = 3
# Both brokers have these, so that they answer alike, and so that what ends by itself does so soon.
SETTINGS = {
    "group.initial.rebalance.delay.ms": "100",
    "group.min.session.timeout.ms": "500",
    "group.consumer.min.session.timeout.ms": "500",
    "group.consumer.min.heartbeat.interval.ms": "100",
    "group.consumer.heartbeat.interval.ms": "400",
    "group.streams.min.session.timeout.ms": "500",
    "group.streams.min.heartbeat.interval.ms": "100",
    "group.streams.heartbeat.interval.ms": "400",
    "log.retention.check.interval.ms": "500",
    "log.cleaner.backoff.ms": "500",
    # No waits before a broker looks for what is due.
    "group.consumer.assignment.interval.ms": "0",
    "group.share.assignment.interval.ms": "0",
    "group.streams.assignment.interval.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "200",
    "log.initial.task.delay.ms": "500",
    # In a cluster Millrace has three where nobody says how many.
    "default.replication.factor": "1",
}
ALONE = {"share.coordinator.state.topic.replication.factor": "1", "share.coordinator.state.topic.min.isr": "1"}
# What Millrace does not have: replicas that may lead though they are behind.
KAFKA_FEATURES = {"eligible.leader.replicas.version": "0", "share.version": "2", "streams.version": "1"}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", choices=["millrace", "kafka"], default="millrace")
    parser.add_argument("--binary")
    parser.add_argument("--nodes", type=int, choices=[1, cluster.NODES], default=1, help="of each")
    parser.add_argument("--rights", action="store_true", help="as users who may do little")
    parser.add_argument("--long", action="store_true", help="also what takes long, and every flow with every version")
    parser.add_argument("--flow", action="append", metavar="NAME", help="these only (`*` stands for anything; repeatable)")
    return parser.parse_args()


def started(arguments: argparse.Namespace) -> dict[str, Broker]:
    """Both at the same time, as Kafka takes its while."""
    settings = SETTINGS if arguments.nodes > 1 else {**SETTINGS, **ALONE}
    options = broker.as_options(settings)

    def reference(name: str) -> Broker:
        if arguments.rights:
            return answers_rights.Kafka(name, settings, KAFKA_FEATURES)
        if arguments.nodes > 1:
            return cluster.Reference(name, settings, KAFKA_FEATURES)
        return broker.Kafka(name, settings=settings, features=KAFKA_FEATURES)

    if arguments.broker == "kafka":
        other = reference("answers-other")
    elif arguments.nodes > 1:
        other = cluster.Local("answers-millrace", arguments.binary, options)
    elif arguments.rights:
        other = answers_rights.Millrace("answers-millrace", arguments.binary, options)
    else:
        other = broker.Millrace("answers-millrace", arguments.binary, options=options)
    brokers = {"kafka": reference("answers-kafka"), "millrace": other}
    try:
        for process in brokers.values():
            process.start(wait=False)
        for process in brokers.values():
            process.wait_until_ready()
    except BaseException:
        for process in brokers.values():
            process.remove()
        raise
    return brokers


class Printer:
    """The lines that `tally.py` counts."""

    def __init__(self) -> None:
        self.ran = self.failed = 0

    def show(self, outcomes: list[Outcome]) -> None:
        for outcome in outcomes:
            self.ran += 1
            if outcome.faults:
                self.failed += 1
                print(f"FAIL {outcome.name}: {'; '.join(outcome.faults)}")
                print("".join(f"    {detail}\n" for detail in outcome.details), end="")
            else:
                print(f"ok {outcome.name}")
        sys.stdout.flush()


def main() -> int:
    arguments = parse()
    table = answers_script.served()
    folder = answers_script.RIGHTS if arguments.rights else answers_script.REQUESTS
    chosen = [flow for flow in answers_script.load(folder) if arguments.long or "long" not in flow.marks]
    # Those about a cluster of one node, and of several.
    left_out = "alone" if arguments.nodes > 1 else "nodes"
    chosen = [flow for flow in chosen if left_out not in flow.marks]
    if arguments.flow:
        chosen = [flow for flow in chosen if any(fnmatchcase(flow.name, name) for name in arguments.flow)]
    brokers = started(arguments)
    allowed = ALLOWED + (AMONG_KAFKAS if arguments.broker == "kafka" else OPEN)
    if arguments.nodes > 1:
        allowed += AMONG_NODES
        allowed += [] if arguments.broker == "kafka" else OPEN_AMONG_NODES
    allowed += OF_RIGHTS if arguments.rights else []
    judge = Judge(allowed)
    asker = Asker(install.asker(), LOGS / "answers-asker.log")
    printer = Printer()
    seconds: dict[str, float] = {}

    def run(flow: Flow, age: int, again: bool = False) -> list[Outcome]:
        dead = [side for side, process in brokers.items() if not process.alive()]
        if dead:
            return [Outcome(flow.name, [f"{dead[0]} has ended"])]
        running = (AsUser if arguments.rights else Running)(asker, addresses, judge, table, flow, age, again)
        begun = time.monotonic()
        outcomes = running.run()
        seconds[running.title] = time.monotonic() - begun
        return outcomes

    if arguments.rights:
        addresses = {side: [str(process.bootstrap), process.door] for side, process in brokers.items()}
    else:
        addresses = {side: str(process.bootstrap).split(",") for side, process in brokers.items()}
    try:
        if arguments.nodes > 1:
            lead_all(asker, addresses)
        turns = [(flow, age) for flow in chosen for age in answers_script.ages(flow, table, arguments.long)]
        for flow, age in turns:
            if "alone" in flow.marks:
                printer.show(run(flow, age))
        shared = [turn for turn in turns if "alone" not in turn[0].marks]
        with ThreadPoolExecutor(AT_A_TIME) as pool:
            first = list(pool.map(lambda turn: run(*turn), shared))
        for turn, outcomes in zip(shared, first):
            # Kafka's coordinators learn of a new topic some time after it is ready, and no request shows when. A request that changes
            # state cannot be repeated, so the whole flow is, once and without others beside it.
            differs = next((outcome for outcome in outcomes if outcome.faults), None)
            if differs:
                print(f"note repeating a flow that differed: {differs.name}: {differs.faults[0][:200]}")
            printer.show(run(*turn, again=True) if differs else outcomes)
        asker.end()
        for process in brokers.values():
            process.stop()
    finally:
        for process in brokers.values():
            process.remove()
    if not arguments.flow and arguments.broker != "kafka":
        outdated = judge.outdated(set(seconds))
        if arguments.nodes > 1 or arguments.rights:
            # The others are about flows that only one node has, and only its own users.
            outdated = [entry for entry in outdated if entry in AMONG_NODES + OPEN_AMONG_NODES + OF_RIGHTS]
        printer.show([Outcome(f"allowed/{entry.api}/{entry.path}", ["nothing differs there any more"]) for entry in outdated])
    slowest = sorted(seconds, key=lambda name: -seconds[name])[:SLOWEST]
    print(f"note {len(seconds)} flows; longest: {', '.join(f'{name} {seconds[name]:.0f} s' for name in slowest)}")
    print(f"ran {printer.ran}")
    return 1 if printer.failed else 0


if __name__ == "__main__":
    sys.exit(main())
