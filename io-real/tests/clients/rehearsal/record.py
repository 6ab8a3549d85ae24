"""The record of what users and the operator did and were shown, which is kept independently of the cluster.

Times are Unix seconds. A tenant is given by its name. A text is identified by its marker: a word that occurs in no
other text. The body of a message is `{"text": "... MARKER ..."}`, and a file contains a marker of its own.
"""

import dataclasses
import json
import re
import secrets
import threading
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path
from time import time as now
from typing import Any, Literal, Self, TypeVar

# Without vowels, search finds no ending to remove.
LETTERS = "bcdfghjklmnpqrtvwxz"
MARKER = re.compile(f"zq[{LETTERS}]{{26}}q")
RoomKind = Literal["direct", "private", "large", "global", "linked", "encrypted", "probe"]


def marker_in(body: object) -> str | None:
    """The first marker in a text or a JSON value."""
    found = MARKER.search(json.dumps(body))
    return found[0] if found else None


@dataclass(frozen=True, kw_only=True)
class Fact:
    """An observation. A fact with `began` took effect at an unknown moment between `began` and `time`."""

    time: float = field(default_factory=now)


@dataclass(frozen=True, kw_only=True)
class RoomFact(Fact):
    tenant: str
    room: str


@dataclass(frozen=True, kw_only=True)
class Room(RoomFact):
    """A room, with its first members. Every user of the tenant may read an open room."""

    kind: RoomKind
    members: list[str]
    is_open: bool = False


@dataclass(frozen=True, kw_only=True)
class Attempt(RoomFact):
    """A text that a user is about to send. One user's messages to a room keep the order of their attempts."""

    marker: str
    user: str
    # `js`, `go`, `rust` or `e2ee`; `matrix` or `peer` for a user on the other side of a room.
    sdk: str
    # For an edit, the marker of the original message.
    edits: str | None = None
    # The user has chosen to be offline, so the delay of this text is no outage.
    is_offline: bool = False


@dataclass(frozen=True, kw_only=True)
class Ack(RoomFact):
    """The acknowledgement of an attempt. A field that the user was not given is None."""

    marker: str
    seq: int | None = None
    shard: int | None = None
    op: int | None = None


@dataclass(frozen=True, kw_only=True)
class Failed(RoomFact):
    """The error with which an attempt has ended. Unless `is_certain`, the text may be stored nonetheless."""

    marker: str
    error: str
    is_certain: bool = True


@dataclass(frozen=True, kw_only=True)
class File(RoomFact):
    """An uploaded file that contains `marker`. It belongs to the message with the marker `message`."""

    marker: str
    message: str
    user: str
    id: str
    sha256: str


@dataclass(frozen=True, kw_only=True)
class ErasureAttempt(RoomFact):
    """A request to erase the message `marker`, with its edits and files."""

    marker: str
    user: str


@dataclass(frozen=True, kw_only=True)
class Erasure(RoomFact):
    """The acknowledgement of an erasure. `seq` is that of the erasure's own entry."""

    marker: str
    # The id of a Matrix user's redaction.
    event: str | None = None
    seq: int | None = None
    shard: int | None = None
    op: int | None = None


@dataclass(frozen=True, kw_only=True)
class Membership(RoomFact):
    """An acknowledged addition or removal. A member may read all history, and a removed user nothing after `seq`."""

    user: str
    is_member: bool
    began: float
    seq: int | None = None
    shard: int | None = None
    op: int | None = None


@dataclass(frozen=True, kw_only=True)
class Block(RoomFact):
    """An acknowledged block, or its end. While it lasts, `target` cannot write to the direct room `room`."""

    user: str
    target: str
    is_blocked: bool
    began: float


@dataclass(frozen=True, kw_only=True)
class Deletion(Fact):
    """A finished deletion of an account. With `erases`, all texts and files of the user are erased."""

    tenant: str
    user: str
    erases: bool
    began: float


@dataclass(frozen=True, kw_only=True)
class Shown(RoomFact):
    """An entry that a user has received. An entry without a text has no marker."""

    user: str
    seq: int | None
    marker: str | None
    # Identifies a subscription, whose `seq` rises by one, except after a `Discontinuity`. None for any other read.
    subscription: str | None = None


@dataclass(frozen=True, kw_only=True)
class Discontinuity(RoomFact):
    """A subscription's notice of a break. With the reason `retracted`, it continues at `first`."""

    user: str
    subscription: str
    reason: str
    first: int | None = None


@dataclass(frozen=True, kw_only=True)
class ForbiddenRead(RoomFact):
    """A read by a user without the right to it. `error` is None if the read has succeeded."""

    user: str
    method: str
    error: str | None
    began: float


@dataclass(frozen=True, kw_only=True)
class Link(RoomFact):
    """A room's link to Matrix. The Matrix user with `reader_token` can read all that is sent from now on."""

    matrix_room: str
    reader_token: str


