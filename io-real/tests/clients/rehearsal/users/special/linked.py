"""The links to Matrix, and the users on their other side."""

from functools import partial
from random import Random
from typing import Any

from rehearsal.record import Ack, Attempt, Link, Room
from rehearsal.users.activities import Activities
from rehearsal.users.rooms import Rooms
from rehearsal.users.special.author import CHAT_SECONDS, text_of
from rehearsal.users.special.matrix import MatrixUser
from rehearsal.users.special.visits import Visitor

PRIVATE = "linked-private"
# The TigerChat user in the private room, for whom the backend acts.
HOST = "hal"
AUTHORS = ("mia", "max")
VISITOR = "vic"
# A Matrix user who is never added to the private room.
OUTSIDER = "oz"
OUTSIDER_SECONDS = 10


class LinkedRooms:
    def __init__(self, activities: Activities) -> None:
        self.activities = activities
        self.stage = activities.stage
        self.record = activities.record
        self.tenant = self.stage.tenants[0]
        self.links: dict[str, str] = {}

    def start(self) -> None:
        authors = [self.register(name) for name in AUTHORS]
        members = [HOST, *(author.name for author in authors)]
        Rooms(self.stage, self.record, self.tenant).create(PRIVATE, "linked", members)

        for room in self.record.all(Room, kind="linked"):
            self.link(room.room, authors)

        authors[0].try_everything()
        repeat = self.activities.repeat
        repeat(HOST, CHAT_SECONDS, self.write_as_host)
        for author in authors:
            repeat(str(author), CHAT_SECONDS, author.chat)

        visitor = self.register(VISITOR)
        Visitor(self.activities, self.tenant, PRIVATE, visitor.name, partial(visitor.read, PRIVATE)).start()
        outsider = self.register(OUTSIDER)
        repeat(str(outsider), OUTSIDER_SECONDS, lambda _: outsider.read(PRIVATE))

    def register(self, name: str) -> MatrixUser:
        return MatrixUser(self.activities, self.tenant, name, self.links)

    def link(self, room: str, authors: list[MatrixUser]) -> None:
        self.links[room] = self.stage.bridge.link(room)
        for author in authors:
            author.join(room)

        token = authors[0].account.token
        self.record.add(Link(tenant=self.tenant, room=room, matrix_room=self.links[room], reader_token=token))

    def write_as_host(self, random: Random) -> None:
        subject: dict[str, Any] = {"tenant": self.tenant, "room": PRIVATE, "marker": self.record.new_marker()}
        attempt = self.record.add(Attempt(**subject, user=HOST, sdk="backend"))
        receipt = self.stage.call(self.tenant, "publish", HOST, room=PRIVATE, body={"text": text_of(attempt)})
        self.record.add(Ack(**subject, seq=int(receipt["seq"])))
