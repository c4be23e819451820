"""Compares two answers field by field, and knows what may differ.

What a broker chooses itself (ids, ports, times) is not compared by its value: what one calls x has to be what the other calls y,
everywhere in a flow.
"""

import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any

# Fields whose values each broker chooses, and what they name: the same thing may stand in several.
CHOSEN = {
    "topicId": "topic",
    "memberId": "member",
    "clusterId": "cluster",
    "producerId": "producer",
    "sessionId": "session",
    "port": "port",
    "logDir": "folder",
    "memberEpoch": "epoch",
    "groupEpoch": "epoch",
    "assignmentEpoch": "epoch",
    "generationId": "epoch",
}
# In JoinGroup `leader` is a member, elsewhere the number of a node.
CHOSEN_TEXTS = {"leader": "member"}
NOTHING_CHOSEN = (None, "", -1, "AAAAAAAAAAAAAAAAAAAAAA")
# Of these 0 says that there is none; the first producer is 0 in Kafka.
NOT_ZERO = ("epoch", "session")
# Times of the broker's clock. The others come from the requests, and have to be the same.
TIMES = {
    "logAppendTimeMs",
    "appendTime",
    "maxappendTime",
    "transactionStartTimeMs",
    "lastTimestamp",
    "lastFetchTimestamp",
    "lastCaughtUpTimestamp",
}
TIMES_APART_MAX_MS = 600_000
# Numbers that change by themselves.
MOVING = {"finalizedFeaturesEpoch", "totalBytes", "usableBytes"}
# Words for people: there have to be some where Kafka has some.
TEXTS = {"errorMessage", "batchIndexErrorMessage", "statusDetail"}
# What Kafka says where it did not expect an error: any other says more.
UNKNOWN_SERVER_ERROR = -1
# What tells one element of a list from the others, the first of these that it has.
IDENTITIES = [
    "name",
    "topicName",
    "topic",
    "resourceName",
    "groupId",
    "group",
    "transactionalId",
    "apiKey",
    "partitionIndex",
    "partitionId",
    "partition",
    "index",
    "memberId",
    "topicId",
    "producerId",
    "nodeId",
    "brokerId",
    "key",
]
# Lists whose order has a meaning.
IN_ORDER = {"records", "acquiredRecords"}
SHOWN_MAX = 300


class Absent:
    """Stands for what only the other broker has."""

    def __repr__(self) -> str:
        return "nothing"


ABSENT = Absent()


@dataclass(frozen=True)
class Difference:
    # Names of fields and identities of elements, joined by `/`.
    path: str
    kafka: Any
    millrace: Any

    def __str__(self) -> str:
        return f"{self.path}: Kafka {_shown(self.kafka)}, Millrace {_shown(self.millrace)}"


def _shown(value: Any) -> str:
    text = repr(value) if isinstance(value, Absent) else json.dumps(value)
    return text if len(text) <= SHOWN_MAX else text[:SHOWN_MAX] + "..."


class Names:
    """Which value of one broker is which of the other's."""

    def __init__(self, known: dict[tuple[str, Any], Any] | None = None, back: dict[tuple[str, Any], Any] | None = None):
        self.known = dict(known or {})
        self.back = dict(back or {})

    def copy(self) -> "Names":
        return Names(self.known, self.back)

    @staticmethod
    def fixed(kind: str, value: Any) -> bool:
        """Whether a value means the same everywhere."""
        return value in NOTHING_CHOSEN or (value == 0 and kind in NOT_ZERO)

    def same(self, kind: str, kafka: Any, millrace: Any) -> bool:
        """Whether both may mean the same; from then on they do."""
        if self.fixed(kind, kafka) or self.fixed(kind, millrace):
            return kafka == millrace
        mine = self.known.setdefault((kind, kafka), millrace)
        return mine == millrace and self.back.setdefault((kind, millrace), kafka) == kafka

    def of_kafka(self, kind: str, kafka: Any) -> Any:
        return kafka if self.fixed(kind, kafka) or (kind, kafka) in self.known else "?"

    def of_millrace(self, kind: str, millrace: Any) -> Any:
        return millrace if self.fixed(kind, millrace) else self.back.get((kind, millrace), "?")


def _kind(name: str, value: Any) -> str | None:
    return CHOSEN.get(name) or (CHOSEN_TEXTS.get(name) if isinstance(value, str) else None)


