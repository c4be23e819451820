"""Runs three brokers of Millrace and of Apache Kafka in turn on this machine: how soon writes go on after a kill, and the load they take.

Knows no figure of a single broker. Every record is acknowledged by all replicas in sync (`acks=all`).
"""

import argparse
import base64
import json
import math
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import broker
import brokers
import coordinators
import install
import jvm
import shell
import stats
import steady_state
import targets
import text
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from steady_state import Json, PageCache, Running, Timing

ROOT = Path(__file__).resolve().parents[2]
NODES = (1, 2, 3)
TOPIC = "failover"
# A record of each of so many partitions, spread over the topic, has to be acknowledged again.
SAMPLED = 10
EVERY_SECONDS = 0.005
WAIT_SECONDS_MAX = 120
# The kind of cluster that serves each variant.
KINDS = {"millrace": "millrace", "millrace-cached": "millrace", "millrace-tls": "millrace-tls", "kafka": "kafka", "kafka-flush": "kafka"}
TOPIC_CONFIGS = {variant.name: variant.topic_configs for variant in brokers.variants("any")}
FIGURES = {"mib_per_second": "MiB/s", "p50_ms": "p50, ms", "p99_ms": "p99, ms", "cpu_seconds_per_gib": "CPU s/GiB of all brokers"}


class Node(broker.Process):
    def __init__(self, name, folder, port):
        super().__init__(name)
        self.folder, self.port = Path(folder) / name, port
        self.folder.mkdir()

    def find_bootstrap(self, _output):
        return f"127.0.0.1:{self.port}"


class Millrace(Node):
    def __init__(self, number, folder, ports, peers, binary, settings):
        super().__init__(f"millrace-{number}", folder, ports[number - 1])
        seeds = ",".join(f"127.0.0.1:{peer}" for peer in peers)
        own = f"127.0.0.1:{peers[number - 1]}"
        self.options = ["--cluster-seeds", seeds, "--peer-listen", own, "--shards", "1", "--memory", "512MiB"]
        self.options += broker.as_options(brokers.PROMPT_DELETION | settings)
        # By default the only shard of every node would run on the first CPU, while Apache Kafka's threads use all.
        cpus = sorted(os.sched_getaffinity(0))
        self.options += ["--cpus", str(cpus[number % len(cpus)])]
        self.binary = binary

    def command(self):
        listen = ["--listen", f"127.0.0.1:{self.port}", "--admin-listen", "127.0.0.1:0"]
        return [self.binary, "serve", "--data-dir", self.folder / "data", *listen, *self.options]


class Kafka(Node):
    def __init__(self, number, folder, ports, peers, identity, more_settings):
        super().__init__(f"kafka-{number}", folder, ports[number - 1])
        voters = ",".join(f"{id}@127.0.0.1:{peer}" for id, peer in zip(NODES, peers))
        self.properties = self.folder / "server.properties"
        settings = {
            "process.roles": "broker,controller",
            "node.id": number,
            "controller.quorum.voters": voters,
            "listeners": f"PLAINTEXT://127.0.0.1:{self.port},CONTROLLER://127.0.0.1:{peers[number - 1]}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{self.port}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "log.dirs": self.folder / "log",
            "default.replication.factor": len(NODES),
            **brokers.PROMPT_DELETION,
            **more_settings,
        }
        self.properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        storage = self.java("kafka.tools.StorageTool", "format", f"--cluster-id={identity}")
        shell.must_run([*storage, "-c", self.properties], self.log, 120)

    def java(self, *arguments):
        return jvm.command(install.REFERENCE_LIBS, jvm.BROKER_HEAP, *arguments)

    def command(self):
        return self.java("kafka.Kafka", self.properties)


class Cluster:
    """Three brokers with fresh data."""

    def __init__(self, kind, binary, settings=None):
        self.folder = Path(tempfile.mkdtemp(prefix="clusters-"))
        ports = [broker.free_port() for _ in range(2 * len(NODES))]
        clients, peers = ports[:3], ports[3:]
        identity = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        make = Kafka if kind == "kafka" else Millrace
        self.kind = kind
        self.nodes = {n: make(n, self.folder, clients, peers, identity if kind == "kafka" else binary, settings or {}) for n in NODES}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in clients)
        if kind == "millrace-tls":
            certificates = self.folder / "certificates"
            shell.must_run([binary, "cluster", "authority", certificates, "--nodes", "127.0.0.1"], self.nodes[1].log, 60)
            for node in self.nodes.values():
                node.options += ["--peer-identity", certificates / "127.0.0.1.pem"]

    def __enter__(self):
        for node in self.nodes.values():
            node.start(wait=False)
        for node in self.nodes.values():
            node.wait_until_ready()
        return self

    def __exit__(self, *_):
        for node in self.nodes.values():
            node.end()
        shutil.rmtree(self.folder, ignore_errors=True)

    def running(self) -> Running:
        return Running([node.process.pid for node in self.nodes.values()], self.folder)


