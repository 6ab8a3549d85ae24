"""The users of both tenants, on all three SDKs."""

from functools import partial
from random import Random

from rehearsal.record import Record
from rehearsal.stage import Stage
from rehearsal.users.activities import Activities
from rehearsal.users.blocks import quarrel
from rehearsal.users.chat import chat, send_file
from rehearsal.users.commuters import COMMUTERS, commute
from rehearsal.users.guests import Guests
from rehearsal.users.probes import Probes
from rehearsal.users.reading import read_views
from rehearsal.users.rooms import RESIDENTS, STAFF, Rooms
from rehearsal.users.user import User
from rehearsal.users.views import View

# The average pauses between two rounds of an activity.
PROBE_SECONDS = 1
CHAT_SECONDS = 3
QUARREL_SECONDS = 15
VISIT_SECONDS = 5


class Users:
    def __init__(self, stage: Stage, record: Record, seed: int) -> None:
        self.stage = stage
        self.activities = Activities(stage, record, seed)
        # The residents and the commuters.
        self.users: list[User] = []
        self.guests: list[Guests] = []

    def start(self) -> None:
        """Creates the rooms, and returns when each resident has sent a file."""
        tenants = self.stage.tenants
        names = Random(self.activities.seed).sample(list(COMMUTERS), len(COMMUTERS))
        for index, tenant in enumerate(tenants):
            self.start_tenant(tenant, commuters=names[index :: len(tenants)])

    def start_tenant(self, tenant: str, commuters: list[str]) -> None:
        repeat = self.activities.repeat
        rooms = Rooms(self.stage, self.activities.record, tenant)
        rooms.create_all(commuters)

        residents = [self.launch(rooms, name, sdk) for name, sdk in RESIDENTS.items()]
        for user in residents:
            send_file(user, STAFF, Random(self.activities.seed))
            user.flush()
            repeat(str(user), CHAT_SECONDS, partial(chat, user))

        for name in commuters:
            user = self.launch(rooms, name, COMMUTERS[name])
            repeat(str(user), CHAT_SECONDS, partial(commute, user))

        probes = Probes(rooms, residents)
        repeat(f"the probes of {tenant}", PROBE_SECONDS, lambda _: probes.send())
        repeat(f"the blocks of {tenant}", QUARREL_SECONDS, partial(quarrel, rooms, residents))

        guests = Guests(self.activities, rooms, host=residents[0])
        self.guests.append(guests)
        repeat(f"the guests of {tenant}", VISIT_SECONDS, guests.visit)

    def launch(self, rooms: Rooms, name: str, sdk: str) -> User:
        user = User(self.activities, rooms.tenant, name, sdk)
        user.rooms = rooms.of(name)
        self.users.append(user)
        user.launch()
        return user

    def settle(self) -> None:
        """Ends the activities. Afterwards each guest is deleted, and each other user is online with an empty outbox."""
        self.activities.stop()
        for user in self.users:
            self.activities.attempt(str(user), user.flush)
        self.activities.record_surprises()

    def views(self) -> list[View]:
        views = [view for user in self.users if not user.app.has_exited for view in read_views(user)]
        self.activities.record_surprises()
        return views

    def close(self) -> None:
        self.activities.closed.set()
        self.activities.stopping.set()
        for user in self.users + [user for guests in self.guests for user in guests.users]:
            user.kill()
