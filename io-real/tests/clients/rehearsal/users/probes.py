"""Regular messages to each shard of a tenant, whose delays measure the outages."""

import hashlib
import itertools
import time
from dataclasses import dataclass

from rehearsal.users.app import Command
from rehearsal.users.rooms import Rooms
from rehearsal.users.user import User

BUCKETS = 4096
# Every range of at least an eighth of the buckets has a room, so the shard from a split has one too.
ROOMS = 8


def bucket_of(room: str) -> int:
    return int(hashlib.sha256(room.encode()).hexdigest()[:3], 16)


def room_in(bucket: int) -> str:
    names = (f"probe-{number}" for number in itertools.count())
    return next(name for name in names if bucket_of(name) == bucket)


@dataclass
class Probe:
    room: str
    user: User
    # The shard that has last acknowledged a write to the room.
    shard: int
    sent: float = 0
    command: Command | None = None

    def collect(self) -> None:
        if self.command and self.command.outcome.done():
            if not self.command.outcome.exception():
                self.shard = int(self.command.result()["shard"])
            self.command = None


class Probes:
    def __init__(self, rooms: Rooms, users: list[User]) -> None:
        self.probes: list[Probe] = []
        width = BUCKETS // ROOMS
        for bucket, user in zip(range(width // 2, BUCKETS, width), itertools.cycle(users)):
            room = room_in(bucket)
            created = rooms.create(room, "probe", [user.name])
            self.probes.append(Probe(room, user, int(created["shard"])))

    def send(self) -> None:
        """Sends one message to each shard. Its rooms take turns, and a room has at most one message in flight."""
        served = set()
        for probe in sorted(self.probes, key=lambda probe: probe.sent):
            probe.collect()
            if not probe.command and probe.shard not in served:
                served.add(probe.shard)
                probe.sent = time.monotonic()
                probe.command = probe.user.publish(probe.room)
