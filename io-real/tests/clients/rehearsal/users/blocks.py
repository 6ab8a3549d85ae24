"""A user who blocks another for a while."""

import time
from random import Random
from typing import Any

from rehearsal.record import Block
from rehearsal.users.errors import Excuse, SdkError, Surprise
from rehearsal.users.rooms import Rooms
from rehearsal.users.user import User


def quarrel(rooms: Rooms, users: list[User], random: Random) -> None:
    user, target = random.sample(users, 2)
    room = rooms.direct(user.name, target.name)

    for is_blocked in (True, False):
        began = time.time()
        set_block(user, target, is_blocked)
        subject: dict[str, Any] = {"tenant": user.tenant, "room": room, "user": user.name, "target": target.name}
        user.record.add(Block(**subject, is_blocked=is_blocked, began=began))

        command = target.publish(room)
        target.wait_for(command)
        if bool(command.outcome.exception()) != is_blocked:
            text = f"has written to {room} during a block" if is_blocked else f"cannot write to {room} after a block"
            user.activities.note(Surprise(str(target), text, Excuse.LOSS, began))

        user.activities.pause(random.uniform(2, 10))


def set_block(user: User, target: User, is_blocked: bool) -> None:
    """After a temporary error the change may hold on only some shards, so the manual has the client repeat it."""
    method = "block" if is_blocked else "unblock"

    def has_succeeded() -> bool:
        try:
            user.app.call(method, user=target.name)
        except SdkError as error:
            if not error.is_temporary:
                raise
            return False
        return True

    user.activities.wait(f"{method} by {user}", has_succeeded)
