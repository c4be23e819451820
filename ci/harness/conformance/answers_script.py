"""Reads the files of requests in ci/clients/answers/requests: flows of steps, each of which is a request.

    flow NAME [MARK...]                    steps up to the next flow, in order; `@x` in them is a name that no other flow has.
                                           Flows run beside each other, unless they are `alone`; `long` ones by night only;
                                           `versions`: once with the newest version of each request, and again with older ones;
                                           `nodes`: where there are three of each
    topic NAME PARTITIONS [SETTING=VALUE]  a topic `@NAME`, ready for use; `$NAME` is its id
    [CONNECTION:] API [VERSION] {FIELDS}   a request in the newest version, in this one, in some (`1-3`) or in all that are served (`*`)
    await CONNECTION                       compares the answer of the request that was sent there `later`
    close CONNECTION
                                           A connection `node2` or `node3` is one to that node, any other to the first.
    rights                                 In flows of ci/clients/answers/rights, which each have a user of their own: what it may do
        [not] KIND [NAME] OPERATION...     from now on, or what it is refused. KIND is topic, group, id (of transactions) or cluster;
                                           `NAME*` is a prefix. A connection `boss` is one of a superuser.
    short NAME PARAMETER...: REQUEST       lets `NAME ...`, or `NAME/VERSION ...`, stand for a request in the rest of the file

After the fields of a request may stand

    keep NAME = PATH          gives a name to a value of the answer, different for each broker: `$NAME`, also `$NAME+1`
    until PATH = VALUE        asks again and again until the answer is so (also `!=`); several have to hold together
    later                     does not wait for the answer
    once                      takes the first answer, also an error that clients wait out, such as a coordinator that loads

Lines that are indented go on with the one before. Fields are JSON that needs neither commas nor quotes around plain words.
`$now` is the time in milliseconds, `$v` the version, `$NAME++` a number that is 0 at first and one more each time, and
`{repeat: x, times: 3}` the text `xxx`.
"""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from paths import CLIENTS, ROOT

REQUESTS = CLIENTS / "answers" / "requests"
# Those of users who may do little.
RIGHTS = CLIENTS / "answers" / "rights"
VERSIONS = ROOT / "net" / "wire" / "src" / "api_table.rs"
# The connection of a request that names none.
MAIN = "main"

_TOKEN = re.compile(r'\s+|#.*|("(?:[^"\\]|\\.)*"|[{}\[\],:]|[^\s{}\[\],:"#]+)')
_NUMBER = re.compile(r"-?\d+(\.\d+)?")
_WORDS = {"true": True, "false": False, "null": None}


class ScriptError(Exception):
    """A file of requests that cannot be read, with its line."""


@dataclass(frozen=True)
class Condition:
    path: str
    equal: bool
    value: Any


@dataclass(frozen=True)
class Step:
    line: int


@dataclass(frozen=True)
class Request(Step):
    api: str
    # None for the newest, `*` for each that is served.
    version: int | range | str | None
    body: dict[str, Any]
    connection: str = MAIN
    keeps: dict[str, str] = field(default_factory=dict)
    until: tuple[Condition, ...] = ()
    later: bool = False
    once: bool = False


@dataclass(frozen=True)
class Topic(Step):
    name: str
    partitions: int
    settings: dict[str, str]


@dataclass(frozen=True)
class Await(Step):
    connection: str


@dataclass(frozen=True)
class Close(Step):
    connection: str


@dataclass(frozen=True)
class Rule:
    allows: bool
    kind: str
    name: str
    operations: tuple[str, ...]


@dataclass(frozen=True)
class Rights(Step):
    rules: tuple[Rule, ...]


@dataclass(frozen=True)
class Flow:
    name: str
    marks: frozenset[str]
    steps: list[Step]


MARKS = frozenset({"alone", "long", "nodes", "versions"})
# What there are rights for, by Kafka's numbers.
KINDS = {"topic": 2, "group": 3, "cluster": 4, "id": 5}


