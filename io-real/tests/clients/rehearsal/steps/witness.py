"""A user who acts at chosen moments of a step, so that each accident meets a message, a file and an erasure."""

import time
from dataclasses import dataclass
from typing import Any, Self

from rehearsal.record import Ack, Attempt, Erasure, ErasureAttempt, File, Membership, Record, Room, marker_in
from rehearsal.stage import Stage
from rehearsal.stage.backend import Backend
from stores import describe, put, transfer

USER = "witness"
GUEST = "guest-of-witness"


@dataclass(frozen=True)
class Message:
    marker: str
    seq: int
    attachment: str | None = None


def position(result: dict) -> dict[str, int]:
    return {name: int(result[name]) for name in ("seq", "shard", "op") if name in result}


class Witness:
    """Its actions in one room go through the backend, and are recorded like those of any user."""

    def __init__(self, backend: Backend, record: Record, tenant: str, room: str) -> None:
        self.backend = backend
        self.record = record
        self.tenant = tenant
        self.room = room

    @classmethod
    def in_new_room(cls, stage: Stage, record: Record, tenant: str, room: str) -> Self:
        witness = cls(stage.backend, record, tenant, room)
        witness.call("room_create", members=[GUEST])
        witness.note(Room, kind="private", members=[USER, GUEST])
        return witness

    @classmethod
    def in_open_room(cls, stage: Stage, record: Record, kind: str) -> Self:
        room = record.all(Room, kind=kind, is_open=True)[0]
        return cls(stage.backend, record, room.tenant, room.room)

    def call(self, method: str, **parameters: Any) -> dict:
        return self.backend.call(self.tenant, method, USER, room=self.room, **parameters)

    def note(self, fact: type, **fields: Any) -> None:
        self.record.add(fact(tenant=self.tenant, room=self.room, **fields))

    def send(self, has_file: bool = False) -> Message:
        marker = self.record.new_marker()
        body: dict[str, Any] = {"text": marker}
        attachments = [self.upload(marker)] if has_file else []
        if attachments:
            body["attachments"] = [{"id": attachment} for attachment in attachments]

        self.note(Attempt, marker=marker, user=USER, sdk="backend")
        result = self.call("publish", body=body, attachments=attachments)
        self.note(Ack, marker=marker, **position(result))
        return Message(marker, int(result["seq"]), *attachments)

    def upload(self, message: str) -> str:
        marker = self.record.new_marker()
        description = describe(marker.encode(), "text/plain")
        grant = self.call("upload", **description)
        assert put(grant, marker.encode()) == 200, "the store has refused an upload"

        self.note(File, marker=marker, message=message, user=USER, id=grant["attachment"], sha256=description["sha256"])
        return grant["attachment"]

    def erase(self, message: Message) -> None:
        self.note(ErasureAttempt, marker=message.marker, user=USER)
        result = self.call("erase", seq=message.seq)
        self.note(Erasure, marker=message.marker, **position(result))

    def remove_guest(self) -> None:
        began = time.time()
        result = self.call("member_remove", user=GUEST)
        self.note(Membership, user=GUEST, is_member=False, began=began, **position(result))

    def can_download(self, message: Message) -> bool:
        status, _, _ = transfer(self.call("download", attachment=message.attachment)["url"])
        return status == 200

    def expect(self, *messages: Message) -> None:
        """Asserts that the room has exactly these texts."""
        entries = self.call("history", consistency="linearizable")["messages"]
        found = [marker for entry in entries if (marker := marker_in(entry.get("body")))]
        assert found == [message.marker for message in messages], f"{self.room} has {found}, and not {messages}"
