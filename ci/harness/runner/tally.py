"""Counts the individual tests of a step, from the logs of its commands."""

import re
from dataclasses import dataclass, field
from pathlib import Path

import shell


@dataclass
class Tally:
    """The results of one pytest test. An exit code of None means that the command ran out of time."""

    passed: int = 0
    # Simulation runs without a violation. They are not tests: one test can run any number of them.
    seeds: int = 0
    failures: list[str] = field(default_factory=list)
    skips: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    # The output that explains the failures.
    details: str = ""

    def fail(self, failures: list[str], log: Path, details: str = "") -> None:
        if failures:
            self.failures += failures
            self.details += f"{log}:\n{details or shell.tail(log)}\n"

    def count_lines(self, log: Path, code: int | None, total: str = r"ran (\d+)") -> None:
        """Counts the lines `ok NAME`, `FAIL NAME: why`, `skip NAME: why` and `note TEXT`.

        The numbers in the line that matches `total` must add up to the tests that ran.
        """
        text = log.read_text(errors="replace")
        passed = len(re.findall(r"^ok \S", text, re.MULTILINE))
        failures = re.findall(r"^FAIL (.*)$", text, re.MULTILINE)
        self.passed += passed
        self.notes += re.findall(r"^note (.*)$", text, re.MULTILINE)
        self.skips += re.findall(r"^skip (\S+: .*)$", text, re.MULTILINE)
        ended = re.search(f"^{total}$", text, re.MULTILINE)
        if not ended or sum(map(int, ended.groups())) != passed + len(failures):
            failures.append(f"end: the program did not finish (exit code {code})")
        elif code != (1 if failures else 0):
            failures.append(f"exit: exit code {code}")
        elif passed + len(failures) == 0:
            failures.append("empty: no test was run")
        self.fail(failures, log)

    def count_cargo(self, log: Path, code: int | None, may_be_empty: bool = False) -> None:
        """Sums up the results of all test binaries in the output of `cargo test`."""
        text = log.read_text(errors="replace")
        results = re.findall(r"^test result: \S+ (\d+) passed; (\d+) failed; (\d+) ignored", text, re.MULTILINE)
        passed, failed, ignored = (sum(int(result[column]) for result in results) for column in range(3))
        self.passed += passed
        self.skips += [f"{log.stem}: a test is ignored"] * ignored
        failures = re.findall(r"^test (.+) \.\.\. FAILED$", text, re.MULTILINE)
        # Threads can tear the line with a test's name, but not the count.
        failures += ["(unnamed)"] * (failed - len(failures))
        if code != 0 and not failures:
            failures.append(f"{log.stem}: cargo test ended with {code}")
        if code == 0 and passed == 0 and not may_be_empty:
            failures.append(f"{log.stem}: no test was run")
        outputs = re.findall(r"^---- .+? stdout ----$.*?(?=^---- .+? stdout ----$|^failures:$|\Z)", text, re.MULTILINE | re.DOTALL)
        self.fail(failures, log, "\n".join(line for output in outputs for line in output.splitlines()[: shell.TAIL_LINES]))

    def count_seeds(self, log: Path, code: int | None, seeds: int) -> None:
        text = log.read_text(errors="replace")
        ended = re.search(rf"^{seeds} histories, (\d+) violations$", text, re.MULTILINE)
        if not ended:
            self.fail([f"end: the simulator did not finish (exit code {code})"], log)
            return
        violations = int(ended[1])
        self.seeds += seeds - violations
        failures = re.findall(r"^(seed \d+: .*)$", text, re.MULTILINE)
        if code != (1 if violations else 0) or (violations and not failures):
            failures.append(f"exit: {violations} violations, exit code {code}")
        self.fail(failures, log)

    def count_injected_bugs(self, log: Path, code: int | None) -> None:
        ended = re.search(r"^(\d+) plants, (\d+) escaped$", log.read_text(errors="replace"), re.MULTILINE)
        bugs, escaped = map(int, ended.groups()) if ended else (0, 0)
        self.passed += bugs - escaped
        if escaped or code != 0 or bugs == 0:
            self.fail([f"exit: {escaped} of {bugs} injected bugs escaped, exit code {code}"], log)
