"""Provides a demo with a broker, topics and worker processes, and removes them when the demo ends."""

import os
import re
import secrets
import select
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import IO

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic
from streaming import TIMEOUT_SECONDS, end_offsets, new_consumer, partitions_of

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
WAIT_SECONDS_MAX = 300
Process = subprocess.Popen[bytes]


class Stage:
    def __init__(self, cleanup: ExitStack) -> None:
        self._cleanup = cleanup
        self._source = Path(sys.argv[0]).parent
        self._running: dict[Process, str] = {}
        self.directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="millrace-example-")))
        # Names the consumer group and prefixes the topics, so that a run never touches existing ones.
        self.name = f"example-{secrets.token_hex(3)}"
        self.bootstrap = os.environ["EXAMPLE_BOOTSTRAP"] or self._start_broker()
        # Without logging, the client stays quiet when the broker stops. Failed requests still raise.
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})
        try:
            self.admin.list_topics(timeout=15)
        except KafkaException as error:
            sys.exit(f"error: no response from a broker at {self.bootstrap}: {error.args[0].str()}")
        print(f"Broker:      {self.bootstrap}\nTopics:      {self.name}.*\n")

    def _start_broker(self) -> str:
        command = [os.environ["EXAMPLE_BINARY"], "serve", "--data-dir", str(self.directory / "data")]
        command += ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--shards", "1", "--memory", "256MiB"]
        command += ["--log-level", "error", "--set", "group.initial.rebalance.delay.ms=0"]
        banner = self.directory / "broker.out"
        with banner.open("wb") as output:
            self._spawn("the broker", command, output)
        pattern = re.compile(r"listening on (\S+).*?admin on (http://[\d.:]+)[^\n]*\n", re.DOTALL)
        self.wait_for("the broker to start", lambda: bool(pattern.search(banner.read_text())))
        bootstrap, admin = pattern.findall(banner.read_text())[0]
        print(f"Web console: {admin}")
        return str(bootstrap)

    def _spawn(self, name: str, command: list[str], output: IO[bytes] | None = None) -> Process:
        # Variables meant for a real broker could make this one use its journal or join its cluster.
        env = {key: value for key, value in os.environ.items() if not key.startswith("MILLRACE_")}
        # The child inherits the mask, so Ctrl-C interrupts only this process, which then cleans up in order.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
        try:
            process = self._cleanup.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, env=env))
            self._cleanup.callback(process.kill)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        self._running[process] = name
        return process

    def topic(self, suffix: str, partitions: int, config: dict[str, str] | None = None) -> str:
        """Creates a topic and returns its full name."""
        name = f"{self.name}.{suffix}"
        self.admin.create_topics([NewTopic(name, partitions, config=config or {})])[name].result()
        if os.environ["EXAMPLE_BOOTSTRAP"]:
            self._cleanup.callback(lambda: self.admin.delete_topics([name])[name].result())
        self.wait_for(f"topic {name}", lambda: name in self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics)
        return name

    def start(self, script: str, *arguments: object) -> Process:
        """Starts a worker as `SCRIPT BOOTSTRAP GROUP ARGUMENTS...`."""
        return self._spawn(script, [sys.executable, str(self._source / script), self.bootstrap, self.name, *map(str, arguments)])

    def join(self, worker: Process, status: int = 0) -> None:
        """Waits for the worker to exit with this status; -N stands for signal N."""
        name = self._running.pop(worker)
        self.wait_for(f"{name} to exit", lambda: worker.poll() is not None)
        if worker.returncode != status:
            sys.exit(f"error: {name} exited with status {worker.returncode}")

    def _check_processes(self) -> None:
        for process, name in self._running.items():
            if process.poll() is not None:
                sys.exit(f"error: {name} exited with status {process.returncode}")

    def wait_for(self, event: str, happened: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not happened():
            self._check_processes()
            if time.monotonic() > deadline:
                sys.exit(f"error: timed out waiting for {event}")
            time.sleep(0.1)

    def wait_until_consumed(self, topic: str) -> None:
        """Waits until the workers' group has no lag."""
        with closing(new_consumer(self.bootstrap, self.name)) as consumer:
            partitions, ends = partitions_of(consumer, topic), end_offsets(consumer, topic)
            self.wait_for(
                f"the consumers of {topic}",
                lambda: all(max(each.offset, 0) >= ends[each.partition] for each in consumer.committed(partitions, TIMEOUT_SECONDS)),
            )

    def wait_for_enter(self, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Calls `meanwhile` five times a second, until standard input has a line or ends."""
        print("\nPress Enter or Ctrl-C to stop and clean up.")
        while not select.select([sys.stdin], [], [], 0.2)[0]:
            self._check_processes()
            meanwhile()
        sys.stdin.readline()


def exit_on_signal(number: int, _frame: object) -> None:
    # Inside a delivery callback, confluent-kafka turns `sys.exit` into a SystemError. It propagates an exception instance intact.
    raise SystemExit(128 + number)


def run(demo: Callable[[Stage], None]) -> None:
    for number in STOP_SIGNALS:
        signal.signal(number, exit_on_signal)
    with ExitStack() as cleanup:
        try:
            demo(Stage(cleanup))
        finally:
            # A second Ctrl-C must not interrupt the cleanup.
            for number in STOP_SIGNALS:
                signal.signal(number, signal.SIG_IGN)
