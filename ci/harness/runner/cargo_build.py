"""Runs a Cargo build, and reports its progress."""

import re
import threading
from collections.abc import Callable

import shell
from paths import LOGS, ROOT

# Only a guard against a hang.
BUILD_SECONDS_MAX = 6 * 3600
PROGRESS_SECONDS = 15
# Cargo draws its progress bar only on a terminal, unless it is given a width.
PROGRESS_ENV = {"CARGO_TERM_PROGRESS_WHEN": "always", "CARGO_TERM_PROGRESS_WIDTH": "160", "CARGO_TERM_COLOR": "never"}
PROGRESS_BAR = re.compile(r" *Building \[[=> ]*\] (\d+)/(\d+)(?:: ([^\r]*?))? *\r(?: *\r|\x1b\[K)?")


def progress(output: str) -> str | None:
    """Describes the last progress bar in Cargo's output."""
    bars = PROGRESS_BAR.findall(output)
    if not bars:
        return None
    done, total, running = bars[-1]
    return f"{done} of {total} units done" + (f", compiling {running}" if running else "")


def without_progress(output: str) -> str:
    return PROGRESS_BAR.sub("", output)


def run(name: str, command: list[str], say: Callable[[str], None]) -> None:
    """Raises `shell.CommandFailed` if the build fails."""
    log = LOGS / f"{name}.log"
    finished = threading.Event()

    def output() -> str:
        # `read_text` would turn the bars' carriage returns into line feeds.
        return log.read_bytes().decode(errors="replace")

    def report_progress() -> None:
        while not finished.wait(PROGRESS_SECONDS):
            say(f"{name}: {progress(output()) or 'waiting for Cargo'}")

    reporter = threading.Thread(target=report_progress)
    reporter.start()
    try:
        code = shell.run(command, log, BUILD_SECONDS_MAX, cwd=ROOT, env=PROGRESS_ENV)
    finally:
        finished.set()
        reporter.join()
    log.write_text(without_progress(output()))
    if code != 0:
        raise shell.CommandFailed(f"the build failed, see {log}:\n{shell.tail(log)}")
