"""The state of the deployment at the end of a rehearsal, as plain data."""

import dataclasses
import json
import typing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, Self

from rehearsal.expected import EDIT, MESSAGE
from rehearsal.record import marker_in
from rehearsal.users.views import View

StoreKind = Literal["node", "peer", "index", "bridge", "bucket", "logs"]


@dataclass(frozen=True)
class Entry:
    seq: int
    kind: int
    author: str
    chain: str
    marker: str | None = None
    parent: int | None = None
    is_erased: bool = False
    # In a global room, the id that gives the merged order.
    origin: str = ""

    @classmethod
    def of(cls, event: dict) -> Self:
        return cls(
            seq=int(event["seq"]),
            kind=event["kind"],
            author=event["author"],
            chain=event["chain"],
            marker=marker_in(event.get("body")),
            parent=int(event.get("parent") or 0) or None,
            is_erased=event.get("erased", False),
            origin=event.get("origin", {}).get("id", ""),
        )


@dataclass(frozen=True)
class Message:
    """A message with its latest text. An erased message has no marker."""

    seq: int
    marker: str | None


@dataclass(frozen=True)
class Delivery:
    """A webhook's request that the receiver has accepted."""

    id: str
    entry: Entry
    # The time of its arrival.
    time: float = 0


@dataclass(frozen=True)
class Read:
    """The outcome of a user's attempt to read a room that is not open."""

    path: str
    user: str
    method: str
    has_succeeded: bool


@dataclass(frozen=True)
class Hit:
    """A hit of a user's search that names no rooms."""

    path: str
    user: str
    marker: str | None


@dataclass(frozen=True)
class Store:
    """The markers in the files or objects of a part of the deployment."""

    name: str
    kind: StoreKind
    # The name of a file or an object that has the marker.
    markers: dict[str, str]
    undecrypted_sectors: int = 0


@dataclass(frozen=True)
class MatrixEvent:
    id: str
    marker: str
    # For an edit, the marker of the event that it replaces.
    edits: str | None = None


@dataclass(frozen=True)
class DeviceStore:
    """The markers in the files of a device with end-to-end encryption."""

    device: str
    user: str
    markers: list[str]


@dataclass
class Observed:
    """A room is named by its path, `TENANT/ROOM`."""

    history: dict[str, list[Entry]] = field(default_factory=dict)
    views: list[View] = field(default_factory=list)
    # The change stream, read from its start.
    changes: dict[str, list[Entry]] = field(default_factory=dict)
    webhooks: dict[str, list[Delivery]] = field(default_factory=dict)
    # The hits of a search for all messages of the room, by `seq`.
    search: dict[str, list[Message]] = field(default_factory=dict)
    # The digest of each file by its marker, or the reason why it could not be downloaded.
    downloads: dict[str, str] = field(default_factory=dict)
    reads: list[Read] = field(default_factory=list)
    hits: list[Hit] = field(default_factory=list)
    stores: list[Store] = field(default_factory=list)
    # The last part of the name of each object in the bucket, which for a file is its id.
    objects: list[str] = field(default_factory=list)
    devices: list[DeviceStore] = field(default_factory=list)
    # The peer cluster's history of each global room.
    peer: dict[str, list[Entry]] = field(default_factory=dict)
    matrix: dict[str, list[MatrixEvent]] = field(default_factory=dict)
    # The name of each of the homeserver's files, by its marker.
    matrix_files: dict[str, str] = field(default_factory=dict)
    # Those that fire or are pending, or None if Prometheus could not be asked.
    alerts: list[str] | None = None

    def served(self) -> set[str]:
        """The markers in history."""
        return {entry.marker for entries in self.history.values() for entry in entries if entry.marker}

    def current(self, path: str) -> list[Message]:
        """The messages that a timeline must show, computed from plain history."""
        markers = {}
        for entry in sorted(self.history.get(path, []), key=lambda entry: entry.origin):
            if entry.kind == MESSAGE:
                markers[entry.seq] = entry.marker
            elif entry.kind == EDIT and not entry.is_erased:
                markers[entry.parent] = entry.marker
        return [Message(seq, marker) for seq, marker in markers.items()]

    def searchable(self, path: str) -> list[Message]:
        return sorted((message for message in self.current(path) if message.marker), key=lambda message: message.seq)

    def save(self, path: Path) -> None:
        path.write_text(json.dumps(dataclasses.asdict(self)))

    @classmethod
    def load(cls, path: Path) -> Self:
        return from_json(cls, json.loads(path.read_text()))


def from_json(kind: Any, value: Any) -> Any:
    """The reverse of `dataclasses.asdict`, for dataclasses within lists and dictionaries."""
    if isinstance(kind, type) and dataclasses.is_dataclass(kind):
        kinds = {it.name: it.type for it in dataclasses.fields(kind)}
        return kind(**{name: from_json(kinds[name], item) for name, item in value.items()})
    if typing.get_origin(kind) is list:
        return [from_json(typing.get_args(kind)[0], item) for item in value]
    if typing.get_origin(kind) is dict:
        return {key: from_json(typing.get_args(kind)[1], item) for key, item in value.items()}
    return value