def wait(what, holds):
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not (found := holds()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"not in time: {what}")
        time.sleep(0.05)
    return found


class Failover:
    """A topic whose partitions are all led by one node, and a producer that never stops."""

    def __init__(self, cluster, partitions):
        self.cluster, self.partitions = cluster, partitions
        self.admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 2})
        wait("all brokers are there", lambda: len(self.admin.list_topics(timeout=10).brokers) == len(NODES))
        topic = NewTopic(TOPIC, partitions, replica_assignment=[list(NODES)] * partitions)
        self.admin.create_topics([topic])[TOPIC].result(WAIT_SECONDS_MAX)
        self.sampled = sorted({partitions * n // SAMPLED for n in range(SAMPLED)})
        self.acknowledged = dict.fromkeys(self.sampled, 0.0)
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.send, daemon=True)
        self.thread.start()

    def send(self):
        settings = {
            "bootstrap.servers": self.cluster.bootstrap,
            "acks": "all",
            "linger.ms": 0,
            "retry.backoff.ms": 20,
            "retry.backoff.max.ms": 100,
            "reconnect.backoff.ms": 20,
            "reconnect.backoff.max.ms": 100,
            "message.timeout.ms": 300_000,
            "log_level": 2,
        }
        producer = Producer(settings)

        def delivered(error, message, sent):
            if error is None:
                at = message.partition()
                self.acknowledged[at] = max(self.acknowledged[at], sent)

        while not self.stopping.is_set():
            for partition in self.sampled:
                now = time.monotonic()
                producer.produce(TOPIC, b"x" * 100, partition=partition, on_delivery=lambda e, m, at=now: delivered(e, m, at))
            producer.poll(EVERY_SECONDS)
        producer.flush(10)

    def leader(self):
        """The node that leads all partitions, once all replicas are in sync."""

        def one():
            partitions = self.admin.list_topics(TOPIC, timeout=10).topics[TOPIC].partitions.values()
            leaders = {p.leader for p in partitions}
            whole = all(len(p.isrs) == len(NODES) for p in partitions)
            # Millrace gives leaderships back to the first replicas; Kafka does so after minutes.
            settled = leaders == {NODES[0]} or (self.cluster.kind == "kafka" and len(leaders) == 1)
            return leaders.pop() if whole and settled and -1 not in leaders else None

        return wait("one node leads all", one)

    def kill(self):
        """Seconds from SIGKILL of the leader until a later record of each sampled partition is acknowledged."""
        node = self.cluster.nodes[self.leader()]
        time.sleep(0.5)
        killed = time.monotonic()
        node.kill()
        self.until(killed)
        took = time.monotonic() - killed
        node.start()
        return took

    def until(self, killed):
        deadline = killed + WAIT_SECONDS_MAX
        while min(self.acknowledged.values()) <= killed:
            if time.monotonic() > deadline:
                raise TimeoutError("nothing is acknowledged any more")
            time.sleep(0.001)

    def stop(self):
        self.stopping.set()
        self.thread.join()


def kill_coordinators(cluster, kills):
    """The seconds to the next heartbeat, commit and transaction after each kill."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 2})
    wait("all brokers are there", lambda: len(admin.list_topics(timeout=10).brokers) == len(NODES))
    admin.create_topics([NewTopic(TOPIC, 1, len(NODES))])[TOPIC].result(WAIT_SECONDS_MAX)

    def whole():
        partitions = [p for topic in admin.list_topics(timeout=10).topics.values() for p in topic.partitions.values()]
        return all(len(p.isrs) == len(NODES) and p.leader in p.isrs for p in partitions)

    took = []
    for _ in range(kills):
        wait("all replicas are in sync", whole)
        took.append(coordinators.measure(cluster))
    return {name: [one[name] for one in took] for name in took[0]}


def read_scenario(generator, name):
    with tempfile.TemporaryDirectory(prefix="scenario-") as folder:
        out = Path(folder) / "scenario.json"
        done = subprocess.run([generator, "perf", "scenarios", name, "--json", out], capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(done.stderr.strip())
        return {**json.loads(out.read_text())[0], "origin": name}


def start_for(stack: ExitStack, kind: str, binary: Path, scenario: Json) -> Cluster:
    if scenario["broker"]["flush-delay-ms"]:
        raise RuntimeError(f"{scenario['name']} needs a slow disk, which only perf/compare emulates")
    cluster = stack.enter_context(Cluster(kind, binary, scenario["broker"]["settings"]))
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 2})
    wait("all brokers are there", lambda: len(admin.list_topics(timeout=10).brokers) == len(NODES))
    return cluster


def warm_up(cluster: Cluster, variant: str, generator: Path, scenario: Json) -> Callable[[], dict[str, float]]:
    """Returns the function that measures one round."""
    running, run = cluster.running(), partial(load, cluster, variant, generator, scenario)
    warm = running.run_warm(partial(run, steady_state.warm_up_timing(scenario)))
    cache = PageCache.read()
    # The replicas share one page cache.
    share = cache._replace(dirty_bytes_max=cache.dirty_bytes_max // len(NODES))
    timing = steady_state.timing(scenario, warm, variant == "kafka", share)

    def measure() -> dict[str, float]:
        measured = running.run_warm(partial(run, timing))
        if measured["failures"]:
            raise RuntimeError(f"{scenario['name']} on {variant}: {'; '.join(measured['failures'])}")
        produced = measured["result"]["produced"]
        rate, latency = produced["mib_per_second"], produced["latency"]
        # The lead-in is like the rest.
        gib = rate * sum(timing) / 1024
        return dict(zip(FIGURES, (rate, latency["p50_us"] / 1000, latency["p99_us"] / 1000, measured["cpu_seconds"] / gib)))

    return measure


def load(cluster: Cluster, variant: str, generator: Path, scenario: Json, timing: Timing) -> Json:
    out = cluster.folder / "report.json"
    out.unlink(missing_ok=True)
    command = [generator, "perf", "run", scenario["origin"], "--against", f"{variant}={cluster.bootstrap.split(',')[0]}"]
    command += ["--warm-up", timing.lead_in, "--duration", timing.duration, "--ceiling", 1, "--json", out]
    command += [f"--topic-config={name}={value}" for name, value in TOPIC_CONFIGS.get(variant, ())]
    pids = cluster.running().pids
    before = jvm.cpu_seconds(pids)
    done = subprocess.run([str(part) for part in command], capture_output=True, text=True, timeout=sum(timing) + 300, check=False)
    runs = json.loads(out.read_text())["scenarios"][0]["runs"] if out.exists() else []
    if not runs:
        raise RuntimeError(f"{scenario['name']}: {done.stdout[-500:]}{done.stderr[-500:]}")
    return {**runs[0], "cpu_seconds": jvm.cpu_seconds(pids) - before}


def compare_loads(variants, binary, scenarios, rounds):
    """Runs each scenario on each variant in turn, on clusters that keep running, and prints the figures and the targets."""
    found = {}
    for name in scenarios:
        scenario = read_scenario(binary, name)
        with ExitStack() as stack:
            clusters = {kind: start_for(stack, kind, binary, scenario) for kind in kinds_of(variants)}
            loads = {variant: warm_up(clusters[KINDS[variant]], variant, binary, scenario) for variant in variants}
            for number in range(1, rounds + 1):
                for variant, measure in loads.items():
                    one = measure()
                    shown = "{mib_per_second:.1f} MiB/s, p50 {p50_ms:.2f} ms, p99 {p99_ms:.2f} ms, {cpu_seconds_per_gib:.1f} CPU s/GiB"
                    print(f"{variant} {name}, round {number}: {shown.format(**one)}", flush=True)
                    for metric, value in one.items():
                        found.setdefault((name, metric), {}).setdefault(variant, []).append(value)
    if found:
        checked = targets.check([], found, rounds, {"kafka": "Apache Kafka"}, targets.CLUSTER_TARGETS)
        print(f"\n{text.pairings_table(found, FIGURES)}\n\n{text.targets_table(checked)}\n", flush=True)


def kinds_of(variants: list[str]) -> list[str]:
    return list(dict.fromkeys(KINDS[variant] for variant in variants))


def measure_build(
    binary: Path, generator: Path, scenarios: list[str], partitions: list[int], kills: int, coordinator_kills: int
) -> dict[str, float]:
    """One round of one build. Every figure is a rate, so that higher is better."""
    rates = {}
    for name in scenarios:
        scenario = read_scenario(generator, name)
        with ExitStack() as stack:
            measure = warm_up(start_for(stack, "millrace", binary, scenario), "millrace", generator, scenario)
            rates[f"{name}, MiB/s"] = measure()["mib_per_second"]
    for count in partitions:
        with Cluster("millrace", binary) as cluster:
            failover = Failover(cluster, count)
            took = [failover.kill() for _ in range(kills)]
            failover.stop()
        rates[f"failover of {count} partitions, 1/s"] = 1 / stats.median(took)
    if coordinator_kills:
        with Cluster("millrace", binary) as cluster:
            for name, seconds in kill_coordinators(cluster, coordinator_kills).items():
                rates[f"failover of a coordinator, next {name}, 1/s"] = 1 / stats.median(seconds)
    return rates


def compare_builds(arguments: argparse.Namespace) -> None:
    """Measures two builds in alternating order with the same load generator, and prints the ratio of each figure."""
    scenarios = [name for name in arguments.scenarios.split(",") if name]
    partitions = [int(count) for count in arguments.partitions.split(",") if count]
    kills = max(1, arguments.kills // arguments.rounds)
    coordinator_kills = math.ceil(arguments.coordinator_kills / arguments.rounds)
    new: list[dict[str, float]] = []
    old: list[dict[str, float]] = []
    builds = [(arguments.binary, new), (arguments.baseline, old)]
    for _ in range(arguments.rounds):
        for binary, rounds in builds:
            rounds.append(measure_build(binary, arguments.binary, scenarios, partitions, kills, coordinator_kills))
        builds.reverse()
    for name in new[0]:
        ours, theirs = [one[name] for one in new], [one[name] for one in old]
        ratio = stats.ratio(ours, theirs)
        interval = f" [{ratio.low:.2f}, {ratio.high:.2f}]" if ratio.low is not None else ""
        verdict = stats.verdict(ratio, ">=", targets.OF_BASELINE)
        medians = f"{stats.median(ours):.3g} against {stats.median(theirs):.3g}"
        print(f"{name}: {medians}, {ratio.ratio:.2f}x{interval}; {targets.OF_BASELINE}x is {verdict}", flush=True)


def main():
    # The brokers have sessions of their own, and would outlive this process.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    signal.signal(signal.SIGINT, lambda *_: sys.exit("interrupted"))
    parser = argparse.ArgumentParser(prog="perf/compare-clusters", description=__doc__)
    parser.add_argument("--binary", type=Path, default=ROOT / "target" / "dist" / "millrace")
    parser.add_argument("--brokers", default="millrace,millrace-cached,kafka,kafka-flush", help="separated by commas; with millrace-tls, links between nodes are encrypted (default: %(default)s)")
    parser.add_argument("--kills", type=int, default=30, help="of the leader, for each topic (default: %(default)s)")
    parser.add_argument("--partitions", default="1,1000", help="of the topics whose leader is killed (default: %(default)s)")
    parser.add_argument("--coordinator-kills", type=int, default=30, help="of a group's coordinator (default: %(default)s)")
    parser.add_argument("--scenarios", default="max-throughput,default-batches,fixed-20mb,one-record", help="default: %(default)s")
    parser.add_argument("--baseline", type=Path, help="another build of Millrace to compare --binary with, instead of --brokers")
    rounds = f"of each scenario; verdicts need {stats.ROUNDS_MIN} (default: 1; with --baseline {stats.ROUNDS_MIN}, which share the kills)"
    parser.add_argument("--rounds", type=int, help=rounds)
    arguments = parser.parse_args()
    if arguments.rounds is None:
        arguments.rounds = stats.ROUNDS_MIN if arguments.baseline else 1
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    for binary in filter(None, [arguments.binary, arguments.baseline]):
        if not shutil.which(binary):
            parser.error(f"{binary} is not an executable file; build one with `cargo build --profile dist -p millrace`")
    if arguments.baseline:
        compare_builds(arguments)
        return
    variants = arguments.brokers.split(",")
    if unknown := [name for name in variants if name not in KINDS]:
        parser.error(f"--brokers: unknown variant {', '.join(unknown)}; choose from {', '.join(KINDS)}")
    kinds = kinds_of(variants)
    if "kafka" in kinds:
        install.reference_broker()
    compare_loads(variants, arguments.binary, [name for name in arguments.scenarios.split(",") if name], arguments.rounds)
    for kind in kinds:
        for partitions in map(int, filter(None, arguments.partitions.split(","))):
            with Cluster(kind, arguments.binary) as cluster:
                failover = Failover(cluster, partitions)
                took = [failover.kill() for _ in range(arguments.kills)]
                failover.stop()
            middle = stats.spread(took)
            what = f"{kind}, leader of {partitions} partitions killed {arguments.kills} times"
            print(f"{what}: median {middle.median:.3f} s, worst {middle.high:.3f} s", flush=True)
        if arguments.coordinator_kills:
            with Cluster(kind, arguments.binary) as cluster:
                took = kill_coordinators(cluster, arguments.coordinator_kills)
            for name, seconds in took.items():
                middle = stats.spread(seconds)
                what = f"{kind}, coordinator killed {arguments.coordinator_kills} times, next {name}"
                print(f"{what}: median {middle.median:.3f} s, worst {middle.high:.3f} s", flush=True)


if __name__ == "__main__":
    main()