class _Tokens:
    """The words and signs of one statement."""

    def __init__(self, text: str, where: str):
        self.where = where
        self.tokens: list[str] = []
        at = 0
        while at < len(text):
            found = _TOKEN.match(text, at)
            if not found:
                raise ScriptError(f"{where}: cannot read {text[at : at + 20]!r}")
            if found[1]:
                self.tokens.append(found[1])
            at = found.end()
        self.at = 0

    def peek(self, ahead: int = 0) -> str | None:
        return self.tokens[self.at + ahead] if self.at + ahead < len(self.tokens) else None

    def next(self, wanted: str | None = None) -> str:
        token = self.peek()
        if token is None or (wanted and token != wanted):
            raise ScriptError(f"{self.where}: {wanted or 'more'} is due, not {token or 'the end'}")
        self.at += 1
        return token

    def value(self) -> Any:
        token = self.next()
        if token == "{":
            fields = {}
            while self.peek() != "}":
                name = self.next()
                self.next(":")
                fields[name] = self.value()
                self._comma()
            self.next("}")
            return fields
        if token == "[":
            values = []
            while self.peek() != "]":
                values.append(self.value())
                self._comma()
            self.next("]")
            return values
        if token.startswith('"'):
            return json.loads(token)
        if token in ("}", "]", ",", ":"):
            raise ScriptError(f"{self.where}: a value is due, not {token}")
        if _NUMBER.fullmatch(token):
            return float(token) if "." in token else int(token)
        return _WORDS.get(token, token)

    def _comma(self) -> None:
        if self.peek() == ",":
            self.at += 1


@dataclass(frozen=True)
class _Short:
    parameters: list[str]
    tokens: list[str]

    def expand(self, tokens: _Tokens, version: str | None) -> None:
        """Puts what it stands for, with the arguments that follow, in the place of both."""
        start = tokens.at
        arguments = {}
        for parameter in self.parameters:
            begun = tokens.at
            tokens.value()
            arguments[parameter] = tokens.tokens[begun : tokens.at]
        written: list[str] = []
        for token in self.tokens:
            bare = token.lstrip("@$")
            given = arguments.get(bare, [bare])
            written += [token[: len(token) - len(bare)] + given[0], *given[1:]]
        if version:
            written.insert(1, version)
        tokens.tokens[start : tokens.at] = written
        tokens.at = start


def _short(text: str, where: str) -> tuple[str, _Short]:
    head, _, request = text.partition(":")
    words = head.split()
    return words[1], _Short(words[2:], _Tokens(request, where).tokens)


def _version(said: str, where: str) -> int | range | str:
    found = re.fullmatch(r"(\d+)(?:-(\d+))?", said)
    if said != "*" and not found:
        raise ScriptError(f"{where}: a version or fields are due, not {said}")
    if not found:
        return said
    return range(int(found[1]), int(found[2]) + 1) if found[2] else int(found[1])


def _request(tokens: _Tokens, line: int, shorts: dict[str, _Short]) -> Request:
    connection = MAIN
    if tokens.peek(1) == ":":
        connection = tokens.next()
        tokens.next(":")
    api = tokens.next()
    name, _, wanted = api.partition("/")
    if name in shorts:
        shorts[name].expand(tokens, wanted)
        api = tokens.next()
    version = None if tokens.peek() == "{" else _version(tokens.next(), tokens.where)
    body = tokens.value()
    keeps, until, marks = {}, [], set()
    while tokens.peek():
        clause = tokens.next()
        if clause == "keep":
            name = tokens.next()
            tokens.next("=")
            keeps[name] = tokens.next()
        elif clause == "until":
            path, how = tokens.next(), tokens.next()
            if how not in ("=", "!="):
                raise ScriptError(f"{tokens.where}: = or != is due, not {how}")
            until.append(Condition(path, how == "=", tokens.value()))
        elif clause in ("later", "once"):
            marks.add(clause)
        else:
            raise ScriptError(f"{tokens.where}: {clause} is no clause of a request")
    return Request(line, api, version, body, connection, keeps, tuple(until), "later" in marks, "once" in marks)


def _rule(text: str, where: str) -> Rule:
    words = text.split()
    allows = words[0] != "not"
    kind, *rest = words if allows else words[1:]
    name = "kafka-cluster" if kind == "cluster" else rest.pop(0)
    if kind not in KINDS or not rest:
        raise ScriptError(f"{where}: a rule has one of {', '.join(KINDS)}, a name and operations, not {text.strip()!r}")
    return Rule(allows, kind, name, tuple(rest))


