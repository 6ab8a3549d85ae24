"""The planted faults in linked, global and encrypted rooms. `planted` describes their form."""

from typing import TYPE_CHECKING, Any

from rehearsal.checks import Failure
from rehearsal.expected import Expected, Text
from rehearsal.observe.crossings import reader_of, wait
from rehearsal.record import Ack, Attempt, Erasure, Link, Room, Shown
from rehearsal.users.rooms import GLOBAL, LINKED
from rehearsal.users.special.encrypted import BOARD, VISITOR
from rehearsal.users.special.linked import OUTSIDER, PRIVATE

if TYPE_CHECKING:
    from rehearsal.planted import Planted

TENANT = "default"


def send(planted: Planted, room: str) -> Ack:
    subject: dict[str, Any] = {"tenant": TENANT, "room": room, "marker": planted.record.new_marker()}
    planted.record.add(Attempt(**subject, user="backend", sdk="http"))
    receipt = planted.stage.call(TENANT, "publish", room=room, body={"text": subject["marker"]})
    return planted.record.add(Ack(**subject, seq=int(receipt["seq"])))


def encrypted_messages(planted: Planted) -> list[Text]:
    texts = Expected(planted.record).texts.values()
    return [text for text in texts if text.is_encrypted and text.must_exist and not text.attempt.edits]


def messages_by_place(planted: Planted, encrypted: Text) -> dict[str, Ack]:
    return {"devices": encrypted.ack, "Matrix": send(planted, LINKED), "the peer": send(planted, GLOBAL)}


def missing_copies(planted: Planted) -> list[Failure]:
    """A message in each kind of room is erased without the record's knowledge."""
    messages = messages_by_place(planted, encrypted_messages(planted)[0])
    for ack in messages.values():
        planted.stage.call(ack.tenant, "erase", room=ack.room, seq=ack.seq)
    return [Failure("delivery", place, ack.marker) for place, ack in messages.items()]


def surviving_copies(planted: Planted) -> list[Failure]:
    """A user in each kind of room is told that a message is erased, but the cluster never gets the command."""
    messages = messages_by_place(planted, encrypted_messages(planted)[1])
    for ack in messages.values():
        planted.record.add(Erasure(tenant=ack.tenant, room=ack.room, marker=ack.marker))
    return [Failure("erasure", place, ack.marker) for place, ack in messages.items()]


def repeated_event(planted: Planted) -> list[Failure]:
    """A text that crosses to Matrix is posted there again."""
    (link,) = planted.record.all(Link, room=LINKED)
    ack = send(planted, LINKED)
    reader_of(planted.stage, link).say(link.matrix_room, ack.marker)
    return [Failure("delivery", "Matrix", ack.marker)]


def stray_matrix_user(planted: Planted) -> list[Failure]:
    """A Matrix user is added to a private linked room without the record's knowledge."""
    user = f"@{OUTSIDER}:{planted.stage.homeserver.name}"
    planted.stage.call(TENANT, "member_set", room=PRIVATE, user=user)
    wait(f"{user} has read a text", lambda: planted.record.all(Shown, user=user))
    return [Failure("access", "subscriptions", user)]


def stray_device(planted: Planted) -> list[Failure]:
    """A user with a device is added to an encrypted room without the record's knowledge."""
    (room,) = planted.record.all(Room, room=BOARD)
    added = int(planted.stage.call(room.tenant, "member_set", room=BOARD, user=VISITOR)["seq"])

    def later_messages() -> list[Text]:
        return [text for text in encrypted_messages(planted) if text.attempt.room == BOARD and text.seq > added]

    # An author may still erase one of them.
    wait(f"two messages in {BOARD}", lambda: len(later_messages()) >= 2)
    return [Failure("access", "devices", f"in {room.tenant}/{BOARD}")]


FAULTS = {
    "missing-copies": missing_copies,
    "surviving-copies": surviving_copies,
    "repeated-event": repeated_event,
    "stray-matrix-user": stray_matrix_user,
    "stray-device": stray_device,
}
