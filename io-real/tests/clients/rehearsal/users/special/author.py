"""A user who sends, edits and erases texts, one at a time."""

import abc
from random import Random
from typing import Any

from rehearsal.record import Ack, Attempt, Erasure, ErasureAttempt
from rehearsal.users.activities import Activities

# The average pause between two actions of an author.
CHAT_SECONDS = 5


def text_of(attempt: Attempt) -> str:
    return f"{'Corrected' if attempt.edits else 'Hello'} {attempt.marker}"


class Author(abc.ABC):
    """Each `send_` method waits for the acknowledgement, and returns its fields for the record."""

    sdk: str

    def __init__(self, activities: Activities, tenant: str, name: str) -> None:
        self.activities = activities
        self.record = activities.record
        self.tenant = tenant
        self.name = name
        self.rooms: list[str] = []
        # The acknowledged messages whose erasure has not been requested.
        self.messages: list[Attempt] = []

    def __str__(self) -> str:
        return f"{self.name} of {self.tenant} ({self.sdk})"

    @abc.abstractmethod
    def send_text(self, attempt: Attempt) -> dict: ...

    @abc.abstractmethod
    def send_erasure(self, message: Attempt) -> dict: ...

    def sees(self, message: Attempt) -> bool:
        """Whether the user's application still shows the message, which an accident may have taken."""
        return True

    def chat(self, random: Random) -> None:
        (action,) = random.choices([self.publish, self.edit, self.erase], [3, 1, 1])
        action(random)

    def try_everything(self) -> None:
        """Gives the checks of even a short run something to judge."""
        random = Random(self.activities.seed)
        for action in (self.publish, self.publish, self.publish, self.edit, self.erase):
            action(random)

    def publish(self, random: Random) -> None:
        self.complete(self.begin(random.choice(self.rooms)))

    def edit(self, random: Random) -> None:
        if message := self.choose(random):
            self.complete(self.begin(message.room, edits=message.marker))

    def erase(self, random: Random) -> None:
        if message := self.choose(random):
            self.messages.remove(message)
            subject: dict[str, Any] = {"tenant": self.tenant, "room": message.room, "marker": message.marker}
            self.record.add(ErasureAttempt(**subject, user=self.name))
            self.record.add(Erasure(**subject, **self.send_erasure(message)))

    def choose(self, random: Random) -> Attempt | None:
        if not self.messages:
            return None

        message = random.choice([self.messages[-1], random.choice(self.messages)])
        return message if self.sees(message) and not self.record.all(Erasure, marker=message.marker) else None

    def begin(self, room: str, marker: str | None = None, **fields: Any) -> Attempt:
        author: dict[str, Any] = {"tenant": self.tenant, "user": self.name, "sdk": self.sdk}
        return self.record.add(Attempt(**author, room=room, marker=marker or self.record.new_marker(), **fields))

    def complete(self, attempt: Attempt) -> None:
        receipt = self.send_text(attempt)
        self.record.add(Ack(tenant=self.tenant, room=attempt.room, marker=attempt.marker, **receipt))
        if not attempt.edits:
            self.messages.append(attempt)
