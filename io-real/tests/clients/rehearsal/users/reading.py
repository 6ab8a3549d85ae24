"""The final reading of a user's views."""

from rehearsal.record import marker_in
from rehearsal.users.user import INBOX, User
from rehearsal.users.views import View, ViewMessage

CATCH_UP_SECONDS = 30


def read_views(user: User) -> list[View]:
    """A view that does not catch up is a problem, and is returned as it is."""
    user.activities.attempt(str(user), lambda: catch_up(user))
    heads = inbox_heads(user)

    views = []
    for room in user.rooms:
        timeline = user.app.do("view_get", view=room)
        messages = [view_message(message) for message in timeline.get("messages") or []]
        views.append(View(user.tenant, user.name, user.sdk, room, timeline["status"], messages, heads.get(room)))
    return views


def catch_up(user: User) -> None:
    for room in user.rooms:
        catch_up_in(user, room)


def catch_up_in(user: User, room: str) -> None:
    info = user.activities.stage.call(user.tenant, "room_info", room=room, consistency="linearizable")
    head = int(info["head"])

    conditions = {
        "subscription": lambda: user.subscriptions[room].position >= head,
        "inbox": lambda: inbox_heads(user).get(room, 0) >= head,
        "timeline": lambda: page_back(user, room),
    }
    for name, condition in conditions.items():
        user.activities.wait(f"the {name} of {user} to have {room} up to {head}", condition, CATCH_UP_SECONDS)


def page_back(user: User, room: str) -> bool:
    """Asks for an older page, and returns whether the timeline was complete without it."""
    timeline = user.app.do("view_get", view=room)
    if timeline["status"] != "ready" or timeline.get("cached"):
        return False

    if timeline.get("has_older"):
        user.app.do("view_load", view=room, side="older")
    return not timeline.get("has_older")


def inbox_heads(user: User) -> dict[str, int]:
    inbox = user.app.do("view_get", view=INBOX)
    return {room["room"]: int(room["head"]) for room in inbox.get("rooms") or []}


def view_message(message: dict) -> ViewMessage:
    seq = int(message.get("seq") or 0) or None
    return ViewMessage(seq, message.get("author") or "", marker_in(message.get("body")), message["status"])