@dataclass(frozen=True, kw_only=True)
class DeviceView(RoomFact):
    """A device's final timeline of an encrypted room: the markers of its current texts, and of its decrypted files."""

    device: str
    texts: list[str]
    files: list[str]


@dataclass(frozen=True, kw_only=True)
class OperatorStep(Fact):
    """A step of the operator that has ended, with its `error` if it has failed."""

    name: str
    began: float
    error: str | None = None


@dataclass(frozen=True, kw_only=True)
class Outage(Fact):
    """A lasting outage that has ended. At least one of `alerts` must have fired during it."""

    name: str
    began: float
    alerts: list[str]
    # The processes that the alert must name in its label `instance`. An alert for a whole cluster names none.
    instances: list[str] = field(default_factory=list)


@dataclass(frozen=True, kw_only=True)
class Loss(Fact):
    """The loss of a region, which has rejoined at `time`. It excuses only the texts that are a `LostEntry`.

    An erasure, removal, block or deletion from after `cut` may be out of force from `promoted` until `time`.
    """

    # The standby had a copy of all that was acknowledged before this time.
    cut: float
    # The old region had stopped by this time, and the new one had not yet taken a write.
    promoted: float
    # What the promotion and the rejoin have printed.
    shown: str = ""


@dataclass(frozen=True, kw_only=True)
class LostEntry(RoomFact):
    """A line of the rejoin's file, past the fork that the promotion has printed. Its `seq` and `op` are used again.

    Its text may exist nonetheless, from a retry or from the peer of a global room.
    """

    shard: int
    op: int
    seq: int
    kind: int
    author: str
    # None if the entry is erased, is encrypted or has no text.
    marker: str | None
    body: str | None = None


@dataclass(frozen=True, kw_only=True)
class HomeserverLoss(Fact):
    """The homeserver's return to its copy from `began`, with what only the replaced database had."""

    began: float
    events: list[str]
    markers: list[str]


@dataclass(frozen=True, kw_only=True)
class Streamed(RoomFact):
    """An entry that the backend has received from the change stream, which it follows throughout the run."""

    seq: int
    chain: str


@dataclass(frozen=True, kw_only=True)
class StreamRestart(Fact):
    """The refusal of the backend's cursor, after which it reads the tenant's change stream from its start."""

    tenant: str
    error: str


@dataclass(frozen=True, kw_only=True)
class AlertSample(Fact):
    firing: list[str]
    # The values of the label `instance`, by the name of the firing alert.
    instances: dict[str, list[str]] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class ResourceSample(Fact):
    """A process's bytes of memory or number of descriptors, or the bytes in a data folder."""

    name: str
    resource: Literal["memory", "descriptors", "disk"]
    value: int
    pid: int | None = None


@dataclass(frozen=True, kw_only=True)
class Problem(Fact):
    """An unexpected error of a user's action or of the harness. The run continues, and fails at its end."""

    source: str
    error: str


@dataclass(frozen=True, kw_only=True)
class ExcusedError(Fact):
    """An error of a user's action that a step of the operator explains."""

    source: str
    error: str


F = TypeVar("F", bound=Fact)
G = TypeVar("G", bound=Fact)


def subclasses(base: type[Fact]) -> dict[str, type[Fact]]:
    found = {base.__name__: base}
    for subclass in base.__subclasses__():
        found |= subclasses(subclass)
    return found


class Record:
    """Facts in the order of their addition, from any thread. Each fact is appended to `path` as a line of JSON."""

    def __init__(self, path: Path | None = None) -> None:
        self.path = path
        # A fact is listed under each of its classes. A scan of all facts would delay the threads that measure latency.
        self._facts: dict[type, list] = defaultdict(list)
        self._lock = threading.Lock()

    @classmethod
    def load(cls, path: Path) -> Self:
        """Reads a saved record. Later additions do not change the file."""
        kinds = subclasses(Fact)
        record = cls()
        for line in path.read_text().splitlines():
            fields: dict[str, Any] = json.loads(line)
            record.add(kinds[fields.pop("fact")](**fields))
        return record

    def add(self, fact: F) -> F:
        with self._lock:
            for kind in type(fact).__mro__:
                self._facts[kind].append(fact)
            if self.path:
                with self.path.open("a") as file:
                    print(json.dumps({"fact": type(fact).__name__, **dataclasses.asdict(fact)}), file=file)
        return fact

    def all(self, kind: type[F], /, **fields: object) -> list[F]:
        """The facts of this kind whose fields have these values."""
        with self._lock:
            facts = list(self._facts[kind])

        for name, value in fields.items():
            facts = [fact for fact in facts if getattr(fact, name) == value]
        return facts

    def both(self, first: type[F], second: type[G]) -> list[F | G]:
        """The facts of two kinds, in their common order."""
        with self._lock:
            return [fact for fact in self._facts[Fact] if isinstance(fact, (first, second))]

    def new_marker(self) -> str:
        """A random word, so that an index cannot store it as a short difference from another marker."""
        return "zq" + "".join(secrets.choice(LETTERS) for _ in range(26)) + "q"
