"""What every user does in their rooms."""

import hashlib
from random import Random
from typing import Any

from rehearsal.record import Erasure, ErasureAttempt, File, Shown, marker_in
from rehearsal.users.errors import SdkError
from rehearsal.users.rooms import GUEST_PREFIX, RESIDENTS
from rehearsal.users.subscriptions import Message
from rehearsal.users.user import User, position_of

# During an outage, a user stops typing when this many commands are waiting.
WAITING_MAX = 12
FILE_LINES_MAX = 500
EMOJI = ("👍", "🐯", "🎉")


def chat(user: User, random: Random) -> None:
    """Takes one action in one of the user's rooms."""
    if len(user.app.commands) >= WAITING_MAX:
        return

    (action,) = random.choices(list(WEIGHTS), list(WEIGHTS.values()))
    room = random.choice(user.rooms)
    try:
        action(user, room, random)
    except SdkError as error:
        if not error.is_block_in(room):
            raise


def send(user: User, room: str, random: Random) -> None:
    user.publish(room)


def send_several(user: User, room: str, random: Random) -> None:
    for _ in range(random.randint(2, 4)):
        user.publish(room)


def mention(user: User, room: str, random: Random) -> None:
    user.publish(room, mentions=[random.choice(list(RESIDENTS))])


def send_file(user: User, room: str, random: Random) -> None:
    marker = user.record.new_marker()
    content = f"File {marker}\n" * random.randint(1, FILE_LINES_MAX)
    attachment = user.app.do("upload", room=room, content=content)

    message = user.record.new_marker()
    subject: dict[str, Any] = {"tenant": user.tenant, "room": room, "user": user.name}
    digest = hashlib.sha256(content.encode()).hexdigest()
    user.record.add(File(**subject, marker=marker, message=message, id=attachment["id"], sha256=digest))
    user.publish(room, message, attachment=attachment)


def download(user: User, room: str, random: Random) -> None:
    message = choose(user, [message for message in messages_in(user, room) if message.attachments], random)
    if not message:
        return

    try:
        file = user.app.do("download", room=room, seq=str(message.seq), attachment=message.attachments[0])
    except SdkError:
        if may_be_erased(user, message):
            return
        raise

    marker = marker_in(file["content"])
    user.record.add(Shown(tenant=user.tenant, room=room, user=user.name, seq=message.seq, marker=marker))


def edit(user: User, room: str, random: Random) -> None:
    if message := choose_own(user, room, random):
        user.wait_for(user.edit(message))


def erase(user: User, room: str, random: Random) -> None:
    if message := choose_own(user, room, random):
        subject: dict[str, Any] = {"tenant": user.tenant, "room": room, "marker": message.marker}
        user.record.add(ErasureAttempt(**subject, user=user.name))
        receipt = user.change("erase", message).result()
        user.record.add(Erasure(**subject, **position_of(receipt)))


def react(user: User, room: str, random: Random) -> None:
    if message := choose(user, messages_in(user, room), random):
        try:
            user.change("react", message, emoji=random.choice(EMOJI)).result()
        except SdkError as error:
            if error.name != "message_erased" or not may_be_erased(user, message):
                raise


def mark_read(user: User, room: str, random: Random) -> None:
    user.app.do("view_read", view=room)


def messages_in(user: User, room: str) -> list[Message]:
    return list(user.subscriptions[room].messages.values())


def choose_own(user: User, room: str, random: Random) -> Message | None:
    return choose(user, [message for message in messages_in(user, room) if message.author == user.name], random)


def choose(user: User, messages: list[Message], random: Random) -> Message | None:
    """The latest message or any other, unless its erasure has been requested."""
    if not messages:
        return None

    message = random.choice([messages[-1], random.choice(messages)])
    return None if user.record.all(ErasureAttempt, marker=message.marker) else message


def may_be_erased(user: User, message: Message) -> bool:
    return message.author.startswith(GUEST_PREFIX) or bool(user.record.all(ErasureAttempt, marker=message.marker))


WEIGHTS = {send: 6, send_several: 1, mention: 1, send_file: 2, download: 2, edit: 3, erase: 3, react: 1, mark_read: 1}
