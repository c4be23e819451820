"""Runs Apache Kafka's programs with the JVM options of its scripts, and watches the JIT compiler."""

import os
from collections.abc import Sequence
from pathlib import Path

# The defaults of kafka-run-class.sh. Without them, a JVM on one core selects the serial collector.
OPTIONS = [
    "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15", "-Djava.awt.headless=true",
]  # fmt: skip
# Of kafka-server-start.sh, and of the two kafka-*-perf-test.sh.
BROKER_HEAP = ("-Xmx1G", "-Xms1G")
TOOL_HEAP = ("-Xmx512M",)
# The compiler never stops entirely. It counts as idle below this share of the broker's CPU time.
COMPILER_SHARE_MAX = 0.05


def command(libs: Path, heap: Sequence[str], *arguments: object) -> list[str]:
    return ["java", *heap, *OPTIONS, "-cp", f"{libs}/*", *map(str, arguments)]


def parse_stat(text: str) -> tuple[str, float]:
    """The name and the CPU seconds in a `stat` file of /proc."""
    name, _, rest = text.partition("(")[2].rpartition(")")
    fields = rest.split()
    return name, (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def cpu_seconds(pids: Sequence[int]) -> float:
    return sum(parse_stat(Path(f"/proc/{pid}/stat").read_text())[1] for pid in pids)


def compiler_threads(pids: Sequence[int]) -> dict[Path, float]:
    """The CPU seconds of each compiler thread. Other programs than the JVM have none."""
    found = {}
    for thread in [thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir()]:
        try:
            name, seconds = parse_stat((thread / "stat").read_text())
        except (FileNotFoundError, ProcessLookupError):
            continue  # The thread has exited.
        if name.startswith(("C1 Compiler", "C2 Compiler")):
            found[thread] = seconds
    return found


class CompilerWatch:
    """Measures from its creation on."""

    def __init__(self, pids: Sequence[int]) -> None:
        self._pids, self._threads, self._total = pids, compiler_threads(pids), cpu_seconds(pids)

    def share(self) -> float:
        """The compiler's share of the CPU time."""
        compiling = sum(seconds - self._threads.get(thread, 0) for thread, seconds in compiler_threads(self._pids).items())
        total = cpu_seconds(self._pids) - self._total
        return compiling / total if total else 0
