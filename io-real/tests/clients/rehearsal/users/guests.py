"""Users who sign up, chat, are removed from a room, and delete their accounts."""

import time
from random import Random
from typing import Any

from rehearsal.record import Deletion, Membership
from rehearsal.stage.backend import Backend
from rehearsal.users.activities import Activities
from rehearsal.users.chat import send_file
from rehearsal.users.commuters import chat_for_a_while
from rehearsal.users.forbidden import try_reads, try_subscription
from rehearsal.users.rooms import GLOBAL, GUEST_PREFIX, LOUNGE, RESIDENTS, STAFF, TEAM, Rooms
from rehearsal.users.user import User, position_of

SDKS = list(RESIDENTS.values())
# One in this many guests leaves their messages behind.
KEEPS_MESSAGES_EVERY = 4
# The time for which a deleted guest's application could still receive the host's message.
LINGER_SECONDS = 3


class Guests:
    """The guests of a tenant, one at a time."""

    def __init__(self, activities: Activities, rooms: Rooms, host: User) -> None:
        self.activities = activities
        self.stage = activities.stage
        self.rooms = rooms
        self.tenant = rooms.tenant
        self.host = host
        self.users: list[User] = []
        rooms.create(LOUNGE, "private", [host.name])

    def visit(self, random: Random) -> None:
        number = len(self.users) + 1
        sdk = SDKS[(number + self.stage.tenants.index(self.tenant)) % len(SDKS)]
        user = User(self.activities, self.tenant, f"{GUEST_PREFIX}{number}", sdk)
        self.users.append(user)

        try:
            self.sign_up(user)
            self.activities.attempt(str(user), lambda: send_file(user, random.choice(user.rooms), random))
            try_reads(user, STAFF)
            try_subscription(user, STAFF)
            chat_for_a_while(user, random)

            self.remove(user, TEAM)
            try_reads(user, TEAM)
            chat_for_a_while(user, random)
            try_reads(user, TEAM)

            self.delete(user, erases=number % KEEPS_MESSAGES_EVERY != 0)
            self.write_after_deletion()
        finally:
            user.kill()

    def sign_up(self, user: User) -> None:
        self.stage.call(self.tenant, "user_set", user=user.name, name="A guest")
        for room in [LOUNGE, *self.rooms.shared]:
            self.set_membership(user, room, is_member=True)

        user.rooms = list(self.rooms.shared)
        user.launch()
        user.subscribe(LOUNGE)

    def write_after_deletion(self) -> None:
        """The guest's application still runs, so it is the server that has to withhold this message."""
        self.host.wait_for(self.host.publish(LOUNGE))
        self.activities.pause(LINGER_SECONDS)

    def remove(self, user: User, room: str) -> None:
        """The subscription and the timeline stay open, so it is the server that has to end them."""
        user.rooms.remove(room)
        user.subscriptions[room].expects_refusal = True
        self.set_membership(user, room, is_member=False)

    def set_membership(self, user: User, room: str, *, is_member: bool) -> None:
        began = time.time()
        method = "member_set" if is_member else "member_remove"
        receipt = self.stage.call(self.tenant, method, room=room, user=user.name)

        subject: dict[str, Any] = {"tenant": self.tenant, "room": room, "user": user.name}
        user.record.add(Membership(**subject, is_member=is_member, began=began, **position_of(receipt)))

    def delete(self, user: User, *, erases: bool) -> None:
        began = time.time()
        user.is_being_deleted = True
        self.delete_in(self.stage.backend, user, erases)
        # The manual asks for the call in every region of a global room.
        if GLOBAL in user.rooms:
            self.delete_in(self.stage.peer_backend, user, erases)

        user.record.add(Deletion(tenant=self.tenant, user=user.name, erases=erases, began=began))

    def delete_in(self, backend: Backend, user: User, erases: bool) -> None:
        def is_done() -> bool:
            state = backend.call(self.tenant, "user_deletion", user=user.name)["state"]
            # That is also the state after a promotion has lost the order.
            if state == "none":
                backend.call(self.tenant, "user_delete", user=user.name, erase=erases)
            return state == "done"

        self.activities.wait(f"the deletion of {user}", is_done)
