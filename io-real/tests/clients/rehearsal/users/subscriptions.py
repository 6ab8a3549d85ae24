"""A subscription of a user: it records what arrives, and keeps the messages on which the user can act."""

import itertools
from dataclasses import dataclass
from typing import Any

from rehearsal.expected import ERASURE, MESSAGE
from rehearsal.record import Discontinuity, Record, Shown, marker_in

NUMBERS = itertools.count(1)


@dataclass(frozen=True)
class Message:
    room: str
    seq: int
    author: str
    marker: str
    attachments: list[dict]


class Subscription:
    def __init__(self, record: Record, tenant: str, user: str, room: str) -> None:
        self.record = record
        self.room = room
        self.name = f"subscription-{next(NUMBERS)}"
        self.subject: dict[str, Any] = {"tenant": tenant, "room": room, "user": user, "subscription": self.name}
        self.messages: dict[int, Message] = {}
        self.position = 0
        self.has_been_live = False
        # The user is not, or soon will not be, a member.
        self.expects_refusal = False
        self.error: str | None = None

    def on_event(self, event: dict) -> Shown:
        seq = int(event["seq"])
        body = event.get("body")
        marker = marker_in(body)

        if int(event["kind"]) == MESSAGE and marker:
            self.messages[seq] = Message(self.room, seq, event["author"], marker, body.get("attachments", []))
        elif int(event["kind"]) == ERASURE:
            self.messages.pop(int(body["erased"]), None)

        self.position = seq
        return self.record.add(Shown(**self.subject, seq=seq, marker=marker))

    def on_discontinuity(self, line: dict) -> None:
        first = int(line["first"]) if line["reason"] == "retracted" else None
        self.position = first - 1 if first else 0
        self.messages = {seq: message for seq, message in self.messages.items() if seq <= self.position}
        self.record.add(Discontinuity(**self.subject, reason=line["reason"], first=first))
