"""The subcommands, flags, variables and TOML keys of a binary."""

import re
import subprocess
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from compat.facts import TIMEOUT_SECONDS, Facts, Probe

# Accepted, but not shown by --help.
HIDDEN = [
    "man",
    "produce --format ndjson",
    "produce --format tsv",
    "serve --debug-flush-delay-ms 1 --debug-flush-method dsync",
]
ENTRY = re.compile(r"^(?:  (?=[-<\[])| {6}(?=--))(.+?)(?:  |$)(.*(?:\n(?: {7}.*|$))*)", re.MULTILINE)


def _run(binary: Path, *words: str) -> subprocess.CompletedProcess[str]:
    # No MILLRACE_* variables, whose values the help would show.
    return subprocess.run([binary, *words], env={}, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)


def parse_help(text: str) -> Facts:
    facts: Facts = {}
    usage = text.partition("Usage: ")[2].partition("\n")[0]
    facts["required arguments"] = str(len(re.findall(r"<(?:<[^>]*>|[^>])*>", usage)))
    position = 0
    for head, wrapped in ENTRY.findall(text):
        body = " ".join(wrapped.split())
        if names := re.findall(r"(?:^|, )(--?\w[\w-]*)", head):
            name = names[-1]
            facts[name] = "optional value" if re.search(r"\[=?<", head) else "value" if "<" in head else "switch"
            aliases = re.findall(r"--?[\w-]+", "".join(re.findall(r"\[alias(?:es)?: (.*?)\]", body)))
            facts |= dict.fromkeys([*names[:-1], *aliases], name)
        else:
            position += 1
            name = f"argument {position}"
            facts[name] = ""
        if head.endswith("..."):
            facts[f"{name} takes several"] = ""
        # A default of several words is prose.
        facts |= {f"{name} {kind}": value for kind, value in re.findall(r"\[(env|default): (\S+?)=?\]", body)}
        values = [value for listed in re.findall(r"\[possible values: (.*?)\]", body) for value in listed.split(", ")]
        facts |= {f"{name} accepts {value}": "" for value in values + re.findall(r"^ +- ([\w-]+)(?::|$)", wrapped, re.MULTILINE)}
    return facts


def _commands(binary: Path, *path: str) -> Iterator[Probe]:
    done = _run(binary, *path, "--help")
    done.check_returncode()
    yield Probe(" ".join([*path, "--help"]), partial(parse_help, done.stdout))
    listed = done.stdout.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"^  (?!help )(\S+)", listed, re.MULTILINE):
        yield from _commands(binary, *path, name)


def _toml_keys(binary: Path) -> Facts:
    """The error for an unknown key lists the known ones."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        print("unknown = 1", file=file, flush=True)
        error = _run(binary, "check", "--config", file.name).stderr
    return dict.fromkeys(re.findall(r"`([\w-]+)`", error.partition("expected one of")[2]), "")


def probes(binary: Path) -> Iterator[Probe]:
    yield from _commands(binary)
    yield Probe("hidden spellings", lambda: {line: "" for line in HIDDEN if _run(binary, *line.split(), "--help").returncode == 0})
    yield Probe("TOML keys", partial(_toml_keys, binary))