def _plain(name: str, value: Any, named: Callable[[str, Any], Any]) -> Any:
    """A value as both brokers would write it, for sorting."""
    if isinstance(value, dict):
        return {key: _plain(key, one, named) for key, one in value.items()}
    if isinstance(value, list):
        return sorted((_plain(name, one, named) for one in value), key=json.dumps)
    if name in TIMES or name in MOVING or name in TEXTS:
        return ""
    kind = _kind(name, value)
    return named(kind, value) if kind else value


def _keyed(name: str, values: list[Any], named: Callable[[str, Any], Any]) -> dict[str, Any]:
    """The elements of a list by what identifies them, so that one too many does not make all others differ."""
    if name not in IN_ORDER:
        values = sorted(values, key=lambda one: json.dumps(_plain(name, one, named), sort_keys=True))
    keyed: dict[str, Any] = {}
    for number, one in enumerate(values):
        identity = next((field for field in IDENTITIES if isinstance(one, dict) and one.get(field) is not None), None)
        key = str(number) if identity is None or name in IN_ORDER else str(_plain(identity, one[identity], named))
        while key in keyed:
            key += "'"
        keyed[key] = one
    return keyed


def compare(kafka: Any, millrace: Any, names: Names, path: str = "") -> list[Difference]:
    """Where the answers differ. `names` learns what corresponds."""
    name = next((part for part in reversed(path.split("/")) if part), "")
    return list(_compare(kafka, millrace, names, path, name))


def _compare(kafka: Any, millrace: Any, names: Names, path: str, name: str) -> Iterable[Difference]:
    if isinstance(kafka, dict) and isinstance(millrace, dict):
        for field in [*kafka, *(extra for extra in millrace if extra not in kafka)]:
            below = f"{path}/{field}" if path else field
            yield from _compare(kafka.get(field, ABSENT), millrace.get(field, ABSENT), names, below, field)
    elif isinstance(kafka, list) and isinstance(millrace, list):
        ours, theirs = _keyed(name, millrace, names.of_millrace), _keyed(name, kafka, names.of_kafka)
        for key in [*theirs, *(extra for extra in ours if extra not in theirs)]:
            yield from _compare(theirs.get(key, ABSENT), ours.get(key, ABSENT), names, f"{path}/{key}", name)
    elif not _same(kafka, millrace, names, name):
        yield Difference(path, kafka, millrace)


def _same(kafka: Any, millrace: Any, names: Names, name: str) -> bool:
    if isinstance(kafka, Absent) or isinstance(millrace, Absent):
        return False
    if name in TIMES and isinstance(kafka, int) and isinstance(millrace, int):
        return (kafka < 0) == (millrace < 0) and abs(kafka - millrace) <= TIMES_APART_MAX_MS
    if name == "errorCode" and kafka == UNKNOWN_SERVER_ERROR:
        return isinstance(millrace, int) and millrace != 0
    if name in TEXTS:
        return bool(millrace) or not kafka
    if name in MOVING:
        return (kafka < 0) == (millrace < 0)
    kind = _kind(name, kafka)
    if kind:
        return names.same(kind, kafka, millrace)
    return kafka == millrace and type(kafka) is type(millrace)


@dataclass(frozen=True)
class Allowed:
    """A difference that is meant. `*` in `api`, `path` and `flow` stands for anything."""

    api: str
    path: str
    why: str
    flow: str = "*"
    # Not where both may have the same by chance: nobody can tell then whether the entry is needed.
    always: bool = True

    def covers(self, flow: str, api: str, difference: Difference) -> bool:
        return fnmatchcase(flow, self.flow) and fnmatchcase(api, self.api) and fnmatchcase(difference.path, self.path)


class Judge:
    """Tells meant differences from others, and remembers which entries were needed."""

    def __init__(self, allowed: list[Allowed]):
        self.allowed = allowed
        self.needed: set[Allowed] = set()

    def faults(self, flow: str, api: str, differences: list[Difference]) -> list[Difference]:
        left = []
        for difference in differences:
            entries = [entry for entry in self.allowed if entry.covers(flow, api, difference)]
            self.needed.update(entries)
            if not entries:
                left.append(difference)
        return left

    def outdated(self, flows: set[str]) -> list[Allowed]:
        """Entries that nothing needed, though a flow they are about has run."""
        due = [entry for entry in self.allowed if entry.always and any(fnmatchcase(flow, entry.flow) for flow in flows)]
        return [entry for entry in due if entry not in self.needed]
