"""Starts the minimal durable server, `millrace perf sink --log-dir`, which shows what the core and the disk allow under a load."""

import shutil
from pathlib import Path
from typing import Any

import brokers
from steady_state import Json, is_throughput

# The best number depends on the disk and the load, so each is tried.
COMMITS_IN_FLIGHT = (1, 2, 4)
RECYCLED_BYTES = 512 << 20
NEW_BYTES_MAX = 256 << 30


def supports(scenario: Json) -> bool:
    """The server cannot read its log or delay its flushes."""
    return bool(scenario["producers"]) and not (scenario["consumers"] or scenario["history"] or scenario["broker"]["flush-delay-ms"])


def is_recycled(scenario: Json) -> bool:
    """Only a load that saturates a growing log has to wait for new blocks. Below that, a server can prepare them in its spare time."""
    saturates = is_throughput(scenario) and scenario["producers"]["count"] > 1
    return not saturates or "retention.bytes" in scenario["topic"]["configs"]


class MinimalServer(brokers.Pinned):
    def __init__(self, directory: Path, cpu: int, log: Path, binary: Path, scenario: Json, commits_in_flight: int) -> None:
        super().__init__(brokers.MINIMAL, directory, cpu, log)
        self._command: list[object] = [binary, "perf", "sink", "--listen", self.wanted, "--log-dir", self.data_dir]
        self._command += ["--commits-in-flight", commits_in_flight]
        if is_recycled(scenario):
            self._command += ["--recycled", "--log-bytes", RECYCLED_BYTES]
        else:
            self._command += ["--log-bytes", min(NEW_BYTES_MAX, shutil.disk_usage(directory).free // 2)]

    def command(self) -> Any:
        return self.pinned(*self._command)