def _step(text: str, line: int, where: str, shorts: dict[str, _Short]) -> Step:
    if text.split()[0] == "rights":
        return Rights(line, tuple(_rule(rule, where) for rule in text.splitlines()[1:]))
    tokens = _Tokens(text, where)
    if tokens.peek(1) != ":" and tokens.peek() in ("topic", "await", "close"):
        kind = tokens.next()
        if kind != "topic":
            return (Await if kind == "await" else Close)(line, tokens.next())
        name, partitions = tokens.next(), int(tokens.next())
        # Settings may contain commas, so they are read from the text.
        settings = dict(word.split("=", 1) for word in text.split()[3:])
        return Topic(line, name, partitions, settings)
    return _request(tokens, line, shorts)


def _statements(text: str) -> Iterator[tuple[int, str]]:
    """Each with its line; lines that are indented belong to the one before."""
    line, gathered = 0, ""
    for number, one in enumerate(text.splitlines(), 1):
        if not one.strip() or one.lstrip().startswith("#"):
            continue
        if one[0].isspace() and gathered:
            gathered += "\n" + one
            continue
        if gathered:
            yield line, gathered
        line, gathered = number, one
    if gathered:
        yield line, gathered


def parse(text: str, name: str) -> list[Flow]:
    flows: list[Flow] = []
    shorts: dict[str, _Short] = {}
    for line, statement in _statements(text):
        where = f"{name}:{line}"
        words = statement.split()
        if words[0] == "flow":
            marks = frozenset(words[2:])
            if len(words) < 2 or not marks <= MARKS:
                raise ScriptError(f"{where}: a flow has a name and some of {', '.join(sorted(MARKS))}")
            flows.append(Flow(words[1], marks, []))
        elif words[0] == "short":
            short, stands_for = _short(statement, where)
            shorts[short] = stands_for
        elif not flows:
            raise ScriptError(f"{where}: no flow begins before it")
        else:
            flows[-1].steps.append(_step(statement, line, where, shorts))
    return flows


def load(folder: Path = REQUESTS) -> list[Flow]:
    """All flows of all files; their names are different."""
    flows = [flow for path in sorted(folder.glob("*.txt")) for flow in parse(path.read_text(), path.name)]
    names = [flow.name for flow in flows]
    twice = {name for name in names if names.count(name) > 1}
    if twice or not flows:
        raise ScriptError(f"{folder}: flows that are there twice: {sorted(twice)}" if twice else f"{folder}: no flows")
    return flows


def served(table: str | None = None) -> dict[str, range]:
    """The versions of each Kafka API that Millrace serves, from its own table. ManageCluster is Millrace's own API."""
    rows = re.findall(r"\b([A-Z]\w*) = \d+, .*, (\d+)\.\.=(\d+);", table or VERSIONS.read_text())
    return {api: range(int(low), int(high) + 1) for api, low, high in rows if api != "ManageCluster"}


def older(versions: range, by: int) -> int:
    """The version so many below the newest, as far as there are any."""
    return max(versions[0], versions[-1] - by)


def versions_of(step: Request, by: int, table: dict[str, range]) -> list[int]:
    """Those in which a step is sent when its flow runs with versions that much older than the newest."""
    if step.version is None:
        return [older(table[step.api], by)]
    if isinstance(step.version, int):
        return [step.version]
    return list(step.version if isinstance(step.version, range) else table[step.api])


def ages(flow: Flow, table: dict[str, range], every: bool) -> list[int]:
    """How much older than the newest the requests of each run of a flow are."""
    if "versions" not in flow.marks:
        return [0]
    asked = {step.api for step in flow.steps if isinstance(step, Request) and step.version is None}
    oldest = max(len(table[api]) for api in asked) - 1
    return list(range(oldest + 1)) if every else sorted({0, oldest})


def covered(flows: list[Flow], table: dict[str, range], every: bool) -> set[tuple[str, int]]:
    """Each API with each version in which the flows ask it."""
    return {
        (step.api, version)
        for flow in flows
        for age in ages(flow, table, every)
        for step in flow.steps
        if isinstance(step, Request)
        for version in versions_of(step, age, table)
    }
