"""Reads of a private room by a user who is not a member."""

import functools
import time

from rehearsal.record import File, ForbiddenRead
from rehearsal.users.errors import SdkError
from rehearsal.users.user import User


def try_reads(user: User, room: str) -> None:
    reads: dict[str, dict] = {"history": {}, "room_info": {}, "members": {}}
    if files := user.record.all(File, tenant=user.tenant, room=room):
        reads["download"] = {"attachment": files[-1].id}

    for method, params in reads.items():
        user.activities.attempt(str(user), functools.partial(try_read, user, room, method, params))


def try_read(user: User, room: str, method: str, params: dict) -> None:
    began = time.time()
    refusal = None
    try:
        # Any other read may come from a replica that has not yet applied the user's removal.
        user.app.call(method, room=room, consistency="linearizable", **params)
    except SdkError as error:
        if error.name != "not_member":
            raise
        refusal = error.name

    record_read(user, room, method, refusal, began)


def try_subscription(user: User, room: str) -> None:
    began = time.time()
    subscription = user.subscribe(room, expects_refusal=True)
    user.activities.wait(f"the refusal of {user} in {room}", lambda: subscription.error or subscription.has_been_live)
    record_read(user, room, "subscribe", subscription.error, began)


def record_read(user: User, room: str, method: str, error: str | None, began: float) -> None:
    read = ForbiddenRead(tenant=user.tenant, room=room, user=user.name, method=method, error=error, began=began)
    user.record.add(read)
