"""A user of the homeserver."""

import contextlib
import http.client
import uuid
from dataclasses import dataclass
from http import HTTPStatus
from random import Random

from rehearsal.record import Attempt, Shown, marker_in
from rehearsal.users.activities import Activities
from rehearsal.users.special.author import Author, text_of

RECENT_EVENTS = 50


@dataclass(frozen=True)
class Response:
    status: int
    body: dict


class TargetLost(Exception):
    """The homeserver has returned to an older copy while the user was changing a message."""


class MatrixUser(Author):
    sdk = "matrix"

    def __init__(self, activities: Activities, tenant: str, name: str, links: dict[str, str]) -> None:
        self.account = activities.stage.homeserver.user(name)
        super().__init__(activities, tenant, self.account.id)
        # The id in Matrix of each room, and of each of this user's texts.
        self.links = links
        self.events: dict[str, str] = {}
        self.shown: set[str] = set()

    def request(self, method: str, room: str, path: list[str], body: dict | None = None, **query: object) -> Response:
        """Retries while the homeserver is down."""

        def respond() -> Response | None:
            try:
                response = Response(*self.account.request(method, ["rooms", self.links[room], *path], body, **query))
            except OSError, http.client.HTTPException:
                return None
            return response if response.status < HTTPStatus.INTERNAL_SERVER_ERROR else None

        return self.activities.wait(f"the homeserver's answer to {self}", respond)

    def try_join(self, room: str) -> bool:
        return self.request("POST", room, ["join"], {}).status == HTTPStatus.OK

    def join(self, room: str) -> None:
        self.activities.wait(f"the admission of {self} to {room}", lambda: self.try_join(room))
        self.rooms.append(room)

    def read(self, room: str) -> None:
        """Joins if Matrix allows it, and records the recent texts that it shows."""
        self.try_join(room)
        page = self.request("GET", room, ["messages"], dir="b", limit=RECENT_EVENTS)

        for event in page.body.get("chunk", []):
            marker = marker_in(event["content"])
            if marker and marker not in self.shown:
                self.shown.add(marker)
                self.record.add(Shown(tenant=self.tenant, room=room, user=self.name, seq=None, marker=marker))

    def chat(self, random: Random) -> None:
        with contextlib.suppress(TargetLost):
            super().chat(random)

    def sees(self, message: Attempt) -> bool:
        return self.has_event(message.room, self.events[message.marker])

    def has_event(self, room: str, event: str) -> bool:
        return self.request("GET", room, ["event", event]).status == HTTPStatus.OK

    def send_text(self, attempt: Attempt) -> dict:
        content: dict = {"msgtype": "m.text", "body": text_of(attempt)}
        target = self.events[attempt.edits] if attempt.edits else None
        if target:
            content = content | {
                "m.new_content": content,
                "m.relates_to": {"rel_type": "m.replace", "event_id": target},
            }

        self.events[attempt.marker] = self.put(attempt.room, ["send", "m.room.message"], content, target)
        return {}

    def send_erasure(self, message: Attempt) -> dict:
        target = self.events[message.marker]
        return {"event": self.put(message.room, ["redact", target], {}, target)}

    def put(self, room: str, path: list[str], content: dict, target: str | None) -> str:
        """Sends an event once, and returns its id."""
        response = self.request("PUT", room, [*path, uuid.uuid4().hex], content)
        # Synapse acknowledges the redaction of an event that it lacks, and then shows that redaction to nobody.
        if target and not self.has_event(room, target):
            raise TargetLost(target)

        assert response.status == HTTPStatus.OK, response
        return response.body["event_id"]
