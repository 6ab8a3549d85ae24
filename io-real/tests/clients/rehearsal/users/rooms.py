"""The rooms of a tenant. Both tenants use the same names of rooms and users, so that a mix-up would show."""

import itertools
from concurrent.futures import ThreadPoolExecutor

from rehearsal.record import Record, Room, RoomKind
from rehearsal.stage import Stage

# The users who are always online, with their SDKs.
RESIDENTS = {"ada": "js", "bob": "go", "cy": "rust"}
GUEST_PREFIX = "guest-"

TEAM = "team"
# No guest is ever a member.
STAFF = "staff"
# A guest is a member until its deletion.
LOUNGE = "lounge"
HALL = "hall"
GLOBAL = "global:world"
LINKED = "linked"

# A shard treats a room with more than 256 members differently.
AUDIENCE = [f"listener-{number}" for number in range(260)]
CREATION_MEMBERS_MAX = 200


class Rooms:
    def __init__(self, stage: Stage, record: Record, tenant: str) -> None:
        self.stage = stage
        self.record = record
        self.tenant = tenant
        # The relay and the bridge serve the first tenant.
        self.shared = [TEAM, HALL, GLOBAL, LINKED] if tenant == stage.tenants[0] else [TEAM, HALL]

    def create_all(self, commuters: list[str]) -> None:
        everyone = [*RESIDENTS, *commuters]
        self.create(TEAM, "private", everyone)
        self.create(STAFF, "private", list(RESIDENTS))
        self.create(HALL, "large", everyone + AUDIENCE, kind="open")

        if GLOBAL in self.shared:
            self.create(GLOBAL, "global", everyone, kind="open", regions=list(self.stage.relays))
            self.create(LINKED, "linked", everyone, kind="open")

        for user, other in itertools.combinations(RESIDENTS, 2):
            self.open_direct(user, other)
        for user, other in zip(commuters, RESIDENTS, strict=False):
            self.open_direct(user, other)

    def create(self, room: str, purpose: RoomKind, members: list[str], **settings: object) -> dict:
        first = members[:CREATION_MEMBERS_MAX]
        created = self.stage.call(self.tenant, "room_create", room=room, members=first, **settings)
        others = members[CREATION_MEMBERS_MAX:]
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda user: self.stage.call(self.tenant, "member_set", room=room, user=user), others))

        is_open = settings.get("kind") == "open"
        self.record.add(Room(tenant=self.tenant, room=room, kind=purpose, members=members, is_open=is_open))
        return created

    def open_direct(self, user: str, other: str) -> None:
        room = self.stage.call(self.tenant, "direct_open", user, users=[other])["room"]
        self.record.add(Room(tenant=self.tenant, room=room, kind="direct", members=[user, other]))

    def direct(self, user: str, other: str) -> str:
        rooms = self.record.all(Room, tenant=self.tenant, kind="direct")
        return next(room.room for room in rooms if set(room.members) == {user, other})

    def of(self, user: str) -> list[str]:
        rooms = self.record.all(Room, tenant=self.tenant)
        return [room.room for room in rooms if user in room.members and room.kind != "probe"]
