"""Runs scenarios against brokers in turn, round by round, and gathers what the load generator reports.

Knows the command lines of `millrace` and how brokers are started; figures it takes as they come.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import brokers
import figures
import install
import loop_disk
import minimal_server
import page_cache
import starts
import steady_state
from broker import BrokerFailed
from secured import Secured
from shell import CommandFailed
from steady_state import Json, PageCache, Running, Timing

GIB = 1 << 30
# Of a run's time the machine may have stood still for so much. A run with more of it is made again, so many times in all.
STALLED_MAX = 0.01
ATTEMPTS_MAX = 3
# A run is given up after so much longer than it should take.
OVERTIME_SECONDS = 900
# Of the minimal server, for each number of commits in flight.
CALIBRATION = Timing(1, 3)
QUICK_SECONDS = 4
# Less, and a thousand new partitions are all that is measured.
QUICK_WARM_UP_SECONDS = 3
QUICK_HISTORY_BYTES = GIB


@dataclass
class Options:
    binary: Path
    folder: Path
    log: Path
    rounds: int
    quick: bool
    broker_cpu: int
    load_cpu: int
    memory: str
    free_gib: float
    # With TLS, a login, access control and a quota.
    secure: bool = False


class Comparison:
    def __init__(self, options, variants):
        self.options = options
        self.variants = [one for one in variants if one.name != brokers.MINIMAL]
        self.minimal = next((one for one in variants if one.name == brokers.MINIMAL), None)
        self.failures = []
        self.folder = Path(tempfile.mkdtemp(prefix="compare-", dir=options.folder))
        self.secured = Secured(self.folder, options.binary) if options.secure else None
        # Apache Kafka outlives a scenario, so that the next one finds most code compiled.
        self.kafka: brokers.Kafka | None = None

    def stop_kafka(self) -> None:
        if self.kafka:
            self.kafka.remove()
            self.kafka = None

    def remove(self):
        self.stop_kafka()
        shutil.rmtree(self.folder, ignore_errors=True)

    def say(self, text):
        print(text, file=sys.stderr, flush=True)

    def perf(self, *arguments, seconds_max=OVERTIME_SECONDS):
        """One call of the load generator, on its core; its report, and what it said."""
        environment = self.secured.environment() if self.secured else None
        out = self.folder / "report.json"
        out.unlink(missing_ok=True)
        # In front: behind the arguments there may be another command.
        command = ["taskset", "-c", self.options.load_cpu, self.options.binary, "perf", "--json", out, *arguments]
        command = [str(part) for part in command]
        try:
            done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=seconds_max, stdin=subprocess.DEVNULL)
        except subprocess.TimeoutExpired:
            raise RuntimeError(f"not done after {seconds_max} s: {' '.join(command)}") from None
        # Where it fails with figures, the report says why they do not count.
        if not out.exists():
            raise RuntimeError(f"{' '.join(command)}: {done.stderr.strip() or done.stdout.strip()}")
        return json.loads(out.read_text())

    def limits(self):
        self.say("the machine's own limits")
        seconds = 1 if self.options.quick else 3
        cores = ["--receiver-cpu", self.options.broker_cpu, "--sender-cpu", self.options.load_cpu]
        return self.perf("limits", "--dir", self.folder, "--duration", seconds, *cores)

    def broker(self, variant, folder=None, needs=None, pinned=True):
        """Not started yet; it is within a `with`."""
        o = self.options
        folder = folder or self.folder
        cpu = o.broker_cpu if pinned else None
        if variant.kafka:
            return brokers.Kafka(variant.name, folder, cpu, o.log, needs, self.folder, self.secured)
        binary = variant.binary or o.binary
        return brokers.Millrace(variant.name, folder, cpu, o.log, binary, o.memory, needs, self.secured, variant.flags)

    @contextmanager
    def guarded(self, what):
        """A failure is kept and ends nothing else."""
        try:
            yield
        except (BrokerFailed, CommandFailed, RuntimeError, OSError, AssertionError, install.Missing, subprocess.TimeoutExpired) as why:
            # A broker's own words follow in more lines; they are in its log.
            said = (str(why) or repr(why)).splitlines()
            more = f" (see {self.options.log})" if len(said) > 1 else ""
            self.failures.append(f"{what}: {said[0]}{more}")
            self.say(f"    FAILED: {said[0]}{more}")

    def enough_room(self):
        free = shutil.disk_usage(self.folder).free / GIB
        if free < self.options.free_gib:
            wanted = f"a run may take {self.options.free_gib:g}"
            raise RuntimeError(f"only {free:.0f} GiB are free in {self.options.folder}, and {wanted}")

    def start_brokers(self, stack: ExitStack, directory: Path, needs: brokers.Needs, pinned: bool = True) -> dict:
        """The running broker of each variant. Variants that differ only in topic configs share one."""
        is_reusable = pinned and directory == self.folder
        if self.kafka and not (is_reusable and self.kafka.needs == needs):
            self.stop_kafka()
        processes, started = {}, {}
        for variant in self.variants:
            program = (variant.kafka, variant.binary, variant.flags)
            if variant.kafka and self.kafka:
                processes[program] = self.kafka
            elif program not in processes:
                process = processes[program] = self.broker(variant, directory, needs, pinned)
                if self.secured:
                    process.dial = self.secured.dial
                if variant.kafka and is_reusable:
                    self.kafka = process.__enter__()
                else:
                    stack.enter_context(process)
                if self.secured:
                    self.secured.admit_load(process.bootstrap)
            started[variant] = processes[program]
        return started

    def scenario(self, scenario, report):
        """All rounds of one scenario, on brokers that keep running: A B C D, A B C D, ..."""
        failures_before = len(self.failures)
        with self.guarded(scenario["name"]), ExitStack() as stack:
            self.enough_room()
            loads = self.prepare(stack, scenario)
            for number in range(self.options.rounds):
                for variant, load in loads.items():
                    what = f"{scenario['name']}, round {number + 1}, {variant.label}"
                    self.say(f"  {what}")
                    with self.guarded(what):
                        try:
                            run = self.run_unstalled(load)
                        except RuntimeError as error:
                            report["errors"].append({"broker": variant.name, "error": str(error)})
                            raise
                        report["runs"].append({**run, "round": number})
                        self.failures += [f"{what}: {why}" for why in run["failures"]]
        if len(self.failures) > failures_before:
            # The broker may have died, or still have the topics of a failed run.
            self.stop_kafka()

    def prepare(self, stack: ExitStack, scenario: Json) -> dict[brokers.Variant, Callable[[], Json]]:
        """Starts and warms up the brokers. Returns for each variant the function that measures one round."""
        directory = self.folder
        if file_system := scenario["disk"]["file-system"]:
            loop_disk.demand(file_system)
            size = parse_size(scenario["disk"]["size"] or "8GiB")
            directory = stack.enter_context(loop_disk.LoopDisk(self.folder, file_system, size)).dir
        needs = brokers.Needs(scenario["broker"]["settings"], scenario["broker"]["flush-delay-ms"])
        started = self.start_brokers(stack, directory, needs)
        warm_ups = {variant: partial(self.warm_up, scenario, variant, process) for variant, process in started.items()}
        if self.minimal and not self.secured and minimal_server.supports(scenario):
            warm_ups[self.minimal] = partial(self.calibrate_minimal, scenario, directory)
        loads = {}
        for variant, warm_up in warm_ups.items():
            what = f"{scenario['name']}, warm-up, {variant.label}"
            self.say(f"  {what}")
            with self.guarded(what):
                loads[variant] = warm_up()
        return loads

    def warm_up(self, scenario: Json, variant: brokers.Variant, process: brokers.Pinned) -> Callable[[], Json]:
        running = Running([process.process.pid], process.data_dir)
        load = partial(self.run_once, scenario, variant, process)
        short = steady_state.warm_up_timing(scenario)
        if variant.kafka and not self.options.quick:
            with running.unpinned():
                running.run_warm(partial(load, short))
        warm = self.run_warm(running, partial(load, short))
        fills_page_cache = variant.uses_page_cache
        if fills_page_cache and not self.options.quick and steady_state.only_produces_at_maximum(scenario):
            evicting = partial(self.run_evicting, load, process.data_dir)
            trial = self.run_warm(running, partial(evicting, short))
            kept, evicted = (run["result"]["produced"]["mib_per_second"] for run in (warm, trial))
            self.say(f"    {kept:.0f} MiB/s, and {evicted:.0f} MiB/s with its page cache evicted; measuring the faster way")
            if evicted > kept:
                load, warm, fills_page_cache = evicting, trial, False
        timing = steady_state.timing(scenario, warm, fills_page_cache, PageCache.read())
        return partial(self.run_warm, running, partial(load, timing))

    def run_evicting(self, load: Callable[[Timing], Json], directory: Path, timing: Timing) -> Json:
        with page_cache.evicting(directory, self.options.load_cpu):
            return {**load(timing), "evicts_page_cache": True}

    def run_warm(self, running: Running, load: Callable[[], Json]) -> Json:
        return running.run(load)[0] if self.options.quick else running.run_warm(load)

    def calibrate_minimal(self, scenario: Json, directory: Path) -> Callable[[], Json]:
        """Finds the best number of commits in flight. Every run gets a new server, and so a new log."""
        o = self.options

        def load(commits: int, timing: Timing) -> Json:
            with minimal_server.MinimalServer(directory, o.broker_cpu, o.log, o.binary, scenario, commits) as process:
                run = self.run_once(scenario, self.minimal, process, timing)
            os.sync()
            return {**run, "commits_in_flight": commits}

        trials = [load(commits, CALIBRATION) for commits in minimal_server.COMMITS_IN_FLIGHT]
        metric = figures.of_merit(trials)
        best = (min if metric.less else max)(trials, key=metric.value)
        duration = steady_state.timing(scenario, best, False, PageCache.read()).duration
        return partial(load, best["commits_in_flight"], Timing(CALIBRATION.lead_in, duration))

    def run_unstalled(self, load):
        """Calls `load`, again where the machine stood still; where it always does, the figures of the last do not count."""
        for attempt in range(1, ATTEMPTS_MAX + 1):
            run = {**load(), "attempts": attempt}
            seconds = stalled_seconds(run)
            if not seconds:
                return run
            self.say(f"    the machine stood still for {seconds:.2f} s of it")
        run["failures"].append(f"the machine stood still for {seconds:.2f} s of the last of {attempt} runs")
        return run

    def run_once(self, scenario: Json, variant: brokers.Variant, process: brokers.Pinned, timing: Timing) -> Json:
        o = self.options
        arguments = ["run", scenario["origin"], "--against", f"{variant.name}={process.bootstrap},pid={process.process.pid}"]
        if o.quick:
            timing = Timing(min(timing.lead_in, QUICK_WARM_UP_SECONDS), min(timing.duration, QUICK_SECONDS))
            arguments += ["--history-max", QUICK_HISTORY_BYTES]
        arguments += ["--cpu", o.load_cpu, "--sink-cpu", o.broker_cpu, "--warm-up", timing.lead_in, "--duration", timing.duration]
        # Without --spin, which delays kernel workers on the generator's core and exhausts the CPU quota of a virtual machine.
        arguments += ["--ceiling", 1, *(["--keep-topics"] if variant == self.minimal else [])]
        for name, value in variant.topic_configs:
            arguments += ["--topic-config", f"{name}={value}"]
        found = self.perf(*arguments, seconds_max=sum(timing) + OVERTIME_SECONDS)["scenarios"][0]
        if found["errors"]:
            raise RuntimeError(found["errors"][0]["error"])
        return found["runs"][0]

    def others(self, names):
        """The parts that are no scenario; figures by (part, figure), then broker and round."""
        self.stop_kafka()
        found = {}
        for number in range(self.options.rounds):
            for name in names:
                for variant in self.variants:
                    what = f"{name}, round {number + 1}, {variant.label}"
                    with self.guarded(what):
                        for figure, value in starts.PARTS[name](self, variant):
                            by_broker = found.setdefault((name, figure), {})
                            by_broker.setdefault(variant.name, [None] * self.options.rounds)[number] = value
        return found


def stalled_seconds(run):
    """For how long the machine stood still, where that is too much."""
    result = run["result"]
    # What is read with an end may end early; a sample is of the broker, and so of the window.
    parts = [result[name] for name in ("produced", "consumed", "backfilled") if result[name]]
    window = max((part["seconds"] for part in parts), default=0)
    stalled = (result["stalls"] or {"seconds": 0})["seconds"]
    return stalled if stalled > STALLED_MAX * window else 0


def parse_size(text):
    for unit, shift in [("GiB", 30), ("MiB", 20), ("KiB", 10), ("B", 0), ("", 0)]:
        if text.endswith(unit):
            return int(text.removesuffix(unit)) << shift
    raise ValueError(text)


